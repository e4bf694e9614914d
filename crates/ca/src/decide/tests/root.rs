//! Taking the root's key offline and back online.

use certus_pki::{Lifetime, Sha256};
use certus_subjects::audit;
use certus_subjects::cluster::epoch;
use certus_subjects::decision::{Refusal, Reply};
use certus_subjects::limits::ROOT_KEY_SEALED_MAX;
use certus_subjects::roots::root;
use certus_subjects::tables::Cursor;

use crate::command::Command;
use crate::tests::{World, identity, operator};

fn take(root: Sha256) -> Command {
    Command::TakeRootOffline { root, by: operator() }
}

fn bring(root: Sha256, key_sealed: &[u8]) -> Command {
    Command::BringRootOnline { root, key_sealed: key_sealed.to_vec(), by: operator() }
}

#[test]
fn the_roots_key_can_be_taken_offline_and_back_online() {
    let mut world = World::initialised();
    let key = world.root.key_hash();
    let sealed = |world: &World| root(&world.store, &key).unwrap().unwrap().key_sealed;
    let before = epoch(&world.store).unwrap();
    assert_eq!(world.apply(&bring(key, b"again")), Err(Refusal::RootOnline { root: key }));
    assert_eq!(world.apply(&take(key)), Ok(Reply::RootTakenOffline { root: key }));
    assert!(sealed(&world).is_empty());
    assert!(root(&world.store, &key).unwrap().unwrap().active, "the root is still trusted");
    assert_eq!(world.apply(&take(key)), Err(Refusal::RootOffline { root: key }));

    // Certificates that the root signed earlier are still accepted.
    world.add_issuer(Lifetime::from_days(300)).unwrap();
    for wrong in [&b""[..], &vec![0; ROOT_KEY_SEALED_MAX + 1]] {
        let refusal = world.apply(&bring(key, wrong)).unwrap_err();
        assert!(matches!(refusal, Refusal::OutOfBounds { .. }), "{refusal:?}");
    }
    assert_eq!(world.apply(&bring(key, b"again")), Ok(Reply::RootBroughtOnline { root: key }));
    assert_eq!(sealed(&world), b"again");
    // The trust bundle has not changed except for the new issuer.
    assert_eq!(epoch(&world.store).unwrap().revision, before.revision + 1);
}

#[test]
fn i8_a_refused_root_command_writes_only_an_audit_record() {
    let mut world = World::initialised();
    let key = world.root.key_hash();
    let before = root(&world.store, &key).unwrap();
    let unknown = identity(certus_pki::Role::Manager, "m9");
    let foreign = Sha256::of(b"another root");
    let refused = [
        world.apply(&take(foreign)).unwrap_err(),
        world.apply(&Command::TakeRootOffline { root: key, by: unknown }).unwrap_err(),
    ];
    assert_eq!(refused[0], Refusal::RootNotActive { actual: foreign });
    assert!(matches!(refused[1], Refusal::NotPermitted { .. }));
    assert_eq!(root(&world.store, &key).unwrap(), before);
    let page = audit::list_audit(&world.store, None::<&Cursor>, 100).unwrap();
    assert_eq!(page.items.iter().filter(|record| record.refused.is_some()).count(), 2);
}
