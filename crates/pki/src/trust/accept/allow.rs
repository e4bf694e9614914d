//! The conditions of `allow`: their syntax, and their decisions about callers.

use std::fmt;

use super::{AgentProof, Caller};
use crate::base::hash::Sha256;
use crate::names::agent::AgentId;
use crate::names::name::{ClusterName, IdPattern, Role, SpiffeId};
use crate::names::service::{GroupName, ServiceName};
use crate::requests::csr_policy::NamePattern;
use crate::trust::verify::{Peer, Rejection};

/// A condition for callers, or a combination of conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Allow {
    /// Every caller that the layer below accepts, also one without an identity. Never a plaintext caller.
    Anyone,
    /// An identity that matches this pattern.
    Id(IdPattern),
    /// A certificate with a DNS name, IP address or URI that matches this pattern.
    Name(NamePattern),
    /// A worker of this cluster that is a member of this service. A listener or dialer fills in its own cluster; until then
    /// no caller matches.
    Service(ServiceName, Option<ClusterName>),
    /// A client of this cluster that is a member of this group. The cluster is filled in as for a service.
    Group(GroupName, Option<ClusterName>),
    /// A certificate with this common name, of a CA outside the cluster. `*` matches any characters.
    CommonName(String),
    /// The key with this SHA-256 of its SubjectPublicKeyInfo.
    Key(Sha256),
    /// The agent with this id.
    Agent(AgentId),
    /// A plaintext caller, if the listener accepts those.
    Plaintext,
    /// A caller with a bearer token for this subject, if the listener accepts tokens. `*` matches any characters.
    Bearer(String),
    /// One of these conditions holds. Without conditions, no caller matches.
    Any(Vec<Allow>),
    /// All of these conditions hold.
    All(Vec<Allow>),
    /// The caller is of a kind that the condition names, and the condition certainly does not hold. A caller with only
    /// a self-made key never matches, nor does a certificate with a name of the tested kind that cannot be compared.
    Not(Box<Allow>),
}

/// The decision about a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The caller matches.
    Yes,
    /// The caller does not match.
    No,
    /// The decision depends on the agent's id, which is not known yet.
    Awaited,
}

/// The result of one condition for a caller.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Yes,
    No,
    /// The result depends on the agent's id, which is not known yet.
    Awaited,
    /// The caller may be the one that the condition means: neither the condition nor its `not` holds.
    Unknown,
}

impl Allow {
    /// Decides whether `caller` matches.
    pub fn judge(&self, caller: &Caller<'_>) -> Verdict {
        match self.evaluate(caller) {
            Outcome::Yes => Verdict::Yes,
            Outcome::Awaited => Verdict::Awaited,
            Outcome::No | Outcome::Unknown => Verdict::No,
        }
    }

    fn evaluate(&self, caller: &Caller<'_>) -> Outcome {
        let of = Outcome::of;
        match self {
            Allow::Anyone => of(!caller.plaintext),
            Allow::Id(pattern) => caller.has_matching_identity(pattern),
            Allow::Name(pattern) => caller.has_matching_name(pattern),
            Allow::Service(_, None) | Allow::Group(_, None) => Outcome::Unknown,
            Allow::Group(name, Some(_)) => {
                of(self.names_kind_of(caller) && caller.peer.is_some_and(|peer| name.is_in(&peer.sans)))
            }
            Allow::Service(name, Some(_)) => {
                of(self.names_kind_of(caller) && caller.peer.is_some_and(|peer| name.is_in(&peer.sans)))
            }
            Allow::CommonName(pattern) => caller.has_matching_common_name(pattern),
            Allow::Key(key) => of(caller.peer.is_some_and(|peer| peer.key_hash == *key)),
            Allow::Agent(id) => match caller.agent {
                AgentProof::Awaited => Outcome::Awaited,
                // The agent may have left out its session.
                AgentProof::Absent if caller.peer.is_some() || caller.bearer.is_some() => Outcome::Unknown,
                AgentProof::Absent => Outcome::No,
                AgentProof::Is(actual) => of(actual == *id),
            },
            Allow::Plaintext => of(caller.plaintext),
            // The token arrives after the handshake, before an end-to-end session could begin.
            Allow::Bearer(subject) => match caller.bearer {
                Some(actual) => of(matches_subject(subject, actual)),
                None if caller.agent == AgentProof::Awaited => Outcome::Awaited,
                None => Outcome::No,
            },
            Allow::Any(ones) => ones.iter().map(|one| one.evaluate(caller)).fold(Outcome::No, Outcome::or),
            Allow::All(ones) => ones.iter().map(|one| one.evaluate(caller)).fold(Outcome::Yes, Outcome::and),
            Allow::Not(one) if one.mentions(&|one| one.names_kind_of(caller)) => one.evaluate(caller).not(),
            // A token or a session may show its kind later. Only an end-to-end session can tell the caller the
            // reason for a refusal.
            Allow::Not(one) if caller.agent == AgentProof::Awaited => {
                let may_follow = caller.peer.is_none() || one.mentions_agents() || one.mentions_bearers();
                if may_follow { Outcome::Awaited } else { Outcome::Unknown }
            }
            Allow::Not(_) => Outcome::Unknown,
        }
    }

