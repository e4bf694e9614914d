//! Parses and checks `certus.yaml`, the configuration of a worker or an agent. Each error names its line.
//!
//! `keys.rs` declares every key, and says how to add one. Values of environment variables and PEM text
//! are never printed (I7).

mod checks;
mod choices;
pub mod cluster_file;
mod doc;
mod expand;
pub mod hosts;
mod keys;
mod node_kind;
mod reader;
mod references;
pub mod schema;
pub(crate) mod sections;
pub mod show;
mod source;
pub mod spelling;
pub mod trusted_roots;
mod value;
mod value_schema;
mod yaml_error;

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::io::Read;
use std::path::{Path, PathBuf};

use certus_node::crl_file::CrlFileSpec;
use certus_node::programs::{Plan, ProgramSpec, SshSpec};
use certus_node::{ListenerSpec, PeerSpec, TlsSpec, Transport};
use certus_pki::ServiceName;
use certus_pki::{Diagnostic, NodeId, error_code};
use certus_sources::ct_watch::CtWatchSpec;
use zeroize::Zeroizing;

use keys::RawConfig;
use reader::Reader;
use references::References;
use sections::tls::Endpoint;
use value::{Layers, Text};

pub use checks::admitted::admitted;
pub use checks::warnings::warnings;
pub use choices::MtlsWord;
pub use doc::Doc;
pub use node_kind::NodeKind;
pub use reader::is_address;
pub use references::{CheckOptions, Finding};
pub use schema::schema;
pub(crate) use sections::stale::ConfiguredStaleness;
pub use show::show;
pub use source::{FixedKeys, Source};

/// The size limit of a configuration file.
pub const CONFIG_BYTES_MAX: u64 = 4 << 20;
/// The limit of YAML nesting, which bounds the stack: three levels for the document, and a map and a list for each
/// level of `allow`.
const NESTING_MAX: usize = 24;

/// Values from the command line.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// The kind of node. Without it, the document's keys decide.
    pub node: Option<NodeKind>,
    /// `--enable-mtls`, which replaces `mtls` of the file's `tls`.
    pub mtls: Option<MtlsWord>,
    /// `--ca-bundle`: the roots for servers whose URL names none.
    pub ca_bundle: Option<PathBuf>,
}

/// A checked configuration.
#[derive(Debug)]
pub struct Config {
    /// The kind of node.
    pub node: NodeKind,
    /// A worker's id.
    pub id: Option<NodeId>,
    /// The directory of the node's key and certificate.
    pub data_dir: Option<PathBuf>,
    /// The managers' addresses.
    pub managers: Vec<String>,
    /// The file with the join token.
    pub token_file: Option<PathBuf>,
    /// When a worker's revocations count as stale, and whether it then fails open or closed.
    pub staleness: ConfiguredStaleness,
    /// True if a worker reports its connections to the managers.
    pub report_connections: bool,
    /// The name in an agent's own certificate.
    pub agent_name: Option<NodeId>,
    /// The top-level `tls` section.
    pub tls: TlsSpec,
    /// The section `listeners`.
    pub listeners: Vec<ListenerSpec>,
    /// The section `peers`.
    pub peers: Vec<PeerSpec>,
    /// The CRL settings of the top-level `tls`.
    pub(crate) crl: Option<certus_sources::CrlSpec>,
    /// The public names for which Certificate Transparency is watched.
    pub watch_ct: Option<CtWatchSpec>,
    /// The section `publish`.
    pub publish: Option<CrlFileSpec>,
    /// The section `workloads`.
    pub workloads: Vec<certus_node::WorkloadSpec>,
    /// The section `certificates`.
    pub certificates: Vec<ProgramSpec>,
    /// The section `ssh`.
    pub ssh: Option<SshSpec>,
    /// True if the document is empty or has only comments.
    pub is_blank: bool,
    references: References,
}

impl Config {
    /// Reads a file and the environment variables that it names.
    pub fn read(path: &Path, overrides: Overrides) -> Result<Config, Diagnostic> {
        let text = read_text(path)?;
        Config::parse(&text, path, &|name| std::env::var(name).ok(), overrides)
    }

