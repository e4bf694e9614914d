//! The reference model: who is entitled to what. It learns facts, applies the matrix, and uses nothing of `certus_ca`.

mod company;
mod facts;

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Grant, Lifetime, UnixTime};

use crate::matrix::{Cell, Kind, Renewal, Verifiers};

/// The name of a holder or a credential. None is used twice.
pub(crate) type Name = String;
/// The number of a certificate, in the order of signing.
pub(crate) type CertNumber = usize;
/// The number of a root, in the order of creation.
pub(crate) type RootNumber = usize;

/// No certificate of the cluster lives longer.
pub(crate) const LONGEST: Lifetime = Lifetime::from_days(90);

/// The name of a workload's only rule.
pub(crate) fn rule_of(workload: &str) -> Name {
    format!("{workload}-rule")
}

/// The name of the admission rule of a node.
pub(crate) fn admission_of(node: &str) -> Name {
    format!("{node}-admission")
}

#[derive(Clone, Default)]
pub(crate) struct Model {
    pub(crate) now: UnixTime,
    pub(crate) certs: Vec<Cert>,
    /// The certificate that each holder uses.
    pub(crate) holding: BTreeMap<Name, CertNumber>,
    /// For each root, the one that signed it.
    parents: Vec<Option<RootNumber>>,
    pub(crate) record: Record,
    /// For a program or a workload its worker, and for a certificate that is renewed by hand its operator.
    pub(crate) requesters: BTreeMap<CertNumber, Name>,
    /// What nodes know. A restore takes nothing from it.
    revoked: BTreeSet<CertNumber>,
    distrusted: BTreeSet<Name>,
    /// The operators whose certificates were revoked as stolen.
    stolen: BTreeSet<Name>,
    /// Roots that programs no longer have, because a command said to replace their file.
    replaced_files: BTreeSet<RootNumber>,
}

/// What the managers know. A restore puts an older one back.
#[derive(Clone, Default)]
pub(crate) struct Record {
    certs: BTreeSet<CertNumber>,
    pub(crate) holders: BTreeMap<Name, Entry>,
    pub(crate) rights: BTreeMap<Name, Right>,
    /// By manager: all its issuers have the same state.
    pub(crate) issuers: BTreeMap<Name, Issuers>,
    pub(crate) revoked: BTreeSet<CertNumber>,
    /// The revocations that a signed list has.
    listed: BTreeSet<CertNumber>,
    requested: BTreeSet<CertNumber>,
    roots: BTreeSet<RootNumber>,
    undone: BTreeSet<RootNumber>,
    /// By manager, the root that has last signed its issuer for services.
    pub(crate) service_roots: BTreeMap<Name, RootNumber>,
    pub(crate) signing: RootNumber,
    /// The former root of an unfinished rotation, and when that is due.
    pub(crate) former: Option<(RootNumber, UnixTime)>,
    pub(crate) offline: BTreeSet<RootNumber>,
    /// For each root that the company has signed, the expiry and the room for cross-certificates.
    pub(crate) signatures: BTreeMap<RootNumber, (UnixTime, u16)>,
    /// The roots of those whose expiry the leader has seen.
    expired_signatures: BTreeSet<RootNumber>,
    pub(crate) lifetime: Option<Lifetime>,
    /// The issuers that were on record at the last change of the root.
    signed_again: BTreeSet<Name>,
    /// The issuers that an approval has recorded below another root than the signing one, until the next rotation.
    unsigned: BTreeSet<Name>,
    /// The operators with a token for operators that was open in a restored backup.
    with_lost_tokens: BTreeSet<Name>,
    /// For each operator whom a restore had lost, those of them who may have admitted her.
    may_be_from: BTreeMap<Name, BTreeSet<Name>>,
}

#[derive(Clone)]
pub(crate) struct Cert {
    pub(crate) holder: Name,
    pub(crate) kind: Kind,
    /// The manager that signed it.
    pub(crate) issuer: Name,

