//! The accept policy: which verified peers a listener or dialer accepts.
//!
//! The policy decides by names, keys and the grace for expired certificates. `verify` decides whether a chain
//! is trusted.

#[doc(hidden)]
pub mod access;
mod allow;
mod key_policy;

use crate::base::time::Lifetime;
use crate::names::agent::AgentId;
use crate::names::alt_name::{AltName, San};
use crate::names::name::{ClusterName, IdPattern};
use crate::names::node_subject::NodeSubject;
use crate::requests::csr_policy::NamePattern;
use crate::trust::verify::{OtherNames, Peer, Rejection, VerifiedPeer};

use crate::names::alt_name::is_for;
use allow::Outcome;
pub use allow::{Allow, AllowError, Verdict};
pub use key_policy::{KeyKindError, KeyPolicy};

/// The policy that selects which verified peers are accepted.
///
/// ```
/// use certus_pki::accept::{AcceptPolicy, Allow};
///
/// let web: Allow = "spiffe://prod/worker/web-1".parse()?;
/// let office: Allow = "ip:10.0.0.0/8".parse()?;
/// let accept = AcceptPolicy::new(Allow::All(vec![web, Allow::Not(Box::new(office))]));
/// assert_eq!(accept.allow().to_string(), "spiffe://prod/worker/web-1 and not ip:10.0.0.0/8");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcceptPolicy {
    allow: Allow,
    required_sans: Vec<NamePattern>,
    server_name: Option<San>,
    keys: KeyPolicy,
    grace: Option<Lifetime>,
}

impl AcceptPolicy {
    /// Accepts the peers that `allow` matches, with any supported key type.
    pub fn new(allow: Allow) -> AcceptPolicy {
        AcceptPolicy {
            allow,
            required_sans: Vec::new(),
            server_name: None,
            keys: KeyPolicy::any(),
            grace: None,
        }
    }

    /// Accepts identities that match one of the patterns. Without patterns, no peer is accepted.
    pub fn only(patterns: Vec<IdPattern>) -> AcceptPolicy {
        AcceptPolicy::new(Allow::Any(patterns.into_iter().map(Allow::Id).collect()))
    }

    /// Accepts every identity of `cluster`.
    pub fn cluster(cluster: ClusterName) -> AcceptPolicy {
        AcceptPolicy::only(vec![IdPattern { cluster, role: None, id: None }])
    }

    /// Adds the requirement that each of these patterns matches a name of the peer's certificate.
    #[must_use]
    pub fn requiring(self, required_sans: Vec<NamePattern>) -> AcceptPolicy {
        AcceptPolicy { required_sans, ..self }
    }

    /// Adds the requirement that the certificate is for this name, as a client requires of the server it
    /// dials (RFC 9525). Only the certificate's alternative names count, never its common name.
    #[must_use]
    pub fn named(self, server_name: San) -> AcceptPolicy {
        AcceptPolicy { server_name: Some(server_name), ..self }
    }

    /// Adds the requirement that `keys` accepts the peer's key.
    #[must_use]
    pub fn with_keys(self, keys: KeyPolicy) -> AcceptPolicy {
        AcceptPolicy { keys, ..self }
    }

    /// Accepts expired certificates for this long after their expiry, at most [`GRACE_MAX`].
    #[must_use]
    pub fn allowing_expired(self, grace: Lifetime) -> AcceptPolicy {
        AcceptPolicy { grace: Some(if grace > GRACE_MAX { GRACE_MAX } else { grace }), ..self }
    }

    /// Returns the policy for a node of `cluster`; see [`Allow::in_cluster`].
    #[must_use]
    pub fn in_cluster(self, cluster: &ClusterName) -> AcceptPolicy {
        AcceptPolicy { allow: self.allow.in_cluster(cluster), ..self }
    }

    /// Returns the condition for peers.
    pub fn allow(&self) -> &Allow {
        &self.allow
    }

    /// Returns the name that a server must have.
    pub fn server_name(&self) -> Option<&San> {
        self.server_name.as_ref()
    }

    /// Returns how long after its expiry a certificate is still accepted.
    pub fn grace(&self) -> Option<Lifetime> {
        self.grace
    }

    /// Returns the accepted key types.
    pub fn keys(&self) -> &KeyPolicy {
        &self.keys
    }

    /// Checks a verified peer by what TLS knows. If a condition needs an agent's id, the peer passes for now:
    /// [`Allow::judge`] decides as soon as the id is known.
    ///
    /// A [`Peer`] does not hold all names of its certificate. If they matter, use
    /// [`AcceptPolicy::check_caller`].
    ///
    /// # Errors
    /// A [`Rejection`] with the expected and the actual value.
    pub fn check(&self, peer: &Peer) -> Result<(), Rejection> {
        self.check_caller(&Caller::verified(peer))
    }

    /// Checks a [`Caller::named`] with all names of its certificate. For callers without a certificate, only
    /// [`AcceptPolicy::allow`] counts.
    ///
    /// # Errors
    /// A [`Rejection`] with the expected and the actual value.
    pub fn check_caller(&self, caller: &Caller<'_>) -> Result<(), Rejection> {
        let Some(peer) = caller.peer else { return self.allow.check(caller) };
        self.keys.check(peer.key_type)?;
        let actual = || caller.first_names();
        if let Some(wanted) = self.server_name.as_ref().filter(|wanted| !is_for(&peer.sans, wanted)) {
            return Err(Rejection::WrongName { expected: wanted.to_string(), came: actual() });
        }
        if let Some(wanted) =
            self.required_sans.iter().find(|wanted| caller.has_matching_name(wanted) != Outcome::Yes)
        {
            return Err(Rejection::NameMissing { expected: wanted.to_string(), came: actual() });
        }
        self.allow.check(caller)
    }
}

