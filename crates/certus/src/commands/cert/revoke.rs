//! `certus cert revoke`: revokes certificates of a cluster; with `--wait` it reports which nodes enforce it.

mod ca_directory;
mod same_name;

use std::path::Path;
use std::time::{Duration, Instant};

use certus_pki::{Certificate, Diagnostic, UnixTime, error_code};
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::event_request::Kind as Event;
use certus_wire::v1::preview_request::Kind;
use serde::Serialize;

use self::same_name::StillValid;
use crate::args::{Revoke, Selection};
use crate::client::ManagerClient;
use crate::commands::Context;
use crate::commands::effects;
use crate::commands::node::state::{NodeState, ahead};
use crate::commands::{file_io, format};
use crate::terminal::{Exit, count};

/// The longest wait of one call, shorter than the managers' limit.
const WAIT_STEP: Duration = Duration::from_secs(5);

#[derive(Serialize)]
struct Report<'a> {
    node: Option<String>,
    serials: Vec<String>,
    reason: String,
    revision: u64,
    /// Tokens that named the node and are now invalid.
    tokens: u32,
    /// The managers whose revocation list will lack this until they are back.
    lists_behind: Vec<String>,
    /// The removed managers whose revocation list will never have this.
    lists_final: Vec<String>,
    /// Other certificates with the name of the service.
    #[serde(skip_serializing_if = "<[StillValid]>::is_empty")]
    still_valid: &'a [StillValid],
    /// What it did, to whom, and what remains to do.
    effects: Vec<EffectReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enforcement: Option<EnforcementData>,
}

/// Which nodes enforce a revocation.
#[derive(Serialize)]
pub(crate) struct EnforcementData {
    enforced: u32,
    connected: u32,
    took_ms: Option<f64>,
    cut_connections: u32,
    cut_after_ms: Option<f64>,
    pending: Vec<String>,
    /// Nodes of `pending` whose manager was removed and that have not connected to another one yet.
    moving: Vec<String>,
    offline: Vec<OfflineData>,
}

#[derive(Serialize)]
struct OfflineData {
    node: String,
    since: Option<String>,
}

