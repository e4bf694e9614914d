//! The company's signature on the dashboard.

use super::fixture::Dashboard;
use crate::company::{CA, COMPLETE, answer};
use crate::support::harness::World;

#[test]
fn the_pages_show_the_signature_and_a_missing_answer() {
    if !test_requirements::has_program("openssl") {
        return;
    }
    let world = World::new();
    let _manager = world.manager();
    answer(&world, CA, "");
    world.line(COMPLETE).ok();
    world.line("cluster root rotate").ok();
    let dashboard = Dashboard::start(&world, &[]).entered();
    for (path, text) in [
        ("/managers", "signed by CN=Company"),
        ("/managers", "of a previous root"),
        ("/", "Have the external CA sign the root"),
        ("/", "s signature</a>"),
    ] {
        let (_, page) = dashboard.get(path);
        assert!(page.contains(text), "{text}: {page}");
    }
}
