//! The first page: what needs the operator now, and the timeline of everything that expires.

use certus_client::view::alarms::{self, Alarm, Kind, Severity};
use certus_client::view::format::{at, count, short_node, thousands};
use certus_client::view::steps;
use certus_pki::{Diagnostic, SpiffeId};
use certus_wire::v1;

use super::timeline;
use crate::address::address;
use crate::page::{Block, Cell, Message, Page, Tile, Tone};
use crate::visit::Visit;

/// The most alarms of one kind.
const OF_KIND_MAX: usize = 4;

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let (status, outlook) =
        tokio::join!(visit.managers.status(), visit.managers.outlook(timeline::ends(visit)));
    let status = status?;
    let timeline = Block::Timeline(timeline::of(visit, outlook?, &status));
    let mut blocks = vec![Block::Messages("What needs you now", messages_of(&alarms::of(&status)))];
    let left = Vec::from_iter((1..).zip(steps::of(&status)).map(step));
    blocks.extend((!left.is_empty()).then_some(Block::Messages("Checklist, in this order", left)));
    blocks.extend([Block::Tiles(tiles(&status)), timeline]);
    Ok(Page { title: "Overview".to_owned(), command: visit.command("cluster status", &[]), blocks })
}

pub(super) fn messages_of(all: &[Alarm]) -> Vec<Message> {
    let mut messages = Vec::new();
    for of_kind in all.chunk_by(|one, other| one.kind == other.kind) {
        messages.extend(of_kind.iter().take(OF_KIND_MAX).map(message));
        if let Some((last, more)) =
            messages.last_mut().zip(of_kind.len().checked_sub(OF_KIND_MAX).filter(|more| *more > 0))
        {
            last.links.insert(0, Cell::new(format!("{more} more like this")).link(place(of_kind[0].kind).1));
        }
    }
    if messages.is_empty() {
        messages.push(Message::new(
            "all well",
            Tone::Good,
            "Nothing needs you. Every renewal is in time, every manager answers, and no route has an alarm.",
        ));
    }
    messages
}

fn step((number, step): (u32, &v1::Step)) -> Message {
    let tone = if step.is_planned { Tone::Quiet } else { Tone::Warning };
    let message = Message::new(&format!("task {number}"), tone, &step.text);
    step.commands.iter().fold(message, |message, command| message.detail(Some(format!("`{command}`"))))
}

fn message(alarm: &Alarm) -> Message {
    let tone = match alarm.severity {
        Severity::Critical => Tone::Bad,
        Severity::Warning => Tone::Warning,
        Severity::Notice => Tone::Quiet,
    };
    let (why, subjects) = (&alarm.diagnostic, &alarm.subjects);
    let mut message = Message::about(subjects, alarm.severity.name(), tone, &why.message)
        .facts(why)
        .hint(why.hint.as_ref());
    let is_worker = |kind| {
        matches!(
            kind,
            Kind::Away
                | Kind::ConnectionKept
                | Kind::TrustUnsaved
                | Kind::CertificateUnsaved
                | Kind::ReloadRefused
        )
    };
    // A worker and an operator may share an id.
    let node = why
        .facts
        .iter()
        .flat_map(|(label, value)| [label, value])
        .find_map(|text| text.parse::<SpiffeId>().ok());
    message.links.extend(
        alarm
            .to_explain
            .iter()
            .map(|[from, to]| Cell::new("Explain").link(address("/explain", &[("from", from), ("to", to)]))),
    );
    message.links.push(match (&subjects[..], alarm.kind) {
        ([id], Kind::Expired | Kind::Overdue | Kind::Refused | Kind::Copied) if let Some(node) = node => {
            Cell::new(id).link(format!("/nodes/{}/{id}", node.role))
        }
        ([id], kind) if is_worker(kind) => Cell::new(id).link(format!("/nodes/worker/{id}")),
        ([name], Kind::ServiceExpired | Kind::ServicesOverdue | Kind::DueByHand) => {
            Cell::new("Certificates").link(address("/certs", &[("name", name), ("show", "all")]))
        }
        ([program], Kind::ProgramFails) => {
            let worker = program.rsplit(' ').next().unwrap_or_default();
            Cell::new(worker).link(format!("/nodes/worker/{worker}"))
        }
        // The whole map of a large cluster is wider than the screen.
        ([route], Kind::RouteRefused | Kind::RouteFails) => {
            // The name of the route has a pattern, which the map does not know for the members of a service.
            let of_route = alarms::route_parties(route).last().unwrap_or_default();
            let server = alarm.to_explain.as_ref().map_or(of_route, |[_, server]| server);
            Cell::new("Map").link(address("/map", &[("node", server.trim_matches('"'))]))
        }
        ([service], Kind::ServiceDown | Kind::ReplicaDown) => {
            Cell::new("Map").link(address("/map", &[("node", service)]))
        }
        (_, kind) => Cell::new(place(kind).0).link(place(kind).1),
    });
    message.links.push(Cell::code(why));
    message
}

