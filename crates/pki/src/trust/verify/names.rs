//! The names of a peer's certificate that are not in [`Peer`].

use std::ops::Deref;
use std::sync::Arc;

use x509_cert::ext::pkix::name::GeneralName;

use super::peer::Peer;
use crate::names::alt_name::{AltName, San, ip_of};
use crate::names::name::{ClusterName, SpiffeId};
use crate::x509::cert::Certificate;

/// A verified peer with all names of its certificate, for policies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedPeer {
    /// The peer.
    pub peer: Arc<Peer>,
    /// The other names of the peer's certificate.
    pub names: OtherNames,
}

impl VerifiedPeer {
    /// Returns the name for display: the identity, else the first name of the peer's certificate, else the
    /// subject.
    pub fn name(&self) -> String {
        self.names.name_of(&self.peer)
    }

    /// Returns the URI names of the peer's certificate.
    pub fn uris(&self) -> Vec<String> {
        self.names.uris(&self.peer)
    }
}

impl Deref for VerifiedPeer {
    type Target = Peer;

    fn deref(&self) -> &Peer {
        &self.peer
    }
}

/// The names of a certificate except for DNS names, IP addresses, and the URI that is the identity of a
/// cluster's node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OtherNames {
    listed: Arc<[AltName]>,
    unreadable: Unreadable,
    common_name: Option<Arc<str>>,
    /// The cluster that has certified the peer as one of its workloads.
    workload_of: Option<ClusterName>,
}

/// The kinds of names of which the certificate has one that cannot be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Unreadable {
    dns: bool,
    ip: bool,
    email: bool,
    uri: bool,
    common_name: bool,
}

impl OtherNames {
    pub(super) fn of(names: &[GeneralName], identity: Option<&SpiffeId>) -> OtherNames {
        let mut listed = Vec::new();
        let mut unreadable = Unreadable::default();
        for name in names {
            match name {
                GeneralName::DnsName(text) => {
                    unreadable.dns |= !matches!(text.as_str().parse(), Ok(San::Dns(_)));
                }
                GeneralName::IpAddress(bytes) => unreadable.ip |= ip_of(bytes.as_bytes()).is_none(),
                GeneralName::Rfc822Name(text) => match AltName::email(text.as_str()) {
                    Ok(address) => listed.push(address),
                    Err(_) => unreadable.email = true,
                },
                // A certificate with an identity has only that URI.
                GeneralName::UniformResourceIdentifier(uri) if identity.is_none() => {
                    let uri = uri.as_str();
                    unreadable.uri |= !has_one_spelling(uri);
                    // Other characters could forge a line in a log.
                    if uri.bytes().all(|byte| byte.is_ascii_graphic()) {
                        listed.push(AltName::Uri(uri.to_owned()));
                    }
                }
                // No condition compares names of other kinds.
                _ => {}
            }
        }
        OtherNames { listed: listed.into(), unreadable, common_name: None, workload_of: None }
    }

    /// Returns the names of the workload `name`, to predict a handshake without making it.
    #[doc(hidden)]
    pub fn of_workload(cluster: &ClusterName, name: &str) -> OtherNames {
        let uri = AltName::Uri(format!("{}/workload/{name}", cluster.uri()));
        OtherNames { listed: [uri].into(), workload_of: Some(cluster.clone()), ..OtherNames::default() }
    }

    pub(super) fn with_workload_of(self, cluster: Option<&ClusterName>) -> OtherNames {
        OtherNames { workload_of: cluster.cloned(), ..self }
    }

    /// Returns true if `cluster` has certified the peer as one of its workloads.
    pub(crate) fn is_workload_of(&self, cluster: &ClusterName) -> bool {
        self.workload_of.as_ref() == Some(cluster)
    }

    /// Adds the common name of `leaf`. Programs disagree on which of several counts, so none of them does.
    #[doc(hidden)]
    #[must_use]
    pub fn with_common_name(mut self, leaf: &Certificate) -> OtherNames {
        let count = leaf.subject.matches("CN=").count();
        let name = crate::trust::lists::common_name(leaf).filter(|_| count == 1);
        // Such characters could forge a line in a log, or make the name look like another.
        self.common_name =
            name.filter(|name| !name.contains(crate::base::escape::is_unprintable)).map(Arc::from);
        self.unreadable.common_name = count > 0 && self.common_name.is_none();
        self
    }

