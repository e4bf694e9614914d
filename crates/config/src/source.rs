//! The configuration file of a running node, with the options that override it. The start, each reload and each
//! candidate get their settings here, so that a text means the same to all three.

use std::path::{Path, PathBuf};

use certus_node::Settings;
use certus_pki::{Diagnostic, error_code};

use crate::{Config, Overrides};

/// A node's configuration file and command-line options.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// `--config`.
    pub file: Option<PathBuf>,
    /// The options that change how the file is read.
    pub overrides: Overrides,
    /// `--manager`.
    pub managers: Vec<String>,
    /// `--revocation-stale-after`.
    pub stale_after: Option<String>,
    /// `--on-revocation-stale`.
    pub on_stale: Option<String>,
}

impl Source {
    /// Reads the file, and refuses unsafe sockets of workloads.
    pub fn read(&self) -> Result<Config, Diagnostic> {
        let Some(file) = &self.file else { return Config::empty(self.overrides.clone()) };
        let config = Config::read(file, self.overrides.clone())?;
        // A missing or read-only directory is a failure of its workload only: the worker reports it, and tries again.
        let mut failures = config.workloads.iter().filter_map(|workload| workload.check().err());
        failures.find(|why| why.code != error_code::FILE).map_or(Ok(config), Err)
    }

    /// Reads the file for a reload. An empty one is refused: a full disk or an interrupted editor is the likely cause.
    pub fn read_again(&self) -> Result<Config, Diagnostic> {
        let config = self.read()?;
        let Some(file) = self.file.as_ref().filter(|_| config.is_blank) else { return Ok(config) };
        let message = format!("{} is empty, which would remove every listener and peer", file.display());
        Err(Diagnostic::new(error_code::CONFIGURATION, message)
            .hint("write `listeners: []` if that is intended"))
    }

    /// Returns the settings that the node would have with `text` in its file.
    pub fn candidate(&self, text: &str, path: &Path) -> Result<Settings, Diagnostic> {
        self.settings(&Config::parse(text, path, &|name| std::env::var(name).ok(), self.overrides.clone())?)
    }

    /// Returns what a running node can change.
    pub fn settings(&self, config: &Config) -> Result<Settings, Diagnostic> {
        let mut settings = Settings::default();
        settings.listeners.clone_from(&config.listeners);
        settings.peers.clone_from(&config.peers);
        settings.material = config.tls.material.clone();
        settings.managers.clone_from(if self.managers.is_empty() {
            &config.managers
        } else {
            &self.managers
        });
        settings.staleness =
            config.staleness.with_options(self.stale_after.as_deref(), self.on_stale.as_deref())?;
        settings.workloads.clone_from(&config.workloads);
        settings.certificates.clone_from(&config.certificates);
        settings.ssh.clone_from(&config.ssh);
        settings.report_connections = config.report_connections;
        Ok(settings)
    }
}

/// The keys that cannot change while the node runs. Unlike a [`Config`], it holds no private key.
pub struct FixedKeys {
    names: [Option<certus_pki::NodeId>; 2],
    data_dir: Option<PathBuf>,
    watch_ct: Option<certus_sources::ct_watch::CtWatchSpec>,
    publish: Option<certus_node::crl_file::CrlFileSpec>,
}

impl FixedKeys {
    /// Returns the values in `config`.
    pub fn of(config: &Config) -> FixedKeys {
        FixedKeys {
            names: [config.id.clone(), config.agent_name.clone()],
            data_dir: config.data_dir.clone(),
            watch_ct: config.watch_ct.clone(),
            publish: config.publish.clone(),
        }
    }

    /// Returns a warning if `next` has other values.
    pub fn changed_in(&self, next: &Config) -> Option<Diagnostic> {
        let next = FixedKeys::of(next);
        let keys = [
            ("id", self.names != next.names),
            ("data_dir", self.data_dir != next.data_dir),
            ("watch_ct", self.watch_ct != next.watch_ct),
            ("publish", self.publish != next.publish),
        ];
        let changed: Vec<&str> =
            keys.into_iter().filter_map(|(key, differs)| differs.then_some(key)).collect();
        let why =
            Diagnostic::new(error_code::CONFIGURATION, "these settings cannot change while the node runs");
        (!changed.is_empty()).then(|| why.fact("changed", changed.join(", ")).hint("undo that, or restart the node. A worker with another `id` or `data_dir` is a new node, and needs its own join token"))
    }
}

#[cfg(test)]
mod tests {
    use certus_node::OnStale;

    use super::*;

    const WORKER: &str =
        "id: a\nmanagers: [m1:7443]\non_revocation_stale: closed\nreport_connections: false\n";

    #[test]
    fn options_override_the_file() {
        let of_file = Source::default().candidate(WORKER, Path::new("f")).unwrap();
        assert_eq!((&*of_file.managers[0], of_file.staleness.then), ("m1:7443", OnStale::Closed));
        let source =
            Source { managers: vec!["m2:1".into()], on_stale: Some("open".into()), ..Source::default() };
        let settings = source.candidate(WORKER, Path::new("f")).unwrap();
        assert_eq!((&*settings.managers[0], settings.staleness.then), ("m2:1", OnStale::Open));
        assert!(!settings.report_connections);
    }

    #[test]
    fn only_fixed_keys_need_a_restart() {
        let parse = |text| Config::parse(text, Path::new("f"), &|_| None, Overrides::default()).unwrap();
        let fixed = FixedKeys::of(&parse(WORKER));
        assert!(fixed.changed_in(&parse("id: a\nmanagers: [m2:1]")).is_none());
        let why = fixed.changed_in(&parse("id: b\ndata_dir: d")).unwrap();
        assert!(why.facts.contains(&("changed".into(), "id, data_dir".into())), "{why}");
    }
}
