//! Clients of the ACME server get certificates as `certus token create --service` says. Manager and service have
//! addresses of their own in network namespaces, because managers connect to none of their own machine.

mod cert_manager;
mod conformance;
mod dns;
mod mbedtls;
mod mod_md;
mod round_robin;
mod secret_url;
mod token_options;
mod traefik;

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use test_requirements::Bounded;
use test_requirements::{has_program, port, skipped};

use crate::interop::nginx::{nginx, web_server};
use crate::support::harness::{Daemon, PUBLIC_PORT, Said, World, until};
use crate::support::namespaces::Network;

/// Managers in network namespaces, and a client in another.
struct Stage {
    world: World,
    managers: Vec<Daemon>,
    network: Network,
    /// The name of the service.
    name: String,
}

impl Stage {
    /// `None` if this machine cannot do that, or lacks a program.
    fn new(programs: &[&str]) -> Option<Stage> {
        Stage::refusing_nonces(0, programs)
    }

    /// The same with a manager that refuses so many of a hundred good nonces, as others do when they are busy. That of a
    /// release refuses none.
    fn refusing_nonces(of_hundred: u8, programs: &[&str]) -> Option<Stage> {
        let mut stage = Stage::prepared(1, programs)?;
        stage.start_manager(&[], of_hundred);
        Some(stage)
    }

    /// The same before the first manager is started, on a network for several.
    fn prepared(managers: usize, programs: &[&str]) -> Option<Stage> {
        if !programs.iter().all(|program| has_program(program)) {
            return None;
        }
        let name = format!("{}.apps.internal", programs[0].replace('.', "-"));
        let network = Network::new(managers, &name)?;
        let world = World::new();
        let listen = format!("{}:7443", network.manager_address(1));
        let init = ["cluster", "init", "--name", "prod", "--id", "m1", "--data-dir", "m1", "--no-start"];
        world.run(&[&init[..], &["--listen", &listen]].concat()).ok();
        Some(Stage { world, managers: Vec::new(), network, name })
    }

    /// Prepares a command of a manager's machine.
    fn command_at(&self, manager: usize, words: &[&str]) -> Command {
        let within = ["netns", "exec", &self.network.manager(manager), env!("CARGO_BIN_EXE_certus")];
        let mut command = self.world.command_of(Path::new("ip"), &[&within[..], words].concat());
        // The machine has a network of its own, so the default port is free.
        command.env_remove(PUBLIC_PORT);
        command
    }

    /// Starts the next manager.
    fn start_manager(&mut self, options: &[&str], refused_nonces: u8) {
        let number = self.managers.len() + 1;
        let dir = format!("m{number}");
        let mut command =
            self.command_at(number, &[&["manager", "start", "--data-dir", &dir], options].concat());
        command.env("CERTUS_TEST_REFUSED_NONCES", refused_nonces.to_string());
        let manager = self.world.daemon_with(command);
        manager.ready(&self.world.path(&dir));
        self.managers.push(manager);
        self.world.run(&["cluster", "bundle", "--output", "prod-roots.pem", "--force"]).ok();
    }

    /// Joins the next manager to the first one, and starts it.
    fn join_manager(&mut self, options: &[&str]) {
        let number = self.managers.len() + 1;
        let id = format!("m{number}");
        let token = self.world.run(&["token", "create", "--role", "manager", "--id", &id]).ok().stdout;
        let [manager, listen] = [1, number].map(|one| format!("{}:7443", self.network.manager_address(one)));
        let join = ["--manager", &manager, "manager", "join", "--token-file", "-", "--id", &id, "--no-start"];
        let command =
            self.command_at(number, &[&join[..], &["--data-dir", &id, "--listen", &listen]].concat());
        self.world.run_with(command, &token).ok();
        self.start_manager(options, 0);
    }

    /// The directory of the test with a final slash, which stands in for those below `/etc`.
    fn directory(&self) -> String {
        format!("{}/", self.world.path("").display())
    }

