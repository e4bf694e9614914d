//! Keeps a burst of tasks from delaying the other tasks of the runtime.
//!
//! tokio runs ready tasks in order, without priorities. Behind thousands of handshakes, a Raft heartbeat would wait at
//! each of its steps.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use tokio::sync::RwLock;

/// The turns between two polls of the sockets. That many steps of TLS handshakes take a few milliseconds.
const TURNS_AT_ONCE: usize = 16;

/// A queue that lets tasks pass in small groups, and lets all other ready tasks run between two groups.
#[derive(Debug, Default)]
pub struct Pacer {
    turns: AtomicUsize,
    /// tokio's lock is fair, so a writer separates the readers before it from those after it.
    queue: RwLock<()>,
}

impl Pacer {
    /// Waits for the tasks that came earlier. Nothing is held afterwards, so a slow peer delays no other.
    pub async fn wait_turn(&self) {
        if self.turns.fetch_add(1, Ordering::Relaxed).is_multiple_of(TURNS_AT_ONCE) {
            let _closed = self.queue.write().await;
            tokio::task::yield_now().await;
        } else {
            drop(self.queue.read().await);
        }
    }

    /// Runs `work`, and waits for a turn before each poll. `work` must not use this pacer itself.
    pub async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        loop {
            self.wait_turn().await;
            let mut is_woken = false;
            let step = poll_fn(|cx| match std::mem::replace(&mut is_woken, true) {
                true => Poll::Ready(None),
                false => work.as_mut().poll(cx).map(Some),
            });
            if let Some(output) = step.await {
                return output;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use tokio::sync::watch;
    use tokio::task::{JoinSet, yield_now};

    use super::*;

    const TASKS: usize = 2_000;

    #[tokio::test]
    async fn i6_another_task_runs_between_small_groups_of_a_burst() {
        let shared = Arc::new((Pacer::default(), AtomicUsize::new(0)));
        let (go, wait) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for _ in 0..TASKS {
            let (shared, mut wait) = (shared.clone(), wait.clone());
            tasks.spawn(async move {
                let work = async {
                    shared.1.fetch_add(1, Ordering::Relaxed);
                    wait.changed().await.unwrap();
                    shared.1.fetch_add(1, Ordering::Relaxed);
                };
                shared.0.run(pin!(work)).await;
            });
        }
        tasks.spawn(async move {
            let mut seen = 0;
            while seen < 2 * TASKS {
                let steps = shared.1.load(Ordering::Relaxed);
                assert!(steps - seen <= 2 * TURNS_AT_ONCE, "{seen} to {steps}");
                seen = steps;
                // Reached only if waiting tasks hold no turn.
                if seen == TASKS {
                    go.send_replace(true);
                }
                yield_now().await;
            }
        });
        tasks.join_all().await;
    }

    #[tokio::test]
    async fn cancelled_tasks_leave_the_queue() {
        let pacer = Pacer::default();
        let mut waiting: Vec<_> = (0..TASKS).map(|_| Box::pin(pacer.wait_turn())).collect();
        assert!(
            poll_fn(|cx| Poll::Ready(waiting.iter_mut().all(|one| one.as_mut().poll(cx).is_pending()))).await
        );
        drop(waiting);
        assert!(pacer.queue.try_write().is_ok());
    }
}
