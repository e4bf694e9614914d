//! The cluster's state machine: pure functions from a command and tables to changes.
//!
//! No clock, no randomness, no keys, no I/O: times, serials and signed certificates are part of the commands,
//! and equal logs give equal state (I2). How a certificate is issued:
//!
//! 1. [`plan_join`] or [`plan_renew`] decides whether a node gets a certificate, and its content.
//! 2. The manager draws a serial and signs the certificate with its issuer's key.
//! 3. [`Command::Admit`] or [`Command::Renew`] takes it through the log.
//! 4. [`apply`] repeats the plan on every replica, compares the certificate with it, and records it.
//!    Only then may the certificate be sent (I4).

mod command;
mod decide;
pub mod format;
mod life_cycle;
pub mod limits;
mod list_plan;
mod matching;
mod plan;
pub mod read;
mod record;
mod refusal;
pub mod store;
mod tables;
#[cfg(test)]
mod tests;

pub use command::{
    AccountChange, AdoptCa, Amendment, BeginGeneration, Command, CreateServiceToken, CreateToken, Genesis,
    IssueDecision, Issued, JoinRequest, LifeCycleCommand, ProofOutcome, RegisterManager, RenewRequest, Reply,
    RotateRoot, RuleRequest, ServiceCommand, ServiceReply, ServiceRequest, Settings, Target, UnrecordedCert,
    check_settings,
};
pub use decide::{Decision, Write, apply, apply_from, decide, names_of_token};
pub use life_cycle::{
    Acceptance, Circumstances, Effect, Effects, Notice, Outcome, Outstanding, Presence, RenewReason,
    Standing, Standings, Step, Subject, Usage, checklist, dependents_to_renew, finish_waits_for, next_steps,
    outstanding, preview, standing, steps_after_renewal,
};
pub use list_plan::{ListPlans, list_is_due, plan_lists, short_list_is_usable, unlisted};
pub use matching::{
    Candidate, Difference, Granted, NameSources, NoRule, Reach, Verdict, Wish, addresses_by_claim,
    addresses_in, check_reach, check_rule, choose, claims_of_addresses, claims_shown, is_address, match_rule,
    name_source,
};
pub use plan::{
    ServiceDecision, check_chain, distrust_unknown, open_service_account, plan_by_rule, plan_join,
    plan_renew, plan_service, plan_token, plan_withdrawal, service_lifetime, unconfirmed,
};
pub use read::company::{
    Company, CompanyState, NameLimits, company, current_roots, is_loopback,
    is_revoked as is_signature_revoked, name_limits, names_outside, root_awaiting_lists, root_signatures,
    rotation_loses_company, valid_signatures,
};
pub use read::journal;
pub use read::{
    AnyToken, Credential, Holder, HolderKind, IssuerPurpose, IssuerState, IssuerView, Permit, active_of_role,
    all_issuers, compromise, grant_to_admit, handed_over_to, holders, holders_except_nodes,
    live_service_certs, node_holder, open_tokens, permits, terms, unrecorded_distrusted, workload_rules,
};
pub use read::{
    CertFilter, CertOrder, Cursor, Deltas, ListingCa, NodeFilter, Page, RestoredCopy, Successor,
    active_issuers, active_nodes, adopted_ca, adopted_cert, adopted_certs, adopted_issuer, adopted_issuers,
    after_audit_record, audit, audit_end, audit_hash, before_last, bundle, bundle_at, cert, certs,
    certs_by_serial, certs_like, cluster, deltas_since, due, epoch, features, find_adopted_certs, find_node,
    had_expired, is_forgotten, issuer, issuer_chain, issuers, keys_to_share, last_backup, last_certs,
    latest_cert, listing_cas, live_certs, lost_issuers, manager, managers, node, nodes, policy, public_url,
    recovery_window, restored_copy, revision, revocation, root, root_place, root_rotation, roots,
    roots_changed_since, shared_key, signing_root, state_hash, successor, token, tokens,
    untrusted_adopted_issuers, was_ahead_of, webhook,
};
pub use read::{Inheritance, inheritance};
pub use read::{
    NEWEST_STORE_FORMAT, addresses, block, blocks, blocks_on, claims_with_address, clients_with_address,
    dependents_end, has_lost_id, has_lost_right, is_stolen, last_absence, last_cert_of, last_shown,
    name_sources, required_claims, rule_without_complete_logins, store_format, unmatched_addresses,
};
pub use read::{
    ServiceCertFilter, authorization, find_service_certs, has_successor, is_revoked_service_key, name_proof,
    proven_by, serves_services, service_account, service_account_by_key, service_accounts, service_cert,
    service_cert_of_order, service_certs, service_certs_called, service_certs_with_address, service_issuer,
    service_issuers, service_successor, service_token, service_tokens, token_names, token_options,
};
pub use read::{admission, admission_rule, admission_rules, admitted, is_transient};
pub use read::{bare_id_certs, ends_urls, has_mixed_subjects, node_subject, subject_of, uses};
pub use record::{
    Absence, AddressClaims, Block, BlockTarget, Cause, Incident, LoginClient, NameSource, Suspendable,
};
pub use record::{
    AccountId, AccountIdError, AuthorizationId, AuthorizationOutcome, FailedProof, NameProof, OrderId,
    ServiceAccount, ServiceCert, ServiceEvent, ServiceHolder, ServiceIssuer, ServiceProfile, ServiceToken,
};
pub use record::{Admission, AdmissionRule, Condition, Login, RuleIssuer, RuleRecord, TokenSubject};
pub use record::{
    AdoptedCa, AdoptedCert, AdoptedIssuer, AuditRecord, CertRecord, ClusterState, DueNode, Event,
    IssueReason, IssuerRecord, ManagerRecord, NodeRecord, NodeState, Policy, PublicUrls, RootRecord,
    RootRotation, Setting, TokenRecord,
};
pub use record::{
    Allowance, CertOrigin, Hold, IssuerCert, JournalEntry, JournalRow, Receipt, Remainder, Report, Restore,
    Withdrawal, Witness,
};
pub use record::{
    Compromise, LifeCycleEvent, LifeCycleState, RootPlace, RootSignature, RuleId, Selection, Terms, Webhook,
    WorkloadRule,
};
pub use record::{IpRange, TokenName, TokenNameError, TokenOptions};
pub use refusal::{Refusal, RenewalDenied, RuleRefusal, ServiceRefusal};
