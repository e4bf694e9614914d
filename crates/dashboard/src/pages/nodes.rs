//! The list of nodes, and the page of one.

use certus_client::view::blocks::block_text;
use certus_client::view::format::{self, count, thousands};
use certus_client::view::node::{
    admission_text, allow_text, failures, faults, lifetime_text, next_step, party_text, state_text, token_of,
    traffic_of,
};
use certus_client::view::node_state::NodeState;
use certus_client::view::selection;
use certus_pki::{Diagnostic, Grant, GroupName};
use certus_wire::v1;

use super::{certs, connections};
use crate::address::address;
use crate::page::{Block, Cell, Field, Form, Message, Page, Table, Tone, facts_of};
use crate::visit::{AFTER, Visit};

pub(super) const ROLES: [&str; 3] = ["worker", "manager", "client"];
/// The filters that have an option of their own. The states follow them.
const OPTIONS: [&str; 4] = ["connected", "offline", "active", "revoked"];
/// The most failures on the page of a node.
const ROWS_MAX: usize = 50;

pub(super) const HEADINGS: [&str; 8] =
    ["Node", "Role", "State", "Connected since", "Renewal due", "Expires", "Joined", "Names"];

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let role = visit.choice("role", &ROLES)?;
    let states = NodeState::ALL.into_iter().filter(|state| *state != NodeState::Revoked);
    let choices = Vec::from_iter(OPTIONS.into_iter().chain(states.clone().map(NodeState::as_str)));
    let chosen = visit.choice("state", &choices)?;
    let either = |yes, no| [yes, no].contains(&chosen).then_some(chosen == yes);
    let selection = &selection::Nodes {
        role: visit.given("role"),
        prefix: visit.given("prefix"),
        revoked: either("revoked", "active"),
        connected: either("connected", "offline"),
        state: states.into_iter().find(|state| state.as_str() == chosen),
        all: false,
    };
    let listing = visit.items(visit.get(AFTER), |after, limit| async move {
        let request = v1::ListNodesRequest { after, limit, worst_first: true, ..selection.request() };
        let mut page = visit.managers.nodes(request).await?;
        selection.retain(&mut page, visit.now);
        Ok((page.nodes, page.next))
    });
    let (mut nodes, next) = listing.await?;
    nodes.sort_by_cached_key(|node| NodeState::of(node, visit.now));
    let rows = nodes.iter().map(|node| row(visit, node)).collect();
    let table = visit.paged(Table { rows, ..Table::new("", &HEADINGS, "No node matches.") }, next.as_deref());
    let filter = visit.filter(vec![
        Field::text("prefix", "Id begins with", "web-"),
        Field::choice("role", "Role", "all", &ROLES),
        Field::choice("state", "State", "all", &choices),
    ]);
    let words =
        if OPTIONS.contains(&chosen) { format!("node list --{chosen}") } else { "node list".to_owned() };
    let state = selection.state.map(NodeState::name).unwrap_or_default();
    let command =
        visit.command(&words, &[("--state", &state), ("--role", role), ("--prefix", visit.get("prefix"))]);
    Ok(Page { title: "Nodes".to_owned(), command, blocks: vec![Block::Form(filter), Block::Table(table)] })
}

pub(super) fn row(visit: &Visit, node: &v1::NodeRecord) -> Vec<Cell> {
    let state = NodeState::of(node, visit.now);
    let cert = node.newest.clone().filter(|_| !node.revoked).unwrap_or_default();
    let role = format::role(&node.identity);
    let badge = Cell::badge(state.as_str(), tone(state));
    let renew_by = if cert.revoked_at.is_some() { 0 } else { cert.renew_by };
    let shown = |name: &String| match GroupName::of_dns(name).filter(|_| role == "client") {
        Some(group) => format!("{}{group}", GroupName::PREFIX),
        None => name.clone(),
    };
    vec![
        Cell::node(&node.identity, visit.cluster()),
        Cell::new(if role == "client" { format!("client ({})", node.grant) } else { role.clone() }),
        badge,
        Cell::time(node.connected_since.unwrap_or_default(), visit.now),
        Cell::time(renew_by, visit.now),
        Cell::time(cert.not_after, visit.now),
        Cell::time(node.admitted_at, visit.now),
        Cell::prose(Vec::from_iter(node.sans.iter().map(shown)).join(", ")),
    ]
}

