//! Revokes a node, a certificate, or all certificates with a name.

use std::collections::BTreeSet;

use certus_ca::{
    BlockTarget, Command, LifeCycleCommand, NodeRecord, Outcome, Refusal, Reply, ServiceCommand,
    ServiceReply, Subject, Target,
};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{CertId, Certificate, Feature, Grant, Reason, Serial, SpiffeId, error_code};
use certus_server_core::state::replicated_state::StateError;
use certus_wire::{cert_id_to_wire, epoch_to_wire, v1};
use futures_util::future::join_all;
use tonic::Status;
use tracing::info;

use super::{Cluster, unexpected_reply};
use crate::api::resolve_name::{self, Named};
use crate::api::{refuse, restored};

impl Cluster {
    pub(super) async fn revoke_named(
        &self,
        request: &v1::RevokeRequest,
        by: SpiffeId,
    ) -> Result<v1::RevokeReply, Status> {
        let reason = certus_wire::reason(request.reason)?;
        let commands = self.revocations(request, &by).await?;
        self.use_safe_defaults(&commands, false).await?;
        let whole_node = commands.first().and_then(node_of).cloned();
        let is_reported = commands
            .iter()
            .any(|command| matches!(command, Command::LifeCycle(LifeCycleCommand::ReportOperator { .. })));
        // A command that the rules refuse is proposed all the same, for the audit record.
        let effects = self.context.state.preview(&commands).await.unwrap_or_default();
        let mut node = whole_node.clone();
        let mut certs = Vec::new();
        let mut revision = 0;
        // Without the feature `safe-defaults`, each certificate with a name has a command. A node comes before its unrecorded ones.
        let mut replies = Vec::new();
        for batch in commands.chunks(if commands.iter().any(|command| node_of(command).is_some()) {
            1
        } else {
            certus_ca::limits::STEPS_AT_ONCE
        }) {
            replies.extend(join_all(batch.iter().map(|command| self.propose(command))).await);
        }
        let done = replies.iter().filter(|reply| reply.is_ok()).count();
        let partly = |status| match done {
            0 => status,
            _ => crate::api::after(&status, &format!("{done} of {} revocations are made", commands.len())),
        };
        for reply in replies {
            let own = match reply.map_err(partly)? {
                Reply::Revoked { node: of, certs: revoked, revision } => {
                    node.get_or_insert(of);
                    certs.extend(revoked);
                    revision
                }
                Reply::AdoptedCertRevoked { cert, revision }
                | Reply::Service(ServiceReply::Revoked { cert, revision }) => {
                    certs.push(cert);
                    revision
                }
                Reply::Service(ServiceReply::NameRevoked { certs: revoked, revision }) => {
                    certs.extend(revoked);
                    revision
                }
                Reply::Done { revision } => revision,
                _ => return Err(unexpected_reply()),
            };
            revision = revision.max(own);
        }
        // Also report the certificates with the same compromised key, and the unrecorded ones.
        let named: BTreeSet<_> = certs.iter().copied().collect();
        certs.extend(effects.revoked.iter().filter(|cert| !named.contains(cert)));
        let epoch = self.epoch_at(revision);
        self.context.presence.committed(epoch);
        self.context.metrics.revoked(certs.len());
        let named = node.as_ref().map_or_else(|| request.name.clone(), SpiffeId::to_string);
        info!(node = named, certificates = certs.len(), %reason, %by, %epoch, "revoked");
        let node = whole_node;
        let closed = u32::try_from(effects.count(Subject::Token, Outcome::Closed)).unwrap_or(u32::MAX);
        let without_signer = self.context.revocation_lists.without_signer_now(&certs).await;
        Ok(v1::RevokeReply {
            tokens: closed,
            epoch: Some(epoch_to_wire(epoch)),
            node: node.map(|node| node.to_string()),
            lists_behind: without_signer.away,
            lists_final: without_signer.removed,
            certs: certs.into_iter().map(cert_id_to_wire).collect(),
            effects: self.effects_to_wire(&effects),
            is_reported,
        })
    }

