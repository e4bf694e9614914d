//! The messages on the streams of both protocols, from the first certificate to the last status.

use std::fs;

use certus_pki::{KeyType, PrivateKey, Signer};
use certus_wire::rpc::Incoming;
use certus_wire::sds::secret_discovery_service_client::SecretDiscoveryServiceClient;
use certus_wire::sds::{DiscoveryRequest, DiscoveryResponse, ErrorDetail};
use certus_wire::spiffe::spiffe_workload_api_client::SpiffeWorkloadApiClient;
use certus_wire::spiffe::{X509BundlesRequest, X509svidRequest};
use futures_util::stream;
use tokio::sync::mpsc::Sender;
use tonic::Code;

use super::fixture::{Site, certificates, leaf, with_header};
use crate::support::process::number;

#[test]
fn a_stream_follows_the_life_of_a_workload() {
    let site = Site::new();
    let _manager = site.world.manager();
    let _worker = site.worker("db-1", &site.section(&["db"]));
    let refusal = site.svids("db").next().unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);
    assert!(refusal.message().contains("certus workload allow db --on db-1"), "{refusal}");
    site.until("the status names it", || site.run("cluster status").stdout.contains("workload/db"));

    site.run("workload allow db --on db-*").ok();
    let first = site.save("db");
    assert_eq!(first.spiffe_id, "spiffe://prod/workload/db");
    assert_eq!(leaf(&first).uris, [first.spiffe_id.as_str()]);
    assert_eq!(
        leaf(&first).public_key,
        *PrivateKey::from_pkcs8_der(&first.x509_svid_key).unwrap().public_key()
    );
    assert!(leaf(&first).not_after.secs_since(leaf(&first).not_before) < 2 * 3600);
    let mut client = SpiffeWorkloadApiClient::new(site.channel("db"));
    assert_eq!(
        site.wait(client.fetch_x509svid(X509svidRequest {})).unwrap_err().code(),
        Code::InvalidArgument
    );
    let mut bundles =
        site.wait(client.fetch_x509_bundles(with_header(X509BundlesRequest {}))).unwrap().into_inner();
    assert_eq!(site.wait(bundles.message()).unwrap().unwrap().bundles["spiffe://prod"], first.bundle);

    let mut svids = site.svids("db");
    assert_eq!(svids.next().unwrap(), first);
    site.run("cert rotate workload/db").ok();
    let second = svids.next().unwrap();
    assert_ne!(second.x509_svid_key, first.x509_svid_key);
    site.run(&format!("cert revoke {}", leaf(&second).serial)).ok();
    assert_ne!(leaf(&svids.next().unwrap()).serial, leaf(&second).serial);

    site.run("workload forbid db --wait").ok();
    assert_eq!(svids.end(), Code::PermissionDenied);
    assert_eq!(site.wait(bundles.message()).unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(site.svids("db").end(), Code::PermissionDenied);

    site.run("workload allow db --on db-1").ok();
    site.save("db");
    let mut svids = site.svids("db");
    svids.next().unwrap();
    site.run("node remove db-1 --yes").ok();
    assert_eq!(svids.end(), Code::PermissionDenied);
}

#[test]
fn a_stream_follows_a_root_rotation() {
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let _worker = site.worker("db-1", &site.section(&["db"]));
    let first = site.save("db");
    let mut svids = site.svids("db");
    site.run("cluster root rotate").ok();
    while certificates(&svids.next().unwrap().bundle).len() < 2 {}
    site.until("the rotation finishes", || site.run("cluster root rotate --finish").code == 0);
    let mut last = svids.next().unwrap();
    while certificates(&last.bundle).len() > 1 {
        last = svids.next().unwrap();
    }
    assert!(last.bundle != first.bundle && last.x509_svid_key != first.x509_svid_key);
}

#[test]
fn a_suspended_rule_gives_no_certificate_until_it_is_confirmed() {
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("cluster operators create --data-dir m1 --id bob --home bob").ok();
    site.run("workload allow db --on db-1 --home bob").ok();
    site.run("workload allow web --on db-1 --home bob").ok();
    let since = crate::support::harness::next_second();
    assert!(
        site.run("cluster operators remove bob --compromised")
            .ok()
            .stdout
            .contains("certus workload confirm")
    );
    assert!(site.run("workload list").ok().stdout.contains("suspended"));
    let _worker =
        site.worker("db-1", &site.section(&["db", "web"]).replace("lifetime: 1h", "key_type: p384"));
    assert_eq!(site.svids("db").end(), Code::PermissionDenied);
    site.run("cluster operators create --data-dir m1 --id eve --home eve").ok();
    site.run("cluster operators grant eve operate").ok();
    site.run("workload allow web --on db-1 --home eve").failed(1, "CT-2201");
    site.run("workload allow web --on db-1").ok();
    site.save("web");
    let confirmed = site.run(&format!("workload confirm --unchanged-since {since}")).ok().stdout;
    assert!(confirmed.contains("confirmed 1 workload rule"), "{confirmed}");
    assert_eq!(leaf(&site.save("db")).public_key.key_type(), KeyType::P384);
}

