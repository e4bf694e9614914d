//! `certus cert list --adopted`: certificates that the adopted CA issued before its adoption.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, Listing, count};
use certus_client::operator::{ManagerClient, PAGE};
use certus_pki::{Diagnostic, Reason, Serial, UnixTime};
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct Entry {
    name: String,
    names: Vec<String>,
    serial: String,
    issuer_key_hash: String,
    issued_at: String,
    expires_at: String,
    /// `ok`, `revoked`, `expired` or `untrusted`.
    state: &'static str,
    revoked_at: Option<String>,
    reason: Option<String>,
}

#[derive(Serialize)]
struct ListEnd {}

pub(super) async fn show(
    context: &Context,
    managers: &ManagerClient,
    now: UnixTime,
) -> Result<Exit, Diagnostic> {
    let headings = &["NAME", "SANS", "SERIAL", "EXPIRES", "STATE"];
    let mut listing = Listing::new(context.terminal, "certificates", headings);
    let mut after = Vec::new();
    loop {
        let request =
            v1::ListCertsRequest { after, limit: PAGE, adopted: true, ..v1::ListCertsRequest::default() };
        let page = managers.certs(request).await?;
        let has_reader = listing.page(&page.adopted, |cert| entry(cert, now), |cert| row(cert, now));
        if page.next.is_empty() || !has_reader {
            break;
        }
        after = page.next;
    }
    let shown = listing.shown();
    listing.end(&ListEnd {}, || count(shown, "certificate"));
    Ok(Exit::Done)
}

fn serial(cert: &v1::AdoptedCert) -> Option<Serial> {
    Serial::from_be_bytes(&cert.id.as_ref()?.serial)
}

fn state(cert: &v1::AdoptedCert, now: UnixTime) -> &'static str {
    format::State::of(&format::of_adopted(cert), now).as_str()
}

fn entry(cert: &v1::AdoptedCert, now: UnixTime) -> Entry {
    let reason = u8::try_from(cert.reason).ok().and_then(Reason::from_number);
    let issuer = cert.id.as_ref().and_then(|id| format::full_hash(&id.issuer));
    Entry {
        name: cert.name.clone(),
        names: cert.names.clone(),
        serial: serial(cert).map(|serial| serial.to_string()).unwrap_or_default(),
        issuer_key_hash: issuer.map(|hash| hash.to_string()).unwrap_or_default(),
        issued_at: format::rfc3339(cert.issued_at),
        expires_at: format::rfc3339(cert.not_after),
        state: state(cert, now),
        revoked_at: cert.revoked_at.map(format::rfc3339),
        reason: cert.revoked_at.and(reason).map(|reason| reason.to_string()),
    }
}

fn row(cert: &v1::AdoptedCert, now: UnixTime) -> Vec<String> {
    vec![
        cert.name.clone(),
        cert.names.join(", "),
        serial(cert).map(|serial| serial.short()).unwrap_or_default(),
        format::at(cert.not_after).relative_to(now),
        state(cert, now).to_owned(),
    ]
}
