//! Records certificates: compares the signed certificate with a current plan, then stores it.

use certus_pki::renewal::overdue_at;
use certus_pki::{CertId, Grant, LeafPlan, Reason, Role, UnixTime};

use super::{
    CERTS, CERTS_BY_EXPIRY, CERTS_BY_KEY, CERTS_BY_NODE, CertRecord, DUE, FORGOTTEN, IssueReason, Join,
    JoinRequest, NODES, NewJoin, NewRenewal, NodeRecord, REVOKED_PODS, RenewRequest, Renewal, cert,
    certs_by_serial, is_forgotten, live_certs, planned_join, planned_renewal, window_is_over,
};
use crate::audit::Event;
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet, Issued, Refusal, Reply};
use crate::issuers::{issuer_of, parse_certificate};
use crate::limits::PLAN_TOLERANCE;
use crate::managers::COMPROMISES;
use crate::tables::Nul;
use crate::tokens::{self, TokenRecord};
use crate::{apps, blocks, journal, rules, settings};

pub fn admit(
    change_set: &mut ChangeSet<'_>,
    request: &JoinRequest,
    planned_at: UnixTime,
    der: &[u8],
) -> Result<Reply, Abort> {
    let join = match planned_join(change_set.view, &change_set.cluster, change_set.at, planned_at, request)? {
        Join::New(join) => *join,
        Join::Existing(record) => return Ok(Reply::Admitted(existing(*record))),
    };
    let record = check_against_plan(change_set, &join.plan, planned_at, der, IssueReason::Joined)?;
    let replaced =
        join.replaces.as_ref().map_or(Ok(0), |former| revoke_replaced(change_set, former, join.grant))?;
    let NewJoin { plan, token, origin, grant, ends, replaces } = join;
    if replaces.is_some() || ends.is_some() {
        blocks::record_hand_over(change_set, &plan.identity, None, &token)?;
    }
    // A restore may have lost the record that the token replaces.
    if token.replace && replaces.is_none() {
        journal::revoke_by_receipt(change_set, Some(&plan.identity), Reason::Superseded, |_| true)?;
    }
    ends.into_iter().for_each(|ended| blocks::end_block(change_set, ended, &token.by));
    let node = NodeRecord::new(plan.identity, grant, plan.sans, record.cert, change_set.at);
    let node = NodeRecord { admitted_by: Some(origin), ..node };
    let token = TokenRecord { used: token.used + 1, ..token };
    change_set.put_token(&token);
    change_set.put(CERTS_BY_KEY.at((token.secret_hash, record.key_hash)), &record.cert);
    issue(change_set, &record, &node);
    let event = Event::Joined { node: node.identity, token: token.token, cert: record.cert, replaced };
    change_set.audit(None, event, None);
    Ok(Reply::Admitted(issued(record)))
}

pub fn renew(
    change_set: &mut ChangeSet<'_>,
    request: &RenewRequest,
    planned_at: UnixTime,
    der: &[u8],
) -> Result<Reply, Abort> {
    let renewal =
        match planned_renewal(change_set.view, &change_set.cluster, change_set.at, planned_at, request)? {
            Renewal::New(renewal) => *renewal,
            Renewal::Existing(record) => return Ok(Reply::Renewed(existing(*record))),
        };
    let record = check_against_plan(change_set, &renewal.plan, planned_at, der, IssueReason::Renewed)?;
    let NewRenewal { node, plan } = renewal;
    delete_deadline(change_set, &node)?;
    apps::revoke_lost_names(change_set, &node, &plan.sans)?;
    let new_window = window_is_over(&node, &change_set.cluster, change_set.at);
    let node = NodeRecord {
        sans: plan.sans,
        newest: record.cert,
        previous: Some(request.from),
        window_from: if new_window { change_set.at } else { node.window_from },
        window_count: if new_window { 1 } else { node.window_count + 1 },
        ..node
    };
    issue(change_set, &record, &node);
    let from = cert(change_set.view, &request.from)?;
    let event = match from.filter(|from| from.not_after < change_set.at && node.identity.role == Role::Worker)
    {
        Some(from) => {
            let expired_at = from.not_after;
            let from = from.cert;
            Event::RenewedAfterExpiry { from, cert: record.cert, expired_at }
        }
        None => Event::Renewed { from: request.from, cert: Some(record.cert) },
    };
    change_set.audit_by(&request.node, event);
    Ok(Reply::Renewed(issued(record)))
}

/// Writes a certificate, its index rows and its node.
pub fn issue(change_set: &mut ChangeSet<'_>, record: &CertRecord, node: &NodeRecord) {
    let cert = &record.cert;
    let identity = &node.identity;
    change_set.put(CERTS.at(cert), record);
    change_set.mark(CERTS_BY_EXPIRY.at((record.not_after, cert)));
    change_set.mark(CERTS_BY_NODE.at((Nul(identity), record.issued_at, cert)));
    change_set.put(NODES.at(identity), node);
    if identity.role != Role::Client {
        change_set.mark(DUE.at((record.renew_by, identity)));
    }
}

