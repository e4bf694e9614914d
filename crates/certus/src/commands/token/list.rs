//! `certus token list`: lists the tokens, without their secrets.

use certus_cli::args::ListTokens;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::view::records::{is_until_revoked, token_id, token_state, token_terms};
use certus_client::view::selection::Tokens;
use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;
use serde::Serialize;

/// The table shows this many names of a token; `--json` has all.
const NAMES_SHOWN: usize = 3;

#[derive(Serialize)]
struct Report {
    tokens: Vec<TokenData>,
}

#[derive(Serialize)]
pub(super) struct TokenData {
    id: String,
    role: String,
    node_id: Option<String>,
    names: Vec<String>,
    created_at: String,
    expires_at: String,
    /// True if the token does not expire.
    until_revoked: bool,
    /// True if the token has a secret directory URL instead of an HMAC key.
    secret_url: bool,
    uses: u32,
    used: u32,
    state: &'static str,
    revoked_at: Option<String>,
    created_by: String,
    replace: bool,
    /// The issuer and the subject that may take the id by a rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    /// The lifetime of certificates; `None` if the cluster's setting applies.
    leaf_lifetime_secs: Option<u32>,
    forget_after_secs: Option<u32>,
    /// The permitted profiles; empty if all are permitted.
    profiles: Vec<String>,
}

pub(crate) async fn run(
    context: &Context,
    ListTokens { state, role, prefix }: ListTokens,
) -> Result<Exit, Diagnostic> {
    let mut tokens = context.managers().await?.tokens().await?;
    let (now, selection) = (format::now(), Tokens { state, role, prefix });
    tokens.retain(|token| selection.has(token, now));
    let report = Report { tokens: tokens.iter().map(|token| data(token, now)).collect() };
    context.terminal.report(&report, || report_text(&tokens, now));
    Ok(Exit::Done)
}

fn report_text(tokens: &[v1::Token], now: UnixTime) -> String {
    let rows = tokens.iter().map(|token| {
        vec![
            token_id(token),
            token.role.clone(),
            token.node_id.clone().unwrap_or_else(|| "any".to_owned()),
            if is_until_revoked(token) {
                "never".to_owned()
            } else {
                format::at(token.expires_at).relative_to(now)
            },
            format!("{} of {}", token.used, token.uses),
            token_state(token, now).replace('_', " "),
            format::short_node(&token.by),
            Some(token_terms(token)).filter(|terms| !terms.is_empty()).unwrap_or_else(|| "-".to_owned()),
            names(token),
        ]
    });
    let table = table(&["TOKEN", "ROLE", "ID", "EXPIRES", "USED", "STATE", "BY", "SETTINGS", "SANS"], rows);
    format!("{table}\n{}", count(tokens.len() as u64, "token"))
}

fn names(token: &v1::Token) -> String {
    match token.sans.split_at_checked(NAMES_SHOWN) {
        _ if token.sans.is_empty() => "-".to_owned(),
        Some((shown, more)) if !more.is_empty() => format!("{} and {} more", shown.join(", "), more.len()),
        _ => token.sans.join(", "),
    }
}

pub(super) fn data(token: &v1::Token, now: UnixTime) -> TokenData {
    TokenData {
        id: token_id(token),
        role: token.role.clone(),
        node_id: token.node_id.clone(),
        names: token.sans.clone(),
        created_at: format::rfc3339(token.created_at),
        expires_at: format::rfc3339(token.expires_at),
        until_revoked: is_until_revoked(token),
        secret_url: token.secret_url,
        uses: token.uses,
        used: token.used,
        state: token_state(token, now),
        revoked_at: token.revoked_at.map(format::rfc3339),
        created_by: token.by.clone(),
        replace: token.replace,
        issuer: token.subject.as_ref().map(|to| to.issuer.clone()),
        subject: token.subject.as_ref().map(|to| to.subject.clone()),
        leaf_lifetime_secs: token.leaf_lifetime_secs,
        forget_after_secs: token.forget_after_secs,
        profiles: token.profiles.clone(),
    }
}
