//! Joining: a token admits a node, which has created its own key.
//!
//! A token's secret is sent only after the peer has proved to be a manager below the pinned root (I13), and
//! only over that connection. The answer is accepted only if it matches the pin and the key.

use std::time::Duration;

use certus_pki::csr::CsrError;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::pin::{PinError, PinnedManager};
use certus_pki::token::Pin;
use certus_pki::verify::verify_peer;
use certus_pki::{
    Bundle, Certificate, ClusterName, Csr, JoinToken, KeyType, NodeId, PrivateKey, Purpose, Rejection, Role,
    Sha256, Signer, SpiffeId, UnixTime, defaults, error_code,
};
use certus_runtime::boxed;
use certus_runtime::clock::{duration, jitter};
use certus_runtime::net::lookup_timeout;
use certus_tls::{Clock, HandshakeError, connect_pinned};
use certus_wire::{MESSAGE_BYTES_MAX, credentials_from_wire, v1};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tonic::Status;

use super::dial::{ALPN, channel_over, connect_any, connect_manager};
use super::error::{ApiError, Cause, Tried, of_status};
use super::failover::{DIAL_MAX, ELECTION};
use crate::skew::{BEHIND, span};

pub(super) type BootstrapClient = v1::bootstrap_client::BootstrapClient<tonic::transport::Channel>;

/// The result of a join.
#[derive(Clone, Debug)]
pub struct Joined {
    /// The node's identity.
    pub identity: SpiffeId,
    /// Leaf first, then its issuer.
    pub chain: Vec<Vec<u8>>,
    /// The roots, issuers and revocations to trust.
    pub bundle: Bundle,
    /// The managers' addresses, as reported by this one.
    pub managers: Vec<String>,
}

/// Joins the cluster of the manager at `address` as `role` and `id`, with a certificate over `key`.
///
/// If the answer is lost, a repeated call with the same token and key returns the same certificate.
///
/// # Errors
/// A [`JoinError`]. If it is about the connection, the secret was not sent.
#[boxed]
pub async fn join(
    address: &str,
    token: &JoinToken,
    role: Role,
    id: &NodeId,
    key: &PrivateKey,
    clock: &Clock,
) -> Result<Joined, JoinError> {
    let limit = duration(defaults::CALL_TIMEOUT);
    let tcp = connect_manager(address).await.map_err(|error| not_connected(address, &error))?;
    let pin = token.pin();
    let secret = &token.secret()[..];
    join_over(tcp, address, &JoinParameters { pin, secret, role, id, key, clock, rule: None }, limit, limit)
        .await
}

/// Provides the key for the certificate request.
pub trait KeySource: Sync {
    /// Returns the key. A new one gets the type of the cluster's own keys.
    ///
    /// # Errors
    /// The key cannot be created or stored.
    fn key(&self, cluster: KeyType) -> Result<&PrivateKey, Diagnostic>;
}

impl KeySource for PrivateKey {
    fn key(&self, _: KeyType) -> Result<&PrivateKey, Diagnostic> {
        Ok(self)
    }
}

/// Joins at the first of `addresses` that admits the node. Skips those that are unreachable, are not managers
/// below the pinned root, or cannot answer now. One that accepts connections but does not answer delays the
/// others by seconds. Returns the address with the result.
///
/// # Errors
/// The most telling [`JoinError`]. A refused token ends the search, because
/// all managers refuse it.
#[boxed]
pub async fn join_any(
    addresses: &[String],
    token: &JoinToken,
    role: Role,
    id: &NodeId,
    key: &PrivateKey,
    clock: &Clock,
) -> Result<(String, Joined), JoinError> {
    let pin = token.pin();
    let secret = &token.secret()[..];
    let parameters = JoinParameters { pin, secret, role, id, key, clock, rule: None };
    join_first(addresses, &parameters).await
}

