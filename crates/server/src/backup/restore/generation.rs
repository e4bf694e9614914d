//! Begins the new generation in a restored state, and issues what the manager needs in order to serve.

use std::collections::BTreeSet;
use std::sync::Arc;

use certus_ca::{
    BeginGeneration, Command, Effects, IssueDecision, IssuerState, LifeCycleCommand, NodeRecord,
    RenewRequest, Reply, ServiceHolder, journal,
};
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{
    Bundle, Epoch, Feature, KeyType, NodeId, PrivateKey, Signer, SpiffeId, UnixTime, error_code,
};
use certus_server_core::keys::sealing::SealingKey;
use certus_server_core::keys::signing_key::SigningKey;
use certus_server_core::keys::signing_root::active_root;
use certus_server_core::keys::{IssuingKey, KeysError, ManagerDir};
use certus_server_core::state::migration::migrate_alone;
use certus_server_core::state::replicated_state::{ReplicatedState, StateError};
use certus_tls::{Identity, Snapshot};

use super::replaced_root::RootReplaced;
use super::{RestoreOptions, issuer};
use crate::backup::records::Unconfirmed;
use crate::backup::{Backup, BackupError};

/// The result of beginning the new generation.
pub(super) struct NewGeneration {
    pub(super) epoch: Epoch,
    pub(super) tokens: u64,
    pub(super) key: PrivateKey,
    pub(super) chain: Vec<Vec<u8>>,
    pub(super) bundle: Bundle,
    pub(super) new_issuer: bool,
    pub(super) root_brought_online: bool,
    pub(super) root_token_fault: Option<Diagnostic>,
    pub(super) issuer_token_fault: Option<Diagnostic>,
    pub(super) other_managers: Vec<SpiffeId>,
    pub(super) retiring: Vec<NodeId>,
    pub(super) effects: Effects,
    pub(super) waiting: journal::Waiting,
    pub(super) has_moved: bool,
    pub(super) had_journal: bool,
    pub(super) operator: Option<NodeRecord>,
    pub(super) has_other_programs: bool,
    pub(super) at: UnixTime,
    pub(super) checklist: certus_wire::v1::Checklist,
}

