//! Gets and renews the certificate of one program or workload, each time for a new key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use certus_pki::diagnostic::Diagnostic;
use certus_pki::{
    CertId, Certificate, Csr, KeyType, Lifetime, NodeId, PrivateKey, San, Signer, UnixTime, error_code,
};
use certus_runtime::clock::jitter;
use certus_runtime::renewal_schedule::{CHECK_INTERVAL, renewal_due, retry_after, time_until};
use certus_tls::Credentials;
use certus_wire::v1;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::{Dependents, Reporter};

/// The shortest time between two attempts, however often the cluster changes.
const ATTEMPTS_APART: Duration = Duration::from_millis(500);
/// A certificate that must be replaced within this time did not help. The pauses then grow as after failures.
const SHORT_LIVED: Duration = Duration::from_secs(20 * 60);
/// The number of such certificates that are replaced at once: several events may follow each other.
const SHORT_LIVED_FREE: u32 = 5;

/// The holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A program that reads files. `entry` is their directory, and `profile` that of the protocol.
    Program { entry: String, profile: &'static str },
    /// The workload `spiffe://CLUSTER/workload/NAME`.
    Workload(NodeId),
}

/// A worker's order of a certificate for one holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) holder: Holder,
    pub(crate) names: Vec<San>,
    pub(crate) key_type: KeyType,
    /// `None` for the longest one.
    pub(crate) lifetime: Option<Lifetime>,
}

impl Order {
    /// Returns the holder's name in the status, the metrics and the log.
    pub(crate) fn name(&self) -> String {
        match &self.holder {
            Holder::Program { entry, .. } => entry.clone(),
            Holder::Workload(workload) => format!("workload/{workload}"),
        }
    }

    fn request(&self, csr: Vec<u8>) -> v1::CertifyRequest {
        use v1::certify_request::Holder::{Program, Workload};
        let (holder, profile) = match &self.holder {
            Holder::Program { entry, profile } => (Program(entry.clone()), *profile),
            Holder::Workload(workload) => (Workload(workload.to_string()), ""),
        };
        v1::CertifyRequest {
            csr,
            holder: Some(holder),
            names: self.names.iter().map(San::to_string).collect(),
            profile: profile.to_owned(),
            lifetime_secs: self.lifetime.map_or(0, Lifetime::secs),
        }
    }
}

/// A key with its certificate.
pub(crate) struct Certified {
    pub(crate) key: Arc<PrivateKey>,
    /// Leaf first, without a root.
    pub(crate) chain: Vec<Vec<u8>>,
    pub(crate) leaf: Certificate,
    pub(crate) id: CertId,
}

impl Certified {
    /// Checks that `chain` begins with a certificate for `key` and with the CA that signed it.
    pub(crate) fn new(key: Arc<PrivateKey>, chain: Vec<Vec<u8>>) -> Result<Certified, Diagnostic> {
        let unusable = |why: &str| {
            Diagnostic::new(error_code::BAD_MESSAGE, format!("the certificate chain is unusable: {why}"))
        };
        let [leaf, issuer, ..] = &chain[..] else { return Err(unusable("it lacks the intermediate CA")) };
        let leaf = Certificate::from_der(leaf)?;
        let issuer = Certificate::from_der(issuer)?;
        if leaf.public_key != *key.public_key() {
            return Err(unusable("it is for another key"));
        }
        if !leaf.verify_signed_by(&issuer) {
            return Err(unusable("its second certificate has not signed the first"));
        }
        let id = CertId { issuer: issuer.key_hash(), serial: leaf.serial };
        Ok(Certified { key, chain, leaf, id })
    }
}

