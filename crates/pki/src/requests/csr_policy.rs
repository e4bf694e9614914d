//! Certificate requests with their requested names (RFC 2986), and the policy that accepts names.
//!
//! The signature of a request proves only the possession of the key. Everything else is a claim of its
//! author, which counts only as far as a [`NamePolicy`] accepts it.

use std::fmt;
use std::str::FromStr;

use const_oid::db::rfc5912;
use der::asn1::AnyRef;
use der::asn1::OctetString;
use der::{Decode, Encode, Reader, SliceReader, Tag};
use x509_cert::attr::Attribute;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages, SubjectAltName, SubjectKeyIdentifier,
};

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::inspect::name_text;
use crate::issue::encode::{encoding, sign_der};
use crate::issue::extensions::add;
use crate::key::{PublicKey, Signer};
use crate::names::alt_name::{AltName, AltNameError, Names, TooManyNames};
use crate::names::name::shown;
use crate::names::name::{ClusterName, NodeId};
use crate::names::subject::Subject;
use crate::requests::csr::{Csr, CsrError, REQUEST_BYTES_MAX, request_info};
use crate::x509::cert::usage_of;
use crate::x509::name_constraints::Subtree;
use crate::x509::profile::Usage;

/// A certificate request with a valid signature, and its claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The public key to certify. The author of the request holds the private key.
    pub public_key: PublicKey,
    /// The requested subject, names and usage, which nothing proves.
    pub claims: Claims,
}

/// The requested content of a certificate. Nothing proves it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The subject.
    pub subject: Subject,
    /// The requested names of kinds that are issued here.
    pub names: Vec<AltName>,
    /// The number of requested names that are malformed or of other kinds.
    pub other_names: usize,
    /// True if the CSR requests a CA certificate.
    pub is_ca: bool,
    /// The requested sides of a TLS connection, if the request has an extended key usage.
    pub usage: Option<Usage>,
    /// The object identifiers of all requested extensions.
    pub extensions: Vec<String>,
}

impl Request {
    /// Parses a request and checks that the private key of its public key signed it.
    ///
    /// # Errors
    /// Those of [`Csr::read`], and [`CsrError::Malformed`] if the attributes cannot be parsed.
    pub fn read(der: &[u8]) -> Result<Request, CsrError> {
        let public_key = Csr::read(der)?.public_key;
        Ok(Request { public_key, claims: Claims::read(der).map_err(malformed)? })
    }

    /// Returns the subject key identifier that a request asks for.
    pub fn key_id_in(der: &[u8]) -> Option<Vec<u8>> {
        use const_oid::AssociatedOid;
        let extension = requested_content(der)
            .ok()?
            .1
            .into_iter()
            .find(|one| one.extn_id == SubjectKeyIdentifier::OID)?;
        Some(SubjectKeyIdentifier::from_der(extension.extn_value.as_bytes()).ok()?.0.as_bytes().to_vec())
    }

    /// Returns the name constraints that a request asks for, if it has well-formed ones.
    pub fn constraints_in(der: &[u8]) -> Option<crate::NameConstraints> {
        use const_oid::AssociatedOid;
        use x509_cert::ext::pkix::NameConstraints as Requested;
        let extension =
            requested_content(der).ok()?.1.into_iter().find(|one| one.extn_id == Requested::OID)?;
        let requested = Requested::from_der(extension.extn_value.as_bytes()).ok()?;
        Some(crate::NameConstraints::from_extension(&requested))
    }
}

