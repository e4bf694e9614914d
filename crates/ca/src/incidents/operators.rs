//! Responds to a compromised operator.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{Certificate, Grant, NodeId, Reason, Role, San, SpiffeId, TokenId, UnixTime};
use certus_subjects::apps::{self, AccountId, ServiceHolder};
use certus_subjects::audit::{Event, LifeCycleEvent, ServiceEvent, each_change};
use certus_subjects::blocks::{self, Block, BlockTarget};
use certus_subjects::decision::{Abort, ChangeSet, Refusal};
use certus_subjects::journal::{self, Allowance, RevokedHolders};
use certus_subjects::nodes::{self, CertRecord, NodeState, require_grant};
use certus_subjects::rules::{self, TokenSubject};
use certus_subjects::store::{StoreError, View};
use certus_subjects::suspensions::{self, Suspendable};
use certus_subjects::tokens::{self, AnyToken, ServiceToken, TokenRecord, narrow, revoke_lost_holders};

use super::operator_compromised;

/// The moment at which an operator's compromise was first reported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reported {
    /// By this command.
    Now,
    /// In the period that a restore has lost. The operators whom she had enrolled were recorded then, and were revoked.
    BeforeRestore,
}

/// The records that an operator created or changed, directly or through other operators. An operator cannot
/// write in another's name, so the audit log can be trusted here.
#[derive(Default)]
struct Traces {
    nodes: BTreeSet<SpiffeId>,
    /// The admins in `nodes` that come from a backup and were only confirmed by misuse. They need another confirmation.
    only_confirmed: BTreeSet<SpiffeId>,
    /// True if the operator's own id was enrolled again in one of these ways.
    has_readmitted_herself: bool,
    tokens: BTreeSet<TokenId>,
    /// The members of `tokens` that may have enrolled operators in a period that a restore has lost.
    with_lost_operators: BTreeSet<TokenId>,
    /// The recorded operators who may have joined with a token in `with_lost_operators`.
    possible_holders: BTreeSet<SpiffeId>,
    /// The tokens whose SANs or terms these operators have changed, each with its allowance before the change.
    changed_tokens: BTreeMap<TokenId, Allowance>,
    accounts: BTreeSet<AccountId>,
    /// True if one of these operators confirmed accounts by time.
    confirmed_all: bool,
    /// True if one of these operators confirmed workload rules by time.
    confirmed_rules: bool,
    /// The join rules that were last set by one of these operators.
    admission_rules: BTreeSet<NodeId>,
    /// True if one of these operators confirmed join rules.
    confirmed_admission: bool,
    /// The blocks of clients, subjects and addresses that were last removed by one of these operators.
    ended_blocks: Vec<Block>,
    /// The ids that were last handed over by one of these operators, each with its new subject.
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
        // Otherwise their join rules would enrol these subjects again.
        for (node, subject) in self.handed_over.iter().filter(|(node, _)| roles.contains(&node.role)) {
            blocks::take_id(change_set, node, subject);
        }
        let mut others = Vec::new();
        for role in roles {
            others.extend(nodes::active_of_role(change_set.view, *role)?);
        }
        others.extend(nodes::joining_managers(change_set.view)?);
        others.retain(|other| Some(&other.identity) != operator && self.nodes.contains(&other.identity));
        others.retain(|other| !self.only_confirmed.contains(&other.identity));
        others.retain(|other| !change_set.revoked_nodes.contains(&other.identity));
        nodes::revoke_without_blame(change_set, &others)
    }

    /// Restores the removed blocks, revokes the tokens and the access grants, and suspends the rules and accounts.
    fn withdraw_rights(
        &self,
        change_set: &mut ChangeSet<'_>,
        node: &SpiffeId,
        since: UnixTime,
    ) -> Result<(), Abort> {
        let ended = self.ended_blocks.iter().filter(|ended| ended.target != BlockTarget::Id(node.clone()));
        blocks::set_again(change_set, ended)?;
        tokens::close_matching(change_set, |token| self.tokens.contains(&token.id()))?;
        certus_subjects::access::end_grants(change_set, |grant| {
            self.nodes.contains(&grant.by) && since <= grant.at
        })?;
        for token in &self.with_lost_operators {
            let by = change_set.by.clone().unwrap_or_else(|| node.clone());
            let revoked = RevokedHolders { reason: Reason::PrivilegeWithdrawn, by, at: change_set.at };
            revoke_lost_holders(change_set, token, &revoked)?;
        }
        apps::suspend_workload_rules(change_set, |rule| {
            (self.nodes.contains(&rule.by) && since <= rule.allowed_at) || self.confirmed_rules
        })?;
        rules::suspend_admission_rules(change_set, |rule| {
            (self.nodes.contains(&rule.by) && since <= rule.set_at) || self.confirmed_admission
        })?;
        apps::suspend_accounts(change_set, |account| {
            self.tokens.contains(&account.id.token)
                || self.accounts.contains(&account.id)
                || self.confirmed_all
        })
    }

    /// Revokes the certificates that these operators have issued since `since`, manually or through their tokens and rules.
    fn revoke_service_certs(&self, change_set: &mut ChangeSet<'_>, since: UnixTime) -> Result<(), Abort> {
        let mut rules = apps::workload_rules(change_set.view, None)?;
        rules.retain(|rule| self.nodes.contains(&rule.by) && since <= rule.allowed_at);
        for cert in apps::live_service_certs(change_set.view, change_set.at)? {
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
                apps::revoke_cert(change_set, cert, Reason::PrivilegeWithdrawn);
            }
        }
        Ok(())
    }

    fn add_lost_operators(&mut self, view: &dyn View, id: TokenId) -> Result<(), StoreError> {
        if let Some(token) = tokens::token(view, &id)?.filter(|token| token.role == Role::Client)
            && journal::first_lost_use(view, &token)?.is_some()
        {
            self.with_lost_operators.insert(id);
            let holders = journal::possible_holders(view, &token)?;
            self.possible_holders.extend(holders.into_iter().map(|node| node.identity));
        }
        Ok(())
    }

    fn admitted(&mut self, node: SpiffeId, operator: &SpiffeId, reporter: &SpiffeId) {
        self.has_readmitted_herself |= node == *operator;
        self.only_confirmed.remove(&node);
        self.nodes.extend(Some(node).filter(|node| node != reporter));
    }

    /// Collects the traces of `operator`. The reporter and the reporter's changes are exempt. `left` is the grant that
    /// a journal entry lost in a restore had left to `operator`; `None` after a compromise.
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
            let changed = note_event(&mut allowances, &record.event);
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
                        own.into_iter().map(|address| (subject.issuer.clone(), subject.sub.clone(), address)),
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
                            blocks::may_have_address(view, &subject, block).unwrap_or_else(|error| {
                                fault = Err(error);
                                false
                            })
                        });
                    // The audit log does not say which rules a confirmation has resumed.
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
                    blocks::note_end(&mut traces.ended_blocks, block, is_theirs);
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
                // An operator whose grant was only set to `read` or less has gained nothing from the suspect.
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

