//! Obtains the node's identity: loads stored credentials, or joins with a token.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use certus_client::api::{
    Api, ApiError, JoinError, JoinFirstError, JoinParameters, Joined, KeySource, dialable, join_first,
};
use certus_client::files::{IdentityDir, NewCredentials, NodeDir, Stored};
use certus_client::readmission::readmission_hint;
use certus_os::files::FileError;
use certus_os::files::names::{CREDENTIALS, JOURNAL, RECEIPTS};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::verify::verify_peer;
use certus_pki::{JoinToken, KeyType, NodeId, PrivateKey, Purpose, Rejection, Role, UnixTime, error_code};
use certus_runtime::boxed;
use certus_runtime::metrics::Metrics;
use certus_runtime::ownership::Ownership;
use certus_tls::HandshakeError;
use certus_wire::v1;
use parking_lot::Mutex;

use crate::member::journal::Journal;
use crate::member::kept_file::KeptFile;
use crate::member::readmission::refusal;
use crate::spec::NodeOptions;

/// The node's credentials and their directory.
pub struct Enrolled {
    /// The directory of the credentials.
    pub dir: IdentityDir,
    /// The credentials.
    pub stored: Stored,
}

/// Loads the stored credentials, or joins with the token if they are unusable.
///
/// # Errors
/// There are no usable credentials, and joining failed.
#[boxed]
pub async fn enrol(
    node_dir: &NodeDir,
    options: &NodeOptions,
    managers: &[String],
) -> Result<Enrolled, EnrolError> {
    let id = match &options.id {
        Some(id) => id.clone(),
        None => only_id(node_dir, options.role)?,
    };
    let dir = node_dir.identity(options.role, &id);
    let stored = dir.load().map_err(EnrolError::File)?;
    let unusable = match stored {
        Some(stored) if dir.is_removed(&stored.leaf).map_err(EnrolError::File)? => {
            Some(EnrolError::Removed { id: id.clone() })
        }
        Some(stored) => match verify_stored(&stored, (options.clock)()) {
            // The node renews as soon as it runs. If that is too late, it asks for an operator's approval.
            Err(Rejection::Expired { .. }) if options.token.is_none() => return Ok(Enrolled { dir, stored }),
            // Our clock may be behind, and would reject what a token gives too.
            Err(Rejection::NotYetValid { .. }) => return Ok(Enrolled { dir, stored }),
            Ok(()) => match &options.token {
                Some(_) => match refused_by_managers(&dir, &stored, options, managers).await {
                    Some(why) => Some(EnrolError::Refused { id: id.clone(), why }),
                    None => return Ok(Enrolled { dir, stored }),
                },
                None => return Ok(Enrolled { dir, stored }),
            },
            Err(why) => Some(EnrolError::Unusable { id: id.clone(), why }),
        },
        None if dir.has_lost_credentials() => {
            Some(EnrolError::Lost { id: id.clone(), dir: dir.path().into() })
        }
        None => None,
    };
    if unusable.is_some() {
        return_journal(&dir, options, managers).await;
    }
    let Some(token) = &options.token else {
        return Err(unusable.unwrap_or(EnrolError::NoToken { role: options.role, id }));
    };
    let stored = match (join_any_manager(&dir, options, managers, token, &id).await, unusable) {
        (Ok(stored), _) => stored,
        (Err(error), Some(EnrolError::Refused { why, .. })) => continue_refused(&dir, error, &why)?,
        (Err(error), Some(EnrolError::Unusable { why: Rejection::Expired { .. }, .. })) => {
            continue_expired(&dir, error)?
        }
        (Err(error), _) => return Err(error),
    };
    node_dir.keep_managers(managers).map_err(EnrolError::File)?;
    Ok(Enrolled { dir, stored })
}

/// Returns the journal of a node that may not start. Restored managers may lack what only it knows.
async fn return_journal(dir: &IdentityDir, options: &NodeOptions, managers: &[String]) {
    let stored = dir.load().ok().flatten();
    let Some(publisher) = stored.and_then(|stored| stored.publisher(options.clock.clone()).ok()) else {
        return;
    };
    let files = [JOURNAL, RECEIPTS].map(|name| KeptFile::new(dir.path().join(name), Ownership::default()));
    let addresses = [managers, &learned(dir)].concat();
    Journal::load(files).await.give_back_without_certificate(&addresses, &publisher.credentials()).await;
}

fn only_id(node_dir: &NodeDir, role: Role) -> Result<NodeId, EnrolError> {
    let mut ids = node_dir.enrolled(role).map_err(EnrolError::File)?;
    match ids.len() {
        1 => Ok(ids.remove(0)),
        _ => Err(EnrolError::WhichId { role, ids }),
    }
}

fn verify_stored(stored: &Stored, now: UnixTime) -> Result<(), Rejection> {
    verify_peer(&stored.chain, &stored.bundle, now, Purpose::Client).map(drop)
}

