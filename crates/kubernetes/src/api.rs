//! A client of the Kubernetes API that authenticates as this pod's service account. This file has Secrets and
//! ConfigMaps; `pod_certificates` has the signer's API.
//!
//! The account's token and CA bundle are read for each request, because kubelet rotates them.

mod in_cluster;
mod pod_certificates;
mod retry;
mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use bytes::Bytes;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{HostPort, error_code};
use certus_sources::https::HttpsClient;
use certus_sources::{Readers, read_text, read_token};
use certus_tls::Clock;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, StatusCode};
use serde_json::{Value, json};
use zeroize::Zeroizing;

pub use in_cluster::{SERVICE_ACCOUNT, api_server};
use pod_certificates::ServedVersions;
pub use pod_certificates::{PodAnswer, PodRequest, PodRequests, SignerName};
use retry::Throttle;
pub(crate) use retry::{poll_interval, retry_pause};
pub use watch::SecretWatch;

/// Longer messages of the API server are truncated.
const DETAIL_CHARS_MAX: usize = 500;
/// The `fieldManager` that owns the fields that Certus sets.
const FIELD_MANAGER: &str = "certus";
const MERGE: &str = "application/merge-patch+json";
/// Server-side apply. The body is JSON, which is valid YAML.
const APPLY: &str = "application/apply-patch+yaml";
/// The limit of requests for one object, in case other clients keep changing or deleting it.
const PUBLISH_ATTEMPTS_MAX: usize = 10;
/// The pause after a 409 Conflict.
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);

/// A client of the API server, for the namespace of this pod. Each request opens a connection, and is retried
/// if the server is overloaded.
#[derive(Clone)]
pub struct KubernetesClient {
    server: HostPort,
    account: PathBuf,
    namespace: String,
    clock: Clock,
    throttle: Throttle,
    served: Arc<ServedVersions>,
}

/// A snapshot of a Secret. No `Debug`: its values are secret (I7).
pub struct KubernetesSecret {
    /// The `resourceVersion`.
    pub version: String,
    /// The values that are valid UTF-8, by key.
    pub data: BTreeMap<String, Zeroizing<String>>,
}

/// New values of a Secret by their keys. `None` removes a key; other keys stay as they are.
pub type SecretChanges = BTreeMap<String, Option<Zeroizing<String>>>;

/// The content of an object that is published, by its keys. No `Debug`: it may be secret (I7).
pub enum ObjectData {
    /// For a ConfigMap, which is public.
    ConfigMap(BTreeMap<String, String>),
    /// For a Secret.
    Secret(BTreeMap<String, Zeroizing<Vec<u8>>>),
}

/// The kinds of objects with data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    /// Public data.
    ConfigMap,
    /// Secret data.
    Secret,
}

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    /// The object's `resourceVersion` has changed (409 Conflict). Nothing was written.
    #[error("the object was changed meanwhile")]
    Conflict,
    /// The object does not exist.
    #[error("{}", .0.message)]
    Missing(Box<Diagnostic>),
    /// The server refused the request, or there was no answer.
    #[error("{}", .0.message)]
    Failed(Box<Diagnostic>),
}

impl KubernetesClient {
    /// Returns a client of `server`. The folder `account` has the files of a service account, as kubelet
    /// mounts them: `token`, `ca.crt` and `namespace`.
    ///
    /// # Errors
    /// The file `namespace` cannot be read.
    pub fn new(server: HostPort, account: PathBuf, clock: Clock) -> Result<KubernetesClient, Diagnostic> {
        let namespace = read_text(&account.join("namespace"), Readers::All).map_err(|error| {
            error.explain().hint("in a pod, kubelet mounts this folder: automountServiceAccountToken: true")
        })?;
        let namespace = namespace.trim().to_owned();
        Ok(KubernetesClient {
            server,
            account,
            namespace,
            clock,
            throttle: Throttle::default(),
            served: Arc::default(),
        })
    }

