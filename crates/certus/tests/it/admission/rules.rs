//! What a rule admits, and how that ends.

use serde_json::json;

use super::fixture::{Issuer, log_in, nodes, worker};
use crate::support::approvals::{login_url, on_terminal};
use crate::support::cluster::Group;
use crate::support::harness::{World, next_second, rotate, until};

#[test]
fn i6_only_a_matching_token_gets_a_certificate_and_a_refusal_never_shows_the_rule() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    let url = login_url(&world);
    issuer.rule(&world, "deploy", &["--grant", "operate", "--claim", "ref=refs/heads/*"]);
    let token = |mut changes: serde_json::Value| {
        changes["ref"] = "refs/heads/main".into();
        issuer.token(&changes)
    };
    let used = token(json!({}));
    assert_eq!(log_in(&world, &url, "job", &used).ok().json()["identity"], "spiffe://prod/client/ci-1");
    world.run(&["--home", "job", "token", "create"]).ok();
    let audit = || world.run(&["cluster", "audit", "--json"]).ok().stdout;
    let before = audit();
    assert!(["deploy", &issuer.url, "repo:shop"].iter().all(|fact| before.contains(fact)), "{before}");

    let forged = format!(
        "{}.{}",
        token(json!({ "run_id": 2 })).rsplit_once('.').unwrap().0,
        used.rsplit_once('.').unwrap().1
    );
    for (token, code) in [
        (token(json!({ "repository_id": "815" })), "CT-2111"),
        (token(json!({ "aud": "vault" })), "CT-2111"),
        (token(json!({ "iss": "http://127.0.0.1:1" })), "CT-2111"),
        (token(json!({ "exp": 4_000_000_000_u64 })), "CT-2111"),
        (token(json!({ "iat": 1, "exp": 2 })), "expired"),
        (token(json!({ "nonce": "certus-00", "run_id": 3 })), "CT-2104"),
        (token(json!({ "sub": "repo:other" })), "CT-2106"),
        (forged, "signature"),
        (used, "CT-2104"),
    ] {
        let test = world.run_with(world.command(&["admit", "test", "-"]), &token);
        assert!(test.code == 3 && test.stdout.contains(code), "{code}: {}", test.stdout);
        let said = log_in(&world, &url, "stranger", &token);
        let text = format!("{}{}", said.stdout, said.stderr);
        assert!(said.code != 0 && text.contains(code) && !text.contains(&token), "{code}: {text}");
        assert!(
            !text.contains("refs/heads/*") && !text.contains("deploy") && !text.contains("25h"),
            "{text}"
        );
    }
    assert_eq!(audit(), before);

    world.write_secret("other.jwt", &token(json!({ "repository_id": "815" })));
    let test = world.run(&["admit", "test", "other.jwt", "--json"]);
    let expected = json!([{ "claim": "repository_id", "expected": "4711", "actual": ["815"] }]);
    assert_eq!((test.code, &test.json()["rules"][0]["differences"]), (3, &expected));
    let public = [
        "admit",
        "add",
        "all",
        "--issuer",
        "https://token.actions.githubusercontent.com",
        "--claim",
        "ref=refs/heads/main",
    ];
    assert!(world.run(&public).failed(2, "CT-5101").stderr.contains("would let anybody join"));
    world.run(&["--home", "job", "admit", "remove", "deploy"]).failed(1, "CT-2201");
}

