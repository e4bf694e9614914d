//! Changes the settings of the cluster, and those of its tokens.

use certus_ca::{
    Amendment, AnyToken, ClusterState, Command, Effects, HolderKind, IssuerState, IssuerView,
    LifeCycleCommand, Outcome, Policy, Refusal, ServiceProfile, Setting, Subject, TokenName,
};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::escape::shorten;
use certus_pki::{Certificate, KeyType, Lifetime, NodeSubject, Role, SpiffeId, error_code};
use certus_server_core::issuing::issuance::REPLACED_WITHIN;
use certus_server_core::state::features::use_features;
use certus_wire::{parsed, v1};
use tonic::Status;
use tracing::info;

use super::{Cluster, not_initialised};
use crate::api::refuse;
use crate::api::tokens::token_to_wire;

/// The profile name that permits all profiles.
const ALL_PROFILES: &str = "all";

/// The state before a change of the settings.
pub(super) struct Before {
    cluster: ClusterState,
    issuers: Vec<IssuerView>,
    is_new_type: bool,
    has_url: bool,
}

impl Cluster {
    /// Returns the settings that apply to new certificates.
    pub(super) fn settings(&self, cluster: &ClusterState) -> Result<v1::Settings, Status> {
        let (form, is_mixed) = self
            .context
            .state
            .read(|view| Ok((certus_ca::node_subject(view)?, certus_ca::has_mixed_subjects(view)?)))?;
        Ok(v1::Settings {
            leaf_lifetime_secs: cluster.settings.leaf_lifetime.secs(),
            issuer_lifetime_secs: cluster.settings.issuer_lifetime.secs(),
            operator_lifetime_secs: cluster.lifetime_of(Role::Client).secs(),
            // Spelled as in command-line options.
            key_type: self.key_type(cluster).to_string().to_lowercase().replace('-', ""),
            role_in_subject: Some(form == NodeSubject::RoleAndId),
            role_in_new_subjects: is_mixed,
            policy: None,
        })
    }

    fn key_type(&self, cluster: &ClusterState) -> KeyType {
        cluster
            .key_type()
            .unwrap_or_else(|| self.context.issuance.key().issuer.certificate().public_key.key_type())
    }

    pub(super) async fn change_settings(
        &self,
        request: &v1::SetSettingsRequest,
        by: SpiffeId,
    ) -> Result<v1::Settings, Status> {
        let patch = read_patch(request)?;
        let before = self.before_settings(&patch)?;
        for feature in patch.iter().filter_map(Setting::feature) {
            use_features(&self.context.managers, feature).await?;
        }
        let amendment = Amendment::Settings(patch);
        let whole = self.resolved(&amendment, &by)?;
        // These merge nothing, so they need not end the way back to 0.1.0.
        let commands = match whole[..] {
            [Command::SetPublicUrl { .. } | Command::LifeCycle(LifeCycleCommand::SetNodeSubject { .. })] => {
                whole
            }
            _ => self.amending(amendment, &by).await?,
        };
        self.amend(&commands).await?;
        info!(asked = ?request, %by, "the settings were changed");
        let after = self.after_settings(before).await?;
        let policy = self.context.state.read(|view| certus_ca::policy(view))?;
        Ok(v1::Settings { policy: Some(policy_to_wire(policy, &after)), ..self.settings(&after)? })
    }

    /// Checks that the issuers can follow `patch`.
    pub(super) fn before_settings(&self, patch: &[Setting]) -> Result<Before, Status> {
        let (cluster, issuers) = self.signing_issuers()?;
        let is_longer = |setting: &Setting| matches!(setting, Setting::LeafLifetime(new) | Setting::OperatorLifetime(Some(new)) if *new > cluster.signed_lifetime());
        if patch.iter().any(is_longer) {
            certus_server_core::state::company::require_room_for_issuer(&self.context.state)?;
        }
        let is_new_type = patch
            .iter()
            .any(|setting| matches!(setting, Setting::KeyType(new) if *new != self.key_type(&cluster)));
        let has_url = patch.iter().any(|setting| matches!(setting, Setting::PublicUrl(_)));
        Ok(Before { cluster, issuers, is_new_type, has_url })
    }

    /// Waits for the issuers that the change demands. Returns the state after it.
    pub(super) async fn after_settings(&self, before: Before) -> Result<ClusterState, Status> {
        if before.has_url {
            // The operator's next command may renew all nodes.
            self.context.issuers.wait_until_current().await;
        }
        self.wait_for_issuers(&before.cluster, &before.issuers, before.is_new_type).await
    }