/// Joins like [`join_any`], with a key that is created once a manager answers.
///
/// # Errors
/// There is no address, or no manager admits the node.
#[boxed]
pub async fn join_first(
    addresses: &[String],
    parameters: &JoinParameters<'_>,
) -> Result<(String, Joined), JoinError> {
    let limit = duration(defaults::CALL_TIMEOUT);
    let begin = Instant::now();
    let mut failures = 0;
    loop {
        let mut best_error = None;
        let mut electing = false;
        let mut order = addresses.to_vec();
        while !order.is_empty() {
            let left = u32::try_from(order.len()).unwrap_or(u32::MAX);
            let dial = if left > 1 { DIAL_MAX } else { limit };
            let mut connect_failures = Vec::new();
            let reached = connect_any(&order, dial, &mut connect_failures).await;
            let mut failed: Vec<(String, JoinError)> = Vec::new();
            for Tried { address, cause, .. } in connect_failures {
                let tried = vec![Tried { address: address.clone(), cause, was_sent: false }];
                failed.push((address, JoinError::Api(ApiError::Unreachable { tried })));
            }
            if let Some((address, tcp)) = reached {
                match join_over(tcp, &address, parameters, dial, (limit / left).max(DIAL_MAX)).await {
                    Ok(joined) => return Ok((address, joined)),
                    Err(error) if !error.another_may_admit() => return Err(error),
                    Err(error) => failed.push((address, error)),
                }
            }
            for (address, error) in failed {
                tracing::debug!(address, why = %error.explain(), "joining there failed");
                order.retain(|other| *other != address);
                if let JoinError::Api(ApiError::Refused(why)) = &error {
                    electing |= why.code == error_code::UNAVAILABLE;
                }
                best_error = best_error
                    .filter(|best_error: &JoinError| best_error.relevance() > error.relevance())
                    .or(Some(error));
            }
        }
        failures += 1;
        let pause = ELECTION.jittered(failures, jitter());
        // The same token and key give the same answer, so repeating is safe.
        if !electing || addresses.len() < 2 || begin.elapsed() + pause > limit {
            return Err(best_error.unwrap_or(JoinError::NoAddress));
        }
        tokio::time::sleep(pause).await;
    }
}

/// The parameters of a join.
pub struct JoinParameters<'a> {
    /// The root that the manager's certificate must lead to.
    pub pin: Pin,
    /// The secret of a token, the code of an approved request, or the token of a service account.
    pub secret: &'a [u8],
    /// The role that the node asks for.
    pub role: Role,
    /// The id that the node asks for.
    pub id: &'a NodeId,
    /// Provides the key of the certificate.
    pub key: &'a dyn KeySource,
    /// The time at which the manager's answer is verified.
    pub clock: &'a Clock,
    /// Set if `secret` is a JWT and the node can renew with one. The rule then gives the id: `id` counts only for a
    /// shared rule.
    pub rule: Option<ByRule<'a>>,
}

/// The further parameters of a join by an admission rule. No `Debug` (I7).
#[derive(Clone, Copy, Default)]
pub struct ByRule<'a> {
    /// The rule, if several may match.
    pub name: Option<&'a str>,
    /// The access token of a person's login.
    pub access_token: &'a str,
    /// The tag of the manager that has got that token.
    pub tag: &'a [u8],
}

/// Joins over an open TCP connection. `first` limits the time until the manager's first answer, `limit` that
/// of the join itself.
async fn join_over(
    tcp: TcpStream,
    address: &str,
    parameters: &JoinParameters<'_>,
    first: Duration,
    limit: Duration,
) -> Result<Joined, JoinError> {
    let JoinParameters { pin, secret, role, id, key, clock, rule } = *parameters;
    let reached = tokio::time::timeout(first, async {
        let (mut client, manager) = connect_bootstrap(tcp, address, pin, clock()).await?;
        let info = client.info(v1::InfoRequest {}).await.map_err(|status| failed(address, &status))?;
        Ok((client, manager, info.into_inner()))
    });
    let (mut client, manager, info) = reached.await.unwrap_or_else(|_| Err(timed_out(address, first)))?;
    // Checked before the token is sent, because this certificate would be unusable here.
    if let Some(behind) = clock_behind(clock(), UnixTime::from_secs(info.now), address) {
        let behind = behind.hint(format!("{BEHIND}. The token is still unused"));
        return Err(JoinError::Api(ApiError::Refused(behind)));
    }
    let key = key.key(manager.peer.key_type).map_err(|why| JoinError::Api(ApiError::Refused(why)))?;
    let csr = Csr::make(key, id.as_str()).map_err(JoinError::Request)?;
    let call = async {
        let role = role.to_string();
        match rule {
            Some(rule) => {
                client
                    .admit(v1::AdmitRequest {
                        token: String::from_utf8_lossy(secret).into_owned(),
                        role,
                        rule: rule.name.unwrap_or_default().to_owned(),
                        csr,
                        name: id.to_string(),
                        access_token: rule.access_token.to_owned(),
                        tag: rule.tag.to_vec(),
                    })
                    .await
            }
            None => {
                client.join(v1::JoinRequest { secret: secret.to_vec(), role, id: id.to_string(), csr }).await
            }
        }
    };
    let requested_at = clock();
    let answer = tokio::time::timeout(limit, call).await;
    let answer =
        answer.map_err(|_| timed_out(address, limit))?.map_err(|status| match failed(address, &status) {
            JoinError::Api(ApiError::Refused(why)) => JoinError::Api(ApiError::Refused(with_clocks(
                why,
                requested_at,
                UnixTime::from_secs(info.now),
            ))),
            other => other,
        })?;
    let answer = answer.into_inner();
    let (chain, bundle) = credentials_from_wire(&answer)
        .map_err(|malformed| JoinError::Api(ApiError::bad_answer(&malformed)))?;
    let bundle = bundle.ok_or(JoinError::Answer(AnswerError::NoBundle))?;
    let given = rule.and_then(|_| Certificate::from_der(chain.first()?).ok()?.identity().ok());
    let requested = Requested { role, id: given.as_ref().map_or(id, |given| &given.id), key };
    let joined = verify_answer(&chain, &bundle, &manager, &requested, clock()).map_err(JoinError::Answer)?;
    Ok(Joined { managers: answer.managers, ..joined })
}

