//! Decides on the commands of the feature `life-cycle`.

mod allowance;
pub(super) mod clock;
mod company;
mod compromise;
mod issuers;
mod kept;
pub(super) mod misuse;
mod recovered;
pub(super) mod restored;
pub(super) mod rules;
mod selected;
mod terms;

use certus_pki::{
    CertId, Certificate, Feature, Grant, Reason, Serial, SpiffeId, TokenId, UnixTime, error_code,
};

use super::incident::Confirmation;
use super::{ChangeSet, block, checklist, restore, root_rotation, service, token, withdraw};
use crate::command::{CreateToken, LifeCycleCommand, Reply};
use crate::plan::{Abort, require_grant};
use crate::read::{self, Holder, replay};
use crate::record::{BlockTarget, Event, LifeCycleEvent, NodeRecord, NodeState, Origin, Since, Suspendable};
use crate::refusal::Refusal;
use crate::store::{StoreError, View};
use crate::tables::cluster::LAST_BACKUP;
use crate::tables::nodes::{FORGOTTEN, NODES, REVOKED_PODS};
use crate::tables::roots::ROOT_PLACES;
use crate::tables::tokens::ORIGINS;

pub(super) fn execute(change_set: &mut ChangeSet<'_>, command: &LifeCycleCommand) -> Result<Reply, Abort> {
    let by = command.by();
    change_set.require_active(by)?;
    if command.feature().is_some() && !replay::has_life_cycle(&change_set.cluster) {
        let feature = Feature::LifeCycle.name().to_owned();
        return Err(Refusal::FeatureUnknown { node: by.clone(), feature }.into());
    }
    let mut event = event(change_set.view, command)?;
    let mut refused = None;
    match command {
        LifeCycleCommand::BeginGeneration(begin) => return restore::begin(change_set, begin),
        LifeCycleCommand::Readmit(create) => return readmit(change_set, create),
        LifeCycleCommand::HandOver { create, subject } => {
            return token::hand_over(change_set, create, subject);
        }
        LifeCycleCommand::ConfirmRenewal { node, cert, .. } => {
            return confirm_renewal(change_set, node, cert, by);
        }
        LifeCycleCommand::RetireIssuer { issuer, .. } => issuers::retire(change_set, issuer)?,
        LifeCycleCommand::DisownIssuer { issuer, .. } => issuers::disown(change_set, issuer, by)?,
        LifeCycleCommand::ReportCompromise { node, salt, cert, .. } => {
            compromise::manager(change_set, node, *salt, cert, by)?
        }
        LifeCycleCommand::ReportOperator { node, .. } => {
            compromise::operator(change_set, node, by, compromise::Reported::Now)?
        }
        LifeCycleCommand::Confirm { account, unchanged_since, .. } => {
            require_grant(change_set.view, by, Grant::Admin)?;
            account.map(|account| compromise::confirm_account(change_set, account)).transpose()?;
            unchanged_since
                .map(|since| confirm(change_set, Suspendable::Accounts, &[], since, by))
                .transpose()?;
        }
        LifeCycleCommand::Forget { node, .. } => forget(change_set, node, by)?,
        LifeCycleCommand::SetTerms { token, terms, names, .. } => {
            terms::set_terms(change_set, token, terms, names, None, by)?
        }
        LifeCycleCommand::SetTermsAndRanges { token, terms, names, ranges, .. } => {
            terms::set_terms(change_set, token, terms, names, Some(ranges), by)?
        }
        LifeCycleCommand::SetSettings { settings, operator_lifetime, key_type, .. } => {
            terms::set_settings(change_set, *settings, *operator_lifetime, *key_type, by)?;
        }
        LifeCycleCommand::SetNodeSubject { has_role, .. } => {
            terms::set_node_subject(change_set, *has_role, by)?
        }
        LifeCycleCommand::RevokeAll { selection, reason, .. } => {
            let certs = selected::revoke(change_set, *selection, *reason, by)?;
            event = Event::LifeCycle(LifeCycleEvent::AllRevoked {
                selection: *selection,
                reason: *reason,
                certs,
            });
        }
        LifeCycleCommand::RenewAll { selection, .. } => selected::renew(change_set, *selection)?,
        LifeCycleCommand::RecordChain { chain, grant, .. } => {
            restored::record_chain(change_set, chain, *grant, by)?
        }
        LifeCycleCommand::RevokeChain { chain, reason, .. } => {
            restored::revoke_chain(change_set, chain, *reason, by)?
        }
        LifeCycleCommand::ConfirmKept { revocations, distrusted, .. } => {
            kept::confirm(change_set, revocations, distrusted, None, by)?
        }
        LifeCycleCommand::ConfirmKeptWithSalt { revocations, distrusted, salt, .. } => {
            kept::confirm(change_set, revocations, distrusted, Some(*salt), by)?
        }
        LifeCycleCommand::RecoverWithdrawal { entry, reporter, salt, .. } => {
            recovered::withdrawal(change_set, entry, reporter, *salt, by)?
        }
        LifeCycleCommand::RecordWitness { witness, receipts, .. } => {
            restored::record_witness(change_set, witness.as_ref(), receipts, by)?
        }
        LifeCycleCommand::RecordReport { node, revocations, distrusted, .. } => {
            kept::record_report(change_set, node, revocations, distrusted, by)?
        }
        LifeCycleCommand::ApproveRestore { .. } => restored::approve(change_set, by)?,
        LifeCycleCommand::HoldOperators { except, .. } => {
            restored::hold_operators(change_set, except.clone(), by)?
        }
        LifeCycleCommand::MarkUnconfirmed { after, since, .. } => {
            restored::mark_unconfirmed(change_set, *after, *since, by)?
        }
        LifeCycleCommand::DoubtRoot { .. } => change_set.require_manager(by).map(drop)?,
        LifeCycleCommand::BeginDrill { .. } => restored::begin_drill(change_set, by)?,
        LifeCycleCommand::SetTimeBack { from, .. } => clock::set_back(change_set, *from, by)?,
        LifeCycleCommand::EndStep { name, skip, .. } => checklist::end(change_set, name, *skip, by)?,
        LifeCycleCommand::RecordBackup { .. } => {
            change_set.require_manager(by)?;
            change_set.put(LAST_BACKUP, &Since { at: change_set.at });
        }
        LifeCycleCommand::RecordRefusal { .. } => refused = Some(error_code::PERMISSION_DENIED),
        LifeCycleCommand::SetWebhook { sealed, .. } => terms::set_webhook(change_set, sealed.as_deref(), by)?,
        LifeCycleCommand::RefuseApproval { .. } => {}
        LifeCycleCommand::SetRule { rule, replace, .. } => rules::set(change_set, rule, *replace, by)?,
        LifeCycleCommand::RemoveRule { name, revoke, .. } => rules::remove(change_set, name, *revoke, by)?,
        LifeCycleCommand::ConfirmRules { unchanged_since, .. } => {
            confirm(change_set, Suspendable::AdmissionRules, &[], *unchanged_since, by)?
        }
        LifeCycleCommand::ConfirmIncidents { kind, incidents, unchanged_since, .. } => {
            confirm(change_set, *kind, incidents, *unchanged_since, by)?
        }
        LifeCycleCommand::Block { target, reason, message, .. } => {
            block::set(change_set, target, None, *reason, message, by)?;
        }
        LifeCycleCommand::BlockAddress { address, required, reason, message, .. } => {
            block::set(change_set, &BlockTarget::address(address), Some(*required), *reason, message, by)?;
        }
        LifeCycleCommand::Unblock { target, .. } => {
            block::remove(change_set, target, by)?;
            return Ok(Reply::Done { revision: change_set.next_epoch().revision });
        }
        LifeCycleCommand::RecordAddresses { subject, addresses, .. } => {
            block::addresses::record_addresses(change_set, subject, addresses, by)?
        }
        LifeCycleCommand::RecordNameSource { source, .. } => {
            change_set.require_manager(by)?;
            block::user_names::record(change_set, std::slice::from_ref(source))?;
        }
        LifeCycleCommand::RecordLogin { subject, shown, absence, by_claim, .. } => {
            // The join that follows has the audit record.
            return block::addresses::record_login(change_set, subject, *shown, absence, by_claim, by);
        }
        LifeCycleCommand::AdmitByRule { request, planned_at, der, .. } => {
            return rules::admit(change_set, request, *planned_at, der, by);
        }
        LifeCycleCommand::SetRootSignature { signature, .. } => company::set(change_set, signature.as_ref())?,
        LifeCycleCommand::PlaceRoot { place, .. } => {
            change_set.require_manager(by)?;
            change_set.put(ROOT_PLACES.at(place.root), place);
        }
        LifeCycleCommand::AbandonIssuer { issuer, signs_lists, .. } => {
            issuers::abandon(change_set, issuer, *signs_lists, by)?
        }
        LifeCycleCommand::ShareIssuerKey { issuer, key_sealed, beside, .. } => {
            issuers::share_key(change_set, issuer, key_sealed, *beside, by)?
        }
        LifeCycleCommand::DistrustIssuer { issuer, .. } => issuers::distrust(change_set, issuer, by)?,
        LifeCycleCommand::ExpireSignatures { .. } => company::expire(change_set, by)?,
        LifeCycleCommand::HoldRoot { root, is_held, .. } => {
            root_rotation::hold(change_set, root, *is_held, by)?
        }
        LifeCycleCommand::RecordFollowers { root, workers, .. } => {
            root_rotation::record_followers(change_set, root, workers, by)?
        }
        LifeCycleCommand::FinishSoon { signing, .. } => root_rotation::finish_soon(change_set, signing)?,
    }
    change_set.audit(Some(by.clone()), event, refused);
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Returns the audit event of a command, also of a refused one.
pub(super) fn event(view: &dyn View, command: &LifeCycleCommand) -> Result<Event, StoreError> {
    use LifeCycleCommand as Command;
    Ok(Event::LifeCycle(match command.clone() {
        Command::BeginGeneration(begin) => return restore::refusal_event(view, begin.backup_made_at),
        Command::Readmit(create) | Command::HandOver { create, .. } => {
            return token::creation_event(view, &create);
        }
        Command::RetireIssuer { issuer, .. } => LifeCycleEvent::IssuerEnded { issuer, distrusted: false },
        Command::DisownIssuer { issuer, .. } | Command::DistrustIssuer { issuer, .. } => {
            LifeCycleEvent::IssuerEnded { issuer, distrusted: true }
        }
        Command::ReportCompromise { node, .. } | Command::ReportOperator { node, .. } => {
            LifeCycleEvent::CompromiseReported { node }
        }
        Command::Confirm { account, unchanged_since, .. } => {
            LifeCycleEvent::AccountsConfirmed { account, unchanged_since }
        }
        Command::SetRule { rule, .. } => LifeCycleEvent::RuleSet { rule },
        Command::RemoveRule { name, revoke, .. } => LifeCycleEvent::RuleRemoved { name, revoke },
        Command::ConfirmRules { unchanged_since, .. } => LifeCycleEvent::RulesConfirmed { unchanged_since },
        Command::AdmitByRule { request, .. } => rules::admission_event(&request, None),
        Command::Block { target, reason, message, .. } => LifeCycleEvent::Blocked { target, reason, message },
        Command::BlockAddress { address, reason, message, .. } => {
            LifeCycleEvent::Blocked { target: BlockTarget::address(&address), reason, message }
        }
        Command::Unblock { target, .. } => LifeCycleEvent::UnblockRequested { target },
        Command::RecordAddresses { subject, addresses, .. } => {
            LifeCycleEvent::AddressesRecorded { subject, addresses }
        }
        Command::RecordNameSource { source, .. } => LifeCycleEvent::NameSourceRecorded { source },
        Command::RecordLogin { subject, .. } => {
            LifeCycleEvent::AddressesRecorded { subject, addresses: Vec::new() }
        }
        Command::ConfirmIncidents { kind, incidents, unchanged_since, .. } => {
            LifeCycleEvent::IncidentsConfirmed { kind, incidents, unchanged_since }
        }
        Command::ConfirmRenewal { cert, .. } => return Ok(Event::Renewed { from: cert, cert: None }),
        Command::Forget { node, .. } => LifeCycleEvent::Forgotten { node },
        Command::SetTerms { token, terms, names, .. } => LifeCycleEvent::TermsChanged { token, terms, names },
        Command::SetTermsAndRanges { token, terms, names, ranges, .. } => {
            LifeCycleEvent::TermsAndRangesChanged { token, terms, names, ranges }
        }
        Command::SetSettings { settings, operator_lifetime, key_type, .. } => {
            LifeCycleEvent::SettingsChanged {
                leaf_lifetime: settings.leaf_lifetime,
                issuer_lifetime: settings.issuer_lifetime,
                operator_lifetime,
                key_type,
            }
        }
        Command::SetNodeSubject { has_role, .. } => LifeCycleEvent::NodeSubjectSet { has_role },
        Command::RevokeAll { selection, reason, .. } => {
            LifeCycleEvent::AllRevoked { selection, reason, certs: 0 }
        }
        Command::RenewAll { selection, .. } => LifeCycleEvent::AllAskedToRenew { selection },
        Command::RecordChain { chain, grant, .. } => {
            let (subject, serial) = describe_leaf(&chain);
            LifeCycleEvent::ChainRecorded { subject, serial, grant }
        }
        Command::RevokeChain { chain, reason, .. } => {
            let (subject, serial) = describe_leaf(&chain);
            LifeCycleEvent::ChainRevoked { subject, serial, reason }
        }
        Command::ConfirmKept { revocations, distrusted, .. }
        | Command::ConfirmKeptWithSalt { revocations, distrusted, .. } => LifeCycleEvent::KeptConfirmed {
            revocations: revocations.iter().map(|revocation| revocation.cert.serial).collect(),
            issuers: distrusted.iter().map(|issuer| issuer.key_hash).collect(),
        },
        Command::SetWebhook { sealed, .. } => LifeCycleEvent::WebhookChanged { is_set: sealed.is_some() },
        Command::SetRootSignature { signature, .. } => company::event(signature.as_ref()),
        Command::ExpireSignatures { .. } => LifeCycleEvent::SignatureValidityChanged,
        Command::PlaceRoot { place, .. } => LifeCycleEvent::RootPlaced { place },
        Command::AbandonIssuer { issuer, .. } => LifeCycleEvent::IssuerAbandoned { issuer },
        Command::ShareIssuerKey { issuer, .. } => LifeCycleEvent::IssuerKeyShared { issuer },
        Command::HoldRoot { root, is_held, .. } => LifeCycleEvent::RootHeld { root, is_held },
        Command::RecordFollowers { root, workers, .. } => {
            LifeCycleEvent::RootFollowed { root, workers: workers.len() as u64 }
        }
        Command::RecoverWithdrawal { entry, reporter, .. } => {
            LifeCycleEvent::WithdrawalRecovered { entry, reporter }
        }
        Command::RecordWitness { witness, receipts, .. } => LifeCycleEvent::WitnessRecorded {
            node: witness.map(|witness| witness.node).or_else(|| Some(receipts.first()?.node.clone())),
            receipts: receipts.len() as u64,
        },
        Command::RecordReport { node, revocations, distrusted, .. } => LifeCycleEvent::ReportRecorded {
            node: node.clone(),
            withdrawals: (revocations.len() + distrusted.len()) as u64,
        },
        Command::ApproveRestore { .. } => LifeCycleEvent::RestoreApproved,
        Command::HoldOperators { except, .. } => LifeCycleEvent::OperatorsHeld { except: except.clone() },
        Command::MarkUnconfirmed { after, since, .. } => LifeCycleEvent::DataUnconfirmed { after, since },
        Command::BeginDrill { .. } => LifeCycleEvent::DrillBegun,
        Command::DoubtRoot { .. } => LifeCycleEvent::RootDoubted,
        Command::SetTimeBack { from, .. } => LifeCycleEvent::TimeSetBack { from },
        Command::EndStep { name, skip, .. } => LifeCycleEvent::StepEnded { name, is_skipped: skip },
        Command::RecordBackup { .. } => LifeCycleEvent::BackupMade,
        Command::RecordRefusal { call, why, .. } => LifeCycleEvent::CallRefused { call, why },
        Command::RefuseApproval { node, key, .. } => LifeCycleEvent::ApprovalRefused { node, key },
        Command::FinishSoon { signing, .. } => LifeCycleEvent::FinishRequested { root: signing },
    }))
}

/// Returns the identity or the first name of a chain's first certificate, and its serial.
fn describe_leaf(chain: &[Vec<u8>]) -> (String, Option<Serial>) {
    let Some(leaf) = chain.first().and_then(|der| Certificate::from_der(der).ok()) else {
        return (String::new(), None);
    };
    let name =
        leaf.identity().ok().map(|node| node.to_string()).or(leaf.sans.first().map(ToString::to_string));
    (name.unwrap_or_default(), Some(leaf.serial))
}

fn confirm(
    change_set: &mut ChangeSet<'_>,
    kind: Suspendable,
    incidents: &[String],
    since: UnixTime,
    by: &SpiffeId,
) -> Result<(), Abort> {
    let confirmation = Confirmation::of(change_set, kind, incidents, since, by)?;
    match kind {
        Suspendable::Accounts => compromise::confirm(change_set, &confirmation),
        Suspendable::WorkloadRules => service::workloads::confirm(change_set, &confirmation),
        Suspendable::AdmissionRules => {
            confirmation.undo_ends_of_blocks(change_set)?;
            rules::confirm(change_set, &confirmation)
        }
    }
}

fn readmit(change_set: &mut ChangeSet<'_>, create: &CreateToken) -> Result<Reply, Abort> {
    let reply = token::create(change_set, create)?;
    let named = create.id.clone().map(|id| SpiffeId {
        cluster: change_set.cluster.name.clone(),
        role: create.role,
        id,
    });
    let node = named.map(|named| read::node(change_set.view, &named)).transpose()?.flatten();
    if let Some(node) = node {
        let approval = TokenId::from(create.secret_hash);
        let origin = Origin { token: node.admitted_by.unwrap_or(approval), replaces: node.newest };
        change_set.put(ORIGINS.at(&approval), &origin);
    }
    Ok(reply)
}

/// Ends the right of a worker's previous certificate to renew. The renewal has the audit record.
fn confirm_renewal(
    change_set: &mut ChangeSet<'_>,
    node: &SpiffeId,
    cert: &CertId,
    by: &SpiffeId,
) -> Result<Reply, Abort> {
    change_set.require_manager(by)?;
    // The worker may have renewed again.
    if let Some(record) = read::node(change_set.view, node)?.filter(|record| record.newest == *cert) {
        change_set.put(NODES.at(node), &NodeRecord { previous: None, ..record });
    }
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Forgets a node. Checks the time again: the node may have renewed since the leader looked.
fn forget(change_set: &mut ChangeSet<'_>, node: &SpiffeId, by: &SpiffeId) -> Result<(), Abort> {
    change_set.require_manager(by)?;
    let holder = read::node_holder(change_set.view, node)?
        .ok_or_else(|| Refusal::UnknownNode { node: node.clone() })?;
    let is_due = holder.forgotten_from(change_set.view)?.is_some_and(|from| from < change_set.at);
    let (Holder::Node(_, record), true) = (&holder, is_due) else {
        return Err(Refusal::out_of_bounds("node to delete", "a node that is due for deletion", node).into());
    };
    match (record.state, read::cert(change_set.view, &record.newest)?) {
        (NodeState::Revoked { .. }, Some(newest)) => {
            change_set.delete(REVOKED_PODS.at((newest.not_after, node)))
        }
        _ => {
            // Only a joining manager has live certificates here.
            for cert in read::live_certs(change_set.view, node, change_set.at)? {
                change_set.revoke(&cert, Reason::CessationOfOperation);
            }
            withdraw::end_record(change_set, record, Reason::CessationOfOperation)?;
        }
    }
    // Rules admit many nodes that never come back, and those that do need no record.
    match read::admission(change_set.view, node)? {
        Some(_) => {
            withdraw::origin(change_set, record)?;
            change_set.delete(NODES.at(node));
            rules::delete_expired_tokens(change_set)?;
        }
        None => change_set.mark(FORGOTTEN.at(node)),
    }
    Ok(())
}
