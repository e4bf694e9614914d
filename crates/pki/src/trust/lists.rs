//! The CRLs that the peers of a CA in files are checked against (RFC 5280 6.3).
//!
//! A verifier often knows only the root, and learns of an intermediate CA from a peer's chain. So a CRL
//! counts for a chain if a CA of the verified path has signed it. Each signature is checked once.

use std::cmp::Ordering;
use std::fmt;
use std::sync::{Arc, OnceLock};

use super::verify::Rejection;
use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::{Sha256, hex};
use crate::base::time::{Lifetime, UnixTime};
use crate::cert_status::crl::{Crl, CrlError, RevokedCert};
use crate::names::alt_name::San;
use crate::names::subject::Subject;
use crate::x509::cert::Certificate;

/// How far the CA's clock may be ahead. A CRL with a future thisUpdate would make its successors look older.
const CLOCK_SKEW_MAX: Lifetime = Lifetime::from_hours(1);

/// Within this time, thisUpdate does not tell which of two CRLs is newer: clocks differ, and CAs backdate.
const ORDER_UNCERTAIN: Lifetime = Lifetime::from_hours(2);

/// The treatment of peers whose CRL is past its nextUpdate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnOutdated {
    /// The peers are rejected: they may have been revoked since.
    #[default]
    Refuse,
    /// The peers are checked against the outdated CRL.
    Accept,
}

/// The CRLs in force. The issuer of a peer's certificate must have a CRL. The CRLs of higher CAs are checked if
/// they are present.
#[derive(Clone)]
pub struct RevocationLists {
    /// The supplied CRLs. Those of one issuer are sorted newest first.
    given: Vec<Arc<List>>,
    /// Earlier CRLs without a verified successor.
    kept: Vec<Arc<List>>,
    on_outdated: OnOutdated,
    digest: Sha256,
}

struct List {
    crl: Crl,
    digest: Sha256,
    signer: OnceLock<Certificate>,
    /// The key of a CA that has the issuer's name, but did not sign this CRL. Cached, because a large CRL takes
    /// milliseconds to check.
    refuted: OnceLock<Sha256>,
}

impl RevocationLists {
    /// Checks `crls` as the successors of `previous`. `known` are the CA certificates that are at hand.
    ///
    /// # Errors
    /// A CRL is partial, not valid yet, wrongly signed or older than its predecessor, or all CRLs belong to
    /// other CAs.
    pub fn new(
        crls: Vec<Crl>,
        known: &[Certificate],
        previous: Option<&RevocationLists>,
        on_outdated: OnOutdated,
        now: UnixTime,
    ) -> Result<RevocationLists, Diagnostic> {
        let earlier: Vec<&Arc<List>> = previous.into_iter().flat_map(RevocationLists::all).collect();
        let learned = earlier.iter().filter_map(|list| list.signer.get());
        let signers: Vec<&Certificate> = known.iter().filter(|ca| ca.is_ca).chain(learned).collect();
        let mut given: Vec<Arc<List>> = Vec::new();
        for crl in crls {
            let new = List::new(crl, &signers, now)?.shared_with(&earlier);
            let index = given.iter().position(|other| new.has_scope_of(other) && !new.precedes(other));
            given.insert(index.unwrap_or(given.len()), new);
        }
        let mut kept = Vec::new();
        for old in earlier.iter().filter(|old| given.iter().all(|new| new.digest != old.digest)) {
            match given.iter().find(|new| new.has_scope_of(old)) {
                Some(next) if next.precedes(old) => return Err(older(&next.crl, &old.crl)),
                Some(next) if next.is_verified() => {}
                // One predecessor is enough to fall back on, should the successor's signature be wrong.
                Some(_) if kept.iter().any(|one: &Arc<List>| one.has_scope_of(old)) => {}
                _ => kept.push(Arc::clone(old)),
            }
        }
        given.retain(|new| !kept.iter().any(|old| new.has_scope_of(old) && new.precedes(old)));
        let is_related =
            |new: &Arc<List>| new.is_verified() || earlier.iter().any(|old| new.has_issuer_of(old));
        if let Some(old) = earlier.iter().find(|old| old.is_below(known))
            && let Some(new) = given.first().filter(|_| !given.iter().any(is_related))
        {
            let expected = issuer_with_key(&old.crl);
            let actual = issuer_with_key(&new.crl);
            return Err(CrlError::OtherIssuer { expected, came: actual }.explain().hint(ALL_LISTS));
        }
        let mut digests: Vec<u8> =
            given.iter().chain(&kept).flat_map(|list| *list.digest.as_bytes()).collect();
        digests.extend(given.len().to_be_bytes());
        digests.push(u8::from(on_outdated == OnOutdated::Refuse));
        Ok(RevocationLists { given, kept, on_outdated, digest: Sha256::of(&digests) })
    }

