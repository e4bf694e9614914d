//! Computes the effects of a rotation step for a dry run, without the root's key.

use certus_ca::{Command, Effects, HolderKind, LifeCycleCommand, Outcome, RotateRoot};
use certus_pki::diagnostic::Diagnostic;
use certus_pki::{Lifetime, SpiffeId};
use certus_server_core::keys::KeysError;
use certus_server_core::state::replicated_state::StateError;
use certus_wire::v1;
use certus_wire::v1::rotate_root_request::Step;

use super::{RootRotator, check_overlap, explain_offline};

impl RootRotator {
    /// Returns the effects that `request` would have. If the root's key is offline, the request must have a
    /// cross-certificate, but that is not verified.
    pub(crate) async fn preview(
        &self,
        request: &v1::RotateRootRequest,
        by: &SpiffeId,
    ) -> Result<Vec<v1::Effect>, Diagnostic> {
        let state = &self.managers.state;
        let command = match request.step() {
            Step::Begin | Step::Compromised => Command::RotateRoot(self.throwaway_rotation(request, by)?),
            _ => self.end_command(request, by.clone()).await?.0,
        };
        let mut effects = state.preview(std::slice::from_ref(&command)).await?;
        let finishes = matches!(command, Command::FinishRootRotation { .. });
        if finishes || matches!(command, Command::LifeCycle(LifeCycleCommand::FinishSoon { .. })) {
            self.add_served(&mut effects, finishes).await?;
        }
        if request.step() == Step::Begin || (finishes && self.is_held()?) {
            effects.effects.extend(self.effect_on_programs().await?);
        }
        let mut effects = crate::effects::to_wire(&effects);
        let ends_urls = match request.step() {
            Step::Begin => state.read(|view| certus_ca::ends_urls(view, false, state.now())),
            step => Ok(matches!(step, Step::Compromised | Step::Undo)),
        };
        effects.extend(ends_urls?.then(|| ended_urls(request.step())));
        Ok(effects)
    }

    /// Corrects the effects of finishing by the certificates that programs serve. The log knows only the newest ones.
    async fn add_served(&self, effects: &mut Effects, finishes: bool) -> Result<(), StateError> {
        let state = &self.managers.state;
        let usage = self.view.usage().await?;
        let in_use = state.scan(|view| certus_ca::finish_waits_for(view, &usage, state.now()))?;
        let outcome = if finishes { Outcome::Distrusted } else { Outcome::BelowFormerRoot };
        for kind in [HolderKind::Program, HolderKind::Workload] {
            let names = in_use.iter().filter(|holder| holder.kind() == kind).map(|holder| holder.name());
            effects.assign(kind, outcome, names.collect(), !finishes);
        }
        Ok(())
    }

    /// Builds a rotation to a throwaway root.
    fn throwaway_rotation(
        &self,
        request: &v1::RotateRootRequest,
        by: &SpiffeId,
    ) -> Result<RotateRoot, Diagnostic> {
        let overlap = Lifetime::from_secs(request.overlap_secs);
        check_overlap(overlap)?;
        let (cluster, former) = self.root_to_replace(&request.replaces)?;
        let is_planned = request.step() == Step::Begin;
        if is_planned {
            certus_server_core::state::company::require_room_for_root(&self.managers.state)?;
        }
        if is_planned && former.is_offline() && request.cross.is_empty() {
            return Err(explain_offline(KeysError::RootOffline { root: former.key_hash }));
        }
        let in_memory = v1::RotateRootRequest {
            root_key_type: "p256".to_owned(),
            in_files: true,
            token_key: None,
            ..request.clone()
        };
        let new = self.generate_root(&cluster, &former, &in_memory)?;
        let root_der = new.certificate.certificate().der.clone();
        Ok(RotateRoot {
            replaces: new.replaces,
            key_sealed: vec![0],
            has_new_data_key: !is_planned || !request.cross.is_empty(),
            cross: is_planned.then(|| root_der.clone()),
            issuers: self.sign_issuers(&new, &cluster, !is_planned)?,
            finish_at: self.managers.state.now().plus(overlap),
            root_der,
            by: by.clone(),
        })
    }
}

fn ended_urls(step: Step) -> v1::Effect {
    let root = match step {
        Step::Begin => "the oldest previous root",
        Step::Undo => "the undone root",
        _ => "any previous root",
    };
    v1::Effect {
        subject: "url".to_owned(),
        outcome: "ended".to_owned(),
        text: format!(
            "URLs with the fingerprint of {root} will no longer work for logins, CI jobs and new machines"
        ),
        remedy: Some("give logins, CI jobs and new machines the URL from certus cluster status".to_owned()),
        ..v1::Effect::default()
    }
}
