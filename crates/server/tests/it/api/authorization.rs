//! Every API call with every kind of caller: which ones are permitted.

use std::net::SocketAddr;
use std::sync::Arc;

use certus_forge::{Ca, CaSpec, Eku, LeafSpec};
use certus_node::{ApiError, system_clock};
use certus_pki::token::Pin;
use certus_pki::{Bundle, ErrorCode, Explain, Grant, JoinToken, KeyType, PrivateKey, Role, error_code};
use certus_server::api::authorise::{Requirement, TABLE};
use certus_testkit::cluster::{Cluster, Operator};
use certus_tls::connect_pinned;
use certus_wire::status::from_status;
use certus_wire::v1;
use certus_wire::v1::bootstrap_client::BootstrapClient;
use hyper_util::rt::TokioIo;
use test_requirements::takes_access_back;
use tokio::net::{TcpSocket, TcpStream};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::nodes::approvals::{new_key, request};

/// Makes `call` with an empty request on a channel, and returns the error code if it is refused.
async fn make(channel: Channel, call: &str) -> Option<ErrorCode> {
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let path = call.parse().unwrap();
    let codec: tonic_prost::ProstCodec<v1::InfoRequest, v1::InfoReply> = tonic_prost::ProstCodec::default();
    // Every request type decodes from empty bytes; the result of the call does not matter here.
    let answer = grpc.unary(tonic::Request::new(v1::InfoRequest {}), path, codec).await;
    answer.err().map(|status| from_status(&status).code)
}

/// Returns a channel without a client certificate.
async fn anonymous(cluster: &Cluster) -> Channel {
    anonymous_from(cluster, cluster.address(), [127, 0, 0, 1]).await
}

/// The same to the manager at `address`, from this address of the machine.
pub(crate) async fn anonymous_from(cluster: &Cluster, address: SocketAddr, from: [u8; 4]) -> Channel {
    let pin = pin(cluster);
    let connect = service_fn(move |_| async move {
        let socket = TcpSocket::new_v4()?;
        socket.bind((from, 0).into())?;
        let tcp = socket.connect(address).await?;
        let now = system_clock()();
        let dialled = connect_pinned(tcp, pin, vec![b"h2".to_vec()], now).await;
        dialled.map(|(tls, _)| TokioIo::new(tls)).map_err(|error| std::io::Error::other(error.explain()))
    });
    Endpoint::from_static("http://certus").connect_with_connector(connect).await.unwrap()
}

fn pin(cluster: &Cluster) -> Pin {
    let root = cluster.operator().credentials().current().bundle().roots()[0].key_hash();
    JoinToken::new([0; 16], &root).pin()
}

#[tokio::test(flavor = "multi_thread")]
async fn i13_without_a_certificate_only_bootstrap_calls_are_permitted() {
    let cluster = Cluster::start().await;
    let channel = anonymous(&cluster).await;
    for (call, requirement) in TABLE {
        let refused = make(channel.clone(), call).await;
        let shut_out = refused == Some(error_code::NO_CERTIFICATE);
        assert_eq!(shut_out, *requirement != Requirement::Nothing, "{call}: {refused:?}");
    }
    assert_eq!(make(channel, "/certus.v1.Cluster/Nonsense").await, Some(error_code::BAD_MESSAGE));
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_and_clients_may_call_what_the_table_permits() {
    let cluster = Cluster::start().await;
    let worker = cluster.worker("web-1").await;
    let certs = cluster.data_dir("web-1").join("certs/worker-web-1");
    let key = PrivateKey::from_pem(&std::fs::read_to_string(certs.join("node.key")).unwrap()).ok().unwrap();
    let chain =
        certus_pki::Certificate::many_from_pem(&std::fs::read_to_string(certs.join("node.crt")).unwrap());
    let chain = chain.unwrap().into_iter().map(|certificate| certificate.der).collect();
    let bundle = Bundle::clone(worker.credentials().current().bundle());
    let worker = Operator::new(&key, chain, bundle, cluster.address());

    let (read, operate) = (client(&cluster, Grant::Read).await, client(&cluster, Grant::Operate).await);
    for (who, grant) in [
        (&worker, Grant::None),
        (&read, Grant::Read),
        (&operate, Grant::Operate),
        (cluster.operator(), Grant::Admin),
    ] {
        let channel = tonic_channel(&cluster, who).await;
        for (call, requirement) in TABLE {
            let refused = make(channel.clone(), call).await;
            let denied = refused == Some(error_code::PERMISSION_DENIED);
            let expected = match requirement {
                Requirement::Grant(needed) => grant < *needed,
                Requirement::Manager | Requirement::ManagerRole => true,
                Requirement::Nothing | Requirement::Certificate | Requirement::Member => false,
            };
            assert_eq!(denied, expected, "{call} by {grant}: {refused:?}");
        }
    }
}

/// What a call does. Written without a look at the table that authorises, so that a wrong row there is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// Nothing changes.
    Reads,
    /// Something changes, but no operator may do more or less afterwards, whatever the request says.
    Operates,
    /// It can make an operator or put one out, if the request says so.
    Admits,
    /// It decides who may do what, or concerns the managers or the root.
    Rules,
    /// It is not for operators: it needs no certificate, concerns only the caller's own, or is for managers.
    Other,
}

