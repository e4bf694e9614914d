//! Decides on commands and applies the decisions.
//!
//! A decision is a value: the reply and the rows to write. A refusal writes only the audit record of an
//! authenticated client's attempt (I8), and nothing for an unauthenticated one (I6).

mod feature;
pub(crate) mod file;
mod genesis;
mod life_cycle;
mod migration;
mod service;
pub(crate) mod withdrawal;

use std::net::IpAddr;

use certus_pki::{Certificate, UnixTime};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::blocks::BlockTarget;
use certus_subjects::decision::{Abort, ChangeSet, Refusal, Reply, initialised_cluster, separate_refusal};
use certus_subjects::history::History;
use certus_subjects::nodes::{self, Target};
use certus_subjects::store::{Store, StoreError, View};
use certus_subjects::tables::Write;
use certus_subjects::{apps, archive, cluster, issuers, journal, managers, roots, settings, tokens};

use crate::command::Command;
use crate::command::life_cycle::LifeCycleCommand;
use crate::{incidents, restore};

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The reply.
    pub reply: Result<Reply, Refusal>,
    /// The writes, in order.
    pub writes: Vec<Write>,
}

/// Decides on `command` at `at` without changing anything. The time is never earlier than that of the last
/// command, so that, for example, an expired token stays expired.
///
/// # Errors
/// A [`StoreError`] if the store is damaged.
pub fn decide(view: &dyn View, at: UnixTime, command: &Command) -> Result<Decision, StoreError> {
    decide_from(view, at, command, None)
}

fn decide_from(
    view: &dyn View,
    at: UnixTime,
    command: &Command,
    from: Option<IpAddr>,
) -> Result<Decision, StoreError> {
    match separate_refusal(execute(view, at, command, from, false))? {
        Ok((reply, writes)) => Ok(Decision { reply: Ok(reply), writes }),
        Err(refusal) => {
            let writes = audit_refusal(view, at, command, from, &refusal)?;
            Ok(Decision { reply: Err(refusal), writes })
        }
    }
}

/// Decides on `command` and applies the decision.
///
/// # Errors
/// A [`StoreError`] if the store is damaged. Some rows may have been written then, and the caller must not
/// commit them.
pub fn apply(
    store: &mut dyn Store,
    at: UnixTime,
    command: &Command,
) -> Result<Result<Reply, Refusal>, StoreError> {
    apply_from(store, at, command, None)
}

/// Calls [`apply`] for a command that was requested from the address `from`, and records that address in the
/// audit log.
///
/// # Errors
/// Those of [`apply`].
pub fn apply_from(
    store: &mut dyn Store,
    at: UnixTime,
    command: &Command,
    from: Option<IpAddr>,
) -> Result<Result<Reply, Refusal>, StoreError> {
    let decision = decide_from(store, at, command, from)?;
    for write in &decision.writes {
        match write {
            Write::Put { table, key, value } => store.put(*table, key, value)?,
            Write::Delete { table, key } => store.delete(*table, key)?,
        }
    }
    Ok(decision.reply)
}

pub(crate) fn execute(
    view: &dyn View,
    at: UnixTime,
    command: &Command,
    from: Option<IpAddr>,
    is_preview: bool,
) -> Result<(Reply, Vec<Write>), Abort> {
    if let Command::Genesis(genesis) = command {
        return genesis::genesis(view, at, genesis);
    }
    let mut change_set = ChangeSet::new(view, at, initialised_cluster(view)?)?;
    change_set.by = command.requester().cloned();
    change_set.from = from;
    change_set.is_preview = is_preview;
    let mut reply = carry_out(&mut change_set, command)?;
    incidents::distrust_if_exposed(&mut change_set, command)?;
    incidents::note_tasks(&mut change_set, command, &reply)?;
    if !repeats_history(command) {
        journal::note_withdrawals(&mut change_set)?;
    }
    name_revoked_nodes(&mut change_set)?;
    note_history(&mut change_set)?;
    apps::update_indexes(&mut change_set)?;
    // A caller that waits for this revision then also waits until the nodes have the journal entries.
    if let Reply::Done { revision } | Reply::Revoked { revision, .. } = &mut reply {
        *revision = change_set.next_epoch().revision.max(*revision);
    }
    match command {
        Command::LifeCycle(LifeCycleCommand::Apply { steps, by, .. }) if !steps.is_empty() => {
            file::take_steps(view, change_set.finish()?, steps, (at, by, from))
        }
        _ => Ok((reply, change_set.finish()?)),
    }
}

