//! The alarms from the managers' trials, and from the steps that an event has left.

use certus_pki::Diagnostic;
use certus_wire::v1;

use super::{Found, Kind, explained, named, own};
use crate::view::format::{count, short_node};
use crate::view::steps;

type FaultOf = fn(&v1::Health) -> &Option<v1::Explanation>;

impl Found<'_> {
    /// Adds one alarm for each fault. Managers that have the same one share it.
    pub(super) fn trials(&mut self) {
        let status = self.status;
        let faults: [(Kind, FaultOf); 5] = [
            (Kind::ClockWrong, |health| &health.clock_fault),
            (Kind::CannotIssue, |health| &health.issuing_fault),
            (Kind::RootUnusable, |health| &health.root_fault),
            (Kind::ListInvalid, |health| &health.list_fault),
            (Kind::KeysDamaged, |health| &health.files_fault),
        ];
        for (kind, fault_of) in faults {
            let mut groups: Vec<(Diagnostic, Vec<String>)> = Vec::new();
            for manager in &status.manager_states {
                let Some(why) = manager.health.as_ref().and_then(|health| explained(fault_of(health))) else {
                    continue;
                };
                // Their messages differ by the second at which each has read its clock.
                match groups.iter_mut().find(|(first, _)| (first.code, &first.hint) == (why.code, &why.hint))
                {
                    Some((_, ids)) => ids.push(short_node(&manager.node)),
                    None => groups.push((why, vec![short_node(&manager.node)])),
                }
            }
            for (why, ids) in groups {
                let noun = if ids.len() == 1 { "manager" } else { "managers" };
                let message = format!("{noun} {}: {}", named(&ids), why.message);
                self.add(kind, ids, true, Diagnostic { message, ..why });
            }
        }
    }

    pub(super) fn steps(&mut self) {
        let all = steps::of(self.status);
        let Some(first) = all.first() else { return };
        let kind = if all.iter().all(|step| step.is_planned) { Kind::PlannedSteps } else { Kind::StepsLeft };
        let message = format!("{} left{}", count(all.len() as u64, "task"), steps::causes(all));
        let why = own(kind, message).fact("next", &first.text);
        self.of_cluster(
            kind,
            Some(why.hint("`certus cluster status` lists them, each with its command")),
            None,
        );
    }
}
