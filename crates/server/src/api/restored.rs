//! Lists what the cluster lost in a restore, as far as nodes have reported it: certificates, revocations and
//! issuers.

use std::collections::HashSet;
use std::time::Duration;

use certus_ca::store::{StoreError, View};
use certus_ca::{
    BlockTarget, JournalEntry, NodeRecord, Refusal, Restore, RuleRefusal, Withdrawal, Witness, journal,
};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, Grant, KeptTrust, Reason, Role, SpiffeId, error_code};
use certus_server_core::issuing::kept_reports::{holder_name, rejected};
use certus_server_core::issuing::unknown_certificates::Seen;
use certus_server_public::crl::NODES_RETURN_WITHIN;
use certus_wire::status::explanation_to_wire;
use certus_wire::{cert_id_to_wire, kept_from_wire, kept_to_wire, names, v1};

use crate::context::ManagerContext;

/// Certificates that one manager lists: each costs the check of a signature.
const LISTED_MAX: usize = 1000;
/// The time in which a worker that has started has reported what it has kept.
const REPORTS_WITHIN: Duration = Duration::from_secs(3);

/// Returns the unrecorded certificates and the nodes' reports that this manager has.
pub(super) fn here(context: &ManagerContext) -> Result<v1::Restored, Diagnostic> {
    let now = context.state.now();
    let read = context.state.scan(|view| {
        let seen = context.unknown_certificates.list(view, now)?;
        let more = seen.len() > LISTED_MAX;
        let mut certs = Vec::new();
        for seen in seen.into_iter().take(LISTED_MAX) {
            let issuer = &seen.cert.cert.issuer;
            let is_distrusted = context.publisher.current().bundle().has_distrusted(issuer);
            // Nothing revokes such a certificate, so a block is how an admin gives its holder up.
            if is_distrusted && certus_ca::block(view, &BlockTarget::Id(seen.cert.node.clone()))?.is_some() {
                continue;
            }
            // Its chain may lead to a root that was replaced since.
            let refused = match is_distrusted {
                true => Some(Refusal::IssuerNotActive { actual: issuer.short() }),
                false => certus_ca::check_chain(view, now, &seen.chain)?.err(),
            };
            certs.push(v1::UnrecordedCert {
                refused: refused.map(|refusal| explanation_to_wire(&refusal.explain())),
                is_issuer_unknown: certus_ca::issuer(view, &seen.cert.cert.issuer)?.is_none(),
                is_origin_unknown: !journal::is_origin_known(view, &seen.cert.node, &seen.cert.cert)?,
                is_from_lost_restore: journal::is_from_lost_restore(view, &seen.cert.node, &seen.cert.cert)?,
                ..to_wire(&seen)
            });
        }
        Ok(v1::Restored {
            certs,
            more,
            reports: context.unknown_certificates.kept.list(view, now)?,
            ..v1::Restored::default()
        })
    });
    read.map_err(Diagnostic::from)
}

/// Returns the unrecorded certificates and the nodes' reports of all managers that answer.
pub(super) async fn everywhere(context: &ManagerContext) -> Result<v1::Restored, Diagnostic> {
    let mut all = here(context)?;
    // Without a restore, only a single manager can have lost changes.
    if context.publisher.current().epoch().generation == 0 {
        return Ok(all);
    }
    for other in context.managers.restored_elsewhere().await {
        all.certs.extend(other.certs);
        all.reports.extend(other.reports);
        all.more |= other.more;
    }
    let mut listed = HashSet::new();
    all.certs.retain(|cert| listed.insert(cert.fingerprint.clone()));
    Ok(all)
}

