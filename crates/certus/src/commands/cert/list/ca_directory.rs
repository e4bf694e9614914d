//! `certus cert list` for a CA directory.

use certus_cadir::{Access, CertStatus, Issued};
use certus_cli::args::List;
use certus_cli::context::Context;
use certus_cli::files::ca_dir;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table, thousands};
use certus_pki::{Diagnostic, UnixTime, error_code};
use serde::Serialize;

use crate::commands::ca::dependents;

#[derive(Serialize)]
struct Report {
    certificates: Vec<Entry>,
    more: bool,
}

#[derive(Serialize)]
struct Entry {
    name: String,
    role: &'static str,
    serial: String,
    issuer_key_hash: String,
    names: Vec<String>,
    file: Option<String>,
    issued_at: String,
    expires_at: String,
    state: &'static str,
    revoked_at: Option<String>,
    reason: Option<String>,
}

pub(crate) fn run(context: &Context, list: &List) -> Result<Exit, Diagnostic> {
    refuse_clusters_options(list)?;
    let now = format::now();
    let dir = ca_dir::open(&list.ca_args, None, Access::Read)?;
    let inventory = dir.inventory()?;
    let before = list.expiring.map(|within| now.plus(within));
    let wanted = |(issued, status): &(&Issued, CertStatus)| {
        let named = list.node.as_deref().is_none_or(|node| issued.name == node);
        let begins = list
            .prefix
            .as_ref()
            .is_none_or(|prefix| issued.name.to_lowercase().starts_with(&prefix.to_lowercase()))
            && list.name.as_ref().is_none_or(|name| issued.name.to_lowercase() == name.to_lowercase());
        let expires_soon = before.is_none_or(|before| issued.not_after < before);
        let state = match list.revoked {
            true => *status == CertStatus::Revoked,
            false => list.all || status.is_in_use(),
        };
        let lasts = list.expiring_after.is_none_or(|within| issued.not_after >= now.plus(within));
        named && begins && expires_soon && lasts && state
    };
    ca_dir::note_unrecorded(context, &inventory);
    let all = inventory.statuses(now);
    let total = all.len();
    let mut found: Vec<_> = all.into_iter().filter(wanted).collect();
    found.sort_by(|(one, _), (other, _)| (&one.name, one.at).cmp(&(&other.name, other.at)));
    let limit = list.limit.map_or(usize::MAX, |limit| limit as usize);
    let more = found.len() > limit;
    found.truncate(limit);
    let entry = |(issued, status): &(&Issued, CertStatus)| {
        let revoked = inventory.revocation(issued);
        Entry {
            name: issued.name.clone(),
            role: issued.role.as_str(),
            serial: issued.serial.to_string(),
            issuer_key_hash: issued.issuer.to_string(),
            names: issued.names.clone(),
            file: (!issued.file.is_empty()).then(|| issued.file.clone()),
            issued_at: issued.at.to_string(),
            expires_at: issued.not_after.to_string(),
            state: status.as_str(),
            revoked_at: revoked.map(|revoked| revoked.at.to_string()),
            reason: revoked.map(|revoked| revoked.reason.to_string()),
        }
    };
    let report = Report { certificates: found.iter().map(entry).collect(), more };
    context.terminal.report(&report, || {
        let ca = ca_dir::ca_path(&list.ca_args, None);
        let dependents = dependents::text_lines(&dependents::of(&inventory, now), &ca);
        std::iter::once(report_text(&found, total, more, now))
            .chain(dependents)
            .collect::<Vec<_>>()
            .join("\n")
    });
    Ok(Exit::Done)
}

/// Refuses options that only a cluster supports.
fn refuse_clusters_options(list: &List) -> Result<(), Diagnostic> {
    let given = [
        ("--role", list.role.is_some()),
        ("--issuer", list.issuer.is_some()),
        ("--sort", list.sort.is_some()),
        ("--after", list.after.is_some()),
        ("--unknown", list.unknown),
        ("--adopted", list.adopted),
        ("--held-by", list.held_by.is_some()),
    ];
    match given.iter().find(|(_, given)| *given) {
        None => Ok(()),
        Some((option, _)) => Err(Diagnostic::new(
            error_code::USAGE,
            format!("{option} is for clusters, and --ca selects a file-based CA"),
        )
        .hint("leave out --ca and CERTUS_CA to list the certificates of a cluster")),
    }
}

fn report_text(found: &[(&Issued, CertStatus)], total: usize, more: bool, now: UnixTime) -> String {
    let rows = found.iter().map(|(issued, status)| {
        vec![
            issued.name.clone(),
            issued.role.to_string(),
            issued.serial.short(),
            issued.not_after.relative_to(now),
            match status {
                CertStatus::OldCa => "old root".to_owned(),
                other => other.as_str().to_owned(),
            },
            issued.file.clone(),
        ]
    });
    let table = table(&["NAME", "ROLE", "SERIAL", "EXPIRES", "STATE", "FILE"], rows);
    let footer = match (more, found.len() == total) {
        (true, _) => format!("the first {}", thousands(found.len() as u64)),
        (false, true) => count(total as u64, "certificate"),
        (false, false) => format!("{} of {}", thousands(found.len() as u64), thousands(total as u64)),
    };
    format!("{table}\n{footer}")
}
