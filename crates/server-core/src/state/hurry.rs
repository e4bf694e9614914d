//! Keeps a manager that hangs from slowing the pages of the dashboard.
//!
//! A reading call with [`certus_wire::HURRY_HEADER`] waits only briefly for other managers, and not at all for one
//! that has just failed to answer. Its reply names that manager as away. No change and no alarm depends on such a reply.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_raft::MemberId;
use certus_wire::v1;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::state::manager_clients::ManagerClient;

/// The wait of a hurried call. With the 250 ms in which a client chooses its manager, it stays below a second.
const HURRIED_WAIT: Duration = Duration::from_millis(500);
/// How long a manager that has failed to answer is left out: longer than a page takes to refresh.
const LEFT_OUT_FOR: Duration = Duration::from_secs(30);
/// The timeout of the call that finds out whether it is back.
const PROBE_WITHIN: Duration = Duration::from_secs(2);

tokio::task_local! {
    static IS_HURRIED: bool;
}

/// Runs the `answer` to a call. Only a call that changes nothing may be hurried.
pub fn serve<F: Future>(is_hurried: bool, answer: F) -> impl Future<Output = F::Output> {
    IS_HURRIED.scope(is_hurried, answer)
}

pub(super) fn is_hurried() -> bool {
    IS_HURRIED.try_with(|is_hurried| *is_hurried).unwrap_or(false)
}

/// The managers that have failed to answer a hurried call.
#[derive(Clone, Default)]
pub(super) struct Slow(Arc<Mutex<HashMap<MemberId, Silence>>>);

struct Silence {
    seen_at: Instant,
    is_probed: bool,
}

impl Slow {
    /// Waits for the `reply` of `member`; `None` if it takes too long.
    pub(super) async fn reply<F: Future>(
        &self,
        member: MemberId,
        client: &ManagerClient,
        within: Duration,
        reply: F,
    ) -> Option<F::Output> {
        if !is_hurried() {
            return timeout(within, reply).await.ok();
        }
        let is_left_out = self.0.lock().get(&member).is_some_and(|one| one.seen_at.elapsed() < LEFT_OUT_FOR);
        let reply = if is_left_out { None } else { timeout(within.min(HURRIED_WAIT), reply).await.ok() };
        if reply.is_none() {
            self.probe(member, client.clone());
        }
        reply
    }

    /// Leaves `member` out until it answers a call in the background.
    fn probe(&self, member: MemberId, mut client: ManagerClient) {
        let silence = Silence { seen_at: Instant::now(), is_probed: true };
        if self.0.lock().insert(member, silence).is_some_and(|known| known.is_probed) {
            return;
        }
        let all = self.0.clone();
        tokio::spawn(async move {
            match timeout(PROBE_WITHIN, client.roll_call(v1::RollCallRequest::default())).await {
                Ok(_) => all.lock().remove(&member),
                Err(_) => all.lock().insert(member, Silence { seen_at: Instant::now(), is_probed: false }),
            };
        });
    }
}
