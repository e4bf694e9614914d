//! `certus node drain` and `undrain`: through the managers, or at the admin socket of the node on this machine.

use std::time::Duration;

use certus_cli::args::{Drain, LocalNode, OneNode};
use certus_cli::context::Context;
use certus_cli::local::node::{AdminRequest, query};
use certus_cli::output::terminal::{Exit, count};
use certus_client::operator::ManagerClient;
use certus_pki::{Diagnostic, error_code};
use certus_runtime::clock::duration;
use certus_wire::v1;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a worker may take to report that it has got the command.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);
/// Idle connections are closed only this long before the timeout, because a slow call can look idle. A node takes up to
/// six seconds to find one idle.
const CLOSE_IDLE_WITHIN: Duration = Duration::from_secs(7);

#[derive(Serialize)]
struct Report<'a> {
    drained: bool,
    /// The connections that are still open.
    connections: u64,
    /// The connections that ended while idle ones were being closed.
    closed: u64,
    listeners: &'a [Listener],
}

#[derive(Deserialize)]
struct LocalAnswer {
    listeners: Vec<Listener>,
}

#[derive(Serialize, Deserialize)]
struct Listener {
    service: Option<String>,
    address: String,
    /// Why it refuses calls.
    down: Option<String>,
    connections: u64,
}

/// What the node is told to do with its calls.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Accept,
    Refuse,
    CloseIdle,
}

