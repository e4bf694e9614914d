//! `certus cluster status`: shows the managers, the issuers and the health of the cluster.

mod alarm_list;
mod keys;
mod no_majority;
mod outstanding;
mod programs;
mod rotation;

use certus_cli::context::{Context, login_url};
use certus_cli::events::enforcement::GapData;
use certus_cli::events::steps::{self, StepData};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::view::alarms::{self, Kind, Severity, expiring_root};
use certus_client::view::restore;
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_wire::v1;
use serde::Serialize;

use crate::commands::approve::restored::RestoreData;
use crate::commands::cluster::autolock::plaintext_managers;
use crate::commands::cluster::company::{self, CompanyData};
use crate::commands::cluster::policy::SettingsData;
use crate::commands::cluster::policy::webhook::{self, WebhookData};
use alarm_list::AlarmData;
use outstanding::OutstandingData;
use programs::FailingPrograms;
use rotation::RotationData;

#[derive(Serialize)]
struct Report {
    cluster: String,
    version: String,
    generation: u64,
    revision: u64,
    founded_at: String,
    now: String,
    leaf_lifetime_secs: u32,
    nodes: u64,
    managers: Vec<String>,
    roots: Vec<Authority>,
    issuers: Vec<Authority>,
    connected: Vec<Connected>,
    overdue: Vec<Overdue>,
    /// Managers that do not answer.
    away: Vec<Away>,
    root_offline: bool,
    /// The PKCS#11 URI of the root's key, if that is in a token.
    root_key_uri: Option<String>,
    /// The keys of each manager that answers.
    keys: Vec<keys::KeysData>,
    /// The company's signature of the root.
    company: Option<CompanyData>,
    issuing_until: Option<String>,
    root_alert: Option<String>,
    /// True if the root must be replaced, because it expires within two years or has expired.
    root_expires_soon: bool,
    /// Managers that have not confirmed that they deleted the data key of the offline root's key.
    root_key_left_at: Vec<String>,
    autolock: bool,
    /// Managers that encrypt the cluster key, those that keep it in a plain file, and those whose state is
    /// unknown.
    locked: Vec<String>,
    in_clear: Vec<String>,
    lock_unknown: Vec<String>,
    /// The number of certificates in use that are not on record.
    unknown: usize,
    /// The number of revocations and distrusted issuers that only nodes know.
    unconfirmed: u32,
    /// The last restore or recovery, while a certificate from before it can be valid.
    restore: Option<RestoreData>,
    last_backup_at: Option<String>,
    /// The problem, if an older copy of a manager's data was restored.
    older_data: Option<String>,
    /// Identities that several installations use at the same time.
    copied: Vec<Copied>,
    /// The leader; `None` if there is none.
    leader: Option<String>,
    /// True if the managers can issue, renew and revoke.
    can_decide: Option<bool>,
    /// Why the managers cannot issue, renew or revoke.
    undecided: Option<String>,
    /// Nodes that connect with a certificate that is rejected.
    refused: Vec<Refused>,
    /// Workers without a connection to a manager.
    offline: Vec<Offline>,
    /// The last root rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    root_rotation: Option<RotationData>,
    /// The adopted CA, whose certificates nodes accept by their names.
    #[serde(skip_serializing_if = "Option::is_none")]
    adopted: Option<Authority>,
    /// The cluster's settings.
    settings: Option<SettingsData>,
    /// The pending actions of operators and certificate holders.
    outstanding: Option<OutstandingData>,
    /// The programs and workloads for which workers report a failure.
    failing_programs: FailingPrograms,
    /// Kept connections of revoked peers, what nodes could not store, and managers that cannot ask TokenReview.
    gaps: Vec<GapData>,
    /// `None` if no webhook is set.
    webhook: Option<WebhookData>,
    /// What the managers have tried without success: their clocks, issuing, the root's key, their lists.
    faults: Vec<GapData>,
    /// The routes whose last call was refused or has failed.
    routes: Vec<GapData>,
    /// All alarms, the worst first.
    alarms: Vec<AlarmData>,
    /// The steps that an incident or a root rotation has left.
    steps: Vec<StepData>,
    /// True if there is no warning and no critical alarm.
    healthy: bool,
    /// The argument for `certus login` on other machines.
    login_url: Option<String>,
}

#[derive(Serialize)]
struct Offline {
    node: String,
    since: Option<String>,
}

#[derive(Serialize)]
struct Refused {
    node: String,
    address: String,
    since: String,
    why: String,
}

#[derive(Serialize)]
struct Copied {
    node: String,
    /// The addresses that use the identity.
    addresses: Vec<String>,
    since: String,
}

#[derive(Serialize)]
struct Authority {
    subject: String,
    key_hash: String,
    expires_at: String,
}

