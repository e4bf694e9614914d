//! Writes the journal of withdrawals. It compares the rows that give rights before and after a command, so no command
//! has to name its own.

use std::collections::{BTreeMap, BTreeSet};

use certus_pki::{
    CertId, Epoch, IssuerRef, NodeId, NodeSubject, Revocation, Role, Sha256, SpiffeId, TokenId, UnixTime,
};

use super::{ChangeSet, Overlay, Write};
use crate::format::Document;
use crate::limits::{
    JOURNAL_BYTES_MAX, JOURNAL_ENTRY_BYTES_MAX, JOURNAL_ENTRY_OVERHEAD, JOURNAL_REVOCATION_SLOTS,
    JOURNAL_REVOCATIONS_PER_SLOT,
};
use crate::read::{self, AnyToken, Credential, journal};
use crate::record::{
    AdmissionRule, Allowance, Block, BlockTarget, CertRecord, IssuerEnd, JournalEntry, JournalHead,
    JournalRow, LostId, NodeRecord, NodeState, Remainder, RuleRecord, ServiceAccount, Withdrawal,
    WorkloadRule,
};
use crate::store::{StoreError, Table, View};
use crate::tables::{
    META_ADMISSION_RULE, META_ADOPTED_CA, META_BLOCK, META_CONSTANTS, META_ISSUER_END, META_JOURNAL_HEAD,
    META_LIFE_CYCLE, META_LOST_ID, META_NAME_SOURCE, META_POLICY, META_ROLE_IN_SUBJECT, META_ROOT_ROTATION,
    META_SERVICE_ACCOUNT, META_SERVICE_TOKEN, META_SUSPENSION, META_TERMS, META_TOKEN_OPTIONS,
    META_UNRECORDED_DISTRUSTED, META_WORKLOAD_RULE, decode, get, key,
};

/// The rows that together hold the rights of one subject.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Rights {
    Block(Vec<u8>),
    Id(Vec<u8>),
    UserNames(Vec<u8>),
    Grant(Vec<u8>),
    AdmissionRule(Vec<u8>),
    WorkloadRule(Vec<u8>),
    Account(Vec<u8>),
    Token([u8; 6]),
    Settings,
    AdoptedCa,
    Root,
    RootEnded([u8; 32]),
    Issuer([u8; 32]),
}

impl Rights {
    /// Returns the rights that a row belongs to.
    fn of(table: Table, row: &[u8]) -> Option<Rights> {
        let token = || row.last_chunk().copied().map(Rights::Token);
        let has = |prefix: &[u8]| row.starts_with(prefix);
        match table {
            Table::Nodes if has(&key::role(Role::Client)) => Some(Rights::Grant(row.to_vec())),
            Table::Tokens => token(),
            Table::Roots => row.last_chunk().copied().map(Rights::RootEnded),
            Table::Meta if has(META_ISSUER_END) || has(META_UNRECORDED_DISTRUSTED) => {
                row.last_chunk().copied().map(Rights::Issuer)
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
            Table::Meta
                if [META_CONSTANTS, META_LIFE_CYCLE, META_POLICY, META_ROLE_IN_SUBJECT].contains(&row) =>
            {
                Some(Rights::Settings)
            }
            Table::Meta if row == META_ADOPTED_CA => Some(Rights::AdoptedCa),
            Table::Meta if row == META_ROOT_ROTATION => Some(Rights::Root),
            _ => None,
        }
    }

    /// Returns what the subject may do in `view`; `None` if it does not exist there.
    fn read(&self, view: &dyn View) -> Result<Option<Withdrawal>, StoreError> {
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
                issuer.map(|issuer| Withdrawal::Issuer { issuer })
            }
            Rights::Root => read::signing_root(view)?.map(|root| Withdrawal::Root { signing: root.key_hash }),
        })
    }
}

