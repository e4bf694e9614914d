//! Typed access to the tables: the encoding of keys and values.
//!
//! Keys are encoded so that their byte order equals the order of their values.

pub(crate) mod key;

use std::ops::Bound;

use certus_pki::{CertId, ClusterName, NodeId, Role, San, Serial, Sha256, SpiffeId, TokenId, UnixTime};

use crate::format::Document;
use crate::record::{AccountId, AuthorizationId, BlockTarget, Credential, OrderId, RuleId, TokenSubject};
use crate::store::{Row, StoreError, Table, View};

/// Keys in [`Table::Meta`].
pub(crate) const META_CONSTANTS: &[u8] = b"founding";
pub(crate) const META_COUNTERS: &[u8] = b"counters";
pub(crate) const META_AUDIT: &[u8] = b"audit";
pub(crate) const META_FEATURES: &[u8] = b"features";
pub(crate) const META_ROOT_ROTATION: &[u8] = b"root rotation";
pub(crate) const META_POLICY: &[u8] = b"policy";
pub(crate) const META_PUBLIC_URLS: &[u8] = b"public urls";
pub(crate) const META_ADOPTED_CA: &[u8] = b"adopted ca";
/// Followed by the issuer and serial of a certificate of the adopted CA.
pub(crate) const META_ADOPTED_CERT: &[u8] = b"adopted cert/";
/// Followed by the key hash of an adopted CA whose CRL the cluster publishes.
pub(crate) const META_ADOPTED_ISSUER: &[u8] = b"adopted issuer/";
/// Followed by the revision at which a single manager continued; the value is the counters before that.
pub(crate) const META_RESUMED: &[u8] = b"resumed/";
/// Followed by a node that the managers removed by the cluster's policy.
pub(crate) const META_FORGOTTEN: &[u8] = b"forgotten/";

/// The time at which the last backup was made.
pub(crate) const META_LAST_BACKUP: &[u8] = b"last backup";
/// The webhook for alarms.
pub(crate) const META_WEBHOOK: &[u8] = b"webhook";
/// The time since which the subjects of all nodes have their role. Without the row, nodes keep a bare id.
pub(crate) const META_ROLE_IN_SUBJECT: &[u8] = b"role in subject";
/// The time at which an admin chose bare ids for all nodes, also for new ones.
pub(crate) const META_BARE_IDS: &[u8] = b"bare ids";
/// A company's certificates for the roots.
pub(crate) const META_ROOT_SIGNATURES: &[u8] = b"root signatures";
/// Followed by the fingerprint of such a certificate that the company has revoked, by an admin's word.
pub(crate) const META_REVOKED_SIGNATURE: &[u8] = b"revoked signature/";
/// The epoch in which an admin last removed all such certificates.
pub(crate) const META_SIGNATURES_REMOVED: &[u8] = b"signatures removed";
/// Followed by the key of a distrusted issuer whose certificate was lost with a restore.
pub(crate) const META_UNRECORDED_DISTRUSTED: &[u8] = b"unrecorded distrusted/";
/// Followed by the hash of an issuer's key, `/` and the serial of one of its certificates.
pub(crate) const META_ISSUER_CERT: &[u8] = b"issuer cert/";
/// Followed by the key hashes of a manager's oldest issuer, and of one that it had in a time that a restore has lost.
pub(crate) const META_LOST_ISSUER: &[u8] = b"lost issuer/";

/// Followed by the id of a token for services.
pub(crate) const META_SERVICE_TOKEN: &[u8] = b"service token/";
/// Followed by the id of an ACME account.
pub(crate) const META_SERVICE_ACCOUNT: &[u8] = b"service account/";
/// Followed by the issuer and serial of a service's certificate.
pub(crate) const META_SERVICE_CERT: &[u8] = b"service cert/";
/// Followed by the expiry of such a certificate, its issuer and its serial.
pub(crate) const META_SERVICE_EXPIRY: &[u8] = b"service expiry/";
/// Followed by the key of an issuer for services.
pub(crate) const META_SERVICE_ISSUER: &[u8] = b"service issuer/";

/// Exists once the cluster uses the feature `life-cycle`, like all rows below.
pub(crate) const META_LIFE_CYCLE: &[u8] = b"life cycle";
/// Followed by the expiry and the id of a token of either kind that is neither used up nor closed.
pub(crate) const META_OPEN_TOKEN: &[u8] = b"open token/";
/// Followed by the expiry of a revoked certificate, its issuer and its serial.
pub(crate) const META_REVOCATION: &[u8] = b"revocation/";
/// Followed by the expiry of a revoked pod's last certificate, and the pod.
pub(crate) const META_REVOKED_POD: &[u8] = b"revoked pod/";
/// Followed by the key of a root that was replaced or undone by plan.
pub(crate) const META_FORMER_ROOT: &[u8] = b"former root/";
/// Followed by the key identifier of a root that was undone. The value names the root that signed it.
pub(crate) const META_UNDONE_ROOT: &[u8] = b"undone root/";
/// Followed by the id of a token for services that has IP ranges or a secret URL.
pub(crate) const META_TOKEN_OPTIONS: &[u8] = b"token options/";
/// Followed by the key of an issuer that has ended.
pub(crate) const META_ISSUER_END: &[u8] = b"issuer end/";
/// Followed by the id of a join token whose holders were revoked after a restore.
pub(crate) const META_REVOKED_HOLDERS: &[u8] = b"revoked holders/";
/// Followed by the id of a token that has terms.
pub(crate) const META_TERMS: &[u8] = b"terms/";
/// Followed by the id of a suspended ACME account.
pub(crate) const META_SUSPENDED: &[u8] = b"suspended/";

