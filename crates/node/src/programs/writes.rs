//! Writes the files of each entry on a thread of its own, so that a file system that hangs delays no other entry.
//!
//! A system call cannot be cancelled. So an entry has one thread at most, and a delivery lasts until all have ended.

use std::collections::BTreeMap;
use std::time::Duration;

use certus_pki::{Diagnostic, error_code};
use certus_runtime::clock::system_clock;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, timeout_at};

use super::job::Job;
use super::outcome::{Files, Records, State};
use super::reload::Written;

/// The next entry starts after this time, or when the former has ended.
const STARTS_APART: Duration = Duration::from_millis(100);
/// Commands wait this long for the last entry, so that entries with the same command share one run.
const GATHER_MAX: Duration = Duration::from_secs(2);
/// A write is a fault after this time.
const WRITE_MAX: Duration = Duration::from_secs(15);

/// Writes the files of one entry, and returns its job; `None` if nothing is staged for it. It is given the
/// [`Files::place`] of the other entries, by their names. Blocks.
pub(super) type Write = Box<dyn FnOnce(&mut Files, &Places) -> Result<Option<Job>, Diagnostic> + Send>;
pub(super) type Places = BTreeMap<String, String>;

/// The writes of a delivery, by the name of the entry.
#[derive(Default)]
pub(super) struct Writes {
    running: BTreeMap<String, Running>,
    /// The latest write of each entry that waits for an earlier one.
    queued: BTreeMap<String, Write>,
}

struct Running {
    since: Instant,
    result: oneshot::Receiver<Done>,
}

struct Done {
    files: Files,
    job: Result<Option<Job>, Diagnostic>,
}

impl Writes {
    /// Starts the writes of a request, and removes the records of other entries. Returns the entries that end in time.
    pub(super) async fn start(
        &mut self,
        writes: Vec<(String, Write)>,
        records: &mut Records,
    ) -> Vec<Written> {
        records.retain(|name, _| writes.iter().any(|(own, _)| own == name));
        self.queued.clear();
        let mut started = Vec::new();
        let mut written = Vec::new();
        for (name, write) in writes {
            if self.running.contains_key(&name) {
                records.entry(name.clone()).or_default();
                self.queued.insert(name, write);
                continue;
            }
            self.spawn(&name, write, records);
            written.extend(self.wait(&name, Instant::now() + STARTS_APART, records).await);
            started.push(name);
        }
        let deadline = Instant::now() + GATHER_MAX;
        for name in started {
            written.extend(self.wait(&name, deadline, records).await);
        }
        written
    }

    /// Returns the entries that have ended since, and starts their next writes.
    pub(super) fn advance(&mut self, records: &mut Records) -> Vec<Written> {
        let mut written = Vec::new();
        self.running.retain(|name, running| {
            match running.result.try_recv() {
                Err(TryRecvError::Empty) => return true,
                done => written.push(conclude(name, done.ok(), records)),
            }
            false
        });
        for Written { name, .. } in &written {
            if let Some(write) = self.queued.remove(name) {
                self.spawn(name, write, records);
            }
        }
        written
    }

    /// Marks the entries whose writes still run as busy, and as failed if that lasts. Returns true if that is new.
    pub(super) fn mark(&self, records: &mut Records) -> bool {
        let mut is_new = false;
        for (name, running) in &self.running {
            let Some(record) = records.get_mut(name) else { continue };
            record.is_busy = true;
            let why = Some(explain_hang());
            if running.since.elapsed() > WRITE_MAX && record.why() != why {
                tracing::warn!(name, "the file system does not answer; the other entries are delivered");
                record.set(State::Failed, why);
                is_new = true;
            }
        }
        is_new
    }

    pub(super) fn is_finished(&self) -> bool {
        self.running.is_empty()
    }

