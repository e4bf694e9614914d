//! The encoding of keys.

use super::*;

/// Returns the common prefix of all nodes of a role.
pub(crate) fn role(role: Role) -> Vec<u8> {
    format!("{role}/").into_bytes()
}

/// Returns the key `ROLE/ID`: all nodes belong to one cluster. Ids contain no byte below `-`, so that a
/// key followed by a zero byte is never the prefix of another key.
pub(crate) fn node(node: &SpiffeId) -> Vec<u8> {
    format!("{}/{}", node.role, node.id).into_bytes()
}

pub(crate) fn cert(cert: &CertId) -> Vec<u8> {
    [&cert.issuer.as_bytes()[..], cert.serial.as_bytes()].concat()
}

pub(crate) fn adopted_issuer(key_hash: &Sha256) -> Vec<u8> {
    [super::META_ADOPTED_ISSUER, key_hash.as_bytes()].concat()
}

pub(crate) fn adopted_cert(cert: &CertId) -> Vec<u8> {
    [META_ADOPTED_CERT, &self::cert(cert)].concat()
}

pub(crate) fn token(token: &TokenId) -> Vec<u8> {
    token.as_bytes().to_vec()
}

pub(crate) fn by_expiry(not_after: UnixTime, id: &CertId) -> Vec<u8> {
    [&time(not_after)[..], &cert(id)].concat()
}

/// Returns the common prefix of one node's certificates.
pub(crate) fn by_node_prefix(id: &SpiffeId) -> Vec<u8> {
    let mut key = node(id);
    key.push(0);
    key
}

/// Returns the first key of one node's certificates that were issued at `issued_at` or later.
pub(crate) fn by_node_from(id: &SpiffeId, issued_at: UnixTime) -> Vec<u8> {
    [by_node_prefix(id), time(issued_at).to_vec()].concat()
}

pub(crate) fn by_node(id: &SpiffeId, issued_at: UnixTime, of: &CertId) -> Vec<u8> {
    [by_node_from(id, issued_at), cert(of)].concat()
}

pub(crate) fn by_key(secret_hash: &Sha256, key_hash: &Sha256) -> Vec<u8> {
    [*secret_hash.as_bytes(), *key_hash.as_bytes()].concat()
}

/// Returns the row of a revoked key. It has zeros in place of a token's hash, which no token has.
pub(crate) fn revoked_key(key_hash: &Sha256) -> Vec<u8> {
    by_key(&Sha256::from_bytes([0; 32]), key_hash)
}

pub(crate) fn due(renew_by: UnixTime, id: &SpiffeId) -> Vec<u8> {
    [&time(renew_by)[..], &node(id)].concat()
}

pub(crate) fn forgotten(id: &SpiffeId) -> Vec<u8> {
    [META_FORGOTTEN, &node(id)].concat()
}

pub(crate) fn unrecorded_distrusted(issuer: &Sha256) -> Vec<u8> {
    [META_UNRECORDED_DISTRUSTED, issuer.as_bytes()].concat()
}

pub(crate) fn lost_issuer(owner: &Sha256, issuer: &Sha256) -> Vec<u8> {
    [META_LOST_ISSUER, owner.as_bytes(), issuer.as_bytes()].concat()
}

pub(crate) fn service_token(token: &TokenId) -> Vec<u8> {
    [META_SERVICE_TOKEN, token.as_bytes()].concat()
}

pub(crate) fn token_options(token: &TokenId) -> Vec<u8> {
    [META_TOKEN_OPTIONS, token.as_bytes()].concat()
}

pub(crate) fn service_account(account: &AccountId) -> Vec<u8> {
    [META_SERVICE_ACCOUNT, &account_bytes(account)].concat()
}

/// Returns the row key for the account with this key.
pub(crate) fn service_account_key(key_hash: &Sha256) -> Vec<u8> {
    [&b"service account key/"[..], &key_hash.as_bytes()[..]].concat()
}

pub(crate) fn service_proof(account: &AccountId, name: &San) -> Vec<u8> {
    [&b"service proof/"[..], &account_bytes(account)[..], name.to_string().as_bytes()].concat()
}

pub(crate) fn service_issuer(key_hash: &Sha256) -> Vec<u8> {
    [META_SERVICE_ISSUER, key_hash.as_bytes()].concat()
}

pub(crate) fn service_cert(id: &CertId) -> Vec<u8> {
    [META_SERVICE_CERT, &cert(id)].concat()
}

pub(crate) fn service_expiry(not_after: UnixTime, id: &CertId) -> Vec<u8> {
    [META_SERVICE_EXPIRY, &by_expiry(not_after, id)].concat()
}

