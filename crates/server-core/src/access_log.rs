//! The access log: the hourly sums of the workers' calls, in one file for each hour, outside the Raft log.
//!
//! Sums only grow, so every manager merges the reports of its workers and the files of the others, in any order
//! (docs/internals/decisions/0043-access-log.md).

mod hour;
mod query;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use crate::state::group::Managers;
use crate::state::manager_clients::ManagerClient;
use certus_os::files::replace::{Replacement, SECRET_MODE, remove_if_exists};
use certus_pki::defaults::{ACCESS_LOG_KEPT, UNSENT_CALLS_KEPT, UNSENT_CALLS_MAX};
use certus_pki::{NodeId, UnixTime};
use certus_runtime::blocking;
use certus_wire::traffic::{HOUR_SECS, bound_sum, hour_of};
use certus_wire::v1;
use parking_lot::Mutex;
use tracing::warn;

use hour::{Hour, HourFile};

/// The folder in a manager's directory.
const FOLDER: &str = "access-log";
/// How often reports are stored, and after how many such turns the other managers are asked.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
const SAVES_PER_COPY: u32 = 3;
/// A reply to another manager ends after the file that exceeds this.
const COPIED_BYTES: usize = 256 << 10;
const COPIED_WITHIN: Duration = Duration::from_secs(20);

/// The access log of one manager.
pub struct AccessLog {
    folder: PathBuf,
    /// The reports that are not stored yet, by worker.
    unsaved: Mutex<HashMap<NodeId, Unsaved>>,
    /// The digest of each hour's file; `None` until the folder is read. Held during each write.
    digests: Mutex<Option<BTreeMap<i64, u64>>>,
    /// The error of the last write, if it has failed.
    fault: Mutex<Option<String>>,
}

#[derive(Default)]
struct Unsaved {
    reports: Vec<v1::CallReport>,
    /// The number of the reports and their sums.
    size: usize,
}

impl AccessLog {
    pub fn new(manager_dir: &Path) -> AccessLog {
        let folder = manager_dir.join(FOLDER);
        AccessLog { folder, unsaved: Mutex::default(), digests: Mutex::default(), fault: Mutex::default() }
    }

    /// Takes the reports of a worker. It speaks only for the services in `member_of`, and for recent hours.
    pub fn record(&self, worker: &NodeId, member_of: &[&str], reports: Vec<v1::CallReport>, now: UnixTime) {
        let recent = now.minus(UNSENT_CALLS_KEPT).secs() - HOUR_SECS..=now.secs() + HOUR_SECS;
        let mut all = self.unsaved.lock();
        let own = all.entry(worker.clone()).or_default();
        for mut report in reports {
            report.sums.iter_mut().for_each(bound_sum);
            report
                .sums
                .iter_mut()
                .filter(|sum| !member_of.contains(&&*sum.service))
                .for_each(|sum| sum.service.clear());
            report.hour = hour_of(report.hour);
            if !recent.contains(&report.hour) {
                report = partial(report.run, now);
            }
            own.size += 1 + report.sums.len();
            match own.reports.last_mut() {
                Some(last) if own.size > 2 * UNSENT_CALLS_MAX => last.is_partial = true,
                _ => own.reports.push(report),
            }
        }
    }

    /// Notes that a worker of an earlier release has calls that it does not count.
    pub fn record_gap(&self, worker: &NodeId, now: UnixTime) {
        self.record(worker, &[], vec![partial(0, now)], now);
    }

    /// Stores the reports and copies from the other managers, until this one stops.
    pub async fn keep(&self, managers: &Managers) {
        for turn in (0..SAVES_PER_COPY).cycle() {
            tokio::time::sleep(SAVE_INTERVAL).await;
            blocking(|| self.save());
            if turn != 0 {
                continue;
            }
            let mut before = Some(i64::MAX);
            while let Some(time) = before {
                before = self.copy(managers, time, COPIED_WITHIN).await.0;
            }
            // A clock that has jumped ahead would delete everything.
            if managers.state.check_clock().is_ok() {
                blocking(|| self.delete_old(managers.state.now()));
            }
        }
    }

    /// Merges the other managers' hours before a time. Returns where to go on, and the managers that did not answer.
    pub async fn copy(
        &self,
        managers: &Managers,
        before: i64,
        within: Duration,
    ) -> (Option<i64>, Vec<String>) {
        let request = blocking(|| self.request(before));
        let call = |mut client: ManagerClient| {
            let request = request.clone();
            async move { client.call_hours(request).await }
        };
        let (replies, missing) = managers.request_except(&[], call, within).await;
        let now = managers.state.now();
        blocking(|| replies.iter().for_each(|reply| self.adopt(reply, now)));
        let oldest = now.minus(ACCESS_LOG_KEPT).secs();
        let next =
            replies.iter().filter_map(|reply| reply.next).filter(|next| (oldest..before).contains(next));
        (next.max(), missing)
    }

    fn request(&self, before: i64) -> v1::CallHoursRequest {
        self.save();
        let (hours, digests) =
            self.with_digests(|own| own.range(..before).map(|(hour, digest)| (*hour, *digest)).unzip());
        v1::CallHoursRequest { hours, digests, before }
    }