    fn log(&self) -> String {
        self.managers.iter().map(Daemon::log).collect()
    }

    /// What the command line says for `client`, after it has created a token.
    fn lines_for(&self, client: &str) -> (String, Value) {
        self.lines_with(client, &[])
    }

    /// The same for a token with these options.
    fn lines_with(&self, client: &str, options: &[&str]) -> (String, Value) {
        let create = ["token", "create", "--service", "--san", &self.name, "--json"];
        let created = self.world.run(&[&create[..], options].concat()).ok().json();
        let clients = created["clients"].as_array().unwrap();
        let said = clients.iter().find(|one| one["client"] == client).unwrap();
        (said["text"].as_str().unwrap().to_owned(), created.clone())
    }

    /// Runs a shell where the service is, without the roots that this user trusts.
    fn shell(&self, script: &str) -> Said {
        let mut command = Command::new("ip");
        command.args([
            "netns",
            "exec",
            &self.network.service(),
            "timeout",
            "-k",
            "1",
            "90",
            "sh",
            "-ec",
            script,
        ]);
        for name in ["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE", "SSL_CERT_DIR"] {
            command.env_remove(name);
        }
        command.env("HOME", self.world.path("")).current_dir(self.world.path(""));
        self.world.run_with(command, "")
    }

    /// The same for a script that must succeed.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let Said { code, stdout, stderr } = self.shell(script);
        assert_eq!(code, 0, "{script}\n{stdout}\n{stderr}\n{}", self.log());
        stdout + &stderr
    }

    /// The record of the newest certificate with the service's name.
    fn newest(&self) -> Value {
        let shown = self.world.run(&["cert", "info", &self.name, "--json"]).ok().json();
        shown["certificates"][0]["issued"].clone()
    }

    /// Runs a script that must succeed, and checks that a certificate is issued meanwhile.
    #[track_caller]
    fn renews(&self, script: &str) {
        let before = self.newest()["serial"].clone();
        let said = self.run(script);
        assert_ne!(self.newest()["serial"], before, "{said}");
    }

    /// Runs a script that must succeed, and checks that the newest certificate is revoked by then.
    #[track_caller]
    fn revokes(&self, script: &str) {
        assert_ne!(self.newest()["state"], "revoked");
        let said = self.run(script);
        assert_eq!(self.newest()["state"], "revoked", "{said}");
    }

    /// What the cluster recorded about names and certificates of services.
    fn events(&self) -> Vec<String> {
        let log = self.world.run(&["cluster", "audit", "--all", "--json"]).ok().json();
        let events = log["entries"].as_array().unwrap().iter().map(|entry| entry["event"].as_str().unwrap());
        let of_services = events.filter(|event| event.starts_with("name_") || event.starts_with("service_"));
        of_services.map(str::to_owned).collect()
    }

    /// Creates a token for `names`, and a configuration of dehydrated with it. Then creates an account.
    fn prepare_dehydrated(&self, names: &str) {
        let created = self.world.run(&["token", "create", "--service", "--san", names, "--json"]).ok().json();
        let text = |name: &str| created[name].as_str().unwrap().to_owned();
        let config = format!(
            "CA={}\nEAB_KID={}\nEAB_HMAC_KEY={}\nBASEDIR=$PWD/dehydrated\nWELLKNOWN=$PWD/www/.well-known/acme-challenge\n\
             CURL_OPTS=\"--cacert $PWD/prod-roots.pem\"\nKEYSIZE=2048\n",
            text("directory"),
            text("id"),
            text("hmac_key"),
        );
        self.world.write("dehydrated.conf", &config);
        self.shell("mkdir -p dehydrated www/.well-known/acme-challenge").ok();
        self.dehydrated("--register --accept-terms").ok();
    }

    fn dehydrated(&self, command: &str) -> Said {
        self.shell(&format!("dehydrated --config dehydrated.conf {command}"))
    }

    /// Checks a chain in a file as other programs do, and that the cluster lists the certificate.
    fn verify(&self, chain: &str) {
        let verify = format!("openssl verify -CAfile prod-roots.pem -untrusted {chain} {chain}");
        self.shell(&verify).ok();
        let listed =
            self.world.run(&["cert", "list", "--services", "--prefix", &self.name, "--json"]).ok().json();
        let account = listed["certificates"][0]["account"].as_str().unwrap_or_default();
        assert!(account.ends_with("-1"), "{listed}");
        let accounts = self.world.run(&["acme", "accounts", "--json"]).ok().json();
        assert_eq!(accounts["accounts"][0]["id"], account, "{accounts}");
    }

    /// Serves the directory `www` at port 80, until the test ends.
    fn web_server(&self) -> Daemon {
        self.shell("mkdir -p www/.well-known/acme-challenge").ok();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.network.service(), "python3", "-m", "http.server", "80"]);
        command.args(["--directory", "www"]).current_dir(self.world.path(""));
        let server = self.world.daemon_with(command);
        let listens = || {
            self.shell("python3 -c 'import socket; socket.create_connection((\"127.0.0.1\", 80))'").code == 0
        };
        until("the web server listens", listens, || server.log());
        server
    }
}

