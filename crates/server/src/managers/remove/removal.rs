//! Removes a manager: first from Raft's membership, then from the record.
//!
//! The order matters, because all managers reject a manager that is off the record. In a cluster of two, the
//! remaining manager could then not even commit that it is alone. The leader carries out the removal; the
//! other managers remove the leader.
//!
//! A manager that may be compromised takes no part. The others answer none of its manager-only requests, so
//! that another manager leads and the suspect can accuse nobody.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{Command, IssuerState, ManagerRecord, NodeState, Refusal, Reply};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Lifetime, Reason, SpiffeId, UnixTime, error_code};
use certus_raft::{MemberId, MembershipError, ProposeError};
use certus_server_core::state::group::Managers;
use certus_server_core::state::manager_clients::says_revoked;
use certus_server_core::state::poll::ManagerPoll;
use certus_server_core::state::presence::Presence;
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::requester;
use certus_server_public::crl::RevocationLists;
use certus_wire::v1::{self, RetireReply};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tonic::Code;
use tracing::{info, warn};

use crate::managers::remove::distrusted::Distrusted;
use crate::managers::remove::notice::{RemovalNotice, announce_removal};

/// The timeout of a removal, which takes two log entries and possibly an election. A caller waits ten seconds
/// for the answer.
const DONE_WITHIN: Duration = Duration::from_secs(9);
/// The pause between two attempts: an election takes longer.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The longest gap between two messages of a manager that is only slow.
const SLOW_MESSAGE: Duration = Duration::from_millis(1_500);
/// The timeout of a warning, which a follower answers from memory.
const WARNED_WITHIN: Duration = Duration::from_secs(1);
/// The delay before the leader cuts the connection of a leaving manager, so that the commit and the answer
/// come first.
const CUT_DELAY: Duration = Duration::from_millis(500);
/// The longest wait for a committed entry to be applied here. A follower learns of the commit with the next
/// heartbeat.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);

/// An upper bound for the clock skew between managers.
const CLOCK_SKEW_MAX: Lifetime = Lifetime::from_minutes(1);

/// Removes managers.
pub(crate) struct Removal {
    pub(crate) lists: Arc<RevocationLists>,
    pub(crate) dir: certus_server_core::keys::ManagerDir,
    pub(crate) managers: Arc<Managers>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) distrusted: Arc<Distrusted>,
    /// Notified when another manager removes this one.
    pub(crate) notice: Arc<RemovalNotice>,
    /// Members that this manager, as the leader, is removing.
    pub(crate) under_way: Mutex<BTreeSet<MemberId>>,
}

/// A manager that was removed.
pub(crate) struct Removed {
    /// The revision in which watchers find the removal.
    pub(crate) revision: u64,
    /// The number of revoked certificates.
    pub(crate) certs: u32,
    /// The time of an earlier removal.
    pub(crate) removed_at: Option<UnixTime>,
}

/// The outcome of one attempt.
enum Attempt {
    Done(Removed),
    Refused(StateError),
    /// Another manager leads, or none does yet.
    NotLeading(String),
}

