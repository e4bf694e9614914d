//! The filters of lists. A page and the command that it shows both select their rows here.

use certus_pki::{Lifetime, UnixTime};
use certus_wire::v1;

use super::node_state::NodeState;
use super::records::{token_id, token_state};

/// The values of [`Certs::held_by`].
pub const HELD_BY: [&str; 3] = ["service", "worker", "person"];
/// The values of [`Tokens::state`].
pub const TOKEN_STATES: [&str; 4] = ["ok", "used_up", "expired", "revoked"];
/// The values of [`Tokens::role`].
pub const TOKEN_ROLES: [&str; 4] = ["worker", "manager", "client", "service"];
/// The values of [`Accounts::state`].
pub const ACCOUNT_STATES: [&str; 3] = ["active", "suspended", "ended"];

/// A selection of certificates. The default has the current ones of nodes and services.
#[derive(Clone, Debug, Default)]
pub struct Certs {
    /// Only those of this node.
    pub node: Option<String>,
    /// Only those of nodes with this role.
    pub role: Option<String>,
    /// Only those of this issuer.
    pub issuer: Option<String>,
    /// The beginning of a node's id, or of a service's name.
    pub prefix: Option<String>,
    /// The whole id or name, instead of `prefix`.
    pub name: Option<String>,
    /// Only those that expire within this time.
    pub expiring: Option<Lifetime>,
    /// Only those that do not expire within this time.
    pub expiring_after: Option<Lifetime>,
    /// Only revoked ones.
    pub revoked: bool,
    /// Also replaced, revoked and expired ones.
    pub all: bool,
    /// Only those of services.
    pub services: bool,
    /// Only those of services that this kind of holder renews.
    pub held_by: Option<String>,
}

impl Certs {
    /// Returns true if certificates of nodes can match.
    pub const fn has_nodes(&self) -> bool {
        !self.services && self.held_by.is_none()
    }

    /// Returns true if certificates of services can match.
    pub const fn has_services(&self) -> bool {
        self.node.is_none() && self.role.is_none() && self.issuer.is_none()
    }

    /// Returns true if the index of nodes finds them faster than that of expiries.
    pub const fn is_by_node(&self) -> bool {
        let is_named =
            self.node.is_some() || self.role.is_some() || self.prefix.is_some() || self.name.is_some();
        is_named && self.expiring.is_none() && self.expiring_after.is_none()
    }

    /// Returns the request for the first page of the certificates of nodes.
    pub fn request(&self, now: UnixTime) -> v1::ListCertsRequest {
        v1::ListCertsRequest {
            node: self.node.clone(),
            role: self.role.clone(),
            issuer: self.issuer.clone(),
            id_prefix: self.name.clone().or_else(|| self.prefix.clone()).unwrap_or_default(),
            expiring_before: self.expiring.map(|within| now.plus(within).secs()),
            expiring_after: self.expiring_after.map(|within| now.plus(within).secs()),
            held_by: self.held_by.clone().unwrap_or_default(),
            revoked: self.revoked,
            all: self.all,
            order: if self.is_by_node() { v1::CertOrder::Node } else { v1::CertOrder::Expiry }.into(),
            without_der: true,
            ..Default::default()
        }
    }

    /// Removes from a reply the longer names, and what managers of 0.1.0 do not filter.
    pub fn retain(&self, page: &mut v1::CertList, now: UnixTime) {
        let from = self.expiring_after.map_or(i64::MIN, |within| now.plus(within).secs());
        if let Some(wanted) = self.name.as_ref().map(|name| name.to_lowercase()) {
            let is_wanted = |name: &String| name.to_lowercase() == wanted;
            page.certs.retain(|cert| is_wanted(&super::format::short_node(&cert.node)));
            page.services.retain(|cert| cert.names.iter().chain([&cert.own_name]).any(is_wanted));
        }
        page.certs.retain(|cert| cert.not_after >= from);
        page.services.retain(|cert| cert.not_after >= from && is_any_or(&self.held_by, held_by(cert)));
    }
}

fn held_by(cert: &v1::ServiceCert) -> &'static str {
    match cert {
        _ if !cert.worker.is_empty() => "worker",
        _ if !cert.operator.is_empty() => "person",
        _ => "service",
    }
}

/// A selection of nodes. The default has all that the cluster has not forgotten.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    /// Only those with this role.
    pub role: Option<String>,
    /// The beginning of their ids.
    pub prefix: Option<String>,
    /// Only revoked ones, or only the others.
    pub revoked: Option<bool>,
    /// Only connected ones, or only workers that are not.
    pub connected: Option<bool>,
    /// Only those in this state.
    pub state: Option<NodeState>,
    /// Also forgotten ones.
    pub all: bool,
}

impl Nodes {
    /// Returns the request for the first page.
    pub fn request(&self) -> v1::ListNodesRequest {
        v1::ListNodesRequest {
            role: self.role.clone(),
            id_prefix: self.prefix.clone().unwrap_or_default(),
            revoked: self.revoked,
            connected: self.connected,
            without_der: true,
            without_forgotten: !self.all && self.revoked != Some(true),
            ..Default::default()
        }
    }

    /// Removes from a reply what managers do not filter.
    pub fn retain(&self, page: &mut v1::NodeList, now: UnixTime) {
        page.nodes.retain(|node| self.state.is_none_or(|state| NodeState::of(node, now) == state));
    }
}

/// A selection of tokens. The default has all.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    /// One of [`TOKEN_STATES`].
    pub state: Option<String>,
    /// One of [`TOKEN_ROLES`].
    pub role: Option<String>,
    /// The beginning of their public ids.
    pub prefix: Option<String>,
}

impl Tokens {
    /// Returns true if it has `token`.
    pub fn has(&self, token: &v1::Token, now: UnixTime) -> bool {
        is_any_or(&self.state, token_state(token, now))
            && is_any_or(&self.role, &token.role)
            && token_id(token).starts_with(&self.prefix.as_deref().unwrap_or_default().to_lowercase())
    }
}

/// A selection of ACME accounts. The default has all.
#[derive(Clone, Debug, Default)]
pub struct Accounts {
    /// One of [`ACCOUNT_STATES`].
    pub state: Option<String>,
    /// A part of one of the names that they may have.
    pub name: Option<String>,
}

impl Accounts {
    /// Returns true if it has `account`.
    pub fn has(&self, account: &v1::Account) -> bool {
        is_any_or(&self.state, account_state(account))
            && self.name.as_ref().is_none_or(|part| {
                account.names.iter().any(|name| name.to_lowercase().contains(&part.to_lowercase()))
            })
    }
}

/// Returns one of [`ACCOUNT_STATES`].
pub const fn account_state(account: &v1::Account) -> &'static str {
    match (account.ended_at, account.suspended_at) {
        (Some(_), _) => "ended",
        (None, Some(_)) => "suspended",
        (None, None) => "active",
    }
}

fn is_any_or(wanted: &Option<String>, value: &str) -> bool {
    wanted.as_ref().is_none_or(|wanted| wanted == value)
}
