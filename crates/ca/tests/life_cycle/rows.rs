//! Ties the product's kinds of holders, credentials and commands to the test. Every `match` here is exhaustive, so a new
//! kind does not compile until it has its row.

use certus_ca::{Command, Credential, HolderKind, LifeCycleCommand, Selection, ServiceCommand, Subject};

use crate::matrix::{Event, Kind};

/// How a holder behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Habit {
    /// It renews when it is asked to.
    Listens,
    /// It renews only shortly before its expiry, or if an operator makes it.
    Deaf,
    /// It never calls again.
    Gone,
}

/// One place in the population. It is filled again when its holder has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) kind: Kind,
    pub(crate) habit: Habit,
    /// The deputy admits it, and it renews at the manager that is removed next. Otherwise no event removes either.
    pub(crate) is_exposed: bool,
}

const KINDS: [HolderKind; 12] = [
    HolderKind::Manager,
    HolderKind::Operator,
    HolderKind::Worker,
    HolderKind::Pod,
    HolderKind::JoiningManager,
    HolderKind::Service,
    HolderKind::PodCertificate,
    HolderKind::ManagerPort,
    HolderKind::Program,
    HolderKind::Workload,
    HolderKind::Manual,
    HolderKind::Adopted,
];

/// The row of a kind in the matrix, and its holders beside the managers, the admin and her deputy.
pub(crate) fn holder_row(kind: HolderKind) -> (Kind, &'static [(Habit, bool)]) {
    use Habit::{Deaf, Gone, Listens};
    match kind {
        HolderKind::Manager => (Kind::Manager, &[]),
        HolderKind::Operator => (Kind::Operator, &[(Listens, true)]),
        HolderKind::Worker => (Kind::Worker, &[(Listens, true), (Listens, false), (Gone, true)]),
        HolderKind::Pod => (Kind::Pod, &[(Listens, true), (Gone, false)]),
        HolderKind::JoiningManager => (Kind::JoiningManager, &[(Gone, true)]),
        HolderKind::Service => (Kind::Service, &[(Listens, true), (Listens, false), (Deaf, true)]),
        HolderKind::PodCertificate => (Kind::PodCertificate, &[(Deaf, true)]),
        HolderKind::ManagerPort => (Kind::ManagerPort, &[(Listens, false)]),
        HolderKind::Program => (Kind::Program, &[(Listens, true), (Listens, false)]),
        HolderKind::Workload => (Kind::Workload, &[(Listens, true), (Listens, false)]),
        HolderKind::Manual => (Kind::Manual, &[(Deaf, true)]),
        HolderKind::Adopted => (Kind::Adopted, &[(Gone, false)]),
    }
}

/// The holders that admission rules admit. Each has a rule of its own.
const BY_RULE: [(Kind, &[(Habit, bool)]); 3] = [
    (Kind::RuleWorker, &[(Habit::Listens, true)]),
    (Kind::RulePod, &[(Habit::Listens, false)]),
    (Kind::RuleOperator, &[(Habit::Listens, true)]),
];

/// All places in the population.
pub(crate) fn slots() -> Vec<Slot> {
    let of_kind = |(kind, holders): (Kind, &'static [(Habit, bool)])| {
        holders.iter().map(move |&(habit, is_exposed)| Slot { kind, habit, is_exposed })
    };
    KINDS.into_iter().map(holder_row).chain(BY_RULE).flat_map(of_kind).collect()
}

/// How effects name a credential, and how a command selects its holders. `checks.rs` tries each kind out. Rules
/// of both kinds have names and commands of their own.
pub(crate) fn credential_row(credential: Credential) -> Option<(Subject, String, Selection)> {
    Some(match credential {
        Credential::Token(id) => (Subject::Token, id.to_string(), Selection::Token(id)),
        Credential::ServiceToken(id) => (Subject::ServiceToken, id.to_string(), Selection::Token(id)),
        Credential::Account(id) => (Subject::Account, id.to_string(), Selection::Account(id)),
        Credential::Rule(_) | Credential::Admission(_) => return None,
    })
}

