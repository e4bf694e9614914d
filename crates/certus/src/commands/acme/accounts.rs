//! `certus acme accounts`, `confirm` and `deactivate`: the accounts of the cluster's ACME server.

use certus_cli::args::AcmeConfirm;
use certus_cli::context::Context;
use certus_cli::events::confirmation;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::view::selection::Accounts;
use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    accounts: Vec<AccountData>,
}

#[derive(Serialize)]
struct AccountData {
    /// The EAB key id, which is the token's id, and a sequence number.
    id: String,
    names: Vec<String>,
    proven: bool,
    contacts: Vec<String>,
    created_at: String,
    /// When the account was deactivated, or its token was revoked.
    ended_at: Option<String>,
    /// When the account was suspended. It gets no certificates until an admin confirms it.
    suspended_at: Option<String>,
}

#[derive(Serialize)]
struct Deactivated {
    deactivated: String,
}

pub(super) async fn list(
    context: &Context,
    state: Option<String>,
    name: Option<String>,
) -> Result<Exit, Diagnostic> {
    let mut accounts = context.managers().await?.accounts().await?;
    let selection = Accounts { state, name };
    accounts.retain(|account| selection.has(account));
    let report = Report { accounts: accounts.iter().map(data).collect() };
    context.terminal.report(&report, || report_text(&accounts, format::now()));
    Ok(Exit::Done)
}

pub(super) async fn confirm(context: &Context, confirm: AcmeConfirm) -> Result<Exit, Diagnostic> {
    if let Some(since) = confirm.unchanged_since {
        let kind = confirmation::Kind::Accounts;
        return confirmation::by_time(context, kind, since, confirm.incidents.incident, confirm.dry_run)
            .await;
    }
    let event = v1::ConfirmAccounts { account: confirm.id, unchanged_since: None, rules: false };
    confirmation::confirm(context, v1::event_request::Kind::Confirm(event), confirm.dry_run, "account").await
}

pub(super) async fn deactivate(context: &Context, id: String) -> Result<Exit, Diagnostic> {
    context.managers().await?.deactivate_account(&id).await?;
    let report = Deactivated { deactivated: id };
    context.terminal.report(&report, || {
        let id = &report.deactivated;
        format!(
            "deactivated  account {id}; its certificates stay valid. To revoke one: certus cert revoke NAME"
        )
    });
    Ok(Exit::Done)
}

fn data(account: &v1::Account) -> AccountData {
    AccountData {
        id: account.id.clone(),
        names: account.names.clone(),
        proven: account.proven,
        contacts: account.contacts.clone(),
        created_at: format::rfc3339(account.created_at),
        ended_at: account.ended_at.map(format::rfc3339),
        suspended_at: account.suspended_at.map(format::rfc3339),
    }
}

fn report_text(accounts: &[v1::Account], now: UnixTime) -> String {
    let rows = accounts.iter().map(|account| {
        let state = match (account.ended_at, account.suspended_at) {
            (Some(at), _) => format!("deactivated {}", format::at(at).relative_to(now)),
            (None, Some(at)) => format!("suspended {}", format::at(at).relative_to(now)),
            (None, None) => "ok".to_owned(),
        };
        let created = format::at(account.created_at).relative_to(now);
        vec![account.id.clone(), account.names.join(", "), account.contacts.join(", "), created, state]
    });
    let table = table(&["ACCOUNT", "ALLOWED SANS", "CONTACT", "CREATED", "STATE"], rows);
    format!("{table}\n{}", count(accounts.len() as u64, "account"))
}
