//! Maps the rows that give rights to their subjects, and reads what each subject may do.

use certus_pki::{IssuerRef, NodeSubject, Role, Sha256, TokenId, UnixTime};

use crate::read::{self, AnyToken, Credential, company};
use crate::record::{
    AdmissionRule, Allowance, Block, IssuerEnd, LostId, NodeRecord, Remainder, RevokedHolders, RuleRecord,
    ServiceAccount, TokenRecord, Withdrawal, WorkloadRule,
};
use crate::store::{StoreError, Table, View};
use crate::tables::{
    META_ADMISSION_RULE, META_ADOPTED_CA, META_BLOCK, META_CONSTANTS, META_ISSUER_CERT, META_ISSUER_END,
    META_LIFE_CYCLE, META_LOST_ID, META_NAME_SOURCE, META_POLICY, META_REVOKED_HOLDERS,
    META_REVOKED_SIGNATURE, META_ROLE_IN_SUBJECT, META_ROOT_ROTATION, META_SERVICE_ACCOUNT,
    META_SERVICE_ISSUER, META_SERVICE_TOKEN, META_SIGNATURES_REMOVED, META_SUSPENSION, META_TERMS,
    META_TOKEN_OPTIONS, META_UNRECORDED_DISTRUSTED, META_WORKLOAD_RULE, get, key,
};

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
    Token([u8; 6]),
    Holders([u8; 6]),
    Settings,
    AdoptedCa,
    Root,
    RootEnded([u8; 32]),
    Issuer([u8; 32]),
    Signed([u8; 32]),
    Signature(Sha256),
    SignaturesRemoved,
    SignatureRevoked(Sha256),
}

impl Rights {
    /// Returns the rights that a row belongs to.
    pub(super) fn of(table: Table, row: &[u8]) -> Option<Rights> {
        let token = || row.last_chunk().copied().map(Rights::Token);
        let has = |prefix: &[u8]| row.starts_with(prefix);
        match table {
            Table::Nodes if has(&key::role(Role::Client)) => Some(Rights::Grant(row.to_vec())),
            Table::Tokens => token(),
            Table::Roots => row.last_chunk().copied().map(Rights::RootEnded),
            Table::Meta if has(META_ISSUER_END) || has(META_UNRECORDED_DISTRUSTED) => {
                row.last_chunk().copied().map(Rights::Issuer)
            }
            Table::Issuers => row.last_chunk().copied().map(Rights::Signed),
            Table::Meta if has(META_SERVICE_ISSUER) => row.last_chunk().copied().map(Rights::Signed),
            Table::Meta if has(META_ISSUER_CERT) => {
                row[META_ISSUER_CERT.len()..].first_chunk().copied().map(Rights::Signed)
            }
            Table::Meta if has(META_SUSPENSION) => Rights::of(
                table,
                row.get(META_SUSPENSION.len()..row.len().checked_sub(1 + size_of::<u64>())?)?,
            ),
            Table::Meta if has(META_BLOCK) => Some(Rights::Block(row.to_vec())),
            Table::Meta if has(META_LOST_ID) => Some(Rights::Id(row.to_vec())),
            Table::Meta if has(META_NAME_SOURCE) => Some(Rights::UserNames(row.to_vec())),
            Table::Meta if has(META_ADMISSION_RULE) => Some(Rights::AdmissionRule(row.to_vec())),
            Table::Meta if has(META_WORKLOAD_RULE) => Some(Rights::WorkloadRule(row.to_vec())),
            Table::Meta if has(META_SERVICE_ACCOUNT) => Some(Rights::Account(row.to_vec())),
            Table::Meta if has(META_SERVICE_TOKEN) || has(META_TERMS) || has(META_TOKEN_OPTIONS) => token(),
            Table::Meta if has(META_REVOKED_HOLDERS) => row.last_chunk().copied().map(Rights::Holders),
            Table::Meta
                if [META_CONSTANTS, META_LIFE_CYCLE, META_POLICY, META_ROLE_IN_SUBJECT].contains(&row) =>
            {
                Some(Rights::Settings)
            }
            Table::Meta if row == META_ADOPTED_CA => Some(Rights::AdoptedCa),
            Table::Meta if row == META_ROOT_ROTATION => Some(Rights::Root),
            Table::Meta if row == META_SIGNATURES_REMOVED => Some(Rights::SignaturesRemoved),
            Table::Meta if has(META_REVOKED_SIGNATURE) => {
                row.last_chunk().copied().map(Sha256::from_bytes).map(Rights::SignatureRevoked)
            }
            _ => None,
        }
    }

