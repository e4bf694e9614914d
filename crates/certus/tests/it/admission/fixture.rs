//! An issuer on loopback, which also stands in for the token services of GitHub, Google and Azure.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::jwt::{JwtKey, JwtKeys, thumbprint};
use certus_pki::{KeyType, PrivateKey, Signer};
use serde_json::{Value, json};

use crate::support::approvals::login_url;
use crate::support::harness::{Daemon, Said, World, port};

#[derive(Clone)]
pub(crate) struct Issuer {
    pub(super) url: String,
    pub(super) state: Arc<Mutex<State>>,
}

pub(super) struct State {
    pub(super) key: PrivateKey,
    /// True if requests get no answer.
    pub(super) hangs: bool,
    /// The head of each request.
    pub(super) requests: Vec<String>,
    /// The claims of the tokens from the token services.
    pub(super) claims: Value,
    tokens: u64,
}

pub(super) fn new_key() -> PrivateKey {
    PrivateKey::generate(KeyType::Ed25519).ok().unwrap()
}

impl Issuer {
    pub(crate) fn start() -> Issuer {
        let listener = TcpListener::bind(("127.0.0.1", port())).unwrap();
        let state =
            State { key: new_key(), hangs: false, requests: Vec::new(), claims: json!({}), tokens: 0 };
        let issuer = Issuer {
            url: format!("http://{}", listener.local_addr().unwrap()),
            state: Arc::new(Mutex::new(state)),
        };
        let serving = issuer.clone();
        std::thread::spawn(move || {
            let mut hanging = Vec::new();
            for stream in listener.incoming().map_while(Result::ok) {
                hanging.extend(serving.answer(stream));
            }
        });
        issuer
    }

    /// Returns the connection if it is left hanging.
    fn answer(&self, mut stream: TcpStream) -> Option<TcpStream> {
        let head: Vec<String> = BufReader::new(&stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let target = head.first()?.split(' ').nth(1)?.replace("%3A", ":").replace("%2F", "/");
        let (keys, claims) = {
            let mut state = self.state.lock().unwrap();
            state.requests.push(head.join("\n"));
            if state.hangs {
                return Some(stream);
            }
            (JwtKeys::new(vec![JwtKey::new(state.key.public_key().clone())]).to_jwks(), state.claims.clone())
        };
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let has = |header: &str| head.iter().any(|line| line.eq_ignore_ascii_case(header));
        let token = |parameter: &str| {
            let mut claims = claims.clone();
            claims["aud"] = query.split('&').find_map(|one| one.strip_prefix(parameter)).into();
            self.token(&claims)
        };
        let body = match path {
            "/.well-known/openid-configuration" => {
                json!({ "issuer": self.url, "jwks_uri": format!("{}/keys", self.url) }).to_string()
            }
            "/keys" => keys,
            "/github" if has("authorization: Bearer of-the-job") && query.contains("api-version=2.0&") => {
                json!({ "value": token("audience=") }).to_string()
            }
            "/computeMetadata/v1/instance/service-accounts/default/identity"
                if has("metadata-flavor: Google") && query.contains("format=full") =>
            {
                token("audience=")
            }
            "/metadata/identity/oauth2/token" if has("metadata: true") && query.contains("api-version=") => {
                json!({ "access_token": token("resource=") }).to_string()
            }
            _ => String::new(),
        };
        let status = if body.is_empty() { "403 Forbidden" } else { "200 OK" };
        let _ = write!(
            stream,
            "HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
            body.len()
        );
        None
    }

    /// Returns a new token of job 1 in repository 4711, with `changes` to its claims.
    pub(crate) fn token(&self, changes: &Value) -> String {
        let mut state = self.state.lock().unwrap();
        state.tokens += 1;
        let now = certus_node::system_clock()().secs();
        let mut claims = json!({
            "iss": self.url, "aud": "spiffe://prod", "sub": "repo:shop", "iat": now, "exp": now + 600,
            "jti": state.tokens.to_string(), "repository_id": "4711", "run_id": 1,
        });
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let header = json!({ "alg": "EdDSA", "kid": thumbprint(state.key.public_key()) });
        let signed = [header, claims]
            .map(|part| Base64UrlUnpadded::encode_string(part.to_string().as_bytes()))
            .join(".");
        format!("{signed}.{}", Base64UrlUnpadded::encode_string(&state.key.sign(signed.as_bytes()).unwrap()))
    }

    /// Adds a rule for the jobs of repository 4711.
    pub(crate) fn rule(&self, world: &World, name: &str, options: &[&str]) {
        let words = [
            "admit",
            "add",
            name,
            "--issuer",
            &self.url,
            "--claim",
            "repository_id=4711",
            "--id",
            "ci-{run_id}",
        ];
        world.run(&[&words[..], options].concat()).ok();
    }
}

/// Logs in with `token`, in the directory `home`.
pub(super) fn log_in(world: &World, url: &str, home: &str, token: &str) -> Said {
    world.write_secret(&format!("{home}.jwt"), token);
    world.run(&["--home", home, "login", url, "--oidc", &format!("file:{home}.jwt"), "--json"])
}

/// Starts a worker with the token in `NAME.jwt`.
pub(super) fn worker(world: &World, name: &str) -> Daemon {
    world.daemon(&[
        "worker",
        "start",
        "--manager",
        &login_url(world),
        "--oidc",
        &format!("file:{name}.jwt"),
        "--data-dir",
        name,
    ])
}

/// Returns the ids in a list of nodes.
pub(super) fn nodes(world: &World, options: &[&str]) -> String {
    let list = world.run(&[&["node", "list", "--json"], options].concat()).ok().json();
    let ids = list["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["identity"].as_str().unwrap().rsplit('/').next().unwrap());
    ids.filter(|id| id.starts_with("ci-")).collect::<Vec<_>>().join(" ")
}
