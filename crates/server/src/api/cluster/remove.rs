//! Removes a manager at an operator's request.

use std::collections::BTreeSet;

use certus_ca::{Command, Effect, IssuerState};
use certus_client::view::effects::revoke_intermediates;
use certus_pki::{CertId, Certificate, Diagnostic, IssuerRef, SpiffeId, UnixTime, error_code};
use certus_server_core::state::replicated_state::StateError;
use certus_wire::{KEPT_AT_ONCE, epoch_to_wire, kept_from_wire, v1};
use tonic::Status;

use super::Cluster;
use crate::api::{refuse, reports, restored};
use crate::managers::remove::revoke_compromised::{CompromiseCleanup, Reporter, incomplete};

impl Cluster {
    pub(super) async fn remove(
        &self,
        request: &v1::RemoveManagerRequest,
        by: &Reporter<'_>,
    ) -> Result<v1::RemoveManagerReply, Status> {
        let context = &self.context;
        let node = self.manager_to_remove(request)?;
        let leaves = context.managers.leaves_of(&node)?;
        let could_open_root = self.could_open_root(&node, request.compromised).await?;
        // Ignore a refusal of the preview: the removal itself reports it.
        let (mut effects, ending) =
            self.effects_of_removal(&node, request.compromised, by).await.unwrap_or_default();
        // Read the unrecorded issuers first: nodes may have reported them only to the manager that is
        // removed.
        let unknown = if request.compromised { self.distrust_unknown(by).await } else { Ok(None) };
        let removed = match request.compromised {
            true => context.removal.remove_compromised(&node, by).await,
            false => context
                .removal
                .remove(&node, false, by.node)
                .await
                .map(|removed| (removed, CompromiseCleanup::default())),
        };
        let (mut removed, cleanup) = removed?;
        if let Some(command) = unknown.map_err(|error| refuse(incomplete(&node, &error)))? {
            context.state.propose(&command).await.map_err(|error| refuse(incomplete(&node, &error)))?;
            removed.revision = removed.revision.max(*context.state.replica.revision().borrow());
        }
        if node == context.identity {
            // The reply is still sent while the server drains; no further call is accepted.
            context.removed.cancel();
        }
        let epoch = self.epoch_at(removed.revision);
        context.presence.committed(epoch);
        context.metrics.revoked(removed.certs as usize);
        effects.extend(reports::kept_of(context, &ending).await);
        let left = context.managers.present()?;
        Ok(v1::RemoveManagerReply {
            epoch: Some(epoch_to_wire(epoch)),
            node: node.to_string(),
            // Whether the root was online while it was a manager is not recorded.
            could_open_root: could_open_root || removed.removed_at.is_some(),
            leaves,
            removed_at: removed.removed_at.map(UnixTime::secs),
            tokens: cleanup.tokens,
            clients: cleanup.clients.iter().map(ToString::to_string).collect(),
            managers: left.iter().map(|manager| manager.node.to_string()).collect(),
            effects,
        })
    }

    /// Returns the manager of a request. An unknown id needs `unrecorded`: a typing error must not leave the thief in.
    pub(super) fn manager_to_remove(&self, request: &v1::RemoveManagerRequest) -> Result<SpiffeId, Status> {
        if !request.unrecorded || !request.compromised {
            return self.find_manager(&request.name);
        }
        let id = request.name.rsplit('/').next().unwrap_or(&request.name);
        let id = certus_wire::parsed("id", id)?;
        let node = SpiffeId { id, ..self.context.identity.clone() };
        let record = self.context.state.read(|view| certus_ca::node(view, &node));
        let (message, hint) = if record?.is_some() {
            let hint = "without --unrecorded, the command removes that manager. If a lost one had the same id, report it \
                        under an unused id, such as `lost`";
            (format!("a manager {} is in the database", node.id), hint)
        } else if !self.was_restored()? {
            (
                "no restore or recovery has lost a manager".to_owned(),
                "certus manager list shows the managers there are",
            )
        } else {
            return Ok(node);
        };
        Err(refuse(Diagnostic::new(error_code::USAGE, message).hint(hint)))
    }

    /// Returns true if the root is online, or if `node` does not confirm that it has deleted its data key. A compromised
    /// manager is not asked: a step of the checklist leaves that question to the operator.
    async fn could_open_root(&self, node: &SpiffeId, compromised: bool) -> Result<bool, StateError> {
        let is_online = self.context.managers.root_is_online()?;
        if is_online || compromised {
            return Ok(is_online);
        }
        let poll = self.context.managers.poll().await?;
        Ok(self.context.root_data_key.unconfirmed(&poll).iter().any(|left| left.node == node.to_string()))
    }

    /// Returns the command that distrusts the unrecorded issuers that nodes have kept across a restore.
    async fn distrust_unknown(&self, by: &Reporter<'_>) -> Result<Option<Command>, StateError> {
        let state = &self.context.state;
        let reports = restored::everywhere(&self.context).await.map_err(StateError::Explained)?.reports;
        let kept = reports.iter().filter_map(|report| kept_from_wire(report.kept.as_ref()?).ok());
        let accepted: BTreeSet<IssuerRef> = kept.flat_map(|kept| kept.accepted).collect();
        let accepted: Vec<IssuerRef> = accepted.into_iter().take(KEPT_AT_ONCE).collect();
        state.read(|view| certus_ca::distrust_unknown(view, state.now(), accepted, by.node))
    }

