//! The requester of each command.

use certus_pki::SpiffeId;
use certus_subjects::managers::RegisterManager;
use certus_subjects::nodes::RenewRequest;
use certus_subjects::roots::{AdoptCa, RotateRoot};
use certus_subjects::tokens::CreateToken;

use super::Command;

impl Command {
    /// Returns the identity that requests this command. Returns `None` for unauthenticated commands: the
    /// initialisation of a cluster, and a join with a token.
    pub fn requester(&self) -> Option<&SpiffeId> {
        match self {
            Command::Genesis(_) | Command::Admit { .. } => None,
            Command::Renew { request: RenewRequest { node, .. }, .. }
            | Command::SetManagerAddress { node, .. } => Some(node),
            Command::CreateToken(CreateToken { by, .. })
            | Command::RevokeToken { by, .. }
            | Command::Revoke { by, .. }
            | Command::Direct { by, .. }
            | Command::AddIssuer { by, .. }
            | Command::RegisterManager(RegisterManager { by, .. })
            | Command::RegisterManagerWithFeatures { registration: RegisterManager { by, .. }, .. }
            | Command::Promote { by, .. }
            | Command::RemoveManager { by, .. }
            | Command::DistrustIssuers { by, .. }
            | Command::TakeRootOffline { by, .. }
            | Command::BringRootOnline { by, .. }
            | Command::RotateRoot(RotateRoot { by, .. })
            | Command::FinishRootRotation { by, .. }
            | Command::UndoRootRotation { by, .. }
            | Command::AdoptCa(AdoptCa { by, .. })
            | Command::AdoptIssuer { by, .. }
            | Command::DistrustAdoptedCa { by }
            | Command::SetPolicy { by, .. }
            | Command::SetPublicUrl { by, .. }
            | Command::SetGrant { by, .. }
            | Command::Restore { by, .. }
            | Command::Recover { by }
            | Command::UseFeature { by, .. }
            | Command::Resume { by }
            | Command::Amend { by, .. }
            | Command::RevokeUnrecorded { by, .. } => Some(by),
            Command::Service(command) => Some(command.by()),
            Command::LifeCycle(command) => Some(command.by()),
        }
    }
}
