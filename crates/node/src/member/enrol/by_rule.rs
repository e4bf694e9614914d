//! Joins by an admission rule: pods, machines and logins with the token of an OpenID Connect issuer.

use certus_client::api::{ByRule, JoinError, JoinParameters, Joined, greet, join_first, until_answered};
use certus_pki::diagnostic::in_shell;
use certus_pki::jwt::PodToken;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, Explain, KeyType, Lifetime, NodeId, PrivateKey, Role, UnixTime, error_code};
use certus_runtime::boxed;
use certus_sources::oidc::OidcSource;
use certus_tls::Clock;
use certus_wire::v1;

use super::{Applicant, EnrolError, JoinMethod, ask_managers, store};

/// A node that joins by a rule.
pub struct RuleJoin<'a> {
    /// The managers' addresses.
    pub managers: &'a [String],
    /// Verifies the managers.
    pub pin: Pin,
    /// The node's role.
    pub role: Role,
    /// Its id so far, or else its host name.
    pub name: &'a NodeId,
    /// Its new key.
    pub key: &'a PrivateKey,
    /// How long a manager or an issuer that does not answer is waited for.
    pub timeout: Lifetime,
    /// The clock.
    pub clock: &'a Clock,
}

impl RuleJoin<'_> {
    /// Returns the providers at which people log in.
    ///
    /// # Errors
    /// No manager answers.
    pub async fn providers(&self) -> Result<Vec<v1::Provider>, EnrolError> {
        let attempt =
            || async { Ok(greet(self.managers, self.pin, true, self.clock).await.map_err(failed)?.1) };
        until_answered(self.timeout, attempt, may_pass).await
    }

    /// Joins with a token from `source`. Each attempt gets a new one. Returns the manager's address too.
    ///
    /// # Errors
    /// There is no token, or no manager admits it.
    #[boxed]
    pub async fn with_source(&self, source: &OidcSource) -> Result<(String, Joined), EnrolError> {
        let attempt = || async {
            let (cluster, _) = greet(self.managers, self.pin, false, self.clock).await.map_err(failed)?;
            let token = source.token(&cluster).await.map_err(EnrolError::ByRule)?;
            self.attempt(&token, ByRule { name: source.rule.as_deref(), ..ByRule::default() }).await
        };
        until_answered(self.timeout, attempt, may_pass).await
    }

    /// Joins with this token.
    ///
    /// # Errors
    /// No manager admits it.
    pub async fn with_token(&self, token: &str, rule: ByRule<'_>) -> Result<(String, Joined), EnrolError> {
        until_answered(self.timeout, || self.attempt(token, rule), may_pass).await
    }

    async fn attempt(&self, token: &str, rule: ByRule<'_>) -> Result<(String, Joined), EnrolError> {
        let RuleJoin { managers, pin, role, name, key, clock, .. } = *self;
        let pod = PodToken::unverified_id(token);
        let id = pod.as_ref().unwrap_or(name);
        let parameters =
            JoinParameters { pin, secret: token.as_bytes(), role, id, key, clock, rule: Some(rule) };
        join_first(managers, &parameters).await.map_err(failed)
    }
}

/// Behind a load balancer, the next connection may reach a manager that does not hang.
fn may_pass(error: &EnrolError) -> bool {
    error.is_passing() || error.explain().code == error_code::HANDSHAKE_TIMEOUT
}

/// Replaces the hint for a wrong pin, which is about join tokens.
fn failed(error: JoinError) -> EnrolError {
    let error = EnrolError::from(error);
    match error.explain() {
        why if why.code == error_code::WRONG_PIN => EnrolError::ByRule(why.hint(
            "the root fingerprint belongs to another cluster, or to a root that is no longer trusted. `certus cluster status` prints the current URL",
        )),
        _ => error,
    }
}

/// Returns the error for a join without a pin. `command` is what stands before the URL.
pub fn no_pin(command: &str) -> Diagnostic {
    Diagnostic::new(
        error_code::USAGE,
        "the cluster's root fingerprint is missing; it is needed to verify the managers",
    )
    .hint(format!("{command} certus://HOST:PORT#PIN, as `certus cluster status` prints it"))
}

fn needs_source() -> Diagnostic {
    Diagnostic::new(
        error_code::USAGE,
        "this worker joined through a join rule, so it renews only with a JWT from that identity provider",
    )
}

/// Returns true if a worker that has joined with the source `recorded` leaves its rule, which takes a join token.
/// Refuses a start with neither: the worker would run until its certificate expires.
pub(super) fn is_leaving(
    recorded: Option<&str>,
    method: &JoinMethod,
    has_token: bool,
) -> Result<bool, EnrolError> {
    match (recorded, method) {
        (None, _) | (_, JoinMethod::Rule { is_pod: false, .. }) => Ok(false),
        _ if has_token => Ok(true),
        (Some(source), _) => {
            Err(EnrolError::ByRule(needs_source().hint(format!("add --oidc {}", in_shell(source)))))
        }
    }
}

