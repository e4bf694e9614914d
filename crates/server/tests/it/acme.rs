//! ACME clients get certificates from managers. The names need no proof here: managers connect to no loopback address,
//! and `crates/certus/tests` has networks of its own for that.

mod client;
mod cluster_changes;
pub(crate) mod status;
mod verifier;

use axum::http::Request;
use certus_node::admin;
use certus_node::files::admin_socket;
use certus_pki::{Explain, PublicUrl, Purpose, Reason, San, Serial, error_code};
use certus_testkit::cluster::{Cluster, eventually, leaf_of};
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;
use instant_acme::{
    AuthorizationStatus, BodyWrapper, Error, ExternalAccountKey, Identifier, NewOrder, OrderStatus,
};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use test_requirements::takes_access_back;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use self::client::{Http, Obtained, finish, obtain};
use crate::root::rotation::rotate;

async fn service_token(cluster: &Cluster, names: &[&str], proven: bool) -> v1::ServiceToken {
    let request = v1::CreateServiceTokenRequest {
        sans: names.iter().map(|name| (*name).to_owned()).collect(),
        ttl_secs: 3600,
        uses: 100,
        proven,
        ..Default::default()
    };
    let created = cluster.operator().api().cluster(async |mut c| c.create_service_token(request).await).await;
    created.unwrap()
}

/// The events of the audit log after the record `number`, and the number of the last one.
async fn events_after(cluster: &Cluster, number: Option<u64>) -> (Vec<String>, Option<u64>) {
    let request = v1::ListAuditRequest { after_number: number, limit: 500, ..Default::default() };
    let listed = cluster.operator().api().cluster(async |mut c| c.list_audit(request).await).await.unwrap();
    let last = listed.entries.last().map(|entry| entry.number).or(number);
    // The manager shares the key of its first issuer for services in the background, whatever clients do.
    let events =
        listed.entries.into_iter().map(|entry| entry.event).filter(|event| event != "issuer_key_shared");
    (events.collect(), last)
}

/// The type of a refusal, without its prefix.
fn refusal<T>(result: Result<T, Error>) -> String {
    match result {
        Err(Error::Api(problem)) => {
            problem.r#type.unwrap_or_default().rsplit(':').next().unwrap_or_default().to_owned()
        }
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it was not refused"),
    }
}

