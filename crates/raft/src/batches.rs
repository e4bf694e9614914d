//! Combines queued commands into batches, which share one fsync and one round of messages.

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::limits::{BATCH_BYTES, BATCH_WAIT};

/// A queued command, and the channel for its result.
#[derive(Debug)]
pub struct Queued<R> {
    /// The persisted bytes.
    pub command: Vec<u8>,
    /// Closed if the caller was cancelled.
    pub answer: oneshot::Sender<R>,
}

/// The receiving end of a queue of commands.
#[derive(Debug)]
pub struct Batches<R> {
    queue: mpsc::Receiver<Queued<R>>,
    commands_max: usize,
    /// The number of commands in the last batch.
    last: usize,
}

impl<R> Batches<R> {
    /// Makes batches of at most `commands_max` commands.
    pub fn new(queue: mpsc::Receiver<Queued<R>>, commands_max: usize) -> Batches<R> {
        Batches { queue, commands_max, last: 0 }
    }

    /// Returns the next batch; `None` once every sender is dropped. Call it when the last batch was answered: busy
    /// callers then have [`BATCH_WAIT`] to come back. A single caller never waits, nor does one after a pause.
    pub async fn next(&mut self) -> Option<Vec<Queued<R>>> {
        let callers = self.last + self.queue.len();
        let deadline = Instant::now() + BATCH_WAIT;
        let mut batch = vec![self.queue.recv().await?];
        let mut bytes = batch[0].command.len();
        // Other ready tasks may queue their commands first.
        tokio::task::yield_now().await;
        while batch.len() < self.commands_max && bytes < BATCH_BYTES {
            let mut next = self.queue.try_recv().ok();
            if next.is_none() && batch.len() < callers && Instant::now() < deadline {
                next = timeout_at(deadline, self.queue.recv()).await.ok().flatten();
            }
            let Some(next) = next else { break };
            bytes += next.command.len();
            batch.push(next);
        }
        self.last = batch.len();
        Some(batch)
    }
}

impl<R> Queued<R> {
    /// Returns the commands and the channels of those callers that still wait.
    pub fn split(batch: Vec<Queued<R>>) -> (Vec<Vec<u8>>, Vec<oneshot::Sender<R>>) {
        batch.into_iter().filter(|one| !one.answer.is_closed()).map(|one| (one.command, one.answer)).unzip()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_batch_with_fewer_callers_than_before_waits() {
        let (queue, waiting) = mpsc::channel(8);
        let mut batches = Batches::<()>::new(waiting, 8);
        for (callers, waits) in [(1, false), (1, false), (3, false), (3, false), (1, true), (1, false)] {
            let send = async {
                tokio::task::yield_now().await;
                (0..callers).for_each(|_| {
                    queue.try_send(Queued { command: Vec::new(), answer: oneshot::channel().0 }).unwrap()
                });
            };
            let begin = Instant::now();
            let (batch, ()) = tokio::join!(batches.next(), send);
            assert_eq!((batch.unwrap().len(), !begin.elapsed().is_zero()), (callers, waits));
        }
    }
}
