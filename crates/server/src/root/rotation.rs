//! Replaces the root of a running cluster. The new root signs the existing issuers, and the former root
//! cross-signs the new one, so no node needs a new certificate.
//!
//! `docs/internals/decisions/0013-root-rotation.md` has the reasons.

mod hold;
mod new_root;
mod preview;
mod remaining_root;
mod signature;

use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_ca::{Command, LifeCycleCommand, Refusal, Reply, RotateRoot};
use certus_pki::defaults::ROOT_OVERLAP_MAX;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{CaPlan, Certificate, ClusterName, Epoch, Issuer, Lifetime, Sha256, SpiffeId, error_code};
use certus_server_core::issuing::error::MaintenanceError;
use certus_server_core::issuing::list_gate::ListGate;
use certus_server_core::issuing::trust_updates::TrustUpdates;
use certus_server_core::keys::sealing::SealingKey;
use certus_server_core::keys::signing_key::SigningKey;
use certus_server_core::keys::signing_root::{SigningRoot, signing_root};
use certus_server_core::keys::{KeysError, ManagerDir, fresh_serial};
use certus_server_core::state::company;
use certus_server_core::state::group::Managers;
use certus_server_core::state::presence::Presence;
use certus_server_core::state::replicated_state::StateError;
use certus_server_core::state::view::ClusterView;
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::root::data_key::RootDataKey;

/// The longest wait to catch up with the log. An election takes about two seconds, and the command waits for
/// ten.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);
const CAUGHT_UP_AGAIN: Duration = Duration::from_millis(100);
/// The time for the operator to sign a prepared root.
const PREPARED_FOR: Duration = Duration::from_secs(600);
/// The maximum number of attempts. If an issuer is added while the new root signs the others, the signing
/// starts again.
const ATTEMPTS: usize = 3;
/// The maximum number of nodes that an error names.
const NAMED_MAX: usize = 10;

/// Replaces the cluster's root.
pub(crate) struct RootRotator {
    pub(crate) managers: Arc<Managers>,
    pub(crate) dir: ManagerDir,
    pub(crate) data_key: Arc<RootDataKey>,
    pub(crate) trust: Arc<TrustUpdates>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) gate: Arc<ListGate>,
    /// A new root that waits for the signature of the current one, whose key is offline.
    pub(crate) prepared: Mutex<Option<(Instant, NewRoot)>>,
}

/// A root that does not sign yet.
pub(crate) struct NewRoot {
    certificate: Issuer,
    key: SigningKey,
    /// The root that signed when this one was made. The new root may replace only that root.
    replaces: Sha256,
}

impl RootRotator {
    /// Carries out an operator's request.
    pub(crate) async fn handle(
        &self,
        request: v1::RotateRootRequest,
        by: SpiffeId,
    ) -> Result<v1::RotateRootReply, Diagnostic> {
        if matches!(request.step(), Step::Prepare | Step::Begin) {
            company::require_room_for_root(&self.managers.state)?;
        }
        if request.step() == Step::Prepare {
            return self.prepare(&request);
        }
        self.managers.require_majority().await?;
        // Ignore a refusal of the preview: the step itself reports and records it.
        let effects = self.preview(&request, &by).await.unwrap_or_default();
        let key_uri = || {
            self.signing_root()
                .and_then(|(_, root)| self.key_of(&root))
                .map(|key| key.location_text())
                .unwrap_or_default()
        };
        let former_key_uri = key_uri();
        let reply = self.carry_out(request, by).await?;
        Ok(v1::RotateRootReply {
            effects,
            company: self.company(),
            key_uri: key_uri(),
            former_key_uri,
            ..reply
        })
    }

    async fn carry_out(
        &self,
        request: v1::RotateRootRequest,
        by: SpiffeId,
    ) -> Result<v1::RotateRootReply, Diagnostic> {
        let overlap = Lifetime::from_secs(request.overlap_secs);

        match request.step() {
            Step::Begin => {
                let mut unreachable_roots = self.earlier_roots()?;
                let reply = match request.cross.is_empty() {
                    true => self.begin(&request, overlap, by).await?,
                    false => self.begin_prepared(request.cross, overlap, by).await?,
                };
                // The rotation is committed: nothing may fail any more.
                let reachable = self.earlier_roots();
                unreachable_roots.retain(|root| reachable.as_ref().is_ok_and(|roots| !roots.contains(root)));
                Ok(v1::RotateRootReply { unreachable_roots, ..reply })
            }
            Step::Compromised => self.replace_compromised(&request, by).await,
            Step::Finish | Step::Undo | Step::DistrustAdopted => {
                let (command, waits_for) = self.end_command(&request, by).await?;
                Ok(v1::RotateRootReply { waits_for, ..self.end(command).await? })
            }
            Step::Prepare | Step::Unspecified => {
                Err(Diagnostic::new(error_code::BAD_MESSAGE, "the request names no step of a rotation"))
            }
        }
    }