/// How long a start waits for the managers' answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the managers whether they refuse credentials that are valid by local checks. Called only if there is
/// a token to replace them. If a manager accepts them, or none answers, the stored credentials stay in use.
async fn refused_by_managers(
    dir: &IdentityDir,
    stored: &Stored,
    options: &NodeOptions,
    managers: &[String],
) -> Option<Diagnostic> {
    let node = &stored.identity;
    if dir.is_refused(&stored.leaf).unwrap_or_default() {
        let message = "a manager refused to renew this node's certificate";
        return Some(Diagnostic::new(error_code::RENEWAL_BARRED, message).hint(readmission_hint(node)));
    }
    let publisher = stored.publisher(options.clock.clone()).ok()?;
    let api = Api::of_node(managers.to_vec(), &learned(dir), publisher.credentials(), Metrics::new());
    // Any node may make this call, and it changes nothing.
    let call = api.cluster(async |mut cluster| cluster.list_managers(v1::ListManagersRequest {}).await);
    let answer = tokio::time::timeout(CHECK_TIMEOUT, call).await;
    match &answer {
        Ok(Ok(_)) => {
            tracing::info!(%node, "token not used: the managers accept the stored certificate");
            None
        }
        Ok(Err(error)) if refusal(error, node).is_some() => refusal(error, node),
        // The token may pin the root that the stored bundle lacks.
        Ok(Err(error)) if has_other_root(error) => Some(error.explain()),
        Ok(Err(_)) | Err(_) => {
            tracing::warn!(%node,
                "token not used: the stored certificate is valid, and no manager answered whether it is \
                 accepted");
            None
        }
    }
}

/// Returns true if a manager answered whose certificate leads to none of the trusted roots.
fn has_other_root(error: &ApiError) -> bool {
    let ApiError::Handshake { error: HandshakeError::Rejected(rejection), .. } = error else { return false };
    matches!(
        rejection,
        Rejection::UnknownAuthority { .. } | Rejection::BadSignature | Rejection::WrongCluster { .. }
    )
}

/// Continues with refused credentials if the token does not help either: a lagging manager may accept them
/// soon. Not for a revoked node, which no manager will accept.
fn continue_refused(
    dir: &IdentityDir,
    error: EnrolError,
    refused: &Diagnostic,
) -> Result<Stored, EnrolError> {
    let why = error.explain();
    let stored = dir.load().map_err(EnrolError::File)?;
    let Some(stored) = stored.filter(|_| refused.code != error_code::REVOKED) else { return Err(error) };
    tracing::error!(code = %why.code, %why, hint = why.hint, %refused,
        "joining with the token failed; continuing with the refused certificate");
    Ok(stored)
}

/// Continues with an expired certificate if the token does not help now: services start again with the token of their first
/// start, and the managers may be down. The node renews, tries the token again, or asks an operator.
fn continue_expired(dir: &IdentityDir, error: EnrolError) -> Result<Stored, EnrolError> {
    let why = error.explain();
    let stored = dir.load().map_err(EnrolError::File)?;
    let is_final = why.code == error_code::REVOKED || !matches!(error, EnrolError::Join(_));
    let Some(stored) = stored.filter(|_| !is_final) else { return Err(error) };
    tracing::info!(code = %why.code, %why, "token not used: renewing the expired certificate instead");
    Ok(stored)
}

async fn join_any_manager(
    dir: &IdentityDir,
    options: &NodeOptions,
    managers: &[String],
    token: &JoinToken,
    id: &NodeId,
) -> Result<Stored, EnrolError> {
    // If the configured managers are gone, those learned before may still exist.
    let mut addresses = managers.to_vec();
    addresses.extend(learned(dir).into_iter().filter(|address| !managers.contains(address)));
    // Reserve disk space first, so that the token is not used up for a certificate that cannot be stored.
    dir.reserve().map_err(EnrolError::File)?;
    let keys = JoiningKey { dir, key: OnceLock::new(), failure: Mutex::new(None) };
    let pin = token.pin();
    let secret = &token.secret()[..];
    let clock = &options.clock;
    let parameters = JoinParameters { pin, secret, role: options.role, id, key: &keys, clock, rule: None };
    let joined = join_first(&addresses, &parameters).await;
    let JoiningKey { key, failure, .. } = keys;
    if let Some(error) = failure.into_inner() {
        return Err(EnrolError::File(error));
    }
    let (manager, joined) = joined.map_err(|error| match error {
        JoinFirstError::NoAddress => EnrolError::NoManager,
        JoinFirstError::Join(error) => EnrolError::Join(error),
    })?;
    let key = key.into_inner().ok_or(EnrolError::NoManager)?;
    let Joined { identity, chain, bundle, managers } = joined;
    dir.store(&NewCredentials { key: &key, chain: &chain, bundle: &bundle }).map_err(EnrolError::File)?;
    dir.keep_managers(&dialable(&managers)).map_err(EnrolError::File)?;
    tracing::info!(%identity, manager, epoch = %bundle.epoch(), "joined");
    let lost = || EnrolError::Lost { id: id.clone(), dir: dir.path().into() };
    dir.load().map_err(EnrolError::File)?.ok_or_else(lost)
}

