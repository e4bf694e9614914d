//! Decides what a credential currently permits. A right is checked when it is used.

use certus_pki::UnixTime;

use super::Credential;
use crate::apps::{WORKLOAD_RULES, service_account, suspended_since};
use crate::rules::ADMISSION_RULES;
use crate::store::{StoreError, View};
use crate::tokens::{AnyToken, service_token, token};

/// The rights that a credential currently gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permit {
    /// A token enrols nodes or accounts; an account or a rule gives certificates.
    Open,
    /// A token enrols no new nodes or accounts. Those already enrolled are not affected.
    Closed,
    /// An account or a rule gives no certificate until an admin confirms it.
    Suspended {
        /// The start of the suspension.
        since: UnixTime,
    },
    /// The credential was revoked or deactivated, or does not exist.
    Ended,
}

/// Returns what `credential` permits at `now`. A token grants no more than its creator may grant now.
pub fn permits(view: &dyn View, credential: Credential, now: UnixTime) -> Result<Permit, StoreError> {
    let of_token = |token: AnyToken| {
        let is_open =
            token.is_open(now) && token.withdrawn_since(view)?.is_none() && !token.is_outdated(view)?;
        Ok(if is_open { Permit::Open } else { Permit::Closed })
    };
    match credential {
        Credential::Token(id) => {
            token(view, &id)?.map_or(Ok(Permit::Ended), |token| of_token(AnyToken::Node(token)))
        }
        Credential::ServiceToken(id) => match service_token(view, &id)? {
            Some(token) if token.revoked_at.is_none() => of_token(AnyToken::Service(token)),
            _ => Ok(Permit::Ended),
        },
        Credential::Rule(id) => Ok(match WORKLOAD_RULES.at(&id).get(view)? {
            Some(rule) => rule.suspended_at.map_or(Permit::Open, |since| Permit::Suspended { since }),
            None => Permit::Ended,
        }),
        Credential::Admission(id) => Ok(match ADMISSION_RULES.at(&id).get(view)? {
            Some(rule) => rule.suspended_at.map_or(Permit::Open, |since| Permit::Suspended { since }),
            None => Permit::Ended,
        }),
        Credential::Account(id) => {
            let is_active = service_account(view, &id)?
                .is_some_and(|account| account.deactivated_at.is_none())
                && service_token(view, &id.token)?.is_some_and(|token| token.revoked_at.is_none());
            Ok(match suspended_since(view, &id)? {
                _ if !is_active => Permit::Ended,
                Some(since) => Permit::Suspended { since },
                None => Permit::Open,
            })
        }
    }
}
