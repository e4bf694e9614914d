//! The cluster `night` of an archive: blocks, a company's signature, an open incident, and a worker's journal that is
//! newer than the backup.

use serde_json::Value;
use test_requirements::invariant;

use super::read;
use crate::support::harness::{Daemon, Said, World, port, until};

/// The fields of a block that say whom it keeps out, and why.
const BLOCK_FIELDS: [&str; 5] = ["node", "address", "issuer", "subject", "reason"];

/// The cluster, with a new address.
struct Night {
    world: World,
    address: String,
}

impl Night {
    fn run(&self, line: &str) -> Said {
        self.world.line(&format!("--manager {} {line}", self.address))
    }

    fn start_manager(&self, dir: &str) -> Daemon {
        self.world.start(dir, &format!("manager start --listen {} --public-listen off", self.address))
    }

    fn start_worker(&self, id: &str) -> Daemon {
        let line =
            format!("--manager {} worker start --config /dev/null --data-dir night/{id}", self.address);
        self.world.daemon(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Returns the archive's blocks that the manager does not list.
    fn missing_blocks(&self, fields: &[&str]) -> Vec<Value> {
        let before = read(&self.world, "night/block-list.json");
        let now = self.run("block list --json").ok().json();
        let (before, now) = (before["blocks"].as_array().unwrap(), now["blocks"].as_array().unwrap());
        assert_eq!(before.len(), 6);
        let is_listed =
            |block: &Value| now.iter().any(|listed| fields.iter().all(|field| listed[field] == block[field]));
        before.iter().filter(|block| !is_listed(block)).cloned().collect()
    }

    fn allows_cache(&self) -> bool {
        self.run("workload list --json").ok().json()["rules"].to_string().contains("cache")
    }
}

/// Checks the cluster as it was killed, and as it is restored from its backup.
pub(super) fn cluster_goes_on(mut world: World) {
    world.set_variable("CERTUS_HOME", world.path("night/home"));
    let night = Night { world, address: format!("127.0.0.1:{}", port()) };

    let manager = night.start_manager("night/m1");
    let missing = night.missing_blocks(&[&BLOCK_FIELDS[..], &["by", "blocked_at", "message"]].concat());
    invariant!(missing.is_empty(), "{missing:#?}");
    the_company_and_the_steps_are_kept(&night);
    the_withdrawals_hold(&night);
    assert_eq!(manager.end(), 0);

    let restore = "cluster restore night/night.backup --passphrase-file pass --data-dir night/copy";
    night.world.line(&format!("{restore} --listen {}", night.address)).ok();
    let _restored = night.start_manager("night/copy");
    the_journal_returns_what_the_backup_lacks(&night);
    the_withdrawals_hold(&night);
}

fn the_company_and_the_steps_are_kept(night: &Night) {
    let before = read(&night.world, "night/status.json");
    let now = night.run("cluster status --json").json();
    for field in ["/roots", "/company/state", "/company/root", "/company/serial", "/settings/node_subject"] {
        assert_eq!(now.pointer(field).unwrap(), before.pointer(field).unwrap(), "{field}");
    }
    let steps = |status: &Value| -> Vec<[Value; 2]> {
        let steps = status["steps"].as_array().unwrap();
        steps.iter().map(|step| [step["name"].clone(), step["cause"].clone()]).collect()
    };
    assert_eq!(steps(&before).len(), 2);
    assert_eq!(steps(&now), steps(&before));
    night.run("cert issue --cluster --role server shop.internal").ok();
    night.world.line("cert verify shop.internal.crt --ca night/company.pem").ok();
}

fn the_withdrawals_hold(night: &Night) {
    invariant!(!night.allows_cache());
    for operator in ["ann", "bob"] {
        let said = night.run(&format!("--home night/home-{operator} node list"));
        invariant!(said.code != 0, "{operator}: {}", said.stdout);
    }
    let certs = night.run("cert list --all").ok().stdout;
    for worker in ["early", "late"] {
        let rows: Vec<&str> = certs.lines().filter(|row| row.starts_with(worker)).collect();
        invariant!(!rows.is_empty() && rows.iter().all(|row| row.contains("revoked")), "{worker}: {certs}");
    }
}

fn the_journal_returns_what_the_backup_lacks(night: &Night) {
    let lacking: Vec<Value> =
        night.missing_blocks(&BLOCK_FIELDS).iter().map(|block| block["node"].clone()).collect();
    assert_eq!(lacking, ["spiffe://night/client/bob", "spiffe://night/worker/late"]);
    assert!(night.allows_cache());

    let keeper = night.start_worker("keeper");
    let is_returned = || night.missing_blocks(&BLOCK_FIELDS).is_empty() && !night.allows_cache();
    until("the worker has returned its journal", is_returned, || keeper.log());
    // The approval resumes what the restore has suspended, and none of the three.
    night.run("approve --restored --yes").ok();
    invariant!(is_returned());
}
