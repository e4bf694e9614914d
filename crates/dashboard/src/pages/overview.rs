//! The first page: what needs the operator now, and the timeline of everything that expires.

use certus_client::view::alarms::{self, Alarm, Kind, Severity};
use certus_client::view::format::{at, count, short_node, thousands};
use certus_client::view::steps;
use certus_pki::{Diagnostic, error_code};
use certus_wire::v1;

use crate::address::address;
use crate::page::{Block, Cell, Lane, Message, Page, Tile, Timeline, Tone, facts_of};
use crate::visit::Visit;

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;

/// The periods of the timeline: the heading, the end from now, and that end as a filter. One more period follows.
const PERIODS: [(&str, i64, &str); 11] = [
    ("expired", 0, "1s"),
    ("1 h", HOUR, "1h"),
    ("6 h", 6 * HOUR, "6h"),
    ("1 d", DAY, "1d"),
    ("3 d", 3 * DAY, "3d"),
    ("7 d", 7 * DAY, "7d"),
    ("14 d", 14 * DAY, "14d"),
    ("30 d", 30 * DAY, "30d"),
    ("90 d", 90 * DAY, "90d"),
    ("1 y", 366 * DAY, "366d"),
    ("3 y", 1_096 * DAY, "1096d"),
];

/// The lanes: the kind in the protocol, its label, and its list.
const LANES: [(&str, &str, &str); 9] = [
    ("node", "Workers, managers", "/certs"),
    ("service", "Services", "/certs?kind=services"),
    ("program", "Programs", "/certs?kind=services"),
    ("manual", "Renewed by hand", "/certs?kind=services"),
    ("adopted", "Adopted", "/certs?kind=adopted"),
    ("operator", "Operators", "/certs?role=client"),
    ("token", "Tokens", "/tokens?state=ok"),
    ("issuer", "Issuers", "/managers"),
    ("root", "Roots", "/managers"),
];

/// The most alarms of one kind, and the most subjects of one alarm.
const OF_KIND_MAX: usize = 4;
const SUBJECTS_MAX: usize = 8;

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let ends = PERIODS.iter().map(|(_, end, _)| visit.now.secs() + end + 1).collect();
    let (status, outlook) = tokio::join!(visit.managers.status(), visit.managers.outlook(ends));
    let status = status?;
    let timeline = match outlook {
        Ok(outlook) => Block::Timeline(timeline(visit, &outlook)),
        Err(why) if why.code == error_code::VERSIONS_DIFFER => {
            Block::Messages("What expires when", vec![Message::of("unknown", Tone::Quiet, &why)])
        }
        Err(why) => return Err(why),
    };
    let mut blocks = vec![Block::Messages("What needs you now", messages(&status))];
    let left = Vec::from_iter((1..).zip(steps::of(&status)).map(step));
    blocks.extend((!left.is_empty()).then_some(Block::Messages("What is left to do, in this order", left)));
    blocks.extend([Block::Tiles(tiles(&status)), timeline]);
    Ok(Page { title: "Overview".to_owned(), command: visit.command("cluster status", &[]), blocks })
}

fn messages(status: &v1::ClusterStatus) -> Vec<Message> {
    let all = alarms::of(status);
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
            "Nothing needs you. Every renewal is in time, and every manager answers.",
        ));
    }
    messages
}

fn step((number, step): (u32, &v1::Step)) -> Message {
    let tone = if step.is_planned { Tone::Quiet } else { Tone::Warning };
    let (first, rest) = step.text.split_at_checked(1).unwrap_or(("", &step.text));
    let message = Message::new(&format!("step {number}"), tone, &(first.to_uppercase() + rest));
    step.commands.iter().fold(message, |message, command| message.detail(Some(format!("`{command}`"))))
}

