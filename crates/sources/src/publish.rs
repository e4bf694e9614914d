//! Publishes credentials from sources, and follows their changes. Each generation is published as a whole or
//! not at all.

use std::sync::{Arc, Weak};
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Bundle, Epoch, Root, error_code};
use certus_runtime::metrics::SourceStatus;
use certus_tls::{
    ChangedBy, Credentials, CutRecord, Follower, Identity, Publisher, Snapshot, sweep_each_second,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::{Material, OwnKeys, Pair, Source, Watch};

/// How soon connections are closed after their revocation list has become outdated.
const OUTDATED_POLL: Duration = Duration::from_secs(1);

/// Credentials that follow a source.
pub struct Following {
    /// The credentials in force.
    pub credentials: Credentials,
    /// The status of their source.
    pub status: watch::Receiver<SourceStatus>,
    /// Triggers a reload.
    pub reload: Arc<Notify>,
}

impl Following {
    /// Closes connections when their certificates expire, if no other task does that: the base is
    /// [`empty_credentials`].
    pub fn swept(self) -> Following {
        sweep(self.credentials.clone());
        self
    }
}

/// Starts a task that closes connections when their certificates expire. The registry reports the cuts.
pub fn sweep(credentials: Credentials) {
    tokio::spawn(sweep_each_second(credentials, drop));
}

/// The parameters for following a source.
pub struct Follow {
    /// The credentials that provide the parts that a generation lacks.
    pub base: Credentials,
    /// True if the identity may come from the base, too.
    pub lends_identity: bool,
    /// The token that stops the following.
    pub stop: CancellationToken,
}

/// Published credentials that combine several sources with a base. Lives until it is stopped.
pub struct Layer {
    follow: Follow,
    publisher: Publisher,
    published: Mutex<Published>,
}

/// The sources of the published snapshot.
struct Published {
    revision: u64,
    sources: Vec<Arc<Watch>>,
}

/// The current materials of the sources. Each part comes from the first that has it.
struct Materials(Vec<Arc<Material>>);

impl Materials {
    fn by(sources: &[Arc<Watch>]) -> Materials {
        Materials(sources.iter().map(|source| source.current()).collect())
    }

    fn pair(&self) -> Option<&Pair> {
        self.0.iter().find_map(|material| material.pair())
    }

    fn roots(&self) -> &[Root] {
        self.0.iter().map(|material| material.roots()).find(|roots| !roots.is_empty()).unwrap_or_default()
    }
}

impl Layer {
    /// Returns the credentials in force.
    pub fn credentials(&self) -> Credentials {
        self.publisher.credentials()
    }

    /// Replaces the sources after a change of the configuration. Returns the connections that this cut.
    ///
    /// # Errors
    /// The new material is unusable. Nothing has changed then.
    pub fn switch(self: &Arc<Layer>, sources: Vec<Arc<Watch>>) -> Result<Vec<CutRecord>, Diagnostic> {
        let mut published = self.published();
        let next = Published { revision: published.revision, sources };
        let before = std::mem::replace(&mut *published, next);
        let outcome = self.publish(&mut published, ChangedBy::Configuration);
        match &outcome {
            Ok(_) => {
                let is_new = |one: &&Arc<Watch>| !before.sources.iter().any(|known| Arc::ptr_eq(known, one));
                published.sources.iter().filter(is_new).for_each(|source| self.follow_source(source));
            }
            Err(_) => *published = before,
        }
        outcome
    }

    /// Checks whether [`Layer::switch`] would accept `sources` now.
    ///
    /// # Errors
    /// The material is unusable.
    pub fn check(&self, sources: &[Arc<Watch>]) -> Result<(), Diagnostic> {
        let last = self.publisher.current();
        let revision = self.published().revision + 1;
        let next = self.follow.snapshot(&Materials::by(sources), Some(&last), revision)?;
        self.publisher.check(&next).map_err(Diagnostic::from)
    }

    /// Publishes every new generation of `source`.
    fn follow_source(self: &Arc<Layer>, source: &Watch) {
        if source.current().revocation_lists().is_some() {
            tokio::spawn(enforce_outdated(Arc::downgrade(self)));
        }
        let layer = Arc::downgrade(self);
        let mut material = source.material();
        tokio::spawn(async move {
            while material.changed().await.is_ok() {
                let Some(layer) = layer.upgrade() else { return };
                if let Some(cuts) = layer.publish_or_keep(ChangedBy::Authority) {
                    tracing::info!(cut = cuts.len(), "new certificates or roots are in force");
                }
            }
        });
    }

    fn publish_or_keep(&self, by: ChangedBy) -> Option<Vec<CutRecord>> {
        let outcome = self.publish(&mut self.published(), by);
        if let Err(why) = &outcome {
            tracing::error!(code = %why.code, %why,
                "cannot use the new certificates or roots; the old ones stay in force");
        }
        outcome.ok()
    }

    fn publish(&self, published: &mut Published, by: ChangedBy) -> Result<Vec<CutRecord>, Diagnostic> {
        published.revision += 1;
        let last = self.publisher.current();
        let next =
            self.follow.snapshot(&Materials::by(&published.sources), Some(&last), published.revision)?;
        self.publisher.publish_by(by, next).map_err(Diagnostic::from)
    }

    fn published(&self) -> MutexGuard<'_, Published> {
        self.published.lock()
    }
}

