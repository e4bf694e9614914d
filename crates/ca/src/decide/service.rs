//! Decides on commands about services: tokens, ACME accounts, validations and certificates.
//!
//! Managers check the requests of clients before they propose a command, and name themselves as its sender.

mod issue;
mod proofs;
pub(super) mod series;
pub(super) mod theft;
pub(super) mod workloads;

use certus_pki::defaults::{TOKEN_TTL_MAX, TOKEN_USES_MAX};
use certus_pki::{CertId, Certificate, Issuer, PublicKey, Reason, San, Sha256, SpiffeId, TokenId, UnixTime};

use super::admit::{check_issuer, parse_certificate};
use super::incident::Confirmation;
use super::{ChangeSet, withdraw};
use crate::command::{
    AccountChange, CreateServiceToken, Reply, ServiceCommand, ServiceReply, ServiceRequest,
};
use crate::limits::{CONTACT_BYTES_MAX, CONTACTS_MAX};
use crate::plan::{Abort, charge, existing_account, open_account};
use crate::read::{self, replay};
use crate::record::{
    AccountId, ChainRoot, Event, ServiceAccount, ServiceCert, ServiceEvent, ServiceIssuer, ServiceToken,
    Suspendable, TokenOptions,
};
use crate::refusal::{Refusal, ServiceRefusal};
use crate::store::{StoreError, Table};
use crate::tables::apps::{ACCOUNTS, ACCOUNTS_BY_KEY, CHAIN_ROOTS, SERVICE_CERTS};
use crate::tables::issuers::SERVICE_ISSUERS;
use crate::tables::tokens::TOKEN_OPTIONS;

pub(super) fn execute(change_set: &mut ChangeSet<'_>, command: &ServiceCommand) -> Result<Reply, Abort> {
    let reply = match command {
        ServiceCommand::CreateToken(create) => {
            let reply = create_token(change_set, create, &TokenOptions::default(), false)?;
            audit(change_set, &create.by, token_created(create));
            reply
        }
        ServiceCommand::CreateTokenWith { create, options, until_revoked } => {
            let reply = create_token(change_set, create, options, *until_revoked)?;
            change_set.put(TOKEN_OPTIONS.at(create.token), options);
            audit(change_set, &create.by, token_created_with(create, options, *until_revoked));
            reply
        }
        ServiceCommand::AddIssuer { der, by } => add_issuer(change_set, der, by)?,
        ServiceCommand::CreateAccount { token, public_key, contacts, by } => {
            create_account(change_set, token, public_key, contacts, by)?
        }
        ServiceCommand::ChangeAccount { account, change, by } => {
            change_account(change_set, account, change, by)?
        }
        ServiceCommand::RecordProof { account, order, name, outcome, by } => {
            proofs::record_proof(change_set, account, *order, name, outcome, by)?
        }
        ServiceCommand::RecordAuthorization { id, outcome, by } => {
            proofs::record_authorization(change_set, id, outcome, by)?
        }
        ServiceCommand::Issue { request, planned_at, der, by } => {
            issue::issue(change_set, request, *planned_at, der, by)?
        }
        ServiceCommand::AllowWorkload { workload, nodes, by } => {
            workloads::allow(change_set, workload, nodes, by)?
        }
        ServiceCommand::ForbidWorkload { workload, nodes, by } => {
            workloads::forbid(change_set, workload, nodes, by)?
        }
        ServiceCommand::ConfirmRules { unchanged_since, by } => {
            let confirmation =
                Confirmation::of(change_set, Suspendable::WorkloadRules, &[], *unchanged_since, by)?;
            workloads::confirm(change_set, &confirmation)?;
            audit(change_set, by, ServiceEvent::RulesConfirmed { unchanged_since: *unchanged_since });
            ServiceReply::RulesChanged { revision: change_set.next_revision() }
        }
        ServiceCommand::RequestRenewal { cert, by } => request_renewal(change_set, cert, by)?,
        ServiceCommand::Revoke { cert, reason, account, by } => {
            change_set.require_manager(by)?;
            let record = existing_cert(change_set, cert)?;
            let event = ServiceEvent::CertRevoked { cert: *cert, account: *account, reason: *reason };
            revoke_record(change_set, record, *reason)?;
            audit(change_set, by, event);
            ServiceReply::Revoked { cert: *cert, revision: change_set.next_revision() }
        }
    };
    Ok(Reply::Service(reply))
}

