//! All claims of a token, for rules that compare more than the registered ones.

use serde_json::{Map, Value};

use super::jws::Unverified;
use super::{JwtClaims, JwtRejection};
use crate::base::hash::Sha256;

/// All claims of a token. They prove nothing until [`JwtKeys::verify`](super::JwtKeys::verify) has accepted that token.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TokenClaims {
    /// The registered claims.
    pub registered: JwtClaims,
    /// The SHA-256 of the JWS signing input. The same claims can have several valid signatures.
    pub hash: Sha256,
    all: Value,
}

impl TokenClaims {
    /// Reads the claims without verifying the token.
    ///
    /// # Errors
    /// The token is malformed, or lacks a registered claim.
    pub fn read(token: &str) -> Result<TokenClaims, JwtRejection> {
        let all: Map<String, Value> = Unverified::read(token)?.claims()?;
        let signed = token.rsplit_once('.').map_or(token, |(signed, _)| signed);
        Ok(TokenClaims {
            registered: JwtClaims::read(&all)?,
            hash: Sha256::of(signed.as_bytes()),
            all: all.into(),
        })
    }

    /// Returns the value of a claim as text, or the values of a list. `name` is the name of a claim, a path with
    /// dots, or a JSON pointer (RFC 6901).
    pub fn values(&self, name: &str) -> Vec<String> {
        let found = match name.starts_with('/') {
            true => self.all.pointer(name),
            false => {
                self.all.get(name).or_else(|| name.split('.').try_fold(&self.all, |at, part| at.get(part)))
            }
        };
        found.map(texts).unwrap_or_default()
    }

    /// Adds a claim, or replaces it.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> TokenClaims {
        self.all[name] = value.into();
        self
    }

    /// Adds the claims of a UserInfo response that the token lacks. `None` if the response is not a JSON object about
    /// the token's subject (OpenID Connect Core 5.3.2).
    pub fn with_userinfo(mut self, response: &[u8]) -> Option<TokenClaims> {
        let mut more: Map<String, Value> = serde_json::from_slice(response).ok()?;
        if *more.get("sub")? != self.registered.subject {
            return None;
        }
        // Only the token says which client it is for.
        more.remove("azp");
        let own = self.all.as_object_mut()?;
        own.retain(|_, value| !value.is_null());
        // `email_verified` is about the address in the same document.
        match own.get("email") {
            None if more.contains_key("email") => drop(own.remove("email_verified")),
            email if email != more.get("email") => drop(more.remove("email_verified")),
            _ => {}
        }
        for (name, value) in more {
            own.entry(name).or_insert(value);
        }
        Some(self)
    }

    /// Returns each claim that has values, by a name that [`values`](Self::values) takes.
    pub fn listed(&self) -> Vec<(String, Vec<String>)> {
        let mut listed = Vec::new();
        let mut objects = vec![(String::new(), &self.all)];
        while let Some((above, object)) = objects.pop() {
            for (name, value) in object.as_object().into_iter().flatten() {
                let pointer = format!("{above}/{}", name.replace('~', "~0").replace('/', "~1"));
                match value {
                    Value::Object(_) => objects.push((pointer, value)),
                    _ if above.is_empty() && !name.starts_with('/') => {
                        listed.push((name.clone(), texts(value)))
                    }
                    _ => listed.push((pointer, texts(value))),
                }
            }
        }
        listed.retain(|(_, values)| !values.is_empty());
        listed
    }
}

/// Issuers differ in whether they write `true` or `"true"`, and `4711` or `"4711"`.
fn texts(value: &Value) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(text).collect()
}
