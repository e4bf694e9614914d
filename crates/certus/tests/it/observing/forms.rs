//! The dashboard's forms, without a browser.

use super::fixture::{Dashboard, Shop};
use crate::support::cluster::Group;
use crate::support::harness::until;

/// Returns the name of the field that a page marks as wrong.
fn marked(page: &str) -> &str {
    let before = page.split(" aria-invalid=\"true\"").next().filter(|before| before.len() < page.len());
    before.map_or("", |before| before.rsplit(" name=\"").next().unwrap().split('"').next().unwrap())
}

#[test]
fn an_error_keeps_the_form_and_marks_its_field() {
    let group = Group::of_one(&[]);
    let _worker = group.worker("web-1");
    let dashboard = Dashboard::start(&group.world, &["--write"]).entered();
    for ((status, page), field, kept) in [
        (dashboard.post("/create-token", "node=db-1&lifetime=soon"), "lifetime", "value=\"db-1\""),
        (dashboard.post("/create-token", "role=manager&uses=1"), "node", "value=\"manager\" selected"),
        (dashboard.post("/create-token", "node=web-1"), "replace", "already exists"),
        (dashboard.get("/certs?prefix=web&expiring=soon"), "expiring", "“Expires within”"),
        (dashboard.get("/explain?from=web-1&to=nobody"), "to", "value=\"web-1\""),
        (dashboard.get("/explain?from=nobody&to=web-1"), "from", "value=\"web-1\""),
        (dashboard.get("/explain?code=CT-9"), "code", "value=\"CT-9\""),
    ] {
        assert!(
            (400..500).contains(&status) && marked(&page) == field && page.contains(kept),
            "{field}: {page}"
        );
        assert!(!page.contains("<dt>field") && !page.contains(&format!("<code>{field}</code>")), "{page}");
    }
}

#[test]
fn a_token_for_a_revoked_id_replaces_it_and_comes_with_its_command() {
    let group = Group::of_one(&[]);
    let world = &group.world;
    drop(group.worker("web-1"));
    world.line("cert revoke web-1").ok();
    let dashboard = Dashboard::start(world, &["--write"]).entered();
    let (status, refused) = dashboard.post("/create-token", "node=web-1");
    assert!(status == 400 && refused.contains("worker/web-1 is blocked"), "{refused}");
    let (_, created) = dashboard.post("/create-token", "node=web-1&replace=yes&services=shop&confirmed=yes");
    let copied =
        created.split("<span class=\"copied\"><code>").skip(1).map(|rest| rest.split('<').next().unwrap());
    let [token, command] = Vec::from_iter(copied)[..] else { panic!("{created}") };
    world.write("join.token", token);
    let _joined = world.start("new", command.strip_prefix("certus ").unwrap());
    let state = || world.line("explain web-1 --json").json()["state"].clone();
    until("it is back", || state() == "ok", || state().to_string());
    assert!(world.line("node info web-1").ok().stdout.contains("shop"));
}

#[test]
fn the_overview_leads_to_the_cause_and_the_map_shows_a_revocation_by_serial() {
    let shop = Shop::in_group(Group::of_one(&[]));
    let world = &shop.group.world;
    shop.reported();
    // An operator with the id of a worker must not make the links ambiguous.
    world.write("twin.token", &world.line("token create --role client --id web-2").ok().stdout);
    world
        .line(&format!("--home twin login certus://{} --token-file twin.token", shop.group.addresses()))
        .ok();
    let dashboard = Dashboard::start(world, &["--write"]).entered();
    let (_, first) = dashboard.get("/");
    assert!(first.contains("/explain?code=CT-11") && first.contains("next successful call"), "{first}");
    let link = first.split("href=\"/explain?from=").nth(1).unwrap().split('"').next().unwrap();
    let (status, answer) =
        dashboard.get(&format!("/explain?from={}", link.replace("&#38;", "&").replace("&amp;", "&")));
    assert!(status == 200 && answer.contains("cannot reach db-1"), "{answer}");

    let (_, page) = dashboard.get("/nodes/worker/web-1");
    assert!(page.contains(">Revoke node<") && page.contains(">Revoke certificate<"), "{page}");
    let serial = page.split("href=\"/certs/").nth(1).unwrap().split('"').next().unwrap();
    assert_eq!(dashboard.post("/revoke", &format!("name={serial}&confirmed=yes")).0, 200);
    assert!(dashboard.get("/audit?node=web-1").1.contains(">node revoked<"));
    let map = || dashboard.get("/map?node=web-1&format=json").1;
    until("the map shows it", || map().contains("\"state\":\"revoked\""), map);
}

#[test]
fn a_reason_that_revokes_more_gets_a_second_dry_run() {
    let group = Group::of_one(&[]);
    let (world, worker) = (&group.world, group.worker("web-1"));
    let newest =
        || world.line("cert list --name web-1 --json").ok().json()["certificates"][0]["serial"].clone();
    let older = newest();
    world.line("cert rotate web-1").ok();
    until("it has renewed", || newest() != older, || worker.log());
    let dashboard = Dashboard::start(world, &["--write"]).entered();
    let confirm = |reason: &str| {
        let name = older.as_str().unwrap();
        dashboard
            .post("/revoke", &format!("name={name}&confirmed=yes&previewed=unspecified&reason={reason}"))
            .1
    };
    let again = confirm("key-compromise");
    assert!(
        again.contains("nothing has changed yet")
            && again.contains("name=\"previewed\" value=\"key-compromise\""),
        "{again}"
    );
    let done = confirm("superseded");
    assert!(done.contains("1 certificate revoked"), "{done}");
    assert_eq!(world.line("explain web-1 --json").json()["state"], "ok");
}