    /// Returns what the subject may do in `view`; `None` if it does not exist there.
    pub(super) fn read(&self, view: &dyn View) -> Result<Option<Withdrawal>, StoreError> {
        Ok(match self {
            Rights::Block(row) => get::<Block>(view, Table::Meta, row)?
                .map(|block| Withdrawal::Block { target: block.target.clone(), block: Some(block) }),
            Rights::Id(row) => get(view, Table::Meta, row)?.map(|LostId { node, subject }| Withdrawal::Id {
                node,
                subject,
                is_lost: true,
            }),
            Rights::UserNames(row) => {
                get(view, Table::Meta, row)?.map(|source| Withdrawal::UserNames { source })
            }
            Rights::Grant(row) => get::<NodeRecord>(view, Table::Nodes, row)?
                .map(|record| Withdrawal::Grant { node: record.identity, grant: record.grant }),
            Rights::AdmissionRule(row) => {
                let Some(RuleRecord { rule, .. }) = get(view, Table::Meta, row)? else { return Ok(None) };
                let left = remainder(
                    view,
                    Credential::Admission(AdmissionRule::id_of(&rule.name)),
                    Some(rule.content()),
                )?;
                Some(Withdrawal::AdmissionRule { name: rule.name, left: Some(left) })
            }
            Rights::WorkloadRule(row) => {
                let Some(rule) = get::<WorkloadRule>(view, Table::Meta, row)? else { return Ok(None) };
                let left = Some(remainder(view, Credential::Rule(rule.id()), None)?);
                Some(Withdrawal::WorkloadRule { workload: rule.workload, nodes: rule.nodes, left })
            }
            Rights::Account(row) => {
                let Some(account) = get::<ServiceAccount>(view, Table::Meta, row)? else { return Ok(None) };
                let left = remainder(view, Credential::Account(account.id), Some(account.public_key.hash()))?;
                Some(Withdrawal::Account {
                    account: account.id,
                    left: account.deactivated_at.is_none().then_some(left),
                })
            }
            Rights::Token(id) => {
                let Some(token) = AnyToken::read(view, &TokenId::from_bytes(*id))? else { return Ok(None) };
                let (revoked_at, used) = match &token {
                    AnyToken::Node(token) => (token.revoked_at, token.used),
                    AnyToken::Service(token) => (token.revoked_at, token.used),
                };
                // The terms of a token that has admitted nobody concern nobody.
                let is_revoked = revoked_at.is_some();
                (is_revoked || used > 0).then_some(Withdrawal::Token {
                    token: token.id(),
                    is_revoked,
                    gives: allowance(view, token)?,
                })
            }
            Rights::Holders(id) => {
                let id = TokenId::from_bytes(*id);
                let token =
                    read::token(view, &id)?.map(|token| Box::new(TokenRecord { sans: Vec::new(), ..token }));
                token.zip(read::journal::revoked_holders(view, &id)?).map(
                    |(token, RevokedHolders { reason, by, .. })| Withdrawal::Holders { token, reason, by },
                )
            }
            Rights::Settings => {
                let Some(cluster) = read::cluster(view)? else { return Ok(None) };
                Some(Withdrawal::Settings {
                    leaf_lifetime: cluster.settings.leaf_lifetime,
                    operator_lifetime: cluster.lifetime_of(Role::Client),
                    recover_within: read::policy(view)?.recover_within,
                    has_role: read::node_subject(view)? != NodeSubject::Id,
                })
            }
            Rights::AdoptedCa => read::adopted_ca(view)?
                .map(|ca| Withdrawal::AdoptedCa { root: Some(Sha256::of(&ca.root_der)) }),
            Rights::RootEnded(root) => {
                let root = Sha256::from_bytes(*root);
                let is_stolen = view.get(Table::Meta, &key::former_root(&root))?.is_none();
                read::root(view, &root)?
                    .filter(|record| !record.active)
                    .map(|_| Withdrawal::RootEnded { root, is_stolen })
            }
            Rights::Issuer(issuer) => {
                let key_hash = Sha256::from_bytes(*issuer);
                let mut issuer = get(view, Table::Meta, &key::unrecorded_distrusted(&key_hash))?;
                if get::<IssuerEnd>(view, Table::Meta, &key::issuer_end(&key_hash))?
                    .is_some_and(|end| end.distrusted)
                {
                    let own = read::all_issuers(view, UnixTime::default())?
                        .into_iter()
                        .find(|own| own.key_hash == key_hash);
                    issuer = Some(IssuerRef {
                        key_hash,
                        not_after: own.map(|own| own.not_after).unwrap_or_default(),
                    });
                }
                let had_root_key = read::signing_root(view)?.is_some_and(|root| !root.is_offline());
                issuer.map(|issuer| Withdrawal::Issuer { issuer, had_root_key })
            }
            Rights::Signed(issuer) => {
                let (issuer, ever) = (Sha256::from_bytes(*issuer), UnixTime::default());
                let own = read::all_issuers(view, ever)?.into_iter().find(|own| own.key_hash == issuer);
                // An approval records an issuer without a manager. Its entry is from the lost time.
                let Some(owner) = own.and_then(|own| own.owner) else { return Ok(None) };
                Some(Withdrawal::Signed { issuer, owner, certs: read::issuer_certs(view, &issuer, ever)? })
            }
            Rights::SignaturesRemoved => get(view, Table::Meta, META_SIGNATURES_REMOVED)?
                .map(|epoch| Withdrawal::SignaturesRemoved { epoch }),
            Rights::Signature(id) => company::journal_entry(view, id)?,
            Rights::SignatureRevoked(id) => company::is_revoked(view, id)?
                .then_some(Withdrawal::SignatureRevoked { id: *id, is_revoked: true }),
            Rights::Root => read::signing_root(view)?.map(|root| Withdrawal::Root { signing: root.key_hash }),
        })
    }
}

pub(in crate::decide) fn allowance(view: &dyn View, token: AnyToken) -> Result<Allowance, StoreError> {
    let terms = read::terms(view, &token.id())?.unwrap_or_default();
    Ok(match token {
        AnyToken::Node(token) => Allowance { terms, names: token.sans, ranges: Vec::new() },
        AnyToken::Service(token) => {
            Allowance { terms, ranges: read::token_options(view, &token.token)?.ranges, names: token.names }
        }
    })
}

fn remainder(
    view: &dyn View,
    credential: Credential,
    content: Option<Sha256>,
) -> Result<Remainder, StoreError> {
    let open = read::open_incidents(view, credential)?;
    let all = if open.is_empty() { Vec::new() } else { read::incidents(view)? };
    let incidents =
        all.into_iter().filter(|one| open.contains(&one.number)).map(|one| (one.name, one.at)).collect();
    Ok(Remainder { content, incidents })
}

/// Returns the entry for a subject whose rows were deleted; `None` if other entries say that.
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
