//! Tells the cluster's webhook of each alarm when it begins and when it ends, and sets the metric of alarms.
//!
//! The leader sends. Without a leader, the first of the managers that reach each other does. What was sent is not in
//! the replicated log, because a cluster without a quorum must still raise its alarm: managers copy it from each other.
//! One task does all of this, and nothing else waits for it.

mod announce;
pub(crate) mod failed_pairs;
mod format;
mod message;
mod outbox;
pub(crate) mod target;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use certus_client::view::alarms::{self, Alarm, Ending, Kind};
use certus_os::files::replace::Replacement;
use certus_pki::{Diagnostic, Sha256, error_code};
use certus_raft::storage::blocking;
use certus_runtime::metrics::{Metrics, SideTask};
use certus_server_core::keys::ManagerDir;
use certus_server_core::keys::sealing::Purpose;
use certus_server_core::metrics::ManagerMetrics;
use certus_server_core::state::group::{Managers, REPLY_WITHIN};
use certus_server_core::state::manager_clients::ManagerClient;
use certus_server_core::state::replicated_state::StateError;
use certus_sources::https::HttpsClient;
use certus_tls::Credentials;
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use parking_lot::Mutex;
use prost::Message;
use tracing::{info, warn};

use announce::Observations;
use failed_pairs::FailedPairs;
use target::{Failure, Target};

/// The time between two looks at the cluster.
const INTERVAL: Duration = Duration::from_secs(5);
/// Without a webhook, only every this many looks are taken, for the metric.
const LOOKS_FOR_METRIC: u64 = 6;
/// The most messages in one round.
const SENT_AT_ONCE: usize = 5;
/// The pause between two messages to a chat service, which takes about one a second.
const CHAT_PAUSE: Duration = Duration::from_secs(1);
/// The file with the outbox, in the data directory.
const FILE: &str = "webhook-outbox";

/// The view of the cluster that alarms follow from.
pub(crate) trait Observer: Sync {
    /// Returns the status of the cluster.
    fn status(&self) -> impl Future<Output = Option<v1::ClusterStatus>> + Send;