/// The key to join with. It stays the same until a manager issues a certificate for it or refuses.
struct JoiningKey<'a> {
    dir: &'a IdentityDir,
    key: OnceLock<PrivateKey>,
    failure: Mutex<Option<FileError>>,
}

impl KeySource for JoiningKey<'_> {
    fn key(&self, cluster: KeyType) -> Result<&PrivateKey, Diagnostic> {
        if let Some(key) = self.key.get() {
            return Ok(key);
        }
        let created = self.dir.joining_key(cluster).map_err(|error| {
            let why = error.explain();
            *self.failure.lock() = Some(error);
            why
        })?;
        Ok(self.key.get_or_init(|| created))
    }
}

/// Reads the managers' addresses that managers reported. An unreadable list does not stop the node from
/// starting.
pub(crate) fn learned(dir: &IdentityDir) -> Vec<String> {
    let stored = dir.managers().unwrap_or_else(|error| {
        tracing::warn!(why = %error.explain(), "cannot read the managers' addresses learned before");
        Vec::new()
    });
    dialable(&stored)
}

/// A failed enrolment.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnrolError {
    /// A file cannot be used.
    #[error(transparent)]
    File(FileError),
    /// No manager admitted the node.
    #[error(transparent)]
    Join(JoinError),
    /// There are no stored credentials and no token.
    #[error("node {id} is not enrolled, and no token was given")]
    NoToken {
        /// The configured role.
        role: Role,
        /// The configured id.
        id: NodeId,
    },
    /// No id was given, and there is not exactly one identity of this role in the data directory.
    #[error("{} stored here for the role {role}, and no id was given", count_identities(.ids.len()))]
    WhichId {
        /// The configured role.
        role: Role,
        /// The ids with stored credentials.
        ids: Vec<NodeId>,
    },
    /// There is a token, but no manager to join.
    #[error("no manager's address is known")]
    NoManager,
    /// A manager reported earlier that the node was removed.
    #[error("node {id} was removed from the cluster")]
    Removed {
        /// The node.
        id: NodeId,
    },
    /// The node was enrolled here, but its credentials file is missing.
    #[error("the credentials of {id} disappeared from {}", .dir.display())]
    Lost {
        /// The node.
        id: NodeId,
        /// The directory that had the credentials.
        dir: PathBuf,
    },
    /// The stored credentials do not verify, for example because they have expired.
    #[error("the credentials of {id} are not usable: {why}")]
    Unusable {
        /// The node.
        id: NodeId,
        /// The reason.
        why: Rejection,
    },
    /// The managers refuse the stored credentials.
    #[error("{}", .why.message)]
    Refused {
        /// The node.
        id: NodeId,
        /// The managers' reason.
        why: Diagnostic,
    },
}

fn count_identities(count: usize) -> String {
    match count {
        0 => "no credentials are".to_owned(),
        count => format!("credentials of {count} nodes are"),
    }
}

impl Explain for EnrolError {
    fn explain(&self) -> Diagnostic {
        let again = |id: &NodeId| {
            format!("certus token create --id {id} --replace, then start with --token-file FILE")
        };
        match self {
            EnrolError::File(error) => error.explain(),
            EnrolError::Join(error) => error.explain(),
            EnrolError::NoToken { role, id } => Diagnostic::new(error_code::NOT_ENROLLED, self.to_string())
                .hint(format!(
                    "certus token create --role {role} --id {id}, then start with --token-file FILE. \
                     If the node joined before, use the same --id or --data-dir"
                )),
            EnrolError::WhichId { ids, .. } => {
                let ids: Vec<_> = ids.iter().map(NodeId::as_str).collect();
                let diagnostic = Diagnostic::new(error_code::NOT_ENROLLED, self.to_string());
                let diagnostic =
                    if ids.is_empty() { diagnostic } else { diagnostic.fact("kept", ids.join(", ")) };
                diagnostic.hint("select one with --id ID")
            }
            EnrolError::NoManager => Diagnostic::new(error_code::UNREACHABLE, self.to_string())
                .hint("name one with --manager HOST:PORT"),
            EnrolError::Lost { id, .. } => Diagnostic::new(error_code::NOT_ENROLLED, self.to_string())
                .fact("missing", CREDENTIALS)
                .hint(format!("put the file back; or {}", again(id))),
            EnrolError::Refused { why, .. } => why.clone(),
            EnrolError::Removed { id } => {
                Diagnostic::new(error_code::REMOVED, self.to_string()).hint(again(id))
            }
            EnrolError::Unusable { id, why } => {
                let mut diagnostic = Diagnostic::new(error_code::OWN_CERTIFICATE, self.to_string());
                diagnostic.facts = why.explain().facts;
                diagnostic.hint(again(id))
            }
        }
    }
}
