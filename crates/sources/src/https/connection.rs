//! The connection for one request: direct or through a proxy, with hints that suit external servers.

use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{AcceptPolicy, Allow, Rejection, San, error_code};
use certus_runtime::net::connect::connect_tcp;
use certus_runtime::net::http1::Connection;
use certus_tls::{Client, ClientOptions, Credentials, HandshakeError, Versions};
use certus_transport::http_proxy::{HttpProxyError, Proxy, connect_through};
use http::{HeaderValue, Uri};
use zeroize::Zeroizing;

use super::{broken, credentials_trusting, shown, system_roots};
use crate::https::proxy_variables::{is_loopback, proxy_for};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

const PROXY_HINT: &str = "check HTTPS_PROXY and the proxy's log, or add the server to NO_PROXY";

/// The server that a URL names.
pub(super) struct Server {
    /// The name that its certificate must have. `None` for plain HTTP.
    name: Option<San>,
    /// The host. An IPv6 address is in brackets.
    host: String,
    port: u16,
    pub(super) host_header: HeaderValue,
}

impl Server {
    pub(super) fn of(url: &Uri, allows_local_http: bool) -> Result<Server, Diagnostic> {
        let invalid = || {
            Diagnostic::new(error_code::CONFIGURATION, "not the URL of an HTTPS server")
                .compared("https://HOST/…", shown(url))
        };
        let authority =
            url.authority().filter(|authority| !authority.as_str().contains('@')).ok_or_else(invalid)?;
        let host = authority.host();
        let (name, port) = match url.scheme_str() {
            Some("https") => (Some(name_of(host).ok_or_else(invalid)?), HTTPS_PORT),
            Some("http") if allows_local_http && is_loopback(host) => (None, HTTP_PORT),
            _ => return Err(invalid()),
        };
        // The `http` crate takes a port above 65535 for none.
        if authority.port_u16().is_none() && authority.as_str().trim_end_matches(':') != host {
            return Err(invalid());
        }
        let host_header = HeaderValue::try_from(authority.as_str()).map_err(|_| invalid())?;
        Ok(Server { name, host: host.to_owned(), port: authority.port_u16().unwrap_or(port), host_header })
    }

    pub(super) async fn connect(&self, roots: &Credentials) -> Result<Box<dyn Connection>, Diagnostic> {
        let address = format!("{}:{}", self.host, self.port);
        let connection: Box<dyn Connection> = match proxy_for(&self.host, self.port) {
            Some(proxy) => tunnel(proxy.trim(), &address, roots).await?,
            None => {
                let tcp = connect_tcp(&address).await.map_err(|error| broken(&error))?;
                // A resolver may answer anything for `localhost`.
                let is_local = tcp.peer_addr().is_ok_and(|peer| peer.ip().to_canonical().is_loopback());
                if self.name.is_none() && !is_local {
                    return Err(broken(&"plain HTTP is only for servers on this machine"));
                }
                Box::new(tcp)
            }
        };
        match &self.name {
            Some(name) => handshake(connection, name.clone(), roots.clone()).await,
            None => Ok(connection),
        }
    }
}

fn name_of(host: &str) -> Option<San> {
    host.trim_matches(['[', ']']).trim_end_matches('.').parse().ok()
}

/// Connects to `address` through the proxy at `url`. The system's roots verify a proxy that speaks TLS.
async fn tunnel(url: &str, address: &str, roots: &Credentials) -> Result<Box<dyn Connection>, Diagnostic> {
    let (proxy, name) = parse_proxy(url).map_err(|why| why.fact("variable", "HTTPS_PROXY"))?;
    let at_proxy = |why: Diagnostic| why.fact("proxy", &proxy.address);
    let tcp = connect_tcp(&proxy.address).await.map_err(|error| at_proxy(broken(&error)).hint(PROXY_HINT))?;
    let mut connection: Box<dyn Connection> = Box::new(tcp);
    if let Some(name) = name {
        let secured =
            handshake(connection, name, credentials_trusting(system_roots()?, roots.clock().clone())).await;
        connection = secured.map_err(|why| at_proxy(why).hint("the system's roots must verify the proxy"))?;
    }
    let answer = connect_through(&mut connection, address, proxy.credentials.as_ref()).await;
    answer.map(|()| connection).map_err(|error| {
        at_proxy(match error {
            HttpProxyError::Refused { status: 407, .. } => error.explain(),
            // This error code makes the failure transient.
            HttpProxyError::Refused { status: 408 | 429 | 500.., .. }
            | HttpProxyError::Late { .. }
            | HttpProxyError::Ended { .. }
            | HttpProxyError::Io(_) => broken(&error).hint(PROXY_HINT),
            _ => error.explain().hint(PROXY_HINT),
        })
    })
}

