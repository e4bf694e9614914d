//! Writes the files of each entry on a thread of its own, so that a file system that hangs delays no other entry.
//!
//! A system call cannot be cancelled. So an entry has one thread at most, and a delivery lasts until all have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use certus_pki::{Diagnostic, error_code};
use certus_runtime::clock::system_clock;
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::job::Job;
use super::outcome::{Files, Records, State};
use super::reload::Written;

/// A command waits this long for the files of another entry that has it too, so that both share one run.
const GATHER_MAX: Duration = Duration::from_secs(2);
/// A write is a fault after this time.
const WRITE_MAX: Duration = Duration::from_secs(15);

/// The write of one entry.
pub(super) struct Write {
    pub(super) name: String,
    /// The command that follows it.
    pub(super) then: Option<String>,
    pub(super) work: Work,
}

/// Writes the files, and returns their job; `None` if nothing is staged. Blocks.
pub(super) type Work = Box<dyn FnOnce(&mut Files, &Permit) -> Result<Option<Job>, Diagnostic> + Send>;

/// The device and inode of the directory that each entry has opened last.
type Directories = Arc<Mutex<BTreeMap<String, (u64, u64)>>>;

/// The writes of a delivery, by the name of the entry.
#[derive(Default)]
pub(super) struct Writes {
    running: BTreeMap<String, Running>,
    /// The latest write of each entry that waits for an earlier one.
    queued: BTreeMap<String, Write>,
    directories: Directories,
    /// True if the write of a removed entry has ended. It may have replaced the newer files of another entry.
    pub(super) has_stale_write: bool,
}

/// Decides whether a write may change a directory.
pub(super) struct Permit {
    name: String,
    /// The [`Files::place`] of the other entries, with their names.
    places: Vec<(String, String)>,
    directories: Directories,
    removed: CancellationToken,
}

struct Running {
    since: Instant,
    then: Option<String>,
    result: oneshot::Receiver<Done>,
    /// `None` once the entry is removed.
    wanted: Option<DropGuard>,
}

struct Done {
    files: Files,
    job: Result<Option<Job>, Diagnostic>,
}

impl Writes {
    /// Starts the writes of a request, and forgets all other entries.
    pub(super) fn start(&mut self, writes: Vec<Write>, records: &mut Records) {
        self.queued = writes.into_iter().map(|write| (write.name.clone(), write)).collect();
        records.retain(|name, _| self.queued.contains_key(name));
        for (name, running) in &mut self.running {
            running.wanted.take_if(|_| !self.queued.contains_key(name));
        }
        self.directories.lock().retain(|name, _| self.queued.contains_key(name));
        for (name, write) in &mut self.queued {
            records.entry(name.clone()).or_default();
            // A series of slow writes must not put off the command for ever.
            write.then.take_if(|_| self.running.contains_key(name));
        }
        self.start_queued(records);
    }

    /// Returns the entries whose writes have ended, and starts their next ones.
    pub(super) fn advance(&mut self, records: &mut Records) -> Vec<Written> {
        let mut written = Vec::new();
        self.running.retain(|name, running| {
            match running.result.try_recv() {
                Err(TryRecvError::Empty) => return true,
                _ if running.wanted.is_none() => self.has_stale_write = true,
                done => written.push(conclude(name, done.ok(), records)),
            }
            false
        });
        self.start_queued(records);
        written
    }

    /// Returns the commands that wait for a write.
    pub(super) fn awaited_by(&self) -> BTreeSet<&str> {
        let recent = self.running.values().filter(|running| running.since.elapsed() < GATHER_MAX);
        recent.filter_map(|running| running.then.as_deref()).collect()
    }

    /// Marks the entries whose writes still run as busy, and as failed if that lasts. Returns true if that is new.
    pub(super) fn mark(&self, records: &mut Records) -> bool {
        let mut is_new = false;
        for (_, record) in records.iter_mut().filter(|(name, _)| self.queued.contains_key(*name)) {
            record.is_busy = true;
        }
        for (name, running) in &self.running {
            let Some(record) = records.get_mut(name) else { continue };
            record.is_busy = true;
            if running.since.elapsed() > WRITE_MAX && record.why() != Some(explain_hang()) {
                tracing::warn!(name, "a write hangs; the other entries are delivered");
                record.set(State::Failed, Some(explain_hang()));
                is_new = true;
            }
        }
        is_new
    }

