//! Reports the company's signature of the root, and guards the chains that lead to it.
//!
//! `docs/internals/decisions/0029-company-root.md` has the reasons.

use certus_ca::store::{StoreError, View};
use certus_ca::{
    AnyToken, Company, CompanyState, Holder, IssuerPurpose, IssuerState, IssuerView, NameLimits,
    RootSignature,
};
use certus_pki::defaults::COMPANY_SIGNATURE_ENDS_SOON;
use certus_pki::{Certificate, Diagnostic, Role, San, UnixTime, error_code};
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;

use crate::state::replicated_state::{ReplicatedState, StateError};

/// The most names that a reply lists.
const NAMED_MAX: usize = 20;
const REQUEST: &str = "certus cluster root request --output FILE, then certus cluster root complete ANSWER";

/// Returns the signature for the API; `None` if the cluster is below no company.
pub fn status(view: &dyn View, now: UnixTime) -> Result<Option<v1::CompanySignature>, StoreError> {
    certus_ca::company(view, now)?.map(|company| to_wire(view, &company, now)).transpose()
}

pub fn to_wire(
    view: &dyn View,
    company: &Company,
    now: UnixTime,
) -> Result<v1::CompanySignature, StoreError> {
    let signature = &company.signature;
    let state = match company.state {
        CompanyState::Signed => "signed",
        CompanyState::Awaited => "awaited",
        CompanyState::ThroughFormerRoot => "through_former_root",
        CompanyState::Missing => "missing",
        CompanyState::Expired => "expired",
    };
    let limits = NameLimits::of(&signature.certificates());
    let mut outside = named(&certus_ca::names_outside(view, &limits, now)?);
    outside.extend(in_open_tokens(view, &limits, now)?.into_iter().take(NAMED_MAX - outside.len()));
    Ok(v1::CompanySignature {
        state: state.to_owned(),
        path: signature.path.clone(),
        not_after: signature.not_after.secs(),
        limits_names: signature.limits_names,
        outside,
        alert: alert(view, company, now)?.as_ref().map(explanation_to_wire),
        serials: serials(view, now)?,
        is_awaited: company.is_awaited,
    })
}

/// Returns the serials that the company must revoke if a root is compromised, also those of removed signatures.
fn serials(view: &dyn View, now: UnixTime) -> Result<Vec<String>, StoreError> {
    let valid = certus_ca::valid_signatures(view, now)?;
    Ok(valid.iter().filter_map(|signature| Some(signature.certificate()?.serial.to_string())).collect())
}

/// Returns the names of open tokens that `limits` exclude. They stop no answer, because no certificate may have them yet.
fn in_open_tokens(view: &dyn View, limits: &NameLimits, now: UnixTime) -> Result<Vec<String>, StoreError> {
    let mut found = Vec::new();
    if limits.0.is_empty() {
        return Ok(found);
    }
    for token in certus_ca::open_tokens(view, now)? {
        let names = match &token {
            AnyToken::Node(token) if token.role == Role::Manager => continue,
            AnyToken::Node(token) => &token.sans,
            AnyToken::Service(token) => &token.names,
        };
        let outside = names.iter().filter(|name| limits.check(name).is_err());
        found.extend(outside.map(|name| format!("{name} (token {})", token.id())));
    }
    Ok(found)
}

/// Formats the first names with their holders.
pub fn named(outside: &[(Holder, San)]) -> Vec<String> {
    let describe = |(holder, name): &(Holder, San)| match holder.kind() {
        certus_ca::HolderKind::ManagerPort => format!("{name} (a manager's port for ACME)"),
        _ if holder.name() == name.to_string() => name.to_string(),
        _ => format!("{name} ({})", holder.name()),
    };
    outside.iter().take(NAMED_MAX).map(describe).collect()
}

/// Returns the time until which chains lead to the company's root. It is in the past if they do not.
pub fn leads_until(company: &Company, now: UnixTime) -> UnixTime {
    if company.is_presented() { company.signature.not_after } else { company.signature.not_after.min(now) }
}

