//! Keys in PKCS#11 tokens: SoftHSM, directly and behind p11-kit, and a software TPM.

mod device;
mod events;
mod files;
pub(crate) mod managers;
mod vendors;

use test_requirements::has_program;

use crate::support::harness::World;

const SOFTHSM: &str = "/usr/lib/softhsm/libsofthsm2.so";
const PIN: &str = "pin-of-the-test";

/// Returns a world whose default module is SoftHSM, with these tokens.
pub(crate) fn with_tokens(labels: &[&str]) -> Option<World> {
    if !["softhsm2-util", "pkcs11-tool", "openssl"].into_iter().all(has_program) {
        return None;
    }
    let mut world = World::new();
    std::fs::create_dir(world.path("tokens")).unwrap();
    let settings =
        world.write("softhsm.conf", &format!("directories.tokendir = {}\n", world.path("tokens").display()));
    world.set_variable("SOFTHSM2_CONF", settings);
    world.set_variable("CERTUS_PKCS11_MODULE", SOFTHSM);
    world.set_variable("CERTUS_PASSPHRASE", "a long passphrase");
    world.write_secret("pass", "a long passphrase");
    world.write_secret("pin", &format!("{PIN}\r\n"));
    for label in labels {
        world
            .shell(&format!("softhsm2-util --init-token --free --label {label} --pin {PIN} --so-pin officer"))
            .ok();
    }
    Some(world)
}

pub(crate) fn uri(token: &str, object: &str) -> String {
    format!("pkcs11:token={token};object={object}?pin-source=pin")
}

/// Moves a token's files out of SoftHSM's sight.
fn take_away(world: &World, token: &str) {
    world
        .shell(&format!("mkdir -p away; mv $(dirname $(grep -l '{token}   ' tokens/*/token.object)) away"))
        .ok();
}

fn bring_back(world: &World) {
    world.shell("mv away/* tokens").ok();
}

/// Runs OpenSC's tool, logged in to a token.
fn tool(world: &World, token: &str, options: &str) -> String {
    world
        .shell(&format!("pkcs11-tool --module {SOFTHSM} --token-label {token} --login --pin {PIN} {options}"))
        .ok()
        .stdout
}

fn private_keys(world: &World, token: &str) -> usize {
    tool(world, token, "--list-objects --type privkey").matches("Private Key Object").count()
}

/// Issues a certificate from a CA directory, and lets OpenSSL verify it with the revocation lists.
fn issues(world: &World, dir: &str) {
    world.line(&format!("cert issue --role server web --ca {dir} -o . --force")).ok();
    world.line(&format!("ca crl --ca {dir}")).ok();
    world.shell(&format!("openssl verify -trusted {dir}/ca.crt -crl_check_all -CRLfile {dir}/all.crl -untrusted web.crt web.crt")).ok();
}
