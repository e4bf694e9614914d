//! Responds to a compromised manager or operator, and confirms what was suspended then.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{CertId, Grant, NodeId, Reason, Role, Sha256, SpiffeId, TokenId, UnixTime};

use super::{allowance, rules};
use crate::decide::block::{self, hand_over};
use crate::decide::incident::{self, Confirmation};
use crate::decide::{ChangeSet, checklist, manager, withdraw, withdrawal_rows};
use crate::plan::{Abort, existing_account, require_grant};
use crate::read::history::History;
use crate::read::{self, Credential, each_change};
use crate::record::history::Topic;
use crate::record::{
    AccountId, Allowance, Block, BlockTarget, Compromise, Event, LifeCycleEvent, NodeRecord, NodeState,
    RevokedHolders, ServiceEvent, ServiceHolder, Suspendable, TokenSubject,
};
use crate::refusal::Refusal;
use crate::store::{StoreError, View};
use crate::tables::apps::SUSPENDED_ACCOUNTS;
use crate::tables::managers::COMPROMISES;
use crate::tables::nodes::NODES;

/// Completes the removal of a compromised manager, or reports one that was removed by plan or is lost with a restore.
pub(super) fn manager(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    salt: Sha256,
    cert: &CertId,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let record = read::node(change_set.view, node)?;
    if record.is_none() && read::journal::last_restore(change_set.view)?.is_none() {
        return Err(Refusal::UnknownNode { node: node.clone() }.into());
    }
    if node.role != Role::Manager || record.as_ref().is_some_and(|record| record.state == NodeState::Active) {
        return Err(Refusal::out_of_bounds("compromised manager", "a removed one", node).into());
    }
    let compromise = match read::compromise(change_set.view, node)? {
        Some(Compromise { at: since, is_complete: true, .. }) => {
            let what = node.to_string();
            let reason = Reason::KeyCompromise;
            return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
        }
        Some(begun) => begun,
        None => manager::contain_compromise(change_set, node, by)?,
    };
    super::kept::distrust_lost(change_set)?;
    // The block's entry in the journal repeats the report after another restore.
    if record.is_none()
        && let Some(block) = withdrawal_rows::block_for_id(change_set, node, Reason::KeyCompromise)?
    {
        withdrawal_rows::put_block(change_set, &block);
    }
    let reporter = change_set.require_active(by)?;
    let own = read::live_certs(change_set.view, by, change_set.at)?;
    for other in own.iter().filter(|other| other.cert != *cert && other.issued_at <= compromise.at) {
        change_set.revoke(other, Reason::PrivilegeWithdrawn);
        // After two forged renewals, the reporter's own certificate would renew no more.
        if other.cert == reporter.newest && own.iter().any(|own| own.cert == *cert) {
            change_set.put(NODES.at(by), &NodeRecord { newest: *cert, previous: None, ..reporter.clone() });
        }
    }
    change_set.put(COMPROMISES.at(node), &Compromise { is_complete: true, ..compromise });
    change_set.change_life_cycle(|state| state.salts.push(salt));
    Ok(())
}

/// The moment at which an operator's compromise was first reported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reported {
    /// By this command.
    Now,
    /// In a time that a restore has lost. The operators whom she had admitted were on record then, and were revoked.
    BeforeRestore,
}