/// Returns the last restore or recovery with what it has left to do, while a certificate from before it can be valid.
pub(super) fn state(
    context: &ManagerContext,
    is_connected: impl Fn(&SpiffeId) -> bool,
) -> Result<Option<v1::RestoreState>, Diagnostic> {
    let now = context.state.now();
    let read = context.state.scan(|view| {
        let Some(restore) = journal::recent_restores(view, now)?.pop() else { return Ok(None) };
        let (revoked, recovered) = recovered(view, &restore)?;
        let first_recovered = recovered.iter().take(LISTED_MAX).map(|entry| describe(view, entry));
        let misusers = |role| {
            restore.misused_by.iter().filter(move |node| node.role == role).map(ToString::to_string).collect()
        };
        let mut state = v1::RestoreState {
            at: restore.at.secs(),
            data_at: restore.data_at.secs(),
            is_pending: restore.is_pending,
            is_drill: restore.is_drill,
            earlier_gap: restore.hold.as_ref().and_then(|hold| hold.earlier_gap).map(|since| since.secs()),
            recovered: recovered.len() as u64,
            misused_by: misusers(Role::Client),
            suspect_managers: misusers(Role::Manager),
            first_recovered: first_recovered.collect::<Result<_, _>>()?,
            revoked,
            ..v1::RestoreState::default()
        };
        for Witness { node, heard_at, is_complete } in restore.witnesses.iter().cloned() {
            // A thief would say that nothing was withdrawn.
            if certus_ca::block(view, &BlockTarget::Id(node.clone()))?.is_none() {
                state.witnesses.push(v1::Witness {
                    node: node.to_string(),
                    heard_at: heard_at.secs(),
                    is_complete,
                });
            }
        }
        let signing = certus_ca::signing_root(view)?.map(|root| root.key_hash);
        let is_rotating = certus_ca::all_roots(view)?.iter().filter(|root| root.active).count() > 1;
        for (root, is_stolen) in journal::returned_roots(view)? {
            state.roots.push(v1::ReturnedRoot {
                key_hash: root.as_bytes().to_vec(),
                is_stolen,
                is_signing: signing == Some(root),
                is_rotating,
            });
        }
        let (admins, rules) = journal::unconfirmed_admins(view)?;
        (state.held_admins, state.held_rules) = (Some(names(admins)), Some(names(rules)));
        if restore.is_pending {
            let (connected, away): (Vec<_>, Vec<_>) =
                journal::not_returned(view, &restore)?.into_iter().partition(&is_connected);
            (state.without_journal, state.away) = (Some(names(connected)), Some(names(away)));
            let counted = context.unknown_certificates.kept.list(view, now)?;
            state.rejected = Some(names(rejected(view, now, &counted)?));
            let waiting = journal::waiting(view, now)?;
            state.admission_rules = Some(names(waiting.admission_rules));
            state.workload_rules = Some(names(waiting.workload_rules));
            state.accounts = Some(names(waiting.accounts));
            let held = journal::held_operators(view, &restore)?;
            state.held_operators =
                Some(names(held.iter().map(|one| format!("{} ({})", one.identity.id, one.grant))));
        }
        Ok(Some(state))
    });
    let Some(state) = read? else { return Ok(None) };
    let expected = NODES_RETURN_WITHIN.saturating_sub(context.former_managers.started.elapsed());
    Ok(Some(v1::RestoreState {
        expected_secs: u32::try_from(expected.as_secs()).unwrap_or(0),
        unlisted: context.revocation_lists.never_listed()?,
        former: context.former_managers.found(),
        ..state
    }))
}

/// Returns the refusal for an operator who must not use the grant `needed` yet: a node may still say that she was removed after the backup.
pub(super) fn hold_on(
    view: &dyn View,
    context: &ManagerContext,
    operator: &NodeRecord,
    cert: &CertId,
    needed: Grant,
) -> Result<Option<Diagnostic>, StoreError> {
    let Some(restore) = journal::restore_of(view, context.publisher.current().epoch().generation)? else {
        return Ok(None);
    };
    if restore.hold.is_some() && journal::is_before_recorded(view, operator, cert)? {
        let message = format!(
            "this certificate is read-only, because a newer certificate of {} was recorded after a restore",
            operator.identity.id
        );
        return Ok(Some(Diagnostic::new(error_code::RESTORE_WAITS, message).hint(
            "use the newer certificate, or get an identity of your own: certus login URL --force --id NEW-ID",
        )));
    }
    if journal::holds(&restore, operator) {
        let message = "the managers were restored. Operators may have been removed after the backup, so they cannot change anything until the restore is approved";
        return Ok(Some(Diagnostic::new(error_code::RESTORE_WAITS, message).hint(
            "an admin who was created by the restore or since runs: certus approve --restored. To create one: certus cluster operators create --data-dir DIR on a manager's machine, or request an operator's token in Kubernetes",
        )));
    }
    let refusal = || Refusal::from(RuleRefusal::Unconfirmed { admin: operator.identity.clone() }).explain();
    Ok((needed == Grant::Admin && journal::is_unconfirmed(view, operator)?).then(refusal))
}