/// Returns true if a manager of the cluster with the pinned root answers at `address`, even if its
/// certificate has expired. Sends no request and presents no certificate.
#[boxed]
pub async fn is_manager_at(address: &str, pin: Pin, clock: &Clock) -> bool {
    let Ok(tcp) = connect_manager(address).await else { return false };
    match connect_pinned(tcp, pin, vec![ALPN.to_vec()], clock()).await {
        Ok(_) => true,
        Err(HandshakeError::NotPinned(error)) => matches!(error, PinError::Rejected(_)),
        Err(_) => false,
    }
}

/// Returns the pin of the root that replaced the one of `pin`, if the managers do not present that one any
/// more. Only a manager whose issuer `bundle` accepts can name it; the second value is that issuer. Sends no
/// request.
pub async fn successor_root(
    addresses: &[String],
    pin: Pin,
    bundle: &Bundle,
    clock: &Clock,
) -> Option<(Pin, Sha256)> {
    let verify = async |address: &str, pin: Pin| {
        let handshake = async {
            let tcp = connect_manager(address).await.ok()?;
            Some(connect_pinned(tcp, pin, vec![ALPN.to_vec()], clock()).await.map(|(_, manager)| manager))
        };
        lookup_timeout::timeout(DIAL_MAX, handshake).await.ok().flatten()
    };
    for address in addresses {
        let presented = match verify(address, pin).await {
            Some(Ok(_)) => return None,
            Some(Err(HandshakeError::NotPinned(PinError::WrongPin { came, .. }))) => {
                came.first().map(Pin::from)
            }
            Some(Err(_)) | None => None,
        };
        if let Some(presented) = presented
            && let Some(Ok(manager)) = verify(address, presented).await
            && bundle.has_issuer(&manager.peer.cert.issuer)
        {
            return Some((presented, manager.peer.cert.issuer));
        }
    }
    None
}

pub(super) async fn connect_bootstrap(
    tcp: TcpStream,
    address: &str,
    pin: Pin,
    now: UnixTime,
) -> Result<(BootstrapClient, PinnedManager), JoinError> {
    let pinned = connect_pinned(tcp, pin, vec![ALPN.to_vec()], now).await;
    let (tls, manager) = pinned.map_err(|error| match error {
        // The peer closed the connection or does not speak TLS. The next address may be the manager.
        HandshakeError::Io { words, .. } => unreachable(address, words),
        error => JoinError::Api(ApiError::Handshake { address: address.to_owned(), error }),
    })?;
    let channel = channel_over(tls).await.map_err(|error| unreachable(address, error.to_string()))?;
    let client = BootstrapClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    Ok((client, manager))
}

/// The requested identity and its key.
struct Requested<'a> {
    role: Role,
    id: &'a NodeId,
    key: &'a PrivateKey,
}

