//! Creates join tokens.

use aws_lc_rs::rand::fill;
use certus_ca::{Command, CreateToken, Reply};
use certus_pki::{Diagnostic, Grant, JoinToken, Lifetime, Role, SpiffeId, error_code};
use certus_server_core::issuing::tokens;
use certus_wire::{parsed, v1};
use tonic::Status;
use tracing::info;

use super::{Cluster, not_initialised, unexpected_reply};
use crate::api::refuse;

impl Cluster {
    pub(super) async fn create_join_token(
        &self,
        by: SpiffeId,
        request: v1::CreateTokenRequest,
    ) -> Result<v1::CreateTokenReply, Status> {
        let (token, mut create) = self.token(by, &request)?;
        // A subject gets its names and its grant from a rule.
        let kept = match request.subject {
            Some(_) => certus_ca::Inheritance::default(),
            None => tokens::inherit(&self.context.state, &mut create, request.keeps_grant)?,
        };
        let planned = self.context.state.plan(|view| certus_ca::plan_token(view, &create)).await;
        planned.map_err(|error| self.refused(&error))?;
        let role = create.role;
        if role == certus_pki::Role::Manager {
            certus_server_core::state::company::require_room_for_issuer(&self.context.state)?;
        }
        let id = create.id.as_ref().map_or_else(|| "any".to_owned(), ToString::to_string);
        let subject = request.subject;
        let has_subject = subject.is_some();
        let command = match subject {
            Some(subject) => self.hand_over(create.clone(), subject)?,
            None => Command::CreateToken(create.clone()),
        };
        let reply = self.propose(&command).await?;
        let Reply::TokenCreated { token: name, expires_at } = reply else { return Err(unexpected_reply()) };
        let limited = tokens::record_terms(&self.context.state, &create, kept.terms).await;
        limited.map_err(|error| self.refused(&error))?;
        info!(token = %name, %role, %id, %expires_at, "token created");
        Ok(v1::CreateTokenReply {
            token: token.reveal().to_string(),
            expires_at: expires_at.secs(),
            has_subject,
            kept_sans: kept.sans.iter().map(ToString::to_string).collect(),
            kept_grant: kept.grant.map(|grant| grant.to_string()).unwrap_or_default(),
        })
    }

    /// Returns a new random token that pins the active root, and the command that records it.
    fn token(
        &self,
        by: SpiffeId,
        request: &v1::CreateTokenRequest,
    ) -> Result<(JoinToken, CreateToken), Status> {
        let mut secret = [0; JoinToken::HALF];
        let no_randomness = |_| {
            refuse(Diagnostic::new(error_code::UNAVAILABLE, "the system's random number generator failed"))
        };
        fill(&mut secret).map_err(no_randomness)?;
        let root = self.context.state.read(|view| certus_ca::signing_root(view))?;
        let root = root.ok_or_else(|| refuse(not_initialised()))?.key_hash;
        let token = JoinToken::new(secret, &root);
        let malformed = |error: certus_wire::Malformed| refuse(&error);
        let role: Role = parsed("role", &request.role).map_err(malformed)?;
        let id = request.id.as_deref().map(|id| parsed("id", id)).transpose().map_err(malformed)?;
        let sans = request.sans.iter().map(|san| parsed("san", san)).collect::<Result<_, _>>();
        let grant = match &request.grant[..] {
            "" => Grant::None,
            grant => parsed("grant", grant).map_err(malformed)?,
        };
        let create = CreateToken {
            secret_hash: token.secret_hash(),
            root,
            role,
            id,
            sans: sans.map_err(malformed)?,
            ttl: Lifetime::from_secs(request.ttl_secs),
            uses: request.uses,
            replace: request.replace,
            grant,
            by,
        };
        Ok((token, create))
    }
}