pub(super) async fn begin(
    state: &ReplicatedState,
    manager_dir: &ManagerDir,
    options: &RestoreOptions,
    by: &SpiffeId,
    backup: &Backup,
) -> Result<NewGeneration, BackupError> {
    let state_error = BackupError::StateError;
    // Read the other managers first: `BeginGeneration` removes them.
    let other_managers = other_managers(state, by)?;
    let had_journal = state.uses(Feature::Journal).map_err(state_error)?;
    migrate_alone(state, by).await.map_err(state_error)?;
    let restore = BeginGeneration {
        backup_made_at: Some(backup.made_at),
        generation: options.generation,
        by: by.clone(),
    };
    let mut commands = [vec![restore.into()], distrust(state, &options.distrust, by)?].concat();
    if let Some(Unconfirmed { after, since }) = backup.unconfirmed {
        let since = UnixTime::from_secs(since);
        commands.push(LifeCycleCommand::MarkUnconfirmed { after, since, by: by.clone() }.into());
    }
    commands.extend(options.is_drill.then(|| LifeCycleCommand::BeginDrill { by: by.clone() }.into()));
    if had_journal && !options.is_drill {
        let except = options.operator.clone().filter(|operator| operator.cluster == by.cluster);
        commands.push(LifeCycleCommand::HoldOperators { except, by: by.clone() }.into());
    }
    if may_be_stolen(state, options, backup)? {
        commands.push(LifeCycleCommand::DoubtRoot { by: by.clone() }.into());
    }
    let effects = state.preview(&commands).await.map_err(state_error)?;
    let Reply::Restored { epoch, tokens } = state.propose(&commands[0]).await.map_err(state_error)? else {
        return Err(state_error(StateError::Mismatched { request: "restore" }));
    };
    for command in &commands[1..] {
        state.propose(command).await.map_err(state_error)?;
    }
    let issuers = state.read(|view| certus_ca::all_issuers(view, state.now())).map_err(state_error)?;
    let retiring = issuers.into_iter().filter(|issuer| matches!(issuer.state, IssuerState::Retiring { .. }));
    let retiring: BTreeSet<NodeId> = retiring.filter_map(|issuer| Some(issuer.manager?.id)).collect();
    let retiring = retiring.into_iter().collect();
    let root_brought_online = match &options.root_key {
        Some(key) => bring_root_online(state, manager_dir, &key.clone().into(), by).await?,
        None => false,
    };
    manager_dir.load_issuer_place(options.issuer_key.as_ref()).map_err(BackupError::Keys)?;
    let issuer::Found { issuing, is_new: new_issuer, lost: issuer_token_fault } =
        issuer::find(state, manager_dir, by, options.dry_run_in.is_some()).await?;
    let (key, chain) = certificate(state, &issuing, by).await?;
    let bundle = state.read(|view| certus_ca::bundle(view)).map_err(state_error)?;
    let bundle = bundle.ok_or(state_error(StateError::Mismatched { request: "restore" }))?;
    let usable = Identity::new(&key, chain.clone()).map_err(Diagnostic::from).and_then(|identity| {
        let snapshot = Snapshot::new(Some(Arc::new(identity)), Arc::new(bundle.clone()));
        snapshot.check(state.now()).map_err(Diagnostic::from)
    });
    usable.map_err(|why| BackupError::no_certificate(by, why))?;
    let at = state.now();
    let read = state.scan(|view| Ok((journal::waiting(view, at)?, certus_ca::live_service_certs(view, at)?)));
    let (waiting, services) = read.map_err(state_error)?;
    let operator = options.operator.as_ref().map(|own| state.read(|view| certus_ca::node(view, own)));
    let is_root_in_token =
        options.root_key.as_ref().map_or(backup.has_root_in_token(), |key| key.in_token().is_some());
    let root = state.read(|view| active_root(view)).map_err(state_error)?.filter(|root| !root.is_offline());
    let root_token_fault =
        root.filter(|_| is_root_in_token).and_then(|root| match manager_dir.attached_root(&root.key_hash) {
            Ok(Some(key)) => key.check().err(),
            _ => Some(Diagnostic::new(
                error_code::HARDWARE_UNAVAILABLE,
                "the manager of the backup did not have it",
            )),
        });
    let moved_to = options.listen.filter(|listen| manager_dir.listen().ok() != Some(*listen));
    let circumstances = certus_ca::Circumstances { is_root_in_token, has_reports: false, moved_to };
    Ok(NewGeneration {
        operator: operator.transpose().map_err(state_error)?.flatten(),
        waiting,
        checklist: crate::effects::checklist(state, circumstances).map_err(state_error)?,
        has_moved: moved_to.is_some(),
        had_journal,
        has_other_programs: services.iter().any(|cert| !matches!(cert.holder, ServiceHolder::Manager(_))),
        at,
        epoch,
        tokens,
        key,
        chain,
        bundle,
        new_issuer,
        root_brought_online,
        root_token_fault,
        issuer_token_fault,
        other_managers,
        retiring,
        effects,
    })
}

/// Returns true if the operator has later roots, and no planned rotation leads to them from those of the backup.
fn may_be_stolen(
    state: &ReplicatedState,
    options: &RestoreOptions,
    backup: &Backup,
) -> Result<bool, BackupError> {
    let restored = state.read(|view| certus_ca::bundle(view)).map_err(BackupError::StateError)?;
    let epoch = Epoch { generation: backup.generation, revision: backup.revision };
    Ok(options.operator_bundle.as_ref().zip(restored).is_some_and(|(own, restored)| {
        !options.is_drill
            && own.cluster() == restored.cluster()
            && RootReplaced::find(own, epoch, restored.trusted_roots(), false, state.now())
                == Some(RootReplaced::NodesRefuse)
    }))
}

