//! Access rules in the protocol, and the upload of a cluster's file in parts.

use std::vec::IntoIter;

use certus_pki::defaults::REQUEST_BYTES_MAX;
use certus_pki::{AccessRule, AccessRules, AccessTarget, UnixTime};
use futures_util::stream::{self, Iter};
use prost::Message;

use crate::traffic::{condition_from_wire, condition_to_wire};
use crate::{Malformed, parsed, v1};

/// Converts one rule.
pub fn rule_to_wire((to, rule): (&AccessTarget, &AccessRule)) -> v1::AccessRule {
    v1::AccessRule {
        to: to.to_string(),
        from: Some(condition_to_wire(&rule.from)),
        until: rule.until.map(UnixTime::secs),
    }
}

/// Converts one rule back.
pub fn rule_from_wire(rule: &v1::AccessRule) -> Result<(AccessTarget, AccessRule), Malformed> {
    let unknown =
        || Malformed::Field { field: "from", why: "this version does not know the condition".to_owned() };
    let from = rule.from.as_ref().and_then(condition_from_wire).ok_or_else(unknown)?;
    Ok((parsed("to", &rule.to)?, AccessRule { from, until: rule.until.map(UnixTime::from_secs) }))
}

/// Converts all rules back.
pub fn rules_from_wire(rules: &[v1::AccessRule]) -> Result<AccessRules, Malformed> {
    rules.iter().map(rule_from_wire).collect()
}

/// Cuts a whole file into parts that each fit a request.
pub fn parts(mut file: v1::FilePart) -> Iter<IntoIter<v1::FilePart>> {
    let empty = v1::FilePart::default;
    let mut parts = Vec::from_iter(chunks(&mut file.access).map(|access| v1::FilePart { access, ..empty() }));
    parts.extend(chunks(&mut file.admit).map(|admit| v1::FilePart { admit, ..empty() }));
    parts.extend(chunks(&mut file.workloads).map(|workloads| v1::FilePart { workloads, ..empty() }));
    parts.push(v1::FilePart { is_last: true, ..file });
    stream::iter(parts)
}

/// Takes all items, in groups of about half a request. A larger item is alone in its group.
fn chunks<T: Message>(items: &mut Vec<T>) -> IntoIter<Vec<T>> {
    let (mut chunks, mut room) = (Vec::new(), 0);
    for item in items.drain(..) {
        let bytes = item.encoded_len();
        if chunks.is_empty() || bytes > room {
            chunks.push(Vec::new());
            room = REQUEST_BYTES_MAX / 2;
        }
        room = room.saturating_sub(bytes);
        if let Some(chunk) = chunks.last_mut() {
            chunk.push(item);
        }
    }
    chunks.into_iter()
}
