//! A device that is slow, hangs, goes away or refuses its PIN. A module in front of SoftHSM counts and delays calls.

use certus_pki::{Csr, JoinToken, KeyType, PrivateKey, error_code};
use certus_wire::v1;
use test_requirements::{has_program, invariant};

use super::managers::{has_issuers_in, init, issues_to_all, join, status};
use super::{SOFTHSM, bring_back, private_keys, take_away, uri, with_tokens};
use crate::support::anonymous_client::{self, Stranger, join_request};
use crate::support::harness::{Daemon, World, ask, port, preloaded, until};
use crate::support::process::number;

/// The places of the functions are those in `CK_FUNCTION_LIST`, after its version.
///
/// SoftHSM rewrites the token's file in place at a login, and another process then finds no token. A device has no such
/// gap, so `C_Initialize`, `C_GetSlotList`, `C_GetTokenInfo`, `C_OpenSession` and `C_Login` exclude each other.
const MODULE: &str = r#"
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>
typedef unsigned long word;
typedef word (*call)(word, word, word, word, word);
static call *real, own[69];
#define LOCKED(place) static word locked##place(word a, word b, word c, word d, word e) { \
    int lock = open(getenv("SOFTHSM2_CONF") ?: "", O_RDONLY | O_CLOEXEC); flock(lock, LOCK_EX); \
    word answer = real[place](a, b, c, d, e); \
    flock(lock, LOCK_UN); close(lock); return answer; \
}
LOCKED(1) LOCKED(5) LOCKED(7) LOCKED(13) LOCKED(19)
static word login(word a, word b, word c, word d, word e) {
    word answer = locked19(a, b, c, d, e);
    FILE *log = fopen(answer ? "refused" : "logins", "a"); fputs("x", log); fclose(log);
    return answer;
}
static word begin(word a, word b, word c, word d, word e) {
    if (!access("slow", F_OK)) usleep(100000);
    if (!access("crawls", F_OK)) usleep(1100000);
    while (!access("hangs", F_OK)) usleep(10000);
    return real[43](a, b, c, d, e);
}
static word sign(word a, word b, word c, word signature, word e) {
    word answer = real[44](a, b, c, signature, e);
    if (signature && !access("garbles", F_OK)) ((char *)signature)[9] ^= 1;
    return answer;
}
word C_GetFunctionList(call **list) {
    ((word (*)(call **))dlsym(dlopen("LIBRARY", RTLD_NOW), "C_GetFunctionList"))(&real);
    memcpy(own, real, sizeof own);
    own[1] = locked1; own[5] = locked5; own[7] = locked7; own[13] = locked13;
    own[19] = login; own[43] = begin; own[44] = sign; *list = own;
    return 0;
}
"#;

fn behind_module(world: &World) -> Option<String> {
    let module = preloaded(world, "module", &MODULE.replace("LIBRARY", SOFTHSM))?;
    Some(format!("--issuer-key {}&module-path={}", uri("one", "issuer"), module.display()))
}

/// Returns the number of `logins`, or of those that were `refused`.
fn count(world: &World, what: &str) -> usize {
    std::fs::read(world.path(what)).unwrap_or_default().len()
}

fn wait_for_fault(world: &World, manager: &Daemon, expected: Option<&str>) {
    let is_so = || {
        let fault = status(world)["keys"][0]["fault"].clone();
        expected.map_or(fault.is_null(), |expected| fault.to_string().contains(expected))
    };
    until(&format!("the fault is {expected:?}"), is_so, || manager.log());
    let is_shown = |expected| {
        world
            .line("cluster status")
            .stdout
            .lines()
            .any(|line| line.starts_with("critical") && line.contains(expected))
    };
    until("the text has the alarm", || expected.is_none_or(is_shown), || manager.log());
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
    assert_eq!(count(&world, "refused"), 1);
    // The status names the file with the refusals, so that name must not depend on the PIN.
    let markers = || world.shell("ls m1 | grep refused-pin").ok().stdout;
    let named = markers();
    assert!(world.line("cluster status").stdout.contains(named.trim()));
    world.write_secret("pin", "another-wrong-pin");
    until("it is tried", || count(&world, "refused") == 2, || manager.log());
    wait_for_fault(&world, &manager, Some("not tried again"));
    assert_eq!((markers(), count(&world, "refused")), (named, 2));
    world.write_secret("pin", super::PIN);
    wait_for_fault(&world, &manager, None);
    manager.ready(&world.path("m1"));
    issues_to_all(&world, "web");
    invariant!(!world.everything_said().contains("a-wrong-pin"));
}

