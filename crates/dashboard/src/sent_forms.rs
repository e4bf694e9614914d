//! The forms that confirm a change. Each changes the cluster once, and a double click gets the first click's reply.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The most dry runs that wait for their confirmation.
const OPEN_MAX: usize = 1_000;
/// How long a reply is kept. It may contain the secret of a token.
const KEPT_FOR: Duration = Duration::from_secs(30);

type Values = BTreeMap<String, String>;

enum State<R> {
    Open,
    Sent(Values, R),
    Spent,
}

type Slot<R> = Arc<tokio::sync::Mutex<State<R>>>;

pub(crate) struct SentForms<R> {
    made: AtomicU64,
    forms: parking_lot::Mutex<VecDeque<(String, Slot<R>)>>,
}

impl<R: Clone + Send + 'static> SentForms<R> {
    pub(crate) fn new() -> SentForms<R> {
        SentForms { made: AtomicU64::new(0), forms: parking_lot::Mutex::default() }
    }

    /// Returns the name of a new form.
    pub(crate) fn open(&self) -> String {
        let name = self.made.fetch_add(1, Ordering::Relaxed).to_string();
        let mut forms = self.forms.lock();
        forms.push_front((name.clone(), Arc::new(State::Open.into())));
        forms.truncate(OPEN_MAX);
        name
    }

    /// Runs `change` if the form is sent for the first time, and returns its reply. Returns `None` if the form was sent
    /// long ago, or with other values.
    pub(crate) async fn send(
        &self,
        name: &str,
        values: Values,
        change: impl Future<Output = R> + Send + 'static,
    ) -> Option<R> {
        let slot = self.forms.lock().iter().find(|(known, _)| known == name)?.1.clone();
        // A task of its own, because the second click makes the browser drop the first request.
        let sending = tokio::spawn(async move {
            let mut state = slot.lock().await;
            match &*state {
                State::Open => *state = State::Spent,
                State::Sent(sent, reply) => return (*sent == values).then(|| reply.clone()),
                State::Spent => return None,
            }
            let reply = change.await;
            *state = State::Sent(values, reply.clone());
            drop(state);
            tokio::spawn(async move {
                tokio::time::sleep(KEPT_FOR).await;
                *slot.lock().await = State::Spent;
            });
            Some(reply)
        });
        sending.await.ok()?
    }
}
