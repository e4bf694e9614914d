//! Stand-ins for devices that people buy. Each is SoftHSM behind a module with the rules of the vendor's documents.

use super::managers::{has_issuers_in, init, issues_to_all, join, status};
use super::{SOFTHSM, issues, private_keys, tool, uri, with_tokens};
use crate::support::harness::{World, preloaded, until};

/// The places of the functions are those in `CK_FUNCTION_LIST`, and the numbers those of the standard.
const MODULE: &str = r#"
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
typedef unsigned long word;
typedef struct { word type; void *value; word length; } Attribute;
typedef word (*call)(word, word, word, word, word, word, word, word);
enum { INITIALIZE = 1, FINALIZE = 2, TOKEN_INFO = 7, LOGIN = 19, CREATE = 21, DESTROY = 23, GENERATE = 60 };
enum { TOKEN = 1, PRIVATE = 2, LABEL = 3, ID = 0x102, SIGN = 0x108, EC_PARAMS = 0x180, KMS_ALGORITHM = 0x8001e101 };
enum { VALUE_INVALID = 0x13, NOT_SUPPORTED = 0x54, INCONSISTENT = 0xd1, USER_TYPE_INVALID = 0x103 };
static call *real, own[69];
#define IS(device) !strcmp("DEVICE", device)
#define REAL(place, a, b, c, d) real[place]((word)a, (word)b, (word)c, (word)d, 0, 0, 0, 0)
static int is_private(Attribute *all, word count) {
    for (word i = 0; i < count; i++) if (all[i].type == PRIVATE) return *(char *)all[i].value;
    return -1;
}
static word initialize(word a) { if (IS("nitrokey") && !access("slow", F_OK)) sleep(6); return REAL(INITIALIZE, a, 0, 0, 0); }
static word finalize(word a) { unlink("session"); return REAL(FINALIZE, a, 0, 0, 0); }
static word login(word a, word b, word c, word d) { fclose(fopen("session", "w")); return REAL(LOGIN, a, b, c, d); }
static word token_info(word slot, char *info) {
    word answer = REAL(TOKEN_INFO, slot, info, 0, 0);
    if (IS("kms")) memcpy(memset(info + 32, ' ', 32), "Google", 6);
    if (IS("yubihsm")) memcpy(memset(info + 32, ' ', 32), "Yubico (www.yubico.com)", 23);
    return answer;
}
static word create(word session, Attribute *all, word count, word made) {
    if (IS("kms") || IS("nitrokey")) return NOT_SUPPORTED;
    if (IS("yubikey")) return USER_TYPE_INVALID;
    if (IS("yubihsm") && is_private(all, count) != 1) return VALUE_INVALID;
    return IS("cloudhsm") && !is_private(all, count) ? VALUE_INVALID : REAL(CREATE, session, all, count, made);
}
static word destroy(word session, word object) { return IS("yubikey") ? USER_TYPE_INVALID : REAL(DESTROY, session, object, 0, 0); }
static word generate(word session, word mechanism, Attribute *public, word n, Attribute *private, word m, word a, word b) {
    if (IS("yubikey")) return USER_TYPE_INVALID;
    if (IS("cloudhsm") ? !is_private(public, n) : IS("yubihsm") && is_private(public, n)) return VALUE_INVALID;
    for (word i = 0; IS("yubihsm") && i < m; i++) if (private[i].type == ID && private[i].length != 2) return VALUE_INVALID;
    if (!IS("kms")) return real[GENERATE](session, mechanism, (word)public, n, (word)private, m, a, b);
    if (n || m != 2 || private[0].type != LABEL || private[1].type != KMS_ALGORITHM || *(word *)private[1].value != 12) return INCONSISTENT;
    Attribute yes = {TOKEN, "\1", 1}, id = {ID, private[0].value, private[0].length};
    Attribute one[] = {yes, id, private[0], {EC_PARAMS, "\6\10\52\206\110\316\75\3\1\7", 10}}, two[] = {yes, id, private[0], {SIGN, "\1", 1}};
    return real[GENERATE](session, mechanism, (word)one, 4, (word)two, 4, a, b);
}
word C_GetFunctionList(call **list) {
    ((word (*)(call **))dlsym(dlopen("LIBRARY", RTLD_NOW), "C_GetFunctionList"))(&real);
    memcpy(own, real, sizeof own);
    own[INITIALIZE] = (call)initialize; own[FINALIZE] = (call)finalize; own[LOGIN] = (call)login;
    own[TOKEN_INFO] = (call)token_info; own[CREATE] = (call)create; own[DESTROY] = (call)destroy; own[GENERATE] = (call)generate;
    *list = own;
    return 0;
}
"#;

/// Returns a world whose default module stands in for `device`.
fn with_device(device: &str) -> Option<World> {
    let mut world = with_tokens(&["one"])?;
    let module = preloaded(&world, "module", &MODULE.replace("LIBRARY", SOFTHSM).replace("DEVICE", device))?;
    world.set_variable("CERTUS_PKCS11_MODULE", module);
    Some(world)
}

fn generates_all_keys(device: &str) {
    let Some(world) = with_device(device) else { return };
    world
        .line(&format!(
            "ca init --preset private -o ca --ca-key {} --issuer-key {}",
            uri("one", "ca"),
            uri("one", "sub")
        ))
        .ok();
    issues(&world, "ca");
    assert!(!world.path("session").exists(), "a command has left its session open");
    let manager =
        init(&world, &format!("--root-key {} --issuer-key {}", uri("one", "root"), uri("one", "m1")));
    has_issuers_in(&world, "object=m1-", 2, &manager);
    issues_to_all(&world, "w1");
    world.line("cluster root rotate").ok();
    assert_eq!((manager.end(), world.path("session").exists()), (0, false));
}