#[test]
fn a_client_logs_in_at_two_places_and_an_older_login_gains_no_other_rules_grant() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    let url = login_url(&world);
    issuer.rule(&world, "review", &["--grant", "read", "--claim", "ref=pull"]);
    issuer.rule(&world, "deploy", &["--grant", "operate", "--claim", "ref=main"]);
    let log_in = |home, branch: serde_json::Value| {
        log_in(&world, &url, home, &issuer.token(&json!({ "ref": branch })))
    };
    let may = |home, words: &[&str]| world.run(&[&["--home", home], words].concat()).code == 0;
    log_in("a", json!("pull")).ok();
    log_in("b", json!("pull")).ok();
    assert!(may("a", &["node", "list"]) && may("b", &["node", "list"]) && !may("a", &["token", "create"]));
    let both = log_in("c", json!(["pull", "main"]));
    assert!(format!("{}{}", both.stdout, both.stderr).contains("several join rules"));
    log_in("c", json!("main")).ok();
    assert!(may("c", &["token", "create"]) && !may("a", &["token", "create"]));

    // The removal of a person blocks her, and that of a rule does not.
    world.run(&["admit", "remove", "deploy", "--revoke"]).ok();
    assert!(!may("c", &["node", "list"]));
    log_in("d", json!("pull")).ok();
    world.run(&["cluster", "operators", "remove", "ci-1"]).ok();
    assert_ne!(log_in("e", json!("pull")).code, 0);
    world.run(&["token", "create", "--role", "client", "--grant", "read", "--id", "ci-1", "--replace"]).ok();
    assert_ne!(log_in("e", json!("pull")).code, 0, "that token is for the holder of its secret");
    world.run(&["block", "remove", "client/ci-1"]).ok();
    log_in("e", json!("pull")).ok();
}

#[test]
fn a_worker_renews_only_with_a_fresh_token_and_then_leaves_the_record() {
    let (group, issuer) = (Group::of_three(), Issuer::start());
    let world = &group.world;
    let (first, last) = (&group.every_address()[0], &group.every_address()[2]);
    let set_rule = |lifetime: &str| {
        let options =
            ["--lifetime", lifetime, "--san", "{host}.vm.internal", "--manager", first, "--replace"];
        issuer.rule(world, "machines", &options);
    };
    set_rule("1h");
    world.write_secret("vm.jwt", &issuer.token(&json!({ "host": "db" })));
    let url = login_url(world);
    let url = format!("certus://{last}#{}", url.split_once('#').unwrap().1);
    let vm =
        world.daemon(&["worker", "start", "--manager", &url, "--oidc", "file:vm.jwt", "--data-dir", "vm"]);
    vm.wait_for_log("watching the managers");
    rotate(world, &vm, "ci-1");
    let info = world.run(&["node", "info", "ci-1", "--json"]).ok().json();
    assert_eq!(
        (&info["admission"]["rule"], &info["names"]),
        (&json!("machines"), &json!(["db.vm.internal"])),
        "{info:#}"
    );

    // A stolen token does not replace the machine.
    until("it is connected", || nodes(world, &["--connected"]) == "ci-1", || vm.log());
    world.write_secret("thief.jwt", &issuer.token(&json!({ "host": "db" })));
    let thief = worker(world, "thief");
    thief.wait_for_log("is connected");
    drop(thief);

    // Only the certificate that must expire is short-lived.
    set_rule("10s");
    rotate(world, &vm, "ci-1");
    world.write_secret("vm.jwt", &issuer.token(&json!({ "host": "db", "repository_id": "815" })));
    vm.wait_for_log("no join rule matches this JWT");
    until("it is forgotten", || nodes(world, &["--all"]).is_empty(), || vm.log());
    let attempts = || vm.log().matches("cannot join again").count();
    let before = attempts();
    until("it tries to join although its record is gone", || attempts() > before, || vm.log());
    set_rule("1h");
    world.write_secret("vm.jwt", &issuer.token(&json!({ "host": "db" })));
    until("it joins again", || nodes(world, &["--connected"]) == "ci-1", || vm.log());

    assert_eq!(vm.end(), 0);
    until("it leaves the list", || nodes(world, &[]).is_empty(), String::new);
    assert!(!world.run(&["cluster", "status"]).ok().stdout.contains("ci-1"));
    let forgetful = world.run(&["worker", "start", "--data-dir", "vm"]);
    assert!(forgetful.code == 2 && forgetful.stderr.contains("add --oidc"), "{}", forgetful.stderr);
    let audit = world.run(&["cluster", "audit", "--node", "ci-1"]).ok().stdout;
    assert!(audit.lines().any(|line| line.contains("joined") && line.contains("127.0.0.1")), "{audit}");
    let vm = worker(world, "vm");
    vm.ready(&world.path("vm"));
    until("it is connected", || nodes(world, &["--connected"]) == "ci-1", || vm.log());
    world.run(&["admit", "remove", "machines", "--revoke"]).ok();
    assert_ne!(vm.ended(), 0);
}

