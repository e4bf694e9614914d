//! Revocation: decides which certificates end with a named one, and records them and their compromised keys.

use std::collections::{BTreeSet, HashMap, HashSet};

use certus_pki::{PublicKey, Reason, Sha256, UnixTime};

use super::Inventory;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::layout::{IMPORTED, Role};
use crate::ledger::{Issued, Record, Revoked};
use crate::transaction::Transaction;

/// The changes of a revocation.
pub struct PlannedRevocation {
    /// The certificates that are not revoked yet.
    pub certs: Vec<Issued>,
    /// The compromised keys that the ledger lacks.
    keys: BTreeSet<Sha256>,
    reason: Reason,
}

impl CaDir {
    /// Plans the revocation of the `named` certificates, and of the others that their holders could use instead.
    ///
    /// # Errors
    /// One is a root, or all is revoked already.
    pub fn plan_revocation(
        &self,
        inventory: &Inventory,
        named: &[Issued],
        reason: Reason,
        at: UnixTime,
    ) -> Result<PlannedRevocation, CaDirError> {
        if named.iter().any(|issued| issued.role == Role::Root) {
            return Err(CaDirError::Order {
                what: "a CRL cannot revoke a root",
                hint: "certus ca rotate --compromised --yes replaces it",
            });
        }
        let plan = plan(inventory, named, reason, at, |issued| self.key_of(issued));
        let former = named.iter().find_map(|issued| inventory.revocation(issued));
        match former.filter(|_| plan.certs.is_empty() && plan.keys.is_empty()) {
            Some(revoked) => Err(CaDirError::AlreadyRevoked { serial: revoked.serial, at: revoked.at }),
            None => Ok(plan),
        }
    }

    /// Records a revocation that was planned with `inventory`.
    pub fn revoke(
        &mut self,
        inventory: &Inventory,
        plan: &PlannedRevocation,
        at: UnixTime,
    ) -> Result<(), CaDirError> {
        let mut transaction = Transaction::default();
        record_revocations(&mut transaction, inventory, &plan.certs, plan.reason, at);
        plan.keys.iter().for_each(|key| transaction.record(Record::Compromised { at, key: *key }));
        self.commit(transaction, at)
    }

    /// Returns the keys that were reported as compromised, here or to the tool whose revocations were imported.
    pub(crate) fn compromised_keys(&self, inventory: &Inventory) -> HashSet<Sha256> {
        let is_compromised = |issued: &&Issued| {
            inventory.revocation(issued).is_some_and(|revoked| revoked.reason == Reason::KeyCompromise)
        };
        let revoked = inventory.leaves.iter().chain(&inventory.authorities).filter(is_compromised);
        revoked
            .filter_map(|issued| self.key_of(issued))
            .chain(inventory.compromised.iter().copied())
            .collect()
    }

    /// Checks keys before they are certified.
    pub(crate) fn check_uncompromised(&self, keys: &[&PublicKey]) -> Result<(), CaDirError> {
        if keys.is_empty() {
            return Ok(());
        }
        let compromised = self.compromised_keys(&self.inventory()?);
        if keys.iter().any(|key| compromised.contains(&key.hash())) {
            return Err(CaDirError::Order {
                what: "the key is compromised: a certificate for it was revoked with that reason",
                hint: "the certificate's owner must create a new key with certus key create, and a new CSR for it",
            });
        }
        Ok(())
    }

    /// Returns the key of a certificate: from its record, or else from its file while that has it.
    fn key_of(&self, issued: &Issued) -> Option<Sha256> {
        issued.key.or_else(|| Some(self.certificate_of(issued)?.key_hash()))
    }
}

impl Inventory {
    /// Returns true if a certificate has neither expired nor been revoked.
    pub(crate) fn needs_revocation(&self, issued: &Issued, at: UnixTime) -> bool {
        issued.not_after >= at && self.revocation(issued).is_none()
    }
}

