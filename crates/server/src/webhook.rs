//! Tells the cluster's webhook of each alarm when it begins and when it ends.
//!
//! The leader sends. Without a leader, the first of the managers that reach each other does. What was sent is not in
//! the replicated log, because a cluster without a quorum must still raise its alarm: managers copy it from each other.
//! One task does all of this, and nothing else waits for it.

mod outbox;
pub(crate) mod target;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use certus_client::view::alarms;
use certus_os::files::replace::Replacement;
use certus_pki::{Diagnostic, Explain, Sha256, error_code};
use certus_raft::storage::blocking;
use certus_runtime::metrics::{Metrics, SideTask};
use certus_sources::https::HttpsClient;
use certus_tls::Credentials;
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use parking_lot::Mutex;
use prost::Message;
use tracing::{info, warn};

use crate::keys::ManagerDir;
use crate::keys::sealing::Purpose;
use crate::state::group::{Managers, REPLY_WITHIN};
use crate::state::manager_clients::ManagerClient;
use crate::state::replicated_state::StateError;
use outbox::Observations;
use target::Target;

/// The time between two looks at the cluster.
const INTERVAL: Duration = Duration::from_secs(5);
/// The most messages in one round: chat services take about one a second.
const SENT_AT_ONCE: usize = 5;
/// The file with the outbox, in the data directory.
const FILE: &str = "webhook-outbox";

/// The webhook, and this manager's copy of its outbox.
pub(crate) struct Webhook {
    managers: Arc<Managers>,
    dir: ManagerDir,
    credentials: Credentials,
    metrics: Metrics,
    pub(crate) outbox: Mutex<v1::WebhookOutbox>,
}

impl Webhook {
    pub(crate) fn new(
        managers: Arc<Managers>,
        dir: ManagerDir,
        credentials: Credentials,
        metrics: Metrics,
    ) -> Webhook {
        // Without the file, the alarms that last are sent again.
        let stored =
            std::fs::read(file_of(&dir)).ok().and_then(|bytes| v1::WebhookOutbox::decode(&*bytes).ok());
        Webhook { managers, dir, credentials, metrics, outbox: Mutex::new(stored.unwrap_or_default()) }
    }

    /// Returns the state of the webhook, if one is set.
    pub(crate) fn status(&self) -> Result<Option<v1::WebhookStatus>, StateError> {
        let Some(record) = self.record()? else { return Ok(None) };
        let set = v1::WebhookStatus {
            set_at: record.set_at.secs(),
            by: record.by.to_string(),
            ..Default::default()
        };
        let outbox = self.outbox.lock();
        if !outbox::is_for(&outbox, &record) {
            return Ok(Some(set));
        }
        Ok(Some(v1::WebhookStatus {
            delivered_at: outbox.delivered_at,
            fault: outbox.fault.clone(),
            failing_since: outbox.failing_since,
            waiting: u32::try_from(outbox.waiting.len()).unwrap_or(u32::MAX),
            ..set
        }))
    }

    /// Encrypts a target for the log.
    pub(crate) fn seal(&self, target: &Target) -> Result<Vec<u8>, Diagnostic> {
        let key = self.dir.cluster_key().map_err(|error| error.explain())?;
        let sealed = key.seal(Purpose::Webhook, &self.managers.own.cluster, &no_key(), &target.reveal());
        sealed.map_err(|error| Diagnostic::new(error_code::SEALED_KEY, error.to_string()))
    }

    fn open(&self, sealed: &[u8]) -> Result<Target, Diagnostic> {
        let key = self.dir.cluster_key().map_err(|error| error.explain())?;
        let plain = key.open(Purpose::Webhook, &self.managers.own.cluster, &no_key(), sealed);
        Target::from_revealed(
            &plain.map_err(|error| Diagnostic::new(error_code::SEALED_KEY, error.to_string()))?,
        )
    }

    /// Sends a message that shows whether `target` works.
    pub(crate) async fn send_test(&self, target: &Target) -> Result<(), Diagnostic> {
        let now = self.managers.state.now();
        let mut message = outbox::test_message(&self.managers.own, now);
        // Receivers drop a message whose id they know, and two tests in one second have the same text.
        message.id += &Sha256::of(&target.reveal()).to_string()[..8];
        target.send(&self.client(), &message, now).await
    }

