//! The queue of requests that wait at this manager for an operator's approval.
//!
//! The queue is in memory and bounded: unauthenticated requests never reach the replicated log (I6).

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use aws_lc_rs::rand::fill;
use certus_pki::defaults::APPROVAL_WITHIN;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{NodeId, Role, Serial, Sha256, UnixTime, error_code};
use certus_wire::v1;
use parking_lot::Mutex;

use crate::throttle::rate_limit::Network;

/// Letters that are neither vowels nor mistaken for others (RFC 8628 6.1).
const LETTERS: &[u8; 20] = b"BCDFGHJKLMNPQRSTVWXZ";
/// The letters of a code: 34 bits, and a wrong guess is seen by an operator.
const CODE_LETTERS: usize = 8;
/// The maximum number of unauthenticated requests, in total and for one network. A flood from one network
/// leaves room for others.
const UNAUTHENTICATED_MAX: usize = 1_000;
const UNAUTHENTICATED_PER_NETWORK_MAX: usize = 16;
/// The maximum number of requests from nodes that prove their last key: a whole fleet may have expired while
/// it was off.
const NODES_MAX: usize = 20_000;
/// The seconds between an applicant's polls while the queue is short.
const POLL_INTERVAL_SECS: u32 = 3;
/// The polls that a manager answers in a second. With more requests, each is told to poll less often.
const ANSWERS_PER_SECOND: usize = 50;

/// The requests by the key that is to be admitted.
#[derive(Default)]
pub struct ApprovalQueue(pub Mutex<HashMap<Sha256, Pending>>);

/// A request.
#[derive(Clone)]
pub struct Pending {
    pub(crate) code: String,
    pub applicant: Applicant,
    since: UnixTime,
    last_poll_at: UnixTime,
    expires_at: Instant,
    decision: Option<Decision>,
}

/// An operator's decision on a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Decision {
    /// Approved requests are kept until they expire, so that a second operator sees the first one's approval.
    Approved,
    Refused,
}

/// The machine that requests approval.
#[derive(Clone)]
pub struct Applicant {
    pub key: Sha256,
    pub role: Role,
    pub id: NodeId,
    /// The machine's name, as the machine reports it.
    pub machine: String,
    pub address: SocketAddr,
    /// The key of an earlier certificate that it holds.
    pub former: Option<FormerKey>,
    /// The proof that `former` gave at the last poll. It selects the queue's limit, and grants nothing.
    pub proof: Proof,
    /// The signing root at the time of the last poll.
    pub root: Sha256,
}

/// A key whose possession a request has proven.
#[derive(Clone, Copy)]
pub struct FormerKey {
    pub key: Sha256,
    /// The serial of its certificate, according to the request.
    pub serial: Option<Serial>,
}

/// The relation of an applicant's keys to the node whose id it requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The applicant has only a new key.
    None,
    /// The applicant holds the node's last key.
    LastKey,
    /// The applicant holds an older key. The node has renewed or was replaced since, so this is a copy, an
    /// old backup, or the replaced machine.
    OlderKey,
}

/// The reply to an applicant.
pub struct PollReply {
    pub code: String,
    /// True if this poll created the request and its code.
    pub is_new: bool,
    pub again_in_secs: u32,
    pub until: UnixTime,
}