/// Returns the row key for the certificate of an order.
pub(crate) fn service_order(account: &AccountId, order: &OrderId) -> Vec<u8> {
    [&b"service order/"[..], &account_bytes(account)[..], &order.0].concat()
}

/// Returns the row key for the newest certificate with this name.
pub(crate) fn service_name(name: &impl ToString) -> Vec<u8> {
    [&b"service name/"[..], name.to_string().as_bytes()].concat()
}

/// Returns the row key for a service's key that may have leaked.
pub(crate) fn service_revoked_key(key_hash: &Sha256) -> Vec<u8> {
    [&b"service revoked key/"[..], &key_hash.as_bytes()[..]].concat()
}

fn account_bytes(account: &AccountId) -> Vec<u8> {
    [&account.token.as_bytes()[..], &account.number.to_be_bytes()].concat()
}

pub(crate) fn open_token(expires_at: UnixTime, token: &TokenId) -> Vec<u8> {
    [META_OPEN_TOKEN, &time(expires_at), token.as_bytes()].concat()
}

pub(crate) fn revocation(not_after: UnixTime, id: &CertId) -> Vec<u8> {
    [META_REVOCATION, &by_expiry(not_after, id)].concat()
}

pub(crate) fn revoked_pod(not_after: UnixTime, id: &SpiffeId) -> Vec<u8> {
    [META_REVOKED_POD, &due(not_after, id)].concat()
}

pub(crate) fn admission_rule(id: &Sha256) -> Vec<u8> {
    [META_ADMISSION_RULE, id.as_bytes()].concat()
}

pub(crate) fn admission(id: &SpiffeId) -> Vec<u8> {
    [META_ADMISSION, &node(id)].concat()
}

pub(crate) fn admitted_until(not_after: UnixTime, id: &SpiffeId) -> Vec<u8> {
    [META_ADMITTED_UNTIL, &due(not_after, id)].concat()
}

pub(crate) fn used_token(expires_at: UnixTime, hash: &Sha256) -> Vec<u8> {
    [META_USED_TOKEN, &time(expires_at), hash.as_bytes()].concat()
}

pub(crate) fn block(target: &BlockTarget) -> Vec<u8> {
    match target {
        BlockTarget::Address(address) => [META_BLOCK, b"address/", address.as_bytes()].concat(),
        BlockTarget::Id(id) => [META_BLOCK, b"id/", &node(id)].concat(),
        BlockTarget::Subject(one) => [META_BLOCK, b"subject/", subject(one).as_bytes()].concat(),
    }
}

/// Returns the common prefix of the other blocks that cover a subject. The key of a block follows.
pub(crate) fn blocks_of_subject(of: &TokenSubject) -> Vec<u8> {
    [&b"blocked subject/"[..], subject(of).as_bytes(), b"/"].concat()
}

pub(crate) fn addresses(of: &TokenSubject) -> Vec<u8> {
    [META_ADDRESSES, subject(of).as_bytes()].concat()
}

pub(crate) fn last_login(by: &TokenSubject) -> Vec<u8> {
    [META_LAST_LOGIN, subject(by).as_bytes()].concat()
}

pub(crate) fn absences(by: &TokenSubject) -> Vec<u8> {
    [META_ABSENCES, subject(by).as_bytes()].concat()
}

pub(crate) fn name_source(id: &Sha256) -> Vec<u8> {
    [META_NAME_SOURCE, id.as_bytes()].concat()
}

pub(crate) fn ever_withheld(by: &TokenSubject) -> Vec<u8> {
    [&b"ever withheld/"[..], subject(by).as_bytes()].concat()
}

pub(crate) fn claims_with_address(address: &str) -> Vec<u8> {
    [&b"address kinds/"[..], Sha256::of(address.as_bytes()).as_bytes()].concat()
}

pub(crate) fn lost_id(id: &SpiffeId, by: &TokenSubject) -> Vec<u8> {
    [META_LOST_ID, subject(by).as_bytes(), &node(id)].concat()
}

fn subject(subject: &TokenSubject) -> Sha256 {
    Sha256::of(&[Sha256::of(subject.issuer.as_bytes()).as_bytes(), subject.sub.as_bytes()].concat())
}

pub(crate) fn incident(incident: u64) -> Vec<u8> {
    [META_INCIDENT, &number(incident)].concat()
}

/// Returns the common prefix of a credential's suspensions.
pub(crate) fn suspensions(credential: Credential) -> Vec<u8> {
    let own = match credential {
        Credential::Token(id) | Credential::ServiceToken(id) => token(&id),
        Credential::Account(id) => service_account(&id),
        Credential::Rule(id) => workload_rule(&id),
        Credential::Admission(id) => admission_rule(&id),
    };
    [META_SUSPENSION, &own, b"/"].concat()
}

