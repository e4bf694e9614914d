//! Takes newer CRLs of the adopted CAs whose keys the cluster lacks.

use certus_ca::{Command, Target};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{CertId, Crl, SpiffeId, error_code};
use certus_wire::v1;
use futures_util::future::join_all;
use tonic::Status;
use tracing::info;

use super::Cluster;
use crate::api::refuse;

impl Cluster {
    /// Revokes the certificates on the lists, so that nodes refuse them too, and then publishes the lists.
    pub(super) async fn add_adopted_lists(
        &self,
        lists: &[Vec<u8>],
        by: SpiffeId,
    ) -> Result<v1::AddRevocationListsReply, Status> {
        let lists: Vec<Crl> = lists
            .iter()
            .map(|der| Crl::from_der(der))
            .collect::<Result<_, _>>()
            .map_err(|error| refuse(&error))?;
        self.context.state.catch_up().await;
        let accepted = self.context.revocation_lists.check_adopted(lists).map_err(|why| refuse(&why))?;
        if accepted.is_empty() {
            let why = Diagnostic::new(
                error_code::LIST_MISSING,
                "no list is of a trusted, adopted CA whose key the cluster lacks",
            );
            return Err(refuse(
                &why.hint("with the key, the cluster signs the list itself: certus cert revoke NAME. After the trust has ended, the last list is final"),
            ));
        }
        let mut reply = v1::AddRevocationListsReply::default();
        for list in accepted {
            let mut commands = Vec::new();
            for entry in list.long.entries() {
                let cert = CertId { issuer: list.ca, serial: entry.serial };
                match self
                    .context
                    .state
                    .read(|view| certus_ca::adopted_cert(view, &cert))
                    .map_err(|error| refuse(&error))?
                {
                    None => reply.unknown += 1,
                    Some(record) if record.revoked.is_some() => {}
                    Some(_) => commands.push(Command::Revoke {
                        target: Target::Cert(cert),
                        reason: entry.reason,
                        by: by.clone(),
                    }),
                }
            }
            for batch in commands.chunks(certus_ca::limits::STEPS_AT_ONCE) {
                join_all(batch.iter().map(|command| self.propose(command)))
                    .await
                    .into_iter()
                    .try_for_each(|done| done.map(drop))?;
            }
            info!(ca = %list.long.issuer, revoked = commands.len(), %by, "the list of an adopted CA was replaced");
            reply.revoked += commands.len() as u64;
            reply.cas.push(list.long.issuer.to_string());
            self.context.revocation_lists.store.put_list(list);
        }
        Ok(reply)
    }
}
