//! A login with a join token.

use certus_client::api::{Joined, join_any};
use certus_client::files::Stored;
use certus_pki::{Diagnostic, JoinToken, NodeId, PrivateKey, Role, SpiffeId, error_code};
use certus_runtime::clock::system_clock;

use crate::{ReadToken, Session, default_id, is_expired};

impl Session<'_> {
    /// Logs in with the token of the environment, unless this user has a valid identity. Returns the new one.
    ///
    /// # Errors
    /// The token is not admitted.
    pub async fn ensure_identity(&self, read: ReadToken<'_>) -> Result<Option<SpiffeId>, Diagnostic> {
        // Without a manager's address the token cannot replace an expired identity.
        let stays = |stored: &Stored| !is_expired(stored) || self.managers.is_empty();
        if self.home.identity().is_ok_and(|stored| stored.as_ref().is_some_and(stays)) {
            return Ok(None);
        }
        // Another command may use the same token at this moment.
        let _lock = self.home.lock_identity()?;
        let former = self.home.identity()?;
        if former.as_ref().is_some_and(stays) {
            return Ok(None);
        }
        let key = self.pending_key(former.as_ref())?;
        let (address, joined) =
            join(self.managers, &read()?, &default_id(former.as_ref()), false, &key).await?;
        self.save(&address, &joined, &key)?;
        Ok(Some(joined.identity))
    }
}

/// Joins, and returns the manager's address too. If the token is for another id than a default `id`, uses that one.
pub(crate) async fn join(
    managers: &[String],
    token: &JoinToken,
    id: &NodeId,
    is_id_given: bool,
    key: &PrivateKey,
) -> Result<(String, Joined), Diagnostic> {
    let join = async |id: &NodeId| {
        let joined = join_any(managers, token, Role::Client, id, key, &system_clock()).await;
        joined.map_err(Diagnostic::from)
    };
    let joined = join(id).await;
    match joined.as_ref().err().filter(|_| !is_id_given).and_then(certus_wire::status::admitted_id) {
        Some(admitted) => join(&admitted).await,
        None => joined,
    }
    .map_err(for_operator)
}

/// Replaces the hints for workers in an error about a token.
pub fn for_operator(why: Diagnostic) -> Diagnostic {
    match why.code {
        error_code::NOT_A_TOKEN => why.hint(
            "an admin creates one with `certus token create --role client --grant GRANT`. In Kubernetes, ask the \
             managers: kubectl -n NAMESPACE patch secret RELEASE-join -p '{\"stringData\":{\"request.operator\":\"\"}}'",
        ),
        error_code::TOKEN_EXPIRED | error_code::TOKEN_USED_UP | error_code::TOKEN_REVOKED => why.hint(
            "an admin creates another: certus token create --role client --grant GRANT --id ID, with --replace if \
             that operator exists",
        ),
        error_code::ID_IN_USE => why.hint(
            "choose another id: certus login --id ID. To replace that operator's key, an admin creates the token with \
             --id ID --replace",
        ),
        _ => why,
    }
}