/// Revokes an operator and, transitively, the operators that this one admitted, let back or changed the grant of. Revokes their
/// joining managers, and suspends the accounts and rules that they created or changed. Sets the blocks again that they
/// ended, except those of workers and managers: these are listed, as are the workers that they admitted.
pub(super) fn operator(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    by: &SpiffeId,
    reported: Reported,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let record = match read::node(change_set.view, node)? {
        Some(record) => record,
        None => rules::block_deleted(change_set, node, Reason::KeyCompromise)?,
    };
    if node.role != Role::Client || node == by {
        let why = "only an operator can be reported as compromised, and only by another admin".to_owned();
        return Err(Refusal::NotPermitted { by: by.clone(), why }.into());
    }
    let since = UnixTime::from_secs(i64::MIN);
    incident::open(change_set, node)?;
    let traces = Traces::of(change_set.view, node, by, since, None, reported)?;
    traces.withdraw_nodes(change_set, Some(node), &[Role::Client])?;
    if record.state == NodeState::Active {
        withdraw::node(change_set, &record, Reason::KeyCompromise)?;
    } else {
        rules::end_release(change_set, &record)?;
        withdraw::join_tokens(change_set, std::slice::from_ref(&record), Reason::KeyCompromise)?;
        if let Some(new) = withdrawal_rows::block_for_id(change_set, node, Reason::KeyCompromise)? {
            let message = read::block(change_set.view, &new.target)?.map(|known| known.message);
            block::enforce(change_set, &Block { message: message.unwrap_or_default(), ..new })?;
        }
    }
    traces.withdraw_rights(change_set, node, since)?;
    checklist::operator_compromised(change_set, node, &traces.nodes)
}

/// Withdraws the rights that an operator has delegated since `since`, when her grant was only `left`. Spares `exempt`.
/// Returns the nodes that have got a right from her.
pub(super) fn withdraw_delegated(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    left: Grant,
    exempt: &SpiffeId,
    since: UnixTime,
) -> Result<BTreeSet<SpiffeId>, Abort> {
    incident::open(change_set, node)?;
    let traces = Traces::of(change_set.view, node, exempt, since, Some(left), Reported::Now)?;
    let roles: &[Role] = if left < Grant::Operate { &[Role::Client, Role::Worker] } else { &[Role::Client] };
    traces.withdraw_nodes(change_set, (!traces.has_readmitted_herself).then_some(node), roles)?;
    traces.withdraw_rights(change_set, node, since)?;
    traces.revoke_service_certs(change_set, since)?;
    for (token, before) in &traces.changed_tokens {
        allowance::undo_change(change_set, token, before)?;
    }
    Ok(traces.nodes.into_iter().filter(|other| other != node).collect())
}

/// The records that an operator created or changed, directly or through other operators. An operator cannot
/// write in another's name, so the audit log can be trusted here.
#[derive(Default)]
struct Traces {
    nodes: BTreeSet<SpiffeId>,
    /// The admins of a backup among them, whom misuse has only confirmed. They stay, and need another confirmation.
    only_confirmed: BTreeSet<SpiffeId>,
    /// True if the operator's own id was admitted anew in one of these ways.
    has_readmitted_herself: bool,
    tokens: BTreeSet<TokenId>,
    /// Those among them that may have admitted operators in a time that a restore has lost.
    with_lost_operators: BTreeSet<TokenId>,
    /// The recorded operators who may be from these.
    possible_holders: BTreeSet<SpiffeId>,
    /// The tokens whose names or terms they have changed, with what each gave before.
    changed_tokens: BTreeMap<TokenId, Allowance>,
    accounts: BTreeSet<AccountId>,
    /// True if one of these operators confirmed accounts by their time.
    confirmed_all: bool,
    /// True if one of them confirmed rules in that way.
    confirmed_rules: bool,
    /// The admission rules that one of them has set last.
    admission_rules: BTreeSet<NodeId>,
    /// True if one of them confirmed admission rules.
    confirmed_admission: bool,
    /// The blocks of clients, subjects and addresses that one of them has ended last.
    ended_blocks: Vec<Block>,
    /// The ids that one of them has handed over last, each with its new subject.
    handed_over: BTreeMap<SpiffeId, TokenSubject>,
}

