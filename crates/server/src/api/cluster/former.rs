//! Revokes the former certificates of an operator who has replaced her key.

use certus_ca::{Command, Refusal, RenewalDenied, Reply, Target};
use certus_pki::{CertId, Diagnostic, Reason, Role, SpiffeId, error_code};
use certus_wire::{cert_id_to_wire, epoch_to_wire, v1};
use tonic::Status;
use tracing::info;

use super::{Cluster, unexpected_reply};
use crate::api::refuse;

impl Cluster {
    /// Revokes all certificates of `operator` but `own`, with which she calls.
    pub(super) async fn revoke_former_certs(
        &self,
        operator: SpiffeId,
        own: CertId,
    ) -> Result<v1::RevokeReply, Status> {
        if operator.role != Role::Client {
            let why = Diagnostic::new(error_code::USAGE, format!("{operator} is not an operator"));
            return Err(refuse(why.hint("certus cert revoke SERIAL")));
        }
        let state = &self.context.state;
        let read = state.read(|view| {
            let newest = certus_ca::node(view, &operator)?.map(|node| certus_ca::cert(view, &node.newest));
            Ok((newest.transpose()?.flatten(), certus_ca::live_certs(view, &operator, state.now())?))
        });
        let (newest, live) = read?;
        // A copy of her former key has renewed since.
        if let Some(newest) = newest.filter(|newest| newest.cert != own) {
            let why = RenewalDenied::OutdatedCert { newest_at: newest.issued_at };
            return Err(refuse(&Refusal::RenewalRefused { node: operator, why }));
        }
        let mut reply = v1::RevokeReply::default();
        // The last one first: only that one can renew.
        for former in live.into_iter().rev().filter(|former| former.cert != own) {
            let (target, by) = (Target::Cert(former.cert), operator.clone());
            let revoked = self.propose(&Command::Revoke { target, reason: Reason::Superseded, by }).await?;
            let Reply::Revoked { revision, .. } = revoked else { return Err(unexpected_reply()) };
            let epoch = self.epoch_at(revision);
            self.context.presence.committed(epoch);
            reply.epoch = Some(epoch_to_wire(epoch));
            reply.certs.push(cert_id_to_wire(former.cert));
        }
        self.context.metrics.revoked(reply.certs.len());
        info!(%operator, certificates = reply.certs.len(), "revoked the previous certificates");
        Ok(reply)
    }
}