    /// Returns true if `caller` is of the kind that this single condition names.
    fn names_kind_of(&self, caller: &Caller<'_>) -> bool {
        let is_node = |role, cluster: &Option<ClusterName>| {
            let node = caller.peer.and_then(|peer| peer.identity.as_ref());
            node.is_some_and(|node| node.role == role && Some(&node.cluster) == cluster.as_ref())
        };
        match self {
            Allow::Id(pattern) if pattern.role.is_none() && pattern.id.is_none() => caller.has_spiffe_id(),
            Allow::Id(pattern) => {
                let identity = caller.peer.and_then(|peer| peer.identity.as_ref());
                identity.is_some_and(|identity| identity.cluster == pattern.cluster)
            }
            // Operators can give any DNS name to an application, and so can the CA of another cluster.
            Allow::Service(_, cluster) => is_node(Role::Worker, cluster),
            // The permission level `operate` can give a worker any name, but cannot enrol a client.
            Allow::Group(_, cluster) => is_node(Role::Client, cluster),
            Allow::Name(pattern) if pattern.kind() == "uri" => caller.has_uri(),
            Allow::Name(_) | Allow::Key(_) | Allow::Plaintext => caller.peer.is_some(),
            Allow::CommonName(_) => caller.common_name().is_some(),
            // An agent's key is self-generated, so the excluded agent could just use a new one.
            Allow::Agent(_) => {
                matches!(caller.agent, AgentProof::Is(_))
                    && (caller.peer.is_some() || caller.bearer.is_some())
            }
            Allow::Bearer(_) => caller.bearer.is_some(),
            Allow::Anyone | Allow::Any(_) | Allow::All(_) | Allow::Not(_) => false,
        }
    }

    /// Returns the conditions for a node of `cluster`, whose services and groups they mean.
    #[must_use]
    pub fn in_cluster(&self, cluster: &ClusterName) -> Allow {
        let each = |ones: &[Allow]| ones.iter().map(|one| one.in_cluster(cluster)).collect();
        match self {
            Allow::Service(name, None) => Allow::Service(name.clone(), Some(cluster.clone())),
            Allow::Group(name, None) => Allow::Group(name.clone(), Some(cluster.clone())),
            Allow::Any(ones) => Allow::Any(each(ones)),
            Allow::All(ones) => Allow::All(each(ones)),
            Allow::Not(one) => Allow::Not(Box::new(one.in_cluster(cluster))),
            one => one.clone(),
        }
    }

    /// Returns the conditions for a listener that checks bearer tokens. There `any` means every valid token, so a caller
    /// without one matches only a condition that names it.
    #[must_use]
    pub fn requiring_tokens(&self) -> Allow {
        match self {
            Allow::Anyone => Allow::Bearer("*".to_owned()),
            Allow::Any(ones) => Allow::Any(ones.iter().map(Allow::requiring_tokens).collect()),
            Allow::All(ones) if ones.iter().all(|one| *one == Allow::Anyone) => {
                Allow::Anyone.requiring_tokens()
            }
            Allow::All(ones) => {
                let others = ones.iter().filter(|one| **one != Allow::Anyone);
                Allow::All(others.map(Allow::requiring_tokens).collect())
            }
            one => one.clone(),
        }
    }

