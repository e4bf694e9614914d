//! Services and other programs while managers leave, roots are replaced, and keys are stolen.

use certus_pki::{Certificate, Reason};
use certus_testkit::cluster::{Cluster, eventually};
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;
use instant_acme::{Account, Identifier, NewOrder};
use test_requirements::{has_program, takes_access_back};

use super::client::{Http, Obtained, finish_with, obtain};
use super::status::{account_at, chain_from, revoke};
use super::verifier::Judge;
use super::{refusal, service_token};
use crate::backup::{backed_up, restored};
use crate::root::rotation::rotate;

async fn remove(cluster: &mut Cluster, id: &str, compromised: bool) {
    let request = v1::RemoveManagerRequest { name: id.to_owned(), compromised, unrecorded: false };
    let api = cluster.operator_at(&cluster.address().to_string());
    takes_access_back();
    api.cluster(async |mut c| c.remove_manager(request).await).await.unwrap();
    cluster.stop_other(id).await;
}

async fn is_asked_to_renew(account: &Account, obtained: &Obtained) -> bool {
    let (info, _) = account.renewal_info(&obtained.id).await.unwrap();
    info.suggested_window.end.unix_timestamp() <= certus_node::system_clock()().secs()
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_ocsp_of_a_removed_manager_go_on_everywhere() {
    if !has_program("openssl") {
        return;
    }
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    let judge = Judge::new(&cluster, "judge");
    let valid = obtain(&account_at(&cluster, cluster.other("m2")).await, "web.apps.internal").await.unwrap();
    let later_revoked = chain_from(&cluster, cluster.other("m2"), "other").await;
    remove(&mut cluster, "m2", false).await;
    assert!(is_asked_to_renew(&account_at(&cluster, cluster.manager()).await, &valid).await);
    let reply = revoke(&cluster, &later_revoked[0], Reason::Superseded).await;
    assert_eq!((reply.lists_behind, reply.lists_final), (vec![], vec![]));

    cluster.stop_manager().await;
    cluster.start_manager().await;
    cluster.join_manager("m3").await;
    for manager in [cluster.manager(), cluster.other("m3")] {
        eventually("the lists accept it", async || judge.verify(manager, &valid.chain).await == "OK").await;
        eventually("OCSP accepts it", async || judge.ocsp(manager, &valid.chain) == "good").await;
        assert_eq!(judge.ocsp(manager, &later_revoked), "revoked");
        eventually("it is listed", async || judge.verify(manager, &later_revoked).await.contains("revoked"))
            .await;
    }

    // A restore removes the other managers too.
    cluster.voters(2).await;
    let of_lost = chain_from(&cluster, cluster.other("m3"), "lost").await;
    eventually("its list is copied", async || judge.verify(cluster.manager(), &of_lost).await == "OK").await;
    let file = backed_up(&cluster, "prod.backup").await;
    cluster.stop_other("m3").await;
    cluster.stop_manager().await;
    let (_, manager) = restored(&cluster, &file, "restored").await;
    eventually("its port is open", async || manager.acme_directory().is_some()).await;
    for chain in [&valid.chain, &of_lost] {
        eventually("the lists accept it", async || judge.verify(&manager, chain).await == "OK").await;
        eventually("OCSP accepts it", async || judge.ocsp(&manager, chain) == "good").await;
    }
    manager.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn former_and_undone_roots_keep_their_lists_and_clients_are_asked_to_renew() {
    if !has_program("openssl") {
        return;
    }
    let mut cluster = Cluster::start().await;
    let (judge, account) = (Judge::new(&cluster, "judge"), account_at(&cluster, cluster.manager()).await);
    let first = obtain(&account, "web.apps.internal").await.unwrap();
    rotate(&cluster, Step::Begin).await;
    assert!(is_asked_to_renew(&account, &first).await);
    let below_undone = obtain(&account, "web.apps.internal").await.unwrap();
    assert!(!is_asked_to_renew(&account, &below_undone).await);
    rotate(&cluster, Step::Undo).await;
    assert!(is_asked_to_renew(&account, &below_undone).await);
    eventually("it is accepted", async || judge.verify(cluster.manager(), &below_undone.chain).await == "OK")
        .await;

    rotate(&cluster, Step::Begin).await;
    let newest = obtain(&account, "web.apps.internal").await.unwrap();
    // The first root signs no CRL after the rotation has finished.
    let is_ended = async || judge.verify(cluster.manager(), &below_undone.chain).await.contains("revoked");
    eventually("the undone root's cross-certificate is revoked", is_ended).await;
    rotate(&cluster, Step::Finish).await;
    cluster.join_manager("m2").await;
    for manager in [cluster.manager(), cluster.other("m2")] {
        for chain in [&first.chain, &newest.chain] {
            eventually("the first root file works", async || judge.verify(manager, chain).await == "OK")
                .await;
        }
        assert!(judge.verify(manager, &below_undone.chain).await.contains("revoked"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compromise_lists_the_issuer_and_replaces_derived_keys() {
    if !has_program("openssl") {
        return;
    }
    let mut cluster = Cluster::start().await;
    for id in ["m2", "m3"] {
        cluster.join_manager(id).await;
    }
    cluster.voters(3).await;
    let former = Judge::new(&cluster, "former");
    let retiring = chain_from(&cluster, cluster.other("m2"), "retiring").await;
    remove(&mut cluster, "m2", false).await;
    rotate(&cluster, Step::Begin).await;
    let stolen = chain_from(&cluster, cluster.other("m3"), "stolen").await;
    let account = account_at(&cluster, cluster.manager()).await;
    let own = obtain(&account, "own.apps.internal").await.unwrap().chain;
    let judge = Judge::new(&cluster, "both");
    let responder = async |cluster: &Cluster, issuer: &Certificate| {
        let file = cluster.data_dir("m1").join(format!("manager/lists/{}.ocsp", issuer.key_hash()));
        eventually("the responder is certified", async || file.exists()).await;
        Certificate::from_der(&std::fs::read(file).unwrap()).unwrap()
    };
    let before = responder(&cluster, &own[1]).await;
    assert!(
        before.not_after <= cluster.now().plus(certus_pki::Lifetime::from_days(3)),
        "{}",
        before.not_after
    );
    remove(&mut cluster, "m3", true).await;

    let manager = cluster.manager();
    for judge in [&judge, &former] {
        eventually("the issuer is listed", async || {
            judge.verify(manager, &stolen[1..]).await.contains("revoked")
        })
        .await;
    }
    let renewed = chain_from(&cluster, manager, "renewed").await;
    assert_ne!(responder(&cluster, &renewed[1]).await.key_hash(), before.key_hash());
    eventually("OCSP accepts the new certificate", async || judge.ocsp(manager, &renewed) == "good").await;
    // The attacker has the shared keys of the other managers too.
    assert!([&own, &retiring].iter().all(|chain| judge.ocsp(manager, chain).contains("unauthorized")));
    let refused = obtain(&account, "own.apps.internal").await.map(drop);
    assert!(format!("{refused:?}").contains("certus acme confirm"), "{refused:?}");
    assert_eq!(refusal(refused), "unauthorized");
    let token = service_token(&cluster, &["web.internal"], true).await;
    let account = Http::new(&cluster, &[manager]).account(&token).await.unwrap();
    obtain(&account, "web.internal").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stolen_key_loses_all_its_certificates() {
    let cluster = Cluster::start().await;
    let account = account_at(&cluster, cluster.manager()).await;
    let key = certus_pki::PrivateKey::generate(certus_pki::KeyType::P256).ok().unwrap();
    let mut with_key = Vec::new();
    for name in ["a.apps.internal", "b.apps.internal"] {
        let names = [Identifier::Dns(name.to_owned())];
        let mut order = account.new_order(&NewOrder::new(&names)).await.unwrap();
        with_key.push(finish_with(&mut order, name, &key).await.unwrap());
    }
    let with_other_key = obtain(&account, "c.apps.internal").await.unwrap();
    let neighbour = account_at(&cluster, cluster.manager()).await;
    let unrelated = obtain(&neighbour, "d.apps.internal").await.unwrap();
    revoke(&cluster, &with_key[0].chain[0], Reason::KeyCompromise).await;
    let request = v1::ListCertsRequest { services: true, revoked: true, ..Default::default() };
    let revoked = cluster.operator().api().cluster(async |mut c| c.list_certs(request).await).await.unwrap();
    assert_eq!(revoked.services.len(), 3);
    assert!(
        is_asked_to_renew(&account, &with_key[1]).await && is_asked_to_renew(&account, &with_other_key).await
    );
    assert!(!is_asked_to_renew(&neighbour, &unrelated).await);
    assert!(obtain(&account, "a.apps.internal").await.is_err(), "the thief has the account's key too");
    obtain(&neighbour, "d.apps.internal").await.unwrap();
}