/// Publishes again whenever another revocation list has become outdated, so that live connections are checked.
async fn enforce_outdated(layer: Weak<Layer>) {
    let mut before = None;
    while let Some(layer) = layer.upgrade() {
        let snapshot = layer.publisher.current();
        let now = layer.follow.base.now();
        let Some(lists) = snapshot.bundle().lists().cloned() else { return };
        let outdated = lists.outdated(now);
        if before.replace(outdated).is_some_and(|before| before < outdated) {
            for why in lists.outdated_warnings(now) {
                tracing::warn!(code = %why.code, %why, hint = why.hint, "a CRL is outdated");
            }
            layer.publish_or_keep(ChangedBy::Authority);
        }
        drop((layer, snapshot, lists));
        tokio::time::sleep(OUTDATED_POLL).await;
    }
}

impl Follower for Layer {
    fn base_changed(&self, by: ChangedBy) -> Vec<CutRecord> {
        self.publish_or_keep(by).unwrap_or_default()
    }
}

impl Follow {
    /// Publishes the material of `source` on top of the base, and follows both. `keys` limits the key types
    /// of its certificates.
    ///
    /// # Errors
    /// The first generation is unusable. If a later one is, the old one stays in force (I9).
    pub async fn start(self, source: Source, keys: OwnKeys) -> Result<Following, Diagnostic> {
        let watch = source.start(keys, self.base.clock().clone()).await?;
        let status = watch.status();
        let reload = watch.reload_trigger();
        let layer = self.over(vec![Arc::new(watch)])?;
        Ok(Following { credentials: layer.credentials(), status, reload })
    }

    /// Does the same as [`start`](Follow::start) for running sources. Each part comes from the first source
    /// that has it.
    ///
    /// # Errors
    /// The material is unusable.
    pub fn over(self, sources: Vec<Arc<Watch>>) -> Result<Arc<Layer>, Diagnostic> {
        let base = self.base.clone();
        let stop = self.stop.clone();
        let materials = Materials::by(&sources);
        let below = base.current();
        let first = self.snapshot(&materials, None, 1)?;
        let publisher = Publisher::above(&base, first, !materials.roots().is_empty());
        let published = Mutex::new(Published { revision: 1, sources });
        let layer = Arc::new(Layer { follow: self, publisher, published });
        let follower: Weak<dyn Follower> = Arc::<Layer>::downgrade(&layer);
        base.follow(follower);
        if !Arc::ptr_eq(&below, &base.current()) {
            // The base changed before the layer followed it.
            layer.publish_or_keep(ChangedBy::Authority);
        }
        layer.published().sources.iter().for_each(|source| layer.follow_source(source));
        let keep_alive = layer.clone();
        tokio::spawn(async move {
            stop.cancelled().await;
            drop(keep_alive);
        });
        Ok(layer)
    }

    /// Converts the material to a snapshot. The base provides what is missing. If the certificate is
    /// unchanged, the identity of `last` is reused, because a new one would invalidate all TLS sessions.
    fn snapshot(
        &self,
        material: &Materials,
        last: Option<&Snapshot>,
        revision: u64,
    ) -> Result<Snapshot, Diagnostic> {
        let base = self.base.current();
        let last = last.and_then(Snapshot::identity);
        let identity = match material.pair() {
            Some(pair) if last.is_some_and(|last| last.chain() == pair.chain()) => last.cloned(),
            Some(pair) => {
                let identity = Identity::of_any_authority(pair.key(), pair.chain().to_vec());
                Some(Arc::new(identity?))
            }
            None => base.identity().filter(|_| self.lends_identity).cloned(),
        };
        let roots = material.roots();
        let lists = material.0.iter().find_map(|one| one.revocation_lists()).cloned();
        if roots.is_empty() && base.bundle().cluster().is_some() {
            if lists.is_some() {
                let message = "CRLs need a `ca`: the managers send the revocations of the cluster";
                return Err(Diagnostic::new(error_code::CONFIGURATION, message));
            }
            return Ok(Snapshot::new(identity, base.bundle().clone()));
        }
        let roots = if roots.is_empty() { base.bundle().roots() } else { roots };
        let epoch = Epoch { generation: 0, revision };
        // Certificates revoked by a cluster stay revoked if its roots are also trusted as plain CAs.
        let of_sources = material.0.iter().flat_map(|one| one.revocations());
        let revoked = base.bundle().revocations().chain(of_sources).copied();
        let bundle = Bundle::of_authorities(epoch, roots.to_vec(), revoked).with_lists(lists);
        Ok(Snapshot::new(identity, Arc::new(bundle.with_distrusted(base.bundle().distrusted().copied()))))
    }
}

/// Returns credentials without identity and roots, as the base if there is no other.
pub fn empty_credentials(clock: certus_tls::Clock) -> Credentials {
    let empty = Snapshot::new(None, Arc::new(Bundle::of_authorities(Epoch::default(), Vec::new(), [])));
    Publisher::new(empty, clock).credentials()
}