#[test]
fn i9_without_managers_a_workload_gets_its_certificate_until_it_expires() {
    let mut site = Site::new();
    if !site.world.shift_clock(0) {
        return;
    }
    let manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let _worker = site.worker("db-1", &site.section(&["db"]));
    let svid = site.save("db");
    assert_eq!(manager.end(), 0);
    site.world.advance_clock("50m");
    assert_eq!(site.svids("db").next().unwrap(), svid);
    site.world.advance_clock("11m");
    assert_eq!(site.svids("db").end(), Code::Unavailable);
}

#[test]
fn i12_the_key_of_a_workload_is_in_no_file_and_no_log() {
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let worker = site.worker("db-1", &site.section(&["db"]));
    let der = site.save("db").x509_svid_key;
    assert_eq!(worker.end(), 0);
    let pem = PrivateKey::from_pkcs8_der(&der).unwrap().to_pem().unwrap();
    let line = pem.lines().nth(2).unwrap();
    assert!(!site.world.everything_said().contains(line));
    let mut paths = ["db", "db-1", "m1"].map(|dir| site.world.path(dir)).to_vec();
    while let Some(path) = paths.pop() {
        paths.extend(fs::read_dir(&path).into_iter().flatten().map(|entry| entry.unwrap().path()));
        let bytes = fs::read(&path).unwrap_or_default();
        let has = |part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        assert!(!has(&der) && !has(line.as_bytes()), "{}", path.display());
    }
}

fn request(name: &str) -> DiscoveryRequest {
    DiscoveryRequest { resource_names: vec![name.to_owned()], ..Default::default() }
}

/// Opens an SDS stream for one secret of the workload `db`.
fn subscribe(site: &Site, name: &str) -> (Sender<DiscoveryRequest>, Incoming<DiscoveryResponse>) {
    let (requests, mut queue) = tokio::sync::mpsc::channel(2);
    requests.try_send(request(name)).unwrap();
    let mut client = SecretDiscoveryServiceClient::new(site.channel("db"));
    let call = client.stream_secrets(stream::poll_fn(move |cx| queue.poll_recv(cx)));
    (requests, site.wait(call).unwrap().into_inner())
}

#[test]
fn a_rotation_waits_for_an_envoy_that_has_not_reconnected_since_its_worker_restarted() {
    let site = Site::new();
    let _manager = site.world.manager();
    site.run("workload allow db --on db-1").ok();
    let start = site.configure("db-1", &site.section(&["db"]));
    let accept = |name: &str| {
        let (requests, mut responses) = subscribe(&site, name);
        let response_nonce = site.wait(responses.message()).unwrap().unwrap().nonce;
        requests.try_send(DiscoveryRequest { response_nonce, ..request(name) }).unwrap();
        (requests, responses)
    };
    let status = || site.run("cluster status --json").json();
    let worker = site.daemon(&start);
    let serial = leaf(&site.save("db")).serial.to_string();
    let streams = ["ROOTCA", "default"].map(accept);
    site.until("the worker remembers both secrets", || {
        let saved = fs::read_to_string(site.world.path("db-1/workloads/db.json")).unwrap_or_default();
        saved.contains(&serial) && !saved.contains("null")
    });
    assert_eq!(worker.end(), 0);
    drop(streams);

    let _worker = site.daemon(&start);
    site.save("db");
    assert_eq!(site.run("cluster root rotate --timeout 1s --json").json()["held"], true);
    site.until("it waits for the lists", || status()["outstanding"]["lists_awaited"]["count"] == 1);
    let first = site.save("db").x509_svid;
    site.until("the new root signs", || {
        let _stream = accept("ROOTCA");
        status()["root_rotation"]["held"] == false
    });
    site.until("the workload renews", || site.save("db").x509_svid != first);
    let finish = site.run("cluster root rotate --finish --json").ok().json();
    assert_eq!(finish["step"], "waiting", "Envoy still has its former certificate");
    let _streams = ["ROOTCA", "default"].map(accept);
    site.until("the rotation finishes", || status()["root_rotation"]["former_key_hash"].is_null());
}

#[test]
fn sds_waits_for_a_secret_and_does_not_repeat_a_rejected_one() {
    let site = Site::new();
    let _manager = site.world.manager();
    let worker = site.worker("db-1", &site.section(&["db"]));
    let subscribe = |name| subscribe(&site, name);
    let (_requests, mut unknown) = subscribe("spiffe://prod/workload/other");
    assert_eq!(site.wait(unknown.message()).unwrap_err().code(), Code::NotFound);

    let (requests, mut responses) = subscribe("default");
    worker.wait_for_log("is not allowed on db-1");
    site.run("workload allow db --on db-1").ok();
    let first = site.wait(responses.message()).unwrap().unwrap();
    let error_detail = Some(ErrorDetail { message: "a key of the wrong type".to_owned() });
    requests
        .try_send(DiscoveryRequest { response_nonce: first.nonce, error_detail, ..request("default") })
        .unwrap();
    worker.wait_for_log("a key of the wrong type");
    site.until("the status names it", || {
        site.run("cluster status").stdout.contains("workload/db at db-1: Envoy has rejected")
    });
    assert_eq!(number(&site.world.path("db-1"), "certus_sds_rejected_total"), Some(1.0));
    site.run("cert rotate workload/db").ok();
    assert_ne!(site.wait(responses.message()).unwrap().unwrap().resources, first.resources);
    site.run("workload forbid db").ok();
    assert_eq!(site.wait(responses.message()).unwrap_err().code(), Code::PermissionDenied);
}
