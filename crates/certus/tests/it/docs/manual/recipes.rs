//! Runs the recipes of `docs/recipes.md` and the configurations of the proxy's guides.

use std::fs;
use std::process::Command;

use test_requirements::{Bounded, has_program, skipped};

use super::Reader;
use crate::support::harness::{Daemon, is_reached, service, until};
use crate::support::pages::{block_with, blocks, blocks_from};
use crate::support::repository::repository;

const RECIPES: &str = "docs/recipes.md";
pub(super) const SERVICES: &str = "docs/services.md";

fn read(file: &str) -> String {
    fs::read_to_string(repository().join(file)).unwrap()
}

impl Reader {
    /// Returns a reader with a service in place of port 8080, and its own directory in place of `/etc/certus`.
    pub(super) fn with_service(ports: &[&str]) -> Reader {
        let mut reader = Reader::new(ports);
        reader.substitute("8080", &service().to_string());
        reader.substitute("/etc/certus/", "");
        for host in ["0.0.0.0", "web-1.internal", "db.internal"] {
            reader.substitute(host, "127.0.0.1");
        }
        reader
    }

    pub(super) fn substitute(&mut self, old: &str, new: &str) {
        self.instead.push((old.to_owned(), new.to_owned()));
    }

    /// Replaces a text before the ports, whose digits it may contain.
    pub(super) fn substitute_first(&mut self, old: &str, new: &str) {
        self.instead.insert(0, (old.to_owned(), new.to_owned()));
    }

