//! Orders, authorizations and challenges (RFC 8555 §7.4, §7.5).
//!
//! A challenge is checked while its client waits, and a certificate is signed while its client waits. So few requests
//! lead to a certificate, and clients rarely poll.

use std::sync::Arc;

use aws_lc_rs::rand::fill;
use certus_acme::challenge::{ChallengeKind, key_authorization, token};
use certus_acme::document::{Urls, authorization, challenge, order};
use certus_acme::payload::{NewOrder, csr_key};
use certus_acme::renewal::CertName;
use certus_acme::seal::{AuthorizationUrl, OrderUrl};
use certus_acme::{AuthorizationState, OrderStatus, Problem, ProblemKind, SignedRequest, order_status};
use certus_ca::store::{StoreError, View};
use certus_ca::{
    OrderId, ProofOutcome, ServiceCommand, ServiceHolder, ServiceProfile, ServiceRefusal, ServiceRequest,
};
use certus_node::task::spawn_with_result;
use certus_pki::defaults::{FAILED_PROOFS_MAX, ORDER_LIFETIME, PROOF_LIFETIME};
use certus_pki::{CertId, Lifetime, San, UnixTime};

use super::answer::Answer;
use super::problems::{of_issuing, of_refusal, of_state, rejected};
use super::{AcmeServer, Client, PROFILES, not_found};
use crate::state::replicated_state::StateError;

/// The period in which failed proofs are counted.
const HOUR: Lifetime = Lifetime::from_hours(1);
/// When a client that polls should look again.
const POLL_SECS: u32 = 2;

impl AcmeServer {
    pub(super) async fn new_order(
        &self,
        urls: &Urls,
        client: &Client,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let now = self.state().now();
        let asked = NewOrder::read(&request.payload()?, now)?;
        let refused: Vec<San> =
            asked.names.iter().filter(|name| !client.token.permits(name)).cloned().collect();
        if !refused.is_empty() {
            return Err(rejected(&refused, &client.token.names));
        }
        let profile = self.profile(urls, client, asked.profile.as_deref())?.name().to_owned();
        let replaces = match &asked.replaces {
            Some(name) => Some(self.replaceable(client, name, &asked.names).await?),
            None => None,
        };
        let mut id = [0; 16];
        fill(&mut id)
            .map_err(|_| Problem::new(ProblemKind::ServerInternal, "the system gave no randomness"))?;
        let order = OrderUrl {
            account: client.id.to_string(),
            id,
            expires_at: now.plus(ORDER_LIFETIME),
            profile,
            not_after: asked.not_after,
            replaces,
            names: asked.names,
        };
        // The other managers do not know this order yet, so only a proof may be missing here.
        let read = |view: &dyn View, now| status_of(view, client, &order, false, now);
        let status = self.read_newest(urls, read, |status| *status == OrderStatus::Pending).await?;
        Ok(self.order_answer(urls, &order, status, None)?.with_status(201))
    }

    /// The profile of an order. Many clients cannot name one: they get the default, or the first that their token permits.
    fn profile(&self, urls: &Urls, client: &Client, asked: Option<&str>) -> Result<ServiceProfile, Problem> {
        let terms = self.state().read(|view| certus_ca::terms(view, &client.id.token));
        let permitted = terms.map_err(|error| of_state(urls, &error))?.unwrap_or_default().profiles;
        let is_permitted = |profile: &ServiceProfile| permitted.is_empty() || permitted.contains(profile);
        let Some(asked) = asked else {
            let default = Some(ServiceProfile::default()).filter(is_permitted);
            return Ok(default.or(permitted.first().copied()).unwrap_or_default());
        };
        let profile = profile_of(asked).ok_or_else(|| {
            let names = PROFILES.map(|(name, _)| name).join(", ");
            Problem::new(ProblemKind::InvalidProfile, format!("the profiles are {names}"))
        })?;
        if is_permitted(&profile) {
            return Ok(profile);
        }
        Err(of_refusal(urls, &ServiceRefusal::ProfileNotPermitted { profile, permitted }.into()))
    }

    pub(super) async fn order(&self, urls: &Urls, client: &Client, text: &str) -> Result<Answer, Problem> {
        let url = self.open_order(client, text)?;
        let read = |view: &dyn View, now| {
            let cert = certus_ca::service_cert_of_order(view, &client.id, &OrderId(url.id))?;
            Ok((status_of(view, client, &url, cert.is_some(), now)?, cert.map(|cert| cert.cert)))
        };
        // A proof or the certificate may be missing.
        let is_open = |found: &(OrderStatus, Option<CertId>)| {
            matches!(found.0, OrderStatus::Pending | OrderStatus::Ready)
        };
        let (status, cert) = self.read_newest(urls, read, is_open).await?;
        self.order_answer(urls, &url, status, cert)
    }

