//! Parses the address of a server: `HOST:PORT`, or a URL.

use std::path::{Path, PathBuf};

use certus_cli::args::{ServerArgs, Starttls};
use certus_config::is_address;
use certus_pki::{Diagnostic, EndpointUrl, error_code};

/// A server to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// `HOST:PORT`.
    pub address: String,
    /// The server name for SNI.
    pub server_name: String,
    /// The protocol before TLS, if the connection begins in plaintext.
    pub(crate) starttls: Option<Starttls>,
    /// The file with roots that a `certus` URL names.
    pub ca_bundle: Option<PathBuf>,
}

/// URL schemes with their port, and with the protocol if they begin in plaintext.
const SCHEMES: [(&str, u16, Option<Starttls>); 12] = [
    ("https", 443, None),
    ("wss", 443, None),
    ("smtps", 465, None),
    ("imaps", 993, None),
    ("pop3s", 995, None),
    ("ldaps", 636, None),
    ("smtp", 25, Some(Starttls::Smtp)),
    ("imap", 143, Some(Starttls::Imap)),
    ("pop3", 110, Some(Starttls::Pop3)),
    ("ldap", 389, Some(Starttls::Ldap)),
    ("postgres", 5432, Some(Starttls::Postgres)),
    ("postgresql", 5432, Some(Starttls::Postgres)),
];

const HTTPS: u16 = 443;

impl Target {
    /// Returns the server that `object` names, or none if it is a file or something else.
    ///
    /// # Errors
    /// The URL has no valid host. The error does not repeat the URL: it may contain a password or a token.
    pub fn of(object: &str, ask: &ServerArgs) -> Result<Option<Target>, Diagnostic> {
        if Path::new(object).exists() {
            return Ok(None);
        }
        let url = EndpointUrl::read(object)?;
        if url.as_ref().is_some_and(|url| url.is_plaintext) {
            return Err(Diagnostic::new(
                error_code::USAGE,
                "a server at certus-insecure:// has no certificate",
            ));
        }
        let ca_bundle = url.as_ref().and_then(|url| url.ca_bundle.clone());
        let (address, starttls) = match object.split_once("://") {
            _ if url.is_some() => (url.map(|url| url.address.to_string()).unwrap_or_default(), None),
            Some((scheme, rest)) => match scheme_of(scheme) {
                Some((port, starttls)) => (host_of(scheme, rest, port)?, starttls),
                None => return Ok(None),
            },
            None if is_address(object) => (object.to_owned(), None),
            // An option for servers implies that the argument is one.
            None if (ask.server_name.is_some() || ask.starttls.is_some())
                && !has_certificate_extension(object) =>
            {
                let address = with_port(object, ask.starttls.map_or(HTTPS, Starttls::port));
                if !is_address(&address) {
                    return Ok(None);
                }
                (address, None)
            }
            None => return Ok(None),
        };
        let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        // The final dot of an absolute name is for the resolver. SNI and SANs have none (RFC 6066 3).
        let host = host.strip_suffix('.').unwrap_or(host).to_owned();
        let server_name = ask.server_name.clone().unwrap_or(host);
        Ok(Some(Target { address, server_name, starttls: ask.starttls.or(starttls), ca_bundle }))
    }
}

/// Returns a host with the HTTPS port, if `object` can be the name of a host.
pub fn with_https_port(object: &str) -> Option<String> {
    let address = format!("{object}:{HTTPS}");
    let can_be = object.contains('.') && is_address(&address) && !has_certificate_extension(object);
    can_be.then_some(address)
}

/// Returns whether the name has an extension of certificate or key files.
pub fn has_certificate_extension(object: &str) -> bool {
    let endings = [".pem", ".crt", ".cer", ".der", ".key", ".csr", ".crl", ".p12", ".pfx", ".p7b", ".p7c"];
    endings.iter().any(|ending| object.to_ascii_lowercase().ends_with(ending))
}

fn scheme_of(scheme: &str) -> Option<(u16, Option<Starttls>)> {
    let known = SCHEMES.iter().find(|(known, ..)| scheme.eq_ignore_ascii_case(known));
    known.map(|(_, port, starttls)| (*port, *starttls))
}

/// Returns `HOST:PORT` from the part of a URL after the scheme (RFC 3986 3.2).
fn host_of(scheme: &str, rest: &str, port: u16) -> Result<String, Diagnostic> {
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    let address = with_port(host, port);
    if is_address(&address) {
        return Ok(address);
    }
    let scheme = scheme.to_ascii_lowercase();
    let diagnostic = Diagnostic::new(error_code::USAGE, format!("the URL {scheme}://… has no valid host"));
    Err(diagnostic.fact("expected", format!("{scheme}://HOST or {scheme}://HOST:PORT")))
}

fn with_port(host: &str, port: u16) -> String {
    if host.parse::<std::net::Ipv6Addr>().is_ok() {
        return format!("[{host}]:{port}");
    }
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if has_port { host.to_owned() } else { format!("{}:{port}", host.trim_end_matches(':')) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_addresses_are_parsed() {
        let of = |object: &str| Target::of(object, &ServerArgs::default()).unwrap();
        for (object, address, name, starttls) in [
            ("web.example.com:8443", "web.example.com:8443", "web.example.com", None),
            ("https://web.example.com", "web.example.com:443", "web.example.com", None),
            ("HTTPS://web.example.com:8443/login?next=/", "web.example.com:8443", "web.example.com", None),
            ("web.example.com.:9000", "web.example.com.:9000", "web.example.com", None),
            ("https://[::1]/", "[::1]:443", "::1", None),
            ("[::1]:443", "[::1]:443", "::1", None),
            ("postgres://app:pa:ss@db/app", "db:5432", "db", Some(Starttls::Postgres)),
            ("smtp://mail:587", "mail:587", "mail", Some(Starttls::Smtp)),
        ] {
            let target = of(object).unwrap();
            assert_eq!((target.address.as_str(), target.server_name.as_str()), (address, name), "{object}");
            assert_eq!(target.starttls, starttls, "{object}");
        }
        for object in ["web.example.com", "web-1", "spiffe://prod/worker/a", "certs/a.crt", "7c01f0…e9", "-"]
        {
            assert_eq!(of(object), None, "{object}");
        }
    }

    #[test]
    fn a_host_without_a_port_is_accepted_with_server_options() {
        let ask =
            ServerArgs { starttls: Some(Starttls::Smtp), server_name: Some("mx.example.com".to_owned()) };
        let target = Target::of("mail.example.com", &ask).unwrap().unwrap();
        assert_eq!(
            (target.address.as_str(), target.server_name.as_str()),
            ("mail.example.com:25", "mx.example.com")
        );
    }

    #[test]
    fn errors_do_not_repeat_the_url() {
        for object in ["certus://5ec4e7@10.0.0.7:7443", "https://ann:5ec4e7@", "https://5ec4e7@not a host"] {
            let diagnostic = Target::of(object, &ServerArgs::default()).unwrap_err().to_string();
            assert!(!diagnostic.contains("5ec4e7"), "{diagnostic}");
        }
    }
}
