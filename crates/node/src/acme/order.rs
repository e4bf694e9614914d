//! One order at an ACME CA: from the account to the stored certificate. It takes up an order that a crash interrupted.

use std::time::Duration;

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Certificate, Csr, KeyType, Names, PrivateKey, San, Subject, UnixTime};
use certus_tls::{AcmeChallenges, Clock};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, NewOrder, Order,
    OrderStatus, RetryPolicy,
};

use super::answers::Answers;
use super::claims::Claims;
use super::error::{explain, explain_problem, internal, is_busy, is_lost_account, refused};
use super::http::AcmeHttp;
use super::schedule::Suggestion;
use super::store::Store;
use super::{AcmeChallenge, AcmeSpec};
use crate::clock::jitter;
use crate::https::HttpsError;

/// How long the CA may take to validate or to issue.
const PATIENCE: Duration = Duration::from_secs(120);
/// The first wait between two questions. It doubles.
const FIRST_QUESTION: Duration = Duration::from_millis(250);
/// A CA may refuse every other nonce (RFC 8555 §6.5). Then two of three tries of an order with several names fail.
const NONCE_TRIES: usize = 30;
/// An order with which the CA does not go on is replaced after so many tries.
const ORDER_TRIES: u32 = 3;
/// When to ask again what the CA suggests, after a failure.
const SUGGESTION_RETRY: Duration = Duration::from_secs(3_600);
/// The shortest and the longest time between two such questions (RFC 9773 §4.3.2).
const SUGGESTION_SECS: [u64; 2] = [60, 86_400];

/// Talks to one CA for one set of names.
pub(super) struct AcmeClient {
    pub(super) spec: AcmeSpec,
    pub(super) store: Store,
    pub(super) challenges: AcmeChallenges,
    pub(super) claims: Claims,
    pub(super) clock: Clock,
    /// How often the stored order was tried without success.
    pub(super) order_tries: u32,
}

/// Why there is no certificate.
pub(super) struct Failure {
    pub(super) why: Diagnostic,
    /// How long the CA wants to be left alone.
    pub(super) pause: Option<Duration>,
}

impl AcmeClient {
    /// Gets a certificate and puts it in force. `current` is the one that it replaces.
    pub(super) async fn obtain(&mut self, current: Option<&Certificate>) -> Result<(), Failure> {
        let http = AcmeHttp::new(self.spec.ca.as_deref(), self.clock.clone());
        let http = http.map_err(|why| Failure { why, pause: None })?;
        let mut has_begun = false;
        let mut outcome = self.order(&http, current, &mut has_begun).await;
        for _ in 0..NONCE_TRIES {
            match &outcome {
                // Nothing else is wrong: the order continues where it was.
                Err(_) if http.has_lost_nonce() => outcome = self.order(&http, current, &mut has_begun).await,
                _ => break,
            }
        }
        outcome.map_err(|why| Failure { why, pause: http.pause() })
    }

    /// Asks the CA when to renew; `None` if it has no opinion. Also returns when to ask again. After a failure, the `last`
    /// suggestion stays.
    pub(super) async fn suggestion(
        &self,
        certificate: &Certificate,
        last: Option<Suggestion>,
    ) -> (Option<Suggestion>, Duration) {
        let [shortest, longest] = SUGGESTION_SECS.map(Duration::from_secs);
        let Some(id) = certificate_id(certificate) else { return (None, longest) };
        let http = AcmeHttp::new(self.spec.ca.as_deref(), self.clock.clone());
        let asked = async {
            let account = self.account(http.as_ref().map_err(Clone::clone)?, None).await?;
            match account.renewal_info(&id).await {
                Ok((info, again)) => Ok(Some((info.suggested_window, again))),
                Err(Error::Unsupported(_)) => Ok(None),
                Err(error) => Err(explain(&error)),
            }
        };
        match asked.await {
            Ok(Some((window, again))) => {
                let at = |time: i64| UnixTime::from_secs(time);
                let window = (at(window.start.unix_timestamp()), at(window.end.unix_timestamp()));
                // The chosen moment stays as long as the window does (RFC 9773 §4.2).
                let same = last.filter(|last| last.window == window);
                let suggestion = same.unwrap_or_else(|| Suggestion::within(window, jitter()));
                (Some(suggestion), again.clamp(shortest, longest))
            }
            Ok(None) => (None, longest),
            Err(why) => {
                tracing::debug!(code = %why.code, %why, "the ACME CA was not asked when to renew");
                let pause = http.as_ref().ok().and_then(AcmeHttp::pause);
                (last, pause.unwrap_or(SUGGESTION_RETRY).clamp(shortest, longest))
            }
        }
    }