    pub(super) async fn finalize(
        &self,
        urls: &Urls,
        client: &Client,
        text: &str,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let url = self.open_order(client, text)?;
        let public_key = csr_key(&request.payload()?, &url.names, &client.account.public_key)?;
        let order = OrderId(url.id);
        if self.state().now() > url.expires_at {
            return Err(Problem::new(
                ProblemKind::OrderNotReady,
                "the order has expired: the client needs another one",
            ));
        }
        let request = ServiceRequest {
            holder: ServiceHolder::Account { account: client.id, order },
            names: url.names.clone(),
            profile: profile_of(&url.profile).unwrap_or_default(),
            public_key,
            not_after: url.not_after,
            replaces: url.replaces,
        };
        let (cert, _) = self.services.issue(request).await.map_err(|error| of_issuing(urls, &error))?;
        self.order_answer(urls, &url, OrderStatus::Valid, Some(cert))
    }

    fn open_order(&self, client: &Client, text: &str) -> Result<OrderUrl, Problem> {
        let order = OrderUrl::open(&*self.seal_key()?, text);
        order.filter(|order| order.account == client.id.to_string()).ok_or_else(not_found)
    }

    fn order_answer(
        &self,
        urls: &Urls,
        url: &OrderUrl,
        status: OrderStatus,
        cert: Option<CertId>,
    ) -> Result<Answer, Problem> {
        let cert = cert.map(|cert| urls.of(&format!("certificate/{}", CertName::of(&cert))));
        let (document, location) = order(urls, &*self.seal_key()?, url, status, cert);
        let answer = Answer::json(document).located(location);
        Ok(if status == OrderStatus::Pending { answer.retry_after(POLL_SECS) } else { answer })
    }

    pub(super) async fn authorization(
        &self,
        urls: &Urls,
        client: &Client,
        text: &str,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let url = self.open_authorization(client, text)?;
        let state = self.authorization_state(urls, client, &url).await?;
        let mut document = authorization(urls, &*self.seal_key()?, &url, &state);
        let is_given_up = !request.only_reads()
            && request.payload()?.get("status").is_some_and(|status| status == "deactivated");
        if is_given_up {
            if matches!(state, AuthorizationState::Valid { .. }) && !client.token.proven {
                let until = self.state().now().minus(Lifetime::from_secs(1));
                let recorded = self.record(client, &url, ProofOutcome::Proven { until }).await;
                recorded.map_err(|error| of_state(urls, &error))?;
            }
            document["status"] = "deactivated".into();
        }
        let answer = Answer::json(document);
        Ok(if state == AuthorizationState::Pending { answer.retry_after(POLL_SECS) } else { answer })
    }

    /// Checks a challenge, unless the client only looks at it. Answers with the outcome.
    pub(super) async fn challenge(
        self: &Arc<Self>,
        urls: &Urls,
        client: Client,
        text: &str,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let (text, kind) = text.split_once('/').ok_or_else(not_found)?;
        let url = self.open_authorization(&client, text)?;
        let kind = ChallengeKind::find(&url.name, kind).ok_or_else(not_found)?;
        let state = match self.authorization_state(urls, &client, &url).await? {
            AuthorizationState::Pending if !request.only_reads() => {
                self.check_failures(urls, &client, &url)?;
                let (server, url) = (self.clone(), url.clone());
                // Goes on if the client does not wait: it finds the outcome when it looks again.
                let checked = spawn_with_result(async move { server.validate(&client, &url, kind).await });
                let stopped = |_| Err(StateError::Unknown { why: "the manager stops".to_owned() });
                checked.await.unwrap_or_else(stopped).map_err(|error| of_state(urls, &error))?
            }
            state => state,
        };
        let document = challenge(urls, &*self.seal_key()?, &url, kind, &state);
        // certbot and lego find the authorization by this link.
        Ok(Answer::json(document).linked(&urls.authorization(&*self.seal_key()?, &url), "up"))
    }

    fn open_authorization(&self, client: &Client, text: &str) -> Result<AuthorizationUrl, Problem> {
        let url = AuthorizationUrl::open(&*self.seal_key()?, text);
        url.filter(|url| url.account == client.id.to_string()).ok_or_else(not_found)
    }

    async fn authorization_state(
        &self,
        urls: &Urls,
        client: &Client,
        url: &AuthorizationUrl,
    ) -> Result<AuthorizationState, Problem> {
        let order = OrderId(url.order);
        let read = |view: &dyn View, now| state_of(view, client, url.expires_at, &order, &url.name, now);
        self.read_newest(urls, read, |state| *state == AuthorizationState::Pending).await
    }

    /// Reads the state, and once more if something seems to be missing: another manager may have recorded it just now.
    async fn read_newest<T>(
        &self,
        urls: &Urls,
        read: impl Fn(&dyn View, UnixTime) -> Result<T, StoreError>,
        is_missing: impl Fn(&T) -> bool,
    ) -> Result<T, Problem> {
        let state = self.state();
        let read = || state.read(|view| read(view, state.now())).map_err(|error| of_state(urls, &error));
        let found = read()?;
        if is_missing(&found) && !state.replica.leads() && state.catch_up().await {
            read()
        } else {
            Ok(found)
        }
    }

