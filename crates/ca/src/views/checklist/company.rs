//! The checklist steps that concern an external root CA's signature of the root.

use certus_subjects::checklist::{Cause, OpenTask, Task};
use certus_subjects::roots::{self, CompanyState, RootSignature};
use certus_subjects::store::StoreError;

use super::{List, named};
use crate::views::outstanding::Outstanding;

impl List<'_> {
    /// Adds the step that requests a missing signature from the external root CA.
    pub(super) fn add_request(&mut self) -> Result<(), StoreError> {
        let signing = roots::signing_root(self.view)?;
        let (is_planned, until_then) = match self.company {
            Some(CompanyState::Awaited) => (
                true,
                "the previous root stays in use, for as long as its intermediate CAs are valid. Afterwards you cannot --undo",
            ),
            Some(CompanyState::ThroughFormerRoot) => (
                true,
                "chains lead to the external root CA through a previous root, whose CRL can no longer be updated",
            ),
            Some(CompanyState::Missing | CompanyState::Expired) => (
                false,
                "applications that trust only the external root CA refuse the cluster's certificates. If you have no such application: certus cluster root remove-signature --yes",
            ),
            Some(CompanyState::Signed) | None => return Ok(()),
        };
        let request = match signing.is_some_and(|root| root.is_offline()) {
            true => "certus cluster root request --output FILE --root-key KEY",
            false => "certus cluster root request --output FILE",
        };
        let text =
            format!("have the external CA sign the root, and install its answer. Until then {until_then}");
        if let Some(step) = self.add("company", text, &[request, "certus cluster root complete ANSWER"]) {
            step.is_planned = is_planned;
        }
        Ok(())
    }

    /// Adds the step for the manually issued certificates whose chains lack the current signature.
    pub(super) fn add_chains(&mut self, outstanding: &Outstanding) {
        if outstanding.outdated_chains.is_empty() || self.company.is_none() {
            return;
        }
        let text = format!(
            "reissue or revoke these manually issued certificates ({}). Their chains lack the external CA's current signature, so applications that trust the external root CA will refuse them once the previous signature has expired or is revoked",
            named(&outstanding.outdated_chains)
        );
        if let Some(step) = self.add("company-chains", text, &["certus cert list --services"]) {
            step.is_planned = true;
        }
    }

    /// Adds the step that revokes signatures, after planned work or after an incident. The step also ends when they expire.
    pub(super) fn add_revocation(&mut self, is_planned: bool) -> Result<(), StoreError> {
        let open = self.tasks.iter().find(|open| open.task == Task::RevokeSignatures);
        let open = open.filter(|open| open.cause.is_planned() == is_planned && !self.unneeded.is_empty());
        let Some(open) = open.cloned() else { return Ok(()) };
        self.add_task(&open.task, &open.cause);
        for (signature, _) in &self.unneeded {
            let Some((ca, step)) = roots::adopted_signer(self.view, signature)?.zip(self.steps.last_mut())
            else {
                continue;
            };
            let more = match ca.key_sealed.is_empty() {
                true => ". Then publish the imported CA's new CRL: certus cluster crl --add FILE",
                false => {
                    ". Marking this task as done adds them to the CRL that the cluster signs for the imported CA"
                }
            };
            step.text += if step.text.contains(more) { "" } else { more };
        }
        Ok(())
    }

    pub(super) fn revocation_text(&self, cause: &Cause) -> String {
        let is_planned_since = |incident: &OpenTask| {
            let is_later = |open: &OpenTask| open.task == incident.task && open.since > incident.since;
            self.tasks.iter().any(|open| is_later(open) && open.cause.is_planned())
        };
        // Certificate owners may still present the signature of a root that is not compromised.
        let when = match cause {
            Cause::Restore => {
                Some("once every node and application has a certificate from the restored cluster")
            }
            _ if cause.is_planned()
                || self
                    .tasks
                    .iter()
                    .any(|open| open.task == Task::RevokeSignatures && is_planned_since(open)) =>
            {
                Some("once applications have renewed, and every operator and offline node has connected")
            }
            _ => None,
        };
        let (at_once, later): (Vec<_>, Vec<_>) =
            self.unneeded.iter().partition(|(_, is_stolen)| *is_stolen || when.is_none());
        let list = |all: &[&(RootSignature, bool)]| {
            Vec::from_iter(all.iter().map(|(signature, _)| signature.to_string())).join(", ")
        };
        let ask = "have the external CA revoke these certificates";
        let what = match (when.filter(|_| !later.is_empty()), at_once.is_empty()) {
            (None, _) => format!("{ask}: {}", list(&at_once)),
            (Some(when), true) => format!("{when}, {ask}: {}", list(&later)),
            (Some(when), false) => {
                format!(
                    "{ask} at once: {}. Then, {when}, have it revoke these: {}",
                    list(&at_once),
                    list(&later)
                )
            }
        };
        let replaces_root = self.steps.iter().any(|step| step.name == Task::ReplaceRoot.name());
        let more = if self.company.is_some() && replaces_root {
            " When you replace the root, its certificate is added to this task."
        } else {
            ""
        };
        format!(
            "{what}.{more} Do the same for any other certificate or request for an old root. Until then, the external root CA still vouches for the old root keys"
        )
    }
}