/// Returns the event of a refused command.
pub(super) fn refusal_event(command: &ServiceCommand) -> Event {
    Event::Service(match command {
        ServiceCommand::CreateToken(create) => token_created(create),
        ServiceCommand::CreateTokenWith { create, options, until_revoked } => {
            token_created_with(create, options, *until_revoked)
        }
        ServiceCommand::AddIssuer { der, .. } => ServiceEvent::IssuerAdded { fingerprint: Sha256::of(der) },
        ServiceCommand::CreateAccount { token, .. } => {
            ServiceEvent::AccountCreated { token: *token, account: None }
        }
        ServiceCommand::ChangeAccount { account, change, .. } => account_event(*account, change),
        ServiceCommand::RecordProof { account, name, .. } => {
            ServiceEvent::NameChecked { account: *account, name: name.clone(), proven: false }
        }
        ServiceCommand::RecordAuthorization { id, outcome, .. } => proofs::authorization_event(id, outcome),
        ServiceCommand::Issue { request, .. } => issuance_event(request, None),
        ServiceCommand::AllowWorkload { workload, nodes, .. } => {
            ServiceEvent::WorkloadAllowed { workload: workload.clone(), nodes: nodes.clone() }
        }
        ServiceCommand::ForbidWorkload { workload, nodes, .. } => {
            ServiceEvent::WorkloadForbidden { workload: workload.clone(), nodes: nodes.clone() }
        }
        ServiceCommand::ConfirmRules { unchanged_since, .. } => {
            ServiceEvent::RulesConfirmed { unchanged_since: *unchanged_since }
        }
        ServiceCommand::RequestRenewal { cert, .. } => ServiceEvent::RenewalRequested { cert: *cert },
        ServiceCommand::Revoke { cert, reason, account, .. } => {
            ServiceEvent::CertRevoked { cert: *cert, account: *account, reason: *reason }
        }
    })
}

fn audit(change_set: &mut ChangeSet<'_>, by: &SpiffeId, event: ServiceEvent) {
    change_set.audit(Some(by.clone()), Event::Service(event), None);
}

fn token_created(create: &CreateServiceToken) -> ServiceEvent {
    let token = create.token;
    let names = create.names.clone();
    let proven = create.proven;
    ServiceEvent::TokenCreated { token, names, proven }
}

fn token_created_with(
    create: &CreateServiceToken,
    options: &TokenOptions,
    until_revoked: bool,
) -> ServiceEvent {
    ServiceEvent::TokenCreatedWith {
        token: create.token,
        names: create.names.clone(),
        proven: create.proven,
        options: options.clone(),
        until_revoked,
    }
}

fn account_event(account: AccountId, change: &AccountChange) -> ServiceEvent {
    match change {
        AccountChange::Deactivate => ServiceEvent::AccountDeactivated { account },
        AccountChange::Key(_) | AccountChange::Contacts(_) => ServiceEvent::AccountChanged { account },
    }
}

fn issuance_event(request: &ServiceRequest, cert: Option<CertId>) -> ServiceEvent {
    ServiceEvent::CertIssued { holder: request.holder.clone(), name: request.names.first().cloned(), cert }
}