#[derive(Serialize)]
struct Connected {
    node: String,
    since: String,
    generation: u64,
    revision: u64,
}

#[derive(Serialize)]
struct Away {
    manager: String,
    heard_at: Option<String>,
}

#[derive(Serialize)]
struct Overdue {
    node: String,
    renew_by: String,
    expires_at: Option<String>,
}

pub(crate) async fn run(context: &Context) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let status = match managers.status().await {
        Err(why) if why.code == error_code::QUORUM => return no_majority::run(context, &managers, why).await,
        status => status?,
    };
    let former = status.rotation.as_ref().and_then(|rotation| Some(&rotation.replaced.as_ref()?.key_hash));
    let root = status.roots.iter().find(|root| Some(&root.key_hash) != former);
    let root = root.and_then(|root| format::full_hash(&root.key_hash));
    let url =
        managers.address_for_others().await.zip(root).and_then(|(address, root)| login_url(&address, &root));
    context.terminal.report(&Report { login_url: url.clone(), ..Report::of(&status) }, || {
        let login = url.map(|url| format!("\n{:<10} certus login {url}", "new users")).unwrap_or_default();
        report_text(&status) + &login + &steps::lines(certus_client::view::steps::of(&status), 10)
    });
    Ok(if status.undecided.is_some() || alarms::nobody_issues(&status) { Exit::Problems } else { Exit::Done })
}

/// Formats the alarms, and below them the facts that are no alarm.
fn report_text(status: &v1::ClusterStatus) -> String {
    let (now, alarms) = (format::at(status.now), alarms::of(status));
    let mut lines = alarm_list::text(&alarms);
    let founded = format::at(status.founded_at);
    lines.push((
        "cluster",
        format!("{}, created {} ({})", status.cluster, founded.relative_to(now), founded.date()),
    ));
    lines.extend(status.roots.iter().map(|root| ("root", authority(root, now))));
    lines.extend(rotation::text(status, now));
    let company = status.root_state.as_ref().and_then(|root| root.company.clone());
    lines.extend(
        company
            .into_iter()
            .flat_map(|company| company::text(&v1::CompanySignature { alert: None, ..company })),
    );
    lines.extend(
        status
            .adopted
            .iter()
            .map(|ca| ("imported", format!("{}: certus cert list --adopted", authority(ca, now)))),
    );
    lines.extend(keys::intermediates(status, now).into_iter().map(|value| ("CA", value)));
    lines.extend(outstanding::retiring(status, now).map(|value| ("retiring", value)));
    lines.extend(root_text(status, now));
    lines.extend(
        status.managers.iter().map(|one| ("manager", format!("{one}   {}", manager_text(status, one, now)))),
    );
    let connected = count(status.connected_count.max(status.connected.len() as u64), "worker");
    lines.push(("nodes", format!("{} in all, counting operators; {connected} connected", status.nodes)));
    lines.extend(
        (status.service_count > 0)
            .then(|| ("services", format!("{}: certus service list", status.service_count))),
    );
    for manager in status.failing_routes.iter().flat_map(|list| &list.managers_missing) {
        let manager = format::short_node(manager);
        lines.push((
            "unknown",
            format!("the connection failures of nodes that are connected to manager {manager}"),
        ));
    }
    let has = |kind| alarms.iter().any(|alarm| alarm.kind == kind);
    if status.overdue.is_empty()
        && !has(Kind::ServiceExpired)
        && !has(Kind::ServicesOverdue)
        && !alarms::nobody_issues(status)
    {
        lines.push(("renewals", "none overdue".to_owned()));
    }
    lines.extend(outstanding::rotation_text(status).filter(|_| !has(Kind::RotationWaits)));
    lines.extend(status.last_backup_at.map(|made| match made {
        0 => ("backup", "none yet: certus cluster backup FILE".to_owned()),
        made => ("backup", format!("{} ({})", format::at(made).relative_to(now), format::at(made).date())),
    }));
    lines.extend(status.webhook.iter().map(|set| ("webhook", webhook::text(set, now))));
    lines.extend(status.restore.iter().flat_map(restore_text));
    Vec::from_iter(lines.into_iter().map(|(label, value)| format!("{label:<10} {value}"))).join("\n")
}

/// Formats what a restore has left that is no alarm.
fn restore_text(state: &v1::RestoreState) -> Vec<(&'static str, String)> {
    let drill = state
        .is_drill
        .then(|| ("drill", "this manager has no webhook, and serves no node of the real cluster".to_owned()));
    let held = restore::held_admins(state).filter(|_| !state.is_pending).map(|why| ("held", why));
    let stopped =
        state.former.iter().filter(|one| one.has_given_way).map(|one| ("previous", restore::former(one)));
    let notes = held
        .into_iter()
        .chain(stopped)
        .flat_map(|(label, why)| [(label, why.message), ("", why.hint.unwrap_or_default())]);
    drill.into_iter().chain(notes).collect()
}

