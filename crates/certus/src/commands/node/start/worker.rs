//! `certus worker start`: runs a node of a cluster. Flags come first, then the environment, the file and defaults.

use std::path::Path;

use certus_cli::args::StartWorker;
use certus_cli::args::options::oidc::source_of;
use certus_cli::context::Context;
use certus_cli::files::read_text_file;
use certus_cli::join_token::{self, TokenSources};
use certus_cli::output::terminal::Exit;
use certus_client::files::NodeDir;
use certus_client::home;
use certus_config::{Config, NodeKind, Source};
use certus_node::{Enrolment, ForWorker, JoinMethod, NodeBuilder};
use certus_pki::jwt::PodToken;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, Explain, JoinToken, NodeId, Role, error_code};
use certus_sources::oidc::TokenSource;

pub(crate) async fn run(context: &Context, start: &StartWorker) -> Result<Exit, Diagnostic> {
    let source = Source {
        managers: context.global.manager.clone(),
        stale_after: start.revocation_stale_after.clone(),
        on_stale: start.on_revocation_stale.clone(),
        ..super::source(&start.proxy, NodeKind::Worker)
    };
    let config = source.read().inspect(super::warn)?;
    let of_pod = start.service_account_token.as_deref().map(pod_id).transpose()?;
    let id = start.id.clone().or(of_pod).or(config.id.clone());
    if let Some(id) = id.as_ref().filter(|_| start.oidc.is_some()) {
        let why = Diagnostic::new(error_code::CONFIGURATION, "with --oidc, the join rule sets the id");
        return Err(why.fact("id", id).hint("remove `id` from the configuration"));
    }
    let _probes = certus_kubernetes::probes::serve(&start.probe).await?;
    let data_dir = context.data_dir(start.daemon.data_dir.clone().or(config.data_dir.clone()), "worker")?;
    super::refuse_managers(&data_dir)?;
    let (succession, store) = super::succession(&data_dir, &start.proxy).await?;
    let worker = with_identity(context, start, id, &config, succession.dir())?
        .succession(Some(succession))
        .metrics_tls(start.metrics.port())
        .publish(config.publish.clone())
        .delivery(start.delivery_dir.clone(), certus_checks::probe::for_checks());
    let worker = super::configure(worker, &start.daemon, &source, &config)?;
    super::run(async |requests| worker.reloads(requests).start().await, store, &source, config).await
}

/// Returns a builder with the worker's id, and its way to join.
fn with_identity(
    context: &Context,
    start: &StartWorker,
    asked: Option<NodeId>,
    config: &Config,
    dir: &NodeDir,
) -> Result<NodeBuilder<ForWorker>, Diagnostic> {
    let (enrolled, lost) =
        dir.enrolled(Role::Worker).and_then(|enrolled| Ok((enrolled, dir.lost(Role::Worker)?)))?;
    let is_id_default = asked.is_none() && enrolled.is_empty() && start.oidc.is_none();
    // Keep the id of an earlier enrolment, even if the host name has changed.
    let named = || lost.first().cloned().unwrap_or_else(home::host_id);
    let id = asked.or_else(|| enrolled.is_empty().then(named));
    let has_identity = id.as_ref().map_or(!enrolled.is_empty(), |id| enrolled.contains(id));
    let token_file = start.token_file.clone().or(config.token_file.clone());
    let mut asked = start.token_file.as_deref();
    if let Some(file) = asked.take_if(|file| has_identity && join_token::is_gone(file)) {
        context
            .terminal
            .note(&format!("there is no join token in {}: continuing without one", file.display()));
    }
    let given = TokenSources { token: start.token.as_ref(), asked, file: token_file.as_deref() };
    // An operator's approval takes the place of a token.
    let needs_none = has_identity || start.oidc.is_some() || start.pin.or(context.pin).is_some();
    let token = join_token::read(context.terminal, &given, needs_none)?;
    let pins = [start.pin, context.pin, token.as_ref().filter(|_| !has_identity).map(JoinToken::pin)];
    check_pins(&pins)?;
    let method = join_method(start, start.pin.or(context.pin), token.is_some());
    let enrolment = Enrolment { method, timeout: Some(start.join_timeout), is_id_default };
    Ok(NodeBuilder::worker(dir.root()).id(id).token(token).enrolment(enrolment))
}

/// Refuses a join with two different pins. Only one of them would verify the manager.
fn check_pins(pins: &[Option<Pin>]) -> Result<(), Diagnostic> {
    let mut given = pins.iter().flatten();
    let Some(first) = given.next() else { return Ok(()) };
    let Some(other) = given.find(|other| *other != first) else { return Ok(()) };
    Err(Diagnostic::new(
        error_code::USAGE,
        "--pin, the URL in --manager and the join token must name the same root",
    )
    .compared(first, other)
    .hint("use a join token of that cluster; if its root was replaced, remove the old root fingerprint"))
}

fn join_method(start: &StartWorker, pin: Option<Pin>, has_token: bool) -> JoinMethod {
    let of_pod = start.service_account_token.clone().map(TokenSource::File);
    let is_pod = of_pod.is_some();
    match (start.oidc.clone().or(of_pod), pin) {
        (Some(source), _) => JoinMethod::Rule {
            source: source_of(source, start.oidc_audience.as_ref(), start.rule.as_ref()),
            pin,
            is_pod,
        },
        (None, Some(pin)) if !has_token => JoinMethod::Approval { pin },
        (None, _) => JoinMethod::Token,
    }
}

/// Returns the id that the token gives to this pod.
fn pod_id(token: &Path) -> Result<NodeId, Diagnostic> {
    PodToken::unverified_id(read_text_file(token)?.trim()).map_err(|why| {
        why.explain().fact("file", token.display()).hint("mount a projected volume with a serviceAccountToken whose audience is `certus`, and name its file")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_pin_is_ignored_in_favour_of_another() {
        let [one, other] = ["a", "b"].map(|digit| Some(digit.repeat(32).parse::<Pin>().unwrap()));
        for (pins, is_accepted) in [
            ([None, None, None], true),
            ([None, one, one], true),
            ([None, one, other], false),
            ([one, other, None], false),
        ] {
            assert_eq!(check_pins(&pins).is_ok(), is_accepted);
        }
    }
}