    fn spawn(&mut self, name: &str, write: Write, records: &mut Records) {
        let mut files = Files { is_new: false, ..records.entry(name.to_owned()).or_default().files.clone() };
        let others = records.iter().filter(|(other, _)| *other != name);
        let places = others.filter_map(|(other, record)| Some((other.clone(), record.files.place.clone()?)));
        let places: Places = places.collect();
        let (sender, result) = oneshot::channel();
        // Not a blocking task: the runtime would wait for it at its end. A failure drops the sender.
        let _ = std::thread::Builder::new().name("certus-write".to_owned()).spawn(move || {
            let job = write(&mut files, &places);
            let _ = sender.send(Done { files, job });
        });
        self.running.insert(name.to_owned(), Running { since: Instant::now(), result });
    }

    async fn wait(&mut self, name: &str, deadline: Instant, records: &mut Records) -> Option<Written> {
        let done = timeout_at(deadline, &mut self.running.get_mut(name)?.result).await.ok()?;
        self.running.remove(name);
        Some(conclude(name, done.ok(), records))
    }
}

/// Records the end of a write. `done` is `None` if its thread has failed.
fn conclude(name: &str, done: Option<Done>, records: &mut Records) -> Written {
    let mut written = Written { name: name.to_owned(), job: None, is_new: false };
    // The entry may have been removed meanwhile.
    let Some(record) = records.get_mut(name) else { return written };
    let Some(Done { files, job }) = done else {
        let why = Diagnostic::new(error_code::UNAVAILABLE, "the delivery was interrupted");
        record.set(State::Failed, Some(why));
        return written;
    };
    written.is_new = files.is_new;
    let is_first = record.files.content.is_none();
    record.set_files(files);
    match job {
        Ok(Some(job)) => written.job = Some(job.note_files(record, is_first, system_clock()().secs())),
        Ok(None) => record.set(State::Unstaged, None),
        Err(why) => record.set(State::Failed, Some(why)),
    }
    written
}

fn explain_hang() -> Diagnostic {
    Diagnostic::new(error_code::DELIVERY, "the file system of these files does not answer")
        .hint("check its mount (findmnt), and that of `password_file`; the files are written once it answers")
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Returns a write of this content, which first waits for the end of `hang`.
    fn write(name: &str, content: &'static str, hang: Option<mpsc::Receiver<()>>) -> (String, Write) {
        let write = move |files: &mut Files, _: &Places| {
            let _ = hang.map(|hang| hang.recv());
            *files = Files { content: Some(content.to_owned()), is_new: true, ..Files::default() };
            Ok(Some(Job::default()))
        };
        (name.to_owned(), Box::new(write))
    }

    async fn until_written(writes: &mut Writes, records: &mut Records, name: &str, content: &str) {
        let is_written = async {
            while records[name].files.content.as_deref() != Some(content) {
                tokio::time::sleep(Duration::from_millis(10)).await;
                writes.advance(records);
            }
        };
        tokio::time::timeout(Duration::from_secs(60), is_written).await.unwrap();
    }

    #[tokio::test]
    async fn a_write_that_hangs_delays_no_other_and_is_followed_by_the_latest() {
        let (mut writes, mut records) = (Writes::default(), Records::new());
        let (hang, hangs) = mpsc::channel();
        let mut hangs = Some(hangs);
        for content in ["first", "second", "third"] {
            let both = vec![write("nfs", content, hangs.take()), write("local", content, None)];
            writes.start(both, &mut records).await;
            until_written(&mut writes, &mut records, "local", content).await;
        }
        assert!(!writes.is_finished() && records["nfs"].files.content.is_none());

        writes.running.get_mut("nfs").unwrap().since -= WRITE_MAX;
        writes.mark(&mut records);
        assert!(!writes.mark(&mut records), "it is news only once");
        assert_eq!((records["nfs"].state, records["nfs"].why()), (State::Failed, Some(explain_hang())));
        assert!(records["nfs"].is_busy && !records["local"].is_busy);

        drop(hang);
        until_written(&mut writes, &mut records, "nfs", "third").await;
        assert!(writes.is_finished());
    }
}