    /// Returns the commands that revoke what `request` names. After a restore they also cover the
    /// certificates that managers have seen and that are not in the database.
    pub(super) async fn revocations(
        &self,
        request: &v1::RevokeRequest,
        by: &SpiffeId,
    ) -> Result<Vec<Command>, Status> {
        let reason = certus_wire::reason(request.reason)?;
        let (state, name) = (&self.context.state, &request.name);
        let revoke = |target| Command::Revoke { target, reason, by: by.clone() };
        let same = state.scan(|view| resolve_name::same_name(view, name, state.now()))?;
        let mut commands = match same.services.first() {
            Some(newest) if state.uses(Feature::SafeDefaults)? => {
                let (name, newest, by) = (same.name, newest.cert, by.clone());
                vec![Command::Service(ServiceCommand::RevokeNamed { name, newest, reason, by })]
            }
            _ => {
                // The revocation of a stolen key also ends the other certificates with that key.
                let mut keys = BTreeSet::new();
                let certs = same
                    .services
                    .iter()
                    .filter(|cert| keys.insert(cert.key_hash) || reason != Reason::KeyCompromise);
                certs.map(|cert| revoke(Target::Cert(cert.cert))).collect()
            }
        };
        let others =
            same.adopted.iter().map(|cert| cert.cert).chain(same.receipts.iter().map(|receipt| receipt.cert));
        commands.extend(others.map(|cert| revoke(Target::Cert(cert))));
        // The thief of a login may have the person's account, and could log in under another id.
        let is_theft = reason == Reason::KeyCompromise && !same.logins.is_empty();
        if is_theft && self.grant_of(by, Grant::None)? == Grant::Admin {
            let (target, message) = (BlockTarget::address(name), String::new());
            commands.extend(
                self.planned(LifeCycleCommand::Block { target, reason, message, by: by.clone() }.into())?,
            );
            return Ok(commands);
        }
        for login in same.logins {
            commands.extend(self.planned(revoke(Target::Node(login)))?);
            // The revocation of a person covers her other ids.
            if let Err(StateError::Refused(Refusal::AlreadyRevoked { .. })) = state.preview(&commands).await {
                commands.pop();
            }
        }
        if !commands.is_empty() {
            return Ok(commands);
        }
        let mut on_record = self.revocation(request, by);
        // A node whom a rule has admitted is deleted after its expiry, and can still be blocked.
        if self.find(name).is_err()
            && let Ok([node]) = state.read(|view| resolve_name::ever_known(view, name)).as_deref()
            && matches!(state.read(|view| certus_ca::node(view, node)), Ok(None))
        {
            on_record = Ok(revoke(Target::Node(node.clone())));
        }
        let on_record =
            on_record.and_then(|command| self.planned(command)?.pop().ok_or_else(unexpected_reply));
        let node = on_record.as_ref().ok().and_then(node_of).map(SpiffeId::to_string);
        if let Ok(Command::Revoke { target: Target::Cert(_), .. }) = &on_record {
            return on_record.map(|command| vec![command]);
        }
        let is_unknown = |node: &str| {
            node.parse().is_ok_and(|node| matches!(state.read(|view| certus_ca::node(view, &node)), Ok(None)))
        };
        let is_meant = |cert: &v1::UnrecordedCert| match &node {
            Some(node) => cert.node == *node,
            None => {
                certus_wire::cert_id(cert.id.as_ref()).is_ok_and(|id| name.parse().ok() == Some(id.serial))
                    || (cert.node.ends_with(&format!("/{name}")) && is_unknown(&cert.node))
            }
        };
        let mut seen = restored::everywhere(&self.context).await.map_err(refuse)?.certs;
        seen.retain(is_meant);
        let Some(first) = seen.first().filter(|first| seen.iter().all(|cert| cert.node == first.node)) else {
            return Ok(vec![on_record?]);
        };
        // It may be the later key of an operator in the database.
        let holder = first.node.parse().ok().map(|node| state.read(|view| certus_ca::node(view, &node)));
        if let Some(holder) = holder.transpose()?.flatten() {
            self.refuse_stronger(&holder, by)?;
        }
        let is_serial = name.parse::<Serial>().is_ok() && !first.node.ends_with(&format!("/{name}"));
        let main = match (&node, &on_record, first.node.parse()) {
            (Some(_), Ok(command), _) => Some(command.clone()),
            // A rule would admit it again.
            (None, _, Ok(node)) if !is_serial => Some(
                LifeCycleCommand::Block {
                    target: BlockTarget::Id(node),
                    reason,
                    message: String::new(),
                    by: by.clone(),
                }
                .into(),
            ),
            _ => None,
        };
        // A node that was revoked before may have called with such a certificate since.
        let mut commands = Vec::from_iter(main);
        if state.preview(&commands).await.is_err() {
            commands.clear();
        }
        let commands = self.with_unrecorded(commands, seen, reason, by).await;
        if commands.is_empty() { Ok(vec![on_record?]) } else { Ok(commands) }
    }

