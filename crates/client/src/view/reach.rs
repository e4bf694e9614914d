//! Explains why one node can or cannot reach another, from the record and from the reports of both. Sends no probe.

use certus_pki::{
    AcceptPolicy, AgentProof, Allow, Caller, CertId, Certificate, Explain, KeyPolicy, OtherNames, Peer,
    Sha256, UnixTime, error_code,
};
use certus_wire::status::explanation_from_wire;
use certus_wire::traffic::condition_from_wire;
use certus_wire::v1;
use serde::Serialize;

use super::format::{at, count, short_node};
use super::node::{next_step, state_text, traffic_of};
use super::node_state::NodeState;

const UNTESTED: &str = "no attempt is reported, so the network between them and the service are untested";

/// All that the managers know of one node.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// Its record.
    pub detail: v1::NodeDetail,
    /// Its newest certificate, DER.
    pub certificate: Vec<u8>,
    /// Its last report.
    pub report: v1::NodeReport,
}

/// The result of a step, or of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Nothing known prevents a connection.
    Yes,
    /// The managers lack the facts.
    Unknown,
    /// This prevents a connection.
    No,
}

impl Verdict {
    /// Returns the word of the JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Verdict::Yes => "yes",
            Verdict::Unknown => "unknown",
            Verdict::No => "no",
        }
    }
}

/// One condition of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// `caller`, `server`, `peer`, `listener`, `allow`, `certificate` or `attempts`.
    pub about: &'static str,
    /// Its result.
    pub verdict: Verdict,
    /// The reason.
    pub text: String,
    /// The next step for an operator.
    pub hint: Option<String>,
}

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
    let pair = Pair { caller: Side::of(caller), server: Side::of(server), now };
    let mut steps = vec![pair.caller.standing("caller", now), pair.server.standing("server", now)];
    let standing = worst(&steps);
    let routes = pair.routes();
    let is_partly = routes.iter().any(|route| worst(route) == Verdict::No);
    let best = routes.iter().map(|route| worst(route)).min().unwrap_or(Verdict::Unknown);
    // A route that was never tried answers the question, unless another one has failed.
    let is_clear =
        |route: &Vec<Step>| route.iter().all(|step| step.verdict == Verdict::Yes || step.text == UNTESTED);
    let is_untested = best == Verdict::Unknown && !is_partly && routes.iter().any(is_clear);
    let verdict = standing.max(if is_untested { Verdict::Yes } else { best });
    steps.extend(routes.into_iter().flatten());
    let (from, to) = (&pair.caller.id, &pair.server.id);
    let summary = match verdict {
        Verdict::Yes if is_untested => {
            format!("nothing in their configuration keeps {from} from reaching {to}")
        }
        Verdict::Yes if is_partly => format!("{from} can reach {to}, but not by every route"),
        Verdict::Yes => format!("{from} can reach {to}"),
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

fn worst(steps: &[Step]) -> Verdict {
    steps.iter().map(|step| step.verdict).max().unwrap_or(Verdict::Yes)
}

fn step(about: &'static str, verdict: Verdict, text: String) -> Step {
    Step { about, verdict, text, hint: None }
}

struct Side<'a> {
    known: &'a Known,
    identity: &'a str,
    id: String,
    traffic: Result<&'a v1::Traffic, String>,
    /// The node as the other one's handshake sees it.
    peer: Option<Peer>,
}

