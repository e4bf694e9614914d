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

use certus_pki::UnixTime;
use serde::Serialize;

use pair::Pair;
pub use party::Known;
use party::Party;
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
    let routes = pair.routes();
    let mut steps =
        vec![pair.caller.standing("caller", &pair.server), pair.server.standing("server", &pair.caller)];
    let best = routes.iter().map(|route| (route.verdict, route.is_untested)).min();
    let (by_route, is_untested) = best.unwrap_or((Verdict::Unknown, false));
    let is_partly = routes.iter().any(|route| route.verdict == Verdict::No);
    let verdict = verdict::worst(&steps).max(by_route);
    steps.extend(routes.into_iter().flat_map(|Route { steps, .. }| steps));
    let (from, to) = (&pair.caller.id, &pair.server.id);
    let partly = if is_partly { ", but not by every route" } else { "" };
    let summary = match verdict {
        Verdict::Yes if is_untested => {
            format!("nothing in their configuration keeps {from} from reaching {to}{partly}")
        }
        Verdict::Yes => format!("{from} can reach {to}{partly}"),
        Verdict::Unknown => format!("it is not known whether {from} can reach {to}"),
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