impl ApprovalQueue {
    /// Adds a request, or finds the pending one with the same key.
    ///
    /// # Errors
    /// An operator refused the request, or the queue is full.
    pub fn submit(&self, applicant: Applicant, now: UnixTime) -> Result<PollReply, Diagnostic> {
        let instant = Instant::now();
        let mut requests = self.0.lock();
        requests.retain(|_, pending| pending.expires_at > instant);
        let again_in_secs = POLL_INTERVAL_SECS
            + u32::try_from(requests.len() / ANSWERS_PER_SECOND).unwrap_or(POLL_INTERVAL_SECS);
        let life = Duration::from_secs(APPROVAL_WITHIN.secs().into());
        let is_same = |pending: &&mut Pending| {
            (pending.applicant.role, &pending.applicant.id) == (applicant.role, &applicant.id)
                && pending.decision != Some(Decision::Approved)
        };
        if let Some(pending) = requests.get_mut(&applicant.key).filter(is_same) {
            if pending.decision == Some(Decision::Refused) {
                return Err(refused(&pending.applicant));
            }
            pending.last_poll_at = now;
            pending.applicant.root = applicant.root;
            // A node polls until an operator answers, so its request is extended. A person has to start
            // again.
            if pending.applicant.proof == Proof::LastKey && applicant.proof == Proof::LastKey {
                pending.expires_at = instant + life;
            }
            let left = pending.expires_at.saturating_duration_since(instant).as_secs();
            let until = UnixTime::from_secs(now.secs() + i64::try_from(left).unwrap_or_default());
            return Ok(PollReply { code: pending.code.clone(), is_new: false, again_in_secs, until });
        }
        check_capacity(&requests, &applicant)?;
        let code = loop {
            let code = random_code()?;
            if requests.values().all(|pending| pending.code != code) {
                break code;
            }
        };
        let key = applicant.key;
        let until = now.plus(APPROVAL_WITHIN);
        let expires_at = instant + life;
        let decision = None;
        requests.insert(
            key,
            Pending { code: code.clone(), applicant, since: now, last_poll_at: now, expires_at, decision },
        );
        Ok(PollReply { code, is_new: true, again_in_secs, until })
    }

    /// Returns the requests that have not expired and were not refused.
    pub fn list(&self) -> Vec<Pending> {
        let now = Instant::now();
        let requests = self.0.lock();
        let is_listed =
            |pending: &&Pending| pending.expires_at > now && pending.decision != Some(Decision::Refused);
        requests.values().filter(is_listed).cloned().collect()
    }

    /// Returns the number of requests that no operator has answered.
    pub fn unanswered(&self) -> usize {
        let now = Instant::now();
        self.0
            .lock()
            .values()
            .filter(|pending| pending.expires_at > now && pending.decision.is_none())
            .count()
    }

    /// Refuses the request with this code. The requester learns of it at its next poll.
    pub fn refuse(&self, code: &str) {
        let mut requests = self.0.lock();
        let found = requests.values_mut().filter(|pending| pending.code == code);
        found.for_each(|found| found.decision = Some(Decision::Refused));
    }

    /// Records that an operator has approved this key. The request no longer counts towards the limits.
    pub fn approved(&self, key: &Sha256) {
        if let Some(pending) = self.0.lock().get_mut(key) {
            pending.decision = Some(Decision::Approved);
        }
    }

    /// Removes a request whose code cannot be approved any more.
    pub fn remove(&self, key: &Sha256) {
        self.0.lock().remove(key);
    }
}

impl Pending {
    /// Converts the request to the protocol's message, with its current `proof`.
    pub fn to_wire(&self, proof: Proof) -> v1::Waiting {
        let Applicant { key, role, id, machine, address, .. } = &self.applicant;
        v1::Waiting {
            code: self.code.clone(),
            role: role.to_string(),
            id: id.to_string(),
            machine: machine.clone(),
            address: address.to_string(),
            since: self.since.secs(),
            key_hash: key.as_bytes().to_vec(),
            known: proof == Proof::LastKey,
            older_key: proof == Proof::OlderKey,
            approved_by: String::new(),
            asked: self.last_poll_at.secs(),
            refusal: None,
        }
    }
}

fn check_capacity(requests: &HashMap<Sha256, Pending>, applicant: &Applicant) -> Result<(), Diagnostic> {
    let is_node = |applicant: &Applicant| applicant.proof == Proof::LastKey;
    let same_class = || {
        let waiting = requests.values().filter(|pending| pending.decision != Some(Decision::Approved));
        waiting.filter(|pending| is_node(&pending.applicant) == is_node(applicant))
    };
    let network = Network::of(applicant.address.ip());
    let from_network =
        || same_class().filter(|pending| Network::of(pending.applicant.address.ip()) == network).count();
    let is_full = match is_node(applicant) {
        true => same_class().count() >= NODES_MAX,
        false => {
            same_class().count() >= UNAUTHENTICATED_MAX || from_network() >= UNAUTHENTICATED_PER_NETWORK_MAX
        }
    };
    if !is_full {
        return Ok(());
    }
    let message = "too many requests wait for an operator's approval";
    Err(Diagnostic::new(error_code::RATE_LIMITED, message)
        .fact("network", network)
        .hint("try again in some minutes, or use a token: certus token create"))
}

fn refused(applicant: &Applicant) -> Diagnostic {
    let message = format!("an operator refused to enrol {}/{}", applicant.role, applicant.id);
    Diagnostic::new(error_code::PERMISSION_DENIED, message).hint("ask the operator")
}

