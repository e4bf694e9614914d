//! `certus cert renew`: renews certificates of a CA in files, with the same names and lifetime.

use std::collections::{BTreeMap, BTreeSet};

use certus_cadir::{
    ALL_LISTS, Access, CaDir, CertStatus, Inventory, Issued, PlannedRenewal, RenewalPlan, RenewalSigners,
    Renewed, RenewedBy, Secrets, Selection, Signing, SkipReason,
};
use certus_cli::args::Renew;
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count, table};
use certus_client::files::in_shell;
use certus_pki::{Diagnostic, Explain, UnixTime, error_code};
use serde::Serialize;

use crate::commands::ca::created::{CreatedCertificate, created_leaf, created_text, note_limits};
use crate::commands::ca::crl::{ListUpdate, command, has_current_lists, update_lists};
use crate::commands::ca::dependents::names;
use ca_expiry::CaExpiry;
use notes::{note_extensions, note_other_issuer, note_same_keys};

mod ca_expiry;
mod notes;

#[derive(Serialize)]
struct Report {
    made: Vec<CreatedCertificate>,
    /// The certificates that `--dry-run` would renew.
    #[serde(skip_serializing_if = "Option::is_none")]
    to_renew: Option<Vec<OldCertificate>>,
    /// The certificates that cannot be renewed here.
    left: Vec<NotRenewed>,
    /// The time at which the first of the other certificates is due.
    next_due: Option<String>,
}

#[derive(Serialize)]
struct OldCertificate {
    name: String,
    role: &'static str,
    serial: String,
    file: String,
    expires_at: String,
    state: &'static str,
    #[serde(skip)]
    not_after: UnixTime,
}

#[derive(Serialize)]
struct NotRenewed {
    name: String,
    serial: String,
    file: Option<String>,
    why: String,
}

pub(crate) async fn run(context: &Context, renew: Renew) -> Result<Exit, Diagnostic> {
    let now = format::now();
    if renew.objects.is_empty() && !renew.names.is_empty() {
        let message = "--san, --dns and --ip need the name of one certificate";
        return Err(Diagnostic::new(error_code::USAGE, message).hint("run `certus cert renew --help`"));
    }
    // On most days nothing is due, and then the CA's key is not needed.
    let dir = ca_dir::open(&renew.ca_args, None, Access::Read);
    let dir = dir.map_err(|why| ca_dir::with_cluster_command(why, "certus cert rotate"))?;
    let parts = plan_renewals(&dir, &renew, &BTreeMap::new(), now)?;
    let long_expired = parts.iter().take(1).flat_map(|part| &part.plan.long_expired);
    let long_expired = names(long_expired.map(|issued| issued.name.as_str()));
    if !long_expired.is_empty() {
        context
            .terminal
            .note(&format!("expired more than 30 days ago, and renewed only by name: {long_expired}"));
    }
    let signers: Vec<&RenewedBy> =
        parts.iter().filter(|part| !part.plan.renewals.is_empty()).map(|part| &part.by).collect();
    if renew.dry_run || signers.is_empty() {
        parts.iter().for_each(|part| note_other_issuer(context, &dir, part));
        // An interrupted attempt may have renewed all certificates, and written no lists.
        let lists = match renew.revoke && !renew.dry_run && dir.has(ALL_LISTS) && !has_current_lists(&dir) {
            true => {
                drop(dir);
                let mut dir = ca_dir::open(&renew.ca_args, None, Access::Change)?;
                Some(publish(context, &mut dir, &renew, None, now))
            }
            false => None,
        };
        return Ok(report(context, &renew, &parts, Vec::new(), lists, now));
    }
    drop(dir);
    let mut dir = ca_dir::open(&renew.ca_args, None, Access::Change)?;
    let (signings, secrets) = ca_dir::with_secrets(context, &renew.ca_args, |secrets| {
        let open = |by: &RenewedBy| match by {
            RenewedBy::Own(file) => dir.signing_in(file, secrets),
            _ => ca_dir::signing_at(&dir, &ca_dir::ca_path(&renew.ca_args, None), secrets, now),
        };
        let signings = signers.iter().map(|&by| open(by).map(|signing| (by.clone(), signing)));
        Ok((signings.collect::<Result<BTreeMap<_, _>, _>>()?, secrets.clone()))
    })?;
    ca_dir::note_open_keys(context, &dir, &renew.ca_args);
    // Another process may have renewed some of them before this one got the lock.
    let mut parts = plan_renewals(&dir, &renew, &signings, now)?;
    let mut made = Vec::new();
    for part in &mut parts {
        if let Some(signing) = signings.get(&part.by) {
            made.extend(renew_part(context, &mut dir, &renew, part, signing, now)?);
        }
    }
    dir.inventory().iter().for_each(|inventory| ca_dir::note_adopted(context, inventory));
    let lists = renew.revoke.then(|| publish(context, &mut dir, &renew, Some(&secrets), now));
    Ok(report(context, &renew, &parts, made, lists, now))
}

