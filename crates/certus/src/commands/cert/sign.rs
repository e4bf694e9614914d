//! `certus cert sign`: signs a certificate signing request, with the names that the options allow.

use certus_cadir::{Existing, LeafKey, NameSelection, NewLeaf, Output};
use certus_cli::args::{CertificateUse, Sign};
use certus_cli::context::Context;
use certus_cli::files;
use certus_cli::files::ca_dir::{self, serials};
use certus_cli::files::output_file::{self, Ending};
use certus_cli::files::request::{ParsedRequest, read};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_pki::csr_policy::NamePolicy;
use certus_pki::{AltName, Certificate, Diagnostic, Names, PrivateKey, Signer, Subject, error_code};
use serde::Serialize;

use crate::commands::ca::created::{
    CreatedCertificate, DER_LACKS_ISSUER, created_leaf, created_text, note_limits, note_order,
};
use crate::commands::cert::by_cluster::{self, Order};
use crate::commands::cert::issue::{note_nameless, role, usage};

#[derive(Serialize)]
struct Report {
    made: Vec<CreatedCertificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pem: Option<String>,
}

pub(crate) async fn run(context: &Context, sign: Sign) -> Result<Exit, Diagnostic> {
    let now = format::now();
    note_order(context, sign.subject.as_ref());
    let parsed = read(&sign.csr)?;
    let claims = &parsed.request.claims;
    let subject = match (&sign.subject, &sign.cn) {
        (Some(subject), _) => subject.clone(),
        (None, Some(name)) => Subject::common_name(name)?,
        (None, None) => files::request::subject(context, &claims.subject)?,
    };
    let selection = NameSelection {
        policy: name_policy(&sign)?,
        usage: usage(sign.role),
        subject: &subject,
        is_subject_given: sign.cn.is_some() || sign.subject.is_some(),
    };
    let names = selection.names(&parsed.request, &parsed.unusable, |text| context.terminal.note(text))?;
    note_left_out(context, &parsed, &names);
    note_extensions(context, &parsed, sign.role);
    note_nameless(context, sign.role, &names);
    if claims.is_ca {
        context.terminal.note(
            "the request is for a CA, but this certificate cannot sign others; use `certus ca sign-intermediate` for a CA",
        );
    }
    let subject = match selection.is_subject_given {
        true => subject,
        false => granted_subject(context, &sign, subject, &names)?,
    };
    if sign.cluster {
        let order =
            Order { role: sign.role, subject, names, lifetime: sign.lifetime.given(), csr: parsed.der };
        return sign_by_cluster(context, &sign, order).await;
    }
    let (mut dir, signing) = ca_dir::open_to_sign(context, &sign.ca_args, None, now)?;
    output_file::check_signed(&sign.out, &dir, &sign.ca_args)?;
    let to_stdout = certus_cli::input::is_stdio(&sign.out);
    let leaf = NewLeaf {
        role: role(sign.role),
        subject,
        names,
        lifetime: sign.lifetime.given().unwrap_or(dir.layout().leaf_lifetime()),
        key: LeafKey::Theirs(parsed.request.public_key),
        place: if to_stdout { Output::Nowhere } else { Output::File(sign.out.clone()) },
        crl_urls: sign.crl_url.clone(),
        predecessor: None,
    };
    let existing = if sign.force { Existing::Replace } else { Existing::Refuse };
    let made = dir.issue(&signing, vec![leaf], existing, now, &mut serials())?;
    dir.inventory().iter().for_each(|inventory| ca_dir::note_adopted(context, inventory));
    note_limits(context, &made);
    made.iter().for_each(|leaf| note_other_key(context, &sign.out, &leaf.certificate));
    let pem = to_stdout.then(|| made.iter().map(|leaf| leaf.chain.as_str()).collect::<String>());
    let named = ca_dir::given_dir(&sign.ca_args);
    let report = Report { made: made.iter().map(|leaf| created_leaf(leaf, &dir, &named)).collect(), pem };
    match &report.pem {
        Some(pem) => context.terminal.report_document(&report, || pem.trim_end().to_owned()),
        None => context.terminal.report(&report, || created_text(&report.made)),
    }
    Ok(Exit::Done)
}

