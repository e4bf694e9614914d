//! Replies that are lost in transit: a retry at another address does not repeat the change.

use certus_node::api::join_any;
use certus_node::{Api, ApiError, join, system_clock};
use certus_pki::{Csr, Explain, KeyType, PrivateKey, Role, error_code};
use certus_testkit::cluster::{Cluster, eventually};
use certus_testkit::proxy::{Proxy, ProxyMode};
use certus_wire::v1;
use test_requirements::takes_access_back;

/// A real manager, reachable directly and through a proxy that drops replies.
struct World {
    cluster: Cluster,
    proxy: Proxy,
}

impl World {
    async fn new() -> World {
        let cluster = Cluster::start().await;
        let proxy = Proxy::to(cluster.address()).await;
        World { cluster, proxy }
    }

    fn both(&self) -> Vec<String> {
        vec![self.proxy.address(), self.cluster.address().to_string()]
    }

    /// Returns a client of the operator that is connected through the proxy, which drops all replies from now
    /// on.
    async fn client_without_replies(&self) -> Api {
        self.proxy.set(ProxyMode::Forward);
        let api = Api::new(self.both(), self.cluster.operator().credentials());
        api.cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await.unwrap();
        assert_eq!(api.working(), Some(self.proxy.address()));
        self.proxy.set(ProxyMode::HoldReplies);
        api
    }

