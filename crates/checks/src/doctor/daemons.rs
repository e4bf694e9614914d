//! Checks that the daemons on this machine are running and ready, and that the ports of a stopped daemon are free.
//!
//! The port check binds the port for an instant and accepts no connection.

use std::io;
use std::path::Path;

use certus_client::files::{self, admin_socket};
use certus_node::{Transport, admin};
use certus_pki::{Diagnostic, error_code};
use certus_runtime::net::listen::{listen, listen_hint};
use certus_transport::e2e::AgentKey;

use super::process::Process;
use super::{Check, Finding, Targets, failure, warning};

pub(super) async fn check(targets: &Targets, running: &[Process]) -> Check {
    let mut seen = Vec::new();
    let mut findings = Vec::new();
    for data_dir in &targets.data_dirs {
        let Some(role) = role(data_dir) else { continue };
        let shown = data_dir.display();
        if let Some(process) = running.iter().find(|process| process.data_dir == *data_dir) {
            // The check `root` reports a locked manager.
            let reasons = process.reasons.iter().filter(|reason| reason.code != error_code::LOCKED);
            let reasons: Vec<Finding> = reasons.map(|reason| failure(reason.clone())).collect();
            let state = match (process.reasons.is_empty(), reasons.is_empty()) {
                (true, _) => "is ready",
                (false, true) => "is running, but locked: see the check `root`",
                (false, false) => "is not ready",
            };
            seen.push(format!("the {role} in the directory {shown} {state}"));
            findings.extend(reasons);
            findings.extend(process.warnings.iter().map(|diagnostic| warning(diagnostic.clone())));
            continue;
        }
        if is_hidden(data_dir).await {
            seen.push(format!("this user has no access to the {role} in the directory {shown}"));
            continue;
        }
        seen.push(format!("the {role} in the directory {shown} is not running"));
        let diagnostic = Diagnostic::new(error_code::NOT_RUNNING, format!("the {role} in the directory {shown} is not running"))
            .compared("a process at its admin socket", "none")
            .hint(format!(
                "run `certus {role} start`. If it stopped by itself, see its log: `systemctl status certus-{role}`. \
                 If the directory is no longer used, remove it"
            ));
        findings.push(failure(diagnostic));
        findings.extend(taken_ports(targets, data_dir).await);
    }
    if seen.is_empty() {
        return Check::skipped("daemons", "there is no data directory of a daemon");
    }
    Check::of("daemons", seen.join("; "), findings)
}

/// Returns the role of the daemon that owns `data_dir`; `None` if the directory has no daemon's files.
fn role(data_dir: &Path) -> Option<&'static str> {
    if certus_server::has_manager(data_dir) {
        return Some("manager");
    }
    if !files::identities(data_dir).is_empty() {
        return Some("worker");
    }
    data_dir.join(AgentKey::FILE).exists().then_some("agent")
}

/// Returns true if access to the admin socket is denied: another user's daemon may be running in `data_dir`.
async fn is_hidden(data_dir: &Path) -> bool {
    let asked = admin::connect(&admin_socket(data_dir)).await;
    asked.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// Returns a finding for each address on which a stopped daemon could not listen.
async fn taken_ports(targets: &Targets, data_dir: &Path) -> Vec<Finding> {
    let mut addresses: Vec<(String, String, bool)> = Vec::new();
    if let Some(address) = certus_server::listen_address(data_dir) {
        addresses.push(("the manager".to_owned(), address.to_string(), false));
    } else if let Some(config) = &targets.config {
        let listeners = config.listeners.iter();
        addresses.extend(listeners.map(|one| {
            (format!("listener {}", one.name), one.address.clone(), one.transport == Transport::Quic)
        }));
        let peers = config.peers.iter().filter(|peer| peer.socket().is_none());
        addresses
            .extend(peers.filter_map(|one| Some((format!("peer {}", one.name), one.listen.clone()?, false))));
    }
    let mut findings = Vec::new();
    for (who, address, is_udp) in addresses {
        let tried = match is_udp {
            true => tokio::net::UdpSocket::bind(&address).await.map(drop),
            false => listen(&address).await.map(drop),
        };
        let Err(error) = tried else { continue };
        let diagnostic = Diagnostic::new(error_code::LISTEN, format!("{who} cannot listen on {address}"))
            .fact("the system says", &error)
            .hint(listen_hint(&address, &error));
        findings.push(failure(diagnostic));
    }
    findings
}