impl Csr {
    /// Makes a request for a certificate over `key` with these names. Returns DER.
    ///
    /// ```
    /// use certus_pki::{Csr, KeyType, Names, PrivateKey, Request};
    ///
    /// let key = PrivateKey::generate(KeyType::P256)?;
    /// let names = Names::new(["web.example.com".parse()?])?;
    /// let der = Csr::make_for(&key, &"CN=web,O=Example".parse()?, &names)?;
    /// let request = Request::read(&der)?;
    /// assert_eq!(request.claims.names, [names.iter().next().unwrap().clone()]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn make_for(key: &dyn Signer, subject: &Subject, names: &Names) -> Result<Vec<u8>, CsrError> {
        let mut extensions = Vec::new();
        if !names.is_empty() {
            let list = names.iter().map(AltName::to_general_name).collect::<Result<Vec<_>, _>>();
            add(&mut extensions, subject.is_empty(), &SubjectAltName(list.map_err(malformed)?))
                .map_err(|error| CsrError::Malformed { why: error.to_string() })?;
        }
        sign_request(key, subject, &extensions)
    }

    /// Makes a request for a subordinate CA. Returns DER.
    ///
    /// # Errors
    /// Those of [`Csr::make_for`].
    pub fn make_for_authority(key: &dyn Signer, subject: &Subject) -> Result<Vec<u8>, CsrError> {
        sign_request(key, subject, &ca_extensions(0, None)?)
    }

    /// Makes the request with which another CA signs a cluster's root. It has the root's subject and key identifier,
    /// and the path length 1. Returns DER.
    ///
    /// # Errors
    /// The key fails to sign.
    pub fn make_for_root(key: &dyn Signer, root: &crate::Certificate) -> Result<Vec<u8>, CsrError> {
        let subject = Subject::from_der(&root.subject_der)
            .map_err(|error| CsrError::Malformed { why: error.to_string() })?;
        let key_id = SubjectKeyIdentifier(OctetString::new(root.key_id()).map_err(malformed)?);
        sign_request(key, &subject, &ca_extensions(1, Some(key_id))?)
    }
}

fn ca_extensions(path_len: u8, key_id: Option<SubjectKeyIdentifier>) -> Result<Vec<Extension>, CsrError> {
    let mut extensions = Vec::new();
    add(&mut extensions, true, &BasicConstraints { ca: true, path_len_constraint: Some(path_len) })
        .and_then(|()| add(&mut extensions, true, &KeyUsage(KeyUsages::KeyCertSign | KeyUsages::CRLSign)))
        .and_then(|()| key_id.map_or(Ok(()), |key_id| add(&mut extensions, false, &key_id)))
        .map_err(|error| CsrError::Malformed { why: error.to_string() })?;
    Ok(extensions)
}

fn sign_request(key: &dyn Signer, subject: &Subject, extensions: &[Extension]) -> Result<Vec<u8>, CsrError> {
    let extensions = Some(extensions).filter(|extensions| !extensions.is_empty());
    let info = request_info(subject.der(), key.public_key(), extensions).map_err(malformed)?;
    sign_der(&info, key).map_err(|error| CsrError::Malformed { why: encoding(error).to_string() })
}

fn malformed(error: der::Error) -> CsrError {
    CsrError::Malformed { why: error.to_string() }
}

impl Claims {
    fn read(der: &[u8]) -> Result<Claims, der::Error> {
        let (subject, extensions) = requested_content(der)?;
        let mut claims = Claims {
            subject,
            names: Vec::new(),
            other_names: 0,
            is_ca: false,
            usage: None,
            extensions: Vec::new(),
        };
        extensions.iter().try_for_each(|extension| claims.take(extension))?;
        Ok(claims)
    }

    fn take(&mut self, extension: &Extension) -> Result<(), der::Error> {
        use const_oid::AssociatedOid;
        let value = extension.extn_value.as_bytes();
        self.extensions.push(extension.extn_id.to_string());
        if extension.extn_id == SubjectAltName::OID {
            for name in &SubjectAltName::from_der(value)?.0 {
                match AltName::from_general_name(name) {
                    Some(name) => self.names.push(name),
                    None => self.other_names += 1,
                }
            }
        } else if extension.extn_id == BasicConstraints::OID {
            self.is_ca |= BasicConstraints::from_der(value)?.ca;
        } else if extension.extn_id == ExtendedKeyUsage::OID {
            self.usage = Some(usage_of(&ExtendedKeyUsage::from_der(value)?.0));
        }
        Ok(())
    }
}