/// Formats the version of a manager, or that it is offline.
fn manager_text(status: &v1::ClusterStatus, manager: &str, now: UnixTime) -> String {
    let state = status.manager_states.iter().find(|state| state.node == *manager);
    match state {
        Some(state) if !state.answers => match state.heard.map(format::at) {
            Some(heard) => format!("offline, last contact {}", heard.relative_to(now)),
            None => "offline".to_owned(),
        },
        Some(state) if !state.version.is_empty() => {
            let leads = if status.leader == *manager { ", leader" } else { "" };
            format!("certus {}{leads}", state.version)
        }
        Some(_) => "answers".to_owned(),
        None => format!("certus {}", status.version),
    }
}

/// Formats the state of the root's key if it is offline, and how long issuing is possible without it.
fn root_text(status: &v1::ClusterStatus, now: UnixTime) -> Vec<(&'static str, String)> {
    let Some(state) = &status.root_state else { return Vec::new() };
    let mut lines = keys::text(state);
    if state.offline {
        let until = format::at(state.issuing_until);
        lines.push((
            "root key",
            format!("offline; issuing is possible until {until} ({})", until.relative_to(now)),
        ));
    }
    for left in &state.unconfirmed {
        let manager = format::short_node(&left.node);
        let diagnostic = match (left.answers, left.heard.map(format::at)) {
            (true, _) => format!("{manager} has not confirmed yet that it deleted its copy of the root key"),
            (false, Some(heard)) => format!(
                "{manager} may still have the root key on its disk: it does not answer, last contact {}",
                heard.relative_to(now)
            ),
            (false, None) => {
                format!("{manager} may still have the root key on its disk: it does not answer")
            }
        };
        lines.push(("root key", diagnostic));
    }
    if state.autolock {
        lines.push(("autolock", "on: this manager needs its unlock key after a restart".to_owned()));
    }
    if let Some(text) =
        plaintext_managers(&state.in_clear, &state.lock_unknown).filter(|_| !state.locked.is_empty())
    {
        lines.push(("autolock", text));
    }
    lines
}

fn authority(authority: &v1::Authority, now: UnixTime) -> String {
    let end = format::at(authority.not_after);
    let key = format::short_hash(&authority.key_hash);
    format!("{key}   {}, until {} ({})", authority.subject, end.date(), end.relative_to(now))
}

