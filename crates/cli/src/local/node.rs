//! Requests to the admin socket of a node on this machine.

use std::path::{Path, PathBuf};

use certus_client::files::admin_socket;
use certus_node::admin;
use certus_pki::{Diagnostic, ErrorCode, Explain, error_code};
use serde::{Deserialize, Serialize};

use crate::args::LocalNode;
use crate::context::Context;

/// A diagnostic of the node.
#[derive(Serialize, Deserialize)]
pub struct NodeDiagnostic {
    pub code: String,
    pub message: String,
    pub facts: serde_json::Map<String, serde_json::Value>,
    pub hint: Option<String>,
}

impl NodeDiagnostic {
    /// Returns a line for each fact, and for the hint.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let facts =
            self.facts.iter().map(|(label, value)| (label.as_str(), value.as_str().unwrap_or_default()));
        let hint = self.hint.iter().map(|hint| ("hint", hint.as_str()));
        facts.chain(hint).map(|(label, value)| format!("      {label:<10}  {value}"))
    }
}

/// A request to the admin socket.
pub enum AdminRequest {
    Get(&'static str),
    Post(&'static str, String),
}

impl AdminRequest {
    async fn send_to(&self, data_dir: &Path) -> Result<(impl Into<u16> + use<>, String), admin::AdminError> {
        let socket = admin_socket(data_dir);
        match self {
            AdminRequest::Get(route) => admin::get_from(&socket, route).await,
            AdminRequest::Post(route, body) => admin::post(&socket, route, body.clone()).await,
        }
    }
}

/// Sends a request to the node with the given or default data directory, and parses its reply.
pub async fn query<T: for<'de> Deserialize<'de>>(
    context: &Context,
    node: LocalNode,
    request: AdminRequest,
) -> Result<T, Diagnostic> {
    let (data_dir, answer) = send_request(context, node, request).await?;
    serde_json::from_str(&answer).map_err(|error| not_understood(&data_dir, &error))
}

/// Returns the directory of the node that answered, and its successful answer.
async fn send_request(
    context: &Context,
    node: LocalNode,
    request: AdminRequest,
) -> Result<(PathBuf, String), Diagnostic> {
    let (data_dir, answered) = match node.data_dir {
        Some(data_dir) => (data_dir.clone(), request.send_to(&data_dir).await),
        None => {
            // Use the agent if no worker answers, even if an old directory of a worker exists.
            let worker = context.data_dir(None, "worker")?;
            let agent = context.data_dir(None, "agent")?;
            match request.send_to(&worker).await {
                Err(_) if admin_socket(&agent).exists() => (agent.clone(), request.send_to(&agent).await),
                answered => (worker, answered),
            }
        }
    };
    let (status, answer) = answered.map_err(|error| {
        error
            .explain()
            .hint("check that the node runs, that this command runs as its user, and that --data-dir is its directory")
    })?;
    match status.into() {
        200..300 => return Ok((data_dir, answer)),
        404 => {
            let why = Diagnostic::new(error_code::BAD_MESSAGE, "the running node does not know this command");
            return Err(why.fact("node", data_dir.display()).hint(
                "give the directory of a worker or an agent. If it runs an older version than this command, restart it",
            ));
        }
        _ => {}
    }
    #[derive(Deserialize)]
    struct Refusal {
        error: NodeDiagnostic,
    }
    match serde_json::from_str::<Refusal>(&answer) {
        Ok(Refusal { error }) => {
            let number = error.code.strip_prefix("CT-").and_then(|digits| digits.parse().ok());
            let mut diagnostic =
                Diagnostic::new(number.map_or(error_code::USAGE, ErrorCode::from_number), error.message);
            diagnostic.facts.extend(error.facts.into_iter().map(|(label, value)| {
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                (label, value)
            }));
            Err(match error.hint {
                Some(hint) => diagnostic.hint(hint),
                None => diagnostic,
            })
        }
        Err(error) => Err(not_understood(&data_dir, &error)),
    }
}

fn not_understood(data_dir: &Path, error: &serde_json::Error) -> Diagnostic {
    Diagnostic::new(error_code::BAD_MESSAGE, "the node's reply is invalid")
        .fact("node", data_dir.display())
        .fact("because", error)
}