/// Parses `[http[s]://][USER:SECRET@]HOST[:PORT]`. Returns the proxy, and its name if it speaks TLS.
fn parse_proxy(url: &str) -> Result<(Proxy, Option<San>), Diagnostic> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let has_tls = scheme.eq_ignore_ascii_case("https");
    let plain = Zeroizing::new([if has_tls { "http" } else { scheme }, "://", rest].concat());
    let mut proxy = Proxy::parse(&plain)?;
    let Some((host, _)) = proxy.address.rsplit_once(':').filter(|_| has_tls) else {
        return Ok((proxy, None));
    };
    let name = name_of(host)
        .ok_or_else(|| Diagnostic::new(error_code::HTTP_PROXY, "the proxy's URL has no valid host"))?;
    if !rest.trim_end_matches('/').ends_with(&proxy.address) {
        proxy.address = format!("{host}:{HTTPS_PORT}");
    }
    Ok((proxy, Some(name)))
}

async fn handshake(
    connection: Box<dyn Connection>,
    name: San,
    roots: Credentials,
) -> Result<Box<dyn Connection>, Diagnostic> {
    let mut options = ClientOptions::new(AcceptPolicy::new(Allow::Anyone).named(name));
    options.versions = Versions::Tls12AndUp;
    options.alpn = vec![b"http/1.1".to_vec()];
    let tls = Client::new(roots, options).connect(connection).await.map_err(|error| explain(&error))?;
    Ok(Box::new(tls))
}

/// Explains a failed handshake. The usual hints are about nodes and clusters.
fn explain(error: &HandshakeError) -> Diagnostic {
    error.explain().hint(match error {
        HandshakeError::Io { .. } => return broken(error),
        HandshakeError::Rejected(Rejection::UnknownAuthority { .. }) => {
            "name a file with the root of this server in `ca`, or in `ca-bundle` of a certus:// URL"
        }
        HandshakeError::Rejected(Rejection::WrongName { .. }) => {
            "use a name in the URL that the server's certificate has"
        }
        HandshakeError::Rejected(Rejection::Expired { .. } | Rejection::NotYetValid { .. }) => {
            "check this machine's clock, and the server's certificate: certus cert info HOST:PORT"
        }
        _ => "check that the URL names an HTTPS server: curl -v URL",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_known_by_name_and_by_address() {
        let server = |url: &str, is_local| Server::of(&url.parse().unwrap(), is_local);
        for (url, name, port) in [
            ("https://vault.internal:8200/v1", "vault.internal", 8200),
            ("https://10.96.0.1", "10.96.0.1", 443),
            ("https://[fd00::1]:6443/api", "fd00::1", 6443),
        ] {
            let server = server(url, false).unwrap();
            assert_eq!((server.name.unwrap().to_string().as_str(), server.port), (name, port));
        }
        assert!(server("http://127.0.0.1:8100", true).is_ok());
        assert!(server("http://127.0.0.1:8100", false).is_err());
        assert!(server("http://vault.internal", true).is_err());
    }

    #[test]
    fn a_proxy_has_a_default_scheme_and_port() {
        for (url, address, has_tls) in [
            ("proxy.internal:3128", "proxy.internal:3128", false),
            ("http://a:b@proxy.internal/", "proxy.internal:80", false),
            ("https://proxy.internal", "proxy.internal:443", true),
            ("https://[fd00::1]:80/", "[fd00::1]:80", true),
        ] {
            let (proxy, name) = parse_proxy(url).unwrap();
            assert_eq!((proxy.address.as_str(), name.is_some()), (address, has_tls));
        }
        assert_eq!(parse_proxy("socks5://proxy.internal").unwrap_err().code, error_code::HTTP_PROXY);
    }
}
