//! Decides which certificates `cert renew` renews, and which cannot be renewed.

use std::collections::HashSet;
use std::path::PathBuf;

use certus_pki::diagnostic::in_shell;
use certus_pki::renewal::overdue_at;
use certus_pki::{Certificate, Diagnostic, Explain, Serial, UnixTime, error_code};

use super::withdrawn::Withdrawn;
use super::{Renewal, RenewalError, Renewed};
use crate::authority::Signing;
use crate::authority::certificate::is_due_for_replacement;
use crate::dir::CaDir;
use crate::error::CaDirError;
use crate::inventory::{CertStatus, Inventory};
use crate::ledger::{Issued, Phase};
use crate::signing_path::SigningPath;

/// The certificates that the user wants renewed.
#[derive(Clone)]
pub enum Selection {
    /// All leaves, and the intermediate CAs of other tools that are due.
    All,
    /// The certificates that are due.
    Due,
    /// The certificates from [`CaDir::renewable_by_name`].
    Named(Vec<(Issued, CertStatus)>),
}

/// A filter on certificates.
type IsMeant<'a> = &'a dyn Fn(&Issued) -> bool;

/// The certificates to renew, and those that cannot be renewed.
#[derive(Default)]
pub struct RenewalPlan {
    /// The certificates to renew.
    pub renewals: Vec<PlannedRenewal>,
    /// The selected certificates that cannot be renewed.
    pub skipped: Vec<(Issued, SkipReason)>,
    /// The time at which the first of the other certificates is due.
    pub next_due: Option<UnixTime>,
    /// True if certificates expire soon, and only another CA can prevent that.
    pub is_limited_by_ca: bool,
    /// The certificates that expired so long ago that they are renewed only by name.
    pub long_expired: Vec<Issued>,
}

/// A certificate and its successor.
pub struct PlannedRenewal {
    /// The record of the current certificate.
    pub old: Issued,
    /// The status of the current certificate.
    pub status: CertStatus,
    /// The parameters of the successor.
    pub renewal: Renewal,
}

/// The reason why a selected certificate is not renewed.
pub enum SkipReason {
    /// A successor would not expire later, because it cannot outlive the CA.
    CaExpires,
    /// Its issuer, which has this name, cannot sign, and no other CA is its successor.
    NoIssuer(String),
    /// Its files do not allow a renewal.
    Files(RenewalError),
    /// The CA may not issue the successor, for example after a change of its name constraints.
    Refused(CaDirError),
    /// Its files could not be written.
    Unwritten(CaDirError),
}

/// The step that replaces a CA that expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaReplacement {
    /// Request a new certificate from the external CA above this directory's top CA.
    Request,
    /// Activate the root that is prepared.
    ActivateRoot,
    /// Replace the root at once. It has expired, and cannot cross-sign its successor.
    ReplaceExpiredRoot,
    /// Begin a root rotation.
    RotateRoot,
    /// Add an issuer below the root.
    AddIssuer,
}

impl CaReplacement {
    /// Returns the step that replaces `ca`, which is `root` or a CA below it.
    pub fn of(ca: &Certificate, root: &Certificate, phase: Option<Phase>, now: UnixTime) -> CaReplacement {
        if root.issuer_der != root.subject_der {
            CaReplacement::Request
        } else if phase == Some(Phase::Prepared) {
            CaReplacement::ActivateRoot
        } else if root.not_after < now {
            CaReplacement::ReplaceExpiredRoot
        } else if ca == root || is_due_for_replacement(root, now) {
            CaReplacement::RotateRoot
        } else {
            CaReplacement::AddIssuer
        }
    }
}

impl CaDir {
    /// Plans the renewal of the part of `selection` that `is_meant` gives to the CA with this `path`. This does not need
    /// the CA's key.
    pub fn plan_renewals(
        &self,
        inventory: &Inventory,
        selection: Selection,
        is_meant: IsMeant<'_>,
        changes: &Renewed,
        path: &SigningPath,
        now: UnixTime,
    ) -> RenewalPlan {
        let ca = path.first_to_end();
        let mut plan = RenewalPlan::default();
        let withdrawn = Withdrawn::of(self, inventory);
        let is_named = matches!(selection, Selection::Named(_));
        let selected = match selection {
            Selection::Named(mut named) => {
                let mut seen = HashSet::new();
                named.retain(|(issued, _)| {
                    is_meant(issued) && seen.insert((issued.issuer, issued.serial, issued.file.clone()))
                });
                named
            }
            Selection::All => plan.select(inventory, is_meant, true, ca, now),
            Selection::Due => plan.select(inventory, is_meant, false, ca, now),
        };
        plan.is_limited_by_ca = !plan.skipped.is_empty() || ca.not_after < now;
        for (old, status) in selected {
            let renewal = self.renewal(inventory, &old, changes);
            match renewal.and_then(|renewal| withdrawn.check(&old, &renewal, is_named).map(|()| renewal)) {
                Ok(renewal) => match path.check_names(&renewal.leaf.names) {
                    Ok(()) => plan.renewals.push(PlannedRenewal { old, status, renewal }),
                    Err(error) => plan.skipped.push((old, SkipReason::Refused(error))),
                },
                Err(error) => plan.skipped.push((old, SkipReason::Files(error))),
            }
        }
        plan
    }