fn create_token(
    change_set: &mut ChangeSet<'_>,
    create: &CreateServiceToken,
    options: &TokenOptions,
    until_revoked: bool,
) -> Result<ServiceReply, Abort> {
    change_set.require_active(&create.by)?;
    let refuse = |what, allowed: String, actual: &dyn std::fmt::Display| {
        Err(Refusal::out_of_bounds(what, allowed, actual).into())
    };
    if !until_revoked && (create.ttl > TOKEN_TTL_MAX || create.ttl.secs() == 0) {
        return refuse("token lifetime", format!("at most {TOKEN_TTL_MAX}"), &create.ttl);
    }
    if create.uses == 0 || create.uses > TOKEN_USES_MAX {
        return refuse("number of uses", format!("1 to {TOKEN_USES_MAX}"), &create.uses);
    }
    let names = create.names.len() + options.ranges.len();
    if !(1..=San::PER_CERTIFICATE_MAX).contains(&names) {
        let allowed = format!("1 to {}", San::PER_CERTIFICATE_MAX);
        return refuse("number of SANs", allowed, &names);
    }
    let hosts = options.ranges.iter().map(|range| San::Ip(range.first_host()));
    let checked: Vec<San> = create.names.iter().cloned().chain(hosts).collect();
    crate::plan::check_company_names(change_set.view, change_set.at, &checked)?;
    let token = create.token;
    if read::service_token(change_set.view, &token)?.is_some()
        || read::token(change_set.view, &token)?.is_some()
    {
        return Err(Refusal::AlreadyExists { what: format!("token {token}") }.into());
    }
    let expires_at = if until_revoked { UnixTime::NO_END } else { change_set.at.plus(create.ttl) };
    let record = ServiceToken {
        token,
        names: create.names.clone(),
        proven: create.proven,
        created_at: change_set.at,
        expires_at,
        uses: create.uses,
        used: 0,
        revoked_at: None,
        by: create.by.clone(),
    };
    change_set.put_service_token(&record);
    Ok(ServiceReply::TokenCreated { token, expires_at })
}

/// Revokes a token, which ends its accounts. `None` if there is no such token.
pub(super) fn revoke_token(
    change_set: &mut ChangeSet<'_>,
    token: &TokenId,
    by: &SpiffeId,
) -> Result<Option<Reply>, Abort> {
    let Some(record) = read::service_token(change_set.view, token)? else { return Ok(None) };
    if let Some(at) = record.revoked_at {
        return Err(Refusal::TokenRevoked { token: *token, at }.into());
    }
    let record = ServiceToken { revoked_at: Some(change_set.at), ..record };
    change_set.put_service_token(&record);
    change_set.audit(Some(by.clone()), Event::TokenRevoked { token: *token }, None);
    Ok(Some(Reply::TokenRevoked { token: *token }))
}

fn add_issuer(change_set: &mut ChangeSet<'_>, der: &[u8], by: &SpiffeId) -> Result<ServiceReply, Abort> {
    change_set.require_manager(by)?;
    let issuer = parse_certificate("issuer", der)?;
    let missing = || StoreError { table: Table::Roots, what: "no root signs".to_owned() };
    let root = read::signing_root(change_set.view)?.ok_or_else(missing)?;
    check_issuer(&issuer, &parse_certificate("root", &root.der)?)?;
    // Earlier versions accept only a critical constraint.
    let is_known = |issuer: &Issuer| {
        replay::has_life_cycle(&change_set.cluster) || issuer.has_critical_name_constraints()
    };
    if !Issuer::from_der(der).is_ok_and(|issuer| issuer.is_for_services() && is_known(&issuer)) {
        return Err(Refusal::mismatch("issuer", "one that may sign no URI", "another").into());
    }
    let key_hash = issuer.key_hash();
    let known = read::service_issuer(change_set.view, key_hash.key_id())?;
    let is_taken = known.as_ref().is_some_and(|known| known.manager != *by || !known.active);
    if is_taken || read::issuer(change_set.view, &key_hash)?.is_some() {
        return Err(Refusal::AlreadyExists { what: format!("issuer {}", key_hash.short()) }.into());
    }
    if let Some(known) = known.as_ref().filter(|_| replay::has_life_cycle(&change_set.cluster)) {
        remember_chains(change_set, &parse_certificate("issuer", &known.der)?)?;
    }
    let record = ServiceIssuer {
        manager: by.clone(),
        key_hash,
        der: der.to_vec(),
        not_after: issuer.not_after,
        active: true,
        added_at: known.map_or(change_set.at, |known| known.added_at),
    };
    change_set.put(SERVICE_ISSUERS.at(key_hash), &record);
    audit(change_set, by, ServiceEvent::IssuerAdded { fingerprint: Sha256::of(der) });
    Ok(ServiceReply::IssuerAdded { key_hash })
}