/// Returns the page on which an operator acts on an alarm.
pub(super) fn place(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::RouteRefused | Kind::RouteFails | Kind::ServiceDown | Kind::ReplicaDown => ("Map", "/map"),
        Kind::RulesSuspended => ("Workloads", "/workloads"),
        Kind::AdmissionSuspended => ("Join rules", "/rules"),
        Kind::SubjectUnsafe | Kind::FormerSubjects => ("Certificates", "/certs"),
        Kind::Away => ("Nodes", "/nodes?state=offline"),
        Kind::Expired
        | Kind::Overdue
        | Kind::ProgramFails
        | Kind::Refused
        | Kind::Copied
        | Kind::LaterGeneration
        | Kind::Behind
        | Kind::ConnectionKept
        | Kind::TrustUnsaved
        | Kind::CertificateUnsaved
        | Kind::ReloadRefused
        | Kind::ListsAwaited
        | Kind::Unrecorded => ("Nodes", "/nodes"),
        Kind::ServiceExpired => ("Certificates", timeline::EXPIRED_SERVICES),
        Kind::ServicesOverdue => ("Certificates", "/certs?held_by=service&show=all"),
        Kind::DueByHand => ("Certificates", "/certs?held_by=person&show=all"),
        Kind::AccountsSuspended => ("Accounts", "/accounts?state=suspended"),
        Kind::StepsLeft | Kind::RevocationsLost | Kind::RestoreWaits => ("Audit", "/audit"),
        Kind::Approvals => ("Waiting", "/waiting"),
        Kind::NoQuorum
        | Kind::ClockWrong
        | Kind::CannotIssue
        | Kind::RootUnusable
        | Kind::ListInvalid
        | Kind::KeysDamaged
        | Kind::PlannedSteps
        | Kind::OlderData
        | Kind::FormerManager
        | Kind::NotListed
        | Kind::AdoptedListDue
        | Kind::StolenRoot
        | Kind::FormerRoot
        | Kind::TokenFails
        | Kind::ReviewFails
        | Kind::SignatureNeeded
        | Kind::ManagerAway
        | Kind::RootNeeded
        | Kind::IssuerExpires
        | Kind::RootExpires
        | Kind::WebhookFails
        | Kind::RotationWaits
        | Kind::BackupOld => ("Managers", "/managers"),
    }
}

fn tiles(status: &v1::ClusterStatus) -> Vec<Tile> {
    let now = at(status.now);
    let away = status.manager_states.iter().filter(|manager| !manager.answers).count();
    let all = status.managers.len();
    let leader = match status.leader.as_str() {
        "" => "no leader".to_owned(),
        leader => format!("{} leads", short_node(leader)),
    };
    let offline = match status.offline.len() {
        0 => "no worker is offline".to_owned(),
        offline if status.cut.is_some_and(|cut| cut.offline) => {
            format!("at least {} offline", count(offline as u64, "worker"))
        }
        offline => format!("{} offline", count(offline as u64, "worker")),
    };
    let root = status.roots.first().map_or(0, |root| root.not_after);
    let root_detail =
        match (status.rotation.as_ref().filter(|one| one.replaced.is_some()), &status.root_state) {
            (Some(rotation), _) => {
                format!(
                    "rotation: {} of {} trust the new root",
                    rotation.following,
                    rotation.following + rotation.behind
                )
            }
            (_, Some(state)) if state.offline => "its key is offline".to_owned(),
            _ => String::new(),
        };
    let (backup, backup_detail) = match status.last_backup_at {
        Some(made @ 1..) => (Cell::time(made, now), String::new()),
        _ => (Cell::new("none"), "recorded".to_owned()),
    };
    vec![
        Tile { label: "Nodes", value: Cell::new(thousands(status.nodes)).link("/nodes"), detail: offline },
        Tile {
            label: "Managers",
            value: Cell::new(format!("{} of {all}", all.saturating_sub(away))).link("/managers"),
            detail: leader,
        },
        Tile { label: "Root expires", value: Cell::time(root, now).link("/managers"), detail: root_detail },
        Tile { label: "Last backup", value: backup.link("/managers"), detail: backup_detail },
    ]
}

#[cfg(test)]
#[path = "../../../client/src/view/alarms/every_kind.rs"]
mod every_kind;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alarm_is_shown_with_its_own_words() {
        // Sentences get a capital, a full stop, and backticks around commands.
        let plain = |text: &str| text.replace('`', "").trim_end_matches('.').to_lowercase();
        for status in every_kind::statuses() {
            let alarms = alarms::of(&status);
            let messages = messages_of(&alarms);
            assert_eq!(messages.len(), alarms.len());
            for (Alarm { diagnostic: why, severity, .. }, message) in alarms.iter().zip(messages) {
                assert_eq!(
                    (message.badge.text.as_str(), message.facts.len()),
                    (severity.name(), why.facts.len())
                );
                assert_eq!(plain(&message.text.text), plain(&why.message));
                assert_eq!(plain(&message.details[0].text), plain(why.hint.as_ref().unwrap()));
            }
        }
    }
}
