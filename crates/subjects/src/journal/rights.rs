//! Maps the rows that give rights to their subjects, and reads what each subject may do.

use certus_pki::{IssuerRef, NodeSubject, Role, Sha256, TokenId, UnixTime};

use super::{REVOKED_HOLDERS, Remainder, RevokedHolders, Withdrawal, revoked_holders};
use crate::apps::{ACCOUNTS, WORKLOAD_RULES};
use crate::blocks::{BLOCKS, LOST_IDS, LostId, NAME_SOURCES};
use crate::cluster::{self, CONSTANTS, LIFE_CYCLE};
use crate::issuers::{self, ISSUER_CERTS, ISSUER_ENDS, ISSUERS, SERVICE_ISSUERS, UNRECORDED_DISTRUSTED};
use crate::nodes::NODES;
use crate::roots::{
    self, ADOPTED_CA, FORMER_ROOTS, REVOKED_SIGNATURES, ROOT_ROTATION, ROOTS, SIGNATURES_REMOVED,
};
use crate::rules::{ADMISSION_RULES, AdmissionRule, RuleRecord};
use crate::settings::{self, POLICY, ROLE_IN_SUBJECT};
use crate::store::{StoreError, Table, View};
use crate::suspensions::{self, Credential, SUSPENSIONS};
use crate::tokens::{self, AnyToken, SERVICE_TOKENS, TERMS, TOKEN_OPTIONS, TOKENS, TokenRecord, allowance};

/// The rows that together hold the rights of one subject.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rights {
    Block(Vec<u8>),
    Id(Vec<u8>),
    UserNames(Vec<u8>),
    Grant(Vec<u8>),
    AdmissionRule(Vec<u8>),
    WorkloadRule(Vec<u8>),
    Account(Vec<u8>),
    Token(TokenId),
    Holders(TokenId),
    Settings,
    AdoptedCa,
    Root,
    RootEnded(Sha256),
    Issuer(Sha256),
    Signed(Sha256),
    Signature(Sha256),
    SignaturesRemoved,
    SignatureRevoked(Sha256),
}

impl Rights {
    /// Returns the rights that a row belongs to.
    pub(crate) fn of(table: Table, row: &[u8]) -> Option<Rights> {
        let bytes = |key: Option<&[u8]>| key.map(<[u8]>::to_vec);
        let hash = |key: Option<&[u8]>| key?.first_chunk().copied().map(Sha256::from_bytes);
        let id = |key: Option<&[u8]>| key?.first_chunk().copied().map(TokenId::from_bytes);
        if let Some(key) = SUSPENSIONS.suffix_of(table, row) {
            // The row of the credential, a slash, and the number of the incident.
            return Rights::of(table, key.get(..key.len().checked_sub(1 + size_of::<u64>())?)?);
        }
        let is_setting = CONSTANTS.is(table, row)
            || LIFE_CYCLE.is(table, row)
            || POLICY.is(table, row)
            || ROLE_IN_SUBJECT.is(table, row);
        let token = TOKENS.suffix_of(table, row).or(SERVICE_TOKENS.suffix_of(table, row));
        let terms = TERMS.suffix_of(table, row).or(TOKEN_OPTIONS.suffix_of(table, row));
        let issuer = ISSUERS.suffix_of(table, row).or(SERVICE_ISSUERS.suffix_of(table, row));
        let ended = ISSUER_ENDS.suffix_of(table, row).or(UNRECORDED_DISTRUSTED.suffix_of(table, row));
        let found = [
            bytes(NODES.suffix_of(table, row).filter(|key| key.starts_with(b"client/"))).map(Rights::Grant),
            bytes(BLOCKS.suffix_of(table, row)).map(Rights::Block),
            bytes(LOST_IDS.suffix_of(table, row)).map(Rights::Id),
            bytes(NAME_SOURCES.suffix_of(table, row)).map(Rights::UserNames),
            bytes(ADMISSION_RULES.suffix_of(table, row)).map(Rights::AdmissionRule),
            bytes(WORKLOAD_RULES.suffix_of(table, row)).map(Rights::WorkloadRule),
            bytes(ACCOUNTS.suffix_of(table, row)).map(Rights::Account),
            id(token.or(terms)).map(Rights::Token),
            id(REVOKED_HOLDERS.suffix_of(table, row)).map(Rights::Holders),
            hash(ROOTS.suffix_of(table, row)).map(Rights::RootEnded),
            hash(ended).map(Rights::Issuer),
            hash(issuer.or(ISSUER_CERTS.suffix_of(table, row))).map(Rights::Signed),
            hash(REVOKED_SIGNATURES.suffix_of(table, row)).map(Rights::SignatureRevoked),
            is_setting.then_some(Rights::Settings),
            ADOPTED_CA.is(table, row).then_some(Rights::AdoptedCa),
            ROOT_ROTATION.is(table, row).then_some(Rights::Root),
            SIGNATURES_REMOVED.is(table, row).then_some(Rights::SignaturesRemoved),
        ];
        found.into_iter().flatten().next()
    }

