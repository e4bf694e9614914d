//! Dispatches the commands about applications and ACME clients to the modules of their subjects.

use certus_pki::Sha256;
use certus_subjects::apps::{
    self, account_event, change_account, create_account, existing_cert, issuance_event, request_renewal,
    revoke_record,
};
use certus_subjects::audit::{Event, ServiceEvent};
use certus_subjects::decision::{self, Abort, ChangeSet, Reply, ServiceReply};
use certus_subjects::issuers;
use certus_subjects::suspensions::Suspendable;
use certus_subjects::tokens::{self, TOKEN_OPTIONS, TokenOptions};

use crate::command::service::ServiceCommand;
use crate::incidents::{self, Confirmation};

pub(super) fn execute(change_set: &mut ChangeSet<'_>, command: &ServiceCommand) -> Result<Reply, Abort> {
    let reply = match command {
        ServiceCommand::CreateToken(create) => {
            let reply = tokens::create_service_token(change_set, create, &TokenOptions::default(), false)?;
            decision::audit_service(change_set, &create.by, tokens::service_creation_event(create));
            reply
        }
        ServiceCommand::CreateTokenWith { create, options, until_revoked } => {
            let reply = tokens::create_service_token(change_set, create, options, *until_revoked)?;
            change_set.put(TOKEN_OPTIONS.at(create.token), options);
            decision::audit_service(
                change_set,
                &create.by,
                tokens::service_creation_event_with(create, options, *until_revoked),
            );
            reply
        }
        ServiceCommand::AddIssuer { der, by } => issuers::add_service_issuer(change_set, der, by)?,
        ServiceCommand::CreateAccount { token, public_key, contacts, by } => {
            create_account(change_set, token, public_key, contacts, by)?
        }
        ServiceCommand::ChangeAccount { account, change, by } => {
            change_account(change_set, account, change, by)?
        }
        ServiceCommand::RecordProof { account, order, name, outcome, by } => {
            apps::record_proof(change_set, account, *order, name, outcome, by)?
        }
        ServiceCommand::RecordAuthorization { id, outcome, by } => {
            apps::record_authorization(change_set, id, outcome, by)?
        }
        ServiceCommand::Issue { request, planned_at, der, by } => {
            apps::issue(change_set, request, *planned_at, der, by)?
        }
        ServiceCommand::AllowWorkload { workload, nodes, by } => {
            apps::allow_workload(change_set, workload, nodes, by)?
        }
        ServiceCommand::ForbidWorkload { workload, nodes, by } => {
            apps::forbid_workload(change_set, workload, nodes, by)?
        }
        ServiceCommand::ConfirmRules { unchanged_since, by } => {
            let confirmation =
                Confirmation::of(change_set, Suspendable::WorkloadRules, &[], *unchanged_since, by)?;
            incidents::confirm_workload_rules(change_set, &confirmation)?;
            decision::audit_service(
                change_set,
                by,
                ServiceEvent::RulesConfirmed { unchanged_since: *unchanged_since },
            );
            ServiceReply::RulesChanged { revision: change_set.next_revision() }
        }
        ServiceCommand::RevokeNamed { name, reason, by, .. } => {
            apps::revoke_named(change_set, name, *reason, by)?
        }
        ServiceCommand::RequestRenewal { cert, by } => request_renewal(change_set, cert, by)?,
        ServiceCommand::Revoke { cert, reason, account, by } => {
            change_set.require_manager(by)?;
            let record = existing_cert(change_set, cert)?;
            let event = ServiceEvent::CertRevoked { cert: *cert, account: *account, reason: *reason };
            revoke_record(change_set, record, *reason)?;
            decision::audit_service(change_set, by, event);
            ServiceReply::Revoked { cert: *cert, revision: change_set.next_revision() }
        }
    };
    Ok(Reply::Service(reply))
}

/// Returns the event of a refused command.
pub(super) fn refusal_event(command: &ServiceCommand) -> Event {
    Event::Service(match command {
        ServiceCommand::CreateToken(create) => tokens::service_creation_event(create),
        ServiceCommand::CreateTokenWith { create, options, until_revoked } => {
            tokens::service_creation_event_with(create, options, *until_revoked)
        }
        ServiceCommand::AddIssuer { der, .. } => ServiceEvent::IssuerAdded { fingerprint: Sha256::of(der) },
        ServiceCommand::CreateAccount { token, .. } => {
            ServiceEvent::AccountCreated { token: *token, account: None }
        }
        ServiceCommand::ChangeAccount { account, change, .. } => account_event(*account, change),
        ServiceCommand::RecordProof { account, name, .. } => {
            ServiceEvent::NameChecked { account: *account, name: name.clone(), proven: false }
        }
        ServiceCommand::RecordAuthorization { id, outcome, .. } => apps::authorization_event(id, outcome),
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
        ServiceCommand::RevokeNamed { newest, reason, .. } => {
            return Event::CertRevoked { cert: *newest, reason: *reason };
        }
        ServiceCommand::RequestRenewal { cert, .. } => ServiceEvent::RenewalRequested { cert: *cert },
        ServiceCommand::Revoke { cert, reason, account, .. } => {
            ServiceEvent::CertRevoked { cert: *cert, account: *account, reason: *reason }
        }
    })
}
