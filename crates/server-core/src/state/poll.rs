//! Polls all managers: which of them answer, when the others last had contact with them, which hold the root
//! data key, and which have autolock on.
//!
//! The answers are used once and never cached.

use std::time::Duration;

use certus_ca::ManagerRecord;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Features, Lifetime, SpiffeId, UnixTime, error_code};
use certus_raft::MemberId;
use certus_wire::v1;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::state::group::Managers;
use crate::state::replicated_state::StateError;

/// The timeout of a poll. A manager answers from memory, once it has applied the log up to the requested
/// entry.
const REPLY_WITHIN: Duration = Duration::from_secs(2);
/// A follower without contact for this many seconds is away: the leader sends three messages a second.
const AWAY_AFTER: i64 = 5;

pub const NO_MAJORITY: &str = "no quorum of the managers answers: nothing is issued, renewed or revoked";

/// The result of a poll: all managers on record except the polling manager.
#[derive(Debug, Default)]
pub struct ManagerPoll {
    pub present: Vec<Present>,
    pub away: Vec<Away>,
}

/// The managers' identities, grouped by how each stores the cluster key on its disk.
#[derive(Default)]
pub struct KeyStorageReport {
    /// Encrypted with an unlock key.
    pub locked: Vec<String>,
    /// In a plain file.
    pub plain: Vec<String>,
    /// Not known: away, or locked and waiting for their keys.
    pub unknown: Vec<String>,
}

/// A manager that answers.
#[derive(Debug)]
pub struct Present {
    pub node: SpiffeId,
    pub member: MemberId,
    /// True if the manager holds the root data key; `None` if it does not report that.
    pub opens_root: Option<bool>,
    /// The manager's version; empty if it does not report it.
    pub version: String,
    /// True if the manager encrypts the cluster key with an unlock key; `None` if it does not report that.
    pub(crate) autolock: Option<bool>,
    /// The places of its keys; `None` if it does not report them.
    pub keys: Option<v1::ManagerKeys>,
    /// Why it cannot ask TokenReview, if it should be able to.
    pub(crate) review_fault: Option<v1::Explanation>,
    /// What it has tried, if the poll asked for that.
    pub(crate) health: Option<v1::Health>,
    /// The features that the manager supports.
    pub(crate) understands: Features,
    /// True if it refuses the operator that the poll asked about.
    pub refuses_operator: bool,
    /// Its port for metrics over mutual TLS.
    pub metrics: Option<v1::MetricsPort>,
}

/// A manager that does not answer.
#[derive(Clone, Debug)]
pub struct Away {
    pub node: SpiffeId,
    pub member: MemberId,
    /// When any other manager received something from it last.
    pub last_contact: Option<UnixTime>,
}

impl Away {
    /// Formats the manager's id and its last contact.
    pub(crate) fn text(&self, now: UnixTime) -> String {
        let id = &self.node.id;
        match self.last_contact {
            Some(last) => format!("{id} (last contact {last}, {})", last.relative_to(now)),
            None => format!("{id} (last contact unknown)"),
        }
    }
}

impl ManagerPoll {
    /// Formats the managers that are away.
    pub fn away_text(&self, now: UnixTime) -> String {
        let away: Vec<String> = self.away.iter().map(|away| away.text(now)).collect();
        away.join(", ")
    }

    /// Returns the state of every polled manager, as `certus cluster status` shows it.
    pub fn states(&self) -> impl Iterator<Item = v1::ManagerState> {
        let present = self.present.iter().map(|present| v1::ManagerState {
            node: present.node.to_string(),
            answers: true,
            version: present.version.clone(),
            heard: None,
            review_fault: present.review_fault.clone(),
            health: present.health.clone(),
        });
        let away = self.away.iter().map(|away| v1::ManagerState {
            node: away.node.to_string(),
            heard: away.last_contact.map(UnixTime::secs),
            ..v1::ManagerState::default()
        });
        present.chain(away)
    }

