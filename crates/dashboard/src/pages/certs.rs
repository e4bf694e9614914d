//! The certificates of nodes, of services and of an adopted CA, and the page of one.

use certus_client::view::format::{self, State, at};
use certus_client::view::selection::{self, HELD_BY};
use certus_pki::{Certificate, Diagnostic, Grant, error_code};
use certus_wire::status::explanation_from_wire;
use certus_wire::v1;

use crate::address::address;
use crate::page::{Block, Cell, Field, Form, Message, Page, Table, Tone};
use crate::visit::{AFTER, Visit, invalid};

pub(super) const HEADINGS: [&str; 7] = ["Holder", "Serial", "State", "Issued", "Renewal due", "Expires", ""];
const HELD: &str = "Held by";
const KINDS: [&str; 2] = ["services", "adopted"];
const SHOWN: [&str; 2] = ["revoked", "all"];
const ROLES: [&str; 3] = ["worker", "manager", "client"];
/// The part of a cursor for a list that has ended.
const ENDED: &str = "-";

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let kind = visit.choice("kind", &KINDS)?;
    let mut fields = vec![Field::choice("kind", "Of", "nodes and applications", &KINDS)];
    let table = Table::new("", &HEADINGS, "No certificate matches.");
    // The managers apply no filter to the adopted ones.
    let (table, command) = if kind == "adopted" {
        let table = visit.list(table, |after, limit| async move {
            let page = visit
                .managers
                .certs(v1::ListCertsRequest { after, limit, adopted: true, ..Default::default() })
                .await?;
            Ok((page.adopted.iter().map(|cert| adopted(visit, cert)).collect(), page.next))
        });
        (table.await?, visit.command("cert list --adopted", &[]))
    } else {
        fields.extend([
            Field::text("prefix", "Name begins with", "web-"),
            Field::text("name", "Whole name", "ann"),
            Field::text("expiring", "Expires within", "7d"),
            Field::text("expiring_after", "But not within", "1d"),
            Field::choice("show", "Show", "current", &SHOWN),
            Field::choice("role", "Nodes with the role", "any", &ROLES),
            Field::text("node", "Only the node", "web-1"),
            Field::choice("held_by", "Renewed by", "any", &HELD_BY),
        ]);
        let mut table = selected(visit, &selection(visit)?, table).await?;
        if visit.get("show").is_empty() {
            table.links.insert(0, ("With expired and revoked ones", visit.with("show", "all")));
        }
        (table, command(visit))
    };
    let blocks = vec![Block::Form(visit.filter(fields)), Block::Table(table)];
    Ok(Page { title: "Certificates".to_owned(), command, blocks })
}

/// Reads the filters. Refuses those that the command refuses together.
fn selection(visit: &Visit) -> Result<selection::Certs, Diagnostic> {
    let show = visit.choice("show", &SHOWN)?;
    visit.choice("role", &ROLES).and(visit.choice("held_by", &HELD_BY))?;
    let selection = selection::Certs {
        node: visit.given("node"),
        role: visit.given("role"),
        issuer: None,
        prefix: visit.given("prefix"),
        name: visit.given("name"),
        expiring: visit.parsed("expiring")?,
        expiring_after: visit.parsed("expiring_after")?,
        revoked: show == "revoked",
        all: show == "all",
        services: visit.get("kind") == "services",
        held_by: visit.given("held_by"),
    };
    match selection {
        _ if !selection.has_nodes() && !selection.has_services() => {
            Err(invalid("role", &"an application certificate belongs to no node, and has no role"))
        }
        selection::Certs { node: Some(_), prefix: Some(_), .. } => {
            Err(invalid("node", &"choose a node, or the beginning of a name"))
        }
        selection::Certs { name: Some(_), .. } if selection.node.is_some() || selection.prefix.is_some() => {
            Err(invalid("name", &"choose a whole name, the beginning of one, or a node"))
        }
        selection => Ok(selection),
    }
}

fn command(visit: &Visit) -> String {
    let flags = [visit.get("kind"), visit.get("show")].into_iter().filter(|flag| !flag.is_empty());
    let words = flags.fold("cert list".to_owned(), |words, flag| format!("{words} --{flag}"));
    let names = ["prefix", "name", "expiring", "expiring_after", "role", "node", "held_by"];
    let options = names.map(|name| (format!("--{}", name.replace('_', "-")), visit.get(name)));
    visit.command(&words, &options.each_ref().map(|(option, value)| (option.as_str(), *value)))
}

