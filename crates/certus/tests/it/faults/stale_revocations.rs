//! Stale revocation data: a manager that is connected but silent, the policy for that, and the state after a
//! restart.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::faults::floods::worker::Pair;
use crate::support::harness::{answers, is_reached, open, until};
use crate::support::process::{ask, number};

/// A silent connection is detected in 30 s; the rest is for a busy machine.
const NOTICED_WITHIN: Duration = Duration::from_secs(45);

#[test]
fn i9_a_manager_that_falls_silent_is_noticed_and_stale_trust_follows_the_policy() {
    let pair = Pair::start(&["tcp"], "revocation_stale_after: 20s\non_revocation_stale: closed");
    let (entrance, log) = (pair.entrances[0], || pair.web_1.log());
    let mut live = open(entrance);
    assert!(answers(&mut live));

    // Its sockets stay open, but it sends nothing.
    pair.manager.signal(Signal::STOP);
    let begin = Instant::now();
    until("trust is stale", || log().contains("revocation data is stale"), log);
    until("the connection ends", || !answers(&mut live), log);
    assert!(!is_reached(entrance), "nobody is accepted by trust that is stale: {}", log());
    let ready = ask(&pair.world.path("web-1"), "/ready");
    assert!(ready.contains("503") && ready.contains("CT-3120"), "{ready}");
    assert_eq!(number(&pair.world.path("web-1"), "certus_revocations_stale"), Some(1.0));
    until("the silence is noticed", || log().contains("lost the connection to the managers"), log);
    assert!(begin.elapsed() < NOTICED_WITHIN, "noticed after {:?}", begin.elapsed());

    // After a restart old data is still old.
    let Pair { world, manager, web_1, web_2, listeners, entrances } = pair;
    assert_eq!(web_1.end(), 0);
    let start = ["worker", "start", "--data-dir", "web-1", "--id", "web-1", "--config", "web-1.yaml"];
    let web_1 = world.daemon(&start);
    until(
        "it says why it is not ready",
        || ask(&world.path("web-1"), "/ready").contains("CT-3120"),
        || web_1.log(),
    );
    assert!(!is_reached(entrance));

    manager.signal(Signal::CONT);
    let pair = Pair { world, manager, web_1, web_2, listeners, entrances };
    pair.reached("when the manager is heard of again");
    pair.web_1.ready(&pair.world.path("web-1"));
    assert_eq!(number(&pair.world.path("web-1"), "certus_revocations_stale"), Some(0.0));
}

#[test]
fn i10_a_node_that_starts_again_refuses_whom_it_refused() {
    let pair = Pair::start(&["tcp", "h2"], "revocation_stale_after: 20s");
    // A copy of web-2's credentials, as a thief would have it.
    pair.web_2.snapshot(&pair.world.path("web-2"), &pair.world.path("thief"));
    pair.world.run(&["cert", "revoke", "web-2", "--wait"]).ok();
    for entrance in &pair.entrances {
        assert!(!is_reached(*entrance));
    }
    let Pair { world, manager, web_1, web_2, entrances, .. } = pair;
    assert_eq!(web_2.ended(), 1);
    assert_eq!(manager.end(), 0);
    // Killed, not stopped: the revocation must be on disk already.
    web_1.signal(Signal::KILL);
    web_1.ended();
    let start = |dir: &str, id: &str, config: &str| {
        let daemon = world.daemon(&["worker", "start", "--data-dir", dir, "--id", id, "--config", config]);
        daemon.ready(&world.path(dir));
        daemon
    };
    let web_1 = start("web-1", "web-1", "web-1.yaml");
    let _thief = start("thief", "web-2", "web-2.yaml");
    for entrance in entrances {
        assert!(!is_reached(entrance), "a revoked certificate passes after a restart: {}", web_1.log());
    }
    let failures = world.run(&["node", "failures", "--data-dir", "web-1", "--json"]).ok();
    assert!(failures.stdout.contains("1105"), "{}", failures.stdout);
    // Without a manager it goes on, and raises the alarm.
    web_1.wait_for_log("continuing with the last known");
    web_1.ready(&world.path("web-1"));
}
