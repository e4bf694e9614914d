//! Says what the last attempts on a route show about the next one.

use certus_pki::{ErrorCode, UnixTime, error_code};
use certus_wire::v1;

use super::endpoint::Endpoint;
use super::party::Party;
use super::verdict::{Step, Verdict};
use crate::view::flows::end_of;
use crate::view::format::{at, count};
use crate::view::judgement::{End, FAILING_FOR, Failure, Reporter, Route, is_refusal};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The last attempt succeeded, with today's settings.
    Succeeded,
    /// It failed, and nothing has changed since.
    Failed,
    /// It failed, and its cause may be gone.
    Doubtful,
    /// None was made with today's settings.
    Untested,
}

pub(super) struct Attempts<'a> {
    pub(super) caller: &'a Party<'a>,
    pub(super) server: &'a Party<'a>,
    pub(super) entry: Option<&'a Endpoint<'a>>,
    pub(super) listener: Option<&'a Endpoint<'a>>,
    pub(super) now: UnixTime,
}

impl Attempts<'_> {
    /// Returns the outcome and its step. `configured` is the verdict of the configuration.
    pub(super) fn judge(&self, configured: Verdict) -> (Outcome, Option<Step>) {
        let (dialed, served) = (self.dialed(), self.served());
        let end = |link: Option<&v1::Link>| {
            link.map_or_else(End::default, |link| {
                end_of(link.live.into(), link.last_at, link.failures.first(), link.failing)
            })
        };
        let judged = Route { caller: end(dialed), server: end(served), ..Route::default() }.judge(self.now);
        let of = |reporter| match reporter {
            Reporter::Caller => (dialed, &self.caller.id),
            Reporter::Server => (served, &self.server.id),
        };
        if let Some((reporter, failure)) = judged.failure.filter(|(_, failure)| failure.is_last_attempt) {
            let (link, by) = of(reporter);
            let why = link.and_then(|link| link.failures.first()?.why.as_ref());
            let (when, message) = (failure.at.relative_to(self.now), why.map_or("", |why| &why.message));
            let text =
                format!("the last attempt failed {when}, reported by {by}: {} {message}", failure.code);
            let outcome = self.after(failure);
            let step = |verdict| Step::new("attempts", verdict, &text);
            let step = match outcome {
                _ if configured == Verdict::No => step(Verdict::No),
                Outcome::Failed if let Some(hint) = self.service_hint(served) => step(Verdict::No).hint(hint),
                Outcome::Failed => {
                    step(Verdict::No).hint(format!("`certus node failures {by}` has the details"))
                }
                Outcome::Untested => {
                    step(Verdict::Unknown).hint("a setting or a certificate has changed since: try again")
                }
                _ => step(Verdict::Unknown).hint("its cause may be gone: try again"),
            };
            return (outcome, Some(step));
        }
        if let Some(step) = self.service_down().filter(|_| configured != Verdict::No) {
            return (Outcome::Doubtful, Some(step));
        }
        // The server cannot tell the caller's entries apart.
        let is_untried = self.entry.is_some_and(|entry| {
            let mut others = self.caller.links(true).filter(|link| link.name != entry.name);
            dialed.is_none_or(|link| link.last_at == 0)
                && others.any(|link| link.peer == self.server.identity)
        });
        let served = served.filter(|_| !is_untried);
        // A caller counts its successes with a server that it knows only by a name or a key under that.
        // Nor can the caller tell the server's listeners apart.
        let is_elsewhere =
            served.is_none() && self.server.links(false).any(|link| link.peer == self.caller.identity);
        let dialed = dialed.filter(|link| link.peer == self.server.identity && !is_elsewhere);
        let used = [(served, &self.server.id), (dialed, &self.caller.id)];
        let used = used.into_iter().find_map(|(link, by)| Some((link.filter(|link| link.last_at > 0)?, by)));
        let is_current =
            used.is_some_and(|(link, _)| link.last_at >= self.changed_at()) && judged.has_succeeded;
        let text = match used {
            _ if configured == Verdict::No => return (Outcome::Untested, None),
            Some((link, by)) if link.live > 0 && self.caller.is_up() && self.server.is_up() => {
                format!("{} open, reported by {by}", count(link.live.into(), "connection"))
            }
            Some((link, by)) => {
                format!(
                    "the last connection was made {}, reported by {by}",
                    at(link.last_at).relative_to(self.now)
                )
            }
            None => {
                "no attempt is reported, so the network between them and the service are untested".to_owned()
            }
        };
        if is_current {
            return (Outcome::Succeeded, Some(Step::new("attempts", Verdict::Yes, text)));
        }
        let since = if used.is_some() { "; nothing was tried since the last change" } else { "" };
        (Outcome::Untested, Some(Step::new("attempts", Verdict::Unknown, text + since)))
    }

    /// Returns a step if the listener's last call, of any caller, has not reached its service.
    fn service_down(&self) -> Option<Step> {
        let listener = self.listener?;
        let links = || self.server.links(false).filter(|link| link.name == listener.name);
        let last = links().filter_map(|link| failed_at(link, error_code::BACKEND)).max()?;
        let is_last = last > listener.settings.since && links().all(|link| link.last_at <= last);
        let when = at(last).relative_to(self.now);
        let text = format!("the service behind `{}` did not answer another caller {when}", listener.name);
        let hint = links().find_map(|link| self.service_hint(Some(link)));
        let step = Step::new("attempts", Verdict::Unknown, text)
            .hint(hint.as_deref().unwrap_or("check that service, and try again"));
        (is_last && self.now < at(last).plus(FAILING_FOR)).then_some(step)
    }

    /// Names the address and the setting, if the last call of the server's `link` found no service.
    fn service_hint(&self, link: Option<&v1::Link>) -> Option<String> {
        let link = link.filter(|link| failed_at(link, error_code::BACKEND).is_some())?;
        let address =
            link.failures.first()?.why.as_ref()?.facts.iter().find(|fact| fact.label == "address")?;
        Some(format!(
            "on {}, start the service at {}, or correct `forward` of listener `{}`; then call again",
            self.server.id, address.value, link.name
        ))
    }

    /// Returns the caller's link. One that dials by name counts under the address until it has seen an identity.
    fn dialed(&self) -> Option<&v1::Link> {
        let entry = self.entry?;
        let all = self.caller.links(true).filter(|link| link.name == entry.name);
        let all = all.filter(|link| [self.server.identity, entry.peer].contains(&link.peer.as_str()));
        all.max_by_key(|link| (link.failing, link.last_at))
    }

    fn served(&self) -> Option<&v1::Link> {
        let name = self.listener?.name;
        self.server.links(false).find(|link| link.name == name && link.peer == self.caller.identity)
    }

    /// Returns the time of the last change of the settings of either side.
    fn changed_at(&self) -> i64 {
        self.entry.iter().chain(&self.listener).map(|one| one.settings.since).max().unwrap_or_default()
    }

    /// Returns what a failure of the last attempt says about the next.
    fn after(&self, failure: Failure) -> Outcome {
        let renewed_at =
            if is_refusal(failure.code) { self.caller.issued_at.max(self.server.issued_at) } else { 0 };
        let changed_at = at(self.changed_at().max(renewed_at));
        let connected_at = at(self.caller.connected_at.max(self.server.connected_at));
        match failure.at {
            failed_at if failed_at < changed_at && is_of_settings(failure.code) => Outcome::Untested,
            failed_at if failed_at <= changed_at || failed_at.plus(FAILING_FOR) <= self.now => {
                Outcome::Doubtful
            }
            // A node that comes back gets the roots and revocations that it has missed.
            failed_at if failed_at < connected_at && is_refusal(failure.code) => Outcome::Doubtful,
            _ => Outcome::Failed,
        }
    }
}

/// Returns the time of the last attempt of `link`, if it has failed with `code`.
pub(super) fn failed_at(link: &v1::Link, code: ErrorCode) -> Option<i64> {
    let failure = link.failures.first().filter(|_| link.failing)?;
    (failure.why.as_ref()?.code == u32::from(code.number())).then_some(failure.last_at)
}

/// Returns true if the steps about the configuration cover the causes of this error.
fn is_of_settings(code: ErrorCode) -> bool {
    use error_code::*;
    let of_transport = [TRANSPORT_DIFFERS, STREAM_REFUSED, NO_SERVICE];
    // No step knows the clocks.
    is_refusal(code) && code != NOT_YET_VALID || of_transport.contains(&code)
}
