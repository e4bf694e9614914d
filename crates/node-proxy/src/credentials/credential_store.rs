//! The credentials of listeners and peers: the node's own, or others that replace them. Each source is read
//! once, however many use it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{KeyPolicy, error_code};
use certus_runtime::metrics::{Metrics, SourceStatus};
use certus_runtime::ownership::Ownership;
use certus_runtime::report::audit::Trail;
use certus_sources::acme::{AcmeContext, AcmeSpec, Keeper, Keepers, ListenerCertificate};
use certus_sources::publish::Follow;
use certus_sources::{CrlSpec, FileSource, MaterialSpec, OwnKeys, Pem, Source};
use certus_tls::{AcmeChallenges, Credentials};
use tokio::sync::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::credentials::agent_credentials::OwnSources;
use crate::credentials::crls::{ListHistory, list_warnings};
use crate::credentials::issued::{Issued, Issuer, Succession, related_stand_in};
use crate::credentials::last_good::{InForce, LastGood, Origin, Served, StandIn, User};
use crate::credentials::material::{is_of_vault, label, source_of};
use crate::spec::{ListenerSpec, PeerSpec, TlsSpec};

/// The credentials of all listeners and peers. Cheap to clone; all clones share their sources.
#[derive(Clone)]
pub struct CredentialStore {
    own: Credentials,
    /// The sources of the node's own credentials, if they do not come from a cluster.
    sources: Option<Arc<OwnSources>>,
    others: Arc<parking_lot::Mutex<Vec<Override>>>,
    /// Held while a source starts. That may take seconds, in which `others` must stay readable.
    starting: Arc<Mutex<()>>,
    /// The audit trail for generations that the sources reject.
    trail: Option<Trail>,
    /// The context for certificates of ACME CAs and Vault.
    issued: Option<IssuedContext>,
    /// The tls-alpn-01 responses of the listeners.
    challenges: AcmeChallenges,
    history: ListHistory,
    stop: CancellationToken,
}

/// The data directory and the tasks for certificates of ACME CAs and of Vault.
#[derive(Clone)]
pub struct IssuedContext {
    /// The node's data directory, where they are stored.
    data_dir: PathBuf,
    keepers: Keepers,
    served: Served,
}

/// Credentials that replace the node's own.
struct Override {
    wanted_spec: CredentialSpec,
    issued: Issued,
    /// False if only open connections still use it.
    is_configured: bool,
    stop: CancellationToken,
}

impl Override {
    fn is_for(&self, wanted_spec: &CredentialSpec) -> bool {
        // The keeper of an ACME certificate stops when it leaves the configuration.
        (self.is_configured || self.wanted_spec.acme.is_none())
            && self.wanted_spec.can_share_with(wanted_spec)
    }
}

/// The material that a listener or peer uses, and which keys its certificate may have.
#[derive(Clone, Debug)]
pub(crate) struct CredentialSpec {
    /// None for a peer.
    user: Option<User>,
    spec: MaterialSpec,
    acme: Option<ListenerCertificate>,
    keys: KeyPolicy,
    /// Revocation lists on top of the rest.
    crl: Option<CrlSpec>,
    /// The listeners and peers, for messages.
    used_by: Option<String>,
}

impl CredentialSpec {
    pub(crate) fn by(tls: &TlsSpec, plaintext: bool) -> CredentialSpec {
        // Without TLS no certificate is shown.
        let keys = if plaintext { KeyPolicy::any() } else { tls.keys };
        CredentialSpec {
            user: None,
            spec: tls.material.clone(),
            acme: None,
            keys,
            crl: tls.crl.clone(),
            used_by: None,
        }
    }

    pub(crate) fn by_peer(spec: &PeerSpec) -> CredentialSpec {
        let wanted_spec = CredentialSpec::by(&spec.tls, spec.plaintext);
        CredentialSpec { used_by: Some(format!("peer {}", spec.name)), ..wanted_spec }
    }

    pub(crate) fn by_listener(spec: &ListenerSpec) -> CredentialSpec {
        let wanted =
            |acme: &AcmeSpec| ListenerCertificate { spec: acme.clone(), address: spec.address.clone() };
        let user = (!spec.plaintext).then(|| User::listener(spec));
        let wanted_spec = CredentialSpec::by(&spec.tls, spec.plaintext);
        let used_by = Some(format!("listener {}", spec.name));
        CredentialSpec { user, used_by, acme: spec.acme.as_ref().map(wanted), ..wanted_spec }
    }

    /// Returns true if both can use the same credentials.
    fn can_share_with(&self, other: &CredentialSpec) -> bool {
        self.crl == other.crl && self.has_material_of(other)
    }

    fn has_material_of(&self, other: &CredentialSpec) -> bool {
        (&self.spec, &self.acme, self.keys) == (&other.spec, &other.acme, other.keys)
    }

