//! The steps in which clients are refused, and a server that poses as a manager.

use std::net::Ipv4Addr;

use certus_client::api::{Api, JoinError, join};
use certus_pki::{
    AcceptPolicy, Allow, CaPlan, ClusterName, Diagnostic, Explain, Issuer, KeyType, LeafPlan, Lifetime,
    PrivateKey, Rejection, Role, Serial, Sha256, Signer, Validity, error_code,
};
use certus_runtime::clock::system_clock;
use certus_tls::{ClientCertificate, Identity, Server, ServerOptions};
use certus_wire::v1;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::state::{TourState, credentials, not_observed, to_web_1};
use crate::commands::dev::cluster::{CLUSTER, WEB_1, WEB_2, parsed, worker};

/// Lifetime of the other CA's certificates, which are used in one step.
const CERTIFICATE_LIFETIME: Lifetime = Lifetime::from_hours(1);

/// Checks that web-1 refuses a client without a certificate.
pub(super) async fn no_certificate(tour: &TourState) -> Result<String, Diagnostic> {
    let client = to_web_1(credentials(None, tour.bundle().await?))?;
    tour.expect_refusal(&client, "certificate_required", Rejection::NoCertificate.label()).await?;
    let diagnostic = Rejection::NoCertificate.explain();
    Ok(format!("{} {}", diagnostic.code, diagnostic.message))
}

/// Checks that web-1 refuses a client with a certificate for web-2 from another CA.
pub(super) async fn another_ca(tour: &TourState) -> Result<String, Diagnostic> {
    let (identity, root) = foreign_web_2()?;
    let client = to_web_1(credentials(Some(identity), tour.bundle().await?))?;
    tour.expect_refusal(&client, "unknown_ca", "unknown_authority").await?;
    let expected = tour.cluster.root.key_hash().short();
    Ok(format!("{} unknown authority {}, expected {expected}", error_code::UNKNOWN_AUTHORITY, root.short()))
}

/// Returns an identity for web-2 under a new root, and the hash of that root's key.
fn foreign_web_2() -> Result<(Identity, Sha256), Diagnostic> {
    let cluster: ClusterName = parsed(CLUSTER)?;
    let validity = Validity::starting(system_clock()(), CERTIFICATE_LIFETIME);
    let key = || PrivateKey::generate(KeyType::P256).map_err(Diagnostic::from);
    let root_key = key()?;
    let issuer_key = key()?;
    let leaf_key = key()?;
    let diagnostic = |error: certus_pki::issue::IssueError| error.explain();
    let root = Issuer::self_signed(&CaPlan::root(&cluster, validity), serial(&root_key), &root_key);
    let root = root.map_err(diagnostic)?;
    let plan = CaPlan::issuer(&cluster, "issuer other", validity);
    let issuer =
        root.sign_ca(&plan, issuer_key.public_key(), serial(&issuer_key), &root_key).map_err(diagnostic)?;
    let plan = LeafPlan {
        identity: worker(WEB_2)?,
        public_key: leaf_key.public_key().clone(),
        sans: Vec::new(),
        validity,
    };
    let leaf = issuer
        .sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial(&leaf_key), &issuer_key)
        .map_err(diagnostic)?;
    let chain = vec![leaf, issuer.certificate().der.clone(), root.certificate().der.clone()];
    let identity = Identity::new(&leaf_key, chain)?;
    Ok((identity, root.key_hash()))
}

/// Derives a serial from the hash of `key`. The keys are new, so their hash is as random as a serial must be.
fn serial(key: &PrivateKey) -> Serial {
    let mut random = [0; 16];
    random.copy_from_slice(&key.public_key().hash().as_bytes()[..16]);
    Serial::from_random(random)
}

/// Checks that neither a joining node nor an operator sends anything to web-1 when it poses as a manager.
pub(super) async fn posing_as_manager(tour: &TourState) -> Result<String, Diagnostic> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
    let cannot = |error| not_observed("cannot listen on loopback", "a port", error);
    let listener = listener.map_err(cannot)?;
    let address = listener.local_addr().map_err(cannot)?.to_string();
    let impostor = impostor(tour, listener).await?;

    let token = tour.cluster.token("web-3", None, false).await?;
    let key = PrivateKey::generate(KeyType::P256)?;
    let id = parsed("web-3")?;
    let joined = join(&address, &token, Role::Worker, &id, &key, &system_clock()).await;
    let diagnostic = joined.as_ref().err().map(JoinError::explain);
    let Some(diagnostic) = diagnostic.filter(|diagnostic| diagnostic.code == error_code::NOT_A_MANAGER)
    else {
        let actual = joined.map_or_else(|error| error.explain().to_string(), |_| "a certificate".to_owned());
        return Err(not_observed(
            "the joining node did not refuse the impostor because of its role",
            error_code::NOT_A_MANAGER,
            actual,
        ));
    };

    let stored = tour.cluster.home.require_identity()?;
    let operator = Identity::new(&stored.key, stored.chain)?;
    let api = Api::new(vec![address], credentials(Some(operator), tour.bundle().await?));
    let called = api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await;
    let refused = called.as_ref().err().map(|error| error.explain().code);
    if refused != Some(error_code::NOT_ALLOWED) && refused != Some(error_code::NOT_A_MANAGER) {
        let actual = refused.map_or_else(|| "an answer".to_owned(), |code| code.to_string());
        return Err(not_observed(
            "the operator did not refuse the impostor because of its role",
            error_code::NOT_ALLOWED,
            actual,
        ));
    }
    drop(api);
    let received = impostor.await.unwrap_or(usize::MAX);
    if received > 0 {
        return Err(not_observed("the impostor received data", "nothing", format!("{received} bytes")));
    }
    Ok(format!(
        "{} is {}, expected spiffe://{CLUSTER}/manager/*; nothing was sent",
        diagnostic.code,
        worker(WEB_1)?
    ))
}

/// Accepts two connections with web-1's certificate as a manager would, and counts the bytes that clients send.
async fn impostor(tour: &TourState, listener: TcpListener) -> Result<JoinHandle<usize>, Diagnostic> {
    let mut options = ServerOptions::new(AcceptPolicy::new(Allow::Anyone));
    options.client_certificate = ClientCertificate::Optional;
    options.alpn = vec![b"h2".to_vec()];
    options.send_roots = true;
    let server = Server::new(tour.posing_as(WEB_1).await?, options);
    Ok(tokio::spawn(async move {
        let mut received = 0;
        for _caller in 0..2 {
            let Ok((tcp, _)) = listener.accept().await else { continue };
            if let Ok(mut tls) = server.accept(tcp).await {
                let mut bytes = Vec::new();
                let _ = tls.read_to_end(&mut bytes).await;
                received += bytes.len();
            }
        }
        received
    }))
}
