//! The operator behind the dashboard, and the client that asks the managers in that name.

use std::time::{Duration, Instant};

use certus_client::home::Home;
use certus_client::operator::ManagerClient;
use certus_pki::{Diagnostic, Grant, SpiffeId, error_code};

use crate::page::Reply;
use crate::sent_forms::SentForms;

/// A client is replaced after this time. As with each command, that renews the certificate when it is due, and takes
/// up new roots and managers.
const CLIENT_LIFETIME: Duration = Duration::from_secs(30);

/// The options of a dashboard.
pub struct Options {
    /// The directory of the operator's identity.
    pub home: Home,
    /// The managers to ask; empty for the known ones.
    pub managers: Vec<String>,
    /// The port; `None` for the default, or any if that is taken.
    pub port: Option<u16>,
    /// True if the dashboard may change the cluster.
    pub may_write: bool,
    /// The beginning of the commands that pages show, such as `certus`.
    pub program: String,
    /// The path of the page that the link opens.
    pub first_page: &'static str,
    /// The text of `docs/troubleshooting.md`.
    pub manual: &'static str,
}

pub(crate) struct Session {
    pub(crate) options: Options,
    pub(crate) operator: SpiffeId,
    client: tokio::sync::Mutex<Option<Client>>,
    pub(crate) forms: SentForms<Reply>,
}

struct Client {
    managers: ManagerClient,
    /// The operator's grant. Pages offer changes by it; the managers decide them.
    grant: Grant,
    made_at: Instant,
}

impl Session {
    pub(crate) fn new(options: Options) -> Result<Session, Diagnostic> {
        let operator = options.home.require_identity()?.identity;
        let client = tokio::sync::Mutex::default();
        Ok(Session { options, operator, client, forms: SentForms::new() })
    }

    /// Returns a client whose manager answers, and the grant by which pages offer changes.
    pub(crate) async fn client(&self) -> Result<(ManagerClient, Grant), Diagnostic> {
        let mut current = self.client.lock().await;
        if let Some(client) = current.as_mut() {
            client.managers = client.managers.with_answering_manager().await;
            if client.made_at.elapsed() < CLIENT_LIFETIME {
                return Ok((client.managers.clone(), client.grant));
            }
        }
        let Options { home, managers, may_write, .. } = &self.options;
        if let Some(old) = current.take() {
            old.managers.hurried().remember(home).await;
        }
        let identity = home.require_identity()?.identity;
        // The pages name one cluster and one operator.
        if identity != self.operator {
            let why = Diagnostic::new(error_code::USAGE, "this user has another identity now");
            return Err(why.compared(&self.operator, identity).hint("run `certus dashboard` again"));
        }
        let is_given = !managers.is_empty();
        let managers = ManagerClient::of(home, managers).await?.with_answering_manager().await;
        if !is_given {
            managers.learn_other_managers().await;
        }
        let grant = match may_write {
            true => managers
                .hurried()
                .node(&identity.to_string())
                .await?
                .node
                .and_then(|node| node.grant.parse().ok()),
            false => None,
        };
        let grant = grant.unwrap_or(Grant::Read);
        *current = Some(Client { managers: managers.clone(), grant, made_at: Instant::now() });
        Ok((managers, grant))
    }

    /// Makes the next page read the identity again, as after `certus login`.
    pub(crate) fn reconnect(&self) {
        if let Ok(mut client) = self.client.try_lock() {
            *client = None;
        }
    }
}
