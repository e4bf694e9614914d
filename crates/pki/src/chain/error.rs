//! Rejections of chains, with the expected and the actual value.

use super::query::Purpose;
use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::cert_status::crl::CrlError;
use crate::names::alt_name::AltName;
use crate::x509::cert::CertificateError;
use crate::x509::revocation::Reason;
use crate::x509::serial::Serial;

/// Separates a CA's name from its key identifier, if a trusted CA has the same name and another key.
pub(super) const WITH_KEY: &str = " with key ";

/// A certificate that breaks a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenRule {
    /// The subject of the certificate.
    pub which: String,
    /// The part of the certificate.
    pub rule: &'static str,
    /// The source of the rule.
    pub source: &'static str,
    /// The value that the rule requires.
    pub expected: String,
    /// The actual value.
    pub came: String,
    /// The next step for the user.
    pub hint: Option<&'static str>,
}

impl BrokenRule {
    /// Returns the rejection for a broken rule.
    #[expect(clippy::new_ret_no_self, reason = "a rule is only ever the reason of a rejection")]
    pub(super) fn new(
        which: &str,
        rule: &'static str,
        source: &'static str,
        expected: impl Into<String>,
        actual: &str,
    ) -> ChainRejection {
        let which = which.to_owned();
        let expected = expected.into();
        let actual = actual.to_owned();
        ChainRejection::Rule(Box::new(BrokenRule { which, rule, source, expected, came: actual, hint: None }))
    }
}