    /// Returns what the subject may do in `view`; `None` if it does not exist there.
    pub(crate) fn read(&self, view: &dyn View) -> Result<Option<Withdrawal>, StoreError> {
        Ok(match self {
            Rights::Block(row) => BLOCKS
                .raw(row)
                .get(view)?
                .map(|block| Withdrawal::Block { target: block.target.clone(), block: Some(block) }),
            Rights::Id(row) => LOST_IDS.raw(row).get(view)?.map(|LostId { node, subject }| Withdrawal::Id {
                node,
                subject,
                is_lost: true,
            }),
            Rights::UserNames(row) => {
                NAME_SOURCES.raw(row).get(view)?.map(|source| Withdrawal::UserNames { source })
            }
            Rights::Grant(row) => NODES
                .raw(row)
                .get(view)?
                .map(|record| Withdrawal::Grant { node: record.identity, grant: record.grant }),
            Rights::AdmissionRule(row) => {
                let Some(RuleRecord { rule, .. }) = ADMISSION_RULES.raw(row).get(view)? else {
                    return Ok(None);
                };
                let left = remainder(
                    view,
                    Credential::Admission(AdmissionRule::id_of(&rule.name)),
                    Some(rule.content()),
                )?;
                Some(Withdrawal::AdmissionRule { name: rule.name, left: Some(left) })
            }
            Rights::WorkloadRule(row) => {
                let Some(rule) = WORKLOAD_RULES.raw(row).get(view)? else { return Ok(None) };
                let left = Some(remainder(view, Credential::Rule(rule.id()), None)?);
                Some(Withdrawal::WorkloadRule { workload: rule.workload, nodes: rule.nodes, left })
            }
            Rights::Account(row) => {
                let Some(account) = ACCOUNTS.raw(row).get(view)? else { return Ok(None) };
                let left = remainder(view, Credential::Account(account.id), Some(account.public_key.hash()))?;
                Some(Withdrawal::Account {
                    account: account.id,
                    left: account.deactivated_at.is_none().then_some(left),
                })
            }
            Rights::Token(id) => {
                let Some(token) = AnyToken::read(view, id)? else { return Ok(None) };
                let (revoked_at, used) = match &token {
                    AnyToken::Node(token) => (token.revoked_at, token.used),
                    AnyToken::Service(token) => (token.revoked_at, token.used),
                };
                // The terms of an unused token affect nobody.
                let is_revoked = revoked_at.is_some();
                (is_revoked || used > 0).then_some(Withdrawal::Token {
                    token: token.id(),
                    is_revoked,
                    gives: allowance(view, token)?,
                })
            }
            Rights::Holders(id) => {
                let id = *id;
                let token = tokens::token(view, &id)?
                    .map(|token| Box::new(TokenRecord { sans: Vec::new(), ..token }));
                token.zip(revoked_holders(view, &id)?).map(|(token, RevokedHolders { reason, by, .. })| {
                    Withdrawal::Holders { token, reason, by }
                })
            }
            Rights::Settings => {
                let Some(cluster) = cluster::cluster_state(view)? else { return Ok(None) };
                Some(Withdrawal::Settings {
                    leaf_lifetime: cluster.settings.leaf_lifetime,
                    operator_lifetime: cluster.lifetime_of(Role::Client),
                    recover_within: settings::policy(view)?.recover_within,
                    has_role: settings::node_subject(view)? != NodeSubject::Id,
                })
            }
            Rights::AdoptedCa => roots::adopted_ca(view)?
                .map(|ca| Withdrawal::AdoptedCa { root: Some(Sha256::of(&ca.root_der)) }),
            Rights::RootEnded(root) => {
                let root = *root;
                let is_stolen = !FORMER_ROOTS.at(&root).exists(view)?;
                roots::root(view, &root)?
                    .filter(|record| !record.active)
                    .map(|_| Withdrawal::RootEnded { root, is_stolen })
            }
            Rights::Issuer(issuer) => {
                let key_hash = *issuer;
                let mut issuer = UNRECORDED_DISTRUSTED.at(key_hash).get(view)?;
                if ISSUER_ENDS.at(key_hash).get(view)?.is_some_and(|end| end.distrusted) {
                    let own = issuers::all_issuers(view, UnixTime::default())?
                        .into_iter()
                        .find(|known| known.key_hash == key_hash);
                    issuer = Some(IssuerRef {
                        key_hash,
                        not_after: own.map(|known| known.not_after).unwrap_or_default(),
                    });
                }
                let had_root_key = roots::signing_root(view)?.is_some_and(|root| !root.is_offline());
                issuer.map(|issuer| Withdrawal::Issuer { issuer, had_root_key })
            }
            Rights::Signed(issuer) => {
                let (issuer, ever) = (*issuer, UnixTime::default());
                let known =
                    issuers::all_issuers(view, ever)?.into_iter().find(|known| known.key_hash == issuer);
                // An approval records an issuer without a manager. That issuer's journal entry dates from the lost period.
                let Some(owner) = known.and_then(|known| known.owner) else { return Ok(None) };
                Some(Withdrawal::Signed { issuer, owner, certs: issuers::issuer_certs(view, &issuer, ever)? })
            }
            Rights::SignaturesRemoved => {
                SIGNATURES_REMOVED.get(view)?.map(|epoch| Withdrawal::SignaturesRemoved { epoch })
            }
            Rights::Signature(id) => roots::journal_entry(view, id)?,
            Rights::SignatureRevoked(id) => roots::is_signature_revoked(view, id)?
                .then_some(Withdrawal::SignatureRevoked { id: *id, is_revoked: true }),
            Rights::Root => {
                roots::signing_root(view)?.map(|root| Withdrawal::Root { signing: root.key_hash })
            }
        })
    }
}