    /// Returns the command that ends the trust in a root, and the number of certificates that finishing waits
    /// for. The command names the current root, because another operator may replace it while this request
    /// waits.
    async fn end_command(
        &self,
        request: &v1::RotateRootRequest,
        by: SpiffeId,
    ) -> Result<(Command, u64), Diagnostic> {
        let state = &self.managers.state;
        let signing = self.signing_root()?.1.key_hash;
        match request.step() {
            Step::Undo => {
                company::require_unsigned(state)?;
                self.require_former_root()?;
                return Ok((Command::UndoRootRotation { signing, by }, 0));
            }
            Step::DistrustAdopted => return Ok((Command::DistrustAdoptedCa { by }, 0)),
            _ if request.force == Some(true) => {}
            _ => {
                company::require_answer(state)?;
                self.require_new_root()?;
            }
        }
        let usage = self.view.usage().await?;
        let waits_for = state.scan(|view| certus_ca::finish_waits_for(view, &usage, state.now()))?;
        let mut waits_for: Vec<String> = waits_for.iter().map(certus_ca::Holder::name).collect();
        if waits_for.is_empty() {
            waits_for
                .extend(usage.without_root.iter().map(|worker| format!("an application on {}", worker.id)));
        }
        if waits_for.is_empty() && self.is_held()? {
            waits_for.push("those of all nodes, until applications have the new root's CRL".to_owned());
        }
        if waits_for.is_empty() || request.force == Some(true) {
            return Ok((Command::FinishRootRotation { signing, by }, 0));
        }
        if request.force.is_some() {
            return Ok((LifeCycleCommand::FinishSoon { signing, by }.into(), waits_for.len() as u64));
        }
        let names = &waits_for[..waits_for.len().min(NAMED_MAX)];
        let message = format!("{} valid certificates lead to the previous root only", waits_for.len());
        Err(Diagnostic::new(error_code::ROOT_ROTATION, message)
            .fact("such as", names.join(", "))
            .hint("renew them first. To finish anyway, and have them refused: certus cluster root rotate --finish --force"))
    }

    /// Returns the subjects of the roots whose cross-certificates lead to the current root. A chain has room
    /// for only a few.
    fn earlier_roots(&self) -> Result<Vec<String>, Diagnostic> {
        Ok(self.crosses()?.into_iter().map(|ca| ca.issuer).collect())
    }

    /// Returns the certificates that chains have above the issuers.
    fn crosses(&self) -> Result<Vec<Certificate>, Diagnostic> {
        let state = &self.managers.state;
        let trusted =
            state.read(|view| certus_ca::current_roots(view, state.now()))?.without_expired(state.now());
        let crosses = trusted.roots.first().map_or_else(Vec::new, |root| trusted.crosses_above(root));
        Ok(crosses.into_iter().cloned().collect())
    }

    /// Makes a new root for the operator to sign.
    fn prepare(&self, request: &v1::RotateRootRequest) -> Result<v1::RotateRootReply, Diagnostic> {
        let (cluster, former) = self.signing_root()?;
        let new = self.generate_root(&cluster, &former, request)?;
        let reply = v1::RotateRootReply {
            root: new.certificate.certificate().der.clone(),
            former: former.der.clone(),
            ..v1::RotateRootReply::default()
        };
        *self.prepared.lock() = Some((Instant::now(), new));
        Ok(reply)
    }

    async fn begin(
        &self,
        request: &v1::RotateRootRequest,
        overlap: Lifetime,
        by: SpiffeId,
    ) -> Result<v1::RotateRootReply, Diagnostic> {
        let _one_at_a_time = self.data_key.changing.lock().await;
        check_overlap(overlap)?;
        self.data_key.fetch_if_missing().await?;
        let (cluster, former) = self.root_to_replace(&request.replaces)?;
        let former_key = self.key_of(&former)?;
        let new = self.generate_root(&cluster, &former, request)?;
        let signer = Issuer::from_der(&former.der)?;
        let plan = CaPlan::same_as(new.certificate.certificate(), &cluster, former.not_after);
        let serial = fresh_serial()?;
        let cross = former_key
            .sign(|key| signer.cross_sign(new.certificate.certificate(), plan.validity, serial, key));
        let cross = cross?.certificate().der.clone();
        // The same data key: every manager has it already, so that each can sign issuers at once.
        let data_key = self.dir.reveal_for_sealing(&cluster, &former)?;
        let data_key =
            data_key.1.ok_or_else(|| KeysError::RootNotHere { root: former.key_hash }.explain())?;
        let key_sealed = self.dir.seal_root(&cluster, &new.key, &data_key)?;
        let begun = self.propose(&new, Some(cross), key_sealed, false, overlap, by).await;
        begun.map_err(Diagnostic::from)
    }

