//! The certificates that a worker requests for others: the programs of `certificates`, and workloads.
//!
//! Each has a [`Dependent`], which gets and renews it. This module collects their states for the watch stream,
//! and passes on what the managers say of them. It writes no files of programs and serves no socket.

mod dependent;
mod lists;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use certus_client::api::Api;
use certus_pki::{CertId, Crl, Diagnostic};
use certus_runtime::metrics::Metrics;
use certus_tls::Credentials;
use certus_wire::v1;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use dependent::{Certified, Dependent, Holder, Order};
pub(crate) use lists::Lists;
pub(crate) use report::InForce;
use report::State;

use crate::member::kept_file::KeptFile;

/// The requests that a worker makes at once. A manager commits concurrent requests together.
const REQUESTS_AT_ONCE: usize = 8;

/// A handle to the dependents of one worker.
#[derive(Clone)]
pub(crate) struct Dependents(Arc<Shared>);

struct Shared {
    api: Api,
    credentials: Credentials,
    metrics: Metrics,
    stop: CancellationToken,
    requests: Semaphore,
    last_number: AtomicU64,
    /// By the number of the reporter.
    states: watch::Sender<BTreeMap<u64, State>>,
    /// The certificates that a manager has asked to renew.
    to_renew: watch::Sender<BTreeSet<CertId>>,
    /// Changes when a watch stream opens.
    connected: watch::Sender<()>,
    lists: OnceLock<watch::Receiver<Lists>>,
    former_lists: lists::Former,
}

/// One part of the worker's report. Dropping it removes that part.
pub(crate) struct Reporter {
    all: Dependents,
    number: u64,
}

impl Dependents {
    pub(crate) fn new(
        api: Api,
        credentials: Credentials,
        metrics: Metrics,
        lists_file: KeptFile,
        stop: CancellationToken,
    ) -> Dependents {
        let started_at = credentials.current().bundle().epoch();
        Dependents(Arc::new(Shared {
            api,
            credentials,
            metrics,
            stop,
            requests: Semaphore::new(REQUESTS_AT_ONCE),
            last_number: AtomicU64::new(0),
            states: watch::Sender::default(),
            to_renew: watch::Sender::default(),
            connected: watch::Sender::default(),
            lists: OnceLock::new(),
            former_lists: lists::Former {
                file: lists_file,
                started_at,
                staged: Arc::default(),
                only_listed: watch::Sender::default(),
            },
        }))
    }

    /// Adds a dependent, which has the certificate `stored` or none yet. Dropping it removes it.
    pub(crate) fn add(&self, order: Order, stored: Option<Arc<Certified>>) -> Dependent {
        Dependent::new(self.clone(), order, stored)
    }

    /// Adds a part to the report. `name` is that of its failures.
    pub(crate) fn reporter(&self, name: String) -> Reporter {
        let number = self.0.last_number.fetch_add(1, Ordering::Relaxed);
        let reporter = Reporter { all: self.clone(), number };
        reporter.update(|state| state.name = name);
        reporter
    }

    /// Adds a section of the configuration. The report is incomplete until [`Reporter::set_complete`].
    pub(crate) fn section(&self) -> Reporter {
        let section = self.reporter(String::new());
        section.set_complete(false);
        section
    }

    /// Returns the cluster's CRLs. The first call starts to follow them, until the node stops.
    pub(crate) fn lists(&self) -> watch::Receiver<Lists> {
        self.0
            .lists
            .get_or_init(|| {
                let connected = self.0.connected.subscribe();
                let Shared { api, credentials, former_lists, stop, .. } = &*self.0;
                let reporter = self.reporter("revocation lists".to_owned());
                lists::follow(
                    api.clone(),
                    credentials.clone(),
                    former_lists.clone(),
                    reporter,
                    connected,
                    stop.clone(),
                )
            })
            .clone()
    }

    /// Notes the CRLs that programs have. New ones must not lose a revocation of these.
    pub(crate) fn note_staged(&self, crls: &Arc<[Crl]>) {
        self.0.former_lists.staged.get_or_init(|| crls.clone());
    }

    /// Subscribes to the revocations that a restore has lost, and that this worker has only in its CRLs.
    pub(super) fn only_listed(&self) -> watch::Receiver<Vec<certus_pki::Revocation>> {
        self.0.former_lists.only_listed.subscribe()
    }

    /// Subscribes to the changes of [`report`](Self::report).
    pub(super) fn changes(&self) -> watch::Receiver<BTreeMap<u64, State>> {
        self.0.states.subscribe()
    }

    /// Returns the report for the watch stream.
    pub(super) fn report(&self) -> v1::Dependents {
        let mut report = report::of(&self.0.states.borrow());
        // The parts of a worker that stops leave the report, while their programs go on.
        report.is_complete &= !self.0.stop.is_cancelled();
        report
    }

    /// Records that a manager answers again.
    pub(super) fn connected(&self) {
        self.0.connected.send_replace(());
    }

    /// Passes on a manager's request to renew these certificates.
    pub(super) fn renew(&self, certs: &[v1::CertId]) {
        self.0
            .to_renew
            .send_replace(certs.iter().filter_map(|cert| certus_wire::cert_id(Some(cert)).ok()).collect());
    }
}

impl Reporter {
    /// Reports what the program has loaded, and why that is not current.
    pub(crate) fn set(&self, in_force: InForce, fault: Option<Diagnostic>) {
        self.update(|state| {
            state.in_force = in_force;
            state.fault = fault;
        });
    }

    /// Reports why the program does not have or does not use the current certificate; `None` if it does.
    pub(crate) fn set_fault(&self, fault: Option<Diagnostic>) {
        self.update(|state| state.fault = fault);
    }

    /// Reports whether all programs of a section are in the report.
    pub(crate) fn set_complete(&self, is_complete: bool) {
        self.update(|state| state.is_incomplete = !is_complete);
    }

    /// Changes the state, and its metrics.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let all = &self.all.0;
        all.states.send_if_modified(|states| {
            let state = states.entry(self.number).or_default();
            let before = state.clone();
            change(state);
            let is_failing = state.refusal.is_some() || state.fault.is_some();
            state.since = is_failing.then(|| state.since.unwrap_or_else(|| all.credentials.now()));
            if state.is_holder {
                all.metrics.program(&state.name, is_failing, state.not_after());
            }
            *state != before
        });
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.all.0.states.send_modify(|states| {
            // After a new configuration, its successor may have the same name.
            if let Some(state) = states.remove(&self.number)
                && !states.values().any(|other| other.is_holder && other.name == state.name)
            {
                self.all.0.metrics.program_removed(&state.name);
            }
        });
    }
}
