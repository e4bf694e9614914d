//! Reads the CRLs of other tools as records of what their CAs have revoked.

use certus_pki::{Certificate, Crl};

use crate::ledger::Revoked;

/// Returns true if `ca` issued the CRL. A CRL that verifiers reject, for SHA-1 or a missing cRLSign, still
/// says what the operator has revoked.
pub(crate) fn is_list_of(list: &Crl, ca: &Certificate) -> bool {
    use certus_pki::crl::CrlError::{Algorithm, MayNotSign};
    matches!(list.check_signed_by(ca), Ok(()) | Err(Algorithm { .. } | MayNotSign { .. }))
}

/// Returns the entries of a CRL. A CRL does not say when its certificates expire, so the entries stay until the
/// CA expires.
pub(crate) fn revocations_in(list: &Crl, ca: &Certificate) -> impl Iterator<Item = Revoked> {
    let issuer = ca.key_hash();
    let not_after = ca.not_after;
    list.entries().map(move |entry| Revoked {
        at: entry.at,
        serial: entry.serial,
        issuer,
        reason: entry.reason,
        not_after,
    })
}

/// Returns the CRL number, if there is one that the ledger can continue.
pub(crate) fn number_of(list: &Crl) -> Option<u64> {
    u64::from_str_radix(list.number.as_deref()?, 16).ok().filter(|number| *number < u64::MAX / 2)
}