/// Returns the commands that distrust the issuers of these managers before any node learns of the new
/// generation.
fn distrust(state: &ReplicatedState, ids: &[NodeId], by: &SpiffeId) -> Result<Vec<Command>, BackupError> {
    let mut others = state.read(|view| certus_ca::all_managers(view)).map_err(BackupError::StateError)?;
    others.retain(|manager| manager.node != *by);
    if let Some(id) = ids.iter().find(|id| others.iter().all(|manager| manager.node.id != **id)) {
        let known = others.into_iter().map(|manager| manager.node.id).collect();
        return Err(BackupError::UnknownManager { id: id.clone(), known });
    }
    let named = others.iter().filter(|manager| ids.contains(&manager.node.id));
    Ok(named.map(|manager| Command::DistrustIssuers { member: manager.member, by: by.clone() }).collect())
}

/// Imports the key of an offline root into the cluster. Returns false if the root is already online in the
/// backup.
async fn bring_root_online(
    state: &ReplicatedState,
    manager_dir: &ManagerDir,
    key: &SigningKey,
    by: &SpiffeId,
) -> Result<bool, BackupError> {
    let root = state.read(|view| active_root(view)).map_err(BackupError::StateError)?;
    let root = root.ok_or(BackupError::StateError(StateError::Mismatched { request: "restore" }))?;
    let expected = root.key_hash;
    let actual = key.public_key().hash();
    if expected != actual {
        return Err(BackupError::AnotherRootKey { expected, actual });
    }
    if !root.is_offline() {
        key.in_own_token().map(|key| manager_dir.attach_root(key)).transpose().map_err(BackupError::Keys)?;
        return Ok(false);
    }
    let seal = || {
        let data_key = SealingKey::generate().map_err(KeysError::Seal)?;

        manager_dir.write_root_data_key(&by.cluster, &manager_dir.cluster_key()?, &expected, &data_key)?;
        manager_dir.seal_root(&by.cluster, key, &data_key)
    };
    let key_sealed = seal().map_err(BackupError::Keys)?;
    let bring = Command::BringRootOnline { root: expected, key_sealed, by: by.clone() };
    state.propose(&bring).await.map_err(BackupError::StateError)?;
    Ok(true)
}

/// Issues a new key and certificate to the manager. The certificate is recorded in the log like every
/// other certificate.
async fn certificate(
    state: &ReplicatedState,
    issuing: &IssuingKey,
    by: &SpiffeId,
) -> Result<(PrivateKey, Vec<Vec<u8>>), BackupError> {
    let state_error = BackupError::StateError;
    let newest = state.read(|view| certus_ca::latest_cert(view, by)).map_err(state_error)?;
    let unknown = || certus_ca::Refusal::UnknownNode { node: by.clone() }.explain();
    let newest = newest.ok_or_else(|| BackupError::no_certificate(by, unknown()))?;
    let key = PrivateKey::generate(KeyType::P256)
        .map_err(|error| BackupError::no_certificate(by, error.explain()))?;
    let request = RenewRequest { node: by.clone(), from: newest.cert, public_key: key.public_key().clone() };
    let planned_at = state.now();
    let plan = match state
        .plan(|view| certus_ca::plan_renew(view, planned_at, &request))
        .await
        .map_err(state_error)?
    {
        IssueDecision::New(plan) => plan,
        IssueDecision::Existing { .. } => {
            return Err(state_error(StateError::Mismatched { request: "renewal" }));
        }
    };
    let url = state.public_url().map_err(state_error)?;
    let form = state.read(|view| certus_ca::subject_of(view, by)).map_err(state_error)?;
    let der = issuing.sign(&plan, form, url).map_err(BackupError::Keys)?;
    let reply = state.propose(&Command::Renew { request, planned_at, der }).await.map_err(state_error)?;
    let Reply::Renewed(issued) = reply else {
        return Err(state_error(StateError::Mismatched { request: "renewal" }));
    };
    Ok((key, vec![issued.der, issuing.issuer.certificate().der.clone()]))
}

fn other_managers(state: &ReplicatedState, by: &SpiffeId) -> Result<Vec<SpiffeId>, BackupError> {
    let managers = state.read(|view| certus_ca::all_managers(view)).map_err(BackupError::StateError)?;
    let others = managers.into_iter().filter(|manager| manager.removed_at.is_none() && manager.node != *by);
    Ok(others.map(|manager| manager.node).collect())
}