/// The first step of a worker's start.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Starts with its certificate. If that has expired, its roots verify the managers when it runs.
    Keep,
    /// Joins, and waits for managers that do not answer.
    Join,
    /// Tries to join once, and else starts with its stored certificate: the pin may be older than its roots.
    TryOnce,
}

fn step(not_after: Option<UnixTime>, has_pin: bool, now: UnixTime) -> Step {
    match not_after {
        None => Step::Join,
        Some(not_after) if not_after < now && has_pin => Step::TryOnce,
        Some(_) => Step::Keep,
    }
}

/// Joins, unless the worker has a valid certificate as `id`. Returns the id that it has afterwards.
pub(super) async fn join(
    applicant: Applicant<'_>,
    id: NodeId,
    source: &OidcSource,
    pin: Option<Pin>,
    is_pod: bool,
) -> Result<NodeId, EnrolError> {
    let Applicant { dir, options, managers, timeout } = applicant;
    let files = dir.identity(options.role, &id);
    let stored = files.look().map_err(EnrolError::File)?.filter(|stored| !stored.removed);
    let mut step = step(stored.map(|stored| stored.leaf.not_after), pin.is_some(), (options.clock)());
    // It may have been revoked while it was off, and let back since.
    if step == Step::Keep
        && pin.is_some()
        && matches!(dir.token_source(), Ok(Some(_)))
        && let Ok(Some(stored)) = files.load()
        && let Some(Err(error)) = ask_managers(&files, &stored, options, managers).await
        && error.says_revoked()
    {
        step = Step::TryOnce;
    }
    if step == Step::Keep {
        if !is_pod && matches!(dir.token_source(), Ok(None)) {
            tracing::warn!(
                hint = "to join by a rule, start it with an empty data directory",
                "this worker joined without --oidc, and keeps its id and its token settings"
            );
        }
        return Ok(id);
    }
    let pin = pin.ok_or_else(|| EnrolError::ByRule(no_pin("--manager")))?;
    // The key is stored before its id is known: a token admits one key, which may repeat it.
    let key = files.joining_key(KeyType::P256).map_err(EnrolError::File)?;
    let timeout = if step == Step::Join { timeout } else { Lifetime::from_secs(0) };
    let join =
        RuleJoin { managers, pin, role: options.role, name: &id, key: &key, timeout, clock: &options.clock };
    let (manager, joined) = match join.with_source(source).await {
        Ok(joined) => joined,
        Err(error) => {
            let why = error.explain();
            if step == Step::Join || why.code == error_code::REVOKED {
                return Err(if is_pod { for_pod(error) } else { error });
            }
            tracing::warn!(code = %why.code, %why, "cannot join now; starting with the stored certificate, and trying again");
            return Ok(id);
        }
    };
    if !is_pod {
        dir.keep_token_source(&source.source.to_string()).map_err(EnrolError::File)?;
    }
    store(&dir.identity(options.role, &joined.identity.id), &key, &joined, &manager)?;
    if joined.identity.id != id {
        files.forget().map_err(EnrolError::File)?;
    }
    Ok(joined.identity.id)
}

/// Replaces the hints that name steps for a machine.
fn for_pod(error: EnrolError) -> EnrolError {
    let why = error.explain();
    let hint = match why.code {
        error_code::TOKEN_USED_UP => {
            "keep --data-dir in a volume, such as an emptyDir. This pod can join again when Kubernetes has replaced its token"
        }
        error_code::WRONG_PIN => {
            "update the ConfigMap with the root fingerprint, or let the managers keep it; in the chart: publishRoots=true"
        }
        _ => return error,
    };
    EnrolError::ByRule(why.hint(hint))
}

#[cfg(test)]
mod tests {
    use certus_sources::oidc::TokenSource;

    use super::*;

    #[test]
    fn a_worker_joins_only_without_a_valid_certificate() {
        let at = UnixTime::from_secs;
        for (not_after, has_pin, expected) in [
            (None, true, Step::Join),
            (Some(100), true, Step::Keep),
            (Some(99), true, Step::TryOnce),
            (Some(99), false, Step::Keep),
        ] {
            assert_eq!(step(not_after.map(at), has_pin, at(100)), expected);
        }
    }

    #[test]
    fn only_a_join_token_without_the_source_leaves_a_rule() {
        let rule =
            JoinMethod::Rule { source: OidcSource::new(TokenSource::Google), pin: None, is_pod: false };
        for (recorded, method, has_token, expected) in [
            (None, &JoinMethod::Token, true, Some(false)),
            (Some("gcp"), &rule, true, Some(false)),
            (Some("gcp"), &rule, false, Some(false)),
            (Some("gcp"), &JoinMethod::Token, true, Some(true)),
            (Some("gcp"), &JoinMethod::Token, false, None),
        ] {
            assert_eq!(is_leaving(recorded, method, has_token).ok(), expected);
        }
    }
}