/// The state of the CRLs after `--revoke`.
struct Published {
    update: ListUpdate,
    /// The step by which hosts learn of the revocations.
    step: String,
}

fn publish(
    context: &Context,
    dir: &mut CaDir,
    renew: &Renew,
    secrets: Option<&Secrets>,
    now: UnixTime,
) -> Published {
    let update = update_lists(context, dir, &renew.ca_args, secrets, now);
    let copy = format!("copy {} to the hosts", in_shell(&ca_dir::given_dir(&renew.ca_args).join(ALL_LISTS)));
    let step = match has_current_lists(dir) {
        true => format!("{copy}: it revokes the previous certificates"),
        false => format!(
            "{}   creates the CRLs; {copy}",
            command(dir, &ca_dir::ca_path(&renew.ca_args, None), false)
        ),
    };
    Published { update, step }
}

/// The renewals of one CA.
struct Part {
    by: RenewedBy,
    plan: RenewalPlan,
    expiry: CaExpiry,
    /// The arguments that name nothing to renew.
    unknown: Vec<(String, Diagnostic)>,
}

fn renew_part(
    context: &Context,
    dir: &mut CaDir,
    renew: &Renew,
    part: &mut Part,
    signing: &Signing,
    now: UnixTime,
) -> Result<Vec<CreatedCertificate>, Diagnostic> {
    part.plan.skip_refused(dir, signing, now, serials()())?;
    note_other_issuer(context, dir, part);
    let Part { plan, expiry, .. } = part;
    note_same_keys(context, &plan.renewals);
    note_extensions(context, &plan.renewals, signing);
    let (made, revoked) = dir.renew(signing, plan, renew.revoke, now, &mut serials())?;
    note_limits(context, &made);
    plan.is_limited_by_ca |= renew.due && expiry.is_near(now) && made.iter().any(|leaf| leaf.shortened);
    if !revoked.is_empty() {
        dir.inventory()
            .iter()
            .for_each(|inventory| ca_dir::note_shared_serials(context, inventory, &revoked, now));
    }
    let given_dir = ca_dir::given_dir(&renew.ca_args);
    Ok(made.iter().map(|leaf| created_leaf(leaf, dir, &given_dir)).collect())
}

/// Plans the renewals of each CA. There is at least one part.
fn plan_renewals(
    dir: &CaDir,
    renew: &Renew,
    signings: &BTreeMap<RenewedBy, Signing>,
    now: UnixTime,
) -> Result<Vec<Part>, Diagnostic> {
    let inventory = dir.inventory()?;
    inventory.check_decided()?;
    let is_named =
        renew.ca_args.ca_key.is_some() || ca_dir::names_issuer(dir, &ca_dir::ca_path(&renew.ca_args, None));
    let signers = if is_named { Ok(RenewalSigners::default()) } else { dir.renewal_signers(&inventory, now) };
    let signers = signers?;
    let (mut named, mut unknown) = (Vec::new(), Vec::new());
    for object in &renew.objects {
        match renewable(dir, &inventory, object, now) {
            Ok(found) => named.extend(found),
            Err(why) => unknown.push((object.clone(), why)),
        }
    }
    if named.is_empty() && !unknown.is_empty() {
        return Err(unknown.remove(0).1);
    }
    let mut cas: BTreeSet<RenewedBy> = match renew.due || renew.all {
        true => inventory.renewable(now).into_iter().map(|(issued, _)| signers.of(issued)).collect(),
        false => named.iter().map(|(issued, _)| signers.of(issued)).collect(),
    };
    cas.extend(cas.is_empty().then_some(RenewedBy::Usual));
    let selection = match (renew.due, renew.all) {
        (true, _) => Selection::Due,
        (_, true) => Selection::All,
        _ => Selection::Named(named),
    };
    let changes = Renewed {
        keep_key: renew.keep_key,
        key_type: renew.key_type,
        lifetime: renew.lifetime.given(),
        more_names: renew.names.all()?,
    };
    let part = |by: RenewedBy| {
        let expiry = CaExpiry::of(dir, &renew.ca_args, &by, signings.get(&by), inventory.phase(), now)?;
        let is_meant = |issued: &Issued| signers.of(issued) == by;
        let mut plan =
            dir.plan_renewals(&inventory, selection.clone(), &is_meant, &changes, &expiry.path, now);
        if let RenewedBy::Nobody(issuer) = &by {
            plan.skip_without_issuer(issuer);
        }
        Ok(Part { by, plan, expiry, unknown: std::mem::take(&mut unknown) })
    };
    cas.into_iter().map(part).collect()
}