fn message(alarm: &Alarm) -> Message {
    let tone = match alarm.severity {
        Severity::Critical => Tone::Bad,
        Severity::Warning => Tone::Warning,
        Severity::Notice => Tone::Quiet,
    };
    let why = &alarm.diagnostic;
    let lists_nodes =
        matches!(alarm.kind, Kind::Expired | Kind::Overdue | Kind::Away | Kind::Behind | Kind::Unrecorded);
    let mut message = Message::new(alarm.severity.name(), tone, &why.message);
    let subjects = &alarm.subjects[..alarm.subjects.len().min(SUBJECTS_MAX)];
    let more = if alarm.subjects.len() > subjects.len() { ", …" } else { "" };
    message = message.detail(if lists_nodes {
        Some(format!("`{}`{more}", subjects.join("`, `")))
    } else {
        facts_of(why)
    });
    message = message.detail(why.hint.as_ref());
    let is_node =
        matches!(alarm.kind, Kind::Expired | Kind::Overdue | Kind::Away | Kind::Refused | Kind::Copied);
    message.links.push(match (&alarm.subjects[..], place(alarm.kind)) {
        ([id], _) if is_node => Cell::new(id).link(format!("/nodes/{id}")),
        (_, (label, href)) => Cell::new(label).link(href),
    });
    message.links.push(Cell::code(why));
    message
}

/// Returns the page on which an operator acts on an alarm.
fn place(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Expired => ("Nodes", "/certs?expiring=1s"),
        Kind::Overdue | Kind::SubjectUnsafe | Kind::FormerSubjects => ("Certificates", "/certs"),
        Kind::Away => ("Nodes", "/nodes?state=offline"),
        Kind::Refused
        | Kind::Copied
        | Kind::LaterGeneration
        | Kind::Behind
        | Kind::ConnectionKept
        | Kind::TrustUnsaved
        | Kind::CertificateUnsaved
        | Kind::ListsAwaited
        | Kind::AdoptedListDue
        | Kind::Unrecorded => ("Nodes", "/nodes"),
        Kind::ProgramFails | Kind::ServicesOverdue | Kind::DueByHand => {
            ("Certificates", "/certs?kind=services")
        }
        Kind::AccountsSuspended => ("Accounts", "/accounts?state=suspended"),
        Kind::StepsLeft
        | Kind::RulesSuspended
        | Kind::AdmissionSuspended
        | Kind::RevocationsLost
        | Kind::RestoreWaits => ("Audit", "/audit"),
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
        0 => "no worker is away".to_owned(),
        1_000.. => "at least 1,000 workers away".to_owned(),
        offline => format!("{} away", count(offline as u64, "worker")),
    };
    let root = status.roots.first().map_or(0, |root| root.not_after);
    let root_detail =
        match (status.rotation.as_ref().filter(|one| one.replaced.is_some()), &status.root_state) {
            (Some(rotation), _) => {
                format!("rotation: {} of {} follow", rotation.following, rotation.following + rotation.behind)
            }
            (_, Some(state)) if state.offline => "its key is offline".to_owned(),
            _ => at(root).date(),
        };
    let (backup, backup_detail) = match status.last_backup_at {
        Some(made @ 1..) => (Cell::time(made, now), at(made).date()),
        _ => (Cell::new("none"), "on record".to_owned()),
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

fn timeline(visit: &Visit, outlook: &v1::OutlookReply) -> Timeline {
    let lane = |(kind, label, list): &(&str, &str, &str)| {
        let expiries = outlook.kinds.iter().find(|expiries| expiries.kind == *kind)?;
        let mark = |(period, number): (usize, &u64)| {
            let (end, filter) = PERIODS.get(period).map_or((i64::MAX, ""), |(_, end, filter)| (*end, filter));
            let href = match list.starts_with("/certs") && *kind != "adopted" {
                true if list.contains('?') => format!("{list}&expiring={filter}"),
                true => address(list, &[("expiring", filter)]),
                false => (*list).to_owned(),
            };
            // The end of a token needs nobody, and an operator's certificate is renewed by a login.
            let tone = match end {
                _ if *kind == "token" => Tone::Quiet,
                0 if *kind != "operator" => Tone::Bad,
                ..=DAY => Tone::Warning,
                _ => Tone::Plain,
            };
            let size = number.checked_ilog10().map_or(0, |digits| digits.min(3) + 1);
            (Cell::new(thousands(*number)).link(href).tone(tone), size)
        };
        Some(Lane {
            kind: Cell::new(label).link(*list),
            marks: expiries.counts.iter().enumerate().map(mark).collect(),
            first: expiries.first.clone(),
            first_at: Cell::time(expiries.first_at, visit.now),
        })
    };
    let periods = PERIODS.iter().map(|(heading, ..)| *heading).chain(["later"]).collect();
    Timeline { periods, lanes: LANES.iter().filter_map(lane).collect() }
}
