//! Answers the guards of SSH sessions at the admin socket. The key in a request comes from an unauthenticated client.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use certus_node_proxy::{SshLogins, SshSession};
use certus_pki::Explain;
use certus_ssh::session::{Message, ROUTE, Request};
use certus_ssh::{FormatError, Kind, SshCertificate};
use futures_util::stream::{self, StreamExt};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::member::credential_task::State;

/// A guard gives up a worker that is silent for a minute.
const HEARTBEAT: Duration = Duration::from_secs(20);

/// The parts of a worker that the route uses.
#[derive(Clone)]
pub(crate) struct SshRoute {
    pub(crate) logins: SshLogins,
    pub(crate) state: watch::Receiver<State>,
    /// Ends the responses. The guards then register with the next process.
    pub(crate) stop: CancellationToken,
}

impl SshRoute {
    pub(crate) fn router(self) -> Router {
        Router::new().route(ROUTE, post(move |body: String| answer(self.clone(), body)))
    }

    /// Returns true if the worker was removed from the cluster, and so stops. No later revocation would reach its sessions.
    fn is_removed(&self) -> bool {
        self.state.borrow().failed.is_some()
    }
}

async fn answer(route: SshRoute, body: String) -> Response {
    let Some(Request { pid, started, account, key }) = Request::parse(&body) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    let (logins, stop) = (route.logins.clone(), route.stop.clone());
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = logins.released() => {}
    }
    // In this order, because a removal comes before the stop that it causes.
    match (stop.is_cancelled(), route.is_removed()) {
        (_, true) => return StatusCode::FORBIDDEN.into_response(),
        (true, _) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
        _ => {}
    }
    let SshCertificate { chain, leaf, signing_key, .. } = match SshCertificate::from_base64(Kind::User, key) {
        Ok(certificate) => certificate,
        // sshd may accept it by its own settings.
        Err(FormatError::Foreign | FormatError::KeyType) => return StatusCode::FORBIDDEN.into_response(),
        Err(error) => {
            let why = logins.refuse(pid, &account, "", error.explain());
            return (StatusCode::FORBIDDEN, why.to_string()).into_response();
        }
    };
    let (first, session) = match logins.admit((pid, started), &account, chain) {
        Err(why) => return (StatusCode::FORBIDDEN, why.to_string()).into_response(),
        Ok(None) => (Message::Guarded(signing_key), None),
        Ok(session) => (Message::Admitted(signing_key, leaf.not_after), session),
    };
    // hyper drops the stream, and so the session, when the guard closes its connection.
    let later = stream::unfold(session, move |session| next_message(session, route.clone()));
    let lines = stream::iter([first]).chain(later).map(|message| Ok::<_, Infallible>(format!("{message}\n")));
    Body::from_stream(lines).into_response()
}

async fn next_message(session: Option<SshSession>, route: SshRoute) -> Option<(Message, Option<SshSession>)> {
    let (session, stop) = (session?, route.stop.clone());
    tokio::select! {
        biased;
        () = session.admission.cancelled().cancelled_owned() => Some((Message::End, None)),
        () = stop.cancelled() => route.is_removed().then_some((Message::End, None)),
        () = tokio::time::sleep(HEARTBEAT) => {
            session.recheck();
            Some((Message::Heartbeat, Some(session)))
        }
    }
}