pub(crate) fn suspension(credential: Credential, incident: u64) -> Vec<u8> {
    [suspensions(credential), number(incident)].concat()
}

pub(crate) fn journal(subject: &Sha256, generation: u64) -> Vec<u8> {
    [META_JOURNAL, subject.as_bytes(), &number(generation)].concat()
}

/// Returns the index key for the entry with the row key `row`.
pub(crate) fn journal_order(position: u64, row: &[u8]) -> Vec<u8> {
    [META_JOURNAL_ORDER, &number(position), &row[META_JOURNAL.len()..]].concat()
}

/// Returns the common prefix of a worker's receipts.
pub(crate) fn receipts(id: &SpiffeId) -> Vec<u8> {
    [META_RECEIPT, &node(id), b"/"].concat()
}

pub(crate) fn receipt(id: &SpiffeId, of: &CertId) -> Vec<u8> {
    [receipts(id), cert(of)].concat()
}

/// Returns the key of the mark that a worker has returned what it has kept.
pub(crate) fn returned(generation: u64, id: &SpiffeId) -> Vec<u8> {
    [&b"returned/"[..], &number(generation), &node(id)].concat()
}

pub(crate) fn restore(generation: u64) -> Vec<u8> {
    [META_RESTORE, &number(generation)].concat()
}

pub(crate) fn last_committed(generation: u64) -> Vec<u8> {
    [META_LAST_COMMITTED, &number(generation)].concat()
}

pub(crate) fn former_root(key_hash: &Sha256) -> Vec<u8> {
    [META_FORMER_ROOT, key_hash.as_bytes()].concat()
}

pub(crate) fn undone_root(root_id: &[u8]) -> Vec<u8> {
    [META_UNDONE_ROOT, root_id].concat()
}

/// Returns the key of the time at which a manager gave up an issuer.
pub(crate) fn abandoned_issuer(issuer: &Sha256) -> Vec<u8> {
    [b"abandoned issuer/", &issuer.as_bytes()[..]].concat()
}

/// Returns the key of the mark that such an issuer still signs its revocation lists.
pub(crate) fn listing_issuer(issuer: &Sha256) -> Vec<u8> {
    [b"listing issuer/", &issuer.as_bytes()[..]].concat()
}

/// Returns the key of an issuer's sealed private key.
pub(crate) fn shared_key(issuer: &Sha256) -> Vec<u8> {
    [b"shared key/", &issuer.as_bytes()[..]].concat()
}

/// Returns the key of the URI of an offline root's token.
pub(crate) fn root_place(root: &Sha256) -> Vec<u8> {
    [b"root place/", &root.as_bytes()[..]].concat()
}

pub(crate) fn suspended(account: &AccountId) -> Vec<u8> {
    [META_SUSPENDED, &account_bytes(account)].concat()
}

pub(crate) fn revoked_holders(token: &TokenId) -> Vec<u8> {
    [META_REVOKED_HOLDERS, token.as_bytes()].concat()
}

pub(crate) fn terms(token: &TokenId) -> Vec<u8> {
    [META_TERMS, token.as_bytes()].concat()
}

pub(crate) fn origin(token: &TokenId) -> Vec<u8> {
    [&b"origin/"[..], token.as_bytes()].concat()
}

/// The subject that may use a join token by a rule.
pub(crate) fn hand_over(token: &TokenId) -> Vec<u8> {
    [&b"hand over/"[..], token.as_bytes()].concat()
}

pub(crate) fn issuer_end(key_hash: &Sha256) -> Vec<u8> {
    [META_ISSUER_END, key_hash.as_bytes()].concat()
}

/// Returns the common prefix of an issuer's certificates. The serial follows.
pub(crate) fn issuer_certs(key_hash: &Sha256) -> Vec<u8> {
    [META_ISSUER_CERT, key_hash.as_bytes(), b"/"].concat()
}

pub(crate) fn issuer_cert(key_hash: &Sha256, serial: &Serial) -> Vec<u8> {
    [&issuer_certs(key_hash)[..], serial.as_bytes()].concat()
}

/// Returns the row key for the last certificate of a series.
pub(crate) fn service_series(series: &Sha256) -> Vec<u8> {
    [&b"service series/"[..], series.as_bytes()].concat()
}

/// Returns the row key for the certificate whose order named the certificate `id` in `replaces`.
pub(crate) fn service_successor(id: &CertId) -> Vec<u8> {
    [&b"service successor/"[..], &cert(id)].concat()
}

pub(crate) fn authorization(id: &AuthorizationId) -> Vec<u8> {
    let account = account_bytes(&id.account);
    let name = id.name.to_string();
    [META_AUTHORIZATION, &time(id.expires_at), &account, &id.order.0, name.as_bytes()].concat()
}

