//! Admission without a token: a machine shows a code, and an operator approves it.
//!
//! An approval is a token that only the key of the request can use. So the record, the audit log and the
//! limits are those of tokens, and an approval holds at every manager.

use std::net::SocketAddr;

use certus_ca::store::{StoreError, View};
use certus_ca::{
    CertRecord, Command, CreateToken, LifeCycleCommand, NodeState, Refusal, RenewalDenied, Reply, TokenRecord,
};
use certus_pki::defaults::APPROVAL_WITHIN;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::escape::shorten;
use certus_pki::{Grant, NodeId, Reason, Role, San, Sha256, SpiffeId, TokenId, UnixTime, error_code};
use certus_server_core::issuing::approval_queue::{Applicant, FormerKey, Proof, code_of};
use certus_server_core::state::replicated_state::StateError;
use certus_wire::{parsed, v1};
use tracing::{info, warn};

use crate::context::ManagerContext;

/// The machine's name is truncated to this length, because the unauthenticated caller chooses it.
const MACHINE_CHARS_MAX: usize = 64;

/// Returns the token hash under which an approved key joins. It cannot collide with a real token's, whose
/// secret has 16 bytes.
pub(crate) fn approval_hash(key: &Sha256, code: &str) -> Sha256 {
    Sha256::of(&[b"certus.v1 approved key", &key.as_bytes()[..], code.as_bytes()].concat())
}

/// Returns the approval of the request with this key and code, if an operator has given it.
fn approval(view: &dyn View, key: &Sha256, code: &str) -> Result<Option<TokenRecord>, StoreError> {
    let hash = approval_hash(key, code);
    let token = certus_ca::token(view, &TokenId::from(hash))?;
    Ok(token.filter(|token| token.secret_hash == hash))
}

/// Returns the approval code, if a join request has a code instead of a token's secret.
pub(crate) fn code_in_secret(secret: &[u8]) -> Option<String> {
    code_of(std::str::from_utf8(secret).ok()?)
}

/// Answers a request for approval.
pub(crate) fn login(
    context: &ManagerContext,
    request: &v1::LoginRequest,
    address: SocketAddr,
) -> Result<v1::LoginReply, Diagnostic> {
    let malformed = |error: certus_wire::Malformed| error.explain();
    let role: Role = parsed("role", &request.role).map_err(malformed)?;
    let id: NodeId = parsed("id", &request.id).map_err(malformed)?;
    if role == Role::Manager {
        let message = "a manager joins with a token, because it also receives the cluster's keys";
        return Err(Diagnostic::new(error_code::USAGE, message)
            .hint(format!("certus token create --role manager --id {id}")));
    }
    let key = certus_wire::csr_of(&request.csr).map_err(malformed)?.public_key.hash();
    let now = context.state.now();
    let managers = context.managers.addresses.borrow().clone();
    if let Some(code) = code_of(&request.code) {
        let token = context.state.read(|view| approval(view, &key, &code));
        match token? {
            // A used approval counts too: if the reply to the join was lost, the same join gets the same
            // certificate.
            Some(token) if token.revoked_at.is_none() && now < token.expires_at => {
                context.approval_queue.approved(&key);
                let until = token.expires_at.secs();
                return Ok(v1::LoginReply { code, approved: true, again_in_secs: 0, until, managers });
            }
            // The same code cannot be approved again.
            Some(_) => context.approval_queue.remove(&key),
            None => {}
        }
    }
    let node = SpiffeId { cluster: context.identity.cluster.clone(), role, id: id.clone() };
    let former = former_key(request)?;
    let (proof, root) = context
        .state
        .read(|view| Ok((evaluate_former_key(view, &node, former, now)?, certus_ca::signing_root(view)?)))?;
    // Change the error code: that of a refused renewal would let a revoked node retry.
    let proof = proof.map_err(|refusal| Diagnostic { code: error_code::REVOKED, ..refusal.explain() })?;
    let root = root.ok_or_else(|| Refusal::NotInitialised.explain())?.key_hash;
    let machine = shorten(&request.machine.replace(char::is_control, ""), MACHINE_CHARS_MAX);
    let reply = context
        .approval_queue
        .submit(Applicant { key, role, id, machine, address, former, proof, root }, now)?;
    if reply.is_new && proof == Proof::OlderKey {
        warn!(%node, %address, "a copy of this node, or an old backup, asks for approval with an older key");
    }
    let again_in_secs = reply.again_in_secs;
    let until = reply.until.secs();
    Ok(v1::LoginReply { code: reply.code, approved: false, again_in_secs, until, managers })
}