#[test]
fn a_worker_is_not_replaced_while_a_silent_manager_may_have_it() {
    let (mut group, issuer) = (Group::of_three(), Issuer::start());
    issuer.rule(&group.world, "machines", &[]);
    let silent = group.follower();
    let url = login_url(&group.world);
    let url = format!("certus://{}#{}", group.place(&group.leader()).address, url.split_once('#').unwrap().1);
    let join = |world: &World, dir: &str| {
        world.write_secret("vm.jwt", &issuer.token(&json!({})));
        world.daemon(&["worker", "start", "--manager", &url, "--oidc", "file:vm.jwt", "--data-dir", dir])
    };
    let first = join(&group.world, "first");
    first.wait_for_log("watching the managers");
    assert_eq!(first.end(), 0);
    until("it is gone", || nodes(&group.world, &["--connected"]).is_empty(), String::new);

    // To the others, this looks like a manager that still has the worker.
    group.kill(&silent);
    join(&group.world, "second").wait_for_log("may be connected to a manager that does not answer");
    group.start(&silent);
    join(&group.world, "third").wait_for_log("watching the managers");
}

#[test]
fn a_compromised_manager_suspends_the_rules_until_an_admin_confirms_them() {
    let (mut group, issuer) = (Group::of_three(), Issuer::start());
    issuer.rule(&group.world, "deploy", &["--grant", "operate"]);
    let since = next_second();
    let stolen = group.follower();
    let url = login_url(&group.world);
    let url = format!("certus://{}#{}", group.place(&group.leader()).address, url.split_once('#').unwrap().1);
    log_in(&group.world, &url, "before", &issuer.token(&json!({}))).ok();
    group.kill(&stolen);
    let world = &group.world;
    let report = world.run(&["manager", "remove", &stolen, "--compromised", "--yes"]).stdout;
    assert!(report.contains("certus admit confirm"), "{report}");
    assert_ne!(world.run(&["--home", "before", "node", "list"]).code, 0);
    let refused = log_in(world, &url, "after", &issuer.token(&json!({})));
    assert!(format!("{}{}", refused.stdout, refused.stderr).contains("suspended"));
    assert!(world.run(&["cluster", "status"]).stdout.contains("is suspended since a compromise (CT-3331)"));
    let confirm = |since| world.line(&format!("admit confirm --unchanged-since {since} --json"));
    assert_ne!(confirm(next_second()).code, 0, "that is after the report");
    assert_eq!(confirm(since).ok().json()["confirmed"], 1);
    log_in(world, &url, "after", &issuer.token(&json!({}))).ok();
}

