//! `certus login --sso` at npm's `oidc-provider`. `provider.mjs` runs it, and plays the person.

use std::path::Path;
use std::process::Command;

use certus_client::api::{ByRule, redeem_code};
use certus_pki::{Explain, KeyType, Lifetime, PrivateKey, Role};
use certus_sources::oidc::{Code, Provider, ProviderClient, Tokens};
use certus_wire::v1;
use test_requirements::{has_program, missing};

use super::manual::rule_line;
use crate::support::approvals::login_url;
use crate::support::harness::{Daemon, World, port, until};

const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/browser");
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/admission/provider.mjs");

/// A cluster and a provider.
struct Company {
    provider: Daemon,
    _manager: Daemon,
    world: World,
    issuer: String,
    redirect_port: String,
    /// The options of a first login.
    sso: String,
}

fn node(world: &World, words: &[&str]) -> Command {
    world.command_of("node".as_ref(), &[&[SCRIPT, TOOLS], words].concat())
}

impl Company {
    fn with(provider: &str) -> Option<Company> {
        has_program("node").then_some(())?;
        if !Path::new(TOOLS).join("node_modules/oidc-provider").exists() {
            missing("oidc-provider is not installed (.ci/run --install-only)");
            return None;
        }
        let world = World::new();
        world.write(
            "groups.json",
            r#"{"ann": ["dev", "ops"], "bob": ["ops"], "max": ["ops"], "twin": ["ops"], "ann2": ["ops"], "sam": ["sre"], "eve": ["dev"]}"#,
        );
        let [own_port, redirect_port] = [port(), port()].map(|port| port.to_string());
        let mut serve = node(&world, &["serve", &own_port, provider]);
        serve.env("REDIRECT_PORT", &redirect_port);
        let (provider, _manager) = (world.daemon_with(serve), world.manager());
        until("the provider listens", || provider.out().contains("listening"), || provider.log());
        let sso = format!("{} --sso", login_url(&world));
        Some(Company {
            provider,
            _manager,
            world,
            issuer: format!("http://127.0.0.1:{own_port}"),
            redirect_port,
            sso,
        })
    }

    fn rule(&self, options: &str) {
        self.world
            .line(&format!("admit add staff --replace --issuer {} --client-id certus {options}", self.issuer))
            .ok();
    }

    /// Saves the provider's keys, and returns the option for them.
    fn keys(&self) -> String {
        let keys =
            self.world.run_with(node(&self.world, &["visit", &format!("{}/jwks", self.issuer), ""]), "");
        self.world.write("keys.json", &keys.ok().stdout);
        "--keys keys.json".to_owned()
    }

    /// Starts a login, and returns it with the address that it shows.
    fn begin(&self, name: &str, options: &str) -> (Daemon, String) {
        let mut command = self.world.command(&["--home", name, "login"]);
        // No browser of this machine is started.
        command.args(options.split_whitespace()).env("SSH_CONNECTION", "yes");
        let login = self.world.daemon_with(command);
        let link = || {
            login
                .log()
                .split_inclusive('\n')
                .find_map(|line| Some(line[line.find(&self.issuer)?..].strip_suffix('\n')?.to_owned()))
        };
        until("it shows the address", || link().is_some(), || login.log());
        let link = link().unwrap();
        (login, link)
    }

    fn finish(&self, name: &str, (login, link): (Daemon, String)) -> Result<String, String> {
        self.world.run_with(node(&self.world, &["visit", &link, name]), "").ok();
        outcome(login)
    }

    fn log_in(&self, name: &str, options: &str) -> Result<String, String> {
        self.finish(name, self.begin(name, options))
    }
}

/// Returns what a login has said.
fn outcome(login: Daemon) -> Result<String, String> {
    let path = login.log_path().to_owned();
    let (code, log) = (login.ended(), std::fs::read_to_string(path).unwrap());
    if code == 0 { Ok(log) } else { Err(log) }
}

