//! The controller that admits the managers' pods. The leader writes the cluster's name, root and addresses to
//! the join Secret, and issues the join tokens that pods request there.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use certus_pki::{Diagnostic, ErrorCode, Explain, JoinToken, Lifetime, defaults, error_code};
use certus_runtime::log_throttle::{LineLimits, LogThrottle};
use certus_server::Manager;

use super::join_secret::{self, OPERATOR, Pod};
use crate::ControllerOptions;
use crate::api::{KubernetesClient, SecretChanges, SecretWatch, poll_interval, retry_pause};

/// The interval between checks of leadership, root and addresses. These checks send no request.
const INTERVAL: Duration = Duration::from_secs(1);
/// A pod uses its token at once, and requests another if the token has expired.
const TOKEN_TTL: Lifetime = Lifetime::from_hours(1);
/// How long a token is reused while the Secret cannot be written. Shorter than [`TOKEN_TTL`].
const TOKEN_REUSE: Duration = Duration::from_secs(1_800);
/// The key of the token in the operator's Secret.
const TOKEN: &str = "token";

/// The controller that admits the pods of the StatefulSet.
pub(crate) struct Admission<'a> {
    options: &'a ControllerOptions,
    pod: &'a Pod,
    client: &'a KubernetesClient,
    offered: OfferedTokens,
    throttle: LogThrottle<ErrorCode>,
}

/// The result of one reconciliation of the Secret.
struct Updated {
    /// The `resourceVersion` that was read.
    version: String,
    has_open_requests: bool,
}

