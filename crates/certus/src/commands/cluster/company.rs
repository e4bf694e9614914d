//! `certus cluster root request`, `complete` and `remove-signature`: lets a company's CA sign the cluster's root.

use std::time::Duration;

use certus_cli::args::{CompleteRoot, RemoveSignature, RequestRoot};
use certus_cli::context::{Context, with_yes};
use certus_cli::events::effects;
use certus_cli::events::enforcement::{EnforcementData, enforced, wait};
use certus_cli::events::steps::{self, StepData};
use certus_cli::files::{self, PUBLIC, secret};
use certus_cli::input::is_stdio;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_client::operator::ManagerClient;
use certus_pki::{Certificate, Csr, Diagnostic, Lifetime, NameConstraints, Signer, error_code, pem};
use certus_server::EffectReport;
use certus_wire::v1;
use certus_wire::v1::company_root_request::Step;
use serde::Serialize;

const FOR_GNUTLS: &str = "GnuTLS applications that trust only the cluster's root refuse the longer chain, \
    until they also trust the external root";
const FOR_SVIDS: &str = "SPIFFE libraries would refuse a certificate of this chain, so SVIDs leave it out: to accept workloads, \
    applications need the cluster's own root, or the external chain";

#[derive(Serialize)]
struct Requested {
    /// `None` for standard output.
    file: Option<String>,
    request: String,
    subject: String,
    root_key_hash: String,
    ask_for: Vec<String>,
}

#[derive(Serialize)]
struct Changed {
    /// `checked`, `signed` or `removed`.
    step: &'static str,
    company: Option<CompanyData>,
    unreachable_roots: Vec<String>,
    enforcement: Option<EnforcementData>,
    effects: Vec<EffectReport>,
    next: Vec<String>,
    steps: Vec<StepData>,
}

/// A company's signature, as data.
#[derive(Serialize)]
pub(super) struct CompanyData {
    state: String,
    /// The subject of the company's root.
    root: String,
    serial: String,
    expires_at: String,
    permitted: Vec<String>,
    excluded: Vec<String>,
    limits_names: bool,
    names_outside: Vec<String>,
    alert: Option<String>,
}

impl CompanyData {
    pub(super) fn of(company: &v1::CompanySignature) -> CompanyData {
        let path: Vec<Certificate> =
            company.path.iter().filter_map(|der| Certificate::from_der(der).ok()).collect();
        let constraints: Vec<NameConstraints> =
            path.iter().filter_map(|ca| NameConstraints::of(ca).ok()).collect();
        let common = NameConstraints::common_to(&constraints);
        CompanyData {
            state: company.state.clone(),
            root: path.last().map(|root| root.subject.clone()).unwrap_or_default(),
            serial: path.first().map(|ca| ca.serial.to_string()).unwrap_or_default(),
            expires_at: format::rfc3339(company.not_after),
            permitted: common.permitted.iter().map(ToString::to_string).collect(),
            excluded: common.excluded.iter().map(ToString::to_string).collect(),
            limits_names: company.limits_names,
            names_outside: company.outside.clone(),
            alert: company.alert.as_ref().map(|why| why.message.clone()),
        }
    }
}

/// Formats a signature as labels and values.
pub(super) fn text(company: &v1::CompanySignature) -> Vec<(&'static str, String)> {
    let data = CompanyData::of(company);
    let end = format::at(company.not_after);
    let which = match &*data.state {
        "signed" => "has signed the root,",
        "expired" => "had signed",
        "missing" => "is in no chain; its last signature was issued",
        _ => "has signed a previous root,",
    };
    let mut lines = vec![(
        "external",
        format!("{} {which} until {} ({})", data.root, end.date(), end.relative_to(format::now())),
    )];
    for (words, list) in [
        ("permitted", &data.permitted),
        ("excluded", &data.excluded),
        ("refused by applications that trust the external root", &data.names_outside),
    ] {
        lines.extend((!list.is_empty()).then(|| ("names", format!("{words}: {}", list.join(", ")))));
    }
    lines.extend(company.alert.iter().map(|why| ("alert", format!("{}: {}", why.message, why.hint()))));
    lines
}

