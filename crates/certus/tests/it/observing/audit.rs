//! Each audit entry names its subject, and searches find parties that have ended.

use super::fixture::Dashboard;
use crate::support::cluster::Group;
use crate::support::harness::{World, until};

fn events(world: &World, name: &str) -> Vec<String> {
    let listed = world.line(&format!("cluster audit --node {name} --json")).ok().json();
    listed["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["event"].as_str().unwrap().to_owned())
        .collect()
}

fn serial(world: &World, name: &str) -> String {
    let listed = world.line(&format!("cert list --name {name} --json")).ok().json();
    listed["certificates"][0]["serial"].as_str().unwrap().to_owned()
}

#[test]
fn a_revocation_by_serial_is_found_by_the_name_of_its_owner() {
    let group = Group::of_one(&[]);
    let world = &group.world;
    let worker = group.worker("Web-1");
    let older = serial(world, "web-1");
    world.line("cert rotate Web-1").ok();
    until("it has renewed", || serial(world, "web-1") != older, || worker.log());
    world.line(&format!("cert revoke {older} --reason superseded")).ok();
    assert_eq!(events(world, "WEB-1").last().unwrap(), "certificate_revoked");
    world.line(&format!("cert revoke {}", serial(world, "web-1"))).ok();
    assert!(events(world, "worker/web-1").contains(&"node_revoked".to_owned()));

    let _other = group.worker("web-2");
    let joined = world.line("cluster audit --node web-2 --event node_joined --json").ok().json();
    world
        .line(&format!("cert revoke --token {}", joined["entries"][0]["facts"]["token"].as_str().unwrap()))
        .ok();
    assert!(events(world, "web-2").contains(&"nodes_revoked".to_owned()));

    for name in ["ann", "anna"] {
        world.line(&format!("cert issue --cluster --role client {name} --output-dir out")).ok();
    }
    world.line(&format!("cert revoke {}", serial(world, "ann"))).ok();
    world.line("cert revoke service/anna").ok();
    for name in ["Ann", "anna"] {
        assert_eq!(events(world, name), ["service_certificate_issued", "certificate_revoked"], "{name}");
    }
    assert!(world.line("cluster audit --event revoked").failed(2, "CT-5101").stderr.contains("node_revoked"));
    let dashboard = Dashboard::start(world, &[]).entered();
    let (_, page) = dashboard.get("/audit?node=ANN&event=Certificate+Revoked");
    assert!(
        page.contains("name ann,")
            && !page.contains("name anna")
            && page.contains("value=\"certificate_revoked\" selected"),
        "{page}"
    );
    assert!(dashboard.get("/search?q=wEB").1.contains("/nodes/worker/Web-1"));
}

#[test]
fn a_temporary_certificate_expires_without_an_alarm_and_is_still_found() {
    let Some(world) = World::with_clock() else { return };
    let _manager = world.manager();
    let issued =
        world.line("cert issue --cluster --role client ann --lifetime 2h --output-dir out").ok().stdout;
    assert!(issued.contains("it is temporary"), "{issued}");
    world.line("cert issue --cluster --role client anna --output-dir out").ok();
    world.line("cert issue --cluster --role client annie --output-dir out").ok();
    world.line("cert revoke annie").ok();
    world.line("cert issue --cluster --role server demo.internal --lifetime 2h --output-dir out").ok();
    let alarms = || {
        let all = world.line("cluster status --json").json()["alarms"].as_array().unwrap().clone();
        Vec::from_iter(
            all.iter().map(|alarm| format!("{} {}", alarm["kind"], alarm["subjects"]).replace('"', "")),
        )
    };
    assert_eq!(alarms(), [""; 0]);
    world.advance_clock("100m");
    assert_eq!(alarms(), ["renewal_by_hand [demo.internal]"]);
    world.advance_clock("30m");
    assert_eq!(alarms(), ["service_expired [demo.internal]"]);

    let dashboard = Dashboard::start(&world, &["--write"]).entered();
    let (_, found) = dashboard.get("/search?q=ANN");
    let place =
        |name: &str| found.find(&format!(">{name}</span>")).unwrap_or_else(|| panic!("{name}: {found}"));
    assert!(place("ann") < place("anna") && place("anna") < place("annie"));
    let (_, file) = dashboard.get("/certs?name=ann&show=all&format=csv");
    assert!(
        file.contains("\r\n\"ann\",") && file.contains(",\"Held by\"") && !file.contains("anna"),
        "{file}"
    );
    // The alarm's remedy is to revoke the expired certificate.
    let (_, page) = dashboard.get("/certs?name=demo.internal&show=all");
    let serial = page.split("name=\"name\" value=\"").last().unwrap().split('"').next().unwrap();
    assert_eq!(dashboard.post("/revoke", &format!("name={serial}&confirmed=yes")).0, 200, "{page}");
    assert_eq!(alarms(), [""; 0]);
}