fn effect(call: &str) -> Effect {
    match call.strip_prefix("/certus.v1.").unwrap() {
        "Cluster/Status"
        | "Cluster/Bundle"
        | "Cluster/ListTokens"
        | "Cluster/ListNodes"
        | "Cluster/GetNode"
        | "Cluster/ListCerts"
        | "Cluster/GetCert"
        | "Cluster/Enforcement"
        | "Cluster/ListManagers"
        | "Cluster/ListAudit"
        | "Cluster/SearchArchive"
        | "Cluster/ListAccess"
        | "Cluster/Plan"
        | "Cluster/ListCalls"
        | "Cluster/ListTargets"
        | "Cluster/ListWaiting"
        | "Cluster/ListAccounts"
        | "Cluster/ListRestored"
        | "Cluster/ListWorkloads"
        | "Cluster/ListRules"
        | "Cluster/TestRules"
        | "Cluster/ListBlocks"
        | "Cluster/ListServices"
        | "Cluster/ListFlows"
        | "Cluster/GetReport"
        | "Cluster/Outlook"
        | "Cluster/RevocationLists" => Effect::Reads,
        "Cluster/RevokeToken"
        | "Cluster/Rotate"
        | "Cluster/CreateServiceToken"
        | "Cluster/Sign"
        | "Cluster/AddRevocationLists"
        | "Cluster/AllowWorkload"
        | "Cluster/Drain"
        | "Cluster/ForbidWorkload"
        | "Cluster/DeactivateAccount" => Effect::Operates,
        // A preview is for those who may carry the event out.
        "Cluster/CreateToken"
        | "Cluster/SetTerms"
        | "Cluster/Approve"
        | "Cluster/Revoke"
        | "Cluster/Preview"
        | "Cluster/CarryOut" => Effect::Admits,
        "Cluster/RotateRoot"
        | "Cluster/PromoteManager"
        | "Cluster/RemoveManager"
        | "Cluster/SetPolicy"
        | "Cluster/SetSettings"
        | "Cluster/SetWebhook"
        | "Cluster/Apply"
        | "Cluster/GrantAccess"
        | "Cluster/AcceptClocks"
        | "Cluster/EndStep"
        | "Cluster/CompanyRoot"
        | "Cluster/SetRule"
        | "Cluster/SetGrant" => Effect::Rules,
        "Bootstrap/Info"
        | "Bootstrap/Join"
        | "Bootstrap/Login"
        | "Bootstrap/Admit"
        | "Bootstrap/ListProviders"
        | "Node/MetricsTargets"
        | "Bootstrap/RedeemCode"
        | "Bootstrap/GiveWay"
        | "Bootstrap/ReturnJournal"
        | "Node/ReturnJournal"
        | "Cluster/ReturnRevocationLists"
        | "Cluster/RevokeFormer"
        | "Node/Renew"
        | "Node/Certify"
        | "Node/Watch" => Effect::Other,
        "Quorum/Replicate"
        | "Quorum/Snapshot"
        | "Quorum/Propose"
        | "Quorum/ReadIndex"
        | "Quorum/Enlist"
        | "Quorum/Keys"
        | "Quorum/UseRootKey"
        | "Quorum/Retire"
        | "Quorum/Connected"
        | "Quorum/EnforcementHere"
        | "Quorum/Stopping"
        | "Quorum/RollCall"
        | "Quorum/Waiting"
        | "Quorum/RestoredHere"
        | "Quorum/FlowsHere"
        | "Quorum/ReportHere"
        | "Quorum/Outbox"
        | "Quorum/ReadSegment"
        | "Quorum/ListenersHere"
        | "Quorum/CallHours"
        | "Quorum/FollowDirectory"
        | "Quorum/DrainHere"
        | "Quorum/Redeem" => Effect::Other,
        _ => panic!("{call}: say here what it does"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_changes_nothing() {
    let cluster = Cluster::start().await;
    for grant in [Grant::Read, Grant::Operate] {
        let channel = tonic_channel(&cluster, &client(&cluster, grant).await).await;
        for call in certus_wire::CALLS {
            let permitted = match effect(call) {
                Effect::Other => continue,
                Effect::Reads => true,
                Effect::Operates | Effect::Admits => grant == Grant::Operate,
                Effect::Rules => false,
            };
            let refused = make(channel.clone(), call).await;
            assert_eq!(refused != Some(error_code::PERMISSION_DENIED), permitted, "{call} by {grant}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_without_a_grant_reads_only_what_she_needs_to_connect() {
    let cluster = Cluster::start().await;
    let channel = tonic_channel(&cluster, &client(&cluster, Grant::None).await).await;
    let open = ["Bundle", "ListManagers", "RevocationLists", "ListTargets"];
    for call in certus_wire::CALLS {
        let name = call.rsplit('/').next().unwrap();
        if effect(call) != Effect::Other || name == "Watch" {
            let refused = make(channel.clone(), call).await;
            assert_eq!(refused != Some(error_code::PERMISSION_DENIED), open.contains(&name), "{call}");
        }
    }
}

/// Every request with which a client could make an operator, or put one out who may do more.
#[tokio::test(flavor = "multi_thread")]
async fn operate_makes_no_operator() {
    let cluster = Cluster::start().await;
    let (operate, reader) = (client(&cluster, Grant::Operate).await, client(&cluster, Grant::Read).await);
    let operators = async || {
        let role = Some("client".to_owned());
        let request = v1::ListNodesRequest { role, without_der: true, ..v1::ListNodesRequest::default() };
        cluster.operator().api().cluster(async |mut c| c.list_nodes(request).await).await.unwrap().nodes
    };
    let before = operators().await;
    let token = |role: &str, id: Option<&str>, grant: &str| v1::CreateTokenRequest {
        role: role.to_owned(),
        id: id.map(str::to_owned),
        grant: grant.to_owned(),
        replace: id.is_some(),
        ttl_secs: 3600,
        uses: 1,
        ..v1::CreateTokenRequest::default()
    };
    let create = async |who: &Operator, request: v1::CreateTokenRequest| {
        who.api().cluster(async |mut c| c.create_token(request).await).await
    };
    let denied = |refused: Option<ApiError>, what: &str| {
        let code = refused.map(|error| error.explain().code);
        assert_eq!(code, Some(error_code::PERMISSION_DENIED), "{what}");
    };
    for (role, id, grant) in [
        ("client", None, "read"),
        ("client", None, "admin"),
        ("manager", Some("m2"), ""),
        // The new holder could do nothing, but the admin would be out.
        ("client", Some("cli-test"), ""),
    ] {
        denied(create(&operate, token(role, id, grant)).await.err(), &format!("{role} {id:?} {grant}"));
    }
    let asks = v1::LoginRequest { role: "client".to_owned(), ..request(&new_key(), "eve") };
    let code = BootstrapClient::new(anonymous(&cluster).await).login(asks).await.unwrap().into_inner().code;
    for grant in ["", "read", "operate", "admin"] {
        let (name, grant) = (code.clone(), grant.to_owned());
        let approve = v1::ApproveRequest { name, grant, ..v1::ApproveRequest::default() };
        denied(operate.api().cluster(async |mut c| c.approve(approve).await).await.err(), "an approval");
    }
    let revoke = v1::RevokeRequest { name: "client/cli-test".to_owned(), reason: 0 };
    takes_access_back();
    denied(operate.api().cluster(async |mut c| c.revoke(revoke).await).await.err(), "a revocation");
    assert_eq!(operators().await, before);

    // Also without a grant, such a token would give the identity that listeners name in `allow`.
    denied(create(&operate, token("client", Some("read"), "")).await.err(), "the identity of a reader");

    // A token that was permitted is refused after its creator was lowered.
    let set_grant = async |name: &str, grant: &str| {
        let change = v1::SetGrantRequest { name: name.to_owned(), grant: grant.to_owned() };
        cluster.operator().api().cluster(async |mut c| c.set_grant(change).await).await.unwrap();
    };
    set_grant("operate", "admin").await;
    let early = create(&operate, token("client", Some("read"), "")).await.unwrap().token.parse().unwrap();
    set_grant("operate", "operate").await;
    set_grant("read", "admin").await;
    let (address, id) = (cluster.address().to_string(), "read".parse().unwrap());
    let joined =
        certus_node::join(&address, &early, Role::Client, &id, &new_key(), &system_clock()).await.err();
    assert_eq!(joined.map(|error| error.explain().code), Some(error_code::TOKEN_REVOKED));

    // The last admin stays one, also if an admin says otherwise.
    create(&reader, token("client", Some("cli-test"), "read")).await.unwrap();
    let demote = v1::SetGrantRequest { name: "read".to_owned(), grant: "read".to_owned() };
    cluster.operator().api().cluster(async |mut c| c.set_grant(demote).await).await.unwrap();
    let last = token("client", Some("cli-test"), "operate");
    denied(create(cluster.operator(), last).await.err(), "a weaker successor of the last admin");
}

/// A client that joined with a token for this grant.
async fn client(cluster: &Cluster, grant: Grant) -> Operator {
    let (id, key) = (grant.to_string().parse().unwrap(), PrivateKey::generate(KeyType::P256).ok().unwrap());
    let token = cluster.token(|token| {
        token.role = "client".to_owned();
        token.grant = grant.to_string();
    });
    let (address, token) = (cluster.address().to_string(), token.await);
    let joined = certus_node::join(&address, &token, Role::Client, &id, &key, &system_clock()).await.unwrap();
    Operator::new(&key, joined.chain, joined.bundle, cluster.address())
}

/// Returns a channel with the certificate of `who`.
async fn tonic_channel(cluster: &Cluster, who: &Operator) -> Channel {
    let address = cluster.address();
    let cluster_name = "prod".parse().unwrap();
    let mut options = certus_tls::ClientOptions::new(certus_pki::AcceptPolicy::cluster(cluster_name));
    options.alpn = vec![b"h2".to_vec()];
    options.issuers = certus_pki::Issuers::AnyBelowRoot;
    let client = Arc::new(certus_tls::Client::new(who.credentials(), options));
    let connect = service_fn(move |_| {
        let client = client.clone();
        async move {
            let tcp = TcpStream::connect(address).await?;
            let tls = client.connect(tcp).await.map_err(|error| std::io::Error::other(error.explain()))?;
            Ok::<_, std::io::Error>(TokioIo::new(tls))
        }
    });
    Endpoint::from_static("http://certus").connect_with_connector(connect).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_another_cluster_is_refused_in_the_handshake() {
    let cluster = Cluster::start().await;
    let foreign = Ca::root_from(&CaSpec { uris: vec!["spiffe://prod".into()], ..CaSpec::named("prod root") });
    let issuer = foreign.intermediate("prod issuer m1", 0);
    let spec = LeafSpec { eku: Eku::Both, ..LeafSpec::spiffe("cli-test", "spiffe://prod/client/cli-test") };
    let leaf = issuer.leaf(&spec);
    let key = PrivateKey::from_pkcs8_der(&leaf.key_pkcs8_der).ok().unwrap();
    let bundle = Bundle::clone(cluster.operator().credentials().current().bundle());
    let stranger = Operator::new(&key, leaf.chain_der, bundle, cluster.address());
    let refused = stranger.api().cluster(async |mut c| c.status(v1::StatusRequest::default()).await).await;
    let error: ApiError = refused.err().unwrap();
    assert_eq!(error.explain().code, error_code::PEER_REJECTED_US, "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn i13_a_worker_that_impersonates_a_manager_receives_nothing() {
    let cluster = Cluster::start().await;
    let worker = cluster.worker("web-1").await;
    let token = cluster.token(|_| ()).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut options =
        certus_tls::ServerOptions::new(certus_pki::AcceptPolicy::cluster("prod".parse().unwrap()));
    options.client_certificate = certus_tls::ClientCertificate::Optional;
    options.alpn = vec![b"h2".to_vec()];
    options.send_roots = true;
    let server = certus_tls::Server::new(worker.credentials(), options);
    let received = tokio::spawn(async move {
        use tokio::io::AsyncReadExt;
        let mut received = Vec::new();
        if let Ok(mut tls) = server.accept(listener.accept().await.unwrap().0).await {
            let _ = tls.read_to_end(&mut received).await;
        }
        received
    });
    let key = PrivateKey::generate(certus_pki::KeyType::P256).ok().unwrap();
    let id = "web-2".parse().unwrap();
    let joined =
        certus_node::join(&address, &token, certus_pki::Role::Worker, &id, &key, &system_clock()).await;
    assert_eq!(joined.err().unwrap().explain().code, error_code::NOT_A_MANAGER);
    assert_eq!(received.await.unwrap(), b"", "it received data");
}

#[tokio::test(flavor = "multi_thread")]
async fn i6_callers_that_say_nothing_hold_up_nobody() {
    let cluster = Cluster::start().await;
    let mut silent = Vec::new();
    for _ in 0..600 {
        silent.push(TcpStream::connect(cluster.address()).await.unwrap());
    }
    let soon = std::time::Duration::from_secs(5);
    let joined = tokio::time::timeout(soon, cluster.worker("web-1")).await;
    assert!(joined.is_ok(), "refused while {} callers are silent", silent.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn i6_unauthenticated_calls_are_rate_limited() {
    let cluster = Cluster::start().await;
    let channel = anonymous(&cluster).await;
    // At once: one after the other, they may take so long on a busy machine that the limit is not reached.
    let calls = (0..400).map(|_| make(channel.clone(), "/certus.v1.Cluster/Status"));
    let refused = futures_util::future::join_all(calls).await;
    assert!(
        refused.contains(&Some(error_code::NO_CERTIFICATE))
            && refused.contains(&Some(error_code::RATE_LIMITED))
    );
}

/// A sidecar from before 0.1.0 sends its JWT in place of a join token. That path would not record the JWT as used.
#[tokio::test(flavor = "multi_thread")]
async fn a_jwt_in_place_of_a_join_token_is_refused_with_the_upgrade_step() {
    let cluster = Cluster::start().await;
    let v1::LoginRequest { role, id, csr, .. } = request(&new_key(), "web-0");
    let secret = b"eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJ3ZWIifQ.c2lnbmF0dXJl".to_vec();
    let mut client = BootstrapClient::new(anonymous(&cluster).await);
    let refused = from_status(&client.join(v1::JoinRequest { secret, role, id, csr }).await.unwrap_err());
    assert_eq!(refused.code, error_code::VERSIONS_DIFFER, "{refused}");
    assert!(refused.hint.unwrap().contains("upgrade the image"));
}