/// The longest grace period. It bridges an outage of the CA, and must not become permanent.
pub const GRACE_MAX: Lifetime = Lifetime::from_days(7);

/// The maximum number of names that an error lists: a certificate may have a hundred.
const NAMES_SHOWN: usize = 10;

/// A caller that a policy decides about.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Caller<'a> {
    /// The peer that TLS verified.
    pub peer: Option<&'a Peer>,
    /// The names of its certificate that [`Peer`] does not hold, if they are known.
    pub names: Option<&'a OtherNames>,
    /// The agent's id, as far as the end-to-end layer proved it.
    pub agent: AgentProof,
    /// True if the connection is plaintext.
    pub plaintext: bool,
    /// The verified subject of the caller's bearer token.
    pub bearer: Option<&'a str>,
}

/// The result of the end-to-end layer for a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentProof {
    /// There is no result yet.
    Awaited,
    /// The connection has no end-to-end layer.
    Absent,
    /// The caller holds this key.
    Is(AgentId),
}

impl<'a> Caller<'a> {
    /// Creates a caller that TLS verified, before the end-to-end layer has a result.
    pub fn verified(peer: &'a Peer) -> Caller<'a> {
        Caller { peer: Some(peer), ..Caller::known(None, AgentProof::Awaited) }
    }

    /// Creates a caller like [`Caller::verified`], with all names of the certificate.
    pub fn named(peer: &'a VerifiedPeer) -> Caller<'a> {
        Caller { names: Some(&peer.names), ..Caller::verified(peer) }
    }

    /// Creates a caller with the results of TLS and of the end-to-end layer.
    pub fn known(peer: Option<&'a Peer>, agent: AgentProof) -> Caller<'a> {
        Caller { peer, names: None, agent, plaintext: false, bearer: None }
    }

    /// Creates a plaintext caller.
    pub const fn plaintext() -> Caller<'static> {
        Caller { peer: None, names: None, agent: AgentProof::Absent, plaintext: true, bearer: None }
    }

    /// Checks whether the certificate has a name that `wanted` matches.
    fn has_matching_name(&self, wanted: &NamePattern) -> Outcome {
        let Some(peer) = self.peer else { return Outcome::No };
        let mut others = self.names.into_iter().flat_map(OtherNames::iter);
        if peer.alt_names().any(|name| wanted.matches(&name)) || others.any(|name| wanted.matches(name)) {
            return Outcome::Yes;
        }
        let kind = wanted.kind();
        let unknown = match self.names {
            Some(names) => names.hides(kind),
            None => peer.identity.is_none() && matches!(kind, "uri" | "email"),
        };
        if unknown { Outcome::Unknown } else { Outcome::No }
    }

    /// Returns the common name of the verified certificate.
    fn common_name(&self) -> Option<&str> {
        self.peer.and(self.names)?.common_name()
    }

    /// Checks whether `pattern` matches the common name. `cn:web-1` matches both forms of a node's subject, so that a
    /// change of the form neither locks out a node nor lets it past a `not`.
    fn has_matching_common_name(&self, pattern: &str) -> Outcome {
        match self.common_name() {
            Some(name) => {
                let node = self.peer.and_then(|peer| peer.identity.as_ref());
                let node = node.filter(|node| NodeSubject::RoleAndId.common_name(node) == name);
                // A pattern without a slash means the id: `w*` must not match every worker.
                let id = node.filter(|_| !pattern.contains('/')).map(|node| node.id.as_str());
                Outcome::of(allow::matches_subject(pattern, id.unwrap_or(name)))
            }
            None if self.peer.is_some() && self.names.is_none_or(|names| names.hides("cn")) => {
                Outcome::Unknown
            }
            None => Outcome::No,
        }
    }

    /// Checks whether `pattern` matches the identity.
    fn has_matching_identity(&self, pattern: &IdPattern) -> Outcome {
        let Some(peer) = self.peer else { return Outcome::No };
        match (&peer.identity, self.names) {
            (Some(identity), _) => Outcome::of(pattern.matches(identity)),
            (None, Some(names))
                if names.is_workload_of(&pattern.cluster)
                    && pattern.role.is_none()
                    && pattern.id.is_none() =>
            {
                Outcome::Yes
            }
            // A certificate with a SPIFFE ID of another form, or with several URIs, has no identity. It may
            // still belong to the peer that a policy excludes.
            (None, Some(names)) if !names.may_be_of(&pattern.cluster) => Outcome::No,
            (None, _) => Outcome::Unknown,
        }
    }

    /// Returns true if the certificate has a SPIFFE ID, of any trust domain and form.
    fn has_spiffe_id(&self) -> bool {
        let has_other = |peer| self.names.is_some_and(|names| names.spiffe_id(peer).is_some());
        self.peer.is_some_and(|peer| peer.identity.is_some() || has_other(peer))
    }

    /// Returns true if the certificate has a URI.
    fn has_uri(&self) -> bool {
        let mut others = self.names.into_iter().flat_map(OtherNames::iter);
        self.peer.is_some_and(|peer| peer.identity.is_some()) || others.any(|name| name.kind() == "uri")
    }

    /// Returns the caller's name for errors.
    fn name(&self, peer: &Peer) -> String {
        self.names.map_or_else(|| peer.name(), |names| names.name_of(peer))
    }

    /// Returns the first few names of the certificate.
    fn first_names(&self) -> Vec<String> {
        let sans = self.peer.into_iter().flat_map(|peer| peer.sans.iter().map(San::to_string));
        let others = self.names.into_iter().flat_map(OtherNames::iter).map(AltName::value);
        sans.chain(others).take(NAMES_SHOWN).collect()
    }
}

#[cfg(test)]
mod tests;
