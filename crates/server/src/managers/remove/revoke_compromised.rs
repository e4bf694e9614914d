//! After a compromised manager is removed: revokes the tokens and operators that it may have created.
//!
//! A manager can write anything into the log, in the name of any node, so the record does not distinguish a
//! forged token or operator from a real one. Only the operator who reports the manager keeps their identity.

use certus_ca::store::StoreError;
use certus_ca::{
    CertFilter, Command, Cursor, NodeFilter, NodeState, Page, Refusal, Reply, ServiceToken, Target,
    TokenRecord,
};
use certus_node::task::join_all;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, Grant, Reason, Role, SpiffeId, UnixTime, error_code};
use tracing::warn;

use crate::managers::remove::removal::{Removal, Removed};
use crate::state::replicated_state::{ReplicatedState, StateError};
use crate::storage::StateView;

/// Commands that are proposed at once; they share log entries.
const PROPOSED_AT_ONCE: usize = 256;
/// A client that is not revoked yet may admit others. Each pass finds those that were created during the
/// last.
const PASSES_MAX: usize = 8;
/// Rows read at a time.
const ROWS: usize = 500;

/// What was revoked after the removal.
#[derive(Debug, Default)]
pub(crate) struct CompromiseCleanup {
    /// How many tokens were revoked.
    pub(crate) tokens: u32,
    /// The clients with a grant that were revoked.
    pub(crate) clients: Vec<SpiffeId>,
}

/// The operator who reports a manager as compromised.
pub(crate) struct Reporter<'a> {
    pub(crate) node: &'a SpiffeId,
    /// The certificate of the request. Another one in the operator's name may be forged.
    pub(crate) cert: CertId,
}

impl Removal {
    /// Removes the compromised manager `node`, and revokes what it may have created. A repeated request
    /// finishes what an earlier one left, and has the same result.
    pub(crate) async fn remove_compromised(
        &self,
        node: &SpiffeId,
        by: &Reporter<'_>,
    ) -> Result<(Removed, CompromiseCleanup), StateError> {
        let state = &self.managers.state;
        if *node == self.managers.own {
            let message = format!("{} may be compromised, and cannot be trusted to remove itself", node.id);
            let why = Diagnostic::new(error_code::PERMISSION_DENIED, message);
            return Err(StateError::Explained(why.hint("use another manager: --manager HOST:PORT")));
        }
        let mut removed = self.remove(node, true, by.node).await;
        if matches!(&removed, Err(StateError::Explained(why)) if why.code == error_code::ALREADY_REVOKED) {
            // The leader knows of an earlier removal that was not applied here yet.
            state.catch_up().await;
            removed = self.remove(node, true, by.node).await;
        }
        let refusal = match removed {
            Ok(removed) => {
                let revoked = revoke_created(state, by, None).await;
                return Ok((removed, revoked.map_err(|error| incomplete(node, &error))?));
            }
            Err(StateError::Refused(refusal)) => refusal,
            Err(error) => return Err(error),
        };
        let Refusal::AlreadyRevoked { since, reason: Reason::KeyCompromise, .. } = refusal else {
            return Err(StateError::Refused(refusal));
        };
        // An operator admitted later would revoke the one who reported the manager first.
        let known = state.read(|view| certus_ca::node(view, by.node))?;
        if known.is_none_or(|known| known.admitted_at > since) {
            return Err(StateError::Refused(refusal));
        }
        // What the first request revoked may not be applied here yet.
        state.catch_up().await;
        revoke_created(state, by, Some(since)).await.map_err(|error| incomplete(node, &error))?;
        let revision = *state.replica.revision().borrow();
        let revoked = state.scan(|view| revoked_after(view, by, since))?;
        Ok((Removed { revision, certs: 0, removed_at: Some(since) }, revoked))
    }
}

/// Revokes all tokens, and all clients with a grant; only those created up to `until`, if it is given.
async fn revoke_created(
    state: &ReplicatedState,
    by: &Reporter<'_>,
    until: Option<UnixTime>,
) -> Result<CompromiseCleanup, StateError> {
    let mut revoked = CompromiseCleanup::default();
    let mut refused = None;
    for _ in 0..PASSES_MAX {
        let now = state.now();
        let commands = state.scan(|view| revocations(view, by, until, now))?;
        if commands.is_empty() {
            return Ok(revoked);
        }
        for batch in commands.chunks(PROPOSED_AT_ONCE) {
            let proposed = batch.iter().map(|command| state.propose(command));
            for reply in join_all(proposed).await {
                match reply {
                    Ok(Reply::TokenRevoked { .. }) => revoked.tokens += 1,
                    Ok(Reply::Revoked { node, .. }) => {
                        warn!(%node, by = %by.node, "revoked: a compromised manager may have created it");
                        revoked.clients.extend((node != *by.node).then_some(node));
                    }
                    Ok(_) => return Err(StateError::Mismatched { request: "revocation" }),
                    // Another manager may have revoked it. The next pass shows that.
                    Err(StateError::Refused(refusal)) => refused = Some(refusal),
                    Err(error) => return Err(error),
                }
            }
        }
    }
    let endless = || StateError::Elsewhere { why: "new ones are created all the time".to_owned() };
    Err(refused.map_or_else(endless, StateError::Refused))
}

