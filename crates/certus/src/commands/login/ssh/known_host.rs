//! `certus ssh known-host`, the `KnownHostsCommand` of ssh: verifies the X.509 chain in a host's certificate.
//!
//! A refusal is an error. If the command only printed nothing, a line in `known_hosts` would admit a revoked host.

use certus_checks::ssh::RSA_FIRST;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::Exit;
use certus_pki::alt_name::is_for;
use certus_pki::{Bundle, Diagnostic, Explain, Purpose, San, error_code, verify_peer};
use certus_ssh::{FormatError, Kind, SshCertificate, SshKey};

const WITHOUT_CERTUS: &str = "ssh -o KnownHostsCommand=none uses known_hosts instead";

pub(super) fn run(context: &Context, reason: &str, host: &str, key: &str) -> Result<Exit, Diagnostic> {
    let stored = context.home()?.identity_dir().look()?;
    let Some(stored) = stored else {
        let why = Diagnostic::new(
            error_code::NO_IDENTITY_HERE,
            format!("you have no Certus login, so {host} cannot be verified"),
        );
        return Err(why.hint(format!("run `{} URL`; {WITHOUT_CERTUS}", context.next_command("login"))));
    };
    let trusted = match reason {
        // Any CA makes ssh ask for a certificate instead of a plain key. It verifies nothing by this line.
        "ORDER" => SshKey::of(&stored.leaf.public_key)?,
        // With `CheckHostIP`, ssh asks about the address too. The name decides.
        "ADDRESS" => return Ok(Exit::Done),
        _ => verify(&stored.bundle, name_in(host), key).map_err(|why| Diagnostic {
            message: format!("the host {host} is refused: {}", why.message),
            ..why
        })?,
    };
    context.terminal.result(&format!("@cert-authority * {trusted}"));
    Ok(Exit::Done)
}

fn verify(bundle: &Bundle, host: &str, key: &str) -> Result<SshKey, Diagnostic> {
    let certificate = SshCertificate::from_base64(Kind::Host, key).map_err(|error| match error {
        FormatError::Foreign => Diagnostic::new(error_code::SSH_CERTIFICATE, "it shows no certificate of Certus").hint(format!(
            "run `certus ssh setup` there, or exclude it in ~/.ssh/config, as in `Match host *.internal,!{host}`; {WITHOUT_CERTUS}. \
             If it also has another SSH CA, add `{RSA_FIRST}`"
        )),
        error => error.explain(),
    })?;
    let peer =
        verify_peer(&certificate.chain, bundle, format::now(), Purpose::Server).map_err(|rejection| {
            let (why, id) = (rejection.explain(), &certificate.identity.id);
            why.hint(format!("ask an operator: `certus explain worker/{id}` shows the state of its worker"))
        })?;
    // An adopted CA can write any URI into a certificate.
    if peer.identity.as_ref() != Some(&certificate.identity) {
        return Err(FormatError::Role.into());
    }
    if !host.parse::<San>().is_ok_and(|name| is_for(&peer.sans, &name)) {
        let names = certus_checks::ssh::host_names(&certificate);
        return Err(Diagnostic::new(error_code::WRONG_NAME, "its certificate is for other names")
            .fact("worker", &certificate.identity.id)
            .fact("its names", if names.is_empty() { "none".to_owned() } else { names.join(", ") })
            .hint("use one of these, also as `HostKeyAlias`; an operator can add a name: certus token set --san"));
    }
    Ok(certificate.signing_key)
}

/// Returns the name in `HOST` or `[HOST]:PORT`.
fn name_in(host: &str) -> &str {
    host.strip_prefix('[').and_then(|rest| rest.split_once(']')).map_or(host, |(name, _)| name)
}