/// Revokes an operator and, transitively, the operators whom she enrolled, unblocked or gave another grant. Revokes their
/// joining managers, and suspends the accounts and rules that they created or changed. Restores the blocks that they removed,
/// except those of workers and managers. Those blocks are only reported, as are the workers that they enrolled.
pub(crate) fn report_operator(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    by: &SpiffeId,
    reported: Reported,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    let record = match nodes::node(change_set.view, node)? {
        Some(record) => record,
        None => rules::block_deleted(change_set, node, Reason::KeyCompromise)?,
    };
    if node.role != Role::Client || node == by {
        let why = "only an operator can be reported as compromised, and only by another admin".to_owned();
        return Err(Refusal::NotPermitted { by: by.clone(), why }.into());
    }
    let since = UnixTime::from_secs(i64::MIN);
    suspensions::open_incident(change_set, node)?;
    let traces = Traces::of(change_set.view, node, by, since, None, reported)?;
    traces.withdraw_nodes(change_set, Some(node), &[Role::Client])?;
    if record.state == NodeState::Active {
        nodes::revoke_and_block(change_set, &record, Reason::KeyCompromise)?;
    } else {
        rules::end_release(change_set, &record)?;
        tokens::close_join_tokens(change_set, std::slice::from_ref(&record), Reason::KeyCompromise)?;
        if let Some(new) = blocks::block_for_id(change_set, node, Reason::KeyCompromise)? {
            let message = blocks::block(change_set.view, &new.target)?.map(|known| known.message);
            blocks::enforce(change_set, &Block { message: message.unwrap_or_default(), ..new })?;
        }
    }
    traces.withdraw_rights(change_set, node, since)?;
    operator_compromised(change_set, node, &traces.nodes)
}