    /// Begins a rotation like [`begin`](Self::begin), with a cross-certificate that the operator signed with
    /// the offline key.
    async fn begin_prepared(
        &self,
        cross: Vec<u8>,
        overlap: Lifetime,
        by: SpiffeId,
    ) -> Result<v1::RotateRootReply, Diagnostic> {
        let _one_at_a_time = self.data_key.changing.lock().await;
        check_overlap(overlap)?;
        let prepared = self.prepared.lock().take().filter(|(since, _)| since.elapsed() < PREPARED_FOR);
        let signed = Certificate::from_der(&cross)?;
        let is_same = |(_, new): &(Instant, NewRoot)| new.certificate.key_hash() == signed.key_hash();
        let (_, new) = prepared.filter(is_same).ok_or_else(|| {
            Diagnostic::new(error_code::UNAVAILABLE, "this manager has not made the root that was signed")
                .hint("run the command again")
        })?;
        self.with_new_data_key(&new, Some(cross), overlap, by).await
    }

    /// Replaces a compromised root. That root does not cross-sign the new one.
    async fn replace_compromised(
        &self,
        request: &v1::RotateRootRequest,
        by: SpiffeId,
    ) -> Result<v1::RotateRootReply, Diagnostic> {
        let _one_at_a_time = self.data_key.changing.lock().await;
        let (cluster, former) = self.root_to_replace(&request.replaces)?;
        let new = self.generate_root(&cluster, &former, request)?;
        self.with_new_data_key(&new, None, Lifetime::from_secs(0), by).await
    }

    /// Waits until all committed entries are applied here. Outlasts an election, because this may be an
    /// emergency.
    async fn wait_caught_up(&self) -> bool {
        let until = Instant::now() + CAUGHT_UP_WITHIN;
        loop {
            let known = self.managers.state.catch_up().await;
            if known || Instant::now() >= until {
                return known;
            }
            tokio::time::sleep(CAUGHT_UP_AGAIN).await;
        }
    }

    /// Proposes a root whose key is sealed with a new data key. The other managers fetch the data key from
    /// this manager.
    async fn with_new_data_key(
        &self,
        new: &NewRoot,
        cross: Option<Vec<u8>>,
        overlap: Lifetime,
        by: SpiffeId,
    ) -> Result<v1::RotateRootReply, Diagnostic> {
        // An earlier attempt may have been committed after it reported a failure. Its data key must not be
        // overwritten.
        if !self.wait_caught_up().await {
            let message = "this manager cannot find out whether an earlier attempt took effect";
            return Err(Diagnostic::new(error_code::UNAVAILABLE, message).hint("try again"));
        }
        let (cluster, former) = self.signing_root()?;
        let cluster_key = self.dir.cluster_key()?;
        self.dir.settle_root_data_key(&cluster, &cluster_key, &former)?;
        let data_key = SealingKey::generate()?;
        let key_sealed = self.dir.seal_root(&cluster, &new.key, &data_key)?;
        let root = new.certificate.key_hash();
        // Write the data key first: without it, nobody could use the new root.
        self.data_key.begin_undecided();
        self.dir.write_next_root_data_key(&cluster, &cluster_key, &root, &data_key)?;
        let proposed = self.propose(new, cross, key_sealed, true, overlap, by).await;
        if !matches!(proposed, Ok(_) | Err(StateError::Refused(_))) {
            return proposed.map_err(Diagnostic::from);
        }
        self.data_key.end_undecided();
        let (_, signing) = self.signing_root()?;
        // The key is usable from either file.
        if let Err(error) = self.dir.settle_root_data_key(&cluster, &cluster_key, &signing) {
            warn!(explanation = %error.explain(), "the key that decrypts the previous root key is still on this disk");
        }
        let reply = proposed?;
        self.data_key.wait_shared(&signing, "the root is replaced").await?;
        Ok(reply)
    }

    /// Signs the issuers with the new root, and proposes the rotation.
    async fn propose(
        &self,
        new: &NewRoot,
        cross: Option<Vec<u8>>,
        key_sealed: Vec<u8>,
        has_new_data_key: bool,
        overlap: Lifetime,
        by: SpiffeId,
    ) -> Result<v1::RotateRootReply, StateError> {
        let (cluster, former) = self.signing_root().map_err(StateError::Explained)?;
        let state = &self.managers.state;
        let finish_at = state.now().plus(overlap);
        let compromised = cross.is_none();
        let is_held = !compromised && self.hold(new.certificate.certificate()).await?;
        let mut rotate = RotateRoot {
            replaces: new.replaces,
            root_der: new.certificate.certificate().der.clone(),
            key_sealed,
            has_new_data_key,
            cross,
            issuers: Vec::new(),
            finish_at,
            by,
        };
        for attempt in 1.. {
            rotate.issuers = self.sign_issuers(new, &cluster, compromised).map_err(StateError::Explained)?;
            match state.propose(&Command::RotateRoot(rotate.clone())).await {
                Err(StateError::Refused(Refusal::PlanMismatch { .. })) if attempt < ATTEMPTS => {}
                proposed => {
                    let reply = proposed?;
                    warn!(root = %new.certificate.key_hash().short(), former = %former.key_hash.short(), compromised, is_held,
                        "the root was replaced");
                    let mut answer = self.answer(reply).map_err(StateError::Explained)?;
                    answer.root = rotate.root_der;
                    answer.former = former.der.clone();
                    answer.finish_at = finish_at.secs();
                    answer.was_offline = former.is_offline();
                    answer.is_held = is_held;
                    return Ok(answer);
                }
            }
        }
        unreachable!("the last attempt returns")
    }

