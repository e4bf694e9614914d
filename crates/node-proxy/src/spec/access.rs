//! Gives each listener and SSH account its policy: its own `allow`, or the cluster's access rules of its service.

use std::sync::{Arc, Weak};

use certus_pki::{AccessRules, AccessTarget, Allow, UnixTime};
use certus_tls::{Credentials, Server};
use parking_lot::Mutex;

use crate::links::Links;
use crate::spec::ssh::{Accounts, Allowed};
use crate::spec::{E2e, ListenerSpec, Mtls};

/// The access rules in force at a worker. They have their own lock, so that a slow reload delays no change of them.
#[derive(Clone)]
pub struct Access(Arc<Mutex<State>>, Arc<Links>);

struct State {
    allowed: Allowed,
    ssh: Accounts,
    /// Also the listeners that a reload has replaced or removed, while they have connections.
    followers: Vec<(Weak<Server>, Vec<ListenerSpec>)>,
}

impl Access {
    /// Creates an empty set. Each change causes a report of `links`.
    pub(crate) fn new(links: Arc<Links>, own: Credentials) -> Access {
        let state = State { allowed: Allowed::new(), ssh: Accounts::new(own), followers: Vec::new() };
        Access(Arc::new(Mutex::new(state)), links)
    }

    /// Calls `work` with the SSH accounts and the rules. Neither changes meanwhile.
    pub(crate) fn with_ssh<T>(&self, work: impl FnOnce(&mut Accounts, &Allowed) -> T) -> T {
        let State { ssh, allowed, .. } = &mut *self.0.lock();
        work(ssh, allowed)
    }

    /// Puts in force those of `rules` that are valid at `now`. Returns how many connections that cuts.
    pub fn set(&self, rules: &AccessRules, now: UnixTime) -> usize {
        let mut state = self.0.lock();
        let mut changed = Vec::from_iter(rules.iter().map(|(to, _)| to).chain(state.allowed.keys()).cloned());
        changed.sort();
        changed.dedup();
        changed.retain(|to| {
            let allow = rules.allow(to, now);
            let is_new = state.allowed.get(to).is_none_or(|(known, _)| *known != allow);
            if is_new {
                state.allowed.insert(to.clone(), (allow, now));
            }
            is_new
        });
        self.1.changed.notify_one();
        let is_changed = |spec: &ListenerSpec| followed(spec).is_some_and(|to| changed.contains(&to));
        let concerned = state.followers.iter().filter(|(_, specs)| specs.iter().any(is_changed));
        let cut = concerned.filter_map(|(server, specs)| Some(state.enforce(&*server.upgrade()?, specs)));
        let has_account = changed.iter().any(|to| to.account.is_some());
        cut.chain(has_account.then(|| state.ssh.enforce(None, &state.allowed))).sum()
    }

    /// Lets `server` admit only the callers that all `specs` allow, from now on. The last one has its other
    /// settings. Returns how many connections that cuts.
    pub(crate) fn enforce(&self, server: &Arc<Server>, specs: Vec<ListenerSpec>) -> usize {
        let mut state = self.0.lock();
        let server_now = Arc::downgrade(server);
        state.followers.retain(|(known, _)| known.strong_count() > 0 && !known.ptr_eq(&server_now));
        let cut = state.enforce(server, &specs);
        if specs.iter().any(|spec| followed(spec).is_some()) {
            state.followers.push((server_now, specs));
        }
        cut
    }

    /// Returns `spec` with the `allow` that it has now.
    pub(crate) fn resolved(&self, spec: &ListenerSpec) -> ListenerSpec {
        self.0.lock().resolved(spec)
    }

    /// Returns when the rules that `spec` follows have last changed.
    pub(crate) fn changed_at(&self, spec: &ListenerSpec) -> Option<UnixTime> {
        self.0.lock().allowed.get(&followed(spec)?).map(|(_, since)| *since)
    }
}

impl State {
    fn resolved(&self, spec: &ListenerSpec) -> ListenerSpec {
        let Some(service) = followed(spec) else { return spec.clone() };
        let allow = self.allowed.get(&service).map_or(Allow::Any(Vec::new()), |(allow, _)| allow.clone());
        ListenerSpec { allow, ..spec.clone() }
    }

    fn enforce(&self, server: &Server, specs: &[ListenerSpec]) -> usize {
        let allow = specs.iter().map(|spec| allow_of(&self.resolved(spec)));
        let allow = allow.reduce(|former, next| Allow::All(vec![former, next]));
        specs
            .last()
            .zip(allow)
            .map_or(0, |(last, allow)| server.set_accept(last.tls.accept_policy(allow)).len())
    }
}

/// Returns the service whose rules a listener follows.
pub(crate) fn followed(spec: &ListenerSpec) -> Option<AccessTarget> {
    spec.service.clone().filter(|_| spec.follows_rules).map(AccessTarget::from)
}

/// Returns the conditions that a listener applies.
pub(crate) fn allow_of(spec: &ListenerSpec) -> Allow {
    let in_session = spec.e2e == E2e::Auto && (spec.plaintext || spec.tls.mtls == Mtls::Off);
    if in_session && spec.allow.is_nobody() {
        // `not: any` refuses a client only after it has authenticated. The reason can be sent only inside the
        // session.
        Allow::Not(Box::new(Allow::Anyone))
    } else if spec.bearer.is_some() {
        spec.allow.requiring_tokens()
    } else {
        spec.allow.clone()
    }
}