    /// Groups all managers by how they store the cluster key, as far as they report it. `autolock` is the
    /// setting of `own`.
    pub fn key_storage(&self, own: &SpiffeId, autolock: bool) -> KeyStorageReport {
        let mut kept = KeyStorageReport::default();
        let present = self.present.iter().map(|present| (&present.node, present.autolock));
        let away = self.away.iter().map(|away| (&away.node, None));
        for (node, autolock) in present.chain(away).chain([(own, Some(autolock))]) {
            let list = match autolock {
                Some(true) => &mut kept.locked,
                Some(false) => &mut kept.plain,
                None => &mut kept.unknown,
            };
            list.push(node.to_string());
        }
        for list in [&mut kept.locked, &mut kept.plain, &mut kept.unknown] {
            list.sort_unstable();
        }
        kept
    }
}

impl Managers {
    /// Polls every other manager on record.
    pub async fn poll(&self) -> Result<ManagerPoll, StateError> {
        self.poll_with(v1::RollCallRequest::default()).await
    }

    /// Polls with the options in `request`.
    pub async fn poll_with(&self, request: v1::RollCallRequest) -> Result<ManagerPoll, StateError> {
        self.poll_until(request, |_| false).await
    }

    /// Polls until the answers are `enough`, so that a manager that hangs delays nothing. Then the others are missing
    /// from the result.
    pub async fn poll_until(
        &self,
        request: v1::RollCallRequest,
        enough: impl Fn(&ManagerPoll) -> bool,
    ) -> Result<ManagerPoll, StateError> {
        let applied = self.state.replica.status().applied.unwrap_or_default();
        let others = self.present()?.into_iter().filter(|manager| manager.node != self.own);
        let request = &v1::RollCallRequest { applied, ..request };
        let replies = others.map(|manager| async move {
            let reply = self.poll_one(&manager, request.clone()).await;
            (manager, reply)
        });
        let mut contacts = self.last_contacts();
        let mut poll = ManagerPoll::default();
        let mut replies: FuturesUnordered<_> = replies.collect();
        while !enough(&poll)
            && let Some((ManagerRecord { node, member, .. }, reply)) = replies.next().await
        {
            match reply {
                Some(v1::RollCallReply {
                    opens_root,
                    heard,
                    version,
                    autolock,
                    understands,
                    keys,
                    review_fault,
                    health,
                    refuses_operator,
                    metrics,
                }) => {
                    let understands = Features::of_names(&understands);
                    poll.present.push(Present {
                        node,
                        member,
                        opens_root,
                        version,
                        autolock,
                        keys,
                        review_fault,
                        health,
                        understands,
                        refuses_operator,
                        metrics,
                    });
                    contacts.extend(heard);
                }
                None => poll.away.push(Away { node, member, last_contact: None }),
            }
        }
        poll.present.sort_by_key(|present| present.member);
        poll.away.sort_by_key(|away| away.member);
        for away in &mut poll.away {
            let its_contacts = contacts.iter().filter(|contact| contact.member == away.member);
            away.last_contact = its_contacts.map(|contact| UnixTime::from_secs(contact.at)).max();
        }
        Ok(poll)
    }