impl Removal {
    /// Removes `node` from the managers, whichever manager leads.
    pub(crate) async fn remove(
        &self,
        node: &SpiffeId,
        compromised: bool,
        by: &SpiffeId,
    ) -> Result<Removed, StateError> {
        if compromised {
            if let Some(removed) = self.distrust_removed(node, by).await? {
                return Ok(removed);
            }
            self.distrusted.add(node);
        }
        // Also if this manager leads: a leader that lost the others does not know it at once.
        self.managers.require_majority().await?;
        let until = Instant::now() + DONE_WITHIN;
        let since = self.managers.state.now().minus(CLOCK_SKEW_MAX);
        if !compromised {
            self.require_archive_copied(node).await?;
            // Wait for the last CRLs of the manager's issuers.
            self.lists.settle().await;
        }
        let mut begun = false;
        loop {
            if compromised {
                self.distrusted.add(node);
            }
            let attempt = if self.managers.state.replica.leads() {
                if compromised {
                    self.warn_others(node, by).await;
                }
                self.remove_as_leader(node, compromised, by).await
            } else {
                self.remove_via_leader(node, compromised, by).await
            };
            match attempt {
                Attempt::Done(removed) => {
                    self.revoke_remains(node, compromised, by, removed.revision).await;
                    return Ok(removed);
                }
                Attempt::Refused(refused)
                    if begun && refused.explain().code == error_code::ALREADY_REVOKED =>
                {
                    self.managers.state.catch_up().await;
                    let known = self.managers.state.read(|view| certus_ca::node(view, node))?;
                    let removed = known.map(|known| known.state);
                    if !matches!(removed, Some(NodeState::Revoked { at, .. }) if at >= since) {
                        return Err(refused);
                    }
                    // An earlier attempt removed it, and its outcome was lost with the leader.
                    let revision = *self.managers.state.replica.revision().borrow();
                    self.revoke_remains(node, compromised, by, revision).await;
                    return Ok(Removed { revision, certs: 0, removed_at: None });
                }
                Attempt::Refused(refused) if begun => return Err(with_unknown_outcome(node, refused)),
                Attempt::Refused(refused) => return Err(refused),
                Attempt::NotLeading(why) if Instant::now() >= until => {
                    return Err(no_agreement_error(node, compromised, why));
                }
                Attempt::NotLeading(_) => {
                    begun = true;
                    tokio::time::sleep(RETRY_AFTER).await;
                    // A manager that removes itself may be removed already, and is rejected by all.
                    if *node != self.managers.own && self.managers.state.replica.status().leader.is_none() {
                        let majority = self.managers.require_majority().await;
                        majority.map_err(|refused| with_unknown_outcome(node, refused))?;
                    }
                }
            }
        }
    }

    /// Fails while the other managers are copying the archive from `node`, whose directory is deleted after its removal.
    async fn require_archive_copied(&self, node: &SpiffeId) -> Result<(), StateError> {
        if !self.managers.state.read(|view| certus_ca::archive::has_only_copy(view, node))?
            || self.managers.poll().await?.away.iter().any(|away| away.node == *node)
        {
            return Ok(());
        }
        let message =
            format!("the other managers have not yet copied the archive from {node}: nothing was changed");
        let hint = "repeat the command in a moment; the other managers log each file that they store";
        Err(StateError::Explained(Diagnostic::new(error_code::UNAVAILABLE, message).hint(hint)))
    }

    /// Fails if the removal of `node` would lack a majority. For dry runs.
    pub(crate) async fn require_possible(&self, node: &SpiffeId) -> Result<(), StateError> {
        self.managers.require_majority().await?;
        match self.managers.state.read(|view| certus_ca::manager(view, node))? {
            Some(manager) if self.managers.present()?.len() > 1 => {
                self.require_remaining_quorum(manager.member).await
            }
            _ => Ok(()),
        }
    }

    /// Distrusts the former issuers of a compromised manager, which outlive its removal.
    async fn revoke_remains(&self, node: &SpiffeId, compromised: bool, by: &SpiffeId, revision: u64) {
        if *node == self.managers.own {
            return;
        }
        let state = &self.managers.state;
        state.wait_revision(revision, APPLIED_WITHIN).await;
        if compromised && let Err(failed) = self.distrust_former(node, by).await {
            // Issuers of an earlier membership. A repeated command distrusts them.
            warn!(explanation = %failed.explain(), "previous intermediate CAs of the removed manager are not distrusted yet");
        }
    }

    /// Removes a manager at another manager's request; returns `None` if this manager does not lead.
    pub(crate) async fn remove_if_leading(
        &self,
        request: &v1::RetireRequest,
    ) -> Result<Option<v1::RetireReply>, StateError> {
        let (Ok(node), Ok(by)) = (request.node.parse(), request.by.parse()) else {
            return Err(StateError::Mismatched { request: "identity" });
        };
        // A manager that leaves by itself stops when it has its answer.
        if node == self.managers.own && by != node {
            self.notice.announced();
        }
        if request.compromised {
            self.distrusted.add(&node);
        }
        let replica = &self.managers.state.replica;
        if !replica.leads() {
            return Ok(None);
        }
        match self.remove_as_leader(&node, request.compromised, &by).await {
            Attempt::Done(Removed { revision, certs, .. }) => {
                let index = replica.status().applied.unwrap_or_default();
                Ok(Some(v1::RetireReply { revision, certs, index }))
            }
            Attempt::Refused(refused) => Err(refused),
            Attempt::NotLeading(_) => Ok(None),
        }
    }

