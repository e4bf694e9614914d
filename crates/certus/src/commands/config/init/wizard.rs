//! The questions of `certus init`.

use certus_cadir::mesh::{self, AgentRequest, Pems};
use certus_cli::args::InitAgent;
use certus_cli::files::ca_dir;
use certus_cli::output::terminal::Terminal;
use certus_client::home;
use certus_pki::key::Passphrase;
use certus_pki::{AltName, Diagnostic, PrivateKey, UnixTime, error_code};
use inquire::{Confirm, InquireError, Password, Select, Text};

use super::document::Plan;
use super::paste::{CERTIFICATE, PRIVATE_KEY, certificates, paste, private_key};

/// The answer to the first question.
pub(super) enum Answer {
    /// Another command, and what it does.
    Command(&'static str, &'static str),
    /// Write the configuration of an agent.
    Agent,
}

/// Asks what the user needs.
pub(super) fn where_to_begin() -> Result<Answer, Diagnostic> {
    const AGENT: &str = "Connect agents by their keys, without a CA";
    const FILES: &str = "Make a CA and certificates as files, without a server";
    const CLUSTER: &str = "Run a cluster that issues and renews certificates";
    const TRY: &str = "Try it on this machine";
    let choices = vec![CLUSTER, FILES, AGENT, TRY];
    Ok(match Select::new("What do you need?", choices).prompt().map_err(prompt_error)? {
        CLUSTER => {
            Answer::Command("certus cluster init --name prod", "creates a cluster and runs its first manager")
        }
        FILES => Answer::Command(
            "certus tls init --hosts host-a,host-b",
            "creates a CA and certificates for hosts",
        ),
        TRY => Answer::Command("certus dev", "runs a temporary cluster on this machine"),
        _ => Answer::Agent,
    })
}

/// Asks for the agent's address, transport and certificates.
pub(super) fn ask_for_plan(
    terminal: Terminal,
    options: &InitAgent,
    now: UnixTime,
) -> Result<Plan, Diagnostic> {
    const SELF_SIGNED: &str = "Self-signed: agents identify each other by their keys (recommended)";
    const STRICT: &str = "Strict TLS: verify certificates against a CA";
    const PASTE: &str = "Paste the CA's certificate, the agent's certificate and its key";
    const DERIVE: &str = "Create them with the CA's key";
    let transports = vec!["quic", "h2", "ws", "tcp"];
    let default = transports.iter().position(|word| *word == options.transport.as_str()).unwrap_or(0);
    let transport = Select::new("Which transport?", transports)
        .with_starting_cursor(default)
        .prompt()
        .map_err(prompt_error)?;
    let address = loop {
        let address = Text::new("Which address does the agent listen on?")
            .with_default(&options.address)
            .prompt()
            .map_err(prompt_error)?;
        if certus_config::is_address(&address) {
            break address;
        }
        terminal.info("expected HOST:PORT, as 0.0.0.0:4433");
    };
    let name = options.cn.clone();
    let mut plan = Plan { transport: transport.to_owned(), address, name, pems: None };
    if Select::new("Which kind of certificates?", vec![SELF_SIGNED, STRICT]).prompt().map_err(prompt_error)?
        == SELF_SIGNED
    {
        return Ok(plan);
    }
    let pems = if Select::new("Where do the certificates come from?", vec![PASTE, DERIVE])
        .prompt()
        .map_err(prompt_error)?
        == PASTE
    {
        let ca = paste(terminal, "the CA's certificate", CERTIFICATE)?;
        let cert = paste(terminal, "the agent's certificate", CERTIFICATE)?;
        // Issuers that were pasted after the certificate are read together with the key.
        let key = paste(terminal, "the agent's private key", PRIVATE_KEY)?;
        let pems =
            Pems { ca: certificates(&[&ca])?, cert: certificates(&[&cert, &key])?, key: private_key(&key) };
        mesh::check(&pems, now)?;
        pems
    } else {
        let name = Text::new("What is the agent's name?")
            .with_default(&own_name(options))
            .prompt()
            .map_err(prompt_error)?;
        let text = paste(terminal, "the CA's private key", PRIVATE_KEY)?;
        let ca_key = ca_key(&private_key(&text))?;
        // The file may contain the CA's certificate too.
        let own = mesh::own(&certificates(&[&text])?, &ca_key).unwrap_or_default();
        let names = names(terminal, &name)?;
        plan.name = Some(name.clone());
        let lifetime = options.lifetime.given().unwrap_or(mesh::LEAF_LIFETIME);
        let request = AgentRequest { name: &name, names, lifetime };
        mesh::agent(&ca_key, own.as_ref(), &request, now, ca_dir::serials()())?
    };
    plan.pems = Some(pems);
    Ok(plan)
}

/// Asks whether to replace an existing file.
pub(super) fn may_replace(file: &str) -> Result<bool, Diagnostic> {
    Confirm::new(&format!("{file} already exists. Replace it?"))
        .with_default(false)
        .prompt()
        .map_err(prompt_error)
}

/// Returns the name of the agent: the given one, or the host name.
pub(super) fn own_name(options: &InitAgent) -> String {
    options.cn.clone().unwrap_or_else(|| home::host_id().to_string())
}

fn ca_key(text: &str) -> Result<PrivateKey, Diagnostic> {
    match PrivateKey::from_pem(text).map_err(Diagnostic::from) {
        Err(diagnostic) if diagnostic.code == error_code::PASSPHRASE_NEEDED => {
            let answer = Password::new("passphrase of the CA's key").without_confirmation().prompt();
            let passphrase = Passphrase::new(answer.map_err(prompt_error)?);
            PrivateKey::from_pem_with(text, Some(&passphrase)).map_err(Diagnostic::from)
        }
        read => read,
    }
}

fn names(terminal: Terminal, name: &str) -> Result<Vec<AltName>, Diagnostic> {
    let own = AltName::dns(name).map_or_else(|_| String::new(), |_| name.to_owned());
    loop {
        let prompt = Text::new("Its DNS names and IP addresses, separated by commas:").with_default(&own);
        let answer = prompt.prompt().map_err(prompt_error)?;
        let text = answer.split(',').map(str::trim).filter(|word| !word.is_empty());
        match text.map(str::parse).collect::<Result<Vec<AltName>, _>>() {
            Ok(names) => return Ok(names),
            Err(error) => terminal.info(&error.to_string()),
        }
    }
}

fn prompt_error(error: InquireError) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("nothing was written: {}", report_text(&error)))
        .hint("run `certus init --help` for options that answer the questions")
}

fn report_text(error: &InquireError) -> String {
    match error {
        InquireError::OperationCanceled | InquireError::OperationInterrupted => "cancelled".to_owned(),
        other => other.to_string().to_lowercase(),
    }
}