/// Returns the requested subject and extensions.
fn requested_content(der: &[u8]) -> Result<(Subject, Vec<Extension>), der::Error> {
    let info = AnyRef::from_der(der)?.sequence(|fields| {
        let info = AnyRef::decode(fields)?;
        AnyRef::decode(fields)?;
        AnyRef::decode(fields)?;
        Ok::<AnyRef<'_>, der::Error>(info)
    })?;
    let mut reader = SliceReader::new(info.value())?;
    u8::decode(&mut reader)?;
    let subject = AnyRef::decode(&mut reader)?.to_der()?;
    AnyRef::decode(&mut reader)?;
    let subject = Subject::from_der(&subject).map_err(|_| der::Error::from(Tag::Sequence.value_error()))?;
    let mut extensions = Vec::new();
    // The attributes are [0] IMPLICIT SET OF. Some programs omit them.
    if !reader.is_finished() {
        let attributes = AnyRef::decode(&mut reader)?;
        let mut attributes = SliceReader::new(attributes.value())?;
        while !attributes.is_finished() {
            let attribute = Attribute::decode(&mut attributes)?;
            if attribute.oid == rfc5912::ID_EXTENSION_REQ {
                for value in attribute.values.iter() {
                    extensions.extend(value.decode_as::<Vec<Extension>>()?);
                }
            }
        }
    }
    Ok((subject, extensions))
}

/// A requested name that cannot be issued as it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnusableName {
    /// The name with its kind: `dns:10.0.0.7`.
    pub name: String,
    /// The form that can be issued.
    pub expected: &'static str,
    /// The intended name, if it is unambiguous.
    pub meant: Option<AltName>,
}

impl UnusableName {
    /// Returns the names of a request (DER) that [`Claims::other_names`] counts. Returns an empty list if the
    /// request cannot be parsed.
    pub fn all_in(der: &[u8]) -> Vec<UnusableName> {
        use const_oid::AssociatedOid;
        let requested = if der.len() > REQUEST_BYTES_MAX { None } else { requested_content(der).ok() };
        let extensions = requested.map(|(_, extensions)| extensions).unwrap_or_default();
        extensions
            .iter()
            .filter(|extension| extension.extn_id == SubjectAltName::OID)
            .filter_map(|extension| SubjectAltName::from_der(extension.extn_value.as_bytes()).ok())
            .flat_map(|names| names.0)
            .filter(|name| AltName::from_general_name(name).is_none())
            .map(|name| UnusableName::of(&name))
            .collect()
    }

    fn of(name: &GeneralName) -> UnusableName {
        const KINDS: &str = "a DNS name, an address, an e-mail address or a URI";
        let expected = |read: Result<AltName, AltNameError>| read.err().map_or(KINDS, |error| error.expected);
        let (name, expected, meant) = match name {
            GeneralName::DnsName(text) => {
                let text = text.as_str();
                let (expected, meant) = match AltName::ip(text) {
                    // Old guides write IP addresses as DNS names too, for clients that compare only those.
                    Ok(ip) => ("an address under ip:, not under dns:", Some(ip)),
                    Err(_) => {
                        let dotless = text.strip_suffix('.').and_then(|text| AltName::dns(text).ok());
                        (expected(AltName::dns(text)), dotless)
                    }
                };
                (format!("dns:{}", shown(text)), expected, meant)
            }
            GeneralName::Rfc822Name(text) => {
                let text = text.as_str();
                (format!("email:{}", shown(text)), expected(AltName::email(text)), None)
            }
            GeneralName::UniformResourceIdentifier(text) => {
                (name_text(name), expected(AltName::uri(text.as_str())), None)
            }
            _ => (name_text(name), KINDS, None),
        };
        UnusableName { name, expected, meant }
    }
}

/// The source of the names in a signed certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamePolicy {
    /// No names.
    None,
    /// These names, regardless of the request.
    Listed(Names),
    /// The requested names, if each matches a pattern. No name is dropped silently.
    FromRequest {
        /// The patterns.
        allow: Vec<NamePattern>,
    },
}

impl NamePolicy {
    /// Returns the names of the certificate for `claims`.
    ///
    /// # Errors
    /// No pattern matches a name, a name is of a kind that is not issued, or there are too many names.
    pub fn names(&self, claims: &Claims) -> Result<Names, NameNotAllowed> {
        let allow = match self {
            NamePolicy::None => return Ok(Names::none()),
            NamePolicy::Listed(names) => return Ok(names.clone()),
            NamePolicy::FromRequest { allow } => allow,
        };
        if claims.other_names > 0 {
            return Err(NameNotAllowed::Kind { came: claims.other_names });
        }
        if let Some(name) = claims.names.iter().find(|name| !allow.iter().any(|p| p.matches(name))) {
            let allowed = allow.iter().map(NamePattern::to_string).collect();
            return Err(NameNotAllowed::Name { came: name.to_string(), allowed });
        }
        Names::new(claims.names.iter().cloned()).map_err(NameNotAllowed::TooMany)
    }
}

