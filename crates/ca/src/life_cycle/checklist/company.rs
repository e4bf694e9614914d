//! The steps that concern a company's signature of the root.

use super::{List, named};
use crate::life_cycle::outstanding::Outstanding;
use crate::read;
use crate::read::company::CompanyState;
use crate::record::{Cause, OpenTask, RootSignature, Task};
use crate::store::StoreError;

impl List<'_> {
    /// Adds the step for a missing answer.
    pub(super) fn add_request(&mut self) -> Result<(), StoreError> {
        let signing = read::signing_root(self.view)?;
        let (is_planned, until_then) = match self.company {
            Some(CompanyState::Awaited) => (
                true,
                "chains stay below the former root, while its issuers last. Afterwards there is no --undo",
            ),
            Some(CompanyState::ThroughFormerRoot) => {
                (true, "chains lead to the company through a former root, whose list cannot grow")
            }
            Some(CompanyState::Missing | CompanyState::Expired) => (
                false,
                "programs with only the company's root refuse the cluster. If there is none: certus cluster root remove-signature --yes",
            ),
            Some(CompanyState::Signed) | None => return Ok(()),
        };
        let request = match signing.is_some_and(|root| root.is_offline()) {
            true => "certus cluster root request --output FILE --root-key KEY",
            false => "certus cluster root request --output FILE",
        };
        let text = format!("have the company sign the root, and install its answer. Until then {until_then}");
        if let Some(step) = self.add("company", text, &[request, "certus cluster root complete ANSWER"]) {
            step.is_planned = is_planned;
        }
        Ok(())
    }

    /// Adds the step for the certificates by hand whose chains lack the current signature.
    pub(super) fn add_chains(&mut self, outstanding: &Outstanding) {
        if outstanding.outdated_chains.is_empty() || self.company.is_none() {
            return;
        }
        let text = format!(
            "issue these again by hand, or revoke them ({}): their chains lack the current signature, and the company's programs refuse them once the former one has ended",
            named(&outstanding.outdated_chains)
        );
        if let Some(step) = self.add("company-chains", text, &["certus cert list --services"]) {
            step.is_planned = true;
        }
    }

    /// Adds the revocation of signatures after planned work, or after an incident. Their expiry ends it too.
    pub(super) fn add_revocation(&mut self, is_planned: bool) -> Result<(), StoreError> {
        let open = self.tasks.iter().find(|open| open.task == Task::RevokeSignatures);
        let open = open.filter(|open| open.cause.is_planned() == is_planned && !self.unneeded.is_empty());
        let Some(open) = open.cloned() else { return Ok(()) };
        self.add_task(&open.task, &open.cause);
        for (signature, _) in &self.unneeded {
            let Some((ca, step)) =
                read::company::adopted_signer(self.view, signature)?.zip(self.steps.last_mut())
            else {
                continue;
            };
            let more = match ca.key_sealed.is_empty() {
                true => ". Then publish the adopted CA's new list: certus cluster crl --add FILE",
                false => ". The tick puts them on the list that the cluster signs for the adopted CA",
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
        // Holders may still present the signature of a root that nobody has stolen.
        let when = match cause {
            Cause::Restore => {
                Some("once every node and service has its certificate from the restored cluster")
            }
            _ if cause.is_planned()
                || self
                    .tasks
                    .iter()
                    .any(|open| open.task == Task::RevokeSignatures && is_planned_since(open)) =>
            {
                Some("once services have renewed, and every operator and absent node has connected")
            }
            _ => None,
        };
        let (at_once, later): (Vec<_>, Vec<_>) =
            self.unneeded.iter().partition(|(_, is_stolen)| *is_stolen || when.is_none());
        let list = |all: &[&(RootSignature, bool)]| {
            Vec::from_iter(all.iter().map(|(one, _)| one.to_string())).join(", ")
        };
        let ask = "have the company revoke these certificates";
        let what = match (when.filter(|_| !later.is_empty()), at_once.is_empty()) {
            (None, _) => format!("{ask}: {}", list(&at_once)),
            (Some(when), true) => format!("{when}, {ask}: {}", list(&later)),
            (Some(when), false) => {
                format!("{ask} at once: {}; and, {when}, these: {}", list(&at_once), list(&later))
            }
        };
        let replaces_root = self.steps.iter().any(|step| step.name == Task::ReplaceRoot.name());
        let more = if self.company.is_some() && replaces_root {
            " Replacing the root adds its own to this list."
        } else {
            ""
        };
        format!(
            "{what}.{more} The same goes for any other certificate or open request for a root that has ended. Until then its programs accept whatever the keys of those roots sign"
        )
    }
}
