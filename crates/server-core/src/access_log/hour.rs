//! One hour of the access log: how reports merge, and its file.
//!
//! A file is eight bytes of the SHA-256 of the rest, and then a [`HourFile`]. Equal sums give equal bytes.

use std::collections::{BTreeMap, HashMap};

use certus_pki::Sha256;
use certus_pki::defaults::ACCESS_LOG_HOUR_BYTES_MAX;
use certus_wire::traffic::HOUR_SECS;
use certus_wire::v1;
use prost::Message;

/// The states of a [`Process`]. A merge keeps the larger one.
pub(super) const UNFINISHED: u32 = 0;
const FINAL: u32 = 1;
pub(super) const PARTIAL: u32 = 2;

/// The numbers of one sum: the places in `names` of its service, listener, caller and the caller's services; then its
/// connections, and the seconds from the start of the hour to its first and last one.
pub(super) type Cells = [u64; 7];

/// The persisted form. Its tags never change.
#[derive(Message)]
pub(super) struct HourFile {
    #[prost(int64, tag = "1")]
    pub(super) start: i64,
    /// Each text once.
    #[prost(string, repeated, tag = "2")]
    pub(super) names: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    pub(super) processes: Vec<Process>,
}

/// The sums of one process of a worker.
#[derive(Message)]
pub(super) struct Process {
    /// The place of the worker's id in `names`.
    #[prost(uint64, tag = "1")]
    pub(super) worker: u64,
    #[prost(uint64, tag = "2")]
    pub(super) run: u64,
    #[prost(uint32, tag = "3")]
    pub(super) state: u32,
    #[prost(uint64, repeated, tag = "4")]
    cells: Vec<u64>,
}

impl Process {
    pub(super) fn sums(&self) -> &[Cells] {
        self.cells.as_chunks().0
    }
}

impl HourFile {
    /// Returns `None` if the file is damaged.
    pub(super) fn open(bytes: &[u8]) -> Option<HourFile> {
        let (head, rest) = bytes.split_first_chunk()?;
        HourFile::decode(rest).ok().filter(|_| u64::from_be_bytes(*head) == digest(rest))
    }

    pub(super) fn name(&self, place: u64) -> &str {
        usize::try_from(place).ok().and_then(|place| self.names.get(place)).map_or("", String::as_str)
    }

    /// Returns the time of a cell.
    pub(super) fn time(&self, secs: u64) -> i64 {
        self.start + secs.min(HOUR_SECS.cast_unsigned() - 1).cast_signed()
    }
}

fn digest(bytes: &[u8]) -> u64 {
    Sha256::of(bytes).as_bytes().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// An hour while it is changed.
pub(super) struct Hour {
    start: i64,
    /// The state and the sums of each worker and run.
    processes: BTreeMap<(String, u64), (u32, Sums)>,
}

type Sums = BTreeMap<[String; 4], [u64; 3]>;

impl Hour {
    pub(super) fn new(start: i64) -> Hour {
        Hour { start, processes: BTreeMap::new() }
    }

    pub(super) fn merge_report(&mut self, worker: &str, report: &v1::CallReport) {
        let state = if report.is_partial {
            PARTIAL
        } else if report.is_final {
            FINAL
        } else {
            UNFINISHED
        };
        let start = self.start;
        let secs = |at: i64| at.saturating_sub(start).clamp(0, HOUR_SECS - 1).cast_unsigned();
        let sums = report.sums.iter().map(|sum| {
            let names = [&sum.service, &sum.listener, &sum.caller, &sum.member_of].map(String::clone);
            (names, [sum.connections, secs(sum.first_at), secs(sum.last_at)])
        });
        self.merge(worker, report.run, state, sums);
    }

    pub(super) fn merge_file(&mut self, file: &HourFile) {
        for process in &file.processes {
            let sums =
                process.sums().iter().map(|&[service, listener, caller, member_of, ref numbers @ ..]| {
                    (
                        [service, listener, caller, member_of].map(|place| file.name(place).to_owned()),
                        *numbers,
                    )
                });
            self.merge(file.name(process.worker), process.run, process.state, sums);
        }
    }

    fn merge(
        &mut self,
        worker: &str,
        run: u64,
        state: u32,
        sums: impl Iterator<Item = ([String; 4], [u64; 3])>,
    ) {
        let (known_state, known) = self.processes.entry((worker.to_owned(), run)).or_default();
        *known_state = state.max(*known_state);
        for (names, new @ [connections, first, last]) in sums {
            let old = known.entry(names).or_insert(new);
            *old = [connections.max(old[0]), first.min(old[1]), last.max(old[2])];
        }
    }

    /// Returns the digest and the bytes of the file. While it is too large, the workers with the most sums lose some.
    pub(super) fn into_file(mut self) -> (u64, Vec<u8>) {
        loop {
            let encoded = self.encode();
            if encoded.len() + size_of::<u64>() <= ACCESS_LOG_HOUR_BYTES_MAX {
                let digest = digest(&encoded);
                return (digest, [&digest.to_be_bytes(), &encoded[..]].concat());
            }
            self.shrink();
        }
    }

    /// Counts by worker, so that one with many processes displaces no other.
    fn shrink(&mut self) {
        let mut sizes = BTreeMap::<String, usize>::new();
        self.processes
            .iter()
            .for_each(|((worker, _), (_, sums))| *sizes.entry(worker.clone()).or_default() += 1 + sums.len());
        let size_max = sizes.values().max().map_or(0, |largest| largest * 7 / 8);
        let mut room = 0;
        self.processes.retain(|(worker, _), (state, sums)| {
            // The first process of a worker takes the mark, because it stays longest.
            if let Some(size) = sizes.remove(worker) {
                room = size_max;
                *state = if size > size_max { PARTIAL } else { *state };
            }
            let Some(left) = room.checked_sub(1) else { return false };
            while sums.len() > left {
                sums.pop_last();
            }
            room = left - sums.len();
            true
        });
    }

    fn encode<'a>(&'a self) -> Vec<u8> {
        let (mut names, mut places) = (Vec::new(), HashMap::new());
        let mut place = |name: &'a String| {
            *places.entry(name).or_insert_with(|| {
                names.push(name.clone());
                names.len() as u64 - 1
            })
        };
        let process = |((worker, run), (state, sums)): (&'a (String, u64), &'a (u32, Sums))| Process {
            worker: place(worker),
            run: *run,
            state: *state,
            cells: sums
                .iter()
                .flat_map(|(names, numbers)| names.each_ref().map(&mut place).into_iter().chain(*numbers))
                .collect(),
        };
        let processes = self.processes.iter().map(process).collect();
        HourFile { start: self.start, names, processes }.encode_to_vec()
    }
}
