//! `certus connect`: a peer with this user's login, at a local port or on standard input and output.

pub(super) mod follow;
mod stdio;
pub(super) mod targets;

use std::time::Duration;

use certus_cli::args::{Connect, Destination, LocalEnd, transport_named};
use certus_cli::context::Context;
use certus_cli::daemon::Signals;
use certus_cli::output::terminal::{Exit, count};
use certus_node::proxy::{Proxy, ProxyContext, SingleUse};
use certus_node::{Metrics, PeerId, PeerSpec, Transport};
use certus_pki::{Diagnostic, ServiceName, error_code};
use certus_wire::v1;
use serde::Serialize;

use follow::Follower;

/// How long the start waits for the managers, if the address of the listener is known without them.
const MANAGERS_WITHIN: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct Listening {
    /// `HOST:PORT`, or the path of a socket.
    listening: String,
    to: String,
}

pub(crate) async fn run(context: &Context, args: Connect) -> Result<Exit, Diagnostic> {
    let Connect { to: Some(to), listen, transport } = args else { return targets::list(context).await };
    let mut signals = Signals::listen_in_terminal()?;
    let connected = async {
        let follower = Follower::new(context, &to).await?;
        let target = first_verdict(context, &follower, &to).await?;
        let proxy = ProxyContext::new(follower.credentials(), Metrics::default());
        let spec = peer(&to, transport, &target, listen.as_ref());
        let Some(listen) = &listen else {
            let peer = SingleUse::new(proxy.clone(), spec).await?;
            follower.use_replicas(&proxy, target);
            return tokio::select! {
                relayed = stdio::relay(context.terminal, peer, &to) => match relayed {
                    Err(why) => Err(follower.explain(why).await),
                    Ok(()) => Ok(()),
                },
                why = follower.run(&proxy, false) => Err(why),
            };
        };
        let name = spec.name.clone();
        let running = Proxy::start(proxy.clone(), Vec::new(), vec![spec]).await?;
        let listening = match listen {
            LocalEnd::Port(address) => running.bound(&name).unwrap_or(*address).to_string(),
            LocalEnd::Socket(path) => path.display().to_string(),
        };
        let _socket = RemovedAtEnd(listen);
        let up = target.replicas.iter().filter(|replica| replica.is_up()).count();
        follower.use_replicas(&proxy, target);
        announce(context, Listening { listening, to: to.to_string() }, &to, up);
        if matches!(listen, LocalEnd::Port(_)) {
            context.terminal.note(
                "every user of this machine can connect to this port as you; a Unix socket admits only you",
            );
        }
        Err(follower.run(&proxy, true).await)
    };
    signals.unless_stopped(connected).await.transpose()?;
    Ok(Exit::Done)
}

/// Returns what the managers say about this user at `to`, unless they know that she would be refused.
async fn first_verdict(
    context: &Context,
    follower: &Follower<'_>,
    to: &Destination,
) -> Result<v1::Target, Diagnostic> {
    let asking =
        async { tokio::try_join!(follower.update_trust(), follower.target()).map(|((), target)| target) };
    let target = match to {
        Destination::Service(_) => asking.await?,
        Destination::Address(_) => {
            match tokio::time::timeout(MANAGERS_WITHIN, asking).await {
                Ok(Ok(target)) => target,
                Ok(Err(why)) if follow::is_about_login(&why) => return Err(why),
                Ok(Err(_)) | Err(_) => {
                    context.terminal.note("no manager answers, so a server that was revoked since your last command is accepted");
                    v1::Target::default()
                }
            }
        }
    };
    match to {
        _ if target.is_refused => Err(follower.refusal(&target)),
        Destination::Service(name) if target.replicas.is_empty() => {
            let why =
                Diagnostic::new(error_code::NO_REPLICA, format!("no replica of the service {name} is known"));
            Err(why.hint(format!(
                "`{}` lists the services for you. If the name is right, its workers are down, or reconnect after a restart of the managers: try again",
                context.next_command("connect")
            )))
        }
        _ => Ok(target),
    }
}

fn peer(
    to: &Destination,
    transport: Option<Transport>,
    target: &v1::Target,
    listen: Option<&LocalEnd>,
) -> PeerSpec {
    let listen = listen.map(|listen| match listen {
        LocalEnd::Port(address) => address.to_string(),
        LocalEnd::Socket(path) => format!("unix:{}", path.display()),
    });
    let mut spec = match to {
        Destination::Service(name) => PeerSpec::of_service(name.clone(), ""),
        Destination::Address(address) => PeerSpec::to(
            address.clone(),
            PeerId::ByName,
            transport_named(&target.transport).unwrap_or(Transport::Tcp),
            address.clone(),
            String::new(),
        ),
    };
    if let Some(transport) = transport {
        (spec.transport, spec.follows_transport) = (transport, false);
    }
    PeerSpec { listen, ..spec }
}

fn announce(context: &Context, report: Listening, to: &Destination, up: usize) {
    let to = match to {
        Destination::Service(name) => {
            format!("{}{name}, with {} up", ServiceName::PREFIX, count(up as u64, "replica"))
        }
        Destination::Address(address) => address.clone(),
    };
    context.terminal.announce(&report, &format!("listening {}, to {to}; ctrl-c stops it", report.listening));
}

/// Removes the file of a Unix socket, so that clients do not try it later.
struct RemovedAtEnd<'a>(&'a LocalEnd);

impl Drop for RemovedAtEnd<'_> {
    fn drop(&mut self) {
        if let LocalEnd::Socket(path) = self.0 {
            let _ = std::fs::remove_file(path);
        }
    }
}