/// Returns one page of each list, of nodes and of services, so that neither buries the other. The worst come first.
async fn selected(visit: &Visit, selection: &selection::Certs, table: Table) -> Result<Table, Diagnostic> {
    let cursors = visit.get(AFTER).split_once('.').unwrap_or((visit.get(AFTER), ""));
    let part = async |services: bool, is_listed: bool, after: &str| {
        if !is_listed || after == ENDED {
            return Ok((Vec::new(), None));
        }
        let call = |after, limit| async move {
            let request = v1::ListCertsRequest { after, limit, services, ..selection.request(visit.now) };
            let mut page = visit.managers.certs(request).await?;
            selection.retain(&mut page, visit.now);
            let of_nodes = page.certs.iter().map(|cert| (rank(visit, cert), row(visit, cert)));
            let of_services = page
                .services
                .iter()
                .map(|cert| (rank(visit, &format::of_service(cert)), service(visit, cert)));
            Ok((of_nodes.chain(of_services).collect(), page.next))
        };
        visit.items(after, call).await
    };
    let ((mut rows, of_nodes), (more, of_services)) = tokio::try_join!(
        part(false, selection.has_nodes(), cursors.0),
        part(true, selection.has_services(), cursors.1)
    )?;
    rows.extend(more);
    rows.sort_by_key(|(rank, _)| *rank);
    let next = (of_nodes.is_some() || of_services.is_some())
        .then(|| [of_nodes, of_services].map(|next| next.unwrap_or_else(|| ENDED.to_owned())).join("."));
    Ok(visit.paged(Table { rows: rows.into_iter().map(|(_, row)| row).collect(), ..table }, next.as_deref()))
}

fn rank(visit: &Visit, cert: &v1::Cert) -> (State, i64) {
    let state = State::of(cert, visit.now);
    (if state == State::Expired && !cert.newest { State::Replaced } else { state }, cert.not_after)
}

fn badge(visit: &Visit, cert: &v1::Cert) -> (&'static str, Tone) {
    let state = State::of(cert, visit.now);
    let tone = match state {
        State::Ok => Tone::Good,
        State::Overdue | State::Failing => Tone::Warning,
        State::Expired if !cert.newest => Tone::Quiet,
        State::Replaced => Tone::Quiet,
        State::Untrusted | State::Revoked | State::Expired => Tone::Bad,
    };
    (state.as_str(), tone)
}

fn serial_of(cert: &v1::Cert) -> String {
    format::serial(cert).map(|serial| serial.to_string()).unwrap_or_default()
}

fn revocation(visit: &Visit, cert: &v1::Cert, is_of_node: bool) -> Option<Form> {
    // A manager is revoked by its removal.
    let state = State::of(cert, visit.now);
    // The revocation of an application's expired certificate ends its alarm.
    let is_over = state == State::Revoked || state == State::Expired && (is_of_node || !cert.newest);
    let may = visit.may(Grant::Operate)
        && !is_over
        && !(is_of_node && cert.newest && format::role(&cert.node) == "manager");
    may.then(|| Form::post("/revoke", "Revoke", &serial_of(cert)))
}

pub(super) fn row(visit: &Visit, cert: &v1::Cert) -> Vec<Cell> {
    let (word, tone) = badge(visit, cert);
    let reason = cert.revoked_at.map(|_| format::reason(cert.reason)).unwrap_or_default();
    let serial = serial_of(cert);
    let is_current = cert.newest && cert.revoked_at.is_none();
    vec![
        Cell::node(&cert.node, visit.cluster()).with_column(HELD, ""),
        Cell::mono(&serial).link(format!("/certs/{serial}")),
        Cell::badge(word, tone).with_column("Reason", reason),
        Cell::time(cert.issued_at, visit.now),
        Cell::time(if is_current { cert.renew_by } else { 0 }, visit.now),
        Cell::time(cert.not_after, visit.now),
        Cell::buttons(Vec::from_iter(revocation(visit, cert, true))),
    ]
}

pub(super) fn service(visit: &Visit, service: &v1::ServiceCert) -> Vec<Cell> {
    let cert = format::of_service(service);
    let mut cells = row(visit, &cert);
    cells[0] = Cell::prose(format::service_name(service)).with_column(HELD, format::service_holder(service));
    let by_name = |one| {
        [one, Form::post("/revoke", "Revoke name", &format!("service/{}", format::service_name(service)))]
    };
    let forms = revocation(visit, &cert, false).into_iter().flat_map(by_name);
    // A name covers only valid certificates.
    cells[6] = Cell::buttons(forms.take(if at(cert.not_after) < visit.now { 1 } else { 2 }).collect());
    cells
}

