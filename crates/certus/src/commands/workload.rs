//! `certus workload`: the rules that say on which workers a workload may run.

use certus_cli::args::{AllowWorkload, ForbidWorkload, WorkloadCommand};
use certus_cli::context::Context;
use certus_cli::events::enforcement::{EnforcementData, enforced, exit_of, wait_for_withdrawal};
use certus_cli::events::{confirmation, effects};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table, thousands};
use certus_client::view::workload::WorkloadState;
use certus_pki::{ClusterName, Diagnostic, NodeId, Serial, error_code};
use certus_server::EffectReport;
use certus_wire::v1::{self, preview_request};
use serde::Serialize;

/// The workers that a row of the table names.
const WORKERS_SHOWN: usize = 3;

#[derive(Serialize)]
struct Rules {
    rules: Vec<Rule>,
}

#[derive(Serialize)]
struct Rule {
    workload: String,
    spiffe_id: String,
    on: String,
    by: String,
    allowed_at: String,
    suspended_at: Option<String>,
    state: WorkloadState,
    /// The number of workers that have a valid certificate by this rule, and the first of them.
    running: u64,
    workers: Vec<String>,
}

#[derive(Serialize)]
struct Forbidden {
    workload: String,
    serials: Vec<String>,
    revision: u64,
    lists_behind: Vec<String>,
    lists_final: Vec<String>,
    effects: Vec<EffectReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enforcement: Option<EnforcementData>,
}

pub(crate) async fn run(context: &Context, command: WorkloadCommand) -> Result<Exit, Diagnostic> {
    match command {
        WorkloadCommand::Allow(args) => allow(context, &args).await,
        WorkloadCommand::Forbid(args) => forbid(context, &args).await,
        WorkloadCommand::List => list(context).await,
        WorkloadCommand::Confirm { unchanged_since, incidents, dry_run } => {
            let kind = confirmation::Kind::WorkloadRules;
            confirmation::by_time(context, kind, unchanged_since, incidents.incident, dry_run).await
        }
    }
}

async fn allow(context: &Context, args: &AllowWorkload) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let request = request(managers.cluster(), &args.name, &args.on)?;
    let rules = managers.allow_workload(request.clone()).await?;
    context.terminal.report(&data(managers.cluster(), &rules), || {
        let id = spiffe_id(managers.cluster(), &request.workload);
        format!("allowed   {id} on {}\n{}", request.nodes.join(", "), text(&rules))
    });
    Ok(Exit::Done)
}

async fn list(context: &Context) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let rules = managers.workload_rules("").await?;
    context.terminal.report(&data(managers.cluster(), &rules), || match rules.is_empty() {
        true => "no workload is allowed; add one: certus workload allow NAME --on WORKER".to_owned(),
        false => format!("{}\n{}", text(&rules), count(rules.len() as u64, "rule")),
    });
    Ok(Exit::Done)
}

async fn forbid(context: &Context, args: &ForbidWorkload) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let request = request(managers.cluster(), &args.name, &args.on)?;
    if args.dry_run {
        return effects::dry_run(context, &managers, preview_request::Kind::ForbidWorkload(request)).await;
    }
    let reply = managers.forbid_workload(request.clone()).await?;
    let epoch = reply.epoch.unwrap_or_default();
    let enforcement =
        wait_for_withdrawal(&managers, epoch, &reply.certs, args.wait.then_some(args.timeout)).await?;
    let serials = reply.certs.iter().filter_map(|id| Serial::from_be_bytes(&id.serial));
    let short = |managers: &[String]| managers.iter().map(|manager| format::short_node(manager)).collect();
    let report = Forbidden {
        workload: request.workload,
        serials: serials.map(|serial| serial.to_string()).collect(),
        revision: epoch.revision,
        lists_behind: short(&reply.lists_behind),
        lists_final: short(&reply.lists_final),
        effects: effects::of(&reply.effects),
        enforcement: enforcement.as_ref().map(EnforcementData::of),
    };
    context.terminal.report(&report, || {
        let id = spiffe_id(managers.cluster(), &report.workload);
        let revoked = count(report.serials.len() as u64, "certificate");
        let enforced = enforcement.as_ref().map(|reply| format!("\n{}", enforced(reply, format::now())));
        let more = enforced.unwrap_or_default() + &effects::lines(&report.effects);
        format!("forbidden {id}   {revoked} revoked{more}")
    });
    if !args.on.is_empty() {
        let rules = managers.workload_rules(&report.workload).await.unwrap_or_default().into_iter();
        let left: Vec<String> =
            rules.filter(|rule| rule.workload == report.workload).map(|rule| rule.nodes).collect();
        if !left.is_empty() {
            context.terminal.note(&format!(
                "other rules still allow {} on {}",
                report.workload,
                left.join(", ")
            ));
        }
    }
    Ok(exit_of(enforcement.as_ref(), &report.effects))
}

