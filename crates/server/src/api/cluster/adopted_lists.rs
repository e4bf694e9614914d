//! Takes newer CRLs of the adopted CAs whose keys the cluster lacks.

use certus_ca::{Command, Target};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{CertId, Crl, Role, error_code};
use certus_server_public::crl::Supply;
use certus_wire::rpc::Incoming;
use certus_wire::{MESSAGE_BYTES_MAX, v1};
use futures_util::future::join_all;
use tonic::{Request, Status};
use tracing::info;

use super::Cluster;
use crate::api::{caller_of, refuse};

/// The size of all lists of a call. Nodes get them in one message, together with the cluster's own.
const LISTS_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 2;

async fn receive(mut parts: Incoming<v1::RevocationListPart>) -> Result<Vec<Crl>, Status> {
    let (mut lists, mut der, mut bytes) = (Vec::new(), Vec::new(), 0);
    while let Some(part) = parts.message().await? {
        bytes += part.der.len();
        if bytes > LISTS_BYTES_MAX {
            let message = format!("the CRLs are larger than {} MiB", LISTS_BYTES_MAX >> 20);
            let why = Diagnostic::new(error_code::BAD_MESSAGE, message);
            return Err(refuse(why.hint("let the CA leave out the certificates that have expired")));
        }
        der.extend(part.der);
        if part.is_last {
            lists.push(Crl::from_der(&std::mem::take(&mut der)).map_err(refuse)?);
        }
    }
    Ok(lists)
}

impl Cluster {
    /// Revokes the certificates on the lists, so that nodes refuse them too, and then publishes the lists.
    pub(super) async fn add_adopted_lists(
        &self,
        request: Request<Incoming<v1::RevocationListPart>>,
        supply: Supply,
    ) -> Result<v1::AddRevocationListsReply, Status> {
        let (by, known) = (caller_of(&request)?, &self.context.revocation_lists);
        if supply == Supply::Returned
            && (by.role == Role::Client || known.returnable().map_err(refuse)?.is_empty())
        {
            let message = "only workers send CRLs, and only those of imported CAs after a restore";
            return Err(refuse(Diagnostic::new(error_code::LIST_MISSING, message)));
        }
        let _upload = known.begin_upload(&by).map_err(refuse)?;
        let lists = receive(request.into_inner()).await?;
        let accepted = known.check_adopted(lists, supply).map_err(refuse)?;
        if accepted.is_empty() {
            let why = Diagnostic::new(
                error_code::LIST_MISSING,
                "none of the CRLs is from a trusted imported CA whose key the cluster lacks",
            );
            return Err(refuse(
                why.hint("if the cluster has the CA's key, it signs the CRL itself: certus cert revoke NAME. The last CRL of a distrusted CA cannot be replaced"),
            ));
        }
        let mut reply = v1::AddRevocationListsReply::default();
        for list in accepted {
            let mut commands = Vec::new();
            for entry in list.long.entries() {
                let cert = CertId { issuer: list.ca, serial: entry.serial };
                match self.context.state.read(|view| certus_ca::adopted_cert(view, &cert))? {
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
                    .try_for_each(|done| done.map(drop))
                    .map_err(|status| {
                        crate::api::after(&status, "some of the CRL's revocations may have been recorded")
                    })?;
            }
            info!(ca = %list.long.issuer, revoked = commands.len(), %by, "the CRL of an imported CA was replaced");
            reply.revoked += commands.len() as u64;
            reply.cas.push(list.long.issuer.to_string());
            known.store.store_list(list).map_err(|error| {
                let why = certus_pki::Diagnostic::new(error_code::FILE, "this manager cannot store the CRL")
                    .fact("because", error);
                refuse(why.after(
                    "the CRL's revocations were recorded",
                    "free or repair its disk, and repeat the command",
                ))
            })?;
        }
        Ok(reply)
    }
}