/// Returns what nodes have returned since the last approval: the revocations and issuers as reports, and the entries for all but revocations.
/// Leaves out what another
/// entry implies.
fn recovered(
    view: &dyn View,
    restore: &Restore,
) -> Result<(Vec<v1::KeptReport>, Vec<JournalEntry>), StoreError> {
    let rows = journal::after(view, restore.approved_revision)?.into_iter();
    let rows: Vec<(SpiffeId, JournalEntry)> =
        rows.filter_map(|row| Some((row.returned_by?, row.entry))).collect();
    let (mut blocked, mut ended) = (HashSet::new(), HashSet::new());
    for (_, entry) in &rows {
        match &entry.withdrawal {
            Withdrawal::Block { target: BlockTarget::Id(node), .. } => blocked.insert(node),
            Withdrawal::Keys { node } => ended.insert(node),
            _ => false,
        };
    }
    let (mut reports, mut others, mut listed) = (Vec::new(), Vec::new(), HashSet::new());
    for (reporter, entry) in &rows {
        match &entry.withdrawal {
            Withdrawal::Keys { node } if blocked.contains(node) => {}
            Withdrawal::Revocations { revocations, .. } => {
                let (mut new, mut holders) = (Vec::new(), Vec::new());
                // An entry of this generation follows from misuse, and shares its slot with earlier revocations.
                let is_lost = entry.epoch.generation < restore.generation;
                for one in revocations.iter().filter(|one| is_lost || one.at == entry.at) {
                    let is_new =
                        certus_ca::revocation(view, &one.cert)?.is_some_and(|own| restore.at <= own.at);
                    let is_implied = certus_ca::cert(view, &one.cert)?
                        .is_some_and(|own| blocked.contains(&own.node) || ended.contains(&own.node));
                    if is_new && !is_implied && listed.insert(one.cert) {
                        new.push(*one);
                        holders.push(holder_name(view, &one.cert)?.unwrap_or_default());
                    }
                }
                let kept = Some(kept_to_wire(&KeptTrust::default().with_revocations(new)));
                reports.extend((!holders.is_empty()).then(|| v1::KeptReport {
                    kept,
                    holders,
                    nodes: is_lost.then(|| reporter.to_string()).into_iter().collect(),
                }));
            }
            Withdrawal::Issuer { issuer, .. } => {
                let kept = Some(kept_to_wire(&KeptTrust::default().with_distrusted(vec![*issuer])));
                reports.push(v1::KeptReport { kept, holders: Vec::new(), nodes: vec![reporter.to_string()] });
                others.push(entry.clone());
            }
            _ => others.push(entry.clone()),
        }
    }
    Ok((reports, others))
}