const fn tone(state: NodeState) -> Tone {
    match state {
        NodeState::Ok => Tone::Good,
        NodeState::Revoked => Tone::Quiet,
        NodeState::Away
        | NodeState::ConnectionKept
        | NodeState::CannotStore
        | NodeState::ReloadRefused
        | NodeState::ProgramFails => Tone::Warning,
        _ => Tone::Bad,
    }
}

pub(super) async fn one(visit: &Visit, name: &str) -> Result<Page, Diagnostic> {
    let (detail, report) = visit.managers.node_with_report(name).await?;
    let node = detail.node.clone().unwrap_or_default();
    let id = format::short_node(&node.identity);
    let name = format!("{}/{id}", format::role(&node.identity));
    let state = NodeState::of(&node, visit.now);
    let faults = faults(&node);
    let hint =
        next_step(&detail, visit.now).filter(|hint| faults.iter().all(|why| why.hint.as_ref() != Some(hint)));
    let mut message = Message::new(state.as_str(), tone(state), &state_text(&detail, visit.now)).hint(hint);
    message.links.push(Cell::new("Audit").link(address("/audit", &[("node", &name)])));
    if visit.may(Grant::Operate) && !node.revoked {
        let rotate = (state != NodeState::CertificateRevoked).then(|| Form::post("/rotate", "Rotate", &name));
        // A manager is revoked by its removal.
        let revoke = detail.manager.is_none().then(|| Form::post("/revoke", "Revoke node", &name));
        message.links.push(Cell::buttons(rotate.into_iter().chain(revoke).collect()));
    }
    let messages =
        std::iter::once(message).chain(faults.iter().map(|why| Message::of("warning", Tone::Warning, why)));
    let mut blocks =
        vec![Block::Messages("", messages.collect()), Block::Facts("Identity", facts(visit, &detail, &node))];
    if format::role(&node.identity) == "worker" {
        blocks.extend(connections::of_party(visit, &node.identity).await?);
        blocks.extend(reported(visit, &report));
    }
    let mut rows: Vec<_> = detail.live.iter().map(|cert| certs::row(visit, cert)).collect();
    rows.iter_mut()
        .flatten()
        .flat_map(|cell| &mut cell.buttons)
        .for_each(|form| form.button = "Revoke certificate");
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
    facts.extend((!node.sans.is_empty()).then(|| ("SANs", Cell::prose(node.sans.join(", ")))));
    let groups = format::groups_of(node);
    facts.extend((!groups.is_empty()).then(|| ("Groups", Cell::prose(groups.join(", ")))));
    let is_client = format::role(&node.identity) == "client";
    facts.extend(is_client.then(|| {
        (
            "Connections",
            Cell::new("in the access log").link(address("/access-log", &[("from", &node.identity)])),
        )
    }));
    facts.extend(is_client.then(|| ("Permission level", Cell::new(&node.grant))));
    facts.push(("Joined", Cell::time(node.admitted_at, visit.now)));
    let token = token_of(detail).map(|token| token.to_string());
    facts.extend(
        token.map(|token| {
            ("Joined with token", Cell::mono(&token).link(address("/tokens", &[("id", &token)])))
        }),
    );
    facts.extend(
        detail
            .admission
            .as_ref()
            .map(|one| ("Joined through", Cell::prose(admission_text(one)).link("/rules"))),
    );
    facts.extend(detail.blocks.iter().map(|block| ("Blocked", Cell::prose(block_text(block, visit.now)))));
    facts.extend(node.connected_since.map(|since| ("Connected since", Cell::time(since, visit.now))));
    facts.extend((!node.revoked).then(|| ("Lifetime", Cell::prose(lifetime_text(detail)))));
    facts
}

fn reported(visit: &Visit, report: &v1::NodeReport) -> Vec<Block> {
    let traffic = match traffic_of(report) {
        Ok(traffic) => traffic,
        Err(why) => {
            return vec![Block::Messages(
                "Its report",
                vec![Message::about(&[format::short_node(&report.node)], "none", Tone::Quiet, &why)],
            )];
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
            Cell::name(party_text(link, visit.cluster()))
                .below(format!("{}, {}", link.name, failure.address)),
            Cell::number(thousands(failure.count)),
            Cell::code(why),
            Cell::prose(&why.message).below(facts_of(why)),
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