/// Returns the subject of a request, without the parts that would give its holder another name than `names`.
fn granted_subject(
    context: &Context,
    sign: &Sign,
    requested: Subject,
    names: &Names,
) -> Result<Subject, Diagnostic> {
    let granted = granted_common_name(context, sign, requested.clone(), names)?;
    if granted != requested || !usage(sign.role).client {
        return Ok(granted);
    }
    // Servers take other attributes for a group or a user too: Kubernetes `O`, LDAP `UID`.
    let name = requested.first_common_name().or_else(|| names.iter().next().map(AltName::value));
    let plain = name.and_then(|name| Subject::common_name(&name).ok()).unwrap_or_else(Subject::empty);
    if requested.is_empty() || plain.to_string() == requested.to_string() {
        return Ok(requested);
    }
    if plain.is_empty() && names.is_empty() {
        let message =
            format!("the request's subject, {requested}, has no common name, and no name was given");
        return Err(Diagnostic::new(error_code::NAME_NOT_ALLOWED, message)
            .hint("give the certificate a name with --cn, or set the whole subject with --subject"));
    }
    context.terminal.note(&format!(
        "the requested subject {requested} is reduced to its name, because \
        applications read its other parts as a group or a user; to keep them, use --subject"
    ));
    Ok(plain)
}

/// Returns the subject of a request, unless its common name would pass for a user or a host that is not among `names`.
fn granted_common_name(
    context: &Context,
    sign: &Sign,
    requested: Subject,
    names: &Names,
) -> Result<Subject, Diagnostic> {
    let Some(common_name) = requested.first_common_name() else { return Ok(requested) };
    let is_single = requested.to_string().matches("CN=").count() == 1;
    let Some(first) = names.iter().next().map(AltName::value) else {
        let name = common_name.parse().ok().filter(|name: &AltName| is_single && name.value() == common_name);
        let is_allowed =
            name.is_some_and(|name| sign.allow_name.iter().any(|pattern| pattern.matches(&name)));
        if !sign.allow_name.is_empty() && !is_allowed {
            let message =
                format!("the request's subject, {requested}, is not allowed, and it has no other name");
            return Err(Diagnostic::new(error_code::NAME_NOT_ALLOWED, message)
                .hint("allow its common name with --allow-name PATTERN, or set one with --cn"));
        }
        context.terminal.note(&format!(
            "the common name {common_name} comes from the request, and \
            applications read it as a user or a host; --cn sets another"
        ));
        return Ok(requested);
    };
    // Verifiers ignore the common name of a server that has a DNS name, but libpq still compares it with an IP address.
    let may_be_address = common_name.contains(':')
        || common_name
            .rsplit('.')
            .next()
            .is_some_and(|last| last.starts_with(|first: char| first.is_ascii_digit()));
    let is_ignored = !usage(sign.role).client
        && !may_be_address
        && names.iter().any(|name| matches!(name, AltName::Dns(_)));
    if is_single && (is_ignored || names.iter().any(|name| name.value() == common_name)) {
        return Ok(requested);
    }
    context.terminal.note(&format!(
        "the requested subject {requested} is left out, because applications \
        read its common name as a user or a host; to keep it, use --cn or --subject"
    ));
    Ok(Subject::common_name(&first).unwrap_or_else(|_| Subject::empty()))
}