#[test]
fn cloudhsm_generates_all_keys() {
    generates_all_keys("cloudhsm");
}

#[test]
fn cloud_kms_generates_all_keys() {
    generates_all_keys("kms");
}

#[test]
fn a_yubihsm_generates_all_keys() {
    generates_all_keys("yubihsm");
}

#[test]
fn a_root_moves_into_a_device_that_imports_keys() {
    // SoftHSM shows the public half in a private object only for RSA.
    for (device, key_type) in [("cloudhsm", "p256"), ("yubihsm", "rsa2048")] {
        let Some(world) = with_device(device) else { return };
        let _manager = init(&world, &format!("--root-key-type {key_type}"));
        world.line(&format!("cluster root take-offline {} --data-dir m1", uri("one", "root"))).ok();
        assert_eq!(private_keys(&world, "one"), 1, "{device}");
    }
}

#[test]
fn a_root_that_is_extractable_stays_so_through_a_rotation() {
    let Some(world) = with_device("yubihsm") else { return };
    let (root, issuer) = (uri("one", "root"), uri("one", "issuer"));
    world
        .line(&format!(
            "ca init --preset private -o ca --ca-key {root}&extractable=true --issuer-key {issuer}"
        ))
        .ok();
    world.line("ca rotate --ca ca").ok();
    let keys = tool(&world, "one", "--list-objects --type privkey");
    for key in keys.split("Private Key Object").skip(1) {
        assert_eq!(
            (key.contains("always sensitive"), key.contains("never extractable")),
            (true, !key.contains(" root")),
            "{keys}"
        );
    }
    assert_eq!(keys.matches(" root").count(), 2, "{keys}");
}

#[test]
fn a_nitrokey_may_start_slowly() {
    let Some(world) = with_device("nitrokey") else { return };
    world.line(&format!("ca init --preset mesh -o ca --ca-key {}", uri("one", "root"))).ok();
    world.write("slow", "");
    world.line("cert issue --role server web --ca ca").ok();
}

#[test]
fn a_cluster_takes_the_keys_of_a_yubikey_in_turn_and_asks_for_the_next() {
    let Some(world) = with_device("yubikey") else { return };
    let make = |number: u8| {
        tool(
            &world,
            "one",
            &format!("--keypairgen --key-type EC:prime256v1 --label 'Retired Key {number}' --id 0{number}"),
        );
    };
    (1..=2).for_each(make);
    // The root is among the keys that have this label.
    let options = format!(
        "--root-key {} --issuer-key {}",
        uri("one", "Retired%20Key%201"),
        uri("one", "Retired%20Key")
    );
    let manager = init(&world, &options);
    let fault = || status(&world)["keys"][0]["fault"].to_string();
    until("it asks for a key", || fault().contains("has no unused one") && fault().contains("is due"), fault);
    manager.ready(&world.path("m1"));
    assert_eq!(manager.end(), 0);
    (3..=5).for_each(make);
    let manager = world.start("m1", "manager start");
    has_issuers_in(&world, "Retired", 2, &manager);
    issues_to_all(&world, "w1");
    let issuers = status(&world)["keys"][0]["issuers"].to_string();
    assert_eq!(
        [1, 2, 3, 4, 5].map(|number| issuers.matches(&format!("Key%20{number};")).count()),
        [0, 1, 1, 1, 0],
        "{issuers}"
    );
    assert_eq!((fault(), private_keys(&world, "one")), ("null".to_owned(), 5));

    // No other CA gets a key that is on record, whatever its purpose.
    world
        .line(&format!(
            "cluster root rotate --data-dir m1 --new-root-key {}",
            uri("one", "Retired%20Key%204")
        ))
        .failed(1, "CT-4101");
    let _second = join(&world, "m2", &format!("--issuer-key {}", uri("one", "Retired%20Key")));
    let of_second = || status(&world)["keys"][1]["issuers"].to_string();
    until("it has the last key", || of_second().contains("Key%205;"), of_second);
}

#[test]
fn a_key_without_an_id_gets_its_own_public_key() {
    let Some(world) = with_tokens(&["one"]) else { return };
    let kinds = ["EC -pkeyopt ec_paramgen_curve:P-256", "EC -pkeyopt ec_paramgen_curve:P-384", "RSA"];
    let keys = || kinds.iter().chain(&kinds).enumerate();
    for (name, kind) in keys() {
        world.shell(&format!("openssl genpkey -algorithm {kind} -out {name}.key; openssl pkey -in {name}.key -pubout -out {name}.pub")).ok();
        tool(
            &world,
            "one",
            &format!("--write-object {name}.key --type privkey --label {name}-private --usage-sign"),
        );
        tool(&world, "one", &format!("--write-object {name}.pub --type pubkey --label {name}-public"));
    }
    for (name, _) in keys() {
        world
            .line(&format!(
                "ca init --preset mesh -o ca{name} --ca-key {}",
                uri("one", &format!("{name}-private"))
            ))
            .ok();
        world.shell(&format!("openssl x509 -in ca{name}/ca.crt -noout -pubkey | cmp - {name}.pub")).ok();
    }
}
