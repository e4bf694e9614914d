//! Starts a worker: a node of a cluster.

use std::sync::Arc;
use std::time::Duration;

use certus_client::api::Api;
use certus_client::files::NodeDir;
use certus_client::skew::ClockCheck;
use certus_node_proxy::credentials::stale_gate::{NEVER, StaleGate};
use certus_node_proxy::spec::{OnStale, Staleness};
use certus_node_proxy::traffic;
use certus_os::files::{installation, names};
use certus_pki::UnixTime;
use certus_runtime::boxed;
use certus_runtime::clock::jitter;
use certus_runtime::renewal_schedule::Schedule;
use certus_tls::sweep_each_second;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::{ForWorker, Member, Node, NodeBuilder, StartError, Startup, notify_previous, programs};
use crate::admin::Scraper;
use crate::member::access::KnownRules;
use crate::member::credential_task::{CredentialTask, Disk, State, WatchedManager};
use crate::member::dependents::Dependents;
use crate::member::enrol::{EnrolOptions, Enrolled, JoinMethod, enrol_by, learned};
use crate::member::events::{EVENTS_QUEUED_MAX, Enforced};
use crate::member::kept_file::KeptFile;
use crate::member::services::Services;
use crate::member::watch::{Reported, run as watch_managers};
use crate::takeover::Succession;

