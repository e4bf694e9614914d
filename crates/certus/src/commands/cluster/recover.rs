//! `certus cluster recover`: continues the cluster with one remaining manager.

use certus_cli::args::Recover;
use certus_cli::context::Context;
use certus_cli::events::effects;
use certus_cli::events::steps::{self, StepData};
use certus_cli::output::terminal::Exit;
use certus_pki::{Diagnostic, error_code};
use certus_runtime::clock::system_clock;
use certus_server::EffectReport;
use certus_server::managers::recover::{self, RecoveryPreview};
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    manager: String,
    generation: u64,
    revision: u64,
    voters_before: usize,
    applied: Option<u64>,
    last_entry: Option<u64>,
    given_up: Vec<Other>,
    effects: Vec<EffectReport>,
    /// The steps that are left once the manager runs.
    steps: Vec<StepData>,
}

#[derive(Serialize)]
struct Other {
    member: u64,
    /// The manager's identity; `None` if it is not on record.
    identity: Option<String>,
    address: String,
}

pub(crate) async fn run(context: &Context, args: Recover) -> Result<Exit, Diagnostic> {
    let data_dir = context.data_dir(args.data_dir, "manager")?;
    let preview = recover::preview(&data_dir)?;
    context.terminal.info(&preview_text(&preview));
    let is_other = |name: &String| preview.others.iter().any(|(member, _)| preview.name(*member) == *name);
    if let Some(unknown) = args.abandon.iter().find(|name| !is_other(name)) {
        let text = format!("{unknown} is not one of the lost managers");
        return Err(
            Diagnostic::new(error_code::USAGE, text).hint("use an id from the list above with --abandon")
        );
    }
    preview.refuse_if_others_answer(&args.abandon, &system_clock()).await?;
    for abandoned in &args.abandon {
        context.terminal.note(&format!(
            "{abandoned} still answers: until you stop it, there are two clusters with one name, and nodes or commands \
             that reach it use the wrong one"
        ));
    }
    if args.dry_run {
        return Ok(effects::report_dry_run(context, &EffectReport::all(&preview.effects)));
    }
    if !args.yes {
        context.terminal.info(effects::lines(&EffectReport::all(&preview.effects)).trim_start());
    }
    if !args.yes && !confirmed(context)? {
        return Err(Diagnostic::new(error_code::USAGE, "nothing was changed")
            .hint("add --yes to continue without a prompt"));
    }
    let recovered = recover::recover(&data_dir, system_clock()).await?;
    let names = &recovered.preview.names;
    let other = |(member, address): &(u64, String)| Other {
        member: *member,
        identity: names.get(member).map(ToString::to_string),
        address: address.clone(),
    };
    let report = Report {
        manager: recovered.preview.manager.to_string(),
        generation: recovered.epoch.generation,
        revision: recovered.epoch.revision,
        voters_before: recovered.preview.voters,
        applied: recovered.preview.applied,
        last_entry: recovered.preview.last,
        given_up: recovered.preview.others.iter().map(other).collect(),
        effects: EffectReport::all(&recovered.preview.effects),
        steps: steps::data(&recovered.checklist.steps),
    };
    let text =
        || format!("recovered {}   now the only voter{}", report.manager, effects::lines(&report.effects));
    context.terminal.report(&report, text);
    context.terminal.info(&format!(
        "\nnext      certus manager start --data-dir {}\nthen      certus approve --restored   records the certificates and revocations that only nodes know{}",
        certus_client::files::in_shell(&data_dir),
        steps::lines(&recovered.checklist.steps, 9)
    ));
    Ok(Exit::Done)
}

fn preview_text(preview: &RecoveryPreview) -> String {
    let number = |index: Option<u64>| index.map_or_else(|| "none".to_owned(), |index| index.to_string());
    let (term, leader) = preview.last_term;
    let mut lines = vec![
        format!("remaining {}   of {} voters", preview.manager, preview.voters),
        format!(
            "keeps     this manager's data (epoch {}; Raft log: {} applied, {} stored, last term {term}.{leader})",
            preview.epoch,
            number(preview.applied),
            number(preview.last)
        ),
    ];
    for (member, address) in &preview.others {
        let address = if address.is_empty() { "no address" } else { address };
        lines.push(format!("lost      {} ({address})", preview.name(*member)));
    }
    lines.push(
        "          and everything that only these managers had stored: certificates, tokens, revocations, \
         blocks"
            .to_owned(),
    );
    lines.push(
        "warning   never start a lost manager again: you would have two clusters with one name.".to_owned(),
    );
    lines.push("          Run `systemctl disable --now certus-manager` on their machines".to_owned());
    lines.join("\n")
}

fn confirmed(context: &Context) -> Result<bool, Diagnostic> {
    if !context.terminal.can_ask() {
        return Ok(false);
    }
    let answer =
        inquire::Confirm::new("Continue the cluster with this manager alone?").with_default(false).prompt();
    answer.map_err(|_| {
        Diagnostic::new(error_code::USAGE, "there was no answer")
            .hint("add --yes to continue without a prompt")
    })
}
