//! Says what the removal of a manager means for a root in a PKCS#11 token.

use certus_pki::{Sha256, SpiffeId};
use certus_server_core::keys::signing_root::signing_root;

use super::removal::Removal;
use crate::effects::EffectReport;

impl Removal {
    /// Returns true if the root is online in a token.
    pub(crate) fn has_root_in_token(&self) -> bool {
        self.root_in_token().is_some()
    }

    /// Returns the effect of removing `node`, if no other manager reports the token of the online root.
    pub(crate) async fn loss_of_root_token(&self, node: &SpiffeId) -> Option<EffectReport> {
        let root = self.root_in_token()?;
        let has_it_here = *node != self.managers.own && matches!(self.dir.attached_root(&root), Ok(Some(_)));
        let others = self.managers.poll().await.unwrap_or_default().present.into_iter();
        let mut keys = others.filter(|other| other.node != *node).filter_map(|other| other.keys);
        (!has_it_here && !keys.any(|keys| keys.has_root_token)).then(|| EffectReport {
            subject: "root".to_owned(),
            outcome: "without_token".to_owned(),
            count: 0,
            names: Vec::new(),
            text: "No remaining manager reports the root's PKCS#11 token, so no intermediate CA can be signed and no manager can join".to_owned(),
            remedy: Some(
                "keep the token, and give it to another manager: certus cluster root bring-online URI --data-dir DIR".to_owned(),
            ),
        })
    }

    fn root_in_token(&self) -> Option<Sha256> {
        let (cluster, root) = self.managers.state.read(|view| signing_root(view)).ok()??;
        let key = self.dir.root_key(&cluster.name, &self.dir.cluster_key().ok()?, &root).ok()?;
        key.location().map(|_| root.key_hash)
    }
}