#[test]
fn certbot_gets_renews_and_revokes_a_certificate() {
    let Some(stage) = Stage::new(&["certbot", "openssl"]) else { return };
    let (lines, _) = stage.lines_for("certbot");
    let own = "-n --config-dir certbot --work-dir certbot --logs-dir certbot";
    stage.run(&lines.replace("certbot certonly", &format!("certbot certonly {own}")));
    let live = format!("certbot/live/{}", stage.name);
    stage.verify(&format!("{live}/fullchain.pem"));
    // The name was proven a moment ago, so no web server is needed.
    let trusted = "REQUESTS_CA_BUNDLE=prod-roots.pem";
    stage.renews(&format!("{trusted} certbot renew {own} --force-renewal --no-random-sleep-on-renew"));
    let revoke = format!("revoke {own} --no-delete-after-revoke --cert-name {}", stage.name);
    stage.revokes(&format!("{trusted} certbot {revoke}"));
}

#[test]
fn certbot_registers_again_after_its_token_was_revoked() {
    let Some(stage) = Stage::new(&["certbot", "openssl"]) else { return };
    let own = "-n --config-dir certbot --work-dir certbot --logs-dir certbot";
    let with_new_token = || {
        let (lines, created) = stage.lines_for("certbot");
        (lines.replace("certbot certonly", &format!("certbot certonly {own} --force-renewal")), created)
    };
    let (first, created) = with_new_token();
    stage.run(&first);
    let text = |name: &str| created[name].as_str().unwrap();
    stage.world.run(&["token", "revoke", text("id")]).ok();
    let (second, _) = with_new_token();
    assert_ne!(stage.shell(&second).code, 0);
    // certbot 2.1 prints no problem with Python 3.11.
    stage.run("grep 'certbot unregister' certbot/letsencrypt.log");
    stage.run(&format!(
        "REQUESTS_CA_BUNDLE=prod-roots.pem certbot unregister {own} --server {}",
        text("directory")
    ));
    stage.renews(&second);
}

#[test]
fn certbot_chooses_a_chain_after_the_root_was_replaced() {
    let Some(stage) = Stage::new(&["certbot", "openssl"]) else { return };
    stage.world.run(&["cluster", "root", "rotate"]).ok();
    // `prod-roots.pem` has the former root only.
    for (root, certs, is_trusted) in [("prod root", 3, true), ("prod root 2", 2, false)] {
        let (lines, _) = stage.lines_for("certbot");
        let own = format!("-n --config-dir '{root}' --work-dir certbot --logs-dir certbot");
        let own = format!("certbot certonly {own} --preferred-chain '{root}'");
        stage.run(&lines.replace("certbot certonly", &own));
        let chain = format!("{root}/live/{}/fullchain.pem", stage.name);
        let text = std::fs::read_to_string(stage.world.path(&chain)).unwrap();
        assert_eq!(text.matches("BEGIN CERTIFICATE").count(), certs, "{root}");
        let verify = format!("openssl verify -CAfile prod-roots.pem -untrusted '{chain}' '{chain}'");
        assert_eq!(stage.shell(&verify).code == 0, is_trusted, "{root}");
    }
}

