//! The records of the checklist: the tasks that operators must do after an event.

use std::fmt;

use certus_pki::{NodeId, Sha256, SpiffeId, UnixTime};

use crate::format::Persist;

/// A task that is not done yet.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x6b, events(since))]
pub struct OpenTask {
    pub task: Task,
    pub cause: Cause,
    pub since: UnixTime,
}

/// The event that created a task.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Cause {
    /// A manager was reported as compromised.
    Manager(NodeId) = 1,
    /// An operator was reported as compromised.
    Operator(NodeId) = 2,
    /// A compromised root was replaced.
    Root = 3,
    /// A planned rotation to this root.
    Rotation(Sha256) = 4,
    /// A backup was restored.
    Restore = 5,
    /// The cluster was recovered from a single manager.
    Recovery = 6,
    /// The cluster's time was set back.
    Clock = 7,
    /// An external root CA's signature was installed or removed.
    Signature = 8,
    /// An admin has revoked an issuer.
    Issuer = 9,
}

impl Cause {
    /// Returns true for planned work, false for an incident.
    pub fn is_planned(&self) -> bool {
        matches!(self, Cause::Rotation(_) | Cause::Signature)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Manager(id) => write!(f, "the compromise of manager {id}"),
            Cause::Operator(id) => write!(f, "the compromise of operator {id}"),
            Cause::Root => f.write_str("the compromise of the root"),
            Cause::Rotation(_) => f.write_str("the root rotation"),
            Cause::Restore => f.write_str("the restore"),
            Cause::Recovery => f.write_str("the recovery"),
            Cause::Issuer => f.write_str("the revocation of an intermediate CA"),
            Cause::Clock => f.write_str("the correction of the clocks"),
            Cause::Signature => f.write_str("the change of the external CA's signature"),
        }
    }
}

/// Work for an operator.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum Task {
    /// Keep the lost managers from starting again.
    StopLost(Vec<NodeId>) = 1,
    /// Look for managers that an attacker has added.
    CheckManagers = 2,
    /// Replace the root, whose key an attacker could decrypt.
    ReplaceRoot = 3,
    /// Decide whether the compromise began before the root's key went offline.
    JudgeRoot = 4,
    /// Have the offline root sign a CRL with the distrusted issuers.
    SignList = 5,
    /// Review the changes that an attacker may have made.
    Review = 6,
    /// Repeat the changes that a restore or a recovery has lost.
    RepeatLost = 7,
    /// Repeat the changes that were made with a wrong time.
    RepeatMistimed = 8,
    /// Distribute the current roots to applications.
    RootFiles = 9,
    /// Replace the URLs that pin a root which is no longer trusted.
    Urls = 10,
    /// Restart the pods whose certificates are refused.
    Pods = 11,
    /// Replace a manager that had this id and address.
    Rejoin { id: NodeId, address: String } = 12,
    /// Enrol the legitimate operators among the revoked ones again.
    Operators(Vec<NodeId>) = 13,
    /// Create the closed tokens again.
    Tokens = 14,
    /// Replace the webhook's secrets.
    Webhook = 15,
    /// Take the root's key offline again.
    TakeOffline = 16,
    /// Make a backup.
    Backup = 17,
    /// Destroy the backups that contain compromised keys, or the key of an undone root.
    OldBackups = 18,
    /// Have the external CA revoke the signatures that no chain needs.
    RevokeSignatures = 19,
    /// Rejoin the workers whose only certificate is from a compromised manager, and was lost in a restore.
    LostWorkers = 20,
    /// Decide on a node whose block was lost in a restore, and that has joined since.
    Unblocked(SpiffeId) = 21,
    /// Apply the cluster's file again, because the access rules may be outdated or an attacker's.
    Apply = 22,
}

impl Task {
    /// Returns the task's name in the checklist. The name never changes.
    pub fn name(&self) -> String {
        let name = match self {
            Task::StopLost(_) => "stop-lost",
            Task::CheckManagers => "check-managers",
            Task::ReplaceRoot => "replace-root",
            Task::JudgeRoot => "judge-root",
            Task::SignList => "root-online",
            Task::Review => "review",
            Task::RepeatLost => "repeat-lost",
            Task::RepeatMistimed => "repeat-mistimed",
            Task::RootFiles => "root-files",
            Task::Urls => "urls",
            Task::Apply => "apply",
            Task::Pods => "pods",
            Task::Rejoin { id, .. } => return format!("join-{id}"),
            Task::Operators(_) => "operators",
            Task::Tokens => "tokens",
            Task::Webhook => "webhook",
            Task::TakeOffline => "root-offline",
            Task::Backup => "backup",
            Task::OldBackups => "old-backups",
            Task::RevokeSignatures => "revoke-signatures",
            Task::LostWorkers => "lost-workers",
            Task::Unblocked(node) => return format!("unblocked-{}-{}", node.role, node.id),
        };
        name.to_owned()
    }

    /// Returns true if the cluster cannot detect that the task is done, so an admin must mark it as done.
    pub fn needs_tick(&self) -> bool {
        !matches!(
            self,
            Task::Apply
                | Task::ReplaceRoot
                | Task::SignList
                | Task::Rejoin { .. }
                | Task::TakeOffline
                | Task::Backup
        )
    }

    /// Returns true if the task must precede a backup, which would otherwise contain an attacker's changes or a key.
    pub fn precedes_backup(&self) -> bool {
        use Task::*;
        matches!(
            self,
            CheckManagers
                | ReplaceRoot
                | JudgeRoot
                | SignList
                | Review
                | Apply
                | LostWorkers
                | Unblocked(_)
                | RepeatLost
                | RepeatMistimed
                | Webhook
                | TakeOffline
        )
    }
}
