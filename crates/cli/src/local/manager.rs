//! The manager on this machine, called at its admin socket, which only its own user can open.

use std::path::{Path, PathBuf};

use certus_client::files::admin_socket;
use certus_node::admin;
use certus_pki::{Diagnostic, ErrorCode, Explain, error_code};
use certus_server::InitError;
use serde::Deserialize;

use crate::args::LocalManagerArgs;
use crate::context::Context;

/// The empty file in the data directory of a drill.
pub const DRILL_MARK: &str = "drill";

/// A manager on this machine.
pub struct LocalManager {
    data_dir: PathBuf,
}

/// The error reply of the admin socket.
#[derive(Deserialize)]
pub struct Refusal {
    /// The reason.
    pub error: ManagerError,
}

/// A diagnostic in the format of the admin socket.
#[derive(Deserialize)]
pub struct ManagerError {
    code: u16,
    message: String,
    facts: Vec<(String, String)>,
    hint: Option<String>,
}

impl From<ManagerError> for Diagnostic {
    fn from(diagnostic: ManagerError) -> Diagnostic {
        let ManagerError { code, message, facts, hint } = diagnostic;
        Diagnostic { code: ErrorCode::from_number(code), message, facts, hint }
    }
}

/// Returns the message and hint of `answer` if it is from a locked manager. The code is that of the caller's other
/// refusals, on which scripts rely.
pub fn locked(answer: &str) -> Option<Diagnostic> {
    let refusal: Refusal = serde_json::from_str(answer).ok()?;
    let why = Diagnostic::from(refusal.error);
    (why.code == error_code::LOCKED).then_some(Diagnostic { code: error_code::UNAVAILABLE, ..why })
}

/// Returns an error unless the directory has the data of a manager and is accessible.
pub fn require(data_dir: &Path) -> Result<(), Diagnostic> {
    match certus_server::refuse_existing_manager(data_dir) {
        Err(InitError::Exists { .. }) => Ok(()),
        Err(unseen) => Err(unseen.explain()),
        Ok(()) => Err(Diagnostic::new(error_code::NO_MANAGER_DATA, "there is no data of a manager")
            .compared("the data directory of a manager of this machine", data_dir.display())
            .hint("add --data-dir DIR")),
    }
}

impl LocalManager {
    /// Selects the manager by its data directory, which must exist.
    pub fn of(context: &Context, manager: LocalManagerArgs) -> Result<LocalManager, Diagnostic> {
        LocalManager::at(context.data_dir(manager.data_dir, "manager")?)
    }

    /// Returns the manager with this data directory, which must exist.
    pub fn at(data_dir: PathBuf) -> Result<LocalManager, Diagnostic> {
        require(&data_dir).map(|()| LocalManager { data_dir })
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Sends a GET request, and parses the reply.
    pub async fn get<T: for<'de> Deserialize<'de>>(&self, route: &str) -> Result<T, Diagnostic> {
        self.parse_reply(admin::get_from(&admin_socket(&self.data_dir), route).await)
    }

    /// Sends a POST request, and parses the reply.
    pub async fn post<T: for<'de> Deserialize<'de>>(
        &self,
        route: &str,
        body: String,
    ) -> Result<T, Diagnostic> {
        let socket = admin_socket(&self.data_dir);
        let was_running = self.readiness().await.is_some();
        self.parse_reply(admin::post(&socket, route, body).await).map_err(|why| match why.code {
            error_code::LISTEN if was_running => why.hint(
                "the manager has stopped meanwhile, and may have made the change: start it, and see `certus cluster status`",
            ),
            _ => why,
        })
    }

    /// Returns `Ok` if the manager is ready, or else the reasons. Returns `None` if it does not answer.
    pub async fn readiness(&self) -> Option<Result<(), String>> {
        let (status, answer) = admin::get_from(&admin_socket(&self.data_dir), "/ready").await.ok()?;
        Some(if status.is_success() { Ok(()) } else { Err(answer.trim().to_owned()) })
    }

    fn parse_reply<T: for<'de> Deserialize<'de>>(
        &self,
        answered: Result<(impl Into<u16>, String), admin::AdminError>,
    ) -> Result<T, Diagnostic> {
        let hint =
            "check that the manager runs (`certus manager start`) and that this command runs as its user";
        let (status, answer) = answered.map_err(|error| error.explain().hint(hint))?;
        let answer = zeroize::Zeroizing::new(answer);
        let not_understood = |error: serde_json::Error| {
            Diagnostic::new(error_code::BAD_MESSAGE, "the manager's reply is invalid")
                .fact("manager", self.data_dir.display())
                .fact("because", error)
        };
        let status: u16 = status.into();
        if status == 404 && answer.is_empty() {
            return Err(Diagnostic::new(
                error_code::BAD_MESSAGE,
                "the running manager does not know this request",
            )
            .fact("manager", self.data_dir.display())
            .hint("restart it with this version of certus"));
        }
        if (200..300).contains(&status) {
            return serde_json::from_str(&answer).map_err(not_understood);
        }
        let refusal: Refusal = serde_json::from_str(&answer).map_err(not_understood)?;
        Err(refusal.error.into())
    }
}