/// Accepts an answer only if it matches the request and the manager.
fn verify_answer(
    chain: &[Vec<u8>],
    bundle: &Bundle,
    manager: &PinnedManager,
    requested: &Requested<'_>,
    now: UnixTime,
) -> Result<Joined, AnswerError> {
    if bundle.cluster() != Some(&manager.cluster) {
        let expected = manager.cluster.clone();
        let came = bundle.domain();
        return Err(AnswerError::AnotherCluster { expected, came });
    }
    // While a root is replaced, tokens pin the new one, and the former one is trusted too. A root that was
    // replaced since the token was made leads to the present one.
    let trusted = bundle.trusted_roots();
    let pinned = manager.root.key_hash();
    let is_trusted = trusted.roots.iter().any(|root| root.key_hash() == pinned);
    if !is_trusted && !trusted.follow_from(std::slice::from_ref(&manager.root), now) {
        return Err(AnswerError::RootMissing { expected: pinned.short() });
    }
    let leaf = Certificate::from_der(&chain[0])
        .map_err(|bad| AnswerError::Untrusted(Rejection::Certificate(bad)))?;
    let expected = requested.key.public_key().hash();
    let came = leaf.key_hash();
    if expected != came {
        return Err(AnswerError::AnotherKey { expected: expected.short(), came: came.short() });
    }
    let peer = verify_peer(chain, bundle, now, Purpose::Client).map_err(AnswerError::Untrusted)?;
    let expected =
        SpiffeId { cluster: manager.cluster.clone(), role: requested.role, id: requested.id.clone() };
    if peer.identity.as_ref() != Some(&expected) {
        return Err(AnswerError::AnotherIdentity { expected, came: peer.name() });
    }
    Ok(Joined { identity: expected, chain: chain.to_vec(), bundle: bundle.clone(), managers: Vec::new() })
}

pub(super) fn unreachable(address: &str, words: String) -> JoinError {
    let tried = vec![Tried { address: address.to_owned(), cause: Cause::Io(words), was_sent: false }];
    JoinError::Api(ApiError::Unreachable { tried })
}

pub(super) fn not_connected(address: &str, error: &std::io::Error) -> JoinError {
    let tried = vec![Tried { address: address.to_owned(), cause: Cause::of_connect(error), was_sent: false }];
    JoinError::Api(ApiError::Unreachable { tried })
}

pub(super) fn failed(address: &str, status: &Status) -> JoinError {
    let mut error = of_status(status, Vec::new());
    if let ApiError::Unreachable { tried } = &mut error {
        tried.iter_mut().for_each(|tried| address.clone_into(&mut tried.address));
    }
    JoinError::Api(error)
}

pub(super) fn timed_out(address: &str, limit: Duration) -> JoinError {
    JoinError::Api(ApiError::Deadline { limit, addresses: vec![address.to_owned()] })
}

/// Returns an error if a certificate issued at `theirs`, the manager's time, would not yet be valid at
/// `ours`. Certificates are back-dated by [`defaults::BACKDATE`].
pub(super) fn clock_behind(ours: UnixTime, theirs: UnixTime, address: &str) -> Option<Diagnostic> {
    let behind = u64::try_from(theirs.secs_since(ours)).ok()?;
    (behind > u64::from(defaults::BACKDATE.secs())).then(|| {
        let message = format!(
            "this machine's clock is {} behind the manager's, and the certificate would not be valid yet",
            span(behind)
        );
        Diagnostic::new(error_code::NOT_YET_VALID, message)
            .fact("this machine's clock", ours)
            .fact("the manager's clock", theirs)
            .fact("manager", address)
            .hint(BEHIND)
    })
}

/// Adds both clocks to an error if they differ: a token expires by the manager's.
fn with_clocks(why: Diagnostic, ours: UnixTime, theirs: UnixTime) -> Diagnostic {
    let apart = ours.secs_since(theirs).abs();
    if apart <= CLOCK_DIFFERENCE_SECS {
        return why;
    }
    why.fact("this machine's clock", ours).fact("the manager's clock", theirs)
}

/// A difference that the network delay may explain.
const CLOCK_DIFFERENCE_SECS: i64 = 2;

