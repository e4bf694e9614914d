//! The required feature and the requester of each life-cycle command.

use certus_pki::{Feature, SpiffeId};
use certus_subjects::tokens::CreateToken;

use super::{BeginGeneration, LifeCycleCommand};

impl LifeCycleCommand {
    /// Returns the feature that must be in use before the command is proposed.
    pub(crate) fn feature(&self) -> Option<Feature> {
        match self {
            // The proposer is the only manager that remains, so the command itself enables the feature.
            LifeCycleCommand::BeginGeneration(_) => None,
            LifeCycleCommand::Readmit(create) if create.is_for_client_without_grant() => {
                Some(Feature::SafeDefaults)
            }
            LifeCycleCommand::SetTermsAndRanges { .. } => Some(Feature::OtherPrograms),
            LifeCycleCommand::SetNodeSubject { .. } => Some(Feature::GrantedNames),
            LifeCycleCommand::SetWebhook { .. } => Some(Feature::Reports),
            LifeCycleCommand::SetRootSignature { .. } | LifeCycleCommand::ExpireSignatures { .. } => {
                Some(Feature::CompanyRoot)
            }
            LifeCycleCommand::PlaceRoot { .. } | LifeCycleCommand::AbandonIssuer { .. } => {
                Some(Feature::HardwareKeys)
            }
            LifeCycleCommand::HoldRoot { .. } | LifeCycleCommand::RecordFollowers { .. } => {
                Some(Feature::ProgramsInForce)
            }
            LifeCycleCommand::SetRule { rule, .. } => Some(rule.feature()),
            LifeCycleCommand::RemoveRule { .. }
            | LifeCycleCommand::ConfirmRules { .. }
            | LifeCycleCommand::AdmitByRule { .. } => Some(Feature::AdmissionRules),
            LifeCycleCommand::Block { .. }
            | LifeCycleCommand::Unblock { .. }
            | LifeCycleCommand::RecordAddresses { .. }
            | LifeCycleCommand::ConfirmIncidents { .. } => Some(Feature::Withdrawals),
            LifeCycleCommand::RecoverWithdrawal { .. }
            | LifeCycleCommand::ConfirmKeptWithSalt { .. }
            | LifeCycleCommand::RecordWitness { .. }
            | LifeCycleCommand::RecordReport { .. }
            | LifeCycleCommand::ApproveRestore { .. }
            | LifeCycleCommand::HoldOperators { .. }
            | LifeCycleCommand::MarkUnconfirmed { .. }
            | LifeCycleCommand::BeginDrill { .. } => Some(Feature::Journal),
            LifeCycleCommand::SetTimeBack { .. } => Some(Feature::TimeCorrection),
            LifeCycleCommand::EndStep { .. } | LifeCycleCommand::DoubtRoot { .. } => Some(Feature::Checklist),
            LifeCycleCommand::ConfirmRenewal { .. }
            | LifeCycleCommand::ConfirmKeyDeletion { .. }
            | LifeCycleCommand::Apply { .. }
            | LifeCycleCommand::GrantAccess { .. }
            | LifeCycleCommand::RevokeAccess { .. }
            | LifeCycleCommand::Archive { .. }
            | LifeCycleCommand::ShareIssuerKey { .. }
            | LifeCycleCommand::DistrustIssuer { .. } => Some(Feature::SafeDefaults),
            LifeCycleCommand::HandOver { .. } => Some(Feature::HandOver),
            LifeCycleCommand::RecordLogin { .. }
            | LifeCycleCommand::RecordNameSource { .. }
            | LifeCycleCommand::BlockAddress { .. } => Some(Feature::StrictBlocks),
            _ => Some(Feature::LifeCycle),
        }
    }

    /// Returns the requesting identity.
    pub(crate) fn by(&self) -> &SpiffeId {
        match self {
            LifeCycleCommand::BeginGeneration(BeginGeneration { by, .. })
            | LifeCycleCommand::Readmit(CreateToken { by, .. })
            | LifeCycleCommand::HandOver { create: CreateToken { by, .. }, .. }
            | LifeCycleCommand::RetireIssuer { by, .. }
            | LifeCycleCommand::DisownIssuer { by, .. }
            | LifeCycleCommand::ReportCompromise { by, .. }
            | LifeCycleCommand::ReportOperator { by, .. }
            | LifeCycleCommand::Confirm { by, .. }
            | LifeCycleCommand::Forget { by, .. }
            | LifeCycleCommand::SetTerms { by, .. }
            | LifeCycleCommand::SetTermsAndRanges { by, .. }
            | LifeCycleCommand::SetSettings { by, .. }
            | LifeCycleCommand::SetNodeSubject { by, .. }
            | LifeCycleCommand::RevokeAll { by, .. }
            | LifeCycleCommand::RenewAll { by, .. }
            | LifeCycleCommand::RecordChain { by, .. }
            | LifeCycleCommand::RevokeChain { by, .. }
            | LifeCycleCommand::ConfirmKept { by, .. }
            | LifeCycleCommand::ConfirmKeptWithSalt { by, .. }
            | LifeCycleCommand::RecordBackup { by }
            | LifeCycleCommand::RecordRefusal { by, .. }
            | LifeCycleCommand::RefuseApproval { by, .. }
            | LifeCycleCommand::SetWebhook { by, .. }
            | LifeCycleCommand::SetRule { by, .. }
            | LifeCycleCommand::RemoveRule { by, .. }
            | LifeCycleCommand::ConfirmRules { by, .. }
            | LifeCycleCommand::AdmitByRule { by, .. }
            | LifeCycleCommand::SetRootSignature { by, .. }
            | LifeCycleCommand::ExpireSignatures { by }
            | LifeCycleCommand::PlaceRoot { by, .. }
            | LifeCycleCommand::AbandonIssuer { by, .. }
            | LifeCycleCommand::HoldRoot { by, .. }
            | LifeCycleCommand::RecordFollowers { by, .. }
            | LifeCycleCommand::Block { by, .. }
            | LifeCycleCommand::BlockAddress { by, .. }
            | LifeCycleCommand::Unblock { by, .. }
            | LifeCycleCommand::RecordAddresses { by, .. }
            | LifeCycleCommand::RecordLogin { by, .. }
            | LifeCycleCommand::RecordNameSource { by, .. }
            | LifeCycleCommand::ConfirmIncidents { by, .. }
            | LifeCycleCommand::RecoverWithdrawal { by, .. }
            | LifeCycleCommand::RecordWitness { by, .. }
            | LifeCycleCommand::RecordReport { by, .. }
            | LifeCycleCommand::ApproveRestore { by }
            | LifeCycleCommand::HoldOperators { by, .. }
            | LifeCycleCommand::MarkUnconfirmed { by, .. }
            | LifeCycleCommand::BeginDrill { by }
            | LifeCycleCommand::DoubtRoot { by }
            | LifeCycleCommand::SetTimeBack { by, .. }
            | LifeCycleCommand::EndStep { by, .. }
            | LifeCycleCommand::ConfirmRenewal { by, .. }
            | LifeCycleCommand::ConfirmKeyDeletion { by, .. }
            | LifeCycleCommand::Apply { by, .. }
            | LifeCycleCommand::GrantAccess { by, .. }
            | LifeCycleCommand::RevokeAccess { by, .. }
            | LifeCycleCommand::Archive { by, .. }
            | LifeCycleCommand::ShareIssuerKey { by, .. }
            | LifeCycleCommand::DistrustIssuer { by, .. }
            | LifeCycleCommand::FinishSoon { by, .. } => by,
        }
    }
}
