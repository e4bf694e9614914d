//! The errors of an enrolment.

use std::path::PathBuf;

use certus_client::api::JoinError;
use certus_os::files::FileError;
use certus_os::files::names::CREDENTIALS;
use certus_pki::{Diagnostic, Explain, NodeId, Rejection, Role, error_code};

/// A failed enrolment.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnrolError {
    /// A file cannot be used.
    #[error(transparent)]
    File(FileError),
    /// No manager admitted the node.
    #[error(transparent)]
    Join(JoinError),
    /// There are no stored credentials and no token.
    #[error("node {id} is not enrolled, and no token was given")]
    NoToken {
        /// The configured role.
        role: Role,
        /// The configured id.
        id: NodeId,
    },
    /// No id was given, and there is not exactly one identity of this role in the data directory.
    #[error("{} stored here for the role {role}, and no id was given", count_identities(.ids.len()))]
    WhichId {
        /// The configured role.
        role: Role,
        /// The ids with stored credentials.
        ids: Vec<NodeId>,
    },
    /// There is a token, but no manager to join.
    #[error("no manager's address is known")]
    NoManager,
    /// A manager reported earlier that the node was removed.
    #[error("node {id} was removed from the cluster")]
    Removed {
        /// The node.
        id: NodeId,
    },
    /// The node was enrolled here, but its credentials file is missing.
    #[error("the credentials of {id} disappeared from {}", .dir.display())]
    Lost {
        /// The node.
        id: NodeId,
        /// The directory that had the credentials.
        dir: PathBuf,
    },
    /// The stored credentials do not verify, for example because they have expired.
    #[error("the credentials of {id} are not usable: {why}")]
    Unusable {
        /// The node.
        id: NodeId,
        /// The reason.
        why: Rejection,
    },
    /// The managers refuse the stored credentials.
    #[error("{}", .why.message)]
    Refused {
        /// The node.
        id: NodeId,
        /// The managers' reason.
        why: Diagnostic,
    },
    /// The node lacks a token or the right pin to join by an admission rule.
    #[error("{}", .0.message)]
    ByRule(Diagnostic),
}

impl EnrolError {
    /// Returns true if a later attempt may succeed without any change.
    pub(crate) fn is_passing(&self) -> bool {
        match self {
            EnrolError::Join(error) => error.is_passing(),
            EnrolError::ByRule(why) => why.code == error_code::UNREACHABLE,
            _ => false,
        }
    }
}

impl From<JoinError> for EnrolError {
    fn from(error: JoinError) -> EnrolError {
        match error {
            JoinError::NoAddress => EnrolError::NoManager,
            error => EnrolError::Join(error),
        }
    }
}

fn count_identities(count: usize) -> String {
    match count {
        0 => "no credentials are".to_owned(),
        count => format!("credentials of {count} nodes are"),
    }
}

impl Explain for EnrolError {
    fn explain(&self) -> Diagnostic {
        let again = |id: &NodeId| {
            format!("certus token create --id {id} --replace, then start with --token-file FILE")
        };
        match self {
            EnrolError::File(error) => error.explain(),
            EnrolError::Join(error) => error.explain(),
            EnrolError::NoToken { role, id } => Diagnostic::new(error_code::NOT_ENROLLED, self.to_string())
                .hint(format!(
                    "certus token create --role {role} --id {id}, then start with --token-file FILE. \
                     If the node joined before, use the same --id or --data-dir"
                )),
            EnrolError::WhichId { ids, .. } => {
                let ids: Vec<_> = ids.iter().map(NodeId::as_str).collect();
                let diagnostic = Diagnostic::new(error_code::NOT_ENROLLED, self.to_string());
                let diagnostic =
                    if ids.is_empty() { diagnostic } else { diagnostic.fact("kept", ids.join(", ")) };
                diagnostic.hint("select one with --id ID")
            }
            EnrolError::NoManager => Diagnostic::new(error_code::UNREACHABLE, self.to_string())
                .hint("name one with --manager HOST:PORT"),
            EnrolError::Lost { id, .. } => Diagnostic::new(error_code::NOT_ENROLLED, self.to_string())
                .fact("missing", CREDENTIALS)
                .hint(format!("put the file back; or {}", again(id))),
            EnrolError::Refused { why, .. } | EnrolError::ByRule(why) => why.clone(),
            EnrolError::Removed { id } => {
                Diagnostic::new(error_code::REMOVED, self.to_string()).hint(again(id))
            }
            EnrolError::Unusable { id, why } => {
                let mut diagnostic = Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string());
                diagnostic.facts = why.explain().facts;
                diagnostic.hint(again(id))
            }
        }
    }
}

certus_pki::into_diagnostic!(EnrolError);