/// Checks a chain as web clients do, which know the cluster's root only.
fn verify(cluster: &Cluster, Obtained { chain, .. }: &Obtained, name: &str) {
    let mut roots = rustls::RootCertStore::empty();
    for root in cluster.operator().credentials().current().bundle().roots() {
        roots.add(CertificateDer::from(root.der().to_vec())).unwrap();
    }
    let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build().unwrap();
    let chain: Vec<_> = chain.iter().map(|one| CertificateDer::from(one.der.clone())).collect();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_gets_a_certificate_and_only_its_issue_is_recorded() {
    let cluster = Cluster::start().await;
    let token = service_token(&cluster, &["*.apps.internal"], true).await;
    assert_eq!(token.directory, cluster.manager().acme_directory().unwrap());
    assert!(token.not_ready.is_empty(), "{:?}", token.not_ready);
    let http = Http::new(&cluster, &[cluster.manager()]);
    let account = http.account(&token).await.unwrap();

    let (_, before) = events_after(&cluster, None).await;
    let names = [Identifier::Dns("web.apps.internal".to_owned())];
    let mut order = account.new_order(&NewOrder::new(&names)).await.unwrap();
    assert_eq!(order.state().status, OrderStatus::Ready);
    let mut authorizations = order.authorizations();
    let authorization = authorizations.next().await.unwrap().unwrap();
    assert_eq!(authorization.status, AuthorizationStatus::Valid);
    assert_eq!(authorization.challenges.len(), 1, "cert-manager stops at an empty list");
    order.refresh().await.unwrap();
    for _ in 0..50 {
        account.new_order(&NewOrder::new(&names)).await.unwrap();
    }
    assert_eq!(events_after(&cluster, before).await.0, [""; 0], "orders and polls leave nothing on record");

    let obtained = finish(&mut order, "web.apps.internal").await.unwrap();
    assert_eq!(events_after(&cluster, before).await.0, ["service_certificate_issued"]);
    verify(&cluster, &obtained, "web.apps.internal");
    let leaf = &obtained.chain[0];
    assert_eq!(leaf.sans, ["web.apps.internal".parse::<San>().unwrap()]);
    assert!(leaf.identity().is_err(), "a service has no identity");
    // Nodes accept it as nobody, because its issuer is in no bundle.
    let chain: Vec<&[u8]> = obtained.chain.iter().map(|one| &one.der[..]).collect();
    let bundle = cluster.operator().credentials().current();
    let now = certus_node::system_clock()();
    assert!(certus_pki::verify_peer(&chain, bundle.bundle(), now, Purpose::Server).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_need_a_token_and_get_only_its_names() {
    let cluster = Cluster::start().await;
    let token = service_token(&cluster, &["*.apps.internal"], true).await;
    let http = Http::new(&cluster, &[cluster.manager()]);
    assert_eq!(refusal(http.account_with(None).await), "externalAccountRequired");
    let key_id: String = token.id.iter().map(|byte| format!("{byte:02x}")).collect();
    let forged = ExternalAccountKey::new(key_id, &[1; 32]);
    assert_eq!(refusal(http.account_with(Some(forged)).await), "unauthorized");

    let account = http.account(&token).await.unwrap();
    assert_eq!(refusal(obtain(&account, "web.other.internal").await), "rejectedIdentifier");
    obtain(&account, "web.apps.internal").await.unwrap();

    let id = token.id.clone();
    let revoke = v1::RevokeTokenRequest { id };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.revoke_token(revoke).await).await.unwrap();
    assert_eq!(refusal(obtain(&account, "web.apps.internal").await), "unauthorized");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_has_a_client_renew_and_revokes_its_certificate() {
    let cluster = Cluster::start().await;
    let token = service_token(&cluster, &["*.apps.internal"], true).await;
    let account = Http::new(&cluster, &[cluster.manager()]).account(&token).await.unwrap();
    let obtained = obtain(&account, "web.apps.internal").await.unwrap();
    let is_due = async |obtained: &Obtained| {
        let (info, _) = account.renewal_info(&obtained.id).await.unwrap();
        info.suggested_window.end.unix_timestamp() <= certus_node::system_clock()().secs()
    };
    assert!(!is_due(&obtained).await);
    let rotate = v1::RotateRequest { name: "web.apps.internal".to_owned() };
    let rotated = cluster.operator().api().cluster(async |mut c| c.rotate(rotate).await).await.unwrap();
    assert_eq!(rotated.service.as_deref(), Some("web.apps.internal"));
    assert!(is_due(&obtained).await);

    let names = [Identifier::Dns("web.apps.internal".to_owned())];
    let renewal = || NewOrder::new(&names).replaces(obtained.id.clone());
    let mut order = account.new_order(&renewal()).await.unwrap();
    let renewed = finish(&mut order, "web.apps.internal").await.unwrap();
    assert!(!is_due(&renewed).await);
    assert_eq!(refusal(account.new_order(&renewal()).await), "alreadyReplaced");

    let reason = Reason::Superseded.number().into();
    let revoke = v1::RevokeRequest { name: "web.apps.internal".to_owned(), reason };
    takes_access_back();
    let revoked = cluster.operator().api().cluster(async |mut c| c.revoke(revoke).await).await.unwrap();
    assert_eq!(Serial::from_be_bytes(&revoked.certs[0].serial), Some(renewed.chain[0].serial));
    assert!(is_due(&renewed).await);
    let request = v1::ListCertsRequest { services: true, all: true, ..Default::default() };
    let listed = cluster.operator().api().cluster(async |mut c| c.list_certs(request).await).await.unwrap();
    let of_account: Vec<_> = listed.services.iter().filter(|cert| !cert.account.is_empty()).collect();
    assert_eq!(of_account.len(), 2);
    assert_eq!(of_account.iter().filter(|cert| cert.revoked_at.is_some()).count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_may_go_to_another_manager() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let token = service_token(&cluster, &["*.apps.internal"], true).await;
    assert!(token.not_ready.is_empty(), "{:?}", token.not_ready);
    let managers = [cluster.manager(), cluster.other("m2"), cluster.other("m3")];
    let http = Http::new(&cluster, &managers);
    let account = http.account(&token).await.unwrap();
    let before = http.calls();
    for number in 0..6 {
        let name = format!("web-{number}.apps.internal");
        let obtained = obtain(&account, &name).await.unwrap();
        verify(&cluster, &obtained, &name);
    }
    // A nonce, an order, its end and the certificate. A client repeats a request whose nonce is refused.
    let calls = http.calls() - before;
    assert!(calls <= 6 * 4 + 2, "{calls}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_goes_on_after_a_refused_nonce() {
    let mut cluster = Cluster::start().await;
    cluster.stop_manager().await;
    cluster.start_manager_with(|options| options.public.refused_nonces = 15).await;
    let token = service_token(&cluster, &["*.apps.internal"], true).await;
    let http = Http::new(&cluster, &[cluster.manager()]);
    let account = http.account(&token).await.unwrap();
    let before = http.calls();
    for number in 0..6 {
        obtain(&account, &format!("web-{number}.apps.internal")).await.unwrap();
    }
    assert!(http.calls() - before > 6 * 4, "no nonce was refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_outlives_the_manager_that_answered_it() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let token = service_token(&cluster, &["web.internal"], true).await;
    let http = Http::new(&cluster, &[cluster.manager()]);
    let account = http.account(&token).await.unwrap();
    let names = [Identifier::Dns("web.internal".to_owned())];
    let mut order = account.new_order(&NewOrder::new(&names)).await.unwrap();
    cluster.stop_manager().await;
    http.call(&[cluster.other("m2"), cluster.other("m3")]);
    eventually("another manager knows the order", async || order.refresh().await.is_ok()).await;
    let obtained = finish(&mut order, "web.internal").await.unwrap();
    assert_eq!(obtained.chain[0].sans, ["web.internal".parse::<San>().unwrap()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_could_miss_a_deactivation_calls_no_order_ready() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    let token = service_token(&cluster, &["web.internal"], true).await;
    let account = Http::new(&cluster, &[cluster.manager()]).account(&token).await.unwrap();
    let names = [Identifier::Dns("web.internal".to_owned())];
    let mut order = account.new_order(&NewOrder::new(&names)).await.unwrap();
    cluster.stop_other("m2").await;
    assert_eq!(refusal(order.refresh().await), "serverInternal");
    cluster.start_other("m2").await;
    eventually("the order is known again", async || order.refresh().await.is_ok()).await;
    finish(&mut order, "web.internal").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn there_are_two_chains_after_the_root_was_replaced() {
    let cluster = Cluster::start().await;
    let token = service_token(&cluster, &["web.internal"], true).await;
    let http = Http::new(&cluster, &[cluster.manager()]);
    let account = http.account(&token).await.unwrap();
    assert_eq!(obtain(&account, "web.internal").await.unwrap().chain.len(), 2);
    assert_eq!(http.alternates(), [""; 0]);

    let former = cluster.operator().credentials().current().bundle().roots()[0].key_id().to_vec();
    rotate(&cluster, Step::Begin).await;
    // The new root signs the issuer for services at the latest when it is needed for a token.
    service_token(&cluster, &["web.internal"], true).await;
    let obtained = obtain(&account, "web.internal").await.unwrap();
    let [_, issuer, cross] = &obtained.chain[..] else { panic!("{}", obtained.chain.len()) };
    assert_eq!(cross.authority_key_id, Some(former));
    assert!(issuer.verify_signed_by(cross));
    let alternates = http.alternates();
    assert!(alternates.len() == 1 && alternates[0].contains("/newest-root>"), "{alternates:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_contain_the_public_address_once_it_is_set() {
    let cluster = Cluster::start().await;
    let set = async |url: &str| {
        let status = cluster
            .operator()
            .api()
            .cluster(async |mut c| c.status(v1::StatusRequest::default()).await)
            .await;
        let policy = v1::Policy { public_url: Some(url.to_owned()), ..status.unwrap().policy.unwrap() };
        cluster.operator().api().cluster(async |mut c| c.set_policy(policy).await).await
    };
    let token = service_token(&cluster, &["*.apps.internal"], true).await;
    let account = Http::new(&cluster, &[cluster.manager()]).account(&token).await.unwrap();
    let urls = async |name: &str| {
        let service = obtain(&account, &format!("{name}.apps.internal")).await.unwrap();
        let node = leaf_of(&cluster.worker(name).await.credentials());
        [&service.chain[0], &node].map(|cert| PublicUrl::of(cert).map(|url| url.to_string()))
    };
    assert_eq!(urls("before").await, [None, None]);
    assert_eq!(set("https://ca.internal").await.unwrap_err().explain().code, error_code::BAD_MESSAGE);

    let url = "http://ca.internal".to_owned();
    assert_eq!(set(&url).await.unwrap().public_url.as_ref(), Some(&url));
    assert_eq!(urls("published").await, [Some(url.clone()), Some(url)]);
    assert_eq!(set("").await.unwrap().public_url.as_deref(), Some(""));
    assert_eq!(urls("after").await, [None, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_token_does_not_need_the_root() {
    let cluster = Cluster::start().await;
    let socket = admin_socket(&cluster.data_dir("m1"));
    let post = async |path: &str, body: String| {
        let (status, answer) = admin::post(&socket, path, body).await.ok().unwrap();
        assert_eq!(status, 200, "{answer}");
        serde_json::from_str::<serde_json::Value>(&answer).unwrap()
    };
    let exported = post("/root/export", "pass".to_owned()).await;
    post("/root/take-offline", exported["root"].as_str().unwrap().to_owned()).await;
    let token = service_token(&cluster, &["web.internal"], true).await;
    let account = Http::new(&cluster, &[cluster.manager()]).account(&token).await.unwrap();
    obtain(&account, "web.internal").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_answers_tls_and_plain_http() {
    let cluster = Cluster::start().await;
    let token = service_token(&cluster, &["web.internal"], true).await;
    let address = token.directory.split('/').nth(2).unwrap().to_owned();
    let http = Http::new(&cluster, &[cluster.manager()]);
    let request = Request::get(client::DIRECTORY).body(BodyWrapper::default()).unwrap();
    let answer = http.send(request).await.unwrap();
    assert_eq!(answer.status(), 200);
    assert!(answer.headers().contains_key("strict-transport-security"));

    let mut plain = TcpStream::connect(&address).await.unwrap();
    plain.write_all(b"GET / HTTP/1.1\r\nhost: m1\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    plain.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    assert!(!answer.to_lowercase().contains("strict-transport-security"), "RFC 6797 7.2");
}
