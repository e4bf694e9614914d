//! Credentials with a certificate that an ACME CA or Vault has yet to issue. They begin with the last good
//! certificate, or without one: an ACME CA validates the names on the very listener that needs it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::error_code;
use certus_runtime::metrics::SourceStatus;
use certus_sources::acme::{Keeper, best_stored};
use certus_sources::publish::{Follow, Layer};
use certus_sources::{FilePaths, FileSource, MaterialSpec, Needs, OwnKeys, Pem, Source, Watch};
use certus_tls::{Clock, Credentials};
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::credentials::last_good::{InForce, LastGood, Origin, Served, StandIn};
use crate::credentials::material::source_of;

/// How long a start or a reload waits for Vault before the last good certificate stands in.
const VAULT_WAIT: Duration = Duration::from_secs(3);
/// The pause after a source could not start. A Vault source has its own backoff for refused requests.
const UNUSABLE_RETRY: Duration = Duration::from_secs(60);

/// A source whose first certificate may take long.
#[derive(Clone)]
pub enum Issuer {
    Acme(Keeper),
    Vault { spec: MaterialSpec, data_dir: PathBuf, keys: OwnKeys },
}

/// The first certificate of an issuer.
pub(crate) enum FirstCertificate {
    Ready(Watch),
    Awaited(BoxFuture<'static, Watch>),
}

impl Issuer {
    /// Starts the source. Waits only if the certificate is likely to come at once.
    pub(crate) async fn start(&self, clock: &Clock) -> FirstCertificate {
        let mut awaited = self.first(clock);
        let first = match self {
            Issuer::Acme(keeper) => stored(keeper, clock).await,
            Issuer::Vault { .. } => tokio::time::timeout(VAULT_WAIT, &mut awaited).await.ok(),
        };
        first.map_or(FirstCertificate::Awaited(awaited), FirstCertificate::Ready)
    }

    /// Waits for the first good certificate.
    fn first(&self, clock: &Clock) -> BoxFuture<'static, Watch> {
        let issuer = self.clone();
        let clock = clock.clone();
        match issuer {
            Issuer::Acme(keeper) => Box::pin(first_of_acme(keeper, clock)),
            Issuer::Vault { spec, data_dir, keys } => Box::pin(first_of_vault(spec, data_dir, keys, clock)),
        }
    }

    /// Waits for a certificate that `adopt` can put in force, beginning with `awaited`. A notification of `reload` restarts
    /// the request to Vault.
    pub(crate) async fn until_adopted<T>(
        &self,
        mut awaited: BoxFuture<'static, Watch>,
        reload: &Notify,
        clock: &Clock,
        adopt: impl Fn(Watch) -> Result<T, Diagnostic>,
    ) -> T {
        loop {
            let first = tokio::select! {
                source = awaited => Some(source),
                () = reload.notified() => None,
            };
            if let Some(source) = first {
                let why = match adopt(source) {
                    Ok(adopted) => return adopted,
                    Err(why) => why,
                };
                tracing::error!(code = %why.code, %why, "cannot use the new certificate");
                tokio::time::sleep(UNUSABLE_RETRY).await;
            }
            awaited = self.first(clock);
        }
    }

    pub(crate) fn origin(&self, source: &Watch) -> Origin {
        match self {
            Issuer::Acme(keeper) => {
                Origin::Files { cert: keeper.credentials_path(), key: keeper.credentials_path() }
            }
            Issuer::Vault { spec, .. } => Origin::of(spec, source),
        }
    }

    /// Returns the status of this source while `stand_in` serves, with the stand-in's expiry, which alerts
    /// must see.
    pub(crate) fn awaited_status(&self, stand_in: Option<&Watch>, clock: &Clock) -> SourceStatus {
        let why = match self {
            Issuer::Acme(_) => Diagnostic::new(error_code::ACME, "the ACME CA has issued no certificate yet"),
            Issuer::Vault { .. } => {
                Diagnostic::new(error_code::VAULT, "Vault has provided no certificate yet")
            }
        };
        let served = stand_in.map(|source| source.status().borrow().clone());
        let why = match served.as_ref().and_then(|served| served.not_after) {
            Some(end) => why.fact("the last good certificate serves until", end),
            None => why,
        };
        let mut status = SourceStatus::awaited(clock(), why);
        if let Some(served) = served {
            status.not_before = served.not_before;
            status.not_after = served.not_after;
        }
        status
    }
}

/// Reads the keeper's certificate, if it has a good one. The keeper's `key_type` decides its key.
async fn stored(keeper: &Keeper, clock: &Clock) -> Option<Watch> {
    let path = Some(keeper.credentials_path()).filter(|path| path.exists())?;
    // Not as a bundle: the CA's chain must never become a trusted root for client certificates.
    let source = FileSource::new(FilePaths::separate(&path, &path, None::<PathBuf>), Needs::IDENTITY).ok()?;
    let started = Source::from(source).start(certus_sources::OwnKeys::default(), clock.clone()).await;
    let started = started.inspect_err(|error| {
        let why = error.explain();
        tracing::warn!(code = %why.code, %why, "cannot use the stored certificate of an ACME CA");
    });
    started.ok()
}

async fn first_of_acme(keeper: Keeper, clock: Clock) -> Watch {
    let mut status = keeper.status();
    status.mark_changed();
    while status.changed().await.is_ok() {
        if let Some(source) = stored(&keeper, &clock).await {
            return source;
        }
    }
    // The keeper was stopped.
    std::future::pending().await
}

