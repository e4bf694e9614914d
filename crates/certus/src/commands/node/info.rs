//! `certus node info`: shows all that is on record about a node.

use certus_cli::context::Context;
use certus_cli::output::format::{self, IssuedData, State};
use certus_cli::output::manager_data::ManagerData;
use certus_cli::output::terminal::{Exit, count, thousands};
use certus_client::view::blocks::block_text;
use certus_client::view::node::{admission_text, endpoint_text, failures, token_of, traffic_of};
use certus_client::view::node_state::{NodeState, refusal};
use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;
use serde::Serialize;

use crate::commands::admit::block::BlockData;
use crate::commands::node::list::NodeData;

/// The origin of a node that a rule has admitted.
#[derive(Serialize)]
struct AdmissionData {
    rule: Option<String>,
    issuer: String,
    subject: String,
    may_renew: bool,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    node: NodeData,
    revoked_at: Option<String>,
    reason: Option<String>,
    /// The public id of the token that the node joined with; `None` for the cluster's first identities.
    admitted_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    admission: Option<AdmissionData>,
    /// The blocks that keep the node out.
    blocks: Vec<BlockData>,
    /// The revision that the node enforces, if it is connected.
    enforces_revision: Option<u64>,
    /// When its connection ended, if the answering manager has observed that.
    away_since: Option<String>,
    /// Its valid certificates, newest first.
    live: Vec<IssuedData>,
    /// True if the node has more valid certificates than `live` lists.
    more: bool,
    /// Its record as a manager.
    manager: Option<ManagerData>,
    /// The summary of its report; `None` if there is no report.
    #[serde(skip_serializing_if = "Option::is_none")]
    reported: Option<Reported>,
}

#[derive(Serialize)]
struct Reported {
    at: String,
    listeners: Vec<String>,
    peers: Vec<String>,
    /// Its open connections; zero if it has left.
    live: u64,
    failures: u64,
}

impl Reported {
    fn of(report: &v1::NodeReport, cluster: &str) -> Option<Reported> {
        let traffic = traffic_of(report).ok()?;
        let endpoints = |dialed| {
            let all = traffic.endpoints.iter().filter(|endpoint| endpoint.dialed == dialed);
            all.map(|endpoint| endpoint_text(endpoint, cluster)).collect()
        };
        Some(Reported {
            at: format::rfc3339(report.at),
            listeners: endpoints(false),
            peers: endpoints(true),
            live: traffic
                .links
                .iter()
                .filter(|_| report.left_at.is_none())
                .map(|link| u64::from(link.live))
                .sum(),
            failures: failures(traffic)
                .iter()
                .fold(0, |sum, (_, failure, _)| sum.saturating_add(failure.count)),
        })
    }

    fn text(&self, id: &str) -> String {
        let listeners = self.listeners.iter().map(|text| ("listener", text.clone()));
        let peers = self.peers.iter().map(|text| ("peer", text.clone()));
        let more = if self.failures > 0 { format!(": certus node failures {id}") } else { String::new() };
        let sums =
            format!("{}, {}{more}", count(self.live, "live connection"), count(self.failures, "failure"));
        let sums = (self.live > 0 || self.failures > 0).then_some(("reports", sums));
        listeners.chain(peers).chain(sums).map(|(label, value)| format!("\n  {label:<11}  {value}")).collect()
    }
}

pub(crate) async fn run(context: &Context, name: &str) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let (detail, reported) = managers.node_with_report(name).await?;
    let now = format::now();
    let node = detail.node.clone().unwrap_or_default();
    let report = Report {
        node: NodeData::of(&node, now),
        revoked_at: detail.revoked_at.map(format::rfc3339),
        reason: detail.revoked_at.map(|_| format::reason(detail.reason)),
        admission: detail.admission.clone().map(|one| AdmissionData {
            rule: Some(one.rule).filter(|rule| !rule.is_empty()),
            issuer: one.issuer,
            subject: one.subject,
            may_renew: one.may_renew,
        }),
        blocks: detail.blocks.iter().map(BlockData::of).collect(),
        admitted_by: token_of(&detail).map(|token| token.to_string()),
        enforces_revision: detail.enforced.map(|epoch| epoch.revision),
        away_since: detail.departed_at.map(format::rfc3339),
        live: detail.live.iter().map(|cert| IssuedData::of(cert, now)).collect(),
        more: detail.more,
        manager: detail.manager.as_ref().map(certus_cli::output::manager_data::data),
        reported: Reported::of(&reported, managers.cluster().as_str()),
    };
    context.terminal.report(&report, || {
        let reported = report.reported.as_ref().map(|reported| reported.text(name)).unwrap_or_default();
        report_text(&node, &detail, now) + &reported
    });
    Ok(Exit::Done)
}

