//! Gets the token with which a node joins or renews by a rule.

use std::fmt;
use std::io::Read;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use certus_pki::defaults::RULE_TOKEN_BYTES_MAX;
use certus_pki::jwt::{PodToken, TokenClaims};
use certus_pki::{ClusterName, Diagnostic};
use certus_runtime::clock::system_clock;
use certus_runtime::net::connect::connect_tcp;
use certus_runtime::net::http1;
use certus_runtime::net::lookup_timeout;
use http::header::{AUTHORIZATION, HOST};
use http::{Request, StatusCode};
use serde_json::Value;
use zeroize::Zeroizing;

use super::{no_token, with_query};
use crate::https::{HttpsClient, broken, read_body};

/// The address of the metadata services of Google and Azure.
const METADATA: &str = "169.254.169.254";
/// The variable with which a job of GitHub Actions requests tokens.
const GITHUB_SECRET: &str = "ACTIONS_ID_TOKEN_REQUEST_TOKEN";
/// The timeout of a metadata service, and that of a command.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The place from which a token comes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenSource {
    /// A file, which is read each time.
    File(PathBuf),
    /// A variable of the environment.
    Variable(String),
    /// The output of a shell command. `CERTUS_AUDIENCE` has the audience.
    Command(String),
    /// The token service of GitHub Actions.
    GitHub,
    /// The metadata service of Google Cloud.
    Google,
    /// The metadata service of Azure.
    Azure,
}

/// A source of tokens, and how they are used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OidcSource {
    /// The source.
    pub source: TokenSource,
    /// The audience to request; `None` for `spiffe://CLUSTER`.
    pub audience: Option<String>,
    /// The rule, if several may match.
    pub rule: Option<String>,
}

impl OidcSource {
    /// Returns a source with the default audience, for whichever rule matches.
    pub fn new(source: TokenSource) -> OidcSource {
        // A worker that has its certificate runs hooks before it needs a token.
        match &source {
            TokenSource::Variable(name) => certus_os::child::withhold(name),
            TokenSource::GitHub => certus_os::child::withhold(GITHUB_SECRET),
            _ => {}
        }
        OidcSource { source, audience: None, rule: None }
    }

    /// Gets a token for `cluster`.
    ///
    /// # Errors
    /// The source gives no JWT.
    pub async fn token(&self, cluster: &ClusterName) -> Result<Zeroizing<String>, Diagnostic> {
        let audience = self.audience.clone().unwrap_or_else(|| PodToken::audience_of(cluster));
        let text = match &self.source {
            TokenSource::File(path) => read_file(path),
            TokenSource::Variable(name) => variable(name, "export the token in this variable"),
            TokenSource::Command(line) => run(line, &audience).await,
            TokenSource::GitHub => github(&audience).await,
            TokenSource::Google => google(&audience).await,
            TokenSource::Azure if self.audience.is_none() => {
                Err(no_token("Azure issues tokens only for a registered application")
                    .hint("add --oidc-audience with its URI, such as api://certus"))
            }
            TokenSource::Azure => azure(&audience).await,
        };
        let source = |why: Diagnostic| why.fact("source", &self.source);
        let token = Zeroizing::new(text.map_err(source)?.trim_start_matches('\u{feff}').trim().to_owned());
        let not_a_token = |why: &dyn fmt::Display| {
            source(
                no_token("the source has no JWT")
                    .fact("because", why)
                    .hint("it must give the token alone: three parts with dots between them"),
            )
        };
        if token.len() > RULE_TOKEN_BYTES_MAX {
            return Err(not_a_token(&format_args!("it has more than {RULE_TOKEN_BYTES_MAX} bytes")));
        }
        TokenClaims::read(&token).map_err(|why| not_a_token(&why))?;
        Ok(token)
    }
}

impl FromStr for TokenSource {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TokenSource, &'static str> {
        match text.split_once(':').unwrap_or((text, "")) {
            ("github", "") => Ok(TokenSource::GitHub),
            ("gcp", "") => Ok(TokenSource::Google),
            ("azure", "") => Ok(TokenSource::Azure),
            ("file", path) if !path.is_empty() => Ok(TokenSource::File(path.into())),
            ("env", name)
                if !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') =>
            {
                Ok(TokenSource::Variable(name.to_owned()))
            }
            ("command", line) if !line.is_empty() => Ok(TokenSource::Command(line.to_owned())),
            _ => Err("expected file:PATH, env:NAME, command:LINE, github, gcp or azure"),
        }
    }
}

impl fmt::Display for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TokenSource::File(path) => write!(f, "file:{}", path.display()),
            TokenSource::Variable(name) => write!(f, "env:{name}"),
            TokenSource::Command(line) => write!(f, "command:{line}"),
            TokenSource::GitHub => f.write_str("github"),
            TokenSource::Google => f.write_str("gcp"),
            TokenSource::Azure => f.write_str("azure"),
        }
    }
}

type Text = Result<Zeroizing<String>, Diagnostic>;

fn read_file(path: &std::path::Path) -> Text {
    let mut text = Zeroizing::new(String::new());
    let read = std::fs::File::open(path)
        .and_then(|file| file.take(2 * RULE_TOKEN_BYTES_MAX as u64).read_to_string(&mut text));
    read.map(|_| text).map_err(|error| no_token("cannot read the token").fact("the system says", error))
}

