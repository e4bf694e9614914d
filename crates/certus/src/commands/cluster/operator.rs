//! `certus cluster operators create`: creates a new operator identity through the manager on this machine.

use std::path::Path;
use std::time::Duration;

use certus_cli::args::Operator;
use certus_cli::context::Context;
use certus_cli::local;
use certus_cli::local::manager::{DRILL_MARK, LocalManager};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::api::join;
use certus_client::files::{NewCredentials, admin_socket, in_shell};
use certus_client::home::{self, Home, KnownCluster};
use certus_node::admin;
use certus_pki::{Diagnostic, Explain, JoinToken, KeyType, NodeId, PrivateKey, Role, Root, error_code};
use certus_runtime::clock::system_clock;
use serde::Serialize;
use serde_json::json;

use crate::commands::cluster::init::dialable;

/// How often the join is tried while the manager replaces its intermediate CA, and the pause in between.
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(500);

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
    // The join revokes the former certificates, so the home must be usable before it.
    let _lock = home.lock_identity()?;
    if !args.force {
        refuse_loss(home, &data_dir, &id).await?;
    }
    let mut attempts = 1..ATTEMPTS_MAX;
    let (token, key, joined) = loop {
        let (token, key) = (token(&data_dir, &id).await?, PrivateKey::generate(KeyType::P256)?);
        match join(&address, &token, Role::Client, &id, &key, &system_clock()).await {
            // After a restore, a worker's journal can distrust the manager's issuer during the join.
            Err(why) if why.is_of_distrusted_issuer() && attempts.next().is_some() => {
                tokio::time::sleep(ATTEMPT_PAUSE).await
            }
            joined => break (token, key, joined?),
        }
    };
    let is_pinned = |root: &Root| token.pin().matches(&root.key_hash());
    let fresh = NewCredentials { key: &key, chain: &joined.chain, bundle: &joined.bundle };
    let cluster = joined.identity.cluster.clone();
    let pinned = joined.bundle.roots().iter().find(|root| is_pinned(root));
    let root = pinned.map(|root| root.key_hash()).ok_or_else(|| {
        Diagnostic::new(
            error_code::WRONG_PIN,
            "the manager's trust bundle does not contain the root that the join token names",
        )
    })?;
    home.keep(&fresh, KnownCluster::new(&cluster, address.clone(), root)).map_err(|why| {
        why.after(
            "the operator has a new certificate that is not saved, and the previous certificates are revoked",
            "repeat the command with --force",
        )
    })?;
    let report = Report {
        cluster: cluster.to_string(),
        operator: joined.identity.to_string(),
        address,
        home: home.dir().display().to_string(),
    };
    let text = || format!("created   {}   saved in {}", report.operator, report.home);
    context.terminal.report(&report, text);
    Ok(Exit::Done)
}

/// Refuses if the new identity would delete a working key in `home`, revoke somebody else's key, or end a block.
async fn refuse_loss(home: &Home, data_dir: &Path, id: &NodeId) -> Result<(), Diagnostic> {
    // An identity that cannot be read may be that of any cluster.
    let stored = home.identity().or_else(|_| home.refuse_replacing().map(|()| None))?;
    let own = stored.map(|stored| {
        json!({
            "identity": stored.identity.to_string(),
            "serial": stored.leaf.serial.to_string(),
            "key_hash": stored.leaf.key_hash().to_string(),
            "is_expired": stored.leaf.not_after < format::now(),
            "roots": Vec::from_iter(stored.bundle.roots().iter().map(|root| root.key_hash().to_string())),
        })
    });
    let manager = LocalManager::at(data_dir.to_owned())?;
    let checked = manager.post(&format!("/operator/{id}/check"), json!(own).to_string()).await;
    checked.map_err(|why| match why.code {
        error_code::LOCKED => Diagnostic { code: error_code::UNAVAILABLE, ..why },
        _ => why,
    })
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
        Diagnostic::new(error_code::BAD_MESSAGE, "the manager's reply is not a join token")
            .fact("because", error)
    })
}
