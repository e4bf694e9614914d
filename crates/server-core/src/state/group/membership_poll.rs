//! Asks the other managers whether this one was removed.

use std::time::Duration;

use futures_util::future::join_all;

use super::Managers;
use crate::state::manager_clients::says_revoked;

/// The timeout of a call, which a manager answers from memory. An unresponsive manager must not delay its
/// removal.
pub const REPLY_WITHIN: Duration = Duration::from_secs(1);

/// The other managers' answers about this manager's membership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MembershipPoll {
    /// The number of managers that report its certificate as revoked.
    removed: usize,
    /// The number of managers that accept its calls.
    present: usize,
}

impl MembershipPoll {
    /// Returns true if any manager says that this manager was removed. That is enough after a long time
    /// without contact.
    pub(crate) fn any_says_removed(self) -> bool {
        self.removed > 0
    }

    /// Returns true if all managers that answer report the removal: a single manager must not be able to stop
    /// another.
    pub fn all_say_removed(self) -> bool {
        self.removed > 0 && self.present == 0
    }
}

impl Managers {
    /// Asks every other manager whether it still accepts this manager's calls.
    pub async fn poll_own_membership(&self) -> MembershipPoll {
        let Some(clients) = self.state.clients() else { return MembershipPoll::default() };
        let replies = self.others().into_iter().filter_map(|manager| {
            let mut client = clients.client(manager.member, Some(&manager.address))?;
            Some(async move {
                let reply = client.read_index(self.state.read_index_request());
                tokio::time::timeout(REPLY_WITHIN, reply).await
            })
        });
        let mut poll = MembershipPoll::default();
        for reply in join_all(replies).await {
            match reply {
                Ok(Err(status)) if says_revoked(&status) => poll.removed += 1,
                // An error with its reason, such as that the manager does not lead, is an answer too.
                Ok(Err(status)) if status.code() != tonic::Code::FailedPrecondition => {}
                Ok(_) => poll.present += 1,
                Err(_) => {}
            }
        }
        poll
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_manager_alone_removes_no_other() {
        let poll = |removed, present| MembershipPoll { removed, present };
        assert!(poll(1, 0).all_say_removed() && poll(2, 0).all_say_removed());
        assert!(!poll(0, 0).all_say_removed() && !poll(1, 1).all_say_removed());
        assert!(poll(1, 1).any_says_removed() && !poll(0, 2).any_says_removed());
    }
}
