//! Sums up the hours of the access log, and finds those in which calls may be missing.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use certus_client::view::calls::{
    NO_REPORTS, PARTIAL as IS_PARTIAL, UNFINISHED as IS_UNFINISHED, add, is_caller,
};
use certus_pki::UnixTime;
use certus_pki::defaults::ACCESS_LOG_KEPT;
use certus_wire::traffic::{HOUR_SECS, hour_of};
use certus_wire::v1;

use super::AccessLog;
use super::hour::{Cells, HourFile, PARTIAL, Process, UNFINISHED};

/// A page ends after the hour that exceeds one of these.
const PAGE_ROWS: usize = 50_000;
const PAGE_TIME: Duration = Duration::from_secs(1);
/// The time after the end of an hour in which a worker finishes it.
const FINISHED_WITHIN_SECS: i64 = 30;
/// The most workers that one gap names.
const WORKERS_MAX: usize = 20;

/// The rows of a page.
#[derive(Default)]
struct Rows {
    /// A number for each text of all hours.
    numbers: HashMap<String, u32>,
    /// By the hour, and the numbers of the worker, service, listener, caller and the caller's services.
    rows: HashMap<(Option<i64>, [u32; 5]), v1::CallRow>,
}

impl AccessLog {
    /// Returns one page. `is_connected` takes the id of a worker. Blocks.
    pub fn query(
        &self,
        request: &v1::ListCallsRequest,
        is_connected: impl Fn(&str) -> bool,
        now: UnixTime,
    ) -> v1::CallList {
        let (began, mut list, mut rows) = (Instant::now(), v1::CallList::default(), Rows::default());
        let mut others = BTreeSet::new();
        let first = hour_of(request.since.max(now.minus(ACCESS_LOG_KEPT).secs()));
        for start in (first..request.until.min(now.secs() + 1)).step_by(HOUR_SECS as usize) {
            if start > first && (rows.rows.len() > PAGE_ROWS || began.elapsed() > PAGE_TIME) {
                list.next = Some(start);
                break;
            }
            let Ok(Some(file)) = self.load(start) else {
                // The other managers then send a damaged file again.
                self.with_digests(|digests| {
                    digests.contains_key(&start)
                        && matches!(self.load(start), Ok(None))
                        && digests.remove(&start).is_some()
                });
                list.gaps.push(v1::CallGap {
                    hour: start,
                    reason: NO_REPORTS.to_owned(),
                    workers: Vec::new(),
                });
                continue;
            };
            rows.add(&file, request);
            for process in file
                .processes
                .iter()
                .filter(|one| is_at_node(&file, one, request) && serves(&file, one, request))
            {
                list.has_listener = true;
                let is_other = |sum: &Cells| file.name(sum[0]).is_empty() && !file.name(sum[2]).is_empty();
                if !request.service.is_empty()
                    && others.len() < WORKERS_MAX
                    && process.sums().iter().any(is_other)
                {
                    others.insert(file.name(process.worker).to_owned());
                }
            }
            list.gaps.extend(gaps(&file, request, &is_connected, now));
        }
        list.rows = rows.rows.into_values().collect();
        list.notes.extend(others.iter().map(|id| {
            format!("the replica {id} also had calls at a listener without `service`; see worker/{id}")
        }));
        list.notes.extend(
            self.fault
                .lock()
                .iter()
                .map(|fault| format!("the newest calls may be missing: a manager {fault}")),
        );
        list
    }
}

impl Rows {
    fn add(&mut self, file: &HourFile, request: &v1::ListCallsRequest) {
        let mut numbers = vec![None; file.names.len()];
        let mut number = |place: u64| {
            let Some(known) = usize::try_from(place).ok().and_then(|place| numbers.get_mut(place)) else {
                return 0;
            };
            *known.get_or_insert_with(|| {
                let next = self.numbers.len() as u32 + 1;
                *self.numbers.entry(file.name(place).to_owned()).or_insert(next)
            })
        };
        let hour = request.hourly.then_some(file.start);
        for process in file.processes.iter().filter(|process| is_at_node(file, process, request)) {
            for &[service, listener, caller, member_of, connections, first, last] in process.sums() {
                let name = |place| file.name(place);
                let is_wanted = (request.service.is_empty() || name(service) == request.service)
                    && !name(caller).is_empty()
                    && (request.caller.is_empty()
                        || is_caller(&request.caller, name(caller), name(member_of))
                        || request.aliases.iter().any(|alias| alias == name(caller)));
                if !is_wanted {
                    continue;
                }
                let worker = (name(service).is_empty() || !request.node.is_empty()).then_some(process.worker);
                let key = [
                    worker.map_or(0, &mut number),
                    number(service),
                    number(listener),
                    number(caller),
                    number(member_of),
                ];
                let new = v1::CallSum {
                    connections,
                    first_at: file.time(first),
                    last_at: file.time(last),
                    ..Default::default()
                };
                let row = self.rows.entry((hour, key)).or_insert_with(|| {
                    let [service, listener, caller, member_of] =
                        [service, listener, caller, member_of].map(|place| name(place).to_owned());
                    let sum =
                        v1::CallSum { service, listener, caller, member_of, connections: 0, ..new.clone() };
                    v1::CallRow {
                        hour,
                        node: worker.map(name).unwrap_or_default().to_owned(),
                        sum: Some(sum),
                    }
                });
                add(row.sum.get_or_insert_default(), &new);
            }
        }
    }
}

fn is_at_node(file: &HourFile, process: &Process, request: &v1::ListCallsRequest) -> bool {
    request.node.is_empty() || file.name(process.worker).eq_ignore_ascii_case(&request.node)
}

fn serves(file: &HourFile, process: &Process, request: &v1::ListCallsRequest) -> bool {
    request.service.is_empty() || process.sums().iter().any(|sum| file.name(sum[0]) == request.service)
}

/// Returns the gaps of the workers that `request` concerns.
fn gaps(
    file: &HourFile,
    request: &v1::ListCallsRequest,
    is_connected: impl Fn(&str) -> bool,
    now: UnixTime,
) -> Vec<v1::CallGap> {
    let is_over = now.secs() > file.start + HOUR_SECS + FINISHED_WITHIN_SECS;
    let (mut unfinished, mut partial) = (BTreeSet::new(), BTreeSet::new());
    for (place, process) in
        file.processes.iter().enumerate().filter(|(_, one)| is_at_node(file, one, request))
    {
        let worker = file.name(process.worker);
        // The processes of a worker are adjacent, the newest last.
        let is_replaced = || file.processes.get(place + 1).is_some_and(|next| next.worker == process.worker);
        let serves = || serves(file, process, request);
        // A process that was cut short, or that has told nothing, may have had any service.
        let has_only_listeners =
            || !process.sums().is_empty() && process.sums().iter().all(|sum| file.name(sum[2]).is_empty());
        match process.state {
            PARTIAL if serves() || !has_only_listeners() => _ = partial.insert(worker),
            UNFINISHED if (is_over || is_replaced() || !is_connected(worker)) && serves() => {
                _ = unfinished.insert(worker)
            }
            _ => {}
        }
    }
    let gap = |(reason, workers): (&str, BTreeSet<&str>)| {
        let workers = Vec::from_iter(workers.into_iter().take(WORKERS_MAX).map(str::to_owned));
        (!workers.is_empty()).then(|| v1::CallGap { hour: file.start, reason: reason.to_owned(), workers })
    };
    [(IS_UNFINISHED, unfinished), (IS_PARTIAL, partial)].into_iter().filter_map(gap).collect()
}
