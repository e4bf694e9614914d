//! Sets the cluster's time back after clocks were ahead (`docs/internals/decisions/0006-clock-of-a-lone-manager.md`).
//!
//! What happened at a later time counts as having happened now, so that recorded times keep their order with
//! those to come. What has expired meanwhile stays expired, and what was revoked meanwhile stays out.

use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;

use certus_pki::{Grant, Reason, Revocation, Role, SpiffeId, UnixTime};

use crate::decide::{ChangeSet, withdraw};
use crate::format::Document;
use crate::limits::CHUNK;
use crate::plan::{Abort, require_grant};
use crate::read::{self, AnyToken};
use crate::record::{
    AdoptedCert, Block, CertRecord, Compromise, DayCount, Event, Incident, IssuerEnd, IssuerRecord,
    LifeCycleEvent, ManagerRecord, NameProof, NodeRecord, NodeState, OpenTask, Restore, RootRotation,
    RuleRecord, ServiceAccount, ServiceCert, ServiceHolder, ServiceIssuer, ServiceToken, Since, Suspension,
    TimeCorrection, TokenRecord, Webhook, WorkloadRule,
};
use crate::refusal::Refusal;
use crate::store::{StoreError, Table};
use crate::tables::{
    META_AUTHORIZATION, META_SIGNED_UNTIL, META_TIME_CORRECTION, decode, key, walk, walk_meta,
};

pub(super) fn set_back(change_set: &mut ChangeSet<'_>, from: UnixTime, by: &SpiffeId) -> Result<(), Abort> {
    if by.role != Role::Manager {
        require_grant(change_set.view, by, Grant::Admin)?;
    }
    let (from, to) = (from.max(change_set.at), change_set.clock);
    let founded_at = change_set.cluster.founded_at;
    if to < founded_at {
        let allowed = format!("at least {founded_at}, when the cluster was created");
        return Err(Refusal::out_of_bounds("time of the managers' clocks", allowed, to).into());
    }
    change_set.at = to;
    let audit = change_set.next_audit_number();
    let row = [META_TIME_CORRECTION, &key::number(audit)].concat();
    change_set.put(Table::Meta, row, &TimeCorrection { from, to, audit });
    move_times(change_set, from)?;
    // These write some of the same rows again.
    close_tokens(change_set, from)?;
    revoke_missed(change_set)?;
    revoke_missed_services(change_set, from)?;
    // A node that has received a bundle meanwhile lacks the revocations of what seemed to have expired.
    change_set.send_bundle();
    Ok(())
}

/// Closes the tokens that had expired at `from`, and those that a wrong time lets live for too long.
fn close_tokens(change_set: &mut ChangeSet<'_>, from: UnixTime) -> Result<(), Abort> {
    let to = change_set.at;
    for mut token in read::open_tokens(change_set.view, to)? {
        let has_expired = token.expires_at() <= from;
        let (AnyToken::Node(TokenRecord { created_at, .. })
        | AnyToken::Service(ServiceToken { created_at, .. })) = &mut token;
        let is_from_future = *created_at > to;
        *created_at = to.min(*created_at);
        if is_from_future || has_expired {
            withdraw::token(change_set, token);
        }
    }
    Ok(())
}

