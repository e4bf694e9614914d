//! Blocks in words.

use certus_pki::UnixTime;
use certus_wire::v1::{self, block_target::Kind};

use super::format;

/// Returns the party of a block: `worker/web-1`, an e-mail address, or `SUBJECT of ISSUER`.
pub fn target_text(target: Option<&v1::BlockTarget>) -> String {
    match target.and_then(|target| target.kind.as_ref()) {
        Some(Kind::Node(node)) if node.starts_with("spiffe://") => {
            format!("{}/{}", format::role(node), format::short_node(node))
        }
        Some(Kind::Node(name) | Kind::Address(name)) => name.clone(),
        Some(Kind::Subject(subject)) => format!("{} of {}", subject.subject, subject.issuer),
        None => "a target that only a newer version knows".to_owned(),
    }
}

/// Says why a block was set.
pub fn why_text(block: &v1::Block) -> String {
    match block.message.is_empty() {
        true => format::reason(block.reason),
        false => format!("{}: {}", format::reason(block.reason), block.message),
    }
}

/// Returns a block on one line.
pub fn block_text(block: &v1::Block, now: UnixTime) -> String {
    let (by, at) = (format::short_node(&block.by), format::at(block.at).relative_to(now));
    format!("as {}, by {by} {at} ({})", target_text(block.target.as_ref()), why_text(block))
}

/// Returns the arguments by which `certus block` names the party of a block.
pub fn target_arguments(target: Option<&v1::BlockTarget>) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "'\\''"));
    match target.and_then(|target| target.kind.as_ref()) {
        Some(Kind::Subject(own)) => {
            format!("--issuer {} --subject {}", quoted(&own.issuer), quoted(&own.subject))
        }
        Some(Kind::Address(address)) => quoted(address),
        _ => target_text(target),
    }
}