    /// Returns true if this manager is removing `member` now.
    pub(crate) fn is_removing(&self, member: MemberId) -> bool {
        self.under_way.lock().contains(&member)
    }

    async fn remove_as_leader(&self, node: &SpiffeId, compromised: bool, by: &SpiffeId) -> Attempt {
        let state = &self.managers.state;
        let command = Command::RemoveManager { node: node.clone(), compromised, by: by.clone() };
        let now = state.now();
        // Checked before the membership changes: a command that the rules refuse must not cost a voter.
        let decided = state.read(|view| Ok(certus_ca::decide(view, now, &command)?.reply));
        let member = match decided {
            Ok(Ok(Reply::ManagerRemoved { member, .. })) => member,
            Ok(Ok(_)) => return Attempt::Refused(StateError::Mismatched { request: "removal" }),
            Ok(Err(refusal)) => return Attempt::Refused(StateError::Refused(refusal)),
            Err(error) => return Attempt::Refused(error),
        };
        if let Some(member) = member {
            if let Err(refused) = self.require_remaining_quorum(member).await {
                return Attempt::Refused(refused);
            }
            self.under_way.lock().insert(member);
            if let Err(attempt) = self.remove_member(member).await {
                self.under_way.lock().remove(&member);
                return attempt;
            }
        }
        let present = self.managers.present().unwrap_or_default();
        if let Some(manager) = present.iter().find(|manager| manager.node == *node) {
            let request = retire_request(node, compromised, by);
            announce_removal(&self.managers, &self.presence, manager, request).await;
        }
        if by == node && !compromised {
            self.presence.delay_cuts(CUT_DELAY);
        }
        let proposed = state.propose(&command).await;
        if let Some(member) = member {
            self.under_way.lock().remove(&member);
        }
        match proposed {
            Ok(Reply::ManagerRemoved { certs, revision, .. }) => {
                info!(%node, compromised, %by, "manager removed");
                let certs = u32::try_from(certs.len()).unwrap_or(u32::MAX);
                Attempt::Done(Removed { revision, certs, removed_at: None })
            }
            Ok(_) => Attempt::Refused(StateError::Mismatched { request: "removal" }),
            Err(StateError::Proposal(error @ ProposeError::NotLeading { .. })) => {
                Attempt::NotLeading(error.to_string())
            }
            Err(error) => Attempt::Refused(error),
        }
    }

    /// Removes `member` from Raft's membership. The error is the outcome of an attempt that cannot go on.
    async fn remove_member(&self, member: u64) -> Result<(), Attempt> {
        let not_leading = |why: String| Err(Attempt::NotLeading(why));
        let replica = &self.managers.state.replica;
        let Some(known) = replica.members().into_iter().find(|known| known.id == member) else {
            // A leader that removed itself may lead for a moment longer, and its proposals are lost.
            return match member == replica.status().member {
                true => not_leading("this manager is out of the membership already".to_owned()),
                false => Ok(()),
            };
        };
        if known.leader && replica.transfer_leadership().await {
            return not_leading("this manager has transferred the leadership".to_owned());
        }
        let mut removed = replica.remove(member).await;
        if matches!(removed, Err(MembershipError::TooFewLeft { .. })) {
            tokio::time::sleep(SLOW_MESSAGE).await;
            removed = replica.remove(member).await;
        }
        match removed {
            // A manager that removed itself leads no longer. The others do the rest.
            Ok(()) if known.leader => {
                not_leading("this manager removed itself from the membership".to_owned())
            }
            Ok(()) | Err(MembershipError::NotAMember { .. }) => Ok(()),
            Err(MembershipError::TooFewLeft { id, voters, silent }) => {
                Err(Attempt::Refused(self.too_few_left(id, voters, &silent)))
            }
            Err(error) => not_leading(error.to_string()),
        }
    }

