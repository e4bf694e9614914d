//! The certificates of nodes, of services, and of an adopted CA.

use certus_client::view::format::{self, State};
use certus_pki::{Diagnostic, Grant, Lifetime};
use certus_wire::v1;

use crate::page::{Block, Cell, Field, Form, Page, Table, Tone};
use crate::visit::Visit;

pub(super) const HEADINGS: [&str; 7] = ["Holder", "Serial", "State", "Issued", "Renewal due", "Expires", ""];
const KINDS: [&str; 2] = ["services", "adopted"];
const SHOWN: [&str; 2] = ["revoked", "all"];
const ROLES: [&str; 3] = ["worker", "manager", "client"];

pub(super) async fn list(visit: &Visit) -> Result<Page, Diagnostic> {
    let kind = visit.choice("kind", &KINDS)?;
    let show = visit.choice("show", &SHOWN)?;
    let role = visit.choice("role", &ROLES)?;
    let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let request = v1::ListCertsRequest {
        node: given(visit.get("node")),
        role: given(role),
        id_prefix: visit.get("prefix").to_owned(),
        expiring_before: visit.parsed::<Lifetime>("expiring")?.map(|within| visit.now.plus(within).secs()),
        all: show == "all",
        revoked: show == "revoked",
        services: kind == "services",
        adopted: kind == "adopted",
        without_der: true,
        ..Default::default()
    };
    let table = visit.list(Table::new("", &HEADINGS, "No certificate matches."), |after, limit| {
        let request = v1::ListCertsRequest { after, limit, ..request.clone() };
        async move {
            let page = visit.managers.certs(request).await?;
            let rows = page.certs.iter().map(|cert| row(visit, cert));
            let rows = rows.chain(page.services.iter().map(|cert| service(visit, cert)));
            Ok((rows.chain(page.adopted.iter().map(|cert| adopted(visit, cert))).collect(), page.next))
        }
    });
    // The managers apply no other filter to the other kinds.
    let mut fields = vec![Field::choice("kind", "Of", "nodes", &KINDS)];
    let mut options = Vec::new();
    let mut words = if kind.is_empty() { "cert list".to_owned() } else { format!("cert list --{kind}") };
    if kind != "adopted" {
        fields.push(Field::text("prefix", "Name begins with", "web-"));
        fields.push(Field::text("expiring", "Expires within", "7d"));
        fields.push(Field::choice("show", "Show", "current", &SHOWN));
        options.extend([("--prefix", visit.get("prefix")), ("--expiring", visit.get("expiring"))]);
        words.extend((!show.is_empty()).then(|| format!(" --{show}")));
    }
    if kind.is_empty() {
        fields.extend([Field::choice("role", "Role", "all", &ROLES), Field::text("node", "Node", "web-1")]);
        options.extend([("--role", role), ("--node", visit.get("node"))]);
    }
    let blocks = vec![Block::Form(visit.filter(fields)), Block::Table(table.await?)];
    Ok(Page { title: "Certificates".to_owned(), command: visit.command(&words, &options), blocks })
}

pub(super) fn row(visit: &Visit, cert: &v1::Cert) -> Vec<Cell> {
    let state = State::of(cert, visit.now);
    let (word, tone) = match state {
        State::Ok => ("ok", Tone::Good),
        State::Overdue => ("overdue", Tone::Warning),
        State::Replaced => ("replaced", Tone::Quiet),
        State::Untrusted => ("untrusted", Tone::Bad),
        State::Revoked => ("revoked", Tone::Bad),
        State::Expired => ("expired", if cert.newest { Tone::Bad } else { Tone::Quiet }),
    };
    let reason = cert.revoked_at.map(|_| format::reason(cert.reason)).unwrap_or_default();
    let serial = format::serial(cert).map(|serial| serial.to_string()).unwrap_or_default();
    let may_revoke = visit.may(Grant::Operate)
        && !matches!(state, State::Revoked | State::Expired)
        && !(cert.newest && format::role(&cert.node) == "manager");
    let is_current = cert.newest && state != State::Revoked;
    vec![
        Cell::node(&cert.node, visit.cluster()),
        Cell::mono(&serial).tone(Tone::Quiet),
        Cell::badge(word, tone).below(reason),
        Cell::time(cert.issued_at, visit.now),
        Cell::time(if is_current { cert.renew_by } else { 0 }, visit.now),
        Cell::time(cert.not_after, visit.now),
        Cell::buttons(may_revoke.then(|| Form::post("/revoke", "Revoke", &serial)).into_iter().collect()),
    ]
}

fn service(visit: &Visit, cert: &v1::ServiceCert) -> Vec<Cell> {
    let mut cells = row(visit, &format::of_service(cert));
    cells[0] = Cell::prose(format::service_name(cert)).below(format::service_holder(cert));
    if visit.may(Grant::Operate) && cert.revoked_at.is_none() && visit.now.secs() <= cert.not_after {
        let serial =
            format::serial(&format::of_service(cert)).map(|serial| serial.to_string()).unwrap_or_default();
        let name = format!("service/{}", format::service_name(cert));
        cells[6] = Cell::buttons(vec![
            Form::post("/revoke", "Revoke", &serial),
            Form::post("/revoke", "Revoke name", &name),
        ]);
    }
    cells
}

fn adopted(visit: &Visit, cert: &v1::AdoptedCert) -> Vec<Cell> {
    let v1::AdoptedCert { id, name, names, issued_at, not_after, revoked_at, reason, untrusted } =
        cert.clone();
    let record = v1::Cert {
        id,
        issued_at,
        not_after,
        renew_by: not_after,
        revoked_at,
        reason,
        untrusted,
        newest: true,
        ..Default::default()
    };
    let mut cells = row(visit, &record);
    cells[0] = Cell::prose(name).below(names.join(", "));
    cells[4] = Cell::default();
    cells
}