/// A pattern for requested names.
///
/// `web.example.com` matches that name; `*.example.com` every name one level below, and the wildcard itself;
/// `.example.com` every name below, at any depth, including wildcards; `10.0.0.0/8` and `10.0.0.7` IP
/// addresses; `ann@example.com` and `*@example.com` e-mail addresses; `spiffe://prod/worker/*` URIs with that
/// beginning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamePattern {
    text: String,
    kind: Pattern,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Pattern {
    Exactly(AltName),
    OneLabelBelow(String),
    AnyBelow(String),
    Within(Subtree),
    MailOf(String),
    UriPrefix(String),
}

impl NamePattern {
    /// Returns the kind of the names that match: `dns`, `ip`, `email`, `uri`.
    pub const fn kind(&self) -> &'static str {
        match &self.kind {
            Pattern::Exactly(name) => name.kind(),
            Pattern::OneLabelBelow(_) | Pattern::AnyBelow(_) => "dns",
            Pattern::Within(_) => "ip",
            Pattern::MailOf(_) => "email",
            Pattern::UriPrefix(_) => "uri",
        }
    }

    /// Returns the cluster, if the pattern is `spiffe://CLUSTER/workload/NAME`, or the beginning of such names
    /// followed by `*`.
    pub fn workload_cluster(&self) -> Option<ClusterName> {
        let (cluster, name) = self.text.strip_prefix("spiffe://")?.split_once("/workload/")?;
        let example = name.strip_suffix('*').map_or_else(|| name.to_owned(), |prefix| format!("{prefix}0"));
        example.parse::<NodeId>().ok().and(cluster.parse().ok())
    }

    /// Returns true if the pattern matches `name`.
    pub fn matches(&self, name: &AltName) -> bool {
        match (&self.kind, name) {
            (Pattern::Exactly(expected), name) => expected == name,
            (Pattern::OneLabelBelow(domain), AltName::Dns(name)) => {
                let label = name.strip_suffix(domain.as_str()).and_then(|left| left.strip_suffix('.'));
                label.is_some_and(|label| !label.contains('.'))
            }
            (Pattern::AnyBelow(domain), AltName::Dns(name)) => {
                name.strip_suffix(domain.as_str()).is_some_and(|left| left.len() > 1 && left.ends_with('.'))
            }
            (Pattern::Within(range), name) => range.contains(name) == Some(true),
            (Pattern::MailOf(host), AltName::Email(address)) => {
                address.rsplit_once('@').is_some_and(|(_, of)| of == host)
            }
            (Pattern::UriPrefix(prefix), AltName::Uri(uri)) => {
                // A dot segment could leave the prefix.
                uri.starts_with(prefix.as_str())
                    && !uri.split('/').any(|segment| matches!(segment, "." | ".."))
            }
            _ => false,
        }
    }
}