fn remainder(
    view: &dyn View,
    credential: Credential,
    content: Option<Sha256>,
) -> Result<Remainder, StoreError> {
    let open = suspensions::open_incidents(view, credential)?;
    let all = if open.is_empty() { Vec::new() } else { suspensions::all_incidents(view)? };
    let incidents = all
        .into_iter()
        .filter(|incident| open.contains(&incident.number))
        .map(|incident| (incident.name, incident.at))
        .collect();
    Ok(Remainder { content, incidents })
}

/// Returns the entry for a subject whose rows were deleted; `None` if other entries cover the deletion.
pub(super) fn after_deletion(before: Withdrawal) -> Option<Withdrawal> {
    match before {
        Withdrawal::Block { target, .. } => Some(Withdrawal::Block { target, block: None }),
        Withdrawal::Id { node, subject, .. } => Some(Withdrawal::Id { node, subject, is_lost: false }),
        Withdrawal::AdmissionRule { name, .. } => Some(Withdrawal::AdmissionRule { name, left: None }),
        Withdrawal::WorkloadRule { workload, nodes, .. } => {
            Some(Withdrawal::WorkloadRule { workload, nodes, left: None })
        }
        Withdrawal::AdoptedCa { .. } => Some(Withdrawal::AdoptedCa { root: None }),
        Withdrawal::Signature { signature, is_installed: true } => {
            Some(Withdrawal::Signature { signature, is_installed: false })
        }
        Withdrawal::SignatureRevoked { id, .. } => {
            Some(Withdrawal::SignatureRevoked { id, is_revoked: false })
        }
        Withdrawal::Keys { .. }
        | Withdrawal::Signature { .. }
        | Withdrawal::SignaturesRemoved { .. }
        | Withdrawal::UserNames { .. }
        | Withdrawal::Grant { .. }
        | Withdrawal::Account { .. }
        | Withdrawal::Token { .. }
        | Withdrawal::Holders { .. }
        | Withdrawal::Settings { .. }
        | Withdrawal::RootEnded { .. }
        | Withdrawal::Issuer { .. }
        | Withdrawal::Signed { .. }
        | Withdrawal::Revocations { .. }
        | Withdrawal::Report { .. }
        | Withdrawal::Root { .. } => None,
    }
}
