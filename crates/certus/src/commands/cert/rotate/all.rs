//! `certus cert rotate --all`: renews the certificates of all nodes with new keys, a few at a time.

use std::time::{Duration, Instant};

use certus_cli::args::Rotate;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Listing, Terminal, count, thousands};
use certus_client::operator::{ManagerClient, PAGE};
use certus_pki::{Diagnostic, Role};
use certus_wire::v1;
use serde::Serialize;
use tokio::task::JoinSet;

/// The interval between two checks of a node that was notified.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The interval between progress messages when there is no terminal.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// Managers renew one at a time, because a renewing manager reopens its connections to the other managers.
const MANAGERS_AT_ONCE: usize = 1;

/// The result for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    /// The node has a new certificate.
    Rotated,
    /// The node is offline, and renews when it reconnects.
    Kept,
    /// The node was notified, but did not renew in time.
    Late,
    /// The node could not be notified, or was revoked meanwhile.
    Failed,
}

#[derive(Serialize)]
struct Entry {
    node: String,
    state: Outcome,
    /// The serial of the new certificate.
    serial: Option<String>,
    why: Option<String>,
}

/// The totals at the end of the output.
#[derive(Serialize)]
struct Summary {
    rotated: u64,
    kept: u64,
    late: u64,
    failed: u64,
    /// Clients renew when they are used; they are not notified.
    clients: u64,
    /// Services that are asked to renew through ARI.
    services: u64,
    took_ms: u64,
}

const HEADINGS: &[&str] = &["NODE", "ROLE", "SERIAL", "STATE"];

struct Rotation {
    managers: ManagerClient,
    terminal: Terminal,
    listing: Listing,
    timeout: Duration,
    summary: Summary,
    started: Instant,
    last_report: Instant,
    running: JoinSet<Entry>,
}

pub(crate) async fn run(context: &Context, rotate: &Rotate) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let now = Instant::now();
    let mut rotation = Rotation {
        managers,
        terminal: context.terminal,
        listing: Listing::new(context.terminal, "nodes", HEADINGS),
        timeout: Duration::from_secs(rotate.timeout.secs().into()),
        summary: Summary { rotated: 0, kept: 0, late: 0, failed: 0, clients: 0, services: 0, took_ms: 0 },
        started: now,
        last_report: now,
        running: JoinSet::new(),
    };
    let all = async {
        rotation.role(Role::Worker, rotate.at_once.into()).await?;
        rotation.role(Role::Manager, MANAGERS_AT_ONCE).await?;
        rotation.clients().await?;
        rotation.services().await
    };
    all.await.map_err(|why| {
        why.after(
            "some certificates may be renewed already",
            "repeat the command: another renewal does no harm",
        )
    })?;
    Ok(rotation.end())
}

impl Rotation {
    /// Renews every node with `role`, `at_once` at a time.
    async fn role(&mut self, role: Role, at_once: usize) -> Result<(), Diagnostic> {
        let mut after = Vec::new();
        loop {
            let page = self.page(role, after).await?;
            for node in page.nodes {
                while self.running.len() >= at_once {
                    self.finish_one().await;
                }
                let managers = self.managers.clone();
                let timeout = self.timeout;
                self.running.spawn(async move { rotate_one(&managers, &node, timeout).await });
            }
            after = page.next;
            if after.is_empty() {
                break;
            }
        }
        while !self.running.is_empty() {
            self.finish_one().await;
        }
        Ok(())
    }

    async fn page(&self, role: Role, after: Vec<u8>) -> Result<v1::NodeList, Diagnostic> {
        let request = v1::ListNodesRequest {
            after,
            limit: PAGE,
            role: Some(role.to_string()),
            revoked: Some(false),
            without_der: true,
            ..Default::default()
        };
        self.managers.nodes(request).await
    }

    async fn clients(&mut self) -> Result<(), Diagnostic> {
        let mut after = Vec::new();
        loop {
            let page = self.page(Role::Client, after).await?;
            self.summary.clients += page.nodes.len() as u64;
            after = page.next;
            if after.is_empty() {
                return Ok(());
            }
        }
    }

    async fn services(&mut self) -> Result<(), Diagnostic> {
        let request =
            v1::ListCertsRequest { limit: 1, services: true, without_der: true, ..Default::default() };
        let page = self.managers.certs(request).await?;
        if page.services.is_empty() && page.next.is_empty() {
            return Ok(());
        }
        let all = v1::Selection { kind: Some(v1::selection::Kind::Services(true)) };
        match self.managers.carry_out(v1::event_request::Kind::RenewAll(all)).await {
            Ok(reply) => self.summary.services = reply.effects.iter().map(|effect| effect.count).sum(),
            // Only warn: the nodes have renewed regardless.
            Err(why) => self.terminal.warning(&why),
        }
        Ok(())
    }