fn random_code() -> Result<String, Diagnostic> {
    let mut code = String::with_capacity(CODE_LETTERS);
    while code.len() < CODE_LETTERS {
        let mut byte = [0];
        fill(&mut byte)
            .map_err(|_| Diagnostic::new(error_code::UNAVAILABLE, "the system gave no randomness"))?;
        // 240 is the largest multiple of 20: above it, some letters would be more likely.
        if byte[0] < 240 {
            code.push(char::from(LETTERS[usize::from(byte[0]) % LETTERS.len()]));
        }
    }
    Ok(code)
}

/// Normalises a code as people type it: `kmxp-3frt` is the same code as `KMXP3FRT`.
pub fn code_of(text: &str) -> Option<String> {
    let letters: String = text.chars().filter(|c| !matches!(c, '-' | ' ')).collect();
    let letters = letters.to_ascii_uppercase();
    let is_code = letters.len() == CODE_LETTERS && letters.bytes().all(|letter| LETTERS.contains(&letter));
    is_code.then_some(letters)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixTime = UnixTime::from_secs(1_800_000_000);

    fn applicant(number: u32, address: &str, proof: Proof) -> Applicant {
        Applicant {
            key: Sha256::of(&number.to_be_bytes()),
            role: Role::Client,
            id: format!("x-{number}").parse().unwrap(),
            machine: "laptop".to_owned(),
            address: format!("{address}:1000").parse().unwrap(),
            former: None,
            proof,
            root: Sha256::of(b"root"),
        }
    }

    #[test]
    fn the_same_key_keeps_its_code_until_it_is_refused() {
        let queue = ApprovalQueue::default();
        let submit = |number| queue.submit(applicant(number, "10.0.0.1", Proof::None), NOW);
        let first = submit(1).ok().unwrap();
        assert_eq!(code_of(&first.code.to_lowercase()), Some(first.code.clone()));
        assert_eq!(submit(1).ok().unwrap().code, first.code);
        assert_ne!(submit(2).ok().unwrap().code, first.code);
        assert_eq!(queue.list().len(), 2);
        queue.refuse(&first.code);
        assert_eq!(queue.list().len(), 1);
        assert_eq!(submit(1).err().unwrap().code, error_code::PERMISSION_DENIED);
    }

    #[test]
    fn an_approved_request_stays_listed_and_takes_no_place() {
        let queue = ApprovalQueue::default();
        let submit = |number| queue.submit(applicant(number, "10.0.0.1", Proof::None), NOW);
        let codes: Vec<String> = (0..16).map(|number| submit(number).ok().unwrap().code).collect();
        assert!(submit(16).is_err(), "its network has no more places");
        queue.approved(&applicant(3, "10.0.0.1", Proof::None).key);
        assert!(submit(16).is_ok());
        assert!(queue.list().iter().any(|waiting| waiting.code == codes[3]));
        queue.approved(&applicant(4, "10.0.0.1", Proof::None).key);
        assert_ne!(submit(4).ok().unwrap().code, codes[4], "one who asks again needs another approval");
    }

    #[test]
    fn i6_a_flood_from_one_network_leaves_room_for_others_and_for_nodes() {
        let queue = ApprovalQueue::default();
        let asked =
            |number: u32, address: &str, proof| queue.submit(applicant(number, address, proof), NOW).is_ok();
        let flood = (0..5_000).filter(|number| asked(*number, "10.0.0.1", Proof::None)).count();
        assert_eq!(flood, UNAUTHENTICATED_PER_NETWORK_MAX);
        assert!(!asked(5_001, "10.0.0.1", Proof::OlderKey), "anybody may have an old copy");
        assert!(asked(6_000, "10.0.9.1", Proof::None) && asked(6_001, "10.0.0.1", Proof::LastKey));
    }

    #[test]
    fn codes_are_read_as_people_type_them() {
        assert_eq!(code_of("kmxp-tfrt").as_deref(), Some("KMXPTFRT"));
        assert_eq!(code_of("KMXP TFRT").as_deref(), Some("KMXPTFRT"));
        for other in ["web-1", "KMXPTFR", "KMXPTFRTT", "AEIOUAEI"] {
            assert_eq!(code_of(other), None, "{other}");
        }
    }
}
