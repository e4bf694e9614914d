//! Our certificate verifiers for rustls.
//!
//! They call the same [`PeerAuthorizer::authorize`] as the check after the handshake. Verifying during the
//! handshake too gives the peer the TLS alert for the real reason.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use certus_pki::{Bundle, Certificate, KeyPolicy, KeyType, Rejection, Root};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme, crypto};
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};

use crate::peer_check::authorize::PeerAuthorizer;
use crate::peer_check::handshake_notes::update_notes;
use crate::provider;

/// The verifier of client certificates.
pub(crate) struct ClientVerifier {
    authorizer: Arc<PeerAuthorizer>,
    certificate_required: bool,
    authorities: Vec<DistinguishedName>,
    verify: VerifyChain,
}

/// Verifies a chain, leaf first.
pub(crate) type VerifyChain = Box<dyn Fn(&PeerAuthorizer, &[&[u8]]) -> Result<(), Error> + Send + Sync>;

impl ClientVerifier {
    pub(crate) fn new(
        authorizer: Arc<PeerAuthorizer>,
        certificate_required: bool,
        authorities: Vec<DistinguishedName>,
        verify: VerifyChain,
    ) -> Arc<ClientVerifier> {
        Arc::new(ClientVerifier { authorizer, certificate_required, authorities, verify })
    }
}

/// Java refuses a handshake message above 32 KiB.
const AUTHORITIES_BYTES_MAX: usize = 16 << 10;

/// Returns the CAs that CertificateRequest names, by which a client with several certificates chooses one.
///
/// A cluster's root is not named: a node has one certificate, and the name would reveal the cluster to anyone. A list
/// that is too long is left out whole, because clients send no certificate of a CA that it lacks.
pub(crate) fn named_authorities(bundle: &Bundle) -> Vec<DistinguishedName> {
    let subjects = bundle.roots().iter().filter(|_| bundle.cluster().is_none()).map(Root::subject_der);
    let subjects: BTreeSet<&[u8]> = subjects.collect();
    let fits = subjects.iter().map(|subject| subject.len()).sum::<usize>() <= AUTHORITIES_BYTES_MAX;
    subjects.into_iter().filter(|_| fits).map(|subject| subject.to_vec().into()).collect()
}

