//! ACME accounts (RFC 8555 §7.3). The EAB or the secret URL of a new account names a token, which determines
//! the names that it may order.

use certus_acme::document::{Urls, account};
use certus_acme::payload::{Eab, NewAccount, contacts, deactivates, only_existing};
use certus_acme::secret_url::{self, SecretUrl};
use certus_acme::{Problem, ProblemKind, Sender, SignedRequest};
use certus_ca::store::View;
use certus_ca::{
    AccountChange, AccountId, Refusal, ServiceAccount, ServiceCommand, ServiceRefusal, ServiceReply,
};
use certus_pki::{PublicKey, TokenId};
use certus_server_core::state::replicated_state::StateError;

use super::answer::Answer;
use super::problems::{refusal_problem, state_problem, unavailable};
use super::{AcmeServer, Client, not_found};

impl AcmeServer {
    /// Creates an account, or returns the existing account with this key. `secret` is from the request's URL.
    pub(super) async fn new_account(
        &self,
        urls: &Urls,
        request: &SignedRequest,
        secret: Option<&SecretUrl>,
    ) -> Result<Answer, Problem> {
        let Sender::Key(key) = &request.sender else {
            return Err(Problem::malformed("a request for a new account must contain its key as `jwk`"));
        };
        let payload = request.payload()?;
        let only_existing = only_existing(&payload);
        if let Some(known) = self.account_with(key).await? {
            let opened = self.state().plan(|view| certus_ca::open_service_account(view, &known.id)).await;
            match (opened, self.revoked_client(&known.id)) {
                (Ok(_), _) => return Ok(document(urls, &known, "valid")),
                (Err(_), Some(_)) if only_existing => return Ok(document(urls, &known, "revoked")),
                // A new token gives the key a new account.
                (Err(_), Some(_)) => {}
                (Err(error), None) => return Err(state_problem(urls, &error)),
            }
        }
        if only_existing {
            let detail = "there is no account with this key";
            return Err(Problem::new(ProblemKind::AccountDoesNotExist, detail));
        }
        // After the lookup: the fields do not matter for an account that exists (RFC 8555 §7.3.1).
        let requested = NewAccount::read(&payload)?;
        let token = match secret {
            Some(secret) => self.token_of_url(secret).await?,
            None => self.token_of_binding(requested.eab.as_ref(), &request.url, key)?,
        };
        let by = self.managers.own.clone();
        let public_key = key.clone();
        let contacts = requested.contacts.clone();
        let command = ServiceCommand::CreateAccount { token, public_key, contacts, by };
        let reply =
            self.services.propose_for_client(command).await.map_err(|error| state_problem(urls, &error))?;
        let ServiceReply::Account { account: id, created } = reply else {
            return Err(unavailable(&StateError::Mismatched { request: "request for an account" }));
        };
        let id = id.to_string();
        let mut document = account(urls, &id, "valid", &requested.contacts);
        // RFC 8555 §7.3.4: a binding that was not verified must not be repeated.
        if let (Some(eab), None) = (requested.eab, secret) {
            document["externalAccountBinding"] = eab.json;
        }
        Ok(Answer::json(document)
            .with_status(if created { 201 } else { 200 })
            .with_location(urls.account(&id)))
    }

    /// Verifies the EAB of a new account with `key`, and returns its token.
    fn token_of_binding(&self, eab: Option<&Eab>, url: &str, key: &PublicKey) -> Result<TokenId, Problem> {
        let eab = eab.ok_or_else(|| {
            let detail = "a new account needs an external account binding: its key id and HMAC key come from \
                          `certus token create --service --san NAME`. For a client that cannot send one, add \
                          `--secret-url`";
            Problem::new(ProblemKind::ExternalAccountRequired, detail)
        })?;
        let unknown = |_| {
            Problem::new(ProblemKind::Unauthorized, "the key id of the binding has 12 hexadecimal digits")
        };
        let token: TokenId = eab.key_id.parse().map_err(unknown)?;
        let secret = self.services.token_secret(&token).map_err(|error| unavailable(&error))?;
        eab.check(&secret[..], url, key)?;
        Ok(token)
    }

    /// Verifies a secret URL, and returns its token. The secret is checked first, so strangers learn nothing
    /// about tokens.
    async fn token_of_url(&self, url: &SecretUrl) -> Result<TokenId, Problem> {
        let token = url.token;
        let key = self.services.url_secret(&token).map_err(|error| unavailable(&error))?;
        url.check(&key)?;
        let read = |view: &dyn View, _| Ok(certus_ca::token_options(view, &token)?.has_secret_url);
        let has_url = self.read_newest(read, |has_url| !has_url).await?;
        has_url.then_some(token).ok_or_else(secret_url::refusal)
    }

    /// Finds the latest account with this key, even if it has ended. Catches up with the log before it
    /// returns `None`.
    async fn account_with(&self, key: &PublicKey) -> Result<Option<ServiceAccount>, Problem> {
        let key_hash = key.hash();
        let found = self.state().plan(|view| {
            let id = certus_ca::service_account_by_key(view, &key_hash)?;
            let account = id.map(|id| certus_ca::service_account(view, &id)).transpose()?.flatten();
            let none = AccountId { token: TokenId::from_bytes([0; 6]), number: 0 };
            Ok(account.ok_or(Refusal::from(ServiceRefusal::UnknownAccount { account: none })))
        });
        match found.await {
            Ok(account) => Ok(Some(account)),
            Err(StateError::Refused(_)) => Ok(None),
            Err(error) => Err(unavailable(&error)),
        }
    }

    /// Returns an account, updates its contacts, or deactivates it.
    pub(super) async fn account(
        &self,
        urls: &Urls,
        client: Client,
        id: &str,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        if id != client.id.to_string() {
            return Err(not_found());
        }
        if request.is_post_as_get() {
            return Ok(document(urls, &client.account, "valid"));
        }
        let payload = request.payload()?;
        if deactivates(&payload) {
            // If the token was revoked, the account has ended already.
            if client.token.revoked_at.is_none() {
                self.change(urls, &client, AccountChange::Deactivate).await?;
            }
            return Ok(document(urls, &client.account, "deactivated"));
        }
        let contacts = contacts(&payload)?.unwrap_or_else(|| client.account.contacts.clone());
        if contacts != client.account.contacts {
            self.change(urls, &client, AccountChange::Contacts(contacts.clone())).await?;
        }
        Ok(document(urls, &ServiceAccount { contacts, ..client.account }, "valid"))
    }

    /// Replaces the key of an account (`keyChange`, RFC 8555 §7.3.5).
    pub(super) async fn change_key(
        &self,
        urls: &Urls,
        client: &Client,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let url = urls.account(&client.id.to_string());
        let key = request.new_key(&url, &client.account.public_key)?;
        if let Some(known) = self.account_with(&key).await? {
            return Err(refusal_problem(urls, &ServiceRefusal::KeyInUse { account: known.id }.into()));
        }
        self.change(urls, client, AccountChange::Key(key)).await?;
        Ok(document(urls, &client.account, "valid"))
    }

    async fn change(&self, urls: &Urls, client: &Client, change: AccountChange) -> Result<(), Problem> {
        let account = client.id;
        let by = self.managers.own.clone();
        let changed =
            self.services.propose_for_client(ServiceCommand::ChangeAccount { account, change, by }).await;
        changed.map(drop).map_err(|error| state_problem(urls, &error))
    }
}

fn document(urls: &Urls, known: &ServiceAccount, status: &str) -> Answer {
    let id = known.id.to_string();
    Answer::json(account(urls, &id, status, &known.contacts)).with_location(urls.account(&id))
}