/// Returns a diagnostic if the company must sign again.
fn alert(view: &dyn View, company: &Company, now: UnixTime) -> Result<Option<Diagnostic>, StoreError> {
    if !has_overlong_chain(view, company, now)? {
        let has_deadline = company.state == CompanyState::Awaited && company.signature.room == 0;
        let deadline = if has_deadline { next_issuer_due(view, now)? } else { None };
        return Ok(alert_of_state(company, now).map(|why| match deadline {
            Some(due) => {
                let by = format!("{} ({})", due.date(), due.relative_to(now));
                let message = format!(
                    "{}; from {by}, new intermediate CAs exceed the previous path length",
                    why.message
                );
                Diagnostic { message, ..why }
            }
            None => why,
        }));
    }
    let message = "a new intermediate CA exceeds the external CA's path length, so applications that trust only the external root CA refuse its certificates";
    let first = if company.state == CompanyState::Awaited { "" } else { "certus cluster root rotate, then " };
    Ok(Some(Diagnostic::new(error_code::COMPANY_SIGNATURE, message).hint(format!("{first}{REQUEST}"))))
}

/// Returns the time at which the first manager needs an issuer that the signing root has not signed yet.
fn next_issuer_due(view: &dyn View, now: UnixTime) -> Result<Option<UnixTime>, StoreError> {
    let mut all = certus_ca::all_issuers(view, now)?;
    all.retain(|issuer| issuer.state == IssuerState::Signing);
    let last_of = |one: &IssuerView| {
        let same = all.iter().filter(|other| other.manager == one.manager && other.purpose == one.purpose);
        same.map(|other| other.not_after).max()
    };
    Ok(all
        .iter()
        .filter_map(last_of)
        .min()
        .zip(certus_ca::cluster_state(view)?)
        .map(|(end, cluster)| cluster.issuer_due(end)))
}