    /// The root above its issuer, in the chain that it came with.
    pub(crate) root: RootNumber,
    /// Its holder presents the chain that leads to the newest root.
    pub(crate) follows: bool,
    /// An undone root that has signed a workload's issuer. The chain goes on to `root`.
    pub(crate) undone: Option<RootNumber>,
    /// The root from which its chain goes on to the company. If it follows, that was so before the last restore.
    pub(crate) company_at: Option<RootNumber>,
    pub(crate) signed_at: UnixTime,
    pub(crate) not_after: UnixTime,
}

#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    pub(crate) cert: CertNumber,
    /// Its token or account.
    pub(crate) admitted_by: Option<Name>,
    pub(crate) is_revoked: bool,
    /// Its revocation does not block its subject.
    pub(crate) is_released: bool,
    pub(crate) is_forgotten: bool,
}

impl Entry {
    /// A block outlasts the record.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_revoked && !self.is_released
    }
}

/// A token, an account or a rule.
#[derive(Clone)]
pub(crate) struct Right {
    pub(crate) status: Status,
    pub(crate) by: Name,
    /// The grant that its creator must have.
    pub(crate) needs: Grant,
    /// `None` for an account or a rule.
    pub(crate) until: Option<UnixTime>,
    /// The token of an account.
    pub(crate) token: Option<Name>,
    /// The root that a token for nodes pins.
    pub(crate) pins: Option<RootNumber>,
    /// The only node that it admits.
    pub(crate) names: Option<Name>,
    pub(crate) lifetime: Option<Lifetime>,
    pub(crate) forget_after: Option<Lifetime>,
}

#[derive(Clone, Default)]
pub(crate) struct Issuers {
    pub(crate) retiring_since: Option<UnixTime>,
    pub(crate) is_distrusted: bool,
    /// When they last signed their lists; `None` if the managers have none.
    pub(crate) listed_at: Option<UnixTime>,
}

/// The status of a holder or a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Valid,
    Renews,
    Waits,
    Refused,
    Expired,
    Revoked,
    Closed,
    Suspended,
}

impl Status {
    pub(crate) fn is_accepted(self) -> bool {
        matches!(self, Status::Valid | Status::Renews | Status::Waits)
    }
}

impl Model {
    /// The status of everything on record.
    pub(crate) fn survey(&self) -> BTreeMap<Name, Status> {
        let holders = self.record.holders.iter().map(|(name, entry)| (name.clone(), self.status(entry)));
        holders.chain(self.record.rights.keys().map(|name| (name.clone(), self.right(name)))).collect()
    }

    /// The status of a holder's newest certificate on record.
    pub(crate) fn status(&self, entry: &Entry) -> Status {
        let (cert, row, record) = (&self.certs[entry.cert], entry.kind.row(), &self.record);
        let issuers = record.issuers.get(&cert.issuer).cloned().unwrap_or_default();
        let has_own_chain = row.root_compromised == Cell::Refused;
        let leads_to = |root| self.roots_above(cert.root).contains(&root);
        if entry.is_revoked || entry.is_forgotten || record.revoked.contains(&entry.cert) {
            Status::Revoked
        } else if cert.not_after < self.now {
            Status::Expired
        } else if issuers.is_distrusted || (has_own_chain && !self.trusted().into_iter().any(leads_to)) {
            Status::Refused
        } else if (row.root_replaced == Cell::Waits && !leads_to(record.signing))
            || (record.former.is_some() && record.unsigned.contains(&cert.issuer))
        {
            Status::Waits
        } else if (has_own_chain && self.has_newer_chain(cert))
            || (row.manager_removed == Cell::Renews && issuers.retiring_since.is_some())
            || record.requested.contains(&entry.cert)
        {
            Status::Renews
        } else {
            Status::Valid
        }
    }

    /// Returns true if a renewal can lead to a better root. An issuer stays below an undone one while no root signs it.
    fn has_newer_chain(&self, cert: &Cert) -> bool {
        let (record, held) = (&self.record, self.held_root());
        let stays = record.undone.contains(&cert.root)
            && record.service_roots.get(&cert.issuer) == Some(&cert.root)
            && record.issuers[&cert.issuer].retiring_since.is_none()
            && (held.is_some() || record.offline.contains(&record.signing));
        cert.root != record.signing && Some(cert.root) != held && !stays
    }

