//! After a compromised manager is removed: revokes the tokens and operators that it may have created.
//!
//! A manager can write anything into the log, in the name of any node, so the record does not distinguish a
//! forged token or operator from a real one. Only the operator who reports the manager keeps their identity.
//!
//! With the feature `life-cycle` that is one command. While a manager is older, it takes one for each token
//! and operator.

use certus_ca::store::StoreError;
use certus_ca::{
    AnyToken, CertFilter, Command, Cursor, Holder, HolderKind, LifeCycleCommand, NodeFilter, NodeState, Page,
    Refusal, Reply, Target,
};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CertId, Feature, Grant, Reason, Role, SpiffeId, UnixTime, error_code};
use certus_raft::storage::StateView;
use futures_util::future::join_all;
use tracing::warn;

use crate::keys::sealing::new_salt;
use crate::managers::remove::removal::{Removal, Removed};
use crate::state::features::{adoption_of, use_feature};
use crate::state::replicated_state::{ReplicatedState, StateError};

/// Commands that are proposed at once; they share log entries.
const PROPOSED_AT_ONCE: usize = 256;
/// A client that is not revoked yet may admit others. Each pass finds those that were created during the
/// last.
const PASSES_MAX: usize = 8;
/// Rows read at a time.
const ROWS: usize = 500;

/// The tokens and clients that were revoked after the removal.
#[derive(Debug, Default)]
pub(crate) struct CompromiseCleanup {
    /// The number of revoked tokens.
    pub(crate) tokens: u32,
    /// The clients with a grant that were revoked.
    pub(crate) clients: Vec<SpiffeId>,
    /// False if a manager is older, so that accounts are not suspended and derived secrets stay.
    pub(crate) is_complete: bool,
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
        let mut removed = match state.read(|view| certus_ca::node(view, node))? {
            Some(_) => self.remove(node, true, by.node).await,
            // A restore has lost it, and so it is no member.
            None => Ok(Removed { revision: 0, certs: 0, removed_at: None }),
        };
        if matches!(&removed, Err(StateError::Explained(why)) if why.code == error_code::ALREADY_REVOKED) {
            // The leader knows of an earlier removal that was not applied here yet.
            state.catch_up().await;
            removed = self.remove(node, true, by.node).await;
        }
        let removed = match removed {
            Err(StateError::Refused(
                refusal @ Refusal::AlreadyRevoked { since, reason: Reason::KeyCompromise, .. },
            )) => {
                // An operator admitted later would revoke the one who reported the manager first.
                let known = state.read(|view| certus_ca::node(view, by.node))?;
                if known.is_none_or(|known| known.admitted_at > since) {
                    return Err(StateError::Refused(refusal));
                }
                Removed { revision: 0, certs: 0, removed_at: Some(since) }
            }
            removed => removed?,
        };
        // Catch up first: the revocations of an earlier request may not be applied here yet.
        state.catch_up().await;
        let until = removed.removed_at.filter(|_| removed.revision == 0);
        let cleanup = match use_feature(&self.managers, Feature::LifeCycle).await {
            Ok(()) => report(state, node, by).await,
            Err(_) => revoke_created(state, by, until).await,
        };
        let cleanup = cleanup.map_err(|error| incomplete(node, &error))?;
        let revision = removed.revision.max(*state.replica.revision().borrow());
        Ok((Removed { revision, ..removed }, cleanup))
    }

    /// Returns the commands that [`remove_compromised`](Self::remove_compromised) leads to, for a preview.
    pub(crate) async fn plan_compromised(
        &self,
        node: &SpiffeId,
        by: &Reporter<'_>,
    ) -> Result<Vec<Command>, StateError> {
        let state = &self.managers.state;
        let (record, known) =
            state.read(|view| Ok((certus_ca::node(view, node)?, certus_ca::compromise(view, node)?)))?;
        let mut commands = Vec::new();
        if record.is_some_and(|record| record.state == NodeState::Active) {
            commands.push(Command::RemoveManager {
                node: node.clone(),
                compromised: true,
                by: by.node.clone(),
            });
        } else if known.is_some_and(|known| known.is_complete) {
            // This command confirms nothing; its preview lists again all that an operator should check.
            let unchanged_since = Some(UnixTime::from_secs(0));
            let by = by.node.clone();
            return Ok(vec![LifeCycleCommand::Confirm { account: None, unchanged_since, by }.into()]);
        }
        match adoption_of(&self.managers, &[Feature::LifeCycle], Some(node)).await? {
            Some(adoption) => commands.extend(adoption.into_iter().chain([report_command(node, by)?])),
            None => commands.extend(state.scan(|view| revocations(view, by, None, state.now()))?),
        }
        Ok(commands)
    }
}

