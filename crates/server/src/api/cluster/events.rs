//! Events and their effects: dry runs, and the commands that concern several holders.

use std::collections::BTreeMap;

use certus_ca::{
    BlockTarget, Command, Effects, LifeCycleCommand, Reply, Selection, ServiceCommand, ServiceReply,
    Suspendable,
};
use certus_client::view::effects::revoke_intermediates;
use certus_client::view::format::short_node;
use certus_pki::diagnostic::Diagnostic;
use certus_pki::escape::shorten;
use certus_pki::{Grant, Reason, Role, Sha256, SpiffeId, UnixTime, error_code};
use certus_server_core::keys::sealing::new_salt;
use certus_server_public::crl::WithoutSigner;
use certus_wire::v1::{self, event_request, preview_request, selection};
use certus_wire::{cert_id_to_wire, epoch_to_wire, parsed};
use tonic::Status;
use tracing::info;

use super::{Cluster, unexpected_reply};
use crate::api::{refuse, reports, resolve_name, restored};
use crate::effects::to_wire;
use crate::managers::remove::revoke_compromised::Reporter;

impl Cluster {
    /// Proposes a command, and returns its effects too.
    pub(super) async fn commit(&self, command: Command) -> Result<(Reply, Effects), Status> {
        // A command that the rules refuse is proposed all the same, for the audit record.
        let effects = self.context.state.preview(std::slice::from_ref(&command)).await.unwrap_or_default();
        Ok((self.propose(&command).await?, effects))
    }

    /// Returns the effects that a request would have, or the refusal that it would get.
    pub(super) async fn effects_of(
        &self,
        request: &v1::PreviewRequest,
        by: &Reporter<'_>,
    ) -> Result<v1::PreviewReply, Status> {
        use preview_request::Kind;
        let context = &self.context;
        let kind = request.kind.as_ref().ok_or_else(unknown_kind)?;
        if !matches!(kind, Kind::RemoveManager(_)) {
            context.state.require_migrated().map_err(refuse)?;
        }
        if matches!(kind, Kind::RemoveManager(_) | Kind::RotateRoot(_) | Kind::SetGrant(_)) {
            self.require_admin(by.node)?;
        }
        let commands = match kind {
            Kind::RemoveManager(remove) => {
                let node = self.manager_to_remove(remove)?;
                context.removal.require_possible(&node).await?;
                let preview = self.preview_manager_removal(&node, remove.compromised, by).await;
                return preview.map_err(refuse);
            }
            Kind::RotateRoot(rotate) => {
                let effects = context.root_rotation.preview(rotate, by.node).await;
                let effects = effects.map_err(refuse)?;
                return Ok(v1::PreviewReply { effects, connections: None });
            }
            Kind::Revoke(revoke) => self.revocations(revoke, by.node).await?,
            Kind::ForbidWorkload(forbid) => vec![super::workloads::forbid_command(forbid, by.node.clone())?],
            Kind::SetGrant(change) => {
                let (node, grant) = self.grant_change(change)?;
                vec![Command::SetGrant { node, grant, by: by.node.clone() }]
            }
            Kind::Event(event) => self.commands_of(event, by.node).await?,
        };
        let commands = [self.use_safe_defaults(&commands, true).await?, commands].concat();
        let effects = context.state.preview(&commands).await?;
        let wire = self.effects_to_wire(&effects);
        let connections = reports::ended_by(context, &effects.revoked, &wire).await?;
        Ok(v1::PreviewReply { effects: wire, connections })
    }

    /// Returns the grant of `by` on record. Refuses an admin who is unconfirmed since a restore, if the grant `admin` is `needed`.
    pub(super) fn grant_of(&self, by: &SpiffeId, needed: Grant) -> Result<Grant, Status> {
        let read = self.context.state.read(|view| match certus_ca::node(view, by)? {
            Some(caller) => Ok((caller.grant, certus_ca::journal::is_unconfirmed(view, &caller)?)),
            None => Ok((Grant::None, false)),
        });
        match read? {
            (_, true) if needed == Grant::Admin => {
                Err(refuse(certus_ca::Refusal::from(certus_ca::RuleRefusal::Unconfirmed {
                    admin: by.clone(),
                })))
            }
            (grant, _) => Ok(grant),
        }
    }

