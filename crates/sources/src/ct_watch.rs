//! Monitors Certificate Transparency (CT) for unknown certificates for our domains.
//!
//! Public CAs log every certificate. A search service indexes the logs by name; its API is that of SSLMate's Cert
//! Spotter. A certificate is ours if its key is known: from the node's own ACME orders, or from configured certificate
//! files.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use certus_os::files::data_file;
use certus_os::files::modes::make_own_dir;
use certus_pki::backoff::Backoff;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::escape::shorten;
use certus_pki::{Certificate, UnixTime, error_code};
use certus_runtime::clock::jitter;
use certus_runtime::metrics::Metrics;
use certus_tls::Clock;
use http::header::{AUTHORIZATION, RETRY_AFTER};
use http::{Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::https::HttpsClient;
use crate::{Readers, read_text};

/// The default search service.
pub const CT_SERVICE: &str = "https://api.certspotter.com/v1";
/// The time between two searches for a name. The service has a low rate limit for anonymous clients.
const INTERVAL: Duration = Duration::from_secs(3_600);
const RETRY: Backoff = Backoff::new(Duration::from_secs(15), INTERVAL);
/// Further pages are read at the next interval.
const PAGES_MAX: usize = 100;
/// A longer `Retry-After` counts as a day.
const RETRY_AFTER_SECS_MAX: u64 = 86_400;
/// The directory with two files for each name: its [`Position`], and its times under this suffix.
const DIR: &str = "ct-watch";
const TIMES: &str = "@times";

/// The names to watch, and the service to search.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CtWatchSpec {
    /// Registered domains, or names below them. Certificates for names below count too.
    pub names: Vec<String>,
    /// The URL of the service.
    pub service: String,
    /// A file with the roots that verify the service. `None` uses the system's roots.
    pub ca: Option<PathBuf>,
    /// A file with an API key for the service.
    pub token_file: Option<PathBuf>,
    /// A file or directory with our certificates from other machines.
    pub known: Option<PathBuf>,
}

impl CtWatchSpec {
    /// Returns the specification for watching `names` at the default service.
    pub fn new(names: Vec<String>) -> CtWatchSpec {
        CtWatchSpec { names, service: CT_SERVICE.to_owned(), ca: None, token_file: None, known: None }
    }
}

/// The watching task.
pub struct CtWatch {
    /// The names and the service.
    pub spec: CtWatchSpec,
    /// The data directory, which stores the findings.
    pub data_dir: PathBuf,
    /// The metrics of the node.
    pub metrics: Metrics,
    /// The clock of the node.
    pub clock: Clock,
}

impl CtWatch {
    /// Exports the stored times of all names, and returns the task that searches until `stop`.
    pub fn start(self, stop: CancellationToken) -> impl Future<Output = ()> {
        let mut names: Vec<WatchedName> = self.spec.names.iter().map(|name| self.load(name)).collect();
        // A restart must not favour the first names.
        names.sort_by_key(|watched| watched.checked_at);
        async move {
            stop.run_until_cancelled(self.run(names)).await;
        }
    }

    /// Always searches the name that has waited longest, because the rate limit may allow fewer searches in an hour
    /// than there are names.
    async fn run(self, mut names: Vec<WatchedName>) {
        let start = Instant::now();
        while let Some(watched) = names.iter_mut().min_by_key(|watched| watched.due) {
            tokio::time::sleep_until(start + watched.due).await;
            let Err(failure) = self.check(watched).await else {
                watched.failures = 0;
                watched.due = start.elapsed() + INTERVAL + INTERVAL * u32::from(jitter()) / 2_550;
                continue;
            };
            let why = &failure.why;
            let name = &watched.name;
            tracing::warn!(code = %why.code, %why, name, "Certificate Transparency was not searched");
            watched.failures += 1;
            let pause = RETRY.pause(watched.failures);
            if failure.is_rate_limit {
                // The rate limit applies to all names, so this name stays next in line.
                tokio::time::sleep(failure.retry_after.unwrap_or(pause)).await;
            } else {
                watched.due = start.elapsed() + pause;
                tokio::time::sleep(failure.retry_after.unwrap_or_default()).await;
            }
        }
    }

