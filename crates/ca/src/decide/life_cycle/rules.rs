//! Sets, removes and confirms admission rules, and records the certificates that they give.

use certus_pki::defaults::LEAF_LIFETIME_MIN;
use certus_pki::{Change, Directive, Grant, NodeId, Reason, Role, SpiffeId, UnixTime};

use crate::command::{Reply, RuleRequest};
use crate::decide::block::{self, hand_over};
use crate::decide::incident::{self, Confirmation};
use crate::decide::{ChangeSet, admit, withdraw};
use crate::limits::{ADMISSION_RULES_MAX, TOKEN_REMEMBERED};
use crate::plan::{self, Abort, ByRule, Former, NewByRule, require_grant, window_is_over};
use crate::read::{self, Credential};
use crate::record::{
    Admission, AdmissionRule, BlockTarget, CertOrigin, Event, IssueReason, LifeCycleEvent, NodeRecord,
    NodeState, Receipt, RuleRecord, TokenRecord, UsedToken,
};
use crate::refusal::{Refusal, RuleRefusal};
use crate::tables::nodes::NODES;
use crate::tables::rules::{ADMISSION_RULES, ADMISSIONS, ADMITTED_UNTIL, USED_TOKENS};

/// The expired tokens that each admission and each deletion of a node removes. More than one, because renewals add rows.
const TOKENS_DELETED_AT_ONCE: usize = 8;

pub(super) fn set(
    change_set: &mut ChangeSet<'_>,
    rule: &AdmissionRule,
    replace: bool,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    if rule.role == Role::Manager {
        return Err(Refusal::out_of_bounds("role of a rule", "worker or client", rule.role).into());
    }
    if rule.role != Role::Client && rule.grant != Grant::None {
        return Err(Refusal::out_of_bounds("permission level", "none for a worker", rule.grant).into());
    }
    let longest = change_set.cluster.lifetime_of(rule.role);
    if let Some(lifetime) = rule.lifetime.filter(|lifetime| !(LEAF_LIFETIME_MIN..=longest).contains(lifetime))
    {
        return Err(Refusal::out_of_bounds(
            "lifetime",
            format!("{LEAF_LIFETIME_MIN} to the cluster's {longest}"),
            lifetime,
        )
        .into());
    }
    let mut nodes = nodes_of(change_set, &rule.name)?;
    let has_workers = nodes.iter().any(|node| node.identity.role == Role::Worker);
    let known = read::admission_rule(change_set.view, &rule.name)?;
    match &known {
        Some(known) if !replace && (known.rule != *rule || known.suspended_at.is_some()) => {
            return Err(RuleRefusal::Exists { name: rule.name.clone() }.into());
        }
        // A running worker cannot change its id.
        Some(known) if known.rule.id != rule.id && has_workers => {
            let [was, is] = [&known.rule, rule].map(|rule| rule.id.as_deref().unwrap_or_default());
            let allowed = format!("{was} while it has workers; add another rule");
            return Err(Refusal::out_of_bounds("id of this rule", allowed, is).into());
        }
        None if read::admission_rules(change_set.view)?.len() >= ADMISSION_RULES_MAX => {
            return Err(Refusal::out_of_bounds(
                "number of rules",
                format!("at most {ADMISSION_RULES_MAX}"),
                "more",
            )
            .into());
        }
        _ => {}
    }
    let record = RuleRecord {
        rule: rule.clone(),
        version: change_set.next_audit_number(),
        by: by.clone(),
        set_at: change_set.at,
        suspended_at: None,
    };
    change_set.put_rule(&record);
    super::restored::confirm_rule(change_set, &rule.name, &nodes)?;
    incident::forget(change_set, credential(&rule.name))?;
    if known.is_some_and(|known| rule.is_narrower_than(&known.rule)) && change_set.has_safe_defaults()? {
        reconsider(change_set, &nodes)?;
    }
    nodes.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    for node in nodes.into_iter().filter(|node| node.grant > rule.grant) {
        withdraw::tokens_above(change_set, &node.identity, rule.grant)?;
        change_set.put(NODES.at(&node.identity), &NodeRecord { grant: rule.grant, ..node });
    }
    block::addresses::outdate_logins(change_set, rule)?;
    block::user_names::keep_scopes(change_set)
}

