//! The sources of an agent's own credentials: files or texts from its configuration, or a certificate that is
//! made at start if none is configured. A reload can replace them.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use certus_pki::KeyPolicy;
use certus_pki::diagnostic::Diagnostic;
use certus_runtime::metrics::SourceStatus;
use certus_runtime::report::audit::Trail;
use certus_sources::publish::{Follow, Layer, empty_credentials, sweep};
use certus_sources::{Ephemeral, MaterialSpec, OwnKeys, Source, SourceError, Watch, check_own};
use certus_tls::{Clock, Credentials, CutRecord};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::credentials::issued::{FirstCertificate, Issuer};
use crate::credentials::last_good::{InForce, LastGood, Origin, Served, User};
use crate::credentials::material::{is_of_vault, label, source_of};

/// The sources of an agent's own credentials.
pub struct OwnSources {
    /// The name in a certificate that is made at start.
    name: String,
    /// Where certificates from Vault are stored.
    data_dir: Option<PathBuf>,
    clock: Clock,
    layer: Arc<Layer>,
    current: Mutex<Arc<LoadedSources>>,
    /// The sources that a reload is about to put in force.
    next: Mutex<Weak<LoadedSources>>,
    /// The audit trail for generations that the sources reject.
    trail: OnceLock<Trail>,
    in_force: InForce,
}

/// Sources that were read once and are watched.
pub struct LoadedSources {
    spec: MaterialSpec,
    /// Which keys a configured certificate may have. A generated one has a key that every peer accepts.
    keys: OwnKeys,
    configured: Option<Arc<Watch>>,
    /// Present if no certificate is configured.
    generated: Option<Arc<Watch>>,
    /// None for a generated certificate, which no other process can serve.
    last_good: Option<LastGood>,
    /// Present if `configured` stands in for a certificate of Vault.
    awaited: Option<Awaited>,
}

/// A certificate that Vault has not provided yet.
struct Awaited {
    issuer: Issuer,
    /// Taken by the task that waits for it.
    first: Mutex<Option<BoxFuture<'static, Watch>>>,
    reload: Notify,
    stop: CancellationToken,
}

impl LoadedSources {
    /// Creates the sources of a configuration that names a certificate.
    fn of(spec: MaterialSpec, keys: OwnKeys, origin: Origin, source: Watch) -> LoadedSources {
        let last_good = Some(LastGood::of(origin, &source));
        LoadedSources {
            spec,
            keys,
            configured: Some(Arc::new(source)),
            generated: None,
            last_good,
            awaited: None,
        }
    }

    fn all(&self) -> Vec<Arc<Watch>> {
        self.configured.iter().chain(&self.generated).cloned().collect()
    }

    /// Returns all sources with their names. The source of the certificate is named `own`.
    fn named(&self) -> Vec<(String, Arc<Watch>)> {
        let own = |source: &Arc<Watch>| ("own".to_owned(), source.clone());
        match (&self.configured, &self.generated) {
            (Some(roots), Some(generated)) => {
                vec![own(generated), (label(&self.spec), roots.clone())]
            }
            (configured, generated) => configured.iter().chain(generated).map(own).collect(),
        }
    }
}

impl OwnSources {
    /// Reads what `spec` names, generates a certificate if it names none, and publishes both until `stop`.
    ///
    /// # Errors
    /// The configured material cannot be used.
    pub async fn start(
        spec: &MaterialSpec,
        clock: Clock,
        name: &str,
        data_dir: Option<&Path>,
        stop: CancellationToken,
    ) -> Result<OwnSources, Diagnostic> {
        let loaded = match load_with_stand_in(spec, &clock, data_dir, &stop).await {
            Some(loaded) => Arc::new(loaded),
            None => Arc::new(load(spec, &clock, name, data_dir, None).await?),
        };
        let in_force = InForce::new(loaded.last_good.clone().into());
        let follow = Follow { base: empty_credentials(clock.clone()), lends_identity: true, stop };
        let layer = follow.over(loaded.all())?;
        sweep(layer.credentials());
        let current = Mutex::new(loaded);
        let next = Mutex::default();
        let name = name.to_owned();
        let data_dir = data_dir.map(Path::to_owned);
        let trail = OnceLock::new();
        Ok(OwnSources { name, data_dir, clock, layer, current, next, trail, in_force })
    }