#[test]
fn a_person_logs_in_by_both_flows_until_she_leaves_the_group() {
    let Some(company) = Company::with("") else { return };
    let Company { world, sso, issuer, .. } = &company;
    let status = |name| world.run(&["--home", name, "cluster", "status"]);
    company.rule("--claim-any groups=ops,sre --grant operate --lifetime 1h");
    for (name, flow) in [("ann", ""), ("sam", "--no-browser")] {
        company.log_in(name, &format!("{sso} {flow}")).unwrap();
        status(name).ok();
    }
    assert!(company.log_in("sam", "").unwrap().contains("with the code"));
    let audit = world.line("cluster audit").ok().stdout;
    let facts = ["ann-example.org_", "staff", issuer, "subject ann"];
    assert!(audit.lines().any(|line| facts.iter().all(|fact| line.contains(fact))), "{audit}");
    let log = company.log_in("eve", sso).unwrap_err();
    assert!(log.contains("groups=dev") && !log.contains("=ops") && !log.contains("admit test"), "{log}");

    company.rule("--claim groups=ops --grant operate --lifetime 10s");
    company.log_in("ann", "").unwrap();
    world.write("groups.json", r#"{"ann": ["dev"]}"#);
    // A login that waits holds up neither her commands nor another login.
    let _waiting = company.begin("ann", "");
    until("her access ends", || status("ann").stderr.contains("login --sso"), String::new);
    company.log_in("ann", "--sso").unwrap_err();
}

#[test]
fn the_manuals_rule_for_each_provider_works_with_its_stand_in() {
    for name in ["okta", "auth0", "entra", "keycloak", "gitlab", "google"] {
        let Some(company) = Company::with(name) else { return };
        let (line, issuer) = rule_line(name);
        let line = line.replace("8250", &company.redirect_port).replace(" ID ", " certus ");
        company.world.line(&line.replace(issuer.trim_end_matches('/'), &company.issuer)).ok();
        // Its logins are complete, so the block of a stranger stops nobody.
        let kind = if name == "gitlab" { "--as email" } else { "" };
        company.world.line(&format!("block add stranger@example.org {kind}")).ok();
        company.log_in("ann", &company.sso).expect(name);
        let device = company.begin("bob", &format!("{} --no-browser", company.sso));
        until("it has polled", || company.provider.out().contains("pending"), || device.0.log());
        company.finish("bob", device).expect(name);
        let refusal = company.log_in("eve", &company.sso).expect_err(name);
        assert!(refusal.contains("CT-2111") && refusal.contains("differs"), "{name}: {refusal}");
        company.world.line("--home bob node list").ok();
        company.world.line("block add bob@example.org").ok();
        assert!(company.log_in("bob", "--sso").expect_err(name).contains("blocked"));
    }
}

#[test]
fn a_person_learns_what_her_provider_lacks_or_refuses() {
    let Some(company) = Company::with("entra") else { return };
    company.rule("--redirect-uri http://localhost --claim roles=ops");
    let refusal = company.log_in("ann", &company.sso).unwrap_err();
    assert!(refusal.contains("email_verified") && refusal.contains("--id"), "{refusal}");

    company.world.write("token.status", "502");
    let (login, _) = company.begin("bob", &format!("{} --no-browser", company.sso));
    login.wait_for_log("502 Bad Gateway");
    company.world.write("token.status", "403");
    assert!(outcome(login).unwrap_err().contains("403 Forbidden"));

    let Some(company) = Company::with("keycloak") else { return };
    company.rule("--claim groups=/ops");
    let refusal = company.log_in("ann", &company.sso).unwrap_err();
    assert!(refusal.contains("invalid_scope") && refusal.contains("--scope"), "{refusal}");

    let Company { provider, world, issuer, .. } = &company;
    provider.signal(rustix::process::Signal::KILL);
    let doctor = || world.line("doctor").stdout;
    until(
        "doctor names the issuer",
        || doctor().contains(&format!("cannot read the keys of {issuer}")),
        doctor,
    );
}

#[test]
fn i10_a_blocked_person_stays_out_if_her_address_is_withheld() {
    let Some(company) = Company::with("thin") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--claim roles=ops --id {sub}");
    world.line("block add ann@example.org").ok();
    company.log_in("bob", sso).unwrap();
    let (login, link) = company.begin("ann", sso);
    assert!(
        company.finish("ann", (login, link.replace("+email", ""))).unwrap_err().contains("no e-mail address")
    );
    for status in ["503", "401"] {
        world.write("userinfo.status", status);
        assert!(company.log_in("ann", sso).unwrap_err().contains(&format!("status {status}")));
    }
}

#[test]
fn userinfo_counts_only_with_an_access_token_of_the_same_login() {
    let Some(company) = Company::with("thin") else { return };
    let Company { world, issuer, .. } = &company;
    company.rule("--claim groups=ops --grant admin");
    world.line(&format!("admit add readers --issuer {issuer} --client-id wiki --claim groups=ops")).ok();
    let managers = &[world.manager_address().to_string()];
    let pin = login_url(world).split_once('#').unwrap().1.parse().unwrap();
    let clock = &certus_node::system_clock();
    let tokens = async |name: &str, id: &str| {
        let client = ProviderClient { issuer: issuer.clone(), id: id.into(), ..Default::default() };
        let provider = Provider::discover(client).await.unwrap();
        let login = provider.in_browser("any").await.unwrap();
        world.run_with(node(world, &["visit", &login.url, name]), "").ok();
        let manager = |code: Code| async move {
            let request = v1::RedeemCodeRequest {
                issuer: issuer.clone(),
                client_id: id.into(),
                code: code.value.to_string(),
                code_verifier: code.verifier.to_string(),
                redirect_uri: code.redirect.unwrap(),
            };
            let without_rule = v1::RedeemCodeRequest { client_id: "other".into(), ..request.clone() };
            assert!(redeem_code(managers, pin, without_rule, clock).await.is_none());
            let reply = redeem_code(managers, pin, request, clock).await.unwrap();
            Some(Ok(Tokens {
                id: reply.id_token.into(),
                access: reply.access_token.into(),
                tag: reply.tag,
                scope: String::new(),
            }))
        };
        login.tokens(manager).await.unwrap()
    };
    let join = async |id: &str, access_token: &str, tag: &[u8]| {
        let (key, name) = (&PrivateKey::generate(KeyType::P256).ok().unwrap(), &"pc".parse().unwrap());
        let join = certus_node::RuleJoin {
            managers,
            pin,
            role: Role::Client,
            name,
            key,
            timeout: Lifetime::from_secs(20),
            clock,
        };
        let joined = join.with_token(id, ByRule { name: Some("staff"), access_token, tag }).await;
        joined.map(drop).map_err(|why| why.explain().to_string())
    };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (own, wiki) = (tokens("eve", "certus").await, tokens("eve", "wiki").await);
        for tag in [&[][..], &own.tag, &wiki.tag] {
            let refusal = join(&own.id, &wiki.access, tag).await.unwrap_err();
            assert!(refusal.contains("not asked"), "{refusal}");
        }
        assert!(join(&own.id, &own.access, &own.tag).await.unwrap_err().contains("groups=dev"));
        let ann = tokens("ann", "certus").await;
        join(&ann.id, &ann.access, &ann.tag).await.unwrap();
    });
}

