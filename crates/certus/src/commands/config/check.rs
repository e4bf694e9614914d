//! `certus config check`: prints what a configuration does, or what is wrong with it and with the files it
//! names.

use std::collections::BTreeMap;

use certus_checks::doctor::State;
use certus_cli::args::{CheckConfig, Document};
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::files;
use certus_config::{CheckOptions, Config, Finding, NodeKind, Overrides, admitted, warnings};
use certus_node::programs::{ProgramSpec, SshUsers};
use certus_node::{E2e, ListenerSpec, Mtls, TlsSpec};
use certus_os::accounts;
use certus_pki::{Diagnostic, error_code};
use serde::Serialize;

/// The stable JSON output, described in docs/reference/json.md.
#[derive(Serialize)]
struct Report {
    file: String,
    role: &'static str,
    id: Option<String>,
    listeners: Vec<Listener>,
    peers: Vec<Peer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    publish: Option<Publish>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    workloads: Vec<Workload>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    certificates: Vec<Certificate>,
    /// Each SSH account with its `allow`; `*` if the cluster's rules name them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    ssh: BTreeMap<String, String>,
    warnings: Vec<String>,
    files_opened: bool,
    findings: Vec<ReportedFinding>,
}

/// An error or a warning about a file or text that the configuration names.
#[derive(Serialize)]
struct ReportedFinding {
    state: State,
    key: String,
    line: u64,
    code: String,
    message: String,
    facts: BTreeMap<String, String>,
    hint: Option<String>,
}

#[derive(Serialize)]
struct Listener {
    name: String,
    transport: String,
    address: String,
    forward: Option<String>,
    allow: String,
    /// The `allow` conditions in words, one phrase for each group of callers.
    admits: Vec<String>,
    tls: String,
    e2e: &'static str,
}

#[derive(Serialize)]
struct Peer {
    name: String,
    id: String,
    transport: String,
    address: String,
    listen: Option<String>,
    tls: String,
    e2e: &'static str,
}

/// The file with the revocation lists of the cluster.
#[derive(Serialize)]
struct Publish {
    crl: String,
    then: Option<String>,
}

#[derive(Serialize)]
struct Workload {
    id: String,
    socket: String,
}

/// An entry of `certificates`.
#[derive(Serialize)]
struct Certificate {
    dir: String,
    names: Vec<String>,
    profile: &'static str,
    then: Option<String>,
    check: Option<String>,
}

pub(crate) fn run(context: &Context, check: &CheckConfig) -> Result<Exit, Diagnostic> {
    let config = match read(&check.document) {
        Ok(config) => config,
        Err(error) if error.code == error_code::FILE => return Err(error),
        Err(error) => {
            context.terminal.error(&error);
            return Ok(Exit::Problems);
        }
    };
    let data_dir = context.data_dir(config.data_dir.clone(), config.node.as_str());
    let identities = data_dir.map(|dir| files::identities(&dir)).unwrap_or_default();
    let has_joined = !identities.is_empty();
    let options = CheckOptions { files: !check.no_files, has_joined, now: format::now() };
    let findings = config.check_references(options);
    let mut report = Report::new(check.document.file.display().to_string(), &config);
    let own =
        identities.first().filter(|_| config.node == NodeKind::Worker).and_then(|dir| dir.look().ok()?);
    let of_other_cluster =
        |listener: &ListenerSpec| listener.other_cluster_warning(&own.as_ref()?.identity.cluster);
    report.warnings.extend(config.listeners.iter().filter_map(of_other_cluster));
    report.warnings.extend(config.certificates.iter().filter(|_| !check.no_files).flat_map(missing_here));
    report.files_opened = !check.no_files;
    report.findings = findings.iter().map(ReportedFinding::new).collect();
    context.terminal.report(&report, || report.text());
    for warning in &report.warnings {
        context.terminal.note(warning);
    }
    let (errors, warnings): (Vec<&Finding>, Vec<&Finding>) =
        findings.iter().partition(|finding| finding.is_error);
    if !context.terminal.json() {
        // Errors come last, next to the prompt.
        warnings.iter().for_each(|finding| context.terminal.warning(&finding.diagnostic));
        errors.iter().for_each(|finding| context.terminal.error(&finding.diagnostic));
    }
    Ok(if errors.is_empty() { Exit::Done } else { Exit::Problems })
}

impl ReportedFinding {
    fn new(finding: &Finding) -> ReportedFinding {
        ReportedFinding {
            state: if finding.is_error { State::Failure } else { State::Warning },
            key: finding.key.clone(),
            line: finding.line,
            code: finding.diagnostic.code.to_string(),
            message: finding.diagnostic.message.clone(),
            facts: finding.diagnostic.facts.iter().cloned().collect(),
            hint: finding.diagnostic.hint.clone(),
        }
    }
}

/// Returns what an entry names and this machine lacks. The worker starts without it, and reports the entry.
fn missing_here(spec: &ProgramSpec) -> Vec<String> {
    let owner = spec.owner.as_deref().and_then(|name| accounts::user(name).err());
    let group = spec.group.as_deref().and_then(|name| accounts::group(name).err());
    let password = spec.password_file.as_ref().filter(|file| matches!(file.try_exists(), Ok(false)));
    let password = password.map(|file| format!("{} does not exist", file.display()));
    let missing = owner.into_iter().chain(group).map(|why| why.message).chain(password);
    missing.map(|why| format!("{} gets no files: {why}", spec.name())).collect()
}