    /// Reads and exports the times of a name. They are 0 if they are not stored.
    fn load(&self, name: &str) -> WatchedName {
        let stored = std::fs::read_to_string(self.data_dir.join(DIR).join(format!("{name}{TIMES}")));
        let stored = stored.unwrap_or_default();
        let mut times = stored.split(' ').map(|secs| secs.parse().unwrap_or(0));
        let [checked_at, alarmed_at] = [(); 2].map(|()| UnixTime::from_secs(times.next().unwrap_or(0)));
        self.metrics.ct_times(name, checked_at, alarmed_at);
        WatchedName { name: name.to_owned(), checked_at, alarmed_at, due: Duration::ZERO, failures: 0 }
    }

    /// Exports and stores the times of a name, so that its alerts outlast a restart.
    fn save(&self, watched: &WatchedName) -> Result<(), Diagnostic> {
        let WatchedName { name, checked_at, alarmed_at, .. } = watched;
        self.metrics.ct_times(name, *checked_at, *alarmed_at);
        self.write(&format!("{name}{TIMES}"), &format!("{} {}", checked_at.secs(), alarmed_at.secs()))
    }

    fn write(&self, file: &str, text: &str) -> Result<(), Diagnostic> {
        let dir = self.data_dir.join(DIR);
        let written = make_own_dir(&dir).and_then(|()| data_file::write(&dir.join(file), text.as_bytes()));
        written.map_err(Diagnostic::from)
    }

    /// Reads the issuances that were logged for a name since the last search.
    async fn check(&self, watched: &mut WatchedName) -> Result<(), Failure> {
        let name = &watched.name.clone();
        let https = HttpsClient::new(self.spec.ca.as_deref(), self.clock.clone())?;
        let position_file = self.data_dir.join(DIR).join(name);
        let stored = data_file::read(&position_file).map_err(Diagnostic::from)?;
        let mut position = match &stored {
            Some(text) => Position::read(&String::from_utf8_lossy(text)),
            None => Position { last: String::new(), first_since: Some((self.clock)()) },
        };
        let save = |position: &Position| self.write(name, &position.to_string());
        if stored.is_none() {
            // Save the start time even if the service is down until after a restart. A later write reports a full disk.
            let _ = save(&position);
        }
        let mut foreign = 0;
        for _ in 0..PAGES_MAX {
            let page = self.page(&https, name, &position.last).await?;
            // Read after the page: the node stores each of its keys before a CA sees it.
            let known = self.known_keys()?;
            let mut has_new = false;
            for issuance in &page {
                let key = issuance["pubkey_sha256"].as_str().unwrap_or_default();
                if !known.contains(key) {
                    foreign += 1;
                    let is_old = position.is_old(issuance);
                    has_new |= !is_old;
                    self.report(name, issuance, is_old);
                }
            }
            if has_new {
                watched.alarmed_at = (self.clock)();
                self.save(watched)?;
            }
            let id = page.last().and_then(|issuance| issuance["id"].as_str());
            let Some(id) = id.filter(|id| !id.contains(char::is_whitespace)) else {
                if position.first_since.take().is_some() {
                    save(&position)?;
                    tracing::info!(name, foreign, "Certificate Transparency is watched from now on");
                    if foreign > 0 {
                        tracing::warn!(
                            name,
                            foreign,
                            "others got certificates before the first search; the log lists them"
                        );
                    }
                }
                break;
            };
            id.clone_into(&mut position.last);
            save(&position)?;
        }
        watched.checked_at = (self.clock)();
        Ok(self.save(watched)?)
    }

