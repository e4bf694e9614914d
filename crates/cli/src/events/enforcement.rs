//! Waits until nodes enforce a change of trust, and reports those that do not.

use std::time::{Duration, Instant};

use certus_client::operator::ManagerClient;
use certus_pki::{Diagnostic, UnixTime};
use certus_server::EffectReport;
use certus_wire::v1;
use serde::Serialize;

use super::effects::is_unlisted;
use crate::output::format::{self, DiagnosticData};
use crate::output::terminal::{Exit, count};
use certus_client::view::gaps;
use certus_client::view::node_state::ahead;

/// The longest wait of one call, shorter than the managers' limit.
const WAIT_STEP: Duration = Duration::from_secs(5);
/// The most gaps in a text. JSON has more.
pub const GAPS_SHOWN: usize = 20;

/// The enforcement of a revocation by the nodes, as data.
#[derive(Serialize)]
pub struct EnforcementData {
    enforced: u32,
    connected: u32,
    took_ms: Option<f64>,
    cut_connections: u32,
    cut_after_ms: Option<f64>,
    pending: Vec<String>,
    /// Nodes of `pending` that may have used a removed or silent manager, and have no other one yet.
    moving: Vec<String>,
    offline: Vec<OfflineData>,
    /// The limits of `enforced`.
    gaps: Vec<GapData>,
}

/// A condition by which a withdrawal or a renewal is not fully in force.
#[derive(Serialize)]
pub struct GapData {
    kind: &'static str,
    why: DiagnosticData,
}

impl GapData {
    pub fn of(kind: &'static str, why: &Diagnostic) -> GapData {
        GapData { kind, why: why.into() }
    }
}

impl EnforcementData {
    /// Converts the managers' reply.
    pub fn of(reply: &v1::EnforcementReply) -> EnforcementData {
        let ms = |us: u32| f64::from(us) / 1000.0;
        let offline = reply.offline.iter().map(|offline| OfflineData {
            node: offline.node.clone(),
            since: offline.since.map(format::rfc3339),
        });
        EnforcementData {
            enforced: reply.enforced,
            connected: reply.connected,
            took_ms: reply.took_us.map(ms),
            cut_connections: reply.cut,
            cut_after_ms: reply.cut_after_us.map(ms),
            pending: reply.pending.clone(),
            moving: reply.moving.clone(),
            offline: offline.collect(),
            gaps: gaps::of_enforcement(reply).iter().map(|(kind, why)| GapData::of(kind, why)).collect(),
        }
    }
}

#[derive(Serialize)]
struct OfflineData {
    node: String,
    since: Option<String>,
}

/// Returns the exit code of a withdrawal: a problem if a node does not enforce it yet, or no CRL can list it.
pub fn exit_of(enforcement: Option<&v1::EnforcementReply>, effects: &[EffectReport]) -> Exit {
    let is_pending = enforcement.is_some_and(|reply| !reply.pending.is_empty());
    if is_pending || effects.iter().any(is_unlisted) { Exit::Problems } else { Exit::Done }
}

/// Returns the serials of the revoked certificates.
pub fn serials(reply: &v1::RevokeReply) -> Vec<String> {
    let serials = reply.certs.iter().filter_map(|id| certus_pki::Serial::from_be_bytes(&id.serial));
    serials.map(|serial| serial.to_string()).collect()
}

/// Waits for a withdrawal that has revoked `certs`, if the user has given a `timeout`.
pub async fn wait_for_withdrawal(
    managers: &ManagerClient,
    epoch: v1::Epoch,
    certs: &[v1::CertId],
    timeout: Option<certus_pki::Lifetime>,
) -> Result<Option<v1::EnforcementReply>, Diagnostic> {
    let Some(timeout) = timeout else { return Ok(None) };
    let reply = wait(managers, epoch, Duration::from_secs(timeout.secs().into())).await?;
    // Without a revocation, the epoch and its cuts are those of an earlier command.
    Ok(Some(match certs {
        [] => v1::EnforcementReply { cut: 0, cut_after_us: None, ..reply },
        _ => reply,
    }))
}