    /// Checks that `caller` matches, or may still match when the agent's id is known.
    ///
    /// # Errors
    /// [`Rejection::NotAllowed`] with the caller and the accepted peers.
    pub fn check(&self, caller: &Caller<'_>) -> Result<(), Rejection> {
        match self.judge(caller) {
            Verdict::Yes | Verdict::Awaited => Ok(()),
            Verdict::No => {
                let actual = match (caller.peer, caller.agent) {
                    (Some(peer), _) => self.name_to_allow(caller, peer),
                    (None, AgentProof::Is(id)) if caller.bearer.is_none() => format!("agent:{id}"),
                    (None, _) if caller.plaintext => "plaintext".to_owned(),
                    (None, _) => match caller.bearer {
                        Some(subject) => format!("jwt:{subject}"),
                        None => "an unknown caller".to_owned(),
                    },
                };
                Err(Rejection::NotAllowed { came: actual, expected: self.to_string() })
            }
        }
    }

    /// Returns the name of a rejected peer. It shows the common name if that is the only one, or a condition is about it.
    fn name_to_allow(&self, caller: &Caller<'_>, peer: &Peer) -> String {
        let name = caller.name(peer);
        let is_asked = self.mentions(&|one| matches!(one, Allow::CommonName(_)));
        match caller.common_name() {
            None if is_asked && caller.names.is_some_and(|names| names.hides("cn")) => {
                format!("{name} (`cn:` never matches several common names, or an unprintable one)")
            }
            Some(common) if peer.sans.is_empty() && !caller.has_uri() => format!("cn:{common}"),
            Some(common) if is_asked => format!("{name} (cn:{common})"),
            _ => name,
        }
    }

    /// Returns true if a condition needs an agent's id.
    pub fn mentions_agents(&self) -> bool {
        self.mentions(&|one| matches!(one, Allow::Agent(_)))
    }

    /// Returns true if a condition needs a bearer token.
    pub fn mentions_bearers(&self) -> bool {
        self.mentions(&|one| matches!(one, Allow::Bearer(_)))
    }

    /// Returns true if a condition needs the membership of a service or a group.
    pub fn mentions_memberships(&self) -> bool {
        self.mentions(&|one| matches!(one, Allow::Service(..) | Allow::Group(..)))
    }

    /// Why [`Allow::negates_group_alone`] is a fault.
    pub const NEGATED_GROUP: &str = "`not` of a group needs another group beside it in `all`, because a person can leave all groups out of a login";

    /// Returns true if a caller without any group can match because of a `not` of a group.
    pub fn negates_group_alone(&self) -> bool {
        match self {
            Allow::Not(one) => one.mentions(&|one| matches!(one, Allow::Group(..))),
            Allow::Any(ones) => ones.iter().any(Allow::negates_group_alone),
            Allow::All(ones) => !self.requires_group() && ones.iter().any(Allow::negates_group_alone),
            _ => false,
        }
    }

    fn requires_group(&self) -> bool {
        match self {
            Allow::Any(ones) => ones.iter().all(Allow::requires_group),
            Allow::All(ones) => ones.iter().any(Allow::requires_group),
            one => matches!(one, Allow::Group(..)),
        }
    }

    /// Returns true if a plaintext caller can match.
    pub fn mentions_plaintext(&self) -> bool {
        self.mentions(&|one| matches!(one, Allow::Plaintext))
    }

    /// Returns true if every caller matches, as for a public listener.
    pub fn is_anyone(&self) -> bool {
        match self {
            Allow::Any(ones) => ones.iter().any(Allow::is_anyone),
            Allow::All(ones) => !ones.is_empty() && ones.iter().all(Allow::is_anyone),
            one => *one == Allow::Anyone,
        }
    }