/// Reads the configuration as a node would.
pub(crate) fn read(document: &Document) -> Result<Config, Diagnostic> {
    Config::read(&document.file, Overrides { node: document.node(), mtls: None, ca_bundle: None })
}

impl Report {
    fn new(file: String, config: &Config) -> Report {
        let listeners = config.listeners.iter().map(|listener| Listener {
            name: listener.name.clone(),
            transport: listener.transport.to_string(),
            address: listener.address.clone(),
            forward: listener.forward.as_ref().map(ToString::to_string),
            allow: match &listener.allow {
                _ if listener.follows_rules => "the cluster's access rules".to_owned(),
                allow if allow.is_nobody() => "nobody".to_owned(),
                allow => allow.to_string(),
            },
            admits: admitted(listener),
            tls: tls(listener.plaintext, &listener.tls, true),
            e2e: e2e(listener.e2e),
        });
        let peers = config.peers.iter().map(|peer| Peer {
            name: peer.name.clone(),
            id: peer
                .workload()
                .filter(|_| config.node == NodeKind::Worker)
                .map_or_else(|| peer.id.to_string(), ToString::to_string),
            transport: if peer.follows_transport { "any".to_owned() } else { peer.transport.to_string() },
            address: peer.discovered().map_or_else(|| peer.address.clone(), |_| "the replicas".to_owned()),
            listen: peer.listen.clone(),
            tls: tls(peer.plaintext, &peer.tls, false),
            e2e: e2e(peer.e2e),
        });
        let publish = config
            .publish
            .as_ref()
            .map(|publish| Publish { crl: publish.path.display().to_string(), then: publish.then.clone() });
        let workloads = config.workloads.iter().map(|workload| Workload {
            id: workload.id.to_string(),
            socket: workload.socket.display().to_string(),
        });
        let certificates = config.certificates.iter().map(|spec| Certificate {
            dir: spec.name(),
            names: spec.names.iter().map(ToString::to_string).collect(),
            profile: spec.profile,
            then: spec.then.clone(),
            check: spec.check.as_ref().map(|check| check.address.clone()),
        });
        let ssh = match config.ssh.as_ref().map(|spec| &spec.users) {
            Some(SshUsers::Listed(users)) => {
                users.iter().map(|(name, allow)| (name.to_string(), allow.to_string())).collect()
            }
            Some(SshUsers::Cluster) => [("*".to_owned(), "the cluster's access rules".to_owned())].into(),
            None => BTreeMap::new(),
        };
        Report {
            ssh,
            workloads: workloads.collect(),
            file,
            role: config.node.as_str(),
            id: config.id.as_ref().map(ToString::to_string),
            listeners: listeners.collect(),
            peers: peers.collect(),
            publish,
            certificates: certificates.collect(),
            warnings: warnings(config, format::now()),
            files_opened: false,
            findings: Vec::new(),
        }
    }

    fn text(&self) -> String {
        let article = if self.role == "agent" { "an" } else { "a" };
        let errors = self.findings.iter().filter(|finding| finding.state == State::Failure).count() as u64;
        let result = match errors {
            0 => "is valid".to_owned(),
            _ => format!("is well-formed, but has {}", count(errors, "error")),
        };
        let mut lines = vec![format!("{} {result}, for {article} {}", self.file, self.role)];
        for Listener { name, transport, address, forward, allow, admits, tls, .. } in &self.listeners {
            let to = forward.as_ref().map(|forward| format!(" to {forward}")).unwrap_or_default();
            lines.push(format!("  listener  {name}   {address} ({transport}, {tls}){to}, for {allow}"));
            lines.extend(admits.iter().map(|callers| format!("              allows {callers}")));
        }
        for Peer { name, id, transport, address, listen, tls, .. } in &self.peers {
            let from = listen.as_ref().map(|listen| format!("{listen} to ")).unwrap_or_default();
            lines.push(format!("  peer      {name}   {from}{id} at {address} ({transport}, {tls})"));
        }
        if let Some(Publish { crl, then }) = &self.publish {
            let then = then.as_ref().map(|then| format!(", then runs: {then}")).unwrap_or_default();
            lines.push(format!("  publish   CRLs in {crl}{then}"));
        }
        for Workload { id, socket } in &self.workloads {
            lines.push(format!("  workload  {id}   at {socket}"));
        }
        for Certificate { dir, names, profile, then, check } in &self.certificates {
            let then = then.as_ref().map(|then| format!(", then runs: {then}")).unwrap_or_default();
            let check = check.as_ref().map(|address| format!(", checked at {address}")).unwrap_or_default();
            lines.push(format!("  files     {dir}   for {} ({profile}){check}{then}", names.join(", ")));
        }
        lines.extend(self.ssh.iter().map(|(account, allow)| format!("  ssh       {account}   for {allow}")));
        lines.join("\n")
    }
}

/// How TLS is used, in a few words.
fn tls(plaintext: bool, tls: &TlsSpec, has_callers: bool) -> String {
    if plaintext {
        return "plaintext".to_owned();
    }
    match (has_callers, tls.mtls, tls.strict) {
        (true, Mtls::Required, _) => "mutual TLS".to_owned(),
        (true, Mtls::Permissive { until }, _) => format!("mutual TLS, plaintext until {until}"),
        (true, Mtls::Off, _) => "TLS".to_owned(),
        (false, _, true) => "TLS, server verified".to_owned(),
        (false, _, false) => "TLS".to_owned(),
    }
}

fn e2e(e2e: E2e) -> &'static str {
    match e2e {
        E2e::Auto => "auto",
        E2e::Never => "never",
    }
}
