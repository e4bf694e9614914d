//! Trust and renewed credentials that are in force but not yet stored. They stay in memory until the disk can be
//! written.
//!
//! A restart would load the previous ones. A manager still renews the previous certificate, as long as
//! it is valid and at most one successor was issued. So no further renewal is requested until the disk is
//! written.

use std::sync::Arc;
use std::time::Duration;

use certus_client::files::{IdentityDir, NewCredentials};
use certus_os::files::FileError;
use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Certificate, UnixTime, error_code};
use tokio::task::spawn_blocking;

use super::CredentialTask;
use crate::member::renew::{RenewError, Renewed};

/// The pauses between attempts to write. A write takes milliseconds, and a restart before it loses a revocation.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
const HINT: &str = "free or repair the disk before this node restarts: df, dmesg";

/// The state of a node's credentials on disk.
pub(crate) struct Disk {
    /// The expiry of the stored certificate, which a restart would load.
    not_after: UnixTime,
    unsaved: Option<Unsaved>,
    /// True if the credentials in force are not stored yet, also while they are being written.
    is_outdated: bool,
    /// True if disk space is reserved for the next renewal.
    has_reserve: bool,
    /// Why the trust in force is not stored.
    trust_fault: Option<FileError>,
    /// Why the files for other programs lack the stored certificate.
    derived_fault: Option<FileError>,
    /// The consecutive attempts after which something was left to write.
    failures: u32,
}

/// Credentials that are in force and could not be written.
struct Unsaved {
    renewed: Renewed,
    leaf: Certificate,
    why: Arc<FileError>,
}

impl Disk {
    /// Returns the state after a start: the certificate in force is the stored certificate.
    pub(crate) fn with_stored(leaf: &Certificate) -> Disk {
        Disk {
            not_after: leaf.not_after,
            unsaved: None,
            is_outdated: false,
            has_reserve: true,
            trust_fault: None,
            derived_fault: None,
            failures: 0,
        }
    }

    /// Returns the write error that delays the next renewal, if there is one.
    pub(super) fn blocks_renewal(&self, now: UnixTime) -> Option<RenewError> {
        let unsaved = self.unsaved.as_ref().filter(|_| now < self.not_after)?;
        Some(RenewError::File(unsaved.why.clone()))
    }

    /// Returns the longest time until the next write attempt.
    pub(super) fn pause(&self) -> Duration {
        if self.failures > 0 { RETRY.pause(self.failures) } else { Duration::MAX }
    }

    fn lacks_files(&self) -> bool {
        self.trust_fault.is_some() || self.derived_fault.is_some()
    }
}

impl CredentialTask {
    /// Stores renewed credentials, or keeps them in memory. Logs only the first failure and the later
    /// success.
    pub(super) async fn save(&mut self, renewed: Renewed, leaf: Certificate) -> Result<(), RenewError> {
        let was_unsaved = self.disk.is_outdated;
        let dir = self.dir.clone();
        let ownership = self.ownership.clone();
        let bundle = self.publisher.current().bundle().clone();
        let written = spawn_blocking(move || {
            let new = NewCredentials { key: &renewed.key, chain: &renewed.chain, bundle: &bundle };
            (ownership.write(|| dir.store_renewed(&new)), renewed)
        });
        let (written, renewed) = written.await.map_err(|_| RenewError::Ended)?;
        // Another process may own the directory by now. It renews by itself.
        match written.ok_or(RenewError::Ended)? {
            Ok(()) => {
                if was_unsaved {
                    tracing::info!(not_after = %leaf.not_after, "the renewed certificate is stored now");
                }
                self.disk.not_after = leaf.not_after;
                self.disk.unsaved = None;
                self.metrics.unsaved(false);
                // On a full disk, only the credentials have reserved space.
                self.save_trust().await;
            }
            Err(error) => self.disk.unsaved = Some(Unsaved { renewed, leaf, why: Arc::new(error) }),
        }
        let warning = self.disk.warning();
        self.disk.is_outdated = warning.is_some();
        if let Some(why) = warning.as_ref().filter(|_| !was_unsaved) {
            tracing::warn!(code = %why.code, %why, hint = why.hint,
                "the renewed certificate is in force, but not stored");
        }
        self.metrics.unsaved(warning.is_some());
        self.report_disk();
        Ok(())
    }