/// Remembers the issuer's `former` certificate when it gets a new one: services present the former chain until they
/// renew.
fn remember_chains(change_set: &mut ChangeSet<'_>, former: &Certificate) -> Result<(), Abort> {
    withdraw::remember_issuer_cert(change_set, former);
    let root = ChainRoot { root_id: former.authority_key_id.clone().unwrap_or_default() };
    let issuer = former.key_hash();
    for cert in read::live_service_certs(change_set.view, change_set.at)? {
        let row = CHAIN_ROOTS.at(cert.cert);
        if cert.cert.issuer == issuer && !row.exists(change_set.view)? {
            change_set.put(row, &root);
        }
    }
    Ok(())
}

/// Distrusts the issuers that a removed manager had, because others may have their keys.
pub(super) fn distrust_issuers(
    change_set: &mut ChangeSet<'_>,
    manager: &SpiffeId,
    removed_at: UnixTime,
) -> Result<(), Abort> {
    let of_it =
        |issuer: &ServiceIssuer| issuer.active && issuer.manager == *manager && issuer.added_at <= removed_at;
    for issuer in read::service_issuers(change_set.view)?.into_iter().filter(of_it) {
        let record = ServiceIssuer { active: false, ..issuer };
        change_set.put(SERVICE_ISSUERS.at(record.key_hash), &record);
    }
    Ok(())
}

fn create_account(
    change_set: &mut ChangeSet<'_>,
    token: &TokenId,
    public_key: &PublicKey,
    contacts: &[String],
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_manager(by)?;
    check_contacts(contacts)?;
    let key_hash = public_key.hash();
    if let Some(account) = open_account_with(change_set, &key_hash)? {
        return Ok(ServiceReply::Account { account, created: false });
    }
    let closed = |why: &str| ServiceRefusal::TokenClosed { token: *token, why: why.to_owned() };
    let record =
        read::service_token(change_set.view, token)?.ok_or(Refusal::UnknownToken { token: *token })?;
    match &record {
        record if record.revoked_at.is_some() => return Err(closed("it was revoked").into()),
        record if change_set.at >= record.expires_at => {
            return Err(closed("it has expired, or was revoked").into());
        }
        record if record.used >= record.uses => return Err(closed("it was already used").into()),
        _ => {}
    }
    let record = ServiceToken { used: record.used + 1, ..record };
    let id = AccountId { token: *token, number: record.used };
    let account = ServiceAccount {
        id,
        public_key: public_key.clone(),
        contacts: contacts.to_vec(),
        created_at: change_set.at,
        deactivated_at: None,
        day_from: change_set.at,
        day_count: 0,
    };
    change_set.put_service_token(&record);
    change_set.put(ACCOUNTS.at(&id), &account);
    change_set.put(ACCOUNTS_BY_KEY.at(key_hash), &id);
    audit(change_set, by, ServiceEvent::AccountCreated { token: *token, account: Some(id) });
    Ok(ServiceReply::Account { account: id, created: true })
}

/// Returns the account with this key, unless it has ended.
fn open_account_with(change_set: &ChangeSet<'_>, key_hash: &Sha256) -> Result<Option<AccountId>, Abort> {
    let Some(id) = read::service_account_by_key(change_set.view, key_hash)? else { return Ok(None) };
    match existing_account(change_set.view, &id) {
        Ok(_) => Ok(Some(id)),
        Err(Abort::Refused(_)) => Ok(None),
        Err(damaged) => Err(damaged),
    }
}