    /// Returns each value whose setting would change nothing.
    pub(super) fn settings_in_force(&self) -> Result<Vec<Setting>, Status> {
        let (cluster, policy) = self
            .context
            .state
            .read(|view| Ok((certus_ca::cluster_state(view)?, certus_ca::policy(view)?)))?;
        let cluster = cluster.ok_or_else(|| refuse(not_initialised()))?;
        let subjects = self.settings(&cluster)?;
        let mut all = vec![
            Setting::LeafLifetime(cluster.settings.leaf_lifetime),
            Setting::IssuerLifetime(cluster.settings.issuer_lifetime),
            Setting::OperatorLifetime(Some(cluster.lifetime_of(Role::Client))),
            Setting::OperatorLifetime(cluster.life_cycle.as_ref().and_then(|state| state.operator_lifetime)),
            Setting::KeyType(self.key_type(&cluster)),
            Setting::PublicUrl(cluster.urls.current.clone()),
            Setting::RecoverWithin(policy.recover_within),
            Setting::ForgetAfter(policy.forget_after),
            Setting::ArchiveAfter(policy.archive_after),
        ];
        let has_role = subjects.role_in_subject();
        all.extend((has_role || !subjects.role_in_new_subjects).then_some(Setting::RoleInSubject(has_role)));
        Ok(all)
    }

    /// Changes the settings that the call `SetPolicy` has.
    pub(super) async fn change_policy(&self, policy: v1::Policy, by: SpiffeId) -> Result<v1::Policy, Status> {
        let request = v1::SetSettingsRequest {
            recover_within_secs: Some(policy.recover_within_secs),
            forget_after_secs: policy.forget_after_secs,
            never_forgets: policy.forget_after_secs.is_none(),
            public_url: policy.public_url,
            ..Default::default()
        };
        Ok(self.change_settings(&request, by).await?.policy.unwrap_or_default())
    }

    pub(super) async fn change_terms(
        &self,
        request: &v1::SetTermsRequest,
        by: SpiffeId,
    ) -> Result<v1::Token, Status> {
        let id = certus_wire::token_id(&request.id)?;
        let added = read_names(&request.add_sans)?;
        let removed = read_names(&request.remove_sans)?;
        let (before, issuers) = self.signing_issuers()?;
        let state = &self.context.state;
        let unknown_token = || refuse(&Refusal::UnknownToken { token: id });
        let names = state.read(|view| certus_ca::names_of_token(view, &id));
        let names = names?.ok_or_else(unknown_token)?;
        let profiles =
            (!request.profiles.is_empty()).then(|| read_profiles(&request.profiles)).transpose()?;
        let lost = state.scan(|view| certus_ca::journal::lost_names(view, &id, state.now()));
        let lost = TokenName::join(&lost?, &[]);
        if let Some(unknown) = removed.iter().find(|name| !names.contains(name) && !lost.contains(name)) {
            let known: Vec<String> = names.iter().map(ToString::to_string).collect();
            let why = certus_pki::Diagnostic::new(
                certus_pki::error_code::USAGE,
                format!("the token has no SAN {unknown}"),
            );
            let hint = match before.epoch.generation {
                0 => "certus token list",
                _ => {
                    "certus token list. If a restore has lost the SAN, add it with --san and remove it again: its certificates are then revoked when their workers reconnect"
                }
            };
            let expected = match known.is_empty() {
                true => "nothing to remove: the token has no SANs".to_owned(),
                false => format!("one of: {}", known.join(", ")),
            };
            return Err(refuse(why.compared(expected, unknown).hint(hint)));
        }
        let undecided = lost.iter().filter(|name| !removed.contains(name) && !added.contains(name));
        let undecided = Vec::from_iter(undecided.map(ToString::to_string));
        if !undecided.is_empty() {
            let why = Diagnostic::new(
                error_code::USAGE,
                "nothing was changed: a restore removed SANs from this token that applications still use",
            );
            return Err(refuse(why.fact("names", undecided.join(", ")).hint(
                "repeat the command with --san NAME for each SAN to keep, and --remove-san NAME for each to revoke",
            )));
        }
        let has_removal = !removed.is_empty();
        let leaf_lifetime = request.leaf_lifetime_secs.map(unless_zero);
        let forget_after = request.forget_after_secs.map(unless_zero);
        let amendment = Amendment::Terms { token: id, leaf_lifetime, forget_after, profiles, added, removed };
        let commands = self.amending(amendment.clone(), &by).await?;
        let revokes_removed = matches!(commands[..], [Command::Amend { .. }]);
        let mut effects = match has_removal {
            true => state.preview(&self.resolved(&amendment, &by)?).await.unwrap_or_default(),
            false => Effects::default(),
        };
        let revoked = effects.find(Subject::Holder(HolderKind::Program), Outcome::Revoked);
        let revoked_programs =
            revoked.map(|revoked| v1::Names { count: revoked.count, names: revoked.names.clone() });
        effects
            .effects
            .retain(|effect| effect.subject == Subject::Verifier || effect.outcome == Outcome::Unrecorded);
        self.amend(&commands).await?;
        info!(token = %id, %by, "the settings of a token were changed");
        self.wait_for_issuers(&before, &issuers, false).await?;
        let token =
            state.read(|view| AnyToken::read(view, &id)?.map(|token| token_to_wire(view, token)).transpose());
        let token = token?.ok_or_else(unknown_token)?;
        Ok(v1::Token {
            revoked_programs,
            revokes_removed,
            effects: crate::effects::to_wire(&effects),
            ..token
        })
    }

