//! Merges the deltas that wait for the credential task, so that it enforces and stores them at once.

use std::time::Duration;

use certus_pki::{Change, Delta, Epoch};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::member::events::{CredentialEvent, WatchEvent};

/// How long further deltas are merged once a second one is waiting. The queue is short, and the watch refills it.
const MERGE_FOR: Duration = Duration::from_millis(10);

/// The events of the credential task.
pub(super) struct Backlog {
    inbox: mpsc::Receiver<CredentialEvent>,
    /// The event that has ended a merge.
    next: Option<CredentialEvent>,
}

impl Backlog {
    pub(super) fn new(inbox: mpsc::Receiver<CredentialEvent>) -> Backlog {
        Backlog { inbox, next: None }
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn recv(&mut self) -> Option<CredentialEvent> {
        match self.next.take() {
            None => self.inbox.recv().await,
            next => next,
        }
    }

    /// Adds the deltas behind `event` to it, if it is a delta after `enforced`. A single delta is not delayed.
    pub(super) async fn extend(&mut self, event: &mut CredentialEvent, enforced: Epoch) {
        let CredentialEvent::Watch(WatchEvent::Delta(merged)) = event else { return };
        if !can_follow(enforced, merged) || self.inbox.is_empty() {
            return;
        }
        let deadline = Instant::now() + MERGE_FOR;
        while self.next.is_none() && Instant::now() < deadline {
            match timeout_at(deadline, self.inbox.recv()).await {
                Ok(Some(CredentialEvent::Watch(WatchEvent::Delta(delta))))
                    if can_follow(merged.epoch, &delta) =>
                {
                    merged.epoch = delta.epoch;
                    merged.changes.extend(delta.changes);
                }
                Ok(Some(other)) => self.next = Some(other),
                Ok(None) | Err(_) => return,
            }
        }
    }
}

/// New roots are checked against those in force, and a repeated delta is skipped. So neither is merged.
fn can_follow(epoch: Epoch, delta: &Delta) -> bool {
    delta.epoch > epoch && !delta.changes.iter().any(|change| matches!(change, Change::RootsReplaced(_)))
}

#[cfg(test)]
mod tests {
    use certus_pki::{Sha256, TrustedRoots};

    use super::*;

    fn epoch(revision: u64) -> Epoch {
        Epoch { generation: 0, revision }
    }

    /// Revision 0 stands for a heartbeat, and revision 50 replaces the roots.
    fn event(revision: u64) -> CredentialEvent {
        let change = match revision {
            0 => return CredentialEvent::Watch(WatchEvent::Heartbeat),
            50 => Change::RootsReplaced(TrustedRoots { roots: Vec::new(), intermediates: Vec::new() }),
            _ => Change::IssuerRemoved(Sha256::of(b"issuer")),
        };
        CredentialEvent::Watch(WatchEvent::Delta(Delta { epoch: epoch(revision), changes: vec![change] }))
    }

    /// Returns the revision and the number of changes of each event that the task handles.
    async fn handled(revisions: Vec<u64>) -> Vec<(u64, usize)> {
        let (sender, inbox) = mpsc::channel(8);
        tokio::spawn(async move {
            for revision in revisions {
                assert!(sender.send(event(revision)).await.is_ok());
            }
        });
        let (mut backlog, mut handled, mut enforced) = (Backlog::new(inbox), Vec::new(), epoch(2));
        while let Some(mut event) = backlog.recv().await {
            backlog.extend(&mut event, enforced).await;
            handled.push(match event {
                CredentialEvent::Watch(WatchEvent::Delta(delta)) => {
                    enforced = enforced.max(delta.epoch);
                    (delta.epoch.revision, delta.changes.len())
                }
                _ => (0, 0),
            });
        }
        handled
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_deltas_are_merged_in_order() {
        for (revisions, expected) in [
            (vec![3], vec![(3, 1)]),
            (Vec::from_iter(101..=1100), vec![(1100, 1000)]),
            (vec![3, 4, 0, 5, 6], vec![(4, 2), (0, 0), (6, 2)]),
            (vec![48, 49, 50, 51, 52], vec![(49, 2), (50, 1), (52, 2)]),
            (vec![2, 3, 4, 4, 5], vec![(2, 1), (4, 2), (4, 1), (5, 1)]),
        ] {
            assert_eq!(handled(revisions).await, expected);
        }
    }
}