#[test]
fn i6_a_manager_sends_few_and_short_codes_to_the_provider() {
    let Some(company) = Company::with("thin") else { return };
    let Company { world, issuer, .. } = &company;
    company.rule("--claim groups=ops");
    let managers = &[world.manager_address().to_string()];
    let pin = login_url(world).split_once('#').unwrap().1.parse().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let is_sent = |bytes: usize| {
        let request = v1::RedeemCodeRequest {
            issuer: issuer.clone(),
            client_id: "certus".into(),
            code: "c".repeat(bytes),
            ..Default::default()
        };
        runtime.block_on(redeem_code(managers, pin, request, &certus_node::system_clock())).is_some()
    };
    assert!(!is_sent(certus_pki::defaults::RULE_TOKEN_BYTES_MAX + 1));
    let begin = std::time::Instant::now();
    let sent = (0..120).filter(|_| is_sent(40)).count() as u64;
    // A burst of 40, then four a second.
    assert!((40..=40 + 4 * (begin.elapsed().as_secs() + 1)).contains(&sent), "{sent}");
}

#[test]
fn her_machine_redeems_the_code_if_the_provider_keeps_the_managers_out() {
    let Some(company) = Company::with("gitlab") else { return };
    company.rule("--scope email --claim groups=acme/ops");
    company.world.write("once.status", "503");
    company.log_in("ann", &company.sso).expect("the manager tries again");
    for (status, flow) in [("302", ""), ("403", ""), ("403", "--no-browser")] {
        let log_in = |rule| {
            company.rule(rule);
            company.world.write("once.status", status);
            company.log_in("ann", &format!("{} {flow}", company.sso))
        };
        log_in("--scope email --claim email=ann@example.org").unwrap();
        let refusal = log_in("--scope email --claim groups=acme/ops").unwrap_err();
        assert!(refusal.contains("not asked") && refusal.contains("log in again"), "{refusal}");
    }
}