    /// Returns the managers on record, with what the leader knows of them: how far each lags, and which are
    /// away.
    pub async fn status(&self) -> Result<Vec<v1::Manager>, StateError> {
        let mut managers = self.on_record()?;
        let status = self.state.replica.status();
        let mut away: Vec<MemberId> = Vec::new();
        let contacts = match status.leader.filter(|_| !self.state.fails_to_catch_up()) {
            Some(_) if status.leading => {
                away = self.silent_voters();
                self.last_contacts()
            }
            // Without a leader no manager has contact with all others, so each is polled.
            None => {
                let poll = self.poll().await?;
                away = poll.away.iter().map(|away| away.member).collect();
                let contact = |away: Away| Some((away.member, away.last_contact?.secs()));
                let contacts = poll.away.into_iter().filter_map(contact);
                contacts.map(|(member, at)| v1::Heard { member, at, behind: None }).collect()
            }
            Some(leader) => {
                let present = self.present()?;
                match present.iter().find(|manager| manager.member == leader) {
                    Some(leader) => {
                        self.poll_one(leader, v1::RollCallRequest::default()).await.unwrap_or_default().heard
                    }
                    None => Vec::new(),
                }
            }
        };
        let now = self.state.now();
        for manager in &mut managers {
            let is_own = manager.member == status.member;
            if manager.leader || is_own && status.leading {
                manager.behind = Some(0);
            }
            manager.away = away.contains(&manager.member);
            let Some(contact) = contacts.iter().find(|contact| contact.member == manager.member) else {
                continue;
            };
            let silence = now.secs_since(UnixTime::from_secs(contact.at));
            manager.behind = manager.behind.or(contact.behind);
            manager.away_since = (silence >= AWAY_AFTER && !manager.leader && !is_own).then_some(contact.at);
            manager.away |= manager.away_since.is_some();
        }
        Ok(managers)
    }

    /// Asks the `managers` for their versions. Does not wait for those that are away.
    pub async fn add_versions(&self, managers: &mut [v1::Manager]) -> Result<(), StateError> {
        let own = self.state.replica.status().member;
        let expected = Vec::from_iter(
            managers.iter().filter(|one| !one.away && one.member != own).map(|one| one.member),
        );
        let has_all = |poll: &ManagerPoll| {
            expected.iter().all(|member| poll.present.iter().any(|one| one.member == *member))
        };
        let poll = self.poll_until(v1::RollCallRequest::default(), has_all).await?;
        for manager in managers {
            manager.version = match poll.present.iter().find(|present| present.member == manager.member) {
                Some(present) if present.understands.has_baseline() => present.version.clone(),
                // Commits before 92e5d544 call themselves 0.1.0 too.
                Some(_) => "before 0.1.0".to_owned(),
                None if manager.member == own => env!("CARGO_PKG_VERSION").to_owned(),
                None => String::new(),
            };
        }
        Ok(())
    }

    /// Fails if no majority of the voters answers. Called before a command is proposed: an entry in the log
    /// may take effect when the others are back, and the error promises that nothing was changed.
    pub async fn require_majority(&self) -> Result<(), StateError> {
        self.require_majority_for(v1::RollCallRequest::default(), |_| true).await
    }

    /// Fails unless this manager and those whose answer to `request` `counts` are a majority.
    pub async fn require_majority_for(
        &self,
        request: v1::RollCallRequest,
        counts: impl Fn(&Present) -> bool,
    ) -> Result<(), StateError> {
        let message = "no quorum of the managers answers, so nothing can be decided: nothing was changed";
        let lacks = |poll: &ManagerPoll| self.lacks_majority(poll, &counts, message);
        match lacks(&self.poll_until(request, |poll| lacks(poll).is_none()).await?) {
            Some(why) => Err(StateError::Explained(why)),
            None => Ok(()),
        }
    }

    /// Catches up before a change. Waits for an election, but not for managers that are away.
    pub async fn require_current(&self) -> Result<(), StateError> {
        let without_majority = async {
            loop {
                tokio::time::sleep(certus_raft::limits::HEARTBEAT).await;
                self.require_majority().await?;
            }
        };
        tokio::select! {
            biased;
            current = self.state.require_current() => current,
            failed = without_majority => failed,
        }
    }

    /// Explains why the managers cannot decide anything now, as far as this manager knows. All outputs share
    /// this text.
    pub fn undecided(&self, poll: &ManagerPoll) -> Option<Diagnostic> {
        self.lacks_majority(poll, |_| true, NO_MAJORITY).or_else(|| {
            (!self.state.replica.has_leader()).then(|| {
                let message = "no manager leads: nothing is issued, renewed or revoked until one is elected";
                Diagnostic::new(error_code::QUORUM, message).hint(
                    "an election takes seconds if the managers reach each other: run certus doctor on each \
                     machine",
                )
            })
        })
    }