    /// Identifies the CRLs.
    pub fn digest(&self) -> Sha256 {
        self.digest
    }

    /// Returns thisUpdate and nextUpdate of the CRL that expires first.
    pub fn first_due(&self) -> Option<(UnixTime, UnixTime)> {
        let times = self.newest().filter_map(|list| Some((list.crl.this_update, list.crl.next_update?)));
        times.min_by_key(|(_, next_update)| *next_update)
    }

    /// Returns the number of CRLs that are past their next update.
    pub fn outdated(&self, now: UnixTime) -> usize {
        self.all().filter(|list| list.passed_next_update(now).is_some()).count()
    }

    /// Returns true if peers may be rejected because a CRL is outdated.
    pub(crate) fn refuses_outdated(&self, now: UnixTime) -> bool {
        self.on_outdated == OnOutdated::Refuse && self.outdated(now) > 0
    }

    /// Returns a warning for each issuer whose newest CRL is past its next update.
    pub fn outdated_warnings(&self, now: UnixTime) -> Vec<Diagnostic> {
        let effect = match self.on_outdated {
            OnOutdated::Refuse => "its peers are refused",
            OnOutdated::Accept => "later revocations are unknown",
        };
        self.newest().filter_map(|list| Some(list.outdated(now)?.fact("effect", effect))).collect()
    }

    /// Returns warnings about the CRLs, and about `own`, the chain of this process from its leaf on.
    pub fn warnings(&self, own: &[Certificate], roots: &[Certificate], now: UnixTime) -> Vec<Diagnostic> {
        let known = [roots, own].concat();
        let mut warnings = self.outdated_warnings(now);
        warnings.extend(self.missing_crl_warning(own, roots, &known));
        let is_gone = |old: &&Arc<List>| {
            (old.is_below(&known) || !old.is_verified())
                && !self.given.iter().any(|new| new.has_scope_of(old))
        };
        warnings.extend(self.kept.iter().filter(is_gone).map(|old| {
            let message = format!("the CRL of {} is gone: the last one still applies", old.crl.issuer);
            Diagnostic::new(error_code::BAD_CRL, message).hint(ALL_LISTS)
        }));
        let revoked = own.iter().find_map(|below| {
            let mut issuers = known.iter().filter(|ca| below.names_issuer(ca));
            Some((below, issuers.find_map(|ca| self.of(ca)?.crl.entry(&below.serial))?))
        });
        if let Some((certificate, entry)) = revoked {
            let (what, hint) = match own.first().is_some_and(|leaf| leaf.der == certificate.der) {
                true => (
                    "this node's certificate",
                    "peers with this CRL refuse it: issue a new one, with a new key",
                ),
                false => (
                    "this node's intermediate CA",
                    "peers with this CRL refuse all its certificates: get a certificate from another CA",
                ),
            };
            let message = format!("{what} {} is revoked ({})", certificate.subject, entry.reason);
            let why = Diagnostic::new(error_code::OWN_CERTIFICATE, message).fact("serial", entry.serial);
            warnings.push(why.hint(hint));
        }
        warnings
    }

