//! Lists what this user may connect to, and says what she lacks for the rest.

use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, table};
use certus_pki::{Diagnostic, GroupName, San, SpiffeId, error_code};
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct List {
    targets: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    /// The argument for `certus connect`.
    to: String,
    /// The groups by which she is admitted; empty for another kind of rule.
    groups: Vec<String>,
    until: Option<String>,
    /// `None` for a listener without a service.
    replicas_up: Option<usize>,
}

pub(super) async fn list(context: &Context) -> Result<Exit, Diagnostic> {
    let mut targets = context.managers().await?.targets("").await?;
    targets.sort_by(|first, second| first.to.cmp(&second.to));
    targets.dedup_by(|next, kept| next.to == kept.to);
    let entry = |target: &v1::Target| Entry {
        to: target.to.clone(),
        groups: target.group.split_whitespace().map(str::to_owned).collect(),
        until: target.until.map(format::rfc3339),
        replicas_up: target
            .transport
            .is_empty()
            .then(|| target.replicas.iter().filter(|replica| replica.is_up()).count()),
    };
    let report = List { targets: targets.iter().map(entry).collect() };
    context.terminal.report(&report, || {
        if targets.is_empty() {
            return format!(
                "no service admits you; to see what one needs: {}",
                context.next_command("connect SERVICE")
            );
        }
        let row = |(entry, target): (&Entry, &v1::Target)| {
            vec![
                entry.to.clone(),
                if target.group.is_empty() { "your id".to_owned() } else { target.group.clone() },
                target.until.map_or("-".to_owned(), |until| format::at(until).relative_to(format::now())),
                entry.replicas_up.map_or("-".to_owned(), |up| up.to_string()),
            ]
        };
        table(&["TO", "ADMITTED BY", "ENDS", "REPLICAS UP"], report.targets.iter().zip(&targets).map(row))
    });
    Ok(Exit::Done)
}

/// The words for one kind of target.
pub(crate) struct Denial {
    pub(crate) message: String,
    /// The value of `--to` in a grant, and the options after it.
    pub(crate) to: String,
    /// The list that decides if the cluster's rules do not.
    pub(crate) own_list: String,
}

/// Returns the error for a `target` that refuses the user `own`, whose certificate has `names`.
pub(crate) fn refusal(
    context: &Context,
    target: &v1::Target,
    own: &SpiffeId,
    names: &[San],
    Denial { message, to, own_list }: Denial,
) -> Diagnostic {
    let (lacks, login) = (&target.lacks, context.has_sso(own).then(|| context.next_command("login")));
    let groups = Vec::from_iter(GroupName::all_in(names).map(|group| group.to_string()));
    let groups =
        if groups.is_empty() { "no group".to_owned() } else { format!("the groups {}", groups.join(", ")) };
    let mut why = Diagnostic::new(error_code::NOT_ALLOWED, message)
        .fact("you are", format!("{}, with {groups}", own.id));
    if let Some(end) = target.until {
        why = why.fact("ended", format!("your access, at {}", format::at(end)));
    }
    let rule = match target.follows_rules {
        true => "a rule or a grant for you".to_owned(),
        false => format!("an entry in {own_list}"),
    };
    let wanted = lacks.iter().cloned().chain([rule]);
    let by_group = login
        .filter(|_| !lacks.is_empty())
        .map(|login| format!("if you were given such a group since your login, run: {login}. "));
    let by_admin = match target.follows_rules {
        true => format!(
            "An admin can run: certus access grant client/{} --to {to} --for 2h --reason TEXT",
            own.id
        ),
        false => format!("An admin can add {own} to {own_list}"),
    };
    why.fact("you lack", Vec::from_iter(wanted).join(", or ")).hint(match by_group {
        Some(by_group) => by_group + &by_admin,
        None => by_admin.replacen("An", "an", 1),
    })
}