/// Lets a narrowed rule decide on its nodes again. Claims are not on record, so clients log in again, and workers renew.
fn reconsider(change_set: &mut ChangeSet<'_>, nodes: &[NodeRecord]) -> Result<(), Abort> {
    let (clients, workers) =
        nodes.iter().cloned().partition::<Vec<_>, _>(|node| node.identity.role == Role::Client);
    for worker in workers {
        change_set.change(Change::Direct { node: worker.identity, directive: Directive::RenewNow });
    }
    block::log_out(change_set, clients)
}

fn credential(name: &NodeId) -> Credential {
    Credential::Admission(AdmissionRule::id_of(name))
}

/// Returns the active nodes that the rule `name` has admitted, except those whose ids have passed on.
pub(super) fn nodes_of(change_set: &ChangeSet<'_>, name: &NodeId) -> Result<Vec<NodeRecord>, Abort> {
    let mut nodes = Vec::new();
    for (node, admission) in read::admitted(change_set.view)? {
        if admission.rule.as_ref() == Some(name)
            && !read::has_lost_id(change_set.view, &node.identity, &admission.subject)?
        {
            nodes.push(node);
        }
    }
    Ok(nodes)
}

pub(super) fn remove(
    change_set: &mut ChangeSet<'_>,
    name: &NodeId,
    revoke: bool,
    by: &SpiffeId,
) -> Result<(), Abort> {
    require_grant(change_set.view, by, Grant::Admin)?;
    // A client could use its grant to get one that needs no rule. A worker only serves until its certificate expires.
    let ends_clients = change_set.has_safe_defaults()?;
    let mut nodes = nodes_of(change_set, name)?;
    nodes.retain(|node| revoke || (ends_clients && node.identity.role == Role::Client));
    // The caller must keep access.
    nodes.retain(|node| node.identity != *by);
    let is_by_it = |receipt: &Receipt| matches!(&receipt.origin, CertOrigin::Rule(own) if revoke && own.rule.as_ref() == Some(name));
    let lost = withdraw::unrecorded_workers(change_set, Reason::PrivilegeWithdrawn, is_by_it)?;
    // The nodes of a rule can still be revoked after its removal.
    if nodes.is_empty() && lost.is_empty() && read::admission_rule(change_set.view, name)?.is_none() {
        return Err(RuleRefusal::Unknown { name: name.clone() }.into());
    }
    delete(change_set, name)?;
    nodes.retain(|node| !change_set.revoked_nodes.contains(&node.identity));
    withdraw::nodes_without_blame(change_set, &nodes)?;
    block::user_names::keep_scopes(change_set)
}

pub(super) fn delete(change_set: &mut ChangeSet<'_>, name: &NodeId) -> Result<(), Abort> {
    // An admin's statement ends with its rule.
    if read::admission_rule(change_set.view, name)?.is_some_and(|record| record.rule.has_all_user_names()) {
        block::addresses::outdate(change_set, |admission| Ok(admission.rule.as_ref() == Some(name)))?;
    }
    change_set.delete(ADMISSION_RULES.at(AdmissionRule::id_of(name)));
    incident::forget(change_set, credential(name))
}

/// Confirms rules by their time: a compromised manager can forge everything else.
pub(super) fn confirm(change_set: &mut ChangeSet<'_>, confirmation: &Confirmation) -> Result<(), Abort> {
    for record in read::admission_rules(change_set.view)? {
        if record.suspended_at.is_some()
            && record.set_at < confirmation.since
            && confirmation.frees(change_set, credential(&record.rule.name))?
        {
            change_set.put_rule(&RuleRecord { suspended_at: None, ..record });
        }
    }
    Ok(())
}

