//! The first start of a manager's pod: without data, it joins the cluster that the Secret names, or creates
//! it.
//!
//! Each step can be interrupted. A new cluster is provisional until the Secret names it: no other pod knows
//! it before, and it is deleted if the Secret names another cluster.

mod unpublished;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_client::files::NodeDir;
use certus_os::files::FileError;
use certus_pki::key::Passphrase;
use certus_pki::{ClusterName, Diagnostic, ErrorCode, Explain, HostPort, JoinToken, Role, Root, error_code};
use certus_runtime::clock::system_clock;
use certus_runtime::log_throttle::{LineLimits, LogThrottle};
use certus_server::{ClusterKeyStorage, InitOptions, InitResult, JoinOptions};

use crate::ControllerOptions;
use crate::api::{KubernetesClient, KubernetesError, poll_interval, retry_pause};
use crate::join_secret::{self, OPERATOR, Pod, Step, Wait, next_step};
use unpublished::Unpublished;

/// A pod logs a warning if it waits longer than this. Managers that have a leader answer within seconds.
const WARN_AFTER: Duration = Duration::from_secs(20);
/// The errors after which a pod requests another join token.
const TOKEN_REFUSALS: [ErrorCode; 9] = [
    error_code::WRONG_PIN,
    error_code::NOT_A_TOKEN,
    error_code::UNKNOWN_TOKEN,
    error_code::TOKEN_EXPIRED,
    error_code::TOKEN_USED_UP,
    error_code::TOKEN_REVOKED,
    error_code::TOKEN_WRONG_ROLE,
    error_code::TOKEN_WRONG_ID,
    error_code::ID_IN_USE,
];

/// The settings of the manager that a pod creates.
pub struct BootstrapOptions {
    /// The manager's data directory.
    pub data_dir: PathBuf,
    /// The address on which the manager listens.
    pub listen: SocketAddr,
    /// The address at which other pods reach it.
    pub advertise: HostPort,
    /// The name of the cluster, if this pod creates it. The default is `SET.NAMESPACE`.
    pub cluster: Option<ClusterName>,
    /// The passphrase that encrypts the keys on the volume.
    pub passphrase: Option<Arc<Passphrase>>,
}

/// A pod whose data directory has no manager yet.
pub struct NewPod<'a> {
    /// The settings of its manager.
    pub options: BootstrapOptions,
    /// The names of the Secrets.
    pub controllers: &'a ControllerOptions,
    /// The pod's name and StatefulSet.
    pub pod: &'a Pod,
    /// The client of the API server.
    pub client: &'a KubernetesClient,
}

/// The action after a successful step.
enum Next {
    /// The next step, at once.
    Step,
    /// The next step, after a pause. The diagnostic explains the pause in the log.
    Pause(PauseCause, Diagnostic),
}

/// Why a pod pauses. Each new cause is logged once.
#[derive(PartialEq, Eq)]
enum PauseCause {
    /// Another pod must act.
    Wait(Wait),
    /// Another process has changed the Secret since this pod read it.
    Conflict,
    /// The managers refused the pod's token with this code.
    TokenRefused(ErrorCode),
}

/// Why a step failed.
enum StepError {
    /// A retry may succeed: the API server or a manager is unreachable, or refuses for now.
    Transient(Diagnostic),
    /// A retry cannot succeed; an operator must act.
    Permanent(Diagnostic),
}

impl From<KubernetesError> for StepError {
    fn from(error: KubernetesError) -> StepError {
        StepError::Transient(error.explain())
    }
}