impl FromStr for NamePattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<NamePattern, PatternError> {
        let bad = || PatternError { came: shown(text) };
        let dns = |text: &str| match AltName::dns(text) {
            Ok(AltName::Dns(name)) if !name.starts_with("*.") => Ok(name),
            _ => Err(bad()),
        };
        let kind = if let Some(prefix) = text.strip_suffix('*').filter(|prefix| prefix.contains("://")) {
            // The prefix must reach a slash: if it ended within a host, it would match other hosts.
            let host = prefix.split_once("://").map(|(_, rest)| rest).unwrap_or_default();
            if !host.contains('/') || host.starts_with('/') {
                return Err(bad());
            }
            Pattern::UriPrefix(prefix.to_owned())
        } else if let Some(host) = text.strip_prefix("*@") {
            Pattern::MailOf(dns(host)?)
        } else if let Some(domain) = text.strip_prefix("*.") {
            Pattern::OneLabelBelow(dns(domain)?)
        } else if let Some(domain) = text.strip_prefix('.') {
            Pattern::AnyBelow(dns(domain)?)
        } else if text.contains('/') && !text.contains("://") {
            Pattern::Within(format!("ip:{text}").parse().map_err(|_| bad())?)
        } else {
            Pattern::Exactly(text.parse().map_err(|_| bad())?)
        };
        Ok(NamePattern { text: text.to_owned(), kind })
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Text that is not a pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{came}` is not a pattern of names, expected a name, *.example.com, .example.com, 10.0.0.0/8, \
     *@example.com or spiffe://prod/worker/*"
)]
pub struct PatternError {
    came: String,
}

impl Explain for PatternError {
    fn explain(&self) -> Diagnostic {
        Diagnostic::new(error_code::BAD_NAME, self.to_string())
    }
}

crate::into_diagnostic!(PatternError);

/// A requested name that the policy does not accept.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameNotAllowed {
    /// No pattern matches the name.
    #[error("the request asks for {came}, which is not allowed")]
    Name {
        /// The name.
        came: String,
        /// The patterns.
        allowed: Vec<String>,
    },
    /// There are names of other kinds, or malformed ones.
    #[error("the request has SANs of types that Certus does not issue: {came}")]
    Kind {
        /// The number of such names.
        came: usize,
    },
    /// There are more names than a certificate may have.
    #[error("the request asks for too many SANs")]
    TooMany(#[source] TooManyNames),
}

impl Explain for NameNotAllowed {
    fn explain(&self) -> Diagnostic {
        let new = Diagnostic::new(error_code::NAME_NOT_ALLOWED, self.to_string());
        match self {
            NameNotAllowed::Name { came, allowed } => {
                let allowed = if allowed.is_empty() { "no name".to_owned() } else { allowed.join(" or ") };
                new.compared(allowed, came)
                    .hint("allow it with --allow-name PATTERN, or set the SANs with --san")
            }
            NameNotAllowed::Kind { .. } => new.hint("set the SANs with --san"),
            NameNotAllowed::TooMany(many) => many.explain(),
        }
    }
}

crate::into_diagnostic!(NameNotAllowed);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_names_have_a_suggestion() {
        let dns = |text: &str| GeneralName::DnsName(der::asn1::Ia5String::new(text).unwrap());
        for (text, expected, meant) in [
            ("10.0.0.7", "an address under ip:, not under dns:", Some("ip:10.0.0.7")),
            ("web.example.com.", "the name without its final dot", Some("dns:web.example.com")),
            ("web server", "labels of 1 to 63 letters, digits, - or _, 253 characters in all", None),
        ] {
            let name = UnusableName::of(&dns(text));
            assert_eq!((name.name, name.expected), (format!("dns:{text}"), expected));
            assert_eq!(name.meant.map(|name| name.to_string()).as_deref(), meant);
        }
    }

    #[test]
    fn patterns_match_the_documented_names() {
        for (pattern, name, expected) in [
            ("web.example.com", "web.example.com", true),
            ("web.example.com", "*.example.com", false),
            ("*.example.com", "web.example.com", true),
            ("*.example.com", "*.example.com", true),
            ("*.example.com", "a.b.example.com", false),
            ("*.example.com", "example.com", false),
            (".example.com", "a.b.example.com", true),
            (".example.com", "*.b.example.com", true),
            (".example.com", "example.com", false),
            (".example.com", "badexample.com", false),
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.7", "10.0.0.8", false),
            ("*@example.com", "ann@example.com", true),
            ("*@example.com", "ann@mail.example.com", false),
            ("spiffe://prod/worker/*", "spiffe://prod/worker/a", true),
            ("spiffe://prod/worker/*", "spiffe://prod/worker/../manager/a", false),
            ("spiffe://prod/worker/*", "spiffe://prod/manager/a", false),
        ] {
            let pattern: NamePattern = pattern.parse().unwrap();
            assert_eq!(pattern.matches(&name.parse().unwrap()), expected, "{pattern} {name}");
        }
        for text in ["", "*", "*.", "spiffe://prod*", "10.0.0.1/8", "*.*.x"] {
            assert!(text.parse::<NamePattern>().is_err(), "{text}");
        }
    }
}
