//! `certus cluster status`: shows the managers, the issuers and the health of the cluster.

mod keys;
mod no_majority;
mod outstanding;
mod programs;
mod rotation;

use std::cmp::Reverse;

use certus_cli::context::{Context, login_url};
use certus_cli::events::enforcement::{GAPS_SHOWN, GapData, away, details};
use certus_cli::events::steps::{self, StepData};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, shown_label};
use certus_client::view::alarms::{self, Alarm, Kind, Severity, bare_ids, expiring_root};
use certus_client::view::node_state::{NodeState, ahead, refusal, refusal_advice};
use certus_client::view::restore;
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_wire::v1;
use serde::Serialize;

use crate::commands::approve::restored::RestoreData;
use crate::commands::cluster::autolock::plaintext_managers;
use crate::commands::cluster::company::{self, CompanyData};
use crate::commands::cluster::policy::SettingsData;
use crate::commands::cluster::policy::webhook::{self, WebhookData};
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
    /// The services that lack a replica.
    services: Vec<GapData>,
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

/// The most offline workers that are shown.
const NAMED_MAX: usize = 20;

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

fn report_text(status: &v1::ClusterStatus) -> String {
    let now = format::at(status.now);
    let epoch = status.epoch.unwrap_or_default();
    let mut lines = Vec::new();
    let mut line = |label: &str, value: String| lines.push(format!("{label:<10} {value}"));
    let (label, value) = verdict(status);
    line(label, value);
    let founded = format::at(status.founded_at);
    line("cluster", format!("{}, created {} ({})", status.cluster, founded.relative_to(now), founded.date()));
    if let Some(why) = &status.undecided {
        line("alert", why.message.clone());
        for fact in &why.facts {
            line("", format!("{}: {}", shown_label(&fact.label), fact.value));
        }
        line("", why.hint.clone().unwrap_or_default());
    }
    let mut faults = of_kinds(status, &Kind::TRIALS);
    // The fault of the issuers' token is also that of the trial to issue.
    let mut of_tokens = of_kinds(status, &[Kind::TokenFails]);
    of_tokens.retain(|own| faults.iter().all(|fault| fault.diagnostic.message != own.diagnostic.message));
    faults.extend(of_tokens);
    for alarm in &faults {
        line("alert", alarm.diagnostic.message.clone());
        details(&alarm.diagnostic).for_each(|detail| line("", detail));
    }
    for root in &status.roots {
        line("root", authority(root, now));
    }
    if let Some(why) = expiring_root(status) {
        line("alert", format!("{}: certus cluster root rotate", why.message));
    }
    for (label, value) in rotation::text(status, now) {
        line(label, value);
    }
    for (label, value) in status.root_state.iter().flat_map(|root| &root.company).flat_map(company::text) {
        line(label, value);
    }
    if let Some(adopted) = &status.adopted {
        line("imported", format!("{}: certus cert list --adopted", authority(adopted, now)));
    }
    for value in keys::intermediates(status, now) {
        line("CA", value);
    }
    for value in outstanding::retiring(status, now) {
        line("retiring", value);
    }
    if let Some((kind, why)) = bare_ids(status) {
        line(if kind == Kind::SubjectUnsafe { "alert" } else { "subject" }, why.message);
        for (label, value) in why.facts {
            line("", format!("{label}: {value}"));
        }
        line("", why.hint.unwrap_or_default());
    }
    for (label, value) in root_text(status, now) {
        line(label, value);
    }
    for manager in &status.managers {
        line("manager", format!("{manager}   {}", manager_text(status, manager, now)));
    }
    let connected = status.connected_count.max(status.connected.len() as u64);
    line(
        "nodes",
        format!("{} in all, counting operators; {} connected", status.nodes, count(connected, "worker")),
    );
    if status.service_count > 0 {
        line("services", format!("{}: certus service list", status.service_count));
    }
    let behind: Vec<String> = status
        .connected
        .iter()
        .filter(|node| certus_wire::epoch(node.enforced.as_ref()) < certus_wire::epoch(Some(&epoch)))
        .map(|node| format::short_node(&node.node))
        .collect();
    if !behind.is_empty() {
        line("behind", format!("{}: the latest change is not enforced there yet", behind.join(", ")));
    }
    if let Some([nodes, remedy]) = ahead(&status.connected, epoch.generation) {
        line("alert", nodes);
        line("", remedy);
    }
    for (label, alarms) in [
        ("expired", of_kinds(status, &[Kind::ServiceExpired])),
        ("alert", of_kinds(status, &Kind::GAPS)),
        ("service", of_kinds(status, &Kind::REPLICAS)),
        ("route", of_kinds(status, &Kind::ROUTES)),
    ] {
        for alarm in alarms.iter().take(GAPS_SHOWN) {
            line(label, alarm.diagnostic.message.clone());
            details(&alarm.diagnostic).for_each(|detail| line("", detail));
        }
        if alarms.len() > GAPS_SHOWN {
            line("", format!("and {} more; --json has them", alarms.len() - GAPS_SHOWN));
        }
    }
    for manager in status.failing_routes.iter().flat_map(|list| &list.managers_missing) {
        line(
            "unknown",
            format!(
                "the connection failures of nodes that are connected to manager {}",
                format::short_node(manager)
            ),
        );
    }
    for node in &status.overdue {
        let id = format::short_node(&node.node);
        let due = format::at(node.renew_by).relative_to(now);
        match node.not_after.map(format::at).filter(|end| *end < now) {
            Some(end) => {
                let back = NodeState::Expired.advice(&node.node).unwrap_or_default();
                line("expired", format!("{id}   its certificate expired {}: {back}", end.relative_to(now)));
            }
            None => line("overdue", format!("{id}   its renewal was due {due}: check its log")),
        }
    }
    if status.overdue.iter().any(|node| node.not_after.is_some_and(|end| format::at(end) < now)) {
        line("", "if nodes no longer exist: certus node remove --expired 1d".to_owned());
    }
    if !status.offline.is_empty() {
        let named = status.offline.iter().take(NAMED_MAX).map(|offline| away(offline, now));
        let more = status.offline.len().saturating_sub(NAMED_MAX);
        let more =
            if more > 0 { format!(" and {more} more: certus node list --offline") } else { String::new() };
        line("offline", format!("{}{more}", named.collect::<Vec<_>>().join(", ")));
    }
    if let Some(text) = alarms::missed_rotation(status) {
        line("alert", text);
    }
    for refused in &status.refused {
        line("refused", format!("{}   {}", format::short_node(&refused.node), refusal(refused, now)));
        line("", refusal_advice(refused).unwrap_or_default());
    }
    let are_services_late = !of_kinds(status, &[Kind::ServiceExpired, Kind::ServicesOverdue]).is_empty();
    if status.overdue.is_empty() && !are_services_late && !alarms::nobody_issues(status) {
        line("renewals", "none overdue".to_owned());
    }
    for (label, value) in status.outstanding.iter().flat_map(outstanding::text) {
        line(label, value);
    }
    for (label, value) in programs::text(status, now) {
        line(label, value);
    }
    if let Some(alert) = &status.older_data {
        let hint = alert.hint.as_deref().unwrap_or_default();
        line("alert", format!("{}: {hint}", alert.message));
    }
    for copied in &status.copied {
        let node = format::short_node(&copied.node);
        let from = copied.addresses.join(" and ");
        line("copied", format!("{node}   used by two machines, {from}: stop the copy"));
    }
    match status.last_backup_at {
        Some(0) => line("backup", "none yet: certus cluster backup FILE".to_owned()),
        Some(at) => {
            line("backup", format!("{} ({})", format::at(at).relative_to(now), format::at(at).date()))
        }
        None => {}
    }
    if let Some(set) = &status.webhook {
        line("webhook", webhook::text(set, now));
    }
    if !status.unrecorded.is_empty() {
        let certs = count(status.unrecorded.len() as u64, "certificate");
        line(
            "unknown",
            format!(
                "{certs} in use but not in the database: certus cert list --unknown, certus approve --restored"
            ),
        );
    }
    for why in status.unlisted.iter().map(restore::unlisted) {
        line("alert", why.message);
        line("", why.hint.unwrap_or_default());
    }
    if let Some(state) = &status.restore {
        if state.is_drill {
            line("drill", "this manager has no webhook, and serves no node of the real cluster".to_owned());
        }
        let alerts = restore::waits(state)
            .into_iter()
            .chain(state.suspect_managers.iter().map(|node| restore::suspect_manager(node)))
            .chain(state.roots.iter().map(restore::returned_root));
        for (label, why) in alerts
            .map(|why| ("alert", why))
            .chain(restore::held_admins(state).filter(|_| !state.is_pending).map(|why| ("held", why)))
            .chain(state.former.iter().map(|one| ("previous", restore::former(one))))
        {
            line(label, why.message);
            line("", why.hint.unwrap_or_default());
        }
    }
    if status.kept > 0 {
        let kept = count(status.kept.into(), "revocation");
        let at_least = if status.kept as usize >= certus_wire::KEPT_AT_ONCE { "at least " } else { "" };
        line(
            "alert",
            format!("nodes report {at_least}{kept} that the managers have lost: certus approve --restored"),
        );
    }
    lines.join("\n")
}