impl Traces {
    /// Revokes the joining managers and the nodes with these roles, except `operator`.
    fn withdraw_nodes(
        &self,
        change_set: &mut ChangeSet<'_>,
        operator: Option<&SpiffeId>,
        roles: &[Role],
    ) -> Result<(), Abort> {
        // Their rules would admit them again.
        for (node, subject) in self.handed_over.iter().filter(|(node, _)| roles.contains(&node.role)) {
            hand_over::take_id(change_set, node, subject);
        }
        let mut others = Vec::new();
        for role in roles {
            others.extend(read::active_of_role(change_set.view, *role)?);
        }
        others.extend(read::joining_managers(change_set.view)?);
        others.retain(|other| Some(&other.identity) != operator && self.nodes.contains(&other.identity));
        others.retain(|other| !self.only_confirmed.contains(&other.identity));
        others.retain(|other| !change_set.revoked_nodes.contains(&other.identity));
        withdraw::nodes_without_blame(change_set, &others)
    }

    /// Sets the ended blocks again, revokes the tokens, and suspends the rules and accounts.
    fn withdraw_rights(
        &self,
        change_set: &mut ChangeSet<'_>,
        node: &SpiffeId,
        since: UnixTime,
    ) -> Result<(), Abort> {
        let ended = self.ended_blocks.iter().filter(|ended| ended.target != BlockTarget::Id(node.clone()));
        block::set_again(change_set, ended)?;
        withdraw::tokens(change_set, |token| self.tokens.contains(&token.id()))?;
        for token in &self.with_lost_operators {
            let by = change_set.by.clone().unwrap_or_else(|| node.clone());
            let revoked = RevokedHolders { reason: Reason::PrivilegeWithdrawn, by, at: change_set.at };
            super::selected::revoke_lost_holders(change_set, token, &revoked)?;
        }
        withdraw::rules(change_set, |rule| {
            (self.nodes.contains(&rule.by) && since <= rule.allowed_at) || self.confirmed_rules
        })?;
        withdraw::admission_rules(change_set, |rule| {
            (self.nodes.contains(&rule.by) && since <= rule.set_at) || self.confirmed_admission
        })?;
        withdraw::accounts(change_set, |account| {
            self.tokens.contains(&account.id.token)
                || self.accounts.contains(&account.id)
                || self.confirmed_all
        })
    }

    /// Revokes the certificates since `since` that these operators have issued by hand, or that their tokens and rules have given.
    fn revoke_service_certs(&self, change_set: &mut ChangeSet<'_>, since: UnixTime) -> Result<(), Abort> {
        let mut rules = read::workload_rules(change_set.view, None)?;
        rules.retain(|rule| self.nodes.contains(&rule.by) && since <= rule.allowed_at);
        for cert in read::live_service_certs(change_set.view, change_set.at)? {
            let is_theirs = match &cert.holder {
                ServiceHolder::Manual { operator, .. } => self.nodes.contains(operator),
                ServiceHolder::Account { account, .. } => {
                    self.tokens.contains(&account.token) || self.accounts.contains(account)
                }
                ServiceHolder::Workload { node, workload } => {
                    rules.iter().any(|rule| rule.workload == *workload && rule.matches(&node.id))
                }
                ServiceHolder::Manager(_) | ServiceHolder::Pod { .. } | ServiceHolder::Program { .. } => {
                    false
                }
            };
            if is_theirs && since <= cert.issued_at {
                withdraw::service_cert(change_set, cert, Reason::PrivilegeWithdrawn);
            }
        }
        Ok(())
    }

    fn add_lost_operators(&mut self, view: &dyn View, id: TokenId) -> Result<(), StoreError> {
        if let Some(token) = read::token(view, &id)?.filter(|token| token.role == Role::Client)
            && read::journal::first_lost_use(view, &token)?.is_some()
        {
            self.with_lost_operators.insert(id);
            let holders = read::journal::possible_holders(view, &token)?;
            self.possible_holders.extend(holders.into_iter().map(|node| node.identity));
        }
        Ok(())
    }

