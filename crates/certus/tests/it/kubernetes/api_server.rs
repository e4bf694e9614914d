//! A mock of the API server of Kubernetes: Secrets and ConfigMaps with versions, over TLS, for one service account.

pub(super) mod certificates;

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use base64ct::{Base64, Base64UrlUnpadded, Encoding};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Map, Value, json};

use crate::support::harness::World;
use certificates::Certificates;

pub(crate) const NAMESPACE: &str = "prod";

/// Values of a Secret or ConfigMap, as text.
pub(crate) type Data = BTreeMap<String, String>;

/// The server, and the files that a pod has of it.
pub(crate) struct ApiServer {
    pub(crate) port: u16,
    pub(crate) account: PathBuf,
    pub(super) certificates: Certificates,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    secrets: BTreeMap<String, Data>,
    config_maps: BTreeMap<String, Data>,
    /// The version of all objects: it grows with each change.
    version: u64,
    /// The version at which a test last set a key of each Secret. A watch reports that even if it undid a change.
    set_at: BTreeMap<String, u64>,
    token: String,
    /// The verbs that the account may use, for each name of an object.
    rights: BTreeMap<String, Vec<String>>,
    /// Changes of the first Secret that come before the next patch of this key.
    overtaking: Option<(String, Data)>,
    /// Patches of this key fail.
    failing: Option<String>,
    /// The next patch of this key meets another change.
    conflicting: Option<String>,
    /// The next requests get 429, with these values of `Retry-After`.
    overloaded: Vec<Option<u64>>,
    /// The document with the keys of service accounts.
    key_set: String,
    /// The pods whose tokens TokenReview refuses.
    deleted_pods: Vec<String>,
    requests: Vec<Received>,
}

/// A request, as in the audit log.
#[derive(Clone, Debug)]
pub(super) struct Received {
    pub(super) at: Instant,
    pub(super) verb: &'static str,
    pub(super) path: String,
    pub(super) agent: String,
}

impl ApiServer {
    /// Starts a server with the empty Secrets `certus-join` and `certus-operator`, and the rights that the
    /// command's help names.
    pub(crate) fn start(world: &World, name: &str) -> ApiServer {
        ApiServer::start_at("127.0.0.1", world, name)
    }

    /// The same at another address of this machine.
    pub(super) fn start_at(address: &str, world: &World, name: &str) -> ApiServer {
        let [certificate, key] = issue_certificate(world, name);
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let chain = CertificateDer::pem_file_iter(certificate).unwrap().map(Result::unwrap).collect();
        let key = PrivateKeyDer::from_pem_file(key).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(provider));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = Arc::new(config.with_single_cert(chain, key).unwrap());