    /// Returns the only common name of the certificate. A node of the cluster has none here.
    pub fn common_name(&self) -> Option<&str> {
        self.common_name.as_deref()
    }

    #[cfg(test)]
    pub(crate) fn of_common_name(name: &str) -> OtherNames {
        OtherNames { common_name: Some(name.into()), ..OtherNames::default() }
    }

    /// Iterates over e-mail addresses, and URIs as they are in the certificate.
    pub fn iter(&self) -> std::slice::Iter<'_, AltName> {
        self.listed.iter()
    }

    /// Returns the URI names of the certificate that `peer` presented.
    pub fn uris(&self, peer: &Peer) -> Vec<String> {
        let others = self.iter().filter_map(|name| match name {
            AltName::Uri(uri) => Some(uri.clone()),
            _ => None,
        });
        peer.identity.iter().map(SpiffeId::to_string).chain(others).collect()
    }

    /// Returns the SPIFFE ID of the certificate that `peer` presented, of any trust domain: its only URI, if
    /// that is a SPIFFE ID (X509-SVID 2).
    pub fn spiffe_id(&self, peer: &Peer) -> Option<String> {
        let mut uris = self.uris(peer);
        uris.pop().filter(|uri| uris.is_empty() && uri.starts_with("spiffe://"))
    }

    /// Returns true if the certificate may have a name of this kind that cannot be compared.
    pub(crate) fn hides(&self, kind: &str) -> bool {
        let Unreadable { dns, ip, email, uri, common_name } = self.unreadable;
        match kind {
            "dns" => dns,
            "ip" => ip,
            "email" => email,
            "cn" => common_name,
            _ => uri,
        }
    }

    /// Returns true if a URI may be an identity of this trust domain.
    pub(crate) fn may_be_of(&self, domain: &ClusterName) -> bool {
        self.hides("uri") || self.has_uri_of(domain)
    }

    /// Returns true if a URI is in this trust domain.
    pub(super) fn has_uri_of(&self, domain: &ClusterName) -> bool {
        let within = |name: &AltName| match name {
            AltName::Uri(uri) => {
                let path = uri.strip_prefix("spiffe://").and_then(|rest| rest.strip_prefix(domain.as_str()));
                path.is_some_and(|path| path.is_empty() || path.starts_with('/'))
            }
            _ => false,
        };
        self.iter().any(within)
    }

    /// Returns the name of `peer` for display. These must be its names.
    pub fn name_of(&self, peer: &Peer) -> String {
        match self.iter().find(|name| matches!(name, AltName::Uri(_))) {
            Some(uri) if peer.identity.is_none() && peer.sans.is_empty() => uri.value(),
            _ => peer.name(),
        }
    }
}

/// Returns true if a URI has only one spelling (RFC 3986 6.2.2). Another spelling could hide a URI that a
/// policy excludes.
fn has_one_spelling(uri: &str) -> bool {
    let graphic = uri.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'%');
    let Some((scheme, rest)) = uri.split_once("://") else { return graphic };
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let plain =
        |text: &str| !text.bytes().any(|byte| byte.is_ascii_uppercase() || matches!(byte, b':' | b'@'));
    let dots = path.split('/').any(|segment| matches!(segment, "." | ".."));
    graphic && plain(scheme) && plain(authority) && !authority.ends_with('.') && !dots
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_with_several_spellings_are_detected() {
        for uri in ["spiffe://other/ns/prod/sa/web", "https://a.example/x?y=z", "urn:uuid:1", "spiffe://x"] {
            assert!(has_one_spelling(uri), "{uri}");
        }
        for uri in [
            "SPIFFE://other/x",
            "spiffe://Other/x",
            "spiffe://other/a/../b",
            "spiffe://other/%61",
            "https://a.example:443/",
            "https://x@a.example/",
            "https://a.example./",
            "spiffe://other/a b",
        ] {
            assert!(!has_one_spelling(uri), "{uri}");
        }
    }
}
