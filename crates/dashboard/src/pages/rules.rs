//! The admission rules: whose tokens admit a node without a secret.

use certus_client::view::format::{claim, named, short_node, thousands};
use certus_pki::{Diagnostic, Lifetime};
use certus_wire::v1;

use crate::page::{Block, Cell, Page, Table, Tone};
use crate::visit::Visit;

pub(super) const HEADINGS: [&str; 7] =
    ["Rule", "State", "Admits tokens of", "With the claims", "As", "Admitted", "Set"];

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let mut rules = visit.managers.rules().await?;
    rules.sort_by_key(|rule| rule.suspended_at.is_none());
    let table = Table {
        rows: rules.iter().map(|rule| row(visit, rule)).collect(),
        note: "To see which rule matches a JWT, and why the others do not: `certus admit test --help`"
            .to_owned(),
        ..Table::new(
            "",
            &HEADINGS,
            "There is no join rule. To let CI jobs, machines, pods or people join with their JWTs: `certus admit add --help`",
        )
    };
    let blocks = vec![Block::Table(visit.paged(table, None))];
    Ok(Page { title: "Join rules".to_owned(), command: visit.command("admit list", &[]), blocks })
}

pub(super) fn row(visit: &Visit, rule: &v1::AdmissionRule) -> Vec<Cell> {
    let claims = Vec::from_iter(rule.claims.iter().map(|one| format!("`{}`", claim(one).replace('`', "'"))));
    let audience = match (rule.audience.as_str(), rule.for_people) {
        ("", _) => String::new(),
        (audience, true) => format!("people, with the client id {audience}"),
        (audience, false) => format!("with the audience {audience}"),
    };
    let grant = if rule.role == "client" {
        format!("with the permission level {}, ", rule.grant)
    } else {
        String::new()
    };
    let names =
        if rule.names.is_empty() { String::new() } else { format!(", for {}", rule.names.join(", ")) };
    let groups = Vec::from_iter(rule.groups.iter().map(certus_client::view::join_rule::group_option));
    let names = if groups.is_empty() { names } else { format!(", in the groups {}", groups.join(", ")) };
    let admitted = rule.admitted.clone().unwrap_or_default();
    vec![
        if rule.by.is_empty() { Cell::mono("--service-account") } else { Cell::new(&rule.name) },
        if rule.suspended_at.is_some() {
            Cell::badge("suspended", Tone::Warning)
        } else {
            Cell::badge("ok", Tone::Good)
        },
        Cell::prose(&rule.issuer).with_column("Audience", audience),
        Cell::prose(claims.join(" ")),
        Cell::prose(format!("{} {}", rule.role, rule.id)).with_column(
            "Terms",
            format!("{grant}{} at a time{names}", Lifetime::from_secs(rule.lifetime_secs)),
        ),
        Cell::new(thousands(admitted.count)).below(named(&admitted.names[..admitted.names.len().min(3)])),
        Cell::time(rule.set_at, visit.now).with_column("Set by", short_node(&rule.by)),
    ]
}