    /// Returns a warning if the likely issuers of peers have no CRL.
    fn missing_crl_warning(
        &self,
        own: &[Certificate],
        roots: &[Certificate],
        known: &[Certificate],
    ) -> Option<Diagnostic> {
        let signs = |ca: &Certificate, below: &Certificate| {
            ca.der != below.der && below.names_issuer(ca) && below.verify_signed_by(ca)
        };
        let trusted_leaf =
            own.first().filter(|_| own.iter().any(|one| roots.iter().any(|root| signs(root, one))));
        let issuer = trusted_leaf.and_then(|leaf| known.iter().find(|ca| signs(ca, leaf)));
        let trusted = if trusted_leaf.is_some() { known } else { roots };
        let message = if let Some(issuer) = issuer.filter(|issuer| self.of(issuer).is_none()) {
            format!(
                "there is no CRL of this node's CA {}: peers with its certificates are refused",
                issuer.subject
            )
        } else if roots.iter().all(is_of_one_peer) || self.all().any(|list| list.is_below(trusted)) {
            return None;
        } else {
            "no CRL is from a known CA: peers are refused unless their CA signed one of the CRLs".to_owned()
        };
        let hint = format!(
            "{ALL_LISTS}; for a CA without CRLs, set `crl: off` in the `tls` of that listener or peer"
        );
        Some(Diagnostic::new(error_code::BAD_CRL, message).hint(hint))
    }

    /// Checks a verified path. `cas` begins with the leaf's issuer and ends with the root.
    pub(super) fn check(
        &self,
        leaf: &Certificate,
        cas: &[Certificate],
        now: UnixTime,
    ) -> Result<(), Rejection> {
        let mut undecided = None;
        for (index, (below, ca)) in std::iter::once(leaf).chain(cas).zip(cas).enumerate() {
            let lists = self.of_each_scope(ca);
            let list = lists.iter().copied().find(|list| list.crl.scope.covers(below));
            if let Some(RevokedCert { serial, at, reason }) =
                lists.iter().find_map(|list| list.crl.entry(&below.serial))
            {
                return Err(Rejection::Revoked { serial: *serial, at: *at, reason: *reason });
            }
            let is_given = |list| self.given.iter().any(|given| Arc::ptr_eq(given, list));
            undecided = undecided.or_else(|| match list {
                None if index == 0 && !lists.is_empty() => Some(CrlError::OtherScope.explain()),
                None if index == 0 => Some(self.missing(ca)),
                Some(list) if self.on_outdated == OnOutdated::Refuse && (index == 0 || is_given(list)) => {
                    list.outdated(now)
                }
                _ => None,
            });
        }
        let Some(why) = undecided else { return Ok(()) };
        // This variant has no field for a hint.
        let hint = why.hint.clone().unwrap_or_default();
        Err(Rejection::Path { why: format!("{why}: {hint}") })
    }

    /// Returns the newest CRL that `ca` signed.
    fn of(&self, ca: &Certificate) -> Option<&Arc<List>> {
        self.all().find(|list| list.is_signed_by(ca))
    }

    /// Returns the newest CRL that `ca` signed for each scope.
    fn of_each_scope(&self, ca: &Certificate) -> Vec<&Arc<List>> {
        let mut newest: Vec<&Arc<List>> = Vec::new();
        for list in self.all() {
            if newest.iter().all(|newer| newer.crl.scope != list.crl.scope) && list.is_signed_by(ca) {
                newest.push(list);
            }
        }
        newest
    }

    fn missing(&self, ca: &Certificate) -> Diagnostic {
        let message = match self.all().any(|list| list.crl.names(ca)) {
            true => format!("the CRL of {} has no valid signature of that CA", ca.subject),
            false => format!("there is no CRL of {}", ca.subject),
        };
        Diagnostic::new(error_code::BAD_CRL, message).hint(ALL_LISTS)
    }

