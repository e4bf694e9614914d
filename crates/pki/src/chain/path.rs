//! Path building from a leaf to a root: a depth-first search by names, within a budget.

use der::{Decode, Encode};

use super::error::{BrokenRule, ChainRejection, WITH_KEY};
use super::parsed_certificate::{ParsedCertificate, Unreadable};
use super::query::{INTERMEDIATES_PER_PATH_MAX, Rules, Standard};
use super::{conformance, issuers_above, lint, name_constraints, validation, webpki_check};
use crate::base::hash::hex;

/// The maximum number of signature checks for one chain. webpki and Go have the same limit against
/// certificates that are made to be slow.
const SIGNATURES_MAX: usize = 100;
/// The maximum number of other steps of a search.
const STEPS_MAX: usize = 20_000;

/// The largest number of roots for which the search compares keys as well as names. Agents trust a few roots;
/// in a bundle of public roots, only names count.
pub(crate) const ROOTS_BY_KEY_MAX: usize = 8;

/// A path builder over parsed certificates.
pub(crate) struct Search<'q> {
    rules: Rules<'q>,
    roots: Vec<ParsedCertificate>,
    intermediates: Vec<ParsedCertificate>,
    /// Subjects of certificates that cannot be parsed, with the reason. It is reported only if such a
    /// certificate is needed.
    unreadable: Vec<(Vec<u8>, ChainRejection)>,
    /// The first root that cannot be parsed. It is reported only if there is no other root.
    unreadable_root: Option<ChainRejection>,
}

/// The remaining budget, and the best explanation so far.
struct Progress {
    signatures: usize,
    steps: usize,
    best: Option<(usize, ChainRejection)>,
}

impl Progress {
    fn new() -> Progress {
        Progress { signatures: SIGNATURES_MAX, steps: STEPS_MAX, best: None }
    }

    /// Keeps the rejection of the longest path, and the first of several.
    fn record_rejection(&mut self, reach: usize, rejection: ChainRejection) {
        if self.best.as_ref().is_none_or(|(best, _)| reach > *best) {
            self.best = Some((reach, rejection));
        }
    }
}

/// The progress of a path, by which the reported rejection is chosen.
mod reach {
    /// No certificate has the issuer's name.
    pub(super) const NOWHERE: usize = 0;
    /// A certificate has the issuer's name, but another key.
    pub(super) const SIGNATURE: usize = 1;
    /// The path leads to a root, but breaks a rule.
    pub(super) const ROOT: usize = 2;
}