async fn first_of_vault(spec: MaterialSpec, data_dir: PathBuf, keys: OwnKeys, clock: Clock) -> Watch {
    loop {
        let started = match source_of(&spec, Some(&data_dir)) {
            Ok(Source::Vault(vault)) => {
                Source::Vault(vault.patient()).start(keys.clone(), clock.clone()).await
            }
            Ok(source) => source.start(keys.clone(), clock.clone()).await,
            Err(error) => Err(error),
        };
        match started.map_err(Diagnostic::from) {
            Ok(source) => return source,
            Err(why) => {
                tracing::warn!(code = %why.code, %why, hint = why.hint, "cannot use the certificate of Vault")
            }
        }
        tokio::time::sleep(UNUSABLE_RETRY).await;
    }
}

/// Returns a certificate of an earlier configuration that has some of the keeper's names. For endpoints
/// without a record of what they served.
pub async fn related_stand_in(keeper: &Keeper, data_dir: &Path, clock: &Clock) -> Option<StandIn> {
    let file = best_stored(data_dir, &keeper.names(), clock())?;
    LastGood::read(Origin::Files { cert: file.clone(), key: file }, clock).await?.stand_in(None, clock).await
}

/// Credentials that follow a source.
pub struct Issued {
    pub credentials: Credentials,
    pub status: watch::Receiver<SourceStatus>,
    pub(crate) in_force: InForce,
    /// Makes the source ask its server now.
    pub(crate) reload: Arc<Notify>,
}

/// The inputs of [`Issued`] credentials.
pub struct Succession {
    /// Provides the roots if nothing else does.
    pub base: Credentials,
    pub issuer: Issuer,
    pub stand_in: Option<StandIn>,
    /// The trusted roots to use with a certificate of an ACME CA.
    pub ca: Option<Pem>,
    /// Is notified when the stand-in is replaced.
    pub served: Option<Served>,
    pub stop: CancellationToken,
}

impl Succession {
    /// Follows the issuer's certificate until `stop`. A stored one is in force at once.
    ///
    /// # Errors
    /// The trusted roots cannot be used.
    pub async fn start(self) -> Result<Issued, Diagnostic> {
        let Succession { base, issuer, stand_in, ca, served, stop } = self;
        let clock = base.clock().clone();
        let mut roots = Vec::new();
        if ca.is_some() {
            let source = source_of(&MaterialSpec { ca, ..MaterialSpec::default() }, None)?;
            let source = source.start(certus_sources::OwnKeys::default(), clock.clone()).await;
            roots.push(Arc::new(source?));
        }
        let lends_identity = stand_in.as_ref().is_some_and(|stand_in| stand_in.last_good.is_of_cluster());
        let (last_good, source) = stand_in.map_or((None, None), |one| (Some(one.last_good), one.source));
        let (sender, status) = watch::channel(issuer.awaited_status(source.as_deref(), &clock));
        let sources = source.into_iter().chain(roots.clone()).collect();
        let layer = Follow { base, lends_identity, stop: stop.clone() }.over(sources)?;
        let in_force = InForce::new(last_good.into());
        let reload = Arc::new(Notify::new());
        let issued = Issued {
            credentials: layer.credentials(),
            status,
            in_force: in_force.clone(),
            reload: reload.clone(),
        };
        let follower = Follower { layer, roots, issuer, sender, in_force, reload, served };
        let following: BoxFuture<'static, ()> = match follower.issuer.start(&clock).await {
            FirstCertificate::Ready(source) => {
                let source = follower.adopt(source)?;
                Box::pin(async move { follower.follow(&source).await })
            }
            FirstCertificate::Awaited(awaited) => Box::pin(follower.wait(awaited, clock)),
        };
        tokio::spawn(async move { stop.run_until_cancelled(following).await.unwrap_or_default() });
        Ok(issued)
    }
}

struct Follower {
    layer: Arc<Layer>,
    roots: Vec<Arc<Watch>>,
    issuer: Issuer,
    sender: watch::Sender<SourceStatus>,
    in_force: InForce,
    reload: Arc<Notify>,
    served: Option<Served>,
}

impl Follower {
    async fn wait(self, awaited: BoxFuture<'static, Watch>, clock: Clock) {
        if self.in_force.lock().is_some() {
            tracing::info!("the last good certificate serves until its successor is issued");
        }
        let source =
            self.issuer.until_adopted(awaited, &self.reload, &clock, |source| self.adopt(source)).await;
        self.follow(&source).await;
    }

    /// Puts the issuer's certificate in force. From then on new ones follow by themselves.
    fn adopt(&self, source: Watch) -> Result<Arc<Watch>, Diagnostic> {
        let source = Arc::new(source);
        self.layer.switch([vec![source.clone()], self.roots.clone()].concat())?;
        self.sender.send_replace(source.status().borrow().clone());
        *self.in_force.lock() = Some(LastGood::of(self.issuer.origin(&source), &source));
        if let Some(served) = &self.served {
            served.store();
        }
        Ok(source)
    }

    async fn follow(&self, source: &Watch) {
        let mut status = source.status();
        let mut issued = match &self.issuer {
            Issuer::Acme(keeper) => Some(keeper.status()),
            Issuer::Vault { .. } => None,
        };
        loop {
            tokio::select! {
                changed = status.changed() => match changed {
                    Ok(()) => drop(self.sender.send_replace(status.borrow().clone())),
                    Err(_) => return,
                },
                // Polling would find the new certificate, too, but later.
                Some(()) = async { issued.as_mut()?.changed().await.ok() } => source.reload(),
                () = self.reload.notified() => source.reload(),
            }
        }
    }
}
