//! `certus token create --service`: creates a token for ACME clients, and prints how each of them uses it.

use certus_cli::args::Create;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_cli::output::terminal::{Exit, count};
use certus_client::operator::ManagerClient;
use certus_pki::diagnostic::in_shell;
use certus_pki::{Diagnostic, Sha256, TokenId, UnixTime, defaults, error_code, pem};
use certus_server::TokenName;
use certus_wire::v1;
use serde::Serialize;

use super::clients::{ClientSettings, Eab, instructions};
use super::set::of_new;

/// The path of the directory that requires an EAB.
const DIRECTORY_PATH: &str = "/acme/directory";
/// Stands for the manager in the instructions while its port is closed.
const UNKNOWN_ORIGIN: &str = "https://MANAGER:7444";
/// The profiles of a new token. Not `mutual`: programs that trust the root accept such a certificate as a client.
const DEFAULT_PROFILES: [&str; 2] = ["server", "short"];

#[derive(Serialize)]
struct Report {
    /// The token's id, which is also the EAB key id.
    id: String,
    /// `None` if the token has a secret URL.
    hmac_key: Option<String>,
    /// The ACME directory at the manager that answered; `None` if its port is closed.
    directory: Option<String>,
    /// True if `directory` is a secret.
    secret_url: bool,
    /// The URL of the roots; `None` if the port is closed, or the manager is too old to serve them.
    roots_url: Option<String>,
    /// The SHA-256 of the file at this URL.
    roots_sha256: String,
    names: Vec<String>,
    proven: bool,
    expires_at: String,
    until_revoked: bool,
    uses: u32,
    /// Managers that cannot issue certificates to services yet.
    not_ready: Vec<String>,
    clients: Vec<ClientData>,
}

/// How a client gets a certificate.
#[derive(Serialize)]
struct ClientData {
    client: &'static str,
    text: String,
}

pub(crate) async fn run(context: &Context, mut create: Create) -> Result<Exit, Diagnostic> {
    if create.terms.profile.is_empty() {
        create.terms.profile = DEFAULT_PROFILES.map(str::to_owned).into();
    }
    let request = request(&create);
    let managers = context.managers().await?;
    // First, so that no error follows the secret, which is shown once.
    let bundle = managers.bundle().await?;
    let (id, reply) = create_token(&managers, &create, &request).await?;
    let id = id.to_string();
    let origin = reply.directory.strip_suffix(DIRECTORY_PATH);
    let path = if request.secret_url { &reply.secret_path } else { DIRECTORY_PATH };
    let directory = format!("{}{path}", origin.unwrap_or(UNKNOWN_ORIGIN));
    let settings = ClientSettings {
        eab: (!request.secret_url).then(|| Eab { key_id: &id, hmac_key: &reply.hmac_key }),
        directory: &directory,
        name: example_name(&create.san),
        roots: bundle.roots().iter().map(|root| pem::encode(pem::CERTIFICATE, root.der())).collect(),
        roots_file: format!("{}-roots.pem", bundle.domain()),
    };
    if settings.is_for_address() {
        context.terminal.note("the client must be able to order an IP address (RFC 8738): acme-tiny cannot, nor can older versions of certbot and lego");
    }
    let report = Report {
        id: id.clone(),
        hmac_key: settings.eab.map(|eab| eab.hmac_key.to_owned()),
        directory: origin.map(|_| directory.clone()),
        secret_url: request.secret_url,
        roots_url: Some(reply.roots_url.clone()).filter(|url| !url.is_empty()),
        roots_sha256: Sha256::of(settings.roots.as_bytes()).to_string(),
        names: request.sans,
        proven: request.proven,
        expires_at: format::rfc3339(reply.expires_at),
        until_revoked: request.until_revoked,
        uses: request.uses,
        not_ready: reply.not_ready.clone(),
        clients: instructions(&settings).map(|(client, text)| ClientData { client, text }).collect(),
    };
    let roots = format!("cluster bundle --output {}", in_shell(&settings.roots_file));
    let shown =
        context.terminal.try_report(&report, &report_text(&report, &settings, &context.next_command(&roots)));
    shown.map_err(|why| super::create::not_shown(why, &report.id))?;
    print_notes(context, &report, format::at(reply.expires_at));
    Ok(Exit::Done)
}