    /// Adds the commands that revoke those of the `seen` certificates which `commands` do not: they are not in the database.
    pub(super) async fn with_unrecorded(
        &self,
        mut commands: Vec<Command>,
        seen: Vec<v1::UnrecordedCert>,
        reason: Reason,
        by: &SpiffeId,
    ) -> Vec<Command> {
        for cert in seen {
            commands.push(LifeCycleCommand::RevokeChain { chain: cert.chain, reason, by: by.clone() }.into());
            // Also refused if its issuer is distrusted, so that nobody accepts it, or if managers lack the feature.
            if self.context.state.preview(&commands).await.is_err() {
                commands.pop();
            }
        }
        commands
    }

    /// Returns the commands that carry out `typed` in full. Refuses the revocation of a manager, or of a stronger operator.
    pub(super) fn planned(&self, typed: Command) -> Result<Vec<Command>, Status> {
        let state = &self.context.state;
        let commands = state.scan(|view| certus_ca::plan_withdrawal(view, typed))?;
        for command in &commands {
            if let Command::Revoke { target: Target::Node(node), by, .. } = command
                && let Some(record) = state.read(|view| certus_ca::node(view, node))?
            {
                self.refuse_manager(node)?;
                self.refuse_stronger(&record, by)?;
            }
        }
        Ok(commands)
    }

    /// Returns the main command that revokes what `request` names.
    fn revocation(&self, request: &v1::RevokeRequest, by: &SpiffeId) -> Result<Command, Status> {
        let reason = certus_wire::reason(request.reason)?;
        let target = match (self.find(&request.name), self.unrecorded(&request.name)) {
            (Ok(Named::Node(node)), _) => Target::Node(node.identity),
            (Ok(Named::Cert(cert)), _) => Target::Cert(cert.cert),
            (Ok(Named::Adopted(cert)), _) => Target::Cert(cert.cert),
            (Ok(Named::Service(cert)), _) => Target::Cert(cert.cert),
            (Err(_), Some(cert)) => return Ok(Command::RevokeUnrecorded { cert, reason, by: by.clone() }),
            (Err(unknown), None) => return Err(unknown),
        };
        Ok(Command::Revoke { target, reason, by: by.clone() })
    }

