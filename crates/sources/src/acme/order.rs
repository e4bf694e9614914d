//! One order at an ACME CA: from the account to the issued certificate. Resumes an order that a crash or a failure
//! interrupted.

use std::time::Duration;

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Certificate, Csr, Names, PrivateKey, San, Subject, UnixTime};
use certus_runtime::clock::jitter;
use certus_tls::{AcmeChallenges, Clock};
use instant_acme::{
    Account, CertificateIdentifier, Error, Identifier, NewOrder, Order, OrderStatus, RetryPolicy,
};
use tokio::task::spawn_blocking;

use super::AcmeSpec;
use super::claims::Claims;
use super::error::{Failure, ProblemType, refused};
use super::http::AcmeHttp;
use super::retry::{Tries, retried};
use super::schedule::AriWindow;
use super::store::Store;

/// The polling of an order during validation and issuance. The delay doubles.
pub(super) const POLLING: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(250)).timeout(Duration::from_secs(120));
/// An order for which the CA has issued nothing is replaced after this many tries.
const ORDER_TRIES: u32 = 3;
/// The limit for an order that may have a certificate, which counts against the CA's rate limits. The pauses add up to
/// a day.
const ISSUED_ORDER_TRIES: u32 = 8;
/// The pause after a failed ARI request.
const ARI_RETRY: Duration = Duration::from_secs(3_600);
/// The shortest and the longest time between two ARI requests (RFC 9773 §4.3.2).
const ARI_POLL_SECS: [u64; 2] = [60, 86_400];

/// A certificate that the CA has issued, with its key.
pub(super) struct Issued {
    /// The certificate and its issuers, as PEM.
    pub(super) chain: String,
    pub(super) key: PrivateKey,
}

/// The ACME client for one CA and one set of names.
pub(super) struct AcmeClient {
    pub(super) spec: AcmeSpec,
    pub(super) store: Store,
    pub(super) challenges: AcmeChallenges,
    pub(super) claims: Claims,
    pub(super) clock: Clock,
    /// How often the stored order was tried while the CA's directory answered.
    pub(super) order_tries: u32,
}

impl AcmeClient {
    /// Orders a certificate that replaces `current`.
    pub(super) async fn obtain(&mut self, current: Option<&Certificate>) -> Result<Issued, Failure> {
        let http = AcmeHttp::new(self.spec.ca.as_deref(), self.clock.clone())?;
        let account = retried!(Tries::few(), self.account(&http, None))?;
        self.order_tries += 1;
        let (mut order, key) = match self.interrupted_order(&account).await? {
            Some(interrupted) => interrupted,
            None => {
                self.order_tries = 1;
                let key = self.new_key().await?;
                // Save the key before the CA sees it. A certificate whose key is lost still counts against the weekly
                // rate limit.
                self.store.save_key(&key, &self.spec).map_err(Diagnostic::from)?;
                let order = self.new_order(&http, &account, current).await?;
                self.store.save_order(order.url()).map_err(Diagnostic::from)?;
                (order, key)
            }
        };
        let outcome = self.complete(&mut order, &key).await;
        if order.state().status == OrderStatus::Invalid {
            self.store.forget_order().map_err(Diagnostic::from)?;
        }
        outcome.map(|chain| Issued { chain, key })
    }

    /// Polls ARI (RFC 9773). Returns the window, or `None` if the CA lacks ARI, and the time until the next poll. After
    /// a failure the `last` window stays.
    pub(super) async fn renewal_info(
        &self,
        certificate: &Certificate,
        last: Option<AriWindow>,
    ) -> (Option<AriWindow>, Duration) {
        let [shortest, longest] = ARI_POLL_SECS.map(Duration::from_secs);
        let Some(id) = certificate_id(certificate) else { return (None, longest) };
        let request = async {
            let http = AcmeHttp::new(self.spec.ca.as_deref(), self.clock.clone())?;
            match self.account(&http, None).await?.renewal_info(&id).await {
                Err(Error::Unsupported(_)) => Ok(None),
                answer => answer.map(Some).map_err(Failure::from),
            }
        };
        match request.await {
            Ok(Some((info, poll_in))) => {
                let window = [info.suggested_window.start, info.suggested_window.end];
                let [start, end] = window.map(|time| UnixTime::from_secs(time.unix_timestamp()));
                // The chosen time stays as long as the window does (RFC 9773 §4.2).
                let same = last.filter(|last| last.start == start && last.end == end);
                let window = same.unwrap_or_else(|| AriWindow::new(start, end, jitter()));
                let explanation_url = info.explanation_url;
                (Some(AriWindow { explanation_url, ..window }), poll_in.clamp(shortest, longest))
            }
            Ok(None) => (None, longest),
            Err(Failure { why, retry_after, is_transient, .. }) => {
                tracing::debug!(code = %why.code, %why, "the ACME CA was not asked when to renew");
                let usual = if is_transient { ARI_RETRY / 4 } else { ARI_RETRY };
                (last, retry_after.unwrap_or(usual).clamp(shortest, longest))
            }
        }
    }

