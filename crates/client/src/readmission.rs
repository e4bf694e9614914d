//! The hint that tells how to readmit a node to its cluster.

use certus_pki::{Role, SpiffeId};

/// Returns the command that admits a node again whose certificate is refused or expired. All such messages
/// use it.
pub fn readmission_hint(node: &SpiffeId) -> String {
    let id = &node.id;
    match node.role {
        Role::Worker => {
            format!(
                "certus token create --id {id} --replace, then start this node again with --token-file FILE. \
                 A node with --oidc needs no join token: check that `certus block list` does not show it, \
                 and start it again"
            )
        }
        Role::Manager => format!(
            "certus token create --role manager --id {id} --replace, then certus manager join with an empty \
             data directory"
        ),
        Role::Client => format!(
            "certus login, and an operator approves it (after a revocation: certus login --force, with a new \
             --id); or, as an admin, certus cluster operators create --id {id} on a manager's machine. With single sign-on: certus login --sso"
        ),
    }
}
