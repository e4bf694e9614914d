//! Runs the `console` blocks of the manual, and compares the output that they show.
//!
//! "The manual" in CONTRIBUTING.md describes how a page is written. With `CERTUS_GENERATE=1`, the tests write the real
//! output into the blocks that differ.

mod output;
mod terminal;

use std::fs;
use std::time::{Duration, Instant};

use regex_lite::Regex;
use test_requirements::{has_program, has_python_module};

use crate::support::harness::DEADLINE;
use crate::support::pages::{Block, Step, fenced_blocks, steps};
use crate::support::repository::repository;
use output::Values;
use terminal::Terminal;

/// How long output may settle before it is written into a page, or before an author is told that it differs.
const SETTLES_WITHIN: Duration = Duration::from_secs(3);

/// Commands that change nothing. They are repeated until they print what the page shows.
const READS: &str = r"^(sudo (-u \S+ )?)?(env )?([A-Z_]+=\S+ )*(curl|psql|openssl (verify|x509|s_client|crl|ocsp)|cat|ls|grep|tail|head|dig|certus (\S+ )*(status|list|info|doctor|explain|audit|connections|failures|check|verify|accounts|shadow|test|--dry-run))(\s|$)";

/// A user who types the commands of one page.
struct Reader {
    terminal: Terminal,
    values: Values,
    patience: Duration,
    writes: bool,
    differences: Vec<String>,
}

impl Reader {
    /// Does what the text before a block asks for, and then the block. Returns the block with its real output.
    fn follow(&mut self, block: &Block) -> String {
        let hidden = Regex::new(r"(?s)<!-- run:(.*?)-->").unwrap();
        for script in hidden.captures_iter(&block.before) {
            self.terminal.prepare(&self.values.to_real(&script[1]));
        }
        if block.language == "console" {
            return steps(&block.text).iter().map(|step| self.type_in(step)).collect::<Vec<_>>().join("\n");
        }
        self.terminal.keep_block(&self.values.to_real(&block.text));
        let saved = Regex::new(r"[Ss]ave\s+this\s+as\s+`([^`]+)`").unwrap();
        if let Some(file) = saved.captures_iter(&block.before).last() {
            self.terminal.prepare(&format!("cp \"$BLOCK\" {}", &file[1]));
        }
        block.text.clone()
    }

    /// Returns the step as the page should have it.
    fn type_in(&mut self, step: &Step) -> String {
        let mut command = self.values.to_real(step.command());
        if step.comment().contains("asks first") {
            command.push_str(" --yes");
        }
        let (fails, stays) =
            (step.comment().starts_with("fails"), step.comment().starts_with("keeps running"));
        let repeats = stays || Regex::new(READS).unwrap().is_match(&command);
        let shown = if stays { format!("{}\n…", step.output) } else { step.output.clone() };
        let start = Instant::now();
        let mut said = if stays { self.terminal.start(&command) } else { self.terminal.run(&command) };
        let is_new = self.writes && step.output.is_empty();
        let fits = loop {
            let fits = (said.code != 0) == fails && self.values.compare(&shown, &said.text);
            if fits && !(is_new && stays) || !repeats || start.elapsed() > self.patience {
                break fits && !(is_new && stays);
            }
            std::thread::sleep(Duration::from_millis(100).max(start.elapsed() / 4));
            said = if stays { self.terminal.last_output() } else { self.terminal.run(&command) };
        };
        let mut output = step.output.clone();
        if (said.code != 0) != fails {
            self.differences.push(format!("$ {command}\nexited with {}:\n{}", said.code, said.text));
        } else if !fits && self.writes && !output::is_shortened(&step.output) {
            output = self.values.keep_shown(&step.output, said.text.trim_end());
        } else if !fits {
            self.differences
                .push(format!("$ {command}\nthe page shows:\n{output}\nit printed:\n{}", said.text));
        }
        if !self.differences.is_empty() {
            self.patience = SETTLES_WITHIN;
        }
        [format!("$ {}", step.typed), output].join("\n").trim_end().to_owned()
    }
}

fn follow(page: &str, programs: &[&str], patience: Duration) {
    if !programs.iter().all(|program| {
        program.strip_prefix("python:").map_or_else(|| has_program(program), has_python_module)
    }) {
        return;
    }
    let path = repository().join(page);
    let text = fs::read_to_string(&path).unwrap();
    let Some(terminal) = Terminal::open(&text) else { return };
    let writes = std::env::var_os("CERTUS_GENERATE").is_some();
    let patience = if writes { SETTLES_WITHIN } else { patience };
    let mut reader =
        Reader { terminal, values: Values::default(), patience, writes, differences: Vec::new() };
    let followed: Vec<(String, Block)> =
        fenced_blocks(&text).into_iter().map(|block| (reader.follow(&block), block)).collect();
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    for (real, block) in followed.iter().rev().filter(|(real, block)| *real != block.text) {
        let indented = real.lines().map(|line| format!("{}{line}", block.indent).trim_end().to_owned());
        lines.splice(block.lines.clone(), indented);
    }
    if writes {
        fs::write(path, lines.join("\n") + "\n").unwrap();
    }
    assert!(reader.differences.is_empty(), "{page}\n\n{}", reader.differences.join("\n\n"));
}

