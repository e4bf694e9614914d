//! Hosts that already have certificates: these are kept, and the output says so.

use std::collections::HashSet;

use certus_cadir::{CaDir, CaDirError, CertStatus, NewLeaf, Output, Role};
use certus_cli::args::CaInit;
use certus_cli::context::Context;
use certus_config::hosts::Host;
use certus_pki::diagnostic::in_shell;
use certus_pki::{AltName, Diagnostic, Explain, UnixTime};
use serde::Serialize;

/// A host whose certificate lacks requested names.
#[derive(Serialize)]
pub(super) struct Outdated {
    name: String,
    missing: Vec<String>,
    /// The host with its names, as an argument of `--hosts`.
    #[serde(skip)]
    asked: String,
}

/// Refuses to start if an existing certificate would be replaced.
pub(super) fn refuse_replacing(init: &CaInit, dir: &CaDir, leaves: &[NewLeaf]) -> Result<(), Diagnostic> {
    if init.force {
        return Ok(());
    }
    for leaf in leaves {
        let files = match &leaf.place {
            Output::Layout(name) => dir.layout().leaf(leaf.role, name).ok(),
            _ => dir.layout().first_client(),
        };
        let mut files = files.into_iter().flat_map(|files| [files.cert, files.key]);
        if let Some(there) = files.find(|file| dir.has(file)) {
            return Err(CaDirError::Exists { path: dir.file(&there) }.explain());
        }
    }
    Ok(())
}

/// Returns the kept hosts whose certificates lack a requested name.
pub(super) fn outdated(hosts: &[Host], kept: &[String], dir: &CaDir) -> Vec<Outdated> {
    let kept = hosts.iter().filter(|host| kept.contains(&host.name));
    kept.filter_map(|host| {
        let files = dir.layout().leaf(Role::Server, &host.name).ok()?;
        let certificate = dir.certificates(&files.cert).ok()?.into_iter().next()?;
        let has = |name: &AltName| certificate.sans.iter().any(|san| AltName::from(san.clone()) == *name);
        let missing = host.names.iter().filter(|name| !has(name)).map(AltName::value).collect::<Vec<_>>();
        let others: Vec<String> = host.names.iter().skip(1).map(AltName::value).collect();
        let asked = format!("{}={}", host.name, others.join("+"));
        (!missing.is_empty()).then(|| Outdated { name: host.name.clone(), missing, asked })
    })
    .collect()
}

/// Notes the kept hosts whose certificates peers refuse.
pub(super) fn note_unusable(context: &Context, init: &CaInit, kept: &[String], dir: &CaDir, now: UnixTime) {
    let Some(Ok(inventory)) = (!kept.is_empty()).then(|| dir.inventory()) else { return };
    let files: HashSet<String> =
        kept.iter().filter_map(|host| Some(dir.layout().leaf(Role::Server, host).ok()?.cert)).collect();
    let mut seen = HashSet::new();
    let newest = inventory
        .statuses(now)
        .into_iter()
        .rev()
        .filter(|(issued, _)| files.contains(&issued.file) && seen.insert(&issued.file));
    for (issued, status) in
        newest.filter(|(_, status)| !matches!(status, CertStatus::Current | CertStatus::OldCa))
    {
        let name = in_shell(&issued.name);
        let dir = in_shell(&init.output_dir.to_string_lossy());
        context.terminal.note(&format!(
            "the kept certificate of {name} is {}; to replace it: certus cert issue --role server {name} --ca {dir} --force",
            status.as_str()
        ));
    }
}

impl Outdated {
    /// Returns what the certificate lacks, and the command that replaces it.
    pub(super) fn text(&self, init: &CaInit) -> String {
        let dir = in_shell(&init.output_dir.display().to_string());
        format!(
            "note  the certificate of {} lacks {}; to replace it: certus ca init --preset {} --output-dir {dir} \
             --hosts {} --add-hosts --force",
            self.name,
            self.missing.join(", "),
            init.preset,
            in_shell(&self.asked)
        )
    }
}
