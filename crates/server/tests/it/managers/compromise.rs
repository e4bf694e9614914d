//! An attacker who controlled a manager cannot return with credentials that it issued itself, and cannot turn
//! managers against each other.

use certus_ca::{Command, CreateToken};
use certus_node::api::{ExpectedManager, manager_channel};
use certus_node::files::IdentityDir;
use certus_node::{ApiError, join, system_clock};
use certus_pki::{Explain, Grant, JoinToken, KeyType, Lifetime, PrivateKey, Role, SpiffeId, error_code};
use certus_server::{JoinOptions, Manager};
use certus_testkit::cluster::{Cluster, Operator, eventually, leaf_of};
use certus_wire::status::from_status;
use certus_wire::v1;
use certus_wire::v1::proposed::Kind;
use certus_wire::v1::quorum_client::QuorumClient;
use test_requirements::takes_access_back;
use tonic::transport::Channel;

/// Returns a client for the managers' internal calls at `address`, as `manager`.
fn quorum(manager: &Manager, address: &str) -> QuorumClient<Channel> {
    let (who, metrics) = (ExpectedManager::default(), certus_node::metrics::Metrics::new());
    QuorumClient::new(manager_channel(address.to_owned(), who, manager.credentials(), metrics))
}

/// Creates a token that `manager` writes into the log by itself, in the name of `by`.
async fn forge_token(cluster: &Cluster, manager: &Manager, role: Role, id: &str, by: &SpiffeId) -> JoinToken {
    let root = manager.pin();
    let token = JoinToken::new([id.len() as u8; JoinToken::HALF], &root);
    let create = CreateToken {
        secret_hash: token.secret_hash(),
        root,
        role,
        id: Some(id.parse().unwrap()),
        sans: Vec::new(),
        ttl: Lifetime::from_days(30),
        uses: 1,
        replace: false,
        grant: if role == Role::Client { Grant::Admin } else { Grant::None },
        by: by.clone(),
    };
    let commands = vec![certus_ca::format::encode_command(&Command::CreateToken(create))];
    for address in cluster.addresses() {
        let request = v1::ProposeRequest { commands: commands.clone() };
        let reply = quorum(manager, &address).propose(request).await.unwrap().into_inner();
        if let Some(Kind::Committed(_)) = reply.proposed[0].kind {
            return token;
        }
    }
    panic!("there is no leader");
}

