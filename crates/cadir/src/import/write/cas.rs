//! Writes the CAs of an import, with their keys and CRLs.

use certus_pki::{Certificate, Serial, UnixTime};

use super::{LAYOUT, Plan, Target, key_state};
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::import::origin::{self, ORIGINS};
use crate::import::{History, ImportedCa};
use crate::keys::Secrets;
use crate::layout::Role;
use crate::ledger::Record;
use crate::transaction::Transaction;

impl History {
    /// Returns the transaction with the CAs, their keys and their CRLs.
    pub(super) fn record_cas(
        &self,
        dir: &CaDir,
        plan: &Plan<'_>,
        secrets: &Secrets,
        at: UnixTime,
    ) -> Result<Transaction, CaDirError> {
        let mut transaction = Transaction::default();
        transaction.public(dir.file(ORIGINS), &origin::file_content(&dir.origins()?, &plan.origins));
        for Target { ca, files, is_new } in &plan.targets {
            let certificate = &ca.certificate;
            let key = ca.certificate.key_hash();
            if *is_new {
                let chain: String =
                    std::iter::once(certificate).chain(&ca.above).map(Certificate::to_pem).collect();
                transaction.public(dir.file(&files.cert), &chain);
                let role = if ca.issuer == key { Role::Root } else { Role::Issuer };
                transaction.record(Record::authority(
                    role,
                    certificate,
                    ca.issuer,
                    files,
                    certificate.not_before,
                ));
            }
            if let Some(key) = plan.keys.of(&key) {
                transaction.secret(dir.file(&files.key), &secrets.close(key)?);
            }
            // The imported CRL is used while the key is offline. A CRL that was signed here has more
            // revocations.
            let last = plan.known.last_list(&key);
            let lists = self
                .lists
                .iter()
                .map(|(_, list)| list)
                .filter(|list| list.check_signed_by(certificate).is_ok());
            let newer = lists.max_by_key(|list| list.this_update).filter(|list| {
                let has_all =
                    plan.known.revocations_of(&key).iter().all(|one| list.entry(&one.serial).is_some());
                last.is_none_or(|last| has_all && last.at <= list.this_update && !dir.has(&files.key))
            });
            let number = self.revoked.list_number(&key).max(plan.known.list_number(&key));
            if let Some(list) = newer {
                transaction.public(dir.file(&dir.layout().list(&files.cert)), &list.to_pem());
            }
            if newer.is_some() || number > plan.known.list_number(&key) {
                let times = newer.map(|list| (list.this_update.min(at), list.next_update));
                let times = times.or(last.map(|last| (last.at, Some(last.next_update))));
                let (at, next_update) = times.unwrap_or((certificate.not_before, None));
                let next_update = next_update.unwrap_or(certificate.not_after);
                transaction.record(Record::List {
                    at,
                    issuer: key,
                    number: number.unwrap_or(0),
                    next_update,
                });
            }
        }
        Ok(transaction)
    }
}

/// Creates an issuer if the current one is so short-lived that it would shorten every certificate. Caddy's
/// intermediate is valid for seven days.
pub(super) fn replace_short_issuer(
    dir: &mut CaDir,
    secrets: &Secrets,
    at: UnixTime,
    serial: &mut dyn FnMut() -> Serial,
) -> Result<Option<ImportedCa>, CaDirError> {
    let root = dir.root()?;
    let soon = at.plus(LAYOUT.leaf_lifetime());
    let Some((number, files)) = dir.issuers().pop() else { return Ok(None) };
    let is_short = dir
        .first_in(&files.cert)
        .is_some_and(|issuer| issuer.not_after < issuer.not_before.plus(LAYOUT.leaf_lifetime()));
    // The place of a new key may need the user's choice.
    if !is_short || root.not_after < soon || dir.issuer_place(None).is_err() {
        return Ok(None);
    }
    let own = Secrets { passphrase: secrets.passphrase.clone(), ca_key: None };
    let made = dir.add_issuer(&dir.issuer_like(number, &root)?, &own, at, serial)?;
    let key = key_state(secrets.passphrase.is_some());
    Ok(Some(ImportedCa {
        certificate: made.certificate,
        file: made.files.cert,
        key,
        is_revoked: false,
        is_created: true,
    }))
}