/// Returns the earlier key whose possession the request proves.
fn former_key(request: &v1::LoginRequest) -> Result<Option<FormerKey>, Diagnostic> {
    if request.former_csr.is_empty() {
        return Ok(None);
    }
    let key = certus_wire::csr_of(&request.former_csr)?.public_key.hash();
    Ok(Some(FormerKey { key, serial: certus_wire::serial(&request.former_serial).ok() }))
}

/// Returns what possession of `former` proves about `node` at `now`. Refuses the key of a revoked node, which
/// then stops (I10).
fn evaluate_former_key(
    view: &dyn View,
    node: &SpiffeId,
    former: Option<FormerKey>,
    now: UnixTime,
) -> Result<Result<Proof, Refusal>, StoreError> {
    let (Some(former), Some(record)) = (former, certus_ca::node(view, node)?) else {
        return Ok(Ok(Proof::None));
    };
    let last = certus_ca::last_certs(view, &record)?;
    let named = former.serial.map(|serial| certus_ca::certs_by_serial(view, &serial)).transpose()?;
    let is_held = |cert: &&CertRecord| cert.node == *node && cert.key_hash == former.key;
    let Some(held) = last.iter().chain(named.iter().flatten()).find(is_held) else {
        return Ok(Ok(Proof::None));
    };
    // A node that was only forgotten does not count as revoked.
    if let NodeState::Revoked { at, reason } = record.state
        && (held.revoked.is_some()
            || !certus_ca::is_forgotten(view, node)?
            || !certus_ca::blocks_on(view, node, None)?.is_empty())
    {
        let why = RenewalDenied::NodeRevoked { at, reason };
        return Ok(Err(Refusal::RenewalRefused { node: node.clone(), why }));
    }
    // The previous key counts if the answer to a renewal may have been lost, and no node can be running with
    // the newest.
    let newest_is_live = last.iter().any(|cert| cert.cert == record.newest && cert.is_live(now));
    let is_last = held.cert == record.newest || (Some(held.cert) == record.previous && !newest_is_live);
    Ok(Ok(match held.revoked {
        Some((_, Reason::KeyCompromise)) => Proof::None,
        _ if is_last => Proof::LastKey,
        _ => Proof::OlderKey,
    }))
}

/// Returns the requests at this manager, each with its current [`Proof`].
pub(crate) async fn waiting_here(context: &ManagerContext) -> Result<Vec<v1::Waiting>, Diagnostic> {
    let requests = context.approval_queue.list();
    if !requests.is_empty() && context.state.replica.has_leader() {
        context.state.catch_up().await;
    }
    let now = context.state.now();
    let read = context.state.scan(|view| {
        let mut waiting = Vec::with_capacity(requests.len());
        for pending in &requests {
            let Applicant { role, id, former, root, .. } = pending.applicant.clone();
            // Skip a request that pins a root which has ended: the machine could not join with that pin.
            if !certus_ca::root(view, &root)?.is_some_and(|root| root.active) {
                continue;
            }
            let node = SpiffeId { cluster: context.identity.cluster.clone(), role, id };
            waiting.extend(
                evaluate_former_key(view, &node, former, now)?.ok().map(|proof| pending.to_wire(proof)),
            );
        }
        Ok(waiting)
    });
    read.map_err(Diagnostic::from)
}

/// Returns the requests at all managers, oldest first, including recently approved requests. A machine that
/// polled several managers is listed once, with the code that it shows.
pub(crate) async fn waiting(context: &ManagerContext) -> Result<v1::WaitingList, Diagnostic> {
    let (v1::WaitingList { waiting: mut all, managers_missing }, here) =
        tokio::join!(context.managers.waiting_elsewhere(String::new()), waiting_here(context));
    all.extend(here?);
    all.sort_by_key(|waiting| std::cmp::Reverse(waiting.asked));
    let mut keys = std::collections::HashSet::new();
    all.retain(|waiting| keys.insert(waiting.key_hash.clone()));
    all.sort_by_key(|waiting| waiting.since);
    let read = context.state.scan(|view| {
        for waiting in &mut all {
            let approval = approval(view, &key_of(waiting), &waiting.code)?;
            waiting.approved_by = approval.map_or_else(String::new, |approval| approval.by.to_string());
        }
        Ok(())
    });
    read?;
    Ok(v1::WaitingList { waiting: all, managers_missing })
}

