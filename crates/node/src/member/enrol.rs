//! Obtains the node's identity: loads stored credentials, or joins with a token, by a rule or by an approval.

mod approval;
pub(crate) mod by_rule;
mod error;

use std::sync::OnceLock;
use std::time::Duration;

use certus_client::api::{
    Api, ApiError, JoinParameters, Joined, KeySource, dialable, join_first, until_answered,
};
use certus_client::files::{IdentityDir, NewCredentials, NodeDir, Stored};
use certus_client::readmission::readmission_hint;
use certus_os::files::FileError;
use certus_os::files::names::{JOURNAL, RECEIPTS};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::token::Pin;
use certus_pki::verify::verify_peer;
use certus_pki::{
    JoinToken, KeyType, Lifetime, NodeId, PrivateKey, Purpose, Rejection, Role, UnixTime, error_code,
};
use certus_runtime::boxed;
use certus_runtime::metrics::Metrics;
use certus_runtime::net::lookup_timeout;
use certus_runtime::ownership::Ownership;
use certus_sources::oidc::OidcSource;
use certus_tls::{Clock, HandshakeError};
use certus_wire::v1;
use parking_lot::Mutex;

use crate::member::journal::Journal;
use crate::member::kept_file::KeptFile;
use crate::member::readmission::refusal;
pub use error::EnrolError;

/// How a node without usable credentials joins.
#[derive(Clone, Default)]
pub enum JoinMethod {
    /// With the join token in its options.
    #[default]
    Token,
    /// By an admission rule. The node also renews with the tokens of `source`.
    Rule {
        /// The source of its JWTs.
        source: OidcSource,
        /// Verifies the managers. A node with credentials has their roots.
        pin: Option<Pin>,
        /// True for a pod, whose command line never changes. A machine records its source.
        is_pod: bool,
    },
    /// By an operator's approval.
    Approval {
        /// Verifies the managers.
        pin: Pin,
    },
}

/// Who a node is, and the join token with which it may become that.
#[derive(Clone)]
#[non_exhaustive]
pub struct EnrolOptions {
    /// The node's role.
    pub role: Role,
    /// The node's id. Optional if the data directory has exactly one identity of the role.
    pub id: Option<NodeId>,
    /// The join token. Used only if the data directory has no usable credentials.
    pub token: Option<JoinToken>,
    /// The clock.
    pub clock: Clock,
}

impl EnrolOptions {
    /// Creates options with the machine's clock, and without an id or a token.
    pub fn new(role: Role) -> EnrolOptions {
        EnrolOptions { role, id: None, token: None, clock: certus_runtime::clock::system_clock() }
    }
}

/// The settings of a join.
#[derive(Clone, Default)]
pub struct Enrolment {
    /// The method.
    pub method: JoinMethod,
    /// How long a manager or an issuer that does not answer is waited for; `None` for one attempt.
    pub timeout: Option<Lifetime>,
    /// True if the id in the options is only a default, which gives way to the id of a join token.
    pub is_id_default: bool,
}

/// The node's credentials and their directory.
pub struct Enrolled {
    /// The directory of the credentials.
    pub dir: IdentityDir,
    /// The credentials.
    pub stored: Stored,
}

/// The inputs of each method.
#[derive(Clone, Copy)]
struct Applicant<'a> {
    dir: &'a NodeDir,
    options: &'a EnrolOptions,
    managers: &'a [String],
    timeout: Lifetime,
}

/// Loads the stored credentials, or joins with the token if they are unusable.
///
/// # Errors
/// There are no usable credentials, and joining failed.
#[boxed]
pub async fn enrol(
    node_dir: &NodeDir,
    options: &EnrolOptions,
    managers: &[String],
) -> Result<Enrolled, EnrolError> {
    enrol_by(node_dir, options, managers, &Enrolment::default()).await
}

/// Loads the stored credentials, or joins as `enrolment` says.
#[boxed]
pub(crate) async fn enrol_by(
    dir: &NodeDir,
    options: &EnrolOptions,
    managers: &[String],
    enrolment: &Enrolment,
) -> Result<Enrolled, EnrolError> {
    let timeout = enrolment.timeout.unwrap_or(Lifetime::from_secs(0));
    let applicant = Applicant { dir, options, managers, timeout };
    let mut id = options.id.clone().map_or_else(|| only_id(dir, options.role), Ok)?;
    let recorded = dir.token_source().map_err(EnrolError::File)?;
    let leaves_rule = by_rule::is_leaving(recorded.as_deref(), &enrolment.method, options.token.is_some())?;
    match &enrolment.method {
        JoinMethod::Token => {}
        JoinMethod::Rule { source, pin, is_pod } => {
            id = by_rule::join(applicant, id, source, *pin, *is_pod).await?
        }
        JoinMethod::Approval { pin } => approval::join(applicant, &id, *pin).await?,
    }
    let attempt = |id: NodeId| {
        until_answered(
            timeout,
            move || load_or_join(applicant, id.clone(), leaves_rule),
            EnrolError::is_passing,
        )
    };
    let enrolled = attempt(id.clone()).await;
    let refusal = enrolled.as_ref().err().filter(|_| enrolment.is_id_default).map(Explain::explain);
    let Some(admitted) = refusal.as_ref().and_then(certus_wire::status::admitted_id) else { return enrolled };
    dir.forget_request(options.role, &id).map_err(EnrolError::File)?;
    tracing::info!(id = %admitted, "using the id in the token");
    attempt(admitted).await
}

