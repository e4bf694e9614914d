//! Checks certificates against the CA that has signed them.

use certus_pki::{Certificate, UnixTime};

use super::{ISSUERS, IssuerRecord};
use crate::decision::{Abort, Refusal};
use crate::store::View;

pub fn parse_certificate(what: &str, der: &[u8]) -> Result<Certificate, Refusal> {
    Certificate::from_der(der).map_err(|error| Refusal::mismatch(what, "a certificate", error))
}

/// Checks that a certificate is an issuer of leaf certificates below `root`.
pub fn check_issuer(issuer: &Certificate, root: &Certificate) -> Result<(), Refusal> {
    let differs = |what: &str, expected: &str, actual: String| {
        if expected == actual { Ok(()) } else { Err(Refusal::mismatch(what, expected, actual)) }
    };
    let path_len = issuer.path_len.map_or_else(|| "none".to_owned(), |len| len.to_string());
    differs("issuer: CA", "true", issuer.is_ca.to_string())?;
    differs("issuer: path length", "0", path_len)?;
    differs("issuer: signed by", &root.subject, issuer.issuer.clone())?;
    if !issuer.verify_signed_by(root) {
        return Err(Refusal::mismatch("issuer: signature", "the root's", "another or an invalid one"));
    }
    // Leaf certificates refer to their issuer by this identifier.
    if issuer.subject_key_id.as_deref() != Some(issuer.key_hash().key_id()) {
        return Err(Refusal::mismatch("issuer: key identifier", "the key's hash", "another"));
    }
    check_signer_outlives("root", root.not_after, issuer.not_after)
}

pub fn check_signer_outlives(
    signer: &str,
    signer_ends: UnixTime,
    signed_ends: UnixTime,
) -> Result<(), Refusal> {
    if signed_ends <= signer_ends {
        return Ok(());
    }
    Err(Refusal::SignerExpiresFirst { signer: signer.to_owned(), signer_ends, signed_ends })
}

/// Finds the active issuer with the key identifier `actual`: the first 20 bytes of the issuer's key hash (RFC
/// 7093 §2).
pub(crate) fn issuer_of(view: &dyn View, actual: &[u8], issuer_der: &[u8]) -> Result<IssuerRecord, Abort> {
    let not_active = || Refusal::IssuerNotActive { actual: hex(actual) };
    if actual.len() != 20 {
        return Err(not_active().into());
    }
    let issuer = ISSUERS.under(actual).first(view)?.ok_or_else(not_active)?;
    if !issuer.active || issuer.subject_der != issuer_der {
        return Err(not_active().into());
    }
    Ok(issuer)
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
