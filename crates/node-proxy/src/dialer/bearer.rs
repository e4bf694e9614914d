//! The token for a peer, usually from a file.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use certus_pki::diagnostic::Diagnostic;
use certus_pki::error_code;
use certus_pki::jwt::JwtPolicy;
use certus_sources::read_token;
use certus_transport::BearerToken;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::spec::PeerSpec;

/// How long a token from a file is cached.
const CACHE_LIFETIME: Duration = Duration::from_secs(5);

enum TokenSource {
    File(PathBuf),
    Text(Zeroizing<String>),
}

/// The bearer token that is sent to a peer, usually from a file that another program keeps current.
pub(crate) struct TokenFile {
    source: TokenSource,
    last: Mutex<Option<(Instant, BearerToken)>>,
}

impl TokenFile {
    /// Returns the token that `spec` names, if it names one.
    pub(crate) fn of(spec: &PeerSpec) -> Option<TokenFile> {
        let text = spec.bearer.clone().map(TokenSource::Text);
        let source = text.or_else(|| spec.bearer_file.clone().map(TokenSource::File))?;
        Some(TokenFile { source, last: Mutex::default() })
    }

    /// Returns the token as it is now.
    ///
    /// # Errors
    /// The file cannot be read, or contains no token.
    pub(crate) fn current(&self) -> Result<BearerToken, Diagnostic> {
        let mut last = self.last.lock();
        if let Some((at, token)) = &*last
            && at.elapsed() < CACHE_LIFETIME
        {
            return Ok(token.clone());
        }
        let (text, place) = match &self.source {
            TokenSource::Text(text) => (text.clone(), "the configuration".to_owned()),
            TokenSource::File(path) => (read_token(path)?, path.display().to_string()),
        };
        let token =
            BearerToken::new(text.trim()).filter(|token| token.as_bytes().len() <= JwtPolicy::BYTES_LIMIT);
        let token = token.ok_or_else(|| {
            Diagnostic::new(error_code::BEARER_REJECTED, format!("{place} has no bearer token"))
                .hint("certus jwt create … --output FILE")
        })?;
        *last = Some((Instant::now(), token.clone()));
        Ok(token)
    }
}