    /// Returns the record of the certificate at the beginning of a chain, if the adopted CA has issued it.
    pub(super) fn adopted_in(&self, chain: &[Vec<u8>]) -> Result<Option<CertId>, Status> {
        let chain: Vec<Certificate> =
            chain.iter().filter_map(|der| Certificate::from_der(der).ok()).collect();
        let Some(first) = chain.first() else { return Ok(None) };
        let read = self.context.state.read(|view| {
            // Each CA below the adopted root may have used this serial number.
            let found =
                certus_ca::find_adopted_certs(view, &first.serial.to_string(), certus_ca::limits::PAGE_MAX)?;
            Ok((certus_ca::adopted_ca(view)?, certus_ca::adopted_issuers(view)?, found))
        });
        let (adopted, issuers, found) = read?;
        let root = adopted.and_then(|adopted| Certificate::from_der(&adopted.root_der).ok());
        let issuers: Vec<Certificate> =
            issuers.iter().filter_map(|one| Certificate::from_der(&one.der).ok()).collect();
        let known_signer = root.iter().chain(&issuers).find(|ca| first.verify_signed_by(ca));
        let signer = known_signer.or_else(|| chain[1..].iter().find(|ca| first.verify_signed_by(ca)));
        // Without its issuer, only the expiry tells the certificate from those of other CAs.
        let mut found = found.iter().filter(|one| {
            one.cert.serial == first.serial
                && signer.map_or(one.not_after == first.not_after, |ca| {
                    one.cert.issuer == ca.key_hash() && one.not_after >= first.not_after
                })
        });
        if let (Some(only), None) = (found.next(), found.next()) {
            return Ok(Some(only.cert));
        }
        // In the chains of the cluster's own nodes, that root has signed only the third certificate.
        let is_below = |root: &Certificate| chain.iter().take(2).any(|one| one.verify_signed_by(root));
        if root.as_ref() == Some(first) {
            let why = Diagnostic::new(
                error_code::UNKNOWN_CERTIFICATE,
                "this is the imported root, which no CRL can revoke",
            );
            return Err(refuse(why.hint("to distrust it: certus cluster root distrust-adopted")));
        }
        if root.as_ref().is_some_and(|root| known_signer.is_some() || is_below(root)) {
            let message = "the imported CA has signed this certificate, but the cluster has no record of it";
            let hint = format!(
                "refuse it with `not: key:{}` in `allow`, or run certus cluster root distrust-adopted",
                first.key_hash()
            );
            return Err(refuse(Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, message).hint(hint)));
        }
        Ok(None)
    }

    /// Refuses to revoke an expired certificate that is not in the database.
    pub(super) fn require_unexpired(&self, chain: &[Vec<u8>]) -> Result<(), Status> {
        let leaf = chain.first().and_then(|der| Certificate::from_der(der).ok());
        let Some(leaf) = leaf.filter(|leaf| leaf.not_after < self.context.state.now()) else { return Ok(()) };
        let message = "this certificate has expired and is not in the database, so nothing was revoked";
        let hint = "it may be archived. If its key was stolen and is still in use, revoke a valid certificate with that key";
        Err(refuse(
            Diagnostic::new(error_code::UNKNOWN_CERTIFICATE, message)
                .fact("expired", leaf.not_after)
                .hint(hint),
        ))
    }

    /// Refuses to revoke an operator who may do more than the caller.
    fn refuse_stronger(&self, node: &NodeRecord, by: &SpiffeId) -> Result<(), Status> {
        let has = self.grant_of(by, node.grant)?;
        if node.grant <= has {
            return Ok(());
        }
        let message = format!("{} has a higher permission level than {by}", node.identity);
        let compared = (format!("permission level {}", node.grant), format!("permission level {has}"));
        Err(refuse(Diagnostic::new(error_code::PERMISSION_DENIED, message).compared(compared.0, compared.1)))
    }

    /// Refuses to revoke a manager: it has to leave the Raft membership first.
    fn refuse_manager(&self, node: &SpiffeId) -> Result<(), Status> {
        let manager = self.context.state.read(|view| certus_ca::manager(view, node));
        if manager?.is_none() {
            return Ok(());
        }
        let id = &node.id;
        let message = format!("{id} is a manager of the cluster: remove it instead of revoking it");
        Err(refuse(
            Diagnostic::new(error_code::PERMISSION_DENIED, message)
                .compared("a node that is not a manager", node)
                .fact("what it signed", "is renewed at the other managers when it is removed")
                .hint(format!("certus manager remove {id} (with --compromised if its keys may have leaked)")),
        ))
    }

    /// Finds an unknown certificate that a caller presented, by its serial.
    fn unrecorded(&self, name: &str) -> Option<certus_ca::UnrecordedCert> {
        self.context.unknown_certificates.find(&name.parse().ok()?)
    }
}

/// Returns the node that `command` revokes as a whole.
fn node_of(command: &Command) -> Option<&SpiffeId> {
    match command {
        Command::Revoke { target: Target::Node(node), .. }
        | Command::LifeCycle(LifeCycleCommand::ReportOperator { node, .. }) => Some(node),
        _ => None,
    }
}