    pub(super) fn require_admin(&self, by: &SpiffeId) -> Result<(), Status> {
        match self.grant_of(by, Grant::Admin)? {
            Grant::Admin => Ok(()),
            has => Err(refuse(
                Diagnostic::new(error_code::PERMISSION_DENIED, format!("{by} may not do this"))
                    .compared("permission level admin", format!("permission level {has}"))
                    .hint(format!("ask an admin for it: certus cluster operators grant {} admin. If no admin is left: certus cluster operators create, on a manager's machine", by.id)),
            )),
        }
    }

    pub(super) async fn event(
        &self,
        request: &v1::EventRequest,
        by: SpiffeId,
    ) -> Result<v1::EventReply, Status> {
        let commands = self.commands_of(request, &by).await?;
        self.use_safe_defaults(&commands, false).await?;
        // A command that the rules refuse is proposed all the same, for the audit record.
        let effects = self.context.state.preview(&commands).await.unwrap_or_default();
        let mut revision = 0;
        for (done, command) in commands.iter().enumerate() {
            let partly =
                |status| if done == 0 { status } else { crate::api::after(&status, "a part of it is done") };
            revision = match self.propose(command).await.map_err(partly)? {
                Reply::Done { revision }
                | Reply::AdoptedCertRevoked { revision, .. }
                | Reply::Service(ServiceReply::RulesChanged { revision }) => revision,
                _ => return Err(unexpected_reply()),
            };
        }
        info!(revoked = effects.revoked.len(), %by, revision, "an event concerns several certificate owners");
        Ok(self.event_reply(revision, effects).await)
    }

    /// Returns the reply to an event that was committed just now.
    pub(super) async fn event_reply(&self, revision: u64, effects: Effects) -> v1::EventReply {
        let epoch = self.epoch_at(revision);
        self.context.presence.committed(epoch);
        self.context.metrics.revoked(effects.revoked.len());
        let without_signer = self.context.revocation_lists.without_signer_now(&effects.revoked).await;
        v1::EventReply {
            epoch: Some(epoch_to_wire(epoch)),
            effects: self.effects_to_wire(&effects),
            certs: effects.revoked.into_iter().take(SERIALS_MAX).map(cert_id_to_wire).collect(),
            lists_behind: without_signer.away,
            lists_final: without_signer.removed,
        }
    }

    /// Converts the effects for a reply, and adds the CRLs that cannot be signed now.
    pub(super) fn effects_to_wire(&self, effects: &Effects) -> Vec<v1::Effect> {
        let WithoutSigner { away, waiting, .. } =
            self.context.revocation_lists.without_signer(&effects.revoked);
        let names = Vec::from_iter(away.iter().map(|manager| short_node(manager)));
        let behind = (!away.is_empty()).then(|| v1::Effect {
            subject: "verifier".to_owned(),
            outcome: "list_behind".to_owned(),
            count: away.len() as u64,
            text: format!(
                "Applications that read only CRLs, such as nginx, will accept revoked certificates until {} is back, because only that manager or its HSM can sign their CRL",
                names.join(" or ")
            ),
            remedy: Some(format!("start that manager or its HSM. Or {}", revoke_intermediates(&waiting))),
            names,
        });
        let held = (!effects.revoked.is_empty() && restored::holds_lists_back(&self.context)).then(|| v1::Effect {
            subject: "verifier".to_owned(),
            outcome: "list_held".to_owned(),
            text: "Applications will get no new CRL from a worker that knows revocations from before the restore, because the managers' CRLs lack those".to_owned(),
            remedy: Some("record those revocations: certus approve --restored".to_owned()),
            ..v1::Effect::default()
        });
        to_wire(effects).into_iter().chain(behind).chain(held).collect()
    }

