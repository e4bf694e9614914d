//! One generation of key, chain and roots, and the checks that it is usable.
//!
//! No files and no clock.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use certus_pki::chain::{ChainQuery, accept_chain};
use certus_pki::inspect::Details;
use certus_pki::{
    Certificate, Diagnostic, Explain, PrivateKey, Revocation, RevocationLists, Root, Sha256, Signer,
    UnixTime, Usage, error_code,
};

mod error;

pub use error::MaterialError;

/// The longest chain. Chains are rarely longer than three certificates, and every peer must accept them.
pub const CHAIN_MAX: usize = 8;
/// The most roots. A bundle of public roots has 150.
pub const ROOTS_MAX: usize = 500;

/// One of the texts of a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Key, chain and optionally roots.
    Bundle,
    /// The leaf certificate and its issuers.
    Chain,
    /// The private key.
    Key,
    /// The roots.
    Roots,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Part::Bundle => "the bundle",
            Part::Chain => "the certificate chain",
            Part::Key => "the key",
            Part::Roots => "the CA certificates",
        })
    }
}

/// The parts that are required.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Needs {
    /// A key and its chain.
    pub identity: bool,
    /// Roots to verify peers with.
    pub roots: bool,
}

impl Needs {
    /// Both, for mutual TLS.
    pub const BOTH: Needs = Needs { identity: true, roots: true };
    /// A key and its chain only.
    pub const IDENTITY: Needs = Needs { identity: true, roots: false };
    /// Roots only.
    pub const ROOTS: Needs = Needs { identity: false, roots: true };
}

/// A private key and its certificate chain. No `Debug`: it contains a secret (I7).
pub struct Pair {
    key: PrivateKey,
    chain: Vec<Vec<u8>>,
    certificates: Vec<Certificate>,
}

impl Pair {
    /// Combines a key with its certificates, leaf first, then its issuers. [`Material::check`] checks that
    /// they match.
    ///
    /// # Errors
    /// No certificate, or more than [`CHAIN_MAX`].
    pub fn new(key: PrivateKey, certificates: Vec<Certificate>) -> Result<Pair, MaterialError> {
        match certificates.len() {
            0 => Err(MaterialError::EmptyChain),
            1..=CHAIN_MAX => {
                let chain = certificates.iter().map(|certificate| certificate.der.clone()).collect();
                Ok(Pair { key, chain, certificates })
            }
            came => Err(MaterialError::ChainTooLong { came }),
        }
    }

    /// Returns the private key.
    pub fn key(&self) -> &PrivateKey {
        &self.key
    }

    /// Returns the certificate chain, DER, leaf first.
    pub fn chain(&self) -> &[Vec<u8>] {
        &self.chain
    }

    /// Returns the leaf certificate.
    pub fn leaf(&self) -> &Certificate {
        // `new` rejects an empty chain.
        &self.certificates[0]
    }

    /// Returns the parsed certificate chain, leaf first.
    pub fn certificates(&self) -> &[Certificate] {
        &self.certificates
    }
}

/// The revocation lists of a generation.
pub(super) struct Lists {
    pub(super) in_force: Arc<RevocationLists>,
    pub(super) warnings: Vec<Diagnostic>,
}

/// One immutable generation. No `Debug`: it may contain a secret (I7).
pub struct Material {
    pair: Option<Pair>,
    roots: Vec<Root>,
    /// Roots that this program does not support.
    ignored_roots: Vec<MaterialError>,
    /// The certificates that the CA of the source has revoked.
    revocations: Vec<Revocation>,
    lists: Option<Lists>,
    digest: Sha256,
    /// Unusable blocks of the texts.
    passed_over: Vec<(Part, Diagnostic)>,
}