    /// Returns the configuration of a node without a file.
    pub fn empty(overrides: Overrides) -> Result<Config, Diagnostic> {
        Config::parse("", Path::new("no configuration"), &|_| None, overrides)
    }

    /// Parses a document. Errors name `path`; `lookup` returns the values of variables.
    pub fn parse(
        text: &str,
        path: &Path,
        lookup: &dyn Fn(&str) -> Option<String>,
        overrides: Overrides,
    ) -> Result<Config, Diagnostic> {
        let reader = Reader { text, path, lookup, files: RefCell::default() };
        let raw = reader.document::<RawConfig>()?;
        let is_blank = raw.is_none();
        let config = reader.config(&raw.unwrap_or_default(), overrides)?;
        Ok(Config { is_blank, ..config })
    }

    /// Checks the certificates, keys and token that the document refers to. Returns errors and warnings by
    /// line. Blocks.
    pub fn check_references(&self, options: CheckOptions) -> Vec<Finding> {
        self.references.check(options)
    }
}

/// Parses only `certificates`, `publish` and `ssh` of a document, for `certus deliver`. The variables of the other sections
/// need not be set.
pub fn parse_plan(
    bytes: &[u8],
    path: &Path,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<Plan, Diagnostic> {
    let text = utf8_text(bytes, path)?;
    let reader = Reader { text: &text, path, lookup, files: RefCell::default() };
    let raw = reader.document::<RawConfig>()?.unwrap_or_default();
    let mut plan = Plan::default();
    plan.certificates = reader.certificates(&raw)?;
    plan.publish = raw.publish.as_ref().map(|raw| reader.publish(raw)).transpose()?;
    plan.ssh = raw.ssh.as_ref().map(|raw| reader.ssh(raw, certus_tls::Lifecycle::default())).transpose()?;
    Ok(plan)
}

/// Reads a configuration from a file, a pipe or a device, up to the limit.
pub fn read_text(path: &Path) -> Result<Zeroizing<String>, Diagnostic> {
    let cannot_read = |error: std::io::Error| {
        Diagnostic::new(error_code::FILE, format!("cannot read {}", path.display()))
            .fact("the system says", &error)
            .hint(certus_os::files::hint_of(&error))
    };
    let file = std::fs::File::open(path).map_err(cannot_read)?;
    let length = file.metadata().map_err(cannot_read)?.len();
    let mut bytes = Zeroizing::new(Vec::with_capacity(length.min(CONFIG_BYTES_MAX) as usize + 1));
    file.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(cannot_read)?;
    if bytes.len() as u64 > CONFIG_BYTES_MAX {
        let actual = if length > CONFIG_BYTES_MAX { length.to_string() } else { "more".to_owned() };
        return Err(Diagnostic::new(error_code::CONFIGURATION, "the configuration is too large")
            .fact("file", path.display())
            .compared(format!("at most {CONFIG_BYTES_MAX} bytes"), actual));
    }
    utf8_text(&bytes, path)
}

/// Decodes a file as UTF-8. The error recognises UTF-16, which some editors write.
fn utf8_text(bytes: &[u8], path: &Path) -> Result<Zeroizing<String>, Diagnostic> {
    let valid = match std::str::from_utf8(bytes) {
        Ok(text) => return Ok(Zeroizing::new(text.to_owned())),
        Err(error) => error.valid_up_to(),
    };
    let encoding = match bytes.get(..2) {
        Some([0xff, 0xfe] | [0xfe, 0xff]) => "UTF-16",
        _ => "another encoding",
    };
    let line = bytes[..valid].iter().filter(|byte| **byte == b'\n').count() + 1;
    Err(Diagnostic::new(error_code::CONFIGURATION, "the configuration is not text in UTF-8")
        .fact("file", format!("{}, line {line}", path.display()))
        .compared("UTF-8", encoding)
        .hint("save it as UTF-8 in the editor, or: iconv -f UTF-16 -t UTF-8 FILE"))
}

impl Reader<'_> {
    /// Parses the YAML. Returns `None` if the document is empty.
    fn document<D: serde::de::DeserializeOwned>(&self) -> Result<Option<D>, Diagnostic> {
        let options = serde_saphyr::options! {
            with_snippet: false,
            budget: serde_saphyr::budget! { max_depth: NESTING_MAX },
        };
        serde_saphyr::from_str_with_options(self.text, options).map_err(|error| self.yaml_error(&error))
    }

    fn config(&self, raw: &RawConfig, overrides: Overrides) -> Result<Config, Diagnostic> {
        let node = overrides.node.unwrap_or_else(|| raw.node_kind());
        self.check_node_kind(raw, node)?;
        // Errors in top-level sections are reported even if no listener uses these sections.
        let limits = Layers { own: raw.limits.as_ref(), file: None };
        self.limits(&limits)?;
        self.times(&limits)?;
        let base = self.base(node, raw, overrides.mtls, overrides.ca_bundle)?;
        let mut tls = self.tls(&base, None, Endpoint::Node)?;
        tls.material = base.material.clone();

        let mut managers = Vec::new();
        for manager in raw.manager.iter().chain(raw.managers.iter().flatten()) {
            managers.extend(self.addresses("manager", manager)?);
        }
        let agent = raw.agent.as_ref().map(|agent| &agent.value);
        let data_dir = agent.and_then(|agent| agent.data_dir.as_ref()).or(raw.data_dir.as_ref());
        let agent_name = agent.and_then(|agent| agent.id.as_ref()).filter(|name| name.value != "auto");

        let listeners = raw.listeners.iter().flatten().map(|raw| self.listener(raw, &base));
        let mut listeners = listeners.collect::<Result<Vec<_>, _>>()?;
        let given = raw.listeners.iter().flatten().map(|raw| raw.value.name.as_ref());
        let named = listeners
            .iter_mut()
            .map(|spec| Named::new(&mut spec.name, spec.service.clone(), spec.transport, &spec.address));
        self.set_names("listener", given, named.collect())?;
        let peers = raw.peers.iter().flatten().map(|raw| self.peer(raw, &base));
        let mut peers = peers.collect::<Result<Vec<_>, _>>()?;
        let given = raw.peers.iter().flatten().map(|raw| raw.value.name.as_ref());
        let named = peers.iter_mut().map(|spec| {
            let service = spec.service().cloned();
            Named::new(&mut spec.name, service, spec.transport, &spec.address)
        });
        self.set_names("peer", given, named.collect())?;

        self.check_service_limits(&listeners, &peers)?;
        self.check_addresses(raw, &listeners, &peers)?;
        sections::vault::drop_unused_roots(&mut tls, &mut listeners, &mut peers);
        let (crl, crl_references) = self.crls(raw, &base, &mut listeners, &mut peers)?;
        self.check_unverified(raw, &base, crl.as_ref(), (&mut listeners, &mut peers))?;
        Ok(Config {
            node,
            crl,
            id: self.optional("id", raw.id.as_ref())?,
            data_dir: data_dir.map(|dir| self.path_of(dir)).transpose()?,
            managers,
            token_file: raw.token_file.as_ref().map(|file| self.path_of(file)).transpose()?,
            staleness: self.staleness(raw)?,
            report_connections: self.flag("report_connections", raw.report_connections.as_ref(), true)?,
            agent_name: self.optional("id", agent_name)?,
            watch_ct: raw.watch_ct.as_ref().map(|raw| self.watch_ct(raw)).transpose()?,
            publish: raw.publish.as_ref().map(|raw| self.publish(raw)).transpose()?,
            workloads: self.workloads(raw)?,
            certificates: self.certificates(raw)?,
            ssh: raw.ssh.as_ref().map(|raw| self.ssh(raw, tls.lifecycle)).transpose()?,
            tls,
            references: self.references(raw, &base, &listeners, &peers, crl_references)?,
            listeners,
            peers,
            is_blank: false,
        })
    }

    /// Refuses keys that this kind of node does not use.
    fn check_node_kind(&self, raw: &RawConfig, node: NodeKind) -> Result<(), Diagnostic> {
        match (node, &raw.agent, raw.worker_key()) {
            (NodeKind::Worker, Some(agent), _) => {
                Err(self.error_at(agent, "agent: is for agents, but this is a worker's configuration"))
            }
            (NodeKind::Agent, _, Some((key, value))) => {
                let message =
                    format!("{key}: is for nodes of a cluster, but this is an agent's configuration");
                Err(self.error_at(value, &message))
            }
            (NodeKind::Agent, ..) if let Some(ssh) = &raw.ssh => {
                Err(self
                    .error_at(ssh, "ssh: is for nodes of a cluster, but this is an agent's configuration"))
            }
            _ => Ok(()),
        }
    }

    /// Refuses two listeners or peers with one name, and gives a default name to those without a name.
    fn set_names<'t>(
        &self,
        kind: &str,
        given: impl Iterator<Item = Option<&'t Text>>,
        named: Vec<Named<'_>>,
    ) -> Result<(), Diagnostic> {
        let mut used = BTreeSet::new();
        for (given, named) in given.zip(&named) {
            let Some(given) = given else { continue };
            if !used.insert(named.name.clone()) {
                return Err(self.error_at(given, &format!("two {kind}s have the same name")));
            }
        }
        let mut numbers = HashMap::new();
        for named in named.into_iter().filter(|named| named.name.is_empty()) {
            let first = named.default;
            let numbered =
                numbers.entry(first.clone()).or_insert(2_u64..).map(|number| format!("{first}-{number}"));
            let free = std::iter::once(first.clone()).chain(numbered).find(|name| used.insert(name.clone()));
            *named.name = free.unwrap_or(first);
        }
        Ok(())
    }
}

