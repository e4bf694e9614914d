//! `certus ca add-issuer`: creates the next intermediate CA below the root.

use certus_cadir::{Access, CaDir, CaDirError, NewAuthority};
use certus_cli::args::AddIssuer;
use certus_cli::context::Context;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::files::in_shell;
use certus_pki::{Certificate, Diagnostic, Explain, NameConstraints, Subject, Subtree, error_code};
use serde::Serialize;

use crate::commands::ca::created::{CreatedCertificate, created_authority, created_text, note_order};
use crate::commands::ca::crl::{step_for_new_ca, update_lists};

#[derive(Serialize)]
struct Report {
    made: Vec<CreatedCertificate>,
}

pub(crate) async fn run(context: &Context, add: AddIssuer) -> Result<Exit, Diagnostic> {
    let now = format::now();
    note_order(context, add.subject.as_ref());
    let mut dir = ca_dir::open(&add.ca_args, None, Access::Change)?;
    let root = dir.root()?;
    if root.not_after < now {
        return Err(CaDirError::Expired { subject: root.subject, not_after: root.not_after }.explain());
    }
    let new = plan(&add, &dir, &root)?;
    let path = dir.path_of(&root, &[]);
    path.and_then(|path| path.check_subtrees(&new.constraints))?;
    if let Some(request) = dir.pending_request() {
        let message = format!("the new intermediate CA would replace the key of the request {request}");
        let hint = "run `certus ca complete` with the signed certificate, or delete the request";
        return Err(Diagnostic::new(error_code::ALREADY_EXISTS, message).hint(hint));
    }
    let made = ca_dir::with_secrets(context, &add.ca_args, |secrets| {
        dir.add_issuer(&new, secrets, now, &mut serials()).map(|made| (made, secrets.clone()))
    });
    let (made, secrets) = made.map_err(|diagnostic| match diagnostic.code {
        error_code::CA_KEY_ABSENT => diagnostic.hint(
            "use --ca-key FILE if the root's key is elsewhere. If the root belongs to another CA, run \
             `certus ca request`",
        ),
        _ => diagnostic,
    })?;
    if made.shortened {
        let end = made.certificate.not_after;
        context
            .terminal
            .note(&format!("shortened: the root expires {end}, and no certificate can outlive it; certus ca rotate replaces the root"));
    }
    let update = update_lists(context, &mut dir, &add.ca_args, Some(&secrets), now);
    ca_dir::note_open_keys(context, &dir, &add.ca_args);
    let named = ca_dir::given_dir(&add.ca_args);
    let report = Report { made: vec![created_authority(&made, &dir, &named)] };
    context.terminal.report(&report, || {
        let root = dir.root_files();
        let key = named.join(&root.key);
        let keep = if key.exists() && dir.key_uri(&root.key).is_none() {
            format!(
                "\nthis intermediate CA signs from now on; move {} offline until you need another one",
                in_shell(&key)
            )
        } else {
            "\nthis intermediate CA signs from now on".to_owned()
        };
        let lists = step_for_new_ca(&dir, &ca_dir::ca_path(&add.ca_args, None), &named);
        format!(
            "{}{keep}{}",
            created_text(&report.made),
            lists.map(|step| format!("\nnext  {step}")).unwrap_or_default()
        )
    });
    Ok(update.exit())
}

/// Returns the constraints of the issuer that this one follows, or else of the root. `--permit` and `--exclude` each replace
/// their list. The root's own constraints still apply.
fn constraints(
    add: &AddIssuer,
    dir: &CaDir,
    root: &Certificate,
    subject: &Subject,
) -> Result<NameConstraints, Diagnostic> {
    let issuers = dir
        .issuers()
        .into_iter()
        .filter_map(|(_, files)| dir.certificates(&files.cert).ok()?.into_iter().next());
    let issuers: Vec<Certificate> = issuers.collect();
    // Of several issuers that sign side by side, the subject selects one.
    let former = issuers.iter().rfind(|issuer| issuer.subject_der == subject.der()).or(issuers.last());
    let of = |ca: &Certificate| NameConstraints::of(ca).map_err(Diagnostic::from);
    let inherited = match former.map(of).transpose()?.filter(|former| !former.is_empty()) {
        Some(former) => former,
        None if add.permit.is_empty() && add.exclude.is_empty() => of(root)?,
        None => NameConstraints::none(),
    };
    let given_or = |given: &[Subtree], inherited| if given.is_empty() { inherited } else { given.to_vec() };
    Ok(NameConstraints {
        permitted: given_or(&add.permit, inherited.permitted),
        excluded: given_or(&add.exclude, inherited.excluded),
    })
}

fn plan(add: &AddIssuer, dir: &CaDir, root: &Certificate) -> Result<NewAuthority, Diagnostic> {
    let number = dir.issuers().len() + 1;
    let numbered = if number == 1 { "issuer".to_owned() } else { format!("issuer {number}") };
    let subject = match (&add.subject, &add.cn) {
        (Some(subject), _) => Ok(subject.clone()),
        (None, Some(name)) => Subject::common_name(name),
        (None, None) => Subject::common_name(&format!("{} {numbered}", root.common_name())),
    };
    let subject = subject?;
    Ok(NewAuthority {
        constraints: constraints(add, dir, root, &subject)?,
        place: add.issuer_key.clone(),
        subject,
        key_type: add.key_type.unwrap_or(root.public_key.key_type()),
        lifetime: add.lifetime.given().unwrap_or(dir.layout().issuer_lifetime()),
        path_len: Some(add.path_length),
    })
}
