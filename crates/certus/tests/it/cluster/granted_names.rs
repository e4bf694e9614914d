//! PostgreSQL and curl take a certificate only for the users and hosts that it was given.

use std::fs;
use std::os::unix::fs::chown;

use certus_pki::{Certificate, pem};
use rustix::process::Signal;
use test_requirements::{has_program, invariant, is_root};

use crate::interop::crl::postgresql::programs;
use crate::support::agents::{run, run_with, server};
use crate::support::approvals::login_url;
use crate::support::harness::{Daemon, World, port, rotate, until};
use crate::workloads::fixture::Site;

/// Each is the name of a database user and of a host.
const NAMES: [&str; 3] = ["postgres", "db.internal", "app"];
const AS_NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";

/// PostgreSQL with the login method `cert`, which trusts `ca.crt`.
struct Database {
    server: Option<Daemon>,
    programs: String,
    port: u16,
}

impl Database {
    fn start(world: &World, programs: String) -> Database {
        fs::create_dir(world.path("pg")).unwrap();
        world.line("cert issue --cluster --role server pg.test").ok();
        for own in ["pg", "pg.test.key"] {
            chown(world.path(own), Some(65_534), None).unwrap();
        }
        world.shell(&format!("{AS_NOBODY} {programs}/initdb -D pg -U postgres --no-sync --no-locale")).ok();
        let users = "CREATE USER app; CREATE USER \"db.internal\"\n";
        let (code, said) =
            run_with(world, &format!("{AS_NOBODY} {programs}/postgres --single -D pg postgres"), users);
        assert_eq!(code, 0, "{said}");
        world.write("pg/pg_hba.conf", "hostssl all all all cert\n");
        let port = port();
        let line = format!(
            "{AS_NOBODY} {programs}/postgres -D pg -p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories=
             -c ssl=on -c ssl_cert_file=../pg.test.crt -c ssl_key_file=../pg.test.key -c ssl_ca_file=../ca.crt"
        );
        let words: Vec<&str> = line.split_whitespace().collect();
        let server = world.daemon_with(world.command_of(words[0].as_ref(), &words[1..]));
        server.wait_for_log("ready to accept connections");
        Database { server: Some(server), programs, port }
    }

    /// Returns the users as which the chain and the key in `file` log in.
    fn users(&self, world: &World, file: &str) -> Vec<&'static str> {
        let Database { programs, port, .. } = self;
        let logs_in = |user: &&str| {
            let options = format!("sslmode=require&sslcert={file}&sslkey={file}");
            let psql =
                format!("{programs}/psql -wAt postgresql://{user}@127.0.0.1:{port}/postgres?{options}");
            let (code, said) = run_with(world, &psql, "SELECT 1");
            let reasons = ["certificate authentication failed", "unsupported certificate"];
            assert!(code == 0 || reasons.iter().any(|reason| said.contains(reason)), "{file}: {said}");
            code == 0
        };
        NAMES.into_iter().filter(logs_in).collect()
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.server.take().map(|server| server.end_by(Signal::INT));
    }
}

/// Returns the hosts for which curl takes the server at `port`.
fn hosts_at(world: &World, port: u16) -> Vec<&'static str> {
    let is_verified = |host: &&str| {
        let curl = format!("curl -sS --noproxy * --cacert ca.crt --resolve {host}:{port}:127.0.0.1");
        let (code, said) = run(world, &format!("{curl} https://{host}:{port}/"));
        let reasons = ["subject name", "common name", "purpose"];
        assert!(code == 0 || reasons.iter().any(|reason| said.contains(reason)), "{host}: {said}");
        code == 0
    };
    NAMES.into_iter().filter(is_verified).collect()
}

fn hosts(world: &World, file: &str) -> Vec<&'static str> {
    let at = port();
    let _server = server(
        world,
        &format!("openssl s_server -accept 127.0.0.1:{at} -www -cert {file} -cert_chain {file}"),
        at,
    );
    hosts_at(world, at)
}

fn join(world: &World, id: &str) -> Daemon {
    world.token("fleet", &[]);
    let manager = world.manager_address();
    let dir = format!("w-{}", &id[..8]);
    world.start(&dir, &format!("worker start --manager {manager} --token-file fleet --id {id}"))
}

