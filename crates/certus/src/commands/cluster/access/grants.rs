//! `certus access grant` and `certus access revoke`.

use certus_cli::args::{GrantAccess, RevokeAccess};
use certus_cli::context::Context;
use certus_cli::events::enforcement::{self, EnforcementData};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_pki::{AccessTarget, Diagnostic, Lifetime, ServiceName};
use certus_runtime::clock::duration;
use certus_wire::access::rule_from_wire;
use certus_wire::v1;
use serde::Serialize;

use crate::commands::cluster::apply::bad_answer;

#[derive(Serialize)]
struct Report {
    /// The new grant, or those that were ended.
    grants: Vec<GrantData>,
    notes: Vec<String>,
    enforcement: EnforcementData,
}

#[derive(Serialize)]
struct GrantData {
    to: String,
    from: String,
    until: Option<String>,
    reason: String,
    granted_by: String,
}

pub(super) async fn grant(context: &Context, args: GrantAccess) -> Result<Exit, Diagnostic> {
    let GrantAccess { who: from, to: service, account, lifetime, reason, timeout } = args;
    let to = AccessTarget { service, account };
    let request =
        v1::GrantAccessRequest { from, to: to.to_string(), lifetime_secs: Some(lifetime.secs()), reason };
    change(context, request, timeout).await
}

pub(super) async fn revoke(context: &Context, args: RevokeAccess) -> Result<Exit, Diagnostic> {
    let to = args
        .to
        .map(|service| AccessTarget { service, account: args.account }.to_string())
        .unwrap_or_default();
    change(context, v1::GrantAccessRequest { from: args.who, to, ..Default::default() }, args.timeout).await
}

async fn change(
    context: &Context,
    request: v1::GrantAccessRequest,
    timeout: Lifetime,
) -> Result<Exit, Diagnostic> {
    let (managers, lifetime) = (context.managers().await?, request.lifetime_secs.map(Lifetime::from_secs));
    let v1::GrantAccessReply { epoch, grants, mut notes } = managers.grant_access(request).await?;
    let waited = enforcement::wait(&managers, epoch.unwrap_or_default(), duration(timeout)).await;
    let enforced = waited.map_err(|why| why.after("the change is made", "certus access list"))?;
    if lifetime.is_none() && !enforced.offline.is_empty() {
        notes.push(
            "an offline worker keeps the grant until it reconnects, or until the grant's end".to_owned(),
        );
    }
    let data = |v1::AccessGrant { rule, reason, by }| {
        let (to, rule) = rule_from_wire(&rule.unwrap_or_default()).map_err(bad_answer)?;
        let (to, until) = (format!("{}{to}", ServiceName::PREFIX), rule.until.map(|until| until.to_string()));
        Ok(GrantData { to, from: rule.from.to_string(), until, reason, granted_by: by })
    };
    let grants = grants.into_iter().map(data).collect::<Result<_, Diagnostic>>()?;
    let report = Report { grants, notes, enforcement: EnforcementData::of(&enforced) };
    context.terminal.report(&report, || {
        let line = |GrantData { to, from, until, .. }: &GrantData| match lifetime.zip(until.as_ref()) {
            Some((lifetime, until)) => format!("granted   {from} -> {to}   for {lifetime}, until {until}"),
            None => format!("revoked   {from} -> {to}"),
        };
        let lines = report.grants.iter().map(line).chain([enforcement::enforced(&enforced, format::now())]);
        Vec::from_iter(lines.chain(report.notes.iter().map(|note| format!("note: {note}")))).join("\n")
    });
    Ok(enforcement::exit_of(Some(&enforced), &[]))
}
