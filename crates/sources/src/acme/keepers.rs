//! The keepers of a node: one for each CA and set of names, however many listeners use the certificate.

use std::sync::{Arc, Weak};

use certus_pki::diagnostic::Diagnostic;
use parking_lot::Mutex;

use super::AcmeSpec;
use super::claims::Claims;
use super::context::{AcmeContext, ListenerCertificate};
use super::keeper::{Keeper, RunningKeeper};
use super::store::{Store, mark_unused};

/// All keepers of a node. Cheap to clone; clones share them.
#[derive(Clone)]
pub struct Keepers {
    context: AcmeContext,
    claims: Claims,
    running: Arc<Mutex<Vec<Weak<RunningKeeper>>>>,
}

impl Keepers {
    /// Returns an empty set of keepers.
    pub fn new(context: AcmeContext) -> Keepers {
        Keepers { context, claims: Claims::default(), running: Arc::default() }
    }

    /// Returns the keeper of a certificate, and starts one if there is none. The keeper stops when its last
    /// user drops it.
    ///
    /// # Errors
    /// The directory cannot be used, or there are no roots to verify the CA with.
    pub fn get_or_start(&self, wanted: &ListenerCertificate) -> Result<Keeper, Diagnostic> {
        let dir = self.context.data_dir.join("acme");
        let mut running = self.running.lock();
        running.retain(|keeper| keeper.strong_count() > 0);
        let known = running.iter().filter_map(Weak::upgrade).find(|one| one.store.is_for(&dir, &wanted.spec));
        if let Some(known) = known {
            return Ok(known);
        }
        let store = Store::open(&dir, &wanted.spec, self.context.ownership.clone())?;
        let keeper = RunningKeeper::start(wanted.clone(), store, &self.context, self.claims.clone())?;
        running.push(Arc::downgrade(&keeper));
        Ok(keeper)
    }

    /// Applies a new configuration, and stops the keepers of certificates that it lacks. If two listeners configure one
    /// certificate differently, the first wins.
    pub fn configure<'a>(&self, all: impl Iterator<Item = &'a ListenerCertificate> + Clone) {
        let dir = self.context.data_dir.join("acme");
        self.running.lock().retain(|keeper| {
            let Some(keeper) = keeper.upgrade() else { return false };
            let wanted = all.clone().find(|wanted| keeper.store.is_for(&dir, &wanted.spec));
            match wanted {
                Some(wanted) => keeper.configure(wanted),
                // Open connections may still hold the keeper.
                None => keeper.renewal.stop(),
            }
            wanted.is_some()
        });
        let specs: Vec<&AcmeSpec> = all.map(|wanted| &wanted.spec).collect();
        self.context.ownership.write(|| mark_unused(&self.context.data_dir, &specs));
    }

    /// Returns the keepers that listeners still use.
    pub fn running(&self) -> Vec<Keeper> {
        self.running.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
