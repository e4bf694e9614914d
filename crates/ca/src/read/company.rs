//! Reads how the cluster's chains lead to a company's root, and which names the company permits.
//!
//! The record of a rotation never contains a company's certificates. They are added to the roots that nodes get.

use certus_pki::{AltName, Certificate, NameConstraints, Role, San, Sha256, TrustedRoots, UnixTime};

use super::{Holder, HolderKind, holders, issuer, root_rotation, trusted_roots};
use crate::record::{RootRotation, RootSignature, RootSignatures};
use crate::refusal::Refusal;
use crate::store::{StoreError, Table, View};
use crate::tables::{META_ROOT_SIGNATURES, get, key};

/// The signature that matters now, and its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Company {
    /// The state.
    pub state: CompanyState,
    /// The signature in use, or else the last one.
    pub signature: RootSignature,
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
    /// No chain leads there: the company has signed only other roots.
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
    pub(crate) fn select(
        signatures: &[RootSignature],
        rotation: Option<&RootRotation>,
        now: UnixTime,
    ) -> Option<Company> {
        let newest = signatures.first()?;
        let of = |root: Sha256| signatures.iter().find(|signature| signature.root == root);
        let found = |state, signature: &RootSignature| {
            let state = if signature.not_after < now { CompanyState::Expired } else { state };
            Some(Company { state, signature: signature.clone() })
        };
        let Some(rotation) = rotation else { return found(CompanyState::Signed, newest) };
        if let Some(signature) = of(rotation.signing) {
            return found(CompanyState::Signed, signature);
        }
        if let Some(signature) = rotation.replaced.and_then(of) {
            return found(CompanyState::Awaited, signature);
        }
        let trusted = rotation.trusted.without_expired(now);
        for (depth, cross) in (1..).zip(trusted.crosses_above(trusted.roots.first()?)) {
            let is_above = |signature: &&RootSignature| {
                signature.certificates().first().is_some_and(|ca| ca.subject_key_id == cross.authority_key_id)
            };
            if let Some(signature) =
                signatures.iter().find(is_above).filter(|signature| signature.room >= depth)
            {
                return found(CompanyState::ThroughFormerRoot, signature);
            }
        }
        found(CompanyState::Missing, newest)
    }
}

/// Returns all signatures on record, newest first.
pub fn root_signatures(view: &dyn View) -> Result<Vec<RootSignature>, StoreError> {
    Ok(get::<RootSignatures>(view, Table::Meta, META_ROOT_SIGNATURES)?.unwrap_or_default().all)
}

/// Returns the signatures that have not expired, also those that were removed.
pub fn valid_signatures(view: &dyn View, now: UnixTime) -> Result<Vec<RootSignature>, StoreError> {
    let RootSignatures { all, removed } = get(view, Table::Meta, META_ROOT_SIGNATURES)?.unwrap_or_default();
    Ok(all.into_iter().chain(removed).filter(|signature| signature.not_after >= now).collect())
}

/// Returns the state at `now`; `None` if the cluster is below no company.
pub fn company(view: &dyn View, now: UnixTime) -> Result<Option<Company>, StoreError> {
    let signatures = root_signatures(view)?;
    if signatures.is_empty() {
        return Ok(None);
    }
    Ok(Company::select(&signatures, root_rotation(view)?.as_ref(), now))
}

/// Returns the new root of a rotation, until other programs have loaded its CRL.
pub fn root_awaiting_lists(view: &dyn View) -> Result<Option<Sha256>, StoreError> {
    let Some(rotation) = root_rotation(view)? else { return Ok(None) };
    Ok(awaits_lists(view, &rotation)?.then_some(rotation.signing))
}

fn awaits_lists(view: &dyn View, rotation: &RootRotation) -> Result<bool, StoreError> {
    Ok(rotation.replaced.is_some() && view.get(Table::Meta, &key::held_root(&rotation.signing))?.is_some())
}

/// Returns the former root, while chains stay below it: other programs lack the CRL of the new one, or the company has
/// not signed it.
pub(crate) fn held_root(view: &dyn View, now: UnixTime) -> Result<Option<Sha256>, StoreError> {
    if let Some(rotation) = root_rotation(view)?
        && awaits_lists(view, &rotation)?
    {
        return Ok(rotation.replaced);
    }
    Ok(company(view, now)?
        .filter(|company| company.state == CompanyState::Awaited)
        .map(|company| company.signature.root))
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
    let company = Company::select(signatures, rotation, now).filter(Company::is_presented);
    let mut first = company.as_ref().map(|company| company.signature.presented()).unwrap_or_default();
    let is_held = awaits_lists || company.is_some_and(|company| company.state == CompanyState::Awaited);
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
        NameLimits(
            path.iter()
                .filter_map(|ca| NameConstraints::of(ca).ok())
                .filter(|found| !found.is_empty())
                .collect(),
        )
    }

    /// Checks one name.
    ///
    /// # Errors
    /// A CA excludes it.
    pub fn check(&self, name: &San) -> Result<(), Refusal> {
        self.check_alt_name(&name.clone().into())
    }

    pub(crate) fn check_alt_name(&self, name: &AltName) -> Result<(), Refusal> {
        let checked = self.0.iter().try_for_each(|constraints| constraints.check(name));
        checked.map_err(|outside| Refusal::OutsideCompany { name: name.value(), expected: outside.expected })
    }
}

/// Returns the constraints that new names must meet. They outlast the signature, because the next one will have them too.
pub fn name_limits(view: &dyn View, now: UnixTime) -> Result<NameLimits, StoreError> {
    let company = company(view, now)?.filter(|company| company.signature.limits_names);
    Ok(company.map(|company| NameLimits::of(&company.signature.certificates())).unwrap_or_default())
}

/// Returns each name of a worker or a service that `limits` exclude, with its holder.
pub fn names_outside(
    view: &dyn View,
    limits: &NameLimits,
    now: UnixTime,
) -> Result<Vec<(Holder, San)>, StoreError> {
    let mut outside = Vec::new();
    if limits.0.is_empty() {
        return Ok(outside);
    }
    for holder in holders(view, now)? {
        let names = match &holder {
            // Only nodes call the managers' API.
            Holder::Node(_, node) if node.identity.role != Role::Manager => &node.sans,
            Holder::Service(cert) if cert.replaced_by.is_none() => &cert.names,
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

fn is_loopback(name: &San) -> bool {
    match name {
        San::Dns(name) => name == "localhost",
        San::Ip(address) => address.is_loopback(),
    }
}
