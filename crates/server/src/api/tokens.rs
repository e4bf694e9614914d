//! Converts tokens of both kinds, with their terms, to the protocol's messages.

use certus_ca::store::{StoreError, View};
use certus_ca::{AnyToken, ServiceToken, TokenName, TokenOptions};
use certus_pki::{Lifetime, UnixTime};
use certus_wire::v1;

/// Converts tokens, each with its terms.
pub(super) fn tokens_to_wire(
    view: &dyn View,
    tokens: impl Iterator<Item = AnyToken>,
) -> Result<Vec<v1::Token>, StoreError> {
    tokens.map(|token| token_to_wire(view, token)).collect()
}

/// Converts a token, with its terms.
pub(super) fn token_to_wire(view: &dyn View, token: AnyToken) -> Result<v1::Token, StoreError> {
    let terms = certus_ca::terms(view, &token.id())?.unwrap_or_default();
    let wire = match token {
        AnyToken::Service(token) => {
            service_token_to_wire(&token, &certus_ca::token_options(view, &token.token)?)
        }
        AnyToken::Node(token) => v1::Token {
            id: token.token.as_bytes().to_vec(),
            role: token.role.to_string(),
            node_id: token.id.map(|id| id.to_string()),
            sans: token.sans.iter().map(ToString::to_string).collect(),
            created_at: token.created_at.secs(),
            expires_at: token.expires_at.secs(),
            uses: token.uses,
            used: token.used,
            revoked_at: token.revoked_at.map(UnixTime::secs),
            by: token.by.to_string(),
            replace: token.replace,
            subject: certus_ca::handed_over_to(view, &token.token)?
                .map(|to| v1::TokenSubject { issuer: to.issuer, subject: to.sub }),
            ..v1::Token::default()
        },
    };
    Ok(v1::Token {
        leaf_lifetime_secs: terms.leaf_lifetime.map(Lifetime::secs),
        forget_after_secs: terms.forget_after.map(Lifetime::secs),
        profiles: terms.profiles.iter().map(|profile| profile.name().to_owned()).collect(),
        ..wire
    })
}

/// Converts a service token, without its terms.
fn service_token_to_wire(token: &ServiceToken, options: &TokenOptions) -> v1::Token {
    v1::Token {
        id: token.token.as_bytes().to_vec(),
        role: "service".to_owned(),
        sans: TokenName::join(&token.names, &options.ranges).iter().map(TokenName::to_string).collect(),
        secret_url: options.has_secret_url,
        created_at: token.created_at.secs(),
        expires_at: token.expires_at.secs(),
        uses: token.uses,
        used: token.used,
        revoked_at: token.revoked_at.map(UnixTime::secs),
        by: token.by.to_string(),
        ..v1::Token::default()
    }
}
