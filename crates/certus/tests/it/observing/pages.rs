//! The pages say what the commands say.

use std::collections::BTreeSet;

use serde_json::Value;

use super::fixture::{Dashboard, Shop, worker};
use crate::support::cluster::Group;
use crate::support::harness::{World, service, until};

/// Each list: its path, the column of its file and the keys of its command's document that identify a row.
const LISTS: [(&str, &[&str], &str, &[&str]); 9] = [
    ("/nodes", &["node", "state"], "nodes", &["identity", "state"]),
    ("/certs", &["serial", "state"], "certificates", &["serial", "state"]),
    ("/map", &["caller", "server", "state"], "connections", &["caller", "server", "state"]),
    ("/tokens", &["token", "state"], "tokens", &["id", "state"]),
    ("/accounts", &["account"], "accounts", &["id"]),
    ("/audit", &["number"], "entries", &["number"]),
    ("/waiting", &["code"], "waiting", &["code"]),
    ("/rules", &["rule"], "rules", &["name"]),
    ("/workloads", &["workload", "state"], "rules", &["workload", "state"]),
];

fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).map(move |rest| rest.split(end).next().unwrap())
}

fn unescaped(html: &str) -> String {
    html.replace("&#39;", "'").replace("&#38;", "&").replace("&amp;", "&")
}

/// Returns each value of each filter on a page, as a query.
fn filters(page: &str) -> Vec<String> {
    let Some(form) = between(page, "<form class=\"fields\" method=\"get\"", "</form>").next() else {
        return Vec::new();
    };
    let mut all = Vec::new();
    for select in between(form, "<select name=\"", "</select>") {
        let name = select.split('"').next().unwrap();
        // One event in ten is enough.
        all.extend(
            between(select, "<option value=\"", "\"")
                .step_by(if name == "event" { 10 } else { 1 })
                .map(|value| format!("{name}={}", value.replace(' ', "+"))),
        );
    }
    for name in between(form, "<input type=\"text\" name=\"", "\"") {
        let values: &[&str] = match name {
            "prefix" | "name" => &["Web-", "print", "web-1", "-x"],
            "expiring" | "expiring_after" => &["7d", "100d"],
            "node" => &["db-1", "web-2"],
            "id" => &["0", "a"],
            other => panic!("no example for the filter {other}"),
        };
        all.extend(values.iter().map(|value| format!("{name}={value}")));
    }
    all
}

fn rows(list: &Value, keys: &[&str]) -> BTreeSet<String> {
    let text = |value: &Value| value.to_string().trim_matches('"').replace(' ', "_");
    list.as_array()
        .unwrap()
        .iter()
        .map(|row| Vec::from_iter(keys.iter().map(|key| text(&row[key]))).join(" "))
        .collect()
}

fn exported(dashboard: &Dashboard, address: &str) -> Value {
    let (_, file) = dashboard.get(&format!("{address}&format=json"));
    serde_json::from_str::<Value>(file.split_once("\r\n\r\n").unwrap().1).unwrap()["rows"].clone()
}

fn fill(world: &World) {
    world.line("cert issue --cluster --role server printer.internal --lifetime 5d --output-dir out").ok();
    world.line("cert issue --cluster --role server web-old.internal --output-dir out").ok();
    world.line("cert revoke web-old.internal").ok();
    world.line("token create --service --san *.apps.internal").ok();
    world.line("token create --role client --id bob").ok();
    world.line("workload allow shop --on web-*").ok();
    world.line("key new --out issuer.key").ok();
    world.write("issuer.json", &world.line("jwt keys issuer.key").ok().stdout);
    world.line("admit add ci --issuer ci --keys issuer.json --claim sub=job").ok();
}

