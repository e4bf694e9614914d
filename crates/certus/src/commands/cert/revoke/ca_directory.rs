//! `certus cert revoke` for a CA directory. Peers learn of the revocation from the next revocation list.

use certus_cadir::{Access, Role, may_sign_lists};
use certus_pki::{Diagnostic, Explain, error_code};
use serde::Serialize;

use crate::args::Revoke;
use crate::commands::ca::crl::{command, enforcing_steps};
use crate::context::Context;
use crate::files::ca_dir;
use crate::output::format;
use crate::output::terminal::{Exit, count};

#[derive(Serialize)]
struct Report {
    name: String,
    serials: Vec<String>,
    reason: String,
    revoked_at: String,
}

pub(crate) fn run(context: &Context, revoke: &Revoke) -> Result<Exit, Diagnostic> {
    if revoke.wait {
        let message = "--wait is for clusters: with a CA in files, hosts learn of a revocation from its list";
        return Err(Diagnostic::new(error_code::USAGE, message)
            .hint("run `certus ca crl --ca DIR`, and copy the list to the hosts"));
    }
    let Some(object) = &revoke.object else {
        let message = "--token, --account and --services are for clusters";
        return Err(Diagnostic::new(error_code::USAGE, message)
            .hint("name one certificate: certus cert list --ca DIR"));
    };
    let now = format::now();
    let mut dir = ca_dir::open(&revoke.ca_args, None, Access::Change)?;
    let inventory = dir.inventory().map_err(|error| error.explain())?;
    let certs = match ca_dir::record_in_file(object, &dir, &inventory)? {
        Some(issued) => inventory.revocable(issued),
        None => inventory.find(object, now),
    };
    let certs = certs.map_err(|error| error.explain())?;
    ca_dir::note_shared_serials(context, &inventory, &certs, now);
    if revoke.dry_run {
        let effect = certus_server::EffectReport {
            subject: "certificate".to_owned(),
            outcome: "revoked".to_owned(),
            count: certs.len() as u64,
            names: certs.iter().map(|cert| cert.serial.to_string()).collect(),
            text: "certificates: revoked".to_owned(),
            remedy: Some("create the list with `certus ca crl`, and copy it to the hosts".to_owned()),
        };
        return Ok(crate::events::effects::report_dry_run(context, &[effect]));
    }
    dir.revoke(&certs, revoke.reason, now).map_err(|error| error.explain())?;
    let report = Report {
        name: certs.first().map(|cert| cert.name.clone()).unwrap_or_default(),
        serials: certs.iter().map(|cert| cert.serial.to_string()).collect(),
        reason: revoke.reason.to_string(),
        revoked_at: now.to_string(),
    };
    let ca = ca_dir::ca_path(&revoke.ca_args, None);
    let named = ca_dir::given_dir(&revoke.ca_args);
    let signer = dir.cas().into_iter().find_map(|files| {
        let signer = dir.certificates(&files.cert).ok()?.remove(0);
        certs.iter().any(|cert| cert.issuer == signer.key_hash()).then_some((signer, dir.has(&files.key)))
    });
    let steps = match signer {
        Some((signer, _)) if !may_sign_lists(&signer) => {
            vec![format!(
                "nobody learns of it: {} may not sign lists. A cluster that adopts this CA enforces it",
                signer.subject
            )]
        }
        signer => {
            enforcing_steps(&command(&dir, &ca, signer.is_some_and(|(_, has_key)| !has_key)), &named).to_vec()
        }
    };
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
        text + &format!("\nnext      {}", steps.join("\n          "))
    });
    if certs.iter().any(|cert| cert.role == Role::Issuer) {
        context
            .terminal
            .note("this is a CA: all certificates below it end too, once the list of the CA above names it. certus ca add-issuer creates another");
    }
    ca_dir::note_unrecorded(context, &inventory);
    ca_dir::note_adopted(context, &inventory);
    Ok(Exit::Done)
}