/// Waits until every connected node has reported, or the timeout is over.
pub async fn wait(
    managers: &ManagerClient,
    epoch: v1::Epoch,
    timeout: Duration,
) -> Result<v1::EnforcementReply, Diagnostic> {
    let start = Instant::now();
    loop {
        let left = timeout.saturating_sub(start.elapsed()).min(WAIT_STEP);
        let reply = managers.enforcement(epoch, left).await.map_err(|why| {
            let done = format!("the change is made (revision {}), and which nodes enforce it is unknown", epoch.revision);
            why.after(done, "do not repeat it: `certus cluster status` names the nodes that are behind, and any open tasks")
        })?;
        if reply.pending.is_empty() || start.elapsed() >= timeout {
            return Ok(reply);
        }
    }
}

/// Formats the enforcement as text.
pub fn enforced(reply: &v1::EnforcementReply, now: UnixTime) -> String {
    let took =
        reply.took_us.map_or_else(String::new, |took| format!(" in {}", format::duration(took.into())));
    let limits = gaps::of_enforcement(reply);
    let except = if limits.is_empty() { "" } else { ", with the limits below" };
    let mut lines = vec![match reply.connected {
        0 => "enforced  by the manager; no other node is connected".to_owned(),
        _ => format!(
            "enforced  by {} of {}{took}{except}",
            reply.enforced,
            count(reply.connected.into(), "connected node")
        ),
    }];
    // A revoked worker reports its own connection to the manager.
    if reply.cut > 0 && reply.connected > 0 {
        let after = reply
            .cut_after_us
            .map_or_else(String::new, |after| format!(" after {}", format::duration(after.into())));
        let cut = count(reply.cut.into(), "live connection");
        lines.push(format!("          they terminated {cut}{after} (connections to managers count too)"));
    }
    for (label, why) in limits.iter().take(GAPS_SHOWN) {
        lines.push(format!("{label:<9} {}", why.message));
        lines.extend(details(why).map(|detail| format!("          {detail}")));
    }
    if limits.len() > GAPS_SHOWN {
        lines.push(format!("          and {} more; --json has them", limits.len() - GAPS_SHOWN));
    }
    if let Some([nodes, remedy]) = ahead(&reply.ahead, 0) {
        lines.extend([format!("pending   {nodes}"), format!("          {remedy}")]);
    }
    let pending = reply.pending.iter().filter(|node| reply.ahead.iter().all(|ahead| ahead.node != **node));
    let (moving, silent): (Vec<&String>, Vec<&String>) =
        pending.partition(|node| reply.moving.contains(node));
    let why = [
        (silent, "connected, but has not confirmed the change yet"),
        (
            moving,
            "its manager is unreachable, and it has not connected to another one, so it may not know of the change",
        ),
    ];
    for (nodes, why) in why.iter().filter(|(nodes, _)| !nodes.is_empty()) {
        let nodes: Vec<String> = nodes.iter().map(|node| format::short_node(node)).collect();
        lines.push(format!("pending   {}: {why}", nodes.join(", ")));
    }
    if !reply.offline.is_empty() {
        let offline: Vec<String> = reply.offline.iter().map(|offline| away(offline, now)).collect();
        lines.push(format!("offline   {}", offline.join(", ")));
    }
    lines.join("\n")
}

/// Formats the facts and the hint of a diagnostic, one in each line.
pub fn details(why: &Diagnostic) -> impl Iterator<Item = String> {
    why.facts.iter().map(|(label, value)| format!("{label}: {value}")).chain(why.hint.clone())
}

/// Formats a worker without a connection to a manager, and since when.
pub fn away(offline: &v1::Offline, now: UnixTime) -> String {
    let node = format::short_node(&offline.node);
    match offline.since {
        Some(since) => format!("{node} (since {})", format::clock_time(format::at(since), now)),
        None => node,
    }
}
