//! Finds or makes the issuer of a restored manager. Those of the backup may have expired, or be in a token that is lost.

use certus_ca::{ClusterState, Command, IssuerPurpose, IssuerState, LifeCycleCommand};
use certus_hsm::{KeyPlace, TokenKey};
use certus_pki::{Diagnostic, Explain, Issuer, KeyType, Sha256, SpiffeId, error_code};
use certus_server_core::issuing::issuer_keeper::{IssuerPlan, RootSigner, validity_under};
use certus_server_core::keys::signing_key::SigningKey;
use certus_server_core::keys::signing_root::active_root;
use certus_server_core::keys::tokens::{keys_on_record, new_issuer_key};
use certus_server_core::keys::{IssuingKey, KeysError, ManagerDir};
use certus_server_core::state::replicated_state::{ReplicatedState, StateError};

use crate::backup::BackupError;

/// The issuer of a restored manager.
pub(super) struct Found {
    pub(super) issuing: IssuingKey,
    pub(super) is_new: bool,
    /// The error of the token, if issuers of the backup were given up.
    pub(super) lost: Option<Diagnostic>,
}

/// Returns the issuer. A dry run generates no key in a token.
pub(super) async fn find(
    state: &ReplicatedState,
    dir: &ManagerDir,
    by: &SpiffeId,
    is_dry_run: bool,
) -> Result<Found, BackupError> {
    let lost = abandon_lost_issuers(state, dir, by).await?;
    match issuer(state, dir, by, is_dry_run).await {
        Ok((issuing, is_new)) => Ok(Found { issuing, is_new, lost }),
        Err(error) => Err(without_root(error, lost)),
    }
}

/// Returns a trusted issuer that stays valid for the longest certificate lifetime. Prefers the backup's
/// next issuer, whose key is not shared, then its current issuer, and otherwise creates an issuer. The flag is true for a created
/// issuer, which nodes do not know yet.
async fn issuer(
    state: &ReplicatedState,
    manager_dir: &ManagerDir,
    by: &SpiffeId,
    is_dry_run: bool,
) -> Result<(IssuingKey, bool), NewIssuerError> {
    let state_error = BackupError::StateError;
    let read =
        state.read(|view| Ok((certus_ca::cluster_state(view)?, certus_ca::all_issuers(view, state.now())?)));
    let (cluster, mut valid) = read.map_err(state_error)?;
    let cluster = cluster.ok_or(state_error(StateError::Mismatched { request: "restore" }))?;
    let cluster_key = manager_dir.cluster_key().map_err(BackupError::Keys)?;
    let now = state.now();
    let current = manager_dir.issuing_key(IssuerPurpose::Nodes, &cluster.name, &cluster_key).ok();
    // The running manager replaces a distrusted issuer, and keeps the next one.
    let is_distrusted = current.as_ref().is_some_and(|own| {
        valid.iter().any(|one| one.key_hash == own.issuer.key_hash() && one.state == IssuerState::Distrusted)
    });
    valid.retain(|issuer| issuer.purpose == IssuerPurpose::Nodes && issuer.state.is_trusted());
    // The keys of these issuers are kept, because they still sign CRLs.
    let former: Vec<Sha256> = valid.iter().map(|issuer| issuer.key_hash).collect();
    let needed = now.plus(cluster.longest_lifetime());
    let signs = |issuer: &Issuer| {
        let certificate = issuer.certificate();
        valid.iter().any(|one| one.key_hash == issuer.key_hash() && one.state == IssuerState::Signing)
            && certificate.not_before <= now
            && certificate.not_after >= needed
    };
    let key_type = current.as_ref().map_or(KeyType::P256, |own| own.key.public_key().key_type());
    let current = current.filter(|own| signs(&own.issuer));
    if let Some(next) = manager_dir.next_issuer().map_err(BackupError::Keys)?.filter(signs) {
        let next = manager_dir
            .issuing_key_of(IssuerPurpose::Nodes, &cluster.name, &cluster_key, next)
            .map_err(BackupError::Keys)?;
        if current.is_none() && !is_distrusted {
            manager_dir
                .write_issuer(IssuerPurpose::Nodes, &cluster.name, &cluster_key, &next, &former)
                .map_err(BackupError::Keys)?;
        }
        return Ok((next, false));
    }
    if let Some(own) = current {
        return Ok((own, false));
    }
    let mut token = manager_dir.issuer_token();
    if let Some(token) = token.take_if(|_| is_dry_run) {
        KeyPlace::Beside(token).check().map_err(without_token)?;
    }
    let used = state.read(|view| keys_on_record(view, state.now())).map_err(state_error)?;
    let key = new_issuer_key(token.as_ref(), cluster.key_type().unwrap_or(key_type), used)
        .map_err(|error| without_token(error.explain()))?;
    let issuer = signed_issuer(state, manager_dir, &cluster, &key, by)?;
    let der = issuer.certificate().der.clone();
    state.propose(&Command::AddIssuer { der, by: by.clone() }).await.map_err(state_error)?;
    let issuing = IssuingKey { issuer, key };
    manager_dir
        .write_issuer(IssuerPurpose::Nodes, &cluster.name, &cluster_key, &issuing, &former)
        .map_err(BackupError::Keys)?;
    Ok((issuing, true))
}

