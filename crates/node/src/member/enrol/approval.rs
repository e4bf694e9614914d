//! The first start of a worker without a token: an operator approves it.

use certus_client::api::{ApprovalProgress, ApprovalRequest, PendingApproval, await_approval};
use certus_pki::token::Pin;
use certus_pki::{KeyType, NodeId, Signer};

use super::{Applicant, EnrolError, store};

/// Waits until an operator approves the worker, and stores its identity. Does nothing if it has one.
pub(super) async fn join(applicant: Applicant<'_>, id: &NodeId, pin: Pin) -> Result<(), EnrolError> {
    let Applicant { dir, options, managers, .. } = applicant;
    let files = dir.identity(options.role, id);
    if files.is_enrolled() {
        return Ok(());
    }
    let key = files.joining_key(KeyType::P256).map_err(EnrolError::File)?;
    let machine = certus_os::system::host_name();
    let role = options.role;
    let clock = &options.clock;
    let request = ApprovalRequest { pin, role, id, machine: &machine, key: &key, former: None, clock };
    let shown = key.public_key().hash().short();
    let mut show = |progress: ApprovalProgress| match progress {
        ApprovalProgress::Code(PendingApproval { code, until, .. }, because) => {
            tracing::warn!(code, key = shown, %until, because,
                hint = format!("on an operator's machine: certus approve {code}"),
                "waiting for an operator's approval");
        }
        ApprovalProgress::NoAnswer(why) => {
            tracing::warn!(code = %why.code, %why, hint = why.hint, "no manager answers; asking again");
        }
    };
    let (manager, joined) = await_approval(managers, &request, &mut show).await.map_err(EnrolError::Join)?;
    store(&files, &key, &joined, &manager)
}
