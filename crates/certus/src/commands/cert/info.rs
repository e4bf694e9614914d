//! `certus cert info`: shows certificates of files, servers, nodes, the cluster, or this user.

mod objects;

use std::path::Path;

use certus_cadir::Access;
use certus_checks::probe::{Target, has_certificate_extension, with_https_port};
use certus_cli::args::Info;
use certus_cli::context::Context;
use certus_cli::files::{self, ca_dir};
use certus_cli::output::format::{self, CertificateData, IssuedData, State};
use certus_cli::output::terminal::Exit;
use certus_pki::inspect::Details;
use certus_pki::{Certificate, Diagnostic, NodeId, Role, UnixTime, error_code};
use certus_wire::v1;
use serde::Serialize;

#[derive(Serialize)]
struct Report {
    certificates: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    #[serde(flatten)]
    certificate: CertificateData,
    /// The managers' record of the certificate; `None` for files.
    #[serde(skip_serializing_if = "Option::is_none")]
    issued: Option<IssuedData>,
}

pub(crate) async fn run(context: &Context, info: Info) -> Result<Exit, Diagnostic> {
    if let Some(data_dir) = &info.data_dir {
        return show_of_node(context, data_dir, &info);
    }
    let target = info.object.as_deref().map(|object| Target::of(object, &info.server)).transpose()?.flatten();
    if let Some(target) = target {
        return objects::server(context, &target, &info).await;
    }
    match info.object.as_deref() {
        None => show_own(context, &info),
        Some(object) if is_file(object) => objects::file(context, Path::new(object), &info),
        Some(object) if context.is_offline(&info.ca_args) => show_of_ledger(context, object, &info),
        Some(_) if info.key.is_some() => {
            Err(Diagnostic::new(error_code::USAGE, "--key needs a file or a server to compare with"))
        }
        Some(object) => show_issued(context, object, &info).await,
    }
}

/// Shows a certificate that a CA in files issued, by name or serial.
fn show_of_ledger(context: &Context, object: &str, info: &Info) -> Result<Exit, Diagnostic> {
    let dir = ca_dir::open(&info.ca_args, None, Access::Read)?;
    let inventory = dir.inventory()?;
    let found = inventory.known(object, format::now())?;
    let saved = found.iter().rev().map(|(issued, _)| *issued).find(|issued| !issued.file.is_empty());
    let newest = saved.ok_or_else(|| {
        Diagnostic::new(
            error_code::UNKNOWN_CERTIFICATE,
            format!("`{object}` was written to standard output and not saved"),
        )
    })?;
    // The file does not contain the revocation.
    if let Some(revoked) = inventory.revocation(newest) {
        context.terminal.note(&format!("{object} was revoked {} ({})", revoked.at, revoked.reason));
    }
    objects::file(context, &dir.file(&newest.file), info)
}

/// Returns whether the argument exists as a file, or looks like a path.
fn is_file(object: &str) -> bool {
    object == "-"
        || (object.contains('/') && !is_node(object))
        || has_certificate_extension(object)
        // A directory does not count: a node can have the same name.
        || Path::new(object).metadata().is_ok_and(|what| !what.is_dir())
}

/// Returns whether the argument is `ROLE/ID` or `spiffe://…`, as lists and messages name nodes.
fn is_node(object: &str) -> bool {
    let is_short = |(role, id): (&str, &str)| {
        (["workload", "service"].contains(&role) || role.parse::<Role>().is_ok())
            && id.parse::<NodeId>().is_ok()
    };
    object.starts_with("spiffe://") || object.split_once('/').is_some_and(is_short)
}

/// Shows the certificates of a node on this machine, from its directory. The node need not run.
fn show_of_node(context: &Context, data_dir: &Path, info: &Info) -> Result<Exit, Diagnostic> {
    let entries = std::fs::read_dir(data_dir.join("certs")).map_err(|error| {
        Diagnostic::new(error_code::FILE, "the directory has no data of a node")
            .compared("the data directory of a worker or a manager", data_dir.display())
            .fact("the system says", error)
    })?;
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path().join("node.crt")).collect();
    files.retain(|file| file.is_file());
    files.sort();
    let mut leaves = Vec::new();
    for file in &files {
        // The leaf is first, followed by its issuer.
        leaves.extend(files::certificates(file)?.into_iter().take(1));
    }
    if leaves.is_empty() {
        return Err(Diagnostic::new(error_code::FILE, "this node has no certificate")
            .compared("certs/ROLE-ID/node.crt", format!("none in {}", data_dir.display())));
    }
    show_all(context, &leaves, info);
    Ok(Exit::Done)
}

