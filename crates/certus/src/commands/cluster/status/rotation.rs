//! The last root rotation in `certus cluster status`: which nodes have the new root, and how long external clients can
//! keep an earlier root.

use certus_cli::output::format;
use certus_pki::UnixTime;
use certus_wire::v1;
use serde::Serialize;

/// The limit of node names in the text.
const NAMED_MAX: usize = 5;

/// The last root rotation, as data.
#[derive(Serialize)]
pub(super) struct RotationData {
    began_at: String,
    /// The former root, while it is still trusted.
    former_key_hash: Option<String>,
    /// When the former root is no longer trusted.
    finish_at: Option<String>,
    /// Until when external clients that trust only `prod root` accept the cluster's certificates.
    old_files_until: Option<String>,
    /// The subjects of these roots.
    old_files_roots: Vec<String>,
    /// True until other programs have loaded the new root's CRL.
    held: bool,
    /// The number of connected nodes that have the new root.
    following: u64,
    /// The number of connected nodes without the new root.
    behind: u64,
    /// The first nodes without the new root.
    nodes_behind: Vec<NodeBehind>,
}

#[derive(Serialize)]
struct NodeBehind {
    node: String,
    /// True if the node's version is too old for a root rotation. The node then keeps the former root until
    /// that root expires.
    /// Always false: managers refuse such nodes.
    older_version: bool,
    /// True if only the files that the node keeps for other programs lack the new root.
    files: bool,
}

impl RotationData {
    pub(super) fn of(rotation: &v1::RootRotation) -> RotationData {
        let former = rotation.replaced.as_ref();
        let node = |behind: &v1::NodeBehind| NodeBehind {
            node: behind.node.clone(),
            older_version: false,
            files: behind.files,
        };
        RotationData {
            began_at: format::rfc3339(rotation.began_at),
            former_key_hash: former
                .and_then(|former| format::full_hash(&former.key_hash))
                .map(|hash| hash.to_string()),
            finish_at: former.map(|_| format::rfc3339(rotation.finish_at)),
            old_files_until: rotation.old_files_until.map(format::rfc3339),
            old_files_roots: rotation.old_files_roots.clone(),
            held: rotation.is_held,
            following: rotation.following,
            behind: rotation.behind,
            nodes_behind: rotation.nodes_behind.iter().map(node).collect(),
        }
    }
}

/// Formats the last rotation of the root, as labels and values.
pub(super) fn text(status: &v1::ClusterStatus, now: UnixTime) -> Vec<(&'static str, String)> {
    let Some(rotation) = &status.rotation else { return Vec::new() };
    let mut lines = Vec::new();
    let company = status.root_state.as_ref().and_then(|root| root.company.as_ref());
    let is_awaited = company.is_some_and(|company| company.is_awaited);
    let company = company.map(|company| &*company.state);
    if let Some(former) = &rotation.replaced {
        let key = format::short_hash(&former.key_hash);
        let end = format::at(rotation.finish_at);
        let until = match end > now {
            _ if is_awaited => "the external CA has signed the new root".to_owned(),
            true => format!("{} ({})", end.date(), end.relative_to(now)),
            false => "no application or pod needs it".to_owned(),
        };
        let following = rotation.following;
        let all = rotation.following + rotation.behind;
        lines.push((
            "rotation",
            format!(
                "{key} was replaced and stays trusted until {until}; {following} of {all} connected nodes have the \
                 new root"
            ),
        ));
        if rotation.is_held {
            lines.push(("", format!("the new root {}", certus_cli::events::lists::HELD)));
        }
        let finish = if end > now { "--finish" } else { "--finish --force" };
        if !is_awaited && !rotation.is_held {
            let undo = if company == Some("signed") { "" } else { ", or --undo" };
            lines.push(("", format!("certus cluster root rotate {finish}{undo}")));
        }
    }
    let unnamed = rotation.behind.saturating_sub(rotation.nodes_behind.len() as u64);
    lines.extend(
        named(rotation.nodes_behind.iter().filter(|node| !node.files), unnamed)
            .map(|nodes| ("old root", format!("not replaced yet at {nodes}"))),
    );
    lines.extend(
        named(rotation.nodes_behind.iter().filter(|node| node.files), 0)
            .map(|nodes| ("old root", format!("not replaced yet in the files of applications at {nodes}"))),
    );
    if let Some(until) = rotation.old_files_until.map(format::at).filter(|until| *until > now) {
        let roots = format!("`{}`", rotation.old_files_roots.join("` or `"));
        let until = match is_awaited || company == Some("through_former_root") {
            true => "the external CA has signed the new root".to_owned(),
            false => until.date(),
        };
        lines.push((
            "old root",
            format!("applications that trust only {roots} accept the cluster until {until}"),
        ));
    }
    lines
}

/// Names a few nodes, and counts the others. `None` if there is no node.
fn named<'a>(nodes: impl Iterator<Item = &'a v1::NodeBehind>, unnamed: u64) -> Option<String> {
    let mut ids: Vec<String> = nodes.map(|behind| format::short_node(&behind.node)).collect();
    let more = ids.len().saturating_sub(NAMED_MAX) as u64 + unnamed;
    ids.truncate(NAMED_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!ids.is_empty()).then(|| ids.join(", ") + &more)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);
    const DAY: i64 = 86_400;

    fn status(change: impl FnOnce(&mut v1::RootRotation)) -> String {
        let replaced = v1::Authority { key_hash: vec![7; 32], ..Default::default() };
        let mut rotation = v1::RootRotation {
            replaced: Some(replaced),
            finish_at: NOW.secs() + 30 * DAY,
            following: 3,
            ..Default::default()
        };
        change(&mut rotation);
        let status = v1::ClusterStatus { rotation: Some(rotation), ..Default::default() };
        let lines = text(&status, NOW).into_iter().map(|(label, value)| format!("{label}|{value}"));
        lines.collect::<Vec<_>>().join("\n")
    }

    fn behind(id: &str) -> v1::NodeBehind {
        v1::NodeBehind { node: format!("spiffe://prod/worker/{id}"), ..Default::default() }
    }

    #[test]
    fn nodes_without_the_new_root_are_named() {
        let all = status(|_| ());
        assert!(all.contains("until 2027-02-14") && all.contains("3 of 3 connected nodes"), "{all}");
        assert!(!all.contains("old root"), "{all}");
        let some = status(|rotation| {
            rotation.behind = 25;
            rotation.nodes_behind = (1..=6).map(|number| behind(&format!("web-{number}"))).collect();
        });
        assert!(some.contains("3 of 28 connected nodes"), "{some}");
        assert!(some.contains("not replaced yet at web-1, web-2, web-3, web-4, web-5 and 20 more"), "{some}");
    }

    #[test]
    fn old_files_are_good_until_the_earlier_root_expires() {
        let until = |days: i64| {
            status(|rotation| {
                rotation.replaced = None;
                rotation.old_files_roots = vec!["prod root".to_owned()];
                rotation.old_files_until = Some(NOW.secs() + days * DAY);
            })
        };
        let text = "old root|applications that trust only `prod root` accept the cluster until 2027-01-25";
        assert_eq!(until(10), text);
        assert_eq!(until(-1), "");
    }
}
