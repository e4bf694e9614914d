//! Addresses of servers as URLs, which also say how the server is verified:
//!
//! ```text
//! certus://[TOKEN@]HOST:PORT[?ca-bundle=FILE][&jwt-file=FILE][#PIN]   TLS
//! certus-ca://FILE@HOST:PORT                                         the same, with the roots in FILE
//! certus-insecure://HOST:PORT                                        plaintext
//! ```
//!
//! `/` in the FILE before `@` is written `%2F`. No scheme turns verification off.

use std::fmt;
use std::path::PathBuf;

use zeroize::Zeroizing;

use crate::base::diagnostic::Diagnostic;
use crate::base::error_code;
use crate::names::alt_name::AltName;
use crate::names::host_port::HostPort;
use crate::trust::token::Pin;

/// The parts of a URL. Printed without its token (I7).
///
/// ```
/// use certus_pki::EndpointUrl;
///
/// let url = EndpointUrl::read("certus://db.internal:8443?ca-bundle=/etc/db/ca.pem")?.expect("a URL of ours");
/// assert_eq!(url.address.to_string(), "db.internal:8443");
/// assert_eq!(url.ca_bundle, Some("/etc/db/ca.pem".into()));
/// assert!(EndpointUrl::read("db.internal:8443")?.is_none());
/// # Ok::<(), certus_pki::Diagnostic>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointUrl {
    /// The address at which the server listens.
    pub address: HostPort,
    /// True if the connection has no TLS.
    pub is_plaintext: bool,
    /// The file with the roots that the server's certificate must lead to.
    pub ca_bundle: Option<PathBuf>,
    /// The bearer token to show.
    pub token: Option<Zeroizing<String>>,
    /// A file with that token.
    pub token_file: Option<PathBuf>,
    /// The public key of the cluster's root, for the address of a manager.
    pub pin: Option<Pin>,
}

/// Every scheme of ours begins so.
const OURS: &str = "certus";
const SCHEMES: [&str; 3] = ["certus", "certus-ca", "certus-insecure"];

impl EndpointUrl {
    /// Returns a `certus://` URL with nothing but the address.
    pub fn plain(address: HostPort) -> EndpointUrl {
        let is_plaintext = false;
        let ca_bundle = None;
        let token = None;
        EndpointUrl { address, is_plaintext, ca_bundle, token, token_file: None, pin: None }
    }

    /// Reads a URL. None if the text is something else.
    ///
    /// # Errors
    /// The URL cannot be used. The error does not repeat it, because it may contain a token (I7).
    pub fn read(text: &str) -> Result<Option<EndpointUrl>, Diagnostic> {
        let Some((scheme, rest)) = text.split_once("://").filter(|(scheme, _)| scheme.starts_with(OURS))
        else {
            return Ok(None);
        };
        if !SCHEMES.contains(&scheme) {
            return Err(invalid("no such scheme").fact("expected", SCHEMES.join(", ")));
        }
        let (rest, pin) = match rest.split_once('#') {
            Some((rest, pin)) => {
                let pin = pin
                    .parse()
                    .map_err(|_| invalid("the root fingerprint after `#` must have 32 hexadecimal digits"))?;
                (rest, Some(pin))
            }
            None => (rest, None),
        };
        let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (before, address) = match authority.rsplit_once('@') {
            Some((before, address)) => (Some(Zeroizing::new(percent_decode(before)?)), address),
            None => (None, authority),
        };
        let address = host_port(address.strip_suffix('/').unwrap_or(address))?;
        let is_plaintext = scheme == "certus-insecure";
        let mut url = EndpointUrl { is_plaintext, pin, ..EndpointUrl::plain(address) };
        match before {
            // A relative path needs `./`, so that a token is never taken for a file and printed.
            Some(text) if scheme == "certus-ca" && text.contains('/') => {
                url.ca_bundle = Some(text.as_str().into())
            }
            Some(text) if is_token(&text) => url.token = Some(text),
            Some(_) if scheme == "certus-ca" => {
                let hint = "for a file in this directory: certus-ca://.%2Fca.pem@HOST:PORT, or \
                            certus://HOST:PORT?ca-bundle=ca.pem";
                return Err(invalid("the path of the roots before `@` must contain `%2F`").hint(hint));
            }
            Some(_) => return Err(invalid("the part before `@` is not a JWT")),
            None => {}
        }
        for part in query.split('&').filter(|part| !part.is_empty()) {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            let slot = match key {
                "ca-bundle" => &mut url.ca_bundle,
                "jwt-file" => &mut url.token_file,
                _ => return Err(invalid("an unknown key after `?`").fact("expected", "ca-bundle, jwt-file")),
            };
            let path = PathBuf::from(percent_decode(value)?);
            if path.as_os_str().is_empty() || slot.replace(path).is_some() {
                return Err(invalid("a key after `?` needs one value").fact("key", key));
            }
        }
        url.check(scheme)?;
        Ok(Some(url))
    }