#[test]
fn a_slow_or_silent_token_costs_no_election() {
    // The leader must keep its lease during hundreds of joins.
    test_requirements::isolation::wait_for_quiet();
    let Some(world) = with_tokens(&["one"]) else { return };
    let Some(option) = behind_module(&world) else { return };
    let (first, address) = (init(&world, &option), world.manager_address());
    let _others = [join(&world, "m2", ""), join(&world, "m3", "")];
    let term = || number(&world.path("m2"), "certus_manager_term").unwrap();
    let before = term();
    world.write("slow", "");
    assert!((1..500).contains(&refused_joins(&world, &address, "slow", 500)));
    wait_for_fault(&world, &first, Some("too slow"));
    world.write("hangs", "");
    assert_eq!(refused_joins(&world, &address, "silent", 20), 20);
    wait_for_fault(&world, &first, Some("did not answer"));
    world.shell("rm slow hangs").ok();
    wait_for_fault(&world, &first, None);
    assert_eq!((refused_joins(&world, &address, "back", 20), term()), (0, before));
}

#[test]
fn a_refusal_that_cannot_be_remembered_is_not_repeated() {
    let Some(mut world) = with_tokens(&["one"]) else { return };
    let Some(option) = behind_module(&world) else { return };
    world.set_variable("CERTUS_HOME", "/proc/none");
    world.write_secret("pin", "a-wrong-pin");
    for _ in 0..3 {
        world.line(&format!("ca init --preset private -o c {option}")).failed(1, "CT-1217");
    }
    assert_eq!(count(&world, "refused"), 1);
}

#[test]
fn a_wrong_pin_is_tried_once_by_parallel_commands_and_once_for_a_person() {
    let Some(world) = with_tokens(&["one"]).filter(|_| has_program("script")) else { return };
    let Some(option) = behind_module(&world) else { return };
    let root = option.replace("--issuer-key", "--ca-key").replace("object=issuer", "object=root");
    world.line(&format!("ca init --preset private -o c {option} {root}")).ok();
    world.write_secret("pin", "a-wrong-pin");
    std::thread::scope(|scope| {
        for number in 0..4 {
            let (world, root) = (&world, &root);
            scope.spawn(move || {
                world.line(&format!("ca init --preset mesh -o c{number} {root}")).failed(1, "CT-1217")
            });
        }
    });
    assert_eq!(count(&world, "refused"), 1);

    world.shell("sed -i 's/&pin-source=.*//' c/*.key").ok();
    let certus = env!("CARGO_BIN_EXE_certus");
    let said =
        world.shell(&format!("printf 'wrong\\rwrong\\r' | script -qec '{certus} ca crl --ca c' /dev/null"));
    assert_eq!(count(&world, "refused"), 2, "{}", said.stdout);
}

#[test]
fn a_token_that_crawls_or_signs_wrongly_is_a_fault() {
    let Some(world) = with_tokens(&["one"]) else { return };
    let Some(option) = behind_module(&world) else { return };
    let manager = init(&world, &option);
    assert_eq!(refused_joins(&world, &world.manager_address(), "good", 1), 0);
    world.write("garbles", "");
    assert_eq!(refused_joins(&world, &world.manager_address(), "garbled", 1), 1);
    wait_for_fault(&world, &manager, Some("do not match"));
    world.shell("mv garbles crawls").ok();
    wait_for_fault(&world, &manager, Some("too slow"));
}

#[test]
fn an_absent_token_costs_another_one_few_logins_and_no_keys() {
    let Some(world) = with_tokens(&["one", "safe"]) else { return };
    let Some(option) = behind_module(&world) else { return };
    let root = option.replace("--issuer-key", "--root-key").replace("token=one", "token=safe");
    let manager = init(&world, &format!("{option} {root}"));
    has_issuers_in(&world, "token=one", 2, &manager);
    take_away(&world, "safe");
    let before = count(&world, "logins");
    for _ in 0..10 {
        // The first certificate for a service needs a new issuer, and so the root.
        world.line("cert issue --cluster --role server web.example.org -o .").failed(1, "CT-1216");
        assert_eq!(refused_joins(&world, &world.manager_address(), &format!("w{}", port()), 1), 0);
    }
    assert!(count(&world, "logins") - before < 10);
    wait_for_fault(&world, &manager, Some("PKCS#11"));
    bring_back(&world);
    wait_for_fault(&world, &manager, None);
    assert_eq!(private_keys(&world, "one"), 2);
}

#[test]
fn a_failed_first_issuer_leaves_no_fault_behind() {
    let Some(world) = with_tokens(&["one"]) else { return };
    let manager = init(&world, &format!("--issuer-key {}", uri("one", "issuer")));
    has_issuers_in(&world, "token=one", 2, &manager);
    take_away(&world, "one");
    world.line("cert issue --cluster --role server web.example.org -o .").failed(1, "CT-1216");
    wait_for_fault(&world, &manager, Some("PKCS#11"));
    bring_back(&world);
    wait_for_fault(&world, &manager, None);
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
