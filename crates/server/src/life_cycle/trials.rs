//! Tries what a manager is there for: its clock, issuing, the root's key, and its revocation lists.
//!
//! `/ready`, the status and `certus doctor` all show the result. Nothing is written, and the trial certificate never
//! leaves this file (I4).

use std::time::{Duration, Instant};

use certus_ca::{ClusterState, IssuerPurpose, IssuerState, IssuerView};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::verify::verify_peer;
use certus_pki::{Certificate, Purpose, UnixTime, error_code};
use certus_server_core::issuing::issuance::REPLACED_WITHIN;
use certus_server_core::keys::signing_root::SigningRoot;
use certus_server_core::state::replicated_state::StateError;

use crate::context::ManagerContext;
use crate::context::health::Health;

/// How long a success is reused: anybody who reaches the port for probes can ask.
const REUSED_FOR: Duration = Duration::from_secs(1);

/// Runs the trials. With a wrong time, the others would only repeat that fault.
pub(crate) fn run(context: &ManagerContext) -> Health {
    let state = &context.state;
    let times = Health {
        now: state.now(),
        cluster_time: state.cluster_time().unwrap_or_default(),
        ..Health::default()
    };
    if let Err(StateError::Clock(wrong)) = state.check_clock() {
        return Health { clock: Some(wrong.explain()), ..times };
    }
    let mut last = context.trials.last.lock();
    if let Some((_, health)) = last
        .as_ref()
        .filter(|(at, health)| at.elapsed() < REUSED_FOR && health.cluster_time == times.cluster_time)
    {
        return Health { now: times.now, ..health.clone() };
    }
    let health = match context.issuers.signing_root() {
        Ok((cluster, root)) => Health {
            issuing: try_issuing(context, &cluster, &root, times.now).err(),
            root: try_root(context, &cluster, &root).err(),
            files: try_files(context, &cluster).err(),
            lists: context.revocation_lists.fault(times.now),
            ..times
        },
        Err(error) => Health { issuing: Some(error.explain()), ..times },
    };
    *last = Some((Instant::now(), health.clone()));
    health
}

/// Signs a certificate as for a renewal, and verifies it as a node would.
fn try_issuing(
    context: &ManagerContext,
    cluster: &ClusterState,
    root: &SigningRoot,
    now: UnixTime,
) -> Result<(), Diagnostic> {
    let issuing = context.issuance.key();
    check_validity("nodes", issuing.issuer.certificate(), cluster, root, now)?;
    let issuers = context.state.read(|view| certus_ca::all_issuers(view, now))?;
    let signs_services =
        |one: &IssuerView| one.purpose == IssuerPurpose::Services && one.state == IssuerState::Signing;
    let is_needed = || context.state.read(|view| certus_ca::serves_services(view)).unwrap_or(true);
    match context.services.key() {
        Some(key) => check_validity("applications", key.issuer.certificate(), cluster, root, now)?,
        // With the root's key it makes one at once.
        None if root.is_offline() && issuers.iter().any(signs_services) && is_needed() => {
            return Err(needs_root(
                "it has no intermediate CA for applications, although other managers have one",
            ));
        }
        None => {}
    }
    let recorded = issuers.iter().find(|issuer| issuer.key_hash == issuing.issuer.key_hash());
    if is_being_replaced(recorded.and_then(|issuer| issuer.ended_at), now) {
        return Ok(());
    }
    if recorded.map(|issuer| issuer.state) != Some(IssuerState::Signing) {
        let why = Diagnostic::new(
            error_code::ISSUER_NOT_ACTIVE,
            "the cluster does not accept certificates from its intermediate CA",
        );
        return Err(why.hint("if that persists, remove the manager, and let it join again"));
    }
    if issuing.key.in_memory().is_none() {
        return context.trials.token_fault.lock().clone().map_or(Ok(()), Err);
    }
    let snapshot = context.publisher.current();
    let Some(own) = snapshot.identity() else { return Ok(()) };
    let plan =
        cluster.settings.plan(context.identity.clone(), own.leaf().public_key.clone(), Vec::new(), now);
    let form = context.state.read(|view| certus_ca::node_subject(view))?;
    let leaf = issuing.sign(&plan, form, None)?;
    let chain = context.trust.current_chain(&[leaf, issuing.issuer.certificate().der.clone()]);
    verify_peer(&chain, snapshot.bundle(), now, Purpose::Client).map(drop).map_err(|rejection| {
        Diagnostic::new(rejection.explain().code, format!("nodes would refuse its certificates: {rejection}")).hint(
            "check the clocks: certus cluster clock. If they are right: certus cluster root rotate --compromised",
        )
    })
}

/// Returns true if an intermediate ended only a moment ago. The manager is making its successor, and requests wait for that.
fn is_being_replaced(ended_at: Option<UnixTime>, now: UnixTime) -> bool {
    ended_at.is_some_and(|ended_at| now.secs_since(ended_at).unsigned_abs() <= REPLACED_WITHIN.as_secs())
}

fn check_validity(
    purpose: &str,
    issuer: &Certificate,
    cluster: &ClusterState,
    root: &SigningRoot,
    now: UnixTime,
) -> Result<(), Diagnostic> {
    let message = if now < issuer.not_before {
        format!("the intermediate CA for {purpose} is not valid before {}", issuer.not_before)
    } else if issuer.not_after < now.plus(cluster.settings.leaf_lifetime) {
        format!(
            "the intermediate CA for {purpose} expires at {}, before a new certificate would",
            issuer.not_after
        )
    } else {
        return Ok(());
    };
    Err(match root.is_offline() {
        true => needs_root(&message),
        false => Diagnostic::new(error_code::ISSUER_TOO_SHORT, message).hint(
            "it replaces the intermediate CA by itself; if that persists, its log has the reason. A root that expires needs: certus cluster root rotate",
        ),
    })
}

fn needs_root(why: &str) -> Diagnostic {
    Diagnostic::new(error_code::ROOT_OFFLINE, why)
        .hint("let the root sign a new intermediate CA: certus cluster root bring-online FILE --data-dir DIR")
}

fn try_files(context: &ManagerContext, cluster: &ClusterState) -> Result<(), Diagnostic> {
    // An issuer may be replaced between the reads of its two files.
    let check = || context.dir.check_key_files(&cluster.name);
    check().or_else(|_| check()).map_err(|error| {
        let why = error.explain();
        Diagnostic::new(why.code, "a key file is missing or damaged, so the next start would fail")
            .fact("because", why.message)
            .hint("keep it running while another manager joins, then remove it: certus manager remove ID")
    })
}

/// Decrypts the root's key. A key in a token is tried by the managers that have the token.
fn try_root(context: &ManagerContext, cluster: &ClusterState, root: &SigningRoot) -> Result<(), Diagnostic> {
    if root.is_offline() {
        return Ok(());
    }
    let key = context.dir.cluster_key().and_then(|key| context.dir.root_key(&cluster.name, &key, root));
    key.map(drop).map_err(|error| {
        Diagnostic::new(
            error.explain().code,
            "the root's key is missing there, so it can sign neither intermediate CAs nor the root's CRL",
        )
        .hint(crate::root::data_key::WAY_OUT)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ended_intermediate_is_a_fault_only_after_the_time_for_its_replacement() {
        let now = UnixTime::from_secs(1_000);
        for (ended_at, expected) in
            [(None, false), (Some(1_000), true), (Some(996), true), (Some(995), false)]
        {
            assert_eq!(is_being_replaced(ended_at.map(UnixTime::from_secs), now), expected, "{ended_at:?}");
        }
    }
}
