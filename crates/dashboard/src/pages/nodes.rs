//! The list of nodes, and the page of one.

use certus_client::view::blocks::block_text;
use certus_client::view::flows;
use certus_client::view::format::{self, count, thousands};
use certus_client::view::node::{
    admission_text, allow_text, failures, lifetime_text, next_step, party_text, state_text, token_of,
    traffic_of,
};
use certus_client::view::node_state::NodeState;
use certus_pki::{Diagnostic, Grant, error_code};
use certus_wire::v1;

use super::{certs, connections};
use crate::address::address;
use crate::map::Drawing;
use crate::page::{Block, Cell, Field, Form, Message, Page, Table, Tone, facts_of};
use crate::visit::Visit;

pub(super) const ROLES: [&str; 3] = ["worker", "manager", "client"];
const STATES: [&str; 4] = ["connected", "offline", "active", "revoked"];
/// The most connections and failures on the page of a node.
const ROWS_MAX: usize = 50;

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let role = visit.choice("role", &ROLES)?;
    let state = visit.choice("state", &STATES)?;
    let either = |yes, no| [yes, no].contains(&state).then_some(state == yes);
    let request = v1::ListNodesRequest {
        role: Some(role.to_owned()).filter(|role| !role.is_empty()),
        id_prefix: visit.get("prefix").to_owned(),
        revoked: either("revoked", "active"),
        connected: either("connected", "offline"),
        without_der: true,
        without_forgotten: true,
        ..Default::default()
    };
    let headings = ["Node", "Role", "State", "Connected since", "Renewal due", "Expires", "Joined", "Names"];
    let managers = &visit.managers.list().await?.managers;
    let table = visit.list(Table::new("", &headings, "No node matches."), |after, limit| {
        let request = v1::ListNodesRequest { after, limit, ..request.clone() };
        async move {
            let page = visit.managers.nodes(request).await?;
            Ok((page.nodes.iter().map(|node| row(visit, node, managers)).collect(), page.next))
        }
    });
    let filter = visit.filter(vec![
        Field::text("prefix", "Id begins with", "web-"),
        Field::choice("role", "Role", "all", &ROLES),
        Field::choice("state", "State", "all", &STATES),
    ]);
    let words = if state.is_empty() { "node list".to_owned() } else { format!("node list --{state}") };
    let command = visit.command(&words, &[("--role", role), ("--prefix", visit.get("prefix"))]);
    Ok(Page {
        title: "Nodes".to_owned(),
        command,
        blocks: vec![Block::Form(filter), Block::Table(table.await?)],
    })
}

fn row(visit: &Visit, node: &v1::NodeRecord, managers: &[v1::Manager]) -> Vec<Cell> {
    let state = NodeState::of(node, visit.now);
    let cert = node.newest.clone().filter(|_| !node.revoked).unwrap_or_default();
    let role = format::role(&node.identity);
    // Only a leader knows which managers answer.
    let badge = match managers.iter().find(|manager| manager.node == node.identity && state == NodeState::Ok)
    {
        Some(manager) if manager.away => Cell::badge("away", Tone::Warning),
        Some(_) if managers.iter().all(|manager| !manager.leader) => {
            Cell::badge("no leader", Tone::Warning).link("/managers")
        }
        _ => Cell::badge(state.as_str(), tone(state)),
    };
    let renew_by = if cert.revoked_at.is_some() { 0 } else { cert.renew_by };
    vec![
        Cell::node(&node.identity, visit.cluster()),
        Cell::new(if role == "client" { format!("client ({})", node.grant) } else { role }),
        badge,
        Cell::time(node.connected_since.unwrap_or_default(), visit.now),
        Cell::time(renew_by, visit.now),
        Cell::time(cert.not_after, visit.now),
        Cell::time(node.admitted_at, visit.now),
        Cell::prose(node.sans.join(", ")),
    ]
}

const fn tone(state: NodeState) -> Tone {
    match state {
        NodeState::Ok => Tone::Good,
        NodeState::Away | NodeState::Overdue => Tone::Warning,
        _ => Tone::Bad,
    }
}

pub(super) async fn one(visit: &Visit, name: &str) -> Result<Page, Diagnostic> {
    let (detail, report) = visit.managers.node_with_report(name).await?;
    let node = detail.node.clone().unwrap_or_default();
    let id = format::short_node(&node.identity);
    let name = format!("{}/{id}", format::role(&node.identity));
    let state = NodeState::of(&node, visit.now);
    let hint = next_step(&detail, visit.now);
    let is_away = state == NodeState::Ok && hint.is_some();
    let (badge, tone) = if is_away { ("away", Tone::Warning) } else { (state.as_str(), tone(state)) };
    let mut message =
        Message::new(badge, tone, &state_text(&detail, visit.now).replacen("its ", "Its ", 1)).detail(hint);
    message.links.push(Cell::new("Audit").link(address("/audit", &[("node", &name)])));
    if visit.may(Grant::Operate) && !node.revoked {
        let rotate = (state != NodeState::CertificateRevoked).then(|| Form::post("/rotate", "Rotate", &name));
        // A manager is revoked by its removal.
        let revoke = detail.manager.is_none().then(|| Form::post("/revoke", "Revoke", &name));
        message.links.push(Cell::buttons(rotate.into_iter().chain(revoke).collect()));
    }
    let mut blocks =
        vec![Block::Messages("", vec![message]), Block::Facts("Identity", facts(visit, &detail, &node))];
    if format::role(&node.identity) == "worker" {
        blocks.extend(flows_of(visit, &node.identity).await?);
        blocks.extend(reported(visit, &report));
    }
    let rows = detail.live.iter().map(|cert| certs::row(visit, cert)).collect();
    let links = vec![("All its certificates", address("/certs", &[("node", &name), ("show", "all")]))];
    blocks.push(Block::Table(Table {
        rows,
        links,
        ..Table::new("Valid certificates", &certs::HEADINGS, "It has none.")
    }));
    Ok(Page { title: id, command: visit.command("explain", &[("", &name)]), blocks })
}

