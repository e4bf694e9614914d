//! `certus node list`: lists the nodes of the cluster.

use certus_cli::args::ListNodes;
use certus_cli::context::Context;
use certus_cli::output::cursor::{Cursor, Kind};
use certus_cli::output::format::{self, IssuedData};
use certus_cli::output::terminal::{Exit, Listing, count};
use certus_client::operator::{ManagerClient, PAGE};
use certus_client::view::node_state::NodeState;
use certus_client::view::selection::Nodes;
use certus_pki::{Diagnostic, Role, UnixTime};
use certus_wire::v1;
use serde::Serialize;

/// The last part of the document.
#[derive(Serialize)]
struct ListEnd {
    /// True if `--limit` left out nodes.
    more: bool,
    /// The cursor for `--after`.
    next: Option<String>,
}

/// A node as data.
#[derive(Serialize)]
pub(crate) struct NodeData {
    identity: String,
    grant: String,
    revoked: bool,
    admitted_at: String,
    names: Vec<String>,
    connected_since: Option<String>,
    newest: Option<IssuedData>,
    /// The addresses that use the node's identity, if there are several at the same time.
    copied_from: Vec<String>,
    state: NodeState,
    /// Why the managers reject its certificate, if it connects with an invalid one.
    refused: Option<String>,
    /// The version of a connected worker.
    version: Option<String>,
}

const HEADINGS: &[&str] =
    &["NODE", "ROLE", "PERMISSION", "JOINED", "EXPIRES", "CONNECTED", "STATE", "VERSION"];

pub(crate) async fn run(context: &Context, list: ListNodes) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let now = format::now();
    let mut listing = Listing::new(context.terminal, "nodes", HEADINGS);
    let next = stream(&managers, &list, now, &mut listing).await?.map(|next| next.to_string());
    let shown = listing.shown();
    let rest = ListEnd { more: next.is_some(), next };
    listing.end(&rest, || match &rest.next {
        Some(next) => format!("{}\nmore      --after {next}", count(shown, "node")),
        None => count(shown, "node"),
    });
    Ok(Exit::Done)
}

/// Prints page by page. Returns the next cursor if there is more.
async fn stream(
    managers: &ManagerClient,
    list: &ListNodes,
    now: UnixTime,
    listing: &mut Listing,
) -> Result<Option<Cursor>, Diagnostic> {
    let mut after = Cursor::parse(list.after.as_deref(), Kind::Nodes)?;
    let limit = list.limit.map_or(u64::MAX, u64::from);
    let selection = Nodes {
        role: list.role.map(|role| role.to_string()),
        prefix: list.prefix.clone(),
        revoked: (list.revoked || list.active).then_some(list.revoked),
        connected: (list.connected || list.offline).then_some(list.connected),
        state: list.state,
        all: list.all,
    };
    loop {
        let wanted = u32::try_from(limit - listing.shown()).unwrap_or(PAGE).min(PAGE);
        let mut page =
            managers.nodes(v1::ListNodesRequest { after, limit: wanted, ..selection.request() }).await?;
        selection.retain(&mut page, now);
        let has_reader = listing.page(&page.nodes, |node| NodeData::of(node, now), |node| row(node, now));
        if page.next.is_empty() || !has_reader {
            return Ok(None);
        }
        if listing.shown() >= limit {
            return Ok(Some(Cursor::new(Kind::Nodes, page.next)));
        }
        after = page.next;
    }
}

fn row(node: &v1::NodeRecord, now: UnixTime) -> Vec<String> {
    let role = format::role(&node.identity);
    // Only workers stay connected: managers use the log, and clients connect for each command.
    let away = if role == Role::Worker.to_string() { "no" } else { "-" };
    let connected = node.connected_since.map_or_else(
        || away.to_owned(),
        |since| format!("since {}", format::clock_time(format::at(since), now)),
    );
    let newest = node.newest.as_ref();
    vec![
        format::short_node(&node.identity),
        role,
        node.grant.clone(),
        format::at(node.admitted_at).date(),
        newest.map_or_else(String::new, |cert| format::at(cert.not_after).relative_to(now)),
        connected,
        NodeState::of(node, now).as_str().to_owned(),
        match &node.version[..] {
            "" if node.connected_since.is_some() => "?",
            "" => "-",
            version => version,
        }
        .to_owned(),
    ]
}

impl NodeData {
    /// Converts the managers' record.
    pub(crate) fn of(node: &v1::NodeRecord, now: UnixTime) -> NodeData {
        NodeData {
            identity: node.identity.clone(),
            grant: node.grant.clone(),
            revoked: node.revoked,
            admitted_at: format::rfc3339(node.admitted_at),
            names: node.sans.clone(),
            connected_since: node.connected_since.map(format::rfc3339),
            newest: node.newest.as_ref().map(|cert| IssuedData::of(cert, now)),
            copied_from: node.copied.as_ref().map(|copied| copied.addresses.clone()).unwrap_or_default(),
            state: NodeState::of(node, now),
            refused: node.refused.as_ref().and_then(|refused| Some(refused.why.as_ref()?.message.clone())),
            version: Some(node.version.clone()).filter(|version| !version.is_empty()),
        }
    }
}