/// Returns the requests for the operator `by`, each with the reason why it could not be approved.
pub(crate) async fn list(context: &ManagerContext, by: &SpiffeId) -> Result<v1::WaitingList, Diagnostic> {
    let mut list = waiting(context).await?;
    for one in list.waiting.iter_mut().filter(|one| one.approved_by.is_empty()) {
        let token = identity_of(context, one).and_then(|node| token_for(context, one, &node, "", by));
        one.refusal = token.err().as_ref().map(certus_wire::status::explanation_to_wire);
    }
    Ok(list)
}

/// Approves or refuses a request for `by`.
pub(crate) async fn approve(
    context: &ManagerContext,
    request: &v1::ApproveRequest,
    by: SpiffeId,
) -> Result<v1::ApproveReply, Diagnostic> {
    let found = find(waiting(context).await?.waiting, &request.name)?;
    if !found.approved_by.is_empty() {
        return Err(approved_before(&found.approved_by));
    }
    if !request.key_hash.is_empty() && request.key_hash != found.key_hash {
        let message = "the request now comes from another key";
        return Err(Diagnostic::new(error_code::KEY_MISMATCH, message)
            .hint("certus approve lists the pending requests"));
    }
    let node = format!("{}/{}", found.role, found.id);
    let identity = identity_of(context, &found)?;
    if request.refuse {
        let refuse = LifeCycleCommand::RefuseApproval { node: identity, key: key_of(&found), by: by.clone() };
        context.state.propose(&refuse.into()).await?;
        context.approval_queue.refuse(&found.code);
        context.managers.waiting_elsewhere(found.code.clone()).await;
        info!(node, %by, "an operator refused a request");
        return Ok(v1::ApproveReply { node, until: 0 });
    }
    let create = token_for(context, &found, &identity, &request.grant, &by)?;
    context.state.plan(|view| certus_ca::plan_token(view, &create)).await?;
    if create.grant > Grant::Read && request.key_hash.is_empty() {
        let message = format!("the permission level {} requires the key that you saw", create.grant);
        return Err(Diagnostic::new(error_code::USAGE, message).compared("the hash of the key", "none"));
    }
    let command = match found.known {
        true => LifeCycleCommand::Readmit(create).into(),
        false => Command::CreateToken(create),
    };
    certus_server_core::state::features::use_feature_of(&context.managers, &command).await?;
    match context.state.propose(&command).await {
        Ok(Reply::TokenCreated { expires_at, .. }) => {
            info!(node = %identity, %by, address = found.address, "an operator approved a request");
            Ok(v1::ApproveReply { node: identity.to_string(), until: expires_at.secs() })
        }
        Ok(_) => Err(Diagnostic::new(error_code::UNAVAILABLE, "the reply does not match the request")),
        // Another operator approved it first.
        Err(StateError::Refused(Refusal::AlreadyExists { .. })) => {
            let approval = context.state.read(|view| approval(view, &key_of(&found), &found.code));
            let first = approval?.map(|approval| approval.by);
            Err(approved_before(&first.map_or_else(|| "another operator".to_owned(), |by| by.to_string())))
        }
        Err(error) => Err(error.explain()),
    }
}

fn approved_before(by: &str) -> Diagnostic {
    Diagnostic::new(error_code::ALREADY_EXISTS, format!("{by} has already approved this request"))
        .hint("to take it back: certus cluster operators remove ID, or certus node remove ID for a worker")
}

fn key_of(waiting: &v1::Waiting) -> Sha256 {
    Sha256::from_bytes(waiting.key_hash[..].try_into().unwrap_or_default())
}