/// The commands that revoke what exists at `now`, the most powerful first.
fn revocations(
    view: &StateView,
    by: &Reporter<'_>,
    until: Option<UnixTime>,
    now: UnixTime,
) -> Result<Vec<Command>, StoreError> {
    let is_included = |at: UnixTime| until.is_none_or(|until| at <= until);
    let revoke = |target| Command::Revoke { target, reason: Reason::PrivilegeWithdrawn, by: by.node.clone() };
    let clients = NodeFilter { role: Some(Role::Client), active: true, ..NodeFilter::default() };
    let clients = all_rows(|after| certus_ca::nodes(view, &clients, after, ROWS))?.into_iter();
    let clients = clients.filter(|client| client.grant != Grant::None && client.identity != *by.node);
    let clients = clients.filter(|client| is_included(client.admitted_at));
    let mut commands: Vec<Command> = clients.map(|client| revoke(Target::Node(client.identity))).collect();

    let own = CertFilter { node: Some(by.node.clone()), live_at: Some(now), ..CertFilter::default() };
    let own = all_rows(|after| certus_ca::certs(view, &own, after, ROWS))?.into_iter();
    let own = own.filter(|own| own.cert != by.cert && is_included(own.issued_at));
    commands.extend(own.map(|own| revoke(Target::Cert(own.cert))));

    let mut tokens = all_rows(|after| certus_ca::tokens(view, after, ROWS))?;
    tokens.retain(|token| token.is_live(now) && is_included(token.created_at));
    tokens.sort_by_key(|token| (token.role != Role::Manager, std::cmp::Reverse(token.grant)));
    let revoke = |token| Command::RevokeToken { token, by: by.node.clone() };
    commands.extend(tokens.into_iter().map(|token| revoke(token.token)));
    // Accounts of tokens that are used up stay, as workers do.
    let services = all_rows(|after| certus_ca::service_tokens(view, after, ROWS))?.into_iter();
    let services = services.filter(|token| token.is_open(now) && is_included(token.created_at));
    commands.extend(services.map(|token| revoke(token.token)));
    Ok(commands)
}

/// Reads what was revoked because of the removal at `since`. Nothing from before was left, so what an operator revoked
/// later was created later.
fn revoked_after(
    view: &StateView,
    by: &Reporter<'_>,
    since: UnixTime,
) -> Result<CompromiseCleanup, StoreError> {
    let clients = NodeFilter { role: Some(Role::Client), revoked: true, ..NodeFilter::default() };
    let mut clients = all_rows(|after| certus_ca::nodes(view, &clients, after, ROWS))?;
    clients.retain(|client| client.grant != Grant::None && client.identity != *by.node);
    clients.retain(|client| match client.state {
        NodeState::Revoked { at, reason } => {
            reason == Reason::PrivilegeWithdrawn && client.admitted_at <= since && at >= since
        }
        NodeState::Active => false,
    });
    let mut tokens = all_rows(|after| certus_ca::tokens(view, after, ROWS))?;
    tokens.retain(|token| {
        let before = TokenRecord { revoked_at: None, ..token.clone() };
        token.revoked_at >= Some(since) && token.created_at <= since && before.is_live(since)
    });
    let mut services = all_rows(|after| certus_ca::service_tokens(view, after, ROWS))?;
    services.retain(|token| {
        let before = ServiceToken { revoked_at: None, ..token.clone() };
        token.revoked_at >= Some(since) && token.created_at <= since && before.is_open(since)
    });
    Ok(CompromiseCleanup {
        tokens: u32::try_from(tokens.len() + services.len()).unwrap_or(u32::MAX),
        clients: clients.into_iter().map(|client| client.identity).collect(),
    })
}

/// Reads all pages of a list.
fn all_rows<T>(list: impl Fn(Option<&Cursor>) -> Result<Page<T>, StoreError>) -> Result<Vec<T>, StoreError> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page = list(after.as_ref())?;
        all.extend(page.items);
        after = page.next;
        if after.is_none() {
            return Ok(all);
        }
    }
}

/// The manager is removed, but not all that it may have created is revoked.
fn incomplete(node: &SpiffeId, error: &StateError) -> StateError {
    let why = error.explain();
    let message = format!("{} is removed, but not all that it may have created is revoked", node.id);
    let why = Diagnostic::new(why.code, message).fact("because", &why.message).hint(format!(
        "certus manager remove {} --compromised revokes the rest. If it fails again, there is a certificate \
         in your name that you do not use: run certus cluster operator on a manager's machine",
        node.id
    ));
    StateError::Explained(why)
}
