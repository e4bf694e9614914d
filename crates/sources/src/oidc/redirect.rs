//! The loopback redirect of a login in the browser (RFC 8252 7.3).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use axum::Router;
use axum::routing::get;
use certus_pki::Diagnostic;
use certus_runtime::net::http1;
use http::{StatusCode, Uri};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::no_token;

const V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);
/// The hosts of a redirect, each with the addresses that a browser may call.
const HOSTS: [(&str, &[IpAddr]); 3] = [("127.0.0.1", &[V4]), ("localhost", &[V4, V6]), ("[::1]", &[V6])];

/// A redirect URI, as it is registered at a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    host: &'static str,
    addresses: &'static [IpAddr],
    /// `None` for any free port.
    port: Option<u16>,
    path: String,
}

/// The server that waits for the browser.
pub(super) struct Callback {
    /// The redirect URI, with its port.
    pub(super) uri: String,
    /// Receives the parameters of the authorization response.
    pub(super) answers: mpsc::Receiver<Value>,
    _server: DropGuard,
}

impl Default for Redirect {
    fn default() -> Redirect {
        let (host, addresses) = HOSTS[0];
        Redirect { host, addresses, port: None, path: "/callback".to_owned() }
    }
}

impl FromStr for Redirect {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Redirect, &'static str> {
        let read = |(host, addresses)| {
            let rest = text.strip_prefix("http://")?.strip_prefix(host)?;
            let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let port = match port {
                "" => None,
                text => Some(
                    text.strip_prefix(':').filter(|digits| !digits.starts_with(['0', '+']))?.parse().ok()?,
                ),
            };
            let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c));
            is_plain.then(|| Redirect { host, addresses, port, path: path.to_owned() })
        };
        HOSTS
            .into_iter()
            .find_map(read)
            .ok_or("expected http://HOST[:PORT][/PATH], with the host 127.0.0.1, localhost or [::1]")
    }
}

impl Redirect {
    /// Listens at the first of `all` whose port is free, for the response with `state`.
    pub(super) async fn listen(all: &[Redirect], state: &str) -> Result<Callback, Diagnostic> {
        let mut why = no_token("cannot listen for the browser")
            .hint("end the program that has this port, perhaps another `certus login`, or add --no-browser");
        for redirect in all.iter().chain(&all.is_empty().then(Redirect::default)) {
            match redirect.bind().await {
                Ok((port, listeners)) => return Ok(serve(redirect.uri(port), listeners, state.to_owned())),
                Err(error) => {
                    why =
                        why.fact("redirect", format!("{}: {error}", redirect.uri(redirect.port.unwrap_or(0))))
                }
            }
        }
        Err(why)
    }

    fn uri(&self, port: u16) -> String {
        format!("http://{}:{port}{}", self.host, self.path)
    }

    async fn bind(&self) -> io::Result<(u16, Vec<TcpListener>)> {
        let mut port = self.port.unwrap_or(0);
        let mut listeners = Vec::new();
        for address in self.addresses {
            match TcpListener::bind((*address, port)).await {
                Ok(listener) => {
                    port = listener.local_addr()?.port();
                    listeners.push(listener);
                }
                // The machine may lack IPv6. Another program at that address would get the response.
                Err(error) if !listeners.is_empty() && error.kind() != io::ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Ok((port, listeners))
    }
}

fn serve(uri: String, listeners: Vec<TcpListener>, state: String) -> Callback {
    let (sender, answers) = mpsc::channel(1);
    let router = Router::new().fallback(get(async move |uri: Uri| {
        let answer =
            Value::from_iter(form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned());
        // Any page may call this port. Only the provider knows the state.
        if answer["state"] != state {
            return (StatusCode::BAD_REQUEST, "This is not the login that Certus waits for.\n");
        }
        let _ = sender.try_send(answer);
        (StatusCode::OK, "Certus has the provider's answer. Close this page, and see your terminal.\n")
    }));
    let stop = CancellationToken::new();
    for listener in listeners {
        tokio::spawn(http1::serve(listener, router.clone(), stop.clone()));
    }
    Callback { uri, answers, _server: stop.drop_guard() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_stays_on_this_machine_and_is_sent_as_it_is_registered() {
        for text in ["http://localhost:8250", "http://127.0.0.1:8250/", "http://[::1]:8250/oidc/Callback"] {
            assert_eq!(text.parse::<Redirect>().map(|one| one.uri(one.port.unwrap())).as_deref(), Ok(text));
        }
        for host in [
            "localhost.example.org",
            "localhost:1@example.org",
            "127.0.0.10",
            "0.0.0.0:1",
            "localhost:0",
            "localhost:65536",
            "localhost/a?b",
        ] {
            assert!(format!("http://{host}").parse::<Redirect>().is_err(), "{host}");
        }
    }

    #[tokio::test]
    async fn a_port_that_is_taken_is_skipped_or_named() {
        let first = Redirect::listen(&[], "a").await.unwrap();
        let all = [first.uri.parse().unwrap(), "http://localhost/next".parse().unwrap()];
        assert!(Redirect::listen(&all, "b").await.unwrap().uri.ends_with("/next"));
        assert!(Redirect::listen(&all[..1], "b").await.err().unwrap().to_string().contains(&first.uri));
    }
}
