//! The CAs from the one that signs up to the root, and what they allow together.
//!
//! A verifier checks each of them. So nothing is signed that one of them excludes.

use certus_pki::issue::IssueError;
use certus_pki::{
    AltName, Certificate, Diagnostic, Explain, Lifetime, NameConstraints, Names, Subject, Subtree, UnixTime,
    Usage, Validity, error_code,
};

use crate::authority::Signing;
use crate::dir::CaDir;
use crate::error::CaDirError;

/// The command that replaces an intermediate CA.
const NEXT_ISSUER: &str =
    "certus ca add-issuer creates the next intermediate CA; below an external root CA, use certus ca request";

/// A CA and those above it, as far as they are known.
pub struct SigningPath {
    /// The CA that signs comes first.
    cas: Vec<Certificate>,
    constraints: Vec<NameConstraints>,
}

impl CaDir {
    /// Returns the path of a CA. `chain` may have its issuers.
    ///
    /// # Errors
    /// The name constraints of a CA are malformed.
    pub fn path_of(&self, signer: &Certificate, chain: &[Certificate]) -> Result<SigningPath, CaDirError> {
        // The root comes first: a cross-certificate has its name and key, but expires with the former root.
        let roots = self.certificates(&self.root_files().cert).unwrap_or_default();
        let mut cas = vec![signer.clone()];
        while let Some(last) = cas.last().filter(|last| last.issuer_der != last.subject_der)
            && let Some(above) = roots.iter().chain(chain).find(|ca| {
                ca.subject_der == last.issuer_der && !cas.contains(ca) && last.verify_signed_by(ca)
            })
        {
            cas.push(above.clone());
        }
        let constraints: Result<_, _> = cas.iter().chain(chain).map(NameConstraints::of).collect();
        Ok(SigningPath { constraints: constraints.map_err(|error| CaDirError::pki(&error))?, cas })
    }

    /// Returns the path of a CA that is ready to sign.
    ///
    /// # Errors
    /// Those of [`CaDir::path_of`].
    pub fn path_of_signing(&self, signing: &Signing) -> Result<SigningPath, CaDirError> {
        self.path_of(signing.certificate(), &signing.chain)
    }

    /// Returns the path of the CA that would sign leaves. This needs no key.
    ///
    /// # Errors
    /// The certificates of the CA cannot be read.
    pub fn usual_path(&self, at: UnixTime) -> Result<SigningPath, CaDirError> {
        let issuers = self.issuers();
        let mut newest_first = issuers.iter().rev().map(|(_, files)| files);
        let usable = newest_first.find(|files| {
            self.has(&files.key) && self.first_in(&files.cert).is_some_and(|issuer| issuer.not_after >= at)
        });
        let root = self.root_files();
        let files = usable.or(issuers.last().map(|(_, files)| files)).unwrap_or(&root);
        let chain = self.certificates(&files.cert)?;
        self.path_of(&chain[0], &chain)
    }

    /// Returns the path of a CA, if each CA in it is valid now and may sign certificates.
    pub(crate) fn valid_path(&self, signing: &Signing, at: UnixTime) -> Result<SigningPath, CaDirError> {
        let path = self.path_of_signing(signing)?;
        for ca in path.cas.iter().rev() {
            check_time(ca, at)?;
            let usages = ca.details().map_err(|error| CaDirError::pki(&error))?.key_usage;
            if !usages.is_empty() && !usages.contains(&"keyCertSign") {
                let diagnostic = IssueError::MayNotSign.explain();
                return Err(CaDirError::pki(&diagnostic.fact("CA", &ca.subject)));
            }
        }
        // A root is never revoked, so its ledger need not be read.
        if path.cas.len() > 1 {
            let inventory = self.inventory()?;
            for (ca, above) in path.cas.iter().zip(&path.cas[1..]) {
                if let Some(revoked) = inventory.revocation_of(above.key_hash(), ca.serial) {
                    let message = format!("{} is revoked and cannot sign", ca.subject);
                    let diagnostic = Diagnostic::new(error_code::REVOKED, message).fact("since", revoked.at);
                    return Err(CaDirError::pki(&diagnostic.hint(NEXT_ISSUER)));
                }
            }
        }
        Ok(path)
    }
}

/// Checks that a CA has not expired.
pub(crate) fn check_time(ca: &Certificate, at: UnixTime) -> Result<(), CaDirError> {
    if ca.not_after >= at {
        return Ok(());
    }
    let expired = CaDirError::Expired { subject: ca.subject.clone(), not_after: ca.not_after };
    if ca.issuer_der == ca.subject_der {
        return Err(expired);
    }
    Err(CaDirError::pki(&expired.explain().hint(NEXT_ISSUER)))
}

impl SigningPath {
    /// Returns the CA that signs.
    pub fn signer(&self) -> &Certificate {
        &self.cas[0]
    }

    /// Returns the CA that expires first. If several expire together, returns the one nearest to the root.
    pub fn first_to_end(&self) -> &Certificate {
        self.cas.iter().rev().min_by_key(|ca| ca.not_after).unwrap_or(&self.cas[0])
    }

    /// Returns the validity of a new certificate, which expires no later than any of the CAs.
    pub(crate) fn validity(&self, at: UnixTime, lifetime: Lifetime) -> Validity {
        let requested = Validity::starting(at, lifetime);
        Validity { not_after: requested.not_after.min(self.first_to_end().not_after), ..requested }
    }