impl Material {
    /// Creates a generation.
    pub fn new(pair: Option<Pair>, roots: Vec<Root>) -> Material {
        let digest = digest(pair.as_ref(), &roots, &[]);
        Material {
            pair,
            roots,
            ignored_roots: Vec::new(),
            revocations: Vec::new(),
            lists: None,
            digest,
            passed_over: Vec::new(),
        }
    }

    /// Adds the certificates that the CA of the source has revoked.
    pub(crate) fn with_revocations(self, revocations: Vec<Revocation>) -> Material {
        let digest = digest(self.pair.as_ref(), &self.roots, &revocations);
        Material { revocations, digest, ..self }
    }

    /// Adds the revocation lists of a file. Must be the last change, because it extends the digest.
    pub(super) fn with_lists(self, lists: Lists) -> Material {
        let digest = Sha256::of(&[*self.digest.as_bytes(), *lists.in_force.digest().as_bytes()].concat());
        Material { lists: Some(lists), digest, ..self }
    }

    /// Returns the revocation lists to check peers against.
    pub fn revocation_lists(&self) -> Option<&Arc<RevocationLists>> {
        self.lists.as_ref().map(|lists| &lists.in_force)
    }

    pub(super) fn revocations(&self) -> &[Revocation] {
        &self.revocations
    }

    /// Adds the unusable blocks of the texts that the generation was read from.
    pub(super) fn with_unusable_blocks(self, passed_over: Vec<(Part, Diagnostic)>) -> Material {
        Material { passed_over, ..self }
    }

    /// Adds the errors of roots that were left out.
    pub(super) fn with_ignored_roots(self, ignored_roots: Vec<MaterialError>) -> Material {
        Material { ignored_roots, ..self }
    }

    /// Returns the unusable blocks, with the text that each is in.
    pub(super) fn passed_over(&self) -> impl Iterator<Item = (Part, &Diagnostic)> {
        self.passed_over.iter().map(|(part, why)| (*part, why))
    }

    /// Returns the key and its certificate chain.
    pub fn pair(&self) -> Option<&Pair> {
        self.pair.as_ref()
    }

    /// Returns the roots to verify peers with.
    pub fn roots(&self) -> &[Root] {
        &self.roots
    }

    /// Returns the identifier of the generation: a digest of public key, chain and roots. The order of the
    /// files and the text between PEM blocks do not affect it.
    pub fn digest(&self) -> Sha256 {
        self.digest
    }

    /// Checks whether the generation is usable at `now`. See [`Material::concerns`] for warnings.
    ///
    /// # Errors
    /// The first problem: a part is missing, the key does not match the certificate, a certificate is outside
    /// its validity period or in the wrong position, or no root is valid now.
    pub fn check(&self, now: UnixTime, needs: Needs) -> Result<(), MaterialError> {
        match &self.pair {
            None if needs.identity => return Err(MaterialError::NoIdentity),
            None => {}
            Some(pair) => check_pair(pair, now)?,
        }
        self.check_roots(now, needs)
    }

    fn check_roots(&self, now: UnixTime, needs: Needs) -> Result<(), MaterialError> {
        if self.roots.len() > ROOTS_MAX {
            return Err(MaterialError::TooManyRoots { came: self.roots.len() });
        }
        let Some(last) = self.roots.iter().map(Root::not_after).max() else {
            return if needs.roots { Err(MaterialError::NoRoots) } else { Ok(()) };
        };
        if self.roots.iter().any(|root| root.valid_at(now)) {
            return Ok(());
        }
        Err(MaterialError::RootsOutOfTime { now, roots: self.roots.len(), not_after: last })
    }

    /// Returns warnings that do not prevent its use: its own roots do not verify it (correct only if another
    /// CA signs the peers), it has no names, a root has expired, or a block of its files is unusable.
    pub fn concerns(&self, now: UnixTime) -> Vec<Diagnostic> {
        let passed_over = self.passed_over().map(|(_, why)| why.clone()).collect();
        let of_lists = self.lists.iter().flat_map(|lists| lists.warnings.clone()).collect();
        [passed_over, self.concerns_of_roots(now), self.concerns_of_pair(now), of_lists].concat()
    }

