//! The parties, the doors by which they get certificates, and the programs that judge those.

use std::fs;
use std::process::Command;

use certus_wire::spiffe::X509svidRequest;
use certus_wire::spiffe::spiffe_workload_api_client::SpiffeWorkloadApiClient;
use rustix::process::Signal;
use serde_json::{Value, json};
use test_requirements::Bounded;
use tonic::transport::Endpoint;

use crate::admission::fixture::{Issuer, log_in};
use crate::support::approvals::login_url;
use crate::support::harness::{Daemon, ask, port, service};
use crate::workloads::fixture::{Site, with_header};

pub(super) const MACHINES: &str = "admit add machines --issuer ISSUER --claim kind=vm --id vm-1 --replace";
pub(super) const WORKLOAD: &str = "workload allow db --on vm-*";
pub(super) const BACKDOOR: &str =
    "--home ANN admit add backdoor --issuer ISSUER --claim kind=thief --id eve --grant admin --replace";
const STAFF: &str = "admit add staff --issuer ISSUER --claim kind=staff --id {sub} --grant admin";

#[derive(Clone, Copy, Debug)]
pub(super) enum Party {
    /// A worker with a workload.
    Vm,
    Ann,
    Bob,
    Eve,
    /// An ACME client.
    Shop,
    /// The holder of certificates by hand.
    Printer,
}

impl Party {
    pub(super) const BY_RULE: [Party; 4] = [Party::Vm, Party::Ann, Party::Bob, Party::Eve];

    /// Returns the names by which commands can mean the party.
    pub(super) fn names(self) -> &'static [&'static str] {
        match self {
            Party::Vm => &["worker/vm-1", "admission_rule machines"],
            Party::Ann => &["client/ann", "ann@example.org", "admission_rule staff"],
            Party::Bob => &["client/bob", "admission_rule staff"],
            Party::Eve => &["client/eve", "admission_rule backdoor"],
            Party::Shop => &["account"],
            Party::Printer => &["printer.internal"],
        }
    }
}

/// A chain with its key.
struct Held {
    names: Vec<&'static str>,
    file: String,
    /// The command that renews it.
    renewal: Option<String>,
    is_withdrawn: bool,
}

pub(super) struct Stage {
    pub(super) site: Site,
    issuer: Issuer,
    url: String,
    public: String,
    /// The port of a worker that admits every certificate of the cluster.
    gate: u16,
    vm: Option<Daemon>,
    ann: String,
    account: String,
    held: Vec<Held>,
    dirs: usize,
    manager: Option<Daemon>,
    gatekeeper: Option<Daemon>,
}

impl Stage {
    pub(super) fn new() -> Stage {
        let site = Site::new();
        let (public, gate) = (format!("127.0.0.1:{}", port()), port());
        site.run(&format!("cluster init --name prod --data-dir m1 --listen 127.0.0.1:{} --no-start", port()))
            .ok();
        let manager = site.world.start("m1", &format!("manager start --public-listen {public}"));
        site.run("cluster bundle --output ca.crt").ok();
        site.world.token("gate.token", &["--id", "gate", "--san", "gate.internal"]);
        let config = format!(
            "listeners: [{{transport: tcp, address: '127.0.0.1:{gate}', forward: '127.0.0.1:{}', allow: any, e2e: never}}]\n\
             certificates: [{{names: [gate.internal], dir: '{}'}}]\n",
            service(),
            site.world.path("delivered").display()
        );
        site.world.write("gate.yaml", &config);
        site.world.write("vm.yaml", &site.section(&["db"]));
        let start = "worker start --id gate --token-file gate.token --config gate.yaml --manager";
        let worker = site.world.start("gate", &format!("{start} {}", site.world.manager_address()));
        let stage = Stage {
            url: login_url(&site.world),
            site,
            issuer: Issuer::start(),
            public,
            gate,
            vm: None,
            ann: "nobody".to_owned(),
            account: "none".to_owned(),
            held: Vec::new(),
            dirs: 0,
            manager: Some(manager),
            gatekeeper: Some(worker),
        };
        for line in [MACHINES, STAFF, WORKLOAD] {
            stage.command(line).unwrap_or_else(|| panic!("{}", stage.site.world.everything_said()));
        }
        stage
    }

    /// Returns the report of a command that has succeeded.
    pub(super) fn command(&self, line: &str) -> Option<Value> {
        let line = line
            .replace("ISSUER", &self.issuer.url)
            .replace("ANN", &self.ann)
            .replace("ACCOUNT", &self.account);
        let said = self.site.run(&format!("{line} --json"));
        (said.code == 0).then(|| said.json())
    }

