//! `certus node failures`, `connections`, `strict` and `shadow`: the peers of a node on this machine, from
//! its admin socket.

use certus_cli::args::{LocalNode, Shadow};
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::local::node::{AdminRequest, NodeDiagnostic, query};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_node::admin;
use certus_pki::{Diagnostic, UnixTime, error_code};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Failures {
    total: u64,
    failures: Vec<Failure>,
}

#[derive(Serialize, Deserialize)]
struct Failure {
    at: String,
    side: String,
    name: String,
    transport: String,
    from: String,
    peer: String,
    why: NodeDiagnostic,
}

#[derive(Serialize, Deserialize)]
struct Connections {
    connections: Vec<Connection>,
}

#[derive(Serialize, Deserialize)]
struct Connection {
    name: String,
    peer: Option<String>,
    agent: Option<String>,
    plaintext: bool,
    side: String,
    resumed: bool,
    since: String,
    not_after: Option<String>,
    key: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Strict {
    listeners: Vec<Permissive>,
}

#[derive(Serialize, Deserialize)]
struct Permissive {
    name: String,
    transport: String,
    until: String,
    watched_since: String,
    last: Option<String>,
    quiet: Option<String>,
    ready: bool,
    live: u64,
    connections: u64,
    callers: Vec<PlaintextClient>,
    forgotten: u64,
}

#[derive(Serialize, Deserialize)]
struct PlaintextClient {
    from: String,
    first: String,
    last: String,
    connections: u64,
}

#[derive(Serialize, Deserialize)]
struct Shadowed {
    live: u64,
    /// The number of recent peers without an open connection. A node of 0.1.0 remembers none.
    #[serde(default)]
    recent: u64,
    /// True if the node has had no connection since its start, so that nothing was judged.
    #[serde(default)]
    unused: bool,
    refused: Vec<Refused>,
}

#[derive(Serialize, Deserialize)]
struct Refused {
    connection: Connection,
    /// False for the last connection of a recent caller.
    open: Option<bool>,
    why: NodeDiagnostic,
}

/// Runs `certus node failures`.
pub(crate) async fn failures(context: &Context, node: LocalNode) -> Result<Exit, Diagnostic> {
    let report: Failures = query(context, node, AdminRequest::Get("/failures")).await?;
    context.terminal.report(&report, || {
        let mut lines = Vec::new();
        for Failure { at, side, name, transport, from, peer, why } in &report.failures {
            let who = if peer.is_empty() { from.clone() } else { format!("{peer} ({from})") };
            lines.push(format!("{at}  {side}  {name} ({transport})  {who}"));
            lines.push(format!("  {}  {}", why.code, why.message));
            lines.extend(why.lines());
        }
        let shown = report.failures.len();
        lines.push(format!("{shown} of {}, newest first", count(report.total, "failure")));
        lines.join("\n")
    });
    Ok(Exit::Done)
}

/// Runs `certus node connections`.
pub(crate) async fn connections(context: &Context, node: LocalNode) -> Result<Exit, Diagnostic> {
    let report: Connections = query(context, node, AdminRequest::Get("/connections")).await?;
    context.terminal.report(&report, || {
        let rows = report.connections.iter().map(|one| {
            vec![
                one.peer(),
                one.side.clone(),
                one.name.clone(),
                one.since.clone(),
                one.not_after.clone().unwrap_or_default(),
                if one.resumed { "resumed" } else { "full" }.to_owned(),
            ]
        });
        let table = table(&["PEER", "SIDE", "NAME", "SINCE", "CERTIFICATE EXPIRES", "HANDSHAKE"], rows);
        format!("{table}\n{}", count(report.connections.len() as u64, "connection"))
    });
    Ok(Exit::Done)
}

/// Runs `certus node strict`.
pub(crate) async fn strict(context: &Context, node: LocalNode) -> Result<Exit, Diagnostic> {
    let report: Strict = query(context, node, AdminRequest::Get("/strict")).await?;
    context.terminal.report(&report, || {
        if report.listeners.is_empty() {
            return "no listener is permissive: there is no plaintext traffic".to_owned();
        }
        report.listeners.iter().map(Permissive::text).collect::<Vec<_>>().join("\n")
    });
    let ready = report.listeners.iter().all(|one| one.ready);
    Ok(if ready { Exit::Done } else { Exit::Problems })
}

impl Permissive {
    fn text(&self) -> String {
        let Permissive { name, transport, until, watched_since, .. } = self;
        let mut lines = vec![format!("{name} ({transport}), plaintext until {until}")];
        let since = match &self.last {
            Some(last) => format!("last plaintext connection at {last}"),
            None => format!("no plaintext since counting began, {watched_since}"),
        };
        let is_over = until.parse().is_ok_and(|until: UnixTime| until <= format::now());
        lines.push(match &self.quiet {
            _ if is_over => {
                "  that time has passed: new plaintext clients are refused, as with `mtls: true`".to_owned()
            }
            Some(quiet) if self.ready => {
                format!("  {since} ({quiet}): `mtls: true` is safe for all clients that connect at least that often")
            }
            Some(quiet) => format!("  {since} ({quiet}): too short to decide, wait for a day"),
            None => format!("  {} in plaintext now", count(self.live, "connection")),
        });
        if self.callers.is_empty() {
            return lines.join("\n");
        }
        let total = count(self.connections, "connection");
        lines
            .push(format!("  {total} in plaintext since {watched_since}, from these clients, newest first:"));
        let rows = self.callers.iter().map(|one| {
            vec![one.from.clone(), one.first.clone(), one.last.clone(), one.connections.to_string()]
        });
        let table = table(&["FROM", "FIRST", "LAST", "CONNECTIONS"], rows);
        lines.extend(table.lines().map(|line| format!("  {line}")));
        if self.forgotten > 0 {
            lines.push(format!("  and {} before them", count(self.forgotten, "client")));
        }
        lines.join("\n")
    }
}

/// Runs `certus node shadow`.
pub(crate) async fn shadow(context: &Context, shadow: Shadow) -> Result<Exit, Diagnostic> {
    let request = match (shadow.bundle, shadow.config) {
        (_, Some(path)) => {
            // An absolute path, because the node has another working directory.
            let path = std::path::absolute(&path).unwrap_or(path);
            let text = certus_config::read_text(&path)?;
            AdminRequest::Post("/shadow/config", admin::candidate_of(&path, &text))
        }
        (Some(path), None) => AdminRequest::Post("/shadow", files::read_text(&path)?),
        (None, None) => return Err(Diagnostic::new(error_code::USAGE, "--bundle or --config is missing")),
    };
    let report: Shadowed = query(context, shadow.node, request).await?;
    context.terminal.report(&report, || {
        let mut lines: Vec<String> = report
            .refused
            .iter()
            .map(|one| {
                let Connection { name, side, since, .. } = &one.connection;
                let when = if one.open == Some(false) { "last connected" } else { "since" };
                format!(
                    "would refuse  {} ({side} by {name}, {when} {since}): {} {}",
                    one.connection.peer(),
                    one.why.code,
                    one.why.message
                )
            })
            .collect();
        let judged =
            format!("{} and {}", count(report.live, "live connection"), count(report.recent, "recent peer"));
        lines.insert(
            0,
            match report.refused.len() {
                0 if report.unused => {
                    "cannot tell: this node has had no connection since its start".to_owned()
                }
                0 => format!("none of {judged} would be refused"),
                refused => format!("of {judged}, {refused} would be refused"),
            },
        );
        lines.join("\n")
    });
    Ok(if report.refused.is_empty() && !report.unused { Exit::Done } else { Exit::Problems })
}

impl Connection {
    fn peer(&self) -> String {
        match (&self.peer, &self.agent) {
            (Some(peer), _) => peer.clone(),
            (None, Some(agent)) => format!("agent:{agent}"),
            (None, None) if self.plaintext => "plaintext".to_owned(),
            (None, None) => "unknown".to_owned(),
        }
    }
}
