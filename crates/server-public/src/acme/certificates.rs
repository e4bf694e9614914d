//! Certificates of ACME clients: download, revocation, and renewal information (ARI).

use aws_lc_rs::rand::fill;
use certus_acme::document::Urls;
use certus_acme::payload::Revocation;
use certus_acme::renewal::{CertName, RenewalWindow};
use certus_acme::{Problem, ProblemKind, Sender, SignedRequest};
use certus_ca::store::{StoreError, View};
use certus_ca::{Holder, ServiceCert, ServiceCommand};
use certus_pki::{CertId, San, pem};

use super::answer::Answer;
use super::problems::{state_problem, unavailable};
use super::{AcmeServer, Client, not_found};

/// `Retry-After` of an ARI response (RFC 9773 §4.3), and the jitter that is subtracted to spread the polls.
const ARI_POLL_SECS: u32 = 6 * 3_600;
const ARI_JITTER_SECS: u32 = 1_800;
/// The URL suffix of the alternate chain, which leads to the newest root.
const SHORT_CHAIN: &str = "/newest-root";
/// The certificate and its issuer.
const SHORT_CHAIN_CERTS: usize = 2;

impl AcmeServer {
    /// Returns a certificate with its chain to the oldest root that clients may still trust. After a root
    /// rotation there is an alternate chain (RFC 8555 §7.4.2) to the new root. Each response links to the
    /// other chain.
    pub(super) async fn certificate(
        &self,
        urls: &Urls,
        client: &Client,
        text: &str,
    ) -> Result<Answer, Problem> {
        let (name, is_short) = match text.strip_suffix(SHORT_CHAIN) {
            Some(name) => (name, true),
            None => (text, false),
        };
        let own_url = urls.of(&format!("certificate/{name}"));
        let name = CertName::read(name).ok_or_else(not_found)?;
        let cert = self.find_newest(&name).await?.filter(|cert| cert.holder.account() == Some(client.id));
        let cert = cert.ok_or_else(not_found)?;
        let mut chain = self.services.chain_of(&cert.cert, cert.der).map_err(|error| unavailable(&error))?;
        let has_two = chain.len() > SHORT_CHAIN_CERTS;
        if is_short {
            chain.truncate(SHORT_CHAIN_CERTS);
        }
        let answer = Answer::pem(chain.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect());
        let other = if is_short { own_url } else { own_url + SHORT_CHAIN };
        Ok(if has_two { answer.with_link(&other, "alternate") } else { answer })
    }

    /// Finds a certificate, even if another manager has only just recorded it.
    async fn find_newest(&self, name: &CertName) -> Result<Option<ServiceCert>, Problem> {
        self.read_newest(|view, _| find_cert(view, name), Option::is_none).await
    }

    /// Returns the ARI window. The window is in the past if the certificate must be renewed now.
    pub(super) fn renewal_window(&self, name: &str) -> Result<Answer, Problem> {
        let malformed =
            || Problem::malformed("expected the key identifier and the serial in base64url, with a dot");
        let name = CertName::read(name).ok_or_else(malformed)?;
        let cert = self.state().read(|view| find_cert(view, &name)).map_err(|error| unavailable(&error))?;
        let cert = cert.ok_or_else(not_found)?;
        let now = self.state().now();
        let usual = RenewalWindow::around(cert.renew_by, cert.issued_at, cert.not_after);
        let since = cert.renewal_requested_at.or(cert.revoked.map(|(at, _)| at)).unwrap_or(now);
        let standing = self.state().read(|view| certus_ca::standing(view, &Holder::Service(cert), now));
        let window = match standing.map_err(|error| unavailable(&error))?.renew_now {
            Some(_) => RenewalWindow::over_at(since),
            None => usual,
        };
        let mut random = [0; 2];
        let _ = fill(&mut random);
        let earlier = u32::from(u16::from_be_bytes(random)) % ARI_JITTER_SECS;
        Ok(Answer::json(window.to_json()).retry_after(ARI_POLL_SECS - earlier))
    }

    /// Finds the certificate that a new order names in `replaces` (RFC 9773 §5).
    pub(super) async fn cert_to_replace(
        &self,
        client: &Client,
        name: &CertName,
        names: &[San],
    ) -> Result<CertId, Problem> {
        let cert = self.find_newest(name).await?.filter(|cert| {
            cert.holder.account() == Some(client.id) && cert.names.iter().any(|name| names.contains(name))
        });
        let cert = cert.ok_or_else(|| {
            Problem::malformed("`replaces` names no certificate of this account with one of these names")
        })?;
        let successor =
            self.read_newest(|view, _| certus_ca::service_successor(view, &cert.cert), Option::is_none);
        if successor.await?.is_some_and(|successor| successor.revoked.is_none()) {
            let detail = "the certificate was already replaced by another order";
            return Err(Problem::new(ProblemKind::AlreadyReplaced, detail));
        }
        Ok(cert.cert)
    }

    /// Revokes a certificate (RFC 8555 §7.6). The request is signed by the account that ordered it, by an
    /// account that is authorized for all its names, or by the certificate's own key.
    pub(super) async fn revoke(
        &self,
        urls: &Urls,
        client: Option<&Client>,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let revocation = Revocation::read(&request.payload()?)?;
        let issuer_key_id = revocation.certificate.authority_key_id.clone().unwrap_or_default();
        let name = CertName { issuer_key_id, serial: revocation.certificate.serial };
        let cert = self.find_newest(&name).await?.filter(|cert| cert.der == revocation.certificate.der);
        let cert = cert.ok_or_else(not_found)?;
        let is_permitted = match (client, &request.sender) {
            (Some(client), _) if cert.holder.account() == Some(client.id) => true,
            (Some(client), _) => {
                let now = self.state().now();
                let read = self.state().read(|view| is_authorized_for_all(view, client, &cert.names, now));
                read.map_err(|error| unavailable(&error))?
            }
            (None, Sender::Key(key)) => *key == revocation.certificate.public_key,
            (None, Sender::Account(_)) => false,
        };
        if !is_permitted {
            let detail = "the certificate belongs to another account";
            return Err(Problem::new(ProblemKind::Unauthorized, detail));
        }
        let reason = revocation.reason;
        let account = client.map(|client| client.id);
        let by = self.managers.own.clone();
        let revoked = self
            .services
            .propose_for_client(ServiceCommand::Revoke { cert: cert.cert, reason, account, by })
            .await;
        revoked.map(|_| Answer::empty(200)).map_err(|error| state_problem(urls, &error))
    }
}

fn find_cert(view: &dyn View, name: &CertName) -> Result<Option<ServiceCert>, StoreError> {
    match certus_ca::service_issuer(view, &name.issuer_key_id)? {
        Some(issuer) => {
            certus_ca::service_cert(view, &CertId { issuer: issuer.key_hash, serial: name.serial })
        }
        None => Ok(None),
    }
}

/// Returns true if the account is authorized for all names.
fn is_authorized_for_all(
    view: &dyn View,
    client: &Client,
    names: &[San],
    now: certus_pki::UnixTime,
) -> Result<bool, StoreError> {
    for name in names {
        let proof = certus_ca::name_proof(view, &client.id, name)?;
        if proof.and_then(|proof| proof.valid_until).is_none_or(|until| until < now) {
            return Ok(false);
        }
    }
    Ok(!names.is_empty())
}