impl<'q> Search<'q> {
    /// Starts a search with these intermediates, in any order, and without roots.
    pub(crate) fn with_intermediates<'d>(
        intermediates: impl Iterator<Item = &'d [u8]>,
        rules: Rules<'q>,
    ) -> Search<'q> {
        let mut search = Search {
            rules,
            roots: Vec::new(),
            intermediates: Vec::new(),
            unreadable: Vec::new(),
            unreadable_root: None,
        };
        for der in intermediates {
            match ParsedCertificate::read(der) {
                Ok(view) => search.intermediates.push(view),
                // A certificate that cannot be parsed cannot be on the path, and may not belong to it.
                Err(error) => search.unreadable.extend(subject_and_rejection(der, error)),
            }
        }
        search
    }

    /// Returns true if an intermediate has this issuer.
    pub(crate) fn names_issuer(&self, subject_der: &[u8]) -> bool {
        self.intermediates.iter().any(|view| view.cert.issuer_der == subject_der)
    }

    /// Adds a trusted root.
    pub(crate) fn trust(&mut self, der: &[u8]) {
        match ParsedCertificate::read(der) {
            Ok(root) => self.roots.push(root),
            Err(error) => {
                let which = format!("trusted root number {}", self.roots.len() + 1);
                self.unreadable_root.get_or_insert_with(|| error.clone().of(which));
                self.unreadable.extend(subject_and_rejection(der, error));
            }
        }
    }

    /// Returns the path from the leaf to the root.
    pub(crate) fn find<'s>(
        &'s self,
        leaf: &'s ParsedCertificate,
    ) -> Result<Vec<&'s ParsedCertificate>, ChainRejection> {
        // A trusted CA needs no issuer.
        if let Some(root) = self.roots.iter().find(|root| root.cert.is_ca && root.cert.der == leaf.cert.der) {
            let path = vec![root];
            self.check(&path, &mut Progress::new())?;
            return Ok(path);
        }
        let mut progress = Progress::new();
        let mut path = vec![leaf];
        if self.extend(&mut path, &mut progress)? {
            return Ok(path);
        }
        match (progress.best, &self.unreadable_root) {
            (Some((reach, rejection)), _) if reach > reach::NOWHERE => Err(rejection),
            (_, Some(unreadable)) if self.roots.is_empty() => Err(unreadable.clone()),
            (Some((_, rejection)), _) => Err(rejection),
            (None, _) => Err(self.unknown_authority(leaf)),
        }
    }

    /// Extends the path to a root, and returns whether that succeeded. An error ends the search.
    fn extend<'s>(
        &'s self,
        path: &mut Vec<&'s ParsedCertificate>,
        progress: &mut Progress,
    ) -> Result<bool, ChainRejection> {
        let Some(top) = path.last().copied() else { return Ok(false) };
        let mut named = false;
        for root in self.roots.iter().filter(|root| top.names_issuer(root)) {
            let signed = self.check_signature(top, root, progress)?;
            named |= signed != Signed::ByAnotherKey;
            if signed != Signed::Yes {
                continue;
            }
            if self.try_root(root, path, progress) {
                return Ok(true);
            }
        }
        if self.try_root_by_key(top, path, progress)? {
            return Ok(true);
        }
        if path.len() > INTERMEDIATES_PER_PATH_MAX {
            if self.intermediates.iter().any(|next| top.names_issuer(next)) {
                let max = INTERMEDIATES_PER_PATH_MAX;
                progress.record_rejection(
                    reach::SIGNATURE,
                    ChainRejection::TooDeep { came: path.len(), max: max as u8 },
                );
            }
            return Ok(false);
        }
        for next in self.intermediates.iter().filter(|next| top.names_issuer(next)) {
            // RFC 4158 5.2: a path has each pair of name and key once.
            let seen = |view: &&ParsedCertificate| {
                view.cert.subject_der == next.cert.subject_der && view.cert.public_key == next.cert.public_key
            };
            if path.iter().any(seen) {
                continue;
            }
            let signed = self.check_signature(top, next, progress)?;
            named |= signed != Signed::ByAnotherKey;
            if signed != Signed::Yes {
                continue;
            }
            path.push(next);
            if self.extend(path, progress)? {
                return Ok(true);
            }
            path.pop();
        }
        let unreadable = self.unreadable.iter().find(|(name, _)| *name == top.cert.issuer_der);
        match unreadable {
            Some((_, rejection)) => progress.record_rejection(reach::SIGNATURE, rejection.clone()),
            None if !named => progress.record_rejection(reach::NOWHERE, self.unknown_authority(top)),
            None => {}
        }
        Ok(false)
    }

    /// Returns true if the path is valid with `root` at its end. The root then stays in the path.
    fn try_root<'s>(
        &'s self,
        root: &'s ParsedCertificate,
        path: &mut Vec<&'s ParsedCertificate>,
        progress: &mut Progress,
    ) -> bool {
        path.push(root);
        match self.check(path, progress) {
            Ok(()) => true,
            Err(rejection) => {
                progress.record_rejection(reach::ROOT, rejection);
                path.pop();
                false
            }
        }
    }

    /// Tries to end the path at a root that has the issuer's key and another name. Trust in a CA is trust in
    /// its key: `certus init --ca-key` derives a new certificate from the key alone, and its name differs
    /// from the original. The validity and the name constraints of the trusted certificate still apply.
    fn try_root_by_key<'s>(
        &'s self,
        top: &'s ParsedCertificate,
        path: &mut Vec<&'s ParsedCertificate>,
        progress: &mut Progress,
    ) -> Result<bool, ChainRejection> {
        // RFC 5280 4.1.2.4: an issuer has a name.
        if self.roots.len() > ROOTS_BY_KEY_MAX || top.cert.issuer.is_empty() {
            return Ok(false);
        }
        for root in self.roots.iter().filter(|root| !top.names_issuer(root)) {
            let left = progress.signatures.checked_sub(1);
            progress.signatures = left.ok_or(ChainRejection::TooMuchWork)?;
            if top.is_signed_by(root) && self.try_root(root, path, progress) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Checks a path to a root by the rules of this module, and by webpki if it implements all rules that
    /// apply.
    fn check(&self, path: &[&ParsedCertificate], progress: &mut Progress) -> Result<(), ChainRejection> {
        validation::check_path(path, &self.rules)?;
        path.last().map_or(Ok(()), |anchor| self.check_anchor_revocation(anchor))?;
        name_constraints::check_name_constraints(path)?;
        if self.rules.standard >= Standard::Issuers {
            conformance::check_path(path, &self.rules)?;
        }
        if self.rules.standard >= Standard::PublicIssuers {
            lint::all(path, self.rules.crls)?;
        }
        if webpki_check::is_applicable(path) {
            let left = progress.signatures.checked_sub(path.len());
            progress.signatures = left.ok_or(ChainRejection::TooMuchWork)?;
            webpki_check::validate_path(path, self.rules.at)?;
        }
        Ok(())
    }

    /// Checks the end of a path against the lists of the trusted CAs above it.
    fn check_anchor_revocation(&self, anchor: &ParsedCertificate) -> Result<(), ChainRejection> {
        if self.rules.crls.is_empty() {
            return Ok(());
        }
        let named = |name: &[u8]| {
            self.roots
                .iter()
                .map(|root| &root.cert)
                .filter(|root| root.subject_der == name)
                .cloned()
                .collect()
        };
        let mut below = anchor;
        for issuer in issuers_above(&anchor.cert, named) {
            let Some(above) = self.roots.iter().find(|root| root.cert == issuer) else { break };
            validation::check_unlisted(below, above, &self.rules)?;
            below = above;
        }
        Ok(())
    }

    fn check_signature(
        &self,
        below: &ParsedCertificate,
        above: &ParsedCertificate,
        progress: &mut Progress,
    ) -> Result<Signed, ChainRejection> {
        progress.steps = progress.steps.checked_sub(1).ok_or(ChainRejection::TooMuchWork)?;
        // If several CAs have one name, the key identifier decides. Without an identifier, each is tried.
        let named = below.authority.as_ref().and_then(|authority| authority.key_identifier.as_ref());
        let keys = named.zip(above.cert.subject_key_id.as_ref());
        let other_key = keys.is_some_and(|(named, key)| named.as_bytes() != key);
        progress.signatures = progress.signatures.checked_sub(1).ok_or(ChainRejection::TooMuchWork)?;
        if below.is_signed_by(above) {
            return Ok(Signed::Yes);
        }
        // A root among the intermediates is not signed by another root of its name: it belongs to another CA.
        if other_key || below.signs_itself() {
            return Ok(Signed::ByAnotherKey);
        }
        let which = below.display_name();
        let issuer = above.display_name();
        let rejection = match below.unknown_algorithm() {
            Some(actual) => {
                let expected =
                    "ECDSA or RSA with SHA-2 (RSA-PSS with a salt as long as the hash), or Ed25519";
                BrokenRule::new(&which, "signature algorithm", "a rule of Certus", expected, &actual)
            }
            None => ChainRejection::BadSignature { which, issuer },
        };
        progress.record_rejection(reach::SIGNATURE, rejection);
        Ok(Signed::No)
    }

    /// Returns the rejection for an unknown issuer. If a trusted CA has the same name, it shows both key
    /// identifiers.
    fn unknown_authority(&self, top: &ParsedCertificate) -> ChainRejection {
        let has_name = |root: &ParsedCertificate| top.names_issuer(root);
        let by_key = self.roots.iter().any(has_name);
        let with_key = |name: String, key: Option<&[u8]>| match key {
            Some(key) if by_key => format!("{name}{WITH_KEY}{}", short_key_id(key)),
            _ => name,
        };
        // Shows the roots with the issuer's name first.
        let (named, others): (Vec<&ParsedCertificate>, Vec<&ParsedCertificate>) =
            self.roots.iter().partition(|root| has_name(root));
        let shown = named.into_iter().chain(others).take(ROOTS_SHOWN);
        let mut roots: Vec<String> =
            shown.map(|root| with_key(root.display_name(), root.cert.subject_key_id.as_deref())).collect();
        if self.roots.len() > roots.len() {
            roots.push(format!("one of {} others", self.roots.len() - roots.len()));
        }
        let issuer = with_key(top.cert.issuer.clone(), top.issuer_key_id());
        ChainRejection::UnknownAuthority { which: top.display_name(), issuer, roots }
    }
}

/// The result of a signature check with an issuer of the right name.
#[derive(Clone, Copy, PartialEq)]
enum Signed {
    Yes,
    No,
    /// The authority key identifier is another key's.
    ByAnotherKey,
}

/// Shortens a key identifier like the hash of a key.
fn short_key_id(key: &[u8]) -> String {
    match key {
        [first, second, .., last] => format!("{first:02x}{second:02x}…{last:02x}"),
        short => hex(short),
    }
}

/// Returns the subject of a certificate that cannot be used, with the reason, for example an unsupported key
/// type.
pub(super) fn subject_and_rejection(der: &[u8], error: Unreadable) -> Option<(Vec<u8>, ChainRejection)> {
    let parsed = x509_cert::Certificate::from_der(der).ok()?;
    let subject = parsed.tbs_certificate().subject();
    Some((subject.to_der().ok()?, error.of(subject.to_string())))
}

/// The maximum number of roots that an error lists.
const ROOTS_SHOWN: usize = 5;
