//! The managers, the roots and issuers, the rotation of the root, and the cluster's settings.

use certus_client::view::alarms::{self, Severity};
use certus_client::view::format::{at, count, short_hash, short_node, thousands};
use certus_pki::{Certificate, Diagnostic, Lifetime};
use certus_wire::v1;

use super::overview;
use crate::page::{Block, Cell, Message, Page, Table, Tone};
use crate::visit::Visit;

pub(super) async fn show(visit: &Visit) -> Result<Page, Diagnostic> {
    let (status, list) = tokio::try_join!(visit.managers.status(), visit.managers.list())?;
    let mut alarms = alarms::of(&status);
    alarms.retain(|alarm| alarm.severity > Severity::Notice && overview::place(alarm.kind).1 == "/managers");
    let mut blocks =
        Vec::from_iter((!alarms.is_empty()).then(|| Block::Messages("", overview::messages_of(&alarms))));
    blocks.extend([
        Block::Table(visit.paged(managers(visit, &status, &list), None)),
        Block::Messages("Root rotation", rotation(visit, &status)),
        Block::Table(authorities(visit, &status)),
        Block::Facts("Settings", settings(visit, &status)),
    ]);
    Ok(Page {
        title: "Managers and rotation".to_owned(),
        command: visit.command("manager list", &[]),
        blocks,
    })
}

fn managers(visit: &Visit, status: &v1::ClusterStatus, list: &v1::ManagerList) -> Table {
    let row = |manager: &v1::Manager| {
        let state = status.manager_states.iter().find(|state| state.node == manager.node);
        let is_away = state.map_or(manager.away, |state| !state.answers);
        let (word, tone) = match (is_away, manager.leader, manager.voter) {
            (true, ..) => ("away", Tone::Bad),
            (_, true, _) => ("leader", Tone::Good),
            (_, _, true) => ("voter", Tone::Good),
            _ => ("no vote", Tone::Quiet),
        };
        vec![
            Cell::node(&manager.node, visit.cluster()),
            Cell::badge(word, tone),
            Cell::mono(&manager.address),
            Cell::new(state.map_or("", |state| &state.version)),
            Cell::number(manager.behind.map(thousands).unwrap_or_default()),
            Cell::time(state.and_then(|state| state.heard).unwrap_or_default(), visit.now),
            Cell::time(manager.joined_at, visit.now),
        ]
    };
    let headings = ["Manager", "State", "Address", "Version", "Entries behind", "Last contact", "Joined"];
    let mut rows = Vec::from_iter(list.managers.iter().map(row));
    rows.sort_by_key(|cells| cells[1].tone != Tone::Bad);
    Table { rows, ..Table::new("", &headings, "") }
}

fn rotation(visit: &Visit, status: &v1::ClusterStatus) -> Vec<Message> {
    let rotate =
        |options: &str| format!("`{}`", visit.command(&format!("cluster root rotate {options}"), &[]));
    let Some(rotation) = &status.rotation else {
        return vec![
            Message::new("none", Tone::Quiet, "The root was never replaced.")
                .detail(Some(rotate("--dry-run"))),
        ];
    };
    let began = at(rotation.began_at).relative_to(visit.now);
    let all = count(rotation.following + rotation.behind, "connected node");
    let following = format!("{} of {all} have the current root.", thousands(rotation.following));
    let mut messages = vec![match &rotation.replaced {
        Some(former) => {
            let end = at(rotation.finish_at).relative_to(visit.now);
            let text = format!(
                "Root {} was replaced {began}; the rotation is due to finish {end}.",
                short_hash(&former.key_hash)
            );
            Message::new("under way", Tone::Warning, &text).detail(Some(following)).detail(Some(
                match company_of(status) {
                    Some(company) if company.is_awaited => {
                        format!("It waits for the external CA's answer, or for {}", rotate("--undo"))
                    }
                    Some(company) if company.state == "signed" => rotate("--finish"),
                    _ => format!("{}, or `--undo`", rotate("--finish")),
                },
            ))
        }
        None => Message::new("finished", Tone::Good, &format!("The last rotation began {began}."))
            .detail(Some(following)),
    }];
    let lacks = |node: &v1::NodeBehind| {
        let why = match node.files {
            true => "has the new root, but has not written it to its applications' files",
            false => "does not have the new root yet",
        };
        Message::new("behind", Tone::Warning, &format!("`{}` {why}", short_node(&node.node)))
    };
    messages.extend(rotation.nodes_behind.iter().map(lacks));
    let waits = status.outstanding.as_ref().and_then(|outstanding| outstanding.finish_waits_for.as_ref());
    messages.extend(waits.filter(|waits| waits.count > 0).map(|waits| {
        let text = format!("It finishes after the renewal of {}.", count(waits.count, "certificate"));
        Message::new("waits", Tone::Quiet, &text).detail(Some(waits.names.join(", ")))
    }));
    messages
}

