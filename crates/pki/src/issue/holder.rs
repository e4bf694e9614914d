//! Derives the subject and the alternative names of a leaf from the name of its holder.
//!
//! All commands that issue from a CA in files use these rules, so that no command issues a certificate that
//! another rejects.

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::names::alt_name::{AltName, AltNameError, Names, TooManyNames};
use crate::names::subject::{Subject, SubjectError};
use crate::x509::profile::Usage;

impl Names {
    /// Returns the names for a holder called `own`. `own` comes first if it is a host name or an IP address and
    /// the holder is a server. `others` follow.
    ///
    /// ```
    /// use certus_pki::{Names, Usage};
    ///
    /// let names = Names::of_holder("web.example.com", Names::none(), Usage::SERVER)?;
    /// assert_eq!(names.to_string(), "dns:web.example.com");
    /// assert!(Names::of_holder("web server", Names::none(), Usage::SERVER).is_err());
    /// # Ok::<(), certus_pki::issue::HolderError>(())
    /// ```
    ///
    /// # Errors
    /// [`HolderError::Server`] if a certificate for servers only would have no name that clients verify.
    pub fn of_holder(own: &str, others: Names, usage: Usage) -> Result<Names, HolderError> {
        let host = host(own);
        let own = host.iter().filter(|_| usage.server).cloned();
        let names = Names::new(own.chain(others.iter().cloned())).map_err(HolderError::TooMany)?;
        match host {
            Err(why) if usage == Usage::SERVER && !names.has_server_name() => {
                Err(HolderError::Server { why })
            }
            _ => Ok(names),
        }
    }

    /// Returns true if there is a name that clients compare with the dialed one (RFC 9525), or an identity.
    pub fn has_server_name(&self) -> bool {
        self.iter().any(|name| !matches!(name, AltName::Email(_)))
    }
}

/// Reads the name or address of a host.
fn host(text: &str) -> Result<AltName, AltNameError> {
    match text.parse() {
        Ok(name @ (AltName::Dns(_) | AltName::Ip(_))) => Ok(name),
        Ok(_) => AltName::dns(text),
        Err(why) => Err(why),
    }
}

impl Subject {
    /// Returns the subject for a holder called `own`: its common name. A host name may be longer than a
    /// common name (RFC 5280 A.1). If it is one of `names`, the subject is then empty.
    ///
    /// # Errors
    /// The text is not a valid common name, and is not one of `names`.
    pub fn of_holder(own: &str, names: &Names) -> Result<Subject, SubjectError> {
        let is_named = || host(own).is_ok_and(|host| names.iter().any(|name| *name == host));
        match Subject::common_name(own) {
            Err(_) if own.chars().count() > Subject::COMMON_NAME_CHARS_MAX && is_named() => {
                Ok(Subject::empty())
            }
            made => made,
        }
    }
}

/// The reason why no usable names can be derived for a holder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HolderError {
    /// A server's certificate would have no name that clients verify.
    #[error("a server's certificate needs a name that clients can check: {why}")]
    Server {
        /// The reason why the server's own name is not a host name or an IP address.
        why: AltNameError,
    },
    /// There are more names than a certificate may have.
    #[error(transparent)]
    TooMany(TooManyNames),
}

impl Explain for HolderError {
    fn explain(&self) -> Diagnostic {
        match self {
            HolderError::Server { why } => Diagnostic::new(error_code::BAD_NAME, self.to_string())
                .compared(why.expected, &why.came)
                .hint("--dns NAME and --ip ADDRESS say how clients reach the server"),
            HolderError::TooMany(many) => many.explain(),
        }
    }
}

crate::into_diagnostic!(HolderError);

#[cfg(test)]
mod tests {
    use super::*;

    fn names(texts: &[&str]) -> Names {
        Names::new(texts.iter().map(|text| text.parse().unwrap())).unwrap()
    }

    #[test]
    fn a_server_needs_a_name() {
        let server = |own: &str, others: &[&str]| Names::of_holder(own, names(others), Usage::SERVER);
        assert_eq!(server("Web.Example.com", &["10.0.0.7"]), Ok(names(&["web.example.com", "10.0.0.7"])));
        assert_eq!(server("10.0.0.7", &[]), Ok(names(&["10.0.0.7"])));
        assert_eq!(server("the shop", &["shop.example.com"]), Ok(names(&["shop.example.com"])));
        assert!(server("the shop", &["uri:spiffe://prod/worker/shop"]).is_ok());
        for (own, says) in [
            ("shop.example.com:443", "port"),
            ("shop.example.com.", "dot"),
            ("shop.example.com,www.example.com", "comma"),
            ("192.168.1.300", "number"),
            ("010.000.000.007", "number"),
            ("1001", "number"),
            ("www..example.com", "labels"),
            ("my server", "labels"),
            ("", "labels"),
            ("ann@example.com", "labels"),
            ("https://shop.example.com/", "scheme"),
        ] {
            let diagnostic = server(own, &["email:ann@example.com"]).unwrap_err().explain();
            assert!(
                diagnostic.code == error_code::BAD_NAME && diagnostic.facts[0].1.contains(says),
                "{own}: {diagnostic}"
            );
        }
    }

    #[test]
    fn only_servers_need_a_name() {
        assert_eq!(Names::of_holder("web-1", Names::none(), Usage::CLIENT), Ok(Names::none()));
        assert_eq!(Names::of_holder("web-1", Names::none(), Usage::ANY), Ok(names(&["web-1"])));
        assert_eq!(Names::of_holder("Agent 1", Names::none(), Usage::ANY), Ok(Names::none()));
    }

    #[test]
    fn a_long_host_name_is_only_an_alternative_name() {
        let long = format!("{}.example.com", "a".repeat(60));
        let own = Names::of_holder(&long, Names::none(), Usage::SERVER).unwrap();
        assert!(Subject::of_holder(&long, &own).unwrap().is_empty());
        assert!(Subject::of_holder(&long, &Names::none()).is_err());
        assert_eq!(Subject::of_holder("web", &own).unwrap().to_string(), "CN=web");
        assert!(Subject::of_holder("", &own).is_err());
    }
}
