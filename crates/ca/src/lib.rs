//! The cluster's state machine: pure functions from a command and tables to changes.
//!
//! No clock, no randomness, no keys, no I/O: times, serials and signed certificates are part of the commands,
//! and equal logs give equal state (I2). How a certificate is issued:
//!
//! 1. [`plan_join`] or [`plan_renew`] decides whether a node gets a certificate, and its content.
//! 2. The manager draws a serial and signs the certificate with its issuer's key.
//! 3. [`Command::Admit`] or [`Command::Renew`] takes the certificate through the log.
//! 4. [`apply`] repeats the plan on every replica, compares the certificate with it, and records it.
//!    Only then may the certificate be sent (I4).

mod command;
mod decide;
pub mod format;
mod incidents;
mod restore;
#[cfg(test)]
mod tests;
mod views;

pub use certus_subjects::apps::{
    AccountChange, AccountId, AccountIdError, AuthorizationId, AuthorizationOutcome, HeldBy, OrderId, RuleId,
    ServiceAccount, ServiceCert, ServiceCertFilter, ServiceDecision, ServiceHolder, ServiceProfile,
    ServiceRequest, WorkloadRule, authorization, dependents_end, dependents_of, find_service_certs,
    has_lost_right, has_successor, live_service_certs, name_proof, open_service_account, plan_service,
    proven_by, serves_services, service_account, service_account_by_key, service_accounts, service_cert,
    service_cert_of_order, service_certs, service_certs_called, service_certs_meant_by, service_lifetime,
    service_successor, with_any_name, workload_rules,
};
pub use certus_subjects::audit::{
    AuditRecord, Event, LifeCycleEvent, ServiceEvent, after_audit_record, audit_end, audit_hash, list_audit,
};
pub use certus_subjects::blocks::{
    Absence, AddressClaims, Block, BlockTarget, address_claims, addresses, block, blocks_on,
    clients_with_address, has_lost_id, infers, last_shown, list_blocks, unmatched_addresses,
};
pub use certus_subjects::checklist::{Task, ends_urls, open_tasks};
pub use certus_subjects::cluster::{
    ClusterState, Deltas, NEWEST_STORE_FORMAT, PublicUrls, RestoredCopy, cluster_state, deltas_since, epoch,
    features, had_expired, last_backup, public_url, restored_copy, revision, roots_changed_since,
    store_format, uses, was_ahead_of,
};
pub use certus_subjects::decision::{
    IssueDecision, Refusal, RenewalDenied, Reply, RuleRefusal, ServiceRefusal, ServiceReply,
};
pub use certus_subjects::issuers::{
    IssuerPurpose, IssuerRecord, IssuerState, IssuerView, ListingCa, ServiceIssuer, all_issuers, issuer,
    issuer_chain, keys_to_share, list_is_due, listing_cas, lost_issuers, node_issuers, plan_lists,
    service_issuer, shared_key, short_list_is_usable, unlisted, unrecorded_distrusted,
};
pub use certus_subjects::journal::{
    CertOrigin, JournalEntry, JournalRow, Receipt, Report, Restore, Withdrawal, Witness, unconfirmed,
};
pub use certus_subjects::managers::{ManagerRecord, RegisterManager, all_managers, compromise, manager};
pub use certus_subjects::nodes::{
    CertFilter, CertOrder, CertRecord, Holder, HolderKind, Inheritance, IssueReason, JoinRequest, NodeFilter,
    NodeRecord, NodeState, RenewRequest, Successor, Target, active_nodes, active_of_role, cert,
    certs_by_serial, certs_like, due, find_node, holders, holders_except_nodes, inheritance, is_forgotten,
    last_cert_of, last_certs, latest_cert, list_certs, list_nodes, live_certs, node, node_holder, plan_join,
    plan_renew, revocation, successor,
};
pub use certus_subjects::roots::{
    AdoptCa, AdoptedCert, AdoptedIssuer, Company, CompanyState, NameLimits, RootPlace, RootRecord,
    RootRotation, RootSignature, RotateRoot, adopted_ca, adopted_cert, adopted_certs, adopted_issuer,
    adopted_issuers, all_roots, bundle, bundle_at, company, current_roots, find_adopted_certs,
    has_deleted_root_key, is_loopback, is_signature_revoked, name_limits, names_outside, root,
    root_awaiting_lists, root_place, root_rotation, root_signatures, rotation_loses_company, signing_root,
    untrusted_adopted_issuers, valid_signatures,
};
pub use certus_subjects::rules::{
    Admission, AdmissionRule, Candidate, Condition, Difference, Granted, GroupMapping, Login, LoginClient,
    NoRule, Reach, RuleIssuer, RuleRecord, RuleRequest, TokenSubject, Verdict, Wish, addresses_by_claim,
    addresses_in, admission, admission_rule, admission_rules, admitted, check_reach, check_rule, choose,
    id_for_address, is_address, is_transient, is_transient_node, match_rule, missing_claims, plan_by_rule,
};
pub use certus_subjects::settings::{
    Policy, Setting, Settings, Webhook, bare_id_certs, check_settings, has_mixed_subjects, node_subject,
    policy, subject_of, webhook,
};
pub use certus_subjects::suspensions::{Credential, Permit, Suspendable, permits};
pub use certus_subjects::tables::Cursor;
pub use certus_subjects::tokens::{
    AnyToken, CreateServiceToken, CreateToken, IpRange, Selection, ServiceToken, Terms, TokenName,
    TokenOptions, TokenRecord, handed_over_to, list_tokens, names_of_token, open_tokens, plan_token,
    service_token, service_tokens, terms, token, token_names, token_options,
};
pub use certus_subjects::{access, archive};
pub use certus_subjects::{journal, limits, store};

pub use command::amendment::Amendment;
pub use command::file_step::FileStep;
pub use command::life_cycle::{BeginGeneration, LifeCycleCommand};
pub use command::service::ServiceCommand;
pub use command::{Command, Genesis, UnrecordedCert};
pub use decide::file::{Barrier, file_version, join_rule_barrier, rule_versions, workload_barrier};
pub use decide::withdrawal::plan_withdrawal;
pub use decide::{Decision, apply, apply_from, decide};
pub use restore::{check_chain, distrust_unknown};
pub use views::checklist::{Circumstances, Step, checklist};
pub use views::effects::preview;
pub use views::finishing::{Usage, finish_waits_for};
pub use views::outstanding::{Outstanding, outstanding};
pub use views::report::{Effect, Effects, Outcome, Subject};
pub use views::standing::{
    Acceptance, Notice, RenewReason, Standing, Standings, dependents_to_renew, standing,
};
pub use views::steps::{Presence, next_steps, steps_after_renewal};