/// Revokes the certificates that seemed to have expired when their node was revoked, replaced or forgotten. No later
/// withdrawal would find them.
fn revoke_missed(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let (view, to) = (change_set.view, change_set.at);
    // Each with the reason, and the time from which its certificates stay.
    let mut nodes = BTreeMap::new();
    // The record of a node that a rule has admitted is deleted.
    read::each_change(view, |record| match record.event {
        Event::LifeCycle(LifeCycleEvent::Forgotten { node }) if record.at > to => {
            nodes.insert(node, (Reason::Superseded, UnixTime::NO_END));
        }
        _ => {}
    })?;
    walk(view, Table::Nodes, Unbounded, Unbounded, CHUNK, |(_, value)| {
        let node: NodeRecord = decode(Table::Nodes, &value)?;
        nodes.extend(match node.state {
            NodeState::Revoked { at, reason } if at > to => Some((node.identity, (reason, UnixTime::NO_END))),
            NodeState::Active if node.admitted_at > to => {
                Some((node.identity, (Reason::Superseded, node.admitted_at)))
            }
            _ => None,
        });
        Ok(true)
    })?;
    for (node, (reason, kept_from)) in nodes {
        for cert in read::live_certs(view, &node, to)?.into_iter().filter(|cert| cert.issued_at < kept_from) {
            change_set.revoke(&CertRecord { issued_at: cert.issued_at.min(to), ..cert }, reason);
        }
        for cert in read::dependents(view, &node, to)?.into_iter().filter(|cert| cert.issued_at < kept_from) {
            withdraw::service_cert(
                change_set,
                ServiceCert { issued_at: cert.issued_at.min(to), ..cert },
                reason,
            );
        }
    }
    Ok(())
}

/// Revokes the certificates that seemed to have expired when their token, account or rule for workloads ended.
fn revoke_missed_services(change_set: &mut ChangeSet<'_>, from: UnixTime) -> Result<(), Abort> {
    let (view, to) = (change_set.view, change_set.at);
    for cert in read::live_service_certs(view, to)?.into_iter().filter(|cert| cert.not_after <= from) {
        let has_ended = match &cert.holder {
            ServiceHolder::Account { account, .. } => {
                let of_account = read::service_account(view, account)?.and_then(|one| one.deactivated_at);
                let of_token = read::service_token(view, &account.token)?.and_then(|one| one.revoked_at);
                of_account.max(of_token) > Some(to)
            }
            ServiceHolder::Workload { node, workload } => {
                !read::workload_rules(view, Some(workload))?.iter().any(|rule| rule.matches(&node.id))
            }
            _ => false,
        };
        if has_ended {
            let cert = ServiceCert { issued_at: cert.issued_at.min(to), ..cert };
            withdraw::service_cert(change_set, cert, Reason::PrivilegeWithdrawn);
        }
    }
    Ok(())
}

/// Moves every recorded time of an event that is after the new time to it. Deadlines stay.
fn move_times(change_set: &mut ChangeSet<'_>, from: UnixTime) -> Result<(), StoreError> {
    let (view, to) = (change_set.view, change_set.at);
    let tables = [
        Table::Meta,
        Table::Nodes,
        Table::Certs,
        Table::Tokens,
        Table::Revoked,
        Table::Managers,
        Table::Issuers,
    ];
    for table in tables {
        walk(view, table, Unbounded, Unbounded, CHUNK, |(key, value)| {
            if !key.starts_with(META_SIGNED_UNTIL) {
                Row { change_set, table, key, value }.move_times(from)?;
            }
            Ok(true)
        })?;
    }
    // The outcomes of challenges are kept by the expiry of their order.
    walk_meta(view, META_AUTHORIZATION, &key::time(to), |(key, _)| {
        change_set.delete(Table::Meta, key);
        Ok(true)
    })
}