enum Target<'a> {
    Local(&'a LocalNode),
    Remote(Box<ManagerClient>, &'a str),
}

pub(crate) async fn drain(context: &Context, drain: &Drain) -> Result<Exit, Diagnostic> {
    let deadline = Instant::now() + duration(drain.timeout);
    let target = Target::of(context, &drain.node).await?;
    let mut listeners = target.command(context, Step::Refuse).await?;
    if drain.wait && open(&listeners) > 0 {
        context.terminal.info(&format!("waiting for {} to end", count(open(&listeners), "connection")));
    }
    let (mut step, mut before_closing) = (Step::Refuse, 0);
    while drain.wait && open(&listeners) > 0 && Instant::now() < deadline {
        if step == Step::Refuse && Instant::now() + CLOSE_IDLE_WITHIN >= deadline {
            (step, before_closing) = (Step::CloseIdle, open(&listeners));
            context.terminal.info(&format!(
                "{} still open; closing the idle ones",
                count(open(&listeners), "connection")
            ));
            target.command(context, step).await?;
        }
        sleep(POLL_INTERVAL).await;
        listeners = target.state(context, Step::Refuse).await?;
    }
    let connections = open(&listeners);
    let closed = before_closing.saturating_sub(connections);
    context.terminal.report(&Report { drained: true, connections, closed, listeners: &listeners }, || {
        match connections {
            _ if listeners.is_empty() => "nothing to drain: no listener has `service` or `health`".to_owned(),
            0 => format!("drained   {}; no connection is open", names(&listeners)),
            _ => format!("draining  {}; {} still open", names(&listeners), count(connections, "connection")),
        }
    });
    if closed > 0 {
        let what = format!("{} ended while idle ones were closed", count(closed, "connection"));
        context.terminal.note(&format!(
            "{what}. A call that pauses for 3 s looks idle: give such calls a longer --timeout"
        ));
    }
    if !drain.wait || connections == 0 {
        return Ok(Exit::Done);
    }
    context.terminal.info(
        "A restart would cut their calls. Run this again with a longer --timeout, or keep them with `certus node undrain`. If clients never pause, give their \
         connections a maximum age below that.",
    );
    Ok(Exit::Problems)
}

pub(crate) async fn undrain(context: &Context, node: &OneNode) -> Result<Exit, Diagnostic> {
    let listeners = Target::of(context, node).await?.command(context, Step::Accept).await?;
    context.terminal.report(
        &Report { drained: false, connections: open(&listeners), closed: 0, listeners: &listeners },
        || {
            let line = |one: &Listener| match &one.down {
                Some(why) => format!("down      {}: {why}; it gets calls once that is mended", one.name()),
                None => format!("up        {}", one.name()),
            };
            match listeners.is_empty() {
                true => "nothing to undrain: no listener has `service` or `health`".to_owned(),
                false => listeners.iter().map(line).collect::<Vec<_>>().join("\n"),
            }
        },
    );
    Ok(Exit::Done)
}

impl<'a> Target<'a> {
    async fn of(context: &Context, node: &'a OneNode) -> Result<Target<'a>, Diagnostic> {
        Ok(match &node.id {
            Some(id) => Target::Remote(Box::new(context.managers().await?), id),
            None => Target::Local(&node.node),
        })
    }

    /// Sends the command, and returns the listeners once the node has followed it.
    async fn command(&self, context: &Context, step: Step) -> Result<Vec<Listener>, Diagnostic> {
        if let Target::Remote(managers, id) = self {
            let known = match replicas(managers, id).await {
                Err(why) if why.code == error_code::UNKNOWN_NODE => {
                    return Err(
                        why.hint("name the worker of one replica; `certus service info SERVICE` lists them")
                    );
                }
                known => known?,
            };
            if known.iter().all(|replica| replica.left_at.is_some()) {
                let message = format!("{id} is not connected, or has no listener with `service` or `health`");
                return Err(on_its_machine(message));
            }
            let (drained, close_idle) = (step != Step::Accept, step == Step::CloseIdle);
            if !managers.drain(v1::DrainRequest { node: (*id).to_owned(), drained, close_idle }).await? {
                return Err(on_its_machine(format!("{id} is not connected to a manager")));
            }
        }
        self.state(context, step).await
    }

    /// Returns the listeners. A remote node must have reported that it follows `step`.
    async fn state(&self, context: &Context, step: Step) -> Result<Vec<Listener>, Diagnostic> {
        let (managers, id) = match self {
            Target::Remote(managers, id) => (managers, id),
            Target::Local(node) => {
                let path = match step {
                    Step::Accept => "/undrain",
                    Step::Refuse => "/drain",
                    Step::CloseIdle => "/drain/idle",
                };
                let request = AdminRequest::Post(path, String::new());
                return Ok(query::<LocalAnswer>(context, (*node).clone(), request).await?.listeners);
            }
        };
        let (deadline, drained) = (Instant::now() + CONFIRMED_WITHIN, step != Step::Accept);
        while Instant::now() < deadline {
            let replicas = replicas(managers, id).await?;
            if !replicas.is_empty()
                && replicas.iter().all(|one| one.left_at.is_none() && one.is_drained() == drained)
            {
                return Ok(replicas.into_iter().map(Listener::of).collect());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(on_its_machine(format!(
            "{id} does not report that it is {}drained",
            if drained { "" } else { "no longer " }
        )))
    }
}

async fn replicas(managers: &ManagerClient, id: &str) -> Result<Vec<v1::Replica>, Diagnostic> {
    let request = v1::ListServicesRequest { node: id.to_owned(), ..Default::default() };
    Ok(managers.services(request).await?.pop().unwrap_or_default().replicas)
}

fn on_its_machine(message: String) -> Diagnostic {
    Diagnostic::new(error_code::UNAVAILABLE, message)
        .hint("see `certus service list`; on the node's own machine, the command needs no manager: use --data-dir DIR")
}

impl Listener {
    fn of(replica: v1::Replica) -> Listener {
        Listener {
            service: Some(replica.service).filter(|name| !name.is_empty()),
            address: replica.address,
            down: replica.down.map(|why| why.message),
            connections: replica.connections.into(),
        }
    }

    fn name(&self) -> String {
        self.service
            .as_ref()
            .map_or_else(|| self.address.clone(), |service| format!("{service} at {}", self.address))
    }
}

fn open(listeners: &[Listener]) -> u64 {
    listeners.iter().map(|listener| listener.connections).sum()
}

fn names(listeners: &[Listener]) -> String {
    listeners.iter().map(Listener::name).collect::<Vec<_>>().join(", ")
}
