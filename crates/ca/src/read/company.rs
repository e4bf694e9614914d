//! Reads how the cluster's chains lead to a company's root, and which names the company permits.
//!
//! The record of a rotation never contains a company's certificates. They are added to the roots that nodes get.

use certus_pki::{
    AltName, CertId, Certificate, NameConstraints, Role, San, Sha256, Subject, TrustedRoots, UnixTime,
};

use super::{Holder, HolderKind, holders, issuer, root_rotation, signing_root, trusted_roots};
use crate::limits::CROSS_CERTIFICATES_MAX;
use crate::record::{AdoptedIssuer, RootRotation, RootSignature, RootSignatures, Withdrawal};
use crate::refusal::Refusal;
use crate::store::{StoreError, View};
use crate::tables::roots::{
    EXPIRED_SIGNATURES, FORMER_ROOTS, HELD_ROOTS, REVOKED_SIGNATURES, ROOT_SIGNATURES,
};

/// The signature that matters now, and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Company {
    /// The state.
    pub state: CompanyState,
    /// The signature in use, or else the last one.
    pub signature: RootSignature,
    /// True while a rotation waits for the company. An expiry does not end that: the clock may be wrong.
    pub is_awaited: bool,
}

/// The way in which chains lead to the company's root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompanyState {
    /// The company has signed the signing root.
    Signed,
    /// A rotation waits for the company to sign the new root. Until then, chains stay below the former one.
    Awaited,
    /// Cross-certificates lead to a former root that the company has signed.
    ThroughFormerRoot,
    /// No chain leads there: the company has signed only other roots, or has revoked its signature.
    Missing,
    /// No chain leads there: the signature has expired.
    Expired,
}

impl Company {
    /// Returns true if programs with only the company's root accept the cluster's certificates.
    pub fn is_presented(&self) -> bool {
        !matches!(self.state, CompanyState::Missing | CompanyState::Expired)
    }

    /// Selects the signature for the roots of `rotation`; `None` if there is no signature.
    fn select(
        view: &dyn View,
        signatures: &[RootSignature],
        rotation: Option<&RootRotation>,
        now: UnixTime,
    ) -> Result<Option<Company>, StoreError> {
        let Some(newest) = signatures.first() else { return Ok(None) };
        let usable = unrevoked(view, signatures.iter())?;
        let of = |root: Option<Sha256>| usable.iter().find(|signature| Some(signature.root) == root);
        let signing = match rotation {
            Some(rotation) => Some(rotation.signing),
            None => signing_root(view)?.map(|root| root.key_hash),
        };
        let (state, signature) = of(signing)
            .map(|own| (CompanyState::Signed, own))
            .or_else(|| Some((CompanyState::Awaited, of(rotation?.replaced)?)))
            .or_else(|| Some((CompanyState::ThroughFormerRoot, above(&usable, rotation?, now)?.1)))
            .unwrap_or((CompanyState::Missing, newest));
        let is_awaited = state == CompanyState::Awaited;
        let state = if signature.not_after < now { CompanyState::Expired } else { state };
        Ok(Some(Company { state, signature: signature.clone(), is_awaited }))
    }
}

/// Returns the nearest signature of a former root that has room for the cross-certificates below it, with their number.
fn above<'a>(
    signatures: &'a [RootSignature],
    rotation: &RootRotation,
    now: UnixTime,
) -> Option<(u16, &'a RootSignature)> {
    let trusted = rotation.trusted.without_expired(now);
    (1..).zip(trusted.crosses_above(trusted.roots.first()?)).find_map(|(depth, cross)| {
        let is_above = |signature: &&RootSignature| {
            signature.certificate().is_some_and(|ca| ca.subject_key_id == cross.authority_key_id)
        };
        Some((depth, signatures.iter().find(is_above).filter(|signature| signature.room >= depth)?))
    })
}

/// Returns true if chains lead to the company through former roots, and one more root would not fit.
pub fn rotation_loses_company(view: &dyn View, now: UnixTime) -> Result<bool, StoreError> {
    let company = company(view, now)?.filter(|company| company.state == CompanyState::ThroughFormerRoot);
    let Some((company, rotation)) = company.zip(root_rotation(view)?) else { return Ok(false) };
    Ok(above(&[company.signature], &rotation, now).is_some_and(|(depth, signature)| {
        depth >= signature.room || usize::from(depth) >= CROSS_CERTIFICATES_MAX
    }))
}

pub(crate) fn on_record(view: &dyn View) -> Result<RootSignatures, StoreError> {
    Ok(ROOT_SIGNATURES.get(view)?.unwrap_or_default())
}

/// Returns the installed signatures, newest first.
pub fn root_signatures(view: &dyn View) -> Result<Vec<RootSignature>, StoreError> {
    Ok(on_record(view)?.installed)
}

/// Returns true if an admin has said that the company revoked the certificate with this fingerprint.
pub fn is_revoked(view: &dyn View, id: &Sha256) -> Result<bool, StoreError> {
    REVOKED_SIGNATURES.at(id).exists(view)
}