    /// Returns the namespace of this pod.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns a client for the objects of another namespace.
    pub(crate) fn in_namespace(&self, namespace: &str) -> KubernetesClient {
        KubernetesClient { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// Reads a Secret.
    ///
    /// # Errors
    /// The Secret does not exist, RBAC forbids the request, or the server does not answer.
    pub async fn secret(&self, name: &str) -> Result<KubernetesSecret, KubernetesError> {
        secret_of_response(name, &self.call(ObjectKind::Secret, name, Call::Get).await?)
    }

    /// Patches an existing Secret, and returns the result. `version` is a precondition on its
    /// `resourceVersion`.
    ///
    /// # Errors
    /// The precondition fails, RBAC forbids the request, or the server does not answer.
    pub async fn change_secret(
        &self,
        name: &str,
        changes: &SecretChanges,
        version: Option<&str>,
    ) -> Result<KubernetesSecret, KubernetesError> {
        let encoded = |text: &Zeroizing<String>| Base64::encode_string(text.as_bytes());
        let data = changes.iter().map(|(key, value)| (key.as_str(), value.as_ref().map(encoded)));
        let mut patch = json!({ "data": Value::from_iter(data) });
        if let Some(version) = version {
            patch["metadata"] = json!({ "resourceVersion": version });
        }
        secret_of_response(name, &self.call(ObjectKind::Secret, name, Call::Patch(patch)).await?)
    }

    /// Writes these keys of an object, and creates it if it does not exist. Its other keys stay as they are.
    ///
    /// # Errors
    /// RBAC forbids the request, the server does not answer, or the conflicts do not end.
    pub async fn publish(&self, name: &str, data: &ObjectData) -> Result<(), KubernetesError> {
        let kind = data.kind();
        let patch = data.patch();
        let mut exists = true;
        for _ in 0..PUBLISH_ATTEMPTS_MAX {
            let call = if exists { Call::Patch(patch.clone()) } else { Call::Create };
            match self.call(kind, name, call).await {
                Ok(_) if exists => return Ok(()),
                // The object was created without data: patch it next.
                Ok(_) => exists = true,
                Err(KubernetesError::Missing(_)) if exists => exists = false,
                Err(KubernetesError::Conflict) => {
                    exists = true;
                    tokio::time::sleep(CONFLICT_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
        Err(KubernetesError::Conflict)
    }

    async fn call(&self, kind: ObjectKind, name: &str, call: Call) -> Result<Value, KubernetesError> {
        let namespace = &self.namespace;
        let resource = kind.resource();
        let verb = call.verb();
        let path = format!("/api/v1/namespaces/{namespace}/{resource}/{name}");
        let change = format!("{path}?fieldManager={FIELD_MANAGER}");
        let answer = match call {
            Call::Get => self.send(Method::GET, &path, None).await?,
            // RFC 7396: a null removes a key.
            Call::Patch(patch) => self.send(Method::PATCH, &change, Some((MERGE, &patch))).await?,
            // Server-side apply, because RBAC can limit it to one object name, unlike a POST. It sets no
            // data: the server would remove the keys that an earlier apply has set.
            Call::Create => {
                let object = json!({
                    "apiVersion": "v1", "kind": kind.to_string(), "metadata": { "name": name }
                });
                self.send(Method::PATCH, &change, Some((APPLY, &object))).await?
            }
        };
        match answer {
            (status, body) if status.is_success() => Ok(body),
            (StatusCode::CONFLICT, _) => Err(KubernetesError::Conflict),
            (status, body) => {
                let why = Box::new(explain(status, verb, kind, name, &body));
                let is_missing = status == StatusCode::NOT_FOUND;
                Err(if is_missing { KubernetesError::Missing(why) } else { KubernetesError::Failed(why) })
            }
        }
    }

    /// Sends a request. Returns the status of the response, and its body if that is JSON.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Body<'_>>,
    ) -> Result<(StatusCode, Value), KubernetesError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            self.throttle.ready().await;
            let (https, request) = self.request(method.clone(), path, body).map_err(failed)?;
            let answer = https.send(request).await.map_err(|error| KubernetesError::Failed(error.0))?;
            if !self.throttle.should_retry(&answer, attempt) {
                return Ok((answer.status(), serde_json::from_slice(answer.body()).unwrap_or_default()));
            }
        }
    }

    /// Returns a request with the token of the account, and a client that trusts its roots.
    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<Body<'_>>,
    ) -> Result<(HttpsClient, Request<Bytes>), Diagnostic> {
        let invalid = |what: &str| Diagnostic::new(error_code::CONFIGURATION, format!("{what} is not valid"));
        let token = read_token(&self.account.join("token"))?;
        let bearer = Zeroizing::new(format!("Bearer {}", token.trim()));
        let mut bearer =
            HeaderValue::from_str(&bearer).map_err(|_| invalid("the token of the service account"))?;
        bearer.set_sensitive(true);
        let url = format!("https://{}{path}", self.server);
        let request = Request::builder().method(method).uri(url).header(AUTHORIZATION, bearer);
        let request = match body {
            Some((kind, body)) => request.header(CONTENT_TYPE, kind).body(Bytes::from(body.to_string())),
            None => request.body(Bytes::new()),
        };
        let request = request.map_err(|_| invalid("the name of the object"))?;
        Ok((HttpsClient::new(Some(&self.account.join("ca.crt")), self.clock.clone())?, request))
    }
}

/// The media type and the content of a request.
type Body<'a> = (&'static str, &'a Value);

/// A request for one object.
enum Call {
    Get,
    /// Changes an object that exists.
    Patch(Value),
    /// Creates an object without data. If it exists, it stays as it is.
    Create,
}

impl Call {
    /// Returns the RBAC verb that the request needs.
    fn verb(&self) -> &'static str {
        match self {
            Call::Get => "get",
            Call::Patch(_) => "patch",
            Call::Create => "create",
        }
    }
}

impl ObjectData {
    /// Returns the kind of the object.
    pub fn kind(&self) -> ObjectKind {
        match self {
            ObjectData::ConfigMap(_) => ObjectKind::ConfigMap,
            ObjectData::Secret(_) => ObjectKind::Secret,
        }
    }

