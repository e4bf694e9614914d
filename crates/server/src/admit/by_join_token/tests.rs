//! The record of a pod with a sidecar of an earlier version, from its admission until it is forgotten.

use std::sync::Arc;

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::defaults::{LEAF_LIFETIME, PODS_FORGOTTEN_AFTER};
use certus_pki::jwt::{JwtKey, JwtKeys, thumbprint};
use certus_pki::{KeyType, NodeId, PrivateKey, Signer, UnixTime};
use certus_sources::bearer::service_account_keys::KeySetSource;

use super::*;
use crate::ServiceAccountOptions;
use crate::issuing::init::{InitOptions, init_cluster};
use crate::issuing::overdue::overdue;
use crate::life_cycle::Leader;
use crate::{Manager, ManagerOptions};

/// The token `number` of the pod `web-0` in the namespace `shop`.
fn token(key: &PrivateKey, now: UnixTime, number: u8, audience: &str) -> String {
    let claims = serde_json::json!({
        "aud": [audience], "exp": now.secs() + 3600, "iat": now.secs(), "iss": "k8s", "jti": number.to_string(),
        "kubernetes.io": { "namespace": "shop", "pod": { "name": "web-0" } }, "sub": "system:serviceaccount:shop:web",
    });
    let header = serde_json::json!({ "alg": "EdDSA", "kid": thumbprint(key.public_key()) });
    let encode = |part: &serde_json::Value| Base64UrlUnpadded::encode_string(part.to_string().as_bytes());
    let signed = format!("{}.{}", encode(&header), encode(&claims));
    format!("{signed}.{}", Base64UrlUnpadded::encode_string(&key.sign(signed.as_bytes()).unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_is_forgotten_after_its_expiry_and_its_name_can_join_again() {
    let dir = tempfile::tempdir().unwrap();
    let key = PrivateKey::generate(KeyType::Ed25519).ok().unwrap();
    let keys = dir.path().join("keys.json");
    std::fs::write(&keys, JwtKeys::new(vec![JwtKey::new(key.public_key().clone())]).to_jwks()).unwrap();
    let data_dir = dir.path().join("m1");
    let id = |id: &str| id.parse::<NodeId>().unwrap();
    let listen = test_requirements::free_address();
    let options = InitOptions::new("prod".parse().unwrap(), data_dir.clone(), listen, id("m1"), id("op"));
    init_cluster(&options, certus_runtime::clock::system_clock()).await.ok().unwrap();
    let start = async |later: Lifetime| {
        let mut options = ManagerOptions::new(data_dir.clone());
        let (allowed, keys) = (vec!["shop/web".parse().unwrap()], KeySetSource::File(keys.clone()));
        options.service_accounts =
            Some(ServiceAccountOptions { allowed, keys, domain: "cluster.local".into() });
        options.accept_clock = true;
        options.clock = Arc::new(move || certus_runtime::clock::system_clock()().plus(later));
        Manager::start(options).await.ok().unwrap()
    };
    let join = async |manager: &Manager, number, audience| {
        let context = manager.context();
        let token = token(&key, context.state.now(), number, audience);
        let judgement = context
            .admission
            .judge_for(crate::issuing::admission::Proof::of(&token), &certus_ca::Wish::of(Role::Worker))
            .await
            .unwrap();
        let public_key = PrivateKey::generate(KeyType::P256).ok().unwrap().public_key().clone();
        join_by_token(context, &judgement, &"spiffe://prod/worker/web-0.shop".parse().unwrap(), public_key)
            .await
            .unwrap();
    };
    let pod = "spiffe://prod/worker/web-0.shop".parse::<SpiffeId>().unwrap();
    // As a leader that has led for so long.
    let is_forgotten = async |manager: &Manager, led: Lifetime| {
        let (context, now) = (manager.context(), manager.context().state.now());
        Leader::new(now.minus(led)).pass(context, now).await.unwrap();
        context.state.read(|view| certus_ca::is_forgotten(view, &pod)).unwrap()
    };
    let (minute, hour) = (Lifetime::from_minutes(1), Lifetime::from_hours(1));

    let manager = start(Lifetime::from_secs(0)).await;
    join(&manager, 1, "certus").await;
    manager.shutdown().await.unwrap();

    let expired = Lifetime::from_secs(LEAF_LIFETIME.secs() + minute.secs());
    let manager = start(expired).await;
    let state = &manager.context().state;
    assert!(
        state
            .read(|view| overdue(view, state.now(), 10, |_| false))
            .unwrap()
            .iter()
            .all(|node| node.node != pod)
    );
    assert!(!is_forgotten(&manager, hour).await);
    manager.shutdown().await.unwrap();

    let manager = start(Lifetime::from_secs(expired.secs() + PODS_FORGOTTEN_AFTER.secs())).await;
    assert!(!is_forgotten(&manager, minute).await, "it could not renew while no manager led");
    assert!(is_forgotten(&manager, hour).await);
    join(&manager, 2, "spiffe://prod").await;
    assert!(!is_forgotten(&manager, hour).await);
    manager.shutdown().await.unwrap();
}
