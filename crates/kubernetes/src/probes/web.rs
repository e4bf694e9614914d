//! An HTTP probe or hook as kubelet sends it: it verifies no certificate, and follows redirects within the pod.

use axum::response::{IntoResponse, Redirect, Response};
use bytes::Bytes;
use certus_pki::San;
use certus_runtime::net::http1::{self, Connection, resolve_location};
use certus_server::danger;
use http::header::{CONTENT_LENGTH, HOST, LOCATION, TRANSFER_ENCODING, USER_AGENT};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, Request, StatusCode, Uri};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use percent_encoding::{CONTROLS, percent_encode};
use tokio::net::TcpStream;

use super::{LOOPBACK, PORT, Probe};

/// Kubelet's limits for one probe.
const REQUESTS_MAX: usize = 10;
const BODY_BYTES_MAX: usize = 10 << 10;
/// Anybody can call the port. With these headers a caller could add a body, or choose another method, path or redirect.
const DROPPED: [&str; 12] = [
    "content-length",
    "transfer-encoding",
    "upgrade",
    "referer",
    "x-http-method-override",
    "x-http-method",
    "x-original-url",
    "x-rewrite-url",
    "x-forwarded-uri",
    "x-forwarded-prefix",
    "x-script-name",
    "script_name",
];
/// Stands for the pod's address if a probe has its own `Host`.
const UNNAMED: &str = "pod.invalid";

pub(super) async fn get(
    port: u16,
    path: PathAndQuery,
    has_tls: bool,
    mut headers: HeaderMap,
    listed: &[Probe],
) -> Option<Response> {
    DROPPED.into_iter().for_each(|name| drop(headers.remove(name)));
    let host = headers.get(HOST).map(|host| Authority::try_from(host.as_bytes())).transpose().ok()?;
    // An application may build a redirect from this header too.
    if headers.get_all("x-forwarded-host").iter().any(|host| Authority::try_from(host.as_bytes()).is_err()) {
        headers.remove("x-forwarded-host");
    }
    let pod = host.as_ref().filter(|host| host.port_u16() == Some(PORT)).map(Authority::host);
    let is_hook =
        headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"kube-lifecycle/"));
    let scheme = if has_tls { "https" } else { "http" };
    let mut url: Uri = format!("{scheme}://{}:{port}{path}", pod.unwrap_or(UNNAMED)).parse().ok()?;
    for _ in 0..REQUESTS_MAX {
        let has_tls = url.scheme_str() == Some("https");
        let port = url.port_u16().unwrap_or(if has_tls { 443 } else { 80 });
        // Kubelet reaches the other ports itself.
        if listed.iter().all(|probe| probe.port != port) {
            return Some(handed_back(&url));
        }
        if pod.is_some() {
            headers.insert(HOST, url.authority()?.as_str().parse().ok()?);
        }
        let mut connection = connect(port, has_tls).await;
        if is_hook && has_tls && connection.is_none() {
            connection = connect(port, false).await;
        }
        // No status fails a hook, so kubelet must find the closed port itself.
        let Some(connection) = connection else { return is_hook.then(|| handed_back(&url)) };
        let mut request =
            Request::get(url.path_and_query().map_or("/", PathAndQuery::as_str)).body(Bytes::new()).ok()?;
        request.headers_mut().clone_from(&headers);
        let response = http1::send(connection, request).await.ok()?;
        let status = response.status();
        let next = match response
            .headers()
            .get(LOCATION)
            .filter(|_| matches!(status.as_u16(), 301..=303 | 307 | 308))
        {
            Some(location) => {
                Some(resolve_location(&url, &percent_encode(location.as_bytes(), CONTROLS).to_string())?)
            }
            None => None,
        };
        // A hook lasts until the end of its response, and a probe fails if that breaks off.
        let has_framing =
            [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| response.headers().contains_key(name));
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
        if body.is_err_and(|error| !error.is::<LengthLimitError>() && has_framing) {
            return None;
        }
        match next.filter(|next| next.host() == url.host()) {
            Some(next) => url = next,
            // Kubelet takes a redirect that it does not follow for a success.
            None if status.is_redirection() => return Some(StatusCode::OK.into_response()),
            None => return Some(status.into_response()),
        }
    }
    Some(StatusCode::LOOP_DETECTED.into_response())
}

async fn connect(port: u16, has_tls: bool) -> Option<Box<dyn Connection>> {
    let tcp = Box::new(TcpStream::connect((LOOPBACK, port)).await.ok()?);
    Some(if has_tls { Box::new(danger::web_server(tcp, &San::Ip(LOOPBACK.into())).await.ok()?) } else { tcp })
}

/// Lets kubelet send the request itself.
fn handed_back(url: &Uri) -> Response {
    Redirect::temporary(&url.to_string()).into_response()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use tokio::net::TcpListener;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn a_broken_response_fails_a_probe_and_a_closed_port_fails_a_hook() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let ask = async |agent: &str| {
            let request = Request::builder().header(HOST, "10.0.0.7:7446").header(USER_AGENT, agent);
            get(
                port,
                "/a".parse().unwrap(),
                false,
                request.headers_ref().unwrap().clone(),
                &[Probe::tcp(port)],
            )
            .await
        };
        let application = async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 999]).await.unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\ncut").await.unwrap();
        };
        assert!(tokio::join!(ask("kube-probe/1.34"), application).0.is_none());
        assert_eq!(
            ask("kube-lifecycle/1.34").await.unwrap().headers()[LOCATION],
            format!("http://10.0.0.7:{port}/a")
        );
    }

    #[tokio::test]
    async fn redirects_end_as_they_would_for_kubelet() {
        let answer = async |uri: Uri, headers: HeaderMap| {
            let own = headers[HOST].to_str().unwrap();
            let location = match uri.path() {
                "/relative" => "sick".to_owned(),
                "/absolute" => format!("http://{own}/sick"),
                "/away" => "https://login.example.org/".to_owned(),
                "/other-port" => "http://10.0.0.7:1/".to_owned(),
                "/loop" => "/loop".to_owned(),
                _ if headers.contains_key("x-original-url") => {
                    return StatusCode::IM_A_TEAPOT.into_response();
                }
                _ => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
            };
            Redirect::permanent(&location).into_response()
        };
        let listener = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(http1::serve(listener, Router::new().fallback(answer), CancellationToken::new()));
        for (host, path, expected) in [
            ("10.0.0.7:7446", "/relative", 503),
            ("10.0.0.7:7446", "/absolute", 503),
            ("[fd00::7]:7446", "/absolute", 503),
            ("10.0.0.7:7446", "/away", 200),
            ("10.0.0.7:7446", "/other-port", 307),
            ("10.0.0.7:7446", "/loop", 508),
            ("shop.example.org", "/relative", 503),
            ("shop.example.org", "/absolute", 200),
        ] {
            let request = Request::builder().header(HOST, host).header("x-original-url", "/admin");
            let headers = request.headers_ref().unwrap().clone();
            let response = get(port, path.parse().unwrap(), false, headers, &[Probe::tcp(port)]).await;
            assert_eq!(response.unwrap().status(), expected, "{host}{path}");
        }
    }
}
