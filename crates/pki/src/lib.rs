//! X.509 for Certus: names, keys, issuing, verification and revocation of certificates.
//!
//! Everything here is a pure function or a plain value: no clock, no files, no sockets. The caller supplies
//! the time, serial numbers and lifetimes:
//!
//! ```
//! use certus_pki::alt_name::{AltName, Names};
//! use certus_pki::{AuthorityPlan, CertPlan, Certificate, Issuer, KeyType, Lifetime, PrivateKey};
//! use certus_pki::{Serial, Signer, Subject, UnixTime, Usage, Validity};
//!
//! let now = UnixTime::from_secs(1_800_000_000);
//! let ca_key = PrivateKey::generate(KeyType::P256)?;
//! let years = Validity::starting(now, Lifetime::from_days(3650));
//! let plan = AuthorityPlan::new(Subject::common_name("example CA")?, Some(0), years);
//! let ca = Issuer::new_root(&plan, Serial::from_random([7; 16]), &ca_key)?;
//!
//! let key = PrivateKey::generate(KeyType::P256)?;
//! let names = Names::new([AltName::dns("db.example.org")?])?;
//! let days = Validity::starting(now, Lifetime::from_days(90));
//! let plan = CertPlan::new(Subject::common_name("db")?, names, Usage::SERVER, days);
//! let der = ca.sign_cert(&plan, key.public_key(), Serial::from_random([8; 16]), &ca_key)?;
//! assert!(Certificate::from_der(&der)?.verify_signed_by(ca.certificate()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// Values: time and diagnostics, PEM, names, keys, and parsed certificates.
mod base;
mod encoding;
pub mod key;
mod names;
mod x509;

// Issuing: CSRs, certificates, CRLs and OCSP responses.
mod cert_status;
pub mod issue;
mod requests;

// Verification: certificate paths, the peers of a node, and bearer tokens.
pub mod chain;
#[cfg(feature = "jwt")]
pub mod jwt;
pub mod trust;

// Files of other programs, and their description for users.
mod formats;
pub mod inspect;

// Deprecated aliases.

// The public modules have flat paths, whichever folder holds them.
#[doc(hidden)]
pub use base::backoff;
pub use base::{defaults, diagnostic, error_code, escape, feature, file_mode, time};
pub use cert_status::{crl, ocsp};
pub use encoding::pem;
pub use formats::reader;
#[cfg(feature = "pkcs12")]
pub use formats::{export, pkcs12};
pub use names::{agent, alt_name, host_port, name, subject};
pub use requests::{csr, csr_policy};
pub use trust::{accept, bundle, endpoint_url, pin, token, verify};
pub use x509::{cert, name_constraints, public_url, renewal, revocation};

// The most used types and functions.
pub use base::diagnostic::{Diagnostic, Explain};
pub use base::error_code::ErrorCode;
pub use base::feature::{Feature, Features, OLDEST_SUPPORTED_VERSION};
pub use base::hash::Sha256;
pub use base::time::{Lifetime, UnixTime};
pub use cert_status::crl::{Crl, CrlPlan, RevokedCert};
pub use chain::{
    AcceptedChain, ChainQuery, ChainRejection, VerifiedChain, accept_chain, verify_chain, verify_public_chain,
};
pub use issue::{AuthorityPlan, CaPlan, CertPlan, Issuer, KeyUses, LeafPlan, Usage, Validity};
pub use key::{KeyForm, KeyInfo, KeyType, Passphrase, PrivateKey, PublicKey, Signer};
#[doc(hidden)]
pub use names::account::{AccountError, AccountName};
pub use names::agent::{AgentId, AgentIdError};
pub use names::alt_name::{AltName, Names, San};
pub use names::host_port::HostPort;
pub use names::name::{ClusterName, Grant, IdPattern, NodeId, Role, SpiffeId};
pub use names::node_subject::NodeSubject;
pub use names::service::{GroupName, LabelError, ServiceName};
pub use names::subject::Subject;
pub use requests::csr::Csr;
pub use requests::csr_policy::{Claims, NamePattern, NamePolicy, Request};
#[doc(hidden)]
pub use trust::accept::access::{self, AccessChange, AccessRule, AccessRules, AccessTarget};
pub use trust::accept::{AcceptPolicy, AgentProof, Allow, Caller, KeyPolicy, Verdict};
pub use trust::bundle::{Bundle, Change, Delta, Directive, Epoch, IssuerRef, KeptTrust, Lineage, Root};
pub use trust::endpoint_url::EndpointUrl;
pub use trust::token::{JoinToken, TokenId};
pub use trust::trusted_roots::TrustedRoots;
pub use trust::verify::{
    Issuers, OnOutdated, OtherNames, Peer, PeerQuery, Purpose, Rejection, RevocationLists, VerifiedPeer,
    verify_peer,
};
pub use x509::cert::Certificate;
pub use x509::name_constraints::{NameConstraints, Subtree};
pub use x509::public_url::PublicUrl;
pub use x509::revocation::{CertId, Reason, Revocation};
pub use x509::serial::{Serial, SerialPart};