    pub(super) fn is_finished(&self) -> bool {
        self.running.is_empty() && !self.has_stale_write
    }

    fn start_queued(&mut self, records: &Records) {
        // An entry that was refused comes after its rival, which so keeps a directory that was deleted.
        let rival = |name: &String| records.get(name).and_then(|record| record.files.rival.as_ref());
        let mut queued = Vec::from_iter(std::mem::take(&mut self.queued));
        queued.sort_by_key(|(name, _)| rival(name).is_some());
        for (name, write) in queued {
            let ahead = rival(&name).and_then(|rival| self.running.get(rival));
            if self.running.contains_key(&name)
                || ahead.is_some_and(|ahead| ahead.since.elapsed() < WRITE_MAX)
            {
                self.queued.insert(name, write);
            } else {
                let running = self.spawn(write, records);
                self.running.insert(name, running);
            }
        }
    }

    fn spawn(&self, Write { name, then, work }: Write, records: &Records) -> Running {
        let last = records.get(&name).map(|record| record.files.clone()).unwrap_or_default();
        let mut files = Files { is_new: false, ..last };
        let others = records.iter().filter(|(other, _)| **other != name);
        let places =
            others.filter_map(|(other, record)| Some((other.clone(), record.files.place.clone()?))).collect();
        let removed = CancellationToken::new();
        let wanted = Some(removed.clone().drop_guard());
        let permit = Permit { name, places, directories: self.directories.clone(), removed };
        let (sender, result) = oneshot::channel();
        // Not a blocking task: the runtime would wait for it at its end. A failure drops the sender.
        let _ = std::thread::Builder::new().name("certus-write".to_owned()).spawn(move || {
            let job = work(&mut files, &permit);
            let _ = sender.send(Done { files, job });
        });
        Running { since: Instant::now(), then, result, wanted }
    }
}

impl Permit {
    /// Takes a directory for this entry, unless another entry writes there, or has written the generation at `place`.
    pub(super) fn claim(
        &self,
        directory: (u64, u64),
        place: Option<&str>,
        files: &mut Files,
    ) -> Result<(), Diagnostic> {
        let mut directories = self.directories.lock();
        directories.remove(&self.name);
        self.check_wanted()?;
        let writer = directories.iter().find(|(_, theirs)| **theirs == directory).map(|(other, _)| other);
        let author =
            self.places.iter().find(|(_, theirs)| Some(theirs.as_str()) == place).map(|(other, _)| other);
        files.rival = writer.or(author).cloned();
        if let Some(other) = &files.rival {
            files.place = None;
            let why = Diagnostic::new(error_code::ALREADY_EXISTS, "another entry has the same directory");
            return Err(why
                .fact("entry", other)
                .hint("give each entry its own, or put all names into one entry"));
        }
        directories.insert(self.name.clone(), directory);
        Ok(())
    }

    /// Fails if the entry was removed while its write hung.
    pub(super) fn check_wanted(&self) -> Result<(), Diagnostic> {
        if self.removed.is_cancelled() { Err(interrupted()) } else { Ok(()) }
    }
}

/// Records the end of a write. `done` is `None` if its thread has failed.
fn conclude(name: &str, done: Option<Done>, records: &mut Records) -> Written {
    let record = records.entry(name.to_owned()).or_default();
    let Done { files, job } =
        done.unwrap_or_else(|| Done { files: record.files.clone(), job: Err(interrupted()) });
    let mut written = Written { name: name.to_owned(), job: None, is_new: files.is_new };
    let is_first = record.files.content.is_none();
    record.set_files(files);
    match job {
        Ok(Some(job)) => written.job = Some(job.note_files(record, is_first, system_clock()().secs())),
        Ok(None) => record.set(State::Unstaged, None),
        Err(why) => record.set(State::Failed, Some(why)),
    }
    written
}

