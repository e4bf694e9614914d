//! Joins with the token of an OpenID Connect issuer, for workers and for `certus login`.

use certus_client::api::{JoinFirstError, JoinParameters, Joined, greet, join_first};
use certus_node::EnrolError;
use certus_pki::jwt::PodToken;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, Explain, Lifetime, PrivateKey, Role, error_code};
use certus_runtime::clock::system_clock;
use certus_sources::oidc::OidcSource;

use crate::daemon::until_answered;

/// The managers, and how long they are waited for.
pub(crate) struct Joining<'a> {
    pub(crate) managers: &'a [String],
    pub(crate) pin: Pin,
    pub(crate) role: Role,
    pub(crate) key: &'a PrivateKey,
    pub(crate) limit: Lifetime,
}

/// Why an attempt to join failed.
enum Failed {
    Token(Diagnostic),
    Enrolment(EnrolError),
}

impl Joining<'_> {
    /// Joins with a token from `source`. Each attempt gets a new one. Returns the manager's address too.
    pub(crate) async fn with_source(&self, source: &OidcSource) -> Result<(String, Joined), Diagnostic> {
        let attempt = async || {
            let (cluster, _) = greet(self.managers, self.pin, false, &system_clock()).await?;
            let token = source.token(&cluster).await.map_err(Failed::Token)?;
            self.attempt(&token, source.rule.as_deref()).await
        };
        until_answered(self.limit, attempt, Failed::is_passing).await.map_err(|error| error.explain())
    }

    /// Joins with this token.
    pub(crate) async fn with_token(
        &self,
        token: &str,
        rule: Option<&str>,
    ) -> Result<(String, Joined), Diagnostic> {
        until_answered(self.limit, async || self.attempt(token, rule).await, Failed::is_passing)
            .await
            .map_err(|error| error.explain())
    }

    async fn attempt(&self, token: &str, rule: Option<&str>) -> Result<(String, Joined), Failed> {
        let id = PodToken::unverified_id(token).unwrap_or_else(|_| certus_client::home::host_id());
        let clock = system_clock();
        let parameters = JoinParameters::by_rule(
            self.pin,
            (token, rule.unwrap_or_default()),
            self.role,
            &id,
            self.key,
            &clock,
        );
        Ok(join_first(self.managers, &parameters).await?)
    }
}

/// Returns the error for a join without a pin.
pub(crate) fn no_pin(example: &str) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, "the pin of the cluster is missing: it verifies the managers")
        .hint(format!("{example}certus://HOST:PORT#PIN, as `certus cluster status` prints it"))
}

/// Explains why no manager has answered.
pub(crate) fn explain(error: JoinFirstError) -> Diagnostic {
    Failed::from(error).explain()
}

impl From<JoinFirstError> for Failed {
    fn from(error: JoinFirstError) -> Failed {
        Failed::Enrolment(match error {
            JoinFirstError::NoAddress => EnrolError::NoManager,
            JoinFirstError::Join(error) => EnrolError::Join(error),
        })
    }
}

impl Failed {
    fn is_passing(&self) -> bool {
        match self {
            Failed::Token(why) => why.code == error_code::UNREACHABLE,
            Failed::Enrolment(error) => matches!(error, EnrolError::Join(error) if error.is_passing()),
        }
    }
}

impl Explain for Failed {
    fn explain(&self) -> Diagnostic {
        match self {
            Failed::Token(why) => why.clone(),
            Failed::Enrolment(error) => error.explain(),
        }
    }
}