fn adopted(visit: &Visit, cert: &v1::AdoptedCert) -> Vec<Cell> {
    let mut cells = row(visit, &format::of_adopted(cert));
    cells[0] = Cell::prose(&cert.name).with_column("Names", cert.names.join(", "));
    // The cluster has no copy of it.
    cells[1].href.clear();
    cells[4] = Cell::default();
    cells
}

pub(super) async fn one(visit: &Visit, serial: &str) -> Result<Page, Diagnostic> {
    let unknown = || Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, "no certificate has this serial");
    let found = visit.managers.find_certs(serial).await?;
    let service = found.services.first();
    let cert =
        service.map(format::of_service).or_else(|| found.certs.first().cloned()).ok_or_else(unknown)?;
    let (word, tone) = badge(visit, &cert);
    let serial = serial_of(&cert);
    let ago = |secs| at(secs).relative_to(visit.now);
    let mut message = match (State::of(&cert, visit.now), cert.fault.clone().and_then(explanation_from_wire))
    {
        (State::Failing, Some(why)) => Message::of(word, tone, &why),
        (State::Ok, _) => {
            Message::new(word, tone, &format!("it is valid, and expires {}", ago(cert.not_after)))
        }
        (State::Replaced, _) => Message::new(
            word,
            tone,
            &format!("a newer one has replaced it, but it is valid until it expires {}", ago(cert.not_after)),
        ),
        (State::Overdue, _) => Message::new(
            word,
            tone,
            &format!("its renewal was due {}, and it expires {}", ago(cert.renew_by), ago(cert.not_after)),
        ),
        (State::Expired, _) => Message::new(word, tone, &format!("it expired {}", ago(cert.not_after))),
        (state, _) => Message::new(word, tone, &state.text(&cert, visit.now)),
    };
    message.links.push(Cell::buttons(Vec::from_iter(revocation(visit, &cert, service.is_none()))));
    let name = service.map_or_else(|| format::short_node(&cert.node), format::service_name);
    let (holder, others) = match service {
        Some(service) => {
            (Cell::prose(format::service_holder(service).trim_start_matches("on ")), ("name", &name))
        }
        None => (Cell::node(&cert.node, visit.cluster()), ("node", &cert.node)),
    };
    message.links.insert(
        0,
        Cell::new("All with this name").link(address("/certs", &[(others.0, others.1), ("show", "all")])),
    );
    message.links.insert(1, Cell::new("Audit").link(address("/audit", &[("node", &name)])));
    let time = |secs| Cell::time(secs, visit.now);
    let mut facts = vec![
        ("Owner", holder),
        ("Serial", Cell::prose(format!("`{serial}`"))),
        ("Issued", time(cert.issued_at)),
    ];
    facts.extend((cert.newest && cert.revoked_at.is_none()).then(|| ("Renewal due", time(cert.renew_by))));
    facts.push(("Expires", time(cert.not_after)));
    let mut blocks = vec![Block::Messages("", vec![message]), Block::Facts("In the database", facts)];
    blocks.extend(contents(&cert.der).map(|facts| Block::Facts("In the certificate", facts)));
    Ok(Page {
        title: format!("Certificate of {name}"),
        command: visit.command("cert info", &[("", &serial)]),
        blocks,
    })
}

/// Returns `None` if only the name of the certificate is on record.
fn contents(der: &[u8]) -> Option<Vec<(&'static str, Cell)>> {
    let cert = Certificate::from_der(der).ok()?;
    let details = cert.details().ok()?;
    let facts = [
        ("Subject", details.subject),
        ("SANs", details.names.join(", ")),
        ("Issuer", details.issuer),
        ("Purposes", details.purposes.join(", ")),
        ("Key", format!("{}, `{}`", details.key.kind, details.key.hash)),
        ("Fingerprint", format!("`{}`", cert.fingerprint())),
        ("CRLs", details.crl_urls.join(", ")),
    ];
    Some(
        facts
            .into_iter()
            .filter(|(_, text)| !text.is_empty())
            .map(|(label, text)| (label, Cell::prose(text)))
            .collect(),
    )
}