    fn all(&self) -> impl Iterator<Item = &Arc<List>> {
        self.given.iter().chain(&self.kept)
    }

    /// Iterates over the newest given CRL of each issuer.
    fn newest(&self) -> impl Iterator<Item = &Arc<List>> {
        self.given.iter().enumerate().filter_map(|(place, list)| {
            (!self.given[..place].iter().any(|newer| newer.has_scope_of(list))).then_some(list)
        })
    }
}

/// Returns true if `root` looks like the self-signed certificate of a peer, which needs no CRL.
fn is_of_one_peer(root: &Certificate) -> bool {
    let names_host = || common_name(root).is_some_and(|name| name.parse::<San>().is_ok());
    root.is_self_signed_peer() && (!root.is_ca || !root.sans.is_empty() || names_host())
}

const ALL_LISTS: &str =
    "the `crl` file needs the CRLs of the root and of each intermediate CA: certus ca crl --output FILE";

impl List {
    fn new(crl: Crl, known: &[&Certificate], now: UnixTime) -> Result<List, Diagnostic> {
        let of_issuer = |error: CrlError| error.explain().fact("issuer", &crl.issuer);
        if let Some(extension) = crl.not_understood.first() {
            let why = of_issuer(CrlError::NotUnderstood { extension: extension.clone() });
            return Err(
                why.hint("use the CA's complete CRL: delta CRLs, indirect CRLs and those for some reasons only are not read")
            );
        }
        if crl.this_update > now.plus(CLOCK_SKEW_MAX) {
            let why = of_issuer(CrlError::NotYet { now, this_update: crl.this_update });
            return Err(why.hint("compare `date -u` here and on the CA's machine"));
        }
        let mut signer = Ok(OnceLock::new());
        for ca in known.iter().filter(|ca| crl.names(ca)) {
            signer = crl.check_signed_by(ca).map(|()| OnceLock::from(Certificate::clone(ca)));
            if signer.is_ok() {
                break;
            }
        }
        let signer = signer.map_err(of_issuer)?;
        Ok(List { digest: Sha256::of(&crl.der), crl, signer, refuted: OnceLock::new() })
    }

    /// Returns the identical CRL of `earlier` if there is one, so that both share the cached signature check.
    fn shared_with(self, earlier: &[&Arc<List>]) -> Arc<List> {
        let Some(same) = earlier.iter().find(|old| old.digest == self.digest) else { return Arc::new(self) };
        if let Some(signer) = self.signer.into_inner() {
            same.signer.get_or_init(|| signer);
        }
        Arc::clone(same)
    }

    /// Returns true if the CRL's signer is one of `known`, or directly below one.
    fn is_below(&self, known: &[Certificate]) -> bool {
        let Some(signer) = self.signer.get() else { return false };
        known.iter().any(|ca| ca.public_key == signer.public_key || signer.names_issuer(ca))
    }

    fn is_verified(&self) -> bool {
        self.signer.get().is_some()
    }

    fn is_signed_by(&self, ca: &Certificate) -> bool {
        if !self.crl.names(ca) {
            return false;
        }
        if let Some(signer) = self.signer.get() {
            return signer.public_key == ca.public_key;
        }
        if self.refuted.get() == Some(&ca.key_hash()) {
            return false;
        }
        let is_signed = self.crl.check_signed_by(ca).is_ok();
        if is_signed {
            self.signer.get_or_init(|| ca.clone());
        } else {
            self.refuted.get_or_init(|| ca.key_hash());
        }
        is_signed
    }

    /// Returns true if one CRL replaces the other. A CA may have several, each for some of its certificates.
    fn has_scope_of(&self, other: &List) -> bool {
        self.has_issuer_of(other) && self.crl.scope == other.crl.scope
    }

