//! The notes of `certus cert renew` on what differs from the old certificates.

use certus_cadir::{CaDir, Issued, PlannedRenewal, Renewal, Signing};
use certus_cli::context::Context;

use super::Part;
use crate::commands::ca::dependents::names;

/// Notes the certificates whose issuer changes.
pub(super) fn note_other_issuer(context: &Context, dir: &CaDir, part: &Part) {
    let signer = part.expiry.path.signer();
    let cas =
        dir.cas().into_iter().filter_map(|files| dir.certificates(&files.cert).ok()?.into_iter().next());
    for ca in cas.filter(|ca| ca.public_key != signer.public_key) {
        let moved = part.plan.renewals.iter().filter(|planned| planned.old.issuer == ca.key_hash());
        let names = names(moved.map(|planned| planned.old.name.as_str()));
        if !names.is_empty() {
            let to = if ca.subject == signer.subject { "its newer key" } else { &signer.subject };
            context.terminal.note(&format!("{names}: the signing CA changes from {} to {to}", ca.subject));
        }
    }
}

/// Prints one note for each reason.
pub(super) fn note_same_keys(context: &Context, renewals: &[PlannedRenewal]) {
    let mut reasons: Vec<&str> = renewals.iter().filter_map(|planned| planned.renewal.same_key).collect();
    reasons.sort_unstable();
    reasons.dedup();
    for reason in reasons {
        let same = renewals.iter().filter(|planned| planned.renewal.same_key == Some(reason));
        let names = names(same.map(|planned| planned.old.name.as_str()));
        context.terminal.note(&format!("{names}: the key was not changed, because {reason}"));
    }
}

/// Notes extensions that are unknown, or that may no longer be true.
pub(super) fn note_extensions(context: &Context, renewals: &[PlannedRenewal], signing: &Signing) {
    let note = |concerns: &dyn Fn(&Issued, &Renewal) -> bool, text: &str| {
        let concerned = renewals.iter().filter(|planned| concerns(&planned.old, &planned.renewal));
        let names = names(concerned.map(|planned| planned.old.name.as_str()));
        if !names.is_empty() {
            context.terminal.note(&format!("{names}: {text}"));
        }
    };
    note(
        &|_, renewal| renewal.leaf.predecessor.is_none(),
        "the file was missing, so the certificate has only the name, SANs and role that the ledger records",
    );
    let signer = signing.certificate().key_hash();
    note(
        &|issued, renewal| {
            let predecessor = renewal.leaf.predecessor.as_ref();
            issued.issuer != signer && predecessor.is_some_and(|old| old.inherited.describes_issuer())
        },
        "another CA signs now; the CRL, CA Issuers and OCSP URLs are kept, so they must serve the new CA",
    );
}
