//! Finds a compromise that only the end of a root rotation remedies.

use certus_pki::UnixTime;

use super::{Cause, Task, open_tasks};
use crate::issuers::{all_issuers, has_unlisted_chain};
use crate::roots::root_rotation;
use crate::store::{StoreError, View};

/// Returns the compromise whose issuers applications accept until the rotation finishes, because no CRL can list them.
pub fn theft_below_former_root(view: &dyn View, now: UnixTime) -> Result<Option<Cause>, StoreError> {
    let Some(rotation) = root_rotation(view)?.filter(|rotation| rotation.replaced.is_some()) else {
        return Ok(None);
    };
    // The previous root's CRL covers a compromise from before the rotation, unless that CRL is still unsigned.
    let is_unsigned = open_tasks(view)?.iter().any(|open| open.task == Task::SignList);
    for issuer in all_issuers(view, now)? {
        if issuer.implicates_its_manager()
            && issuer.not_after >= now
            && (is_unsigned || issuer.ended_at >= Some(rotation.began_at))
            && has_unlisted_chain(view, &issuer)?
        {
            return Ok(Some(issuer.manager.map_or(Cause::Restore, |manager| Cause::Manager(manager.id))));
        }
    }
    Ok(None)
}