    fn label(&self) -> String {
        if let Some(crl) = &self.crl {
            return crl.path.display().to_string();
        }
        match &self.acme {
            Some(acme) => acme.spec.names.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
            None => label(&self.spec),
        }
    }
}

impl CredentialStore {
    /// Creates a store with the node's own credentials only.
    pub fn new(own: Credentials) -> CredentialStore {
        let others = Arc::default();
        let stop = CancellationToken::new();
        let challenges = AcmeChallenges::default();
        let history = ListHistory::default();
        CredentialStore {
            own,
            sources: None,
            others,
            starting: Arc::default(),
            trail: None,
            issued: None,
            challenges,
            history,
            stop,
        }
    }

    /// Checks revocation lists as the successors of those in `history`.
    pub(crate) fn with_history(self, history: ListHistory) -> CredentialStore {
        CredentialStore { history, ..self }
    }

    pub(crate) fn history(&self) -> &ListHistory {
        &self.history
    }

    /// Reports generations that the sources reject to `trail`.
    pub(crate) fn with_trail(self, trail: Trail) -> CredentialStore {
        CredentialStore { trail: Some(trail), ..self }
    }

    /// Lets listeners and peers use certificates of other CAs.
    #[doc(hidden)]
    pub fn with_issued(self, issued: Option<IssuedContext>) -> CredentialStore {
        CredentialStore { issued, ..self }
    }

    pub(crate) fn issued(&self) -> Option<&IssuedContext> {
        self.issued.as_ref()
    }

    /// Creates the context for certificates of ACME CAs and Vault. `data_dir` is the node's data directory.
    #[doc(hidden)]
    pub fn issued_in(&self, data_dir: &Path, metrics: &Metrics, ownership: &Ownership) -> IssuedContext {
        let context = AcmeContext {
            data_dir: data_dir.to_owned(),
            challenges: self.challenges.clone(),
            metrics: metrics.clone(),
            clock: self.own.clock().clone(),
            ownership: ownership.clone(),
            stop: self.stop.clone(),
        };
        let served = Served::new(data_dir, ownership.clone());
        IssuedContext { data_dir: data_dir.to_owned(), keepers: Keepers::new(context), served }
    }

    /// Returns the tls-alpn-01 responses of the listeners.
    pub(crate) fn challenges(&self) -> &AcmeChallenges {
        &self.challenges
    }

    /// Returns the running keepers of the certificates of ACME CAs.
    #[doc(hidden)]
    pub fn keepers(&self) -> Vec<Keeper> {
        self.issued.iter().flat_map(|issued| issued.keepers.running()).collect()
    }

    /// Sets the sources of the node's own credentials. Listeners and peers then decide which keys these may
    /// have.
    #[doc(hidden)]
    pub fn with_sources(self, sources: Option<Arc<OwnSources>>) -> CredentialStore {
        if let (Some(trail), Some(sources)) = (&self.trail, &sources) {
            sources.report_to(trail.clone());
        }
        CredentialStore { sources, ..self }
    }

    /// Returns the node's own credentials.
    pub fn own(&self) -> &Credentials {
        &self.own
    }

    /// Returns the credentials that `wanted_spec` names. What it does not name comes from the node's own, and
    /// follows them.
    ///
    /// # Errors
    /// A source cannot be used, or its certificate has a key of a kind that is not allowed.
    pub(crate) async fn credentials(&self, wanted_spec: &CredentialSpec) -> Result<Credentials, Diagnostic> {
        let base = self.without_lists(&CredentialSpec { crl: None, ..wanted_spec.clone() }).await?;
        let Some(crl) = &wanted_spec.crl else { return Ok(base) };
        let start = |stop| async move {
            let last = self.history.of(&crl.path);
            let source = FileSource::of_lists(crl.clone(), base.clone(), last, wanted_spec.used_by.clone())?;
            let follow = Follow { base, lends_identity: true, stop };
            let following = follow.start(Source::from(source), OwnKeys::new(KeyPolicy::any())).await?;
            let credentials = following.credentials;
            let status = following.status;
            let reload = following.reload;
            Ok(Issued { credentials, status, in_force: InForce::default(), reload })
        };
        self.shared(wanted_spec, start).await
    }

    async fn without_lists(&self, wanted_spec: &CredentialSpec) -> Result<Credentials, Diagnostic> {
        let CredentialSpec { spec, acme, keys, .. } = wanted_spec;
        if let (None, None, Some(sources)) = (&spec.cert, acme, &self.sources) {
            sources.check_keys(*keys)?;
        }
        if spec.is_empty() && acme.is_none() {
            return Ok(self.own.clone());
        }
        self.shared(wanted_spec, |stop| async move { self.start(wanted_spec, &stop).await }).await
    }

