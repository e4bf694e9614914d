//! The records of which OIDC client receives user name claims from its identity provider, and with which scopes.
//!
//! A login proves that an account lacks a claim only for its own client and scopes.

use std::fmt;

use certus_pki::{Sha256, escape};

use super::AddressClaims;
use crate::format::Persist;
use crate::rules::{LoginClient, TokenSubject};

/// The user name claims that one OIDC client receives.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x6f)]
pub struct NameSource {
    /// The client. Its id is empty if only an operator has said that the provider has the claims.
    pub client: LoginClient,
    /// The user name claims in which the client has received addresses. The set only grows.
    pub claims: AddressClaims,
    /// True if the client is only presumed to receive the claims. That affects other clients once no rule has its scopes.
    pub is_presumed: bool,
}

impl NameSource {
    /// Returns true if `known` contains this source with all its claims.
    pub fn is_among(&self, known: &[NameSource]) -> bool {
        known.iter().any(|other| other.id() == self.id() && other.claims.covers(self.claims))
    }

    /// Returns the id of the source's row, which does not depend on `claims`.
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

/// The claims that a login lacked, but that counted as shown because its OIDC client had received every available claim.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
pub struct Absence {
    /// The login's client.
    pub client: LoginClient,
    /// The claims; may be empty.
    pub claims: AddressClaims,
}

/// The distinct absences of a subject's logins, the newest first.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x70)]
pub struct Absences {
    pub subject: TokenSubject,
    pub all: Vec<Absence>,
}