impl NewPod<'_> {
    /// Returns true if the data directory has a manager of a cluster that is no longer provisional.
    ///
    /// # Errors
    /// The marker file cannot be read.
    pub fn is_complete(&self) -> Result<bool, Diagnostic> {
        let data_dir = &self.options.data_dir;
        Ok(certus_server::has_manager(data_dir) && Unpublished::read(data_dir)?.is_none())
    }

    /// Joins the cluster, or creates it. Returns when the manager can be started.
    ///
    /// # Errors
    /// A step failed permanently. Transient failures are retried without limit.
    pub async fn complete(&self) -> Result<(), Diagnostic> {
        let throttle = LogThrottle::new(LineLimits { total: 16, ..LineLimits::default() });
        let warn = |why: &Diagnostic, what: &str| {
            if throttle.allow_key(why.code, Instant::now()).is_some() {
                tracing::warn!(code = %why.code, %why, hint = why.hint, "{what}");
            }
        };
        let mut last_cause = None;
        let mut since = Instant::now();
        let mut failures = 0;
        while !self.is_complete()? {
            let pause = match self.step().await {
                Ok(Next::Step) => continue,
                Ok(Next::Pause(cause, reason)) => {
                    failures = 0;
                    if last_cause.as_ref() != Some(&cause) {
                        tracing::info!(secret = self.controllers.join_secret, "{}", reason.message);
                        last_cause = Some(cause);
                        since = Instant::now();
                    } else if since.elapsed() > WARN_AFTER {
                        warn(&reason, "this pod has not joined its cluster");
                    }
                    poll_interval(since.elapsed())
                }
                Err(StepError::Transient(why)) => {
                    warn(&why, "this pod tries again");
                    failures += 1;
                    retry_pause(failures)
                }
                Err(StepError::Permanent(why)) => return Err(why),
            };
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Returns what the pod waits for, with a hint in case the wait does not end.
    fn explain_wait(&self, wait: &Wait) -> Diagnostic {
        let namespace = self.client.namespace();
        let secret = &self.controllers.join_secret;
        let waits = |message: String| Diagnostic::new(error_code::UNAVAILABLE, message);
        match wait {
            Wait::Token => waits("this pod waits for a token of the managers".to_owned()).hint(format!(
                "if a quorum of them runs, the leader's log has the reason. If their volumes are lost, \
                 recover the cluster or restore a backup: docs/kubernetes-managers.md. For a new cluster, \
                 delete all volumes and the data of the Secret: kubectl -n {namespace} patch secret {secret} \
                 --type=merge -p '{{\"data\":null}}'"
            )),
            Wait::Founder(founder) => waits(format!("this pod waits: {founder} creates the cluster"))
                .hint(format!("kubectl -n {namespace} describe pod {founder}")),
        }
    }

    async fn step(&self) -> Result<Next, StepError> {
        let data_dir = &self.options.data_dir;
        if !certus_server::has_manager(data_dir) {
            // An attempt may have been interrupted before it created the cluster.
            Unpublished::remove(data_dir).map_err(StepError::Permanent)?;
        } else if let Some(created) = Unpublished::read(data_dir).map_err(StepError::Permanent)? {
            return self.publish(&created).await;
        }
        let name = &self.controllers.join_secret;
        let secret = self.client.secret(name).await?;
        match next_step(&secret, self.pod) {
            Step::Claim => {
                tracing::info!(secret = name, "the Secret names no cluster: this pod creates one");
                let claim = join_secret::claim(self.pod);
                after_patch(self.client.change_secret(name, &claim, Some(&secret.version)).await)
            }
            Step::Create => self.create().await,
            Step::RequestToken => {
                tracing::info!(secret = name, "this pod asks for a token to join");
                self.client
                    .change_secret(name, &join_secret::request_token(self.pod.id.as_str()), None)
                    .await?;
                Ok(Next::Step)
            }
            Step::Join { managers, token } => self.join(managers, token).await,
            Step::Wait(wait) => {
                let why = self.explain_wait(&wait);
                Ok(Next::Pause(PauseCause::Wait(wait), why))
            }
        }
    }

    /// Creates a provisional cluster.
    async fn create(&self) -> Result<Next, StepError> {
        let id = self.pod.id.clone();
        let cluster = match &self.options.cluster {
            Some(cluster) => cluster.clone(),
            None => cluster_name(&self.pod.set, self.client.namespace()).map_err(StepError::Permanent)?,
        };
        // This operator's key is discarded. The first operator who logs in takes over the id.
        let operator = OPERATOR.parse().expect("a valid id");
        let mut options = InitOptions::new(
            cluster.clone(),
            self.options.data_dir.clone(),
            self.options.listen,
            id,
            operator,
        );
        options.autolock.clone_from(&self.options.passphrase);
        let note = |created: &InitResult| {
            Unpublished { cluster: cluster.clone(), root: created.root }.write(&self.options.data_dir)
        };
        let created = certus_server::init_cluster_with(&options, system_clock(), note).await;
        let created = created.map_err(|error| StepError::Permanent(error.explain()))?;
        tracing::info!(%cluster, root = %created.root, "this pod has created the cluster");
        Ok(Next::Step)
    }

    /// Writes the new cluster to the Secret. If the Secret names another cluster by now, deletes the new
    /// cluster.
    async fn publish(&self, created: &Unpublished) -> Result<Next, StepError> {
        let name = &self.controllers.join_secret;
        let data_dir = &self.options.data_dir;
        let secret = self.client.secret(name).await?;
        match join_secret::root(&secret) {
            None => {
                let managers = [self.options.advertise.to_string()];
                let Unpublished { cluster, root } = created;
                let mut changes = join_secret::name_cluster(&secret, cluster, root, &managers);
                if self.controllers.operator_secret.is_some() {
                    // The manager issues the operator's token as soon as it runs.
                    changes.extend(join_secret::request_token(OPERATOR));
                }
                let version = Some(secret.version.as_str());
                return after_patch(self.client.change_secret(name, &changes, version).await);
            }
            Some(named) if named == created.root => {
                tracing::info!(secret = name, "the Secret names the cluster: other pods can join");
            }
            Some(named) => {
                tracing::warn!(secret = name, root = %named,
                    "another process has created the cluster first: the one of this pod is deleted");
                let discarded = certus_server::discard_cluster(data_dir, &self.pod.id);
                discarded.map_err(|error| StepError::Permanent(error.explain()))?;
            }
        }
        Unpublished::remove(data_dir).map_err(StepError::Permanent)?;
        Ok(Next::Step)
    }

    async fn join(&self, managers: Vec<String>, token: JoinToken) -> Result<Next, StepError> {
        let name = &self.controllers.join_secret;
        self.delete_foreign_identity(&token).map_err(|error| StepError::Permanent(error.explain()))?;
        let mut options = JoinOptions::new(
            self.options.data_dir.clone(),
            managers,
            self.pod.id.clone(),
            self.options.listen,
        );
        options.token = Some(token);
        options.advertise = self.options.advertise.to_string();
        if let Some(passphrase) = &self.options.passphrase {
            options.keeps_key = ClusterKeyStorage::Locked(passphrase.clone());
        }
        let error = match certus_server::join(&options).await {
            Ok(joined) => {
                tracing::info!(identity = %joined.identity, number = joined.member, "this pod has joined");
                // Ignore errors: the token is spent and will expire.
                let _ = self.client.change_secret(name, &join_secret::joined(self.pod), None).await;
                return Ok(Next::Step);
            }
            Err(error) => error,
        };
        let why = error.explain();
        if TOKEN_REFUSALS.contains(&why.code) {
            self.client.change_secret(name, &join_secret::request_token(self.pod.id.as_str()), None).await?;
            let message = format!("this pod asks for another token: {}", why.message);
            return Ok(Next::Pause(
                PauseCause::TokenRefused(why.code),
                Diagnostic { message, hint: None, ..why },
            ));
        }
        Err(if error.is_passing() { StepError::Transient(why) } else { StepError::Permanent(why) })
    }

    /// Deletes a stored identity whose root does not match the token's pin. An interrupted attempt to create
    /// a cluster leaves such an identity, and no manager accepts it.
    fn delete_foreign_identity(&self, token: &JoinToken) -> Result<(), FileError> {
        let identity = NodeDir::open(&self.options.data_dir)?.identity(Role::Manager, &self.pod.id);
        let Some(stored) = identity.look()? else { return Ok(()) };
        let is_pinned = |root: &Root| token.pin().matches(&root.key_hash());
        if stored.bundle.roots().iter().any(is_pinned) { Ok(()) } else { identity.forget() }
    }
}

/// Returns what follows a patch of the Secret. After a conflict, the pod reads the Secret again.
fn after_patch<T>(patched: Result<T, KubernetesError>) -> Result<Next, StepError> {
    match patched {
        Ok(_) => Ok(Next::Step),
        Err(KubernetesError::Conflict) => {
            let message = "the Secret was changed meanwhile: this pod reads it again";
            Ok(Next::Pause(PauseCause::Conflict, Diagnostic::new(error_code::KUBERNETES, message)))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the default name, `SET.NAMESPACE`, which is unique within a Kubernetes cluster.
fn cluster_name(set: &str, namespace: &str) -> Result<ClusterName, Diagnostic> {
    let name = format!("{set}.{namespace}");
    name.parse().map_err(|error: certus_pki::name::NameError| {
        Diagnostic::new(error_code::BAD_NAME, error.to_string()).hint("choose a name with --cluster")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_is_named_after_set_and_namespace() {
        assert_eq!(cluster_name("certus", "prod").unwrap().as_str(), "certus.prod");
        let why = cluster_name("certus", &"x".repeat(63)).unwrap_err();
        assert!(why.hint.unwrap().contains("--cluster"));
    }
}
