//! Ties each suspension to its incident. A credential gives certificates again when all its incidents are confirmed.

use certus_pki::{Feature, SpiffeId, UnixTime};

use super::{
    Credential, INCIDENTS, Incident, SUSPENSIONS, Suspension, all_incidents, open_incidents, suspensions_of,
};
use crate::apps::{self, AccountId};
use crate::cluster::replay;
use crate::decision::{Abort, ChangeSet};
use crate::nodes::{self, NodeState};
use crate::tables::Slash;

/// Makes the compromise of `node` the incident of this command. A repeated report continues its incident.
pub fn open_incident(change_set: &mut ChangeSet<'_>, node: &SpiffeId) -> Result<(), Abort> {
    let record = nodes::node(change_set.view, node)?.filter(|record| record.state != NodeState::Active);
    open_named(change_set, format!("{}/{}", node.role, node.id), record.map(|record| record.admitted_at))
}

/// Makes a manager's compromise before the restore at `at` the incident of this command. That manager may be unrecorded.
pub fn open_for_restore(change_set: &mut ChangeSet<'_>, at: UnixTime) -> Result<(), Abort> {
    open_named(change_set, "lost-manager".to_owned(), Some(at))
}

/// Makes the compromise of an ACME client the incident of this command. A repeated report continues its incident.
pub(crate) fn open_for_account(change_set: &mut ChangeSet<'_>, account: &AccountId) -> Result<(), Abort> {
    let suspended_since = apps::suspended_since(change_set.view, account)?;
    open_named(change_set, format!("{}{account}", Incident::OF_ACCOUNT), suspended_since)
}

/// Opens an incident, or continues an incident with this name that was reported at or after `continues_since`.
fn open_named(
    change_set: &mut ChangeSet<'_>,
    name: String,
    continues_since: Option<UnixTime>,
) -> Result<(), Abort> {
    if change_set.incident.is_some() || !replay::has(change_set.view, Feature::Withdrawals)? {
        return Ok(());
    }
    let all = all_incidents(change_set.view)?;
    let is_same = |incident: &&Incident| {
        incident.name == name && continues_since.is_some_and(|since| since <= incident.at)
    };
    let number = match all.iter().rfind(is_same) {
        Some(known) => known.number,
        None => {
            let number = all.len() as u64 + 1;
            put_incident(
                change_set,
                &Incident { number, name, at: change_set.at, audit: change_set.next_audit_number() },
            );
            number
        }
    };
    change_set.incident = Some(number);
    Ok(())
}

/// Returns the numbers of the incidents with these names and times, and records those that a restore has lost.
pub fn recover_incidents(
    change_set: &mut ChangeSet<'_>,
    lost: &[(String, UnixTime)],
) -> Result<Vec<u64>, Abort> {
    let mut all = all_incidents(change_set.view)?;
    let mut numbers = Vec::new();
    for (name, at) in lost.iter().cloned() {
        let known = all
            .iter()
            .find(|incident| incident.name == name && incident.at == at)
            .map(|incident| incident.number);
        let number = known.unwrap_or(all.len() as u64 + 1);
        if known.is_none() {
            all.push(Incident { number, name, at, audit: change_set.next_audit_number() });
            put_incident(change_set, &all[all.len() - 1]);
        }
        numbers.push(number);
    }
    Ok(numbers)
}

pub fn put_incident(change_set: &mut ChangeSet<'_>, incident: &Incident) {
    change_set.put(INCIDENTS.at(incident.number), incident);
}

/// Deletes the suspensions of a rule that is set again or removed.
pub(crate) fn forget(change_set: &mut ChangeSet<'_>, credential: Credential) -> Result<(), Abort> {
    for suspension in suspensions_of(change_set.view, credential)? {
        change_set.delete(SUSPENSIONS.at((Slash(credential), suspension.incident)));
    }
    Ok(())
}

/// Confirms a credential for all its incidents, because an admin has named the credential.
pub fn confirm_named(change_set: &mut ChangeSet<'_>, credential: Credential) -> Result<(), Abort> {
    for incident in open_incidents(change_set.view, credential)? {
        let confirmed = Some((change_set.at, change_set.next_audit_number()));
        put_suspension(change_set, credential, Suspension { incident, confirmed });
    }
    Ok(())
}

pub fn put_suspension(change_set: &mut ChangeSet<'_>, credential: Credential, suspension: Suspension) {
    change_set.put(SUSPENSIONS.at((Slash(credential), suspension.incident)), &suspension);
}

/// Records that the incident of this command suspends `credential`.
pub(crate) fn suspend(change_set: &mut ChangeSet<'_>, credential: Credential) {
    if let Some(incident) = change_set.incident {
        put_suspension(change_set, credential, Suspension { incident, confirmed: None });
    }
}