    /// Returns the running credentials of `wanted_spec`, or those that `start` provides.
    async fn shared<F: Future<Output = Result<Issued, Diagnostic>>>(
        &self,
        wanted_spec: &CredentialSpec,
        start: impl FnOnce(CancellationToken) -> F,
    ) -> Result<Credentials, Diagnostic> {
        let _starting = self.starting.lock().await;
        if let Some(other) = self.others.lock().iter().find(|other| other.is_for(wanted_spec)) {
            return Ok(other.issued.credentials.clone());
        }
        let stop = self.stop.child_token();
        // Stops what was started, if this fails or is dropped.
        let started = stop.clone().drop_guard();
        let issued = start(stop.clone()).await?;
        started.disarm();
        if let Some(trail) = &self.trail {
            trail.follow(wanted_spec.label(), issued.status.clone());
        }
        let credentials = issued.credentials.clone();
        self.others.lock().push(Override {
            wanted_spec: wanted_spec.clone(),
            issued,
            is_configured: true,
            stop,
        });
        Ok(credentials)
    }

    /// Starts the source of `wanted_spec`. The last good certificate stands in until an ACME CA or Vault has
    /// issued one.
    async fn start(
        &self,
        wanted_spec: &CredentialSpec,
        stop: &CancellationToken,
    ) -> Result<Issued, Diagnostic> {
        let spec = &wanted_spec.spec;
        let clock = self.own.clock();
        let Some(context) = &self.issued else {
            if wanted_spec.acme.is_some() {
                let message = "a certificate of an ACME CA needs a data directory";
                return Err(Diagnostic::new(error_code::CONFIGURATION, message).hint("--data-dir DIR"));
            }
            return self.start_at_once(wanted_spec, stop).await;
        };
        let (issuer, stand_in, ca) = if let Some(acme) = &wanted_spec.acme {
            let keeper = context.keepers.get_or_start(acme)?;
            let stand_in = match self.stand_in(context, wanted_spec, None).await {
                None => related_stand_in(&keeper, &context.data_dir, clock).await,
                stand_in => stand_in,
            };
            (Issuer::Acme(keeper), stand_in, spec.ca.clone())
        } else {
            let stand_in = if is_of_vault(spec) {
                self.stand_in(context, wanted_spec, spec.ca.as_ref()).await
            } else {
                None
            };
            let Some(stand_in) = stand_in.filter(|stand_in| stand_in.has_key_of(wanted_spec.keys)) else {
                return self.start_at_once(wanted_spec, stop).await;
            };
            let spec = spec.clone();
            let data_dir = context.data_dir.clone();
            let keys = OwnKeys::new(wanted_spec.keys);
            (Issuer::Vault { spec, data_dir, keys }, Some(stand_in), None)
        };
        let base = self.own.clone();
        let served = Some(context.served.clone());
        let stop = stop.clone();
        Succession { base, issuer, stand_in, ca, served, stop }.start().await
    }

    /// Returns the certificate that the listener of `wanted_spec` served last.
    async fn stand_in(
        &self,
        context: &IssuedContext,
        wanted_spec: &CredentialSpec,
        ca: Option<&Pem>,
    ) -> Option<StandIn> {
        let clock = self.own.clock();
        let last_good = context.served.last_good(wanted_spec.user.as_ref()?, clock).await?;
        // An agent may have the data directory of a former worker.
        let is_gone = last_good.is_of_cluster() && self.sources.is_some();
        if is_gone { None } else { last_good.stand_in(ca, clock).await }
    }

    /// Starts a source that must have its material now.
    async fn start_at_once(
        &self,
        wanted_spec: &CredentialSpec,
        stop: &CancellationToken,
    ) -> Result<Issued, Diagnostic> {
        let data_dir = self.issued.as_ref().map(|issued| issued.data_dir.as_path());
        let source = source_of(&wanted_spec.spec, data_dir)?;
        let source = source.start(OwnKeys::new(wanted_spec.keys), self.own.clock().clone()).await;
        let source = Arc::new(source?);
        let status = source.status();
        let reload = source.reload_trigger();
        let in_force = match wanted_spec.spec.cert {
            Some(_) => {
                InForce::new(Some(LastGood::of(Origin::of(&wanted_spec.spec, &source), &source)).into())
            }
            None => self.own_in_force(),
        };
        let layer =
            Follow { base: self.own.clone(), lends_identity: true, stop: stop.clone() }.over(vec![source])?;
        Ok(Issued { credentials: layer.credentials(), status, in_force, reload })
    }

    /// Returns the node's own certificate in force.
    fn own_in_force(&self) -> InForce {
        let of_cluster = || InForce::new(Some(LastGood::of_cluster()).into());
        self.sources.as_ref().map_or_else(of_cluster, |sources| sources.in_force())
    }

