//! Creates and changes ACME accounts.

use certus_pki::{PublicKey, Sha256, SpiffeId, TokenId};

use super::{
    ACCOUNTS, ACCOUNTS_BY_KEY, AccountId, ServiceAccount, charge, existing_account, open_account,
    service_account_by_key,
};
use crate::audit::ServiceEvent;
use crate::cluster::replay;
use crate::decision::{self, Abort, ChangeSet, Refusal, ServiceRefusal, ServiceReply};
use crate::format::Persist;
use crate::limits::{CONTACT_BYTES_MAX, CONTACTS_MAX};
use crate::tokens::{self, ServiceToken};

/// A change of an account.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[repr(u8)]
pub enum AccountChange {
    /// Replaces the account key.
    Key(PublicKey) = 1,
    /// Replaces the contacts.
    Contacts(Vec<String>) = 2,
    /// Deactivates the account.
    Deactivate = 3,
}

pub fn account_event(account: AccountId, change: &AccountChange) -> ServiceEvent {
    match change {
        AccountChange::Deactivate => ServiceEvent::AccountDeactivated { account },
        AccountChange::Key(_) | AccountChange::Contacts(_) => ServiceEvent::AccountChanged { account },
    }
}

pub fn create_account(
    change_set: &mut ChangeSet<'_>,
    token: &TokenId,
    public_key: &PublicKey,
    contacts: &[String],
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_manager(by)?;
    check_contacts(contacts)?;
    let key_hash = public_key.hash();
    if let Some(account) = open_account_with(change_set, &key_hash)? {
        return Ok(ServiceReply::Account { account, created: false });
    }
    let closed = |why: &str| ServiceRefusal::TokenClosed { token: *token, why: why.to_owned() };
    let record =
        tokens::service_token(change_set.view, token)?.ok_or(Refusal::UnknownToken { token: *token })?;
    match &record {
        record if record.revoked_at.is_some() => return Err(closed("it was revoked").into()),
        record if change_set.at >= record.expires_at => {
            return Err(closed("it has expired, or was revoked").into());
        }
        record if record.used >= record.uses => return Err(closed("it was already used").into()),
        _ => {}
    }
    let record = ServiceToken { used: record.used + 1, ..record };
    let id = AccountId { token: *token, number: record.used };
    let account = ServiceAccount {
        id,
        public_key: public_key.clone(),
        contacts: contacts.to_vec(),
        created_at: change_set.at,
        deactivated_at: None,
        day_from: change_set.at,
        day_count: 0,
    };
    change_set.put_service_token(&record);
    change_set.put(ACCOUNTS.at(&id), &account);
    change_set.put(ACCOUNTS_BY_KEY.at(key_hash), &id);
    decision::audit_service(
        change_set,
        by,
        ServiceEvent::AccountCreated { token: *token, account: Some(id) },
    );
    Ok(ServiceReply::Account { account: id, created: true })
}

/// Returns the account with this key, unless the account was deactivated or its token revoked.
fn open_account_with(change_set: &ChangeSet<'_>, key_hash: &Sha256) -> Result<Option<AccountId>, Abort> {
    let Some(id) = service_account_by_key(change_set.view, key_hash)? else { return Ok(None) };
    match existing_account(change_set.view, &id) {
        Ok(_) => Ok(Some(id)),
        Err(Abort::Refused(_)) => Ok(None),
        Err(damaged) => Err(damaged),
    }
}

pub fn change_account(
    change_set: &mut ChangeSet<'_>,
    id: &AccountId,
    change: &AccountChange,
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_active(by)?;
    let (mut account, _) = match change {
        AccountChange::Deactivate => existing_account(change_set.view, id)?,
        _ => open_account(change_set.view, id)?,
    };
    if replay::has_life_cycle(&change_set.cluster) && *change != AccountChange::Deactivate {
        account = charge(account, change_set.at)?;
    }
    match change {
        AccountChange::Key(public_key) => {
            if let Some(account) = open_account_with(change_set, &public_key.hash())? {
                return Err(ServiceRefusal::KeyInUse { account }.into());
            }
            change_set.delete(ACCOUNTS_BY_KEY.at(account.public_key.hash()));
            change_set.put(ACCOUNTS_BY_KEY.at(public_key.hash()), id);
            account.public_key = public_key.clone();
        }
        AccountChange::Contacts(contacts) => {
            check_contacts(contacts)?;
            account.contacts.clone_from(contacts);
        }
        AccountChange::Deactivate => account.deactivated_at = Some(change_set.at),
    }
    change_set.put(ACCOUNTS.at(id), &account);
    decision::audit_service(change_set, by, account_event(*id, change));
    Ok(ServiceReply::Account { account: *id, created: false })
}

fn check_contacts(contacts: &[String]) -> Result<(), Refusal> {
    if contacts.len() > CONTACTS_MAX {
        let allowed = format!("at most {CONTACTS_MAX}");
        return Err(Refusal::out_of_bounds("number of contacts", allowed, contacts.len()));
    }
    match contacts.iter().find(|contact| contact.len() > CONTACT_BYTES_MAX) {
        Some(long) => {
            let allowed = format!("at most {CONTACT_BYTES_MAX} bytes");
            Err(Refusal::out_of_bounds("length of a contact", allowed, long.len()))
        }
        None => Ok(()),
    }
}
