//! Dispatches the commands of the feature `life-cycle`, and of later features, to the modules of their subjects.

use certus_pki::{Certificate, Feature, Grant, Serial, error_code};
use certus_subjects::audit::{Event, LifeCycleEvent};
use certus_subjects::blocks::{self, BlockTarget};
use certus_subjects::cluster::{LAST_BACKUP, Since, replay};
use certus_subjects::decision::{Abort, ChangeSet, Refusal, Reply};
use certus_subjects::nodes::{confirm_renewal, forget, require_grant};
use certus_subjects::roots::{self, ROOT_PLACES};
use certus_subjects::store::{StoreError, View};
use certus_subjects::suspensions::Suspendable;
use certus_subjects::tokens::{self, readmit};
use certus_subjects::{access, archive, checklist, issuers, rules, settings};

use super::feature;
use crate::command::life_cycle::LifeCycleCommand;
use crate::incidents::{self, Reported};
use crate::restore;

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
        LifeCycleCommand::BeginGeneration(begin) => {
            let generation = restore::next_generation(change_set, begin)?;
            feature::enable(change_set, Feature::LifeCycle.name())?;
            return restore::enter_generation(change_set, generation, begin.backup_made_at, &begin.by);
        }
        LifeCycleCommand::Readmit(create) => return readmit(change_set, create),
        LifeCycleCommand::HandOver { create, subject } => {
            return tokens::hand_over(change_set, create, subject);
        }
        LifeCycleCommand::ConfirmRenewal { node, cert, .. } => {
            return confirm_renewal(change_set, node, cert, by);
        }
        LifeCycleCommand::GrantAccess { grant, .. } => {
            access::grant(change_set, grant, by)?;
            return Ok(Reply::Done { revision: change_set.next_epoch().revision });
        }
        LifeCycleCommand::RevokeAccess { from, to, .. } => {
            access::revoke(change_set, from, to.as_ref(), by)?;
            return Ok(Reply::Done { revision: change_set.next_epoch().revision });
        }
        LifeCycleCommand::Archive { step, .. } => return archive::step(change_set, *step, by),
        LifeCycleCommand::ConfirmKeyDeletion { root, .. } => roots::note_key_deletion(change_set, root, by)?,
        LifeCycleCommand::Apply { base, access, steps, .. } => {
            super::file::begin(change_set, base, access.as_deref(), steps, by)?
        }
        LifeCycleCommand::RetireIssuer { issuer, .. } => issuers::retire(change_set, issuer)?,
        LifeCycleCommand::DisownIssuer { issuer, .. } => issuers::disown(change_set, issuer, by)?,
        LifeCycleCommand::ReportCompromise { node, salt, cert, .. } => {
            incidents::report_manager(change_set, node, *salt, cert, by)?
        }
        LifeCycleCommand::ReportOperator { node, .. } => {
            incidents::report_operator(change_set, node, by, Reported::Now)?
        }
        LifeCycleCommand::Confirm { account, unchanged_since, .. } => {
            require_grant(change_set.view, by, Grant::Admin)?;
            account.map(|account| incidents::confirm_account(change_set, account)).transpose()?;
            unchanged_since
                .map(|since| incidents::confirm_by_time(change_set, Suspendable::Accounts, &[], since, by))
                .transpose()?;
        }
        LifeCycleCommand::Forget { node, .. } => forget(change_set, node, by)?,
        LifeCycleCommand::SetTerms { token, terms, names, .. } => {
            tokens::set_terms(change_set, token, terms, names, None, by)?
        }
        LifeCycleCommand::SetTermsAndRanges { token, terms, names, ranges, .. } => {
            tokens::set_terms(change_set, token, terms, names, Some(ranges), by)?
        }
        LifeCycleCommand::SetSettings { settings, operator_lifetime, key_type, .. } => {
            settings::set_settings(change_set, *settings, *operator_lifetime, *key_type, by)?;
        }
        LifeCycleCommand::SetNodeSubject { has_role, .. } => {
            settings::set_node_subject(change_set, *has_role, by)?
        }
        LifeCycleCommand::RevokeAll { selection, reason, .. } => {
            let certs = tokens::revoke_selected(change_set, *selection, *reason, by)?;
            event = Event::LifeCycle(LifeCycleEvent::AllRevoked {
                selection: *selection,
                reason: *reason,
                certs,
            });
        }
        LifeCycleCommand::RenewAll { selection, .. } => tokens::renew_selected(change_set, *selection)?,
        LifeCycleCommand::RecordChain { chain, grant, .. } => {
            restore::record_chain(change_set, chain, *grant, by)?
        }
        LifeCycleCommand::RevokeChain { chain, reason, .. } => {
            restore::revoke_chain(change_set, chain, *reason, by)?
        }
        LifeCycleCommand::ConfirmKept { revocations, distrusted, .. } => {
            restore::confirm_kept(change_set, revocations, distrusted, None, by)?
        }
        LifeCycleCommand::ConfirmKeptWithSalt { revocations, distrusted, salt, .. } => {
            restore::confirm_kept(change_set, revocations, distrusted, Some(*salt), by)?
        }
        LifeCycleCommand::RecoverWithdrawal { entry, reporter, salt, .. } => {
            restore::recover_withdrawal(change_set, entry, reporter, *salt, by)?
        }
        LifeCycleCommand::RecordWitness { witness, receipts, .. } => {
            restore::record_witness(change_set, witness.as_ref(), receipts, by)?
        }
        LifeCycleCommand::RecordReport { node, revocations, distrusted, .. } => {
            restore::record_report(change_set, node, revocations, distrusted, by)?
        }
        LifeCycleCommand::ApproveRestore { .. } => restore::approve(change_set, by)?,
        LifeCycleCommand::HoldOperators { except, .. } => {
            restore::hold_operators(change_set, except.clone(), by)?
        }
        LifeCycleCommand::MarkUnconfirmed { after, since, .. } => {
            restore::mark_unconfirmed(change_set, *after, *since, by)?
        }
        LifeCycleCommand::DoubtRoot { .. } => change_set.require_manager(by).map(drop)?,
        LifeCycleCommand::BeginDrill { .. } => restore::begin_drill(change_set, by)?,
        LifeCycleCommand::SetTimeBack { from, .. } => restore::set_time_back(change_set, *from, by)?,
        LifeCycleCommand::EndStep { name, skip, .. } => checklist::end_task(change_set, name, *skip, by)?,
        LifeCycleCommand::RecordBackup { .. } => {
            change_set.require_manager(by)?;
            change_set.put(LAST_BACKUP, &Since { at: change_set.at });
        }
        LifeCycleCommand::RecordRefusal { .. } => refused = Some(error_code::PERMISSION_DENIED),
        LifeCycleCommand::SetWebhook { sealed, .. } => {
            settings::set_webhook(change_set, sealed.as_deref(), by)?
        }
        LifeCycleCommand::RefuseApproval { .. } => {}
        LifeCycleCommand::SetRule { rule, replace, .. } => rules::set_rule(change_set, rule, *replace, by)?,
        LifeCycleCommand::RemoveRule { name, revoke, .. } => {
            rules::remove_rule(change_set, name, *revoke, by)?
        }
        LifeCycleCommand::ConfirmRules { unchanged_since, .. } => {
            incidents::confirm_by_time(change_set, Suspendable::AdmissionRules, &[], *unchanged_since, by)?
        }
        LifeCycleCommand::ConfirmIncidents { kind, incidents, unchanged_since, .. } => {
            incidents::confirm_by_time(change_set, *kind, incidents, *unchanged_since, by)?
        }
        LifeCycleCommand::Block { target, reason, message, .. } => {
            blocks::set_block(change_set, target, None, *reason, message, by)?;
        }
        LifeCycleCommand::BlockAddress { address, required, reason, message, .. } => {
            blocks::set_block(
                change_set,
                &BlockTarget::address(address),
                Some(*required),
                *reason,
                message,
                by,
            )?;
        }
        LifeCycleCommand::Unblock { target, .. } => {
            blocks::remove_block(change_set, target, by)?;
            return Ok(Reply::Done { revision: change_set.next_epoch().revision });
        }
        LifeCycleCommand::RecordAddresses { subject, addresses, .. } => {
            blocks::record_addresses(change_set, subject, addresses, by)?
        }
        LifeCycleCommand::RecordNameSource { source, .. } => {
            change_set.require_manager(by)?;
            blocks::record_name_sources(change_set, std::slice::from_ref(source))?;
        }
        LifeCycleCommand::RecordLogin { subject, shown, absence, by_claim, .. } => {
            // The join that follows writes the audit record.
            return blocks::record_login(change_set, subject, *shown, absence, by_claim, by);
        }
        LifeCycleCommand::AdmitByRule { request, planned_at, der, .. } => {
            return rules::admit(change_set, request, *planned_at, der, by);
        }
        LifeCycleCommand::SetRootSignature { signature, .. } => {
            roots::set_signature(change_set, signature.as_ref())?
        }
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
        LifeCycleCommand::ExpireSignatures { .. } => roots::expire_signatures(change_set, by)?,
        LifeCycleCommand::HoldRoot { root, is_held, .. } => roots::hold_root(change_set, root, *is_held, by)?,
        LifeCycleCommand::RecordFollowers { root, workers, .. } => {
            roots::record_followers(change_set, root, workers, by)?
        }
        LifeCycleCommand::FinishSoon { signing, .. } => roots::finish_soon(change_set, signing)?,
    }
    change_set.audit(Some(by.clone()), event, refused);
    Ok(Reply::Done { revision: change_set.next_epoch().revision })
}

