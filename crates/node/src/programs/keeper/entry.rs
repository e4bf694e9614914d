//! One entry of `certificates` in a worker: the task that renews its certificate, and how far its delivery is.

use std::sync::Arc;

use certus_pki::{Certificate, Crl, Diagnostic, Lifetime, error_code};
use certus_tls::Credentials;
use certus_wire::status::is_passing;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::Keeper;
use super::urgency::Urgency;
use crate::member::dependents::{Certified, Dependent, Holder, InForce, Order, Reporter};
use crate::programs::ProgramSpec;
use crate::programs::outcome::{Outcome, State};
use crate::programs::staging::file_of;

/// The successor of a certificate that expires within this time is not delayed.
const EXPIRES_SOON: Lifetime = Lifetime::from_secs(60);

/// An entry. Dropping it ends the renewals.
pub(super) struct Entry {
    pub(super) progress: Progress,
    /// A certificate that is only in memory.
    pub(super) unstaged: Option<Arc<Certified>>,
    /// The staged file from before a change of the entry, until it has another certificate.
    pub(super) former_file: Option<String>,
    /// True if it has a certificate, or has failed to get one.
    has_answer: bool,
    newest: Option<Arc<Certified>>,
    _task: AbortOnDropHandle<()>,
}

/// The result of an attempt to get a certificate.
pub(super) struct Attempt {
    /// The entry's staged file.
    pub(super) file: String,
    pub(super) result: Result<Arc<Certified>, Diagnostic>,
}

/// How far the delivery of an entry, or of `publish`, is.
pub(super) struct Progress {
    name: String,
    reporter: Arc<Reporter>,
    /// True if the program is given the CRLs.
    pub(super) has_lists: bool,
    pub(super) is_staged: bool,
    /// True if it was staged when the latest request was made.
    pub(super) is_requested: bool,
    /// True if the program has files, or there is a reason why it has none.
    pub(super) is_settled: bool,
    state: State,
    why: Option<Diagnostic>,
    in_force: InForce,
    /// The fault that was logged last.
    logged: Option<Diagnostic>,
}

impl Entry {
    /// Starts to keep the entry's certificate current. `stored` is the staged one.
    pub(super) fn start(
        keeper: &Keeper,
        spec: &ProgramSpec,
        stored: Option<Certified>,
        last: &Outcome,
        attempts: mpsc::Sender<Attempt>,
    ) -> Entry {
        // The worker may have joined another cluster since.
        let stored = stored.filter(|stored| has_trusted_root(keeper, stored)).map(Arc::new);
        let is_staged = stored.is_some();
        let order = Order {
            holder: Holder::Program { entry: spec.name(), profile: spec.profile },
            names: spec.names.clone(),
            key_type: spec.key_type,
            lifetime: spec.lifetime,
        };
        let dependent = keeper.dependents.add(order, stored.clone());
        let progress = Progress::new(spec.name(), dependent.reporter.clone(), spec.has_crl);
        let source = last.records.get(&spec.name()).and_then(|record| record.files.source.as_ref());
        let former = source.filter(|source| !is_staged && source.file != file_of(spec));
        Entry {
            progress: Progress { is_staged: is_staged || former.is_some(), ..progress },
            former_file: former.map(|former| former.file.clone()),
            unstaged: None,
            has_answer: is_staged,
            newest: stored,
            _task: AbortOnDropHandle::new(tokio::spawn(renew(dependent, file_of(spec), attempts))),
        }
    }

    /// Takes the result of an attempt. If that is a certificate, returns how soon to stage it.
    pub(super) fn attempted(
        &mut self,
        result: Result<Arc<Certified>, Diagnostic>,
        credentials: &Credentials,
    ) -> Option<Urgency> {
        self.has_answer = true;
        self.progress.is_settled |= result.as_ref().is_err_and(|why| !is_passing(why));
        let certified = result.ok()?;
        self.unstaged = Some(certified.clone());
        let current = credentials.current();
        let can_wait = self.newest.replace(certified).is_some_and(|former| {
            credentials.now().plus(EXPIRES_SOON) < former.leaf.not_after
                && current.bundle().revocation(&former.id).is_none()
                && !current.bundle().has_distrusted(&former.id.issuer)
        });
        Some(if can_wait { Urgency::Planned } else { Urgency::Prompt })
    }