#[test]
fn a_node_names_its_rule_and_leaves_it_with_a_join_token_from_any_source() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    issuer.rule(&world, "one", &[]);
    issuer.rule(&world, "other", &[]);
    for (run, source) in ["CERTUS_TOKEN", "token_file"].into_iter().enumerate() {
        world.write_secret("vm.jwt", &issuer.token(&json!({ "run_id": run })));
        assert!(world.line("admit test vm.jwt").stdout.contains("several join rules"));
        assert_eq!(world.line("admit test vm.jwt --rule other --json").ok().json()["rule"], "other");
        let start =
            || world.command(&["worker", "start", "--manager", &login_url(&world), "--data-dir", source]);
        let rule_after = |command| {
            let vm = world.daemon_with(command);
            vm.wait_for_log("watching the managers");
            assert_eq!(vm.end(), 0);
            world.line(&format!("node info ci-{run} --json")).ok().json()["admission"]["rule"].clone()
        };
        let mut by_rule = start();
        by_rule.env("CERTUS_OIDC", "file:vm.jwt").env("CERTUS_RULE", "other");
        assert_eq!(rule_after(by_rule), "other");

        let mut wrong = start();
        wrong.env("CERTUS_TOKEN", world.line("token create").ok().stdout.trim());
        world.run_with(wrong, "").failed(1, "CT-2106");

        let token = world.line(&format!("token create --id ci-{run} --replace")).ok().stdout;
        let file = world.write_secret("join.token", &token);
        let mut by_token = start();
        match source {
            "token_file" => by_token
                .arg("--config")
                .arg(world.write("vm.yaml", &format!("token_file: {}", file.display()))),
            variable => by_token.env(variable, token.trim()),
        };
        assert!(rule_after(by_token).is_null() && rule_after(start()).is_null());
    }
}

#[test]
fn a_rule_for_an_unknown_issuer_says_whom_it_admits_and_asks_on_a_terminal() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    let add = format!("admit add ci --issuer {}", issuer.url);
    let note = world.line(&format!(r"{add} --claim-any team=a\,b,c --grant admin")).ok().stderr;
    assert!(note.contains("everybody") && note.contains("team=a,b or c"), "{note}");
    assert!(world.line(&format!("{add} --replace --reset")).failed(2, "CT-5101").stderr.contains("--force"));
    world.line(&format!("{add} --replace --reset --force")).ok();
    if !test_requirements::has_program("python3") {
        return;
    }
    for (options, answer, expected) in [
        ("read", "n", "read"),
        ("operate", "n", "read"),
        ("operate", "y", "operate"),
        ("admin --force", "n", "admin"),
    ] {
        let code = on_terminal(&world, &format!("{add} --replace --claim team=a --grant {options}"), answer);
        assert_eq!(code == 0, options.starts_with(expected));
        assert_eq!(world.line("admit list --json").ok().json()["rules"][0]["grant"], expected);
    }
}

#[test]
fn the_line_in_a_refusal_hands_an_id_over_to_that_subject_only() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    issuer.rule(&world, "jobs", &["--grant", "read"]);
    let url = login_url(&world);
    let job = |sub: &str| {
        world.write_secret("job.jwt", &issuer.token(&json!({ "sub": sub })));
        world.line(&format!("--home {sub} login {url} --oidc file:job.jwt"))
    };
    job("first").ok();
    world.line("token create --role client --id ci-1 --replace").ok();
    let refusal = job("second").failed(1, "CT-2106").stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    let line = &refusal[refusal.find("token create").unwrap()..refusal.find("--subject second").unwrap()];
    assert_ne!(world.line(&format!("{} --subject second", line.trim().replace("http:", "https:"))).code, 0);
    world.line(&format!("{line}--subject second")).ok();
    assert!(world.line("token list").ok().stdout.contains("for subject second"));
    job("third").failed(1, "CT-2106");
    job("second").ok();
    assert_ne!(world.line("--home first node list").code, 0);
    assert!(world.line("cluster audit --json").ok().stdout.contains("hand_over_allowed"));
}

#[test]
fn a_worker_that_was_revoked_while_it_was_off_joins_at_its_first_start() {
    let (world, issuer) = (World::new(), Issuer::start());
    let _manager = world.manager();
    for _ in 0..2 {
        issuer.rule(&world, "machines", &[]);
        world.write_secret("vm.jwt", &issuer.token(&json!({})));
        let vm = worker(&world, "vm");
        vm.wait_for_log("watching the managers");
        assert_eq!(vm.end(), 0);
        world.line("admit remove machines --revoke --yes").ok();
    }
}
