//! Issuers that change their keys, hang, or have a private root.

use std::time::Instant;

use certus_pki::{Csr, KeyType, PrivateKey};
use certus_wire::v1;
use serde_json::json;
use test_requirements::has_program;

use super::fixture::{Issuer, log_in, new_key, nodes, worker};
use crate::support::approvals::login_url;
use crate::support::harness::{World, until};
use crate::vault::Bao;

#[test]
fn i9_joins_go_on_while_an_issuer_changes_its_key_or_hangs() {
    let (world, issuer, other) = (World::new(), Issuer::start(), Issuer::start());
    let _manager = world.manager();
    let url = login_url(&world);
    issuer.rule(&world, "one", &["--grant", "read"]);
    other.rule(&world, "other", &["--grant", "read"]);
    let job = |issuer: &Issuer, number: u32| issuer.token(&json!({ "run_id": number }));
    let of_old_key = job(&issuer, 1);
    issuer.state.lock().unwrap().key = new_key();
    log_in(&world, &url, "b", &job(&issuer, 2)).ok();
    assert_ne!(world.run_with(world.command(&["admit", "test", "-"]), &of_old_key).code, 0);

    let of_known_key = job(&issuer, 3);
    let before = {
        let mut state = issuer.state.lock().unwrap();
        (state.hangs, state.key) = (true, new_key());
        state.requests.len()
    };
    let begin = Instant::now();
    let requests = || issuer.state.lock().unwrap().requests.len() - before;
    let csr = Csr::make(&PrivateKey::generate(KeyType::P256).ok().unwrap(), "a").unwrap();
    let request =
        v1::AdmitRequest { token: job(&issuer, 4), role: "client".into(), csr, ..Default::default() };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let home = certus_client::home::Home::in_dir(&world.path("home")).require_identity().unwrap();
                let snapshot = certus_tls::Snapshot::new(None, home.bundle.into());
                let publisher = certus_tls::Publisher::new(snapshot, certus_node::system_clock());
                let (channel, _) = certus_client::api::channel_to_any_manager(
                    world.manager_address(),
                    publisher.credentials(),
                    Default::default(),
                );
                let mut client = v1::bootstrap_client::BootstrapClient::new(channel);
                let mut sent = 0;
                while sent < 200 || requests() == 0 {
                    match client.admit(request.clone()).await.unwrap_err().code() {
                        tonic::Code::Unavailable => sent += 1,
                        // The manager's limit for callers without a certificate.
                        tonic::Code::ResourceExhausted => {
                            tokio::time::sleep(std::time::Duration::from_secs(1)).await
                        }
                        other => panic!("{other:?}"),
                    }
                }
            });
        });
        until("the issuer is asked", || requests() > 0, String::new);
        log_in(&world, &url, "c", &of_known_key).ok();
        log_in(&world, &url, "d", &job(&other, 5)).ok();
    });
    assert!(requests() as u64 <= 1 + begin.elapsed().as_secs() / 10, "{} requests", requests());
}

#[test]
fn openbao_admits_a_worker() {
    if !has_program("bao") {
        return;
    }
    let world = World::new();
    let (_manager, bao) = (world.manager(), Bao::start(&world));
    let base = format!("https://127.0.0.1:{}", bao.port);
    bao.run(&["write", "identity/oidc/config", &format!("issuer={base}")]);
    bao.run(&["write", "identity/oidc/key/nodes", "algorithm=ES384", "allowed_client_ids=*"]);
    let template = r#"template={"team": "shop", "host": {{identity.entity.name}}}"#;
    bao.run(&[
        "write",
        "identity/oidc/role/nodes",
        "key=nodes",
        "ttl=10m",
        "client_id=spiffe://prod",
        template,
    ]);
    bao.policy("path \"identity/oidc/token/nodes\" { capabilities = [\"read\"] }");
    bao.run(&["auth", "enable", "userpass"]);
    bao.run(&["write", "auth/userpass/users/vm", "password=vm", "policies=node"]);
    let login = bao.run(&["write", "-field=token", "auth/userpass/login/vm", "password=vm"]);
    world.write_secret(
        "vm.jwt",
        &bao.says(&login, &["read", "-field=token", "identity/oidc/token/nodes"]).unwrap(),
    );

    let issuer = format!("{base}/v1/identity/oidc");
    let add = ["admit", "add", "bao", "--issuer", &issuer, "--claim", "team=shop", "--id", "ci-{host}"];
    assert!(world.run(&add).stderr.contains("--issuer-roots"));
    world.run(&[&add[..], &["--issuer-roots", "bao/vault-ca.pem"]].concat()).ok();
    let vm = worker(&world, "vm");
    until("it is connected", || nodes(&world, &["--connected"]).starts_with("ci-entity"), || vm.log());
}

#[test]
fn a_rule_for_people_refuses_the_id_token_of_another_client() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    issuer.rule(&world, "staff", &["--client-id", "certus"]);
    let of = |client: &str| {
        log_in(
            &world,
            &login_url(&world),
            client,
            &issuer.token(&json!({ "aud": ["wiki", "certus"], "azp": client, "email": "ann@example.org" })),
        )
    };
    let refused = of("wiki");
    assert!(refused.code == 1 && refused.stderr.contains("azp=wiki"), "{}", refused.stderr);
    of("certus").ok();
    let unnamed = issuer.token(&json!({ "aud": ["wiki", "certus"], "email": "ann@example.org" }));
    assert_eq!(log_in(&world, &login_url(&world), "none", &unnamed).code, 1);
}
