//! Reads the corrections of the cluster's time.

use certus_pki::UnixTime;

use super::{TIME_CORRECTIONS, TimeCorrection};
use crate::limits::{PLAN_TOLERANCE, TOKEN_REMEMBERED};
use crate::store::{StoreError, View};

/// Returns the corrections, oldest first.
pub(crate) fn time_corrections(view: &dyn View) -> Result<Vec<TimeCorrection>, StoreError> {
    TIME_CORRECTIONS.span().all(view)
}

/// Returns true if the cluster's time was once later than `time`, and was then set back.
pub fn was_ahead_of(view: &dyn View, time: UnixTime) -> Result<bool, StoreError> {
    Ok(time_corrections(view)?.iter().any(|correction| correction.from > time))
}

/// Returns the earliest recorded time that a change at `since` or later can have. A compromised manager can set the
/// time back, and that must not make its changes look older.
pub fn earliest_record_of(view: &dyn View, since: UnixTime) -> Result<UnixTime, StoreError> {
    let corrections = time_corrections(view)?.into_iter();
    Ok(corrections.fold(since, |since, step| if step.from >= since { since.min(step.to) } else { since }))
}

/// Returns true if a JWT had expired by the cluster's time before that time was set back. The record of the JWT's use
/// may have been deleted.
pub fn had_expired(view: &dyn View, issued_at: UnixTime, expires_at: UnixTime) -> Result<bool, StoreError> {
    let had_expired =
        |step: &TimeCorrection| issued_at < step.to && expires_at.plus(TOKEN_REMEMBERED) <= step.from;
    Ok(time_corrections(view)?.iter().any(had_expired))
}

/// Returns true if the signer's clock was ahead of `at`. Such a certificate is not reused for a repeated request.
pub(crate) fn is_from_future(der: &[u8], at: UnixTime) -> bool {
    let signed_at = |leaf: certus_pki::Certificate| leaf.not_before.plus(certus_pki::defaults::BACKDATE);
    certus_pki::Certificate::from_der(der).is_ok_and(|leaf| signed_at(leaf) > at.plus(PLAN_TOLERANCE))
}
