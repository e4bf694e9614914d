//! Revocation lists for programs that are not nodes: each manager signs its own, and every manager has all.

use std::collections::BTreeMap;

use certus_node::{Api, system_clock};
use certus_pki::{Certificate, Crl, Reason, defaults};
use certus_testkit::cluster::{Cluster, eventually, serial_of};
use certus_wire::v1;
use test_requirements::takes_access_back;

use crate::backup::{backed_up, restored};

/// The lists that a manager has, by the key of their CA.
async fn lists_of(api: &Api) -> (BTreeMap<Vec<u8>, (u64, Crl)>, Vec<v1::IncompleteRevocationList>) {
    let request = v1::RevocationListsRequest::default();
    let answer = api.cluster(async |mut c| c.revocation_lists(request).await).await.unwrap();
    let parsed =
        answer.lists.into_iter().map(|list| (list.ca, (list.number, Crl::from_der(&list.der).unwrap())));
    (parsed.collect(), answer.incomplete)
}

async fn revoke(cluster: &Cluster, name: &str) -> v1::RevokeReply {
    let request = v1::RevokeRequest { name: name.into(), reason: Reason::KeyCompromise.number().into() };
    let api = cluster.operator_at(&cluster.addresses()[1]);
    takes_access_back();
    api.cluster(async |mut c| c.revoke(request).await).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_manager_has_the_lists_of_all_cas_also_when_one_is_away() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let (web, other) = (cluster.worker("web-1").await, cluster.worker("web-2").await);
    let managers: Vec<Api> = cluster.addresses().iter().map(|address| cluster.operator_at(address)).collect();

    assert!(revoke(&cluster, "web-1").await.lists_behind.is_empty());
    let serial = serial_of(&web);
    for manager in &managers {
        eventually("all lists are there and complete", async || {
            let (lists, incomplete) = lists_of(manager).await;
            // Each manager has an issuer, and one that was signed ahead.
            let lists_it = lists.values().filter(|(_, crl)| crl.entry(&serial).is_some()).count();
            incomplete.is_empty() && lists.len() == 7 && lists_it == 1
        })
        .await;
    }
    let bundle = web.credentials().current().bundle().clone();
    let root = Certificate::from_der(bundle.roots()[0].der()).unwrap();
    let (lists, _) = lists_of(&managers[2]).await;
    let (_, of_root) = &lists[&root.key_hash().as_bytes().to_vec()];
    of_root.check_signed_by(&root).unwrap();
    assert_eq!(of_root.next_update, Some(root.not_after), "no new one is needed while the root is offline");
    for (_, crl) in lists.values() {
        crl.check_current(system_clock()()).unwrap();
    }

    cluster.stop_manager().await;
    takes_access_back();
    eventually("the others notice", async || {
        let request = v1::RevokeRequest { name: "nobody".into(), reason: 0 };
        let _ = managers[1].cluster(async |mut c| c.revoke(request).await).await;
        managers[1].cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await.is_ok()
    })
    .await;
    let reply = revoke(&cluster, "web-2").await;
    assert!(reply.lists_behind.is_empty(), "{reply:?}");
    let serial = serial_of(&other);
    eventually("the new leader signs the list of the first manager's issuer", async || {
        let (lists, incomplete) = lists_of(&managers[2]).await;
        incomplete.is_empty() && lists.values().any(|(_, crl)| crl.entry(&serial).is_some())
    })
    .await;
    let (newest, _) = lists_of(&managers[2]).await;
    assert!(newest.iter().all(|(ca, (number, _))| *number >= lists[ca].0), "numbers only grow");
}

/// The restored manager does not know the numbers of the lists that were signed after the backup (RFC 5280 5.2.3).
#[tokio::test(flavor = "multi_thread")]
async fn i5_numbers_of_lists_grow_after_a_restore() {
    let mut cluster = Cluster::start().await;
    let api = cluster.operator_at(&cluster.address().to_string());
    let file = backed_up(&cluster, "prod.backup").await;
    // The root, the issuer and the next one.
    eventually("all lists are there", async || lists_of(&api).await.0.len() == 3).await;
    let (before, _) = lists_of(&api).await;
    let newest = before.values().map(|(number, _)| *number).max().unwrap();
    eventually("the next second begins", async || system_clock()().secs().unsigned_abs() > newest).await;
    cluster.stop_manager().await;
    let (_, manager) = restored(&cluster, &file, "restored").await;
    eventually("it signs for the same CAs, with higher numbers", async || {
        let (after, _) = lists_of(&api).await;
        before.iter().all(|(ca, (number, _))| after.get(ca).is_some_and(|(later, _)| later > number))
    })
    .await;
    manager.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_signed_again_by_time_though_nothing_was_revoked() {
    let cluster = Cluster::days_ago(2, defaults::LEAF_LIFETIME, defaults::ISSUER_LIFETIME).await;
    let api = cluster.operator().api();
    eventually("all lists are there", async || lists_of(api).await.0.len() == 3).await;
    let (before, _) = lists_of(api).await;
    cluster.today();
    eventually("all are newer", async || {
        let (lists, _) = lists_of(api).await;
        lists.iter().filter(|(ca, (number, _))| *number > before[*ca].0).count() == 3
    })
    .await;
}