#[test]
fn i10_a_block_finds_the_address_at_userinfo_beside_another_in_the_id_token() {
    let Some(company) = Company::with("directory") else { return };
    company.rule("--claim roles=ops --id {sub}");
    let outage = company.world.write("userinfo.status", "503");
    assert!(company.log_in("ann", &company.sso).unwrap_err().contains("status 503"));
    std::fs::remove_file(outage).unwrap();
    company.world.line("block add ann@example.org").ok();
    let (login, link) = company.begin("bob", &company.sso);
    assert!(
        company.finish("bob", (login, link.replace("+profile", ""))).unwrap_err().contains("no user name")
    );
    let (login, link) = company.begin("ann", &company.sso);
    assert!(
        company.finish("ann", (login, link.replace("+email", ""))).unwrap_err().contains("no e-mail address")
    );
    assert!(company.log_in("ann", &company.sso).unwrap_err().contains("is blocked"));
    company.log_in("bob", &company.sso).unwrap();
}

#[test]
fn a_login_outlasts_a_restart_of_the_manager() {
    let Some(company) = Company::with("thin") else { return };
    company.rule("--claim groups=ops");
    let (login, link) = company.begin("ann", &company.sso);
    assert_eq!(company._manager.end(), 0);
    company.world.run_with(node(&company.world, &["visit", &link, "ann"]), "").ok();
    let _manager = company.world.daemon(&["manager", "start", "--data-dir", "m1"]);
    outcome(login).unwrap();
}

#[test]
fn i10_a_person_gains_nothing_by_showing_only_her_other_address() {
    for (scope, blocked) in [("+email", "ann@example.org"), ("+profile", "u-ann@example.org")] {
        let Some(company) = Company::with("directory") else { return };
        let Company { world, sso, .. } = &company;
        company.rule("--claim roles=ops --id {sub}");
        let without_scope = |name| {
            let (login, link) = company.begin(name, sso);
            company.finish(name, (login, link.replace(scope, "")))
        };
        // Max has a user name, and no mailbox.
        let others = ["bob", "max"];
        others.iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
        without_scope("ann").unwrap();
        world.line(&format!("block add {blocked}")).ok();
        assert!(world.line("--home ann node list").stderr.contains("revoked"));
        assert!(without_scope("ann").unwrap_err().contains("blocks people by their addresses"));
        without_scope("bob").unwrap_err();
        world.line("block add eve@example.org").ok();
        world.line("block remove eve@example.org").ok();
        for name in others {
            world.line(&format!("--home {name} node list")).ok();
            company.log_in(name, sso).unwrap();
        }
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        assert!(without_scope("ann").unwrap_err().contains("is blocked"));
        assert!(without_scope("ann2").unwrap_err().contains("blocks people by"), "her new account");
        without_scope("bob").expect_err("it could be a second account of hers");
    }
}