    /// Returns the effects that the removal of the manager `node` would have, and the connections that it would end.
    pub(super) async fn preview_manager_removal(
        &self,
        node: &SpiffeId,
        compromised: bool,
        by: &Reporter<'_>,
    ) -> Result<v1::PreviewReply, StateError> {
        let (effects, ending) = self.effects_of_removal(node, compromised, by).await?;
        let connections = match ending.ending_serials[..] {
            [] => None,
            _ => Some(reports::flows(&self.context, &ending).await?),
        };
        Ok(v1::PreviewReply { effects, connections })
    }

    /// Returns the effects of a removal, and the request for the connections that it ends.
    async fn effects_of_removal(
        &self,
        node: &SpiffeId,
        compromised: bool,
        by: &Reporter<'_>,
    ) -> Result<(Vec<v1::Effect>, v1::ListFlowsRequest), StateError> {
        let context = &self.context;
        let commands = match compromised {
            true => {
                let planned = context.removal.plan_compromised(node, by).await?;
                planned.into_iter().chain(self.distrust_unknown(by).await?).collect()
            }
            false => {
                context.state.catch_up().await;
                vec![Command::RemoveManager { node: node.clone(), compromised, by: by.node.clone() }]
            }
        };
        let mut effects = context.state.preview(&commands).await?;
        // A response to a compromise waits for no other manager's answer.
        if !compromised {
            effects.effects.extend(self.programs_without_other_issuers(node).await?);
        }
        let revoked = effects.revoked.clone();
        let mut effects = crate::effects::to_wire(&effects);
        if !compromised {
            effects.extend(never_listed(&context.revocation_lists.unlisted_by(node)));
            effects.extend(context.removal.loss_of_root_token(node).await.map(v1::Effect::from));
            return Ok((effects, v1::ListFlowsRequest::default()));
        }
        effects.extend(
            context.managers.root_is_online()?.then(|| exposed_root(context.removal.has_root_in_token())),
        );
        effects.extend(context.webhook.status()?.map(|_| exposed_webhook()));
        // These service accounts are options of each manager, and are not in the replicated state.
        effects.extend(
            context
                .admission
                .pods
                .get()
                .map(|pods| pods.admitted())
                .filter(|accounts| !accounts.is_empty())
                .map(admitted),
        );
        Ok((effects, reports::ending_with_issuers(context, &revoked, node)?))
    }

    /// Names the programs that may lack a CRL of the other managers, at which the holders below `node` renew.
    async fn programs_without_other_issuers(&self, node: &SpiffeId) -> Result<Option<Effect>, StateError> {
        let state = &self.context.state;
        let issuers = state.read(|view| certus_ca::all_issuers(view, state.now()))?.into_iter();
        let others =
            issuers.filter(|one| one.state == IssuerState::Signing && one.manager.as_ref() != Some(node));
        let needed = others.filter_map(|one| Some(Certificate::from_der(&one.der).ok()?.key_id()));
        self.context.issuance.gate.effect_on_programs(&Vec::from_iter(needed)).await
    }
}

/// Returns the effect that names the revoked `certs`, which the CRLs of an absent manager lack.
fn never_listed(certs: &[CertId]) -> Option<v1::Effect> {
    (!certs.is_empty()).then(|| v1::Effect {
        subject: "verifier".to_owned(),
        outcome: "never_listed".to_owned(),
        count: certs.len() as u64,
        names: certs.iter().take(certus_ca::limits::PAGE_MAX).map(|cert| cert.serial.to_string()).collect(),
        text: "Applications will accept these revoked certificates until they expire, unless they use OCSP: the manager was unreachable and has not added them to its CRL".to_owned(),
        remedy: Some(revoke_intermediates(&Vec::from_iter(certs.iter().map(|cert| cert.issuer)))),
    })
}

fn exposed_root(is_in_token: bool) -> v1::Effect {
    let (text, options) = match is_in_token {
        false => ("The root is exposed: every manager can decrypt its key", ""),
        true => (
            "The root is exposed: every manager can sign with its PKCS#11 token. The root's CRL lists the distrusted intermediate CAs only once a remaining manager has that token",
            " --new-root-key URI --data-dir DIR",
        ),
    };
    v1::Effect {
        subject: "root".to_owned(),
        outcome: "exposed".to_owned(),
        text: text.to_owned(),
        remedy: Some(format!(
            "replace the root, unless you have done so since: certus cluster root rotate --compromised --yes{options}"
        )),
        ..v1::Effect::default()
    }
}

fn exposed_webhook() -> v1::Effect {
    v1::Effect {
        subject: "webhook".to_owned(),
        outcome: "exposed".to_owned(),
        text: "The webhook is exposed: every manager can decrypt its URL and its secret".to_owned(),
        remedy: Some(
            "treat the webhook's URL and secret as compromised: replace both at the receiver, then run certus cluster set --notify-file FILE"
                .to_owned(),
        ),
        ..v1::Effect::default()
    }
}

fn admitted(names: Vec<String>) -> v1::Effect {
    v1::Effect {
        subject: "service_account".to_owned(),
        outcome: "listed".to_owned(),
        count: names.len() as u64,
        names,
        text: "Pods of these Kubernetes service accounts can still join".to_owned(),
        remedy: Some(
            "if the attacker can start such pods, restart the managers without that --service-account"
                .to_owned(),
        ),
    }
}