fn change_account(
    change_set: &mut ChangeSet<'_>,
    id: &AccountId,
    change: &AccountChange,
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_active(by)?;
    let (mut account, _) = match change {
        AccountChange::Deactivate => existing_account(change_set.view, id)?,
        _ => open_account(change_set.view, id)?,
    };
    if replay::has_life_cycle(&change_set.cluster) && *change != AccountChange::Deactivate {
        account = charge(account, change_set.at)?;
    }
    match change {
        AccountChange::Key(public_key) => {
            if let Some(account) = open_account_with(change_set, &public_key.hash())? {
                return Err(ServiceRefusal::KeyInUse { account }.into());
            }
            change_set.delete(ACCOUNTS_BY_KEY.at(account.public_key.hash()));
            change_set.put(ACCOUNTS_BY_KEY.at(public_key.hash()), id);
            account.public_key = public_key.clone();
        }
        AccountChange::Contacts(contacts) => {
            check_contacts(contacts)?;
            account.contacts.clone_from(contacts);
        }
        AccountChange::Deactivate => account.deactivated_at = Some(change_set.at),
    }
    change_set.put(ACCOUNTS.at(id), &account);
    audit(change_set, by, account_event(*id, change));
    Ok(ServiceReply::Account { account: *id, created: false })
}

fn check_contacts(contacts: &[String]) -> Result<(), Refusal> {
    if contacts.len() > CONTACTS_MAX {
        let allowed = format!("at most {CONTACTS_MAX}");
        return Err(Refusal::out_of_bounds("number of contacts", allowed, contacts.len()));
    }
    match contacts.iter().find(|contact| contact.len() > CONTACT_BYTES_MAX) {
        Some(long) => {
            let allowed = format!("at most {CONTACT_BYTES_MAX} bytes");
            Err(Refusal::out_of_bounds("length of a contact", allowed, long.len()))
        }
        None => Ok(()),
    }
}

fn request_renewal(
    change_set: &mut ChangeSet<'_>,
    cert: &CertId,
    by: &SpiffeId,
) -> Result<ServiceReply, Abort> {
    change_set.require_active(by)?;
    let record =
        ServiceCert { renewal_requested_at: Some(change_set.at), ..existing_cert(change_set, cert)? };
    change_set.put(SERVICE_CERTS.at(cert), &record);
    if record.holder.parent().is_some() {
        change_set.wake_watchers();
    }
    audit(change_set, by, ServiceEvent::RenewalRequested { cert: *cert });
    Ok(ServiceReply::RenewalRequested { cert: *cert })
}

fn existing_cert(change_set: &ChangeSet<'_>, cert: &CertId) -> Result<ServiceCert, Abort> {
    let record = read::service_cert(change_set.view, cert)?;
    Ok(record.ok_or(Refusal::UnknownCertificate { cert: *cert })?)
}

/// Revokes a certificate at an operator's request. Returns `None` if it is not a service's certificate.
pub(super) fn revoke(
    change_set: &mut ChangeSet<'_>,
    cert: &CertId,
    reason: Reason,
    by: &SpiffeId,
) -> Result<Option<Reply>, Abort> {
    let is_meant = |receipt: &crate::Receipt| receipt.cert == *cert && !receipt.origin.is_own();
    if let Some(record) = read::service_cert(change_set.view, cert)? {
        let is_theft = reason == Reason::KeyCompromise && change_set.has_safe_defaults()?;
        // The account may still be open although this certificate was revoked for another reason.
        let has_account = matches!(record.holder, crate::ServiceHolder::Account { .. });
        if record.revoked.is_none() || !(is_theft && has_account) {
            revoke_record(change_set, record.clone(), reason)?;
        }
        if is_theft {
            theft::stolen_accounts(change_set, &[record])?;
        }
    } else if withdraw::unrecorded(change_set, None, reason, is_meant)?.is_empty() {
        return Ok(None);
    }
    change_set.audit(Some(by.clone()), Event::CertRevoked { cert: *cert, reason }, None);
    let revision = change_set.next_revision();
    Ok(Some(Reply::Service(ServiceReply::Revoked { cert: *cert, revision })))
}

fn revoke_record(change_set: &mut ChangeSet<'_>, record: ServiceCert, reason: Reason) -> Result<(), Abort> {
    let cert = record.cert;
    let key_hash = record.key_hash;
    if let Some((since, reason)) = record.revoked {
        let what = format!("certificate {}", cert.serial);
        return Err(Refusal::AlreadyRevoked { what, since, reason }.into());
    }
    withdraw::service_cert(change_set, record, reason);
    withdraw::stolen_keys(change_set, &[key_hash], reason, &[cert])
}