    /// Returns the fate of each subject whose alarm is not among `alarms` any more. Keeps `failed` up to date.
    fn endings(
        &self,
        vanished: &[(Kind, String)],
        alarms: &[Alarm],
        failed: &mut FailedPairs,
    ) -> impl Future<Output = Vec<Ending>> + Send;
}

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
            format: self
                .open(&record.sealed)
                .map(|target| target.format.name().to_owned())
                .unwrap_or_default(),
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
        let key = self.dir.cluster_key()?;
        let sealed = key.seal(Purpose::Webhook, &self.managers.own.cluster, &no_key(), &target.reveal());
        sealed.map_err(|error| Diagnostic::new(error_code::SEALED_KEY, error.to_string()))
    }

    fn open(&self, sealed: &[u8]) -> Result<Target, Diagnostic> {
        let key = self.dir.cluster_key()?;
        let plain = key.open(Purpose::Webhook, &self.managers.own.cluster, &no_key(), sealed);
        Target::from_revealed(
            &plain.map_err(|error| Diagnostic::new(error_code::SEALED_KEY, error.to_string()))?,
        )
    }

    /// Sends a message that shows whether `target` works.
    pub(crate) async fn send_test(&self, target: &Target) -> Result<(), Diagnostic> {
        let now = self.managers.state.now();
        let mut message = message::Sender { own: &self.managers.own, now }.test();
        // Receivers drop a message whose id they know, and two tests in one second have the same text.
        message.id += &Sha256::of(&target.reveal()).to_string()[..8];
        target.send(&self.client(), &message, now).await.map_err(|failure| failure.why)
    }

    /// Runs until the manager stops.
    pub(crate) async fn run(&self, cluster: &impl Observer, metrics: &ManagerMetrics) {
        let mut observations = Observations::default();
        let mut failed = FailedPairs::default();
        let mut look = 0_u64;
        loop {
            look += 1;
            tokio::time::sleep(INTERVAL).await;
            let Ok(record) = self.record() else { continue };
            let Some(record) = record else {
                self.metrics.task_failing(SideTask::Webhook, false);
                if look.is_multiple_of(LOOKS_FOR_METRIC) {
                    metrics.alarms(&self.alarms(cluster).await.unwrap_or_default());
                }
                continue;
            };
            let mut outbox = self.merged_outbox(&record).await;
            let alarms = self.alarms(cluster).await;
            metrics.alarms(alarms.as_deref().unwrap_or_default());
            if let Some(alarms) = alarms {
                let before = outbox.clone();
                let vanished = announce::vanished(&outbox, &alarms);
                let endings = cluster.endings(&vanished, &alarms, &mut failed).await;
                let sender = message::Sender { own: &self.managers.own, now: self.managers.state.now() };
                self.announce_restore(&record, &mut outbox, &sender);
                observations.update(
                    &mut outbox,
                    &alarms,
                    &vanished.into_iter().zip(endings).collect(),
                    &sender,
                );
                self.deliver(&record, &mut outbox).await;
                if outbox != before {
                    *outbox.changes.entry(sender.own.id.to_string()).or_default() += 1;
                }
            } else {
                observations = Observations::default();
                failed = FailedPairs::default();
            }
            self.metrics.task_failing(SideTask::Webhook, outbox.fault.is_some());
            self.store(outbox);
        }
    }

    /// Adds one message for each restore or recovery: the record of what was sent may be lost with the former managers.
    fn announce_restore(
        &self,
        record: &certus_ca::Webhook,
        outbox: &mut v1::WebhookOutbox,
        sender: &message::Sender<'_>,
    ) {
        let read = self.managers.state.read(|view| {
            Ok((
                certus_ca::epoch(view)?.generation,
                certus_ca::journal::recent_restores(view, sender.now)?.pop(),
            ))
        });
        if let Ok((generation, Some(restore))) = read
            && outbox.generation < generation
            && record.set_at <= restore.at
        {
            outbox.generation = generation;
            outbox::push(outbox, sender.restored(&outbox.active));
        }
    }

    /// Returns the alarms, if this manager is the one that tells of them.
    async fn alarms(&self, cluster: &impl Observer) -> Option<Vec<Alarm>> {
        let replica = &self.managers.state.replica;
        let status = if replica.leads() || !replica.has_leader() { cluster.status().await } else { None };
        status.filter(|status| self.is_sender(status)).map(|status| alarms::of(&status))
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

    /// Sends the messages that are due. One that the receiver refuses waits, and the next is sent.
    async fn deliver(&self, record: &certus_ca::Webhook, outbox: &mut v1::WebhookOutbox) {
        let was_failing = outbox.fault.is_some();
        let mut tried = Vec::new();
        while tried.len() < SENT_AT_ONCE
            && let Some(message) = outbox::next(outbox, &tried, self.managers.state.now()).cloned()
        {
            let sent = async {
                let target = self.open(&record.sealed)?;
                if target.format.is_chat() && !tried.is_empty() {
                    tokio::time::sleep(CHAT_PAUSE).await;
                }
                target.send(&self.client(), &message, self.managers.state.now()).await
            };
            let (sent, now) = (sent.await, self.managers.state.now());
            tried.push(message.id.clone());
            let Err(Failure { why, scope }) = sent else {
                outbox::delivered(outbox, &message, now);
                continue;
            };
            if outbox.fault.replace(explanation_to_wire(&why)).is_none() {
                outbox.failing_since = now.secs();
                warn!(code = %why.code, %why, hint = why.hint, "alarms are not delivered; trying again");
            }
            outbox::failed(outbox, &message, scope, now);
            if scope != outbox::Scope::Message {
                break;
            }
        }
        if outbox.waiting.iter().all(|message| message.failures == 0)
            && outbox.fault.take().is_some()
            && was_failing
        {
            info!("alarms are delivered again");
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
