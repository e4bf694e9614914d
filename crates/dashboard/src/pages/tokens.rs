//! The tokens, without their secrets, and the ACME accounts.

use certus_client::view::records::{is_until_revoked, token_id, token_state, token_terms};
use certus_client::view::selection::{ACCOUNT_STATES, Accounts, TOKEN_ROLES, Tokens, account_state};
use certus_pki::{Diagnostic, Grant};
use certus_wire::v1;

use crate::page::{Block, Cell, Field, Form, Page, Table, Tone};
use crate::visit::Visit;

pub(crate) const HEADINGS: [&str; 9] = ["Token", "Role", "Id", "State", "Used", "Expires", "By", "Names", ""];
const STATES: [&str; 5] = ["ok", "used up", "expired", "revoked", "all"];

pub(super) async fn tokens(visit: &Visit) -> Result<Page, Diagnostic> {
    // Most tokens are used up soon, and would bury the others.
    let state = match visit.choice("state", &STATES)? {
        "" if visit.get("id").is_empty() => "ok".to_owned(),
        "all" => String::new(),
        state => state.replace(' ', "_"),
    };
    let role = visit.choice("role", &TOKEN_ROLES)?;
    let selection = &Tokens {
        state: Some(state.clone()).filter(|state| !state.is_empty()),
        role: visit.given("role"),
        prefix: visit.given("id"),
    };
    let if_empty = if state == "ok" {
        "No usable token matches. The state “all” has the others."
    } else {
        "No token matches."
    };
    let table = visit.list(Table::new("", &HEADINGS, if_empty), |after, limit| async move {
        let page = visit.managers.token_page(v1::ListRequest { after, limit }).await?;
        let wanted = page.tokens.iter().filter(|token| selection.has(token, visit.now));
        Ok((wanted.map(|token| row(visit, token)).collect(), page.next))
    });
    let filter = visit.filter(vec![
        Field::text("id", "Token begins with", ""),
        Field::choice("role", "Role", "all", &TOKEN_ROLES),
        Field::choice(
            "state",
            "State",
            if visit.get("id").is_empty() { "usable" } else { "any" },
            &STATES[1..],
        ),
    ]);
    let mut blocks = vec![Block::Form(filter), Block::Table(table.await?)];
    if visit.may(Grant::Operate) {
        blocks.insert(0, Block::Form(creation(visit.may(Grant::Admin))));
    }
    let command =
        visit.command("token list", &[("--state", &state), ("--role", role), ("--prefix", visit.get("id"))]);
    Ok(Page { title: "Tokens".to_owned(), command, blocks })
}

/// Returns a page with only the form that creates a token.
pub(crate) fn creation_page(is_admin: bool) -> Page {
    Page { title: "Tokens".to_owned(), blocks: vec![Block::Form(creation(is_admin))], ..Page::default() }
}

fn creation(is_admin: bool) -> Form {
    let mut fields = vec![
        Field::text("node", "Only for id", "any"),
        Field::choice("replace", "Replace a node with that id", "no", &["yes"]),
        Field::text("names", "DNS names, addresses", "none"),
        Field::text("services", "Member of services", "none"),
        Field::text("lifetime", "Lifetime", "24h"),
        Field::text("uses", "Uses", "1"),
    ];
    if is_admin {
        fields.insert(0, Field::choice("role", "For a", "worker", &["client", "manager"]));
        fields.push(Field::choice(
            "grant",
            "Permission level of a client",
            "read",
            &["none", "operate", "admin"],
        ));
    }
    Form { title: "Create a join token", fields, ..Form::post("/create-token", "Preview", "") }
}

fn state_of(visit: &Visit, token: &v1::Token) -> &'static str {
    match token_state(token, visit.now) {
        "used_up" => "used up",
        other => other,
    }
}

pub(crate) fn row(visit: &Visit, token: &v1::Token) -> Vec<Cell> {
    let state = state_of(visit, token);
    let id = token_id(token);
    // Revoking a token for services also ends its accounts.
    let may_revoke =
        visit.may(Grant::Operate) && (state == "ok" || (token.role == "service" && state != "revoked"));
    vec![
        Cell::mono(&id),
        Cell::new(&token.role),
        token.node_id.as_ref().map_or_else(|| Cell::new("any").tone(Tone::Quiet), Cell::new),
        Cell::badge(state, if state == "ok" { Tone::Good } else { Tone::Quiet }),
        Cell::new(format!("{} of {}", token.used, token.uses)),
        if is_until_revoked(token) { Cell::new("never") } else { Cell::time(token.expires_at, visit.now) },
        Cell::node(&token.by, visit.cluster()),
        Cell::prose(token.sans.join(", ")).with_column("Settings", token_terms(token)),
        Cell::buttons(may_revoke.then(|| Form::post("/revoke-token", "Revoke", &id)).into_iter().collect()),
    ]
}

pub(super) async fn accounts(visit: &Visit) -> Result<Page, Diagnostic> {
    let wanted = visit.choice("state", &ACCOUNT_STATES)?;
    let selection = &Accounts { state: visit.given("state"), name: visit.given("name") };
    let row = |account: &v1::Account| {
        let state = account_state(account);
        let tone = match state {
            "active" => Tone::Good,
            "suspended" => Tone::Warning,
            _ => Tone::Quiet,
        };
        selection.has(account).then(|| {
            vec![
                Cell::mono(&account.id),
                Cell::badge(state, tone),
                Cell::prose(account.names.join(", ")),
                Cell::new(if account.proven { "not needed" } else { "needed" }),
                Cell::prose(account.contacts.join(", ")),
                Cell::time(account.created_at, visit.now),
            ]
        })
    };
    let headings = ["Account", "State", "Names", "Challenge", "Contacts", "Created"];
    let if_empty = "No account matches. ACME clients create one with EAB credentials from `certus token create --service`.";
    let table = visit.list(Table::new("", &headings, if_empty), |after, limit| async move {
        let mut page = visit.managers.account_page(v1::ListRequest { after, limit }).await?;
        page.accounts.sort_by_key(|account| (account.ended_at.is_some(), account.suspended_at.is_none()));
        Ok((page.accounts.iter().filter_map(row).collect(), page.next))
    });
    let filter = visit.filter(vec![
        Field::text("name", "Name contains", ""),
        Field::choice("state", "State", "all", &ACCOUNT_STATES),
    ]);
    let blocks = vec![Block::Form(filter), Block::Table(table.await?)];
    Ok(Page {
        title: "ACME accounts".to_owned(),
        command: visit.command("acme accounts", &[("--state", wanted), ("--name", visit.get("name"))]),
        blocks,
    })
}
