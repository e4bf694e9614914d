//! Sets the cluster's time back after clocks were ahead (`docs/internals/decisions/0006-clock-of-a-lone-manager.md`).
//!
//! Events with a later time count as having happened now, so that recorded times stay in order with future
//! events. What has expired meanwhile stays expired, and what was revoked meanwhile stays revoked.

use std::collections::BTreeMap;

use certus_pki::{Grant, Reason, Role, SpiffeId, UnixTime};
use certus_subjects::apps::{self, AUTHORIZATIONS, SERVICE_CERTS, ServiceCert, ServiceHolder};
use certus_subjects::cluster::{TIME_CORRECTIONS, TimeCorrection};
use certus_subjects::decision::{Abort, ChangeSet, Refusal};
use certus_subjects::declared_rows;
use certus_subjects::format::Document;
use certus_subjects::history::History;
use certus_subjects::nodes::{self, CERTS, CERTS_BY_NODE, CertRecord, NODES, NodeState, require_grant};
use certus_subjects::store::StoreError;
use certus_subjects::tables::{Declared, Nul};
use certus_subjects::tokens::{self, AnyToken, SERVICE_TOKENS, ServiceToken, TokenRecord};

pub(crate) fn set_time_back(
    change_set: &mut ChangeSet<'_>,
    from: UnixTime,
    by: &SpiffeId,
) -> Result<(), Abort> {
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
    change_set.put(TIME_CORRECTIONS.at(audit), &TimeCorrection { from, to, audit });
    move_times(change_set, from)?;
    // These calls overwrite some of the rows that `move_times` has written.
    close_tokens(change_set, from)?;
    // Such a grant would last for as long as the clocks were ahead.
    certus_subjects::access::end_grants(change_set, |grant| to < grant.at)?;
    revoke_missed(change_set)?;
    revoke_missed_services(change_set, from)?;
    // A bundle that a node has received meanwhile omits the revocations of certificates that seemed to have expired.
    change_set.send_bundle();
    Ok(())
}

/// Revokes the tokens that had expired at `from`, and those that the wrong time would keep valid for too long.
fn close_tokens(change_set: &mut ChangeSet<'_>, from: UnixTime) -> Result<(), Abort> {
    let to = change_set.at;
    for mut token in tokens::open_tokens(change_set.view, to)? {
        let has_expired = token.expires_at() <= from;
        let (AnyToken::Node(TokenRecord { created_at, .. })
        | AnyToken::Service(ServiceToken { created_at, .. })) = &mut token;
        let is_from_future = *created_at > to;
        *created_at = to.min(*created_at);
        if is_from_future || has_expired {
            tokens::close(change_set, token);
        }
    }
    Ok(())
}

/// Revokes the certificates that seemed to have expired when their node was revoked, replaced or deleted. No later
/// revocation would find them.
fn revoke_missed(change_set: &mut ChangeSet<'_>) -> Result<(), Abort> {
    let (view, to) = (change_set.view, change_set.at);
    // Each node with the revocation reason, and the issuance time from which its certificates stay valid.
    let mut nodes = BTreeMap::new();
    // A node that a join rule has enrolled is found only in the history, because its record is deleted.
    for tenure in History::of(view)?.all_tenures(None)? {
        nodes.extend(
            (tenure.forgotten_at > Some(to)).then_some((tenure.node, (Reason::Superseded, UnixTime::NO_END))),
        );
    }
    for node in NODES.span().values(view) {
        let node = node?;
        nodes.extend(match node.state {
            NodeState::Revoked { at, reason } if at > to => Some((node.identity, (reason, UnixTime::NO_END))),
            NodeState::Active if node.admitted_at > to => {
                Some((node.identity, (Reason::Superseded, node.admitted_at)))
            }
            _ => None,
        });
    }
    for (node, (reason, kept_from)) in nodes {
        for cert in nodes::live_certs(view, &node, to)?.into_iter().filter(|cert| cert.issued_at < kept_from)
        {
            change_set.revoke(&CertRecord { issued_at: cert.issued_at.min(to), ..cert }, reason);
        }
        for cert in apps::dependents(view, &node, to)?.into_iter().filter(|cert| cert.issued_at < kept_from) {
            apps::revoke_cert(change_set, ServiceCert { issued_at: cert.issued_at.min(to), ..cert }, reason);
        }
    }
    Ok(())
}

/// Revokes the certificates that seemed to have expired when their token, account or workload rule was revoked or removed.
fn revoke_missed_services(change_set: &mut ChangeSet<'_>, from: UnixTime) -> Result<(), Abort> {
    let (view, to) = (change_set.view, change_set.at);
    for cert in apps::live_service_certs(view, to)?.into_iter().filter(|cert| cert.not_after <= from) {
        let has_ended = match &cert.holder {
            ServiceHolder::Account { account, .. } => {
                let of_account =
                    apps::service_account(view, account)?.and_then(|account| account.deactivated_at);
                let of_token =
                    tokens::service_token(view, &account.token)?.and_then(|token| token.revoked_at);
                of_account.max(of_token) > Some(to)
            }
            ServiceHolder::Workload { node, workload } => {
                !apps::workload_rules(view, Some(workload))?.iter().any(|rule| rule.matches(&node.id))
            }
            _ => false,
        };
        if has_ended {
            let cert = ServiceCert { issued_at: cert.issued_at.min(to), ..cert };
            apps::revoke_cert(change_set, cert, Reason::PrivilegeWithdrawn);
        }
    }
    Ok(())
}

/// Clamps the recorded time of every event to the new time. Deadlines stay unchanged.
fn move_times(change_set: &mut ChangeSet<'_>, from: UnixTime) -> Result<(), StoreError> {
    let (view, to) = (change_set.view, change_set.at);
    for Declared { span, set_back } in declared_rows() {
        let Some(set_back) = set_back else { continue };
        for row in span.encoded(view) {
            let (row, before) = row?;
            let after = set_back(row.table, &before, to)?;
            if after != before {
                change_set.put_encoded(row, after);
            }
        }
    }
    for cert in CERTS.span().filter(view, |cert| cert.issued_at > to)? {
        change_set.delete(CERTS_BY_NODE.at((Nul(&cert.node), cert.issued_at, cert.cert)));
        change_set.mark(CERTS_BY_NODE.at((Nul(&cert.node), to, cert.cert)));
    }
    for mut cert in SERVICE_CERTS.span().filter(view, |cert| cert.issued_at > to)? {
        cert.set_back(to);
        change_set.put(
            SERVICE_CERTS.at(cert.cert),
            &ServiceCert { renewal_requested_at: Some(to), renew_by: to, ..cert },
        );
    }
    // These tokens stay expired.
    for mut token in
        SERVICE_TOKENS.span().filter(view, |token| to < token.expires_at && token.expires_at <= from)?
    {
        token.set_back(to);
        change_set.put(SERVICE_TOKENS.at(token.token), &ServiceToken { expires_at: to, ..token });
    }
    change_set.delete_all(AUTHORIZATIONS.span().since(to))
}