/// Revokes the rights that an operator has delegated since `since`, when her grant should have been `left`. Spares `exempt`.
/// Returns the nodes that have received a right from that operator.
pub(crate) fn withdraw_delegated(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    left: Grant,
    exempt: &SpiffeId,
    since: UnixTime,
) -> Result<BTreeSet<SpiffeId>, Abort> {
    suspensions::open_incident(change_set, node)?;
    let traces = Traces::of(change_set.view, node, exempt, since, Some(left), Reported::Now)?;
    let roles: &[Role] = if left < Grant::Operate { &[Role::Client, Role::Worker] } else { &[Role::Client] };
    traces.withdraw_nodes(change_set, (!traces.has_readmitted_herself).then_some(node), roles)?;
    traces.withdraw_rights(change_set, node, since)?;
    traces.revoke_service_certs(change_set, since)?;
    for (token, before) in &traces.changed_tokens {
        undo_change(change_set, token, before)?;
    }
    Ok(traces.nodes.into_iter().filter(|other| other != node).collect())
}

/// Revokes a token, and narrows it to its allowance `before` an unauthorised change. Revokes the workers that have a
/// certificate with a SAN from that change.
fn undo_change(change_set: &mut ChangeSet<'_>, id: &TokenId, before: &Allowance) -> Result<(), Abort> {
    let (view, at) = (change_set.view, change_set.at);
    let token = match AnyToken::read(view, id)? {
        Some(AnyToken::Node(own)) => {
            AnyToken::Node(TokenRecord { revoked_at: own.revoked_at.or(Some(at)), ..own })
        }
        Some(AnyToken::Service(own)) => {
            AnyToken::Service(ServiceToken { expires_at: own.expires_at.min(at), ..own })
        }
        None => return Ok(()),
    };
    let own = tokens::allowance(view, token.clone())?;
    let left = narrow(change_set, token, own.clone(), std::slice::from_ref(before))?;
    let is_lost = |name: &San| own.names.contains(name) && !left.names.contains(name);
    let has_lost_name =
        |cert: &CertRecord| Certificate::from_der(&cert.der).is_ok_and(|leaf| leaf.sans.iter().any(is_lost));
    let mut named = Vec::new();
    for worker in nodes::active_of_role(view, Role::Worker)? {
        if worker.admitted_by == Some(*id)
            && !change_set.revoked_nodes.contains(&worker.identity)
            && nodes::live_certs(view, &worker.identity, at)?.iter().any(has_lost_name)
        {
            named.push(worker);
        }
    }
    nodes::revoke_without_blame(change_set, &named)
}

/// Updates `known` with the minimum allowance of a token after `event`. Returns that token and its previous allowance.
///
/// Nothing is known about a token that was recorded from a receipt.
fn note_event(known: &mut BTreeMap<TokenId, Allowance>, event: &Event) -> Option<(TokenId, Allowance)> {
    let (token, terms, names, ranges) = match event {
        Event::LifeCycle(LifeCycleEvent::TokenCreated { token, names, .. })
        | Event::Service(ServiceEvent::TokenCreated { token, names, .. }) => (token, None, names, None),
        Event::Service(ServiceEvent::TokenCreatedWith { token, names, options, .. }) => {
            (token, None, names, Some(&options.ranges))
        }
        Event::LifeCycle(LifeCycleEvent::TermsChanged { token, terms, names }) => {
            (token, Some(terms), names, None)
        }
        Event::LifeCycle(LifeCycleEvent::TermsAndRangesChanged { token, terms, names, ranges }) => {
            (token, Some(terms), names, Some(ranges))
        }
        _ => return None,
    };
    let before = known.remove(token).unwrap_or_default();
    let (terms, ranges) = (terms.unwrap_or(&before.terms).clone(), ranges.unwrap_or(&before.ranges).clone());
    known.insert(*token, Allowance { terms, names: names.clone(), ranges });
    Some((*token, before))
}
