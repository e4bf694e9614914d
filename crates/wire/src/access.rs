//! Access rules in the protocol, and their upload in parts.

use std::vec::IntoIter;

use certus_pki::defaults::REQUEST_BYTES_MAX;
use certus_pki::{AccessRule, AccessRules, ServiceName, UnixTime};
use futures_util::stream::{self, Iter};
use prost::Message;

use crate::traffic::{condition_from_wire, condition_to_wire};
use crate::{Malformed, parsed, v1};

/// Converts one rule.
pub fn rule_to_wire((to, rule): (&ServiceName, &AccessRule)) -> v1::AccessRule {
    v1::AccessRule {
        to: to.to_string(),
        from: Some(condition_to_wire(&rule.from)),
        until: rule.until.map(UnixTime::secs),
    }
}

/// Converts one rule back.
pub fn rule_from_wire(rule: &v1::AccessRule) -> Result<(ServiceName, AccessRule), Malformed> {
    let unknown =
        || Malformed::Field { field: "from", why: "this version does not know the condition".to_owned() };
    let from = rule.from.as_ref().and_then(condition_from_wire).ok_or_else(unknown)?;
    Ok((parsed("to", &rule.to)?, AccessRule { from, until: rule.until.map(UnixTime::from_secs) }))
}

/// Converts all rules back.
pub fn rules_from_wire(rules: &[v1::AccessRule]) -> Result<AccessRules, Malformed> {
    rules.iter().map(rule_from_wire).collect()
}

/// Cuts rules into parts that each fit a request.
pub fn parts(rules: &AccessRules, base: Option<v1::Epoch>) -> Iter<IntoIter<v1::FilePart>> {
    let (mut parts, mut access, mut bytes) = (Vec::new(), Vec::new(), 0);
    for rule in rules.iter().map(rule_to_wire) {
        bytes += rule.encoded_len();
        access.push(rule);
        if bytes > REQUEST_BYTES_MAX / 2 {
            parts.push(v1::FilePart { access: std::mem::take(&mut access), ..Default::default() });
            bytes = 0;
        }
    }
    parts.push(v1::FilePart { access, is_last: true, base });
    stream::iter(parts)
}