pub(super) fn interrupted() -> Diagnostic {
    Diagnostic::new(error_code::UNAVAILABLE, "the delivery was interrupted")
}

fn explain_hang() -> Diagnostic {
    Diagnostic::new(error_code::DELIVERY, "a file system that these files need hangs, or is very slow").hint(
        "check the mounts (findmnt). If you have replaced one, restart certus-deliver.service, or else the worker",
    )
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Returns a write of this content into a directory, which hangs until the end of `hang`.
    fn write(name: &str, directory: u64, content: &'static str, hang: Option<mpsc::Receiver<()>>) -> Write {
        let work = move |files: &mut Files, permit: &Permit| {
            permit.claim((0, directory), None, files)?;
            let _ = hang.map(|hang| hang.recv());
            permit.check_wanted()?;
            *files = Files { content: Some(content.to_owned()), is_new: true, ..Files::default() };
            Ok(Some(Job::default()))
        };
        Write { name: name.to_owned(), then: Some(format!("reload {name}")), work: Box::new(work) }
    }

    fn until(writes: &mut Writes, records: &mut Records, holds: impl Fn(&Writes, &Records) -> bool) {
        let begin = Instant::now();
        while !holds(writes, records) {
            assert!(begin.elapsed() < Duration::from_secs(60));
            std::thread::sleep(Duration::from_millis(5));
            writes.advance(records);
        }
    }

    fn has(records: &Records, name: &str, content: &str) -> bool {
        records[name].files.content.as_deref() == Some(content)
    }

    #[test]
    fn a_write_that_hangs_delays_no_other_and_is_followed_by_the_latest() {
        let (mut writes, mut records) = (Writes::default(), Records::new());
        let (hang, hangs) = mpsc::channel();
        let mut hangs = Some(hangs);
        for content in ["first", "second", "third"] {
            writes.start(
                vec![write("nfs", 1, content, hangs.take()), write("local", 2, content, None)],
                &mut records,
            );
            until(&mut writes, &mut records, |_, records| has(records, "local", content));
            assert!(!writes.awaited_by().contains("reload local"));
        }
        assert!(!writes.is_finished() && records["nfs"].files.content.is_none());

        writes.running.get_mut("nfs").unwrap().since -= WRITE_MAX;
        writes.mark(&mut records);
        assert!(!writes.mark(&mut records), "it is news only once");
        assert_eq!((records["nfs"].state, records["nfs"].why()), (State::Failed, Some(explain_hang())));
        assert!(records["nfs"].is_busy && !records["local"].is_busy && writes.awaited_by().is_empty());

        drop(hang);
        until(&mut writes, &mut records, |_, records| has(records, "nfs", "third"));
        assert!(writes.is_finished());
    }

    #[test]
    fn a_refused_entry_does_not_overtake_its_rival_in_a_later_delivery() {
        let (mut writes, mut records) = (Writes::default(), Records::new());
        records.entry("link".to_owned()).or_default().files.rival = Some("web".to_owned());
        writes.start(vec![write("link", 1, "new", None), write("web", 1, "new", None)], &mut records);
        assert!(writes.queued.contains_key("link"));
        until(&mut writes, &mut records, |writes, _| writes.is_finished());
        assert!(has(&records, "web", "new") && records["link"].state == State::Failed);
    }

    #[test]
    fn a_directory_belongs_to_the_entry_that_writes_there_until_that_is_removed() {
        let (mut writes, mut records) = (Writes::default(), Records::new());
        let (hang, hangs) = mpsc::channel();
        writes.start(vec![write("web", 1, "old", Some(hangs))], &mut records);
        until(&mut writes, &mut records, |writes, _| writes.directories.lock().contains_key("web"));
        writes.start(vec![write("web", 1, "new", None), write("link", 1, "new", None)], &mut records);
        until(&mut writes, &mut records, |_, records| records["link"].state == State::Failed);

        writes.start(vec![write("link", 1, "new", None)], &mut records);
        until(&mut writes, &mut records, |_, records| has(records, "link", "new"));
        drop(hang);
        until(&mut writes, &mut records, |writes, _| writes.has_stale_write);
        assert!(!records.contains_key("web") && !writes.is_finished());
    }
}