pub(crate) async fn run(context: &Context, revoke: Revoke) -> Result<Exit, Diagnostic> {
    if context.is_offline(&revoke.ca_args) {
        return ca_directory::run(context, &revoke);
    }
    let managers = context.managers().await?;
    let now = format::now();
    let (reason, selection) = (revoke.reason.number().into(), revoke.selection.to_wire());
    let mut object = revoke.object.clone().unwrap_or_else(|| selected(&revoke.selection));
    let mut all =
        selection.map(|selection| Event::RevokeAll(v1::RevokeAll { selection: Some(selection), reason }));
    if let Some(chain) = revoke.object.as_deref().map(chain_in_file).transpose()?.flatten() {
        object = chain[0].serial.to_string();
        let is_unknown = |error: &Diagnostic| {
            [error_code::UNKNOWN_NODE, error_code::UNKNOWN_CERTIFICATE].contains(&error.code)
        };
        if managers.find_certs(&object).await.is_err_and(|error| is_unknown(&error)) {
            let chain = chain.into_iter().map(|certificate| certificate.der).collect();
            all = Some(Event::RevokeChain(v1::RevokeChain { chain, reason }));
        }
    }
    if revoke.dry_run {
        let request = match all {
            Some(all) => Kind::Event(v1::EventRequest { kind: Some(all) }),
            None => Kind::Revoke(v1::RevokeRequest { name: object, reason }),
        };
        return effects::dry_run(context, &managers, request).await;
    }
    let reply = match all {
        Some(all) => managers.carry_out(all).await.map(as_revocation),
        None => managers.revoke(&object, revoke.reason).await,
    };
    let reply = match reply {
        Err(error) if error.code == error_code::ALREADY_REVOKED => {
            // Users who repeat the command may believe that this was the only one.
            let others = same_name::still_valid(context, &managers, &object).await;
            return Err(others.iter().fold(error, |error, cert| error.fact("valid", cert.text(now))));
        }
        reply => reply?,
    };
    let is_one_cert = reply.node.is_none() && revoke.object.is_some();
    let still_valid =
        if is_one_cert { same_name::still_valid(context, &managers, &object).await } else { Vec::new() };
    let epoch = reply.epoch.unwrap_or_default();
    let enforcement = match revoke.wait {
        true => Some(wait(&managers, epoch, Duration::from_secs(revoke.timeout.secs().into())).await?),
        false => None,
    };
    let serials = serials(&reply);
    let text = || {
        let what = reply.node.as_deref().map_or_else(|| object.clone(), format::short_node);
        let certs = count(serials.len() as u64, "certificate");
        let mut text = format!("revoked   {what}   {certs}   revision {}", epoch.revision);
        if reply.tokens > 0 {
            text += &format!(
                "\nvoided    {} that named it, or that it created",
                count(reply.tokens.into(), "token")
            );
        }
        if !still_valid.is_empty() {
            text += &same_name::lines(&still_valid, now);
        }
        if let Some(enforcement) = &enforcement {
            text.push('\n');
            text.push_str(&enforced(enforcement, now));
        }
        text + &effects::lines(&effects::of(&reply.effects))
    };
    let report = Report {
        node: reply.node.clone(),
        serials: serials.clone(),
        reason: revoke.reason.to_string(),
        revision: epoch.revision,
        tokens: reply.tokens,
        lists_behind: reply.lists_behind.iter().map(|manager| format::short_node(manager)).collect(),
        lists_final: reply.lists_final.iter().map(|manager| format::short_node(manager)).collect(),
        still_valid: &still_valid,
        effects: effects::of(&reply.effects),
        enforcement: enforcement.as_ref().map(EnforcementData::of),
    };
    context.terminal.report(&report, text);
    if let Some(operator) = reply.node.as_deref().filter(|node| format::role(node) == "client")
        && revoke.reason == certus_pki::Reason::KeyCompromise
    {
        let command = format!("cluster operators remove {} --compromised", format::short_node(operator));
        context.terminal.note(&format!(
            "to withdraw what a thief has made with this key: {}",
            context.next_command(&command)
        ));
    }
    note_lists(context, &report.lists_behind, &report.lists_final);
    if is_one_cert {
        note_last(context, &managers, &object).await;
    }
    let unfinished = enforcement.is_some_and(|enforcement| !enforcement.pending.is_empty());
    Ok(if unfinished { Exit::Problems } else { Exit::Done })
}

/// Returns the certificates in the file that `object` names, if it does. A file in the working directory must not take
/// the place of a node with the same name, so it needs a path or the extension of a certificate.
fn chain_in_file(object: &str) -> Result<Option<Vec<Certificate>>, Diagnostic> {
    let path = Path::new(object);
    let is_named =
        object.contains('/') || [".crt", ".pem", ".cer", ".der"].iter().any(|end| object.ends_with(end));
    if !is_named || !path.is_file() {
        return Ok(None);
    }
    file_io::certificates(path).map(|chain| Some(chain).filter(|chain| !chain.is_empty()))
}

/// Names the holders that the options select.
pub(super) fn selected(selection: &Selection) -> String {
    match (&selection.token, &selection.account) {
        (Some(token), _) => format!("all of token {token}"),
        (_, Some(account)) => format!("all of account {account}"),
        _ => "all services".to_owned(),
    }
}

fn as_revocation(reply: v1::EventReply) -> v1::RevokeReply {
    let v1::EventReply { epoch, effects, certs, lists_behind, lists_final } = reply;
    v1::RevokeReply { epoch, effects, certs, lists_behind, lists_final, node: None, tokens: 0 }
}

/// Notes which revocation lists cannot be signed now. Nodes do not use them.
pub(crate) fn note_lists(context: &Context, behind: &[String], removed: &[String]) {
    if !behind.is_empty() {
        context.terminal.note(&format!(
            "only {} can sign the revocation list that names this certificate, and does not answer: nginx and other \
             programs that read such lists accept it until then",
            behind.join(", ")
        ));
    }
    for manager in removed {
        context.terminal.note(&final_list(manager));
    }
}