    pub(super) fn concerns_of_roots(&self, now: UnixTime) -> Vec<Diagnostic> {
        let mut concerns: Vec<Diagnostic> = self.ignored_roots.iter().map(ignored_root).collect();
        let invalid = self.roots.iter().filter(|root| !root.valid_at(now)).count();
        if invalid > 0 && invalid < self.roots.len() {
            let message =
                format!("{invalid} of {} trusted roots are outside their validity period", self.roots.len());
            concerns.push(Diagnostic::new(error_code::EXPIRED, message).hint("remove them from the CA file"));
        }
        concerns
    }

    pub(super) fn concerns_of_pair(&self, now: UnixTime) -> Vec<Diagnostic> {
        let mut concerns = Vec::new();
        let Some(pair) = &self.pair else { return concerns };
        let leaf = pair.leaf();
        // Servers do not check the names of a client certificate.
        let is_client = leaf.usage == Usage::CLIENT;
        if !is_client && leaf.sans.is_empty() && leaf.uris.is_empty() && leaf.other_names == 0 {
            let message = format!("{} has no names", leaf.subject);
            concerns.push(
                Diagnostic::new(error_code::WRONG_NAME, message)
                    .compared("subjectAltName", "none")
                    .hint("peers that check the name refuse it (RFC 9525): issue it with subjectAltName"),
            );
        }
        if !self.roots.is_empty() && !leaf.is_self_signed_peer() && !self.is_verified_by_roots(pair, now) {
            let message = format!("{} does not verify against the trusted roots", leaf.subject);
            concerns.push(
                Diagnostic::new(error_code::UNKNOWN_AUTHORITY, message)
                    .compared("a chain to one of the trusted roots", format!("issued by {}", leaf.issuer))
                    .hint(
                        "correct only if the peers trust another CA; otherwise the CA file is the wrong one",
                    ),
            );
        }
        concerns
    }

    /// Returns whether the chain leads to one of the roots.
    fn is_verified_by_roots(&self, pair: &Pair, now: UnixTime) -> bool {
        let roots: Vec<&[u8]> = self.roots.iter().map(Root::der).collect();
        let intermediates: Vec<&[u8]> = pair.chain.iter().skip(1).map(Vec::as_slice).collect();
        let query = ChainQuery { intermediates: &intermediates, ..ChainQuery::at(now, &roots) };
        pair.chain.first().is_some_and(|leaf| accept_chain(leaf, &query).is_ok())
    }

    /// Returns an alarm if less than a third of the certificate's lifetime is left, because it should have
    /// been renewed by then. `rotates`: the source can load a new one without a restart.
    pub fn expires_alarm(&self, now: UnixTime, rotates: bool) -> Option<Diagnostic> {
        let leaf = self.pair()?.leaf();
        let life = leaf.not_after.secs_since(leaf.not_before).max(0);
        let left = leaf.not_after.secs_since(now);
        if left >= life / 3 {
            return None;
        }
        let verb = if left < 0 { "expired" } else { "expires" };
        let message = format!("{} {verb} {}", leaf.subject, leaf.not_after.relative_to(now));
        let hint = if rotates {
            "replace the certificate: the new one is loaded without a restart"
        } else {
            "this source cannot rotate: set the next certificate and restart, or use files"
        };
        Some(
            Diagnostic::new(error_code::OWN_CERTIFICATE, message)
                .fact("now", now)
                .fact("not after", leaf.not_after)
                .hint(hint),
        )
    }
}

fn ignored_root(error: &MaterialError) -> Diagnostic {
    let why = error.explain();
    let message = format!("a trusted root is ignored: {}", why.message);
    Diagnostic { message, ..why }.hint("the other roots are used; peers below this one are refused")
}