    /// Fetches from Vault and reads the CRL files now, without waiting for the next poll.
    pub(crate) fn refresh_sources(&self) {
        if let Some(sources) = &self.sources {
            sources.refresh_sources();
        }
        let others = self.others.lock();
        others
            .iter()
            .filter(|other| is_of_vault(&other.wanted_spec.spec) || other.wanted_spec.crl.is_some())
            .for_each(|other| other.issued.reload.notify_one());
    }

    /// Stops the sources that neither `all` nor an open connection uses, and requires of the node's own
    /// certificate the key types that all of its users allow.
    pub(crate) async fn retain(&self, all: &[CredentialSpec]) {
        if let Some(sources) = &self.sources {
            let users = all
                .iter()
                .filter(|wanted_spec| wanted_spec.spec.cert.is_none() && wanted_spec.acme.is_none());
            sources
                .require_keys(users.fold(KeyPolicy::any(), |keys, wanted_spec| keys.and(wanted_spec.keys)));
        }
        let _starting = self.starting.lock().await;
        let mut others = self.others.lock();
        let bases: Vec<CredentialSpec> =
            all.iter().map(|wanted_spec| CredentialSpec { crl: None, ..wanted_spec.clone() }).collect();
        let used = others
            .iter()
            .filter(|other| other.wanted_spec.crl.is_some() && other.issued.credentials.is_used());
        let used: Vec<CredentialSpec> = used.map(|other| other.wanted_spec.clone()).collect();
        others.retain_mut(|other| {
            other.is_configured = all.iter().chain(&bases).any(|wanted_spec| other.is_for(wanted_spec));
            let users = all.iter().filter(|wanted_spec| other.is_for(wanted_spec));
            let users: Vec<&str> = users.filter_map(|wanted_spec| wanted_spec.used_by.as_deref()).collect();
            other.wanted_spec.used_by = Some(users.join(", "));
            let is_base = other.wanted_spec.crl.is_none()
                && used.iter().any(|above| above.has_material_of(&other.wanted_spec));
            let stays = other.is_configured || is_base || other.issued.credentials.is_used();
            if !stays {
                other.stop.cancel();
            }
            stays
        });
        let Some(issued) = &self.issued else { return };
        issued.keepers.configure(all.iter().filter_map(|wanted_spec| wanted_spec.acme.as_ref()));
        let listeners = bases.iter().filter_map(|wanted_spec| {
            let other = others.iter().find(|other| other.is_for(wanted_spec));
            let in_force = other.map_or_else(|| self.own_in_force(), |other| other.issued.in_force.clone());
            Some((wanted_spec.user.clone()?, in_force))
        });
        let node = self.sources.iter().map(|sources| (User::node(), sources.in_force()));
        issued.served.set(listeners.chain(node).collect());
        if let Some(sources) = &self.sources {
            sources.await_successor(issued.served.clone());
        }
    }

    /// Returns the status of every source, with the first file that it reads.
    pub fn statuses(&self) -> Vec<(String, SourceStatus)> {
        let own = self.sources.iter().flat_map(|sources| sources.statuses());
        let others = self.others.lock();
        let others = others.iter().filter(|other| other.is_configured);
        own.chain(others.map(|other| (other.wanted_spec.label(), other.issued.status.borrow().clone())))
            .collect()
    }

    /// Returns why ACME CAs and Vault provide no certificates, which earlier certificates stand in, and what
    /// is wrong with revocation lists.
    #[doc(hidden)]
    pub fn warnings(&self) -> Vec<Diagnostic> {
        let of_sources = self.statuses().into_iter().filter_map(|(name, status)| {
            let is_stand_in = |why: &Diagnostic| why.code == error_code::ACME && status.not_after.is_some();
            let why = status.last_failure.filter(|why| why.code == error_code::VAULT || is_stand_in(why));
            why.map(|why| why.fact("source", name))
        });
        let mut warnings: Vec<_> =
            self.keepers().iter().filter_map(|keeper| keeper.warning()).chain(of_sources).collect();
        let others = self.others.lock();
        for Override { wanted_spec, issued, .. } in
            others.iter().filter(|other| other.is_configured && other.wanted_spec.crl.is_some())
        {
            let failure = issued.status.borrow().last_failure.clone();
            let used_by = wanted_spec.used_by.as_deref().unwrap_or_default();
            let of_lists = list_warnings(&issued.credentials, failure).into_iter();
            warnings
                .extend(of_lists.map(|why| why.fact("source", wanted_spec.label()).fact("used by", used_by)));
        }
        warnings
    }

    /// Returns a guard that stops all sources when it is dropped.
    pub(crate) fn stops_with(&self) -> DropGuard {
        self.stop.clone().drop_guard()
    }

    /// Stops all sources.
    pub fn stop(&self) {
        self.stop.cancel();
    }
}
