//! `certus ca sign-intermediate`: signs the CA of another tool.

use certus_cadir::{Access, CaDir, Existing, NewIntermediate, Role};
use certus_cli::args::SignIntermediate;
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::files::output_file;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_pki::{Diagnostic, NameConstraints, Subject, error_code};
use serde::Serialize;

use crate::commands::ca::created::{CreatedCertificate, created_leaf, created_text, note_limits, note_order};

#[derive(Serialize)]
struct Report {
    made: Vec<CreatedCertificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pem: Option<String>,
}

pub(crate) async fn run(context: &Context, sign: SignIntermediate) -> Result<Exit, Diagnostic> {
    let now = format::now();
    note_order(context, sign.subject.as_ref());
    let certus_cli::files::request::ParsedRequest { request, der, .. } =
        certus_cli::files::request::read(&sign.csr)?;
    let subject = match (&sign.subject, &sign.cn) {
        (Some(subject), _) => subject.clone(),
        (None, Some(name)) => Subject::common_name(name)?,
        (None, None) => certus_cli::files::request::subject(context, &request.claims.subject)?,
    };
    let place = ca_dir::ca_path(&sign.ca_args, None);
    let is_directory =
        !place.is_file() || place.file_name().is_some_and(|file| file == "ca.crt" || file == "ca-cert.pem");
    let (mut dir, signing) = if is_directory {
        let dir = ca_dir::open(&sign.ca_args, None, Access::Change)?;
        let signing = ca_dir::with_secrets(context, &sign.ca_args, |secrets| dir.signing_cas(secrets, now))?;
        (dir, signing)
    } else {
        ca_dir::open_to_sign(context, &sign.ca_args, None, now)?
    };
    if subject.der() == signing.certificate().subject_der {
        let message =
            "the intermediate has the same name as the CA that signs it, which makes chains ambiguous";
        return Err(Diagnostic::new(error_code::BAD_NAME, message)
            .compared("another name", &subject)
            .hint("choose another name with --cn NAME or --subject SUBJECT"));
    }
    output_file::check_signed(&sign.out, &dir, &sign.ca_args)?;
    // Unless the operator sets constraints, those of the CA's former certificate apply, or else those of the request.
    let given = NameConstraints { permitted: sign.permit.clone(), excluded: sign.exclude.clone() };
    let former = former_constraints(&dir, &subject)?;
    if given.is_empty() && former.is_some() {
        context.terminal.note(
            "the name constraints of this CA's previous certificate are kept; --permit \
            and --exclude replace them",
        );
    }
    let kept = former.or_else(|| certus_pki::Request::constraints_in(&der));
    let constraints = kept.filter(|_| given.is_empty()).unwrap_or(given);
    let to_stdout = certus_cli::input::is_stdio(&sign.out);
    // The issuers below a cluster's root already name it by this identifier.
    let key_id = certus_pki::Request::key_id_in(&der)
        .filter(|id| sign.path_length > 0 && *id == request.public_key.sha1_key_id());
    let new = NewIntermediate {
        key_id,
        subject,
        key: request.public_key,
        lifetime: sign.lifetime.given().unwrap_or(dir.layout().issuer_lifetime()),
        path_len: sign.path_length,
        constraints,
        crl_urls: sign.crl_url.clone(),
        file: (!to_stdout).then(|| sign.out.clone()),
    };
    let existing = if sign.force { Existing::Replace } else { Existing::Refuse };
    let made = dir.sign_intermediate(&signing, &new, existing, now, serials()())?;
    let made = [made];
    note_limits(context, &made);
    let named = ca_dir::given_dir(&sign.ca_args);
    let pem = to_stdout.then(|| made[0].chain.clone());
    let report = Report { made: made.iter().map(|made| created_leaf(made, &dir, &named)).collect(), pem };
    match &report.pem {
        Some(pem) => context.terminal.report_document(&report, || pem.trim_end().to_owned()),
        None => context.terminal.report(&report, || created_text(&report.made)),
    }
    Ok(Exit::Done)
}

/// Returns the name constraints of the last intermediate with this common name, if its file still has it.
fn former_constraints(dir: &CaDir, subject: &Subject) -> Result<Option<NameConstraints>, Diagnostic> {
    let (inventory, name) = (dir.inventory()?, subject.first_common_name());
    let former = inventory
        .leaves
        .iter()
        .rfind(|issued| issued.role == Role::Issuer && Some(&issued.name) == name.as_ref());
    let former = former.and_then(|former| dir.certificate_of(former));
    Ok(former
        .and_then(|former| NameConstraints::of(&former).ok())
        .filter(|constraints| !constraints.is_empty()))
}