    /// Waits for one of the running renewals.
    async fn finish_one(&mut self) {
        let Some(joined) = self.running.join_next().await else { return };
        // No task is aborted, so an error is a panic.
        let entry = joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        let summary = &mut self.summary;
        *match entry.state {
            Outcome::Rotated => &mut summary.rotated,
            Outcome::Kept => &mut summary.kept,
            Outcome::Late => &mut summary.late,
            Outcome::Failed => &mut summary.failed,
        } += 1;
        // Text output counts rotated nodes but does not list them.
        if self.terminal.json() || entry.state != Outcome::Rotated {
            self.terminal.progress("");
            let cells = |entry: &Entry| {
                let why = entry.why.as_deref().map_or_else(String::new, |why| format!(": {why}"));
                vec![
                    format::short_node(&entry.node),
                    format::role(&entry.node),
                    entry.serial.clone().unwrap_or_else(|| "-".to_owned()),
                    format!("{}{why}", entry.state.text()),
                ]
            };
            let data = |entry: &Entry| Entry {
                node: entry.node.clone(),
                state: entry.state,
                serial: entry.serial.clone(),
                why: entry.why.clone(),
            };
            self.listing.page(&[entry], data, cells);
        }
        self.report_progress();
    }

    fn report_progress(&mut self) {
        let Summary { rotated, kept, late, failed, .. } = self.summary;
        let progress = format!(
            "rotated {}, {} offline, {} failed, {} in progress",
            thousands(rotated),
            thousands(kept),
            thousands(late + failed),
            self.running.len()
        );
        self.terminal.progress(&progress);
        if self.last_report.elapsed() >= REPORT_EVERY && !self.terminal.can_ask() {
            self.last_report = Instant::now();
            self.terminal.info(&progress);
        }
    }

    fn end(mut self) -> Exit {
        self.terminal.progress("");
        let took = self.started.elapsed();
        self.summary.took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let summary = &self.summary;
        let unfinished = summary.late + summary.failed > 0;
        let text = || {
            let took = format::duration(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
            let mut text = format!("rotated   {} in {took}", count(summary.rotated, "node"));
            if summary.kept > 0 {
                text.push_str(&format!(
                    "\nlater     {} offline: each renews when it reconnects",
                    count(summary.kept, "node")
                ));
            }
            if summary.clients > 0 {
                text.push_str(&format!(
                    "\nlater     {}: each renews with its next command",
                    count(summary.clients, "client")
                ));
            }
            if summary.services > 0 {
                text.push_str(&format!(
                    "\nlater     {}: workers renew theirs, and ACME clients renew at their next ARI check",
                    count(summary.services, "application certificate")
                ));
            }
            text
        };
        match self.terminal.json() || self.listing.shown() > 0 {
            true => self.listing.end(summary, text),
            false => self.terminal.result(&text()),
        }
        if unfinished { Exit::Problems } else { Exit::Done }
    }
}

impl Outcome {
    const fn text(self) -> &'static str {
        match self {
            Outcome::Rotated => "rotated",
            Outcome::Kept => "offline, renews when it reconnects",
            Outcome::Late => "notified, but did not renew in time",
            Outcome::Failed => "failed",
        }
    }
}

/// Notifies one node, and waits until it has another certificate.
async fn rotate_one(managers: &ManagerClient, node: &v1::NodeRecord, timeout: Duration) -> Entry {
    let entry = |state, serial, why| Entry { node: node.identity.clone(), state, serial, why };
    let started = Instant::now();
    let before = node.newest.as_ref().and_then(format::serial);
    let reply = match managers.rotate(&node.identity).await {
        Ok(reply) => reply,
        Err(why) => return entry(Outcome::Failed, None, Some(why.message)),
    };
    if !reply.connected {
        return entry(Outcome::Kept, None, None);
    }
    let mut last_error = None;
    while started.elapsed() < timeout {
        match managers.node(&node.identity).await {
            Ok(detail) => {
                let newest = detail.node.and_then(|node| node.newest).as_ref().and_then(format::serial);
                if newest.is_some() && newest != before {
                    return entry(Outcome::Rotated, newest.map(|serial| serial.to_string()), None);
                }
                if detail.revoked_at.is_some() {
                    return entry(Outcome::Failed, None, Some("it was revoked in the meantime".to_owned()));
                }
                last_error = None;
            }
            Err(why) => last_error = Some(why.message),
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    entry(Outcome::Late, None, last_error)
}