/// Adds revocations to a transaction, after the records of the certificates that the ledger lacks.
pub(crate) fn record_revocations(
    transaction: &mut Transaction,
    inventory: &Inventory,
    certs: &[Issued],
    reason: Reason,
    at: UnixTime,
) {
    let mut ends: HashMap<_, Vec<UnixTime>> =
        certs.iter().map(|cert| ((cert.issuer, cert.serial), Vec::new())).collect();
    for recorded in inventory.authorities.iter().chain(&inventory.leaves) {
        ends.entry((recorded.issuer, recorded.serial)).and_modify(|ends| ends.push(recorded.not_after));
    }
    for issued in certs {
        let Issued { serial, issuer, not_after, .. } = *issued;
        let ends = &ends[&(issuer, serial)];
        if !ends.contains(&not_after) {
            transaction.record(Record::Leaf(issued.clone()));
        }
        // The revocation ends all certificates with this serial number.
        let not_after = ends.iter().copied().fold(not_after, UnixTime::max);
        transaction.record(Record::Revoked(Revoked { at, serial, issuer, reason, not_after }));
    }
}

/// A certificate with what identifies its holder.
struct Held<'a> {
    issued: &'a Issued,
    key: Option<Sha256>,
    /// Sorts certificates by age. The position in the ledger decides within a second.
    rank: (UnixTime, usize),
}

impl Held<'_> {
    /// Returns the file. That of an imported certificate is a copy, and tells nothing about the holder.
    fn file(&self) -> Option<&str> {
        Some(&self.issued.file[..]).filter(|file| !file.is_empty() && !file.starts_with(IMPORTED))
    }

    /// Returns true if both have one holder. The name alone does not decide: a person may have several devices.
    fn has_holder_of(&self, other: &Held<'_>) -> bool {
        let has_same_key = self.key.is_some() && self.key == other.key;
        let has_same_place =
            self.file() == other.file() && (self.file().is_some() || !self.issued.name.is_empty());
        self.issued.name == other.issued.name
            && self.issued.role.is_ca() == other.issued.role.is_ca()
            && (has_same_key || has_same_place)
    }
}

/// Selects the named certificates and the former ones of their holders; for a compromise also all with one of their keys.
fn plan(
    inventory: &Inventory,
    named: &[Issued],
    reason: Reason,
    at: UnixTime,
    key_of: impl Fn(&Issued) -> Option<Sha256>,
) -> PlannedRevocation {
    let is_compromise = reason == Reason::KeyCompromise;
    let names: HashSet<&str> = named.iter().map(|issued| &issued.name[..]).collect();
    let with_name = inventory.leaves.iter().enumerate().filter(|(_, leaf)| names.contains(&leaf.name[..]));
    let with_name: Vec<Held<'_>> = with_name
        .map(|(position, issued)| Held { issued, key: key_of(issued), rank: (issued.at, position) })
        .collect();
    let mut keys: BTreeSet<Sha256> = named.iter().filter_map(&key_of).collect();
    let mut covered = BTreeSet::new();
    for issued in named {
        let recorded = with_name.iter().find(|held| held.issued.is_same(issued));
        let own = Held {
            issued,
            key: key_of(issued),
            rank: recorded.map_or((issued.at, usize::MAX), |held| held.rank),
        };
        let of_holder = || with_name.iter().filter(|held| own.has_holder_of(held));
        let is_replaced =
            of_holder().any(|held| held.rank > own.rank && inventory.revocation(held.issued).is_none());
        // If the key is unknown, a renewal may have kept it.
        let covers_later = is_compromise && own.key.is_none() && own.file().is_some();
        for held in of_holder()
            .filter(|held| (is_compromise || !is_replaced) && (held.rank < own.rank || covers_later))
        {
            covered.insert(held.rank.1);
            keys.extend(held.key);
        }
    }
    keys.retain(|_| is_compromise);
    let has_key = |leaf: &Issued| is_compromise && key_of(leaf).is_some_and(|key| keys.contains(&key));
    let others = inventory.leaves.iter().enumerate().filter(|(position, leaf)| {
        inventory.needs_revocation(leaf, at)
            && (covered.contains(position) || has_key(leaf))
            && !named.iter().any(|issued| issued.is_same(leaf))
    });
    let valid = named.iter().filter(|issued| inventory.needs_revocation(issued, at));
    let mut certs: Vec<Issued> = valid.chain(others.map(|(_, leaf)| leaf)).cloned().collect();
    // A user who names only expired certificates wants them on record.
    if certs.is_empty() && named.iter().all(|issued| inventory.revocation(issued).is_none()) {
        certs.extend(named.last().cloned());
    }
    keys.retain(|key| !inventory.compromised.contains(key));
    PlannedRevocation { certs, keys, reason }
}