    /// Returns the configured certificate in force.
    pub(crate) fn in_force(&self) -> InForce {
        self.in_force.clone()
    }

    /// Replaces the stand-in, if there is one, as soon as Vault provides a certificate.
    pub(crate) fn await_successor(self: &Arc<OwnSources>, served: Served) {
        let current = self.current();
        let sources = self.clone();
        tokio::spawn(async move {
            let LoadedSources { spec, keys, awaited, .. } = &*current;
            let Awaited { issuer, first, reload, stop } = awaited.as_ref()?;
            let first = first.lock().take()?;
            let adopt = |source| {
                let next = LoadedSources::of(spec.clone(), keys.clone(), issuer.origin(&source), source);
                sources.switch(Arc::new(next)).map(|_| served.store())
            };
            stop.run_until_cancelled(issuer.until_adopted(first, reload, &sources.clock, adopt)).await
        });
    }

    pub fn credentials(&self) -> Credentials {
        self.layer.credentials()
    }

    /// Reads what another configuration names. Returns `None` if that is the same as now. A generated
    /// certificate is kept if the new configuration names none either. [`OwnSources::switch`] puts the result
    /// in force.
    ///
    /// # Errors
    /// The material cannot be used.
    pub async fn next(&self, spec: &MaterialSpec) -> Result<Option<Arc<LoadedSources>>, Diagnostic> {
        let current = self.current();
        if current.spec == *spec {
            return Ok(None);
        }
        let next = Arc::new(
            load(spec, &self.clock, &self.name, self.data_dir.as_deref(), current.generated.clone()).await?,
        );
        self.layer.check(&next.all())?;
        *self.next.lock() = Arc::downgrade(&next);
        Ok(Some(next))
    }

    /// Returns the credentials that another configuration would bring, until `stop`. No connection uses them.
    ///
    /// # Errors
    /// The material cannot be used.
    pub async fn candidate(
        &self,
        spec: &MaterialSpec,
        stop: CancellationToken,
    ) -> Result<Credentials, Diagnostic> {
        if self.current().spec == *spec {
            return Ok(self.credentials());
        }
        let candidate =
            OwnSources::start(spec, self.clock.clone(), &self.name, self.data_dir.as_deref(), stop).await?;
        Ok(candidate.credentials())
    }

    /// Puts the result of [`OwnSources::next`] in force. Open connections end by their rules for policies and
    /// rotations. Returns those that were cut.
    ///
    /// # Errors
    /// The material can no longer be used. Then nothing has changed.
    pub fn switch(&self, next: Arc<LoadedSources>) -> Result<Vec<CutRecord>, Diagnostic> {
        let cuts = self.layer.switch(next.all())?;
        let before = std::mem::replace(&mut *self.current.lock(), next.clone());
        if let Some(awaited) = &before.awaited {
            awaited.stop.cancel();
        }
        self.in_force.lock().clone_from(&next.last_good);
        if let Some(trail) = self.trail.get() {
            let known = before.all();
            let is_new = |source: &Arc<Watch>| !known.iter().any(|known| Arc::ptr_eq(known, source));
            next.named()
                .into_iter()
                .filter(|(_, source)| is_new(source))
                .for_each(|(name, source)| follow(trail, name, &source));
        }
        Ok(cuts)
    }

    /// Reports generations that these sources reject to `trail`.
    pub(crate) fn report_to(&self, trail: Trail) {
        let trail = self.trail.get_or_init(|| trail);
        self.current().named().into_iter().for_each(|(name, source)| follow(trail, name, &source));
    }

    /// Checks that the configured certificate has one of these keys; the next certificate, if a reload is
    /// about to replace it.
    ///
    /// # Errors
    /// [`SourceError::KeyKind`], with the expected and the actual key.
    pub(crate) fn check_keys(&self, keys: KeyPolicy) -> Result<(), SourceError> {
        let next = self.next.lock().upgrade();
        let loaded = next.unwrap_or_else(|| self.current());
        let configured = loaded.configured.as_ref().filter(|_| loaded.spec.cert.is_some());
        let material = configured.map(|source| source.current());
        let pair = material.as_ref().and_then(|material| material.pair());
        pair.map_or(Ok(()), |pair| check_own(keys, pair.leaf()))
    }