#[test]
fn for_each_filter_the_command_of_the_page_gives_the_same_rows() {
    let shop = Shop::in_group(Group::of_one(&[]));
    let (group, world) = (&shop.group, &shop.group.world);
    let program = format!(
        "certificates: [{{names: [pg.internal], dir: pgtls, then: 'exit 1', check: {{address: '127.0.0.1:{}'}}}}]",
        service()
    );
    let _failing = worker(group, "pg-1", &program, &["--san", "pg.internal"]);
    ["gone", "off"].into_iter().for_each(|id| drop(group.worker(id)));
    world.line("cert revoke gone").ok();
    fill(world);
    shop.reported();
    let explain = || world.line("explain pg-1");
    until("the program fails", || explain().stdout.contains("CT-3130"), || explain().stdout);
    let dashboard = Dashboard::start(world, &[]).entered();

    let mut compared = 0;
    for (path, columns, list, keys) in LISTS {
        let single = filters(&dashboard.get(path).1);
        let combined = single.iter().zip(single.iter().rev()).map(|(one, other)| format!("{one}&{other}"));
        for query in single.iter().cloned().chain(combined).chain([String::new()]) {
            let address = format!("{path}?{query}");
            let (status, page) = dashboard.get(&address);
            if status == 400 && query.contains('&') {
                continue;
            }
            assert_eq!(status, 200, "{address}: {page}");
            let command =
                unescaped(between(&page, "<span class=\"command copied\"><code>", "</code>").next().unwrap());
            let words = Vec::from_iter(command.split(' ').skip(1).chain(["--json"]));
            let both = || {
                [
                    rows(&exported(&dashboard, &address), columns),
                    rows(&world.run(&words).ok().json()[list], keys),
                ]
            };
            // A row may change between the two.
            let are_equal = || both().windows(2).all(|both| both[0] == both[1]);
            until(&format!("{address} is `{command}`"), are_equal, || format!("{:#?}", both()));
            compared += 1;
        }
    }
    assert!(compared > 100, "{compared}");

    let (_, first) = dashboard.get("/");
    assert!(
        first.contains("CT-3325") && first.contains("CT-3130") && !first.contains("Nothing needs you"),
        "{first}"
    );
    let map = format!("/map?{}", between(&first, "href=\"/map?", "\"").next().unwrap());
    assert_eq!(exported(&dashboard, &map)[0]["state"], "refused", "{map}");
    let marks = Vec::from_iter(between(&first, "<a class=\"mark", "</a>"));
    for mark in &marks {
        let (address, number) = mark.split_once("href=\"").unwrap().1.split_once("\">").unwrap();
        assert_eq!(
            exported(&dashboard, &unescaped(address)).as_array().unwrap().len().to_string(),
            number,
            "{mark}"
        );
    }
    assert!(marks.len() >= 5, "{first}");

    let column = |path: &str, name: &str| {
        let all = exported(&dashboard, path);
        Vec::from_iter(all.as_array().unwrap().iter().map(|row| row[name].as_str().unwrap().to_owned()))
    };
    assert_eq!(column("/nodes?", "state")[..3], ["away", "program fails", "ok"]);
    assert_eq!([&column("/certs?", "state")[0], &column("/map?", "state")[0]], ["failing", "refused"]);
    let serial = column("/certs?prefix=printer", "serial").remove(0);
    for (address, text) in [
        ("/nodes/worker/pg-1", "CT-3130"),
        (&format!("/certs/{serial}"), "dns:printer.internal"),
        (&format!("/search?q={serial}"), "printer.internal"),
        ("/search?q=web", "/nodes/worker/web-2"),
        ("/search?q=sho", "/workloads/shop"),
        ("/search?q=ct-1108", "the identity is not accepted"),
        ("/workloads/shop", "no worker has a valid certificate"),
    ] {
        assert!(dashboard.get(address).1.contains(text), "{address}: {}", dashboard.get(address).1);
    }
}

#[test]
fn pages_leave_out_a_manager_that_hangs_and_name_it() {
    let group = Group::of_three();
    let dashboard = Dashboard::start(&group.world, &[]).entered();
    for id in ["m1", "m2"] {
        let is_away = || {
            let (status, file) = dashboard.get("/nodes?state=away&format=json");
            status == 200 && file.contains(&format!("manager/{id}"))
        };
        group.daemon(id).signal(rustix::process::Signal::STOP);
        until(
            "the pages name it",
            || is_away() && dashboard.get("/").1.contains(&format!("{id} does not answer")),
            || dashboard.get("/").1,
        );
        assert!(dashboard.get("/waiting").1.contains(&format!("{id} does not answer")));
        assert_eq!(group.world.line(&format!("explain {id} --json")).json()["state"], "away");
        group.daemon(id).signal(rustix::process::Signal::CONT);
        until("it is back", || !is_away(), || dashboard.get("/nodes").1);
    }
}