    /// Refuses a further check of a name that has failed several times in the last hour.
    fn check_failures(&self, urls: &Urls, client: &Client, url: &AuthorizationUrl) -> Result<(), Problem> {
        let now = self.state().now();
        let proof = self.state().read(|view| certus_ca::name_proof(view, &client.id, &url.name));
        let proof = proof.map_err(|error| of_state(urls, &error))?;
        let since = now.minus(HOUR);
        let failures = proof.map_or_else(Vec::new, |proof| proof.failures);
        let recent: Vec<UnixTime> = failures.iter().map(|one| one.at).filter(|at| *at > since).collect();
        match recent.first() {
            Some(first) if recent.len() >= FAILED_PROOFS_MAX => {
                let wait = u32::try_from(first.plus(HOUR).secs_since(now)).unwrap_or(1).max(1);
                let (failed, minutes) = (recent.len(), wait.div_ceil(60));
                let detail =
                    format!("{} failed {failed} times within an hour: try again in {minutes} min", url.name);
                Err(Problem::new(ProblemKind::RateLimited, detail).retry_after(wait))
            }
            _ => Ok(()),
        }
    }

    /// Checks a challenge, and records the outcome.
    async fn validate(
        &self,
        client: &Client,
        url: &AuthorizationUrl,
        kind: ChallengeKind,
    ) -> Result<AuthorizationState, StateError> {
        let key = self.seal_key().map_err(|problem| StateError::Elsewhere { why: problem.detail })?;
        let token = token(&key, url);
        let expected = key_authorization(&token, &client.account.public_key);
        let checked = self.validator.check(kind, &url.name, &token, &expected).await;
        let (outcome, state) = match checked {
            Ok(()) => {
                let until = self.state().now().plus(PROOF_LIFETIME);
                (ProofOutcome::Proven { until }, AuthorizationState::Valid { until })
            }
            Err(problem) => {
                let why = shortened(&problem.detail);
                (ProofOutcome::Failed { why }, AuthorizationState::Invalid(problem))
            }
        };
        self.record(client, url, outcome).await?;
        Ok(state)
    }

    async fn record(
        &self,
        client: &Client,
        url: &AuthorizationUrl,
        outcome: ProofOutcome,
    ) -> Result<(), StateError> {
        let (account, order, name) = (client.id, OrderId(url.order), url.name.clone());
        let by = self.managers.own.clone();
        let command = ServiceCommand::RecordProof { account, order, name, outcome, by };
        self.services.propose_for_client(command).await.map(drop)
    }
}

/// The status of an order.
fn status_of(
    view: &dyn View,
    client: &Client,
    url: &OrderUrl,
    has_cert: bool,
    now: UnixTime,
) -> Result<OrderStatus, StoreError> {
    let id = OrderId(url.id);
    let states = url.names.iter().map(|name| state_of(view, client, url.expires_at, &id, name, now));
    Ok(order_status(now, url.expires_at, &states.collect::<Result<Vec<_>, _>>()?, has_cert))
}

/// The state of one name of an order.
fn state_of(
    view: &dyn View,
    client: &Client,
    expires_at: UnixTime,
    order: &OrderId,
    name: &San,
    now: UnixTime,
) -> Result<AuthorizationState, StoreError> {
    if client.token.proven {
        return Ok(AuthorizationState::Valid { until: now.plus(PROOF_LIFETIME) });
    }
    let proof = certus_ca::name_proof(view, &client.id, name)?;
    let valid_until = proof.as_ref().and_then(|proof| proof.valid_until).filter(|until| *until >= now);
    let failures = proof.map_or_else(Vec::new, |proof| proof.failures);
    let failed = failures.into_iter().rev().find(|failure| failure.order == *order);
    let invalid =
        |detail: String| AuthorizationState::Invalid(Problem::new(ProblemKind::IncorrectResponse, detail));
    Ok(match (valid_until, failed) {
        (Some(until), _) => AuthorizationState::Valid { until },
        (None, Some(failure)) => invalid(failure.why),
        (None, None) if now > expires_at => invalid("no challenge was answered in time".to_owned()),
        (None, None) => AuthorizationState::Pending,
    })
}

fn profile_of(name: &str) -> Option<ServiceProfile> {
    match name {
        "server" => Some(ServiceProfile::Server),
        "mutual" => Some(ServiceProfile::Mutual),
        "short" => Some(ServiceProfile::Short),
        _ => None,
    }
}

/// The beginning of a text, as long as the record of a failure may be.
fn shortened(text: &str) -> String {
    let mut end = text.len().min(certus_ca::limits::PROOF_ERROR_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}
