//! Secret directory URLs, which admit accounts of clients that cannot send an external account binding.
//!
//! Only the directory and `newAccount` are below `/acme/token/ID/SECRET`. Every other URL of such an account is
//! an ordinary one, so no later response contains the secret.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64ct::{Base64UrlUnpadded, Encoding};
use certus_pki::TokenId;

use crate::{Problem, ProblemKind};

/// The length of the secret: 128 bits. Appliances limit the length of a URL.
const SECRET_BYTES: usize = 16;
/// The beginning of these resources.
const PREFIX: &str = "token/";

/// The token and the secret in a URL. No `Debug` (I7).
pub struct SecretUrl {
    /// The token.
    pub token: TokenId,
    secret: String,
}

impl SecretUrl {
    /// Returns the URL of a token, for the key that the managers derive for it.
    pub fn new(token: TokenId, key: &[u8; 32]) -> SecretUrl {
        SecretUrl { token, secret: Base64UrlUnpadded::encode_string(&key[..SECRET_BYTES]) }
    }

    /// Splits `token/ID/SECRET/REST`. Returns `None` for other resources. The secret is not checked.
    pub fn split(resource: &str) -> Option<(SecretUrl, &str)> {
        let (token, rest) = resource.strip_prefix(PREFIX)?.split_once('/')?;
        let (secret, rest) = rest.split_once('/')?;
        Base64UrlUnpadded::decode(secret, &mut [0; SECRET_BYTES])
            .ok()
            .filter(|bytes| bytes.len() == SECRET_BYTES)?;
        Some((SecretUrl { token: token.parse().ok()?, secret: secret.to_owned() }, rest))
    }

    /// Returns the resource `rest` below this URL, for [`Urls::of`](crate::document::Urls::of).
    pub fn resource(&self, rest: &str) -> String {
        format!("{PREFIX}{}/{}/{rest}", self.token, self.secret)
    }

    /// Compares the secret with that of `key`, in constant time.
    ///
    /// # Errors
    /// The secrets differ.
    pub fn check(&self, key: &[u8; 32]) -> Result<(), Problem> {
        let expected = SecretUrl::new(self.token, key);
        verify_slices_are_equal(self.secret.as_bytes(), expected.secret.as_bytes()).map_err(|_| refusal())
    }
}

/// Returns the problem for a URL that is not that of a token.
pub fn refusal() -> Problem {
    let detail = "this directory URL cannot create an account: it is mistyped, or its token was revoked \
                  after a compromise. A new URL comes from `certus token create --service --secret-url --san \
                  NAME`";
    Problem::new(ProblemKind::Unauthorized, detail)
}

/// Cuts a URL before its secret, for an error message.
pub fn without_secret(url: &str) -> String {
    match url.split_once(&format!("/{PREFIX}")) {
        Some((before, _)) => format!("{before}/{PREFIX}…"),
        None => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_checked_against_its_key_and_never_quoted() {
        let resource = SecretUrl::new(TokenId::from_bytes([1; 6]), &[7; 32]).resource("new-account");
        let (url, rest) = SecretUrl::split(&resource).unwrap();
        assert_eq!(rest, "new-account");
        assert!(url.check(&[7; 32]).is_ok() && url.check(&[8; 32]).is_err());
        assert_eq!(without_secret(&format!("https://m1/acme/{resource}")), "https://m1/acme/token/…");
        for other in ["directory", "token/010101010101/directory", "token/010101010101/BwcH/directory"] {
            assert!(SecretUrl::split(other).is_none(), "{other}");
        }
    }
}
