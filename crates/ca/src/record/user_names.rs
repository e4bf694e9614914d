//! The persisted records that say which client of a provider gets user names, and with which scopes.
//!
//! A login proves that an account lacks a claim only for its own client and scopes.

use std::fmt;

use certus_pki::{Sha256, escape};

use super::{AddressClaims, TokenSubject};
use crate::format::Persist;

/// The client of an OpenID provider by which people log in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Persist)]
pub struct LoginClient {
    /// The provider.
    pub issuer: String,
    /// The client id.
    pub id: String,
    /// The custom scopes of its rules, sorted.
    pub scopes: Vec<String>,
}

impl LoginClient {
    /// The one default scope that OpenID Connect Core does not define. Providers need not grant it.
    pub const GROUPS: &str = "groups";

    /// Adds the scope [`Self::GROUPS`] if `has_it`.
    #[must_use]
    pub fn with_groups(mut self, has_it: bool) -> LoginClient {
        self.scopes.extend(has_it.then(|| Self::GROUPS.to_owned()));
        self.scopes.sort_unstable();
        self.scopes.dedup();
        self
    }

    /// Returns true if this client has the provider and all scopes of `other`.
    pub(crate) fn has_scopes_of(&self, other: &LoginClient) -> bool {
        self.issuer == other.issuer && other.scopes.iter().all(|scope| self.scopes.contains(scope))
    }

    /// Returns true if this client gets every claim that `other` gets.
    pub(crate) fn covers(&self, other: &LoginClient) -> bool {
        self.id == other.id && self.has_scopes_of(other)
    }
}

impl fmt::Display for LoginClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the client {}", escape::line(&self.id))?;
        if !self.scopes.is_empty() {
            write!(f, " with the scope {}", escape::line(&self.scopes.join(",")))?;
        }
        Ok(())
    }
}

/// The user names that one client gets.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x6f)]
pub struct NameSource {
    /// The client. Its id is empty if only an operator has said that the provider has the claims.
    pub client: LoginClient,
    /// The claims for user names in which it has got addresses. The set only grows.
    pub claims: AddressClaims,
    /// True if it only may get them. Other clients heed that once no rule has its scopes.
    pub is_presumed: bool,
}

impl NameSource {
    /// Returns true if `known` has all that this source says.
    pub fn is_among(&self, known: &[NameSource]) -> bool {
        known.iter().any(|one| one.id() == self.id() && one.claims.covers(self.claims))
    }

    /// Returns the id of its row, which does not depend on `claims`.
    pub(crate) fn id(&self) -> Sha256 {
        let LoginClient { issuer, id, scopes } = &self.client;
        Sha256::of(format!("{issuer}\0{id}\0{}\0{}", scopes.join(" "), self.is_presumed).as_bytes())
    }
}

impl fmt::Display for NameSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_presumed { "may send" } else { "sends" };
        let claims = self.claims.names().join(" and ");
        if self.client.id.is_empty() {
            return write!(f, "`block add --as` named {claims}, which this client has never received");
        }
        write!(f, "{} {verb} {claims} to {}", escape::line(&self.client.issuer), self.client)
    }
}

/// The claims that a login has lacked, and that counted as shown because its client had got all claims.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Absence {
    /// The login's client.
    pub client: LoginClient,
    /// The claims; may be empty.
    pub claims: AddressClaims,
}

/// The different absences of a subject's logins, that of the last login first.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x70)]
pub(crate) struct Absences {
    pub(crate) subject: TokenSubject,
    pub(crate) all: Vec<Absence>,
}