/// For authors: `CERTUS_PAGE=docs/root.md cargo test --workspace --test it transcripts::one_page -- --ignored`.
#[test]
#[ignore = "runs the page that CERTUS_PAGE names"]
fn one_page() {
    follow(&std::env::var("CERTUS_PAGE").expect("CERTUS_PAGE names a page"), &[], SETTLES_WITHIN * 2);
}

/// Declares a test for each page, with the programs and Python modules that its commands need.
macro_rules! pages {
    ($($test:ident: $page:literal $(, $program:literal)*;)*) => {
        pub(super) const PAGES: &[&str] = &[$($page),*];

        $(#[test]
        fn $test() {
            follow(concat!("docs/", $page), &[$($program),*], DEADLINE);
        })*
    };
}

pages! {
    acme_server: "acme-server.md", "certbot";
    admission: "admission.md";
    agent_certificates: "agent-certificates.md";
    agents: "agents.md";
    archive: "archive.md";
    audit: "audit.md";
    backup: "backup.md", "openssl";
    certificates: "certificates.md";
    cloud_machines: "cloud-machines.md";
    cluster: "cluster.md";
    company_root_rotation: "company-root-rotation.md", "openssl";
    company_root: "company-root.md", "openssl";
    connections: "connections.md";
    convert: "convert.md";
    crl: "crl.md", "nginx", "openssl";
    deployment: "deployment.md";
    file_ca_backup: "file-ca-backup.md";
    file_ca_csr: "file-ca-csr.md";
    file_ca_intermediate: "file-ca-intermediate.md";
    file_ca_offline_root: "file-ca-offline-root.md";
    file_ca_renew: "file-ca-renew.md";
    file_ca_revoke: "file-ca-revoke.md";
    file_ca_rotate: "file-ca-rotate.md";
    files: "files.md";
    getting_started: "getting-started.md";
    hardware: "hardware.md", "softhsm2-util";
    import_cluster: "import-cluster.md";
    import_vault: "import-vault.md", "bao";
    import: "import.md", "make-cadir";
    inspect: "inspect.md";
    install: "install.md";
    jwt: "jwt.md";
    kubernetes_file_ca: "kubernetes-file-ca.md", "openssl";
    lets_encrypt: "lets-encrypt.md", "pebble";
    life_cycle: "life-cycle.md";
    managers: "managers.md";
    manual_certificates: "manual-certificates.md";
    migrate_to_mtls: "migrate-to-mtls.md";
    observing: "observing.md";
    operators: "operators.md";
    programs: "programs.md", "nginx";
    recipes: "recipes.md";
    restore: "restore.md", "openssl";
    revocation: "revocation.md";
    root_rotation: "root-rotation.md", "openssl";
    root: "root.md", "openssl";
    runbooks_all_managers_lost: "runbooks/all-managers-lost.md", "openssl";
    runbooks_compromised_acme_client: "runbooks/compromised-acme-client.md", "certbot";
    runbooks_compromised_manager: "runbooks/compromised-manager.md", "openssl";
    runbooks_compromised_operator: "runbooks/compromised-operator.md", "openssl";
    runbooks_compromised_root: "runbooks/compromised-root.md", "openssl";
    runbooks_compromised_worker: "runbooks/compromised-worker.md";
    runbooks_expired_node: "runbooks/expired-node.md", "cc";
    runbooks_locked_out: "runbooks/locked-out.md";
    runbooks_lost_manager: "runbooks/lost-manager.md";
    runbooks_lost_quorum: "runbooks/lost-quorum.md", "openssl";
    runbooks_lost_root_key: "runbooks/lost-root-key.md";
    runbooks_lost_unlock_key: "runbooks/lost-unlock-key.md";
    runbooks_wrong_clock: "runbooks/wrong-clock.md", "openssl", "cc";
    second_cluster: "second-cluster.md";
    security_mtls: "security/mtls.md";
    services: "services.md";
    access: "access.md";
    sso: "sso.md", "openssl";
    tutorials_certbot: "tutorials/certbot.md", "certbot";
    tutorials_file_ca: "tutorials/file-ca.md";
    tutorials_kubernetes: "tutorials/kubernetes.md";
    tutorials_nginx: "tutorials/nginx.md", "nginx";
    tutorials_services: "tutorials/services.md";
    tutorials_postgresql: "tutorials/postgresql.md", "pg_createcluster";
    tutorials_ssh: "tutorials/ssh.md", "sshd";
    tutorials_people: "tutorials/people.md", "pg_createcluster";
    upgrading: "upgrading.md";
    vault_login: "vault-login.md", "bao";
    vault: "vault.md", "bao";
    webhook: "webhook.md";
    workers: "workers.md";
    workloads: "workloads.md", "python:spiffe";
}