    fn check(&self, scheme: &str) -> Result<(), Diagnostic> {
        let has_token = self.token.is_some() || self.token_file.is_some();
        if self.is_plaintext && (has_token || self.ca_bundle.is_some() || self.pin.is_some()) {
            return Err(invalid(
                "certus-insecure is plaintext: it has no token, no roots and no root fingerprint",
            ));
        }
        if scheme == "certus-ca" && self.ca_bundle.is_none() {
            return Err(
                invalid("certus-ca names no file with roots").hint("certus-ca://%2Fetc%2Fca.pem@HOST:PORT")
            );
        }
        if self.token.is_some() && self.token_file.is_some() {
            return Err(invalid("there are two tokens"));
        }
        Ok(())
    }
}

impl fmt::Display for EndpointUrl {
    /// Writes the URL without the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_plaintext { "certus-insecure" } else { OURS };
        let token = if self.token.is_some() { "…@" } else { "" };
        write!(f, "{scheme}://{token}{}", self.address)?;
        self.pin.iter().try_for_each(|pin| write!(f, "#{pin}"))
    }
}

impl fmt::Debug for EndpointUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn invalid(why: &str) -> Diagnostic {
    Diagnostic::new(error_code::USAGE, format!("this certus URL cannot be used: {why}"))
}

/// Returns true if the text looks like a compact JWT.
fn is_token(text: &str) -> bool {
    text.starts_with("eyJ") && text.split('.').count() == 3
}

fn host_port(text: &str) -> Result<HostPort, Diagnostic> {
    let wrong = |error: &dyn fmt::Display| invalid("it names no HOST:PORT").fact("because", error);
    let text = text.to_ascii_lowercase();
    match text.rsplit_once(':') {
        // Other programs would send the name as it is, and not find it.
        Some((host, port)) if !host.is_ascii() => {
            let host = AltName::dns(&host.to_lowercase()).map_err(|error| wrong(&error))?.value();
            format!("{host}:{port}").parse().map_err(|error| wrong(&error))
        }
        _ => text.parse().map_err(|error| wrong(&error)),
    }
}

/// Decodes percent-encoding (RFC 3986 2.1). A `+` stays: it occurs in names of files.
fn percent_decode(text: &str) -> Result<String, Diagnostic> {
    let wrong = || invalid("a `%` must be followed by two hexadecimal digits");
    let mut bytes = Zeroizing::new(Vec::with_capacity(text.len()));
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        rest = tail;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let digits =
            tail.get(..2).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit)).ok_or_else(wrong)?;
        let digits = std::str::from_utf8(digits).map_err(|_| wrong())?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_| wrong())?);
        rest = &tail[2..];
    }
    String::from_utf8(bytes.to_vec()).map_err(|_| invalid("it is not UTF-8"))
}

/// Returns true if the text is a URL with a token. Other users can see the arguments of a process.
pub fn shows_token(text: &str) -> bool {
    EndpointUrl::read(text).is_ok_and(|url| url.is_some_and(|url| url.token.is_some()))
}