    /// Checks that every CA permits these names.
    pub(crate) fn check_names(&self, names: &Names) -> Result<(), CaDirError> {
        for constraints in &self.constraints {
            let outside = names.iter().find_map(|name| constraints.check(name).err());
            outside.map_or(Ok(()), |outside| Err(CaDirError::pki(&IssueError::Outside(outside))))?;
        }
        Ok(())
    }

    /// Returns true if OpenSSL takes the common name for a DNS name that a CA excludes. It does so if there is
    /// no DNS name, and the common name has a dot.
    pub(crate) fn excludes_common_name(&self, subject: &Subject, names: &Names) -> bool {
        if self.constraints.iter().all(NameConstraints::is_empty)
            || names.iter().any(|name| matches!(name, AltName::Dns(_)))
        {
            return false;
        }
        let own = subject.first_common_name().filter(|own| own.contains('.') && own.is_ascii());
        own.and_then(|own| AltName::dns(&own).ok())
            .is_some_and(|own| self.constraints.iter().any(|all| all.check(&own).is_err()))
    }

    /// Checks that a new CA with these constraints could sign for one of the names that they permit.
    ///
    /// # Errors
    /// The CAs above it exclude all of them.
    pub fn check_subtrees(&self, new: &NameConstraints) -> Result<(), CaDirError> {
        let is_usable = |set: &Subtree| {
            // Two sets overlap only if one contains the other.
            let others = self.constraints.iter().flat_map(|above| &above.permitted);
            let mut samples = std::iter::once(set).chain(others).map(sample_name);
            samples.any(|name| {
                set.contains(&name) == Some(true)
                    && self.constraints.iter().all(|above| above.check(&name).is_ok())
            })
        };
        if new.permitted.is_empty() || new.permitted.iter().any(is_usable) {
            return Ok(());
        }
        let outside =
            self.constraints.iter().find_map(|above| above.check(&sample_name(&new.permitted[0])).err());
        // A CA may exclude the first address of a range, and permit the others.
        let is_range = |set: &Subtree| matches!(set, Subtree::Ip(..));
        let is_unsure = self.constraints.iter().any(|above| above.excluded.iter().any(is_range))
            && new.permitted.iter().any(is_range);
        let Some(outside) = outside.filter(|_| !is_unsure) else { return Ok(()) };
        let diagnostic =
            Diagnostic::new(error_code::OUTSIDE_CONSTRAINTS, "the CAs above exclude every name of --permit")
                .compared(outside.expected, &new.permitted[0]);
        Err(CaDirError::pki(
            &diagnostic.hint("permit names that the root permits; certus cert info shows them"),
        ))
    }

    /// Checks that the extended key usage of every CA has these purposes.
    pub(crate) fn check_usage(&self, usage: Usage) -> Result<(), CaDirError> {
        for ca in &self.cas {
            let (purpose, other) = match ca.usage {
                Usage { server: false, .. } if usage.server => {
                    ("serverAuth", ca.usage.client.then_some("client"))
                }
                Usage { client: false, .. } if usage.client => {
                    ("clientAuth", ca.usage.server.then_some("server"))
                }
                _ => continue,
            };
            let message = format!("{} may not sign for the purpose {purpose}", ca.subject);
            let role = other.map(|role| format!(", or use --role {role}")).unwrap_or_default();
            let diagnostic = Diagnostic::new(error_code::WRONG_PURPOSE, message)
                .compared(format!("a CA with the extended key usage {purpose}"), "one without it");
            return Err(CaDirError::pki(&diagnostic.hint(format!("sign it with another CA{role}"))));
        }
        Ok(())
    }

    /// Checks that the path length constraint of every CA allows another CA with the constraint `path_len`.
    pub(crate) fn check_path_len(&self, path_len: u8) -> Result<(), CaDirError> {
        for (between, ca) in self.cas.iter().enumerate() {
            if let Some(issuer) =
                ca.path_len.filter(|room| usize::from(*room) <= between + usize::from(path_len))
            {
                let error = IssueError::PathTooLong { issuer, asked: Some(path_len) };
                return Err(CaDirError::pki(&error.explain().fact("CA", &ca.subject)));
            }
        }
        Ok(())
    }
}

/// Returns a name in a set.
fn sample_name(set: &Subtree) -> AltName {
    let host =
        |domain: &str| if domain.starts_with('.') { format!("any{domain}") } else { domain.to_owned() };
    match set {
        Subtree::Dns(domain) => AltName::Dns(host(domain)),
        Subtree::Ip(network, _) => AltName::Ip(*network),
        Subtree::Email(address) if address.contains('@') => AltName::Email(address.clone()),
        Subtree::Email(domain) => AltName::Email(format!("any@{}", host(domain))),
    }
}

/// Checks that verifiers could fetch a CRL from each URL.
pub(crate) fn check_urls(urls: &[String]) -> Result<(), CaDirError> {
    let is_url = |url: &str| url.contains("://") && url.bytes().all(|byte| byte.is_ascii_graphic());
    let Some(url) = urls.iter().find(|url| !is_url(url)) else { return Ok(()) };
    let diagnostic = Diagnostic::new(error_code::USAGE, "--crl-url is not a URL");
    Err(CaDirError::pki(&diagnostic.compared("http://HOST/PATH, in ASCII without spaces", url)))
}