    /// Returns true if no caller can match.
    pub fn is_nobody(&self) -> bool {
        matches!(self, Allow::Any(ones) if ones.is_empty())
    }

    /// Returns the single conditions, without their combinations.
    pub fn conditions(&self) -> Vec<&Allow> {
        match self {
            Allow::Any(ones) | Allow::All(ones) => ones.iter().flat_map(Allow::conditions).collect(),
            Allow::Not(one) => one.conditions(),
            one => vec![one],
        }
    }

    fn mentions(&self, what: &dyn Fn(&Allow) -> bool) -> bool {
        match self {
            Allow::Any(ones) | Allow::All(ones) => ones.iter().any(|one| one.mentions(what)),
            Allow::Not(one) => one.mentions(what),
            one => what(one),
        }
    }
}

/// Returns true if `subject` is `pattern` with any characters in the place of each `*`.
pub(super) fn matches_subject(pattern: &str, subject: &str) -> bool {
    let Some((first, after)) = pattern.split_once('*') else { return pattern == subject };
    let (middle, last) = after.rsplit_once('*').unwrap_or(("", after));
    let between = subject.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let rest =
        |between| middle.split('*').try_fold(between, |rest: &str, part| Some(rest.split_once(part)?.1));
    between.and_then(rest).is_some()
}

impl Outcome {
    pub(super) fn of(yes: bool) -> Outcome {
        if yes { Outcome::Yes } else { Outcome::No }
    }

    fn or(self, other: Outcome) -> Outcome {
        let any = |one| self == one || other == one;
        // A pending result may still become a match.
        let strongest = [Outcome::Yes, Outcome::Awaited, Outcome::Unknown].into_iter().find(|one| any(*one));
        strongest.unwrap_or(Outcome::No)
    }

    fn and(self, other: Outcome) -> Outcome {
        self.not().or(other.not()).not()
    }

    fn not(self) -> Outcome {
        match self {
            Outcome::Yes => Outcome::No,
            Outcome::No => Outcome::Yes,
            same => same,
        }
    }
}

impl From<IdPattern> for Allow {
    fn from(pattern: IdPattern) -> Allow {
        Allow::Id(pattern)
    }
}

impl From<SpiffeId> for Allow {
    fn from(identity: SpiffeId) -> Allow {
        Allow::Id(identity.into())
    }
}

impl std::str::FromStr for Allow {
    type Err = AllowError;

