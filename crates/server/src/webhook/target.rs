//! The webhook's URL and signing key, and the signed request (Standard Webhooks 1.0).
//!
//! No error has any part of the URL: chat services put the credential into its path, and some into its host (I7).

use std::time::Duration;

use aws_lc_rs::hmac;
use base64ct::{Base64, Encoding};
use certus_pki::{Diagnostic, UnixTime, error_code};
use certus_sources::https::HttpsClient;
use certus_wire::v1;
use hyper::{Request, Uri, header};
use zeroize::Zeroizing;

/// The timeout of a request. An operator's call that sets the webhook waits ten seconds.
const TIMEOUT: Duration = Duration::from_secs(5);
const URL_BYTES_MAX: usize = 4_096;
const SECRET_PREFIX: &str = "whsec_";
/// The sizes of a signing key that the specification permits.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 24..=64;
const HINT: &str = "check the receiver, or set another URL: certus cluster set --notify-file FILE";

/// A webhook. No `Debug` (I7).
pub(crate) struct Target {
    url: Zeroizing<String>,
    key: Zeroizing<Vec<u8>>,
}

impl Target {
    /// Checks a URL and a secret. An empty secret gives a new key.
    pub(crate) fn new(url: &str, secret: &str) -> Result<Target, Diagnostic> {
        let invalid = |what: &str, expected: &str| {
            Diagnostic::new(error_code::USAGE, format!("the webhook's {what} is not valid"))
                .fact("expected", expected)
        };
        let uri = url.parse::<Uri>().ok().filter(|_| url.len() <= URL_BYTES_MAX);
        if !uri.is_some_and(|uri| is_usable(&uri)) {
            return Err(invalid(
                "URL",
                "https://HOST/PATH without a user, or http:// for a loopback address",
            ));
        }
        let key = match secret {
            "" => {
                let mut key = Zeroizing::new(vec![0; 32]);
                let no_randomness =
                    |_| Diagnostic::new(error_code::UNAVAILABLE, "the system gave no randomness");
                aws_lc_rs::rand::fill(&mut key).map_err(no_randomness)?;
                key
            }
            given => {
                let key = given.strip_prefix(SECRET_PREFIX).and_then(|text| Base64::decode_vec(text).ok());
                let key = key.map(Zeroizing::new).filter(|key| KEY_BYTES.contains(&key.len()));
                key.ok_or_else(|| invalid("signing secret", "whsec_ and 24 to 64 bytes in base64"))?
            }
        };
        Ok(Target { url: Zeroizing::new(url.to_owned()), key })
    }

    /// Returns the signing key in the form that receivers take.
    pub(crate) fn reveal_secret(&self) -> Zeroizing<String> {
        Zeroizing::new([SECRET_PREFIX, &Zeroizing::new(Base64::encode_string(&self.key))].concat())
    }

    /// Returns the bytes that are sealed: the URL, a line break, and the secret.
    pub(super) fn reveal(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new([self.url.as_bytes(), b"\n", self.reveal_secret().as_bytes()].concat())
    }

    pub(super) fn from_revealed(bytes: &[u8]) -> Result<Target, Diagnostic> {
        let (url, secret) =
            std::str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n')).unwrap_or_default();
        Target::new(url, secret)
    }

    /// Posts one message. Follows no redirect.
    pub(super) async fn send(
        &self,
        client: &HttpsClient,
        message: &v1::Notification,
        now: UnixTime,
    ) -> Result<(), Diagnostic> {
        let failed =
            |what: &str| Diagnostic::new(error_code::WEBHOOK, format!("the webhook {what}")).hint(HINT);
        let request = Request::post(self.url.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-id", &message.id)
            .header("webhook-timestamp", now.secs())
            .header("webhook-signature", self.signature(message, now))
            .body(message.body.clone().into());
        let request: Request<_> = request.map_err(|_| failed("has an invalid URL"))?;
        let host =
            Zeroizing::new(request.uri().host().unwrap_or_default().trim_matches(['[', ']']).to_owned());
        match tokio::time::timeout(TIMEOUT, client.stream(request)).await {
            Ok(Ok(response)) if response.status().is_success() => Ok(()),
            Ok(Ok(response)) => Err(failed("refuses messages").compared("status 2xx", response.status())),
            Ok(Err(error)) => {
                let cause = error.0.facts.iter().find(|(label, _)| label == "because");
                // The message of a wrong name lists the certificate's names.
                let cause = match cause {
                    _ if error.0.code == error_code::WRONG_NAME => "its certificate is for another name",
                    Some((_, cause)) => cause,
                    None => &error.0.message,
                };
                Err(failed("cannot be reached").fact("because", cause.replace(host.as_str(), "HOST")))
            }
            Err(_) => Err(failed(&format!("did not answer within {} s", TIMEOUT.as_secs()))),
        }
    }

    fn signature(&self, message: &v1::Notification, now: UnixTime) -> String {
        let signed = format!("{}.{}.{}", message.id, now.secs(), message.body);
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.key), signed.as_bytes());
        format!("v1,{}", Base64::encode_string(tag.as_ref()))
    }
}

fn is_usable(url: &Uri) -> bool {
    let Some(authority) = url.authority().filter(|one| !one.as_str().contains('@') && !one.host().is_empty())
    else {
        return false;
    };
    let host = authority.host().trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let has_valid_port = authority.port_u16().is_some() || authority.as_str() == authority.host();
    has_valid_port && (url.scheme_str() == Some("https") || (url.scheme_str() == Some("http") && is_loopback))
}