    /// Returns the port that replaces a port or an address of the page.
    pub(super) fn port(&self, address: &str) -> u16 {
        self.here(address).rsplit(':').next().unwrap().parse().unwrap()
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub(super) fn output_of(&self, line: &str) -> String {
        let output = self.shell(&self.here(line)).bounded_output().unwrap();
        assert!(output.status.success(), "{line}\n{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Starts a node, and waits until it is ready.
    #[track_caller]
    pub(super) fn start(&self, line: &str, data_dir: &str) -> Daemon {
        let daemon = self.world.daemon_with(self.shell(&self.here(line)));
        daemon.ready(&self.world.path(data_dir));
        daemon
    }

    /// Starts a node with a configuration. `name` names its file and its data directory.
    #[track_caller]
    pub(super) fn start_with(&self, command: &str, name: &str, config: &str) -> Daemon {
        self.world.write(&format!("{name}.yaml"), &self.here(config));
        self.start(&format!("exec certus {command} --config {name}.yaml --data-dir {name}"), name)
    }

    /// Starts the manager of a new cluster `prod` in `m1`, at the page's port 7443.
    #[track_caller]
    pub(super) fn start_manager(&self, options: &str) -> Daemon {
        self.output_of("certus cluster init --name prod --data-dir m1 --listen 127.0.0.1:7443 --no-start");
        self.start(&format!("exec certus manager start --data-dir m1 {options}"), "m1")
    }

    /// Creates the certificates and keys that the page's configurations name.
    pub(super) fn create_files(&self) {
        self.output_of("certus cert ca -o tls");
        self.output_of(
            "certus cert agent agent --dns web-2.internal,a.prod.internal --ip 127.0.0.1 --ca tls",
        );
        self.output_of("certus ca crl --ca tls; mkdir known; cp tls/ca.crt vault-ca.crt");
        self.world.write_secret("secret-id", "secret");
        for line in blocks_from("docs/jwt.md", "# Callers with a JWT", "sh")[0].lines() {
            self.output_of(line);
        }
    }

    /// Waits until the service answers at a port of the page.
    #[track_caller]
    pub(super) fn reach(&self, port: &str, node: &Daemon) {
        until("the service answers", || is_reached(self.port(port)), || node.log());
    }
}

#[test]
fn an_agent_and_the_command_of_its_unit_carry_a_request_as_written() {
    let mut reader = Reader::with_service(&["4433", "9080", "9745"]);
    reader.substitute("/usr/bin/", "");
    reader.substitute("/var/lib/certus/", "");
    for (data_dir, placeholder) in [("client", "5f1c"), ("agent", "6a1c")] {
        let first = reader.start(&format!("exec certus agent start --data-dir {data_dir}"), data_dir);
        until("the agent prints its id", || first.out().ends_with('\n'), || first.log());
        reader.substitute_first(&format!("{placeholder:0<62}a2"), first.out().trim());
        assert_eq!(first.end(), 0);
    }
    let configs = blocks_from("docs/agents.md", "# The proxy without a cluster", "yaml");
    reader.world.write("agent.yaml", &reader.here(&configs[0]));
    let unit = read("deploy/systemd/certus-agent.service");
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    let _server = reader.start(&format!("exec {command}"), "agent");
    let client = reader.start_with("agent start", "client", &configs[1]);
    reader.reach("9080", &client);
}

#[test]
fn only_a_caller_with_the_right_jwt_is_admitted_as_written() {
    let mut reader = Reader::with_service(&["8443", "5433"]);
    reader.substitute("5432", &service().to_string());
    reader.create_files();
    let configs = blocks_from("docs/jwt.md", "# Callers with a JWT", "yaml");
    let _server = reader.start_with("agent start", "server", &configs[0]);
    let client = reader.start_with("agent start", "client", &configs[1]);
    reader.reach("5433", &client);
    assert_eq!(client.end(), 0);

    let commands = blocks_from("docs/jwt.md", "# Callers with a JWT", "sh");
    let create = commands[0].lines().last().unwrap();
    reader.output_of("certus key create --output other.key");
    let mistakes = [
        ("subject reports", "subject ann", "CT-1108"),
        ("audience db", "audience web", "CT-1123"),
        ("login.key", "other.key", "CT-1123"),
    ];
    for (right, wrong, refusal) in mistakes {
        reader.output_of(&format!("{} --force", create.replace(right, wrong)));
        let client = reader.start_with("agent start", "client", &configs[1]);
        assert!(!is_reached(reader.port("5433")), "{wrong}\n{}", client.log());
        client.wait_for_log(refusal);
        assert_eq!(client.end(), 0);
    }
}

#[test]
fn localhost_gets_a_trusted_certificate_as_written() {
    if !has_program("curl") || !has_program("update-ca-certificates") {
        return;
    }
    let mut reader = Reader::with_service(&["8443"]);
    // The trust stores of this machine stay as they are.
    reader.substitute("trust install", "trust install --sysroot system");
    reader.output_of("mkdir -p system/usr/local/share/ca-certificates system/etc/ssl/certs");
    reader.output_of(&block_with(RECIPES, "certus ca init"));
    reader.output_of(&block_with(RECIPES, "certus trust install"));
    let _agent = reader.start_with("agent start", "agent", &block_with(RECIPES, "listeners:"));
    let curl = "curl -sS --noproxy '*' --cacert system/etc/ssl/certs/ca-certificates.crt";
    assert_eq!(reader.output_of(&format!("{curl} https://localhost:8443")), "hello");
}

/// A directory stands in for the volume of each container, and loopback for the network.
#[test]
fn the_commands_of_the_compose_file_carry_a_request() {
    let mut reader = Reader::with_service(&["7443", "9443", "9080"]);
    reader.substitute("manager:", "127.0.0.1:");
    reader.substitute("web:", "127.0.0.1:");
    reader.substitute("docker compose run --rm manager", "certus --home manager");
    reader.substitute("docker compose exec -T manager certus", "certus --home manager");
    let compose = read("deploy/compose/compose.yaml");
    assert!(compose.contains(concat!("image: localhost/certus:", env!("CARGO_PKG_VERSION"), "\n")));
    let value = |name: &str, key: &str| {
        let (_, entry) = compose.split_once(&format!("\n  {name}:\n")).unwrap();
        entry.lines().find_map(|line| line.trim().strip_prefix(key)).unwrap()
    };
    let steps = blocks_from(RECIPES, "## Docker Compose", "sh").concat();
    let steps: Vec<&str> = steps.lines().collect();
    reader.output_of(steps[0]);
    let command = format!("CERTUS_HOME=manager exec certus {}", value("manager", "command: "));
    let _manager = reader.start(&command, "manager/manager");
    let check = value("manager", "test: [CMD, ").replace([',', ']'], "");
    reader.output_of(&format!("CERTUS_HOME=manager {check}"));
    let worker = |name: &str, export: &str| {
        let file = format!("{name}.yaml");
        reader.world.write(&file, &reader.here(&read(&format!("deploy/compose/{file}"))));
        let (token, command) = (value(name, "CERTUS_TOKEN: "), value(name, "command: "));
        let line = format!("{export}\nCERTUS_HOME={name} CERTUS_TOKEN={token} exec certus {command}");
        reader.start(&line, &format!("{name}/worker"))
    };
    let _server = worker("web-1", steps[2]);
    assert_eq!(worker("web-2", steps[3]).end(), 0);
    // A later start has no join token.
    reader.reach("9080", &worker("web-2", ""));
}

#[test]
fn compose_understands_its_file() {
    let compose = |program: &[&str], words: &[&str]| {
        let mut command = Command::new(program[0]);
        command.args(&program[1..]).args(words).current_dir(repository().join("deploy/compose"));
        command.bounded_output()
    };
    // Compose is a plugin of Docker, or a program of its own.
    let programs: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
    let works =
        |program: &&[&str]| compose(program, &["version"]).is_ok_and(|output| output.status.success());
    // CI does not install it, so its absence is no failure there.
    let Some(program) = programs.into_iter().find(works) else {
        skipped("Docker Compose is not installed");
        return;
    };
    let output = compose(program, &["config", "--quiet"]).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

mod static_checks {
    use super::*;

    #[test]
    fn every_configuration_for_services_passes_the_check() {
        let reader = Reader::with_service(&[]);
        reader.create_files();
        let pages = ["services", "agents", "lets-encrypt", "vault", "jwt", "migrate-to-mtls", "crl"];
        let all = pages.iter().flat_map(|page| blocks(&format!("docs/{page}.md")));
        let configs: Vec<String> =
            all.filter(|block| block.language == "yaml").map(|block| block.text).collect();
        assert!(configs.len() >= 14, "{}", configs.len());
        for config in configs {
            let config = config.replace("/run/certus/shop/", reader.world.path("").to_str().unwrap());
            reader.world.write("certus.yaml", &config.replace("/etc/certus/", ""));
            let said = reader.world.run(&["config", "check", "certus.yaml"]);
            assert_eq!(said.code, 0, "{config}\n{}", said.stderr);
        }
    }
}