impl Report {
    fn of(status: &v1::ClusterStatus) -> Report {
        let epoch = status.epoch.unwrap_or_default();
        let authority = |authority: &v1::Authority| Authority {
            subject: authority.subject.clone(),
            key_hash: format::full_hash(&authority.key_hash).map(|hash| hash.to_string()).unwrap_or_default(),
            expires_at: format::rfc3339(authority.not_after),
        };
        let connected = |node: &v1::Presence| Connected {
            node: node.node.clone(),
            since: format::rfc3339(node.since),
            generation: node.enforced.unwrap_or_default().generation,
            revision: node.enforced.unwrap_or_default().revision,
        };
        let overdue = |node: &v1::OverdueNode| Overdue {
            node: node.node.clone(),
            renew_by: format::rfc3339(node.renew_by),
            expires_at: node.not_after.map(format::rfc3339),
        };
        let refused = |refused: &v1::RefusedNode| Refused {
            node: refused.node.clone(),
            address: refused.address.clone(),
            since: format::rfc3339(refused.since),
            why: refused.why.as_ref().map(|why| why.message.clone()).unwrap_or_default(),
        };
        let offline = |offline: &v1::Offline| Offline {
            node: offline.node.clone(),
            since: offline.since.map(format::rfc3339),
        };
        let leader = (!status.leader.is_empty()).then(|| status.leader.clone());
        let copied = |copied: &v1::Copied| Copied {
            node: copied.node.clone(),
            addresses: copied.addresses.clone(),
            since: format::rfc3339(copied.since),
        };
        let root = status.root_state.as_ref();
        let away = status
            .manager_states
            .iter()
            .filter(|state| !state.answers)
            .map(|state| Away { manager: state.node.clone(), heard_at: state.heard.map(format::rfc3339) });
        let alarms = alarms::of(status);
        let alarms_of = |kinds: &[Kind]| {
            let all = alarms.iter().filter(|alarm| kinds.contains(&alarm.kind));
            all.map(|alarm| GapData::of(alarm.kind.name(), &alarm.diagnostic)).collect()
        };
        Report {
            cluster: status.cluster.clone(),
            root_key_uri: root.map(|root| root.key_uri.clone()).filter(|uri| !uri.is_empty()),
            keys: root.iter().flat_map(|root| &root.keys).map(keys::KeysData::of).collect(),
            company: root.and_then(|root| root.company.as_ref()).map(CompanyData::of),
            version: status.version.clone(),
            generation: epoch.generation,
            revision: epoch.revision,
            founded_at: format::rfc3339(status.founded_at),
            now: format::rfc3339(status.now),
            leaf_lifetime_secs: status.leaf_lifetime_secs,
            nodes: status.nodes,
            managers: status.managers.clone(),
            roots: status.roots.iter().map(authority).collect(),
            issuers: status.issuers.iter().map(authority).collect(),
            connected: status.connected.iter().map(connected).collect(),
            overdue: status.overdue.iter().map(overdue).collect(),
            away: away.collect(),
            root_offline: root.is_some_and(|root| root.offline),
            issuing_until: root.map(|root| format::rfc3339(root.issuing_until)),
            root_alert: root.and_then(|root| root.alert.as_ref()).map(|alert| alert.message.clone()),
            root_expires_soon: expiring_root(status).is_some(),
            root_key_left_at: root.map_or_else(Vec::new, |root| {
                root.unconfirmed.iter().map(|left| left.node.clone()).collect()
            }),
            autolock: root.is_some_and(|root| root.autolock),
            locked: root.map(|root| root.locked.clone()).unwrap_or_default(),
            in_clear: root.map(|root| root.in_clear.clone()).unwrap_or_default(),
            lock_unknown: root.map(|root| root.lock_unknown.clone()).unwrap_or_default(),
            unknown: status.unrecorded.len(),
            unconfirmed: status.kept,
            restore: status.restore.as_ref().map(RestoreData::of),
            last_backup_at: status.last_backup_at.filter(|at| *at != 0).map(format::rfc3339),
            older_data: status.older_data.as_ref().map(|alert| alert.message.clone()),
            copied: status.copied.iter().map(copied).collect(),
            can_decide: if status.undecided.is_some() { Some(false) } else { leader.as_ref().map(|_| true) },
            undecided: status.undecided.as_ref().map(|why| why.message.clone()),
            leader,
            refused: status.refused.iter().map(refused).collect(),
            offline: status.offline.iter().map(offline).collect(),
            root_rotation: status.rotation.as_ref().map(RotationData::of),
            adopted: status.adopted.as_ref().map(authority),
            settings: status.settings.as_ref().map(SettingsData::of),
            outstanding: status.outstanding.as_ref().map(OutstandingData::of),
            failing_programs: FailingPrograms::of(status),
            gaps: alarms_of(&Kind::GAPS),
            faults: alarms_of(&Kind::TRIALS),
            routes: alarms_of(&Kind::ROUTES),
            alarms: alarms.iter().map(AlarmData::of).collect(),
            steps: steps::data(certus_client::view::steps::of(status)),
            healthy: alarms.iter().all(|alarm| alarm.severity == Severity::Notice),
            webhook: status.webhook.as_ref().map(WebhookData::of),
            login_url: None,
        }
    }
}

#[cfg(test)]
#[path = "../../../../client/src/view/alarms/every_kind.rs"]
mod every_kind;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_and_the_document_have_every_alarm() {
        for status in every_kind::statuses() {
            let (text, report) = (report_text(&status), serde_json::to_value(Report::of(&status)).unwrap());
            for (place, alarm) in alarms::of(&status).into_iter().enumerate() {
                let Diagnostic { code, message, hint, .. } = alarm.diagnostic;
                let first = format!("{:<10} {message} ({code})\n", alarm.severity.name());
                assert!(text.contains(&first) && text.contains(hint.as_ref().unwrap()), "{first} in {text}");
                let data = &report["alarms"][place];
                assert_eq!(
                    [&data["kind"], &data["why"]["message"], &data["why"]["hint"]],
                    [alarm.kind.name(), &message, &hint.unwrap()]
                );
            }
        }
    }

    #[test]
    fn a_root_that_expires_soon_is_reported_with_the_command_that_replaces_it() {
        let status = |days: i64| v1::ClusterStatus {
            roots: vec![v1::Authority { not_after: days * 86_400, ..Default::default() }],
            ..Default::default()
        };
        let (soon, later) = (status(700), status(800));
        assert!(report_text(&soon).contains("certus cluster root rotate"), "{}", report_text(&soon));
        assert!(!report_text(&later).contains("certus cluster root rotate"));
        assert_eq!([&soon, &later].map(|status| Report::of(status).root_expires_soon), [true, false]);
    }
}