async fn sign_by_cluster(context: &Context, sign: &Sign, order: Order) -> Result<Exit, Diagnostic> {
    by_cluster::refuse_ca(&sign.ca_args)?;
    output_file::check(&sign.out, Ending::Certificate, &[&sign.csr])?;
    let signed = by_cluster::sign(context, order, &[&sign.out], sign.force).await?;
    if certus_cli::input::is_stdio(&sign.out) {
        let report = Report { made: vec![signed.created(None, None)], pem: Some(signed.chain.clone()) };
        signed.revoke_unsaved(context, context.terminal.hand_over(&report, signed.chain.trim_end())).await?;
        return Ok(Exit::Done);
    }
    let is_der = Ending::of(&sign.out) == Some(Ending::Der);
    let content = if is_der { &signed.leaf.der[..] } else { signed.chain.as_bytes() };
    let saved = files::write(context, &sign.out, content, files::PUBLIC, sign.force);
    signed.revoke_unsaved(context, saved).await?;
    if is_der {
        context.terminal.note(DER_LACKS_ISSUER);
    }
    note_other_key(context, &sign.out, &signed.leaf);
    let report = Report { made: vec![signed.created(Some(&sign.out), None)], pem: None };
    context.terminal.report(&report, || signed.text(context, &report.made));
    Ok(Exit::Done)
}

/// Returns the policy that `--allow-name`, `--dns` and `--ip` select.
fn name_policy(sign: &Sign) -> Result<NamePolicy, Diagnostic> {
    if !sign.allow_name.is_empty() {
        return Ok(NamePolicy::FromRequest { allow: sign.allow_name.clone() });
    }
    if sign.names.is_empty() {
        return Ok(NamePolicy::None);
    }
    let names = sign.names.all()?;
    Names::new(names).map(NamePolicy::Listed).map_err(Diagnostic::from)
}

fn note_left_out(context: &Context, parsed: &ParsedRequest, names: &Names) {
    let corrected = parsed.unusable.iter().map(|unusable| unusable.meant.as_ref());
    let requested = parsed.request.claims.names.iter().map(Some).chain(corrected);
    let left_out = requested.filter(|requested| !names.iter().any(|name| Some(name) == *requested)).count();
    if left_out > 0 {
        context.terminal.note(&format!(
            "{left_out} of the requested SANs are left out; to accept them, use --allow-name"
        ));
    }
}

/// The extensions that the certificate has in any case: subject key identifier, key usage, alternative names,
/// basic constraints and extended key usage.
const OWN_EXTENSIONS: [&str; 5] = ["2.5.29.14", "2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.37"];

/// Notes the requested purposes and extensions that the certificate does not get.
fn note_extensions(context: &Context, parsed: &ParsedRequest, role: CertificateUse) {
    let usage = usage(role);
    let is_given =
        |purpose: &str| purpose == "serverAuth" && usage.server || purpose == "clientAuth" && usage.client;
    let purposes: Vec<&str> =
        parsed.purposes.iter().map(String::as_str).filter(|one| !is_given(one)).collect();
    if !purposes.is_empty() {
        context.terminal.note(&format!(
            "requested purposes are left out: {}; --role sets them, and --role agent is both server and client",
            purposes.join(", ")
        ));
    }
    let extensions = parsed.request.claims.extensions.iter().map(String::as_str);
    let extensions: Vec<&str> = extensions.filter(|id| !OWN_EXTENSIONS.contains(id)).collect();
    if !extensions.is_empty() {
        context.terminal.note(&format!("requested extensions are left out: {}", extensions.join(", ")));
    }
}

/// Notes that a server would find the key of an earlier certificate beside the new one.
fn note_other_key(context: &Context, out: &std::path::Path, leaf: &Certificate) {
    let file = certus_cadir::key_beside(out);
    if certus_cli::input::is_stdio(out) || !file.is_file() {
        return;
    }
    let text = files::read_text(&file).map(zeroize::Zeroizing::new);
    let key = text.ok().and_then(|text| PrivateKey::from_pem(&text).ok());
    if key.is_some_and(|key| key.public_key().hash() != leaf.key_hash()) {
        context.terminal.note(&format!("{} is not the key of this certificate", file.display()));
    }
}
