//! TLS without certificate verification, for validation and probes only. In `tls-alpn-01` the certificate is the
//! challenge response, and in `http-01` the server may have no valid certificate yet.

use std::io;
use std::sync::Arc;

use certus_pki::San;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::network::BoxedIo;

/// The ALPN protocol of `tls-alpn-01` (RFC 8737 §6.2).
const ALPN: &[u8] = b"acme-tls/1";

/// The key types that the handshake offers to the server.
#[derive(Clone, Copy)]
pub(super) enum ServerKey {
    Any,
    Rsa,
    NotRsa,
}

impl ServerKey {
    fn signs_with(self, scheme: SignatureScheme) -> bool {
        use SignatureScheme::{
            RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384,
            RSA_PSS_SHA512,
        };
        let rsa = [
            RSA_PKCS1_SHA256,
            RSA_PKCS1_SHA384,
            RSA_PKCS1_SHA512,
            RSA_PSS_SHA256,
            RSA_PSS_SHA384,
            RSA_PSS_SHA512,
        ];
        match self {
            ServerKey::Any => true,
            ServerKey::Rsa => rsa.contains(&scheme),
            ServerKey::NotRsa => !rsa.contains(&scheme),
        }
    }
}

/// Returns the certificate with which a server answers the challenge `tls-alpn-01` for `name`.
pub(super) async fn acme_certificate(io: BoxedIo, name: &San, key: ServerKey) -> io::Result<Vec<u8>> {
    let host = certus_tls::acme_server_name(name);
    let stream = handshake(io, &host, vec![ALPN.to_vec()], key).await?;
    let connection = stream.get_ref().1;
    if connection.alpn_protocol() != Some(ALPN) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the server speaks another protocol"));
    }
    let certificate = connection.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.map(|certificate| certificate.to_vec());
    certificate.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the server sent no certificate"))
}

/// Starts TLS with the target of an `http-01` redirect, or of a probe that kubelet would not verify either.
///
/// # Errors
/// The handshake fails.
pub async fn web_server(io: BoxedIo, host: &San) -> io::Result<TlsStream<BoxedIo>> {
    handshake(io, &host.to_string(), vec![b"http/1.1".to_vec()], ServerKey::Any).await
}

async fn handshake(
    io: BoxedIo,
    host: &str,
    alpn: Vec<Vec<u8>>,
    key: ServerKey,
) -> io::Result<TlsStream<BoxedIo>> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = Arc::new(AnyServer::new(&provider, key));
    let config = ClientConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    let config = config.dangerous().with_custom_certificate_verifier(verifier);
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = alpn;
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, io).await
}

/// Accepts every certificate and handshake signature. Verifying the signature would prove nothing, because
/// anybody can make a certificate.
#[derive(Debug)]
struct AnyServer(Vec<SignatureScheme>);

impl AnyServer {
    fn new(provider: &CryptoProvider, key: ServerKey) -> AnyServer {
        let mut schemes = provider.signature_verification_algorithms.supported_schemes();
        schemes.retain(|scheme| key.signs_with(*scheme));
        AnyServer(schemes)
    }
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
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
        self.0.clone()
    }
}