impl<'a> Side<'a> {
    fn of(known: &'a Known) -> Side<'a> {
        let identity = known.detail.node.as_ref().map_or("", |node| &node.identity);
        let peer = Certificate::from_der(&known.certificate).ok().map(|leaf| {
            // No policy looks at the hashes.
            let unused = Sha256::from_bytes([0; 32]);
            Peer {
                identity: identity.parse().ok(),
                subject: short_node(identity),
                cert: CertId { issuer: unused, serial: leaf.serial },
                key_hash: leaf.key_hash(),
                key_type: leaf.public_key.key_type(),
                fingerprint: unused,
                root: unused,
                not_after: leaf.not_after,
                chain_not_after: leaf.not_after,
                expired: false,
                sans: leaf.sans,
            }
        });
        Side { known, identity, id: short_node(identity), traffic: traffic_of(&known.report), peer }
    }

    fn standing(&self, about: &'static str, now: UnixTime) -> Step {
        let detail = &self.known.detail;
        let node = detail.node.clone().unwrap_or_default();
        let verdict = match NodeState::of(&node, now) {
            NodeState::Revoked
            | NodeState::CertificateRevoked
            | NodeState::Expired
            | NodeState::Untrusted
            | NodeState::Refused => Verdict::No,
            NodeState::Away => Verdict::Unknown,
            NodeState::Overdue if self.known.report.left_at.is_some() => Verdict::Unknown,
            NodeState::Ok | NodeState::Overdue | NodeState::InUseTwice | NodeState::LaterGeneration => {
                Verdict::Yes
            }
        };
        Step {
            hint: next_step(detail, now),
            ..step(about, verdict, format!("{}: {}", self.id, state_text(detail, now)))
        }
    }

    fn endpoints(&self, dialed: bool) -> impl Iterator<Item = &'a v1::Endpoint> + use<'a> {
        self.traffic
            .as_ref()
            .ok()
            .copied()
            .into_iter()
            .flat_map(|traffic| &traffic.endpoints)
            .filter(move |one| one.dialed == dialed)
    }

    fn links_with(&self, other: &'a str, dialed: bool) -> impl Iterator<Item = &'a v1::Link> + use<'a> {
        let all = self.traffic.as_ref().ok().copied().into_iter().flat_map(|traffic| &traffic.links);
        all.filter(move |link| link.dialed == dialed && link.peer == other)
    }

    /// Returns the verdict for something that the node's report lacks.
    fn if_absent(&self) -> Verdict {
        if self.traffic.as_ref().is_ok_and(|traffic| !traffic.incomplete) {
            Verdict::No
        } else {
            Verdict::Unknown
        }
    }
}

struct Pair<'a> {
    caller: Side<'a>,
    server: Side<'a>,
    now: UnixTime,
}

