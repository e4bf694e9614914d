//! Checks that the root which remains after a rotation can sign: its PKCS#11 token may have lost the key meanwhile.

use certus_pki::Diagnostic;
use certus_server_core::keys::signing_root::{SigningRoot, former_root};

use super::RootRotator;

impl RootRotator {
    /// Fails if finishing the rotation would leave a root that cannot sign.
    pub(crate) fn require_new_root(&self) -> Result<(), Diagnostic> {
        if self.former_root()?.is_none() {
            return Ok(());
        }
        self.require_signature(&self.signing_root()?.1).map_err(|why| {
            why.fact("needed by", "the new root, which would be the only one")
                .hint("connect its token. If the key is lost: certus cluster root rotate --undo")
        })
    }

    /// Fails if undoing the rotation would.
    pub(super) fn require_former_root(&self) -> Result<(), Diagnostic> {
        self.former_root()?.map_or(Ok(()), |former| self.require_signature(&former)).map_err(|why| {
            why.fact("needed by", "the previous root, which would sign again")
                .hint("connect its token. If the key is lost, keep the new root: certus cluster root rotate --finish")
        })
    }

    fn former_root(&self) -> Result<Option<SigningRoot>, Diagnostic> {
        self.managers.state.read(|view| former_root(view)).map_err(Diagnostic::from)
    }

    /// The operator answers for the key of an offline root.
    fn require_signature(&self, root: &SigningRoot) -> Result<(), Diagnostic> {
        self.key_of(root).ok().map_or(Ok(()), |key| key.check().map_err(Diagnostic::from))
    }
}