    /// Returns the order that the last try left incomplete, if it can still lead to a certificate.
    async fn interrupted_order(&self, account: &Account) -> Result<Option<(Order, PrivateKey)>, Failure> {
        let stored = self.store.order(&self.spec).map_err(Diagnostic::from)?;
        let Some((url, key)) = stored.filter(|_| self.order_tries <= ISSUED_ORDER_TRIES) else {
            return Ok(None);
        };
        let mut order = match retried!(Tries::few(), account.order(url.clone())) {
            // The CA no longer has the order.
            Err(failure) if failure.is_refusal() => return Ok(None),
            order => order?,
        };
        let is_usable = match order.state().status {
            OrderStatus::Invalid => false,
            OrderStatus::Pending | OrderStatus::Ready => self.order_tries <= ORDER_TRIES,
            OrderStatus::Processing | OrderStatus::Valid => true,
        };
        Ok(is_usable.then_some((order, key)))
    }

    /// Generates a key. An RSA key takes seconds.
    async fn new_key(&self) -> Result<PrivateKey, Diagnostic> {
        let key_type = self.spec.key_type;
        let generated = spawn_blocking(move || PrivateKey::generate(key_type)).await;
        generated.map_err(|_| refused("the node is stopping"))?.map_err(Diagnostic::from)
    }

    /// Creates an order, with a new account if the CA has lost this one.
    async fn new_order(
        &self,
        http: &AcmeHttp,
        account: &Account,
        current: Option<&Certificate>,
    ) -> Result<Order, Failure> {
        match self.new_order_by(account, current).await {
            Err(failure) if failure.is_lost_account() => {
                let account = retried!(Tries::few(), self.account(http, Some(account.id())))?;
                self.new_order_by(&account, current).await
            }
            order => order,
        }
    }

    async fn new_order_by(&self, account: &Account, current: Option<&Certificate>) -> Result<Order, Failure> {
        let names: Vec<Identifier> = self.spec.names.iter().map(identifier).collect();
        let order = || match &self.spec.profile {
            Some(profile) => NewOrder::new(&names).profile(profile),
            None => NewOrder::new(&names),
        };
        if let Some(id) = current.and_then(certificate_id) {
            let replacing = order().replaces(id);
            match retried!(Tries::few(), account.new_order(&replacing)) {
                // Retry without `replaces`.
                Err(failure) if may_be_about_replacing(&failure) => {
                    tracing::debug!(%failure, "the ACME CA refuses an order that replaces a certificate");
                }
                outcome => return outcome,
            }
        }
        let order = order();
        retried!(Tries::few(), account.new_order(&order))
    }

    /// Validates the names, finalizes the order, and returns the chain.
    async fn complete(&self, order: &mut Order, key: &PrivateKey) -> Result<String, Failure> {
        self.validate(order).await?;
        let names: Vec<certus_pki::AltName> = self.spec.names.iter().cloned().map(Into::into).collect();
        let names = Names::new(names).map_err(Diagnostic::from)?;
        let csr = Csr::make_for(key, &Subject::empty(), &names).map_err(Diagnostic::from)?;
        retried!(Tries::few(), finalize(order, &csr))?;
        retried!(Tries::few(), order.poll_certificate(&POLLING))
    }
}

/// Sends the CSR, unless the CA has it: the response to an earlier try may have been lost.
async fn finalize(order: &mut Order, csr: &[u8]) -> Result<(), Error> {
    match order.refresh().await?.status {
        OrderStatus::Ready => order.finalize_csr(csr).await,
        _ => Ok(()),
    }
}

/// Returns whether the CA may accept the same order without `replaces`.
///
/// CAs refuse in many ways: they know no `replaces`, or not the certificate, or have issued a successor already, or
/// issued the certificate to another account. Some report an internal error.
fn may_be_about_replacing(failure: &Failure) -> bool {
    let is_lasting =
        !failure.is_transient || failure.is(ProblemType::ServerInternal) && failure.retry_after.is_none();
    is_lasting && !failure.is_lost_account()
}

fn identifier(name: &San) -> Identifier {
    match name {
        San::Dns(name) => Identifier::Dns(name.clone()),
        San::Ip(ip) => Identifier::Ip(*ip),
    }
}

/// Returns the ARI certificate identifier (RFC 9773 §4.1).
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