    /// Answers another manager. Blocks.
    pub fn differing(&self, request: &v1::CallHoursRequest) -> v1::CallHourList {
        let theirs: HashMap<_, _> = request.hours.iter().zip(&request.digests).collect();
        let own = self.request(request.before);
        let differing =
            own.hours.iter().zip(&own.digests).filter(|(hour, digest)| theirs.get(hour) != Some(digest));
        let (mut list, mut bytes) = (v1::CallHourList::default(), 0);
        for (hour, _) in differing.rev() {
            if bytes > COPIED_BYTES {
                list.next = Some(hour + HOUR_SECS);
                break;
            }
            list.files.extend(fs::read(self.path(*hour)).ok().inspect(|file| bytes += file.len()));
        }
        list
    }

    fn adopt(&self, reply: &v1::CallHourList, now: UnixTime) {
        let kept = hour_of(now.minus(ACCESS_LOG_KEPT).secs())..=now.secs() + HOUR_SECS;
        for file in reply
            .files
            .iter()
            .filter_map(|bytes| HourFile::open(bytes))
            .filter(|file| kept.contains(&file.start))
        {
            self.change(hour_of(file.start), |hour| hour.merge_file(&file));
        }
    }

    /// Stores the reports. Those that cannot be stored wait for the next time. Blocks.
    pub fn save(&self) {
        // Taken first, so that no query passes the reports that another thread is storing.
        let mut digests = self.digests.lock();
        let mut by_hour: BTreeMap<i64, Vec<_>> = BTreeMap::new();
        for (worker, Unsaved { reports, .. }) in std::mem::take(&mut *self.unsaved.lock()) {
            reports
                .into_iter()
                .for_each(|report| by_hour.entry(report.hour).or_default().push((worker.clone(), report)));
        }
        for (start, reports) in by_hour {
            let merge = |hour: &mut Hour| {
                reports.iter().for_each(|(worker, report)| hour.merge_report(worker.as_str(), report))
            };
            if !self.write(digests.get_or_insert_with(|| self.read_digests()), start, merge) {
                let mut unsaved = self.unsaved.lock();
                for (worker, report) in reports {
                    let own = unsaved.entry(worker).or_default();
                    own.size += 1 + report.sums.len();
                    own.reports.push(report);
                }
            }
        }
    }

    fn change(&self, start: i64, change: impl FnOnce(&mut Hour)) {
        self.with_digests(|digests| self.write(digests, start, change));
    }

    /// Changes the file of an hour. Returns false if that has failed.
    fn write(&self, digests: &mut BTreeMap<i64, u64>, start: i64, change: impl FnOnce(&mut Hour)) -> bool {
        let path = self.path(start);
        let written = self.load(start).and_then(|before| {
            let mut hour = Hour::new(start);
            before.iter().for_each(|file| hour.merge_file(file));
            change(&mut hour);
            let (digest, bytes) = hour.into_file();
            if before.is_none() || digests.get(&start) != Some(&digest) {
                fs::create_dir_all(&self.folder)?;
                Replacement::by_only_writer(&path).write(&bytes, SECRET_MODE)?;
                digests.insert(start, digest);
            }
            Ok(())
        });
        let fault = written.err().map(|error| format!("cannot write {}: {error}", path.display()));
        if let (None, Some(fault)) = (std::mem::replace(&mut *self.fault.lock(), fault.clone()), &fault) {
            warn!(fault, "the access log is not stored");
        }
        fault.is_none()
    }

    /// Returns `None` if the file is absent or damaged.
    fn load(&self, start: i64) -> io::Result<Option<HourFile>> {
        match fs::read(self.path(start)) {
            Ok(bytes) => Ok(HourFile::open(&bytes).filter(|file| file.start == start)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn delete_old(&self, now: UnixTime) {
        let oldest = hour_of(now.minus(ACCESS_LOG_KEPT).secs());
        self.with_digests(|own| {
            own.retain(|start, _| *start >= oldest || remove_if_exists(&self.path(*start)).is_err())
        });
    }

    fn with_digests<T>(&self, act: impl FnOnce(&mut BTreeMap<i64, u64>) -> T) -> T {
        act(self.digests.lock().get_or_insert_with(|| self.read_digests()))
    }

    fn read_digests(&self) -> BTreeMap<i64, u64> {
        let digest = |entry: fs::DirEntry| {
            let start = entry.file_name().to_str()?.strip_suffix(".calls")?.parse().ok()?;
            let mut head = [0; 8];
            fs::File::open(entry.path()).and_then(|mut file| file.read_exact(&mut head)).ok()?;
            Some((start, u64::from_be_bytes(head)))
        };
        fs::read_dir(&self.folder).into_iter().flatten().flatten().filter_map(digest).collect()
    }

    fn path(&self, start: i64) -> PathBuf {
        self.folder.join(format!("{start}.calls"))
    }
}

/// Returns a report which says that calls of the current hour are missing.
fn partial(run: u64, now: UnixTime) -> v1::CallReport {
    v1::CallReport { hour: hour_of(now.secs()), run, is_partial: true, ..Default::default() }
}
