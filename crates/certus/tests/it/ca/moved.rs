//! A project with a CA and its certificates side by side is copied, moved, or checked out by Git.

use crate::support::harness::World;

fn project() -> World {
    let world = World::new();
    world.line("ca init -o live/pki").ok();
    world.line("cert issue --role server web --ca live/pki -o live/tls").ok();
    world.shell("cp -a live before").ok();
    world
}

fn is_renewed(world: &World, dir: &str) -> bool {
    world.shell(&format!("cmp before/tls/web.key {dir}/web.key")).code == 1
}

#[test]
fn a_copy_renews_its_own_files_and_never_those_of_the_original() {
    let world = project();
    for (copy, what) in [("one", "web"), ("two", "--all"), ("three", "three/tls/web.crt")] {
        world.shell(&format!("cp -a live {copy}; sed -i 's/$/\\r/' {copy}/pki/ca.ledger")).ok();
        world.line(&format!("cert renew {what} --ca {copy}/pki")).ok();
        assert!(is_renewed(&world, &format!("{copy}/tls")) && !is_renewed(&world, "live/tls"), "{what}");
        world.line(&format!("cert renew --all --ca {copy}/pki")).ok();
    }
    world.shell("mkdir four; cp -a live/pki four").ok();
    assert_eq!(
        (world.line("cert renew --all --ca four/pki").code, is_renewed(&world, "live/tls")),
        (3, false)
    );
}

#[test]
fn a_project_or_its_ca_can_move() {
    let world = project();
    world.shell("mv live moved").ok();
    world.line("cert renew --all --ca moved/pki").ok();
    assert!(is_renewed(&world, "moved/tls"));
    world.shell("cp moved/tls/web.key before/tls; mv moved/pki safe").ok();
    world.line("cert renew web --ca safe").ok();
    assert!(is_renewed(&world, "moved/tls"));
}

#[test]
fn the_named_file_wins_and_may_be_a_pipe_for_a_revocation() {
    let world = project();
    world.shell("cp -a live/tls elsewhere").ok();
    world.line("cert renew elsewhere/web.crt --ca live/pki").ok();
    assert!(is_renewed(&world, "elsewhere") && !is_renewed(&world, "live/tls"));
    let piped = |verb| {
        world.shell(&format!(
            "cat live/tls/web.crt | {} cert {verb} /dev/stdin --ca live/pki",
            env!("CARGO_BIN_EXE_certus")
        ))
    };
    piped("renew").failed(2, "CT-5101");
    piped("revoke").ok();
    world.line("cert verify live/tls/web.crt --ca live/pki").failed(1, "CT-1105");
}