    /// The status of a token or an account; revoked if it is not on record.
    pub(crate) fn right(&self, name: &str) -> Status {
        match self.record.rights.get(name) {
            Some(right) if right.until.is_some_and(|until| until <= self.now) => Status::Closed,
            Some(right) => right.status,
            None => Status::Revoked,
        }
    }

    /// The entry of a holder, if it has the certificate that the holder uses.
    pub(crate) fn recorded(&self, name: &str) -> Option<&Entry> {
        self.record.holders.get(name).filter(|entry| Some(&entry.cert) == self.holding.get(name))
    }

    /// Returns true if a holder gets another certificate without an operator.
    pub(crate) fn may_renew(&self, name: &str) -> bool {
        let cert = &self.certs[self.holding[name]];
        let credential = self.record.holders.get(name).and_then(|entry| entry.admitted_by.as_ref());
        let is_known = self.recorded(name).is_some_and(|entry| self.status(entry) != Status::Revoked);
        match cert.kind.row().renewal {
            Renewal::Within(window) => is_known && self.now <= cert.not_after.plus(window),
            Renewal::ByRule(window) => {
                is_known
                    && self.now <= cert.not_after.plus(window)
                    && self.right(&admission_of(name)) == Status::Valid
            }
            Renewal::ByRecord => is_known,
            Renewal::Enlists => {
                is_known && credential.is_some_and(|token| Some(self.now) <= self.record.rights[token].until)
            }
            Renewal::ByAccount => credential.is_some_and(|account| self.right(account) == Status::Valid),
            Renewal::ByParent => {
                let parent = self.record.holders.get(&self.requesters[&self.holding[name]]);
                let rule = (cert.kind == Kind::Workload).then(|| self.right(&rule_of(name)));
                parent.is_some_and(|parent| self.status(parent) != Status::Revoked)
                    && rule.is_none_or(|rule| rule == Status::Valid)
            }
            Renewal::Always => true,
            Renewal::Never => false,
        }
    }

    /// Returns true if the subject of a node joins by its admission rule, with a new token and a new key.
    pub(crate) fn may_join(&self, name: &str) -> bool {
        self.right(&admission_of(name)) == Status::Valid
            && !self.record.holders.get(name).is_some_and(Entry::is_blocked)
    }

    /// The cluster's lifetime for a kind of holder.
    pub(crate) fn lifetime_of(&self, kind: Kind) -> Lifetime {
        self.record.lifetime.filter(|_| kind.plain() != Kind::Operator).unwrap_or(LONGEST)
    }

    /// Returns true if a certificate is shorter than the cluster's lifetime.
    pub(crate) fn is_short(&self, number: CertNumber) -> bool {
        let cert = &self.certs[number];
        cert.not_after < cert.signed_at.plus(self.lifetime_of(cert.kind))
    }

    /// Returns true if the certificate that a holder uses was revoked, also before a restore.
    pub(crate) fn was_revoked(&self, name: &str) -> bool {
        self.revoked.contains(&self.holding[name])
    }

    /// Whether a connected node accepts a certificate.
    pub(crate) fn nodes_accept(&self, number: CertNumber) -> bool {
        let cert = &self.certs[number];
        cert.kind.row().verifiers != Verifiers::Foreign
            && self.now <= cert.not_after
            && !self.revoked.contains(&number)
            && !self.distrusted.contains(&cert.issuer)
            && (cert.kind == Kind::Adopted || self.reaches_nodes(cert))
    }

    /// A rotation signs the issuers on record again. After a restore, other certificates depend on their own chains.
    fn reaches_nodes(&self, cert: &Cert) -> bool {
        let is_signed_again = self.record.signed_again.contains(&cert.issuer);
        let above = self.roots_below_company(cert.root, cert.company_at);
        is_signed_again || self.trusted().iter().any(|root| above.contains(root))
    }

