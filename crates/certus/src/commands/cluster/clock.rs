//! `certus cluster clock`: shows the managers' clocks, or declares them right.

use certus_cli::args::Clock;
use certus_cli::context::Context;
use certus_cli::events::enforcement::details;
use certus_cli::events::steps::{self, StepData};
use certus_cli::local::manager::LocalManager;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::view::alarms::{self, Kind};
use certus_pki::Diagnostic;
use certus_runtime::clock::system_clock;
use certus_server::AcceptedClocks;
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct Clocks {
    /// The time of the last change.
    cluster_time: Option<String>,
    managers: Vec<ManagerClock>,
}

#[derive(Serialize)]
struct ManagerClock {
    manager: String,
    /// `None` if it does not answer.
    now: Option<String>,
    fault: Option<String>,
}

#[derive(Serialize)]
struct Accepted {
    now: String,
    /// The cluster's time before, if it was set back.
    set_back_from: Option<String>,
    steps: Vec<StepData>,
}

pub(crate) async fn run(context: &Context, clock: Clock) -> Result<Exit, Diagnostic> {
    if !clock.accept {
        return show(context).await;
    }
    let (accepted, checklist) = match clock.data_dir {
        Some(data_dir) => (accept_here(&data_dir).await?, v1::Checklist::default()),
        None => {
            let managers = context.managers().await?;
            let v1::AcceptClocksReply { now, set_back_from } = managers.accept_clocks().await?;
            (AcceptedClocks { now, set_back_from }, steps::fetch(&managers).await)
        }
    };
    let report = Accepted {
        now: format::rfc3339(accepted.now),
        set_back_from: accepted.set_back_from.map(format::rfc3339),
        steps: steps::data(&checklist.steps),
    };
    context.terminal.report(&report, || {
        let set_back = match &report.set_back_from {
            Some(from) => format!(
                "from {from}. Managers and nodes replace their future-dated certificates automatically; \
                 start any that are stopped. A manager whose intermediate CA expired meanwhile must join \
                 again. `certus cluster status` then shows the remaining tasks. If your own certificate is \
                 future-dated, run on a manager's machine: certus cluster operators create --data-dir DIR"
            ),
            None => "no: the cluster's time was not ahead".to_owned(),
        };
        format!("accepted  {}\nset back  {set_back}{}", report.now, steps::lines(&checklist.steps, 9))
    });
    Ok(Exit::Done)
}

/// Asks the manager on this machine, or changes its data if it is stopped.
async fn accept_here(data_dir: &std::path::Path) -> Result<AcceptedClocks, Diagnostic> {
    let manager = LocalManager::at(data_dir.to_owned())?;
    match manager.readiness().await {
        Some(_) => manager.post("/clock/accept", String::new()).await,
        None => certus_server::accept_clock_of_stopped(data_dir, system_clock()).await,
    }
}

async fn show(context: &Context) -> Result<Exit, Diagnostic> {
    let status = context.managers().await?.status().await?;
    let clock_of = |state: &v1::ManagerState| ManagerClock {
        manager: state.node.clone(),
        now: state.health.as_ref().map(|health| format::rfc3339(health.now)),
        fault: state.health.as_ref().and_then(|health| Some(health.clock_fault.as_ref()?.message.clone())),
    };
    let times = status.manager_states.iter().filter_map(|state| Some(state.health.as_ref()?.cluster_time));
    let report = Clocks {
        cluster_time: times.max().map(format::rfc3339),
        managers: status.manager_states.iter().map(clock_of).collect(),
    };
    let mut faults = alarms::of(&status);
    faults.retain(|alarm| alarm.kind == Kind::ClockWrong);
    context.terminal.report(&report, || {
        let verdict = if faults.is_empty() { "no clock fault is reported" } else { "a clock is wrong" };
        let mut lines = vec![verdict.to_owned(), format!("here      {}", format::now())];
        for clock in &report.managers {
            let now = clock.now.as_deref().unwrap_or("unknown: the manager is unreachable");
            lines.push(format!("{:<9} {now}", format::short_node(&clock.manager)));
        }
        lines.extend(
            report.cluster_time.iter().map(|at| format!("cluster   {at}, the time of its last change")),
        );
        for alarm in &faults {
            lines.push(format!("alert     {}", alarm.diagnostic.message));
            lines.extend(details(&alarm.diagnostic).map(|detail| format!("          {detail}")));
        }
        lines.join("\n")
    });
    Ok(if faults.is_empty() { Exit::Done } else { Exit::Problems })
}