    /// `has_begun` is set once there is an order. If that becomes invalid, it is a refusal, and no other is made.
    async fn order(
        &mut self,
        http: &AcmeHttp,
        current: Option<&Certificate>,
        has_begun: &mut bool,
    ) -> Result<(), Diagnostic> {
        let account = self.account(http, None).await?;
        let (mut order, key) = match self.interrupted(&account, *has_begun).await? {
            Some(interrupted) => interrupted,
            None => {
                self.order_tries = 0;
                let key = PrivateKey::generate(KeyType::P256).map_err(|error| internal(&error))?;
                // Before the CA learns of the key: a certificate without it would be one of a few a week.
                self.store.keep_key(&key).map_err(|error| internal(&error))?;
                let order = self.new_order(http, &account, current).await?;
                self.store.keep_order(order.url()).map_err(|error| internal(&error))?;
                (order, key)
            }
        };
        *has_begun = true;
        let outcome = self.complete(http, &mut order, &key).await;
        if outcome.is_err() && !http.has_lost_nonce() && http.pause().is_none() {
            self.order_tries += 1;
            let is_over = match order.refresh().await.map(|state| state.status) {
                Ok(OrderStatus::Invalid) => true,
                // The CA still works on it, or does not answer.
                Ok(OrderStatus::Processing) | Err(_) => false,
                Ok(_) => self.order_tries >= ORDER_TRIES,
            };
            if is_over {
                self.store.forget_order().map_err(|error| internal(&error))?;
            }
        }
        outcome
    }

    /// The order that was not complete when the last try ended, if it still leads to a certificate.
    async fn interrupted(
        &self,
        account: &Account,
        has_begun: bool,
    ) -> Result<Option<(Order, PrivateKey)>, Diagnostic> {
        let Some((url, key)) = self.store.order().map_err(|error| internal(&error))? else { return Ok(None) };
        match account.order(url).await {
            Ok(mut order) => {
                let is_usable = has_begun || order.state().status != OrderStatus::Invalid;
                Ok(is_usable.then_some((order, key)))
            }
            // The CA does not know it.
            Err(Error::Api(problem)) if !is_busy(&problem) => Ok(None),
            Err(error) => Err(explain(&error)),
        }
    }

    /// Makes another account if the CA has lost this one.
    async fn new_order(
        &self,
        http: &AcmeHttp,
        account: &Account,
        current: Option<&Certificate>,
    ) -> Result<Order, Diagnostic> {
        let order = match self.new_order_by(account, current).await {
            Err(Error::Api(problem)) if is_lost_account(&problem) => {
                let account = self.account(http, Some(account.id())).await?;
                self.new_order_by(&account, current).await
            }
            order => order,
        };
        order.map_err(|error| explain(&error))
    }

    async fn new_order_by(&self, account: &Account, current: Option<&Certificate>) -> Result<Order, Error> {
        let names: Vec<Identifier> = self.spec.names.iter().map(identifier).collect();
        let order = || match &self.spec.profile {
            Some(profile) => NewOrder::new(&names).profile(profile),
            None => NewOrder::new(&names),
        };
        if let Some(id) = current.and_then(certificate_id) {
            match account.new_order(&order().replaces(id)).await {
                // Then it is an order like any other.
                Err(error) if may_be_about_replacing(&error) => {
                    tracing::debug!(%error, "the ACME CA refuses an order that replaces a certificate");
                }
                outcome => return outcome,
            }
        }
        account.new_order(&order()).await
    }

    async fn complete(&self, http: &AcmeHttp, order: &mut Order, key: &PrivateKey) -> Result<(), Diagnostic> {
        let mut answers = Answers::new(self);
        let mut validated = self.validate(order, &mut answers).await;
        // The answers must stay: the CA may be validating.
        for _ in 0..NONCE_TRIES {
            if validated.is_err() && http.has_lost_nonce() {
                validated = self.validate(order, &mut answers).await;
            }
        }
        // The CA has decided, or does not matter any more.
        answers.clean_up().await;
        validated?;
        let patience = RetryPolicy::new().initial_delay(FIRST_QUESTION).timeout(PATIENCE);
        if order.state().status == OrderStatus::Ready {
            let names: Vec<certus_pki::AltName> = self.spec.names.iter().cloned().map(Into::into).collect();
            let names = Names::new(names).map_err(|error| error.explain())?;
            let csr = Csr::make_for(key, &Subject::empty(), &names).map_err(|error| internal(&error))?;
            order.finalize_csr(&csr).await.map_err(|error| explain(&error))?;
        }
        let chain = order.poll_certificate(&patience).await.map_err(|error| explain(&error))?;
        self.store.keep_certificate(&chain, key, (&self.spec.names[..], (self.clock)()))
    }