pub(super) fn allowance(view: &dyn View, token: AnyToken) -> Result<Allowance, StoreError> {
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
fn after_deletion(before: Withdrawal) -> Option<Withdrawal> {
    match before {
        Withdrawal::Block { target, .. } => Some(Withdrawal::Block { target, block: None }),
        Withdrawal::Id { node, subject, .. } => Some(Withdrawal::Id { node, subject, is_lost: false }),
        Withdrawal::AdmissionRule { name, .. } => Some(Withdrawal::AdmissionRule { name, left: None }),
        Withdrawal::WorkloadRule { workload, nodes, .. } => {
            Some(Withdrawal::WorkloadRule { workload, nodes, left: None })
        }
        Withdrawal::AdoptedCa { .. } => Some(Withdrawal::AdoptedCa { root: None }),
        Withdrawal::Keys { .. }
        | Withdrawal::UserNames { .. }
        | Withdrawal::Grant { .. }
        | Withdrawal::Account { .. }
        | Withdrawal::Token { .. }
        | Withdrawal::Settings { .. }
        | Withdrawal::RootEnded { .. }
        | Withdrawal::Issuer { .. }
        | Withdrawal::Revocations { .. }
        | Withdrawal::Report { .. }
        | Withdrawal::Root { .. } => None,
    }
}

/// Adds the withdrawals of the command to the journal, if the cluster keeps one.
pub(super) fn note_withdrawals(change_set: &mut ChangeSet<'_>) -> Result<(), StoreError> {
    let Some(mut head) = journal::head(change_set.view)? else { return Ok(()) };
    let entries = withdrawals(change_set, &mut head)?;
    append(change_set, head, entries.into_iter().map(|entry| (entry, None)).collect())
}

/// Returns the entries for the rows that the command has written so far.
pub(super) fn withdrawals(
    change_set: &ChangeSet<'_>,
    head: &mut JournalHead,
) -> Result<Vec<JournalEntry>, StoreError> {
    let (view, generation) = (change_set.view, change_set.cluster.epoch.generation);
    let mut found = BTreeMap::new();
    let mut changed = BTreeSet::new();
    let nodes = change_set.rows().iter().filter_map(|write| match write {
        Write::Put { table: Table::Nodes, key, .. } | Write::Delete { table: Table::Nodes, key } => {
            Some(&key[..])
        }
        _ => None,
    });
    let mut nodes: BTreeSet<&[u8]> = nodes.collect();
    // A removal is no routine, and its block may end before a restore.
    for write in change_set.rows() {
        if let Write::Put { table: Table::Meta, key: row, value } = write
            && row.starts_with(META_BLOCK)
            && let BlockTarget::Id(node) = decode::<Block>(Table::Meta, value)?.target
        {
            nodes.remove(&key::node(&node)[..]);
        }
    }
    for write in change_set.rows() {
        let (Write::Put { table, key, .. } | Write::Delete { table, key }) = write;
        changed.extend(Rights::of(*table, key));
        found.extend(ended_keys(view, write, &nodes)?.map(|keys| (keys.subject(), keys)));
    }
    let mut after = Overlay::new(view);
    if !changed.is_empty() {
        after.write(change_set.rows().to_vec());
    }
    for rights in changed {
        let withdrawal = match (rights.read(view)?, rights.read(&after)?) {
            (before, after) if before == after => None,
            (Some(before), None) => after_deletion(before),
            (
                Some(Withdrawal::AdmissionRule { name, left: Some(was) }),
                Some(Withdrawal::AdmissionRule { left: Some(is), .. }),
            ) if was.incidents == is.incidents && is_widened(change_set, &after, &name)? => None,
            (None, Some(new)) => {
                // What is new takes nothing away, but it may cancel an entry.
                let counts = matches!(
                    new,
                    Withdrawal::Block { .. }
                        | Withdrawal::Id { .. }
                        | Withdrawal::UserNames { .. }
                        | Withdrawal::Token { is_revoked: true, .. }
                        | Withdrawal::RootEnded { .. }
                        | Withdrawal::Issuer { .. }
                ) || journal::row(view, &new.subject(), generation)?.is_some();
                counts.then_some(new)
            }
            (_, after) => after,
        };
        found.extend(withdrawal.map(|one| (one.subject(), one)));
    }
    // A node by a rule that joins again revokes its earlier certificates. That is routine.
    let is_routine = change_set.by.is_none() && found.is_empty();
    let revocations = if is_routine { Vec::new() } else { revocations(change_set, head)? };
    let (epoch, at) = (Epoch { generation, revision: change_set.next_revision() }, change_set.at);
    Ok(found
        .into_values()
        .chain(revocations)
        .map(|withdrawal| JournalEntry { epoch, at, withdrawal })
        .collect())
}

/// Returns true if the command has taken nothing from an admission rule. An entry would remove the rule after a restore.
fn is_widened(change_set: &ChangeSet<'_>, after: &dyn View, name: &NodeId) -> Result<bool, StoreError> {
    let rules = read::admission_rule(change_set.view, name)?.zip(read::admission_rule(after, name)?);
    Ok(rules.is_some_and(|(was, is)| is.rule.includes(&was.rule, &change_set.cluster)))
}

/// Adds the command's revocations to their ring buffer, and returns the slots that have changed.
fn revocations(change_set: &ChangeSet<'_>, head: &mut JournalHead) -> Result<Vec<Withdrawal>, StoreError> {
    let mut slots = BTreeMap::<u64, Vec<Revocation>>::new();
    for write in change_set.rows() {
        let Write::Put { table: Table::Revoked, value, .. } = write else { continue };
        let slot = head.revocations / JOURNAL_REVOCATIONS_PER_SLOT % JOURNAL_REVOCATION_SLOTS;
        if head.revocations.is_multiple_of(JOURNAL_REVOCATIONS_PER_SLOT) {
            slots.insert(slot, Vec::new());
        } else if slots.is_empty() {
            let subject = Withdrawal::Revocations { slot, revocations: Vec::new() }.subject();
            let begun = journal::row(change_set.view, &subject, change_set.cluster.epoch.generation)?;
            if let Some(Withdrawal::Revocations { revocations, .. }) = begun.map(|row| row.entry.withdrawal) {
                slots.insert(slot, revocations);
            }
        }
        slots.entry(slot).or_default().push(decode(Table::Revoked, value)?);
        head.revocations += 1;
    }
    Ok(slots.into_iter().map(|(slot, revocations)| Withdrawal::Revocations { slot, revocations }).collect())
}

/// Returns the entry for a node that `write` revokes or replaces, or whose newest certificate it revokes. Nodes by a rule
/// come and go, and renew only with a token. So they have none if their record is among the `changed` ones.
fn ended_keys(
    view: &dyn View,
    write: &Write,
    changed: &BTreeSet<&[u8]>,
) -> Result<Option<Withdrawal>, StoreError> {
    let ended = match write {
        Write::Put { table: Table::Nodes, key, value } => {
            let after: NodeRecord = decode(Table::Nodes, value)?;
            let before = get::<NodeRecord>(view, Table::Nodes, key)?;
            before
                .filter(|before| after.state != NodeState::Active || after.admitted_at != before.admitted_at)
        }
        Write::Put { table: Table::ByKey, key: row, value } if row.starts_with(&[0; 32]) => {
            let revoked: CertId = decode(Table::ByKey, value)?;
            let Some(CertRecord { node, .. }) = read::cert(view, &revoked)? else { return Ok(None) };
            read::node(view, &node)?.filter(|before| before.newest == revoked)
        }
        _ => None,
    };
    let Some(NodeRecord { identity: node, state: NodeState::Active, .. }) = ended else { return Ok(None) };
    let is_routine = changed.contains(&key::node(&node)[..]) && read::admission(view, &node)?.is_some();
    Ok((node.role != Role::Manager && !is_routine).then_some(Withdrawal::Keys { node }))
}

/// Begins the journal, when the feature comes into use.
pub(super) fn begin(change_set: &mut ChangeSet<'_>) {
    let head = JournalHead { bytes: 0, complete_from: change_set.cluster.epoch, revocations: 0 };
    change_set.put(Table::Meta, META_JOURNAL_HEAD.to_vec(), &head);
}

/// Writes entries, each with its [`returned_by`](JournalRow::returned_by), and deletes the oldest to make room. No two have the same
/// subject and generation. Each reaches the nodes with a revision.
pub(super) fn append(
    change_set: &mut ChangeSet<'_>,
    mut head: JournalHead,
    entries: Vec<(JournalEntry, Option<SpiffeId>)>,
) -> Result<(), StoreError> {
    if entries.is_empty() {
        return Ok(());
    }
    change_set.wake_watchers();
    let (view, position) = (change_set.view, change_set.next_revision());
    let size = |entry: &JournalEntry| entry.encode().len() as u64 + JOURNAL_ENTRY_OVERHEAD;
    let row_of = |entry: &JournalEntry| key::journal(&entry.withdrawal.subject(), entry.epoch.generation);
    let mut deleted = BTreeSet::new();
    let mut delete = |change_set: &mut ChangeSet<'_>, head: &mut JournalHead, old: &JournalRow| {
        let row = row_of(&old.entry);
        let is_new = deleted.insert(row.clone());
        if is_new {
            head.bytes = head.bytes.saturating_sub(size(&old.entry));
            change_set.delete(Table::Meta, key::journal_order(old.position, &row));
            change_set.delete(Table::Meta, row);
        }
        is_new
    };
    let mut added = 0;
    for (entry, returned_by) in entries {
        if let Some(old) = journal::row(view, &entry.withdrawal.subject(), entry.epoch.generation)? {
            delete(change_set, &mut head, &old);
        }
        let (bytes, row) = (size(&entry), row_of(&entry));
        if bytes > JOURNAL_ENTRY_BYTES_MAX || added + bytes > JOURNAL_BYTES_MAX {
            head.complete_from = head.complete_from.max(entry.epoch);
            continue;
        }
        added += bytes;
        change_set.mark(Table::Meta, key::journal_order(position, &row));
        change_set.put(Table::Meta, row, &JournalRow { entry, position, returned_by });
    }
    if head.bytes + added > JOURNAL_BYTES_MAX {
        journal::walk_after(view, 0, |old| {
            if delete(change_set, &mut head, &old) {
                head.complete_from = head.complete_from.max(old.entry.epoch);
            }
            head.bytes + added > JOURNAL_BYTES_MAX
        })?;
    }
    head.bytes += added;
    change_set.put(Table::Meta, META_JOURNAL_HEAD.to_vec(), &head);
    Ok(())
}