fn describe(view: &dyn View, entry: &JournalEntry) -> Result<v1::RecoveredWithdrawal, StoreError> {
    let remedy = match &entry.withdrawal {
        Withdrawal::Grant { node, grant } if certus_ca::node(view, node)?.is_some_and(|own| own.grant < *grant) => {
            Some(format!("a worker with an outdated journal has lowered the permission level; if that is wrong: certus cluster operators grant {} {grant}", node.id))
        }
        Withdrawal::Block { target, block: None } if certus_ca::block(view, target)?.is_some() => {
            Some("a worker with an outdated journal has set the block again; if that is wrong: certus block list, then certus block remove".to_owned())
        }
        Withdrawal::AdmissionRule { name, left } => Some(match certus_ca::admission_rule(view, name)? {
            Some(own) if own.suspended_at.is_some() => "check the rule, then run: certus admit confirm --unchanged-since TIME".to_owned(),
            Some(_) => format!("an admin has set {name} again since the restore; check it with certus admit list. Nodes that joined through an outdated version of the rule are revoked: start them again"),
            None if left.is_none() => format!("{name} is removed again, even if it was set since the restore. Everybody who got a certificate through it since then is revoked. A copy under another name stays"),
            None => format!("the rule's old version is removed, with any edit since the restore. Everybody who got a certificate through it since then is revoked. A copy under another name stays. Add the current version, and start those nodes again: certus admit add {name} …"),
        }),
        Withdrawal::WorkloadRule { workload, nodes, .. } if certus_ca::workload_rules(view, Some(workload))?.iter().any(|own| own.nodes == *nodes && own.suspended_at.is_none()) => {
            Some(format!("it was allowed again since the restore; if that is wrong: certus workload forbid {workload}"))
        }
        Withdrawal::UserNames { .. } => Some(
            "while an address is blocked, logins that lack this claim are refused. If a rule with that client and scope was lost, add it again: certus admit add …".to_owned(),
        ),
        Withdrawal::WorkloadRule { left: Some(_), .. } => Some("check the rule, then run: certus workload confirm --unchanged-since TIME".to_owned()),
        Withdrawal::Account { left: Some(left), .. } if left.incidents.is_empty() => {
            Some("the account is deactivated; give its client new EAB credentials: certus token create --service".to_owned())
        }
        Withdrawal::Account { left: Some(_), .. } => Some("check the account, then run: certus acme confirm --unchanged-since TIME".to_owned()),
        Withdrawal::Block { target: BlockTarget::Id(node), block: Some(block) } if node.role == Role::Manager && block.reason == Reason::KeyCompromise => {
            Some("this manager had a root key, unless the key was offline at the time of the compromise and no rotation was undone or lost. If you have not replaced the root since the restore: certus cluster root rotate --compromised --yes".to_owned())
        }
        Withdrawal::Token { token, is_revoked: false, .. } => {
            Some(format!("the token now permits only what it permitted both before and after the change, which may be no SAN. To add one: certus token set {token} --san NAME"))
        }
        Withdrawal::Root { .. } => Some(
            "that root is lost, and so are the CRLs for the certificates below it. Reissue the manually \
             issued certificates, and run the ACME clients. Applications that trust only that root need: \
             certus cluster bundle --output ca.crt --force"
                .to_owned(),
        ),
        _ => None,
    };
    Ok(v1::RecoveredWithdrawal { at: entry.at.secs(), text: entry.withdrawal.to_string(), remedy })
}

/// Lets a worker that starts after a restore report its revocations before it gets CRLs.
pub(super) async fn await_report(context: &ManagerContext, caller: &SpiffeId) {
    let generation = context.publisher.current().epoch().generation;
    if generation > 0 && caller.role == Role::Worker {
        context.presence.wait_reached(caller, generation, REPORTS_WITHIN).await;
    }
}

/// Returns true if nodes report revocations that this manager's lists lack.
pub(super) fn holds_lists_back(context: &ManagerContext) -> bool {
    let now = context.state.now();
    let read = context.state.read(|view| {
        let listed: HashSet<CertId> =
            journal::listed_by_report(view, now)?.iter().map(|one| one.cert).collect();
        let reports = context.unknown_certificates.kept.list(view, now)?;
        let mut reports = reports.iter().filter_map(|report| kept_from_wire(report.kept.as_ref()?).ok());
        Ok(reports.any(|kept| {
            !kept.distrusted.is_empty() || kept.revocations.iter().any(|one| !listed.contains(&one.cert))
        }))
    });
    read.unwrap_or(false)
}

/// Returns the number of revocations and distrusted issuers that wait for a confirmation.
pub(super) fn count_kept(reports: &[v1::KeptReport]) -> u32 {
    let kept = || reports.iter().filter_map(|report| report.kept.as_ref());
    let revoked: HashSet<_> =
        kept().flat_map(|kept| &kept.revocations).map(|revoked| &revoked.cert).collect();
    let distrusted: HashSet<_> =
        kept().flat_map(|kept| &kept.distrusted).map(|issuer| &issuer.key_hash).collect();
    u32::try_from(revoked.len() + distrusted.len()).unwrap_or(u32::MAX)
}

fn to_wire(seen: &Seen) -> v1::UnrecordedCert {
    v1::UnrecordedCert {
        id: Some(cert_id_to_wire(seen.cert.cert)),
        node: seen.cert.node.to_string(),
        fingerprint: seen.fingerprint.as_bytes().to_vec(),
        not_after: seen.cert.not_after.secs(),
        first_seen: seen.first_seen.secs(),
        last_seen: seen.last_seen.secs(),
        address: seen.address.to_string(),
        key_hash: seen.cert.key_hash.as_bytes().to_vec(),
        chain: seen.chain.to_vec(),
        ..v1::UnrecordedCert::default()
    }
}
