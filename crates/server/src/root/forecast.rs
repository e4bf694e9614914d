//! Forecasts until when the cluster can issue without its root's key, and when to warn. Also warns before the
//! root itself expires.
//!
//! It reads tables. It uses no clock and changes nothing.

use certus_ca::store::{StoreError, View};
use certus_ca::{ClusterState, IssuerPurpose, IssuerState, NodeFilter, RootRecord};
use certus_pki::defaults::ROOT_ENDS_SOON;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Role, Sha256, UnixTime, error_code};
use certus_server_core::keys::signing_root::signing_root;
use tracing::{error, info, warn};

/// The root is needed soon if less than this share of an issuer's lifetime is left, in thousandths. If
/// issuers live a year, that leaves half a year to find the operator who has the file.
const SOON_PERMILLE: i64 = 500;
/// The root is needed urgently below this share: two months if issuers live a year.
const URGENT_PERMILLE: i64 = 167;
/// A warning is repeated after this many seconds, because a single one is overlooked.
const REPEAT_AFTER: i64 = 24 * 3600;
/// An upper bound for the number of managers.
const MANAGERS_MAX: usize = 100;

/// The time until which the cluster can issue without its root's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Forecast {
    pub(crate) root: Sha256,
    pub(crate) root_not_after: UnixTime,
    pub(crate) offline: bool,
    /// The last time at which every manager can issue.
    pub(crate) issuing_until: UnixTime,
    pub(crate) alert: Option<Alert>,
    pub(crate) company: Option<certus_ca::Company>,
}

/// The urgency with which the root's key is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Alert {
    Soon,
    Urgent,
    Expired,
}

impl Forecast {
    /// Computes the forecast at `now`; `None` before the cluster is initialised.
    pub(crate) fn read(view: &dyn View, now: UnixTime) -> Result<Option<Forecast>, StoreError> {
        let Some((cluster, root)) = signing_root(view)? else { return Ok(None) };
        let mut ends = last_issuer_expiries(view, &cluster, IssuerPurpose::Nodes)?;
        ends.extend(last_issuer_expiries(view, &cluster, IssuerPurpose::Services)?);
        let last = ends.into_iter().filter_map(|(_, end)| end).min().unwrap_or(now);
        Ok(Some(Forecast {
            company: certus_ca::company(view, now)?,
            ..Forecast::of(&cluster, &root, last, now)
        }))
    }

    fn of(cluster: &ClusterState, root: &RootRecord, last: UnixTime, now: UnixTime) -> Forecast {
        // A leaf must expire before its issuer, and those of operators may last longer than those of nodes.
        let issuing_until = last.minus(cluster.signed_lifetime().max(cluster.settings.leaf_lifetime));
        let left = issuing_until.secs_since(now);
        let life = i64::from(cluster.settings.issuer_lifetime.secs());
        let alert = match left {
            left if left <= 0 => Some(Alert::Expired),
            left if left < life * URGENT_PERMILLE / 1000 => Some(Alert::Urgent),
            left if left < life * SOON_PERMILLE / 1000 => Some(Alert::Soon),
            _ => None,
        };
        let offline = root.is_offline();
        let root_not_after = root.not_after;
        let alert = alert.filter(|_| offline);
        Forecast { root: root.key_hash, root_not_after, offline, issuing_until, alert, company: None }
    }

    /// Returns a warning if the root expires soon or needs a signature, unless one was logged within the last day.
    pub(crate) fn root_warning(&self, logged: Option<UnixTime>, now: UnixTime) -> Option<Diagnostic> {
        let is_soon = self.root_not_after <= now.plus(ROOT_ENDS_SOON);
        let is_logged = logged.is_some_and(|at| now.secs_since(at) < REPEAT_AFTER);
        let of_company = || certus_server_core::state::company::alert_of_state(self.company.as_ref()?, now);
        let of_root = is_soon.then(|| {
            let end = self.root_not_after;
            let message = format!("the root of the cluster expires {}", end.relative_to(now));
            Diagnostic::new(error_code::ROOT_ENDS, message)
                .compared(format!("more than {ROOT_ENDS_SOON} left"), end)
                .hint("certus cluster root rotate")
        });
        of_root.or_else(of_company).filter(|_| !is_logged)
    }

    /// Returns the diagnostic for the alert, if there is an alert.
    pub(crate) fn explain_alert(&self, now: UnixTime) -> Option<Diagnostic> {
        let message = match self.alert? {
            Alert::Soon | Alert::Urgent => {
                "the root's key is offline, and the last intermediate CA that was signed in advance expires soon"
            }
            Alert::Expired => {
                "the root's key is offline, and the last intermediate CA that was signed in advance can no longer issue"
            }
        };
        let until = format!("{} ({})", self.issuing_until, self.issuing_until.relative_to(now));
        let why = Diagnostic::new(error_code::ROOT_NEEDED, message).fact("issuing until", until);
        Some(why.hint("certus cluster root bring-online FILE"))
    }
}

/// Returns the active managers, each with the expiry of its last issuer for `purpose`, if it has one.
pub(crate) fn last_issuer_expiries(
    view: &dyn View,
    cluster: &ClusterState,
    purpose: IssuerPurpose,
) -> Result<Vec<(certus_pki::SpiffeId, Option<UnixTime>)>, StoreError> {
    // Read as of time zero, so that expired issuers count too.
    let mut issuers = certus_ca::all_issuers(view, cluster.founded_at)?;
    issuers.retain(|issuer| issuer.purpose == purpose && issuer.state == IssuerState::Signing);
    let filter = NodeFilter { role: Some(Role::Manager), active: true, ..Default::default() };
    let managers = certus_ca::list_nodes(view, &filter, None, MANAGERS_MAX)?;
    let ends = managers.items.into_iter().map(|manager| {
        let own =
            issuers.iter().filter(|issuer| issuer.manager.as_ref().is_none_or(|of| *of == manager.identity));
        let end = own.map(|issuer| issuer.not_after).max();
        (manager.identity, end)
    });
    Ok(ends.collect())
}

/// Logs an alert that is new, or that was logged a day ago. Returns the alert that was logged last, and when.
pub(crate) fn log_alert(
    forecast: &Forecast,
    logged: Option<(Alert, UnixTime)>,
    now: UnixTime,
) -> Option<(Alert, UnixTime)> {
    let Some((alert, why)) = forecast.alert.zip(forecast.explain_alert(now)) else {
        if logged.is_some() {
            info!(issuing_until = %forecast.issuing_until, "intermediate CAs are signed in advance again");
        }
        return None;
    };
    if logged.is_some_and(|(before, at)| before == alert && now.secs_since(at) < REPEAT_AFTER) {
        return logged;
    }
    match alert {
        Alert::Soon => warn!(explanation = %why, "bring the root online soon"),
        Alert::Urgent | Alert::Expired => error!(explanation = %why, "bring the root online now"),
    }
    Some((alert, now))
}

#[cfg(test)]
mod tests;
