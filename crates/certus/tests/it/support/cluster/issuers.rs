//! Helps with issuers whose CRLs depend on one manager.

use certus_pki::Certificate;

use crate::support::harness::{World, until};

/// Takes the root offline at m1, so that each manager keeps its keys for nodes to itself.
pub(crate) fn take_root_offline(world: &World) {
    world.write_secret("root.pass", "a passphrase for this test");
    let take =
        || world.line("cluster root take-offline root.key --data-dir m1 --passphrase-file root.pass --force");
    until("the root is offline", || take().code == 0, || take().stderr);
}

/// Returns the id of the intermediate CA in a file with a chain.
pub(crate) fn intermediate_of(world: &World, file: &str) -> String {
    let chain = Certificate::many_from_pem(&std::fs::read_to_string(world.path(file)).unwrap()).unwrap();
    chain[1].key_hash().to_string()[..16].to_owned()
}