/// How long a start waits for a manager that neither answers nor refuses the connection. TCP repeats a lost SYN after
/// 1 s and 3 s, and most clients wait longer than this for a handshake.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl NodeBuilder<ForWorker> {
    /// Loads the stored credentials or joins, binds every address, then starts the watch, renewal and the proxy.
    /// The proxy accepts, and this returns, once the node has the revocations that it missed. If no manager answers, that is
    /// after five seconds at most.
    ///
    /// # Errors
    /// A [`StartError`]. Nothing runs then, and a previous process continues.
    #[boxed]
    pub async fn start(self) -> Result<Node, StartError> {
        let ForWorker { id, token, enrolment, mut publish, delivery, metrics_tls } = self.kind;
        let settings = self.settings;
        let programs = programs::of(settings.certificates, &mut publish, delivery);
        let options = EnrolOptions { role: certus_pki::Role::Worker, id, token, clock: self.clock };
        let Succession { dir, inherited, serving, hands_over } = match self.succession {
            Some(succession) => succession,
            None => Succession::none(NodeDir::open(&self.data_dir).map_err(StartError::File)?),
        };
        let managers = match &settings.managers[..] {
            [] => dir.managers().map_err(StartError::File)?,
            configured => configured.to_vec(),
        };
        let Enrolled { dir: identity_dir, stored } =
            enrol_by(&dir, &options, &managers, &enrolment).await.map_err(StartError::Enrol)?;
        dir.keep_managers(&managers).map_err(StartError::File)?;
        let unused_token = options.token.filter(|_| stored.leaf.not_after < (options.clock)());
        let publisher = stored.publisher(options.clock.clone()).map_err(StartError::Identity)?;
        let publisher = Arc::new(publisher);
        let credentials = publisher.credentials();
        let (events, inbox) = mpsc::channel(EVENTS_QUEUED_MAX);
        let (state, seen) = watch::channel(State {
            awaited: programs::awaited(&programs),
            is_held: true,
            ..State::default()
        });
        let (is_reporting, reporting) = watch::channel(settings.report_connections);
        let member = Member {
            data_dir: self.data_dir.clone(),
            is_reporting,
            events: events.clone(),
            state: seen,
            scraper: Scraper::new(stored.identity.clone(), credentials.clone()),
            metrics_port: None,
            dependents: None,
            certificates: watch::Sender::new(programs.plan.certificates.clone()),
            ssh: watch::Sender::new(None),
            _publisher: publisher.clone(),
        };
        let released = CancellationToken::new();
        let start = Startup {
            identity: Some(stored.identity.clone()),
            credentials: credentials.clone(),
            member: Some(member),
            listeners: settings.listeners,
            peers: settings.peers,
            parser: self.parser,
            reloads: self.reloads,
            metrics_tls,
            own: None,
            admin_ports: self.admin_ports,
            stop: CancellationToken::new(),
            stale: StaleGate::default(),
            held_until: Some(released.clone()),
            watch_ct: self.watch_ct,
            inherited,
            hands_over,
        };
        let stale = start.stale.clone();
        let contact = initial_contact(&start.stale, settings.staleness, &options.clock);
        state.send_modify(|state| state.closed = stale.check().err());
        let data_dir = dir.root().to_owned();
        let mut node = start.run(Some(dir)).await?;
        node.set_ssh(&*node.proxy.read().await, settings.ssh);
        let stop = node.stop.clone();
        let tasks = node.tasks.clone();
        let metrics = node.metrics.clone();
        let learned = learned(&identity_dir);
        let api = Api::of_node(managers, &learned, credentials.clone(), metrics.clone());
        let metrics_port = node.member.as_ref().and_then(|member| {
            member.scraper.api.get_or_init(|| api.clone());
            member.metrics_port.clone()
        });
        let watch_stop = stop.child_token();
        let enforced = Enforced { epoch: credentials.current().epoch(), ..Enforced::default() };
        let (enforced, reports) = watch::channel(enforced);
        let clocks = ClockCheck::new(credentials.clone(), metrics.clone());
        let [journal, receipts, lists, replicas, rules] =
            [names::JOURNAL, names::RECEIPTS, names::LISTS, names::REPLICAS, names::ACCESS]
                .map(|name| KeptFile::new(identity_dir.path().join(name), node.handover.ownership.clone()));
        let dependents =
            Dependents::new(api.clone(), credentials.clone(), metrics.clone(), lists, stop.clone());
        node.member
            .iter_mut()
            .for_each(|member| member.dependents = Some((dependents.clone(), dependents.section())));
        node.keep_programs(&data_dir, programs, publish, &dependents, state.clone());
        let installation = installation(identity_dir.path(), &stored.identity);
        let reported_state = state.subscribe();
        let listeners = node.proxy.read().await.access();
        let task = CredentialTask {
            access: KnownRules::load(listeners, rules, credentials.now()).await,
            identity: stored.identity,
            dir: identity_dir,
            ownership: node.handover.ownership.clone(),
            publisher,
            api: api.clone(),
            metrics,
            contact,
            staleness: settings.staleness,
            gate: stale,
            clock: options.clock,
            events: events.clone(),
            enforced,
            state: state.clone(),
            stop: stop.clone(),
            watch_stop: watch_stop.clone(),
            tasks: tasks.clone(),
            schedule: Schedule::of(&stored.leaf, jitter()),
            disk: Disk::with_stored(&stored.leaf),
            journal: [journal.clone(), receipts.clone()],
            renewing: false,
            waiters: Vec::new(),
            approval: None,
            tokens: match enrolment.method {
                JoinMethod::Rule { source, .. } => Some(source),
                JoinMethod::Token | JoinMethod::Approval { .. } => None,
            },
            unused_token,
            stale: contact == NEVER,
            manager: WatchedManager::default(),
            has_rejected_roots: false,
            watch_lost: None,
        };
        tasks.spawn(task.run(inbox));
        let (publishing, traffic) = watch::channel(None);
        let publishing =
            traffic::publish(Arc::downgrade(&node.proxy), reporting, publishing, credentials.now());
        tasks.spawn(watch_stop.clone().run_until_cancelled_owned(publishing));
        let (offering, offers) = watch::channel(None);
        let offering = traffic::offers::publish(Arc::downgrade(&node.proxy), offering);
        tasks.spawn(watch_stop.clone().run_until_cancelled_owned(offering));
        let directory = node.proxy.read().await.directory();
        let calls = node.proxy.read().await.calls();
        let services = Services::load(offers, directory, replicas, Arc::downgrade(&node.proxy)).await;
        let trusted = credentials.clone();
        tasks.spawn(watch_managers(
            api,
            trusted,
            events.clone(),
            reports,
            clocks,
            (
                Reported {
                    installation,
                    metrics_port,
                    dependents,
                    traffic,
                    calls,
                    state: reported_state,
                    kept: [journal, receipts],
                },
                services,
            ),
            watch_stop,
        ));
        tasks.spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = sweep_each_second(credentials, drop) => {}
            }
        });
        release_after_first_answer(&state, &released).await;
        notify_previous(serving);
        node.set_workloads(&settings.workloads);
        tracing::info!(identity = %node.name(), "the node runs");
        Ok(node)
    }
}

/// Lets the proxy accept once the credential task has a manager's answer, or none comes (I9). The stored trust lacks
/// what was revoked while the node was off. A node that was revoked itself never accepts.
async fn release_after_first_answer(state: &watch::Sender<State>, released: &CancellationToken) {
    let mut changes = state.subscribe();
    let answered = changes.wait_for(|state| !state.is_held || state.failed.is_some());
    if tokio::time::timeout(FIRST_ANSWER_TIMEOUT, answered).await.is_err() {
        tracing::warn!("no manager has answered yet; starting with the last known trust");
    }
    state.send_modify(|state| state.is_held = false);
    if state.borrow().failed.is_none() {
        released.cancel();
    }
}

/// Returns the initial time of the last contact with a manager. With the `closed` policy there was none, and
/// the gate is closed: a restart must not make stale revocation data count as fresh.
fn initial_contact(stale: &StaleGate, staleness: Staleness, clock: &certus_tls::Clock) -> UnixTime {
    match staleness.then {
        OnStale::Open => clock(),
        OnStale::Closed => {
            stale.close(NEVER);
            NEVER
        }
    }
}