/// Adds audit records for the nodes that the command has revoked by their token, their rule, their address or an incident.
fn name_revoked_nodes(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    const NODES_PER_RECORD: usize = 50;
    if change_set.revoked_nodes.is_empty() || !change_set.has_safe_defaults()? {
        return Ok(());
    }
    let mut unnamed = change_set.revoked_nodes.clone();
    for record in &change_set.audited {
        if let Event::NodeRevoked { node, .. }
        | Event::ManagerRemoved { node, .. }
        | Event::LifeCycle(
            LifeCycleEvent::CompromiseReported { node }
            | LifeCycleEvent::Forgotten { node }
            | LifeCycleEvent::Blocked { target: BlockTarget::Id(node), .. },
        ) = &record.event
        {
            unnamed.remove(node);
        }
    }
    for nodes in Vec::from_iter(unnamed).chunks(NODES_PER_RECORD) {
        let event = Event::LifeCycle(LifeCycleEvent::NodesRevoked { nodes: nodes.to_vec() });
        change_set.audit(change_set.by.clone(), event, None);
    }
    Ok(())
}

/// Adds this command's events to the history that later decisions read.
fn note_history(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    if !change_set.has_safe_defaults()? {
        return Ok(());
    }
    // Only a time correction has already written history rows in this command.
    let corrected = (change_set.at < change_set.cluster.last_at).then(|| change_set.after());
    let mut history = History::of(corrected.as_ref().map_or(change_set.view, |after| after))?;
    change_set.audited.iter().try_for_each(|record| history.note(record))?;
    change_set.write(history.into_writes());
    Ok(())
}

/// Dispatches a command to the module of its subject.
fn carry_out(change_set: &mut ChangeSet<'_>, command: &Command) -> Result<Reply, Abort> {
    Ok(match command {
        Command::Genesis(_) => return Err(Refusal::NotInitialised.into()),
        Command::Amend { amendment, by } => {
            // The commands change different rows, so none has to see another's writes.
            for command in amendment.resolve(change_set.view, by)? {
                carry_out(change_set, &command)?;
            }
            Reply::Done { revision: change_set.next_epoch().revision }
        }
        Command::CreateToken(create) => tokens::create(change_set, create)?,
        Command::RevokeToken { token, by } => tokens::revoke_token(change_set, token, by)?,
        Command::Admit { request, planned_at, der } => nodes::admit(change_set, request, *planned_at, der)?,
        Command::Renew { request, planned_at, der } => nodes::renew(change_set, request, *planned_at, der)?,
        Command::Revoke { target, reason, by } => nodes::revoke_target(change_set, target, *reason, by)?,
        Command::Direct { node, directive, by } => nodes::direct(change_set, node, *directive, by)?,
        Command::AddIssuer { der, by } => issuers::add_issuer(change_set, der, by)?,
        Command::RegisterManager(registration) => managers::register(change_set, registration, &[])?,
        Command::RegisterManagerWithFeatures { registration, features } => {
            managers::register(change_set, registration, features)?
        }
        Command::UseFeature { feature, members, by } => {
            feature::use_feature(change_set, feature, members, by)?
        }
        Command::SetManagerAddress { node, address } => managers::set_address(change_set, node, address)?,
        Command::Promote { node, by } => managers::promote(change_set, node, by)?,
        Command::RemoveManager { node, compromised: false, by } => managers::remove(change_set, node, by)?,
        Command::RemoveManager { node, compromised: true, by } => {
            incidents::remove_compromised(change_set, node, by)?
        }
        Command::DistrustIssuers { member, by } => managers::distrust_issuers(change_set, *member, by)?,
        Command::TakeRootOffline { root, by } => roots::take_offline(change_set, root, by)?,
        Command::BringRootOnline { root, key_sealed, by } => {
            roots::bring_online(change_set, root, key_sealed, by)?
        }
        Command::RotateRoot(rotate) => roots::begin_rotation(change_set, rotate)?,
        Command::FinishRootRotation { signing, by } => roots::finish_rotation(change_set, signing, by)?,
        Command::UndoRootRotation { signing, by } => roots::undo_rotation(change_set, signing, by)?,
        Command::AdoptCa(adopt) => roots::adopt(change_set, adopt)?,
        Command::AdoptIssuer { issuer, by } => roots::adopt_issuer(change_set, issuer, by)?,
        Command::DistrustAdoptedCa { by } => roots::distrust_adopted(change_set, by)?,
        Command::SetPolicy { policy, by } => {
            archive::follow(change_set, *policy)?;
            settings::set_policy(change_set, *policy, by)?
        }
        Command::SetPublicUrl { url, by } => settings::set_public_url(change_set, url.as_ref(), by)?,
        Command::SetGrant { node, grant, by } => nodes::set_grant(change_set, node, *grant, by)?,
        Command::Restore { made_at, by } => restore::begin_next(change_set, Some(*made_at), by)?,
        Command::Recover { by } => restore::begin_next(change_set, None, by)?,
        Command::LifeCycle(command) => life_cycle::execute(change_set, command)?,
        Command::Resume { by } => restore::resume(change_set, by)?,
        Command::RevokeUnrecorded { cert, reason, by } => {
            restore::revoke_unrecorded(change_set, cert, *reason, by)?
        }
        Command::Service(command) => service::execute(change_set, command)?,
    })
}