/// Returns true if an issuer could not wait for the company's answer, because its predecessor ended or was lost.
fn has_overlong_chain(view: &dyn View, company: &Company, now: UnixTime) -> Result<bool, StoreError> {
    let RootSignature { path, room, .. } = &company.signature;
    for issuer in certus_ca::all_issuers(view, now)? {
        if issuer.state == IssuerState::Signing && issuer.not_after >= now {
            let depth =
                certus_ca::issuer_chain(view, &issuer.der)?.iter().position(|ca| Some(ca) == path.first());
            if depth.is_some_and(|depth| depth > usize::from(*room) + 1) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the alert that follows from the state and the expiry alone.
pub fn alert_of_state(company: &Company, now: UnixTime) -> Option<Diagnostic> {
    let end = company.signature.not_after;
    let refused = "applications that trust only the external root CA refuse the cluster's certificates";
    let message = match company.state {
        CompanyState::Missing => {
            format!("the current root has no valid signature from the external CA, so {refused}")
        }
        CompanyState::Expired => {
            format!("the external CA's signature expired {}, so {refused}", end.relative_to(now))
        }
        _ if end <= now.plus(COMPANY_SIGNATURE_ENDS_SOON) => {
            format!("the external CA's signature of the root expires {}", end.relative_to(now))
        }
        CompanyState::Awaited => "the rotation waits for the external CA to sign the new root".to_owned(),
        CompanyState::Signed | CompanyState::ThroughFormerRoot => return None,
    };
    let otherwise = if company.is_presented() {
        ""
    } else {
        ". If you have no such application: certus cluster root remove-signature --yes"
    };
    let path = company.signature.certificates();
    let first = path
        .iter()
        .min_by_key(|ca| ca.not_after)
        .filter(|ca| Some(*ca) != path.first() && end <= now.plus(COMPANY_SIGNATURE_ENDS_SOON));
    let above = first.map_or_else(String::new, |ca| {
        format!(" --root FILE, with the successor of `{}`, which expires first", ca.subject)
    });
    Some(Diagnostic::new(error_code::COMPANY_SIGNATURE, message).hint(format!("{REQUEST}{above}{otherwise}")))
}

/// Fails while a rotation waits for the company.
pub fn require_answer(state: &ReplicatedState) -> Result<(), StateError> {
    refuse_if_awaited(state, |_| true, "To finish without it: certus cluster root rotate --finish --force")
}

/// Fails while a rotation waits for the company, and the new root must sign issuers for services after the answer.
pub fn require_root_can_leave(state: &ReplicatedState) -> Result<(), StateError> {
    let issuers = state.read(|view| certus_ca::all_issuers(view, state.now()))?;
    if !issuers.iter().any(|one| one.purpose == IssuerPurpose::Services && one.state == IssuerState::Signing)
    {
        return Ok(());
    }
    refuse_if_awaited(
        state,
        |_| true,
        "Then the root signs the intermediate CAs for applications, and its key can go offline",
    )
}

/// Fails if no chain would lead from another root to the company's.
pub fn require_room_for_root(state: &ReplicatedState) -> Result<(), StateError> {
    if !state.read(|view| certus_ca::rotation_loses_company(view, state.now()))? {
        return Ok(());
    }
    let message =
        "the external CA has signed only a previous root, and its path length has no room for another root";
    let hint = format!(
        "first {REQUEST}. If no application needs the signature: certus cluster root remove-signature --yes"
    );
    Err(StateError::Explained(Diagnostic::new(error_code::COMPANY_SIGNATURE, message).hint(hint)))
}

/// Fails if a new issuer would be too far from the company's root.
pub fn require_room_for_issuer(state: &ReplicatedState) -> Result<(), StateError> {
    refuse_if_awaited(
        state,
        |company| company.is_presented() && company.signature.room == 0,
        "This needs a new intermediate CA, for which the path length has no room. If it cannot wait: certus cluster root rotate --undo",
    )
}

fn refuse_if_awaited(
    state: &ReplicatedState,
    applies: fn(&Company) -> bool,
    otherwise: &str,
) -> Result<(), StateError> {
    let company = state.read(|view| certus_ca::company(view, state.now()))?;
    if !company.is_some_and(|company| company.is_awaited && applies(&company)) {
        return Ok(());
    }
    let why =
        Diagnostic::new(error_code::COMPANY_SIGNATURE, "the external CA has not signed the new root yet");
    Err(StateError::Explained(why.hint(format!("{REQUEST}. {otherwise}"))))
}

/// Fails if the company has signed the new root. Services then have chains that do not lead to the former one.
pub fn require_unsigned(state: &ReplicatedState) -> Result<(), StateError> {
    let (company, rotation) =
        state.read(|view| Ok((certus_ca::company(view, state.now())?, certus_ca::root_rotation(view)?)))?;
    if !company.zip(rotation).is_some_and(|(company, rotation)| {
        rotation.replaced.is_some() && company.signature.root == rotation.signing
    }) {
        return Ok(());
    }
    let why = Diagnostic::new(
        error_code::ROOT_ROTATION,
        "the rotation cannot be undone: chains already lead from the new root to the external root CA",
    );
    Err(StateError::Explained(why.hint("certus cluster root rotate --finish, and rotate again")))
}

/// Returns true if a trusted issuer for nodes is below an undone root, and so one step further from `root`.
pub fn has_distant_issuer(view: &dyn View, root: &Certificate, now: UnixTime) -> Result<bool, StoreError> {
    let signed_again = certus_ca::current_roots(view, now)?.intermediates;
    let mut issuers = certus_ca::all_issuers(view, now)?;
    issuers.retain(|issuer| issuer.purpose == IssuerPurpose::Nodes && issuer.state.is_trusted());
    Ok(issuers.iter().any(|issuer| {
        let on_record = Certificate::from_der(&issuer.der);
        !signed_again
            .iter()
            .chain(&on_record)
            .any(|ca| ca.key_hash() == issuer.key_hash && ca.authority_key_id == root.subject_key_id)
    }))
}