    /// Returns the result of `call` if its first reply is lost after it took effect.
    async fn call_with_lost_reply<T: Send + 'static>(
        &self,
        call: impl Future<Output = T> + Send + 'static,
        took_effect: impl AsyncFnMut() -> bool,
    ) -> T {
        let calling = tokio::spawn(call);
        eventually("the call took effect", took_effect).await;
        self.proxy.set(ProxyMode::Disconnect);
        calling.await.unwrap()
    }

    async fn tokens(&self) -> Vec<v1::Token> {
        let request = v1::ListRequest { after: Vec::new(), limit: 0 };
        let api = self.cluster.operator().api();
        api.cluster(async |mut c| c.list_tokens(request).await).await.unwrap().tokens
    }

    async fn certs_of(&self, node: &str) -> Vec<v1::Cert> {
        let certs = self.cluster.certs().await;
        certs.into_iter().filter(|cert| cert.node.ends_with(node)).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_and_a_renewal_with_lost_replies_issue_one_certificate_each() {
    let world = World::new().await;
    let token = world.cluster.token(|_| ()).await;
    let key = PrivateKey::generate(KeyType::P256).unwrap();
    let (id, clock) = ("web-1".parse().unwrap(), system_clock());
    // It took effect, but this reply is lost.
    join(&world.proxy.address(), &token, Role::Worker, &id, &key, &clock).await.unwrap();
    world.proxy.set(ProxyMode::Disconnect);
    let joined = join_any(&world.both(), &token, Role::Worker, &id, &key, &clock).await;
    let (_, joined) = joined.map_err(|error| error.explain()).unwrap();
    assert_eq!(world.certs_of("worker/web-1").await.len(), 1);
    assert_eq!(joined.managers, [world.cluster.address().to_string()]);

    // The same for its renewal.
    world.proxy.set(ProxyMode::Forward);
    let own = certus_tls::Identity::new(&key, joined.chain).unwrap();
    let snapshot = certus_tls::Snapshot::new(Some(own.into()), joined.bundle.into());
    let publisher = certus_tls::Publisher::new(snapshot, system_clock());
    let api = Api::new(world.both(), publisher.credentials());
    let managers = api.cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
    assert_eq!(managers.unwrap().managers[0].address, world.cluster.address().to_string());
    world.proxy.set(ProxyMode::HoldReplies);
    let fresh = PrivateKey::generate(KeyType::P256).unwrap();
    let csr = Csr::make(&fresh, "web-1").unwrap();
    let renewing = async move {
        api.node(async |mut c| c.renew(v1::RenewRequest { csr, ..Default::default() }).await).await
    };
    let renewed = async || world.certs_of("worker/web-1").await.len() == 2;
    let credentials = world.call_with_lost_reply(renewing, renewed).await.unwrap();
    let certs = world.certs_of("worker/web-1").await;
    assert_eq!(certs.len(), 2);
    assert!(certs.iter().any(|cert| cert.newest && cert.der == credentials.chain[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_with_a_lost_reply_is_carried_out_once_and_reported_as_done() {
    let world = World::new().await;
    let node = world.cluster.worker("web-1").await;
    // A renewal directive is the exception: a retry creates a second one, which does no harm.
    let api = world.client_without_replies().await;
    let request = v1::RotateRequest { name: "web-1".into() };
    let rotating = async move { api.cluster(async |mut c| c.rotate(request).await).await };
    let rotated = async || world.certs_of("worker/web-1").await.len() > 1;
    world.call_with_lost_reply(rotating, rotated).await.unwrap();

    let api = world.client_without_replies().await;
    let request = v1::RevokeRequest { name: "web-1".into(), reason: 0 };
    takes_access_back();
    let revoking = async move { api.cluster(async |mut c| c.revoke(request).await).await };
    let revoked = async || world.certs_of("worker/web-1").await.iter().all(|cert| cert.revoked_at.is_some());
    let error = world.call_with_lost_reply(revoking, revoked).await.unwrap_err();
    assert!(error.may_be_done(), "{}", error.explain());
    node.shutdown().await;

    world.cluster.token(|_| ()).await;
    let token = world.tokens().await.iter().find(|token| token.used == 0).unwrap().id.clone();
    let api = world.client_without_replies().await;
    let request = v1::RevokeTokenRequest { id: token.clone() };
    let revoking = async move { api.cluster(async |mut c| c.revoke_token(request).await).await };
    let revoked =
        async || world.tokens().await.iter().any(|known| known.id == token && known.revoked_at.is_some());
    let outcome: Result<v1::RevokeTokenReply, ApiError> = world.call_with_lost_reply(revoking, revoked).await;
    let error = outcome.unwrap_err();
    assert!(error.may_be_done(), "{}", error.explain());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_reply_to_token_create_leaves_one_unused_token() {
    let world = World::new().await;
    let api = world.client_without_replies().await;
    let request =
        v1::CreateTokenRequest { role: "worker".into(), ttl_secs: 60, uses: 1, ..Default::default() };
    let creating = async move { api.cluster(async |mut c| c.create_token(request).await).await };
    world.call_with_lost_reply(creating, async || world.tokens().await.len() == 1).await.unwrap();
    assert_eq!(world.tokens().await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_manager_is_never_retried() {
    let world = World::new().await;
    // Without a connection the request is not sent; with a lost reply it is sent once.
    let api = world.client_without_replies().await;
    let request = v1::RemoveManagerRequest { name: "m9".into(), compromised: false, unrecorded: false };
    takes_access_back();
    let removing = async move { api.cluster(async |mut c| c.remove_manager(request).await).await };
    let error = world.call_with_lost_reply(removing, async || true).await.unwrap_err();
    // If the connection breaks before the request is sent, it may be sent to the other manager, which has no
    // m9.
    let unsent = matches!(&error, ApiError::Refused(why) if why.code == error_code::UNKNOWN_NODE);
    let lost = matches!(error, ApiError::Unreachable { .. } | ApiError::Deadline { .. });
    assert!(lost || unsent, "{error:?}");
    let api = Api::new(world.both(), world.cluster.operator().credentials());
    let request = v1::RemoveManagerRequest { name: "m9".into(), compromised: false, unrecorded: false };
    let error = api.cluster(async |mut c| c.remove_manager(request).await).await.unwrap_err();
    assert_eq!(error.explain().code, error_code::UNKNOWN_NODE, "{}", error.explain());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_receives_the_addresses_of_the_managers() {
    let world = World::new().await;
    let node = world.cluster.worker("web-1").await;
    let kept = world.cluster.data_dir("web-1").join("certs/worker-web-1/managers");
    assert_eq!(std::fs::read_to_string(&kept).unwrap(), format!("{}\n", world.cluster.address()));
    // The watch stream sends them too, for a node that has lost its list.
    node.shutdown().await;
    std::fs::remove_file(&kept).unwrap();
    let _node = world.cluster.try_worker("web-1", None).await.unwrap();
    eventually("the list is stored again", async || kept.exists()).await;
}