    /// Returns true if a delivery need not wait for this entry's certificate, or for the CRL of its issuer.
    pub(super) fn is_gathered(&self, lists: &[Crl]) -> bool {
        let has_list =
            |new: &Arc<Certified>| lists.iter().any(|crl| crl.authority_key_id == new.leaf.authority_key_id);
        self.has_answer && (!self.progress.has_lists || self.unstaged.as_ref().is_none_or(has_list))
    }
}

async fn renew(mut dependent: Dependent, file: String, attempts: mpsc::Sender<Attempt>) {
    loop {
        let result = dependent.next().await;
        // Fails only if the entry is gone, which also ends this task.
        let _ = attempts.send(Attempt { file: file.clone(), result }).await;
    }
}

fn has_trusted_root(keeper: &Keeper, stored: &Certified) -> bool {
    let chain: Vec<_> = stored.chain.iter().filter_map(|der| Certificate::from_der(der).ok()).collect();
    keeper.roots().iter().any(|root| chain.iter().rev().any(|certificate| certificate.verify_signed_by(root)))
}

impl Progress {
    pub(super) fn new(name: String, reporter: Arc<Reporter>, has_lists: bool) -> Progress {
        Progress {
            name,
            reporter,
            has_lists,
            is_staged: false,
            is_requested: false,
            is_settled: false,
            state: State::Unstaged,
            why: None,
            in_force: InForce::default(),
            logged: None,
        }
    }

    /// Takes from the outcome of any request whether the program has files, and what it has loaded.
    pub(super) fn resume(&mut self, last: &Outcome) {
        if let Some(record) = last.records.get(&self.name).filter(|record| record.files.content.is_some()) {
            self.is_settled = true;
            self.in_force = record.in_force();
        }
    }

    /// Takes the outcome of the latest request, which may be unfinished. Returns true if a step must be repeated.
    pub(super) fn conclude(&mut self, outcome: &Outcome) -> bool {
        let busy = outcome.records.get(&self.name).filter(|record| record.is_busy);
        if busy.is_some_and(|record| record.state != State::Failed) {
            return false;
        }
        self.is_settled = true;
        let record = outcome.records.get(&self.name).filter(|record| record.state != State::Unstaged);
        let (state, why) =
            record.map_or_else(|| (State::Failed, Some(unknown())), |record| (record.state, record.why()));
        let name = &self.name;
        match (state, &why) {
            _ if state == self.state => {}
            (State::Waiting, Some(why)) => {
                tracing::warn!(name, %why, "an application has its first files, but does not seem to run")
            }
            (State::Current, _) => tracing::info!(name, "an application has its current files"),
            _ => {}
        }
        self.state = state;
        self.why = why;
        state != State::Current && busy.is_none()
    }

    /// Reports the state, and logs a new fault. Returns true if there is a fault. `common` is a fault of all
    /// entries, and `no_lists` says why there are no CRLs.
    pub(super) fn report(&mut self, common: Option<&Diagnostic>, no_lists: Option<&Diagnostic>) -> bool {
        let grave = common.or(self.why.as_ref().filter(|_| self.state == State::Failed));
        self.is_settled |= grave.is_some();
        let fault = grave.or(no_lists.filter(|_| self.has_lists));
        if fault != self.logged.as_ref() {
            if let Some(why) = fault {
                tracing::warn!(name = self.name, code = %why.code, %why, hint = why.hint, "an application lacks its current files, or does not use them");
            }
            self.logged = fault.cloned();
        }
        let mut in_force = self.in_force.clone();
        in_force.lists.take_if(|_| !self.has_lists);
        self.reporter.set(in_force, self.logged.clone());
        self.logged.is_some()
    }
}

fn unknown() -> Diagnostic {
    Diagnostic::new(error_code::DELIVERY, "the delivery found nothing staged for this entry")
        .hint("`certus deliver` and the worker need the same configuration: reload the worker. Its log says if it keeps the old one, or needs a restart")
}
