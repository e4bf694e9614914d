//! Certificates that still depend on a replaced CA, and the command that renews them. Several commands report
//! them with the same text.

use std::path::Path;

use certus_cadir::{CertStatus, Inventory, Issued};
use certus_cli::output::terminal::count;
use certus_client::files::in_shell;
use certus_pki::UnixTime;
use serde::Serialize;

/// The most names that are shown; `cert list --json` has all.
const SHOWN_MAX: usize = 20;

/// A certificate that depends on a CA that was replaced, or is being replaced.
#[derive(Serialize)]
pub(crate) struct Dependent {
    name: String,
    serial: String,
    file: Option<String>,
    /// `old_ca`, or `untrusted` if no peer accepts it any more.
    state: &'static str,
    #[serde(skip)]
    status: CertStatus,
}

/// Returns the dependent certificates in use.
pub(crate) fn of(inventory: &Inventory, now: UnixTime) -> Vec<Dependent> {
    let data = |(issued, status): (&Issued, CertStatus)| Dependent {
        name: issued.name.clone(),
        serial: issued.serial.to_string(),
        file: (!issued.file.is_empty()).then(|| issued.file.clone()),
        state: status.as_str(),
        status,
    };
    inventory.dependents(now).map(data).collect()
}

impl Dependent {
    /// Returns true if no peer accepts the certificate any more.
    pub(crate) fn is_untrusted(&self) -> bool {
        self.status == CertStatus::Untrusted
    }
}

/// Returns a line for each state that occurs, and one with the command.
pub(crate) fn text_lines(dependents: &[Dependent], ca: &Path) -> Vec<String> {
    let (untrusted, old): (Vec<_>, Vec<_>) = dependents.iter().partition(|one| one.is_untrusted());
    let mut lines = Vec::new();
    for (all, what) in [
        (old, "under the old root, accepted until the rotation is finished"),
        (untrusted, "under a CA that was replaced or revoked, no longer accepted"),
    ] {
        if !all.is_empty() {
            let number = count(all.len() as u64, "certificate");
            lines.push(format!("{number} {what}: {}", names(all.iter().map(|one| one.name.as_str()))));
        }
    }
    if !lines.is_empty() {
        lines.push(format!("→ certus cert renew --due --ca {}", in_shell(ca)));
    }
    lines
}

/// Joins the first names.
pub(crate) fn names<'a>(all: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<&str> = all.take(SHOWN_MAX + 1).collect();
    let more = if names.len() > SHOWN_MAX { ", …" } else { "" };
    names.truncate(SHOWN_MAX);
    format!("{}{more}", names.join(", "))
}
