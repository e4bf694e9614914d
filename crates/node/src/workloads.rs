//! The workloads of a worker: one Unix socket for each, with the SPIFFE Workload API and Envoy's SDS.
//!
//! A process that can open the socket is the workload; nothing inspects the caller. The workload's key stays in
//! memory, and is sent over this socket only (decision 0026).

mod accepted;
mod authority;
mod directory;
mod sds;
mod socket;
mod source;
mod workload_api;

use std::path::{Path, PathBuf};

use certus_os::files::names::WORKLOADS;
use certus_pki::{ClusterName, Diagnostic, KeyType, Lifetime, NodeId};
use certus_runtime::metrics::Metrics;
use certus_runtime::ownership::Ownership;
use certus_tls::Credentials;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::member::credential_task::State;
use crate::member::dependents::{Dependent, Dependents, Holder, Order};
use socket::Server;
use source::{Attempts, Source};

/// A workload, `spiffe://CLUSTER/workload/ID`, and its socket.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkloadSpec {
    /// The last part of its SPIFFE ID.
    pub id: NodeId,
    /// The path of the socket. Every user who may enter its directory gets the workload's key.
    pub socket: PathBuf,
    /// The lifetime of its certificates; `None` for the longest one.
    pub lifetime: Option<Lifetime>,
    /// The type of its keys.
    pub key_type: KeyType,
}

impl WorkloadSpec {
    /// Creates a workload with P-256 keys and the longest lifetime.
    pub fn new(id: NodeId, socket: impl Into<PathBuf>) -> WorkloadSpec {
        WorkloadSpec { id, socket: socket.into(), lifetime: None, key_type: KeyType::P256 }
    }

    /// Checks that this process can serve the socket safely.
    ///
    /// # Errors
    /// The directory is missing or read-only, other users can enter or replace it, or another kind of file has
    /// the socket's name.
    pub fn check(&self) -> Result<(), Diagnostic> {
        directory::check(&self.socket, Some(certus_os::system::user_id()))
    }

    /// Checks like [`WorkloadSpec::check`], for a worker that runs as the owner of the socket's directory.
    ///
    /// # Errors
    /// As for [`WorkloadSpec::check`], but the directory may be read-only for this process.
    pub fn check_for_owner(&self) -> Result<(), Diagnostic> {
        directory::check(&self.socket, None)
    }
}

/// The parts of a worker that its workloads use.
pub(crate) struct Worker<'a> {
    pub(crate) cluster: &'a ClusterName,
    pub(crate) data_dir: &'a Path,
    pub(crate) dependents: &'a Dependents,
    pub(crate) credentials: &'a Credentials,
    pub(crate) state: &'a watch::Receiver<State>,
    pub(crate) metrics: &'a Metrics,
    pub(crate) ownership: &'a Ownership,
    pub(crate) tasks: &'a TaskTracker,
    pub(crate) stop: &'a CancellationToken,
}

/// The workloads that are served. Dropping a guard stops one.
#[derive(Default)]
pub(crate) struct Workloads(Mutex<Vec<(WorkloadSpec, DropGuard)>>);

impl Workloads {
    /// Stops the workloads that are not in `specs`, and starts the new ones.
    pub(crate) fn set(&self, specs: &[WorkloadSpec], worker: &Worker<'_>) {
        let mut running = self.0.lock();
        running.retain(|(spec, _)| specs.contains(spec));
        for spec in specs {
            if running.iter().all(|(other, _)| other != spec) {
                running.push((spec.clone(), start(spec, worker)));
            }
        }
    }
}

fn start(spec: &WorkloadSpec, worker: &Worker<'_>) -> DropGuard {
    let stop = worker.stop.child_token();
    let (attempts, attempts_seen) = watch::channel(Attempts::default());
    let (fault, fault_seen) = watch::channel(None);
    let source = Source {
        trust_domain: format!("spiffe://{}", worker.cluster),
        spiffe_id: format!("spiffe://{}/workload/{}", worker.cluster, spec.id),
        attempts: attempts_seen,
        credentials: worker.credentials.clone(),
        worker: worker.state.clone(),
        stop: stop.clone(),
    };
    let order = Order {
        holder: Holder::Workload(spec.id.clone()),
        names: Vec::new(),
        key_type: spec.key_type,
        lifetime: spec.lifetime,
    };
    let sds = sds::Sds {
        name: order.name(),
        dependents: worker.dependents.clone(),
        source: source.clone(),
        lists: worker.dependents.lists(),
        metrics: worker.metrics.clone(),
        accepted: watch::Sender::default(),
    };
    let file = worker.data_dir.join(WORKLOADS).join(format!("{}.json", spec.id));
    let ownership = worker.ownership.clone();
    let keep = accepted::keep(file, ownership, worker.dependents.section(), sds.accepted.subscribe());
    worker.tasks.spawn(stop.clone().run_until_cancelled_owned(keep));
    let server = Server::new(spec.socket.clone(), source, sds, fault, worker.tasks.clone());
    worker.tasks.spawn(stop.clone().run_until_cancelled_owned(server.run(worker.ownership.clone())));
    let dependent = worker.dependents.add(order, None);
    worker.tasks.spawn(stop.clone().run_until_cancelled_owned(renew(dependent, attempts, fault_seen)));
    stop.drop_guard()
}

/// Gets and renews the certificate, and reports the faults of the socket.
async fn renew(
    mut dependent: Dependent,
    attempts: watch::Sender<Attempts>,
    mut fault: watch::Receiver<Option<Diagnostic>>,
) {
    loop {
        tokio::select! {
            outcome = dependent.next() => attempts.send_modify(|attempts| match outcome {
                Ok(certified) => *attempts = Attempts { newest: Some(certified), failure: None },
                Err(why) => attempts.failure = Some(why),
            }),
            Ok(()) = fault.changed() => dependent.reporter.set_fault(fault.borrow_and_update().clone()),
        }
    }
}