/// Fills in the defaults. Some clients without EAB create an account at each run, so by default a secret URL
/// neither expires nor is used up soon.
fn request(create: &Create) -> v1::CreateServiceTokenRequest {
    let admits_many = create.secret_url || create.until_revoked;
    v1::CreateServiceTokenRequest {
        sans: create.san.iter().map(ToString::to_string).collect(),
        ttl_secs: create.ttl.unwrap_or(defaults::TOKEN_TTL).secs(),
        uses: create.uses.unwrap_or(if admits_many {
            defaults::TOKEN_USES_MAX
        } else {
            defaults::TOKEN_USES
        }),
        proven: create.proven,
        secret_url: create.secret_url,
        until_revoked: create.until_revoked || (create.secret_url && create.ttl.is_none()),
    }
}

/// Creates the token with its terms.
async fn create_token(
    managers: &ManagerClient,
    create: &Create,
    request: &v1::CreateServiceTokenRequest,
) -> Result<(TokenId, v1::ServiceToken), Diagnostic> {
    let reply = managers.create_service_token(request.clone()).await?;
    let id = <[u8; 6]>::try_from(&reply.id[..]).map(TokenId::from_bytes);
    let id =
        id.map_err(|_| Diagnostic::new(error_code::BAD_MESSAGE, "a manager sent an invalid token id"))?;
    of_new(managers, id, &create.terms).await?;
    Ok((id, reply))
}

/// Returns a name that the token permits. Ranges come last, because few clients can order an address.
fn example_name(names: &[TokenName]) -> String {
    match names.iter().min_by_key(|name| name.is_range()) {
        Some(TokenName::San(name)) => name.to_string().replace('*', "web"),
        Some(TokenName::Range(range)) => range.first_host().to_string(),
        None => String::new(),
    }
}

fn print_notes(context: &Context, report: &Report, expires: UnixTime) {
    let id = &report.id;
    if report.directory.is_none() {
        context.terminal.note(
            "this manager's port for ACME clients is closed. If another process uses the port, stop that \
             process: the manager then opens it within seconds. `certus doctor` on its machine shows the \
             reason, and `certus manager start --public-listen IP:PORT` chooses another port",
        );
    }
    if !report.not_ready.is_empty() {
        context.terminal.note(&format!(
            "not every manager can issue certificates to ACME clients yet: {}",
            report.not_ready.join(", ")
        ));
    }
    if report.secret_url {
        context.terminal.note("the directory URL is a password, and is shown only now: every client that knows it gets an account");
    }
    let until = match report.until_revoked {
        true => "it is revoked".to_owned(),
        false => format!("{expires} ({})", expires.relative_to(format::now())),
    };
    let accounts = count(report.uses.into(), "account");
    context.terminal.info(&format!(
        "created token {id}, with which ACME clients can register {accounts} \
        until {until}; accounts do not expire"
    ));
}

/// Formats the report. `save_roots` is the command that writes the file with the roots.
fn report_text(report: &Report, settings: &ClientSettings<'_>, save_roots: &str) -> String {
    let mut text = match settings.eab {
        Some(Eab { key_id, hmac_key }) => format!("key id     {key_id}\nHMAC key   {hmac_key}\n"),
        None => format!("token      {}\n", report.id),
    };
    text += &format!(
        "directory  {}\nSANs       {}{}\n\n# The root, for the clients below:\n{save_roots}\n",
        settings.directory,
        report.names.join(", "),
        if report.proven { ", without challenges" } else { "" },
    );
    if let Some(url) = &report.roots_url {
        // Plain HTTP proves nothing, so the file gets its name only after the comparison.
        text += &format!(
            "# or, on a client's machine:\ncurl -fsS -o roots.download {} &&\n  \
             echo '{}  roots.download' | sha256sum -c &&\n  mv roots.download {}\n",
            in_shell(url),
            report.roots_sha256,
            in_shell(&settings.roots_file)
        );
    }
    for client in &report.clients {
        text += &format!("\n# {}\n{}\n", client.client, client.text);
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {}
