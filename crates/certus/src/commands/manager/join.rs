//! `certus manager join`: joins a cluster as another manager, and runs it.

use std::sync::Arc;

use certus_cli::args::Join;
use certus_cli::context::Context;
use certus_cli::daemon::Signals;
use certus_cli::files::secret;
use certus_cli::join_token::{self, TokenSources};
use certus_cli::output::terminal::Exit;
use certus_client::files::NodeDir;
use certus_client::home;
use certus_pki::key::Passphrase;
use certus_pki::{Diagnostic, Explain, NodeId, Role, error_code};
use certus_runtime::clock::system_clock;
use certus_server::{ClusterKeyStorage, JoinManagerError, JoinOptions, ManagerOptions};
use serde::Serialize;

use crate::commands::cluster::autolock::{given_or_new_key, report_with_key};
use crate::commands::node::start;

/// The JSON output; its fields are stable.
#[derive(Serialize)]
struct Report {
    manager: String,
    member: u64,
    address: String,
    data_dir: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    unlock_key: Option<String>,
}

pub(crate) async fn run(context: &Context, join: Join) -> Result<Exit, Diagnostic> {
    join.public_port.refuse_unless(!join.no_start)?;
    let data_dir = context.data_dir(join.data_dir.clone(), "manager")?;
    certus_server::refuse_existing_manager(&data_dir)?;
    let managers = context.global.manager.clone();
    if managers.is_empty() {
        let diagnostic = Diagnostic::new(error_code::USAGE, "the address of a manager is missing");
        return Err(diagnostic.hint("run `certus manager join --manager HOST:PORT --token-file FILE`"));
    }
    let enrolled = NodeDir::open(&data_dir).and_then(|dir| dir.enrolled(Role::Manager))?;
    let id = join.id.clone().or_else(|| enrolled.first().cloned()).unwrap_or_else(home::host_id);
    let given = TokenSources {
        token: join.token.as_ref(),
        asked: join.token_file.as_deref(),
        file: join.token_file.as_deref(),
    };
    let mut options = JoinOptions::new(data_dir.clone(), managers, id.clone(), join.listen);
    let token = join_token::read(context.terminal, &given, enrolled.contains(&id));
    options.token = token.map_err(|why| for_a_manager(why, &id))?;
    options.voter = !join.learner;
    options.key_type = join.key_type;
    options.issuer_key = join.issuer_key.clone().unwrap_or_default();
    certus_cli::files::secret::forbid_pin_prompt();
    if let Some(token) = options.issuer_key.uri() {
        // A trial key shows a wrong URI before the join token is used up. A generated one is destroyed at once.
        let key_type = join.key_type.unwrap_or(certus_pki::KeyType::P256);
        certus_hsm::CaKey::create_or_take(token, key_type, Vec::new())?;
    }
    options.clock = system_clock();
    if let Some(advertise) = &join.advertise {
        options.advertise.clone_from(advertise);
    }
    let (lock, printed) = lock(&join)?;
    options.keeps_key = match &lock {
        Some(lock) => ClusterKeyStorage::Locked(lock.clone()),
        None if join.no_autolock => ClusterKeyStorage::Plain,
        None => ClusterKeyStorage::Unspecified,
    };
    let address = options.advertise.clone();
    let mut signals = Signals::listen()?;
    let attempt = || certus_server::join(&options);
    let joining =
        certus_client::api::until_answered(join.join_timeout, attempt, JoinManagerError::is_passing);
    let Some(mut joined) = signals.unless_stopped(joining).await else { return Ok(Exit::Done) };
    // Without --id the host name was tried. If the token is for another id, use that one.
    if let (None, Err(error)) = (&join.id, &joined)
        && let Some(admitted) = certus_wire::status::admitted_id(&error.explain())
    {
        certus_client::files::NodeDir::open(&data_dir)
            .and_then(|dir| dir.forget_request(Role::Manager, &id))?;
        options.id = admitted;
        let Some(again) = signals.unless_stopped(certus_server::join(&options)).await else {
            return Ok(Exit::Done);
        };
        joined = again;
    }
    let joined = joined.map_err(|error| for_a_manager(error.explain(), &options.id))?;
    let report = Report {
        manager: joined.identity.to_string(),
        member: joined.member,
        address,
        data_dir: data_dir.display().to_string(),
        unlock_key: printed,
    };
    let text =
        format!("joined    {}\nmanager   {}, data in {}", report.manager, report.address, report.data_dir);
    let again =
        "remove the manager (certus manager remove ID), delete its data directory, and let it join again";
    report_with_key(context, &report, text, report.unlock_key.as_deref(), again)?;
    if join.no_start {
        context.terminal.info(&format!(
            "\nnext      certus manager start --data-dir {}",
            certus_client::files::in_shell(report.data_dir.as_ref())
        ));
        return Ok(Exit::Done);
    }
    context
        .terminal
        .info("\nnext      certus manager list      in another terminal; ctrl-c stops this manager");
    let mut manager = ManagerOptions::new(data_dir);
    manager.passphrase = lock;
    manager.public = join.public_port.options();
    start::manager::serve(manager, &mut signals).await
}

/// Returns the unlock key, and its text if it is a new one that must be printed.
fn lock(join: &Join) -> Result<(Option<Arc<Passphrase>>, Option<String>), Diagnostic> {
    if !join.autolock {
        return Ok((None, None));
    }
    let (key, fresh) = given_or_new_key(secret::given(join.passphrase_file.as_deref())?)?;
    let printed = fresh.then(|| key.as_str().to_owned());
    Ok((Some(Arc::new(key)), printed))
}

/// Adds the command for the right token, if the given one is of another kind.
fn for_a_manager(why: Diagnostic, id: &NodeId) -> Diagnostic {
    match why.code {
        error_code::TOKEN_WRONG_ROLE | error_code::TOKEN_WRONG_ID | error_code::NOT_A_TOKEN => {
            why.hint(format!("run `certus token create --role manager --id {id}` on an operator's machine"))
        }
        _ => why,
    }
}