    /// Returns true unless names, key identifiers or verified signers differ.
    fn has_issuer_of(&self, other: &List) -> bool {
        let ids = self.crl.authority_key_id.as_ref().zip(other.crl.authority_key_id.as_ref());
        let signers = self.signer.get().zip(other.signer.get());
        self.crl.issuer.der() == other.crl.issuer.der()
            && ids.is_none_or(|(one, other)| one == other)
            && signers.is_none_or(|(one, other)| one.public_key == other.public_key)
    }

    /// Returns true if this CRL is older than `other`, a CRL of the same issuer. Neither time nor number
    /// decides alone: a clock may have been wrong, many CAs write no number, and a new tool may start at 0
    /// again.
    fn precedes(&self, other: &List) -> bool {
        let ours = &self.crl;
        let theirs = &other.crl;
        let by_number = self.number().cmp(&other.number());
        let by_time = ours.this_update.cmp(&theirs.this_update);
        let lacking = theirs.entries().filter(|entry| ours.entry(&entry.serial).is_none());
        let Some(revoked_at) = lacking.map(|entry| entry.at).max() else {
            return by_number.is_le()
                && ours.next_update <= theirs.next_update
                && by_time.then(by_number).is_lt();
        };
        // It is older, or its CA has dropped the entries of expired certificates.
        let is_long_before =
            |one: &Crl, other: &Crl| one.this_update.plus(ORDER_UNCERTAIN) < other.this_update;
        match (by_number, by_time) {
            (Ordering::Greater, Ordering::Less) => {
                is_long_before(ours, theirs) || ours.this_update < revoked_at
            }
            (Ordering::Less, Ordering::Greater) => !is_long_before(theirs, ours),
            (Ordering::Equal, Ordering::Equal) => ours.entries().len() < theirs.entries().len(),
            _ => by_number.is_lt() || by_time.is_lt(),
        }
    }

    /// Returns the number in a form that can be compared. A missing number sorts before 0.
    fn number(&self) -> Option<(usize, &str)> {
        let digits = self.crl.number.as_deref()?.trim_start_matches('0');
        Some((digits.len(), digits))
    }

    /// Returns nextUpdate if it has passed.
    fn passed_next_update(&self, now: UnixTime) -> Option<UnixTime> {
        self.crl.next_update.filter(|next_update| now > *next_update)
    }

    fn outdated(&self, now: UnixTime) -> Option<Diagnostic> {
        let message = format!("the CRL of {} is outdated", self.crl.issuer);
        let why =
            Diagnostic::new(error_code::BAD_CRL, message).fact("next update", self.passed_next_update(now)?);
        Some(why.hint("replace the `crl` file by a current one: certus ca crl --output FILE"))
    }
}

/// Returns the issuer with the beginning of its key identifier, because many CAs have a default name.
fn issuer_with_key(crl: &Crl) -> String {
    let key = crl.authority_key_id.as_ref().and_then(|id| id.get(..4));
    format!("{}{}", crl.issuer, key.map(|key| format!(" with the key {}…", hex(key))).unwrap_or_default())
}

fn older(new: &Crl, old: &Crl) -> Diagnostic {
    let issued = |crl: &Crl| match &crl.number {
        Some(number) => format!("number 0x{number} of {}", crl.this_update),
        None => format!("that of {}", crl.this_update),
    };
    Diagnostic::new(error_code::BAD_CRL, "the CRL is older than the one in use")
        .fact("issuer", &new.issuer)
        .compared(format!("{} or a later one", issued(old)), issued(new))
        .hint("write a new one: certus ca crl --output FILE")
}

impl PartialEq for RevocationLists {
    fn eq(&self, other: &RevocationLists) -> bool {
        self.digest == other.digest
    }
}

impl Eq for RevocationLists {}

impl fmt::Debug for RevocationLists {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RevocationLists").field(&self.digest).finish()
    }
}

pub(super) fn common_name(certificate: &Certificate) -> Option<String> {
    Subject::from_der(&certificate.subject_der).ok()?.first_common_name()
}
