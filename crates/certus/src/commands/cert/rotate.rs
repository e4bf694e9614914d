//! `certus cert rotate`: renews certificates now, with new keys: this user's, a node's, or all.

mod all;

use std::path::Path;

use certus_cli::args::Rotate;
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::local::manager::Refusal;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::files::admin_socket;
use certus_node::admin;
use certus_pki::{Certificate, Diagnostic, Explain, error_code};
use certus_server::EffectReport;
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct NotifiedReport {
    node: String,
    connected: bool,
    revision: u64,
}

/// A service whose ACME client or worker is to renew.
#[derive(Serialize)]
struct RequestedReport {
    service: String,
}

/// Several holders that are to renew.
#[derive(Serialize)]
struct SelectedReport {
    revision: u64,
    effects: Vec<EffectReport>,
}

/// A renewed certificate of this machine.
#[derive(Serialize, Deserialize)]
struct Renewed {
    identity: Option<String>,
    serial: String,
    key_hash: String,
    expires_at: String,
}

pub(crate) async fn run(context: &Context, rotate: Rotate) -> Result<Exit, Diagnostic> {
    if rotate.all {
        return all::run(context, &rotate).await;
    }
    if let Some(selection) = rotate.selection.to_wire() {
        let reply = context
            .managers()
            .await?
            .carry_out(certus_wire::v1::event_request::Kind::RenewAll(selection))
            .await?;
        let report = SelectedReport {
            revision: reply.epoch.unwrap_or_default().revision,
            effects: effects::of(&reply.effects),
        };
        let selected = super::revoke::selected(&rotate.selection);
        context.terminal.report(&report, || match report.effects.is_empty() {
            true => format!("requested {selected}: there is no valid certificate"),
            false => format!("requested {selected}{}", effects::lines(&report.effects)),
        });
        return Ok(Exit::Done);
    }
    match (rotate.name.as_ref().or(rotate.node.as_ref()), &rotate.data_dir) {
        (Some(node), _) => notify_node(context, node).await,
        (None, Some(data_dir)) => rotate_local_node(context, data_dir).await,
        (None, None) => rotate_own(context).await,
    }
}

async fn notify_node(context: &Context, name: &str) -> Result<Exit, Diagnostic> {
    let reply = context.managers().await?.rotate(name).await?;
    if let Some(service) = reply.service {
        let report = RequestedReport { service };
        let when = match reply.node.as_str() {
            "" => "managers and workers renew it now. An ACME client renews at its next check, if it supports ARI"
                .to_owned(),
            _ => "connected workers renew it now, and offline workers when they reconnect".to_owned(),
        };
        context.terminal.report(&report, || format!("requested {}: {when}", report.service));
        return Ok(Exit::Done);
    }
    let revision = reply.epoch.unwrap_or_default().revision;
    let node = format::short_node(&reply.node);
    let connected = reply.connected;
    let is_client = format::role(&reply.node) == "client";
    let report = NotifiedReport { node: reply.node, connected, revision };
    context.terminal.report(&report, || match (connected, is_client) {
        (true, _) => format!("notified  {node} renews now with a new key; its connections stay open"),
        (false, true) => {
            format!(
                "requested {node} renews with its next command; to renew now, run `certus cert rotate` there"
            )
        }
        (false, false) => format!("requested {node} is not connected; it renews when it reconnects"),
    });
    Ok(Exit::Done)
}

/// Renews this user's certificate, and revokes the former ones when the new one is saved.
async fn rotate_own(context: &Context) -> Result<Exit, Diagnostic> {
    let stored = context.managers().await?.renew(context.home()?).await?;
    let revoked = async { context.managers().await?.revoke_former().await };
    revoked.await.map_err(|why| {
        why.after("the new key is saved and the previous one is still valid", "repeat the command")
    })?;
    show(context, &Renewed::of(&stored.leaf));
    context.terminal.info("the previous key is revoked");
    Ok(Exit::Done)
}

/// Makes a node on this machine renew its certificate.
async fn rotate_local_node(context: &Context, data_dir: &Path) -> Result<Exit, Diagnostic> {
    let (status, answer) =
        admin::post(&admin_socket(data_dir), "/renew", String::new()).await.map_err(|error| {
            error
                .explain()
                .hint("check that the node runs, that this command runs as its user, and that --data-dir is its directory")
        })?;
    if status.as_u16() == 404 {
        return Err(Diagnostic::new(error_code::USAGE, "this node does not belong to a cluster")
            .compared("a worker or a manager of a cluster", data_dir.display())
            .hint("replace the files of the agent's certificate: it reloads them by itself"));
    }
    let not_understood = |error: serde_json::Error| {
        Diagnostic::new(error_code::BAD_MESSAGE, "the node's reply is invalid")
            .fact("node", data_dir.display())
            .fact("because", error)
    };
    if !status.is_success() {
        let refusal: Refusal = serde_json::from_str(&answer).map_err(not_understood)?;
        return Err(refusal.error.into());
    }
    let renewed: Renewed = serde_json::from_str(&answer).map_err(not_understood)?;
    show(context, &renewed);
    Ok(Exit::Done)
}

fn show(context: &Context, renewed: &Renewed) {
    context.terminal.report(renewed, || {
        let Renewed { identity, serial, expires_at, .. } = renewed;
        let who = identity.as_deref().unwrap_or("without identity");
        format!("renewed   {who}   with a new key\nserial    {serial}   until {expires_at}")
    });
}

impl Renewed {
    fn of(leaf: &Certificate) -> Renewed {
        Renewed {
            identity: leaf.identity().ok().map(|identity| identity.to_string()),
            serial: leaf.serial.to_string(),
            key_hash: leaf.key_hash().to_string(),
            expires_at: leaf.not_after.to_string(),
        }
    }
}