/// The name of a listener or peer, and its default.
struct Named<'a> {
    name: &'a mut String,
    default: String,
}

impl<'a> Named<'a> {
    fn new(
        name: &'a mut String,
        service: Option<ServiceName>,
        transport: Transport,
        address: &str,
    ) -> Named<'a> {
        let port = address.rsplit_once(':').map_or("", |(_, port)| port);
        Named {
            name,
            default: service.map_or_else(|| format!("{transport}-{port}"), |name| name.to_string()),
        }
    }
}

impl RawConfig {
    /// Infers the kind of node from the keys. If no key decides, a configuration with SPIFFE IDs and without trusted
    /// roots is a worker's.
    fn node_kind(&self) -> NodeKind {
        if self.agent.is_some() {
            return NodeKind::Agent;
        }
        if self.worker_key().is_some() || self.ssh.is_some() {
            return NodeKind::Worker;
        }
        let is_spiffe = |text: &str| text.starts_with("spiffe:") || text.starts_with(ServiceName::PREFIX);
        let names_spiffe =
            self.peers
                .iter()
                .flatten()
                .any(|peer| peer.value.id.as_ref().is_some_and(|id| is_spiffe(&id.value)))
                || self.listeners.iter().flatten().any(|listener| {
                    listener.value.allow.as_ref().is_some_and(|tree| tree.value.any(&is_spiffe))
                });
        let has_roots = self.tls.as_ref().is_some_and(|tls| tls.ca.is_some() || tls.ca_pem.is_some());
        if names_spiffe && !has_roots { NodeKind::Worker } else { NodeKind::Agent }
    }

    /// Returns the first key that only a worker uses, with its value.
    fn worker_key(&self) -> Option<(&'static str, &Text)> {
        let keys = [
            ("id", self.id.as_ref()),
            ("manager", self.manager.as_ref()),
            ("managers", self.managers.iter().flatten().next()),
            ("workloads", self.workloads.iter().flatten().next().map(|workload| &workload.id)),
            ("service", self.listeners.iter().flatten().find_map(|listener| listener.value.service.as_ref())),
            ("service", self.peers.iter().flatten().find_map(|peer| peer.value.service.as_ref())),
            ("token_file", self.token_file.as_ref()),
            ("revocation_stale_after", self.revocation_stale_after.as_ref()),
            ("on_revocation_stale", self.on_revocation_stale.as_ref()),
            ("report_connections", self.report_connections.as_ref()),
            ("publish", self.publish.as_ref().and_then(|publish| publish.crl.as_ref())),
            ("certificates", self.certificates.iter().flatten().next().map(|entry| &entry.dir)),
        ];
        keys.into_iter().find_map(|(key, value)| Some((key, value?)))
    }
}

#[cfg(test)]
mod tests;
