//! Responds to the compromise of an ACME client.

use std::collections::BTreeSet;

use certus_pki::{Reason, Sha256};

use super::{
    AccountId, ServiceCert, ServiceHolder, ordered_with, revoke_cert, suspend_accounts, with_any_key,
};
use crate::decision::{Abort, ChangeSet};
use crate::suspensions::{self, Credential, Permit};
use crate::tokens;

/// Responds to the key compromise of `stolen`. An ACME client stores its account key and EAB credentials beside those keys,
/// so this suspends the accounts, stops their tokens from creating more accounts, and revokes their other certificates.
pub(crate) fn stolen_accounts(change_set: &mut ChangeSet<'_>, stolen: &[ServiceCert]) -> Result<(), Abort> {
    let (view, at) = (change_set.view, change_set.at);
    let keys: BTreeSet<Sha256> = stolen.iter().map(|cert| cert.key_hash).collect();
    let with_key = with_any_key(view, &keys, at)?;
    let exposed: BTreeSet<AccountId> = stolen.iter().chain(&with_key).filter_map(account_of).collect();
    let Some(first) = exposed.first() else { return Ok(()) };
    let mut open = BTreeSet::new();
    for account in &exposed {
        if suspensions::permits(view, Credential::Account(*account), at)? != Permit::Ended {
            open.insert(*account);
        }
    }
    if !open.is_empty() {
        suspensions::open_for_account(change_set, first)?;
        suspend_accounts(change_set, |account| open.contains(&account.id))?;
    }
    tokens::close_matching(change_set, |token| exposed.iter().any(|account| account.token == token.id()))?;
    for cert in ordered_with(&change_set.after(), &exposed.iter().map(|account| account.token).collect(), at)?
    {
        if account_of(&cert).is_some_and(|account| exposed.contains(&account)) {
            revoke_cert(change_set, cert, Reason::KeyCompromise);
        }
    }
    Ok(())
}

fn account_of(cert: &ServiceCert) -> Option<AccountId> {
    match cert.holder {
        ServiceHolder::Account { account, .. } => Some(account),
        _ => None,
    }
}
