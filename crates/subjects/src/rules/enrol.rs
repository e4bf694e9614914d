//! Records the certificates that are issued through join rules.

use certus_pki::{SpiffeId, UnixTime};

use super::{
    ADMISSIONS, ADMITTED_UNTIL, Admission, ByRule, Former, NewByRule, RuleRequest, USED_TOKENS, UsedToken,
    by_rule, delete_admission, delete_expired_tokens,
};
use crate::apps;
use crate::audit::{Event, LifeCycleEvent};
use crate::blocks::{self, BlockTarget, TokenUsers};
use crate::decision::{Abort, ChangeSet, Reply};
use crate::nodes::{self, IssueReason, NodeRecord, window_is_over};
use crate::tokens::{self, TokenRecord};

pub fn admit(
    change_set: &mut ChangeSet<'_>,
    request: &RuleRequest,
    planned_at: UnixTime,
    der: &[u8],
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    let at = change_set.at;
    let users = TokenUsers::in_log(change_set.view)?;
    let NewByRule { plan, grant, admission, former, token, ends, released } =
        match by_rule(change_set.view, &change_set.cluster, at, planned_at, request, users)? {
            ByRule::New(new) => *new,
            ByRule::Existing(record) => return Ok(Reply::Admitted(nodes::existing(*record))),
        };
    blocks::check_login(change_set, request)?;
    let how = if request.from.is_some() { IssueReason::Renewed } else { IssueReason::Joined };
    let record = nodes::check_against_plan(change_set, &plan, planned_at, der, how)?;
    let mut node = NodeRecord::new(plan.identity, grant, plan.sans, record.cert, at);
    match former {
        Former::None => {}
        Former::Continues(former) => {
            nodes::delete_deadline(change_set, &former)?;
            apps::revoke_lost_names(change_set, &former, &node.sans)?;
            delete_admission(change_set, &former)?;
            if grant < former.grant {
                tokens::close_above(change_set, &former.identity, grant)?;
            }
            (node.previous, node.admitted_at) = (request.from, former.admitted_at);
            if !window_is_over(&former, &change_set.cluster, at) {
                (node.window_from, node.window_count) = (former.window_from, former.window_count + 1);
            }
        }
        Former::Replaced(former) => {
            nodes::revoke_replaced(change_set, &former, grant)?;
        }
    }
    if let Some(token) = token {
        blocks::record_hand_over(change_set, &node.identity, Some(&request.subject), &token)?;
        change_set.put_token(&TokenRecord { used: token.used + 1, ..token });
    }
    for (ended, consent) in ends {
        match ended.target == BlockTarget::Id(node.identity.clone()) {
            true => blocks::end_block(change_set, ended, &consent.by),
            false => blocks::end_and_free(change_set, ended, &consent.by)?,
        }
        change_set.put_token(&TokenRecord { used: consent.used + 1, ..consent });
    }
    for (former_id, consent) in released {
        change_set.put(ADMISSIONS.at(&former_id), &Admission { is_released: true, ..admission.clone() });
        change_set.put_token(&TokenRecord { used: consent.used + 1, ..consent });
    }
    nodes::issue(change_set, &record, &node);
    change_set.put(ADMISSIONS.at(&node.identity), &admission);
    change_set.mark(ADMITTED_UNTIL.at((record.not_after, &node.identity)));
    change_set
        .put(USED_TOKENS.at((request.token_expires_at, request.token)), &UsedToken { cert: record.cert });
    delete_expired_tokens(change_set)?;
    let by = request.from.map(|_| node.identity);
    change_set.audit(by, Event::LifeCycle(admission_event(request, Some(record.cert.serial))), None);
    Ok(Reply::Admitted(nodes::issued(record)))
}

pub fn admission_event(request: &RuleRequest, serial: Option<certus_pki::Serial>) -> LifeCycleEvent {
    LifeCycleEvent::AdmittedByRule {
        node: request.node.clone(),
        rule: request.rule.clone().map(|(name, _)| name),
        subject: request.subject.clone(),
        serial,
        is_renewal: request.from.is_some(),
    }
}
