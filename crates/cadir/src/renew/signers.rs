//! Decides which CA renews a certificate. Servers may tell groups of clients apart by their issuers, so a certificate
//! stays with its issuer unless that has a clear successor.

use std::collections::{HashMap, HashSet};

use certus_pki::{Certificate, Sha256, UnixTime};

use crate::authority::certificate::is_due_for_replacement;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::Inventory;
use crate::ledger::Issued;

/// The CA that renews a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RenewedBy {
    /// The one that signs new certificates.
    Usual,
    /// The one in this file, which has the name of the certificate's issuer.
    Own(String),
    /// None: the issuer with this name cannot sign, and the user must name another.
    Nobody(String),
}

/// The CAs that renew the certificates of each key. By default, the usual one renews all.
#[derive(Default)]
pub struct RenewalSigners(HashMap<Sha256, RenewedBy>);

/// A CA of the directory.
struct Ca {
    key: Sha256,
    subject: String,
    file: String,
    /// True if Certus has made its key.
    is_made_here: bool,
    /// True if it is valid, is not revoked, and has its key here.
    can_sign: bool,
    /// True if it expires soon.
    is_due: bool,
    /// True if it has certificates in use.
    is_in_use: bool,
    /// True if it has signed after a later CA was there.
    signs_beside_later: bool,
}

impl RenewalSigners {
    /// Returns the CA that renews a certificate. After a change of the root, that is the usual one.
    pub fn of(&self, issued: &Issued) -> RenewedBy {
        self.0.get(&issued.issuer).cloned().unwrap_or(RenewedBy::Usual)
    }

    /// `cas` are in the order of their creation.
    fn decide(cas: &[Ca], usual: Sha256) -> RenewalSigners {
        let in_use = || cas.iter().filter(|ca| ca.is_in_use && ca.key != usual);
        let imported: HashSet<&str> =
            in_use().filter(|ca| !ca.is_made_here).map(|ca| &ca.subject[..]).collect();
        let is_side_by_side = imported.len() > 1 || in_use().any(|ca| ca.signs_beside_later);
        if !is_side_by_side && cas.iter().any(|ca| ca.key == usual && ca.is_made_here) {
            return RenewalSigners::default();
        }
        let renewed_by = |issuer: &Ca| {
            let same_name = || cas.iter().rev().filter(|ca| ca.subject == issuer.subject);
            let made = same_name().find(|ca| ca.can_sign && ca.is_made_here);
            let own = Some(issuer).filter(|ca| ca.can_sign && !ca.is_due);
            // If there is no other CA, the error of the usual one says what to do.
            let usual_one = || {
                same_name().find(|ca| ca.key == usual && in_use().all(|other| other.subject == ca.subject))
            };
            match made.or(own).or_else(|| same_name().find(|ca| ca.can_sign)).or_else(usual_one) {
                Some(ca) if ca.key == usual => RenewedBy::Usual,
                Some(ca) => RenewedBy::Own(ca.file.clone()),
                None => RenewedBy::Nobody(issuer.subject.clone()),
            }
        };
        RenewalSigners(cas.iter().map(|ca| (ca.key, renewed_by(ca))).collect())
    }
}

impl CaDir {
    /// Returns the CAs that renew certificates if the user names none.
    ///
    /// # Errors
    /// The certificates of the CA cannot be read.
    pub fn renewal_signers(
        &self,
        inventory: &Inventory,
        now: UnixTime,
    ) -> Result<RenewalSigners, CaDirError> {
        let usual = self.usual_path(now)?.signer().key_hash();
        let all = self.cas().into_iter().filter_map(|files| Some((self.first_in(&files.cert)?, files)));
        let is_revoked = |ca: &Certificate| {
            let mut records = inventory
                .authorities
                .iter()
                .filter(|one| (one.serial, one.not_after) == (ca.serial, ca.not_after));
            records.any(|one| inventory.is_current(&one.issuer) && inventory.revocation(one).is_some())
        };
        let all: Vec<_> =
            all.filter(|(ca, _)| inventory.is_current(&ca.key_hash()) || is_revoked(ca)).collect();
        let leaves = inventory.renewable(now);
        let leaves: Vec<&Issued> =
            leaves.iter().map(|(leaf, _)| *leaf).filter(|leaf| !leaf.role.is_ca()).collect();
        let mut cas = Vec::new();
        for (position, (ca, files)) in all.iter().enumerate() {
            let key = ca.key_hash();
            let last = leaves.iter().rposition(|leaf| leaf.issuer == key);
            let is_before_last = |later: &Certificate| {
                let made = inventory.authorities.iter().find(|one| one.is_creation_of(later));
                made.zip(last).is_some_and(|(made, last)| {
                    made.at < leaves[last].at
                        || leaves[..last].iter().any(|leaf| leaf.issuer == later.key_hash())
                })
            };
            cas.push(Ca {
                key,
                subject: ca.subject.clone(),
                file: files.cert.clone(),
                is_made_here: inventory.has_made(ca),
                can_sign: ca.not_after >= now && inventory.is_current(&key) && self.has(&files.key),
                is_due: is_due_for_replacement(ca, now),
                is_in_use: last.is_some(),
                signs_beside_later: all[position + 1..].iter().any(|(later, _)| is_before_last(later)),
            });
        }
        Ok(RenewalSigners::decide(&cas, usual))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each CA is its subject and flags: made here, no key, due, beside a later one. The last one is the usual one.
    fn renewed_by(cas: &[&str]) -> String {
        let ca = |(number, text): (usize, &&str)| Ca {
            key: Sha256::of(&number.to_be_bytes()),
            subject: text[..1].to_owned(),
            file: number.to_string(),
            is_made_here: text.contains('m'),
            can_sign: !text.contains('n'),
            is_due: text.contains('d'),
            is_in_use: true,
            signs_beside_later: text.contains('b'),
        };
        let cas: Vec<Ca> = cas.iter().enumerate().map(ca).collect();
        let signers = RenewalSigners::decide(&cas, cas.last().unwrap().key);
        let word = |ca: &Ca| match signers.0.get(&ca.key) {
            None | Some(RenewedBy::Usual) => "usual".to_owned(),
            Some(RenewedBy::Own(file)) => file.clone(),
            Some(RenewedBy::Nobody(_)) => "nobody".to_owned(),
        };
        cas.iter().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_certificate_moves_only_to_the_successor_of_its_issuer() {
        for (cas, expected) in [
            (&["A", "B"][..], "0 usual"),
            (&["A", "A", "B"], "0 1 usual"),
            (&["Ad", "A", "B"], "1 1 usual"),
            (&["A", "B", "Am"], "usual 1 usual"),
            (&["An", "B"], "nobody usual"),
            (&["A", "Bn"], "0 nobody"),
            (&["An"], "usual"),
            (&["An", "Bm"], "usual usual"),
            (&["Am", "Bm", "Cm"], "usual usual usual"),
            (&["Amb", "Bm"], "0 usual"),
            (&["A", "Bn", "Cm"], "0 nobody usual"),
        ] {
            assert_eq!(renewed_by(cas), expected, "{cas:?}");
        }
    }
}