fn variable(name: &str, hint: &str) -> Text {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.map(Zeroizing::new).ok_or_else(|| no_token(format!("the variable {name} is not set")).hint(hint))
}

async fn run(line: &str, audience: &str) -> Text {
    let mut command = certus_os::child::command("/bin/sh");
    command.args(["-c", line]).env("CERTUS_AUDIENCE", audience);
    let output = certus_os::child::output(command, COMMAND_TIMEOUT, 2 * RULE_TOKEN_BYTES_MAX as u64).await;
    output.map(Zeroizing::new).map_err(|error| error.add_to(no_token("the command gave no token")))
}

async fn github(audience: &str) -> Text {
    const HINT: &str = "this works in a job of GitHub Actions that has `permissions: {id-token: write}`";
    let url = variable("ACTIONS_ID_TOKEN_REQUEST_URL", HINT)?;
    let bearer = Zeroizing::new(format!("Bearer {}", *variable(GITHUB_SECRET, HINT)?));
    let request =
        Request::get(with_query(&url, &[("audience", audience)])).header(AUTHORIZATION, bearer.as_str());
    let request = request.body(Bytes::new()).map_err(|error| broken(&error))?;
    let answer =
        HttpsClient::for_issuer(&url, "", system_clock())?.send(request).await.map_err(|error| *error.0)?;
    field(&body_of(answer.status(), answer.body(), HINT)?, "value")
}

async fn google(audience: &str) -> Text {
    let path = with_query(
        "/computeMetadata/v1/instance/service-accounts/default/identity",
        &[("audience", audience), ("format", "full")],
    );
    metadata(
        "GCE_METADATA_HOST",
        &path,
        ("metadata-flavor", "Google"),
        "this works on a machine of Google Cloud that has a service account",
    )
    .await
}

async fn azure(audience: &str) -> Text {
    let client = std::env::var("AZURE_CLIENT_ID").unwrap_or_default();
    let parameters = [("api-version", "2018-02-01"), ("resource", audience), ("client_id", &client)];
    let path =
        with_query("/metadata/identity/oauth2/token", &parameters[..if client.is_empty() { 2 } else { 3 }]);
    let hint = "this works on a machine of Azure that has a managed identity; AZURE_CLIENT_ID chooses one of several";
    field(
        &metadata("AZURE_POD_IDENTITY_AUTHORITY_HOST", &path, ("metadata", "true"), hint).await?,
        "access_token",
    )
}

/// Asks a metadata service: in plain HTTP, and never through a proxy. The variable `other_host` may name another one.
async fn metadata(other_host: &str, path: &str, (name, value): (&str, &str), hint: &str) -> Text {
    let host = variable(other_host, "");
    let host =
        host.as_ref().map_or(METADATA, |host| host.trim_start_matches("http://").trim_end_matches('/'));
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let exchange = async {
        let request = Request::get(path)
            .header(HOST, host)
            .header(name, value)
            .body(Bytes::new())
            .map_err(|error| error.to_string())?;
        let tcp = connect_tcp(&if has_port { host.to_owned() } else { format!("{host}:80") })
            .await
            .map_err(|error| error.to_string())?;
        let (head, body) =
            http1::send(Box::new(tcp), request).await.map_err(|error| error.to_string())?.into_parts();
        Ok((head.status, read_body(body).await.map_err(|why| why.to_string())?))
    };
    let answer = lookup_timeout::timeout(METADATA_TIMEOUT, exchange)
        .await
        .unwrap_or_else(|error| Err(error.to_string()));
    let (status, body) = answer.map_err(|because| {
        Diagnostic::new(certus_pki::error_code::UNREACHABLE, "the metadata service does not answer")
            .fact("address", host)
            .fact("because", because)
            .hint(hint)
    })?;
    body_of(status, &body, hint).map_err(|why| match (name, status) {
        // Azure answers so while it is updated, too.
        ("metadata", StatusCode::NOT_FOUND) => {
            Diagnostic { code: certus_pki::error_code::UNREACHABLE, ..why }
        }
        _ => why,
    })
}

fn body_of(status: StatusCode, body: &[u8], hint: &str) -> Text {
    let text = Zeroizing::new(String::from_utf8_lossy(body).into_owned());
    if status == StatusCode::OK {
        return Ok(text);
    }
    let mut why = no_token("the token service gives no token")
        .compared("status 200", status)
        .fact("it says", certus_pki::escape::shorten(text.trim(), 200))
        .hint(hint);
    // Azure answers 410 while it is updated.
    if status.is_server_error() || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::GONE) {
        why.code = certus_pki::error_code::UNREACHABLE;
    }
    Err(why)
}

fn field(json: &str, name: &str) -> Text {
    let answer: Value = serde_json::from_str(json).unwrap_or_default();
    let token = answer[name]
        .as_str()
        .ok_or_else(|| no_token(format!("the answer of the token service has no `{name}`")))?;
    Ok(Zeroizing::new(token.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i7_hooks_lack_the_secret_of_a_source_before_its_first_use() {
        for (source, secret) in [("env:JOB_JWT", "JOB_JWT"), ("github", "ACTIONS_ID_TOKEN_REQUEST_TOKEN")] {
            OidcSource::new(source.parse().unwrap());
            let hook = certus_os::child::command("true");
            assert!(hook.get_envs().any(|(name, value)| name == secret && value.is_none()), "{secret}");
        }
    }
}