/// Returns a verifier for the certificates of servers.
pub(crate) fn server_verifier(authorizer: Arc<PeerAuthorizer>) -> Arc<dyn ServerCertVerifier> {
    ServerVerifier::new(move |chain: &[&[u8]], _: &ServerName<'_>| verify(&authorizer, chain))
}

/// Verifies a chain during a handshake of ours, and notes the outcome.
pub(crate) fn verify(authorizer: &PeerAuthorizer, chain: &[&[u8]]) -> Result<(), Error> {
    let view = authorizer.view();
    let result = authorizer.authorize(&view, chain);
    let error = result.as_ref().err().map(to_tls_error);
    update_notes(|notes| {
        notes.verifier_called = true;
        match result {
            Ok(peer) => {
                notes.verified = Some((view, peer));
                notes.chain = Some(chain.iter().map(|der| der.to_vec()).collect());
            }
            Err(rejection) => notes.rejection = Some(rejection),
        }
    });
    error.map_or(Ok(()), Err)
}

/// Returns the rustls error that sends the alert for `rejection` (RFC 8446 6.2).
pub(crate) fn to_tls_error(rejection: &Rejection) -> Error {
    Error::InvalidCertificate(match rejection {
        Rejection::Expired { .. } => CertificateError::Expired,
        Rejection::NotYetValid { .. } => CertificateError::NotValidYet,
        Rejection::UnknownAuthority { .. } | Rejection::IssuerNotActive { .. } => {
            CertificateError::UnknownIssuer
        }
        Rejection::Revoked { .. } => CertificateError::Revoked,
        Rejection::WrongPurpose { .. } => CertificateError::InvalidPurpose,
        Rejection::WrongName { .. } => CertificateError::NotValidForName,
        Rejection::NotAllowed { .. }
        | Rejection::NameMissing { .. }
        | Rejection::KeyNotAccepted { .. }
        | Rejection::WrongCluster { .. }
        | Rejection::NoCertificate => CertificateError::ApplicationVerificationFailure,
        Rejection::BadSignature
        | Rejection::NoIdentity(_)
        | Rejection::NotALeaf { .. }
        | Rejection::Certificate(_)
        | Rejection::ChainTooLong { .. }
        | Rejection::Path { .. } => CertificateError::BadEncoding,
    })
}

/// Verifies the signature of a handshake by the key alone if webpki cannot read the certificate, because it is older
/// than X.509 version 3. Only a trusted self-signed certificate gets this far.
fn verify_before_version_3(
    message: &[u8],
    cert: &CertificateDer<'_>,
    dss: &DigitallySignedStruct,
    error: Error,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(old) = Certificate::from_der(cert).ok().filter(|cert| cert.version() < 3) else {
        return Err(error);
    };
    let key = SubjectPublicKeyInfoDer::from(old.public_key.spki_der());
    crypto::verify_tls13_signature_with_raw_key(message, &key, dss, provider::signatures())
}

fn chain_of<'a>(leaf: &'a CertificateDer<'_>, above: &'a [CertificateDer<'_>]) -> Vec<&'a [u8]> {
    std::iter::once(leaf).chain(above).map(AsRef::as_ref).collect()
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.certificate_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        (self.verify)(&self.authorizer, &chain_of(end_entity, intermediates))
            .map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, cert, dss, provider::signatures())
            .or_else(|error| verify_before_version_3(message, cert, dss, error))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, cert, dss, provider::signatures())
            .or_else(|error| verify_before_version_3(message, cert, dss, error))
    }

    /// Returns the signature schemes in CertificateRequest, by which a client with several certificates
    /// selects an accepted one.
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let view = self.authorizer.view();
        let accepted = |scheme: &SignatureScheme| is_accepted(*scheme, view.accept.keys());
        provider::signatures().supported_schemes().into_iter().filter(accepted).collect()
    }
}

/// Returns true if CertificateRequest lists `scheme` under this key policy.
fn is_accepted(scheme: SignatureScheme, keys: &KeyPolicy) -> bool {
    let key_type = match scheme {
        SignatureScheme::ECDSA_NISTP256_SHA256 => KeyType::P256,
        SignatureScheme::ECDSA_NISTP384_SHA384 => KeyType::P384,
        SignatureScheme::ED25519 => KeyType::Ed25519,
        // No certificate with such a key is accepted.
        SignatureScheme::ECDSA_NISTP521_SHA512 => return false,
        // RSA is always listed. The list also applies to the signatures in certificates (RFC 8446 4.2.3), and
        // an RSA CA may sign keys of any type. Also, a client with only an RSA certificate would otherwise
        // send none, and the log could not say why it is rejected.
        _ => return true,
    };
    keys.check(key_type).is_ok()
}

/// A [`ServerCertVerifier`] that passes the chain, leaf first, and the name of the server to a function. It
/// always verifies the signature of the handshake, which proves that the server has the private key of its
/// certificate.
pub(crate) struct ServerVerifier<F>(F);

impl<F> ServerVerifier<F>
where
    F: Fn(&[&[u8]], &ServerName<'_>) -> Result<(), Error> + Send + Sync,
{
    pub(crate) fn new(verify: F) -> Arc<ServerVerifier<F>> {
        Arc::new(ServerVerifier(verify))
    }
}

impl<F> ServerCertVerifier for ServerVerifier<F>
where
    F: Fn(&[&[u8]], &ServerName<'_>) -> Result<(), Error> + Send + Sync,
{
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.0)(&chain_of(end_entity, intermediates), server_name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, cert, dss, provider::signatures())
            .or_else(|error| verify_before_version_3(message, cert, dss, error))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, cert, dss, provider::signatures())
            .or_else(|error| verify_before_version_3(message, cert, dss, error))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider::signatures().supported_schemes()
    }
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientVerifier")
    }
}

impl<F> fmt::Debug for ServerVerifier<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerVerifier")
    }
}