pub(super) async fn request(context: &Context, args: RequestRoot) -> Result<Exit, Diagnostic> {
    files::check_writable(&args.output, args.force)?;
    let reply = context.managers().await?.company_root(of_step(Step::Request)).await?;
    let root = Certificate::from_der(&reply.root)?;
    let der = if reply.request.is_empty() { sign_offline(context, &args, &root)? } else { reply.request };
    let key_id: Vec<String> = root.key_id().iter().map(|byte| format!("{byte:02X}")).collect();
    let report = Requested {
        file: (!is_stdio(&args.output)).then(|| args.output.display().to_string()),
        request: pem::encode(pem::CERTIFICATE_REQUEST, &der),
        subject: root.subject.clone(),
        root_key_hash: root.key_hash().to_string(),
        ask_for: vec![
            "a subordinate CA with a path length of 1 or more, marked critical, because each manager has an intermediate CA".to_owned(),
            format!("the subject unchanged, and no SAN: {}", root.subject),
            format!("the subject key identifier {}", key_id.join(":")),
            "the key usages keyCertSign and cRLSign; no extended key usage, or both serverAuth and clientAuth".to_owned(),
            "name constraints, if any, on DNS names and IP ranges only, with all SANs of nodes and \
             applications".to_owned(),
        ],
    };
    if report.file.is_some() || !context.terminal.json() {
        files::write(context, &args.output, report.request.as_bytes(), PUBLIC, args.force)?;
    }
    if root.key_id() != root.public_key.sha1_key_id() {
        context.terminal.note(
            "an earlier version made this root, with a key identifier that most CAs do not keep. If the \
             external CA cannot copy it, run `certus cluster root rotate` first",
        );
    }
    let advice = format!(
        "ask for   {}\nnote      if an intermediate signs, {FOR_GNUTLS}\nnext      certus cluster root complete ANSWER --root COMPANY_ROOT",
        report.ask_for.join("\n          ")
    );
    match &report.file {
        None if !context.terminal.json() => context.terminal.info(&advice),
        file => context.terminal.report(&report, || {
            format!(
                "created   {}   a CSR for root {}\n{advice}",
                file.as_deref().unwrap_or_default(),
                root.key_hash().short()
            )
        }),
    }
    Ok(Exit::Done)
}

fn sign_offline(context: &Context, args: &RequestRoot, root: &Certificate) -> Result<Vec<u8>, Diagnostic> {
    let offline = || {
        Diagnostic::new(error_code::ROOT_OFFLINE, "the request needs the root's key, which is offline")
            .hint("add --root-key FILE|URI")
    };
    let key = secret::root_key(
        context,
        args.root_key.as_deref().ok_or_else(offline)?,
        args.passphrase_file.as_deref(),
    )?;
    if *key.public_key() != root.public_key {
        return Err(Diagnostic::new(error_code::KEY_MISMATCH, "this is not the key of the active root")
            .compared(root.key_hash().short(), key.public_key().hash().short()));
    }
    Csr::make_for_root(&key, root).map_err(Diagnostic::from)
}

pub(super) async fn complete(context: &Context, args: CompleteRoot) -> Result<Exit, Diagnostic> {
    let mut request =
        v1::CompanyRootRequest { allow_other_names: args.allow_other_names, ..of_step(Step::Check) };
    for path in std::iter::once(&args.cert).chain(&args.root) {
        let found = files::certificates(path).map_err(|why| match why.code {
            error_code::BAD_KEY => why.hint("ask a CA whose whole chain has keys of these types"),
            _ => why,
        })?;
        request.certificates.extend(found.into_iter().map(|ca| ca.der));
    }
    let managers = context.managers().await?;
    let checked = managers.company_root(request.clone()).await?;
    let status = managers.status().await?;
    let before =
        status.root_state.and_then(|root| root.company).map(|company| company.path).unwrap_or_default();
    let lost = lost_roots(&checked.unreachable_roots, &before).into_iter();
    let mut losses = Vec::from_iter(lost.map(|(what, remedy)| (what, remedy.to_owned())));
    losses.extend(
        checked.company.iter().flat_map(|company| certus_pki::chain::signed_root_flaws(&company.path)),
    );
    let has_intermediate = checked.company.as_ref().is_some_and(|company| company.path.len() > 2);
    let mut remarks = Vec::from_iter(has_intermediate.then(|| FOR_GNUTLS.to_owned()));
    let mut sent = checked.company.iter().flat_map(|company| company.path.iter().rev().skip(1));
    remarks.extend(sent.any(|ca| !certus_pki::chain::suits_svids(ca)).then(|| FOR_SVIDS.to_owned()));
    if args.dry_run {
        let next = losses.iter().map(|(what, remedy)| format!("{what}; {remedy}")).chain(remarks).collect();
        return report(context, &managers, "checked", checked, args.timeout, next).await;
    }
    // Most companies sign with an intermediate. That alone stops a script only if the cluster knows of other programs.
    let can_ask = context.terminal.can_ask();
    let is_new = before.len() <= 2 && (can_ask || !status.issuers_for_services.is_empty());
    if has_intermediate && (is_new || !losses.is_empty()) {
        losses.push((FOR_GNUTLS.to_owned(), "give GnuTLS applications the external root first".to_owned()));
    }
    if !losses.is_empty() && !args.yes {
        let (what, remedies): (Vec<_>, Vec<_>) = losses.into_iter().unzip();
        let what = what.join(". Also, ");
        let question = format!("{}. Go on?", certus_pki::escape::line(&what));
        if !(can_ask && inquire::Confirm::new(&question).with_default(false).prompt().unwrap_or(false)) {
            return Err(Diagnostic::new(error_code::USAGE, format!("nothing was changed: {what}"))
                .hint(format!("{}. Then: {}", remedies.join(". Also, "), with_yes())));
        }
    }
    request.set_step(Step::Complete);
    let reply = managers.company_root(request).await?;
    let mut next = vec![
        "applications that trust the external root now accept every node as a client: check that they restrict names"
            .to_owned(),
        "make a backup: older ones lack the signature".to_owned(),
    ];
    if before.is_empty() && !status.issuers_for_services.is_empty() {
        next.push(
            "reissue the manually issued certificates that must chain to the external root: existing \
            ones keep their old chain"
                .to_owned(),
        );
    }
    let mut permitted = reply.company.iter().flat_map(|company| CompanyData::of(company).permitted);
    if permitted.any(|subtree| subtree.starts_with("dns:")) {
        next.push("give a permitted --san to each node that GnuTLS applications must accept".to_owned());
    }
    next.extend(remarks);
    report(context, &managers, "signed", reply, args.timeout, next).await
}

