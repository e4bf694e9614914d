//! An ACME client for tests. It calls the managers in turn, as if all had one name in the DNS.

use std::error::Error as StdError;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use axum::http::header::{HOST, LINK};
use axum::http::{Request, Response};
use base64ct::{Base64UrlUnpadded, Encoding};
use bytes::Bytes;
use certus_pki::{AltName, Certificate, Csr, KeyType, Names, PrivateKey, San, Subject};
use certus_server::Manager;
use certus_testkit::cluster::Cluster;
use certus_wire::v1;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use instant_acme::{
    Account, BodyWrapper, BytesResponse, CertificateIdentifier, Error, ExternalAccountKey, HttpClient,
    Identifier, NewAccount, NewOrder, Order,
};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The name of all managers together.
pub(super) const DIRECTORY: &str = "https://acme.internal/acme/directory";

#[derive(Clone)]
pub(super) struct Http {
    managers: Arc<RwLock<Vec<SocketAddr>>>,
    calls: Arc<AtomicUsize>,
    /// The links to other chains in the last answer with a certificate.
    alternates: Arc<Mutex<Vec<String>>>,
    tls: TlsConnector,
}

impl Http {
    /// A client that trusts the cluster's root.
    pub(super) fn new(cluster: &Cluster, managers: &[&Manager]) -> Http {
        let mut roots = RootCertStore::empty();
        for root in cluster.operator().credentials().current().bundle().roots() {
            roots.add(CertificateDer::from(root.der().to_vec())).unwrap();
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
        let http = Http {
            managers: Arc::default(),
            calls: Arc::default(),
            alternates: Arc::default(),
            tls: TlsConnector::from(Arc::new(config)),
        };
        http.call(managers);
        http
    }

    /// Calls these managers from now on.
    pub(super) fn call(&self, managers: &[&Manager]) {
        let address = |manager: &&Manager| {
            let directory = manager.acme_directory().expect("the port is open");
            let authority = directory.strip_prefix("https://").and_then(|rest| rest.split('/').next());
            authority.unwrap().parse::<SocketAddr>().unwrap()
        };
        *self.managers.write().unwrap() = managers.iter().map(address).collect();
    }

    /// How many requests it has sent.
    pub(super) fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    /// The other chains that the last certificate has.
    pub(super) fn alternates(&self) -> Vec<String> {
        self.alternates.lock().unwrap().clone()
    }

    pub(super) async fn send(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Result<Response<Incoming>, Box<dyn StdError + Send + Sync>> {
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        let manager = {
            let managers = self.managers.read().unwrap();
            managers[call % managers.len()]
        };
        let tcp = TcpStream::connect(manager).await?;
        let tls = self.tls.connect(ServerName::from(manager.ip()), tcp).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(tls)).await?;
        tokio::spawn(connection);
        let (mut head, body) = request.into_parts();
        let host = head.uri.authority().unwrap().to_string();
        head.headers.insert(HOST, host.parse()?);
        head.uri = head.uri.path().parse()?;
        let is_certificate = head.uri.path().contains("/certificate/");
        let answer = sender.send_request(Request::from_parts(head, body)).await?;
        if is_certificate {
            let links = answer.headers().get_all(LINK).iter().filter_map(|link| link.to_str().ok());
            let alternates = links.filter(|link| link.ends_with(";rel=\"alternate\"")).map(str::to_owned);
            *self.alternates.lock().unwrap() = alternates.collect();
        }
        Ok(answer)
    }

    /// Creates an account that belongs to a token.
    pub(super) async fn account(&self, token: &v1::ServiceToken) -> Result<Account, Error> {
        let secret = Base64UrlUnpadded::decode_vec(&token.hmac_key).unwrap();
        let key_id: String = token.id.iter().map(|byte| format!("{byte:02x}")).collect();
        self.account_with(Some(ExternalAccountKey::new(key_id, &secret))).await
    }

    pub(super) async fn account_with(&self, binding: Option<ExternalAccountKey>) -> Result<Account, Error> {
        let new = NewAccount { contact: &[], terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(Box::new(self.clone()));
        Ok(builder.create(&new, DIRECTORY.to_owned(), binding.as_ref()).await?.0)
    }
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move { client.send(request).await.map(BytesResponse::from).map_err(Error::Other) })
    }
}

/// A certificate that a client got.
pub(super) struct Obtained {
    pub(super) chain: Vec<Certificate>,
    /// Its name for the CA.
    pub(super) id: CertificateIdentifier<'static>,
}

/// Orders a certificate whose names need no proof.
pub(super) async fn obtain(account: &Account, name: &str) -> Result<Obtained, Error> {
    let names = [Identifier::Dns(name.to_owned())];
    let mut order = account.new_order(&NewOrder::new(&names)).await?;
    finish(&mut order, name).await
}

pub(super) async fn finish(order: &mut Order, name: &str) -> Result<Obtained, Error> {
    finish_with(order, name, &PrivateKey::generate(KeyType::P256).ok().unwrap()).await
}

pub(super) async fn finish_with(order: &mut Order, name: &str, key: &PrivateKey) -> Result<Obtained, Error> {
    let names = Names::new([AltName::from(name.parse::<San>().unwrap())]).unwrap();
    let csr = Csr::make_for(key, &Subject::empty(), &names).ok().unwrap();
    order.finalize_csr(&csr).await?;
    let pem = order.certificate().await?.expect("finalize answers with a valid order");
    let chain = Certificate::many_from_pem(&pem).unwrap();
    let leaf = &chain[0];
    let issuer = leaf.authority_key_id.as_ref().unwrap();
    let serial = leaf.serial.significant();
    let sign: &[u8] = if serial[0] & 0x80 == 0 { &[] } else { &[0] };
    let id = CertificateIdentifier {
        authority_key_identifier: Base64UrlUnpadded::encode_string(issuer).into(),
        serial: Base64UrlUnpadded::encode_string(&[sign, serial].concat()).into(),
    };
    Ok(Obtained { chain, id })
}