#[test]
fn lego_gets_a_certificate_by_http_and_tls() {
    let Some(stage) = Stage::refusing_nonces(15, &["lego", "openssl"]) else { return };
    let (lines, _) = stage.lines_for("lego");
    let lines = lines.replace(" lego --server", " lego --path lego --server");
    let said = stage.run(&lines);
    assert_eq!(said.contains("badNonce"), cfg!(debug_assertions), "{said}");
    stage.verify(&format!("lego/certificates/{}.crt", stage.name));
    let same = lines.strip_suffix("run").unwrap();
    stage.renews(&format!("{same} renew --days 365 --no-random-sleep"));
    stage.revokes(&format!("{same} revoke"));
    let (lines, _) = stage.lines_for("lego");
    stage.run(&lines.replace(" lego --server", " lego --path again --server").replace("--http", "--tls"));
}

/// Not every system has a package of it.
fn has_acme_sh() -> bool {
    Command::new("acme.sh").arg("--version").bounded_output().is_ok_and(|said| said.status.success())
}

#[test]
fn acme_sh_gets_a_certificate_and_renews_it_when_asked() {
    if !has_acme_sh() {
        return skipped("acme.sh is not installed");
    }
    let Some(stage) = Stage::refusing_nonces(15, &["acme.sh", "openssl", "socat", "curl"]) else { return };
    let (lines, created) = stage.lines_for("acme.sh");
    let own = "acme.sh --home \"$PWD/acme-sh\"";
    let said = stage.run(&lines.replace("acme.sh --", &format!("{own} --")));
    assert_eq!(said.contains("let's wait and retry"), cfg!(debug_assertions), "{said}");
    stage.verify(&format!("acme-sh/{0}_ecc/fullchain.cer", stage.name));

    let server = created["directory"].as_str().unwrap();
    let again =
        |verb: &str| format!("{own} {verb} -d {} --server {server} --ca-bundle prod-roots.pem", stage.name);
    let early = stage.shell(&again("--renew"));
    assert!(early.stdout.contains("Skipping"), "{}{}", early.stdout, early.stderr);
    stage.world.run(&["cert", "rotate", &stage.name]).ok();
    stage.renews(&again("--renew"));
    stage.revokes(&again("--revoke"));
}

#[test]
fn caddy_serves_with_a_certificate_of_the_cluster_and_renews_it_when_asked() {
    let Some(stage) = Stage::new(&["caddy", "openssl", "curl"]) else { return };
    let (lines, _) = stage.lines_for("Caddy");
    let roots = stage.world.path("prod-roots.pem").display().to_string();
    let lines = lines.replace("/etc/caddy/prod-roots.pem", &roots);
    // Others get their certificates by http-01.
    let lines = lines.replace("issuer acme {", "issuer acme {\n\t\t\tdisable_http_challenge");
    // It must not change the roots that this machine trusts.
    let file = format!("{{\n\tskip_install_trust\n\trenew_interval 1s\n}}\n{lines}");
    stage.world.write("Caddyfile", &file);
    let start = || {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &stage.network.service(), "caddy", "run", "--config", "Caddyfile"]);
        command
            .env("HOME", stage.world.path(""))
            .env_remove("XDG_DATA_HOME")
            .current_dir(stage.world.path(""));
        stage.world.daemon_with(command)
    };
    let caddy = start();
    let fetch = format!("curl -sS --cacert prod-roots.pem --capath /none https://{}/", stage.name);
    let works = || stage.shell(&fetch).stdout == "it works";
    until("Caddy serves", works, || caddy.log() + &stage.log());

    let find = format!("find .local -name {}.json", stage.name);
    let stored = stage.world.path(stage.shell(&find).ok().stdout.trim());
    let mut about: Value = serde_json::from_str(&std::fs::read_to_string(&stored).unwrap()).unwrap();
    let Some(next) = about.pointer_mut("/issuer_data/renewal_info/_retryAfter") else {
        return skipped("this version of Caddy has no ARI (RFC 9773)");
    };
    // It would look again after some hours.
    *next = "2020-01-01T00:00:00Z".into();
    assert_eq!(caddy.end(), 0);
    std::fs::write(&stored, about.to_string()).unwrap();
    let before = stage.newest()["serial"].clone();
    stage.world.run(&["cert", "rotate", &stage.name]).ok();
    let caddy = start();
    until("Caddy renews", || stage.newest()["serial"] != before, || caddy.log() + &stage.log());
}

