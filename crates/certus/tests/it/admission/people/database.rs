//! People with single sign-on query PostgreSQL through `certus connect`, until their access ends.

use std::time::{SystemTime, UNIX_EPOCH};

use super::Company;
use crate::interop::crl::postgresql::{Postgresql, programs};
use crate::support::harness::{Daemon, World, port, until};

const RULE: &str = "--claim-any groups=ops,dev,sre --group dba:groups=ops --group dev:groups=dev";

/// A database behind a worker, whose service admits the group `dba`.
struct Database<'a> {
    world: &'a World,
    psql: String,
    server: Postgresql<'a>,
    _worker: Daemon,
}

impl Database<'_> {
    fn of(company: &Company) -> Option<Database<'_>> {
        let (world, programs) = (&company.world, programs()?);
        world.line("cert ca -o certs").ok();
        world.line("cert agent proxy.test --ip 127.0.0.1 --ca certs").ok();
        let psql = format!("{}/psql", programs.display());
        let settings = ["client_connection_check_interval=100"];
        let server = Postgresql::with(world, programs, "host all all all trust", &settings);
        world.token("db.token", &["--id", "db-1", "--member-of", "db"]);
        let listener = format!("{{service: db, address: {}, forward: {}}}", port(), server.port);
        let managers = world.manager_address();
        world.write(
            "db.yaml",
            &format!("{{id: db-1, managers: ['{managers}'], token_file: db.token, listeners: [{listener}]}}"),
        );
        let worker = world.daemon(&["worker", "start", "--data-dir", "db-1", "--config", "db.yaml"]);
        let is_up = || world.line("service list --json").json()["services"][0]["up"] == 1;
        until("the replica is up", is_up, || worker.log());
        world.write("cluster.yaml", "access: [{to: db, from: 'group:dba'}]");
        world.line("apply cluster.yaml").ok();
        company.rule(RULE);
        Some(Database { world, psql, server, _worker: worker })
    }

    fn connect(&self, name: &str) -> (Daemon, u16) {
        let local = port();
        let connect = self.world.daemon(&["--home", name, "connect", "db", "--listen", &local.to_string()]);
        until("it listens", || connect.out().contains("listening"), || connect.log());
        (connect, local)
    }

    fn command(&self, port: u16, sql: &str) -> std::process::Command {
        let url = format!("postgresql://postgres@127.0.0.1:{port}/postgres?sslmode=disable");
        self.world.command_of(self.psql.as_ref(), &["-wAt", "-c", sql, &url])
    }

    fn query(&self, port: u16, sql: &str) -> String {
        self.world.run_with(self.command(port, sql), "").stdout.trim().to_owned()
    }

    #[track_caller]
    fn until_sleeping(&self, count: &str) {
        let sql = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        until("that many queries sleep", || self.query(self.server.port, sql) == count, String::new);
    }

    /// Runs `pg_sleep` through `port`, and checks that `end` makes it fail.
    #[track_caller]
    fn ends_a_query(&self, port: u16, end: impl FnOnce()) {
        until("the login is in use", || self.query(port, "SELECT 1") == "1", String::new);
        let sleep = self.world.daemon_with(self.command(port, "SELECT pg_sleep(600)"));
        self.until_sleeping("1");
        end();
        assert_ne!(sleep.ended(), 0);
        self.until_sleeping("0");
    }
}

#[test]
fn i10_each_loss_of_a_group_ends_a_running_query_and_connect_survives_it() {
    let Some(company) = Company::with("") else { return };
    let Some(database) = Database::of(&company) else { return };
    let Company { world, sso, .. } = &company;
    let log_in = |name: &str| drop(company.log_in(name, sso).unwrap());
    ["ann", "bob", "eve"].into_iter().for_each(log_in);
    let refusal = world.line("--home eve connect db --listen 0").failed(1, "CT-1108").stderr;
    assert!(refusal.contains("the groups dev") && refusal.contains("group:dba"), "{refusal}");
    world.line("--home ann cluster audit").failed(1, "CT-2201");
    assert_eq!(world.line("--home ann connect --json").ok().json()["targets"][0]["groups"][0], "group:dba");

    let [(ann, by_ann), (_bob, by_bob)] = ["ann", "bob"].map(|name| database.connect(name));
    let groups = |own: &str| world.write("groups.json", &format!(r#"{{"ann": [{own}], "bob": ["ops"]}}"#));
    database.ends_a_query(by_ann, || {
        groups(r#""dev""#);
        log_in("ann");
    });
    ann.wait_for_log("you may not connect to db");
    groups(r#""ops""#);
    log_in("ann");
    database.ends_a_query(by_ann, || drop(world.line("block add ann@example.org").ok()));
    company.rule("--group qa:groups=qa");
    database.ends_a_query(by_bob, || company.rule("--remove-group dba"));
    let hint = world.line("--home bob connect").failed(1, "CT-1114").stderr;
    assert!(hint.contains("log in again: certus --home bob login"), "{hint}");
    company.rule(RULE);
    log_in("bob");

    let calls = || world.line("access log --from bob@example.org --json").json()["calls"].clone();
    until("the log has his group", || calls()[0]["member_of"][0] == "group:dba", || calls().to_string());
    database.ends_a_query(by_bob, || {
        world.token("m2.token", &["--role", "manager", "--id", "m2"]);
        let (managers, listen) = (world.manager_address(), port());
        let join =
            format!("manager join --manager {managers} --token-file m2.token --listen 127.0.0.1:{listen}");
        let _thief = world.start("m2", &join);
        world.line("manager remove m2 --compromised --yes").ok();
    });
}

#[test]
fn a_grant_ends_a_running_query_early_or_on_time_without_a_manager() {
    let Some(mut company) = Company::with("") else { return };
    let manager = company.manager.take().unwrap();
    let Some(database) = Database::of(&company) else { return };
    let world = &company.world;
    let grant = |time| {
        world
            .line(&format!("access grant eve@example.org --to db --for {time} --reason INC-1 --json"))
            .ok()
            .json()
    };
    assert!(grant("1h")["notes"].to_string().contains("has never logged in"));
    company.log_in("eve", &company.sso).unwrap();
    assert!(
        world.line("access grant eve --to db --for 1h --reason a").stderr.contains("client/eve-example.org_")
    );
    world.line("access grant eve@example.org --to bd --for 1h --reason a").failed(1, "CT-3115");
    world.line("apply cluster.yaml --dry-run").ok();
    assert!(!world.line("apply --export").ok().stdout.contains("client/eve"));
    assert_eq!(world.line("access list --json").json()["access"][1]["reason"], "INC-1");

    let (_eve, local) = database.connect("eve");
    database.ends_a_query(local, || drop(world.line("access revoke eve@example.org").ok()));
    world.line("access revoke eve@example.org").failed(1, "CT-2216");
    let audit = world.line("cluster audit").ok().stdout;
    assert!(["access granted", "INC-1", "access revoked"].iter().all(|text| audit.contains(text)), "{audit}");

    grant("1h");
    let mut ends_at = 0;
    database.ends_a_query(local, || {
        ends_at = grant("10s")["grants"][0]["until"]
            .as_str()
            .unwrap()
            .parse::<certus_pki::UnixTime>()
            .unwrap()
            .secs();
        manager.end();
    });
    assert!(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() >= ends_at.unsigned_abs());
    assert_eq!(database.query(local, "SELECT 1"), "");
}