    /// Returns the commands of an event. Most have one.
    async fn commands_of(&self, request: &v1::EventRequest, by: &SpiffeId) -> Result<Vec<Command>, Status> {
        if let Some(event_request::Kind::CompromisedOperator(address)) = &request.kind
            && address.contains('@')
        {
            let clients = self.context.state.scan(|view| certus_ca::clients_with_address(view, address));
            let report = |node| LifeCycleCommand::ReportOperator { node, by: by.clone() };
            let (target, reason) = (BlockTarget::address(address), Reason::KeyCompromise);
            let block = LifeCycleCommand::Block { target, reason, message: String::new(), by: by.clone() };
            let reports = clients?.into_iter().map(report);
            return Ok([block].into_iter().chain(reports).map(Command::from).collect());
        }
        let command = self.command_of(request, by.clone())?;
        let commands = self.planned(command.clone())?;
        let Command::LifeCycle(LifeCycleCommand::Block { target: BlockTarget::Id(node), reason, .. }) =
            command
        else {
            return Ok(commands);
        };
        let mut seen = restored::everywhere(&self.context).await.map_err(refuse)?.certs;
        seen.retain(|cert| cert.node == node.to_string());
        Ok(self.with_unrecorded(commands, seen, reason, by).await)
    }

    fn command_of(&self, request: &v1::EventRequest, by: SpiffeId) -> Result<Command, Status> {
        use event_request::Kind;
        let malformed = |error: certus_wire::Malformed| refuse(&error);
        let command = match request.kind.as_ref().ok_or_else(unknown_kind)? {
            Kind::RevokeAll(all) => {
                let selection = read_selection(all.selection.as_ref().ok_or_else(unknown_kind)?)?;
                LifeCycleCommand::RevokeAll {
                    selection,
                    reason: certus_wire::reason(all.reason).map_err(malformed)?,
                    by,
                }
            }
            Kind::RenewAll(selection) => {
                LifeCycleCommand::RenewAll { selection: read_selection(selection)?, by }
            }
            Kind::CompromisedOperator(name) => {
                LifeCycleCommand::ReportOperator { node: self.find_operator(name)?, by }
            }
            Kind::RecordChain(record) => {
                let grant = parsed("grant", &record.grant).map_err(malformed)?;
                LifeCycleCommand::RecordChain { chain: record.chain.clone(), grant, by }
            }
            Kind::RevokeChain(revoke) => {
                let reason = certus_wire::reason(revoke.reason).map_err(malformed)?;
                if let Some(cert) = self.adopted_in(&revoke.chain)? {
                    return Ok(Command::Revoke { target: certus_ca::Target::Cert(cert), reason, by });
                }
                self.require_unexpired(&revoke.chain)?;
                LifeCycleCommand::RevokeChain { chain: revoke.chain.clone(), reason, by }
            }
            Kind::DistrustIssuer(digits) => {
                LifeCycleCommand::DistrustIssuer { issuer: self.find_issuer(digits)?, by }
            }
            Kind::ApproveRestore(true) => LifeCycleCommand::ApproveRestore { by },
            Kind::ApproveRestore(false) => return Err(unknown_kind()),
            Kind::ConfirmKept(kept) => {
                let kept = certus_wire::kept_from_wire(kept).map_err(malformed)?;
                let (revocations, distrusted) = (kept.revocations, kept.distrusted);
                let salt = new_salt().map_err(refuse)?;
                LifeCycleCommand::ConfirmKeptWithSalt { revocations, distrusted, salt, by }
            }
            Kind::Confirm(v1::ConfirmAccounts { rules: true, unchanged_since, .. }) => {
                let unchanged_since = UnixTime::from_secs(unchanged_since.ok_or_else(unknown_kind)?);
                return Ok(Command::Service(ServiceCommand::ConfirmRules { unchanged_since, by }));
            }
            Kind::RemoveRule(remove) => LifeCycleCommand::RemoveRule {
                name: parsed("name", &remove.name).map_err(malformed)?,
                revoke: remove.revoke,
                by,
            },
            Kind::Block(block) => self.block_command(block, by)?,
            Kind::Unblock(target) => {
                LifeCycleCommand::Unblock { target: self.block_target(Some(target))?, by }
            }
            Kind::ConfirmIncidents(confirm) => LifeCycleCommand::ConfirmIncidents {
                kind: match confirm.kind() {
                    v1::confirm_incidents::Kind::Unspecified => return Err(unknown_kind()),
                    v1::confirm_incidents::Kind::Accounts => Suspendable::Accounts,
                    v1::confirm_incidents::Kind::WorkloadRules => Suspendable::WorkloadRules,
                    v1::confirm_incidents::Kind::AdmissionRules => Suspendable::AdmissionRules,
                },
                incidents: confirm.incidents.clone(),
                unchanged_since: UnixTime::from_secs(confirm.unchanged_since),
                by,
            },
            Kind::ConfirmRules(since) => {
                LifeCycleCommand::ConfirmRules { unchanged_since: UnixTime::from_secs(*since), by }
            }
            Kind::Confirm(confirm) => LifeCycleCommand::Confirm {
                account: confirm
                    .account
                    .as_deref()
                    .map(|id| parsed("account", id))
                    .transpose()
                    .map_err(malformed)?,
                unchanged_since: confirm.unchanged_since.map(UnixTime::from_secs),
                by,
            },
        };
        Ok(command.into())
    }

