//! `certus login --sso` at npm's `oidc-provider`. `provider.mjs` runs it, and plays the person.

mod blocks;
mod database;

use std::path::Path;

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
    manager: Option<Daemon>,
    world: World,
    issuer: String,
    redirect_port: String,
    /// The options of a first login.
    sso: String,
}

impl Company {
    fn with(provider: &str) -> Option<Company> {
        (has_program("node") && has_program("curl")).then_some(())?;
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
        let mut serve = world.command_of("node".as_ref(), &[SCRIPT, TOOLS, &own_port, provider]);
        serve.env("REDIRECT_PORT", &redirect_port);
        let (provider, manager) = (world.daemon_with(serve), Some(world.manager()));
        until("the provider listens", || provider.out().contains("listening"), || provider.log());
        let sso = format!("{} --sso", login_url(&world));
        Some(Company {
            provider,
            manager,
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

    /// Lets the person open `link`, and returns her last page.
    fn visit(&self, name: &str, link: &str) -> String {
        let link: String = link.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let url = format!("{}/visit/{name}/{link}", self.issuer);
        self.world
            .run_with(self.world.command_of("curl".as_ref(), &["-fsS", "--noproxy", "*", &url]), "")
            .ok()
            .stdout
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
        self.visit(name, &link);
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
        company.world.line("block add stranger@example.org").ok();
        let groups = r#"{"ann": ["ops", "staff", "db-admins"], "bob": ["ops", "staff"], "eve": ["dev"]}"#;
        company.world.write("groups.json", groups);
        company.log_in("ann", &company.sso).expect(name);
        let device = company.begin("bob", &format!("{} --no-browser", company.sso));
        until("it has polled", || company.provider.out().contains("pending"), || device.0.log());
        company.finish("bob", device).expect(name);
        let refusal = company.log_in("eve", &company.sso).expect_err(name);
        assert!(refusal.contains("CT-2111") && refusal.contains("differs"), "{name}: {refusal}");
        let operators = company.world.line("cluster operators --json").ok().json();
        let members =
            operators["operators"].as_array().unwrap().iter().filter(|one| one["groups"][0] == "dba");
        let members = Vec::from_iter(members.map(|one| one["id"].as_str().unwrap()));
        assert!(matches!(members[..], [only] if only.contains("ann")), "{name}: {operators}");
        company.world.line("--home bob connect").ok();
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
        company.visit(name, &login.url);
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
            company.rule(&format!("--reset {rule}"));
            company.world.write("once.status", status);
            company.log_in("ann", &format!("{} {flow}", company.sso))
        };
        log_in("--scope email --claim email=ann@example.org").unwrap();
        let refusal = log_in("--scope email --claim groups=acme/ops").unwrap_err();
        assert!(refusal.contains("not asked") && refusal.contains("log in again"), "{refusal}");
    }
}

#[test]
fn a_login_outlasts_a_restart_of_the_manager() {
    let Some(mut company) = Company::with("thin") else { return };
    company.rule("--claim groups=ops");
    let (login, link) = company.begin("ann", &company.sso);
    assert_eq!(company.manager.take().unwrap().end(), 0);
    company.visit("ann", &link);
    let _manager = company.world.daemon(&["manager", "start", "--data-dir", "m1"]);
    outcome(login).unwrap();
}
