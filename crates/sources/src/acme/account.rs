//! The ACME account. All certificates of one CA share it, because ARI's `replaces` works only within an account.

use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use instant_acme::{Account, ExternalAccountKey, NewAccount};

use super::error::Failure;
use super::http::AcmeHttp;
use super::order::AcmeClient;
use crate::{Readers, read_text};

impl AcmeClient {
    /// Returns the stored account, or creates one. `lost` is the URL of an account that the CA no longer has.
    pub(super) async fn account(&self, http: &AcmeHttp, lost: Option<&str>) -> Result<Account, Failure> {
        if let Some(account) = self.stored_account(http, lost).await? {
            return Ok(account);
        }
        // The keepers of a node start together. Without the claim, each would create an account.
        let _claim = self.claims.claim([self.spec.directory.clone()]).await;
        match self.stored_account(http, lost).await? {
            Some(account) => Ok(account),
            None => self.new_account(http).await,
        }
    }

    async fn stored_account(&self, http: &AcmeHttp, lost: Option<&str>) -> Result<Option<Account>, Failure> {
        let Some(stored) = self.store.account().map_err(Diagnostic::from)? else { return Ok(None) };
        let account = Account::builder_with_http(Box::new(http.clone())).from_credentials(stored).await?;
        Ok(Some(account).filter(|account| lost != Some(account.id())))
    }

    async fn new_account(&self, http: &AcmeHttp) -> Result<Account, Failure> {
        let contact = self.spec.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = contact.iter().map(String::as_str).collect();
        let new =
            NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let binding = self.binding()?;
        let builder = Account::builder_with_http(Box::new(http.clone()));
        let created = builder.create(&new, self.spec.directory.clone(), binding.as_ref()).await;
        let (account, credentials) =
            created.map_err(|error| Failure::from(error).of_account(binding.is_some()))?;
        self.store.save_account(&credentials).map_err(Diagnostic::from)?;
        tracing::info!(directory = self.spec.directory, "made an account at an ACME CA");
        Ok(account)
    }

    fn binding(&self) -> Result<Option<ExternalAccountKey>, Diagnostic> {
        let Some(binding) = &self.spec.binding else { return Ok(None) };
        let text = read_text(&binding.key_file, Readers::Private)?;
        // CAs differ in whether they show the padding.
        let key = Base64UrlUnpadded::decode_vec(text.trim().trim_end_matches('=')).map_err(|_| {
            Diagnostic::new(error_code::BAD_ENCODING, "the key for the ACME account is not base64url")
                .fact("file", binding.key_file.display())
        })?;
        Ok(Some(ExternalAccountKey::new(binding.id.clone(), &key)))
    }
}
