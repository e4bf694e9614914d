//! A verifier that accepts every server, to fetch its certificates. No data is sent over such a connection,
//! and nothing read from it is trusted.

use std::sync::OnceLock;

use certus_pki::KeyType;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

#[derive(Debug)]
pub(super) struct AcceptAnyServer {
    schemes: Vec<SignatureScheme>,
    /// The server's chain, also if the handshake fails afterwards.
    pub(super) presented: OnceLock<Vec<Vec<u8>>>,
}

impl AcceptAnyServer {
    pub(super) fn new(provider: &CryptoProvider) -> AcceptAnyServer {
        // Signatures are not verified, so that servers with keys of unsupported types can answer too.
        let others =
            [SignatureScheme::ED448, SignatureScheme::RSA_PKCS1_SHA1, SignatureScheme::ECDSA_SHA1_Legacy];
        // RSASSA-PSS with a key of that type (RFC 8446 4.2.3).
        let others = others.into_iter().chain((0x0809..=0x080b).map(SignatureScheme::from));
        let schemes = provider.signature_verification_algorithms.supported_schemes();
        AcceptAnyServer { schemes: schemes.into_iter().chain(others).collect(), presented: OnceLock::new() }
    }

    /// Offers only the signature schemes of one type of key, so that a server with several certificates presents that one.
    pub(super) fn for_key(key_type: KeyType) -> AcceptAnyServer {
        use SignatureScheme as Scheme;
        let schemes = match key_type {
            KeyType::P384 => vec![Scheme::ECDSA_NISTP384_SHA384],
            KeyType::Ed25519 => vec![Scheme::ED25519],
            KeyType::Rsa(_) => vec![Scheme::RSA_PSS_SHA256, Scheme::RSA_PKCS1_SHA256],
            _ => vec![Scheme::ECDSA_NISTP256_SHA256],
        };
        AcceptAnyServer { schemes, presented: OnceLock::new() }
    }
}

impl ServerCertVerifier for AcceptAnyServer {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.presented.get_or_init(|| {
            std::iter::once(end_entity).chain(intermediates).map(|der| der.to_vec()).collect()
        });
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}
