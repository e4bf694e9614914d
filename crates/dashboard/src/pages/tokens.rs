//! The tokens, without their secrets, and the ACME accounts.

use certus_client::view::records::{is_until_revoked, token_id, token_state, token_terms};
use certus_pki::{Diagnostic, Grant};
use certus_wire::v1;

use crate::page::{Block, Cell, Field, Form, Page, Table, Tone};
use crate::visit::Visit;

pub(crate) const HEADINGS: [&str; 9] = ["Token", "Role", "Id", "State", "Used", "Expires", "By", "Names", ""];
const TOKEN_STATES: [&str; 4] = ["ok", "used up", "expired", "revoked"];
const ROLES: [&str; 4] = ["worker", "manager", "client", "service"];
const ACCOUNT_STATES: [&str; 3] = ["active", "suspended", "ended"];

pub(super) async fn tokens(visit: &Visit) -> Result<Page, Diagnostic> {
    let state = visit.choice("state", &TOKEN_STATES)?;
    let role = visit.choice("role", &ROLES)?;
    let table = visit.list(Table::new("", &HEADINGS, "No token matches."), |after, limit| async move {
        let page = visit.managers.token_page(v1::ListRequest { after, limit }).await?;
        let is_wanted = |token: &&v1::Token| {
            ["", state_of(visit, token)].contains(&state)
                && ["", &token.role].contains(&role)
                && token_id(token).starts_with(visit.get("id"))
        };
        Ok((page.tokens.iter().filter(is_wanted).map(|token| row(visit, token)).collect(), page.next))
    });
    let filter = visit.filter(vec![
        Field::text("id", "Token begins with", ""),
        Field::choice("role", "Role", "all", &ROLES),
        Field::choice("state", "State", "all", &TOKEN_STATES),
    ]);
    let mut blocks = vec![Block::Form(filter), Block::Table(table.await?)];
    if visit.may(Grant::Operate) {
        blocks.insert(0, Block::Form(creation(visit)));
    }
    Ok(Page { title: "Tokens".to_owned(), command: visit.command("token list", &[]), blocks })
}

fn creation(visit: &Visit) -> Form {
    let mut fields = vec![
        Field::text("node", "Only for id", "any"),
        Field::text("names", "DNS names, addresses", "none"),
        Field::text("lifetime", "Lifetime", "24h"),
        Field::text("uses", "Uses", "1"),
    ];
    if visit.may(Grant::Admin) {
        fields.insert(0, Field::choice("role", "For a", "worker", &["client", "manager"]));
        fields.push(Field::choice("grant", "Grant of a client", "read", &["operate", "admin"]));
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
        Cell::prose(token.sans.join(", ")).below(token_terms(token)),
        Cell::buttons(may_revoke.then(|| Form::post("/revoke-token", "Revoke", &id)).into_iter().collect()),
    ]
}

pub(super) async fn accounts(visit: &Visit) -> Result<Page, Diagnostic> {
    let wanted = visit.choice("state", &ACCOUNT_STATES)?;
    let row = |account: &v1::Account| {
        let (state, tone) = match (account.ended_at, account.suspended_at) {
            (Some(_), _) => ("ended", Tone::Quiet),
            (None, Some(_)) => ("suspended", Tone::Warning),
            (None, None) => ("active", Tone::Good),
        };
        let names = account.names.join(", ");
        (["", state].contains(&wanted) && names.contains(visit.get("name"))).then(|| {
            vec![
                Cell::mono(&account.id),
                Cell::badge(state, tone),
                Cell::prose(names),
                Cell::new(if account.proven { "not needed" } else { "needed" }),
                Cell::prose(account.contacts.join(", ")),
                Cell::time(account.created_at, visit.now),
            ]
        })
    };
    let headings = ["Account", "State", "Names", "Challenge", "Contacts", "Created"];
    let if_empty =
        "No account matches. ACME clients create one with a token of `certus token create --service`.";
    let table = visit.list(Table::new("", &headings, if_empty), |after, limit| async move {
        let page = visit.managers.account_page(v1::ListRequest { after, limit }).await?;
        Ok((page.accounts.iter().filter_map(row).collect(), page.next))
    });
    let filter = visit.filter(vec![
        Field::text("name", "Name contains", ""),
        Field::choice("state", "State", "all", &ACCOUNT_STATES),
    ]);
    let blocks = vec![Block::Form(filter), Block::Table(table.await?)];
    Ok(Page { title: "ACME accounts".to_owned(), command: visit.command("acme accounts", &[]), blocks })
}