    /// Returns the certificates in use with this name or serial. If `object` is a file, `in_file` has its path and the
    /// record of its certificate.
    pub fn renewable_by_name(
        &self,
        inventory: &Inventory,
        object: &str,
        in_file: Option<(PathBuf, Issued)>,
        now: UnixTime,
    ) -> Result<Vec<(Issued, CertStatus)>, Diagnostic> {
        let found = match in_file {
            None => inventory.known(object, now)?,
            // The named file wins. The ledger has no file for a certificate that is older than it.
            Some((path, issued))
                if !issued.role.is_ca()
                    && self.file(&issued.file).canonicalize().ok() != path.canonicalize().ok() =>
            {
                if inventory.revocation(&issued).is_some() {
                    return Err(revoked_error(inventory, &issued, now));
                }
                return Ok(vec![(Issued { file: self.recorded_path(&path), ..issued }, CertStatus::Current)]);
            }
            Some((_, issued)) => {
                let is_it = |one: &Issued| one.is_same(&issued) && one.file == issued.file;
                inventory.statuses(now).into_iter().filter(|(one, _)| is_it(one)).collect()
            }
        };
        let Some((last, _)) = found.last() else {
            let message = format!("`{object}` is the certificate of a CA");
            return Err(Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, message)
                .hint("certus ca add-issuer creates the next intermediate, certus ca rotate the next root"));
        };
        let in_use = found.iter().filter(|(_, status)| status.is_in_use() || *status == CertStatus::Expired);
        let (mut fileless, in_files): (Vec<_>, Vec<_>) = in_use
            .map(|(issued, status)| ((*issued).clone(), *status))
            .partition(|(issued, _)| issued.file.is_empty());
        if !in_files.is_empty() {
            return Ok(in_files);
        }
        // Certificates on standard output have no file to replace: only the newest one of that name counts.
        match fileless.pop().or_else(|| successor_of(inventory, last, now)) {
            Some((newest, CertStatus::Revoked)) => Err(revoked_error(inventory, &newest, now)),
            newest => Ok(newest.into_iter().collect()),
        }
    }
}

impl RenewalPlan {
    /// Returns the certificates that are due, and with `is_all` the other leaves too.
    fn select(
        &mut self,
        inventory: &Inventory,
        is_meant: IsMeant<'_>,
        is_all: bool,
        ca: &Certificate,
        now: UnixTime,
    ) -> Vec<(Issued, CertStatus)> {
        self.long_expired = inventory.long_expired(now).cloned().collect();
        let mut selected = Vec::new();
        for (issued, status) in inventory.renewable(now).into_iter().filter(|(issued, _)| is_meant(issued)) {
            let is_due = Inventory::is_due(issued, status, now);
            let is_urgent = is_due || issued.not_after == ca.not_after && is_due_for_replacement(ca, now);
            let gains_nothing = issued.not_after >= ca.not_after && !status.is_dependent();
            if !is_all && is_urgent && (gains_nothing || ca.not_after < now) {
                self.skipped.push((issued.clone(), SkipReason::CaExpires));
            } else if is_all && !issued.role.is_ca() || is_due {
                selected.push((issued.clone(), status));
            } else {
                let due = overdue_at(issued.at, issued.not_after);
                self.next_due = Some(self.next_due.map_or(due, |next| next.min(due)));
            }
        }
        selected
    }

    /// Skips all renewals, because the issuer with this name cannot sign.
    pub fn skip_without_issuer(&mut self, issuer: &str) {
        let skipped =
            self.renewals.drain(..).map(|planned| (planned.old, SkipReason::NoIssuer(issuer.to_owned())));
        self.skipped.extend(skipped);
    }

    /// Skips the renewals that `signing` may not issue.
    pub fn skip_refused(
        &mut self,
        dir: &CaDir,
        signing: &Signing,
        now: UnixTime,
        serial: Serial,
    ) -> Result<(), CaDirError> {
        let leaves = self.renewals.iter().map(|planned| &planned.renewal.leaf);
        let checks = dir.check_leaves(signing, leaves, now, serial)?;
        for (planned, check) in std::mem::take(&mut self.renewals).into_iter().zip(checks) {
            match check {
                Ok(()) => self.renewals.push(planned),
                Err(error) => self.skipped.push((planned.old, SkipReason::Refused(error))),
            }
        }
        Ok(())
    }
}

fn revoked_error(inventory: &Inventory, issued: &Issued, now: UnixTime) -> Diagnostic {
    let at = inventory.revocation(issued).map_or(now, |revoked| revoked.at);
    let diagnostic = CaDirError::AlreadyRevoked { serial: issued.serial, at }.explain();
    let role = issued.role;
    let name = in_shell(&issued.name);
    // The ledger has an absolute path for a file outside the directory.
    let outside = Some(std::path::Path::new(&issued.file))
        .filter(|file| file.is_absolute())
        .and_then(|file| file.parent());
    let output =
        outside.map(|dir| format!(" --output-dir {}", in_shell(&dir.to_string_lossy()))).unwrap_or_default();
    diagnostic.hint(format!(
        "run `certus cert issue --role {role} {name}{output} --force` to issue another with the same SANs"
    ))
}

/// Returns the newest certificate in the file of a replaced or revoked one.
fn successor_of(inventory: &Inventory, old: &Issued, now: UnixTime) -> Option<(Issued, CertStatus)> {
    let newest = inventory.statuses(now).into_iter().rfind(|(issued, _)| match old.file.is_empty() {
        true => issued.serial == old.serial,
        false => issued.file == old.file,
    });
    newest.map(|(issued, status)| (issued.clone(), status))
}
