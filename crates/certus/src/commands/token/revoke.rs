//! `certus token revoke`: revokes a token.

use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_pki::{Diagnostic, TokenId};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    revoked: String,
}

pub(crate) async fn run(context: &Context, id: TokenId) -> Result<Exit, Diagnostic> {
    context.managers().await?.revoke_token(id).await?;
    let report = Report { revoked: id.to_string() };
    context.terminal.report(&report, || {
        format!(
            "revoked   token {id}; nodes that joined with it stay in the cluster, and its ACME accounts \
            are deactivated"
        )
    });
    Ok(Exit::Done)
}