    pub(super) fn back_up(&self) {
        self.site.world.write_secret("pass", "correct horse\n");
        self.site.run("cluster backup night --force --data-dir m1 --passphrase-file pass").ok();
    }

    /// Loses the manager, restores the backup, and approves. The workers may return only after that.
    pub(super) fn restore(&mut self, are_nodes_late: bool) {
        // The commands without `--wait` have reached the gate.
        let status = || self.command("cluster status").unwrap();
        self.site.until("the gate has the last change", || {
            let status = status();
            let is_current = |node: &Value| {
                node["node"] == "spiffe://prod/worker/gate" && node["revision"] == status["revision"]
            };
            status["connected"].as_array().unwrap().iter().any(is_current)
        });
        self.manager.take().unwrap().end_by(Signal::KILL);
        if are_nodes_late
            || self
                .held
                .iter()
                .rfind(|held| held.names == Party::Vm.names())
                .is_some_and(|vm| vm.is_withdrawn)
        {
            self.vm = None;
        }
        if are_nodes_late {
            assert_eq!(self.gatekeeper.take().unwrap().end(), 0);
        }
        fs::remove_dir_all(self.site.world.path("m1")).unwrap();
        self.site.run("cluster restore night --data-dir m1 --passphrase-file pass").ok();
        self.manager =
            Some(self.site.world.start("m1", &format!("manager start --public-listen {}", self.public)));
        if are_nodes_late {
            let said = self.site.run("approve --restored --yes").ok().stdout;
            assert!(said.contains("no node has sent its journal"), "{said}");
            self.gatekeeper = Some(self.site.world.start("gate", "worker start --config gate.yaml"));
        }
        self.site.until("the gate follows the restored manager", || {
            let status = self.command("cluster status").unwrap();
            let follows = |node: &Value| {
                node["node"] == "spiffe://prod/worker/gate" && node["generation"] == status["generation"]
            };
            let is_vm_there = self.vm.is_none()
                || status["unknown"] != 0
                || status["connected"].as_array().unwrap().len() > 1;
            status["connected"].as_array().unwrap().iter().any(follows) && is_vm_there
        });
        self.site.run("approve --restored --yes").ok();
    }

    /// Marks all that the parties with this name hold.
    pub(super) fn withdraw(&mut self, name: &str) {
        self.held.iter_mut().for_each(|held| held.is_withdrawn |= held.names.contains(&name));
    }

    /// Returns true if a party gets a certificate by its rule, with a new token and a new key.
    pub(super) fn tries(&mut self, party: Party) -> bool {
        let dir = self.new_dir();
        match party {
            Party::Vm => self.join(&dir, "").is_some(),
            _ => self.log_in(party, &dir),
        }
    }

    /// Lets a party try its door. Checks that what it gets is accepted, so that a later refusal means something.
    pub(super) fn enter(&mut self, party: Party) -> bool {
        let dir = self.new_dir();
        let (files, renewal) = match party {
            Party::Vm => {
                self.vm = None;
                self.vm = self.join(&dir, " --config vm.yaml");
                if self.vm.is_none() {
                    return false;
                }
                (format!("{dir}/certs/worker-vm-1/node"), Some(format!("cert rotate --data-dir {dir}")))
            }
            Party::Ann | Party::Bob | Party::Eve => {
                if !self.log_in(party, &dir) {
                    return false;
                }
                if let Party::Ann = party {
                    self.ann = dir.clone();
                }
                (format!("{dir}/certs/cli/node"), Some(format!("--home {dir} node list")))
            }
            Party::Shop => {
                let token = self.command("token create --service --proven --san shop.internal").unwrap();
                let [id, key] = ["id", "hmac_key"].map(|field| token[field].as_str().unwrap());
                let lego = format!(
                    "lego --server https://{}/acme/directory --eab --kid {id} --hmac={key} --path {dir} --accept-tos \
                     --email admin@example.com --http --http.port 127.0.0.1:0 -d shop.internal",
                    self.public
                );
                assert!(self.succeeds(&format!("{lego} run")), "{}", self.site.world.everything_said());
                self.account = format!("{id}-1");
                self.held.iter_mut().for_each(|held| held.names.retain(|name| *name != "account"));
                (
                    format!("{dir}/certificates/shop.internal"),
                    Some(format!("{lego} renew --days 365 --no-random-sleep")),
                )
            }
            Party::Printer => {
                self.site.run(&format!("cert issue --cluster --role agent printer.internal --dns printer.internal --output-dir {dir}")).ok();
                (format!("{dir}/printer.internal"), None)
            }
        };
        let read =
            |ending: &str| fs::read_to_string(self.site.world.path(&format!("{files}.{ending}"))).unwrap();
        self.keep(&dir, &(read("crt") + &read("key")), party.names().to_vec(), renewal);
        let allows_workload = || self.command("workload list").unwrap().to_string().contains("vm-*");
        if matches!(party, Party::Vm) && allows_workload() {
            self.site.save("db");
            let pem = fs::read_to_string(self.site.world.path("db.pem")).unwrap();
            self.keep(&format!("{dir}-db"), &pem, [party.names(), &["workload_rule db"]].concat(), None);
        }
        true
    }

