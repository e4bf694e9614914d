//! Explains why one node or workload can or cannot reach another, from the record and from the reports of both.
//!
//! Sends no probe. `route` follows the checks of a real call, and a test compares it with such calls.

mod attempts;
mod endpoint;
mod pair;
mod party;
mod route;
#[cfg(test)]
mod tests;
mod verdict;

use certus_pki::{ServiceName, UnixTime};
use certus_wire::v1;
use serde::Serialize;

use pair::Pair;
use party::Party;
pub use party::{Known, peer_of};
use route::Route;
pub use verdict::{Step, Verdict};

/// The explanation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reach {
    /// The identity that connects.
    pub caller: String,
    /// The identity that listens.
    pub server: String,
    /// The best result of any route.
    pub verdict: Verdict,
    /// That result in one sentence.
    pub summary: String,
    /// The standing of both nodes, then the steps of each route.
    pub steps: Vec<Step>,
}

/// Explains whether `caller` can reach `server`.
pub fn explain(caller: &Known, server: &Known, now: UnixTime) -> Reach {
    let pair = Pair { caller: Party::of(caller, now), server: Party::of(server, now), now };
    let (logins, accounts) = pair.logins();
    let routes =
        if logins.is_empty() || !pair.server.listeners.is_empty() { pair.routes() } else { Vec::new() };
    let mut steps =
        vec![pair.caller.standing("caller", &pair.server), pair.server.standing("server", &pair.caller)];
    let best = routes.iter().map(|route| (route.verdict, route.is_untested));
    let best = best.chain(logins.iter().map(|step| (step.verdict, false))).min();
    let (by_route, is_untested) = best.unwrap_or((Verdict::Unknown, false));
    let is_partly = routes.iter().any(|route| route.verdict == Verdict::No);
    let verdict = verdict::worst(&steps).max(by_route);
    let allowing = Vec::from_iter(routes.iter().filter_map(|route| route.allowed_by.clone()));
    // Whoever controls the caller can add an entry, so an auditor must not read "cannot" here.
    let lacks_only_entry =
        verdict::worst(&steps) != Verdict::No && pair.entries_for_server().is_empty() && !allowing.is_empty();
    steps.extend(routes.into_iter().flat_map(|Route { steps, .. }| steps).chain(logins));
    let (from, to) = (&pair.caller.id, &pair.server.id);
    let partly = if is_partly { ", but not by every route" } else { "" };
    let summary = match verdict {
        Verdict::Yes if !accounts.is_empty() => {
            format!("{from} can log in to {to} with SSH as {}", accounts.join(", "))
        }
        Verdict::Yes if is_untested => {
            format!("nothing in their configuration keeps {from} from reaching {to}{partly}")
        }
        Verdict::Yes => format!("{from} can reach {to}{partly}"),
        Verdict::Unknown => format!("it is not known whether {from} can reach {to}"),
        Verdict::No if lacks_only_entry => format!(
            "{to} allows {from} at `{}`, but {from} has no peer entry for it; that needs no change at {to}",
            allowing.join("`, `")
        ),
        Verdict::No => format!("{from} cannot reach {to}"),
    };
    Reach {
        caller: pair.caller.identity.to_owned(),
        server: pair.server.identity.to_owned(),
        verdict,
        summary,
        steps,
    }
}

/// Explains a call to the service of `replica`, whose worker is `server`. Their other routes are left out.
pub fn explain_replica(caller: &Known, server: &Known, replica: &v1::Replica, now: UnixTime) -> Reach {
    let (mut caller, mut server) = (caller.clone(), server.clone());
    let is_other = |entry: &v1::Endpoint| {
        entry.peer.strip_prefix(ServiceName::PREFIX).is_some_and(|service| service != replica.service)
    };
    if let Known::Node { report: v1::NodeReport { traffic: Some(traffic), .. }, .. } = &mut caller {
        traffic.endpoints.retain(|entry| !entry.dialed || !is_other(entry));
    }
    if let Known::Node { report: v1::NodeReport { traffic: Some(traffic), .. }, .. } = &mut server {
        traffic.endpoints.retain_mut(|listener| {
            let settings = listener.settings.as_mut().filter(|settings| settings.service == replica.service);
            // The directory has the newer health.
            settings.map(|settings| settings.down.clone_from(&replica.down)).is_some()
        });
    }
    explain(&caller, &server, now)
}

/// Joins the explanations for the replicas of a service: the best verdict, with the steps of the worst replica.
///
/// # Panics
/// If `reaches` is empty.
pub fn of_replicas(reaches: Vec<Reach>) -> Reach {
    let (total, reached) = (reaches.len(), reaches.iter().filter(|one| one.verdict == Verdict::Yes).count());
    let verdict = reaches.iter().map(|one| one.verdict).min().unwrap_or(Verdict::Unknown);
    let failing = reaches.iter().filter(|one| one.verdict != Verdict::Yes).map(|one| one.summary.clone());
    let counted = format!("{reached} of the {total} replicas that were checked can be reached");
    let counted = Vec::from_iter(std::iter::once(counted).chain(failing)).join("; ");
    let worst = reaches.into_iter().rev().max_by_key(|one| one.verdict).expect("a party");
    let summary = if total == 1 { worst.summary } else { counted };
    Reach { verdict, summary, ..worst }
}