    async fn page(&self, https: &HttpsClient, name: &str, last: &str) -> Result<Vec<Value>, Failure> {
        let mut url = format!(
            "{}/issuances?domain={}&include_subdomains=true&match_wildcards=true&expand=dns_names&expand=issuer",
            self.spec.service.trim_end_matches('/'),
            utf8_percent_encode(name, NON_ALPHANUMERIC)
        );
        if !last.is_empty() {
            url += &format!("&after={}", utf8_percent_encode(last, NON_ALPHANUMERIC));
        }
        let unusable = |why: &dyn std::fmt::Display| {
            let message = "the answer of the Certificate Transparency service cannot be used";
            Diagnostic::new(error_code::UNREACHABLE, message).fact("because", why)
        };
        let mut request = Request::get(url);
        if let Some(file) = &self.spec.token_file {
            let token = crate::read_token(file)?;
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.as_str()));
        }
        let request = request.body(Bytes::new()).map_err(|error| unusable(&error))?;
        let response = https.send(request).await.map_err(|error| *error.0)?;
        if response.status() != StatusCode::OK {
            let secs =
                response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            return Err(Failure {
                why: unusable(&response.status()).fact("service", &self.spec.service),
                is_rate_limit: response.status() == StatusCode::TOO_MANY_REQUESTS,
                retry_after: secs.map(|secs: u64| Duration::from_secs(secs.clamp(1, RETRY_AFTER_SECS_MAX))),
            });
        }
        Ok(serde_json::from_slice(response.body()).map_err(|error| unusable(&error))?)
    }

    fn report(&self, name: &str, issuance: &Value, is_old: bool) {
        let text = |value: &Value| shorten(value.as_str().unwrap_or_default(), 100);
        let names = issuance["dns_names"].as_array().into_iter().flatten().map(text).take(20);
        let names = names.collect::<Vec<_>>().join(", ");
        let issuer = text(&issuance["issuer"]["friendly_name"]);
        let [issued, key] = ["not_before", "pubkey_sha256"].map(|field| text(&issuance[field]));
        if is_old {
            tracing::info!(names, issuer, issued, key, "a public certificate that this node did not request");
            return;
        }
        self.metrics.ct_unknown(name);
        tracing::error!(code = %error_code::FOREIGN_CERTIFICATE, names, issuer, issued, key,
            hint = "if nobody in your organisation requested it, ask the CA to revoke it, and check who can change your DNS",
            "somebody got a public certificate for your names");
    }

    /// Returns the public keys of our own certificates, as SHA-256 in hexadecimal.
    fn known_keys(&self) -> Result<BTreeSet<String>, Diagnostic> {
        let mut keys = crate::acme::own_keys(&self.data_dir);
        let Some(known) = &self.spec.known else { return Ok(keys) };
        for file in files(known) {
            let certificates = read_text(&file, Readers::All).map_err(Diagnostic::from).and_then(|text| {
                Certificate::many_from_pem(&text)
                    .map_err(|error| error.explain().fact("file", file.display()))
            });
            match certificates {
                Ok(all) => keys.extend(all.iter().map(|certificate| certificate.key_hash().to_string())),
                Err(why) if file == *known => return Err(why),
                // A stray file in the directory must not stop the watch.
                Err(why) => tracing::warn!(code = %why.code, %why, "a file in watch_ct.known is ignored"),
            }
        }
        Ok(keys)
    }
}

/// A watched name and its schedule.
struct WatchedName {
    name: String,
    /// The time of the last complete search.
    checked_at: UnixTime,
    /// The time of the last alarm.
    alarmed_at: UnixTime,
    /// The next search, counted from the start of the task.
    due: Duration,
    /// Failures since the last complete search.
    failures: u32,
}

/// A search that failed.
struct Failure {
    why: Diagnostic,
    is_rate_limit: bool,
    retry_after: Option<Duration>,
}

impl From<Diagnostic> for Failure {
    fn from(why: Diagnostic) -> Failure {
        Failure { why, is_rate_limit: false, retry_after: None }
    }
}

/// The pagination cursor of one name.
struct Position {
    /// The id of the last issuance that was read; empty before the first.
    last: String,
    /// When the first pass began, until it is complete. It may take several tries.
    first_since: Option<UnixTime>,
}

impl Position {
    fn read(text: &str) -> Position {
        let (last, since) = text.split_once(' ').unwrap_or((text, ""));
        let first_since = since.parse().ok().map(UnixTime::from_secs);
        Position { last: last.to_owned(), first_since }
    }

    /// Returns true if the certificate existed before the watch began. Such certificates raise no alarm.
    fn is_old(&self, issuance: &Value) -> bool {
        let issued = issuance["not_before"].as_str().and_then(|text| text.parse::<UnixTime>().ok());
        self.first_since.is_some_and(|since| issued.is_none_or(|issued| issued <= since))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.first_since {
            Some(since) => write!(f, "{} {}", self.last, since.secs()),
            None => f.write_str(&self.last),
        }
    }
}

fn files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_issued_before_the_watch_is_old() {
        let issuance = |not_before: &str| serde_json::json!({ "not_before": not_before });
        let [before, after] = ["2026-12-01T00:00:00Z", "2026-12-03T00:00:00Z"].map(issuance);
        let since = "2026-12-02T00:00:00Z".parse().ok();
        let first = Position { last: "17".to_owned(), first_since: since };
        // Also if the first pass was interrupted.
        let first = Position::read(&first.to_string());
        assert!(first.last == "17" && first.is_old(&before) && !first.is_old(&after));
        let later = Position { first_since: None, ..first };
        let later = Position::read(&later.to_string());
        assert!(later.last == "17" && !later.is_old(&before));
    }
}