fn check_pair(pair: &Pair, now: UnixTime) -> Result<(), MaterialError> {
    let leaf = pair.leaf();
    let details = Details::read(&leaf.der).map_err(|error| MaterialError::Certificate {
        which: leaf.subject.clone(),
        line: None,
        error,
    })?;
    if details.version != 3 {
        return Err(MaterialError::Version { which: leaf.subject.clone(), came: details.version });
    }
    if leaf.public_key != *pair.key.public_key() {
        // The bundle is in reverse order.
        if leaf.is_ca && pair.certificates.iter().any(|one| one.public_key == *pair.key.public_key()) {
            return Err(MaterialError::IsCa { which: leaf.subject.clone() });
        }
        let expected = leaf.key_hash();
        let came = pair.key.public_key().hash();
        return Err(MaterialError::WrongKey { which: leaf.subject.clone(), expected, came });
    }
    // `openssl req -x509` makes a CA certificate by default.
    if leaf.is_ca && !(pair.chain.len() == 1 && leaf.is_self_signed_peer()) {
        return Err(MaterialError::IsCa { which: leaf.subject.clone() });
    }
    if leaf.usage == Usage::NONE {
        let which = leaf.subject.clone();
        let came = details.purposes.join(", ");
        return Err(MaterialError::WrongPurpose { which, came });
    }
    if !leaf.digital_signature {
        let which = leaf.subject.clone();
        let came = details.key_usage.join(", ");
        return Err(MaterialError::CannotSign { which, came });
    }
    for certificate in &pair.certificates {
        check_validity(certificate, now)?;
    }
    check_order(&pair.certificates)
}

/// Checks that each certificate is signed by the next one (RFC 5246 7.4.2). RFC 8446 4.4.2 calls this the
/// legacy order; every implementation accepts it.
fn check_order(certificates: &[Certificate]) -> Result<(), MaterialError> {
    for (place, pair) in certificates.windows(2).enumerate() {
        let [below, above] = pair else { continue };
        let place = place + 2;
        if below.issuer_der != above.subject_der {
            let which = below.subject.clone();
            let expected = below.issuer.clone();
            return Err(MaterialError::Order { place, which, expected, came: above.subject.clone() });
        }
        if !above.is_ca || !below.verify_signed_by(above) {
            let which = below.subject.clone();
            let is_ca = above.is_ca;
            let above = above.subject.clone();
            return Err(MaterialError::NotSigned { place, which, above, is_ca });
        }
    }
    Ok(())
}

fn check_validity(certificate: &Certificate, now: UnixTime) -> Result<(), MaterialError> {
    let which = certificate.subject.clone();
    let not_before = certificate.not_before;
    let not_after = certificate.not_after;
    if now < not_before {
        Err(MaterialError::NotYetValid { which, now, not_before })
    } else if now > not_after {
        Err(MaterialError::Expired { which, now, not_after })
    } else {
        Ok(())
    }
}

/// Hashes public values only, because the digest appears in logs and metrics.
fn digest(pair: Option<&Pair>, roots: &[Root], revocations: &[Revocation]) -> Sha256 {
    let mut context = Context::new(&SHA256);
    let mut part = |kind: u8, bytes: &[u8]| {
        context.update(&[kind]);
        context.update(&(bytes.len() as u64).to_be_bytes());
        context.update(bytes);
    };
    if let Some(pair) = pair {
        part(b'k', pair.key.public_key().spki_der());
        pair.chain.iter().for_each(|der| part(b'c', der));
    }
    roots.iter().for_each(|root| part(b'r', root.der()));
    for Revocation { cert, .. } in revocations {
        part(b'i', cert.issuer.as_bytes());
        part(b's', cert.serial.significant());
    }
    let mut bytes = [0; 32];
    bytes.copy_from_slice(context.finish().as_ref());
    Sha256::from_bytes(bytes)
}

#[cfg(test)]
mod tests;
