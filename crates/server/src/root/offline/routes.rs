//! The requests at the admin socket that move the root's key.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use certus_hsm::{CaKey, KeyUri, TokenKey};
use certus_pki::{Diagnostic, NodeId, Passphrase, PrivateKey, error_code};
use certus_raft::storage::blocking;
use serde_json::json;

use super::OfflineRoot;
use crate::admin_socket::{answer, secret_text};

/// Requests at the admin socket:
/// - `POST /root/export` with a passphrase.
/// - `/root/take-offline` with the root's key hash, perhaps the URI of its token, then the managers that may be away, one a line.
/// - `/root/bring-online` with a passphrase, a newline, and the key in PEM; or with a URI.
/// - `/root/next-key` with a key type or nothing, a newline, and a URI.
/// - `/root/ready-to-leave` with the managers that may be away; fails if others are.
pub(crate) fn router(root: Arc<OfflineRoot>) -> Router {
    Router::new()
        .route("/root/export", post(export))
        .route("/root/ready-to-leave", post(ready_to_leave))
        .route("/root/take-offline", post(take_offline))
        .route("/root/bring-online", post(bring_online))
        .route("/root/next-key", post(next_key))
        .with_state(root)
}

async fn export(State(root): State<Arc<OfflineRoot>>, body: Bytes) -> Response {
    answer(secret_text(body).and_then(|passphrase| root.export(&Passphrase::new(passphrase))))
}

async fn ready_to_leave(State(root): State<Arc<OfflineRoot>>, excepted: String) -> Response {
    let ready = async { root.require_ready(&ids(excepted.lines())?).await };
    answer(ready.await.map(|()| json!({})))
}

async fn take_offline(State(root): State<Arc<OfflineRoot>>, body: String) -> Response {
    let mut lines = body.lines().peekable();
    let malformed = |_| Diagnostic::new(error_code::BAD_MESSAGE, "this is not a key hash");
    let key_hash = lines.next().unwrap_or_default().trim().parse().map_err(malformed);
    let uri = lines.next_if(|line| KeyUri::is_one(line.as_bytes()));
    match key_hash.and_then(|key_hash| Ok((key_hash, ids(lines)?))) {
        Ok((key_hash, excepted)) => answer(root.take_offline(key_hash, uri, &excepted).await),
        Err(why) => answer(Err(why)),
    }
}

fn ids<'a>(lines: impl Iterator<Item = &'a str>) -> Result<Vec<NodeId>, Diagnostic> {
    let malformed = |_| Diagnostic::new(error_code::BAD_MESSAGE, "this is not a manager's id");
    lines.map(|id| id.trim().parse().map_err(malformed)).collect()
}

async fn bring_online(State(root): State<Arc<OfflineRoot>>, body: Bytes) -> Response {
    match secret_text(body).and_then(|text| open_key(&text)) {
        Ok(key) => answer(root.bring_online(key.into()).await),
        Err(why) => answer(Err(why)),
    }
}

fn open_key(text: &str) -> Result<CaKey, Diagnostic> {
    let Some((passphrase, pem)) = text.split_once('\n') else {
        return TokenKey::open(&text.parse()?).map(CaKey::Token);
    };
    let key = blocking(|| PrivateKey::from_pem_with(pem, Some(&Passphrase::from_file_text(passphrase))));
    key.map(CaKey::Memory).map_err(Diagnostic::from)
}

async fn next_key(State(root): State<Arc<OfflineRoot>>, body: String) -> Response {
    let (key_type, uri) = body.split_once('\n').unwrap_or_default();
    answer(root.attach_next(key_type, uri).await)
}