/// Returns the certificates of the revoked signatures.
pub(crate) fn revoked_certs(view: &dyn View) -> Result<Vec<CertId>, StoreError> {
    let mut certs = Vec::new();
    for signature in on_record(view)?.iter() {
        certs.extend(is_revoked(view, &signature.id())?.then(|| signature.cert_id()).flatten());
    }
    Ok(certs)
}

/// Returns the adopted CA that has made this signature, if the managers publish its CRL.
pub(crate) fn adopted_signer(
    view: &dyn View,
    signature: &RootSignature,
) -> Result<Option<AdoptedIssuer>, StoreError> {
    signature.cert_id().map_or(Ok(None), |cert| super::adopted_issuer(view, &cert.issuer))
}

fn unrevoked<'a>(
    view: &dyn View,
    all: impl Iterator<Item = &'a RootSignature>,
) -> Result<Vec<RootSignature>, StoreError> {
    let mut left = Vec::new();
    for signature in all {
        left.extend((!is_revoked(view, &signature.id())?).then(|| signature.clone()));
    }
    Ok(left)
}

/// Returns the signatures that the company's programs accept, also those that were renewed or removed.
pub fn valid_signatures(view: &dyn View, now: UnixTime) -> Result<Vec<RootSignature>, StoreError> {
    unrevoked(view, on_record(view)?.iter().filter(|signature| signature.is_live(now)))
}

/// Returns the valid signatures that the company should revoke: those of roots through which no chain leads to it.
pub(crate) fn unneeded_signatures(view: &dyn View, now: UnixTime) -> Result<Vec<RootSignature>, StoreError> {
    let mut all = valid_signatures(view, now)?;
    if let Some(company) = company(view, now)? {
        let active = super::roots(view)?.into_iter().filter(|root| root.active).map(|root| root.key_hash);
        let needed = Vec::from_iter(active.chain(company.is_presented().then_some(company.signature.root)));
        all.retain(|signature| !needed.contains(&signature.root));
    }
    Ok(all)
}

/// Returns true if `root` was replaced as compromised, also in the time that a restore has lost.
pub(crate) fn is_stolen(view: &dyn View, root: &Sha256) -> Result<bool, StoreError> {
    let stolen = Withdrawal::RootEnded { root: *root, is_stolen: true };
    let has_ended = super::root(view, root)?.is_some_and(|record| !record.active);
    Ok(has_ended && !FORMER_ROOTS.at(root).exists(view)?
        || super::journal::about(view, &stolen.subject())?.iter().any(|entry| entry.withdrawal == stolen))
}

/// Returns the installed signatures whose expiry the chains do not reflect yet, each with true if it has expired.
pub(crate) fn unnoticed_expiries(view: &dyn View, now: UnixTime) -> Result<Vec<(Sha256, bool)>, StoreError> {
    let mut found = Vec::new();
    for signature in root_signatures(view)? {
        let (id, has_expired) = (signature.id(), signature.not_after < now);
        let is_marked = EXPIRED_SIGNATURES.at(&id).exists(view)?;
        found.extend((has_expired != is_marked).then_some((id, has_expired)));
    }
    Ok(found)
}

/// Returns the state of a signature, as the journal has it.
pub(crate) fn journal_entry(view: &dyn View, id: &Sha256) -> Result<Option<Withdrawal>, StoreError> {
    let all = on_record(view)?;
    let signature = all.iter().find(|one| one.id() == *id).cloned();
    Ok(signature.map(|signature| Withdrawal::Signature { signature, is_installed: all.is_installed(id) }))
}

/// Returns the state at `now`; `None` if the cluster is below no company.
pub fn company(view: &dyn View, now: UnixTime) -> Result<Option<Company>, StoreError> {
    let signatures = root_signatures(view)?;
    if signatures.is_empty() {
        return Ok(None);
    }
    Company::select(view, &signatures, root_rotation(view)?.as_ref(), now)
}

/// Returns the new root of a rotation, until other programs have loaded its CRL.
pub fn root_awaiting_lists(view: &dyn View) -> Result<Option<Sha256>, StoreError> {
    let Some(rotation) = root_rotation(view)? else { return Ok(None) };
    Ok(awaits_lists(view, &rotation)?.then_some(rotation.signing))
}

fn awaits_lists(view: &dyn View, rotation: &RootRotation) -> Result<bool, StoreError> {
    Ok(rotation.replaced.is_some() && HELD_ROOTS.at(rotation.signing).exists(view)?)
}

/// Returns the former root, while chains stay below it: other programs lack the CRL of the new one, or the company has
/// not signed it.
pub(crate) fn held_root(view: &dyn View, now: UnixTime) -> Result<Option<Sha256>, StoreError> {
    if let Some(rotation) = root_rotation(view)?
        && awaits_lists(view, &rotation)?
    {
        return Ok(rotation.replaced);
    }
    Ok(company(view, now)?.filter(|company| company.is_awaited).map(|company| company.signature.root))
}

/// Returns the roots as nodes get them at `now`.
pub fn current_roots(view: &dyn View, now: UnixTime) -> Result<TrustedRoots, StoreError> {
    distributed_roots(view, &root_signatures(view)?, root_rotation(view)?.as_ref(), now)
}