        let account = world.path(&format!("{name}-account"));
        fs::create_dir(&account).unwrap();
        fs::write(account.join("namespace"), NAMESPACE).unwrap();
        fs::copy(world.path(&format!("{name}/ca.crt")), account.join("ca.crt")).unwrap();
        let state = State {
            secrets: ["certus-join", "certus-operator"].map(|name| (name.to_owned(), Data::new())).into(),
            ..State::default()
        };
        let listener = TcpListener::bind((address, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let certificates = Certificates::default();
        let server = ApiServer {
            port,
            account,
            certificates: certificates.clone(),
            state: Arc::new(Mutex::new(state)),
        };
        server.replace_token("first");
        server.allow("certus-join", &["get", "patch", "watch"]);
        server.allow("certus-operator", &["patch"]);
        let state = server.state.clone();
        // It runs until the test process exits.
        std::thread::spawn(move || {
            for tcp in listener.incoming().map_while(Result::ok) {
                let (config, state, certificates) = (config.clone(), state.clone(), certificates.clone());
                std::thread::spawn(move || serve(tcp, config, &state, &certificates));
            }
        });
        server
    }

    /// Adds what kubelet gives a container.
    pub(crate) fn mount(&self, command: &mut Command) {
        mount(command, self.port, &self.account);
    }

    /// Replaces the token of the account, as kubelet does. The former one is of no use.
    pub(super) fn replace_token(&self, token: &str) {
        let mut state = self.state();
        fs::write(self.account.join("next"), token).unwrap();
        fs::set_permissions(self.account.join("next"), fs::Permissions::from_mode(0o600)).unwrap();
        fs::rename(self.account.join("next"), self.account.join("token")).unwrap();
        token.clone_into(&mut state.token);
    }

    pub(super) fn value(&self, secret: &str, key: &str) -> Option<String> {
        self.state().secrets[secret].get(key).cloned()
    }

    /// Returns all values of a Secret, if it exists.
    pub(crate) fn secret(&self, name: &str) -> Option<Data> {
        self.state().secrets.get(name).cloned()
    }

    /// Returns all values of a ConfigMap, if it exists. One of another namespace is named NAMESPACE/NAME.
    pub(super) fn config_map(&self, name: &str) -> Option<Data> {
        self.state().config_maps.get(name).cloned()
    }

    /// Changes a Secret as a user.
    pub(super) fn set(&self, secret: &str, key: &str, value: &str) {
        let mut state = self.state();
        state.version += 1;
        let version = state.version;
        state.set_at.insert(secret.to_owned(), version);
        state.secrets.get_mut(secret).unwrap().insert(key.to_owned(), value.to_owned());
    }

    /// Lets these changes of `certus-join` come just before the next patch of `key`.
    pub(super) fn overtake(&self, key: &str, changes: Data) {
        self.state().overtaking = Some((key.to_owned(), changes));
    }

    /// Lets patches of `key` fail, or none.
    pub(super) fn fail(&self, key: Option<&str>) {
        self.state().failing = key.map(str::to_owned);
    }

    /// Lets the next patch of `key` meet another change.
    pub(super) fn conflict(&self, key: &str) {
        self.state().conflicting = Some(key.to_owned());
    }

    /// Answers the next requests with 429, and these values of `Retry-After`.
    pub(super) fn overload(&self, answers: &[Option<u64>]) {
        self.state().overloaded = answers.iter().rev().copied().collect();
    }

    pub(super) fn publish_keys(&self, key_set: &str) {
        key_set.clone_into(&mut self.state().key_set);
    }

    pub(super) fn delete_pod(&self, name: &str) {
        self.state().deleted_pods.push(name.to_owned());
    }

    pub(super) fn requests(&self) -> Vec<Received> {
        self.state().requests.clone()
    }

    /// Gives the account these verbs for the objects with this name.
    pub(crate) fn allow(&self, name: &str, verbs: &[&str]) {
        let verbs = verbs.iter().map(|verb| (*verb).to_owned()).collect();
        self.state().rights.insert(name.to_owned(), verbs);
    }

    /// All Secrets, for messages.
    pub(super) fn shown(&self) -> String {
        format!("{:?}", self.state().secrets)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

/// Creates a CA in the folder `name`. Returns the files of a certificate for an API server, and of its key.
pub(super) fn issue_certificate(world: &World, name: &str) -> [PathBuf; 2] {
    world.run(&["ca", "init", "--preset", "mesh", "-o", name]).ok();
    let issue = ["cert", "issue", "--role", "server", "kubernetes.default.svc", "--ip", "127.0.0.1"];
    world.run(&[&issue[..], &["--ip", "::1", "--ca", name, "-o", name]].concat()).ok();
    ["crt", "key"].map(|ending| world.path(&format!("{name}/kubernetes.default.svc.{ending}")))
}

/// Adds what kubelet gives a container whose service account is in `account`.
pub(super) fn mount(command: &mut Command, port: u16, account: &Path) {
    command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1").env("KUBERNETES_SERVICE_PORT", port.to_string());
    command.arg("--service-account-dir").arg(account);
}

fn serve(tcp: TcpStream, config: Arc<ServerConfig>, state: &Mutex<State>, certificates: &Certificates) {
    let mut tls = BufReader::new(StreamOwned::new(ServerConnection::new(config).unwrap(), tcp));
    let mut head = Vec::new();
    loop {
        let mut line = String::new();
        // A client that does not trust the certificate goes away.
        if !matches!(tls.read_line(&mut line), Ok(1..)) {
            return;
        }
        match line.trim_end() {
            "" => break,
            line => head.push(line.to_owned()),
        }
    }
    let header = |name: &str| {
        let mut named = head.iter().filter_map(|line| line.split_once(": "));
        named.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_owned())
    };
    let length = header("content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    tls.read_exact(&mut body).unwrap();
    let (method, rest) = head[0].split_once(' ').unwrap();
    let path = rest.split([' ', '?']).next().unwrap();
    let kind = header("content-type").unwrap_or_default();
    let verb = match (method, kind.as_str()) {
        ("GET", _) if rest.contains("watch=true") => "watch",
        ("GET", _) => "get",
        ("POST", "application/json") => "create",
        ("PUT", "application/json") => "update",
        ("PATCH", "application/merge-patch+json") => "patch",
        ("PATCH", "application/apply-patch+yaml") => "apply",
        _ => panic!("{head:?}"),
    };
    let is_known = header("authorization") == Some(format!("Bearer {}", state.lock().unwrap().token));
    let agent = header("user-agent").unwrap_or_default();
    state.lock().unwrap().requests.push(Received { at: Instant::now(), verb, path: path.to_owned(), agent });
    let overloaded = state.lock().unwrap().overloaded.pop();
    let (status, answer) = match path.strip_prefix("/apis/certificates.k8s.io/") {
        _ if overloaded.is_some() => (429, json!({ "message": "too many requests" })),
        _ if !is_known => (401, json!({ "message": "Unauthorized" })),
        Some(path) if verb == "watch" && certificates.serves(path) => {
            return certificates.watch(tls.get_mut());
        }
        Some(path) => certificates.answer(verb, path, &body),
        None if path == "/openid/v1/jwks" => (200, state.lock().unwrap().key_set.parse().unwrap()),
        None if path == "/apis/authentication.k8s.io/v1/tokenreviews" => state.lock().unwrap().review(&body),
        None if verb == "watch" => {
            let name =
                rest.split_once("fieldSelector=metadata.name%3D").unwrap().1.split(' ').next().unwrap();
            if state.lock().unwrap().rights[name].iter().any(|right| right == verb) {
                return watch(state, name, tls.get_mut());
            }
            (403, json!({ "message": "cannot watch resource \"secrets\"" }))
        }
        None => state.lock().unwrap().answer(verb, path, &body),
    };
    let answer = answer.to_string();
    let retry = overloaded.flatten().map(|secs| format!("Retry-After: {secs}\r\n")).unwrap_or_default();
    let head = format!(
        "HTTP/1.1 {status} X\r\n{retry}Content-Length: {}\r\nConnection: close\r\n\r\n",
        answer.len()
    );
    let tls = tls.get_mut();
    let _ = tls.write_all((head + &answer).as_bytes()).and_then(|()| tls.flush());
    tls.conn.send_close_notify();
    let _ = tls.flush();
}

/// Sends an event for a Secret and for each change of it, until the client is gone.
fn watch(state: &Mutex<State>, name: &str, client: &mut impl Write) {
    let (mut text, mut sent) = ("HTTP/1.1 200 OK\r\n\r\n".to_owned(), None);
    while client.write_all(text.as_bytes()).and_then(|()| client.flush()).is_ok() {
        let current = || {
            let state = state.lock().unwrap();
            state.secrets.get(name).map(|data| (data.clone(), state.set_at.get(name).copied()))
        };
        while current() == sent {
            std::thread::sleep(Duration::from_millis(50));
        }
        sent = current();
        text = format!("{}\n", json!({ "type": "MODIFIED", "object": { "metadata": { "name": name } } }));
    }
}

impl State {
    fn objects(&mut self, resource: &str) -> &mut BTreeMap<String, Data> {
        match resource {
            "secrets" => &mut self.secrets,
            "configmaps" => &mut self.config_maps,
            _ => panic!("{resource}"),
        }
    }

    fn review(&self, body: &[u8]) -> (u16, Value) {
        if self.rights.get("tokenreviews").is_none_or(Vec::is_empty) {
            return (403, json!({ "message": "cannot create resource \"tokenreviews\"" }));
        }
        let review: Value = serde_json::from_slice(body).unwrap();
        if review["spec"]["token"] == self.token {
            return (201, json!({ "status": { "authenticated": true } }));
        }
        let claims = review["spec"]["token"].as_str().unwrap().split('.').nth(1).unwrap();
        let claims: Value = serde_json::from_slice(&Base64UrlUnpadded::decode_vec(claims).unwrap()).unwrap();
        let is_deleted = self.deleted_pods.iter().any(|pod| claims["kubernetes.io"]["pod"]["name"] == *pod);
        let has_audience = review["spec"]["audiences"].as_array().unwrap().contains(&claims["aud"][0]);
        (201, json!({ "status": { "authenticated": has_audience && !is_deleted } }))
    }

    fn answer(&mut self, verb: &str, path: &str, body: &[u8]) -> (u16, Value) {
        let (namespace, path) = path.strip_prefix("/api/v1/namespaces/").unwrap().split_once('/').unwrap();
        let (resource, short_name) = path.split_once('/').unwrap();
        let long_name = format!("{namespace}/{short_name}");
        let name = if namespace == NAMESPACE { short_name } else { &long_name };
        let exists = self.objects(resource).contains_key(name);
        let right = match verb {
            "apply" if exists => "patch",
            "apply" => "create",
            verb => verb,
        };
        if !self.rights.get(short_name).is_some_and(|verbs| verbs.iter().any(|verb| verb == right)) {
            return (403, json!({ "message": format!("cannot {right} resource \"{resource}\"") }));
        }
        if !exists && verb != "apply" {
            return (404, json!({ "message": format!("{resource} \"{name}\" not found") }));
        }
        if verb != "get" {
            let patch: Value = serde_json::from_slice(body).unwrap();
            if verb == "apply" {
                self.create(resource, name, &patch);
            } else if let Some(refused) = self.patch(resource, name, &patch) {
                return refused;
            }
        }
        let encoded = |(key, value): (&String, &String)| {
            let is_secret = resource == "secrets";
            let value = if is_secret { Base64::encode_string(value.as_bytes()) } else { value.clone() };
            (key.clone(), value.into())
        };
        let data: Map<String, Value> = self.objects(resource)[name].iter().map(encoded).collect();
        (
            200,
            json!({ "metadata": { "name": name, "resourceVersion": self.version.to_string() }, "data": data }),
        )
    }

    fn create(&mut self, resource: &str, name: &str, object: &Value) {
        // The next apply would remove the keys that it leaves out.
        assert!(object["data"].is_null(), "{object}");
        assert_eq!(object["metadata"]["name"], name.rsplit('/').next().unwrap());
        self.version += 1;
        self.objects(resource).entry(name.to_owned()).or_default();
    }

    fn patch(&mut self, resource: &str, name: &str, patch: &Value) -> Option<(u16, Value)> {
        let changes = patch["data"].as_object().unwrap();
        if self.failing.as_ref().is_some_and(|key| changes.contains_key(key)) {
            return Some((500, json!({ "message": "etcdserver: request timed out" })));
        }
        if let Some((_, first)) = self.overtaking.take_if(|(key, _)| changes.contains_key(key)) {
            self.version += 1;
            self.secrets.get_mut("certus-join").unwrap().extend(first);
        }
        let expected = patch["metadata"]["resourceVersion"].as_str();
        let is_changed = self.conflicting.take_if(|key| changes.contains_key(key)).is_some()
            || expected.is_some_and(|expected| expected != self.version.to_string());
        if is_changed {
            return Some((409, json!({ "reason": "Conflict", "message": "the object has been modified" })));
        }
        self.version += 1;
        let data = self.objects(resource).get_mut(name).unwrap();
        for (key, value) in changes {
            match value.as_str() {
                Some(value) if resource == "secrets" => {
                    let value = String::from_utf8(Base64::decode_vec(value).unwrap()).unwrap();
                    data.insert(key.clone(), value);
                }
                Some(value) => drop(data.insert(key.clone(), value.to_owned())),
                None => drop(data.remove(key)),
            }
        }
        None
    }
}
