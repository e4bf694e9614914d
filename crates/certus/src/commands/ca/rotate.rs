//! `certus ca rotate`: replaces the root, one step for each call, and shows what to do between the steps.

use std::path::Path;

use certus_cadir::{Access, CaDir, NextRoot};
use certus_cli::args::CaRotate;
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::files::in_shell;
use certus_pki::{Certificate, Diagnostic, UnixTime};
use serde::Serialize;

use crate::commands::ca::created::{CreatedCertificate, created_authority, created_text};
use crate::commands::ca::crl::{ListUpdate, step_for_new_ca, update_lists};
use crate::commands::ca::dependents::names;

#[derive(Serialize)]
struct Report {
    step: &'static str,
    made: Vec<CreatedCertificate>,
    /// Certificates in use that depend on a root that was replaced, or is being replaced.
    to_issue_again: Vec<String>,
    next: Vec<String>,
}

pub(crate) async fn run(context: &Context, rotate: CaRotate) -> Result<Exit, Diagnostic> {
    let now = format::now();
    let named = ca_dir::given_dir(&rotate.ca_args);
    let mut dir = ca_dir::open(&rotate.ca_args, None, Access::Change)?;
    let next = NextRoot {
        key_type: rotate.key_type,
        lifetime: rotate.lifetime.given(),
        place: rotate.new_root_key.clone(),
        issuer_place: rotate.issuer_key.clone(),
    };
    let phase = dir.inventory()?.phase();
    let makes_root = rotate.emergency || !(rotate.activate || rotate.finish || phase.is_some());
    if !makes_root && (next.key_type.is_some() || next.lifetime.is_some()) {
        let why = Diagnostic::new(certus_pki::error_code::USAGE, "the next root exists already");
        return Err(why.hint("leave out --key-type and the lifetime: they are for the first step"));
    }
    // Ignoring these would leave a key where the operator does not want it.
    let makes_issuer = (rotate.emergency || rotate.activate) && !dir.issuers().is_empty();
    if (next.place.is_some() && !makes_root) || (next.issuer_place.is_some() && !makes_issuer) {
        return Err(Diagnostic::new(
            certus_pki::error_code::USAGE,
            "this step of the rotation makes no such key",
        )
        .hint(
            "--new-root-key is for the first step, and --issuer-key for --activate, if the CA has an intermediate",
        ));
    }
    let former = dir.root()?;
    // The key that --ca-key names may have been replaced, so only the passphrase serves the new CAs.
    let mut passphrase = None;
    let (step, made) = if rotate.emergency {
        let made = ca_dir::with_secrets(context, &rotate.ca_args, |secrets| {
            passphrase.clone_from(&secrets.passphrase);
            dir.rotate_in_emergency(&next, secrets, now, &mut serials())
        })?;
        ("emergency", made)
    } else if rotate.activate {
        (
            "activated",
            ca_dir::with_secrets(context, &rotate.ca_args, |secrets| {
                passphrase.clone_from(&secrets.passphrase);
                dir.activate_rotation(next.issuer_place.as_ref(), secrets, now, &mut serials())
            })?,
        )
    } else if rotate.finish {
        dir.finish_rotation(rotate.force, now)?;
        ("finished", Vec::new())
    } else if let Some(phase) = phase {
        (phase.as_str(), Vec::new())
    } else if !rotate.force && !old_ones(&dir, now)?.is_empty() {
        // After an emergency, or after the CA was replaced by another one.
        ("unfinished", Vec::new())
    } else {
        let prepare = |secrets: &certus_cadir::Secrets| {
            dir.prepare_rotation(&next, secrets, now, &mut serials()).map(|root| vec![root])
        };
        ("prepared", ca_dir::with_secrets(context, &rotate.ca_args, prepare)?)
    };
    if makes_root && !made.is_empty() {
        note_lost_limits(context, &former);
        if next.lifetime.is_none() && made[0].certificate.not_after < former.not_after {
            context.terminal.note("the next root expires before the old one; --lifetime sets its lifetime");
        }
    }
    let secrets = certus_cadir::Secrets { passphrase, ca_key: None };
    let update = (rotate.emergency || rotate.activate)
        .then(|| update_lists(context, &mut dir, &rotate.ca_args, Some(&secrets), now));
    ca_dir::note_open_keys(context, &dir, &rotate.ca_args);
    let to_issue_again = old_ones(&dir, now)?;
    let report = Report {
        step,
        made: made.iter().map(|ca| created_authority(ca, &dir, &named)).collect(),
        next: steps(step, &dir, &named, &rotate, to_issue_again.is_empty()),
        to_issue_again,
    };
    context.terminal.report(&report, || report_text(&report));
    Ok(update.map_or(Exit::Done, ListUpdate::exit))
}