/// Where the test has a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// This event commits it, or its remedy does. A test checks that.
    Event(Event),
    /// It builds the population, or is a step of the leader.
    Routine,
    /// The test must not commit it, for this reason.
    Absent(&'static str),
}

pub(crate) fn command_row(command: &Command) -> Place {
    const NO_RIGHTS: Place = Place::Absent("it changes nobody's rights");
    const OLD_LOGS: Place = Place::Absent("only the logs of earlier versions have it");
    const PART: Place = Place::Absent("it does a part of what another command does");
    match command {
        Command::Genesis(_)
        | Command::UseFeature { .. }
        | Command::SetManagerAddress { .. }
        | Command::CreateToken(_)
        | Command::Admit { .. }
        | Command::Renew { .. }
        | Command::Direct { .. }
        | Command::AddIssuer { .. }
        | Command::AdoptIssuer { .. }
        | Command::AdoptCa(_) => Place::Routine,
        Command::RegisterManagerWithFeatures { .. } => Place::Event(Event::JoinManager),
        Command::RemoveManager { compromised: false, .. } => Place::Event(Event::RemoveManager),
        Command::RemoveManager { compromised: true, .. } => Place::Event(Event::CompromiseManager),
        Command::RotateRoot(rotate) if rotate.cross.is_none() => Place::Event(Event::CompromiseRoot),
        Command::RotateRoot(_) => Place::Event(Event::Rotate),
        Command::FinishRootRotation { .. } => Place::Event(Event::ForceFinish),
        Command::UndoRootRotation { .. } => Place::Event(Event::Undo),
        Command::TakeRootOffline { .. } | Command::BringRootOnline { .. } => Place::Event(Event::RootOffline),
        Command::Revoke { .. } => Place::Event(Event::Revoke),
        Command::RevokeToken { .. } => Place::Event(Event::RevokeAll),
        Command::SetGrant { .. } => Place::Event(Event::LowerOperator),
        Command::Promote { .. } | Command::SetPublicUrl { .. } | Command::Resume { .. } => NO_RIGHTS,
        Command::RegisterManager(_) | Command::Restore { .. } | Command::Recover { .. } => OLD_LOGS,
        Command::DistrustIssuers { .. } | Command::RevokeUnrecorded { .. } => PART,
        Command::Amend { .. } => Place::Absent("it resolves to another command"),
        Command::SetPolicy { .. } | Command::DistrustAdoptedCa { .. } => {
            Place::Absent("it concerns one kind of holder, and has tests of its own")
        }
        Command::Service(command) => match command {
            ServiceCommand::CreateToken(_)
            | ServiceCommand::CreateTokenWith { .. }
            | ServiceCommand::AddIssuer { .. }
            | ServiceCommand::CreateAccount { .. }
            | ServiceCommand::AllowWorkload { .. }
            | ServiceCommand::Issue { .. } => Place::Routine,
            ServiceCommand::ConfirmRules { .. } => Place::Event(Event::CompromiseOperator),
            ServiceCommand::ForbidWorkload { .. } => Place::Event(Event::RevokeAll),
            ServiceCommand::RecordProof { .. } | ServiceCommand::RecordAuthorization { .. } => NO_RIGHTS,
            ServiceCommand::ChangeAccount { .. }
            | ServiceCommand::RequestRenewal { .. }
            | ServiceCommand::RevokeNamed { .. }
            | ServiceCommand::Revoke { .. } => PART,
        },
        Command::LifeCycle(command) => match command {
            LifeCycleCommand::RetireIssuer { .. }
            | LifeCycleCommand::Forget { .. }
            | LifeCycleCommand::SetRule { .. }
            | LifeCycleCommand::AdmitByRule { .. }
            | LifeCycleCommand::HandOver { .. }
            | LifeCycleCommand::Readmit(_) => Place::Routine,
            LifeCycleCommand::BeginGeneration(begin) if begin.backup_made_at.is_none() => {
                Place::Event(Event::Recover)
            }
            LifeCycleCommand::BeginGeneration(_)
            | LifeCycleCommand::ConfirmKept { .. }
            | LifeCycleCommand::ConfirmKeptWithSalt { .. }
            | LifeCycleCommand::RecordWitness { .. }
            | LifeCycleCommand::RecordReport { .. }
            | LifeCycleCommand::ApproveRestore { .. }
            | LifeCycleCommand::RecordChain { .. } => Place::Event(Event::Restore),
            LifeCycleCommand::RevokeChain { .. } => Place::Event(Event::Revoke),
            LifeCycleCommand::ReportCompromise { .. } => Place::Event(Event::CompromiseRemoved),
            LifeCycleCommand::ReportOperator { .. }
            | LifeCycleCommand::Confirm { .. }
            | LifeCycleCommand::ConfirmRules { .. } => Place::Event(Event::CompromiseOperator),
            LifeCycleCommand::SetTerms { .. }
            | LifeCycleCommand::SetSettings { .. }
            | LifeCycleCommand::RenewAll { .. } => Place::Event(Event::ChangeTerms),
            LifeCycleCommand::RevokeAll { .. } | LifeCycleCommand::RemoveRule { .. } => {
                Place::Event(Event::RevokeAll)
            }
            LifeCycleCommand::FinishSoon { .. } => Place::Event(Event::Finish),
            LifeCycleCommand::SetRootSignature { signature: Some(_), .. } => Place::Event(Event::SignRoot),
            LifeCycleCommand::SetRootSignature { signature: None, .. } => {
                Place::Event(Event::RemoveSignature)
            }
            LifeCycleCommand::ExpireSignatures { .. } => Place::Event(Event::ExpireSignature),
            LifeCycleCommand::PlaceRoot { .. } => Place::Event(Event::RootOffline),
            LifeCycleCommand::HoldRoot { .. } => PART,
            LifeCycleCommand::RecordFollowers { .. } => Place::Routine,
            LifeCycleCommand::ConfirmRenewal { .. } => PART,
            LifeCycleCommand::DisownIssuer { .. } | LifeCycleCommand::AbandonIssuer { .. } => PART,
            LifeCycleCommand::SetTermsAndRanges { .. } => {
                Place::Absent("it is `SetTerms` with IP ranges, and has tests of its own")
            }
            LifeCycleCommand::Archive { .. }
            | LifeCycleCommand::Apply { .. }
            | LifeCycleCommand::GrantAccess { .. }
            | LifeCycleCommand::RevokeAccess { .. }
            | LifeCycleCommand::ConfirmKeyDeletion { .. }
            | LifeCycleCommand::ShareIssuerKey { .. }
            | LifeCycleCommand::DistrustIssuer { .. } => Place::Absent("it has tests of its own"),
            LifeCycleCommand::RecordNameSource { .. } => {
                Place::Absent("it only logs people out, and has tests of its own")
            }
            LifeCycleCommand::Block { .. }
            | LifeCycleCommand::BlockAddress { .. }
            | LifeCycleCommand::Unblock { .. }
            | LifeCycleCommand::RecordAddresses { .. }
            | LifeCycleCommand::RecordLogin { .. }
            | LifeCycleCommand::ConfirmIncidents { .. } => {
                Place::Absent("the property of withdrawals has it")
            }
            LifeCycleCommand::RecoverWithdrawal { .. } => Place::Absent("the property of two worlds has it"),
            LifeCycleCommand::SetTimeBack { .. } => {
                Place::Absent("the simulation has it, and it has tests of its own")
            }
            LifeCycleCommand::RecordBackup { .. }
            | LifeCycleCommand::EndStep { .. }
            | LifeCycleCommand::HoldOperators { .. }
            | LifeCycleCommand::MarkUnconfirmed { .. }
            | LifeCycleCommand::BeginDrill { .. }
            | LifeCycleCommand::DoubtRoot { .. }
            | LifeCycleCommand::SetNodeSubject { .. }
            | LifeCycleCommand::SetWebhook { .. }
            | LifeCycleCommand::RecordRefusal { .. }
            | LifeCycleCommand::RefuseApproval { .. } => NO_RIGHTS,
        },
    }
}