    /// Runs until the manager stops. `status` returns the status of the cluster.
    pub(crate) async fn run<F: Future<Output = Option<v1::ClusterStatus>>>(&self, status: impl Fn() -> F) {
        let mut observations = Observations::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Ok(record) = self.record() else { continue };
            let Some(record) = record else {
                self.metrics.task_failing(SideTask::Webhook, false);
                continue;
            };
            let mut outbox = self.merged_outbox(&record).await;
            let replica = &self.managers.state.replica;
            let status = if replica.leads() || !replica.has_leader() { status().await } else { None };
            match status.filter(|status| self.is_sender(status)) {
                Some(status) => {
                    let before = outbox.clone();
                    let own = &self.managers.own;
                    observations.update(&mut outbox, &alarms::of(&status), own, self.managers.state.now());
                    self.deliver(&record, &mut outbox).await;
                    if outbox != before {
                        *outbox.changes.entry(own.id.to_string()).or_default() += 1;
                    }
                }
                None => observations = Observations::default(),
            }
            self.metrics.task_failing(SideTask::Webhook, outbox.fault.is_some());
            self.store(outbox);
        }
    }

    fn record(&self) -> Result<Option<certus_ca::Webhook>, StateError> {
        self.managers.state.read(|view| certus_ca::webhook(view))
    }

    fn is_sender(&self, status: &v1::ClusterStatus) -> bool {
        let answering = status.manager_states.iter().filter(|state| state.answers).map(|state| &state.node);
        let sender = if status.leader.is_empty() { answering.min() } else { Some(&status.leader) };
        sender == Some(&self.managers.own.to_string())
    }

    /// Returns this manager's outbox, with what the others know.
    async fn merged_outbox(&self, record: &certus_ca::Webhook) -> v1::WebhookOutbox {
        let call = |mut client: ManagerClient| async move { client.outbox(v1::OutboxRequest {}).await };
        let others = self.managers.request_others(call, REPLY_WITHIN).await;
        let own = self.outbox.lock().clone();
        let all = std::iter::once(own).chain(others).filter(|outbox| outbox::is_for(outbox, record));
        all.fold(outbox::empty(record), outbox::merge)
    }

    /// Sends the oldest messages, until one fails.
    async fn deliver(&self, record: &certus_ca::Webhook, outbox: &mut v1::WebhookOutbox) {
        for _ in 0..SENT_AT_ONCE {
            let Some(message) = outbox.waiting.first() else { return };
            let now = self.managers.state.now();
            let sent = async { self.open(&record.sealed)?.send(&self.client(), message, now).await }.await;
            if let Err(why) = sent {
                if outbox.fault.replace(explanation_to_wire(&why)).is_none() {
                    outbox.failing_since = now.secs();
                    warn!(code = %why.code, %why, hint = why.hint, "alarms are not delivered; trying again");
                }
                return;
            }
            if outbox.fault.take().is_some() {
                info!("alarms are delivered again");
            }
            outbox.waiting.remove(0);
            outbox.delivered_at = now.secs();
        }
    }

    /// Returns a client that also trusts the cluster, so that one of its services can be the webhook.
    fn client(&self) -> HttpsClient {
        let roots = self.credentials.current().bundle().roots().to_vec();
        blocking(|| HttpsClient::also_trusting(roots, self.credentials.clock().clone()))
    }

    fn store(&self, outbox: v1::WebhookOutbox) {
        if std::mem::replace(&mut *self.outbox.lock(), outbox.clone()) == outbox {
            return;
        }
        let path = file_of(&self.dir);
        if let Err(error) =
            blocking(|| Replacement::by_only_writer(&path).write(&outbox.encode_to_vec(), 0o600))
        {
            warn!(%error, path = %path.display(), "the webhook's messages are not stored; a restart may repeat some");
        }
    }
}

fn file_of(dir: &ManagerDir) -> PathBuf {
    dir.path().with_file_name(FILE)
}

/// Other sealed secrets are bound to a public key. The webhook has none.
fn no_key() -> Sha256 {
    Sha256::from_bytes([0; 32])
}
