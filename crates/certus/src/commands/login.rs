//! `certus login`: an identity for this user, after an operator has approved it.

mod by_rule;

use certus_client::api::{
    ApprovalProgress, ApprovalRequest, JoinError, Joined, PendingApproval, await_approval,
};
use certus_client::files::Stored;
use certus_client::home::{self, Home};
use certus_client::operator::ManagerClient;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, Explain, NodeId, PrivateKey, Role, Signer, error_code};
use certus_runtime::clock::system_clock;
use serde::Serialize;

use crate::args::Login;
use crate::context::{Context, manager_url};
use crate::join_token;
use crate::output::format;
use crate::output::terminal::Exit;

pub(crate) use by_rule::renew_if_due;

#[derive(Serialize)]
struct Report {
    cluster: String,
    identity: String,
    address: String,
    home: String,
    expires_at: String,
}

/// The managers, and what identifies their cluster.
struct Target {
    managers: Vec<String>,
    pin: Option<Pin>,
}

pub(crate) async fn run(context: &Context, login: Login) -> Result<Exit, Diagnostic> {
    let home = context.home()?;
    if let Some(address) = by_rule::log_in(context, home, &login).await? {
        return report(context, home, address);
    }
    let former = home.identity()?.filter(|stored| stored.leaf.not_after < format::now());
    if former.is_none() && !login.force {
        if let Some(address) = follow_restore(context, home, &login).await {
            return report(context, home, address);
        }
        home.refuse_replacing()?;
    }
    let target = target(context, home, &login)?;
    let id = login.id.clone().unwrap_or_else(|| match &former {
        Some(former) => former.identity.id.clone(),
        None => home::operator_id(),
    });
    // With a pin the user asks for approval: the variable may be set for a worker on this machine.
    let has_pin = login.pin.is_some() || login.url.is_some() && target.pin.is_some();
    let has_token = login.token_file.is_some() || !has_pin && join_token::of_environment().is_some();
    let dir = home.identity_dir();
    // The same key after an interruption, so that the code stays valid.
    let key = dir.pending_key(former.as_ref().map(|former| &former.leaf.public_key));
    let key = key.map_err(|error| error.explain())?;
    let (address, joined) = if has_token {
        let file = login.token_file.as_deref();
        join_token::join_as_operator(context.terminal, &target.managers, file, &id, login.id.is_some(), &key)
            .await?
    } else {
        with_approval(context, &target, &id, &key, former.as_ref()).await?
    };
    join_token::save(home, &address, &joined, &key).map_err(not_saved)?;
    report(context, home, address)
}

/// Keeps this user's identity if the URL names its cluster after a restore. Returns the address of the manager.
async fn follow_restore(context: &Context, home: &Home, login: &Login) -> Option<String> {
    if login.url.is_none() || login.token_file.is_some() || login.id.is_some() {
        return None;
    }
    let stored = home.identity().ok()??;
    let managers = ManagerClient::under(home, &target(context, home, login).ok()?.managers, stored).ok()?;
    managers.follow_restore(home).await.ok()?
}

fn report(context: &Context, home: &Home, address: String) -> Result<Exit, Diagnostic> {
    let Stored { identity, leaf, .. } = home.require_identity()?;
    let report = Report {
        cluster: identity.cluster.to_string(),
        identity: identity.to_string(),
        address,
        home: home.dir().display().to_string(),
        expires_at: leaf.not_after.to_string(),
    };
    let text = || format!("welcome   {}   saved in {}", report.identity, report.home);
    context.terminal.report(&report, text);
    Ok(Exit::Done)
}

/// Returns the managers of the URL, or else those of the cluster that this user used last.
fn target(context: &Context, home: &Home, login: &Login) -> Result<Target, Diagnostic> {
    if let Some(text) = &login.url {
        let (address, pin) = manager_url(text)?.ok_or_else(|| {
            Diagnostic::new(error_code::USAGE, "this is not the URL of a manager")
                .hint("certus://HOST:PORT#PIN")
        })?;
        return Ok(Target { managers: vec![address], pin: login.pin.or(pin) });
    }
    let known = home.last_known()?;
    let managers = match (&context.global.manager[..], &known) {
        ([], Some(known)) => known.learned.iter().chain(&known.managers).cloned().collect(),
        (given, _) => given.to_vec(),
    };
    if managers.is_empty() {
        return Err(Diagnostic::new(error_code::USAGE, "which cluster?")
            .compared("certus://HOST:PORT#PIN", "no URL, and this user knows no cluster")
            .hint("an operator finds the URL in the output of `certus cluster status`"));
    }
    let given = login.pin.or(context.pin);
    let pin = given.or_else(|| known.and_then(|known| known.root.parse().ok()));
    Ok(Target { managers, pin })
}

async fn with_approval(
    context: &Context,
    target: &Target,
    id: &NodeId,
    key: &PrivateKey,
    former: Option<&Stored>,
) -> Result<(String, Joined), Diagnostic> {
    let pin = target.pin.ok_or_else(|| {
        Diagnostic::new(error_code::USAGE, "without a pin, this could be anybody's cluster")
            .compared("certus://HOST:PORT#PIN, or --pin HEX", "no pin")
            .hint("an operator finds the URL in the output of `certus cluster status`")
    })?;
    let machine = certus_os::system::host_name();
    let clock = system_clock();
    let request = ApprovalRequest {
        pin,
        role: Role::Client,
        id,
        machine: &machine,
        key,
        former: former.map(|former| (&former.key, &former.leaf)),
        clock: &clock,
    };
    let shown = key.public_key().hash().short();
    let mut show = |progress: ApprovalProgress| match progress {
        ApprovalProgress::Code(PendingApproval { code, .. }, because) => {
            if let Some(because) = because {
                context.terminal.note(&because);
            }
            context.terminal.info(&format!(
                "waiting   code {code}, key {shown}\n          an operator types: certus approve {code}"
            ));
        }
        ApprovalProgress::NoAnswer(why) => {
            context
                .terminal
                .note(&format!("no manager answers, and this command tries again: {}", why.message));
        }
    };
    let joined = await_approval(&target.managers, &request, &mut show).await;
    joined.map_err(|error: JoinError| error.explain())
}

/// Returns the error for an identity that the cluster has issued, and that cannot be stored.
fn not_saved(why: Diagnostic) -> Diagnostic {
    why.after(
        "the cluster has admitted you, and your identity is not saved",
        "log in again, perhaps with a new token or id",
    )
}