/// Notes the constraints of an imported root that the next root lacks.
fn note_lost_limits(context: &Context, former: &Certificate) {
    if former.details().is_ok_and(|root| root.other_constraints > 0 || !root.purposes.is_empty()) {
        context.terminal.note(
            "the next root may sign more than the old one: it has no extended key usage, and name constraints \
             only for DNS names, IP addresses and e-mail addresses",
        );
    }
}

fn old_ones(dir: &CaDir, now: UnixTime) -> Result<Vec<String>, Diagnostic> {
    let old = dir.dependents(now)?;
    Ok(old.into_iter().map(|(cert, _)| cert.name).collect())
}

/// Returns the next steps, commands first.
fn steps(step: &str, dir: &CaDir, named: &Path, rotate: &CaRotate, all_new: bool) -> Vec<String> {
    let file = |name: &str| named.join(name).display().to_string();
    let root = dir.root_files().cert;
    let bundle = file(&dir.layout().bundle());
    let ca = options(rotate);
    let deploy = "copy the new certificates to their hosts, and reload the applications there";
    // Nothing is left to renew and deploy if all certificates are new.
    let if_old = |step: String| (!all_new).then_some(step);
    let renew = |which: &str| if_old(format!("certus cert renew {which} {ca}"));
    let lists = || step_for_new_ca(dir, &ca_dir::ca_path(&rotate.ca_args, None), named);
    let in_files: Vec<String> = dir
        .issuers()
        .iter()
        .map(|(_, files)| files)
        .filter(|files| dir.has(&files.key) && dir.key_uri(&files.key).is_none())
        .map(|files| file(&files.key))
        .collect();
    let moves =
        !in_files.is_empty() && rotate.new_root_key.as_ref().is_some_and(|place| place.uri().is_some());
    let place = if moves { " --issuer-key URI" } else { "" };
    let is_mixed = !in_files.is_empty() && dir.key_uri(&dir.root_files().key).is_some();
    let steps = match step {
        "prepared" => vec![
            Some(format!("copy {bundle} to every host and replace its {root}: it contains both roots")),
            Some(format!("certus ca rotate {ca} --activate{place}   once every host trusts both roots")),
        ],
        "activated" => vec![
            lists(),
            renew("--due"),
            if_old(format!("{deploy}; there is no hurry, because both roots are trusted")),
            Some(format!("certus ca rotate {ca} --finish   once the hosts use the new certificates")),
        ],
        "emergency" => vec![
            lists(),
            renew("--all"),
            Some(format!("copy {} to every host now, and replace the old one", file(&root))),
            if_old(deploy.to_owned()),
        ],
        "unfinished" => vec![
            renew("--due"),
            if_old(deploy.to_owned()),
            Some(format!("certus ca rotate {ca} --force   only to start another rotation before that")),
        ],
        _ => vec![
            Some(format!("copy {bundle} to every host: it no longer contains the old root")),
            is_mixed.then(|| {
                format!(
                    "the keys of intermediate CAs are still in files; delete those below the old root: {}",
                    in_files.join(", ")
                )
            }),
        ],
    };
    steps.into_iter().flatten().collect()
}

/// Returns the options that select the same CA.
fn options(rotate: &CaRotate) -> String {
    let ca = in_shell(&ca_dir::ca_path(&rotate.ca_args, None));
    match rotate.ca_args.passphrase_file.as_deref().filter(|file| !certus_cli::input::is_stdio(file)) {
        Some(file) => format!("--ca {ca} --passphrase-file {}", in_shell(file)),
        None => format!("--ca {ca}"),
    }
}

fn report_text(report: &Report) -> String {
    let verdict = match report.step {
        "prepared" => "the root rotation is prepared: the next root does not sign yet",
        "activated" => "the new root is active, and the old root is still trusted",
        "emergency" => "replaced the root: this CA no longer trusts the old root",
        "unfinished" => "did not start a rotation: certificates under an old CA are still in use",
        _ => "finished the root rotation",
    };
    let mut parts = vec![verdict.to_owned()];
    if !report.made.is_empty() {
        parts.push(created_text(&report.made));
        parts.push(String::new());
    }
    if !report.to_issue_again.is_empty() {
        let certs = count(report.to_issue_again.len() as u64, "certificate");
        let names = names(report.to_issue_again.iter().map(String::as_str));
        parts.push(format!("old   the old root signed {certs} in use: {names}"));
    }
    let line = |(index, step): (usize, &String)| {
        let word = if index == 0 { "next" } else { "" };
        format!("{word:<4}  {}  {step}", index + 1)
    };
    parts.extend(report.next.iter().enumerate().map(line));
    parts.join("\n")
}
