//! Sums up what an import adds to a directory.

use std::collections::HashSet;

use certus_pki::UnixTime;

use super::{Plan, Target, is_new, is_target, key_state};
use crate::dir::CaDir;
use crate::import::{History, Imported, ImportedCa, KeyState, NAMED_MAX};
use crate::inventory::Inventory;
use crate::keys::Secrets;
use crate::ledger::Issued;
use crate::read::{is_encrypted, read_bytes};

impl History {
    pub(super) fn report(
        &self,
        plan: &Plan<'_>,
        dir: Option<&CaDir>,
        secrets: &Secrets,
        at: UnixTime,
    ) -> Imported {
        let is_ca = |cert: &Issued| is_target(&plan.targets, cert);
        let authority = |Target { ca, files, .. }: &Target<'_>| {
            let stored = dir.and_then(|dir| read_bytes(&dir.file(&files.key)).ok());
            let key = match (plan.keys.of(&ca.certificate.key_hash()), stored) {
                (Some(key), _) => key_state(secrets.passphrase.is_some() && key.in_token().is_none()),
                (None, stored) => stored.map_or(KeyState::Absent, |key| key_state(is_encrypted(&key))),
            };
            ImportedCa {
                certificate: dir
                    .and_then(|dir| dir.first_in(&files.cert))
                    .unwrap_or_else(|| ca.certificate.clone()),
                file: files.cert.clone(),
                key,
                is_revoked: self.revoked.revocation_of(ca.issuer, ca.certificate.serial).is_some(),
                is_created: false,
            }
        };
        let mut imported = self.summary(is_ca, at);
        imported.left_out.extend(plan.keys.left_out.clone());
        imported.wrongly_revoked = self.wrongly_revoked(&plan.known, at);
        for Target { ca, files, .. } in &plan.targets {
            let subject = &ca.certificate.subject;
            if let Some(other) =
                ca.renewed.iter().find(|other| other.subject != *subject && other.not_after >= at)
            {
                imported.left_out.push(format!(
                    "the second subject {} of the key of {subject}: a CRL has only one issuer name, so renew the certificates issued under the second",
                    other.subject
                ));
            }
            let end = ca.certificate.not_after;
            let known = dir.and_then(|dir| dir.first_in(&files.cert));
            if known.is_some_and(|known| known.not_after < end) {
                let file = &files.cert;
                imported.left_out.push(format!(
                    "a later certificate of {subject}, until {}: copy it over {file} to use it",
                    end.date()
                ));
            }
        }
        let is_counted = |position: &&usize| {
            **position < self.items.len()
                || self.is_counted(self.certs[**position].issuer, self.certs[**position].serial)
        };
        let new_revoked = self.revoked.revocations().filter(|one| is_new(&plan.known, one));
        Imported {
            authorities: plan.targets.iter().map(authority).collect(),
            had_key: dir.is_some_and(|dir| dir.cas().iter().any(|files| dir.has(&files.key))),
            is_adopted: plan.known.is_adopted(),
            new_certificates: plan.certs.iter().filter(is_counted).count(),
            new_revoked: new_revoked.filter(|one| self.is_counted(one.issuer, one.serial)).count(),
            revoked_renewals: plan.renewals.iter().take(NAMED_MAX).map(|(name, _)| name.clone()).collect(),
            origins: plan.origins.clone(),
            ..imported
        }
    }

    /// Names the valid certificates that have the revocation of another CA's certificate with their serial number. Earlier
    /// versions gave all rows of a database to one CA.
    fn wrongly_revoked(&self, known: &Inventory, at: UnixTime) -> Vec<String> {
        let rows: HashSet<_> =
            self.revoked.revocations().map(|one| (one.serial, one.at, one.not_after)).collect();
        let valid =
            self.certs.iter().filter(|cert| cert.not_after >= at && self.revoked.revocation(cert).is_none());
        let wrong = valid.filter(|cert| {
            known.revocation(cert).is_some_and(|one| rows.contains(&(one.serial, one.at, one.not_after)))
        });
        wrong.take(NAMED_MAX).map(|cert| cert.name.clone()).collect()
    }
}