/// Returns the certificates that one argument names.
fn renewable(
    dir: &CaDir,
    inventory: &Inventory,
    object: &str,
    now: UnixTime,
) -> Result<Vec<(Issued, CertStatus)>, Diagnostic> {
    let file = ca_dir::file_named(object, dir);
    if file.as_ref().is_some_and(|file| !file.is_file()) {
        return Err(Diagnostic::new(
            error_code::USAGE,
            format!("{object} is not a file that can be replaced"),
        )
        .hint("give the certificate's file, or its name"));
    }
    dir.renewable_by_name(inventory, object, file.zip(ca_dir::record_in_file(object, dir, inventory)?), now)
}

fn report(
    context: &Context,
    renew: &Renew,
    parts: &[Part],
    made: Vec<CreatedCertificate>,
    lists: Option<Published>,
    now: UnixTime,
) -> Exit {
    let old_certificate = |PlannedRenewal { old, status, .. }: &PlannedRenewal| OldCertificate {
        name: old.name.clone(),
        role: old.role.as_str(),
        serial: old.serial.to_string(),
        file: old.file.clone(),
        expires_at: old.not_after.to_string(),
        state: status.as_str(),
        not_after: old.not_after,
    };
    let not_renewed = |(issued, reason): &(Issued, SkipReason), expiry: &CaExpiry| NotRenewed {
        name: issued.name.clone(),
        serial: issued.serial.to_string(),
        file: (!issued.file.is_empty()).then(|| issued.file.clone()),
        why: match reason {
            SkipReason::CaExpires => format!("its CA expires too soon: {}", expiry.next_step),
            SkipReason::NoIssuer(issuer) => format!(
                "its CA {issuer} has expired, is revoked, or lacks its key: add --ca-key FILE, or name the \
                 file of another intermediate with --ca"
            ),
            SkipReason::Files(error) => ca_dir::with_ca_option(&error.to_string(), &renew.ca_args),
            SkipReason::Refused(error) => error.explain().message,
            SkipReason::Unwritten(error) => with_hint(&error.explain()),
        },
    };
    let unknown = parts.iter().flat_map(|part| &part.unknown).map(|(name, why)| NotRenewed {
        name: name.clone(),
        serial: String::new(),
        file: None,
        why: with_hint(why),
    });
    let next_due = parts.iter().filter_map(|part| part.plan.next_due).min();
    let report = Report {
        made,
        to_renew: renew
            .dry_run
            .then(|| parts.iter().flat_map(|part| &part.plan.renewals).map(old_certificate).collect()),
        left: parts
            .iter()
            .flat_map(|part| part.plan.skipped.iter().map(|one| not_renewed(one, &part.expiry)))
            .chain(unknown)
            .collect(),
        next_due: next_due.map(|due| due.to_string()),
    };
    let exit = lists.as_ref().map_or(Exit::Done, |lists| lists.update.exit());
    context.terminal.report(&report, || report_text(&report, lists.map(|lists| lists.step), next_due, now));
    for part in parts.iter().filter(|part| part.plan.is_limited_by_ca || part.expiry.is_near(now)) {
        context.terminal.warning(&part.expiry.explain(now));
    }
    if report.left.is_empty() && parts.iter().all(|part| !part.plan.is_limited_by_ca) {
        exit
    } else {
        Exit::Problems
    }
}

fn with_hint(why: &Diagnostic) -> String {
    format!("{why}{}", why.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default())
}

fn report_text(
    report: &Report,
    list_step: Option<String>,
    next_due: Option<UnixTime>,
    now: UnixTime,
) -> String {
    let mut parts = Vec::new();
    if !report.made.is_empty() {
        parts.push(created_text(&report.made));
    }
    if let Some(old) = report.to_renew.as_ref().filter(|old| !old.is_empty()) {
        let rows = old.iter().map(|old| {
            let ends = old.not_after.relative_to(now);
            vec![old.name.clone(), old.role.to_owned(), ends, old.state.to_owned(), old.file.clone()]
        });
        parts.push(format!("{} would be renewed", count(old.len() as u64, "certificate")));
        parts.push(table(&["NAME", "ROLE", "EXPIRES", "STATE", "FILE"], rows));
    }
    for same in report.left.chunk_by(|one, other| one.why == other.why) {
        let names: Vec<&str> = same.iter().map(|left| left.name.as_str()).collect();
        parts.push(format!("not renewed  {}: {}", names.join(", "), same[0].why));
    }
    if parts.is_empty() {
        let next = next_due
            .map_or_else(String::new, |due| format!("; the next one is due {}", due.relative_to(now)));
        parts.push(format!("nothing to renew{next}"));
    }
    let copy = (!report.made.is_empty())
        .then(|| "copy the renewed files to their hosts, and reload the applications there".to_owned());
    let steps: Vec<String> = copy.into_iter().chain(list_step).collect();
    if !steps.is_empty() {
        parts.push(format!("next  {}", steps.join("\n      ")));
    }
    parts.join("\n")
}