fn report_text(node: &v1::NodeRecord, detail: &v1::NodeDetail, now: UnixTime) -> String {
    let mut lines = vec![format::short_node(&node.identity)];
    let mut line = |label: &str, value: String| lines.push(format!("  {label:<11}  {value}"));
    line("identity", node.identity.clone());
    line(
        "state",
        match detail.revoked_at {
            Some(at) => {
                format!("revoked {}, {}", format::at(at).relative_to(now), format::reason(detail.reason))
            }
            None if NodeState::of(node, now) == NodeState::Ok => "a member of the cluster".to_owned(),
            None => NodeState::of(node, now).as_str().to_owned(),
        },
    );
    for block in &detail.blocks {
        line("blocked", block_text(block, now));
    }
    if let Some(refused) = &node.refused {
        line("refused", refusal(refused, now));
    }
    let advice = match detail.admission {
        Some(_) => certus_client::view::node::next_step(detail, now),
        None => NodeState::of(node, now).advice(&node.identity),
    };
    if let Some(advice) = advice {
        line("do", advice);
    }
    if let Some(copied) = &node.copied {
        let from = copied.addresses.join(" and ");
        let since = format::clock_time(format::at(copied.since), now);
        line(
            "copied",
            format!("used from {from}, since {since}: its data directory or its machine was copied"),
        );
    }
    line("permission", node.grant.clone());
    let groups = format::groups_of(node);
    if !groups.is_empty() {
        line("groups", groups.join(", "));
    }
    let services = Vec::from_iter(
        node.sans.iter().filter_map(|name| name.strip_suffix(certus_pki::ServiceName::DOMAIN)),
    );
    if !services.is_empty() && format::role(&node.identity) == "worker" {
        line("member of", services.join(", "));
    }
    if !node.sans.is_empty() {
        line("SANs", node.sans.join(", "));
    }
    let with = token_of(detail).map_or_else(String::new, |token| format!(", with join token {token}"));
    let with =
        detail.admission.as_ref().map_or(with, |admission| format!(", by {}", admission_text(admission)));
    line("joined", format!("{}{with}", format::at(node.admitted_at)));
    if let Some(manager) = &detail.manager {
        line("manager", manager_text(manager));
    } else if format::role(&node.identity) == "worker" && detail.revoked_at.is_none() {
        line("connected", connection(node, detail, now));
    }
    if let Some(newest) = &node.newest {
        line("certificate", certificate(newest, now));
    }
    let others = detail.live.iter().filter(|cert| !cert.newest).count() as u64;
    if others > 0 {
        let at_least = if detail.more { "at least " } else { "" };
        line("older", format!("{at_least}{} still valid", count(others, "certificate")));
    }
    lines.join("\n")
}

fn certificate(cert: &v1::Cert, now: UnixTime) -> String {
    let serial = format::serial(cert).map(|serial| serial.to_string()).unwrap_or_default();
    let ends = format::at(cert.not_after).relative_to(now);
    let state = State::of(cert, now);
    let renews = match state {
        State::Ok => format!(", renews {}", format::at(cert.renew_by).relative_to(now)),
        _ => String::new(),
    };
    match state {
        State::Expired => format!("{serial}, expired {ends}"),
        _ => format!("{serial}, expires {ends}{renews}: {}", state.text(cert, now)),
    }
}

fn connection(node: &v1::NodeRecord, detail: &v1::NodeDetail, now: UnixTime) -> String {
    let since = |at: i64| format::clock_time(format::at(at), now);
    let Some(connected) = node.connected_since else {
        return detail.departed_at.map_or_else(|| "no".to_owned(), |at| format!("no, since {}", since(at)));
    };
    let enforces = detail.enforced.map(|epoch| format!(", enforces revision {}", epoch.revision));
    format!("since {}{}", since(connected), enforces.unwrap_or_default())
}

fn manager_text(manager: &v1::Manager) -> String {
    let vote = if manager.voter { "votes" } else { "has no vote" };
    let leads = if manager.leader { ", leader" } else { "" };
    let behind = match manager.behind {
        Some(behind) if behind > 0 => format!(", {} entries behind", thousands(behind)),
        _ => String::new(),
    };
    format!("{}, {vote}{leads}{behind}", manager.address)
}