    /// Returns the keys.
    pub fn keys(&self) -> Vec<String> {
        match self {
            ObjectData::ConfigMap(data) => data.keys().cloned().collect(),
            ObjectData::Secret(data) => data.keys().cloned().collect(),
        }
    }

    fn patch(&self) -> Value {
        match self {
            ObjectData::ConfigMap(data) => json!({ "data": data }),
            ObjectData::Secret(data) => {
                let encoded = data.iter().map(|(key, value)| (key, Base64::encode_string(value)));
                json!({ "data": Value::from_iter(encoded) })
            }
        }
    }
}

impl ObjectKind {
    /// Returns the resource name, as in URLs and RBAC rules.
    fn resource(self) -> &'static str {
        match self {
            ObjectKind::ConfigMap => "configmaps",
            ObjectKind::Secret => "secrets",
        }
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ObjectKind::ConfigMap => "ConfigMap",
            ObjectKind::Secret => "Secret",
        })
    }
}

fn secret_of_response(name: &str, body: &Value) -> Result<KubernetesSecret, KubernetesError> {
    parse_secret(body).ok_or_else(|| {
        let why = refused("the API server of Kubernetes sent no Secret").fact("secret", name);
        KubernetesError::Failed(Box::new(why))
    })
}

/// Parses a Secret. Skips values that are not UTF-8.
fn parse_secret(body: &Value) -> Option<KubernetesSecret> {
    let version = body["metadata"]["resourceVersion"].as_str()?.to_owned();
    let text = |value: &Value| {
        let bytes = Base64::decode_vec(value.as_str()?).ok()?;
        String::from_utf8(bytes).ok().map(Zeroizing::new)
    };
    let data = body["data"].as_object().into_iter().flatten();
    let data = data.filter_map(|(key, value)| Some((key.clone(), text(value)?))).collect();
    Some(KubernetesSecret { version, data })
}

fn explain(status: StatusCode, verb: &str, kind: ObjectKind, name: &str, body: &Value) -> Diagnostic {
    let (label, create) = match kind {
        ObjectKind::ConfigMap => ("configmap", "configmap"),
        ObjectKind::Secret => ("secret", "secret generic"),
    };
    let why = refusal(status, body).fact(label, name);
    match status {
        StatusCode::NOT_FOUND => why.hint(format!("kubectl create {create} {name}")),
        StatusCode::FORBIDDEN => {
            why.hint(format!("the Role of the pod's service account must allow `{verb}` on this {kind}"))
        }
        _ => why,
    }
}

/// Returns the error for a response with this status and body.
fn refusal(status: StatusCode, body: &Value) -> Diagnostic {
    let message = body["message"].as_str().unwrap_or_default().chars();
    let message: String =
        message.map(|c| if c.is_control() { ' ' } else { c }).take(DETAIL_CHARS_MAX).collect();
    let why = refused("the API server of Kubernetes refused the request").fact("status", status.as_u16());
    if message.is_empty() { why } else { why.fact("it says", message) }
}

fn failed(why: Diagnostic) -> KubernetesError {
    KubernetesError::Failed(Box::new(why))
}

fn refused(message: &str) -> Diagnostic {
    Diagnostic::new(error_code::KUBERNETES, message)
}

impl Explain for KubernetesError {
    fn explain(&self) -> Diagnostic {
        match self {
            KubernetesError::Conflict => refused(&self.to_string()),
            KubernetesError::Missing(why) | KubernetesError::Failed(why) => (**why).clone(),
        }
    }
}

certus_pki::into_diagnostic!(KubernetesError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_are_text_are_read() {
        let body = json!({
            "metadata": { "resourceVersion": "7" },
            "data": { "root": "YWI=", "binary": "/w==", "odd": "?" },
        });
        let secret = parse_secret(&body).unwrap();
        assert_eq!((secret.version.as_str(), secret.data.len()), ("7", 1));
        assert_eq!(secret.data["root"].as_str(), "ab");
        // A Secret without data has no such key.
        assert!(parse_secret(&json!({ "metadata": { "resourceVersion": "8" } })).unwrap().data.is_empty());
        assert!(parse_secret(&json!({ "kind": "Status" })).is_none());
    }

    #[test]
    fn a_refusal_names_the_missing_right() {
        let says = json!({ "message": "secrets \"a\" is forbidden\n" });
        let why = explain(StatusCode::FORBIDDEN, "patch", ObjectKind::Secret, "a", &says);
        assert!(why.to_string().contains("it says secrets \"a\" is forbidden "), "{why}");
        assert!(why.hint.unwrap().ends_with("must allow `patch` on this Secret"));
        let hint = |kind| explain(StatusCode::NOT_FOUND, "get", kind, "a", &Value::Null).hint;
        assert_eq!(hint(ObjectKind::Secret).as_deref(), Some("kubectl create secret generic a"));
        assert_eq!(hint(ObjectKind::ConfigMap).as_deref(), Some("kubectl create configmap a"));
    }
}