    fn admitted(&mut self, node: SpiffeId, operator: &SpiffeId, reporter: &SpiffeId) {
        self.has_readmitted_herself |= node == *operator;
        self.only_confirmed.remove(&node);
        self.nodes.extend(Some(node).filter(|node| node != reporter));
    }

    /// Collects the traces of `operator`. The reporter and the reporter's changes are exempt. `left` is her grant by a
    /// withdrawal that a restore had lost; `None` after a compromise.
    fn of(
        view: &dyn View,
        operator: &SpiffeId,
        reporter: &SpiffeId,
        since: UnixTime,
        left: Option<Grant>,
        reported: Reported,
    ) -> Result<Traces, StoreError> {
        let with_workers = left.is_some_and(|left| left < Grant::Operate);
        let mut traces = Traces { nodes: BTreeSet::from([operator.clone()]), ..Traces::default() };
        let (mut addresses, mut allowances, mut fault) = (BTreeSet::new(), BTreeMap::new(), Ok(()));
        each_change(view, |record| {
            let is_theirs = since <= record.at
                && record.by.is_some_and(|by| by.role == Role::Client && traces.nodes.contains(&by));
            let changed = allowance::note_event(&mut allowances, &record.event);
            if let Some((token, before)) = changed.filter(|_| is_theirs && with_workers) {
                traces.changed_tokens.entry(token).or_insert(before);
            }
            let has_let_back =
                |target: BlockTarget| traces.ended_blocks.iter().any(|block| block.target == target);
            match record.event {
                Event::Joined { node, token, .. }
                    if traces.tokens.contains(&token) || has_let_back(BlockTarget::Id(node.clone())) =>
                {
                    traces.admitted(node, operator, reporter)
                }
                Event::LifeCycle(LifeCycleEvent::AddressesRecorded { subject, addresses: own }) => {
                    addresses.extend(
                        own.into_iter().map(|one| (subject.issuer.clone(), subject.sub.clone(), one)),
                    );
                }
                Event::LifeCycle(LifeCycleEvent::AdmittedByRule {
                    node, rule: Some(rule), subject, ..
                }) => {
                    let was_blocked = traces.ended_blocks.iter().any(|block| match &block.target {
                        _ if block.is_person && block.subjects.contains(&subject) => true,
                        BlockTarget::Id(id) => *id == node,
                        BlockTarget::Subject(own) => *own == subject,
                        BlockTarget::Address(own) => {
                            addresses.contains(&(subject.issuer.clone(), subject.sub.clone(), own.clone()))
                        }
                    });
                    let mut ended = traces.ended_blocks.iter();
                    let was_blocked = was_blocked
                        || ended.any(|block| {
                            read::may_have_address(view, &subject, block).unwrap_or_else(|error| {
                                fault = Err(error);
                                false
                            })
                        });
                    // The audit log does not say which rules a confirmation has brought back.
                    let is_by_theirs = traces.admission_rules.contains(&rule)
                        || (traces.confirmed_admission && node.role == Role::Client);
                    if was_blocked || is_by_theirs {
                        traces.admitted(node, operator, reporter);
                    }
                }
                Event::LifeCycle(LifeCycleEvent::RuleSet { rule }) => {
                    traces.admission_rules.remove(&rule.name);
                    traces.admission_rules.extend(is_theirs.then_some(rule.name));
                }
                Event::LifeCycle(LifeCycleEvent::BlockEnded { block }) => {
                    let is_worker = matches!(&block.target, BlockTarget::Id(id) if id.role == Role::Worker);
                    let own = (with_workers && is_theirs && is_worker).then(|| block.clone());
                    block::note_end(&mut traces.ended_blocks, block, is_theirs);
                    traces.ended_blocks.extend(own);
                }
                Event::LifeCycle(LifeCycleEvent::HandedOver { node, subject }) => {
                    traces.handed_over.remove(&node);
                    if is_theirs && node != *reporter {
                        traces.handed_over.insert(node.clone(), subject);
                        traces.admitted(node, operator, reporter);
                    }
                }
                Event::LifeCycle(LifeCycleEvent::ChainRecorded { subject, .. }) => {
                    if let Ok(node) = subject.parse::<SpiffeId>()
                        && node.role == Role::Client
                        && (is_theirs || traces.possible_holders.contains(&node))
                    {
                        traces.admitted(node, operator, reporter);
                    }
                }
                _ if !is_theirs => {}
                Event::LifeCycle(LifeCycleEvent::IncidentsConfirmed { kind, .. }) => match kind {
                    Suspendable::Accounts => traces.confirmed_all = true,
                    Suspendable::WorkloadRules => traces.confirmed_rules = true,
                    Suspendable::AdmissionRules => traces.confirmed_admission = true,
                },
                Event::LifeCycle(LifeCycleEvent::RulesConfirmed { .. }) => traces.confirmed_admission = true,
                // An operator whom she has only shut out has got nothing from her.
                Event::GrantChanged { grant, .. } if left.is_some() && grant <= Grant::Read => {}
                Event::GrantChanged { node, .. } if node != *reporter => {
                    traces.only_confirmed.remove(&node);
                    traces.nodes.insert(node);
                }
                Event::LifeCycle(LifeCycleEvent::AdminConfirmed { node }) if node != *reporter => {
                    let is_new = traces.nodes.insert(node.clone());
                    traces.only_confirmed.extend((is_new && left.is_some()).then_some(node));
                }
                Event::TokenCreated { token, .. }
                | Event::Service(
                    ServiceEvent::TokenCreated { token, .. } | ServiceEvent::TokenCreatedWith { token, .. },
                )
                | Event::LifeCycle(LifeCycleEvent::TokenCreated { token, .. })
                | Event::LifeCycle(
                    LifeCycleEvent::TermsChanged { token, .. }
                    | LifeCycleEvent::TermsAndRangesChanged { token, .. },
                ) => {
                    if traces.tokens.insert(token)
                        && reported == Reported::Now
                        && let Err(error) = traces.add_lost_operators(view, token)
                    {
                        fault = Err(error);
                    }
                }
                Event::Service(ServiceEvent::RulesConfirmed { .. }) => traces.confirmed_rules = true,
                Event::LifeCycle(LifeCycleEvent::AccountsConfirmed { account, unchanged_since }) => {
                    traces.accounts.extend(account);
                    traces.confirmed_all |= unchanged_since.is_some();
                }
                _ => {}
            }
        })?;
        fault.map(|()| traces)
    }
}

