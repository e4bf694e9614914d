//! `certus cert`: certificates in files, in a CA directory and in the cluster.

mod by_cluster;
pub(crate) mod check;
pub(crate) mod export;
pub(crate) mod info;
pub(crate) mod issue;
pub(crate) mod list;
pub(crate) mod renew;
pub(crate) mod revoke;
pub(crate) mod rotate;
pub(crate) mod sign;
pub(crate) mod verify;

use certus_cli::context::Context;
use certus_pki::{Diagnostic, error_code};

/// Names `--cluster` in the error for a missing CA, as the advice if this user has a cluster.
pub(super) fn name_cluster(context: &Context, why: Diagnostic) -> Diagnostic {
    let has_cluster = || context.home().is_ok_and(|home| matches!(home.identity(), Ok(Some(_))));
    match why.code == error_code::NO_CA_HERE {
        true if has_cluster() => {
            why.hint("add --cluster to let your cluster sign; --ca DIR selects a file-based CA")
        }
        true => why.fact("otherwise", "--cluster lets a cluster sign, after `certus login`"),
        false => why,
    }
}

/// Adds the option for a CA in files to the error of a user without a cluster, or whose cluster is away.
pub(super) fn name_ca_dir(why: Diagnostic) -> Diagnostic {
    if [error_code::NO_IDENTITY_HERE, error_code::UNREACHABLE].contains(&why.code) {
        why.fact("otherwise", "--ca DIR selects a file-based CA")
    } else {
        why
    }
}