    /// Fails if too few of the voters without `member` answer now. The replica checks this too, but knows
    /// only recent messages: a manager that stopped a second ago would block every decision until it is back.
    async fn require_remaining_quorum(&self, member: MemberId) -> Result<(), StateError> {
        let check = |poll: &ManagerPoll| {
            let answers = |id| poll.present.iter().any(|present| present.member == id);
            self.managers.state.replica.require_remaining_majority(member, answers)
        };
        match check(&self.managers.poll_until(Default::default(), |poll| check(poll).is_ok()).await?) {
            Err(MembershipError::TooFewLeft { id, voters, silent }) => {
                Err(self.too_few_left(id, voters, &silent))
            }
            _ => Ok(()),
        }
    }

    /// Returns the error for a removal that would leave no quorum. It names the managers that do not answer.
    fn too_few_left(&self, id: u64, voters: usize, silent: &[u64]) -> StateError {
        let present = match self.managers.present() {
            Ok(present) => present,
            Err(error) => return error,
        };
        let name = |member: &u64| {
            let known = present.iter().find(|manager| manager.member == *member);
            known.map_or_else(|| format!("number {member}"), |manager| manager.node.id.to_string())
        };
        let silent: Vec<String> = silent.iter().map(name).collect();
        let message =
            format!("without {} the remaining managers have no quorum: nothing was changed", name(&id));
        let why = Diagnostic::new(error_code::QUORUM, message)
            .compared(format!("{} of the {voters} remaining voters", voters / 2 + 1), voters - silent.len())
            .fact("silent", silent.join(", "));
        StateError::Explained(why.hint(format!(
            "start {0} first. If it is lost for good: certus manager remove {0}",
            silent.first().map_or("it", String::as_str)
        )))
    }

    /// Distrusts the issuers of a manager that was removed earlier, and is reported as compromised only now;
    /// none if `node` is a manager.
    async fn distrust_removed(&self, node: &SpiffeId, by: &SpiffeId) -> Result<Option<Removed>, StateError> {
        let state = &self.managers.state;
        let read = state.read(|view| Ok((certus_ca::node(view, node)?, certus_ca::all_managers(view)?)));
        let (record, managers) = read?;
        let Some(NodeState::Revoked { at: since, reason }) = record.map(|record| record.state) else {
            return Ok(None);
        };
        let distrusted = self.distrust_former(node, by).await?;
        let known = distrusted.is_none() && reason == Reason::KeyCompromise;
        if known || !managers.iter().any(|manager| manager.node == *node) {
            let what = node.to_string();
            return Err(StateError::Refused(Refusal::AlreadyRevoked { what, since, reason }));
        }
        warn!(%node, %by, "a manager that was removed before is reported as compromised");
        let now = *state.replica.revision().borrow();
        Ok(Some(Removed { revision: distrusted.unwrap_or(now), certs: 0, removed_at: Some(since) }))
    }

    /// Distrusts the active issuers that `node` had under removed numbers; returns the revision of the last
    /// change, if there was one.
    async fn distrust_former(&self, node: &SpiffeId, by: &SpiffeId) -> Result<Option<u64>, StateError> {
        let state = &self.managers.state;
        let issuers = state.read(|view| certus_ca::all_issuers(view, state.now()))?.into_iter();
        let retiring = issuers.filter(|issuer| {
            issuer.manager.as_ref() == Some(node) && matches!(issuer.state, IssuerState::Retiring { .. })
        });
        let members: BTreeSet<u64> = retiring.filter_map(|issuer| issuer.member).collect();
        let mut last = None;
        for member in members {
            match state.propose(&Command::DistrustIssuers { member, by: by.clone() }).await? {
                Reply::IssuersDistrusted { revision, .. } => last = Some(revision),
                _ => return Err(StateError::Mismatched { request: "removal" }),
            }
        }
        Ok(last)
    }

    /// Warns the other managers that `node` may be compromised, before it can accuse them. They are
    /// followers, and answer only that.
    async fn warn_others(&self, node: &SpiffeId, by: &SpiffeId) {
        let request = &retire_request(node, true, by);
        let others = self.managers.others().into_iter().filter(|manager| manager.node != *node);
        let warned = others.map(|manager| async move {
            let clients = self.managers.state.clients()?;
            let mut client = clients.client(manager.member, Some(&manager.address))?;
            tokio::time::timeout(WARNED_WITHIN, client.retire(request.clone())).await.ok()
        });
        join_all(warned).await;
    }

