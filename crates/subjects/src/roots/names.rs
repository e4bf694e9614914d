//! Decides which names an external root CA permits.

use certus_pki::{AltName, Certificate, GroupName, NameConstraints, Role, San, Subject, UnixTime};

use super::company;
use crate::decision::{Abort, Refusal};
use crate::nodes::{Holder, HolderKind, holders};
use crate::store::{StoreError, View};
use crate::tokens::terms_and_names;

/// The name constraints of the CAs in a path.
#[derive(Clone, Debug, Default)]
pub struct NameLimits(pub Vec<NameConstraints>);

impl NameLimits {
    /// Reads the constraints of a path.
    pub fn of(path: &[Certificate]) -> NameLimits {
        let mut all = Vec::from_iter(path.iter().filter_map(|ca| NameConstraints::of(ca).ok()));
        // The first refusal then names what every CA permits.
        all.insert(0, NameConstraints::common_to(&all));
        all.retain(|found| !found.is_empty());
        NameLimits(all)
    }

    /// Checks one name.
    ///
    /// # Errors
    /// A CA's name constraints exclude the name.
    pub fn check(&self, name: &San) -> Result<(), Refusal> {
        // Only nodes read groups, and they trust the cluster's root directly.
        if matches!(name, San::Dns(name) if GroupName::of_dns(name).is_some()) {
            return Ok(());
        }
        self.check_alt_name(&name.clone().into())
    }

    /// Checks the parts of a subject that are subject to name constraints: the e-mail addresses and the common name.
    pub(crate) fn check_subject(
        &self,
        subject: &Subject,
        names: &[San],
        is_server: bool,
    ) -> Result<(), Refusal> {
        let common_name = subject.first_common_name().filter(|name| counts_as_host(name, names, is_server));
        let host = common_name.map(|name| AltName::Dns(name.to_lowercase()));
        let emails = subject.email_addresses().into_iter().map(AltName::Email);
        host.into_iter().chain(emails).try_for_each(|name| self.check_alt_name(&name))
    }

    pub(crate) fn check_alt_name(&self, name: &AltName) -> Result<(), Refusal> {
        let checked = self.0.iter().try_for_each(|constraints| constraints.check(name));
        checked.map_err(|outside| Refusal::OutsideCompany { name: name.value(), expected: outside.expected })
    }
}

/// Refuses SANs that the external root CA's name constraints exclude. One such SAN makes a certificate invalid for that
/// CA's relying parties, and no node would notice.
pub(crate) fn check_company_names(view: &dyn View, at: UnixTime, names: &[San]) -> Result<(), Abort> {
    if names.is_empty() {
        return Ok(());
    }
    let limits = name_limits(view, at)?;
    Ok(names.iter().try_for_each(|name| limits.check(name))?)
}

/// Returns true if TLS libraries treat the common name of a certificate with `names` as a DNS name. Without a DNS SAN,
/// GnuTLS does so for every server, OpenSSL if the common name has dots, and Java if it is a host name.
fn counts_as_host(common_name: &str, names: &[San], is_server: bool) -> bool {
    let is_host =
        common_name.parse::<San>().is_ok() && (common_name.contains('.') || !common_name.contains('_'));
    (is_server || is_host) && !has_dns(names)
}

fn has_dns(names: &[San]) -> bool {
    names.iter().any(|name| matches!(name, San::Dns(_)))
}

/// Returns the constraints that new SANs must meet. They outlast the signature, because the next one will have them too.
pub fn name_limits(view: &dyn View, now: UnixTime) -> Result<NameLimits, StoreError> {
    let company = company(view, now)?.filter(|company| company.signature.limits_names);
    Ok(company.map(|company| NameLimits::of(&company.signature.certificates())).unwrap_or_default())
}

/// Returns each SAN of a node or application that `limits` exclude, with its holder. A node's next certificate counts too.
pub fn names_outside(
    view: &dyn View,
    limits: &NameLimits,
    now: UnixTime,
) -> Result<Vec<(Holder, San)>, StoreError> {
    let mut outside = Vec::new();
    if limits.0.is_empty() {
        return Ok(outside);
    }
    let holders = holders(view, now)?;
    let ports = Vec::from_iter(holders.iter().filter_map(|holder| match holder {
        Holder::Service(cert) if holder.kind() == HolderKind::ManagerPort => {
            Some((cert.holder.clone(), cert.issued_at))
        }
        _ => None,
    }));
    for holder in holders {
        let names = match &holder {
            // A manager's port no longer has the key of an earlier certificate.
            Holder::Service(cert)
                if ports.iter().any(|(port, at)| *port == cert.holder && *at > cert.issued_at) =>
            {
                continue;
            }
            // Only nodes call the managers' API.
            Holder::Node(_, node) if node.identity.role != Role::Manager => {
                let (_, mut next) = terms_and_names(view, node.admitted_by, &node.sans)?;
                next.retain(|name| !node.sans.contains(name));
                &[&node.sans[..], &next].concat()
            }
            Holder::Service(cert) if cert.replaced_by.is_none() => {
                &[&cert.names[..], host_in_subject(&cert.der, &cert.names).as_slice()].concat()
            }
            _ => continue,
        };
        // No operator asked for a port's loopback SANs, and the port omits them if it has a permitted SAN.
        let drops_loopback =
            holder.kind() == HolderKind::ManagerPort && names.iter().any(|name| limits.check(name).is_ok());
        outside.extend(
            names
                .iter()
                .filter(|name| limits.check(name).is_err() && !(drops_loopback && is_loopback(name)))
                .map(|name| (holder.clone(), name.clone())),
        );
    }
    Ok(outside)
}

/// Returns the common name of a certificate with `names`, if it counts as a DNS name also for clients.
fn host_in_subject(der: &[u8], names: &[San]) -> Option<San> {
    // Most certificates have a DNS name, and need no parsing.
    let certificate = (!has_dns(names)).then(|| Certificate::from_der(der).ok())??;
    let name = Subject::from_der(&certificate.subject_der).ok()?.first_common_name()?;
    name.parse().ok().filter(|host| counts_as_host(&name, names, false) && !names.contains(host))
}

/// Returns true for `localhost` and its addresses.
pub fn is_loopback(name: &San) -> bool {
    match name {
        San::Dns(name) => name == "localhost",
        San::Ip(address) => address.is_loopback(),
    }
}