fn authorities(visit: &Visit, status: &v1::ClusterStatus) -> Table {
    let former = status.rotation.as_ref().and_then(|rotation| rotation.replaced.as_ref());
    let retiring = || status.outstanding.iter().flat_map(|outstanding| &outstanding.retiring);
    let row = |kind: &str, one: &v1::Authority| {
        let (state, tone) = match kind {
            _ if at(one.not_after) < visit.now => ("expired", Tone::Quiet),
            _ if former == Some(one) => ("replaced", Tone::Warning),
            _ if retiring().any(|issuers| issuers.key_hashes.contains(&one.key_hash)) => {
                ("retiring", Tone::Quiet)
            }
            _ => ("trusted", Tone::Good),
        };
        let key = Cell::mono(short_hash(&one.key_hash));
        vec![
            Cell::new(kind),
            key,
            Cell::prose(&one.subject),
            Cell::badge(state, tone),
            Cell::time(one.not_after, visit.now),
        ]
    };
    let rows = status.roots.iter().map(|root| row("root", root));
    let rows = rows.chain(status.adopted.iter().map(|root| row("imported CA", root)));
    let rows = rows.chain(company_of(status).and_then(|company| signature(visit, company)));
    let issuers = [
        ("intermediate CA for nodes", &status.issuers),
        ("intermediate CA for applications", &status.issuers_for_services),
    ];
    let issuers = issuers.into_iter().flat_map(|(kind, all)| all.iter().map(move |issuer| (kind, issuer)));
    let issuers = issuers.filter(|(_, issuer)| visit.now <= at(issuer.not_after));
    let rows = rows.chain(issuers.map(|(kind, issuer)| row(kind, issuer))).collect();
    Table {
        rows,
        ..Table::new("Roots and intermediate CAs", &["Kind", "Key", "Subject", "State", "Expires"], "")
    }
}

fn company_of(status: &v1::ClusterStatus) -> Option<&v1::CompanySignature> {
    status.root_state.as_ref()?.company.as_ref()
}

fn signature(visit: &Visit, company: &v1::CompanySignature) -> Option<Vec<Cell>> {
    let signed = Certificate::from_der(company.path.first()?).ok()?;
    let (state, tone) = match &company.state[..] {
        "signed" => ("presented", if company.alert.is_some() { Tone::Warning } else { Tone::Good }),
        "awaited" | "through_former_root" => ("of a previous root", Tone::Warning),
        "expired" => ("expired", Tone::Bad),
        _ => ("not presented", Tone::Bad),
    };
    Some(vec![
        Cell::new("external CA's signature"),
        Cell::mono(signed.key_hash().short()),
        Cell::prose(&signed.subject).below(format!("signed by {}", signed.issuer)),
        Cell::badge(state, tone),
        Cell::time(company.not_after, visit.now),
    ])
}

fn settings(visit: &Visit, status: &v1::ClusterStatus) -> Vec<(&'static str, Cell)> {
    let mut facts = Vec::new();
    if let Some(settings) = &status.settings {
        let [leaf, operator, issuer] =
            [settings.leaf_lifetime_secs, settings.operator_lifetime_secs, settings.issuer_lifetime_secs]
                .map(Lifetime::from_secs);
        facts.push((
            "Lifetimes",
            format!(
                "{leaf} for nodes and applications, {operator} for operators, {issuer} for intermediate CAs"
            ),
        ));
        facts.push(("Key type", settings.key_type.clone()));
    }
    let ago = |secs| at(secs).relative_to(visit.now);
    if let Some(root) = &status.root_state {
        let offline = format!("offline; issuing ends {}", ago(root.issuing_until));
        let online = if root.key_uri.is_empty() { "in the cluster" } else { &root.key_uri };
        facts.push(("Root key", if root.offline { offline } else { online.to_owned() }));
    }
    let outside = company_of(status).filter(|company| !company.outside.is_empty());
    facts.extend(outside.map(|company| ("Names that the external CA excludes", company.outside.join(", "))));
    facts.push((
        "Last backup",
        match status.last_backup_at {
            Some(made @ 1..) => ago(made),
            _ => "none recorded: `certus cluster backup FILE`".to_owned(),
        },
    ));
    facts.push((
        "Webhook",
        match &status.webhook {
            Some(v1::WebhookStatus { fault: Some(why), failing_since, .. }) => {
                format!("{} (first {})", why.message, ago(*failing_since))
            }
            Some(webhook) => format!("set {} by {}", ago(webhook.set_at), short_node(&webhook.by)),
            None => "none: `certus cluster set --notify-file FILE`".to_owned(),
        },
    ));
    facts.into_iter().map(|(label, text)| (label, Cell::prose(text))).collect()
}