fn facts(visit: &Visit, detail: &v1::NodeDetail, node: &v1::NodeRecord) -> Vec<(&'static str, Cell)> {
    let mut facts = vec![("SPIFFE ID", Cell::prose(format!("`{}`", node.identity)))];
    facts.extend((!node.sans.is_empty()).then(|| ("Names", Cell::prose(node.sans.join(", ")))));
    facts.extend((node.grant != Grant::None.to_string()).then(|| ("Grant", Cell::new(&node.grant))));
    facts.push(("Joined", Cell::time(node.admitted_at, visit.now)));
    let token = token_of(detail).map(|token| token.to_string());
    facts.extend(
        token.map(|token| {
            ("Admitted by token", Cell::mono(&token).link(address("/tokens", &[("id", &token)])))
        }),
    );
    facts.extend(detail.admission.as_ref().map(|one| ("Admitted by", Cell::new(admission_text(one)))));
    facts.extend(detail.blocks.iter().map(|block| ("Blocked", Cell::new(block_text(block, visit.now)))));
    facts.extend(node.connected_since.map(|since| ("Connected since", Cell::time(since, visit.now))));
    facts.extend((!node.revoked).then(|| ("Lifetime", Cell::prose(lifetime_text(detail)))));
    facts
}

async fn flows_of(visit: &Visit, identity: &str) -> Result<Vec<Block>, Diagnostic> {
    let mut request = v1::ListFlowsRequest { party: identity.to_owned(), ..Default::default() };
    let list = match visit.managers.flows_by_size(&mut request).await {
        Err(why) if why.code == error_code::VERSIONS_DIFFER => return Ok(Vec::new()),
        list => list?,
    };
    let rows = flows::rows(&list, visit.cluster(), visit.now);
    let mut table = connections::table(visit, &list, &rows[..rows.len().min(ROWS_MAX)]);
    table.links.push(("All its connections", address("/map", &[("node", identity)])));
    let map = (!rows.is_empty()).then(|| Block::Map(Drawing::of(&rows, list.more, identity)));
    Ok(map.into_iter().chain([Block::Table(table)]).collect())
}

fn reported(visit: &Visit, report: &v1::NodeReport) -> Vec<Block> {
    let traffic = match traffic_of(report) {
        Ok(traffic) => traffic,
        Err(why) => {
            return vec![Block::Messages("Its report", vec![Message::new("none", Tone::Quiet, &why)])];
        }
    };
    let id = format::short_node(&report.node);
    let left = report.left_at.map(|left| format!(" It left {}.", format::at(left).relative_to(visit.now)));
    let note = format!("Reported by {id}.{}", left.unwrap_or_default());
    let endpoint = |one: &v1::Endpoint| {
        let rule = if one.dialed {
            format!("expects `{}`", one.peer)
        } else {
            format!("allows `{}`", allow_text(one))
        };
        let kind = if one.dialed { "peer" } else { "listener" };
        vec![
            Cell::prose(&one.name),
            Cell::new(kind),
            Cell::prose(&one.transport),
            Cell::mono(&one.address),
            Cell::prose(rule),
        ]
    };
    let headings = ["Name", "Kind", "Transport", "Address", "Other side"];
    let rows = traffic.endpoints.iter().map(endpoint).collect();
    let endpoints =
        Table { rows, note: note.clone(), ..Table::new("Listeners and peers", &headings, "It has none.") };
    let all = failures(traffic);
    let failure = |(link, failure, why): &(&v1::Link, &v1::Failure, Diagnostic)| {
        vec![
            Cell::time(failure.last_at, visit.now),
            Cell::prose(party_text(link, visit.cluster()))
                .below(format!("{}, {}", link.name, failure.address)),
            Cell::number(thousands(failure.count)),
            Cell::code(why),
            Cell::prose(&why.message).below(facts_of(why).unwrap_or_default()),
        ]
    };
    let more = all.len().checked_sub(ROWS_MAX).filter(|more| *more > 0);
    let more =
        more.map(|more| format!(" `certus node failures {id}` has {}.", count(more as u64, "more row")));
    let rows = all.iter().take(ROWS_MAX).map(failure).collect();
    let headings = ["Last", "Party", "Times", "Code", "Reason"];
    let failed =
        Table { rows, note: note + &more.unwrap_or_default(), ..Table::new("Failures", &headings, "") };
    [endpoints].into_iter().chain((!all.is_empty()).then_some(failed)).map(Block::Table).collect()
}
