//! One side of an explanation: its standing, its certificate, and its report.

use certus_pki::{AgentProof, Caller, CertId, Certificate, ClusterName, OtherNames, Peer, Sha256, UnixTime};
use certus_wire::traffic::SSH;
use certus_wire::v1;

use super::endpoint::Endpoint;
use super::verdict::{Step, Verdict};
use crate::view::format::short_node;
use crate::view::judgement::{Contact, Node};
use crate::view::node::{next_step, state_text, traffic_of};
use crate::view::node_state::{NodeState, facts_of};
use crate::view::workload::Workload;

/// All that the managers know of one party.
#[derive(Clone, Debug)]
pub enum Known {
    /// A node.
    Node {
        /// Its record.
        detail: Box<v1::NodeDetail>,
        /// Its newest certificate, DER.
        certificate: Vec<u8>,
        /// Its last report.
        report: v1::NodeReport,
    },
    /// A workload of this cluster.
    Workload(ClusterName, Workload),
}

pub(super) struct Party<'a> {
    pub(super) identity: &'a str,
    /// The short form of the identity.
    pub(super) id: String,
    pub(super) is_workload: bool,
    /// Its report, or why there is none.
    pub(super) traffic: Result<&'a v1::Traffic, String>,
    pub(super) listeners: Vec<Endpoint<'a>>,
    pub(super) entries: Vec<Endpoint<'a>>,
    /// Its SSH accounts.
    pub(super) accounts: Vec<Endpoint<'a>>,
    /// When its certificate was issued.
    pub(super) issued_at: i64,
    /// When it connected to its manager; zero if it has none.
    pub(super) connected_at: i64,
    /// The party as the other one's handshake sees it.
    pub(super) certified: Option<(Peer, OtherNames)>,
    standing: Step,
    is_expired: bool,
    /// True if only a revocation or a change of trust keeps it out.
    is_withdrawn: bool,
    /// Why it may accept such a party.
    pub(super) lacks_revocations: Option<&'static str>,
}

impl<'a> Party<'a> {
    pub(super) fn of(known: &'a Known, now: UnixTime) -> Party<'a> {
        match known {
            Known::Node { detail, certificate, report } => Party::of_node(detail, certificate, report, now),
            Known::Workload(cluster, workload) => Party::of_workload(cluster, workload, now),
        }
    }

    fn of_node(
        detail: &'a v1::NodeDetail,
        der: &[u8],
        report: &'a v1::NodeReport,
        now: UnixTime,
    ) -> Party<'a> {
        let node = detail.node.clone().unwrap_or_default();
        let identity = detail.node.as_ref().map_or("", |node| &node.identity);
        let id = short_node(identity);
        let conditions = facts_of(&node).conditions(now);
        let verdict = conditions.iter().map(|state| match state {
            NodeState::Revoked
            | NodeState::CertificateRevoked
            | NodeState::Expired
            | NodeState::Untrusted
            | NodeState::Refused => Verdict::No,
            NodeState::Away => Verdict::Unknown,
            NodeState::Ok
            | NodeState::Overdue
            | NodeState::InUseTwice
            | NodeState::LaterGeneration
            | NodeState::ConnectionKept
            | NodeState::CannotStore
            | NodeState::ReloadRefused
            | NodeState::ProgramFails => Verdict::Yes,
        });
        let verdict = match verdict.max().unwrap_or(Verdict::Yes) {
            Verdict::No if detail.has_unrecorded_cert => Verdict::Unknown,
            verdict => verdict,
        };
        let is_in_time = node.newest.as_ref().is_some_and(|cert| now.secs() <= cert.not_after);
        let lacks_revocations = match facts_of(&node) {
            Node { is_ahead: true, .. } => Some("ignores the revocations of these managers"),
            _ if detail.is_behind => Some("has not confirmed the latest trust update"),
            Node { contact: Contact::AsExpected, .. } => None,
            _ => Some("is connected to no manager, and may not know that"),
        };
        let standing = Step::new("", verdict, format!("{id}: {}", state_text(detail, now)));
        let traffic = traffic_of(report);
        let endpoints = |dialed| {
            let all = traffic.iter().flat_map(|traffic| &traffic.endpoints);
            Vec::from_iter(all.filter(|one| one.dialed == dialed).map(Endpoint::of))
        };
        let (accounts, listeners) = endpoints(false).into_iter().partition(|one| one.transport == SSH);
        Party {
            identity,
            id,
            is_workload: false,
            listeners,
            accounts,
            entries: endpoints(true),
            traffic,
            issued_at: node.newest.as_ref().map_or(0, |cert| cert.issued_at),
            connected_at: node.connected_since.unwrap_or_default(),
            certified: peer_of(der, identity).map(|peer| (peer, OtherNames::default())),
            standing: Step {
                hint: next_step(detail, now).filter(|_| standing.verdict != Verdict::Yes),
                ..standing
            },
            is_expired: conditions.contains(&NodeState::Expired),
            is_withdrawn: verdict == Verdict::No && is_in_time,
            lacks_revocations,
        }
    }

