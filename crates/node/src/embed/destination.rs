//! Parses a destination: `host:port`, or a URL that may also name the roots of the server.

use std::path::PathBuf;

use certus_pki::{Diagnostic, EndpointUrl, error_code};

use super::error::EndpointError;

/// A server to connect to.
pub(super) struct Destination {
    /// `host:port`.
    pub(super) address: String,
    /// A file with the roots that verify this server, instead of the endpoint's.
    pub(super) ca_bundle: Option<PathBuf>,
}

impl Destination {
    /// Parses `host:port` or a URL.
    ///
    /// # Errors
    /// The URL cannot be used, or asks for something that a byte stream with TLS does not have.
    pub(super) fn read(text: &str) -> Result<Destination, EndpointError> {
        let Some(url) = EndpointUrl::read(text).map_err(EndpointError::Url)? else {
            return Ok(Destination { address: text.to_owned(), ca_bundle: None });
        };
        let refused = |why: &str, hint: &str| {
            let why = Diagnostic::new(error_code::USAGE, format!("this certus URL cannot be used: {why}"));
            Err(EndpointError::Url(why.hint(hint)))
        };
        if url.is_plaintext {
            return refused(
                "a connector always uses TLS",
                "open a plain TCP connection, if others may read along",
            );
        }
        if url.pin.is_some() {
            return refused(
                "only managers have a root fingerprint in their URL",
                "leave out the part after `#`",
            );
        }
        if url.token.is_some() || url.token_file.is_some() {
            return refused(
                "a byte stream has no place for a bearer token",
                "send it with your protocol, such as `Authorization: Bearer …`",
            );
        }
        Ok(Destination { address: url.address.to_string(), ca_bundle: url.ca_bundle })
    }
}
