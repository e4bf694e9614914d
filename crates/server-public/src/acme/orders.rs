//! Orders (RFC 8555 §7.4). The certificate is signed during the finalize request, so clients rarely poll.

use aws_lc_rs::rand::fill;
use certus_acme::document::{Urls, order};
use certus_acme::payload::{NewOrder, csr};
use certus_acme::renewal::CertName;
use certus_acme::seal::OrderUrl;
use certus_acme::{OrderStatus, Problem, ProblemKind, SignedRequest, order_status};
use certus_ca::store::{StoreError, View};
use certus_ca::{OrderId, ServiceHolder, ServiceProfile, ServiceRefusal, ServiceRequest};
use certus_pki::defaults::{LEAF_LIFETIME_MIN, ORDER_LIFETIME};
use certus_pki::{CertId, San, UnixTime};

use super::answer::Answer;
use super::authorizations::{POLL_SECS, state_of};
use super::problems::{issuing_problem, refusal_problem, rejected_identifier, state_problem, unavailable};
use super::{AcmeServer, Client, PROFILES, not_found};

impl AcmeServer {
    pub(super) async fn new_order(
        &self,
        urls: &Urls,
        client: &Client,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let now = self.state().now();
        let requested = NewOrder::read(&request.payload()?, now)?;
        let permitted = self.state().read(|view| certus_ca::token_names(view, &client.token));
        let permitted = permitted.map_err(|error| unavailable(&error))?;
        let is_refused = |name: &&San| !permitted.iter().any(|permitted| permitted.permits(name));
        let refused: Vec<San> = requested.names.iter().filter(is_refused).cloned().collect();
        if !refused.is_empty() {
            let mut problem = rejected_identifier(&refused, &permitted);
            let token = client.id.token;
            let name = &refused[0];
            problem.detail +=
                &format!(". An operator can add a name: certus token set {token} --san '{name}'");
            return Err(problem);
        }
        let terms = self.state().read(|view| certus_ca::terms(view, &client.id.token));
        let terms = terms.map_err(|error| state_problem(urls, &error))?.unwrap_or_default();
        let profile = profile(urls, &terms.profiles, requested.profile.as_deref())?;
        let cluster = self.services.cluster().map_err(|error| unavailable(&error))?;
        let not_after = requested.end(now, certus_ca::service_lifetime(&cluster, &terms, profile))?;
        // An order can be finalized until it expires, so it must expire while its certificate can still be
        // issued.
        let expires_at = now.plus(ORDER_LIFETIME);
        let expires_at = not_after.map_or(expires_at, |end| expires_at.min(end.minus(LEAF_LIFETIME_MIN)));
        let replaces = match &requested.replaces {
            Some(name) => Some(self.cert_to_replace(client, name, &requested.names).await?),
            None => None,
        };
        let mut id = [0; 16];
        fill(&mut id)
            .map_err(|_| Problem::new(ProblemKind::ServerInternal, "the system gave no randomness"))?;
        let order = OrderUrl {
            account: client.id.to_string(),
            id,
            expires_at,
            profile: profile.name().to_owned(),
            not_after,
            replaces,
            names: requested.names,
        };
        // The order is new, so other managers can only have changed the validations of its names.
        let read = |view: &dyn View, now| status_of(view, client, &order, false, now);
        let status = self.read_newest(read, |_| !client.token.proven).await?;
        Ok(self.order_answer(urls, &order, status, None)?.with_status(201))
    }

    pub(super) async fn order(&self, urls: &Urls, client: &Client, text: &str) -> Result<Answer, Problem> {
        let url = self.open_order(client, text)?;
        let (status, cert) = self.status_and_cert(client, &url).await?;
        self.order_answer(urls, &url, status, cert)
    }

    /// Returns the status of an order, and its certificate.
    async fn status_and_cert(
        &self,
        client: &Client,
        url: &OrderUrl,
    ) -> Result<(OrderStatus, Option<CertId>), Problem> {
        let read = |view: &dyn View, now| {
            let cert = certus_ca::service_cert_of_order(view, &client.id, &OrderId(url.id))?;
            Ok((status_of(view, client, url, cert.is_some(), now)?, cert.map(|cert| cert.cert)))
        };
        self.read_newest(read, |(_, cert)| cert.is_none()).await
    }

    pub(super) async fn finalize(
        &self,
        urls: &Urls,
        client: &Client,
        text: &str,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let url = self.open_order(client, text)?;
        // A valid order can be finalized again: the client may have lost the response, and gets the same
        // certificate.
        if let (status @ (OrderStatus::Pending | OrderStatus::Invalid), _) =
            self.status_and_cert(client, &url).await?
        {
            let detail = format!("the order is {}, expected ready", status.as_str());
            return Err(Problem::new(ProblemKind::OrderNotReady, detail));
        }
        let (public_key, names) = csr(&request.payload()?, &url.names)?;
        // RFC 8555 §11.1: a certificate's key must not be an account key.
        let account = self.state().read(|view| certus_ca::service_account_by_key(view, &public_key.hash()));
        if account.map_err(|error| unavailable(&error))?.is_some() {
            return Err(Problem::new(
                ProblemKind::BadCsr,
                "the certificate must not use the key of an ACME account",
            ));
        }
        let request = ServiceRequest {
            holder: ServiceHolder::Account { account: client.id, order: OrderId(url.id) },
            names,
            profile: profile_of(&url.profile).unwrap_or_default(),
            public_key,
            not_after: url.not_after,
            replaces: url.replaces,
        };
        let (cert, _) = self.services.issue(request).await.map_err(|error| issuing_problem(urls, &error))?;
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
        let answer = Answer::json(document).with_location(location);
        Ok(if status == OrderStatus::Pending { answer.retry_after(POLL_SECS) } else { answer })
    }
}

/// Computes the status of an order from its authorizations.
fn status_of(
    view: &dyn View,
    client: &Client,
    url: &OrderUrl,
    has_cert: bool,
    now: UnixTime,
) -> Result<OrderStatus, StoreError> {
    let states = url.authorizations().map(|authorization| state_of(view, client, &authorization, now));
    Ok(order_status(now, url.expires_at, &states.collect::<Result<Vec<_>, _>>()?, has_cert))
}

/// Selects the profile of an order. Many clients cannot name one: they get the default, or the first that
/// their token permits.
fn profile(
    urls: &Urls,
    permitted: &[ServiceProfile],
    requested: Option<&str>,
) -> Result<ServiceProfile, Problem> {
    let is_permitted = |profile: &ServiceProfile| permitted.is_empty() || permitted.contains(profile);
    let Some(requested) = requested else {
        let default = Some(ServiceProfile::default()).filter(is_permitted);
        return Ok(default.or(permitted.first().copied()).unwrap_or_default());
    };
    let profile = profile_of(requested).ok_or_else(|| {
        let names = PROFILES.map(|(name, _)| name).join(", ");
        Problem::new(ProblemKind::InvalidProfile, format!("the profiles are {names}"))
    })?;
    if is_permitted(&profile) {
        return Ok(profile);
    }
    Err(refusal_problem(
        urls,
        &ServiceRefusal::ProfileNotPermitted { profile, permitted: permitted.to_vec() }.into(),
    ))
}

fn profile_of(name: &str) -> Option<ServiceProfile> {
    ServiceProfile::ALL.into_iter().find(|profile| profile.name() == name)
}
