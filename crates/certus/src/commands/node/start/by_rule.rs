//! The start of a worker that a rule admits: a pod, or a machine with the token of an OpenID Connect issuer.

use std::path::Path;

use certus_client::files::NodeDir;
use certus_node::NodeOptions;
use certus_pki::jwt::PodToken;
use certus_pki::token::Pin;
use certus_pki::{Diagnostic, Explain, KeyType, Lifetime, NodeId, error_code};
use certus_sources::oidc::{OidcSource, TokenSource};

use super::approval;
use crate::args::Start;
use crate::args::options::oidc::source_of;
use crate::files::read_text_file;
use crate::oidc::{Joining, no_pin};
use crate::output::format;

/// Returns the source of the worker's tokens, if it has one.
pub(super) fn source(start: &Start) -> Option<OidcSource> {
    let source = start.oidc.clone().or_else(|| start.service_account_token.clone().map(TokenSource::File))?;
    Some(source_of(source, start.oidc_audience.as_ref(), start.rule.as_ref()))
}

/// Refuses to start a worker without the `--oidc` that it has joined with: it would run until its certificate expires.
/// A join token is the way to leave the rule.
pub(super) fn require_source(start: &Start, dir: &NodeDir) -> Result<(), Diagnostic> {
    let Some(used) = dir.token_source().map_err(|error| error.explain())?.filter(|_| start.oidc.is_none())
    else {
        return Ok(());
    };
    if start.token.is_some() || start.token_file.is_some() {
        return dir.keep_token_source("").map_err(|error| error.explain());
    }
    let why = Diagnostic::new(
        error_code::USAGE,
        "a rule has admitted this worker, and it renews only with a token",
    );
    Err(why.hint(format!("add --oidc {}", certus_pki::diagnostic::in_shell(&used))))
}

/// Returns the id that the token gives to this pod.
pub(super) fn pod_id(token: &Path) -> Result<NodeId, Diagnostic> {
    PodToken::unverified_id(read_text_file(token)?.trim()).map_err(|why| {
        why.explain().fact("file", token.display()).hint("mount a projected volume with a serviceAccountToken whose audience is `certus`, and name its file")
    })
}

/// Replaces the hints that name steps for a machine.
pub(super) fn hint_for_pod(why: Diagnostic) -> Diagnostic {
    match why.code {
        error_code::TOKEN_USED_UP => why.hint(
            "keep --data-dir in a volume, such as an emptyDir. This pod can join again when Kubernetes has replaced \
             its token",
        ),
        error_code::WRONG_PIN => why.hint(
            "update the ConfigMap with the pin, or let the managers keep it; in the chart: publishRoots=true",
        ),
        _ => why,
    }
}

/// Joins, unless the worker has a valid certificate, and puts the id that it has into `options`. Waits for a manager
/// that does not answer yet, for `--join-timeout` at most. A worker whose certificate has expired tries once, and
/// goes on trying when it runs.
///
/// # Errors
/// There is no token, or the managers do not admit it.
pub(super) async fn join(
    options: &mut NodeOptions,
    dir: &NodeDir,
    source: &OidcSource,
    pin: Option<Pin>,
    start: &Start,
) -> Result<(), Diagnostic> {
    let enrolled = dir.enrolled(options.role).map_err(|error| error.explain())?;
    let Some(id) = options.id.clone().or_else(|| enrolled.first().cloned()) else { return Ok(()) };
    let files = dir.identity(options.role, &id);
    let stored = files.look().map_err(|error| error.explain())?;
    // Without a pin, a node with an expired certificate verifies the managers by its roots, once it runs.
    let not_after = stored.filter(|stored| !stored.removed).map(|stored| stored.leaf.not_after);
    if not_after.is_some_and(|not_after| pin.is_none() || format::now() <= not_after) {
        if start.oidc.is_some() && matches!(dir.token_source(), Ok(None)) {
            tracing::warn!(
                hint = "to join by a rule, start it with an empty data directory",
                "this worker has joined without --oidc, and keeps its id and its terms"
            );
        }
        return Ok(());
    }
    let pin = pin.ok_or_else(|| no_pin("--manager "))?;
    let managers = match &options.managers[..] {
        [] => dir.managers().map_err(|error| error.explain())?,
        given => given.to_vec(),
    };
    // The key is stored before its id is known: a token admits one key, which may repeat it.
    let key = files.joining_key(KeyType::P256).map_err(|error| error.explain())?;
    let limit = if not_after.is_some() { Lifetime::from_secs(0) } else { start.join_timeout };
    let joined =
        Joining { managers: &managers, pin, role: options.role, key: &key, limit }.with_source(source).await;
    let (manager, joined) = match joined {
        // The managers or the issuer may be down, and the pin older than the roots that the worker has.
        Err(why) if not_after.is_some() && why.code != error_code::REVOKED => {
            tracing::warn!(code = %why.code, %why, "cannot join now; starting with the expired certificate, and trying again");
            return Ok(());
        }
        joined => joined?,
    };
    if start.oidc.is_some() {
        dir.keep_token_source(&source.source.to_string()).map_err(|error| error.explain())?;
    }
    approval::store(&dir.identity(options.role, &joined.identity.id), &key, &joined, &manager)?;
    if joined.identity.id != id {
        files.forget().map_err(|error| error.explain())?;
    }
    options.id = Some(joined.identity.id);
    Ok(())
}
