//! The lifetimes of a cluster's certificates, and their limits.

use certus_pki::defaults::{ISSUER_OVER_LEAF, LEAF_LIFETIME_MIN, ROOT_LIFETIME};

use crate::record::settings::Settings;
use crate::refusal::Refusal;

/// Checks whether a cluster can be initialised with `settings`.
///
/// # Errors
/// [`Refusal::IssuerTooShort`] or [`Refusal::OutOfBounds`].
pub fn check_settings(settings: &Settings) -> Result<(), Refusal> {
    let leaf = settings.leaf_lifetime;
    let issuer = settings.issuer_lifetime;
    if leaf < LEAF_LIFETIME_MIN {
        return Err(Refusal::out_of_bounds("leaf lifetime", format!("at least {LEAF_LIFETIME_MIN}"), leaf));
    }
    if u64::from(issuer.secs()) < u64::from(leaf.secs()) * u64::from(ISSUER_OVER_LEAF) {
        return Err(Refusal::IssuerTooShort { issuer_lifetime: issuer, leaf_lifetime: leaf });
    }
    if issuer > ROOT_LIFETIME {
        return Err(Refusal::out_of_bounds(
            "intermediate CA lifetime",
            format!("at most {ROOT_LIFETIME}"),
            issuer,
        ));
    }
    Ok(())
}