struct Row<'a, 'b> {
    change_set: &'a mut ChangeSet<'b>,
    table: Table,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Row<'_, '_> {
    fn move_times(&mut self, from: UnixTime) -> Result<(), StoreError> {
        let to = self.change_set.at;
        let back = |time: &mut UnixTime| *time = to.min(*time);
        let some = |time: &mut Option<UnixTime>| time.iter_mut().for_each(back);
        let revoked =
            |revoked: &mut Option<(UnixTime, Reason)>| revoked.iter_mut().for_each(|(at, _)| back(at));
        if let Some(before) =
            self.edit(|cert: &mut CertRecord| (back(&mut cert.issued_at), revoked(&mut cert.revoked)))?
            && before.issued_at > to
        {
            self.change_set.delete(Table::ByNode, key::by_node(&before.node, before.issued_at, &before.cert));
            self.change_set.mark(Table::ByNode, key::by_node(&before.node, to, &before.cert));
        }
        self.edit(|node: &mut NodeRecord| {
            [&mut node.admitted_at, &mut node.window_from].into_iter().for_each(back);
            if let NodeState::Revoked { at, .. } = &mut node.state {
                back(at);
            }
        })?;
        self.edit(|cert: &mut ServiceCert| {
            if cert.issued_at > to {
                cert.renewal_requested_at = Some(to);
                cert.renew_by = to;
            }
            (back(&mut cert.issued_at), some(&mut cert.renewal_requested_at), revoked(&mut cert.revoked))
        })?;
        self.edit(|token: &mut ServiceToken| {
            // Such a token is closed by its expiry.
            if token.expires_at <= from {
                back(&mut token.expires_at);
            }
            (back(&mut token.created_at), some(&mut token.revoked_at))
        })?;
        self.edit(|proof: &mut NameProof| {
            some(&mut proof.valid_until);
            proof.failures.iter_mut().for_each(|failure| back(&mut failure.at));
        })?;
        self.edit(|restore: &mut Restore| {
            [&mut restore.at, &mut restore.data_at].into_iter().for_each(back);
            restore.salted.iter_mut().for_each(|(at, _)| back(at));
            if let Some(hold) = &mut restore.hold {
                back(&mut hold.since);
                hold.confirmed_rules.iter_mut().for_each(|(_, at)| back(at));
            }
        })?;
        self.edit(|one: &mut TokenRecord| (back(&mut one.created_at), some(&mut one.revoked_at)))?;
        self.edit(|one: &mut ServiceAccount| {
            (back(&mut one.created_at), some(&mut one.deactivated_at), back(&mut one.day_from))
        })?;
        self.edit(|one: &mut ManagerRecord| (back(&mut one.joined_at), some(&mut one.removed_at)))?;
        self.edit(|one: &mut RuleRecord| (back(&mut one.set_at), some(&mut one.suspended_at)))?;
        self.edit(|one: &mut WorkloadRule| (back(&mut one.allowed_at), some(&mut one.suspended_at)))?;
        self.edit(|one: &mut Suspension| one.confirmed.iter_mut().for_each(|(at, _)| back(at)))?;
        self.edit(|one: &mut AdoptedCert| revoked(&mut one.revoked))?;
        self.edit(|one: &mut IssuerRecord| back(&mut one.added_at))?;
        self.edit(|one: &mut ServiceIssuer| back(&mut one.added_at))?;
        self.edit(|one: &mut RootRotation| back(&mut one.began_at))?;
        self.edit(|one: &mut Revocation| back(&mut one.at))?;
        self.edit(|one: &mut IssuerEnd| back(&mut one.at))?;
        self.edit(|one: &mut Compromise| back(&mut one.at))?;
        self.edit(|one: &mut Incident| back(&mut one.at))?;
        self.edit(|one: &mut Block| back(&mut one.at))?;
        self.edit(|one: &mut Webhook| back(&mut one.set_at))?;
        self.edit(|one: &mut DayCount| back(&mut one.from))?;
        self.edit(|one: &mut OpenTask| back(&mut one.since))?;
        self.edit(|one: &mut Since| back(&mut one.at))?;
        Ok(())
    }

    /// Changes the row if it has a `T`. Returns the former value if the new one differs.
    fn edit<T: Document + Clone + PartialEq, R>(
        &mut self,
        change: impl FnOnce(&mut T) -> R,
    ) -> Result<Option<T>, StoreError> {
        if self.value.first() != Some(&T::KIND) {
            return Ok(None);
        }
        let before: T = decode(self.table, &self.value)?;
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(None);
        }
        self.change_set.put(self.table, self.key.clone(), &after);
        Ok(Some(before))
    }
}
