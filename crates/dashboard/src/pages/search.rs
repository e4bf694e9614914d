//! The search box: nodes, services, workloads, rules and tokens by the beginning of their names, serials and error codes.

use certus_client::view::format;
use certus_client::view::manual::code_of;
use certus_client::view::selection::{Certs, Nodes, Tokens};
use certus_pki::{Diagnostic, SerialPart};
use certus_wire::v1;

use super::{certs, explain, nodes, rules, tokens, workloads};
use crate::address::address;
use crate::page::{Block, Cell, Page, Table};
use crate::visit::Visit;

/// The most results of one kind.
const SHOWN: u32 = 20;
/// The fewest digits that are taken for the id of a token.
const TOKEN_DIGITS_MIN: usize = 4;

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let text = visit.get("q");
    if let Some(Ok(page)) = code_of(text)
        .filter(|_| !text.starts_with(|first: char| first.is_ascii_digit()))
        .map(|_| explain::error_code(&visit.session, text))
    {
        return Ok(page);
    }
    let digits = text.replace(':', "");
    let path =
        text.strip_prefix(&format!("spiffe://{}/", visit.cluster())).unwrap_or(text).trim_end_matches('*');
    let name = path.rsplit('/').next().unwrap_or_default();
    let (managers, prefix) = (&visit.managers, Some(name.to_owned()));
    let of_nodes = v1::ListNodesRequest {
        limit: SHOWN,
        ..Nodes { prefix: prefix.clone(), ..Nodes::default() }.request()
    };
    let path = path.strip_prefix("service/").unwrap_or(path);
    let of_services = async |all| {
        let request = Certs { prefix: Some(path.to_owned()), all, ..Certs::default() }.request(visit.now);
        managers.certs(v1::ListCertsRequest { limit: SHOWN, services: true, ..request }).await
    };
    let by_serial = async {
        if SerialPart::read(&digits).is_some() { managers.find_certs(&digits).await.ok() } else { None }
    };
    let is_token = name.len() >= TOKEN_DIGITS_MIN && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    let all_tokens = async { if is_token { managers.tokens().await } else { Ok(Vec::new()) } };
    let (found_nodes, services, by_serial, of_workloads, all_rules, all_tokens) = tokio::join!(
        managers.nodes(of_nodes),
        of_services(false),
        by_serial,
        managers.workload_rules(name),
        managers.rules(),
        all_tokens
    );
    let (found_nodes, mut services, by_serial) = (found_nodes?, services?, by_serial.unwrap_or_default());
    // An alarm may have named one that has expired.
    if services.services.is_empty() && found_nodes.nodes.is_empty() {
        services = of_services(true).await?;
    }
    let of_serial = by_serial
        .certs
        .iter()
        .filter(|cert| format::short_node(&cert.node) != name)
        .map(|cert| certs::row(visit, cert));
    let found_certs = of_serial
        .chain(by_serial.services.iter().chain(&services.services).map(|cert| certs::service(visit, cert)));
    let (of_workloads, all_rules, all_tokens) = (of_workloads?, all_rules?, all_tokens?);
    let of_name = Tokens { prefix, ..Tokens::default() };
    let more = |list: &str, prefix: &str, next: &[u8]| {
        Vec::from_iter((!next.is_empty()).then(|| ("More", address(list, &[("prefix", prefix)]))))
    };
    let tables = [
        Table {
            links: more("/nodes", name, &found_nodes.next),
            ..table("Nodes", &nodes::HEADINGS, found_nodes.nodes.iter().map(|node| nodes::row(visit, node)))
        },
        table("Workloads", &workloads::HEADINGS, of_workloads.iter().map(|rule| workloads::row(visit, rule))),
        Table {
            links: more("/certs", path, &services.next),
            ..table("Certificates", &certs::HEADINGS, found_certs)
        },
        table(
            "Join rules",
            &rules::HEADINGS,
            all_rules.iter().filter(|rule| rule.name.starts_with(name)).map(|rule| rules::row(visit, rule)),
        ),
        table(
            "Tokens",
            &tokens::HEADINGS,
            all_tokens
                .iter()
                .filter(|token| of_name.has(token, visit.now))
                .map(|token| tokens::row(visit, token)),
        ),
    ];
    let mut blocks = Vec::from_iter(
        tables
            .into_iter()
            .filter(|table| !table.rows.is_empty() || !table.links.is_empty())
            .map(Block::Table),
    );
    if blocks.is_empty() {
        let none = "Nothing begins with this. The search finds nodes, workloads, the SANs of application certificates, join rules, serials, tokens and error codes.";
        blocks.push(Block::Table(Table::new("", &[], none)));
    }
    Ok(Page { title: format!("Search: {text}"), command: String::new(), blocks })
}

fn table(title: &'static str, headings: &[&'static str], rows: impl Iterator<Item = Vec<Cell>>) -> Table {
    Table { rows: rows.take(SHOWN as usize).collect(), ..Table::new(title, headings, "None so far.") }
}