    /// Ends the trust in a root: finishes or undoes the current rotation, or distrusts the adopted CA.
    async fn end(&self, command: Command) -> Result<v1::RotateRootReply, Diagnostic> {
        let _one_at_a_time = self.data_key.changing.lock().await;
        let reply = self.managers.state.propose(&command).await?;
        let (_, root) = self.signing_root()?;
        info!(root = %root.key_hash.short(), "the trusted roots have changed; this one signs");
        // A new data key means that the former root's key was not in the cluster.
        let is_finished = matches!(command, Command::FinishRootRotation { .. });
        let was_offline = is_finished && !root.is_offline() && root.data_key == root.key_hash;
        Ok(v1::RotateRootReply {
            root: root.der.clone(),
            was_offline,
            is_held: root.awaits_lists,
            ..self.answer(reply)?
        })
    }

    /// Applies the change here, so that this manager serves the new roots when the command returns.
    fn answer(&self, reply: Reply) -> Result<v1::RotateRootReply, Diagnostic> {
        let (revision, tokens) = match reply {
            Reply::RootsReplaced { revision, tokens, .. } => (revision, tokens),
            Reply::Done { revision } => (revision, 0),
            _ => return Err(StateError::Mismatched { request: "rotation of the root" }.explain()),
        };
        let generation = self.trust.publisher.current().epoch().generation;
        let epoch = Epoch { generation, revision };
        self.presence.committed(epoch);
        // The change is committed, and a background task applies it until that works.
        if let Err(error) = self.trust.apply() {
            warn!(explanation = %error.explain(), "the new roots are not applied here yet");
        }
        let epoch = Some(certus_wire::epoch_to_wire(epoch));
        Ok(v1::RotateRootReply { epoch, tokens, ..v1::RotateRootReply::default() })
    }

    fn signing_root(&self) -> Result<(ClusterName, SigningRoot), Diagnostic> {
        let read = self.managers.state.read(|view| signing_root(view))?;
        let (cluster, root) = read.ok_or_else(|| MaintenanceError::NoIdentity.explain())?;
        Ok((cluster.name, root))
    }

    /// Returns the current root. Fails if `replaces`, the key hash that the operator named, is given and
    /// differs: another operator may just have replaced that root.
    fn root_to_replace(&self, replaces: &[u8]) -> Result<(ClusterName, SigningRoot), Diagnostic> {
        let (cluster, signing) = self.signing_root()?;
        if replaces.is_empty() || replaces == signing.key_hash.as_bytes() {
            return Ok((cluster, signing));
        }
        let named = <[u8; 32]>::try_from(replaces).map(|key| Sha256::from_bytes(key).short());
        let expected = format!("root {}, which signs", signing.key_hash.short());
        let refusal = Refusal::RotationState { expected, actual: named.unwrap_or_default() };
        Err(refusal.explain().hint(
            "another operator has replaced it. If the key of the new root was compromised too, run the command again",
        ))
    }

    fn key_of(&self, root: &SigningRoot) -> Result<SigningKey, Diagnostic> {
        let cluster_key = self.dir.cluster_key()?;
        self.dir.root_key(&self.managers.own.cluster, &cluster_key, root).map_err(explain_offline)
    }
}

fn check_overlap(overlap: Lifetime) -> Result<(), Diagnostic> {
    if overlap <= ROOT_OVERLAP_MAX {
        return Ok(());
    }
    let why = Diagnostic::new(error_code::OUT_OF_BOUNDS, "the previous root would stay trusted for too long");
    Err(why.compared(format!("at most {ROOT_OVERLAP_MAX}"), overlap))
}

/// Explains an error. If the root is offline, says that its key is needed for one signature.
fn explain_offline(error: KeysError) -> Diagnostic {
    let is_offline = matches!(error, KeysError::RootOffline { .. });
    let why = error.explain();
    if is_offline { why.hint("certus cluster root rotate --root-key FILE|URI") } else { why }
}

#[cfg(test)]
mod tests;
