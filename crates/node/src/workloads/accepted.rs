//! Remembers across a restart of the worker which certificate, roots and CRLs a workload's Envoy has accepted.
//!
//! Envoy goes on serving with them, and connects again only after a pause. New CAs and rotations must wait for it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use certus_os::files::{FileError, data_file, modes};
use certus_pki::{CertId, Explain};
use certus_runtime::ownership::Ownership;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use crate::member::dependents::{InForce, Reporter};

/// An Envoy that has not connected after this time is gone. Its longest pause is 30 seconds.
const RECONNECTS_WITHIN: Duration = Duration::from_secs(45);

/// The latest secret of each kind that Envoy has accepted. It gets each on a stream of its own.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Accepted {
    /// The key hash of the issuer, and the serial number.
    certificate: Option<(String, String)>,
    /// The key hashes of the roots, and the authority key identifiers of the CRLs.
    trust: Option<(Vec<String>, Vec<Vec<u8>>)>,
}

impl Accepted {
    /// Adds the content of a response that Envoy has acknowledged.
    pub(super) fn add(&mut self, content: &InForce) {
        let roots = content.roots.as_ref().map(|roots| roots.iter().map(ToString::to_string).collect());
        let newer = Accepted {
            certificate: content.certs.first().map(|id| (id.issuer.to_string(), id.serial.to_string())),
            trust: roots.zip(content.lists.clone()),
        };
        *self = newer.or(self);
    }

    fn or(self, older: &Accepted) -> Accepted {
        Accepted {
            certificate: self.certificate.or_else(|| older.certificate.clone()),
            trust: self.trust.or_else(|| older.trust.clone()),
        }
    }

    fn in_force(&self) -> InForce {
        let id = |(issuer, serial): &(String, String)| {
            Some(CertId { issuer: issuer.parse().ok()?, serial: serial.parse().ok()? })
        };
        let (roots, lists) = self.trust.clone().unzip();
        InForce {
            roots: roots.map(|roots| roots.iter().filter_map(|root| root.parse().ok()).collect()),
            lists,
            certs: self.certificate.iter().filter_map(id).collect(),
            ..InForce::default()
        }
    }
}

/// Reports what `file` has until Envoy has accepted newer secrets or is gone, and saves the `current` ones there.
pub(super) async fn keep(
    file: PathBuf,
    ownership: Ownership,
    reporter: Reporter,
    mut current: watch::Receiver<Accepted>,
) {
    let gone_at = Instant::now() + RECONNECTS_WITHIN;
    let path = file.clone();
    let mut former = spawn_blocking(move || read(&path)).await.ok().flatten().unwrap_or_default();
    let mut saved = former.clone();
    loop {
        let newest = current.borrow_and_update().clone();
        former.certificate.take_if(|_| newest.certificate.is_some());
        former.trust.take_if(|_| newest.trust.is_some());
        reporter.set(former.in_force(), None);
        reporter.set_complete(true);
        let all = newest.or(&former);
        if all != saved {
            saved = all.clone();
            let (path, ownership) = (file.clone(), ownership.clone());
            if let Ok(Some(Err(error))) = spawn_blocking(move || ownership.write(|| save(&path, &all))).await
            {
                tracing::warn!(why = %error.explain(), "cannot remember which secrets Envoy has");
            }
        }
        tokio::select! {
            Ok(()) = current.changed() => {}
            () = sleep_until(gone_at), if former != Accepted::default() => former = Accepted::default(),
            else => return,
        }
    }
}

fn read(file: &Path) -> Option<Accepted> {
    serde_json::from_slice(&data_file::read(file).ok()??).ok()
}

fn save(file: &Path, accepted: &Accepted) -> Result<(), FileError> {
    file.parent().map_or(Ok(()), modes::make_own_dir)?;
    data_file::write(file, &serde_json::to_vec(accepted).expect("texts and numbers are valid JSON"))
}