    /// Reads one condition: `any`, `plaintext`, a SPIFFE ID or pattern, or a value after `service:`, `group:`,
    /// `dns:`, `ip:`, `uri:`, `cn:`, `key:` (64 hexadecimal digits), `agent:` or `jwt:`.
    fn from_str(text: &str) -> Result<Allow, AllowError> {
        let bad = |why: &dyn fmt::Display| AllowError {
            came: crate::names::name::shown(text),
            why: why.to_string(),
        };
        if text == "any" {
            return Ok(Allow::Anyone);
        }
        if text == "plaintext" {
            return Ok(Allow::Plaintext);
        }
        if text.starts_with("spiffe://") {
            // A workload has no identity of a node, so its URI is compared.
            if let Some(pattern) =
                text.parse().ok().filter(|uri: &NamePattern| uri.workload_cluster().is_some())
            {
                return Ok(Allow::Name(pattern));
            }
            return text.parse::<IdPattern>().map(Allow::Id).map_err(|error| {
                let is_prefix = text.ends_with('*') && !text.ends_with("/*");
                if is_prefix && text.parse::<NamePattern>().is_ok() {
                    let shown = crate::names::name::shown(text);
                    bad(&format!("{error}; to allow all ids with this prefix, write uri:{shown}"))
                } else {
                    bad(&error)
                }
            });
        }
        let Some((kind, value)) = text.split_once(':') else { return Err(bad(&FORMS)) };
        match kind {
            "dns" | "ip" | "uri" => {
                let pattern: NamePattern = value.parse().map_err(|error| bad(&error))?;
                if pattern.kind() == kind { Ok(Allow::Name(pattern)) } else { Err(bad(&FORMS)) }
            }
            "cn" if value.starts_with("spiffe:") => {
                Err(bad(&"a SPIFFE ID is not a common name: leave out `cn:`"))
            }
            "cn" if value.starts_with("CN=") || value.trim() != value => {
                Err(bad(&"write the name alone, directly after `cn:`"))
            }
            "cn" if !value.is_empty() && !value.contains(char::is_control) => {
                Ok(Allow::CommonName(value.to_owned()))
            }
            "service" => value.parse().map(|name| Allow::Service(name, None)).map_err(|error| bad(&error)),
            "group" => value.parse().map(|name| Allow::Group(name, None)).map_err(|error| bad(&error)),
            "serviceaccount" => {
                let forms = || bad(&"expected serviceaccount:NAMESPACE/NAME, or serviceaccount:NAMESPACE/*");
                let (namespace, name) = value
                    .split_once('/')
                    .filter(|(namespace, name)| !namespace.contains(['.', '*']) && !name.is_empty())
                    .ok_or_else(forms)?;
                let name =
                    if name == "*" { "" } else { name.split_once('*').map_or(Ok(name), |_| Err(forms()))? };
                // A pod's certificate has its account as this DNS name.
                format!("{name}.{namespace}.serviceaccount").parse().map(Allow::Name).map_err(|_| forms())
            }
            "key" => value.parse().map(Allow::Key).map_err(|error| bad(&error)),
            "agent" => value.parse().map(Allow::Agent).map_err(|error| bad(&error)),
            "jwt" if !value.is_empty() && !value.contains(char::is_control) => {
                Ok(Allow::Bearer(value.to_owned()))
            }
            _ => Err(bad(&FORMS)),
        }
    }
}

const NONE_ALLOWED: &str = "none: no peer is allowed";
const FORMS: &str = "expected any, plaintext, service:NAME, group:NAME, spiffe://CLUSTER/ROLE/ID, dns:NAME, ip:ADDRESS, \
                     uri:URI, cn:NAME, serviceaccount:NAMESPACE/NAME, key:HEX, agent:HEX or jwt:SUBJECT";

impl fmt::Display for Allow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |f: &mut fmt::Formatter<'_>, ones: &[Allow], word: &str| {
            for (index, one) in ones.iter().enumerate() {
                if index > 0 {
                    write!(f, " {word} ")?;
                }
                match one {
                    Allow::Any(inner) | Allow::All(inner) if inner.len() > 1 => write!(f, "({one})")?,
                    one => write!(f, "{one}")?,
                }
            }
            Ok(())
        };
        match self {
            Allow::Anyone => f.write_str("any"),
            Allow::Id(pattern) => write!(f, "{pattern}"),
            Allow::Name(pattern) => write!(f, "{}:{pattern}", pattern.kind()),
            Allow::Service(name, _) => write!(f, "{}{name}", ServiceName::PREFIX),
            Allow::Group(name, _) => write!(f, "{}{name}", GroupName::PREFIX),
            Allow::CommonName(name) => write!(f, "cn:{name}"),
            Allow::Key(key) => write!(f, "key:{key}"),
            Allow::Agent(id) => write!(f, "agent:{id}"),
            Allow::Plaintext => f.write_str("plaintext"),
            Allow::Bearer(subject) => write!(f, "jwt:{subject}"),
            Allow::Any(ones) if ones.is_empty() => f.write_str(NONE_ALLOWED),
            Allow::Any(ones) => joined(f, ones, "or"),
            Allow::All(ones) => joined(f, ones, "and"),
            Allow::Not(one) => match &**one {
                Allow::Anyone => f.write_str(NONE_ALLOWED),
                Allow::Any(_) | Allow::All(_) => write!(f, "not ({one})"),
                one => write!(f, "not {one}"),
            },
        }
    }
}

/// Text that is not a condition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid `allow` entry `{came}`: {why}")]
pub struct AllowError {
    /// The text.
    pub came: String,
    /// The reason.
    pub why: String,
}
