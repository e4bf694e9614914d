//! Counts the certificates and revocations of a source.

use std::collections::HashSet;

use certus_pki::UnixTime;

use super::History;
use crate::import::{Imported, NAMED_MAX};
use crate::layout::Role;
use crate::ledger::{Issued, Revoked};

impl History {
    /// Returns the counts for the source. `is_ca` selects the certificates that become CAs of the directory.
    pub(in crate::import) fn summary(&self, is_ca: impl Fn(&Issued) -> bool, now: UnixTime) -> Imported {
        let leaves = || {
            self.certs.iter().enumerate().filter(|(position, cert)| {
                !is_ca(cert) && (*position < self.items.len() || self.is_counted(cert.issuer, cert.serial))
            })
        };
        let is_listed = |one: &Revoked| {
            let mut lists =
                self.lists.iter().filter(|(ca, _)| self.cas.own[*ca].certificate.key_hash() == one.issuer);
            lists.any(|(_, list)| list.entry(&one.serial).is_some())
        };
        let without_names = || {
            let has_none = |cert: &Issued| cert.names.is_empty() && cert.role != Role::Issuer;
            let is_valid = |cert: &Issued| cert.not_after >= now && self.revoked.revocation(cert).is_none();
            leaves().filter(move |(position, cert)| {
                *position < self.items.len() && has_none(cert) && is_valid(cert)
            })
        };
        let spans = self.lists.iter().filter_map(|(_, list)| Some((list.this_update, list.next_update?)));
        let revocations = || self.revoked.revocations().filter(|one| self.is_counted(one.issuer, one.serial));
        let shares_serial = |cert: &Issued| self.with_id((cert.issuer, cert.serial)).nth(1).is_some();
        let sharing = || self.certs.iter().filter(|cert| cert.not_after >= now && shares_serial(cert));
        Imported {
            certificates: leaves().count(),
            without_file: leaves().filter(|(position, _)| *position >= self.items.len()).count(),
            revoked: revocations().count(),
            unlisted: revocations().filter(|one| one.not_after >= now && !is_listed(one)).count(),
            only_listed: revocations()
                .filter(|one| self.with_id((one.issuer, one.serial)).next().is_none())
                .count(),
            without_names: without_names().count(),
            first_without_names: without_names().take(NAMED_MAX).map(|(_, cert)| cert.clone()).collect(),
            longest_list: spans.max_by_key(|(start, end)| end.secs_since(*start)),
            sharing_serial: sharing().count(),
            first_sharing_serial: sharing().take(NAMED_MAX).cloned().collect(),
            at_several_cas: self
                .copies
                .iter()
                .filter(|id| self.with_id(**id).next().is_some())
                .map(|(_, serial)| serial)
                .collect::<HashSet<_>>()
                .len(),
            only_in_copies: self.only_in_copies.iter().take(NAMED_MAX).cloned().collect(),
            left_out: self.left_out.clone(),
            ..Imported::default()
        }
    }
}