    fn keep(&mut self, name: &str, pem: &str, names: Vec<&'static str>, renewal: Option<String>) {
        let file = format!("{name}.pem");
        self.site.world.write_secret(&file, pem);
        // Nodes accept only nodes and workloads.
        let is_foreign = names == Party::Shop.names() || names == Party::Printer.names();
        self.site.until(&format!("{names:?} is accepted"), || {
            (is_foreign || self.passes_gate(&file)) && self.passes_list(&file)
        });
        self.held.push(Held { names, file, renewal, is_withdrawn: false });
    }

    /// `has_waited` is true if the last command has promised that the nodes enforce it already.
    pub(super) fn refuses_what_was_withdrawn(&self, has_waited: bool) {
        for Held { names, file, renewal, .. } in self.held.iter().filter(|held| held.is_withdrawn) {
            assert!(!has_waited || !self.passes_gate(file), "the gate admits {names:?}");
            self.site.until(&format!("{names:?} is refused"), || {
                !self.passes_gate(file) && !self.passes_list(file)
            });
            let renews = renewal.as_ref().is_some_and(|line| match line.starts_with("lego") {
                true => self.succeeds(line),
                false => self.command(line).is_some(),
            });
            assert!(!renews, "{names:?} renews");
        }
        let newest = self.held.iter().rfind(|held| held.names == Party::Vm.names());
        if newest.is_some_and(|held| held.is_withdrawn) {
            self.socket_is_closed();
        }
    }

    pub(super) fn socket_is_closed(&self) {
        let fetch = || async {
            let endpoint =
                Endpoint::try_from(format!("unix://{}", self.site.socket("db").display())).unwrap();
            let mut client = SpiffeWorkloadApiClient::new(endpoint.connect().await.ok()?);
            client
                .fetch_x509svid(with_header(X509svidRequest {}))
                .await
                .ok()?
                .into_inner()
                .message()
                .await
                .ok()?
        };
        self.site.until("the socket gives no certificate", || self.site.wait(fetch()).is_none());
    }

    fn passes_gate(&self, file: &str) -> bool {
        self.site.curl(&format!("--cert {file} https://127.0.0.1:{}/", self.gate)) == "hello"
    }

    fn passes_list(&self, file: &str) -> bool {
        let lists = "-trusted delivered/ca.crt -CRLfile delivered/crl.pem";
        self.succeeds(&format!("openssl verify -crl_check_all {lists} -untrusted {file} {file}"))
    }

    fn succeeds(&self, line: &str) -> bool {
        let mut command = Command::new("env");
        command
            .arg("LEGO_CA_CERTIFICATES=ca.crt")
            .args(line.split(' '))
            .current_dir(self.site.world.path(""));
        command.bounded_output().unwrap().status.success()
    }

    fn new_dir(&mut self) -> String {
        self.dirs += 1;
        format!("d{}", self.dirs)
    }

    fn log_in(&self, party: Party, dir: &str) -> bool {
        let name = format!("{party:?}").to_lowercase();
        let kind = if name == "eve" { "thief" } else { "staff" };
        let token =
            self.issuer.token(&json!({ "kind": kind, "sub": name, "email": format!("{name}@example.org") }));
        log_in(&self.site.world, &self.url, dir, &token).code == 0
    }

    fn join(&self, dir: &str, options: &str) -> Option<Daemon> {
        self.site
            .world
            .write_secret(&format!("{dir}.jwt"), &self.issuer.token(&json!({ "kind": "vm", "sub": "vm" })));
        let start =
            format!("worker start --manager {} --oidc file:{dir}.jwt --data-dir {dir}{options}", self.url);
        let worker = self.site.daemon(&start);
        let is_ready = || ask(&self.site.world.path(dir), "/ready").starts_with("HTTP/1.1 200");
        let is_refused = || ["CT-2106", "CT-2111"].iter().any(|code| worker.log().contains(code));
        self.site.until("the worker joins or is refused", || is_ready() || is_refused());
        is_ready().then_some(worker)
    }
}