/// Signs an issuer's certificate with the root key, which is decrypted for this signature only.
fn signed_issuer(
    state: &ReplicatedState,
    manager_dir: &ManagerDir,
    cluster: &ClusterState,
    key: &SigningKey,
    by: &SpiffeId,
) -> Result<Issuer, NewIssuerError> {
    let root = state.read(|view| active_root(view)).map_err(BackupError::StateError)?;
    let no_root = || Diagnostic::new(error_code::ISSUER_TOO_SHORT, "the backup holds no active root");
    let root = root.ok_or_else(|| BackupError::no_certificate(by, no_root()))?;
    let validity = validity_under(&root, state.now(), cluster.settings.issuer_lifetime);
    let plan = IssuerPlan::for_nodes(by, validity);
    RootSigner::open(manager_dir, cluster, &root)
        .and_then(|signer| signer.sign(&plan, key.public_key()))
        .map_err(NewIssuerError::Root)
}

/// Lets the issuers retire whose keys were in a PKCS#11 token, and are not on this machine. Returns the token's
/// error if there are any.
async fn abandon_lost_issuers(
    state: &ReplicatedState,
    dir: &ManagerDir,
    by: &SpiffeId,
) -> Result<Option<Diagnostic>, BackupError> {
    let mut lost = None;
    let issuers =
        state.read(|view| certus_ca::all_issuers(view, state.now())).map_err(BackupError::StateError)?;
    for issuer in issuers.iter().filter(|issuer| issuer.state == IssuerState::Signing) {
        let Ok(key) = dir.issuer_key(issuer.purpose, &by.cluster, &issuer.key_hash) else { continue };
        let Some(Err(why)) = key.in_own_token().map(TokenKey::check) else { continue };
        if dir.is_in_place(&key)
            && [error_code::HARDWARE_UNAVAILABLE, error_code::HARDWARE_PIN].contains(&why.code)
        {
            return Err(without_token(why));
        }
        let abandon =
            LifeCycleCommand::AbandonIssuer { issuer: issuer.key_hash, signs_lists: false, by: by.clone() };
        state.propose(&abandon.into()).await.map_err(BackupError::StateError)?;
        dir.forget_abandoned_issuer(issuer.purpose, &issuer.key_hash).map_err(BackupError::Keys)?;
        lost.get_or_insert(why);
    }
    Ok(lost)
}

fn without_token(why: Diagnostic) -> BackupError {
    let elsewhere = "name another place for the intermediate CAs: --issuer-key URI, or --issuer-key file";
    let hint = match (why.code, &why.hint) {
        (error_code::HARDWARE_PIN, Some(hint)) => format!("{hint}. Or {elsewhere}"),
        (error_code::HARDWARE_KEY, Some(hint)) => hint.clone(),
        _ => format!("connect the token, or {elsewhere}"),
    };
    BackupError::Keys(KeysError::Explained(why.hint(hint)))
}

/// Explains that the root's key is missing for a new issuer. `lost` says why those of the backup cannot sign.
fn without_root(error: NewIssuerError, lost: Option<Diagnostic>) -> BackupError {
    let why = match (error, &lost) {
        (NewIssuerError::Root(KeysError::Explained(why)), _) => why,
        (
            NewIssuerError::Root(error @ (KeysError::RootOffline { .. } | KeysError::RootNotHere { .. })),
            Some(_),
        ) => error.explain(),
        (NewIssuerError::Root(error), _) => return BackupError::Keys(error),
        (NewIssuerError::Other(error), _) => return error,
    };
    let (needed, other_way) = match lost {
        Some(lost) => (
            format!("the root's key, to replace the intermediate CAs: {}", lost.message),
            "connect the PKCS#11 token of the intermediate CAs",
        ),
        None => (
            "the root's key, to replace the intermediate CAs, which expire too soon".to_owned(),
            "use a newer backup",
        ),
    };
    let hint = match (why.code, &why.hint) {
        (error_code::HARDWARE_PIN, Some(hint)) => hint.clone(),
        _ => format!(
            "add --root-key FILE|URI, or {other_way}. If neither is possible, nothing can sign for this cluster: create a new one"
        ),
    };
    BackupError::Keys(KeysError::Explained(why.fact("needed", needed).hint(hint)))
}

/// The restored manager has no issuer.
enum NewIssuerError {
    /// The root cannot sign.
    Root(KeysError),
    Other(BackupError),
}

impl From<BackupError> for NewIssuerError {
    fn from(error: BackupError) -> NewIssuerError {
        NewIssuerError::Other(error)
    }
}