    fn signing_issuers(&self) -> Result<(ClusterState, Vec<IssuerView>), Status> {
        let state = &self.context.state;
        let (cluster, mut issuers) = state
            .read(|view| Ok((certus_ca::cluster_state(view)?, certus_ca::all_issuers(view, state.now())?)))?;
        issuers.retain(|issuer| issuer.state == IssuerState::Signing);
        Ok((cluster.ok_or_else(|| refuse(not_initialised()))?, issuers))
    }

    /// Waits a moment until every manager has the issuers that a change demands, because the operator's next
    /// command may renew all holders. Returns the state after the change.
    async fn wait_for_issuers(
        &self,
        before: &ClusterState,
        former: &[IssuerView],
        is_new_type: bool,
    ) -> Result<ClusterState, Status> {
        let state = &self.context.state;
        let (after, _) = self.signing_issuers()?;
        let must_wait = self.context.issuers.signing_root().is_ok_and(|(_, root)| root.defers_issuers());
        if must_wait || (!is_new_type && after.signed_lifetime() <= before.signed_lifetime()) {
            return Ok(after);
        }
        let meets_settings = |issuer: &IssuerView| {
            let is_new = former.iter().all(|one| one.key_hash != issuer.key_hash);
            issuer.not_after >= state.now().plus(after.signed_lifetime())
                && (is_new || !is_new_type)
                && Certificate::from_der(&issuer.der).is_ok_and(|issuer| issuer.not_before <= state.now())
        };
        let are_replaced = || {
            let Ok((_, issuers)) = self.signing_issuers() else { return true };
            let suitable: Vec<&IssuerView> = issuers.iter().filter(|issuer| meets_settings(issuer)).collect();
            issuers.iter().all(|one| {
                suitable
                    .iter()
                    .any(|suitable| (suitable.member, suitable.purpose) == (one.member, one.purpose))
            })
        };
        let all = tokio::time::timeout(REPLACED_WITHIN, state.until(are_replaced));
        let _ = tokio::join!(all, self.context.issuers.wait_until_current());
        Ok(after)
    }
}

pub(super) fn read_patch(request: &v1::SetSettingsRequest) -> Result<Vec<Setting>, Status> {
    let time = |secs: Option<u32>| secs.map(Lifetime::from_secs);
    let read_url = |text: &str| (!text.is_empty()).then(|| parsed("public_url", text)).transpose();
    let settings = [
        time(request.leaf_lifetime_secs).map(Setting::LeafLifetime),
        time(request.issuer_lifetime_secs).map(Setting::IssuerLifetime),
        request.operator_lifetime_secs.map(unless_zero).map(Setting::OperatorLifetime),
        request.key_type.as_deref().map(|name| parsed("key_type", name)).transpose()?.map(Setting::KeyType),
        request.role_in_subject.map(Setting::RoleInSubject),
        request.public_url.as_deref().map(read_url).transpose()?.map(Setting::PublicUrl),
        time(request.recover_within_secs).map(Setting::RecoverWithin),
        time(request.forget_after_secs).map(Some).map(Setting::ForgetAfter),
        request.never_forgets.then_some(Setting::ForgetAfter(None)),
        request.archive_after_secs.map(unless_zero).map(Setting::ArchiveAfter),
    ];
    Ok(settings.into_iter().flatten().collect())
}

pub(super) fn policy_to_wire(policy: Policy, cluster: &ClusterState) -> v1::Policy {
    v1::Policy {
        recover_within_secs: policy.recover_within.secs(),
        forget_after_secs: policy.forget_after.map(Lifetime::secs),
        archive_after_secs: policy.archive_after.map(Lifetime::secs),
        public_url: Some(cluster.urls.current.as_ref().map(ToString::to_string).unwrap_or_default()),
    }
}

fn unless_zero(secs: u32) -> Option<Lifetime> {
    (secs > 0).then(|| Lifetime::from_secs(secs))
}

fn read_names(names: &[String]) -> Result<Vec<TokenName>, Status> {
    names.iter().map(|name| parsed("san", name).map_err(refuse)).collect()
}

/// Parses profile names. Returns an empty list if all profiles are permitted.
fn read_profiles(names: &[String]) -> Result<Vec<ServiceProfile>, Status> {
    let known = ServiceProfile::ALL.map(ServiceProfile::name);
    if let Some(unknown) = names.iter().find(|name| *name != ALL_PROFILES && !known.contains(&name.as_str()))
    {
        let unknown = shorten(unknown, 40);
        let why = Diagnostic::new(error_code::BAD_MESSAGE, "there is no such profile");
        return Err(refuse(why.compared(known.join(", "), unknown)));
    }
    let is_named = |wanted: &str| names.iter().any(|name| name == wanted);
    Ok(ServiceProfile::ALL
        .into_iter()
        .filter(|profile| is_named(profile.name()) && !is_named(ALL_PROFILES))
        .collect())
}