/// Explains the list of a removed manager's issuer.
pub(crate) fn final_list(manager: &str) -> String {
    format!(
        "{manager} was removed, so the revocation list of its retiring issuer cannot grow: nginx and other programs \
         that read such lists accept what was revoked since, until it expires. Nodes and OCSP know the revocation. This \
         ends the issuer, and much else that --dry-run shows: certus manager remove {manager} --compromised"
    )
}

/// Notes that a node lost the certificate that it uses: it stops as if it had been removed.
async fn note_last(context: &Context, managers: &ManagerClient, serial: &str) {
    let certs = managers.cert(serial).await.unwrap_or_default();
    let Some(cert) = certs.iter().find(|cert| cert.newest) else { return };
    let (id, back) = (format::short_node(&cert.node), NodeState::CertificateRevoked.advice(&cert.node));
    let back = back.unwrap_or_default();
    context.terminal.note(&format!(
        "this was the newest certificate of {id}, so {id} stops when it learns of this. To bring it back: {back}"
    ));
}

/// Returns the serials of the revoked certificates.
pub(crate) fn serials(reply: &v1::RevokeReply) -> Vec<String> {
    let serials = reply.certs.iter().filter_map(|id| certus_pki::Serial::from_be_bytes(&id.serial));
    serials.map(|serial| serial.to_string()).collect()
}

/// Waits until every connected node has reported, or the timeout is over.
pub(crate) async fn wait(
    managers: &ManagerClient,
    epoch: v1::Epoch,
    timeout: Duration,
) -> Result<v1::EnforcementReply, Diagnostic> {
    let start = Instant::now();
    loop {
        let left = timeout.saturating_sub(start.elapsed()).min(WAIT_STEP);
        let reply = managers.enforcement(epoch, left).await?;
        if reply.pending.is_empty() || start.elapsed() >= timeout {
            return Ok(reply);
        }
    }
}

/// Formats the enforcement as text.
pub(crate) fn enforced(reply: &v1::EnforcementReply, now: UnixTime) -> String {
    let took =
        reply.took_us.map_or_else(String::new, |took| format!(" in {}", format::duration(took.into())));
    let mut lines = vec![match reply.connected {
        0 => "enforced  by the manager; no other node is connected".to_owned(),
        _ => format!(
            "enforced  {} of {}{took}",
            reply.enforced,
            count(reply.connected.into(), "connected node")
        ),
    }];
    if reply.cut > 0 {
        let after = reply
            .cut_after_us
            .map_or_else(String::new, |after| format!(" after {}", format::duration(after.into())));
        lines.push(format!("cut       {}{after}", count(reply.cut.into(), "live connection")));
    }
    if let Some([nodes, remedy]) = ahead(&reply.ahead, 0) {
        lines.extend([format!("pending   {nodes}"), format!("          {remedy}")]);
    }
    let pending = reply.pending.iter().filter(|node| reply.ahead.iter().all(|ahead| ahead.node != **node));
    let (moving, silent): (Vec<&String>, Vec<&String>) =
        pending.partition(|node| reply.moving.contains(node));
    let why = [
        (silent, "connected, but has not confirmed the revocation yet"),
        (
            moving,
            "its manager was removed and it has not connected to another one yet: it may still accept it",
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

/// Formats a worker without a connection to a manager, and since when.
pub(crate) fn away(offline: &v1::Offline, now: UnixTime) -> String {
    let node = format::short_node(&offline.node);
    match offline.since {
        Some(since) => format!("{node} (since {})", format::clock_time(format::at(since), now)),
        None => node,
    }
}

impl EnforcementData {
    /// Converts the managers' reply.
    pub(crate) fn of(reply: &v1::EnforcementReply) -> EnforcementData {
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
        }
    }
}
