//! Revokes the certificates of applications, and suspends ACME accounts and workload rules.

use certus_pki::alt_name::is_for;
use certus_pki::{CertId, Feature, Reason, Revocation, San, Sha256, SpiffeId};

use super::{
    REVOKED_SERVICE_KEYS, SERVICE_CERTS, SUSPENDED_ACCOUNTS, ServiceAccount, ServiceCert, WORKLOAD_RULES,
    WorkloadRule, accounts, dependents, with_any_key, workload_rules,
};
use crate::cluster::{Since, replay};
use crate::decision::{Abort, ChangeSet};
use crate::journal::{self, CertOrigin, Receipt};
use crate::nodes::NodeRecord;
use crate::suspensions::{self, Credential, Permit};

/// Revokes the certificates that a worker requested for applications and workloads.
pub fn revoke_dependents(
    change_set: &mut ChangeSet<'_>,
    worker: &SpiffeId,
    reason: Reason,
) -> Result<(), Abort> {
    for cert in dependents(change_set.view, worker, change_set.at)? {
        revoke_cert(change_set, cert, reason);
    }
    journal::revoke_by_receipt(change_set, Some(worker), reason, |receipt| !receipt.origin.is_own()).map(drop)
}

/// Revokes the certificates of a worker's applications that have a SAN outside `names`, the worker's new SANs.
pub(crate) fn revoke_lost_names(
    change_set: &mut ChangeSet<'_>,
    worker: &NodeRecord,
    names: &[San],
) -> Result<(), Abort> {
    if worker.sans == names || !replay::has(change_set.view, Feature::GrantedNames)? {
        return Ok(());
    }
    for cert in dependents(change_set.view, &worker.identity, change_set.at)? {
        if !cert.names.iter().all(|name| is_for(names, name)) {
            revoke_cert(change_set, cert, Reason::PrivilegeWithdrawn);
        }
    }
    let has_lost = |receipt: &Receipt| matches!(&receipt.origin, CertOrigin::Program(own) if !own.iter().all(|name| is_for(names, name)));
    journal::revoke_by_receipt(change_set, Some(&worker.identity), Reason::PrivilegeWithdrawn, has_lost)
        .map(drop)
}

/// Revokes a certificate whose owner is not a node.
pub fn revoke_cert(change_set: &mut ChangeSet<'_>, record: ServiceCert, reason: Reason) {
    let cert = record.cert;
    // One command can select an application's certificate twice: by its worker and by its key.
    if record.holder.parent().is_some() && !change_set.revoked_dependents.insert(cert) {
        return;
    }
    let at = change_set.at;
    let not_after = record.not_after;
    if reason == Reason::KeyCompromise {
        change_set.put(REVOKED_SERVICE_KEYS.at(record.key_hash), &cert);
    }
    change_set.put(SERVICE_CERTS.at(cert), &ServiceCert { revoked: Some((at, reason)), ..record });
    change_set.put_revocation(Revocation { cert, at, reason, not_after });
}

/// Revokes all application certificates for `keys` if `reason` is `keyCompromise`. Skips the certificates in `revoked`,
/// which are already revoked.
pub fn revoke_stolen_keys(
    change_set: &mut ChangeSet<'_>,
    keys: &[Sha256],
    reason: Reason,
    revoked: &[CertId],
) -> Result<(), Abort> {
    if reason != Reason::KeyCompromise || keys.is_empty() || !replay::has_life_cycle(&change_set.cluster) {
        return Ok(());
    }

    let revoked: std::collections::BTreeSet<&CertId> = revoked.iter().collect();
    for cert in with_any_key(change_set.view, &keys.iter().copied().collect(), change_set.at)? {
        if !revoked.contains(&cert.cert) {
            revoke_cert(change_set, cert, reason);
        }
    }
    Ok(())
}

/// Suspends the accounts that match.
pub fn suspend_accounts(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&ServiceAccount) -> bool,
) -> Result<(), Abort> {
    for account in accounts(change_set.view)?.into_iter().filter(matches) {
        let credential = Credential::Account(account.id);
        let permit = suspensions::permits(change_set.view, credential, change_set.at)?;
        if permit != Permit::Ended {
            suspensions::suspend(change_set, credential);
        }
        if permit == Permit::Open {
            change_set.put(SUSPENDED_ACCOUNTS.at(&account.id), &Since { at: change_set.at });
        }
    }
    Ok(())
}

/// Suspends the workload rules that match.
pub fn suspend_workload_rules(
    change_set: &mut ChangeSet<'_>,
    matches: impl Fn(&WorkloadRule) -> bool,
) -> Result<(), Abort> {
    for rule in workload_rules(change_set.view, None)?.into_iter().filter(matches) {
        suspensions::suspend(change_set, Credential::Rule(rule.id()));
        let suspended_at = rule.suspended_at.or(Some(change_set.at));
        change_set.put(WORKLOAD_RULES.at(rule.id()), &WorkloadRule { suspended_at, ..rule });
    }
    Ok(())
}