#[test]
fn uacme_gets_a_certificate() {
    let Some(stage) = Stage::new(&["uacme", "openssl", "python3"]) else { return };
    let _web = stage.web_server();
    stage.network.trust(&stage.world.path("prod-roots.pem"));
    let (lines, _) = stage.lines_for("uacme");
    // The roots are trusted in the namespace only.
    let (_, lines) = lines.split_once('\n').unwrap();
    let path = "export UACME_CHALLENGE_PATH=\"$PWD/www/.well-known/acme-challenge\"";
    let lines = lines.replace("uacme -", "uacme -c uacme -");
    stage.run(&format!("{path}\n{lines}"));
    stage.verify(&format!("uacme/{}/cert.pem", stage.name));
    let issue = lines.lines().last().unwrap();
    stage.renews(&format!("{path}\n{}", issue.replace("uacme -c", "uacme -f -c")));
    let (own, _) = issue.split_once(" -h ").unwrap();
    stage.revokes(&format!("{own} revoke uacme/{}/cert.pem", stage.name));
}

#[test]
fn dehydrated_gets_a_certificate_and_a_wrong_answer_is_explained() {
    let Some(stage) = Stage::new(&["dehydrated", "openssl", "python3", "curl", "nginx"]) else { return };
    stage.prepare_dehydrated(&stage.name);
    let order = format!("--cron --domain {}", stage.name);
    let failed = stage.dehydrated(&order);
    let said = failed.stdout + &failed.stderr;
    assert!(failed.code != 0 && said.contains("cannot connect to"), "{said}\n{}", stage.log());
    let _web = stage.web_server();
    let before = stage.events().len();
    let run = |command: &str| format!("dehydrated --config dehydrated.conf {command}");
    stage.run(&run(&order));
    assert_eq!(stage.events()[before..], ["name_proven", "service_certificate_issued"]);
    let chain = format!("dehydrated/certs/{}/fullchain.pem", stage.name);
    stage.verify(&chain);

    let (port, key) = (port(), chain.replace("fullchain", "privkey"));
    let server = format!(
        "    listen 127.0.0.1:{port} ssl;\n    ssl_certificate {chain};\n    ssl_certificate_key {key};\n    return 200 welcome;\n"
    );
    let _nginx = nginx(&stage.world, port, &web_server(&server));
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--cacert", "prod-roots.pem", &format!("https://{}:{port}/", stage.name)]);
    curl.args(["--resolve", &format!("{}:{port}:127.0.0.1", stage.name)]).current_dir(stage.world.path(""));
    assert_eq!(stage.world.run_with(curl, "").ok().stdout, "welcome");

    stage.renews(&run(&format!("{order} --force")));
    assert_eq!(stage.events()[before + 2..], ["service_certificate_issued"]);
    stage.revokes(&run(&format!("--revoke dehydrated/certs/{}/cert.pem", stage.name)));
}
