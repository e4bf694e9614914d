//! The rows of join rules, and of the nodes that they have enrolled.

use certus_pki::{Sha256, SpiffeId, UnixTime};

use super::{Admission, RuleRecord, TokenSubject, UsedToken};
use crate::tables::{keys, rows};

keys! {
    TokenSubject => |subject, out| {
        let issuer = Sha256::of(subject.issuer.as_bytes());
        Sha256::of(&[issuer.as_bytes(), subject.sub.as_bytes()].concat()).push(out)
    };
}

rows! {
    /// By [`AdmissionRule::id_of`](crate::rules::AdmissionRule::id_of).
    ADMISSION_RULES[Sha256]: RuleRecord = "admission rule/";
    ADMISSIONS[SpiffeId]: Admission = "admission/";
    /// By the expiry of the node's newest certificate. A revoked node that stays blocked has no row.
    ADMITTED_UNTIL[UnixTime, SpiffeId]: () = "admitted until/";
    /// By expiry and hash: the JWTs with which nodes have joined.
    USED_TOKENS[UnixTime, Sha256]: UsedToken = "used token/";
}