impl Pair<'_> {
    /// Returns the steps of each route: each peer entry of the caller, with each listener that it may lead to.
    fn routes(&self) -> Vec<Vec<Step>> {
        let entries = self.caller.endpoints(true).filter(|entry| entry.peer == self.server.identity);
        let mut entries: Vec<Option<&v1::Endpoint>> = entries.map(Some).collect();
        if entries.is_empty() {
            let absent = self.entry_step(
                None,
                self.server.links_with(self.caller.identity, false).any(|link| link.accepted > 0),
            );
            // Without an entry, no listener matters.
            if absent.verdict == Verdict::No && self.server.endpoints(false).count() > 1 {
                return vec![vec![absent]];
            }
            entries.push(None);
        }
        let mut routes = Vec::new();
        for entry in entries {
            let listeners = self.listeners_for(entry);
            let listeners: Vec<Option<&v1::Endpoint>> =
                if listeners.is_empty() { vec![None] } else { listeners.into_iter().map(Some).collect() };
            routes.extend(listeners.into_iter().map(|listener| self.route(entry, listener)));
        }
        routes
    }

    /// Returns the listeners at the port that `entry` dials. If there is none, the port may be translated on the way.
    fn listeners_for(&self, entry: Option<&v1::Endpoint>) -> Vec<&v1::Endpoint> {
        let all = || self.server.endpoints(false);
        let Some(entry) = entry else { return all().collect() };
        let has_port = |one: &&v1::Endpoint| port(one) == port(entry);
        let has_transport = |one: &&v1::Endpoint| one.transport == entry.transport;
        let choices: [Vec<&v1::Endpoint>; 4] = [
            all().filter(has_port).filter(has_transport).collect(),
            all().filter(has_port).collect(),
            all().filter(has_transport).collect(),
            all().collect(),
        ];
        choices.into_iter().find(|choice| !choice.is_empty()).unwrap_or_default()
    }

    fn route(&self, entry: Option<&v1::Endpoint>, listener: Option<&v1::Endpoint>) -> Vec<Step> {
        let dialed = self
            .caller
            .links_with(self.server.identity, true)
            .filter(|link| entry.is_none_or(|entry| entry.name == link.name));
        let served = self
            .server
            .links_with(self.caller.identity, false)
            .filter(|link| listener.is_none_or(|one| one.name == link.name));
        let links: Vec<&v1::Link> = dialed.chain(served).collect();
        let has_arrived = links.iter().any(|link| !link.dialed && (link.accepted > 0 || link.live > 0));
        let mut steps =
            vec![self.entry_step(entry, has_arrived), self.listener_step(entry, listener, has_arrived)];
        steps.extend(listener.map(|listener| self.allow_step(listener)));
        steps.extend(listener.and_then(|listener| certificate_step(listener, &self.server, &self.caller)));
        steps.extend(entry.and_then(|entry| certificate_step(entry, &self.caller, &self.server)));
        steps.extend(self.attempts_step(&links, worst(&steps)));
        steps
    }

    fn entry_step(&self, entry: Option<&v1::Endpoint>, has_arrived: bool) -> Step {
        let (from, to) = (&self.caller.id, &self.server.id);
        match (entry, &self.caller.traffic) {
            (Some(v1::Endpoint { name, transport, address, .. }), _) => step(
                "peer",
                Verdict::Yes,
                format!("peer `{name}` of {from} dials {address} over {transport}"),
            ),
            (None, Err(_)) if has_arrived => {
                step("peer", Verdict::Yes, format!("{from} sends no report, but has connected to {to}"))
            }
            (None, Err(why)) => step("peer", Verdict::Unknown, why.clone()),
            (None, Ok(_)) if has_arrived => step(
                "peer",
                Verdict::Unknown,
                format!("{from} has no peer entry for {to} now, but has connected to it"),
            ),
            (None, Ok(_)) => Step {
                hint: Some(format!("add an item with `id: {}` to `peers` of {from}", self.server.identity)),
                ..step("peer", self.caller.if_absent(), format!("{from} has no peer entry for {to}"))
            },
        }
    }

    fn listener_step(
        &self,
        entry: Option<&v1::Endpoint>,
        listener: Option<&v1::Endpoint>,
        has_arrived: bool,
    ) -> Step {
        let to = &self.server.id;
        let Some(listener) = listener else {
            let text =
                self.server.traffic.clone().map_or_else(|why| why, |_| format!("{to} has no listener"));
            return step("listener", self.server.if_absent(), text);
        };
        let text = format!(
            "listener `{}` of {to} is at {} over {}",
            listener.name, listener.address, listener.transport
        );
        match entry {
            Some(entry) if entry.transport != listener.transport => Step {
                hint: Some("configure the same `transport` on both sides".to_owned()),
                ..step("listener", Verdict::No, format!("{text}, and not over {}", entry.transport))
            },
            Some(entry) if port(entry) != port(listener) && !has_arrived => Step {
                hint: Some(
                    "correct the peer's `address`, unless the port is translated on the way".to_owned(),
                ),
                ..step("listener", Verdict::Unknown, format!("{text}, and none is at port {}", port(entry)))
            },
            Some(entry) if !has_arrived && is_bound_elsewhere(entry, listener) => Step {
                hint: Some("correct one of the addresses, unless it is translated on the way".to_owned()),
                ..step("listener", Verdict::Unknown, format!("{text}, and not at {}", entry.address))
            },
            _ => step("listener", Verdict::Yes, text),
        }
    }

    fn allow_step(&self, listener: &v1::Endpoint) -> Step {
        let (from, name) = (&self.caller.id, &listener.name);
        let Some((allow, peer)) =
            listener.allow.as_ref().and_then(condition_from_wire).zip(self.caller.peer.as_ref())
        else {
            return step("allow", Verdict::Unknown, format!("the report does not have `allow` of `{name}`"));
        };
        let names = OtherNames::default();
        let caller = caller_of(peer, &names);
        let (is_allowed, reason) = decide(&allow, &caller);
        match is_allowed {
            true => step("allow", Verdict::Yes, format!("listener `{name}` allows {from}: {reason}")),
            false => {
                // An end-to-end session or a bearer token may add to the certificate.
                let may_follow = allow.judge(&Caller::verified(peer)) == certus_pki::Verdict::Awaited;
                let verdict = if may_follow { Verdict::Unknown } else { Verdict::No };
                let hint = format!(
                    "on {}, add `{}` to `allow` of listener `{name}`, and reload",
                    self.server.id, self.caller.identity
                );
                Step {
                    hint: Some(hint),
                    ..step(
                        "allow",
                        verdict,
                        format!("listener `{name}` does not allow the certificate of {from}: {reason}"),
                    )
                }
            }
        }
    }

    /// Returns false if the connections in the last reports have ended since.
    fn are_both_up(&self) -> bool {
        [&self.caller, &self.server].iter().all(|side| side.standing("", self.now).verdict == Verdict::Yes)
    }

    /// Describes the last attempts. `so_far` is the verdict of the configuration, which may have changed since.
    fn attempts_step(&self, links: &[&v1::Link], so_far: Verdict) -> Option<Step> {
        let reporter = |link: &v1::Link| if link.dialed { &self.caller.id } else { &self.server.id };
        let failed = links.iter().filter(|link| link.failing).filter_map(|link| {
            let failure = link.failures.first()?;
            Some((link, failure, explanation_from_wire(failure.why.clone()?)?))
        });
        // The server's link comes last, and has the reason.
        if let Some((link, failure, why)) =
            failed.max_by_key(|(_, failure, why)| (why.code != error_code::PEER_REJECTED_US, failure.last_at))
        {
            let when = at(failure.last_at).relative_to(self.now);
            let text = format!(
                "the last attempt failed {when}, says {}: {} {}",
                reporter(link),
                why.code,
                why.message
            );
            let is_judged_above =
                super::flows::is_refusal(why.code) || why.code == error_code::TRANSPORT_DIFFERS;
            return Some(match so_far {
                Verdict::Yes if is_judged_above => Step {
                    hint: Some(
                        "the steps above do not explain that. If you have changed something since, try again"
                            .to_owned(),
                    ),
                    ..step("attempts", Verdict::Unknown, text)
                },
                Verdict::No => step("attempts", Verdict::No, text),
                _ => Step {
                    hint: Some(format!("`certus node failures {}` has the details", reporter(link))),
                    ..step("attempts", Verdict::No, text)
                },
            });
        }
        let used = links
            .iter()
            .filter(|link| link.accepted > 0 || link.live > 0)
            .max_by_key(|link| (!link.dialed, link.last_at));
        let text = match used.filter(|_| so_far != Verdict::No) {
            Some(link) if link.live > 0 && self.are_both_up() => {
                format!("{} open, says {}", count(link.live.into(), "connection"), reporter(link))
            }
            Some(link) => format!(
                "the last connection was made {}, says {}",
                at(link.last_at).relative_to(self.now),
                reporter(link)
            ),
            None if so_far == Verdict::No => return None,
            None => return Some(step("attempts", Verdict::Unknown, UNTESTED.to_owned())),
        };
        Some(step("attempts", Verdict::Yes, text))
    }
}

