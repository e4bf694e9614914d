//! A key with which a manager signs: in memory, in its own PKCS#11 token, or, for a root, in that of another manager.

use std::sync::Arc;

use certus_hsm::{CaKey, KeyUri, TRIAL_MESSAGE, TokenKey};
use certus_pki::issue::IssueError;
use certus_pki::{Diagnostic, PrivateKey, PublicKey, Signer, error_code};
use certus_wire::v1;
use certus_wire::v1::root_key_request::Action;
use zeroize::Zeroizing;

use super::KeysError;

/// Sends a request to the other managers, until one has the root's token. `None` if none has it.
pub type AskOthers =
    Arc<dyn Fn(v1::RootKeyRequest) -> Option<Result<v1::RootKeyReply, Diagnostic>> + Send + Sync>;

/// The key of a root or of an issuer. No `Debug` (I7).
#[derive(Clone)]
pub struct SigningKey {
    key: Arc<CaKey>,
    /// False for a URI from the log or from a request. Such a URI is never opened.
    is_here: bool,
    others: Option<AskOthers>,
}

impl From<CaKey> for SigningKey {
    fn from(key: CaKey) -> SigningKey {
        Arc::new(key).into()
    }
}

impl From<Arc<CaKey>> for SigningKey {
    fn from(key: Arc<CaKey>) -> SigningKey {
        SigningKey { key, is_here: true, others: None }
    }
}

impl SigningKey {
    /// Returns a root's key in a token. `own` is the same key in this manager's token.
    pub(super) fn of_root(named: TokenKey, own: Option<TokenKey>, others: Option<AskOthers>) -> SigningKey {
        SigningKey { is_here: own.is_some(), key: Arc::new(CaKey::Token(own.unwrap_or(named))), others }
    }

    pub fn public_key(&self) -> &PublicKey {
        self.key.public_key()
    }

    /// Returns the key, unless it is in a token.
    pub fn in_memory(&self) -> Option<&PrivateKey> {
        match &*self.key {
            CaKey::Memory(key) => Some(key),
            CaKey::Token(_) => None,
        }
    }

    /// Returns the key if it is in a token of this manager.
    pub fn in_own_token(&self) -> Option<&TokenKey> {
        self.key.in_token().filter(|_| self.is_here)
    }

    /// Returns the URI of a key in a token, without the module and the PIN's file.
    pub fn location(&self) -> Option<KeyUri> {
        self.key.in_token().map(|key| key.uri().location())
    }

    /// Returns that URI as text, which is empty for a key in memory.
    pub fn location_text(&self) -> String {
        self.location().map(|uri| uri.to_string()).unwrap_or_default()
    }

    /// Returns what this manager seals on its disk.
    pub(super) fn to_document(&self) -> Result<Zeroizing<Vec<u8>>, KeysError> {
        self.key.to_document().map_err(KeysError::Explained)
    }

    /// Calls `act` with the key. The error of a token comes before that of `act`, which has no cause.
    pub fn with<T>(&self, act: impl FnOnce(&dyn Signer) -> T) -> Result<T, KeysError> {
        let Some(key) = self.key.in_token() else { return Ok(act(&*self.key)) };
        let sign = |message: &[u8]| {
            self.here_or_elsewhere(
                |key| key.sign(message),
                Action::Sign(message.to_vec()),
                |reply| Ok(reply.signature),
            )
        };
        key.signing_by(sign, act).map_err(KeysError::Explained)
    }

    /// Checks that a key in a token signs now, here or at another manager.
    pub fn check(&self) -> Result<(), KeysError> {
        self.in_memory().map_or_else(|| self.with(|key| drop(key.sign(TRIAL_MESSAGE))), |_| Ok(()))
    }

    /// Signs a certificate or a list.
    pub fn sign<T>(&self, act: impl FnOnce(&dyn Signer) -> Result<T, IssueError>) -> Result<T, KeysError> {
        self.with(act)?.map_err(KeysError::Issuer)
    }

    /// Signs for a caller of the API. A slow token occupies no thread, and the caller learns nothing about the device.
    pub(crate) async fn sign_for_caller(
        &self,
        act: impl FnOnce(&dyn Signer) -> Result<Vec<u8>, IssueError> + Send + 'static,
    ) -> Result<Vec<u8>, KeysError> {
        let Some(key) = self.in_own_token() else { return self.sign(act) };
        let signed = key.request(act).await.map_err(|why| KeysError::Explained(cannot_sign(&why)))?;
        signed.map_err(KeysError::Issuer)
    }

    /// Uses this manager's token, or else asks the other managers for `action`.
    pub(super) fn here_or_elsewhere<T>(
        &self,
        here: impl FnOnce(&TokenKey) -> Result<T, Diagnostic>,
        action: Action,
        read: impl FnOnce(v1::RootKeyReply) -> Result<T, Diagnostic>,
    ) -> Result<T, Diagnostic> {
        let own_failure = match self.in_own_token().map(here) {
            Some(Ok(done)) => return Ok(done),
            Some(Err(why)) => Some(why),
            None => None,
        };
        let request =
            v1::RootKeyRequest { root: self.public_key().hash().as_bytes().to_vec(), action: Some(action) };
        match self.others.as_ref().and_then(|ask| ask(request)) {
            Some(Ok(reply)) => read(reply),
            Some(Err(why)) => Err(own_failure.unwrap_or(why)),
            None => Err(own_failure.unwrap_or_else(|| without_root_token(&self.location_text()))),
        }
    }
}

/// Returns true if a PKCS#11 token is the cause of an error.
pub(crate) fn is_of_token(why: &Diagnostic) -> bool {
    [error_code::HARDWARE_KEY, error_code::HARDWARE_UNAVAILABLE, error_code::HARDWARE_PIN].contains(&why.code)
}

/// Returns what a caller of the API learns of a token's error: nothing about the device.
pub(crate) fn cannot_sign(why: &Diagnostic) -> Diagnostic {
    Diagnostic::new(
        error_code::HARDWARE_UNAVAILABLE,
        format!("this manager cannot sign now: {}", why.message),
    )
    .hint("try again; certus cluster status shows a lasting fault")
}

/// Returns the error for an online root whose token no running manager has.
pub fn without_root_token(uri: &str) -> Diagnostic {
    Diagnostic::new(error_code::HARDWARE_UNAVAILABLE, "no running manager has the PKCS#11 token with the root's key")
        .fact("key", uri)
        .hint("start that manager, or give the token to another one: certus cluster root bring-online URI --data-dir DIR")
}
