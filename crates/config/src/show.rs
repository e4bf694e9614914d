//! The effective configuration: every default is filled in, secrets are not printed.
//!
//! It uses the document's keys, so the reader accepts it again unless it had PEM text.

use std::path::Path;

use super::choices::{ON_STALE, word_for};
use super::doc::Doc;
use super::keys::{ShownAgent, ShownConfig};
use super::{Config, NodeKind};
use crate::sections::proxy::{shown_listener, shown_peer};
use crate::sections::{certificates, publish, tls, watch_ct};

/// Returns the effective configuration. `data_dir` is the default directory.
pub fn show(config: &Config, data_dir: &Path) -> Doc {
    let data_dir = config.data_dir.as_deref().unwrap_or(data_dir);
    let data_dir = Some(Doc::text(data_dir.display()));
    let shared = ShownConfig {
        id: None,
        data_dir: None,
        // Shown as `managers`.
        manager: None,
        managers: None,
        token_file: None,
        revocation_stale_after: None,
        on_revocation_stale: None,
        report_connections: None,
        agent: None,
        tls: Some(tls::shown(&config.tls, true, None, (config.crl.as_ref(), false))),
        watch_ct: config.watch_ct.as_ref().map(watch_ct::shown),
        publish: config.publish.as_ref().map(publish::shown),
        workloads: crate::sections::workloads::shown(&config.workloads),
        certificates: (!config.certificates.is_empty())
            .then(|| Doc::List(config.certificates.iter().map(certificates::shown).collect())),
        ssh: config.ssh.as_ref().map(crate::sections::ssh::shown),
        // Shown at each listener and peer.
        limits: None,
        listeners: Some(Doc::List(
            config.listeners.iter().map(|spec| shown_listener(spec, config.crl.is_some())).collect(),
        )),
        peers: Some(Doc::List(
            config.peers.iter().map(|spec| shown_peer(spec, config.crl.is_some())).collect(),
        )),
    };
    let shown = match config.node {
        NodeKind::Agent => {
            let name = config.agent_name.as_ref().map_or("auto", |name| name.as_str());
            let agent = ShownAgent { id: Some(Doc::text(name)), data_dir };
            ShownConfig { agent: Some(agent.into()), ..shared }
        }
        NodeKind::Worker => ShownConfig {
            id: config.id.as_ref().map(Doc::text),
            data_dir,
            managers: Some(Doc::texts(&config.managers)),
            token_file: config.token_file.as_ref().map(|file| Doc::text(file.display())),
            revocation_stale_after: Some(Doc::text(config.staleness.0.after)),
            on_revocation_stale: Some(Doc::text(word_for(&ON_STALE, &config.staleness.0.then))),
            report_connections: Some(Doc::Flag(config.report_connections)),
            ..shared
        },
    };
    shown.into()
}
