//! A watch channel that notifies its receivers in a fixed order. tokio's order is random, and no simulation could be repeated.

use std::sync::Arc;

use openraft::rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use tokio::sync::{Notify, watch};

pub(crate) struct OrderedWatch;

pub(crate) struct Sender<T> {
    /// Dropped before `notify`, so that the receivers find the channel closed.
    value: watch::Sender<T>,
    notify: NotifyOnDrop,
}

pub(crate) struct Receiver<T> {
    value: watch::Receiver<T>,
    notify: Arc<Notify>,
}

#[derive(Clone, Default)]
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl Watch for OrderedWatch {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = watch::Ref<'a, T>;

    fn channel<T: Send + Sync>(first: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender { value: watch::Sender::new(first), notify: NotifyOnDrop::default() };
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: Send + Sync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value).map_err(|error| SendError(error.0))?;
        self.notify.0.notify_waiters();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let is_modified = self.value.send_if_modified(modify);
        if is_modified {
            self.notify.0.notify_waiters();
        }
        is_modified
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.value.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), notify: self.notify.0.clone() }
    }
}

impl<T: Send + Sync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        tokio::task::coop::consume_budget().await;
        loop {
            let notified = self.notify.notified();
            // Read first, so that the last value before the end is not missed.
            let is_closed = self.value.has_changed().is_err();
            let has_changed = self.value.borrow_and_update().has_changed();
            match (has_changed, is_closed) {
                (true, _) => return Ok(()),
                (false, true) => return Err(RecvError(())),
                (false, false) => notified.await,
            }
        }
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.value.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        self.value.borrow_and_update()
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Sender { value: self.value.clone(), notify: self.notify.clone() }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Receiver { value: self.value.clone(), notify: self.notify.clone() }
    }
}
