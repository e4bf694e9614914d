//! The rows of join tokens and EAB credentials.

use certus_pki::{TokenId, UnixTime};

use super::{Origin, ServiceToken, Terms, TokenOptions, TokenRecord};
use crate::rules::TokenSubject;
use crate::tables::rows;

rows! {
    TOKENS[TokenId]: TokenRecord = Table::Tokens;
    SERVICE_TOKENS[TokenId]: ServiceToken = "service token/";
    /// By expiry: the tokens of both kinds that are neither used up nor revoked.
    OPEN_TOKENS[UnixTime, TokenId]: () = "open token/";
    TERMS[TokenId]: Terms = "terms/";
    TOKEN_OPTIONS[TokenId]: TokenOptions = "token options/";
    ORIGINS[TokenId]: Origin = "origin/";
    /// The subject that may use a join token through a join rule.
    HAND_OVERS[TokenId]: TokenSubject = "hand over/";
}