/// The reason to reject a chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChainRejection {
    /// No trusted root has the name of the last issuer.
    #[error("{which}: its issuer is neither trusted nor among the intermediates")]
    UnknownAuthority {
        /// The last certificate that was found.
        which: String,
        /// The issuer that it names.
        issuer: String,
        /// The first few trusted roots.
        roots: Vec<String>,
    },
    /// The issuer with the right name has another key, or the certificate was altered.
    #[error("{which} is not signed with the key of {issuer}")]
    BadSignature {
        /// The subject of the certificate.
        which: String,
        /// The issuer whose key did not verify it.
        issuer: String,
    },
    /// A certificate has expired.
    #[error("{which} expired {}", .not_after.relative_to(*.now))]
    Expired {
        /// The subject of the certificate.
        which: String,
        /// The time of the validation.
        now: UnixTime,
        /// The end of the validity period.
        not_after: UnixTime,
    },
    /// A certificate is not valid yet.
    #[error("{which} becomes valid {}", .not_before.relative_to(*.now))]
    NotYetValid {
        /// The subject of the certificate.
        which: String,
        /// The time of the validation.
        now: UnixTime,
        /// The start of the validity period.
        not_before: UnixTime,
    },
    /// The certificate has other purposes.
    #[error("{which} is not valid for a TLS {}", purpose(*.needed))]
    WrongPurpose {
        /// The subject of the certificate.
        which: String,
        /// The required side of a connection.
        needed: Purpose,
        /// The purposes of the certificate.
        came: String,
    },
    /// The certificate does not have the name.
    #[error("the certificate is not valid for {expected}")]
    WrongName {
        /// The required name.
        expected: AltName,
        /// The first few names of the certificate.
        came: Vec<String>,
        /// The certificate's common name, which is not compared.
        common_name: Option<String>,
    },
    /// The name constraints of a CA exclude a name.
    #[error("{which}: {ca} may not sign for {name}")]
    OutsideConstraints {
        /// The subject of the certificate.
        which: String,
        /// The CA with the constraints.
        ca: String,
        /// The name.
        name: String,
        /// The names that the constraints permit.
        expected: String,
    },
    /// The certificate was revoked.
    #[error("{which} was revoked ({reason})")]
    Revoked {
        /// The subject of the certificate.
        which: String,
        /// The certificate's serial number.
        serial: Serial,
        /// The time of the revocation.
        at: UnixTime,
        /// The reason of the revocation.
        reason: Reason,
    },
    /// A revocation list cannot be used.
    #[error("the CRL of {issuer} is not usable")]
    Crl {
        /// The issuer of the CRL.
        issuer: String,
        /// The reason.
        #[source]
        error: CrlError,
    },
    /// There are revocation lists, but none of the leaf's issuer.
    #[error("no CRL is from {issuer}, the issuer of {which}")]
    NoCrl {
        /// The subject of the certificate.
        which: String,
        /// The certificate's issuer.
        issuer: String,
    },
    /// The certificate uses a feature that this program does not implement. The chain may be valid.
    #[error("{which} uses {what}, which Certus does not support")]
    NotProcessed {
        /// The subject of the certificate.
        which: String,
        /// The feature.
        what: String,
    },
    /// A TLS peer presented a CA certificate, or a certificate whose key may not sign handshakes.
    #[error("{which} is not a leaf that may sign handshakes")]
    NotALeaf {
        /// The subject of the certificate.
        which: String,
        /// True for a CA certificate.
        is_ca: bool,
    },
    /// The certificates of a file are in reverse order.
    #[error("the chain is in reverse order: it begins with the CA {first}, and {leaf} follows")]
    Reversed {
        /// The CA certificate at the beginning.
        first: String,
        /// The certificate that belongs there.
        leaf: String,
    },
    /// There are more CA certificates than allowed.
    #[error("there are {came} or more CA certificates between leaf and root")]
    TooDeep {
        /// A lower bound on the number of CA certificates.
        came: usize,
        /// The allowed number.
        max: u8,
    },
    /// A certificate breaks a rule of the profile.
    #[error("{}: {} breaks a rule", .0.which, .0.rule)]
    Rule(Box<BrokenRule>),
    /// A certificate cannot be parsed.
    #[error("{which} cannot be read")]
    Certificate {
        /// The certificate.
        which: String,
        /// The reason.
        #[source]
        error: CertificateError,
    },
    /// The chain is empty.
    #[error("the chain is empty")]
    Empty,
    /// The key does not belong to the certificate.
    #[error("the key does not belong to the certificate")]
    WrongKey {
        /// The certificate's key.
        expected: Sha256,
        /// The key that was given.
        came: Sha256,
    },
    /// There are more certificates or names than allowed.
    #[error("there are {came} certificates or names, at most {max} are allowed")]
    TooMany {
        /// The number of certificates or names.
        came: usize,
        /// The allowed number.
        max: usize,
    },
    /// The validation exceeded its budget: the certificates are made to be slow.
    #[error("the certificates cross-sign each other so often that the search for a path reached its limit")]
    TooMuchWork,
    /// webpki rejects the path.
    #[error("the chain breaks a rule of path validation: {why}")]
    Path {
        /// webpki's reason.
        why: String,
    },
}

const fn purpose(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Server => "server",
        Purpose::Client => "client",
    }
}

impl ChainRejection {
    pub(super) fn hint(mut self, text: &'static str) -> ChainRejection {
        if let ChainRejection::Rule(rule) = &mut self {
            rule.hint = Some(text);
        }
        self
    }
}