    /// Requests the removal from the other managers, the leader first.
    async fn remove_via_leader(&self, node: &SpiffeId, compromised: bool, by: &SpiffeId) -> Attempt {
        let state = &self.managers.state;
        let own = &self.managers.own;
        let request = retire_request(node, compromised, by);
        let mut why = "no manager leads".to_owned();
        let present = match self.managers.present() {
            Ok(present) => present,
            Err(error) => return Attempt::Refused(error),
        };
        // Never ask a compromised manager to remove itself: its answer cannot be trusted.
        let is_candidate =
            |manager: &ManagerRecord| manager.node != *own && !(compromised && manager.node == *node);
        let mut others: Vec<ManagerRecord> = present.into_iter().filter(is_candidate).collect();
        // Another manager may hang, and cost the whole time limit.
        let leader = state.replica.status().leader;
        others.sort_by_key(|manager| Some(manager.member) != leader);
        // A manager that leaves hears of no new leader, and all must learn of a compromise.
        if node != own && !compromised {
            others.retain(|manager| Some(manager.member) == leader);
        }
        for manager in others {
            let clients = state.clients();
            let client = clients.and_then(|clients| clients.client(manager.member, Some(&manager.address)));
            let (Some(clients), Some(mut client)) = (clients, client) else { continue };
            let leaves = node == own && by == own;
            clients.set_silent(leaves);
            let reply = tokio::time::timeout(DONE_WITHIN, client.retire(request.clone())).await;
            clients.set_silent(leaves && matches!(reply, Ok(Ok(_))));
            match reply {
                Ok(Ok(reply)) => {
                    let reply = reply.into_inner();
                    // A manager that was removed does not receive the entry, and does not need it.
                    if node != own {
                        state.replica.wait_applied(reply.index, APPLIED_WITHIN).await;
                    }
                    let RetireReply { revision, certs, .. } = reply;
                    return Attempt::Done(Removed { revision, certs, removed_at: None });
                }
                // Its own removal may cut the connection before the answer arrives. This error confirms it.
                Ok(Err(status)) if node == own && says_revoked(&status) => {
                    let revision = *state.replica.revision().borrow();
                    return Attempt::Done(Removed { revision, certs: 0, removed_at: None });
                }
                Ok(Err(status)) => {
                    let refused = certus_wire::status::from_status(&status);
                    let cut = node == own && status.code() == Code::Cancelled;
                    let not_leading =
                        matches!(status.code(), Code::Unavailable | Code::Unknown | Code::FailedPrecondition);
                    if !cut && (!not_leading || refused.code == error_code::QUORUM) {
                        return Attempt::Refused(StateError::Explained(refused));
                    }
                    why = refused.explain().message;
                }
                Err(_) => why = format!("{} did not answer", manager.node),
            }
        }
        Attempt::NotLeading(why)
    }
}

fn retire_request(node: &SpiffeId, compromised: bool, by: &SpiffeId) -> v1::RetireRequest {
    let from = requester::address_of(Some(by)).map(|address| address.to_string()).unwrap_or_default();
    v1::RetireRequest { node: node.to_string(), compromised, by: by.to_string(), from }
}

/// Rewords a refusal that follows an attempt with unknown outcome: it must not promise that nothing was
/// changed.
fn with_unknown_outcome(node: &SpiffeId, refused: StateError) -> StateError {
    match refused {
        StateError::Explained(mut why) if why.code == error_code::QUORUM => {
            let id = &node.id;
            why.message = format!(
                "too few managers answer: the removal of {id} is not decided, and may still take effect"
            );
            StateError::Explained(why)
        }
        refused => refused,
    }
}

/// Returns the error for managers that answer, but did not agree in time. A compromised manager may withhold
/// its vote.
fn no_agreement_error(node: &SpiffeId, compromised: bool, why: String) -> StateError {
    if !compromised {
        return StateError::Unknown { why };
    }
    let message = format!("the managers did not agree in time on the removal of {}", node.id);
    let why = Diagnostic::new(error_code::QUORUM, message).fact("because", why).hint(
        "if it withholds its vote, stop it, and stop the one manager that you want to keep. On the machine \
         of the manager to keep, run certus cluster recover, start the manager, and repeat this command",
    );
    StateError::Explained(why)
}
