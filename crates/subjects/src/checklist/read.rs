//! Reads the open tasks, and the state that determines the tasks after an event.

use certus_pki::UnixTime;

use super::{OpenTask, TASKS};
use crate::limits::FORMER_ROOTS_MAX;
use crate::roots::trusted_roots;
use crate::store::{StoreError, View};

/// Returns true if the next rotation invalidates URLs that work now. Each URL pins a root, and managers present only
/// a few previous roots.
pub fn ends_urls(view: &dyn View, is_compromised: bool, now: UnixTime) -> Result<bool, StoreError> {
    let trusted = trusted_roots(view)?.without_expired(now);
    let former = trusted.intermediates.iter().filter(|ca| ca.issuer_der == ca.subject_der);
    Ok(is_compromised || former.count() >= FORMER_ROOTS_MAX)
}

/// Returns the open tasks by name. If two have the same name, the incident's task precedes that of planned work.
pub fn open_tasks(view: &dyn View) -> Result<Vec<OpenTask>, StoreError> {
    let all = TASKS.span().all(view)?;

    Ok(all)
}