/// The certificate of one program or workload.
pub(crate) struct Dependent {
    all: Dependents,
    pub(crate) reporter: Arc<Reporter>,
    order: Order,
    /// The newest certificate, and when it is due.
    current: Option<(Arc<Certified>, UnixTime)>,
    /// True if it ended with the worker's own certificate when it came.
    is_capped: bool,
    /// Every attempt has the same key, so a lost answer leaves no second certificate on record.
    next_key: Option<Arc<PrivateKey>>,
    /// The attempts that failed in a row.
    failures: u32,
    /// The certificates in a row that had to be replaced within [`SHORT_LIVED`].
    short_lived: u32,
    attempted_at: Option<Instant>,
    /// The time from that attempt to the next.
    pause: Duration,
    credentials: Credentials,
    to_renew: watch::Receiver<BTreeSet<CertId>>,
    connected: watch::Receiver<()>,
}

impl Dependent {
    pub(super) fn new(all: Dependents, order: Order, stored: Option<Arc<Certified>>) -> Dependent {
        let reporter = Arc::new(all.reporter(order.name()));
        reporter.update(|state| {
            state.is_holder = true;
            // A workload may still use a certificate from before a restart or a reload.
            state.is_incomplete = matches!(order.holder, Holder::Workload(_));
            state.cert = stored.as_ref().map(|stored| (stored.id, stored.leaf.not_after));
        });
        let current = stored.map(|stored| with_due_time(stored, &all.0.credentials));
        Dependent {
            is_capped: current
                .as_ref()
                .is_some_and(|(stored, _)| own_leaf_ending_with(stored, &all.0.credentials).is_some()),
            credentials: all.0.credentials.clone(),
            to_renew: all.0.to_renew.subscribe(),
            connected: all.0.connected.subscribe(),
            all,
            reporter,
            order,
            current,
            next_key: None,
            failures: 0,
            short_lived: 0,
            attempted_at: None,
            pause: Duration::ZERO,
        }
    }

