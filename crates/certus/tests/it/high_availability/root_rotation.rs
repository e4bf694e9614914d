//! The root is replaced, and managers are killed as soon as each step is done.

use certus_node::files::IdentityDir;
use serde_json::Value;

use crate::support::cluster::traffic::Traffic;
use crate::support::cluster::{Group, at_length};
use crate::support::harness::{port, until};

/// Kills these managers at once, and starts them again.
fn kill(group: &mut Group, ids: &[String]) {
    ids.iter().for_each(|id| group.kill(id));
    ids.iter().for_each(|id| group.start(id));
    group.voters(3);
}

/// The keys of the roots that a manager names; none if it cannot answer now.
fn roots(group: &Group, address: &str) -> Vec<Value> {
    let said = group.world.run(&["--manager", address, "cluster", "status", "--json"]);
    let roots = if said.code == 0 { said.json()["roots"].clone() } else { Value::Array(Vec::new()) };
    roots.as_array().unwrap().iter().map(|root| root["key_hash"].clone()).collect()
}

/// In the short run one manager is killed after each step: the one that carried it out.
#[test]
fn all_have_the_same_root_though_managers_are_killed_after_each_step() {
    let mut group = Group::of_three();
    let workers = ["web-3", "web-4"].map(|id| group.worker(id));
    let traffic = Traffic::start(&group);
    let mut order = ["m1", "m2", "m3"].map(str::to_owned);
    // Each step with the number of roots that are trusted afterwards.
    let steps: [(&[&str], usize); 5] =
        [(&[], 2), (&["--undo"], 1), (&[], 2), (&["--finish"], 1), (&["--compromised", "--yes"], 1)];
    for (step, trusted) in steps {
        // Only a compromise ends the issuers of the nodes, and so their connections.
        assert_eq!(traffic.interruptions(), [""; 0], "before {step:?}");
        let address = group.place(&order[0]).address.clone();
        let rotate = ["--manager", &address, "cluster", "root", "rotate"];
        group.world.run(&[&rotate[..], step].concat()).ok();
        if trusted == 1 && step.len() == 2 && !at_length() {
            // A manager that cannot fetch the new data key at once tries again after half a minute.
            have_data_key(&group);
        }
        kill(&mut group, &order[..1]);
        if at_length() {
            order[1..].iter().for_each(|id| kill(&mut group, std::slice::from_ref(id)));
        }
        if step == ["--undo"] {
            // Two of three: until one of them is back, nothing can be decided.
            kill(&mut group, &order[1..]);
        }
        let agree = || {
            let all: Vec<_> = group.places.iter().map(|place| roots(&group, &place.address)).collect();
            all.iter().all(|one| one.len() == trusted && *one == all[0])
        };
        until(&format!("all managers name {trusted} roots after {step:?}"), agree, || group.logs());
        traffic.begin(&format!("after {step:?}"));
        order.rotate_left(1);
    }

    let root = roots(&group, &group.place("m1").address);
    for id in ["web-1", "web-2", "web-3", "web-4"] {
        let stored = IdentityDir::at(group.world.path(&format!("{id}/certs/worker-{id}")));
        let trusts = || {
            let bundle = stored.look().unwrap().unwrap().bundle;
            bundle.roots().iter().map(|root| Value::from(root.key_hash().to_string())).eq(root.clone())
        };
        until(&format!("{id} trusts the root of the managers"), trusts, || group.logs());
    }
    // Each of these decrypts the root's key, and signs the issuer of a new manager with it.
    have_data_key(&group);
    let through = if at_length() { &order[..] } else { &order[..1] };
    for (number, id) in through.iter().enumerate() {
        let (known, own) = (group.place(id).address.clone(), format!("127.0.0.1:{}", port()));
        group.join_at(&format!("m{}", 4 + number), &own, &known, &[]);
        group.voters(4 + number);
    }
    traffic.begin("at last");
    assert_eq!(workers.map(|worker| worker.end()), [0, 0]);
}

/// Waits until two managers have fetched the data key of the root that a third one made.
#[track_caller]
fn have_data_key(group: &Group) {
    let fetched = || {
        let said = group.world.everything_said();
        said.matches("fetched the key that decrypts the root key from another manager").count() >= 2
    };
    until("every manager has the data key of the root", fetched, || group.logs());
}