impl<'a> Admission<'a> {
    /// Returns the controller of `pod`.
    pub(crate) fn new(
        options: &'a ControllerOptions,
        pod: &'a Pod,
        client: &'a KubernetesClient,
    ) -> Admission<'a> {
        let throttle = LogThrottle::new(LineLimits { total: 16, ..LineLimits::default() });
        Admission { options, pod, client, offered: OfferedTokens::default(), throttle }
    }

    /// Runs beside the manager. The cluster keeps working while the API server is unreachable.
    pub(crate) async fn run(mut self, manager: &Manager) -> ! {
        loop {
            self.lead(manager).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Reconciles the Secret while the manager is the leader. Reads the Secret after each watch event, and
    /// polls it only if there is no watch or a request is unanswered.
    async fn lead(&mut self, manager: &Manager) {
        let mut watch = SecretWatch::new(self.client, &self.options.join_secret);
        let mut failures = 0;
        let mut version = String::new();
        let mut changed_at = Instant::now();
        while manager.leads() {
            let published = (manager.pin(), manager.addresses());
            let updated = match self.update(manager).await {
                Ok(updated) => updated,
                Err(why) => {
                    self.warn(&why, "the Secret of the managers is not up to date");
                    failures += 1;
                    tokio::time::sleep(retry_pause(failures)).await;
                    continue;
                }
            };
            failures = 0;
            if updated.version != version {
                version = updated.version;
                changed_at = Instant::now();
            }
            let poll_at = Instant::now() + poll_interval(changed_at.elapsed());
            while !watch.changed_within(INTERVAL).await {
                let polls = updated.has_open_requests || !watch.is_open();
                let is_outdated = published != (manager.pin(), manager.addresses());
                if !manager.leads() || is_outdated || polls && poll_at <= Instant::now() {
                    break;
                }
            }
        }
    }

    async fn update(&mut self, manager: &Manager) -> Result<Updated, Diagnostic> {
        let name = &self.options.join_secret;
        let secret = self.client.secret(name).await?;
        let root = join_secret::root(&secret);
        if let Some(root) = &root
            && !manager.knows_root(root)?
        {
            let text = format!("the Secret {name} names another cluster");
            return Err(Diagnostic::new(error_code::WRONG_CLUSTER, text)
                .compared(manager.pin(), root)
                .hint("give each cluster a Secret of its own; if this is an old one, delete its data"));
        }
        let cluster = &manager.identity().cluster;
        let addresses = manager.addresses();
        let mut changes = join_secret::name_cluster(&secret, cluster, &manager.pin(), &addresses);
        let requests: Vec<&str> = join_secret::requests(&secret).collect();
        self.offered.retain(&requests, Instant::now());
        let mut answered = Vec::new();
        for &requester in &requests {
            match self.answer(manager, requester).await {
                Ok(answer) => {
                    changes.extend(answer);
                    answered.push(requester);
                }
                Err(why) => self.warn(&why, "a request for a token was not answered"),
            }
        }
        let updated =
            Updated { version: secret.version.clone(), has_open_requests: answered.len() < requests.len() };
        if changes.is_empty() {
            return Ok(updated);
        }
        // The precondition keeps this manager from overwriting a cluster that another pod has just published.
        let version = root.is_none().then_some(secret.version.as_str());
        self.client.change_secret(name, &changes, version).await?;
        // A later request from the same pod gets a new token.
        answered.into_iter().for_each(|requester| self.offered.forget(requester));
        Ok(updated)
    }

    async fn answer(&mut self, manager: &Manager, requester: &str) -> Result<SecretChanges, Diagnostic> {
        if requester == OPERATOR {
            self.offer_operator_token(manager).await?;
            return Ok(join_secret::answer(requester, None));
        }
        let id = self.pod.sibling(requester).ok_or_else(|| {
            Diagnostic::new(error_code::BAD_NAME, "only pods of the same set get a token")
                .compared(format!("{}-NUMBER", self.pod.set), requester)
        })?;
        let token = self.offered.get_or(requester, manager.manager_token(id, TOKEN_TTL)).await?;
        tracing::info!(pod = requester, "a pod gets a token to join as a manager");
        Ok(join_secret::answer(requester, Some(&token)))
    }

    /// Writes a token for an operator into its Secret.
    async fn offer_operator_token(&mut self, manager: &Manager) -> Result<(), Diagnostic> {
        let Some(name) = &self.options.operator_secret else {
            tracing::warn!("an operator's token was requested, and --operator-secret names no Secret for it");
            return Ok(());
        };
        let id = OPERATOR.parse().expect("a valid id");
        let token = self.offered.get_or(OPERATOR, manager.operator_token(id, defaults::TOKEN_TTL)).await?;
        let changes = SecretChanges::from([(TOKEN.to_owned(), Some(token.reveal()))]);
        let changed = self.client.change_secret(name, &changes, None).await;
        changed.map_err(|error| error.explain().fact("for", "the operator's token"))?;
        tracing::info!(
            secret = name,
            valid_for = %defaults::TOKEN_TTL,
            "the Secret has a token for an operator: certus login certus://HOST:PORT --token-file FILE"
        );
        Ok(())
    }

    /// Logs a failure, at most once a minute for each code.
    fn warn(&self, why: &Diagnostic, what: &str) {
        if self.throttle.allow_key(why.code, Instant::now()).is_some() {
            tracing::warn!(code = %why.code, %why, hint = why.hint, "{what}; it is tried again");
        }
    }
}

/// The tokens for requests that are still in the Secret. The cluster keeps a record of each token, so a
/// request that cannot be answered must not create one at each attempt.
#[derive(Default)]
struct OfferedTokens(HashMap<String, (JoinToken, Instant)>);

impl OfferedTokens {
    /// Returns the token for this request. If there is none yet, it is the result of `create`.
    async fn get_or(
        &mut self,
        requester: &str,
        create: impl Future<Output = Result<JoinToken, Diagnostic>>,
    ) -> Result<JoinToken, Diagnostic> {
        if let Some((token, _)) = self.0.get(requester) {
            return Ok(token.clone());
        }
        let token = create.await?;
        self.0.insert(requester.to_owned(), (token.clone(), Instant::now()));
        Ok(token)
    }

    /// Keeps only the tokens that belong to `requests` and are younger than [`TOKEN_REUSE`].
    fn retain(&mut self, requests: &[&str], now: Instant) {
        let is_new = |since: Instant| now.saturating_duration_since(since) < TOKEN_REUSE;
        self.0.retain(|requester, (_, since)| requests.contains(&requester.as_str()) && is_new(*since));
    }

    fn forget(&mut self, requester: &str) {
        self.0.remove(requester);
    }
}

#[cfg(test)]
mod tests {
    use certus_pki::Sha256;

    use super::*;

    #[tokio::test]
    async fn a_request_that_cannot_be_answered_creates_one_token() {
        let mut offered = OfferedTokens::default();
        let mut created = 0;
        let mut ask = async |offered: &mut OfferedTokens| {
            let create = async {
                created += 1;
                Ok(JoinToken::new([created; 16], &Sha256::of(b"root")))
            };
            offered.get_or("certus-1", create).await.unwrap().secret()[0]
        };
        assert_eq!((ask(&mut offered).await, ask(&mut offered).await), (1, 1));
        let now = Instant::now();
        offered.retain(&["certus-1"], now);
        assert_eq!(ask(&mut offered).await, 1);
        // The token was written to the Secret.
        offered.forget("certus-1");
        assert_eq!(ask(&mut offered).await, 2);
        // The request is gone, or the token is old.
        offered.retain(&["certus-2"], now);
        assert_eq!(ask(&mut offered).await, 3);
        offered.retain(&["certus-1"], Instant::now() + TOKEN_REUSE);
        assert_eq!(ask(&mut offered).await, 4);
    }
}
