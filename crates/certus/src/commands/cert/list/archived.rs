//! `certus cert list --archived`: certificates that expired long ago, and have left the database.

use certus_cli::context::Context;
use certus_cli::output::format::{self, IssuedData};
use certus_cli::output::terminal::{Exit, Listing, count};
use certus_client::operator::ManagerClient;
use certus_pki::{Diagnostic, UnixTime};
use certus_wire::v1;
use serde::Serialize;

use crate::commands::cluster::audit::put_back;

#[derive(Serialize)]
struct Entry {
    #[serde(flatten)]
    issued: IssuedData,
    /// Empty if the cluster never had a copy.
    pem: String,
}

#[derive(Serialize)]
struct ListEnd {
    /// The number of certificates that were not searched, because the manager lacks their files.
    absent: u64,
}

/// A certificate of either kind.
struct Found {
    name: String,
    owner: String,
    cert: v1::Cert,
    service: Option<v1::ServiceCert>,
}

pub(super) async fn show(
    context: &Context,
    managers: &ManagerClient,
    name: &str,
    now: UnixTime,
) -> Result<Exit, Diagnostic> {
    let headings = &["NAME", "SERIAL", "ISSUED", "EXPIRED", "REVOKED", "OWNER"];
    let mut listing = Listing::new(context.terminal, "certificates", headings);
    let (mut after, mut absent) = (Some(0), 0);
    while let Some(number) = after {
        let without_der = !context.terminal.json();
        let request = v1::SearchArchiveRequest { name: name.to_owned(), after: number, without_der };
        let page = managers.search_archive(request).await?;
        let of_nodes = page.certs.into_iter().map(|cert| Found {
            name: format::short_node(&cert.node),
            owner: format::role(&cert.node),
            cert,
            service: None,
        });
        let of_services = page.services.into_iter().map(|service| Found {
            name: format::service_name(&service),
            owner: format::service_holder(&service),
            cert: format::of_service(&service),
            service: Some(service),
        });
        let mut found = Vec::from_iter(of_nodes.chain(of_services));
        found.sort_by_key(|found| found.cert.not_after);
        absent += page.absent;
        after = page.next.filter(|_| listing.page(&found, |found| entry(found, now), row));
    }
    let shown = listing.shown();
    listing.end(&ListEnd { absent }, || match shown {
        0 if !name.is_empty() => "no certificate in the archive has exactly this name or serial".to_owned(),
        _ => format!("{} in the archive", count(shown, "certificate")),
    });
    if absent > 0 {
        context.terminal.note(&format!(
            "not searched: {} in files that this manager lacks; {}",
            count(absent, "certificate"),
            put_back(managers)
        ));
    }
    Ok(if absent > 0 { Exit::Problems } else { Exit::Done })
}

fn entry(found: &Found, now: UnixTime) -> Entry {
    let (issued, der) = match &found.service {
        Some(service) => (IssuedData::of_service(service, now), &service.der),
        None => (IssuedData::of(&found.cert, now), &found.cert.der),
    };
    Entry {
        issued,
        pem: if der.is_empty() { String::new() } else { certus_pki::pem::encode("CERTIFICATE", der) },
    }
}

fn row(found: &Found) -> Vec<String> {
    vec![
        found.name.clone(),
        format::serial(&found.cert).map(|serial| serial.short()).unwrap_or_default(),
        format::rfc3339(found.cert.issued_at),
        format::rfc3339(found.cert.not_after),
        found.cert.revoked_at.map_or_else(|| "-".to_owned(), format::rfc3339),
        found.owner.clone(),
    ]
}
