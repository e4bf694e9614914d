//! The peers of a node: the latest failures, live connections, plaintext clients, and the peers that another
//! set of roots would refuse.

use axum::Router;
use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get_service, post_service};
use certus_node_proxy::plaintext_clients::{PlaintextClients, PlaintextStatus};
use certus_node_proxy::shadow::Shadow;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Bundle, Lifetime, Purpose, Root, UnixTime};
use certus_runtime::report::failures::Failures;
use certus_sources::{Texts, read_texts};
use certus_tls::{ConnectionInfo, Credentials};
use serde_json::{Value, json};

/// The data of these routes.
#[derive(Clone)]
pub struct Seen {
    /// The credentials whose connections are listed.
    pub credentials: Credentials,
    /// The latest failures.
    pub failures: Failures,
    /// The plaintext clients.
    pub clear: PlaintextClients,
}

/// Returns the routes `GET /failures`, `GET /connections`, `GET /strict`, and `POST /shadow` with PEM roots
/// as its body.
pub fn seen(seen: Seen) -> Router {
    Router::new()
        .route("/failures", get_service(failures.with_state(seen.clone())))
        .route("/connections", get_service(connections.with_state(seen.clone())))
        .route("/strict", get_service(strict.with_state(seen.clone())))
        .route("/shadow", post_service(shadow.with_state(seen)))
}

async fn failures(State(seen): State<Seen>) -> Response {
    let (last, total) = seen.failures.last();
    let last: Vec<Value> = last
        .iter()
        .map(|failure| {
            json!({
                "at": failure.at.to_string(),
                "side": failure.side.as_str(),
                "name": failure.name,
                "transport": failure.transport,
                "from": failure.from,
                "peer": failure.peer,
                "why": diagnostic_json(&failure.why),
            })
        })
        .collect();
    json_response(StatusCode::OK, &json!({ "total": total, "failures": last }))
}

async fn connections(State(seen): State<Seen>) -> Response {
    let live = seen.credentials.registry().connections();
    let live: Vec<Value> = live.iter().map(connection).collect();
    json_response(StatusCode::OK, &json!({ "connections": live }))
}

async fn strict(State(seen): State<Seen>) -> Response {
    let now = seen.credentials.now();
    let listeners: Vec<Value> = seen.clear.seen().iter().map(|one| plaintext_status(one, now)).collect();
    json_response(StatusCode::OK, &json!({ "listeners": listeners }))
}

fn plaintext_status(seen: &PlaintextStatus, now: UnixTime) -> Value {
    let callers = seen.callers.iter().map(|caller| {
        json!({
            "from": caller.from.to_string(),
            "first": caller.first.to_string(),
            "last": caller.last.to_string(),
            "connections": caller.connections,
        })
    });
    json!({
        "name": seen.name,
        "transport": seen.transport.as_str(),
        "until": seen.until.to_string(),
        "watched_since": seen.since.to_string(),
        "last": seen.last.map(|last| last.to_string()),
        "quiet": seen.quiet(now).map(|quiet| round_down(quiet).to_string()),
        "ready": seen.is_ready(now),
        "live": seen.live,
        "connections": seen.connections,
        "callers": callers.collect::<Vec<_>>(),
        "forgotten": seen.forgotten,
    })
}

/// Rounds down to the largest unit, for readability.
fn round_down(time: Lifetime) -> Lifetime {
    let unit = [86_400, 3_600, 60].into_iter().find(|unit| time.secs() >= *unit).unwrap_or(1);
    Lifetime::from_secs(time.secs() / unit * unit)
}

async fn shadow(State(seen): State<Seen>, pem: String) -> Response {
    let roots = match roots_of(&pem) {
        Ok(roots) => roots,
        Err(why) => {
            return json_response(StatusCode::BAD_REQUEST, &json!({ "error": diagnostic_json(&why) }));
        }
    };
    let current = seen.credentials.current();
    let bundle = current.bundle();
    let epoch = bundle.epoch();
    let revoked = bundle.revocations().copied();
    let distrusted = bundle.distrusted().copied();
    let candidate = match bundle.cluster() {
        Some(cluster) => {
            let issuers: Vec<_> = bundle.issuers().copied().collect();
            let intermediates = bundle.trusted_roots().intermediates.clone();
            Bundle::new(cluster.clone(), epoch, roots, issuers, revoked).with_intermediates(intermediates)
        }
        None => Bundle::of_authorities(epoch, roots, revoked),
    }
    .with_distrusted(distrusted);
    let refused = seen.credentials.shadow(&candidate).into_iter().map(|(info, why)| (info, why.explain()));
    let recent = seen.credentials.shadow_recent(&candidate).into_iter();
    shadow_response(&Shadow {
        is_unused: false,
        live: seen.credentials.registry().live(),
        refused: refused.collect(),
        recent: recent.map(|(info, why)| (info, why.map(|why| why.explain()))).collect(),
    })
}

pub(super) fn shadow_response(shadow: &Shadow) -> Response {
    let entry = |info, why, is_open: bool| json!({ "connection": connection(info), "open": is_open, "why": diagnostic_json(why) });
    let live = shadow.refused.iter().map(|(info, why)| entry(info, why, true));
    let recent = shadow.recent.iter().filter_map(|(info, why)| Some(entry(info, why.as_ref()?, false)));
    let refused = Vec::from_iter(live.chain(recent));
    json_response(
        StatusCode::OK,
        &json!({ "live": shadow.live, "recent": shadow.recent.len(), "unused": shadow.is_unused, "refused": refused }),
    )
}

/// Parses roots like the files of a listener: an invalid root among several is skipped.
fn roots_of(pem: &str) -> Result<Vec<Root>, Diagnostic> {
    let read = read_texts(Texts { roots: Some(pem), ..Texts::default() });
    read.map(|material| material.roots().to_vec()).map_err(Diagnostic::from)
}

fn connection(info: &ConnectionInfo) -> Value {
    let peer = info.peer.as_ref().map(|peer| &peer.peer);
    json!({
        "name": &*info.name,
        "peer": info.peer.as_ref().map(certus_tls::PeerIdentity::name),
        "agent": info.agent.map(|agent| agent.to_string()),
        "plaintext": info.plaintext,
        "side": match info.purpose { Purpose::Server => "dialed", Purpose::Client => "accepted" },
        "resumed": info.resumed,
        "since": info.since.to_string(),
        "not_after": peer.map(|peer| peer.not_after.to_string()),
        "key": peer.map(|peer| peer.key_hash.to_string()),
    })
}

pub(super) fn diagnostic_json(why: &Diagnostic) -> Value {
    let facts: serde_json::Map<String, Value> =
        why.facts.iter().map(|(label, value)| (label.clone(), value.as_str().into())).collect();
    json!({ "code": why.code.to_string(), "message": why.message, "facts": facts, "hint": why.hint })
}

pub(super) fn json_response(status: StatusCode, body: &Value) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], format!("{body}\n")).into_response()
}