/// Revokes the certificates of a replaced node, and returns their number.
pub(crate) fn revoke_replaced(
    change_set: &mut ChangeSet<'_>,
    former: &NodeRecord,
    grant: Grant,
) -> Result<u32, Abort> {
    release(change_set, former, grant)?;
    let live = live_certs(change_set.view, &former.identity, change_set.at)?;
    for cert in &live {
        change_set.revoke(cert, Reason::Superseded);
    }
    apps::revoke_dependents(change_set, &former.identity, Reason::Superseded)?;
    journal::revoke_by_receipt(change_set, Some(&former.identity), Reason::Superseded, |receipt| {
        receipt.origin.is_own()
    })?;
    Ok(u32::try_from(live.len()).unwrap_or(u32::MAX))
}

/// Deletes the rows of a node whose id passes to another key. `grant` is that of the new node.
pub fn release(change_set: &mut ChangeSet<'_>, former: &NodeRecord, grant: Grant) -> Result<(), Abort> {
    delete_deadline(change_set, former)?;
    rules::delete_admission(change_set, former)?;
    if is_forgotten(change_set.view, &former.identity)? {
        change_set.delete(FORGOTTEN.at(&former.identity));
    }
    if replay::has_life_cycle(&change_set.cluster) {
        tokens::close_above(change_set, &former.identity, grant)?;
        change_set.delete(COMPROMISES.at(&former.identity));
        if let Some(newest) = cert(change_set.view, &former.newest)? {
            change_set.delete(REVOKED_PODS.at((newest.not_after, &former.identity)));
        }
    }
    Ok(())
}

pub(crate) fn delete_deadline(change_set: &mut ChangeSet<'_>, node: &NodeRecord) -> Result<(), Abort> {
    if let Some(newest) = cert(change_set.view, &node.newest)? {
        change_set.delete(DUE.at((newest.renew_by, &node.identity)));
    }
    Ok(())
}

/// Returns the record of a certificate that matches its plan, has an active issuer and a new serial.
pub(crate) fn check_against_plan(
    change_set: &ChangeSet<'_>,
    plan: &LeafPlan,
    planned_at: UnixTime,
    der: &[u8],
    how: IssueReason,
) -> Result<CertRecord, Abort> {
    let at = change_set.at;
    let apart = at.secs_since(planned_at).unsigned_abs();
    if apart > u64::from(PLAN_TOLERANCE.secs()) || plan.validity.not_after <= at {
        return Err(Refusal::StalePlan { planned_at, at }.into());
    }
    let urls = change_set.cluster.urls.accepted();
    let forms = settings::accepted_subjects(change_set.view, at)?;
    let recognise = |form| urls.into_iter().find_map(|url| plan.recognise(form, url, der));
    let (serial, issuer) = match forms.iter().copied().find_map(recognise) {
        Some(part) => (part.serial, issuer_of(change_set.view, &part.key_id, &part.issuer_der)?),
        None => {
            let certificate = parse_certificate("certificate", der)?;
            plan.check(forms[0], urls[0], &certificate).map_err(|differs| Refusal::PlanMismatch {
                what: format!("certificate's {}", differs.what),
                expected: differs.expected,
                actual: differs.came,
            })?;
            let key_id = certificate.authority_key_id.as_deref().unwrap_or_default();
            (certificate.serial, issuer_of(change_set.view, key_id, &certificate.issuer_der)?)
        }
    };
    let not_after = plan.validity.not_after;
    if issuer.not_after < not_after {
        return Err(Refusal::SignerExpiresFirst {
            signer: "issuer".to_owned(),
            signer_ends: issuer.not_after,
            signed_ends: not_after,
        }
        .into());
    }
    let cert = CertId { issuer: issuer.key_hash, serial };
    if let Some(earlier) = certs_by_serial(change_set.view, &serial)?.first() {
        return Err(Refusal::SerialInUse { cert: earlier.cert }.into());
    }
    Ok(CertRecord {
        cert,
        node: plan.identity.clone(),
        key_hash: plan.public_key.hash(),
        not_after,
        // The deadline counts from the time of the plan, like the node's own schedule.
        renew_by: overdue_at(planned_at, not_after),
        der: der.to_vec(),
        issued_at: at,
        how,
        revoked: None,
    })
}

pub(crate) fn issued(record: CertRecord) -> Issued {
    Issued { node: record.node, cert: record.cert, der: record.der, existing: false }
}

pub(crate) fn existing(record: CertRecord) -> Issued {
    Issued { existing: true, ..issued(record) }
}
