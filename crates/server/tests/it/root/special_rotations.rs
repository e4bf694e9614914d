//! Steps of a root's replacement that are rarely needed: from an offline root, by two operators at once, and beside
//! nodes of an older version.

use certus_node::{ApiError, Node, admin};
use certus_pki::key::Passphrase;
use certus_pki::{
    CaPlan, Certificate, Explain, Issuer, PrivateKey, Root, Serial, Sha256, defaults, error_code,
};
use certus_testkit::cluster::{Cluster, eventually};
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;

fn request(step: Step) -> v1::RotateRootRequest {
    let overlap_secs = defaults::ROOT_OVERLAP.secs();
    v1::RotateRootRequest { step: step.into(), overlap_secs, ..Default::default() }
}

async fn ask(cluster: &Cluster, request: v1::RotateRootRequest) -> Result<v1::RotateRootReply, ApiError> {
    cluster.operator().api().cluster(async |mut c| c.rotate_root(request).await).await
}

/// Carries out a step, and waits until `node` trusts the root that signs then.
pub(crate) async fn rotate(cluster: &Cluster, step: Step, node: &Node) -> v1::RotateRootReply {
    let reply = ask(cluster, request(step)).await.unwrap_or_else(|error| panic!("{}", error.explain()));
    let root = key_of(&reply.root);
    let trusted = if step == Step::Begin { 2 } else { 1 };
    eventually("the node follows", async || {
        let roots = roots_of(node);
        roots.len() == trusted
            && roots[0] == root
            && node.credentials().current().check(cluster.now()).is_ok()
    })
    .await;
    reply
}

pub(crate) fn key_of(der: &[u8]) -> Sha256 {
    Certificate::from_der(der).unwrap().key_hash()
}

pub(crate) fn roots_of(node: &Node) -> Vec<Sha256> {
    node.credentials().current().bundle().roots().iter().map(Root::key_hash).collect()
}

async fn status(cluster: &Cluster) -> v1::ClusterStatus {
    let api = cluster.operator().api();
    api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await.unwrap()
}

/// Takes the root's key offline, and returns it.
async fn take_offline(cluster: &Cluster) -> PrivateKey {
    let socket = certus_node::files::admin_socket(&cluster.data_dir("m1"));
    let post = async |route: &str, body: &str| {
        let (status, answer) = admin::post(&socket, route, body.to_owned()).await.unwrap();
        assert!(status.is_success(), "{answer}");
        serde_json::from_str::<serde_json::Value>(&answer).unwrap()
    };
    let exported = post("/root/export", "pass").await;
    eventually("an issuer is signed ahead", async || {
        cluster.data_dir("m1").join("manager/issuer-next.crt").exists()
    })
    .await;
    post("/root/take-offline", exported["root"].as_str().unwrap()).await;
    let passphrase = Passphrase::new("pass".to_owned());
    PrivateKey::from_pem_with(exported["key"].as_str().unwrap(), Some(&passphrase)).ok().unwrap()
}

/// Begins a rotation with the offline key of the current root.
async fn begin_with(cluster: &Cluster, key: &PrivateKey, serial: u8) -> v1::RotateRootReply {
    let prepared = ask(cluster, request(Step::Prepare)).await.unwrap();
    let next = Certificate::from_der(&prepared.root).unwrap();
    let former = Issuer::from_der(&prepared.former).unwrap();
    let plan = CaPlan::same_as(&next, &"prod".parse().unwrap(), former.certificate().not_after);
    let cross = former.cross_sign(&next, plan.validity, Serial::from_random([serial; 16]), key).unwrap();
    let cross = cross.certificate().der.clone();
    let begun = ask(cluster, v1::RotateRootRequest { cross, ..request(Step::Begin) }).await;
    begun.unwrap_or_else(|error| panic!("{}", error.explain()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_from_an_offline_root_is_undone_and_repeated() {
    let cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let first = roots_of(&node);
    let key = take_offline(&cluster).await;
    let begun = begin_with(&cluster, &key, 7).await;
    assert!(begun.was_offline, "the new root's key has to be taken offline too");
    eventually("the node follows", async || roots_of(&node)[0] == key_of(&begun.root)).await;
    assert!(!status(&cluster).await.root_state.unwrap().offline);

    rotate(&cluster, Step::Undo, &node).await;
    assert_eq!(roots_of(&node), first);
    assert!(status(&cluster).await.root_state.unwrap().offline, "its key is still in the file only");
    node.renew_now().await.unwrap();
    let refused = ask(&cluster, request(Step::Begin)).await.unwrap_err().explain();
    assert_eq!(refused.code, error_code::ROOT_OFFLINE, "{refused}");

    let again = begin_with(&cluster, &key, 8).await;
    let finished = rotate(&cluster, Step::Finish, &node).await;
    assert_eq!((roots_of(&node), finished.was_offline), (vec![key_of(&again.root)], true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compromised_root_is_replaced_while_its_key_is_offline() {
    let cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    take_offline(&cluster).await;
    let replaced = rotate(&cluster, Step::Compromised, &node).await;
    assert!(replaced.was_offline);
    // The new root's key is in the cluster, and signs the next one.
    let next = rotate(&cluster, Step::Begin, &node).await;
    assert!(!next.was_offline);
    node.renew_now().await.unwrap();
}

/// Both learn of the theft, and name the root that they know.
#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_operators_replaces_a_stolen_root() {
    let cluster = Cluster::start().await;
    let node = cluster.worker("web-1").await;
    let replaces = roots_of(&node)[0].as_bytes().to_vec();
    let request = || v1::RotateRootRequest { replaces: replaces.clone(), ..request(Step::Compromised) };
    let (one, other) = tokio::join!(ask(&cluster, request()), ask(&cluster, request()));
    let (done, refused) = match (one, other) {
        (Ok(done), Err(refused)) | (Err(refused), Ok(done)) => (done, refused.explain()),
        both => panic!("{both:?}"),
    };
    assert_eq!(refused.code, error_code::ROOT_ROTATION, "{refused}");
    eventually("the node follows", async || roots_of(&node) == [key_of(&done.root)]).await;
    let late = ask(&cluster, request()).await.unwrap_err().explain();
    assert_eq!(late.code, error_code::ROOT_ROTATION, "{late}");
    assert_eq!(roots_of(&node), [key_of(&done.root)]);
}
