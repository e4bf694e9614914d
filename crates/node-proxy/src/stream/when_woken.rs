//! Polls a future only after it was woken, and not each time that its task runs.
//!
//! A connection's task runs for every message, and also waits for rare signals. Each poll of such a signal takes
//! locks, some of which all connections share.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Waits for `future`, which must use its waker for every change.
pub(crate) fn when_woken<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut registered: Option<Arc<Flag>> = None;
    poll_fn(move |cx| {
        if let Some(flag) = &registered
            && !flag.is_woken.load(Ordering::Acquire)
            && flag.task.will_wake(cx.waker())
        {
            return Poll::Pending;
        }
        let flag = Arc::new(Flag { is_woken: AtomicBool::new(false), task: cx.waker().clone() });
        registered = Some(flag.clone());
        future.as_mut().poll(&mut Context::from_waker(&flag.into()))
    })
}

struct Flag {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_signal_is_polled_once_for_each_task_and_wakes_the_last() {
        let task = || Arc::new(Flag { is_woken: AtomicBool::new(false), task: Waker::noop().clone() });
        let tasks = [task(), task()];
        let (sender, mut receiver) = oneshot::channel();
        let polls = Cell::new(0);
        let signal = pin!(poll_fn(|cx| {
            polls.set(polls.get() + 1);
            receiver.poll_unpin(cx)
        }));
        let mut signal = pin!(when_woken(signal));
        // A clone, because `will_wake` compares addresses that only clones are sure to share.
        let wakers = tasks.clone().map(Waker::from).to_vec();
        let mut poll = |task: usize| signal.as_mut().poll(&mut Context::from_waker(&wakers[task]));
        assert!([0, 0, 0, 1, 1].into_iter().all(|task| poll(task).is_pending()));
        assert_eq!(polls.get(), 2);
        sender.send(7).unwrap();
        assert_eq!(tasks.map(|task| task.is_woken.load(Ordering::Acquire)), [false, true]);
        assert_eq!(poll(1), Poll::Ready(Ok(7)));
    }
}
