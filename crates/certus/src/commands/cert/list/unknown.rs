//! `certus cert list --unknown`: certificates in use that are not on record.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_pki::UnixTime;
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct Unknown {
    certificates: Vec<UnknownData>,
}

#[derive(Serialize)]
struct UnknownData {
    node: String,
    serial: String,
    fingerprint: String,
    expires_at: String,
    first_seen: String,
    last_seen: String,
    address: String,
}

/// Prints the certificates without a record.
pub(super) fn show(context: &Context, seen: &[v1::UnrecordedCert], now: UnixTime) -> Exit {
    let serial = |cert: &v1::UnrecordedCert| {
        let id = cert.id.as_ref()?;
        certus_pki::Serial::from_be_bytes(&id.serial)
    };
    let data = |cert: &v1::UnrecordedCert| UnknownData {
        node: cert.node.clone(),
        serial: serial(cert).map(|serial| serial.to_string()).unwrap_or_default(),
        fingerprint: format::full_hash(&cert.fingerprint).map(|hash| hash.to_string()).unwrap_or_default(),
        expires_at: format::rfc3339(cert.not_after),
        first_seen: format::rfc3339(cert.first_seen),
        last_seen: format::rfc3339(cert.last_seen),
        address: cert.address.clone(),
    };
    let report = Unknown { certificates: seen.iter().map(data).collect() };
    let text = || {
        // The whole serial, because `cert revoke` needs it and no other list has it.
        let rows = seen.iter().map(|cert| {
            vec![
                format::short_node(&cert.node),
                format::role(&cert.node),
                serial(cert).map(|serial| serial.to_string()).unwrap_or_default(),
                format::short_hash(&cert.fingerprint),
                format::at(cert.not_after).relative_to(now),
                format!("{} from {}", format::at(cert.last_seen).relative_to(now), cert.address),
            ]
        });
        let table = table(&["NODE", "ROLE", "SERIAL", "FINGERPRINT", "EXPIRES", "LAST SEEN"], rows);
        format!("{table}\n{} not in the database", count(seen.len() as u64, "certificate"))
    };
    context.terminal.report(&report, text);
    Exit::Done
}
