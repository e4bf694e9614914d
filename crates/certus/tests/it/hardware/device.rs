//! A device that is slow, hangs, goes away or refuses its PIN. A module in front of SoftHSM counts and delays calls.

use certus_pki::{Csr, JoinToken, KeyType, PrivateKey, error_code};
use certus_wire::v1;
use test_requirements::{has_program, invariant};

use super::managers::{init, issues_to_all, join, status};
use super::{SOFTHSM, uri, with_tokens};
use crate::support::anonymous_client::{self, Stranger, join_request};
use crate::support::harness::{Daemon, World, ask, preloaded, until};
use crate::support::process::number;

/// The places of `C_Login` and `C_SignInit` are those in `CK_FUNCTION_LIST`, after its version.
const MODULE: &str = r#"
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
typedef unsigned long (*call)(unsigned long, unsigned long, unsigned long, unsigned long);
static call *real, own[69];
static unsigned long login(unsigned long a, unsigned long b, unsigned long c, unsigned long d) {
    unsigned long answer = real[19](a, b, c, d);
    if (answer) { FILE *log = fopen("refused", "a"); fputs("x", log); fclose(log); }
    return answer;
}
static unsigned long sign(unsigned long a, unsigned long b, unsigned long c, unsigned long d) {
    if (!access("slow", F_OK)) usleep(100000);
    while (!access("hangs", F_OK)) usleep(10000);
    return real[43](a, b, c, d);
}
unsigned long C_GetFunctionList(call **list) {
    ((unsigned long (*)(call **))dlsym(dlopen("SOFTHSM", RTLD_NOW), "C_GetFunctionList"))(&real);
    memcpy(own, real, sizeof own);
    own[19] = login; own[43] = sign; *list = own;
    return 0;
}
"#;

fn behind_module(world: &World) -> Option<String> {
    let module = preloaded(world, "module", &MODULE.replace("SOFTHSM", SOFTHSM))?;
    Some(format!("--issuer-key {}&module-path={}", uri("one", "issuer"), module.display()))
}

fn wait_for_fault(world: &World, manager: &Daemon, expected: Option<&str>) {
    let is_so = || {
        let fault = status(world)["keys"][0]["fault"].clone();
        expected.map_or(fault.is_null(), |expected| fault.to_string().contains(expected))
    };
    until(&format!("the fault is {expected:?}"), is_so, || manager.log());
}

/// Sends so many joins at once to one manager. Returns the number that it refused because of its token.
fn refused_joins(world: &World, address: &str, prefix: &str, count: usize) -> usize {
    let token: JoinToken =
        world.line(&format!("token create --uses {count}")).ok().stdout.trim().parse().unwrap();
    let stranger = Stranger::of(world);
    let join = async |number: usize| {
        let id = format!("{prefix}-{number}");
        let csr = Csr::make(&PrivateKey::generate(KeyType::P256).unwrap(), &id).unwrap();
        // Each from its own address, because calls are limited by network.
        let tls = stranger.tls(anonymous_client::address(number), address.parse().unwrap()).await.unwrap();
        let mut tls = Some(hyper_util::rt::TokioIo::new(tls));
        let connector = tower::service_fn(move |_| std::future::ready(tls.take().ok_or("one connection")));
        let channel = tonic::transport::Endpoint::from_static("http://manager")
            .connect_with_connector(connector)
            .await
            .unwrap();
        let request: v1::JoinRequest =
            prost::Message::decode(&join_request(token.secret(), &id, &csr)[..]).unwrap();
        let refusal = v1::bootstrap_client::BootstrapClient::new(channel).join(request).await.err()?;
        assert_eq!(
            certus_wire::status::from_status(&refusal).code,
            error_code::HARDWARE_UNAVAILABLE,
            "{refusal}"
        );
        Some(())
    };
    let joins = futures_util::future::join_all((0..count).map(join));
    tokio::runtime::Runtime::new().unwrap().block_on(joins).into_iter().flatten().count()
}

#[test]
fn a_wrong_pin_is_tried_once() {
    let Some(world) = with_tokens(&["one"]) else { return };
    let Some(option) = behind_module(&world) else { return };
    let mut manager = init(&world, &option);
    world.write_secret("pin", "a-wrong-pin");
    for _ in 0..10 {
        manager.end();
        manager = world.daemon(&["manager", "start", "--data-dir", "m1"]);
        manager.wait_for_log("manager serves");
        wait_for_fault(&world, &manager, Some("PIN"));
    }
    assert!(ask(&world.path("m1"), "/ready").contains("CT-1217"));
    assert_eq!(std::fs::read_to_string(world.path("refused")).unwrap(), "x");
    world.write_secret("pin", super::PIN);
    wait_for_fault(&world, &manager, None);
    manager.ready(&world.path("m1"));
    issues_to_all(&world, "web");
    invariant!(!world.everything_said().contains("a-wrong-pin"));
}

#[test]
fn a_slow_or_silent_token_costs_no_election() {
    let Some(world) = with_tokens(&["one"]) else { return };
    let Some(option) = behind_module(&world) else { return };
    let (first, address) = (init(&world, &option), world.manager_address());
    let _others = [join(&world, "m2", ""), join(&world, "m3", "")];
    let term = || number(&world.path("m2"), "certus_manager_term").unwrap();
    let before = term();
    world.write("slow", "");
    assert!((1..500).contains(&refused_joins(&world, &address, "slow", 500)));
    world.write("hangs", "");
    assert_eq!(refused_joins(&world, &address, "silent", 20), 20);
    wait_for_fault(&world, &first, Some("did not answer"));
    world.shell("rm slow hangs").ok();
    wait_for_fault(&world, &first, None);
    assert_eq!((refused_joins(&world, &address, "back", 20), term()), (0, before));
}

#[test]
fn a_manager_outlasts_the_server_of_p11_kit() {
    let Some(mut world) = with_tokens(&["one"]).filter(|_| has_program("p11-kit")) else { return };
    let socket = world.path("p11").display().to_string();
    world.set_variable("P11_KIT_SERVER_ADDRESS", format!("unix:path={socket}"));
    let serve = || {
        let server = world.daemon_with(world.command_of(
            "p11-kit".as_ref(),
            &["server", "-f", "-n", &socket, "--provider", SOFTHSM, "pkcs11:token=one"],
        ));
        until("p11-kit listens", || world.path("p11").exists(), || server.log());
        server
    };
    let server = serve();
    let manager = init(&world, &format!("--issuer-key {}&module-name=p11-kit-client", uri("one", "issuer")));
    let address = world.manager_address();
    assert_eq!(refused_joins(&world, &address, "before", 200), 0);
    // The server has a child for each connection.
    let pid = server.pid().as_raw_nonzero();
    world.shell(&format!("rm p11; kill -9 {pid} $(pgrep -P {pid})")).ok();
    assert_eq!(refused_joins(&world, &address, "away", 20), 20);
    wait_for_fault(&world, &manager, Some("PKCS#11"));
    assert!(world.line("doctor").stdout.contains("CT-1216"));
    let _server = serve();
    assert_eq!(refused_joins(&world, &address, "back", 1), 0);
    issues_to_all(&world, "web");
}