    /// Waits until a certificate is due, and makes one attempt to get it. A failure is logged and reported, and
    /// the next call waits before it tries again. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Result<Arc<Certified>, Diagnostic> {
        self.wait_until_due().await;
        // Boxed, so that a dependent that waits is small.
        let outcome = Box::pin(self.request()).await.map(Arc::new);
        let now = self.credentials.now();
        let name = self.order.name();
        match &outcome {
            Ok(certified) => {
                let was_early = self.current.as_ref().is_some_and(|(_, due)| now < *due);
                let was_recent = self.attempted_at.is_some_and(|at| at.elapsed() < SHORT_LIVED);
                self.short_lived = if was_early && was_recent { self.short_lived + 1 } else { 0 };
                self.pause = match self.short_lived.saturating_sub(SHORT_LIVED_FREE) {
                    0 => Duration::ZERO,
                    beyond => retry_after(beyond, Some(certified.leaf.not_after), now, jitter()),
                };
                self.failures = 0;
                self.next_key = None;
                self.current = Some(with_due_time(certified.clone(), &self.credentials));
                self.is_capped = own_leaf_ending_with(certified, &self.credentials).is_some();
                let cert = Some((certified.id, certified.leaf.not_after));
                self.reporter.update(|state| (state.cert, state.refusal) = (cert, None));
                tracing::info!(name, serial = %certified.id.serial, not_after = %certified.leaf.not_after,
                    "got a certificate for an application");
            }
            Err(why) => {
                self.failures += 1;
                let not_after = self.current.as_ref().map(|(current, _)| current.leaf.not_after);
                self.pause = retry_after(self.failures, not_after, now, jitter());
                // A single attempt also fails when its manager stops, or an election is held.
                if self.failures > 1 || !certus_wire::status::is_passing(why) {
                    self.reporter.update(|state| {
                        if state.refusal.replace(why.clone()).is_none_or(|last| last.code != why.code) {
                            tracing::warn!(name, code = %why.code, %why, hint = why.hint,
                                "cannot get a certificate for an application; trying again");
                        }
                    });
                }
            }
        }
        if !outcome.as_ref().is_err_and(certus_wire::status::is_passing) {
            self.reporter.set_complete(true);
        }
        self.attempted_at = Some(Instant::now());
        outcome
    }

    async fn wait_until_due(&mut self) {
        loop {
            let now = self.credentials.now();
            let wait = match &self.current {
                Some((current, due)) if now < *due && !self.must_replace(current) => time_until(*due, now),
                // The next one would end no later, so the worker renews first.
                Some((current, _))
                    if own_leaf_ending_with(current, &self.credentials).is_some()
                        && !self.must_replace(current) =>
                {
                    CHECK_INTERVAL
                }
                _ => self.attempted_at.map_or(Duration::ZERO, |at| self.pause.saturating_sub(at.elapsed())),
            };
            if wait.is_zero() {
                return;
            }
            let has_changed = tokio::select! {
                () = tokio::time::sleep(wait.min(CHECK_INTERVAL)) => false,
                Ok(()) = self.to_renew.changed() => false,
                Ok(()) = self.connected.changed() => true,
                true = self.credentials.changed() => true,
            };
            // A manager is back, the worker has other names, or a rule was added.
            if has_changed && self.failures > 0 {
                self.pause = self.pause.min(ATTEMPTS_APART);
            }
        }
    }

    fn must_replace(&self, current: &Certified) -> bool {
        let own_end = self.credentials.current().identity().map(|own| own.leaf().not_after);
        let has_shorter_right = self.is_capped && own_end.is_some_and(|end| end < current.leaf.not_after);
        has_shorter_right
            || self.to_renew.borrow().contains(&current.id)
            || self.credentials.current().bundle().revocation(&current.id).is_some()
    }

    async fn request(&mut self) -> Result<Certified, Diagnostic> {
        let stopping = || Diagnostic::new(error_code::UNAVAILABLE, "the node is stopping");
        let _turn = self.all.0.requests.acquire().await.map_err(|_| stopping())?;
        let key = match &self.next_key {
            Some(key) => key.clone(),
            None => {
                let key_type = self.order.key_type;
                let key =
                    spawn_blocking(move || PrivateKey::generate(key_type)).await.map_err(|_| stopping())?;
                self.next_key.insert(Arc::new(key?)).clone()
            }
        };
        let request = self.order.request(Csr::make(&*key, "certus")?);
        let answer = self.all.0.api.node(async |mut node| node.certify(request).await).await;
        let certified = answer
            .map_err(Diagnostic::from)
            .and_then(|answer| Certified::new(key, answer.chain))
            .and_then(|certified| self.require_known_root(certified));
        // The managers never certify a key again that was revoked with a certificate whose answer was lost.
        if certified.as_ref().is_err_and(|why| why.code == error_code::REVOKED) {
            self.next_key = None;
        }
        certified
    }

    /// Refuses a certificate from managers whose roots this worker refuses: a restore may have brought back a stolen root.
    fn require_known_root(&self, certified: Certified) -> Result<Certified, Diagnostic> {
        if self.credentials.current().bundle().trusted_roots().know_signer_in(&certified.chain) {
            return Ok(certified);
        }
        // It passes if the bundle with a new root is on its way.
        Err(Diagnostic::new(
            error_code::UNAVAILABLE,
            "a manager sent a certificate below a root that is not trusted here",
        )
        .hint("if the cluster was restored from a backup that is older than its root, join with a new token"))
    }
}

/// Returns the worker's own certificate if `certified` ends with it, as those of a worker by a rule do.
fn own_leaf_ending_with(certified: &Certified, credentials: &Credentials) -> Option<Certificate> {
    let own = credentials.current().identity()?.leaf().clone();
    (own.not_after == certified.leaf.not_after).then_some(own)
}

/// A certificate that ends with the worker's is due with it, so that it outlasts the same outage of the managers.
fn with_due_time(certified: Arc<Certified>, credentials: &Credentials) -> (Arc<Certified>, UnixTime) {
    let own = own_leaf_ending_with(&certified, credentials);
    let due = renewal_due(own.as_ref().unwrap_or(&certified.leaf), jitter());
    (certified, due)
}