/// Returns the row key for the authorization in which an account last proved a name.
pub(crate) fn proven_by(account: &AccountId, name: &San) -> Vec<u8> {
    [&b"proven by/"[..], &account_bytes(account)[..], name.to_string().as_bytes()].concat()
}

pub(crate) fn workload_rule(id: &RuleId) -> Vec<u8> {
    [META_WORKLOAD_RULE, id.workload.as_bytes(), b"/", id.nodes.as_bytes()].concat()
}

/// Returns the common prefix of a workload's rules.
pub(crate) fn workload_rules(workload: &NodeId) -> Vec<u8> {
    [META_WORKLOAD_RULE, RuleId::of(workload, "").workload.as_bytes(), b"/"].concat()
}

/// Returns the common prefix of the certificates that a worker requested for others. Their expiry, issuer
/// and serial follow.
pub(crate) fn dependents(id: &SpiffeId) -> Vec<u8> {
    [&b"dependent/"[..], &node(id), b"/"].concat()
}

/// Returns the row key for the number of these certificates in a day.
pub(crate) fn dependents_count(id: &SpiffeId) -> Vec<u8> {
    [&b"dependents count/"[..], &node(id)].concat()
}

/// Returns the row key for the latest expiry of an issuer's certificates that outlive those of nodes.
pub(crate) fn signed_until(issuer: &Sha256) -> Vec<u8> {
    [META_SIGNED_UNTIL, issuer.as_bytes()].concat()
}

/// Returns the row key that marks a company's signature whose expiry has changed the chains.
pub(crate) fn expired_signature(id: &Sha256) -> Vec<u8> {
    [&b"expired signature/"[..], id.as_bytes()].concat()
}

pub(crate) fn revoked_signature(id: &Sha256) -> Vec<u8> {
    [super::META_REVOKED_SIGNATURE, id.as_bytes()].concat()
}

/// Returns the row key that marks a new root whose CRL other programs have not loaded yet.
pub(crate) fn held_root(root: &Sha256) -> Vec<u8> {
    [&b"held root/"[..], root.as_bytes()].concat()
}

/// Returns the row key for the last root to which the programs of a worker have followed.
pub(crate) fn followed_root(worker: &SpiffeId) -> Vec<u8> {
    [&b"followed root/"[..], &node(worker)].concat()
}

pub(crate) fn chain_root(id: &CertId) -> Vec<u8> {
    [&b"chain root/"[..], &cert(id)].concat()
}

pub(crate) fn compromise(id: &SpiffeId) -> Vec<u8> {
    [&b"compromise/"[..], &node(id)].concat()
}

pub(crate) fn resumed(revision: u64) -> Vec<u8> {
    [META_RESUMED, &revision.to_be_bytes()].concat()
}

pub(crate) fn number(number: u64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// Seconds with the sign bit inverted, so that earlier times sort first.
pub(crate) fn time(at: UnixTime) -> [u8; 8] {
    (at.secs().cast_unsigned() ^ (1 << 63)).to_be_bytes()
}

/// Returns the smallest key after all that begin with `prefix`; `prefix` does not end in 0xff.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = last.saturating_add(1);
    }
    end
}

/// Decodes the certificate in the last 52 bytes of an index key.
pub(crate) fn cert_at_end(table: Table, key: &[u8]) -> Result<CertId, StoreError> {
    let broken = || StoreError { table, what: "a key is too short".to_owned() };
    let (rest, serial) = key.split_last_chunk::<{ Serial::BYTES_MAX }>().ok_or_else(broken)?;
    let (_, issuer) = rest.split_last_chunk::<32>().ok_or_else(broken)?;
    let serial = Serial::from_be_bytes(serial).ok_or_else(broken)?;
    Ok(CertId { issuer: Sha256::from_bytes(*issuer), serial })
}

/// Decodes a key of [`Table::Due`].
pub(crate) fn due_parts(cluster: &ClusterName, key: &[u8]) -> Result<(UnixTime, SpiffeId), StoreError> {
    let broken = || StoreError { table: Table::Due, what: "a key is not a deadline and a node".to_owned() };
    let (time, node) = key.split_first_chunk::<8>().ok_or_else(broken)?;
    let renew_by = (u64::from_be_bytes(*time) ^ (1 << 63)).cast_signed();
    let node = std::str::from_utf8(node).map_err(|_| broken())?;
    let (role, id) = node.split_once('/').ok_or_else(broken)?;
    let role: Role = role.parse().map_err(|_| broken())?;
    let id = id.parse().map_err(|_| broken())?;
    Ok((UnixTime::from_secs(renew_by), SpiffeId { cluster: cluster.clone(), role, id }))
}
