//! What other programs learn about certificates: lists, OCSP, and the certificate of the port itself.

use certus_node::admin;
use certus_node::files::admin_socket;
use certus_pki::{Certificate, KeyType, Lifetime, PublicUrl, Reason};
use certus_server::Manager;
use certus_testkit::cluster::{Cluster, eventually};
use certus_wire::v1;
use instant_acme::{Account, RevocationRequest};
use test_requirements::{has_program, takes_access_back};

use super::client::{Http, obtain};
use super::verifier::{Judge, get, list_at_url};
use super::{events_after, refusal, service_token};

/// An account at one manager, for all names below `apps.internal`.
pub(super) async fn account_at(cluster: &Cluster, manager: &Manager) -> Account {
    let token = service_token(cluster, &["*.apps.internal"], true).await;
    Http::new(cluster, &[manager]).account(&token).await.unwrap()
}

/// The chain of a new certificate from this manager's issuer for services.
pub(super) async fn chain_from(cluster: &Cluster, manager: &Manager, name: &str) -> Vec<Certificate> {
    obtain(&account_at(cluster, manager).await, &format!("{name}.apps.internal")).await.unwrap().chain
}

pub(crate) async fn revoke(cluster: &Cluster, cert: &Certificate, reason: Reason) -> v1::RevokeReply {
    let request = v1::RevokeRequest { name: cert.serial.to_string(), reason: reason.number().into() };
    takes_access_back();
    cluster.operator().api().cluster(async |mut c| c.revoke(request).await).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_manager_answers_ocsp_for_issuers_that_are_made_later() {
    if !has_program("openssl") {
        return;
    }
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    let (judge, managers) = (Judge::new(&cluster, "judge"), [cluster.manager(), cluster.other("m2")]);
    for signer in managers {
        let chain = chain_from(&cluster, signer, "web").await;
        for asked in managers {
            eventually("it answers", async || judge.ocsp(asked, &chain) == "good").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_without_a_majority_confirms_only_revocations() {
    if !has_program("openssl") {
        return;
    }
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    let judge = Judge::new(&cluster, "judge");
    let valid = chain_from(&cluster, cluster.manager(), "valid").await;
    let revoked = chain_from(&cluster, cluster.manager(), "revoked").await;
    revoke(&cluster, &revoked[0], Reason::Superseded).await;
    eventually("it is listed", async || judge.verify(cluster.manager(), &revoked).await.contains("revoked"))
        .await;
    cluster.stop_other("m2").await;
    cluster.stop_manager().await;
    cluster.start_manager().await;

    let said = judge.ocsp(cluster.manager(), &valid);
    assert!(said.contains("trylater"), "{said}");
    assert_eq!(judge.ocsp(cluster.manager(), &revoked), "revoked");
    assert_eq!(judge.verify(cluster.manager(), &valid).await, "OK", "the stored lists are served");
    cluster.start_other("m2").await;
    eventually("it answers again", async || judge.ocsp(cluster.manager(), &valid) == "good").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_have_the_short_list_while_a_new_one_can_be_signed() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    let issuer = chain_from(&cluster, cluster.manager(), "web").await.remove(1);
    let root =
        Certificate::from_der(cluster.manager().credentials().current().bundle().roots()[0].der()).unwrap();
    let days = async |manager: &Manager, ca: &Certificate| {
        let list = list_at_url(manager, ca).await?;
        Some(list.next_update?.secs_since(list.this_update) / 86_400)
    };
    for manager in [cluster.manager(), cluster.other("m2")] {
        for ca in [&issuer, &root] {
            eventually("the list is there", async || days(manager, ca).await.is_some()).await;
            assert_eq!(days(manager, ca).await, Some(3), "{}", ca.subject);
        }
    }
    let (status, index) = get(cluster.manager(), "/").await;
    let (index, own) =
        (String::from_utf8(index).unwrap(), format!("/ca/{}.crt", &issuer.key_hash().to_string()[..40]));
    assert!(
        status == 200 && ["/crl/all.pem", "/ocsp", &own].iter().all(|path| index.contains(path)),
        "{index}"
    );
    assert_eq!(get(cluster.manager(), &own).await, (200, issuer.der.clone()));

    let socket = admin_socket(&cluster.data_dir("m1"));
    let post = async |path: &str, body: &str| admin::post(&socket, path, body.to_owned()).await.ok().unwrap();
    post("/root/export", "pass").await;
    let root_key = root.key_hash().to_string();
    eventually("the root goes offline", async || post("/root/take-offline", &root_key).await.0 == 200).await;
    eventually("its list lasts as long as the root", async || {
        list_at_url(cluster.manager(), &root).await.unwrap().next_update == Some(root.not_after)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn issuers_of_both_kinds_follow_the_url() {
    let cluster = Cluster::start().await;
    let account = account_at(&cluster, cluster.manager()).await;
    let api = cluster.operator().api();
    for (worker, url) in [("web-1", "http://ca.internal"), ("web-2", "")] {
        let status = api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await.unwrap();
        let policy = v1::Policy { public_url: Some(url.to_owned()), ..status.policy.unwrap() };
        api.cluster(async |mut c| c.set_policy(policy).await).await.unwrap();
        let of_service = obtain(&account, "web.apps.internal").await.unwrap().chain.remove(1);
        let credentials = cluster.worker(worker).await.credentials().current();
        let of_node = Certificate::from_der(&credentials.identity().unwrap().chain()[1]).unwrap();
        for issuer in [of_service, of_node] {
            assert_eq!(PublicUrl::of(&issuer), url.parse().ok(), "{}", issuer.subject);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_issuer_for_services_has_the_key_type_of_that_for_nodes() {
    let mut cluster = Cluster::start().await;
    // Browsers accept no Ed25519.
    let types = [("m2", KeyType::P384, KeyType::P384), ("m3", KeyType::Ed25519, KeyType::P256)];
    for (id, of_nodes, of_services) in types {
        cluster.try_join_manager(id, |options| options.key_type = Some(of_nodes)).await.unwrap();
        let chain = chain_from(&cluster, cluster.other(id), id).await;
        assert_eq!(chain[1].public_key.key_type(), of_services);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_replaces_a_revoked_certificate() {
    if !has_program("openssl") {
        return;
    }
    let cluster = Cluster::start().await;
    service_token(&cluster, &["web.internal"], true).await;
    let judge = Judge::new(&cluster, "judge");
    let first = judge.port_certificate(cluster.manager());
    revoke(&cluster, &first, Reason::KeyCompromise).await;
    eventually("it has another key", async || {
        judge.port_certificate(cluster.manager()).key_hash() != first.key_hash()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_renews_a_certificate_that_lives_for_seconds() {
    if !has_program("openssl") {
        return;
    }
    let cluster = Cluster::with_leaf_lifetime(Lifetime::from_secs(15)).await;
    service_token(&cluster, &["web.internal"], true).await;
    let judge = Judge::new(&cluster, "judge");
    let first = judge.port_certificate(cluster.manager());
    eventually("it has another certificate", async || {
        let now = certus_node::system_clock()();
        let is_renewed = judge.port_certificate(cluster.manager()).serial != first.serial;
        assert!(is_renewed || now <= first.not_after, "the port has an expired certificate");
        is_renewed
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn i6_refused_requests_of_acme_clients_leave_no_record() {
    let cluster = Cluster::start().await;
    let token = service_token(&cluster, &["web.internal"], true).await;
    let http = Http::new(&cluster, &[cluster.manager()]);
    let account = http.account(&token).await.unwrap();
    let certificate = obtain(&account, "web.internal").await.unwrap().chain.remove(0).der.into();
    let revocation = RevocationRequest { certificate: &certificate, reason: None };
    account.revoke(&revocation).await.unwrap();
    account.update_contacts(&["mailto:ops@example.org"]).await.unwrap();
    let revoked = service_token(&cluster, &["web.internal"], true).await;
    let request = v1::RevokeTokenRequest { id: revoked.id.clone() };
    cluster.operator().api().cluster(async |mut c| c.revoke_token(request).await).await.unwrap();

    let (_, before) = events_after(&cluster, None).await;
    assert_eq!(refusal(http.account(&revoked).await), "unauthorized");
    assert_eq!(refusal(account.revoke(&revocation).await), "alreadyRevoked");
    account.update_contacts(&["mailto:ops@example.org"]).await.unwrap();
    assert_eq!(events_after(&cluster, before).await.0, [""; 0]);
}
