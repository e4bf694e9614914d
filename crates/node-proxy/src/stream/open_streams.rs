//! Counts the open streams of a connection that carries many.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of open streams. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct OpenStreams(Arc<AtomicUsize>);

impl OpenStreams {
    /// Counts one more stream until the result is dropped.
    pub(crate) fn add(&self) -> CountedStream {
        self.0.fetch_add(1, Ordering::Relaxed);
        CountedStream(self.clone())
    }

    pub(crate) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// An open stream.
pub(crate) struct CountedStream(OpenStreams);

impl Drop for CountedStream {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}