/// Returns true for a restore, for the commands that record what a restore has lost, and for a time correction. These need
/// no new journal entries, unless they find misuse or distrust an issuer: then they write the entries themselves.
fn repeats_history(command: &Command) -> bool {
    use LifeCycleCommand::{
        BeginGeneration, ConfirmKept, ConfirmKeptWithSalt, RecordChain, RecoverWithdrawal, SetTimeBack,
    };
    matches!(
        command,
        Command::LifeCycle(
            BeginGeneration(_)
                | ConfirmKept { .. }
                | ConfirmKeptWithSalt { .. }
                | RecordChain { .. }
                | RecoverWithdrawal { .. }
                | SetTimeBack { .. }
        )
    )
}

/// Returns the audit record of a refused command.
fn audit_refusal(
    view: &dyn View,
    at: UnixTime,
    command: &Command,
    from: Option<IpAddr>,
    refusal: &Refusal,
) -> Result<Vec<Write>, StoreError> {
    let event = match command {
        // The cluster does not exist, or the client is not authenticated.
        Command::Genesis(_) | Command::Admit { .. } => return Ok(Vec::new()),
        Command::Amend { amendment, by } => {
            let mut commands = amendment.resolve(view, by)?.into_iter();
            let refused = commands.find(|command| execute(view, at, command, from, false).is_err());
            return refused
                .map_or(Ok(Vec::new()), |command| audit_refusal(view, at, &command, from, refusal));
        }
        Command::CreateToken(create) => tokens::creation_event(view, create)?,
        Command::RevokeToken { token, .. } => Event::TokenRevoked { token: *token },
        Command::Renew { request, .. } => Event::Renewed { from: request.from, cert: None },
        Command::Revoke { target: Target::Node(node), reason, .. } => {
            Event::NodeRevoked { node: node.clone(), reason: *reason }
        }
        Command::Revoke { target: Target::Cert(cert), reason, .. } => {
            Event::CertRevoked { cert: *cert, reason: *reason }
        }
        Command::Direct { node, directive, .. } => {
            Event::Directed { node: node.clone(), directive: *directive }
        }
        Command::AddIssuer { der, .. } => issuers::issuer_added(der),
        Command::RegisterManager(registration)
        | Command::RegisterManagerWithFeatures { registration, .. } => {
            managers::refused_registration(registration)
        }
        Command::UseFeature { feature, .. } => Event::FeatureUsed { feature: feature.clone() },
        Command::SetManagerAddress { node, .. } => Event::ManagerAddressSet { node: node.clone() },
        Command::Promote { node, .. } => Event::ManagerPromoted { node: node.clone() },
        Command::RemoveManager { node, compromised, .. } => {
            Event::ManagerRemoved { node: node.clone(), compromised: *compromised }
        }
        Command::DistrustIssuers { member, .. } => Event::IssuersDistrusted { member: *member },
        Command::TakeRootOffline { root, .. } => Event::RootTakenOffline { root: *root },
        Command::BringRootOnline { root, .. } => Event::RootBroughtOnline { root: *root },
        Command::RotateRoot(rotate) => {
            let from = rotate.replaces;
            let compromised = rotate.cross.is_none();
            let to = Certificate::from_der(&rotate.root_der).map_or(from, |root| root.key_hash());
            Event::RootReplaced { from, to, compromised }
        }
        Command::FinishRootRotation { signing, .. } => Event::RootRotationFinished { root: *signing },
        Command::UndoRootRotation { signing, .. } => Event::RootRotationUndone { root: *signing },
        Command::AdoptCa(adopt) => roots::adoption_event(adopt),
        Command::AdoptIssuer { issuer, .. } => roots::adopted_issuer_event(issuer),
        Command::DistrustAdoptedCa { .. } => Event::AdoptedCaDistrusted { root: None },
        Command::SetPolicy { policy, .. } => settings::policy_event(view, *policy)?,
        Command::SetPublicUrl { url, .. } => Event::PublicUrlChanged { url: url.clone() },
        Command::SetGrant { node, grant, .. } => Event::GrantChanged { node: node.clone(), grant: *grant },
        Command::Restore { made_at, .. } => restore::refusal_event(view, Some(*made_at))?,
        Command::Recover { .. } => restore::refusal_event(view, None)?,
        Command::LifeCycle(command) => life_cycle::event(view, command)?,
        Command::Resume { .. } => {
            let from = cluster::epoch(view)?;
            Event::Resumed { from, to: from }
        }
        Command::RevokeUnrecorded { cert, reason, .. } => {
            let node = cert.node.clone();
            let cert = cert.cert;
            let reason = *reason;
            Event::UnrecordedRevoked { cert, node, reason }
        }
        Command::Service(command) => service::refusal_event(command),
    };
    let Ok(cluster) = separate_refusal(initialised_cluster(view))? else { return Ok(Vec::new()) };
    let mut change_set = ChangeSet::new(view, at, cluster)?;
    change_set.from = from;
    change_set.audit(command.requester().cloned(), event, Some(refusal.code()));
    Ok(change_set.into_audit_only())
}

#[cfg(test)]
mod tests;