fn report_command(node: &SpiffeId, by: &Reporter<'_>) -> Result<Command, StateError> {
    let salt = new_salt().map_err(|error| StateError::Explained(error.explain()))?;
    let node = node.clone();
    let cert = by.cert;
    let by = by.node.clone();
    Ok(LifeCycleCommand::ReportCompromise { node, salt, cert, by }.into())
}

/// Completes the response to the compromise, unless an earlier request did, and returns what it withdrew.
async fn report(
    state: &ReplicatedState,
    node: &SpiffeId,
    by: &Reporter<'_>,
) -> Result<CompromiseCleanup, StateError> {
    let read = || state.read(|view| certus_ca::compromise(view, node));
    if read()?.is_none_or(|known| !known.is_complete) {
        state.propose(&report_command(node, by)?).await?;
    }
    let compromise = read()?.ok_or(StateError::Behind)?;
    Ok(CompromiseCleanup { tokens: compromise.tokens, clients: compromise.operators, is_complete: true })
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

/// Returns the commands that revoke the clients, certificates and tokens that exist at `now`, the most
/// powerful first.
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

    for holder in certus_ca::holders(view, now)? {
        if let Holder::Node(HolderKind::JoiningManager, joining) = holder {
            commands.extend(is_included(joining.admitted_at).then(|| revoke(Target::Node(joining.identity))));
        }
    }
    let own = CertFilter { node: Some(by.node.clone()), live_at: Some(now), ..CertFilter::default() };
    let own = all_rows(|after| certus_ca::certs(view, &own, after, ROWS))?.into_iter();
    let own = own.filter(|own| own.cert != by.cert && is_included(own.issued_at));
    commands.extend(own.map(|own| revoke(Target::Cert(own.cert))));

    // Accounts of tokens that are used up stay, as workers do.
    let mut tokens = certus_ca::open_tokens(view, now)?;
    tokens.sort_by_key(|token| std::cmp::Reverse(token.needed_grant()));
    for token in tokens {
        let (token, created_at) = match token {
            AnyToken::Node(token) => (token.token, token.created_at),
            AnyToken::Service(token) => (token.token, token.created_at),
        };
        commands.extend(is_included(created_at).then(|| Command::RevokeToken { token, by: by.node.clone() }));
    }
    Ok(commands)
}

/// Reads all pages of a list.
fn all_rows<T>(list: impl Fn(Option<&Cursor>) -> Result<Page<T>, StoreError>) -> Result<Vec<T>, StoreError> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = list(after.as_ref())?;
        all.extend(page.items);
        after = page.next;
        if after.is_none() {
            return Ok(all);
        }
    }
}

/// Returns the error for a manager that was removed while not everything that it may have created was
/// revoked.
pub(crate) fn incomplete(node: &SpiffeId, error: &StateError) -> StateError {
    let why = error.explain();
    let message = format!("{} is removed, but not all that it may have created is revoked", node.id);
    let why = Diagnostic::new(why.code, message).fact("because", &why.message).hint(format!(
        "certus manager remove {} --compromised revokes the rest. If it fails again, there is a certificate \
         in your name that you do not use: run certus cluster operators create on a manager's machine",
        node.id
    ));
    StateError::Explained(why)
}