/// Returns a step if `endpoint` of `owner` does not take the certificate of `other`, or may not.
fn certificate_step(endpoint: &v1::Endpoint, owner: &Side<'_>, other: &Side<'_>) -> Option<Step> {
    let name = format!("`{}` of {}", endpoint.name, owner.id);
    if endpoint.other_trust {
        let text = format!("{name} has its own certificate or roots, or no mutual TLS");
        return Some(step("certificate", Verdict::Unknown, text));
    }
    let required = endpoint.required_sans.iter().filter_map(|name| name.parse().ok()).collect();
    let keys =
        KeyPolicy::from_names(endpoint.key_types.iter().map(String::as_str)).unwrap_or(KeyPolicy::any());
    let policy = AcceptPolicy::new(Allow::Anyone).requiring(required).with_keys(keys);
    let why = policy.check_caller(&caller_of(other.peer.as_ref()?, &OtherNames::default())).err()?.explain();
    let text = format!("{name} refuses the certificate of {}: {}", other.id, why.message);
    Some(Step { hint: why.hint, ..step("certificate", Verdict::No, text) })
}

fn caller_of<'a>(peer: &'a Peer, names: &'a OtherNames) -> Caller<'a> {
    let mut caller = Caller::known(Some(peer), AgentProof::Absent);
    caller.names = Some(names);
    caller
}

fn port(endpoint: &v1::Endpoint) -> &str {
    endpoint.address.rsplit(':').next().unwrap_or_default()
}

fn is_bound_elsewhere(entry: &v1::Endpoint, listener: &v1::Endpoint) -> bool {
    let ip = |one: &v1::Endpoint| Some(one.address.parse::<std::net::SocketAddr>().ok()?.ip());
    ip(entry).zip(ip(listener)).is_some_and(|(dialed, bound)| dialed != bound && !bound.is_unspecified())
}

/// Returns whether `allow` accepts `caller`, and the condition that decides it.
fn decide(allow: &Allow, caller: &Caller<'_>) -> (bool, String) {
    let holds = |one: &&Allow| one.judge(caller) == certus_pki::Verdict::Yes;
    let is_allowed = holds(&allow);
    let reason = match allow {
        _ if allow.is_nobody() => "it allows nobody".to_owned(),
        Allow::Any(ones) => match ones.iter().find(holds) {
            Some(one) => decide(one, caller).1,
            None => ones.iter().map(|one| decide(one, caller).1).collect::<Vec<_>>().join("; "),
        },
        Allow::All(ones) => match ones.iter().find(|one| !holds(one)) {
            Some(one) => decide(one, caller).1,
            None => format!("`{allow}` matches"),
        },
        Allow::Not(one) if holds(&&**one) => format!("`{allow}` excludes it"),
        _ if is_allowed => format!("`{allow}` matches"),
        _ => format!("`{allow}` does not match"),
    };
    (is_allowed, reason)
}