    /// Requires that a configured certificate has one of these keys, from the next generation on.
    pub(crate) fn require_keys(&self, keys: KeyPolicy) {
        self.current().keys.set(keys);
    }

    /// Asks Vault now, if it provides the certificate.
    pub(crate) fn refresh_sources(&self) {
        let current = self.current();
        if let Some(awaited) = &current.awaited {
            awaited.reload.notify_one();
        } else if let Some(source) = current.configured.as_ref().filter(|_| is_of_vault(&current.spec)) {
            source.reload();
        }
    }

    /// Returns the status of each source. The source of the certificate is named `own`.
    pub(crate) fn statuses(&self) -> Vec<(String, SourceStatus)> {
        let current = self.current();
        let status = |source: &Watch| match &current.awaited {
            Some(awaited) => awaited.issuer.awaited_status(Some(source), &self.clock),
            None => source.status().borrow().clone(),
        };
        current.named().into_iter().map(|(name, source)| (name, status(&source))).collect()
    }

    fn current(&self) -> Arc<LoadedSources> {
        self.current.lock().clone()
    }
}

fn follow(trail: &Trail, name: String, source: &Watch) {
    trail.follow(name, source.status());
}

/// Starts a source at Vault, if the certificate of the last process can stand in for it.
async fn load_with_stand_in(
    spec: &MaterialSpec,
    clock: &Clock,
    data_dir: Option<&Path>,
    stop: &CancellationToken,
) -> Option<LoadedSources> {
    let data_dir = data_dir.filter(|_| is_of_vault(spec))?;
    let last_good = LastGood::stored(data_dir, &User::node(), clock).await?;
    let stand_in = last_good.stand_in(spec.ca.as_ref(), clock).await?;
    let spec = spec.clone();
    let keys = OwnKeys::new(KeyPolicy::any());
    let issuer = Issuer::Vault { spec: spec.clone(), data_dir: data_dir.to_owned(), keys: keys.clone() };
    let first = match issuer.start(clock).await {
        FirstCertificate::Ready(source) => {
            return Some(LoadedSources::of(spec, keys, issuer.origin(&source), source));
        }
        FirstCertificate::Awaited(first) => Mutex::new(Some(first)),
    };
    tracing::info!("the last good certificate serves until its successor is issued");
    let awaited = Some(Awaited { issuer, first, reload: Notify::new(), stop: stop.child_token() });
    let configured = stand_in.source;
    let last_good = Some(stand_in.last_good);
    Some(LoadedSources { spec, keys, configured, generated: None, last_good, awaited })
}

/// Reads what `spec` names. If it names no certificate, uses `generated` or generates one.
async fn load(
    spec: &MaterialSpec,
    clock: &Clock,
    name: &str,
    data_dir: Option<&Path>,
    generated: Option<Arc<Watch>>,
) -> Result<LoadedSources, Diagnostic> {
    let keys = OwnKeys::new(KeyPolicy::any());
    let start = async |source: Source, keys: OwnKeys| {
        let started = source.start(keys, clock.clone()).await;
        started.map(Arc::new).map_err(Diagnostic::from)
    };
    let configured = None;
    let last_good = None;
    let awaited = None;
    let mut loaded = LoadedSources {
        spec: spec.clone(),
        keys: keys.clone(),
        configured,
        generated: None,
        last_good,
        awaited,
    };
    if !spec.is_empty() {
        let source = source_of(spec, data_dir)?;
        let source = start(source, keys).await?;
        loaded.last_good = spec.cert.is_some().then(|| LastGood::of(Origin::of(spec, &source), &source));
        loaded.configured = Some(source);
    }
    if spec.cert.is_none() {
        loaded.generated = match generated {
            Some(generated) => Some(generated),
            None => {
                let generated = Ephemeral::new(name, [])?;
                Some(start(generated.into(), OwnKeys::new(KeyPolicy::any())).await?)
            }
        };
    }
    Ok(loaded)
}