/// Returns the roots as nodes get them, with these records.
pub(crate) fn distributed_roots(
    view: &dyn View,
    signatures: &[RootSignature],
    rotation: Option<&RootRotation>,
    now: UnixTime,
) -> Result<TrustedRoots, StoreError> {
    let awaits_lists = rotation.map_or(Ok(false), |rotation| awaits_lists(view, rotation))?;
    roots_for_chains(view, signatures, rotation, awaits_lists, now)
}

/// Orders the CA certificates. A node builds its chain from the first certificate of each CA, so the path to the company
/// comes first, and that to the former root while the new one waits.
pub(crate) fn roots_for_chains(
    view: &dyn View,
    signatures: &[RootSignature],
    rotation: Option<&RootRotation>,
    awaits_lists: bool,
    now: UnixTime,
) -> Result<TrustedRoots, StoreError> {
    let mut trusted =
        rotation.map_or_else(|| trusted_roots(view), |rotation| Ok(rotation.trusted.clone()))?;
    let company = Company::select(view, signatures, rotation, now)?;
    let is_held = awaits_lists || company.as_ref().is_some_and(|company| company.is_awaited);
    let company = company.filter(Company::is_presented);
    let mut first = company.map(|company| company.signature.presented()).unwrap_or_default();
    if let Some(before) = rotation.and_then(|rotation| rotation.before.as_ref()).filter(|_| is_held) {
        for key in trusted.intermediates.iter().filter(|ca| ca.path_len == Some(0)).map(Certificate::key_hash)
        {
            let former = match before.intermediates.iter().find(|ca| ca.key_hash() == key) {
                Some(signed_again) => Some(signed_again.clone()),
                None => issuer(view, &key)?.and_then(|record| Certificate::from_der(&record.der).ok()),
            };
            for ca in former.map(|issuer| path_to_root(issuer, before)).unwrap_or_default() {
                first.extend(Some(ca).filter(|ca| !first.contains(ca)));
            }
        }
    }
    trusted.intermediates.splice(..0, first);
    Ok(trusted)
}

/// Returns `issuer` and, if an undone root has signed it, that root's cross-certificate. Empty if they lead to none of
/// the roots in `trusted`.
fn path_to_root(issuer: Certificate, trusted: &TrustedRoots) -> Vec<Certificate> {
    let is_below_root = |ca: &Certificate| {
        trusted.roots.iter().any(|root| ca.authority_key_id.as_deref() == Some(root.key_id()))
    };
    if is_below_root(&issuer) {
        return vec![issuer];
    }
    let leads_on = |ca: &&Certificate| ca.subject_key_id == issuer.authority_key_id && is_below_root(ca);
    let cross = trusted.intermediates.iter().find(leads_on).cloned();
    cross.map_or_else(Vec::new, |cross| vec![issuer, cross])
}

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
    /// A CA excludes it.
    pub fn check(&self, name: &San) -> Result<(), Refusal> {
        self.check_alt_name(&name.clone().into())
    }

    /// Checks the parts of a subject that verifiers compare with name constraints: its e-mail addresses, and the common name.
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

/// Returns true if verifiers take the common name of a certificate with `names` for a DNS name. GnuTLS does so for every server
/// without one, OpenSSL if it has dots, and Java if it is a host name.
fn counts_as_host(common_name: &str, names: &[San], is_server: bool) -> bool {
    let is_host =
        common_name.parse::<San>().is_ok() && (common_name.contains('.') || !common_name.contains('_'));
    (is_server || is_host) && !has_dns(names)
}

fn has_dns(names: &[San]) -> bool {
    names.iter().any(|name| matches!(name, San::Dns(_)))
}

/// Returns the constraints that new names must meet. They outlast the signature, because the next one will have them too.
pub fn name_limits(view: &dyn View, now: UnixTime) -> Result<NameLimits, StoreError> {
    let company = company(view, now)?.filter(|company| company.signature.limits_names);
    Ok(company.map(|company| NameLimits::of(&company.signature.certificates())).unwrap_or_default())
}

/// Returns each name of a worker or a service that `limits` exclude, with its holder. A worker's next certificate counts too.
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
            // A port has lost the key of an earlier certificate.
            Holder::Service(cert)
                if ports.iter().any(|(port, at)| *port == cert.holder && *at > cert.issued_at) =>
            {
                continue;
            }
            // Only nodes call the managers' API.
            Holder::Node(_, node) if node.identity.role != Role::Manager => {
                let (_, mut next) = super::terms_and_names(view, node.admitted_by, &node.sans)?;
                next.retain(|name| !node.sans.contains(name));
                &[&node.sans[..], &next].concat()
            }
            Holder::Service(cert) if cert.replaced_by.is_none() => {
                &[&cert.names[..], host_in_subject(&cert.der, &cert.names).as_slice()].concat()
            }
            _ => continue,
        };
        // No operator has asked for a port's loopback names, and it leaves them out if it has a permitted one.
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