pub(super) fn admit(
    change_set: &mut ChangeSet<'_>,
    request: &RuleRequest,
    planned_at: UnixTime,
    der: &[u8],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    let at = change_set.at;
    let users = plan::TokenUsers::in_log(change_set.view)?;
    let NewByRule { plan, grant, admission, former, token, ends, released } =
        match plan::by_rule(change_set.view, &change_set.cluster, at, planned_at, request, users)? {
            ByRule::New(new) => *new,
            ByRule::Existing(record) => return Ok(Reply::Admitted(admit::existing(*record))),
        };
    block::addresses::check_login(change_set, request)?;
    let how = if request.from.is_some() { IssueReason::Renewed } else { IssueReason::Joined };
    let record = admit::check_against_plan(change_set, &plan, planned_at, der, how)?;
    let mut node = NodeRecord {
        identity: plan.identity,
        grant,
        state: NodeState::Active,
        sans: plan.sans,
        newest: record.cert,
        previous: None,
        admitted_at: at,
        admitted_by: None,
        window_from: at,
        window_count: 1,
    };
    match former {
        Former::None => {}
        Former::Continues(former) => {
            admit::delete_deadline(change_set, &former)?;
            withdraw::lost_names(change_set, &former, &node.sans)?;
            withdraw::origin(change_set, &former)?;
            if grant < former.grant {
                withdraw::tokens_above(change_set, &former.identity, grant)?;
            }
            (node.previous, node.admitted_at) = (request.from, former.admitted_at);
            if !window_is_over(&former, &change_set.cluster, at) {
                (node.window_from, node.window_count) = (former.window_from, former.window_count + 1);
            }
        }
        Former::Replaced(former) => {
            admit::revoke_replaced(change_set, &former, grant)?;
        }
    }
    if let Some(token) = token {
        hand_over::record(change_set, &node.identity, Some(&request.subject), &token)?;
        change_set.put_token(&TokenRecord { used: token.used + 1, ..token });
    }
    for (ended, consent) in ends {
        match ended.target == BlockTarget::Id(node.identity.clone()) {
            true => block::end(change_set, ended, &consent.by),
            false => block::end_and_free(change_set, ended, &consent.by)?,
        }
        change_set.put_token(&TokenRecord { used: consent.used + 1, ..consent });
    }
    for (former_id, consent) in released {
        change_set.put(ADMISSIONS.at(&former_id), &Admission { is_released: true, ..admission.clone() });
        change_set.put_token(&TokenRecord { used: consent.used + 1, ..consent });
    }
    admit::issue(change_set, &record, &node);
    change_set.put(ADMISSIONS.at(&node.identity), &admission);
    change_set.mark(ADMITTED_UNTIL.at((record.not_after, &node.identity)));
    change_set
        .put(USED_TOKENS.at((request.token_expires_at, request.token)), &UsedToken { cert: record.cert });
    delete_expired_tokens(change_set)?;
    let by = request.from.map(|_| node.identity);
    change_set.audit(by, Event::LifeCycle(admission_event(request, Some(record.cert.serial))), None);
    Ok(Reply::Admitted(admit::issued(record)))
}

/// Keeps the record of a compromised client that is revoked already, which blocks it in earlier versions.
pub(super) fn end_release(change_set: &mut ChangeSet<'_>, record: &NodeRecord) -> Result<(), Abort> {
    if let Some(admission) = read::admission(change_set.view, &record.identity)? {
        withdraw::origin(change_set, record)?;
        change_set.put(ADMISSIONS.at(&record.identity), &Admission { is_released: false, ..admission });
    }
    Ok(())
}

/// Records a client again that was deleted after its expiry, as revoked. Refuses any other node.
pub(in crate::decide) fn block_deleted(
    change_set: &mut ChangeSet<'_>,
    identity: &SpiffeId,
    reason: Reason,
) -> Result<NodeRecord, Abort> {
    let newest = read::last_cert_of(change_set.view, identity)?;
    let admitted = read::last_admission(change_set.view, identity)?;
    let (Some(newest), Some((admitted_at, admission))) = (newest, admitted) else {
        return Err(Refusal::UnknownNode { node: identity.clone() }.into());
    };
    let record = NodeRecord {
        identity: identity.clone(),
        grant: Grant::None,
        state: NodeState::Revoked { at: change_set.at, reason },
        sans: Vec::new(),
        newest,
        previous: None,
        admitted_at,
        admitted_by: None,
        window_from: admitted_at,
        window_count: 1,
    };
    change_set.put(NODES.at(identity), &record);
    change_set.put(ADMISSIONS.at(identity), &admission);
    Ok(record)
}

pub(super) fn delete_expired_tokens(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let expired = USED_TOKENS.span().before(change_set.at.minus(TOKEN_REMEMBERED));
    Ok(change_set.delete_first(&expired, TOKENS_DELETED_AT_ONCE)?)
}

pub(super) fn admission_event(request: &RuleRequest, serial: Option<certus_pki::Serial>) -> LifeCycleEvent {
    LifeCycleEvent::AdmittedByRule {
        node: request.node.clone(),
        rule: request.rule.clone().map(|(name, _)| name),
        subject: request.subject.clone(),
        serial,
        is_renewal: request.from.is_some(),
    }
}