#[cfg(test)]
mod tests {
    use certus_pki::Serial;

    use super::*;

    const AT: UnixTime = UnixTime::from_secs(1_800_000_000);

    /// Name, file and key of the certificates in the order of issue. The key `?` is unknown.
    const LEDGER: [(&str, &str, &str); 12] = [
        ("ann", "ann.crt", "a"),
        ("ann", "ann.crt", "b"),
        ("ann", "ann.crt", "c"),
        ("ann", "phone.p12", "d"),
        ("bob", "ann.crt", "e"),
        ("mail", "mail.crt", "b"),
        ("web", "", "f"),
        ("web", "", "g"),
        ("web", "web.crt", "g"),
        ("db", "db.crt", "?"),
        ("db", "db.crt", "h"),
        ("db", "", "i"),
    ];

    fn leaves() -> Vec<Issued> {
        let leaf = |(number, (name, file, key)): (u8, (&str, &str, &str))| Issued {
            at: AT,
            serial: Serial::from_random([number + 1; 16]),
            issuer: Sha256::of(b"issuer"),
            role: Role::Client,
            not_after: AT,
            name: name.to_owned(),
            names: Vec::new(),
            file: file.to_owned(),
            key: (key != "?").then(|| Sha256::of(key.as_bytes())),
        };
        (0..).zip(LEDGER).map(leaf).collect()
    }

    fn covered(inventory: &Inventory, named: usize, reason: Reason) -> Vec<usize> {
        let plan = plan(inventory, &inventory.leaves[named..=named], reason, AT, |issued| issued.key);
        (0..LEDGER.len()).filter(|position| plan.certs.contains(&inventory.leaves[*position])).collect()
    }

    #[test]
    fn a_revocation_covers_former_certificates_and_compromised_keys() {
        let inventory = Inventory::of(leaves().into_iter().map(Record::Leaf).collect());
        for (named, usual, compromised) in [
            (2, &[0, 1, 2][..], &[0, 1, 2, 5][..]),
            // A renewal with a new key stays.
            (1, &[1], &[0, 1, 5]),
            (0, &[0], &[0]),
            // Another device of the person, and another holder of the file.
            (3, &[3], &[3]),
            (4, &[4], &[4]),
            (5, &[5], &[1, 5]),
            (7, &[7], &[6, 7, 8]),
            (8, &[7, 8], &[7, 8]),
            (9, &[9], &[9, 10]),
            (10, &[9, 10], &[9, 10]),
        ] {
            assert_eq!(covered(&inventory, named, Reason::Unspecified), usual, "{named}");
            assert_eq!(covered(&inventory, named, Reason::KeyCompromise), compromised, "{named}");
        }
    }

    #[test]
    fn a_compromise_counts_after_a_revocation_with_another_reason() {
        let leaves = leaves();
        let Issued { serial, issuer, .. } = leaves[1];
        let revoked =
            Record::Revoked(Revoked { at: AT, serial, issuer, reason: Reason::Superseded, not_after: AT });
        let inventory = Inventory::of(leaves.into_iter().map(Record::Leaf).chain([revoked]).collect());
        assert_eq!(covered(&inventory, 1, Reason::Unspecified), [0; 0]);
        assert_eq!(covered(&inventory, 1, Reason::KeyCompromise), [0, 5]);
    }
}