/// Reports the manager `name` as compromised to the one at `address`.
async fn remove_at(cluster: &Cluster, address: &str, name: &str) -> Result<v1::RemoveManagerReply, ApiError> {
    let request = v1::RemoveManagerRequest { name: name.to_owned(), compromised: true, unrecorded: false };
    takes_access_back();
    cluster.operator_at(address).cluster(async |mut c| c.remove_manager(request).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn i10_credentials_issued_by_a_compromised_manager_are_revoked() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.voters(2).await;
    // The second manager's issuer signs the first certificate of the third: it could put such a one on record
    // for any manager.
    let edit = |request: &mut v1::CreateTokenRequest| {
        (request.role, request.id) = ("manager".to_owned(), Some("m3".to_owned()));
    };
    let free = test_requirements::free_address();
    let (second, id) = (cluster.other("m2").address().to_string(), "m3".parse().unwrap());
    let mut options = JoinOptions::new(cluster.data_dir("m3"), vec![second], id, free);
    options.token = Some(cluster.token(edit).await);
    certus_server::join(&options).await.unwrap();
    let first = IdentityDir::at(cluster.data_dir("m3").join("certs/manager-m3")).load().unwrap().unwrap();
    cluster.start_other("m3").await;
    cluster.voters(3).await;
    eventually("its own issuer signed its certificate", async || {
        leaf_of(&cluster.other("m3").credentials()).authority_key_id != first.leaf.authority_key_id
    })
    .await;

    let (address, now) = (cluster.address(), system_clock());
    let key = || PrivateKey::generate(KeyType::P256).ok().unwrap();
    let operator = cluster.operator().credentials().current().identity().unwrap().leaf().clone();
    let operator: SpiffeId = operator.identity().unwrap();
    let (bad, client) = (cluster.other("m2"), "x".parse().unwrap());
    let token = forge_token(&cluster, bad, Role::Client, "x", &operator).await;
    let own = key();
    let joined = join(&address.to_string(), &token, Role::Client, &client, &own, &now).await.unwrap();
    let spy = Operator::new(&own, joined.chain, joined.bundle, address);
    let status = async || spy.api().cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await;
    assert!(status().await.is_ok());
    let token = forge_token(&cluster, bad, Role::Manager, "m9", bad.identity()).await;

    let reply = remove_at(&cluster, &address.to_string(), "m2").await.unwrap();
    assert_eq!((reply.tokens, &reply.clients[..]), (1, &["spiffe://prod/client/x".to_owned()][..]));
    assert_eq!(reply.managers, ["spiffe://prod/manager/m1", "spiffe://prod/manager/m3"]);
    let refused =
        join(&address.to_string(), &token, Role::Manager, &"m9".parse().unwrap(), &key(), &now).await;
    assert_eq!(refused.err().unwrap().explain().code, error_code::TOKEN_REVOKED);
    assert!(status().await.is_err());
    let first = Operator::new(&first.key, first.chain, first.bundle, address);
    let refused =
        first.api().cluster(async |mut c| c.list_managers(v1::ListManagersRequest::default()).await).await;
    assert_eq!(refused.unwrap_err().explain().code, error_code::ISSUER_NOT_ACTIVE);
    // Tokens created since then, from the next second on, are the operator's.
    let then = now();
    eventually("a second later", async || now() > then).await;
    let token = cluster.token(|_| ()).await;
    // If the answer was lost, the same call returns it again, at any manager.
    for address in [address.to_string(), cluster.other("m3").address().to_string()] {
        let again = remove_at(&cluster, &address, "m2").await.unwrap();
        let expected = (reply.tokens, &reply.clients, &reply.managers, reply.could_open_root);
        assert_eq!((again.tokens, &again.clients, &again.managers, again.could_open_root), expected);
        assert!(again.removed_at.is_some() && reply.removed_at.is_none(), "{again:?}");
    }
    let joined = cluster.try_worker("web-1", Some(token)).await;
    joined.unwrap_or_else(|error| panic!("{}", error.explain())).shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_reported_as_compromised_is_ignored_by_the_others() {
    let mut cluster = Cluster::start().await;
    cluster.join_manager("m2").await;
    cluster.join_manager("m3").await;
    cluster.voters(3).await;
    let leads = cluster.managers().await.into_iter().find(|manager| manager.leader).unwrap().node;
    let all = [cluster.manager(), cluster.other("m2"), cluster.other("m3")];
    let (leader, others): (Vec<&Manager>, Vec<&Manager>) =
        all.into_iter().partition(|manager| manager.identity().to_string() == leads);
    let [member, compromised] = others[..] else { panic!("{leads} leads") };

    let address = member.address().to_string();
    let accuse = |node: &Manager| v1::RetireRequest {
        node: node.identity().to_string(),
        compromised: true,
        by: "spiffe://prod/client/operator".to_owned(),
        from: String::new(),
    };
    let nothing = || v1::ProposeRequest { commands: Vec::new() };
    assert!(quorum(compromised, &address).propose(nothing()).await.is_ok());
    let error = quorum(leader[0], &address).retire(accuse(compromised)).await.unwrap_err();
    assert!(error.message().contains("does not lead"), "{error}");
    let refused = quorum(compromised, &address).propose(nothing()).await.unwrap_err();
    assert_eq!(from_status(&refused).code, error_code::PERMISSION_DENIED, "{refused}");
    let refused = quorum(compromised, &address).retire(accuse(leader[0])).await.unwrap_err();
    assert_eq!(from_status(&refused).code, error_code::PERMISSION_DENIED, "{refused}");
    assert!(quorum(leader[0], &address).propose(nothing()).await.is_ok());
}