/// A failed join.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JoinError {
    /// The list of addresses is empty.
    #[error("no manager's address is known")]
    NoAddress,
    /// The certificate request could not be created.
    #[error("the certificate request could not be created")]
    Request(#[source] CsrError),
    /// The call failed.
    #[error(transparent)]
    Api(ApiError),
    /// The manager's answer does not match the request.
    #[error("invalid answer from the manager")]
    Answer(#[source] AnswerError),
}

impl JoinError {
    /// Returns true if the error is transient: another manager, or the same manager later, may admit the
    /// node.
    pub fn is_passing(&self) -> bool {
        matches!(self, JoinError::Api(error) if error.is_passing())
    }

    /// Returns true if a manager answered that does not present the pinned root.
    pub(crate) fn is_wrong_pin(&self) -> bool {
        let JoinError::Api(ApiError::Handshake { error, .. }) = self else { return false };
        matches!(error, HandshakeError::NotPinned(PinError::WrongPin { .. }))
    }

    /// Returns true if another manager may admit the node.
    pub(super) fn another_may_admit(&self) -> bool {
        self.is_passing() || matches!(self, JoinError::Api(ApiError::Handshake { .. }))
    }

    /// Ranks the error by how much it explains: a refusal says more than an unreachable address.
    pub(super) fn relevance(&self) -> u8 {
        match self {
            JoinError::Api(ApiError::Refused(_)) => 3,
            JoinError::Api(ApiError::Handshake { .. }) => 2,
            JoinError::Api(ApiError::Deadline { .. }) => 1,
            _ => 0,
        }
    }
}

/// Why a manager's answer is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// It has no bundle.
    #[error("it has no bundle")]
    NoBundle,
    /// The bundle belongs to another cluster.
    #[error("its bundle is for another cluster")]
    AnotherCluster {
        /// The cluster whose root is pinned.
        expected: ClusterName,
        /// The cluster of the bundle.
        came: String,
    },
    /// The bundle does not trust the pinned root.
    #[error("its bundle has no root with the expected fingerprint")]
    RootMissing {
        /// The key of the pinned root.
        expected: String,
    },
    /// The certificate has another key.
    #[error("the issued certificate does not match the requested key")]
    AnotherKey {
        /// The requested key.
        expected: String,
        /// The key of the certificate.
        came: String,
    },
    /// The certificate is for another identity.
    #[error("the issued certificate is for another identity")]
    AnotherIdentity {
        /// The requested identity.
        expected: SpiffeId,
        /// The identity in the certificate.
        came: String,
    },
    /// The certificate does not verify against the bundle of the same answer.
    #[error("the issued certificate does not verify against the bundle")]
    Untrusted(#[source] Rejection),
}

impl JoinError {
    /// Returns true if the manager's issuer was distrusted before it signed, or before it answered.
    #[doc(hidden)]
    pub fn is_of_distrusted_issuer(&self) -> bool {
        matches!(self, JoinError::Answer(AnswerError::Untrusted(Rejection::IssuerNotActive { .. })))
            || self.explain().code == error_code::ISSUER_NOT_ACTIVE
    }
}

impl Explain for JoinError {
    fn explain(&self) -> Diagnostic {
        let invalid = |why: &AnswerError| {
            Diagnostic::new(error_code::BAD_MESSAGE, format!("invalid answer from the manager: {why}"))
        };
        match self {
            JoinError::NoAddress => Diagnostic::new(error_code::UNREACHABLE, self.to_string())
                .hint("add --manager HOST:PORT, or set CERTUS_MANAGER"),
            JoinError::Request(bad) => bad.explain(),
            JoinError::Api(error) => error.explain(),
            JoinError::Answer(why) => match why {
                AnswerError::NoBundle => invalid(why).compared("a bundle", "none"),
                AnswerError::AnotherCluster { expected, came } => invalid(why).compared(expected, came),
                AnswerError::RootMissing { expected } => invalid(why).compared(expected, "other roots"),
                AnswerError::AnotherKey { expected, came } => invalid(why).compared(expected, came),
                AnswerError::AnotherIdentity { expected, came } => invalid(why).compared(expected, came),
                // It is valid by the manager's clock, or the manager would not have issued it.
                AnswerError::Untrusted(
                    rejection @ (Rejection::Expired { .. } | Rejection::NotYetValid { .. }),
                ) => {
                    let mut diagnostic = rejection.explain();
                    diagnostic.message = format!(
                        "the issued certificate is not valid by this machine's clock: {}",
                        diagnostic.message
                    );
                    diagnostic.hint("compare `date -u` here and on the manager, and correct the wrong clock")
                }
                AnswerError::Untrusted(rejection) => {
                    let diagnostic = rejection.explain();
                    invalid(why).fact("why", diagnostic.to_string())
                }
            },
        }
    }
}

certus_pki::into_diagnostic!(JoinError);