/// Replaces the tokens of such URLs in a text that may repeat them.
pub fn without_tokens(text: &str) -> String {
    let mut shown = String::new();
    let mut rest = text;
    while let Some(at) = rest.find("://") {
        let (before, after) = rest.split_at(at + 3);
        let end =
            after.find(|c: char| c.is_whitespace() || matches!(c, '\'' | '"' | '`')).unwrap_or(after.len());
        shown.push_str(before);
        rest = after;
        if let Some(at) = after[..end].rfind('@') {
            shown.push('…');
            rest = &after[at..];
        }
    }
    shown + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJ3ZWIifQ.c2VjcmV0";

    fn read(text: &str) -> EndpointUrl {
        EndpointUrl::read(text).unwrap().unwrap()
    }

    #[test]
    fn every_form_is_read() {
        let url = read(&format!("certus://{TOKEN}@API.example.com:8443?ca-bundle=/etc/a+b%20c.pem"));
        assert_eq!(url.address.to_string(), "api.example.com:8443");
        assert_eq!(url.ca_bundle.as_deref(), Some("/etc/a+b c.pem".as_ref()));
        assert_eq!(url.token.as_ref().map(|token| token.as_str()), Some(TOKEN));
        assert_eq!(
            read("certus-ca://%2Fetc%2Fca.pem@[::1]:1").ca_bundle.as_deref(),
            Some("/etc/ca.pem".as_ref())
        );
        let with_token = read(&format!("certus-ca://{TOKEN}@h:1?ca-bundle=ca.pem"));
        assert!(with_token.token.is_some() && with_token.ca_bundle.is_some());
        assert!(read("certus-insecure://127.0.0.1:80").is_plaintext);
        assert_eq!(read("certus://bücher.example:1").address.host(), "xn--bcher-kva.example");
        assert_eq!(read("certus://h:1?jwt-file=t").token_file.as_deref(), Some("t".as_ref()));
        assert_eq!(EndpointUrl::read("https://h:1").unwrap(), None);
    }

    #[test]
    fn what_is_refused_is_not_repeated() {
        for text in [
            "certus-noverify://h:1",
            "certus://s3cret@h:1",
            "certus-ca://h:1",
            "certus://h",
            "certus://h:1?s3cret=1",
            "certus://h:1?ca-bundle=",
            "certus://h:1?ca-bundle=a&ca-bundle=b",
            "certus://h:1?ca-bundle=%2",
            "certus://h:1#s3cret",
            "certus-insecure://h:1?ca-bundle=a",
            &format!("certus://{TOKEN}@h:1?jwt-file=t"),
        ] {
            let why = EndpointUrl::read(text).expect_err(text).to_string();
            assert!(!why.contains("s3cret") && !why.contains("eyJ"), "{text}: {why}");
        }
    }

    #[test]
    fn a_bare_file_name_gets_a_hint_that_works() {
        let why = EndpointUrl::read("certus-ca://ca.pem@h:1").unwrap_err();
        assert!(why.hint.unwrap().contains("certus-ca://.%2Fca.pem@"));
        assert_eq!(read("certus-ca://.%2Fca.pem@h:1").ca_bundle.as_deref(), Some("./ca.pem".as_ref()));
    }

    #[test]
    fn a_token_is_not_shown() {
        let text = format!("certus://{TOKEN}@h:1");
        assert_eq!(read(&text).to_string(), "certus://…@h:1");
        let with_pin = "certus://[2001:db8::7]:7443#b8ed0c1f5f4a4a3d9a0c7d2b6e1f0a9c";
        assert_eq!(read(with_pin).to_string(), with_pin);
        assert!(shows_token(&text) && !shows_token("certus://h:1"));
        let said =
            without_tokens(&format!("unexpected argument '{text}' found; see https://example.com/a@b c"));
        assert_eq!(said, "unexpected argument 'certus://…@h:1' found; see https://…@b c");
    }
}