/// Returns who loses the `unreachable` CAs, each with its remedy. `before` is the path of the former signature.
fn lost_roots(unreachable: &[String], before: &[Vec<u8>]) -> Vec<(String, &'static str)> {
    let company = Vec::from_iter(before.iter().skip(1).filter_map(|der| Certificate::from_der(der).ok()));
    // The managers add a remark to the subject of a CA that has a new key.
    let (of_company, own): (Vec<_>, Vec<_>) = unreachable
        .iter()
        .map(String::as_str)
        .partition(|name| company.iter().any(|ca| name.starts_with(&ca.subject)));
    [
        (of_company, "", "first give them the external root of the new chain"),
        (
            own,
            ", and so will such nodes until they reach a manager",
            "give them the current root first: certus cluster bundle --output ca.crt",
        ),
    ]
    .into_iter()
    .filter(|(names, ..)| !names.is_empty())
    .map(|(names, nodes, remedy)| {
        (
            format!("applications that trust only `{}` will refuse the cluster{nodes}", names.join("` or `")),
            remedy,
        )
    })
    .collect()
}

pub(super) async fn remove_signature(context: &Context, args: &RemoveSignature) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await?;
    let mut reply = managers.company_root(of_step(Step::Remove)).await?;
    let next = reply.company.take().as_ref().and_then(revocation_step).into_iter().collect();
    report(context, &managers, "removed", reply, args.timeout, next).await
}

/// Returns the step that ends a signature, which the cluster cannot do.
fn revocation_step(company: &v1::CompanySignature) -> Option<String> {
    (!company.serials.is_empty()).then(|| {
        format!(
            "once no chain in use contains them, ask the external CA to revoke its certificates for the \
             cluster's roots: serial {}",
            company.serials.join(", ")
        )
    })
}

fn of_step(step: Step) -> v1::CompanyRootRequest {
    v1::CompanyRootRequest { step: step.into(), ..Default::default() }
}

/// Waits until the connected nodes have a change, and prints the result.
async fn report(
    context: &Context,
    managers: &ManagerClient,
    step: &'static str,
    reply: v1::CompanyRootReply,
    timeout: Lifetime,
    next: Vec<String>,
) -> Result<Exit, Diagnostic> {
    let mut enforcement = None;
    if let Some(epoch) = reply.epoch {
        managers.keep_trust(context.home()?, reply.epoch).await;
        enforcement = Some(wait(managers, epoch, Duration::from_secs(timeout.secs().into())).await?);
    }
    let left = if enforcement.is_some() { steps::fetch(managers).await.steps } else { Vec::new() };
    let report = Changed {
        step,
        company: reply.company.as_ref().map(CompanyData::of),
        unreachable_roots: reply.unreachable_roots,
        enforcement: enforcement.as_ref().map(EnforcementData::of),
        effects: effects::of(&reply.effects),
        next,
        steps: steps::data(&left),
    };
    context.terminal.report(&report, || {
        let line = |(label, value): (&str, String)| format!("{label:<9} {value}");
        let company = reply.company.as_ref().map_or_else(
            || vec![("external", "none: no external CA signs the cluster's root".to_owned())],
            text,
        );
        let verdict = match (step, &enforcement) {
            ("checked", _) => "dry run   the signed certificate would be accepted; nothing was changed",
            (_, None) => "nothing was changed",
            ("removed", _) => "removed   the signature of the external CA",
            _ => "installed the signature of the external CA",
        };
        let mut lines = vec![verdict.to_owned()];
        lines.extend(company.into_iter().map(line));
        if let Some(enforcement) = &enforcement {
            lines.push(enforced(enforcement, format::now()) + &effects::lines(&report.effects));
        }
        lines.extend(std::iter::once("next").chain(std::iter::repeat("")).zip(report.next.clone()).map(line));
        lines.join("\n") + &steps::lines(&left, 9)
    });
    Ok(if enforcement.is_none_or(|enforcement| enforcement.pending.is_empty()) {
        Exit::Done
    } else {
        Exit::Problems
    })
}