fn show_own(context: &Context, info: &Info) -> Result<Exit, Diagnostic> {
    let stored = context.home()?.require_identity()?;
    show_all(context, &[stored.leaf], info);
    Ok(Exit::Done)
}

fn show_all(context: &Context, certificates: &[Certificate], info: &Info) {
    let now = format::now();
    let details: Vec<Details> = certificates.iter().filter_map(|cert| cert.details().ok()).collect();
    let entry = |cert| Entry {
        certificate: CertificateData::of_details(cert, has_text_field(context, info)),
        issued: None,
    };
    let report = Report { certificates: details.iter().map(entry).collect() };
    let text =
        || details.iter().map(|cert| certificate_text(cert, info, now)).collect::<Vec<_>>().join("\n\n");
    context.terminal.report(&report, text);
}

/// Returns true if the output has the field `text`. Only JSON has it: the terminal would escape the line
/// breaks of such a value.
fn has_text_field(context: &Context, info: &Info) -> bool {
    info.text && context.terminal.json()
}

fn certificate_text(certificate: &Details, info: &Info, now: UnixTime) -> String {
    if info.text { certificate.text() } else { format::certificate(certificate, now) }
}

async fn show_issued(context: &Context, name: &str, info: &Info) -> Result<Exit, Diagnostic> {
    let managers = context.managers().await.map_err(|diagnostic| match with_https_port(name) {
        Some(address) if diagnostic.code == error_code::NO_IDENTITY_HERE => {
            diagnostic.hint(format!("for a server, run `certus cert info {address}`"))
        }
        _ => diagnostic,
    })?;
    let v1::CertList { certs, services, .. } = managers.find_certs(name).await?;
    let now = format::now();
    let mut entries = Vec::new();
    let mut text = Vec::new();
    for service in &services {
        let certificate = Details::read(&service.der)?;
        let cert = format::of_service(service);
        let mut about = record(&cert, now);
        if !service.account.is_empty() {
            about += &format!("\n  {:<11}  {}", "account", service.account);
        } else {
            about += &format!("\n  {:<11}  {}", "owner", format::service_holder(service));
        }
        text.push(format!("{}\n{about}", certificate_text(&certificate, info, now)));
        let issued = Some(IssuedData::of_service(service, now));
        entries.push(Entry {
            certificate: CertificateData::of_details(&certificate, has_text_field(context, info)),
            issued,
        });
    }
    for cert in certs.iter().filter(|cert| certs.len() == 1 || !cert.der.is_empty()) {
        if cert.der.is_empty() {
            return Err(unrecorded(cert));
        }
        let certificate = Details::read(&cert.der)?;
        text.push(format!("{}\n{}", certificate_text(&certificate, info, now), record(cert, now)));
        let issued = Some(IssuedData::of(cert, now));
        entries.push(Entry {
            certificate: CertificateData::of_details(&certificate, has_text_field(context, info)),
            issued,
        });
    }
    context.terminal.report(&Report { certificates: entries }, || text.join("\n\n"));
    Ok(Exit::Done)
}

/// Returns the error for a certificate of which only the name is known, from its revocation.
fn unrecorded(cert: &v1::Cert) -> Diagnostic {
    let what =
        "the database has only the name of this certificate: it was issued after a backup was restored";
    let diagnostic = Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, what).fact("node", &cert.node);
    diagnostic.fact("revoked", cert.revoked_at.map_or_else(|| "no".to_owned(), format::rfc3339))
}

/// Formats the managers' record of a certificate.
fn record(cert: &v1::Cert, now: UnixTime) -> String {
    let state = State::of(cert, now);
    let how = match cert.how.as_str() {
        "founded" => "when the cluster was created",
        "joined" => "at its join",
        "renewed" => "at a renewal",
        "acme" => "to an ACME client",
        "worker" => "to a worker, for an application",
        "kubelet" => "to a pod",
        format::MANUAL => "manually",
        other => other,
    };
    let mut lines = vec![
        format!("  {:<11}  {}, {how}", "issued", format::at(cert.issued_at).relative_to(now)),
        format!("  {:<11}  {}", "state", state.text(cert, now)),
    ];
    if state == State::Ok {
        let due = format::at(cert.renew_by).relative_to(now);
        let renews = if cert.how == format::MANUAL {
            format!("manually; `certus cluster status` warns of its expiry {due}")
        } else {
            due
        };
        lines.push(format!("  {:<11}  {renews}", "renews"));
    }
    lines.join("\n")
}