/// Confirms one account, whichever incidents have suspended it.
pub(super) fn confirm_account(change_set: &mut ChangeSet<'_>, account: AccountId) -> Result<(), Abort> {
    existing_account(change_set.view, &account)?;
    change_set.delete(SUSPENDED_ACCOUNTS.at(&account));
    incident::confirm_named(change_set, Credential::Account(account))
}

/// Confirms suspended accounts. A compromised manager can forge everything but the time of the log, so
/// accounts are confirmed by the time of their last change.
pub(super) fn confirm(change_set: &mut ChangeSet<'_>, confirmation: &Confirmation) -> Result<(), Abort> {
    let since = confirmation.since;
    let history = History::of(change_set.view)?;
    let changed_at = |topic: Topic<'_>| history.last_change(topic).map(|last| last.map(|last| last.at));
    for account in read::accounts(change_set.view)? {
        let is_changed = account.created_at >= since
            || changed_at(Topic::Account(&account.id))?.max(changed_at(Topic::Terms(&account.id.token))?)
                >= Some(since);
        if !is_changed
            && read::suspended_since(change_set.view, &account.id)?.is_some()
            && confirmation.frees(change_set, Credential::Account(account.id))?
        {
            change_set.delete(SUSPENDED_ACCOUNTS.at(&account.id));
        }
    }
    Ok(())
}