/// Checks the arguments, and shortens each to its last part, which the protocol takes.
pub(super) fn request(
    cluster: &ClusterName,
    name: &str,
    on: &[String],
) -> Result<v1::WorkloadRequest, Diagnostic> {
    let prefix = format!("spiffe://{cluster}/");
    let last_part = |text: &str, role: &str| {
        let path = text.strip_prefix(&prefix).unwrap_or(text);
        path.strip_prefix(role).unwrap_or(text).to_owned()
    };
    let invalid = |what: &str, expected: String, text: &str| {
        Diagnostic::new(error_code::USAGE, format!("this is not {what}"))
            .compared(expected, certus_pki::escape::shorten(text, 100))
            .hint("certus workload allow db --on 'db-*'")
    };
    let workload = last_part(name, "workload/");
    if workload.parse::<NodeId>().is_err() {
        return Err(invalid("the name of a workload", format!("db, or {prefix}workload/db"), name));
    }
    let mut nodes = Vec::new();
    for text in on {
        let pattern = last_part(text, "worker/");
        let example = pattern.strip_suffix('*').map_or_else(|| pattern.clone(), |start| format!("{start}0"));
        if example.parse::<NodeId>().is_err() {
            let expected = format!("db-1, db-*, worker/db-* or {prefix}worker/db-*");
            return Err(invalid("a pattern of workers", expected, text));
        }
        if !nodes.contains(&pattern) {
            nodes.push(pattern);
        }
    }
    Ok(v1::WorkloadRequest { workload, nodes })
}

fn spiffe_id(cluster: &ClusterName, workload: &str) -> String {
    format!("spiffe://{cluster}/workload/{workload}")
}

fn data(cluster: &ClusterName, rules: &[v1::WorkloadRule]) -> Rules {
    let rule = |rule: &v1::WorkloadRule| {
        let running = rule.running.clone().unwrap_or_default();
        Rule {
            workload: rule.workload.clone(),
            spiffe_id: spiffe_id(cluster, &rule.workload),
            on: rule.nodes.clone(),
            by: rule.by.clone(),
            allowed_at: format::rfc3339(rule.allowed_at),
            suspended_at: rule.suspended_at.map(format::rfc3339),
            state: WorkloadState::of_rule(rule),
            running: running.count,
            workers: running.names,
        }
    };
    Rules { rules: rules.iter().map(rule).collect() }
}

fn text(rules: &[v1::WorkloadRule]) -> String {
    let now = format::now();
    let rows = rules.iter().map(|rule| {
        let v1::Names { count, names } = rule.running.clone().unwrap_or_default();
        let running = match names.get(..WORKERS_SHOWN).filter(|_| count > WORKERS_SHOWN as u64) {
            Some(first) => format!("{}, … {} in all", first.join(", "), thousands(count)),
            None if names.is_empty() => "none".to_owned(),
            None => names.join(", "),
        };
        let suspended = rule.suspended_at.map(|at| format!("suspended {}", format::at(at).relative_to(now)));
        vec![
            rule.workload.clone(),
            rule.nodes.clone(),
            running,
            format::short_node(&rule.by),
            format::at(rule.allowed_at).relative_to(now),
            suspended.unwrap_or_else(|| WorkloadState::of_rule(rule).as_str().to_owned()),
        ]
    });
    table(&["WORKLOAD", "ON", "WORKERS", "BY", "ALLOWED", "STATE"], rows)
}