    /// Proves that the names are ours, as far as the CA does not know it from earlier orders.
    async fn validate(&self, order: &mut Order, answers: &mut Answers<'_>) -> Result<(), Diagnostic> {
        match order.state().status {
            OrderStatus::Pending => {}
            OrderStatus::Invalid => return Err(self.refusal(order).await),
            _ => return Ok(()),
        }
        let kind = match self.spec.challenge {
            AcmeChallenge::TlsAlpn01 => ChallengeType::TlsAlpn01,
            AcmeChallenge::Http01 { .. } => ChallengeType::Http01,
            AcmeChallenge::Dns01Update(_) | AcmeChallenge::Dns01(_) => ChallengeType::Dns01,
        };
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(|error| explain(&error))?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let name = san(authorization.identifier().identifier)?;
            let token =
                authorization.challenges.iter().find(|one| one.r#type == kind).map(|one| one.token.clone());
            let (Some(mut challenge), Some(token)) = (authorization.challenge(kind.clone()), token) else {
                return Err(refused("the CA does not offer this challenge")
                    .fact("name", &name)
                    .fact("challenge", self.spec.challenge.as_str())
                    .hint("a wildcard needs dns-01"));
            };
            answers.give(&name, &token, &challenge.key_authorization()).await?;
            if !answers.announced.contains(&token) {
                challenge.set_ready().await.map_err(|error| explain(&error))?;
                answers.announced.push(token);
            }
        }
        let patience = RetryPolicy::new().initial_delay(FIRST_QUESTION).timeout(PATIENCE);
        match order.poll_ready(&patience).await {
            Ok(OrderStatus::Invalid) => Err(self.refusal(order).await),
            Ok(_) => Ok(()),
            // A busy CA has not decided, and a further request would hide that it only lost the nonce.
            Err(Error::Api(problem)) if !is_busy(&problem) => {
                let refusal = self.refusal(order).await;
                Err(if refusal.facts.is_empty() { explain_problem(&problem) } else { refusal })
            }
            Err(error) => Err(explain(&error)),
        }
    }

    /// Why the CA did not validate: the error is in the challenge that failed.
    async fn refusal(&self, order: &mut Order) -> Diagnostic {
        let mut authorizations = order.authorizations();
        while let Some(Ok(mut authorization)) = authorizations.next().await {
            let name = authorization.identifier().to_string();
            let Ok(state) = authorization.refresh().await else { continue };
            if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
                return explain_problem(problem).fact("name", name);
            }
        }
        refused("the CA did not validate the names")
    }
}

/// Whether the CA may accept the same order if it replaces nothing.
///
/// CAs refuse in many ways: they know no `replaces`, or not the certificate, or have issued a successor already, or
/// issued the certificate to another account.
fn may_be_about_replacing(error: &Error) -> bool {
    match error {
        Error::Api(problem) => !is_busy(problem) && !is_lost_account(problem),
        Error::Unsupported(_) => true,
        // The order does not say what it replaces.
        Error::Other(other) => !other.is::<HttpsError>(),
        _ => false,
    }
}

fn identifier(name: &San) -> Identifier {
    match name {
        San::Dns(name) => Identifier::Dns(name.clone()),
        San::Ip(ip) => Identifier::Ip(*ip),
    }
}

fn san(identifier: &Identifier) -> Result<San, Diagnostic> {
    match identifier {
        Identifier::Dns(name) => {
            name.parse().map_err(|_| refused("the CA asks for a name that is not valid"))
        }
        Identifier::Ip(ip) => Ok(San::Ip(*ip)),
        _ => Err(refused("the CA asks for a name of another kind")),
    }
}

/// The name of a certificate at the CA (RFC 9773 §4.1).
fn certificate_id(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let serial = certificate.serial.significant();
    // As in DER: a number that begins with a set bit would be negative.
    let sign: &[u8] = if serial[0] & 0x80 == 0 { &[] } else { &[0] };
    Some(CertificateIdentifier {
        authority_key_identifier: Base64UrlUnpadded::encode_string(certificate.authority_key_id.as_ref()?)
            .into(),
        serial: Base64UrlUnpadded::encode_string(&[sign, serial].concat()).into(),
    })
}
