//! The SSH accounts of a worker: whom each admits, and the sessions that a change of that must reach.

use std::collections::BTreeMap;

use certus_pki::access::alternatives;
use certus_pki::{AcceptPolicy, AccessTarget, AccountName, Allow, ServiceName, Sha256, UnixTime};
use certus_tls::{Credentials, Lifecycle, Server};

/// Who may use which account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SshUsers {
    /// Each account has its own `allow`.
    Listed(BTreeMap<AccountName, Allow>),
    /// The cluster's rules for the worker's services decide.
    Cluster,
}

/// The condition of each target that has had a rule, and when it came into force.
pub(crate) type Allowed = BTreeMap<AccessTarget, (Allow, UnixTime)>;

/// The id and the start of sshd's process for a connection, and the X.509 certificate that it was offered. A client can
/// offer the certificates of others beside its own, so each one is enforced.
pub(crate) type SessionKey = (u32, u64, Sha256);

pub(crate) struct Accounts {
    pub(crate) own: Credentials,
    pub(crate) users: SshUsers,
    /// For new sessions.
    pub(crate) lifecycle: Lifecycle,
    /// When `users` came into force.
    pub(crate) since: UnixTime,
    pub(crate) sessions: BTreeMap<SessionKey, (AccountName, Server)>,
}

impl Accounts {
    pub(crate) fn new(own: Credentials) -> Accounts {
        let (users, since) = (SshUsers::Listed(BTreeMap::new()), own.now());
        Accounts { own, users, lifecycle: Lifecycle::default(), since, sessions: BTreeMap::new() }
    }

    /// Returns the services whose rules decide. The stored rules may also be those of former ones.
    pub(crate) fn followed(&self) -> Vec<ServiceName> {
        let current = self.own.current();
        let own = current.identity().filter(|_| self.users == SshUsers::Cluster);
        own.into_iter().flat_map(|own| ServiceName::all_in(&own.leaf().sans)).collect()
    }

    pub(crate) fn policy(&self, account: &AccountName, allowed: &Allowed) -> AcceptPolicy {
        let own = match &self.users {
            SshUsers::Listed(users) => users.get(account),
            SshUsers::Cluster => None,
        };
        let targets = self
            .followed()
            .into_iter()
            .map(|service| AccessTarget { service, account: Some(account.clone()) });
        let rules = targets.filter_map(|to| Some(&allowed.get(&to)?.0));
        AcceptPolicy::new(Allow::Any(own.into_iter().chain(rules).cloned().flat_map(alternatives).collect()))
    }

    /// Applies the current policies to all sessions, or to one. Returns how many that cuts.
    pub(crate) fn enforce(&self, only: Option<SessionKey>, allowed: &Allowed) -> usize {
        let sessions = only.map_or_else(|| self.sessions.range(..), |key| self.sessions.range(key..=key));
        sessions.map(|(_, (account, server))| server.set_accept(self.policy(account, allowed)).len()).sum()
    }
}