/// Returns the first line: whether anything needs attention.
fn verdict(status: &v1::ClusterStatus) -> (&'static str, String) {
    let alarms = alarms::of(status);
    let worst = alarms
        .iter()
        .filter(|alarm| alarm.severity > Severity::Notice)
        .min_by_key(|alarm| Reverse(alarm.severity));
    match (worst, certus_client::view::steps::of(status).len() as u64) {
        (Some(alarm), _) => (alarm.severity.name(), alarm.diagnostic.message.clone()),
        (None, 0) => ("healthy", "no warnings".to_owned()),
        (None, tasks) => ("healthy", format!("no warnings, and {} below", count(tasks, "open task"))),
    }
}

fn of_kinds(status: &v1::ClusterStatus, kinds: &[Kind]) -> Vec<Alarm> {
    alarms::of(status).into_iter().filter(|alarm| kinds.contains(&alarm.kind)).collect()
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
    if let Some(alert) = &state.alert {
        let hint = alert.hint.as_deref().unwrap_or_default();
        lines.push(("alert", format!("{}: {hint}", alert.message)));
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
        let alarms_of = |kinds| {
            let all = of_kinds(status, kinds).into_iter();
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
            services: alarms_of(&Kind::REPLICAS),
            steps: steps::data(certus_client::view::steps::of(status)),
            healthy: alarms::of(status).iter().all(|alarm| alarm.severity == Severity::Notice),
            webhook: status.webhook.as_ref().map(WebhookData::of),
            login_url: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