#[test]
fn i10_a_second_account_with_a_blocked_address_gains_nothing_by_withholding_it() {
    for (scope, blocked) in [("+email", "ann@example.org"), ("+profile", "u-ann@example.org")] {
        let Some(company) = Company::with("directory") else { return };
        let Company { world, sso, .. } = &company;
        company.rule("--claim roles=ops --id {sub}");
        let second = || {
            let (login, link) = company.begin("twin", sso);
            company.finish("twin", (login, link.replace(scope, "")))
        };
        ["ann", "bob", "max"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
        second().unwrap();
        let said = world.line(&format!("block add {blocked}")).ok();
        assert!(said.stdout.contains("twin") && !said.stdout.contains("bob"), "{}", said.stdout);
        assert!(world.line("--home twin node list").stderr.contains("revoked"));
        assert!(second().unwrap_err().contains("blocks people by their addresses"));
        assert!(company.log_in("twin", sso).unwrap_err().contains("is blocked"));
        ["bob", "max"].iter().for_each(|name| drop(world.line(&format!("--home {name} node list")).ok()));
    }
}

#[test]
fn i10_a_user_name_is_blocked_before_anybody_has_shown_one() {
    for has_keys in [false, true] {
        let Some(company) = Company::with("unlisted") else { return };
        let Company { world, sso, .. } = &company;
        let keys = if has_keys { company.keys() } else { String::new() };
        company.rule(&format!("--claim roles=ops {keys}"));
        let without_profile = || {
            let (login, link) = company.begin("ann", sso);
            company.finish("ann", (login, link.replace("+profile", "")))
        };
        without_profile().unwrap();
        assert!(world.line("block add u-ann@example.org").stderr.contains("--as user-name"));
        world.line("block add u-ann@example.org --as user-name").ok();
        assert!(world.line("block list").ok().stdout.contains("no login has had it"));
        assert!(world.line("--home ann node list").stderr.contains("revoked"));
        assert!(without_profile().unwrap_err().contains("no user name"));
        company.log_in("bob", sso).unwrap();
        assert!(company.log_in("ann", sso).unwrap_err().contains("is blocked"));
        assert!(!world.line("block list").ok().stdout.contains("no login has had it"));
    }
}

#[test]
fn a_block_as_an_email_serves_a_provider_without_user_names() {
    let Some(company) = Company::with("") else { return };
    let Company { world, sso, .. } = &company;
    company.rule(&format!("--claim groups=ops {}", company.keys()));
    ["ann", "bob"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
    assert!(world.line("block add ann@example.org").ok().stderr.contains("blocked as an `email` only"));
    world.line("--home bob node list").ok();
    company.log_in("bob", sso).unwrap();
    // Either default would be wrong: this may be a user name, and nobody here could show one.
    let unknown = world.line("cluster operators remove max@example.org");
    assert!(unknown.code == 1 && unknown.stderr.contains("max@example.org --as email"), "{}", unknown.stderr);
    world.line("--home bob node list").ok();
    world.line("block add max@example.org --as both").ok();
    assert!(company.log_in("bob", sso).unwrap_err().contains("with --as email"));
    world.line("block add max@example.org --as email").ok();
    company.log_in("bob", sso).unwrap();
    assert!(company.log_in("max", sso).unwrap_err().contains("is blocked"));
    for wrong in ["client/ann@example.org", "client/bob --as email"] {
        assert_ne!(world.line(&format!("block add {wrong}")).code, 0);
    }
}

#[test]
fn a_block_as_a_user_name_serves_accounts_without_a_mailbox() {
    let Some(company) = Company::with("entra") else { return };
    let Company { world, sso, .. } = &company;
    company.rule("--redirect-uri http://localhost --claim roles=ops --id {oid}");
    ["ann", "max"].iter().for_each(|name| drop(company.log_in(name, sso).unwrap()));
    assert!(world.line("block add u-ann@example.org").ok().stdout.contains("oid-max"));
    assert!(company.log_in("max", sso).unwrap_err().contains("with --as user-name"));
    assert!(world.line("block add ann@example.org --as user-name").stderr.contains("block her user name"));
    world.line("block add u-ann@example.org --as user-name").ok();
    company.log_in("max", sso).unwrap();
    for name in ["ann", "twin"] {
        assert!(company.log_in(name, sso).unwrap_err().contains("is blocked"));
    }
    // A colleague's logout is no success.
    let typo = world.line("cluster operators remove anne@example.org");
    assert!(typo.code == 3 && typo.stderr.contains("Check its spelling"), "{}", typo.stderr);
}

#[test]
fn a_compromise_by_an_address_that_nobody_has_shown_asks_for_the_id() {
    let Some(company) = Company::with("thin") else { return };
    company.rule("--claim roles=ops --id {sub} --grant admin");
    company.log_in("bob", &company.sso).unwrap();
    let (login, link) = company.begin("ann", &company.sso);
    company.finish("ann", (login, link.replace("+email", ""))).unwrap();
    let report = |name| company.world.line(&format!("cluster operators remove {name} --compromised"));
    report("bob@example.org").ok();
    let unknown = report("ann@example.org");
    assert!(unknown.code != 0 && unknown.stderr.contains("remove ID --compromised"), "{}", unknown.stderr);
    report("ann").ok();
}