    /// Stores the trust in force, and the files that other programs read. Logs only the first failure and the later
    /// success.
    pub(super) async fn save_trust(&mut self) {
        let bundle = self.publisher.current().bundle().clone();
        let written = self.write(move |dir| {
            dir.store_bundle(&bundle)?;
            Ok(dir.restore_derived(&bundle).err())
        });
        // Another process that owns the directory stores its own trust.
        let written = written.await.unwrap_or(Ok(None));
        match (&written, &self.disk.trust_fault) {
            (Err(error), None) => {
                let why = error.explain();
                tracing::error!(code = %why.code, %why, hint = HINT,
                    "a trust update is in force, but cannot be stored; trying again");
            }
            (Ok(_), Some(_)) => tracing::info!("stored the trust update"),
            _ => {}
        }
        (self.disk.trust_fault, self.disk.derived_fault) = match written {
            Ok(derived_fault) => (None, derived_fault),
            Err(error) => (Some(error), None),
        };
        self.report_disk();
    }

    fn report_disk(&self) {
        let explain = |error: &FileError, message: &str| {
            let why = Diagnostic::new(error_code::DISK_ROOM, message).hint(HINT);
            Diagnostic { facts: error.explain().facts, ..why }
        };
        let trust = self.disk.trust_fault.as_ref().map(|error| {
            explain(
                error,
                "a trust update is in force, but not stored: a restart without a manager would lose it",
            )
        });
        let derived = self
            .disk
            .derived_fault
            .as_ref()
            .map(|error| explain(error, "the files that applications read lack the renewed certificate"));
        self.state.send_modify(|state| {
            state.unsaved_trust = trust;
            state.unsaved_certificate = self.disk.warning().or(derived);
        });
    }

    /// Repeats failed writes, and reserves disk space for the next renewal.
    pub(super) async fn retry_disk(&mut self) {
        self.save_unsaved().await;
        if !self.is_removed() && !self.ownership.is_handed_over() && !self.disk.is_outdated {
            self.reserve().await;
        }
        let is_done = !self.disk.is_outdated && !self.disk.lacks_files() && self.disk.has_reserve;
        self.disk.failures = if is_done { 0 } else { self.disk.failures.saturating_add(1) };
    }

    /// Makes a last attempt at the failed writes.
    pub(super) async fn save_before_stop(&mut self) {
        self.save_unsaved().await;
        if let Some(why) = self.disk.trust_fault.as_ref().map(Explain::explain) {
            tracing::error!(code = %why.code, %why, hint = "free or repair the disk, and start this node while a manager runs",
                "stopping with a trust update that is not stored");
        }
    }

    async fn save_unsaved(&mut self) {
        if self.disk.lacks_files() {
            self.save_trust().await;
        }
        // Writing credentials would delete the mark that they are removed.
        let may_write = !self.is_removed() && !self.ownership.is_handed_over();
        if let Some(Unsaved { renewed, leaf, .. }) = self.disk.unsaved.take_if(|_| may_write) {
            // Fails only if the process is stopping.
            let _ = self.save(renewed, leaf).await;
        }
    }

    async fn reserve(&mut self) {
        let Some(Err(error)) = self.write(IdentityDir::reserve).await else {
            self.disk.has_reserve = true;
            return;
        };
        if std::mem::replace(&mut self.disk.has_reserve, false) {
            let why = error.explain();
            tracing::warn!(code = %why.code, %why, hint = why.hint,
                "not enough disk space for the next certificate renewal");
        }
    }
}

impl Disk {
    fn warning(&self) -> Option<Diagnostic> {
        let unsaved = self.unsaved.as_ref()?;
        let diagnostic = Diagnostic::new(
            error_code::DISK_ROOM,
            "the renewed certificate is in memory only: writing it to the disk failed",
        );
        let mut diagnostic = diagnostic.fact("stored certificate expires", self.not_after);
        diagnostic.facts.extend(unsaved.why.explain().facts);
        Some(diagnostic.hint(HINT))
    }
}