/// Returns the audit event of a command, whether it is accepted or refused.
pub(super) fn event(view: &dyn View, command: &LifeCycleCommand) -> Result<Event, StoreError> {
    use LifeCycleCommand as Command;
    Ok(Event::LifeCycle(match command.clone() {
        Command::BeginGeneration(begin) => return restore::refusal_event(view, begin.backup_made_at),
        Command::Readmit(create) | Command::HandOver { create, .. } => {
            return tokens::creation_event(view, &create);
        }
        Command::Apply { access, .. } => {
            LifeCycleEvent::FileApplied { services: access.map_or(0, |access| access.len() as u64) }
        }
        Command::GrantAccess { grant, by } => {
            let now = certus_subjects::cluster::cluster_state(view)?.map(|cluster| cluster.last_at);
            LifeCycleEvent::AccessGranted(grant.starting(now.unwrap_or_default(), &by))
        }
        Command::RevokeAccess { from, to, .. } => LifeCycleEvent::AccessRevoked { to, from },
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
        // Only its refusal is audited.
        Command::Archive { .. } => {
            LifeCycleEvent::CallRefused { call: "Archive".to_owned(), why: String::new() }
        }
        Command::ConfirmKeyDeletion { .. } => LifeCycleEvent::RootKeyDeleted,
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
        Command::SetRootSignature { signature, .. } => roots::signature_event(signature.as_ref()),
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

/// Returns the identity or the first SAN of a chain's leaf, and the leaf's serial.
fn describe_leaf(chain: &[Vec<u8>]) -> (String, Option<Serial>) {
    let Some(leaf) = chain.first().and_then(|der| Certificate::from_der(der).ok()) else {
        return (String::new(), None);
    };
    let name =
        leaf.identity().ok().map(|node| node.to_string()).or(leaf.sans.first().map(ToString::to_string));
    (name.unwrap_or_default(), Some(leaf.serial))
}