/// Followed by the expiry of an ACME order, its account, its id and a name. The value is the authorization's
/// outcome.
pub(crate) const META_AUTHORIZATION: &[u8] = b"authorization/";

/// Followed by the id of a rule for a workload.
pub(crate) const META_WORKLOAD_RULE: &[u8] = b"workload rule/";

/// Followed by the id of an admission rule.
pub(crate) const META_ADMISSION_RULE: &[u8] = b"admission rule/";
/// Followed by a node that a rule has admitted.
pub(crate) const META_ADMISSION: &[u8] = b"admission/";
/// Followed by the expiry of such a node's newest certificate, and the node. Revoked nodes that stay blocked have no row.
pub(crate) const META_ADMITTED_UNTIL: &[u8] = b"admitted until/";
/// Followed by the expiry and the hash of a token with which a node has joined by a rule.
pub(crate) const META_USED_TOKEN: &[u8] = b"used token/";

/// Followed by the target of a block.
pub(crate) const META_BLOCK: &[u8] = b"block/";
/// Followed by the hash of a subject whose tokens have had e-mail addresses.
pub(crate) const META_ADDRESSES: &[u8] = b"addresses/";
/// Followed by a subject: the kinds of addresses that her last login has shown.
const META_LAST_LOGIN: &[u8] = b"last login/";
/// The prefix of the claims that the logins of each subject have proven absent.
pub(crate) const META_ABSENCES: &[u8] = b"absent claims/";
/// The prefix of the user names that each client of a provider gets.
pub(crate) const META_NAME_SOURCE: &[u8] = b"name source/";
/// The ids that subjects have lost to another party.
pub(crate) const META_LOST_ID: &[u8] = b"lost id/";
/// Followed by the number of an incident.
pub(crate) const META_INCIDENT: &[u8] = b"incident/";

/// The size of the journal. Exists once the cluster uses the feature `journal`.
pub(crate) const META_JOURNAL_HEAD: &[u8] = b"journal";
/// Followed by the subject of a withdrawal, and its generation.
pub(crate) const META_JOURNAL: &[u8] = b"journal/";
/// Followed by the revision at which an entry came on record, its subject and its generation.
pub(crate) const META_JOURNAL_ORDER: &[u8] = b"journal order/";
/// Followed by a worker, and a certificate of its own or of its programs that a restore has lost.
pub(crate) const META_RECEIPT: &[u8] = b"receipt/";
/// Followed by the generation that a restore or a recovery began.
pub(crate) const META_RESTORE: &[u8] = b"restore/";
/// Followed by the same generation.
const META_LAST_COMMITTED: &[u8] = b"last committed/";
/// Followed by the row key of a credential, a slash, and the number of an incident that suspends it.
pub(crate) const META_SUSPENSION: &[u8] = b"suspension/";

/// Followed by the number of the audit record of a command that has set the cluster's time back.
pub(crate) const META_TIME_CORRECTION: &[u8] = b"time correction/";
/// Followed by the name of an open task, a slash, and 1 if its cause is planned.
pub(crate) const META_TASK: &[u8] = b"task/";
/// Followed by an issuer. The value is the latest expiry of its certificates that outlive those of nodes.
pub(crate) const META_SIGNED_UNTIL: &[u8] = b"signed until/";

/// Reads and decodes the value of `key`.
pub(crate) fn get<T: Document>(view: &dyn View, table: Table, key: &[u8]) -> Result<Option<T>, StoreError> {
    view.get(table, key)?.map(|bytes| decode(table, &bytes)).transpose()
}

/// Reads a value that must exist because another row refers to it.
pub(crate) fn get_required<T: Document>(view: &dyn View, table: Table, key: &[u8]) -> Result<T, StoreError> {
    let missing = || StoreError { table, what: "a row that another one refers to is missing".to_owned() };
    get(view, table, key)?.ok_or_else(missing)
}

/// Decodes a row's value.
pub(crate) fn decode<T: Document>(table: Table, bytes: &[u8]) -> Result<T, StoreError> {
    T::decode(bytes).map_err(|error| StoreError { table, what: error.to_string() })
}

/// Calls `each` for every row of `from..to`, reading `chunk` rows at a time, until it returns false.
pub(crate) fn walk(
    view: &dyn View,
    table: Table,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    chunk: usize,
    mut each: impl FnMut(Row) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    let mut last: Option<Vec<u8>> = None;
    loop {
        let start = last.as_deref().map_or(from, Bound::Excluded);
        let rows = view.scan(table, start, to, chunk)?;
        let more = rows.len() == chunk;
        last = rows.last().map(|(key, _)| key.clone());
        for row in rows {
            if !each(row)? {
                return Ok(());
            }
        }
        if !more {
            return Ok(());
        }
    }
}

/// Calls `each` for the rows of [`Table::Meta`] whose keys begin with `prefix` and are not before `from`, until it
/// returns false.
pub(crate) fn walk_meta(
    view: &dyn View,
    prefix: &[u8],
    from: &[u8],
    each: impl FnMut(Row) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    let from = [prefix, from].concat();
    let to = key::after_prefix(prefix);
    walk(view, Table::Meta, Bound::Included(&from), Bound::Excluded(&to), crate::limits::CHUNK, each)
}
