//! The search box: nodes, services, workloads, rules and tokens by the beginning of their names, serials and error codes.

use certus_client::operator::PAGE;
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
    let of_services = async |request: v1::ListCertsRequest| {
        managers.certs(v1::ListCertsRequest { services: true, ..request }).await
    };
    let by_name = Certs { prefix: Some(path.to_owned()), ..Certs::default() }.request(visit.now);
    let expired = v1::ListCertsRequest {
        all: true,
        unrevoked: true,
        expiring_before: Some(visit.now.secs()),
        limit: PAGE,
        ..by_name.clone()
    };
    let revoked = v1::ListCertsRequest { revoked: true, limit: SHOWN, ..by_name.clone() };
    let by_serial = async {
        if SerialPart::read(&digits).is_some() { managers.find_certs(&digits).await.ok() } else { None }
    };
    let is_token = name.len() >= TOKEN_DIGITS_MIN && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    let all_tokens = async { if is_token { managers.tokens().await } else { Ok(Vec::new()) } };
    let (found_nodes, services, expired, revoked, by_serial, of_workloads, all_rules, all_tokens) = tokio::join!(
        managers.nodes(of_nodes),
        of_services(v1::ListCertsRequest { limit: SHOWN, ..by_name }),
        of_services(expired),
        of_services(revoked),
        by_serial,
        managers.workload_rules(name),
        managers.rules(),
        all_tokens
    );
    let (found_nodes, mut services, by_serial) = (found_nodes?, services?, by_serial.unwrap_or_default());
    services.services.extend(revoked?.services);
    // A name with neither a valid nor a revoked certificate gets the one that has expired last.
    for cert in expired?.services.into_iter().filter(|cert| !cert.replaced).rev() {
        if services.services.iter().all(|known| format::service_name(known) != format::service_name(&cert)) {
            services.services.push(cert);
        }
    }
    services.services.sort_by_key(|cert| !format::service_name(cert).eq_ignore_ascii_case(path));
    let has_more_certs = !services.next.is_empty() || services.services.len() > SHOWN as usize;
    let of_serial = by_serial
        .certs
        .iter()
        .filter(|cert| format::short_node(&cert.node) != name)
        .map(|cert| certs::row(visit, cert));
    let found_certs = of_serial
        .chain(by_serial.services.iter().chain(&services.services).map(|cert| certs::service(visit, cert)));
    let (of_workloads, all_rules, all_tokens) = (of_workloads?, all_rules?, all_tokens?);
    let of_name = Tokens { prefix, ..Tokens::default() };
    let more = |list: &str, prefix: &str, has_more: bool| {
        Vec::from_iter(has_more.then(|| ("More", address(list, &[("prefix", prefix)]))))
    };
    let tables = [
        Table {
            links: more("/nodes", name, !found_nodes.next.is_empty()),
            ..table("Nodes", &nodes::HEADINGS, found_nodes.nodes.iter().map(|node| nodes::row(visit, node)))
        },
        table("Workloads", &workloads::HEADINGS, of_workloads.iter().map(|rule| workloads::row(visit, rule))),
        Table {
            links: more("/certs", path, has_more_certs),
            ..table("Certificates", &certs::HEADINGS, found_certs)
        },
        table(
            "Join rules",
            &rules::HEADINGS,
            all_rules
                .iter()
                .filter(|rule| rule.name.to_lowercase().starts_with(&name.to_lowercase()))
                .map(|rule| rules::row(visit, rule)),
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