    /// Finds the trusted issuer with the key hash that `id` begins, or abbreviates as the status does.
    fn find_issuer(&self, id: &str) -> Result<Sha256, Status> {
        let (state, id) = (&self.context.state, id.to_ascii_lowercase());
        let known = state.read(|view| {
            let lost =
                certus_ca::lost_issuers(view, state.now())?.into_iter().map(|(_, one)| (one.key_hash, true));
            let all = certus_ca::all_issuers(view, state.now())?.into_iter();
            Ok(BTreeMap::from_iter(all.map(|one| (one.key_hash, one.state.is_trusted())).chain(lost)))
        });
        let found = known?.into_iter().filter(|(key, _)| {
            key.short() == id || (id.len() >= Sha256::PREFIX_DIGITS && key.to_string().starts_with(&id))
        });
        let why = match Vec::from_iter(found)[..] {
            [(only, true)] => return Ok(only),
            [_] => Diagnostic::new(
                error_code::ALREADY_REVOKED,
                "this intermediate CA is revoked or has ended already",
            ),
            _ => Diagnostic::new(
                error_code::UNKNOWN_NODE,
                format!("`{}` is not the id of an intermediate CA", shorten(&id, 64)),
            )
            .hint("copy the id from a line `CA` or an alert of: certus cluster status"),
        };
        Err(refuse(&why))
    }

    /// Returns the operator and the grant that a request names.
    pub(super) fn grant_change(&self, request: &v1::SetGrantRequest) -> Result<(SpiffeId, Grant), Status> {
        let grant = parsed("grant", &request.grant)?;
        Ok((self.find_operator(&request.name)?, grant))
    }

    /// Finds the operator called `name`. A bare id means the operator, even if other nodes have the same id. One
    /// whom a rule has admitted may be deleted from the record already; the command finds it in the audit log.
    fn find_operator(&self, name: &str) -> Result<SpiffeId, Status> {
        let name = if name.contains('/') { name.to_owned() } else { format!("{}/{name}", Role::Client) };
        let named = resolve_name::identity(&self.context.identity.cluster, &name);
        self.find_node(&name).or_else(|unknown| named.filter(|node| node.role == Role::Client).ok_or(unknown))
    }
}

/// The maximum number of revoked certificates in a reply, so that it fits into one message.
const SERIALS_MAX: usize = 20_000;

fn read_selection(selection: &v1::Selection) -> Result<Selection, Status> {
    let read = match selection.kind.as_ref().ok_or_else(unknown_kind)? {
        selection::Kind::Token(id) => certus_wire::token_id(id).map(Selection::Token),
        selection::Kind::Account(id) => parsed("account", id).map(Selection::Account),
        selection::Kind::Services(true) => Ok(Selection::Services),
        selection::Kind::Services(false) => return Err(unknown_kind()),
    };
    read.map_err(refuse)
}

pub(super) fn unknown_kind() -> Status {
    refuse(
        Diagnostic::new(error_code::BAD_MESSAGE, "the request names nothing that this manager knows")
            .hint("upgrade the managers"),
    )
}
