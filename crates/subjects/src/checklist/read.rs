//! Reads what the steps after an event depend on.

use certus_pki::UnixTime;

use super::{OpenTask, TASKS};
use crate::limits::FORMER_ROOTS_MAX;
use crate::roots::trusted_roots;
use crate::store::{StoreError, View};

/// Returns true if the next rotation makes URLs useless that work now. Managers present only a few former roots, and a URL
/// pins one.
pub fn ends_urls(view: &dyn View, is_compromised: bool, now: UnixTime) -> Result<bool, StoreError> {
    let trusted = trusted_roots(view)?.without_expired(now);
    let former = trusted.intermediates.iter().filter(|ca| ca.issuer_der == ca.subject_der);
    Ok(is_compromised || former.count() >= FORMER_ROOTS_MAX)
}

/// Returns the open tasks by name. A task of an incident precedes the same one of planned work.
pub fn open_tasks(view: &dyn View) -> Result<Vec<OpenTask>, StoreError> {
    let all = TASKS.span().all(view)?;

    Ok(all)
}