#[test]
fn each_kind_of_certificate_passes_only_for_its_granted_names() {
    let others = ["setpriv", "curl", "openssl", "acme-tiny"];
    if !is_root("PostgreSQL as another user") || !others.into_iter().all(has_program) {
        return;
    }
    let Some(programs) = programs() else { return };
    let site = Site::new();
    let world = &site.world;
    let (api, public) = (port(), port());
    let listen = format!("--listen 127.0.0.1:{api} --public-listen 127.0.0.1:{public}");
    let _manager = world.start("m1", &format!("cluster init --name prod --id postgres {listen}"));
    world.line("cluster bundle --output ca.crt").ok();
    let database = Database::start(world, programs.display().to_string());
    let passes = |files: &str, as_users: &[&str], as_hosts: &[&str]| {
        world.shell(&format!("umask 077; cat {files} > tried.pem")).ok();
        let found = (database.users(world, "tried.pem"), hosts(world, "tried.pem"));
        invariant!(
            found.0 == as_users && found.1 == as_hosts,
            "{files} passes for the users and hosts {found:?}"
        );
    };
    let node = |dir: &str| format!("{dir}/certs/*/node.crt {dir}/certs/*/node.key");

    passes(&node("m1"), &[], &[]);
    invariant!(hosts_at(world, public).is_empty(), "the public port passes for the manager's id");
    let worker = join(world, "postgres");
    passes(&node("w-postgres"), &[], &[]);
    rotate(world, &worker, "worker/postgres");
    passes(&node("w-postgres"), &[], &[]);
    let _longest = join(world, &format!("{}.db.internal", "a".repeat(52)));
    passes(&node("w-aaaaaaaa"), &[], &[]);

    world.write_secret("login", &world.line("token create --role client --id postgres").ok().stdout);
    world.line(&format!("--home other login {} --id postgres --token-file login", login_url(world))).ok();
    passes(&node("other"), &[], &[]);

    // This worker is granted the name `app`.
    world.line("workload allow postgres --on db.internal").ok();
    let config = site.section(&["postgres"]) + "certificates: [{names: app, dir: app, profile: mutual}]";
    let start = site.configure("db.internal", &config);
    world.token("db.internal.token", &["--san", "app"]);
    let named = site.daemon(&start);
    named.ready(&world.path("db.internal"));
    passes(&node("db.internal"), &[], &["app"]);
    site.until("the program has its files", || world.path("app/tls.key").exists());
    passes("app/tls.crt app/tls.key", &["app"], &["app"]);
    site.save("postgres");
    passes("postgres.pem", &[], &[]);

    world.line("cert issue --cluster --role client db.internal").ok();
    passes("db.internal.crt db.internal.key", &["db.internal"], &[]);

    let token = world
        .line("token create --service --secret-url --proven --san app --profile mutual --json")
        .ok()
        .json();
    let order = |common_name: &str| {
        world.shell(&format!(
            "openssl req -new -key app/tls.key -subj /CN={common_name} -addext subjectAltName=DNS:app -out acme.csr
             openssl genrsa -out account.key 2048
             no_proxy='*' SSL_CERT_FILE=ca.crt acme-tiny --account-key account.key --csr acme.csr --acme-dir . \
             --disable-check --directory-url {} > acme.crt",
            token["directory"]
        ))
    };
    assert!(order("postgres").stderr.contains("rejectedIdentifier"));
    order("app").ok();
    passes("acme.crt app/tls.key", &["app"], &["app"]);

    // The form of earlier versions fools both programs.
    world.line("cluster set --node-subject id").ok();
    rotate(world, &worker, "worker/postgres");
    passes(&node("w-postgres"), &["postgres"], &["postgres"]);
}

#[test]
fn the_status_names_a_bare_id_until_its_last_certificate_is_revoked() {
    let world = &World::new();
    let _manager = world.manager();
    let status = || world.line("cluster status").ok().stdout;
    let leaf = || {
        let chain = fs::read_to_string(world.path("w-postgres/certs/worker-postgres/node.crt")).unwrap();
        Certificate::from_der(&pem::decode(&chain).unwrap()[0].der).unwrap()
    };
    assert!(!status().contains("common name"), "{}", status());

    world.line("cluster set --node-subject id").ok();
    let worker = join(world, "postgres");
    let former = leaf();
    assert_eq!(former.subject, "CN=postgres");
    let command = "cluster set --node-subject role/id";
    assert!(status().contains(command) && world.line("doctor").stdout.contains(command), "{}", status());

    let said = world.line(command).ok().stderr;
    assert!(said.contains(&format!("stay valid until {}", former.not_after.date())), "{said}");
    world.line("cert rotate postgres").ok();
    until("the worker has the new form", || leaf().subject == "CN=worker/postgres", || worker.log());
    assert!(!status().contains(command) && status().contains("ids: postgres\n"), "{}", status());
    let serial = former.serial.to_string();
    assert!(world.line("cert list --all --node postgres --json").ok().stdout.contains(&serial));
    world.line(&format!("cert revoke {serial}")).ok();
    assert!(!status().contains("common name"), "{}", status());
}

#[test]
fn commands_and_the_status_say_what_a_worker_has_lost() {
    let site = Site::new();
    let world = &site.world;
    let _manager = world.manager();
    world.line("workload allow web --on db-1").ok();
    let config = site.section(&["web"]) + "certificates: [{names: old, dir: old}, {names: app, dir: app}]";
    let start = site.configure("db-1", &config);
    let token = world.line("token create --san old --san app --json").ok().json();
    world.write("db-1.token", token["token"].as_str().unwrap());
    let _worker = site.daemon(&start);
    let status = || world.line("cluster status").ok().stdout;
    site.until("the programs have their files", || {
        ["old/tls.crt", "app/tls.crt"].iter().all(|file| world.path(file).exists())
    });

    let first = site.save("web");
    world.line("cert rotate spiffe://prod/workload/web").ok();
    site.until("the workload has renewed", || site.save("web") != first);
    assert_eq!(world.line("cert revoke spiffe://other/workload/web").code, 1);
    let said = world.line("cert revoke spiffe://prod/workload/web").ok().stdout;
    assert!(said.contains("2 certificates") && said.contains("certus workload forbid"), "{said}");
    world.line("workload forbid web").ok();
    until("the status names the workload", || status().contains("remove it from `workloads`"), status);

    let set = format!("token set {}", token["id"].as_str().unwrap());
    let said = world.line(&format!("{set} --remove-san old")).ok().stderr;
    assert!(said.contains("revoked 1 certificate with a removed SAN: old on db-1"), "{said}");
    assert!(said.contains("CRLs or OCSP will refuse the revoked certificates"), "{said}");
    let names_program = || status().contains("remove it from `certificates`");
    until("the status names the program", names_program, status);
    assert!(!status().contains("workload allow") && !status().contains("--san"), "{}", status());
    world.line(&format!("{set} --san old")).ok();
    until("the program has its name again", || !names_program(), status);

    for command in ["cert revoke worker/db-1 --dry-run", "node remove db-1 --yes"] {
        let said = world.line(command).ok().stdout;
        assert!(said.contains("no more CRLs or roots") && said.contains("stop the applications"), "{said}");
    }
}