impl Explain for ChainRejection {
    fn explain(&self) -> Diagnostic {
        let new = |code| Diagnostic::new(code, self.to_string());
        match self {
            ChainRejection::UnknownAuthority { issuer, roots, .. } => {
                let named = if roots.is_empty() { "no readable root".to_owned() } else { roots.join(" or ") };
                let hint = if issuer.contains(WITH_KEY) {
                    "the CA was created again with the same name: issue the certificate again, or trust the \
                     old CA too"
                } else {
                    "give the missing certificate with --intermediates, or its root with --ca"
                };
                new(error_code::UNKNOWN_AUTHORITY).compared(named, issuer).hint(hint)
            }
            ChainRejection::BadSignature { issuer, .. } => new(error_code::BAD_SIGNATURE)
                .compared(format!("a signature by the key of {issuer}"), "one that is not")
                .hint("the CA was created again with the same name, or the certificate was altered"),
            ChainRejection::Expired { now, not_after, .. } => {
                new(error_code::EXPIRED).fact("now", now).fact("not after", not_after)
            }
            ChainRejection::NotYetValid { now, not_before, .. } => {
                new(error_code::NOT_YET_VALID).fact("now", now).fact("not before", not_before)
            }
            ChainRejection::WrongPurpose { needed, came, .. } => {
                let expected = match needed {
                    Purpose::Server => "extended key usage serverAuth",
                    Purpose::Client => "extended key usage clientAuth",
                };
                new(error_code::WRONG_PURPOSE).compared(expected, came)
            }
            ChainRejection::WrongName { expected, came, common_name } => {
                let names = if came.is_empty() { "no names".to_owned() } else { came.join(", ") };
                let new = new(error_code::WRONG_NAME).compared(expected, names);
                match common_name {
                    Some(name) if came.is_empty() => new.fact("common name", name).hint(
                        "the common name does not count (RFC 9525): issue the certificate with \
                               subjectAltName",
                    ),
                    _ => new,
                }
            }
            ChainRejection::OutsideConstraints { name, expected, .. } => {
                new(error_code::OUTSIDE_CONSTRAINTS).compared(expected, name)
            }
            ChainRejection::Revoked { serial, at, .. } => {
                new(error_code::REVOKED).fact("serial", serial).fact("revoked", at)
            }
            ChainRejection::Crl { issuer, error } => error.explain().fact("list of", issuer),
            ChainRejection::NoCrl { issuer, .. } => new(error_code::BAD_CRL)
                .compared(format!("a CRL of {issuer}"), "CRLs of other CAs")
                .hint("give it with --crl, or leave --crl out"),
            ChainRejection::NotProcessed { what, .. } => new(error_code::BROKEN_RULE)
                .compared("a feature that docs/reference/interop.md lists as supported", what)
                .hint("the chain may be valid by RFC 5280: other applications may accept it"),
            ChainRejection::NotALeaf { is_ca, .. } => {
                let came = if *is_ca { "CA:true" } else { "key usage without digitalSignature" };
                new(error_code::NOT_A_LEAF).compared("CA:false and digitalSignature", came)
            }
            ChainRejection::Reversed { first, leaf } => new(error_code::NOT_A_LEAF)
                .compared(format!("{leaf} first, then the CA that issued it"), format!("{first} first"))
                .hint(
                    "reverse the blocks of the file: a server would otherwise use the CA's certificate as \
                       its own",
                ),
            ChainRejection::TooDeep { came, max } => {
                new(error_code::BROKEN_RULE).compared(format!("at most {max}"), came)
            }
            ChainRejection::Rule(rule) => {
                let new = new(error_code::BROKEN_RULE)
                    .compared(&rule.expected, &rule.came)
                    .fact("rule", rule.source);
                if let Some(hint) = rule.hint { new.hint(hint) } else { new }
            }
            ChainRejection::Certificate { which, error } => error.explain().fact("which", which),
            ChainRejection::TooMany { came, max } => {
                new(error_code::OUT_OF_BOUNDS).compared(format!("at most {max}"), came)
            }
            ChainRejection::Empty => new(error_code::NO_CERTIFICATE).compared("a certificate", "none"),
            ChainRejection::WrongKey { expected, came } => {
                new(error_code::KEY_MISMATCH).compared(expected, came)
            }
            ChainRejection::TooMuchWork => new(error_code::OUT_OF_BOUNDS),
            ChainRejection::Path { why } => {
                new(error_code::MALFORMED_CERTIFICATE).compared("a chain valid by RFC 5280 6", why)
            }
        }
    }
}

crate::into_diagnostic!(ChainRejection);
