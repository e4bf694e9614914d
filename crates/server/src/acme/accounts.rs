//! Accounts of ACME clients (RFC 8555 §7.3). A token admits each of them, and says which names it may have.

use certus_acme::document::{Urls, account};
use certus_acme::payload::{NewAccount, contacts};
use certus_acme::{Problem, ProblemKind, Sender, SignedRequest};
use certus_ca::{
    AccountChange, AccountId, Refusal, ServiceAccount, ServiceCommand, ServiceRefusal, ServiceReply,
};
use certus_pki::{PublicKey, TokenId};

use super::answer::Answer;
use super::problems::{of_state, unavailable};
use super::{AcmeServer, Client, not_found};
use crate::state::replicated_state::StateError;

impl AcmeServer {
    /// Creates an account, or returns the one with this key.
    pub(super) async fn new_account(&self, urls: &Urls, request: &SignedRequest) -> Result<Answer, Problem> {
        let Sender::Key(key) = &request.sender else {
            return Err(Problem::malformed("a new account is requested with its key, `jwk`"));
        };
        let asked = NewAccount::read(&request.payload()?)?;
        if let Some(known) = self.account_with(urls, key).await? {
            return Ok(document(urls, &known, "valid"));
        }
        if asked.only_existing {
            let detail = "there is no account with this key";
            return Err(Problem::new(ProblemKind::AccountDoesNotExist, detail));
        }
        let binding = asked.binding.ok_or_else(|| {
            let detail = "a new account needs an external account binding: its key id and HMAC key come from \
                          `certus token create --service --san NAME`";
            Problem::new(ProblemKind::ExternalAccountRequired, detail)
        })?;
        let unknown = |_| {
            Problem::new(ProblemKind::Unauthorized, "the key id of the binding has 12 hexadecimal digits")
        };
        let token: TokenId = binding.key_id.parse().map_err(unknown)?;
        let secret = self.services.token_secret(&token).map_err(|error| unavailable(&error))?;
        binding.check(&secret[..], &request.url, key)?;
        let by = self.managers.own.clone();
        let (public_key, contacts) = (key.clone(), asked.contacts.clone());
        let command = ServiceCommand::CreateAccount { token, public_key, contacts, by };
        let reply =
            self.services.propose_for_client(command).await.map_err(|error| of_state(urls, &error))?;
        let ServiceReply::Account { account: id, created } = reply else {
            return Err(unavailable(&StateError::Mismatched { request: "request for an account" }));
        };
        let answer = Answer::json(account("valid", &asked.contacts));
        Ok(answer.with_status(if created { 201 } else { 200 }).located(urls.account(&id.to_string())))
    }

    /// The account with this key, unless it has ended. Asks the other managers before it says that there is none.
    async fn account_with(&self, urls: &Urls, key: &PublicKey) -> Result<Option<ServiceAccount>, Problem> {
        let key_hash = key.hash();
        let found = self.state().plan(|view| {
            let none = AccountId { token: TokenId::from_bytes([0; 6]), number: 0 };
            match certus_ca::service_account_by_key(view, &key_hash)? {
                Some(id) => certus_ca::open_service_account(view, &id),
                None => Ok(Err(Refusal::from(ServiceRefusal::UnknownAccount { account: none }))),
            }
        });
        match found.await {
            Ok((account, _)) => Ok(Some(account)),
            // A client that is told that it has no account would discard its key.
            Err(error @ StateError::Refused(Refusal::Service(ServiceRefusal::AccountSuspended { .. }))) => {
                Err(of_state(urls, &error))
            }
            Err(StateError::Refused(_)) => Ok(None),
            Err(error) => Err(of_state(urls, &error)),
        }
    }

    /// Returns an account, changes its contacts, or ends it.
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
        if request.only_reads() {
            return Ok(document(urls, &client.account, "valid"));
        }
        let payload = request.payload()?;
        let is_end = payload.get("status").is_some_and(|status| status == "deactivated");
        let contacts = contacts(&payload)?;
        let change = match (is_end, &contacts) {
            (true, _) => AccountChange::Deactivate,
            (false, Some(contacts)) if *contacts != client.account.contacts => {
                AccountChange::Contacts(contacts.clone())
            }
            (false, _) => return Ok(document(urls, &client.account, "valid")),
        };
        self.change(urls, &client, change).await?;
        let account =
            ServiceAccount { contacts: contacts.unwrap_or(client.account.contacts), ..client.account };
        Ok(document(urls, &account, if is_end { "deactivated" } else { "valid" }))
    }

    /// Replaces the key of an account.
    pub(super) async fn change_key(
        &self,
        urls: &Urls,
        client: &Client,
        request: &SignedRequest,
    ) -> Result<Answer, Problem> {
        let url = urls.account(&client.id.to_string());
        let key = request.new_key(&url, &client.account.public_key)?;
        self.change(urls, client, AccountChange::Key(key)).await?;
        Ok(document(urls, &client.account, "valid"))
    }

    async fn change(&self, urls: &Urls, client: &Client, change: AccountChange) -> Result<(), Problem> {
        let (account, by) = (client.id, self.managers.own.clone());
        let changed =
            self.services.propose_for_client(ServiceCommand::ChangeAccount { account, change, by }).await;
        changed.map(drop).map_err(|error| of_state(urls, &error))
    }
}

fn document(urls: &Urls, known: &ServiceAccount, status: &str) -> Answer {
    Answer::json(account(status, &known.contacts)).located(urls.account(&known.id.to_string()))
}