/// Finds a request by its code, or by the identity that it asks for: `ID`, `ROLE/ID` or a SPIFFE ID.
fn find(mut waiting: Vec<v1::Waiting>, name: &str) -> Result<v1::Waiting, Diagnostic> {
    let code = code_of(name);
    let mut parts = name.rsplit('/');
    let id = parts.next();
    let role = parts.next();
    let is_named =
        |one: &v1::Waiting| Some(one.id.as_str()) == id && role.is_none_or(|role| one.role == role);
    let by_code = waiting.iter().any(|one| Some(&one.code) == code.as_ref());
    waiting.retain(|one| if by_code { Some(&one.code) == code.as_ref() } else { is_named(one) });
    // Prefer pending requests to those that are already approved.
    if waiting.iter().any(|one| one.approved_by.is_empty()) {
        waiting.retain(|one| one.approved_by.is_empty());
    } else if let Some(last) = waiting.pop() {
        return Ok(last);
    }
    match waiting.len() {
        1 => Ok(waiting.remove(0)),
        0 => Err(Diagnostic::new(
            error_code::UNKNOWN_NODE,
            format!("no request from `{name}` waits for approval"),
        )
        .hint("the request may have expired: certus approve lists the pending requests")),
        _ => Err(Diagnostic::new(
            error_code::UNKNOWN_NODE,
            format!("several machines ask to join as `{name}`"),
        )
        .fact("codes", waiting.iter().map(|one| one.code.as_str()).collect::<Vec<_>>().join(", "))
        .hint("use the code that the machine shows")),
    }
}

fn identity_of(context: &ManagerContext, waiting: &v1::Waiting) -> Result<SpiffeId, Diagnostic> {
    let role = parsed("role", &waiting.role)?;
    let id: NodeId = parsed("id", &waiting.id)?;
    Ok(SpiffeId { cluster: context.identity.cluster.clone(), role, id })
}

/// Returns the token that only the key of a request can use. An existing node keeps its names.
fn token_for(
    context: &ManagerContext,
    waiting: &v1::Waiting,
    node: &SpiffeId,
    grant: &str,
    by: &SpiffeId,
) -> Result<CreateToken, Diagnostic> {
    let malformed = |error: certus_wire::Malformed| error.explain();
    let grant = match node.role {
        Role::Client if grant.is_empty() => Grant::Read,
        Role::Client => parsed("grant", grant).map_err(malformed)?,
        _ => Grant::None,
    };
    let secret_hash = approval_hash(&key_of(waiting), &waiting.code);
    let read = context.state.read(|view| {
        // The name of a forgotten node is free.
        let is_free = certus_ca::is_forgotten(view, node)?;
        let holder = certus_ca::node(view, node)?.filter(|_| waiting.known || !is_free);
        Ok((holder, certus_ca::signing_root(view)?))
    });
    let (holder, root) = read?;
    let blocks = context.state.read(|view| certus_ca::blocks_on(view, node, None));
    if let Some(block) = blocks?.first() {
        return Err(block.refusal().explain());
    }
    if holder.is_some() && !waiting.known {
        return Err(id_in_use(node, waiting.older_key));
    }
    // She would count as a new admin.
    if let Some(holder) = holder.as_ref().filter(|_| grant == Grant::Admin)
        && context.state.read(|view| certus_ca::journal::is_unconfirmed(view, holder))?
    {
        let refusal = certus_ca::Refusal::from(certus_ca::RuleRefusal::Unconfirmed { admin: node.clone() });
        return Err(refusal.explain().hint(format!(
            "unless this admin has left, or the key was replaced: certus cluster operators grant {} admin, then approve again",
            node.id
        )));
    }
    let missing = || Diagnostic::new(error_code::NOT_FOUNDED, "the cluster is not initialised yet");
    let sans: Vec<San> = holder.as_ref().map_or_else(Vec::new, |holder| holder.sans.clone());
    Ok(CreateToken {
        secret_hash,
        root: root.ok_or_else(missing)?.key_hash,
        role: node.role,
        id: Some(node.id.clone()),
        sans,
        ttl: APPROVAL_WITHIN,
        uses: 1,
        replace: waiting.known,
        grant,
        by: by.clone(),
    })
}

/// Returns the refusal to approve an id that another key holds. Otherwise an unauthenticated caller who
/// requests the id of a node or an operator would evict that holder from the cluster.
fn id_in_use(node: &SpiffeId, has_older_key: bool) -> Diagnostic {
    let message = match has_older_key {
        true => format!("{node} has a newer key than this machine, which is a copy of it or an old backup"),
        false => {
            format!("{node} belongs to another key, and the request does not prove possession of that key")
        }
    };
    let id = &node.id;
    Diagnostic::new(error_code::ID_IN_USE, message).hint(match node.role {
        Role::Client => format!(
            "let them choose another id: certus login --id ID; if that key was lost: certus token create --role client \
             --id {id} --grant GRANT --replace"
        ),
        _ => format!(
            "if its key was lost, or is newer than a restored backup: certus token create --id {id} --replace; else let it choose another --id"
        ),
    })
}
