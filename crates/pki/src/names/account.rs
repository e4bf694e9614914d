//! The names of accounts on hosts, to which people log in with SSH.

use std::fmt;
use std::str::FromStr;

use super::name::shown;

/// The name of an account. It is one word in any line, and never looks like an option or a pattern.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccountName(String);

impl AccountName {
    /// Names from a directory service have a domain, as `ann@corp.example.org`.
    const CHARS_MAX: usize = 64;

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for AccountName {
    type Err = AccountError;

    fn from_str(text: &str) -> Result<AccountName, AccountError> {
        let is_valid = (1..=AccountName::CHARS_MAX).contains(&text.len())
            && !text.starts_with(['-', '@'])
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte));
        if is_valid { Ok(AccountName(text.to_owned())) } else { Err(AccountError(shown(text))) }
    }
}

impl fmt::Display for AccountName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// A text that is not the name of an account.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not the name of an account: use up to 64 letters, digits and the characters . _ - @")]
pub struct AccountError(String);
