//! Decides whose Raft messages a lagging manager accepts. The leader may have joined after the last entry
//! that this manager has applied, so it can be unknown here.
//!
//! A removed manager is never accepted again: its certificates are on record, or were issued by its own
//! issuer. A manager whose removal is not applied here yet may use the member number it had, and no other.

use certus_ca::ManagerRecord;
use certus_ca::store::StoreError;
use certus_pki::{Peer, Sha256, SpiffeId};
use certus_raft::MemberId;
use certus_raft::storage::StateView;

/// Returns true if a manager's certificate is newer than the state of this manager.
pub(super) fn is_newer_than_state(view: &StateView, peer: &Peer) -> Result<bool, StoreError> {
    let managers = certus_ca::all_managers(view)?;
    // The first manager's certificate is recorded before its member number.
    let unknown = managers.is_empty() || certus_ca::cert(view, &peer.cert)?.is_none();
    Ok(unknown && !is_of_removed(&managers, &peer.cert.issuer))
}

/// Returns true if this issuer belongs to removed managers only.
fn is_of_removed(managers: &[ManagerRecord], issuer: &Sha256) -> bool {
    let mut signers = managers.iter().filter(|manager| manager.issuers.contains(issuer)).peekable();
    signers.peek().is_some() && signers.all(|manager| manager.removed_at.is_some())
}

/// Checks that `node` may send as the member `sender`: its own number, or, if its certificate is newer than
/// the state here, a number assigned since. Numbers only grow and are never reused.
pub(super) fn may_send_as(
    managers: &[ManagerRecord],
    node: &SpiffeId,
    sender: MemberId,
    newer: bool,
) -> Result<(), String> {
    let own = managers.iter().find(|manager| manager.node == *node && manager.removed_at.is_none());
    let assigned_since = newer && managers.iter().all(|manager| manager.member < sender);
    match own {
        Some(own) if own.member == sender => Ok(()),
        _ if assigned_since => Ok(()),
        Some(own) => Err(format!("{node} is member {}, but the message is from member {sender}", own.member)),
        None => Err(format!(
            "{node} is not a manager in the state of this manager, but the message is from member {sender}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use certus_pki::UnixTime;

    use super::*;

    fn manager(member: u64, id: &str, removed: bool) -> ManagerRecord {
        ManagerRecord {
            member,
            node: named(id),
            address: format!("{id}:7443"),
            voter: true,
            joined_at: UnixTime::default(),
            removed_at: removed.then(UnixTime::default),
            issuers: vec![Sha256::of(&member.to_be_bytes())],
        }
    }

    fn named(id: &str) -> SpiffeId {
        format!("spiffe://prod/manager/{id}").parse().unwrap()
    }

    #[test]
    fn i13_only_the_holder_of_a_member_number_may_send_as_it() {
        let managers = [
            manager(1, "m1", false),
            manager(2, "m2", true),
            manager(3, "m3", false),
            manager(4, "m2", false),
        ];
        let may_send = |id, sender, newer| may_send_as(&managers, &named(id), sender, newer).is_ok();
        for newer in [true, false] {
            assert!(may_send("m1", 1, newer) && may_send("m2", 4, newer));
            assert!(!may_send("m2", 2, newer), "the number it had before");
            assert!(!may_send("m1", 3, newer) && !may_send("m9", 3, newer), "another's number");
            // Its earlier certificate admits it under its earlier number only.
            assert_eq!(may_send("m2", 5, newer), newer);
            assert_eq!(may_send("m9", 7, newer), newer);
        }
        assert!(may_send_as(&[], &named("m1"), 1, true).is_ok(), "this one has just joined");
    }

    #[test]
    fn i10_certificates_signed_by_a_removed_manager_prove_no_membership() {
        let mut managers = vec![manager(1, "m1", false), manager(2, "m2", true)];
        let issuer = |member: u64| Sha256::of(&member.to_be_bytes());
        assert!(is_of_removed(&managers, &issuer(2)));
        assert!(!is_of_removed(&managers, &issuer(1)));
        assert!(!is_of_removed(&managers, &issuer(3)), "an issuer that is not on record here");
        managers.push(ManagerRecord { issuers: vec![issuer(2)], ..manager(3, "m2", false) });
        assert!(!is_of_removed(&managers, &issuer(2)), "the manager joined again with its issuer");
    }
}