/// Loads the credentials of `id`. Joins with the token if they are unusable, or are those of a rule that the node leaves.
async fn load_or_join(
    applicant: Applicant<'_>,
    id: NodeId,
    leaves_rule: bool,
) -> Result<Enrolled, EnrolError> {
    let Applicant { dir: node_dir, options, managers, .. } = applicant;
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
            Ok(()) if leaves_rule => None,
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
        // It could not renew the rule's certificate.
        (Err(error), _) if leaves_rule => return Err(error),
        (Err(error), Some(EnrolError::Refused { why, .. })) => continue_refused(&dir, error, &why)?,
        (Err(error), Some(EnrolError::Unusable { why: Rejection::Expired { .. }, .. })) => {
            continue_expired(&dir, error)?
        }
        (Err(error), _) => return Err(error),
    };
    if leaves_rule {
        node_dir.keep_token_source("").map_err(EnrolError::File)?;
    }
    node_dir.keep_managers(managers).map_err(EnrolError::File)?;
    Ok(Enrolled { dir, stored })
}

/// Returns the journal of a node that may not start. Restored managers may lack what only it knows.
async fn return_journal(dir: &IdentityDir, options: &EnrolOptions, managers: &[String]) {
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

/// Calls a manager with the stored credentials. `None` if there is no result in time.
async fn ask_managers(
    dir: &IdentityDir,
    stored: &Stored,
    options: &EnrolOptions,
    managers: &[String],
) -> Option<Result<(), ApiError>> {
    let publisher = stored.publisher(options.clock.clone()).ok()?;
    let api = Api::of_node(managers.to_vec(), &learned(dir), publisher.credentials(), Metrics::new());
    // Any node may make this call, and it changes nothing.
    let call =
        api.cluster(async |mut cluster| cluster.list_managers(v1::ListManagersRequest::default()).await);
    Some(lookup_timeout::timeout(CHECK_TIMEOUT, call).await.ok()?.map(drop))
}

/// Asks the managers whether they refuse credentials that are valid by local checks. Called only if there is
/// a token to replace them. If a manager accepts them, or none answers, the stored credentials stay in use.
async fn refused_by_managers(
    dir: &IdentityDir,
    stored: &Stored,
    options: &EnrolOptions,
    managers: &[String],
) -> Option<Diagnostic> {
    let node = &stored.identity;
    if dir.is_refused(&stored.leaf).unwrap_or_default() {
        let message = "a manager refused to renew this node's certificate";
        return Some(Diagnostic::new(error_code::RENEWAL_BARRED, message).hint(readmission_hint(node)));
    }
    match &ask_managers(dir, stored, options, managers).await {
        Some(Ok(())) => {
            tracing::info!(%node, "token not used: the managers accept the stored certificate");
            None
        }
        Some(Err(error)) if refusal(error, node).is_some() => refusal(error, node),
        // The token may pin the root that the stored bundle lacks.
        Some(Err(error)) if has_other_root(error) => Some(error.explain()),
        Some(Err(_)) | None => {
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
    options: &EnrolOptions,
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
    let (manager, joined) = joined?;
    store(dir, &key.into_inner().ok_or(EnrolError::NoManager)?, &joined, &manager)?;
    let lost = || EnrolError::Lost { id: id.clone(), dir: dir.path().into() };
    dir.load().map_err(EnrolError::File)?.ok_or_else(lost)
}

/// Stores the identity with which the manager at `manager` has admitted this node.
fn store(dir: &IdentityDir, key: &PrivateKey, joined: &Joined, manager: &str) -> Result<(), EnrolError> {
    let Joined { identity, chain, bundle, managers } = joined;
    dir.store(&NewCredentials { key, chain, bundle }).map_err(EnrolError::File)?;
    dir.keep_managers(&dialable(managers)).map_err(EnrolError::File)?;
    tracing::info!(%identity, manager, epoch = %bundle.epoch(), "joined");
    Ok(())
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
