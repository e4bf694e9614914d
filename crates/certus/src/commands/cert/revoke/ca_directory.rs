//! `certus cert revoke` for a CA directory. Peers learn of the revocation from the next revocation list.

use certus_cadir::{ALL_LISTS, Access, CaDir, CaDirError, Issued, Role, may_sign_lists};
use certus_cli::args::Revoke;
use certus_cli::context::Context;
use certus_cli::files::ca_dir;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::files::in_shell;
use certus_pki::{Diagnostic, UnixTime, error_code};
use serde::Serialize;

use crate::commands::ca::crl::{ListUpdate, command, enforcing_steps, update_lists};
use crate::commands::ca::dependents::names;

#[derive(Serialize)]
struct Report {
    name: String,
    serials: Vec<String>,
    reason: String,
    revoked_at: String,
}

pub(crate) fn run(context: &Context, revoke: &Revoke) -> Result<Exit, Diagnostic> {
    if revoke.wait {
        let message =
            "--wait is for clusters: with a file-based CA, hosts learn of a revocation from the CRL";
        return Err(Diagnostic::new(error_code::USAGE, message)
            .hint("run `certus ca crl --ca DIR`, and copy the CRL to the hosts"));
    }
    let Some(object) = &revoke.object else {
        let message = "--token, --account, --services and --intermediate are for clusters";
        return Err(Diagnostic::new(error_code::USAGE, message)
            .hint("name one certificate: certus cert list --ca DIR"));
    };
    let now = format::now();
    let mut dir = ca_dir::open(&revoke.ca_args, None, Access::Change)?;
    let inventory = dir.inventory()?;
    let named = match ca_dir::record_in_file(object, &dir, &inventory)? {
        Some(issued) => vec![issued],
        None => {
            let found = inventory.known(object, now)?;
            found.into_iter().map(|(issued, _)| issued.clone()).collect()
        }
    };
    let plan = match dir.plan_revocation(&inventory, &named, revoke.reason, now) {
        Err(CaDirError::AlreadyRevoked { .. })
            if !revoke.dry_run && finishes_lists(context, &mut dir, revoke, now) =>
        {
            None
        }
        plan => Some(plan?),
    };
    let certs = plan.as_ref().map_or(&[][..], |plan| &plan.certs);
    ca_dir::note_shared_serials(context, &inventory, certs, now);
    if revoke.dry_run {
        let effect = certus_server::EffectReport {
            subject: "certificate".to_owned(),
            outcome: "revoked".to_owned(),
            count: certs.len() as u64,
            names: certs.iter().map(|cert| cert.serial.to_string()).collect(),
            text: format!("Revoked {}.", count(certs.len() as u64, "certificate")),
            remedy: Some(match dir.has(ALL_LISTS) {
                true => format!("copy the new {ALL_LISTS} to the hosts"),
                false => "create the CRL with `certus ca crl`, and copy it to the hosts".to_owned(),
            }),
        };
        return Ok(certus_cli::events::effects::report_dry_run(context, &[effect]));
    }
    let mut update = ListUpdate::Written;
    if let Some(plan) = &plan {
        dir.revoke(&inventory, plan, now)?;
        update = update_lists(context, &mut dir, &revoke.ca_args, None, now);
    }
    let report = Report {
        name: named.first().map(|cert| cert.name.clone()).unwrap_or_default(),
        serials: certs.iter().map(|cert| cert.serial.to_string()).collect(),
        reason: revoke.reason.to_string(),
        revoked_at: now.to_string(),
    };
    let steps = steps(&dir, revoke, if certs.is_empty() { &named } else { certs }, now);
    let mut left = inventory.statuses(now);
    left.retain(|(other, _)| {
        other.name == report.name
            && now <= other.not_after
            && inventory.revocation(other).is_none()
            && !certs.contains(other)
    });
    context.terminal.report(&report, || {
        let mut text = format!(
            "revoked   {}   {}   {}",
            report.name,
            count(certs.len() as u64, "certificate"),
            report.reason
        );
        if certs.len() > 1 {
            text += &format!("\nserials   {}", report.serials.join(", "));
        }
        let others = names(certs.iter().map(|cert| &cert.name[..]).filter(|name| *name != report.name));
        if !others.is_empty() {
            text += &format!("\nalso      {others}");
        }
        if !left.is_empty() {
            let command = format!(
                "certus cert revoke {} --ca {}",
                certus_pki::diagnostic::in_shell(&report.name),
                in_shell(&ca_dir::given_dir(&revoke.ca_args))
            );
            text += &format!(
                "\nvalid     {} with this name, in other files and for other keys; to revoke all: {command}",
                count(left.len() as u64, "certificate")
            );
        }
        text + &format!("\nnext      {}", steps.join("\n          "))
    });
    if certs.iter().any(|cert| cert.role == Role::Issuer) {
        context.terminal.note(
            "this is a CA: all certificates below it are refused too, once it is on its parent's CRL. \
                `certus ca add-issuer` creates another intermediate",
        );
    }
    ca_dir::note_unrecorded(context, &inventory);
    ca_dir::note_adopted(context, &inventory);
    Ok(update.exit())
}

/// Writes the lists that an earlier attempt has left out. Returns true if there were such.
fn finishes_lists(context: &Context, dir: &mut CaDir, revoke: &Revoke, now: UnixTime) -> bool {
    update_lists(context, dir, &revoke.ca_args, None, now) == ListUpdate::Written
}

/// Returns the steps by which hosts learn that `certs` are revoked.
fn steps(dir: &CaDir, revoke: &Revoke, certs: &[Issued], now: UnixTime) -> Vec<String> {
    let named = ca_dir::given_dir(&revoke.ca_args);
    let mut signers: Vec<_> = dir
        .cas()
        .into_iter()
        .filter_map(|files| Some((dir.certificates(&files.cert).ok()?.remove(0), files)))
        .collect();
    signers.retain(|(signer, _)| certs.iter().any(|cert| cert.issuer == signer.key_hash()));
    if let Some((signer, _)) = signers.iter().find(|(signer, _)| !may_sign_lists(signer)) {
        return vec![format!(
            "no host learns of this revocation, because {} may not sign CRLs. A cluster that imports this \
             CA enforces the revocation",
            signer.subject
        )];
    }
    let needs_key = signers.iter().any(|(_, files)| !dir.has(&files.key));
    let [create, copy, configure] =
        enforcing_steps(&command(dir, &ca_dir::ca_path(&revoke.ca_args, None), needs_key), &named);
    let behind = dir.inventory().ok().and_then(|inventory| dir.cas_behind_ledger(&inventory, now));
    if behind.is_some_and(|behind| signers.iter().all(|(_, files)| !behind.contains(files))) {
        return vec![
            format!("copy {} to every host: it lists this revocation", in_shell(&named.join(ALL_LISTS))),
            configure,
        ];
    }
    vec![create, copy, configure]
}