    fn of_workload(cluster: &ClusterName, workload: &'a Workload, now: UnixTime) -> Party<'a> {
        let id = format!("workload/{}", workload.name);
        let verdict = match workload.current(now).any(|cert| cert.fault.is_none()) {
            true => Verdict::Yes,
            false if workload.current(now).next().is_some() => Verdict::Unknown,
            false => Verdict::No,
        };
        let (text, hint) = workload.text(now);
        let cert = workload.current(now).next().or(workload.certs.first());
        let peer = cert.and_then(|cert| peer_of(&cert.der, &id));
        Party {
            identity: &workload.identity,
            is_workload: true,
            traffic: Err(format!("{id} does its own TLS, and sends no reports")),
            listeners: Vec::new(),
            entries: Vec::new(),
            accounts: Vec::new(),
            issued_at: cert.map_or(0, |cert| cert.issued_at),
            connected_at: 0,
            certified: peer.map(|peer| (peer, OtherNames::of_workload(cluster, &workload.name))),
            standing: Step { hint, ..Step::new("", verdict, format!("{id}: {text}")) },
            is_expired: false,
            is_withdrawn: verdict == Verdict::No && cert.is_some_and(|cert| now.secs() <= cert.not_after),
            lacks_revocations: Some("does its own TLS, and may read no CRL"),
            id,
        }
    }

    /// Returns whether its certificate is of any use with `other`.
    pub(super) fn standing(&self, about: &'static str, other: &Party<'_>) -> Step {
        let step = Step { about, ..self.standing.clone() };
        let has_grace = other.listeners.iter().chain(&other.entries).any(|one| one.settings.allows_expired);
        let doubt = match self.is_expired {
            true => has_grace.then_some("has `allow_expired`"),
            false => other.lacks_revocations.filter(|_| self.is_withdrawn),
        };
        let Some(doubt) = doubt else { return step };
        Step { verdict: Verdict::Unknown, text: format!("{}, but {} {doubt}", step.text, other.id), ..step }
    }

    /// Returns false if the connections in its last report have ended since.
    pub(super) fn is_up(&self) -> bool {
        self.standing.verdict == Verdict::Yes
    }

    /// Returns the party as a policy sees it after a handshake without an end-to-end session.
    pub(super) fn as_caller(&self) -> Option<Caller<'_>> {
        let (peer, names) = self.certified.as_ref()?;
        let mut caller = Caller::known(Some(peer), AgentProof::Absent);
        caller.names = Some(names);
        Some(caller)
    }

    pub(super) fn links(&self, dialed: bool) -> impl Iterator<Item = &'a v1::Link> + use<'a> {
        let all = self.traffic.as_ref().ok().copied().into_iter().flat_map(|traffic| &traffic.links);
        all.filter(move |link| link.dialed == dialed)
    }

    /// Returns the verdict for something that its report lacks.
    pub(super) fn if_absent(&self) -> Verdict {
        if self.traffic.as_ref().is_ok_and(|traffic| !traffic.incomplete) {
            Verdict::No
        } else {
            Verdict::Unknown
        }
    }
}

/// Returns the party `name` with this certificate, as a policy sees it.
pub fn peer_of(der: &[u8], name: &str) -> Option<Peer> {
    let leaf = Certificate::from_der(der).ok()?;
    // No policy looks at these hashes.
    let unused = Sha256::from_bytes([0; 32]);
    Some(Peer {
        identity: name.parse().ok(),
        subject: short_node(name),
        cert: CertId { issuer: unused, serial: leaf.serial },
        key_hash: leaf.key_hash(),
        key_type: leaf.public_key.key_type(),
        fingerprint: unused,
        root: unused,
        not_after: leaf.not_after,
        chain_not_after: leaf.not_after,
        expired: false,
        sans: leaf.sans,
    })
}
