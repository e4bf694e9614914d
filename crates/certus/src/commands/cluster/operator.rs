//! `certus cluster operators create`: creates a new operator identity through the manager on this machine.

use std::path::Path;

use certus_client::api::join;
use certus_client::files::{NewCredentials, admin_socket, in_shell};
use certus_client::home::{self, KnownCluster};
use certus_node::admin;
use certus_pki::{Diagnostic, Explain, JoinToken, KeyType, NodeId, PrivateKey, Role, Root, error_code};
use certus_runtime::clock::system_clock;
use serde::Serialize;

use crate::args::Operator;
use crate::commands::cluster::init::dialable;
use crate::context::Context;
use crate::local;
use crate::local::manager::DRILL_MARK;
use crate::output::terminal::Exit;

#[derive(Serialize)]
struct Report {
    cluster: String,
    operator: String,
    address: String,
    home: String,
}

pub(crate) async fn run(context: &Context, args: Operator) -> Result<Exit, Diagnostic> {
    let home = context.home()?;
    let data_dir = context.data_dir(args.data_dir, "manager")?;
    local::manager::require(&data_dir)?;
    let is_inside = |dir: &Path| Some(dir.canonicalize().ok()?.starts_with(data_dir.canonicalize().ok()?));
    if data_dir.join(DRILL_MARK).exists()
        && is_inside(home.dir()) != Some(true)
        && !matches!(home.identity(), Ok(None))
    {
        return Err(Diagnostic::new(
            error_code::USAGE,
            "this manager is a drill: with its identity, your commands would not reach the real cluster",
        )
        .hint(format!("add --home {}", in_shell(&data_dir.join("home")))));
    }
    let address = certus_server::listen_address(&data_dir).ok_or_else(|| {
        Diagnostic::new(error_code::NO_MANAGER_DATA, "the manager has not been started yet")
            .compared("the data directory of a manager of this machine", data_dir.display())
            .hint("add --data-dir DIR")
    })?;
    let address = dialable(address);
    let id = args.id.clone().unwrap_or_else(home::operator_id);
    // A damaged identity is one reason for this command.
    let stored = home.identity().ok().flatten();
    let former = stored.as_ref().map(|stored| stored.identity.clone());
    if let Some(own) = former.as_ref().map(|former| &former.id).filter(|own| **own != id && args.id.is_none())
    {
        let loss = format!(
            "Without --id, this deletes your key as {own}, and revokes any earlier certificates of {id}."
        );
        confirm(context, &loss, "Change your id?", format!("add --id {own} to keep your id"))?;
    }
    // The join revokes the former certificates, so the home must be usable before it.
    let _lock = home.lock_identity()?;
    let token = token(&data_dir, &id).await?;
    let is_pinned = |root: &Root| token.pin().matches(&root.key_hash());
    if let Some(other) = stored.filter(|stored| !stored.bundle.roots().iter().any(is_pinned)) {
        let loss = format!(
            "This deletes your key as {}, which is from a cluster with another root.",
            other.identity
        );
        confirm(context, &loss, "Replace it?", "add --home DIR to keep both".to_owned())?;
    }
    let key = PrivateKey::generate(KeyType::P256).map_err(|error| error.explain())?;
    let joined = join(&address, &token, Role::Client, &id, &key, &system_clock()).await;
    let joined = joined.map_err(|error| error.explain())?;
    let fresh = NewCredentials { key: &key, chain: &joined.chain, bundle: &joined.bundle };
    let cluster = joined.identity.cluster.clone();
    let pinned = joined.bundle.roots().iter().find(|root| is_pinned(root));
    let root = pinned.map(|root| root.key_hash()).ok_or_else(|| {
        Diagnostic::new(
            error_code::WRONG_PIN,
            "the manager's trust bundle does not contain the root that the token pins",
        )
    })?;
    home.keep(&fresh, KnownCluster::new(&cluster, address.clone(), root)).map_err(|why| {
        why.after(
            "the operator has a new certificate that is not saved, and her former ones are revoked",
            "repeat the command",
        )
    })?;
    let report = Report {
        cluster: cluster.to_string(),
        operator: joined.identity.to_string(),
        address,
        home: home.dir().display().to_string(),
    };
    let text = || format!("operator  {}   saved in {}", report.operator, report.home);
    context.terminal.report(&report, text);
    context.terminal.note(&format!(
        "if {id} existed, its former certificates on record are revoked; --id chooses another id"
    ));
    if let Some(former) = former.filter(|former| *former != joined.identity) {
        context.terminal.note(&format!("this has replaced the key of {former}, who was not revoked"));
    }
    Ok(Exit::Done)
}

/// Asks on a terminal before the user loses a key. A script goes on, and gets a note.
fn confirm(context: &Context, loss: &str, question: &str, hint: String) -> Result<(), Diagnostic> {
    if !context.terminal.can_ask() {
        return Ok(());
    }
    context.terminal.info(loss);
    match inquire::Confirm::new(question).with_default(false).prompt() {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(Diagnostic::new(error_code::USAGE, "your key was kept").hint(hint)),
    }
}

/// Returns a token from the manager's admin socket, which only the manager's user can open.
async fn token(data_dir: &Path, id: &NodeId) -> Result<JoinToken, Diagnostic> {
    let socket = admin_socket(data_dir);
    let (status, answer) =
        admin::post(&socket, &format!("/operator/{id}"), String::new()).await.map_err(|error| {
            error.explain().hint(
                "check that the manager runs (`certus manager start`) and that this command runs as its user",
            )
        })?;
    if !status.is_success() {
        return Err(local::manager::locked(&answer).unwrap_or_else(|| {
            Diagnostic::new(error_code::UNAVAILABLE, "the manager refused the request")
                .fact("because", answer.trim())
        }));
    }
    let token = zeroize::Zeroizing::new(answer);
    token.parse().map_err(|error: certus_pki::token::TokenError| {
        Diagnostic::new(error_code::BAD_MESSAGE, "the manager's reply is not a token").fact("because", error)
    })
}
