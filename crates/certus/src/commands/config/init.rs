//! `certus init`: asks what the user needs, and writes an agent's configuration or shows the right command.

mod document;
mod paste;
mod wizard;

use certus_cadir::Secrets;
use certus_cadir::mesh::{self, AgentRequest, Pems};
use certus_cli::args::InitAgent;
use certus_cli::context::Context;
use certus_cli::files::{self, ca_dir, secret};
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_hsm::CaKey;
use certus_pki::{AltName, Diagnostic, Explain, NodeId, PrivateKey, UnixTime, error_code};
use serde::Serialize;

use document::Plan;
use paste::certificates_in;
use wizard::{Answer, own_name};

pub(crate) use paste::key_in;

/// The JSON output; its fields are stable.
#[derive(Serialize)]
struct Report {
    file: Option<String>,
    certificates: &'static str,
    ca: Option<String>,
    expires_at: Option<String>,
    next: String,
}

pub(crate) fn run(context: &Context, options: &InitAgent) -> Result<Exit, Diagnostic> {
    let now = format::now();
    let is_interactive = options.wizard || !has_answers(options);
    if is_interactive && !context.terminal.can_ask() {
        let diagnostic = Diagnostic::new(error_code::USAGE, "not a terminal: pass the answers as options");
        return Err(
            diagnostic.hint("use --self-signed, or --ca-pem, --cert-pem and --key-pem, or --ca-key and --cn")
        );
    }
    if is_interactive
        && !options.wizard
        && let Answer::Command(command, what) = wizard::where_to_begin()?
    {
        let report =
            Report { file: None, certificates: "none", ca: None, expires_at: None, next: command.to_owned() };
        context.terminal.report(&report, || format!("{command}\n    {what}"));
        return Ok(Exit::Done);
    }
    let force = options.force || is_interactive && confirm_replace(options)?;
    let plan = if is_interactive {
        wizard::ask_for_plan(context.terminal, options, now)?
    } else {
        of_options(options, now)?
    };
    let text = document::write(&plan, &options.output)?;
    files::write(context, &options.output, text.as_bytes(), files::SECRET, force)?;
    if !certus_cli::input::is_stdio(&options.output) {
        let report = report(&plan, options)?;
        context.terminal.report(&report, || report_text(&report));
    }
    Ok(Exit::Done)
}

/// Returns whether the options contain the wizard's answers.
fn has_answers(options: &InitAgent) -> bool {
    options.self_signed || options.ca_pem.is_some() || options.ca_key.is_some()
}

/// Asks whether to replace the file, before all other questions.
fn confirm_replace(options: &InitAgent) -> Result<bool, Diagnostic> {
    if certus_cli::input::is_stdio(&options.output) || !options.output.exists() {
        return Ok(false);
    }
    let file = options.output.display().to_string();
    if wizard::may_replace(&file)? {
        return Ok(true);
    }
    Err(Diagnostic::new(error_code::ALREADY_EXISTS, format!("{file} already exists and was not changed"))
        .hint("use --output FILE for another file"))
}

fn of_options(options: &InitAgent, now: UnixTime) -> Result<Plan, Diagnostic> {
    if !certus_config::is_address(&options.address) {
        return Err(Diagnostic::new(error_code::USAGE, "--address: not an address")
            .compared("HOST:PORT, as 0.0.0.0:4433", &options.address));
    }
    let name = options.cn.clone();
    if let Some(name) = &name {
        name.parse::<NodeId>().map_err(|error| {
            Diagnostic::new(error_code::USAGE, format!("--cn: {error}")).fact("came", name)
        })?;
    }
    let pems = match (&options.ca_pem, &options.cert_pem, &options.key_pem, &options.ca_key) {
        (Some(ca), Some(cert), Some(key), _) => {
            let pems =
                Pems { ca: certificates_in(ca)?, cert: certificates_in(cert)?, key: key_in(key, None)? };
            mesh::check(&pems, now)?;
            Some(pems)
        }
        (ca, _, _, Some(ca_key)) => {
            let passphrase = options.passphrase_file.as_deref().map(secret::passphrase).transpose()?;
            let key = match certus_cadir::token_of(ca_key) {
                Some(_) => Secrets::default().open(ca_key)?,
                None => PrivateKey::from_pem_with(&key_in(ca_key, passphrase.as_ref())?, passphrase.as_ref())
                    .map(CaKey::Memory)
                    .map_err(|error| error.explain().fact("file", ca_key.display()))?,
            };
            let own = ca.as_deref().map(certificates_in).transpose()?.unwrap_or_default();
            let own = mesh::own(&own, &key)?;
            let lifetime = options.lifetime.given().unwrap_or(mesh::LEAF_LIFETIME);
            let name = own_name(options);
            let request = AgentRequest { name: &name, names: names(options, &name)?, lifetime };
            Some(mesh::agent(&key, own.as_ref(), &request, now, ca_dir::serials()())?)
        }
        (Some(_), ..) => {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "an agent needs its own certificate besides the CA's",
            )
            .compared("--cert-pem and --key-pem, or --ca-key, beside --ca-pem", "--ca-pem alone")
            .hint("run `certus init --help`"));
        }
        _ => None,
    };
    Ok(Plan {
        transport: options.transport.as_str().to_owned(),
        address: options.address.clone(),
        name,
        pems,
    })
}

/// Returns the given names. Without a DNS name, adds the agent's own if it is one.
fn names(options: &InitAgent, name: &str) -> Result<Vec<AltName>, Diagnostic> {
    let dns = options.dns.iter().map(|name| AltName::dns(name));
    let ip = options.ip.iter().map(|ip| AltName::ip(ip));
    let own = AltName::dns(name).ok().filter(|_| options.dns.is_empty());
    own.into_iter().map(Ok).chain(dns).chain(ip).collect::<Result<_, _>>().map_err(Diagnostic::from)
}

fn report(plan: &Plan, options: &InitAgent) -> Result<Report, Diagnostic> {
    let file = options.output.display().to_string();
    let next = format!("certus agent start --config {}", certus_client::files::in_shell(file.as_ref()));
    let Some(pems) = &plan.pems else {
        return Ok(Report {
            file: Some(file),
            certificates: "self_signed",
            ca: None,
            expires_at: None,
            next,
        });
    };
    let first = |pem: &str| {
        let read = certus_pki::Certificate::many_from_pem(pem).map_err(Diagnostic::from);
        read.map(|mut all| all.swap_remove(0))
    };
    Ok(Report {
        file: Some(file),
        certificates: "inline",
        ca: Some(first(&pems.ca)?.subject),
        expires_at: Some(first(&pems.cert)?.not_after.to_string()),
        next,
    })
}

fn report_text(report: &Report) -> String {
    let file = report.file.as_deref().unwrap_or_default();
    let what = match (&report.ca, &report.expires_at) {
        (Some(ca), Some(end)) => format!("strict TLS with {ca}; the certificate expires {end}"),
        _ => "a new certificate at each start; others identify the agent by its key".to_owned(),
    };
    format!("made  {file}  {what}\n\nnext  {}", report.next)
}
