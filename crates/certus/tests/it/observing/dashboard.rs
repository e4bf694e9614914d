//! The dashboard's guards, grants and files, without a browser.

use super::fixture::Dashboard;
use crate::support::approvals::{login_url, waiting};
use crate::support::cluster::Group;
use crate::support::harness::{World, until};

#[test]
fn only_the_operators_browser_gets_a_page() {
    let world = World::new();
    let _manager = world.manager();
    let dashboard = Dashboard::start(&world, &["--write"]);
    let refused = |(status, response): (u16, String), sentence: &str| {
        assert!(
            status == 403 && response.contains(sentence) && !response.contains(".localhost"),
            "{response}"
        );
    };
    refused(dashboard.get("/"), "has not opened the link");
    refused(dashboard.get("/enter?k=00"), "incomplete");
    let dashboard = dashboard.entered();
    let (host, cookie) = (&*dashboard.host, &*dashboard.cookie);
    refused(
        dashboard.send(&format!("GET {}", dashboard.link()), &[("Host", host)], ""),
        "run `certus dashboard` again",
    );
    let port = host.rsplit(':').next().unwrap();
    for other in ["127.evil.example", "localhost.evil.example", "localhost", "certus-0.localhost"] {
        refused(
            dashboard.send("GET /", &[("Host", &format!("{other}:{port}")), ("Cookie", cookie)], ""),
            "address",
        );
    }
    let own = [("Host", host), ("Cookie", cookie)];
    for origin in [&[][..], &[("Origin", "null")], &[("Origin", "http://127.0.0.1:1")]] {
        refused(
            dashboard.send("POST /create-token", &[&own[..], origin].concat(), "confirmed=yes"),
            "own pages",
        );
    }
    assert_eq!(dashboard.get("/create-token?confirmed=yes").0, 404);
    assert!(dashboard.post("/create-token", "").1.contains("nothing has changed yet"));
    let tokens = || world.run(&["token", "list", "--json"]).ok().json()["tokens"].as_array().unwrap().len();
    assert_eq!(tokens(), 0);
    assert!(dashboard.post("/create-token", "confirmed=yes").1.contains("stored nowhere") && tokens() == 1);
    // A double click sends the same form twice.
    let (_, dry_run) = dashboard.post("/create-token", "");
    let form = dry_run.split("name=\"form\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    let send = || dashboard.post("/create-token", &format!("confirmed=yes&form={form}")).1;
    let [first, second] =
        [send(), send()].map(|response| response.split_once("\r\n\r\n").unwrap().1.to_owned());
    assert!(first.contains("stored nowhere") && first == second && tokens() == 2, "{second}");
    assert_eq!(
        (dashboard.post("/create-token", &format!("confirmed=yes&uses=2&form={form}")).0, tokens()),
        (400, 2)
    );
    assert_eq!(dashboard.post("/create-token", "node=x1&uses=5").0, 400);

    let (status, page) = dashboard.get("/");
    assert!(
        status == 200 && page.contains("default-src 'none'") && page.contains("Nothing needs you"),
        "{page}"
    );
    assert_eq!(
        ["/certs?expiring=soon", "/nodes?after=z", "/nodes/nobody"].map(|path| dashboard.get(path).0),
        [400, 400, 404]
    );
    let reading = Dashboard::start(&world, &[]).entered();
    refused(reading.post("/create-token", "confirmed=yes"), "--write");
    assert!(!reading.get("/tokens").1.contains("method=\"post\""));
}

#[test]
fn a_request_is_approved_by_its_key_and_the_grant_read_changes_nothing() {
    let world = World::new();
    let _manager = world.manager();
    let dashboard = Dashboard::start(&world, &["--write"]).entered();
    let login = world.daemon(&["--home", "bob", "login", &login_url(&world), "--id", "bob"]);
    until("bob waits", || !waiting(&world).is_empty(), || login.log());
    let request = waiting(&world).remove(0);
    let name = format!("name={}", request["code"].as_str().unwrap().replace('-', ""));
    let digits = &request["key_hash"].as_str().unwrap()[..4];
    assert!(dashboard.get("/").1.contains("client/bob"));
    let form = || {
        let (_, dry_run) = dashboard.post("/approve", &name);
        let hidden = dry_run.split("type=\"hidden\" name=\"").skip(1);
        let hidden = hidden.map(|rest| rest.split("\">").next().unwrap().replace("\" value=\"", "="));
        (hidden.collect::<Vec<_>>().join("&"), dry_run)
    };
    let (first, dry_run) = form();
    let wrong = dashboard.post("/approve", &format!("{first}&grant=admin&digits=zzzz"));
    assert!(wrong.0 == 400 && wrong.1.contains("required aria-invalid"), "{}", wrong.1);
    // Four digits may be part of another hash.
    let short = &request["key_hash"].as_str().unwrap()[..6];
    for page in [dry_run, wrong.1, dashboard.get("/waiting").1, dashboard.get("/waiting?format=csv").1] {
        assert!(!page.contains(short) && !page.contains(&format!("{digits}…")), "{page}");
    }
    for (form, why) in [
        (format!("{first}&digits={digits}"), "a form has one attempt"),
        (form().0, "no digits were compared"),
        (format!("{name}&confirmed=yes&request=00&digits={digits}"), "the dry run was for another key"),
    ] {
        assert_eq!(dashboard.post("/approve", &form).0, 400, "{why}");
    }
    assert_eq!(dashboard.post("/approve", &format!("{}&digits={digits}", form().0)).0, 200);
    assert_eq!(login.ended(), 0);

    let bobs = Dashboard::start(&world, &["--write", "--home", "bob"]).entered();
    for path in ["/tokens", "/certs", "/nodes/client/bob"] {
        let (status, page) = bobs.get(path);
        assert!(status == 200 && !page.contains("method=\"post\""), "{page}");
    }
    let (status, page) = bobs.post("/create-token", "confirmed=yes");
    assert!(
        status == 403 && page.contains("CT-2201") && page.contains("operators grant bob operate"),
        "{page}"
    );
    world.run(&["cluster", "operators", "remove", "bob"]).ok();
    until(
        "bob is told to log in",
        || bobs.get("/").1.contains("certus --home bob login"),
        || bobs.get("/").1,
    );
}

#[test]
fn text_of_others_stays_text_in_pages_and_files() {
    let world = World::new();
    let _manager = world.manager();
    let subject = "=<img src=x onerror=alert(1)>";
    world
        .run(&["cert", "issue", "--cluster", "--role", "client", "--output-dir", "out", "--cn", subject])
        .ok();
    let dashboard = Dashboard::start(&world, &[]).entered();
    let (_, page) = dashboard.get("/certs?kind=services");
    assert!(page.contains("img src=x") && !page.contains("<img src=x"), "{page}");
    for path in ["/", "/audit", "/map?node=%22%3E%3Cimg+src=x", "/explain?from=%3Cimg+src=x&to=b"] {
        assert!(!dashboard.get(path).1.contains("<img src=x"), "{path}");
    }
    let (_, file) = dashboard.get("/certs?kind=services&format=csv");
    assert!(file.contains("\r\n\"'=<img"), "{file}");
    assert!(dashboard.get("/audit").1.contains("is intact"));
}

#[test]
fn the_dashboard_warns_of_an_outdated_list_until_the_majority_is_back() {
    let mut group = Group::of(2, None, &[]);
    let dashboard = Dashboard::start(&group.world, &[]).entered();
    let warns = || match dashboard.get("/tokens") {
        (200, page) => Some(page.contains("may be outdated")),
        _ => None,
    };
    group.kill("m2");
    until("it refuses", || dashboard.get("/tokens").1.contains("allow-reads"), || group.logs());
    group.allow_reads("m1");
    until("it warns", || warns() == Some(true), || group.logs());
    group.start("m2");
    until("the warning ends", || warns() == Some(false), || group.logs());
}