    /// Returns a diagnostic with `message` and the reachable and unreachable managers, if the reachable ones
    /// are not a majority.
    fn lacks_majority(
        &self,
        poll: &ManagerPoll,
        counts: impl Fn(&Present) -> bool,
        message: &str,
    ) -> Option<Diagnostic> {
        let members = self.state.replica.members();
        let votes = |member: MemberId| members.iter().any(|known| known.id == member && known.voter);
        let voters = members.iter().filter(|member| member.voter).count();
        let own = self.state.replica.status().member;
        let present = poll
            .present
            .iter()
            .filter(|present| counts(present))
            .map(|present| (present.member, &present.node.id));
        let answering: Vec<String> = std::iter::once((own, &self.own.id))
            .chain(present)
            .filter(|(member, _)| votes(*member))
            .map(|(_, id)| id.to_string())
            .collect();
        if answering.len() * 2 > voters {
            return None;
        }
        let why = Diagnostic::new(error_code::QUORUM, message)
            .compared(format!("{} of the {voters} voters", voters / 2 + 1), answering.len())
            .fact("there", answering.join(", "))
            .fact("away", poll.away_text(self.state.now()));
        Some(why.hint(
            "start the unreachable managers. If they are running, this manager may be cut off from them: ask \
             them with --manager. If they are lost for good, stop the one manager that you want to keep, and \
             run on its machine: certus cluster recover",
        ))
    }

    /// Returns the voters that do not answer. Only the leader has contact with all of them. Without a leader,
    /// any contact counts.
    pub fn silent_voters(&self) -> Vec<MemberId> {
        let replica = &self.state.replica;
        let status = replica.status();
        if !status.leading && status.leader.is_some() {
            return Vec::new();
        }
        let silences = replica.silences();
        let is_silent = |member: &MemberId| {
            silences.get(member).is_none_or(|silence| silence.as_secs() >= AWAY_AFTER.unsigned_abs())
        };
        let others = replica.members().into_iter().filter(|known| known.voter && known.id != status.member);
        others.map(|known| known.id).filter(is_silent).collect()
    }

    /// Returns true if `node` is this manager, or a manager on record that answers this leader.
    pub fn has_contact(&self, node: &SpiffeId) -> Result<bool, StateError> {
        let Some(manager) = self.present()?.into_iter().find(|manager| manager.node == *node) else {
            return Ok(false);
        };
        let silence = self.state.replica.silences().get(&manager.member).copied();
        let is_recent = silence.is_some_and(|silence| silence.as_secs() < AWAY_AFTER.unsigned_abs());
        Ok(*node == self.own || is_recent)
    }

    /// Polls one manager; `None` if it does not answer. An error with details counts as an answer without features, so that
    /// a manager too old for this call is named as such.
    async fn poll_one(
        &self,
        manager: &ManagerRecord,
        request: v1::RollCallRequest,
    ) -> Option<v1::RollCallReply> {
        let client = self.state.clients()?.client(manager.member, Some(&manager.address))?;
        let mut caller = client.clone();
        match self.state.slow.reply(manager.member, &client, REPLY_WITHIN, caller.roll_call(request)).await? {
            Ok(reply) => Some(reply.into_inner()),
            Err(status) => (!status.details().is_empty()).then(v1::RollCallReply::default),
        }
    }

    /// Returns the time of the last message from each other manager, and how far that manager lags.
    pub fn last_contacts(&self) -> Vec<v1::Heard> {
        let now = self.state.now();
        let replica = &self.state.replica;
        let last = replica.status().last_log;
        let members = replica.members();
        let contact = |(member, silence): (MemberId, Duration)| {
            let ago = Lifetime::from_secs(u32::try_from(silence.as_secs()).unwrap_or(u32::MAX));
            let matched = members.iter().find(|known| known.id == member).and_then(|known| known.matched);
            let behind = last.zip(matched).map(|(last, matched)| last.saturating_sub(matched));
            v1::Heard { member, at: now.minus(ago).secs(), behind }
        };
        replica.silences().into_iter().map(contact).collect()
    }
}