    /// The roots in a chain from `root` that goes on to the company at `company_at`.
    fn roots_below_company(&self, root: RootNumber, company_at: Option<RootNumber>) -> Vec<RootNumber> {
        let mut above = self.roots_above(root);
        if let Some(place) = above.iter().position(|root| Some(*root) == company_at) {
            above.truncate(place + 1);
        }
        above
    }

    /// Whether a program with these roots and all lists accepts a certificate; `None` if nothing is promised.
    pub(crate) fn programs_accept(&self, number: CertNumber, file: &[RootNumber]) -> Option<bool> {
        let (cert, record) = (&self.certs[number], &self.record);
        // A restore loses the lists of later issuers and roots.
        let issuers = record.issuers.get(&cert.issuer).filter(|_| record.roots.contains(&cert.root))?;
        if issuers.is_distrusted {
            return Some(false);
        }
        let listed_at = issuers.listed_at?;
        let above = match cert.follows {
            true => self.roots_below_company(record.signing, self.signed_root()),
            false => self.roots_below_company(cert.root, cert.company_at),
        };
        let has_root = file.iter().any(|root| above.contains(root) || cert.undone == Some(*root));
        if cert.not_after < self.now || record.listed.contains(&number) || !has_root {
            return Some(false);
        }
        // The cross-certificate of an undone root is revoked once all holders have replaced their certificates.
        let is_below_undone = record.undone.contains(&cert.undone.unwrap_or(cert.root));
        if is_below_undone && self.holding.get(&cert.holder) != Some(&number) {
            return None;
        }
        (!self.revoked.contains(&number) && self.now <= listed_at.plus(LONGEST)).then_some(true)
    }

    /// The roots that nodes trust.
    pub(crate) fn trusted(&self) -> Vec<RootNumber> {
        [self.record.signing].into_iter().chain(self.record.former.map(|(root, _)| root)).collect()
    }

    /// The root in the file of a program that has slept through two rotations.
    pub(crate) fn oldest_file(&self) -> RootNumber {
        // Chains may still be below a former root that the company has signed.
        let signed = self.trusted().into_iter().find(|root| self.record.signatures.contains_key(root));
        if let Some(signed) = signed {
            return signed;
        }
        let roots = self.roots_above(self.record.signing).into_iter().take(3);
        roots.take_while(|root| !self.replaced_files.contains(root)).last().unwrap_or(self.record.signing)
    }

    /// `root`, and the roots to which a chain leads from it: it has room for three cross-certificates.
    pub(crate) fn roots_above(&self, root: RootNumber) -> Vec<RootNumber> {
        std::iter::successors(Some(root), |root| self.parents[*root]).take(4).collect()
    }

    /// Nodes remember two former roots. They refuse managers with an older one.
    pub(crate) fn has_forgotten_root_of(&self, backup: &Record) -> bool {
        let oldest = backup.former.map_or(backup.signing, |(root, _)| root);
        let line = std::iter::successors(Some(self.record.signing), |root| self.parents[*root]);
        line.skip(3).any(|root| root == oldest)
    }

    /// The lifetime of a new certificate that is on record.
    pub(crate) fn lifetime(&self, number: CertNumber) -> Lifetime {
        let Cert { holder, kind, .. } = &self.certs[number];
        let with_terms =
            if kind.row().renewal == Renewal::ByParent { &self.requesters[&number] } else { holder };
        let credential = self.record.holders[with_terms].admitted_by.as_ref();
        let of_cluster = self.lifetime_of(*kind);
        let lifetime = credential.and_then(|name| self.record.rights[name].lifetime).unwrap_or(of_cluster);
        match kind {
            Kind::Workload => lifetime.min(Lifetime::from_days(1)),
            _ if kind.is_by_rule() => lifetime.min(of_cluster),
            _ => lifetime,
        }
    }

    /// The holders for which a rotation waits.
    pub(crate) fn waited_for(&self) -> Vec<Name> {
        let waits = |(_, entry): &(&Name, &Entry)| self.status(entry) == Status::Waits;
        self.record.holders.iter().filter(waits).map(|(name, _)| name.clone()).collect()
    }
}
