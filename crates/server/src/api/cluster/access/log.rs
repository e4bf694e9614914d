//! Answers from the access log.

use std::collections::{BTreeMap, HashSet};

use certus_client::view::calls::{NO_REPORTS, RESTORED};
use certus_client::view::format::{named, short_node};
use certus_pki::defaults::UNSENT_CALLS_KEPT;
use certus_pki::{Lifetime, Role};
use certus_runtime::blocking;
use certus_server_core::state::group::REPLY_WITHIN;
use certus_server_core::state::reports::sum_callers;
use certus_wire::traffic::{HOUR_SECS, hour_of};
use certus_wire::v1;
use tonic::Status;

use super::Cluster;

impl Cluster {
    pub(in crate::api::cluster) async fn calls(
        &self,
        request: &v1::ListCallsRequest,
    ) -> Result<v1::CallList, Status> {
        let context = &self.context;
        let (log, now) = (&context.access_log, context.state.now());
        let copy = async {
            // The two newest hours often differ, and may fill one reply.
            match log.copy(&context.managers, request.until, REPLY_WITHIN).await {
                (Some(next), missing) if missing.is_empty() && next > request.since => {
                    log.copy(&context.managers, next, REPLY_WITHIN).await
                }
                copied => copied,
            }
        };
        let ((next, missing), connected) = tokio::join!(copy, context.view.connected_everywhere());
        let workers = connected.keys().filter(|node| node.role == Role::Worker);
        let workers: HashSet<&str> = workers.map(|node| node.id.as_str()).collect();
        let aliases = match certus_ca::is_address(&request.caller) {
            true => context.state.scan(|view| certus_ca::clients_with_address(view, &request.caller))?,
            false => Vec::new(),
        };
        let request = &v1::ListCallsRequest {
            aliases: aliases.iter().map(ToString::to_string).collect(),
            ..request.clone()
        };
        let mut list = blocking(|| log.query(request, |id| workers.contains(id), now));
        if let Some(restore) = context.state.read(|view| certus_ca::journal::last_restore(view))? {
            // Workers repeat their recent sums, so such an hour can look whole.
            let first = hour_of(request.since.max(restore.at.minus(UNSENT_CALLS_KEPT).secs()));
            let hours = (first..list.next.unwrap_or(request.until).min(restore.at.secs() + 1))
                .step_by(HOUR_SECS as usize);
            let has_reports =
                |hour: &i64| !list.gaps.iter().any(|gap| gap.hour == *hour && gap.reason == NO_REPORTS);
            let gap = |hour| v1::CallGap { hour, reason: RESTORED.to_owned(), workers: Vec::new() };
            list.gaps.extend(Vec::from_iter(hours.filter(has_reports).map(gap)));
        }
        if next.is_some_and(|next| next > request.since) {
            list.notes.push(format!(
                "manager {} is still copying earlier hours from the others",
                context.identity.id
            ));
        }
        if !missing.is_empty() {
            let managers = named(&Vec::from_iter(missing.iter().map(|node| short_node(node))));
            list.notes.push(format!("no answer from manager {managers}, so the last calls that workers have reported there may be missing"));
        }
        let mut away = self.offline_members(&connected, &request.service)?;
        away.retain(|id| request.node.is_empty() || id.eq_ignore_ascii_case(&request.node));
        list.notes.extend(
            (!away.is_empty())
                .then(|| format!("offline now, and unable to report if still running: {}", named(&away))),
        );
        Ok(list)
    }

    /// Adds the callers in the access log of the last day. A worker's own report lacks those from before its restart.
    pub(super) fn add_last_day(&self, listeners: &mut [v1::ListenerUse]) {
        let now = self.context.state.now();
        let mut callers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut since = Some(now.minus(Lifetime::from_days(1)).secs());
        while let Some(time) = since {
            let request = v1::ListCallsRequest { since: time, until: i64::MAX, ..Default::default() };
            let page = blocking(|| self.context.access_log.query(&request, |_| true, now));
            for sum in page.rows.into_iter().filter_map(|row| row.sum).filter(|sum| !sum.service.is_empty()) {
                let caller = v1::CallerUse {
                    name: sum.caller,
                    last_at: sum.last_at,
                    recent: sum.connections,
                    ..Default::default()
                };
                callers.entry((sum.service, sum.listener)).or_default().push(caller);
            }
            since = page.next;
        }
        for listener in listeners {
            let Some(recent) = callers.get_mut(&(listener.service.clone(), listener.name.clone())) else {
                continue;
            };
            listener.callers = sum_callers([&listener.callers[..], recent].concat());
            // Replicas with another `allow` have the same callers, whose connections count once.
            recent.iter_mut().for_each(|caller| caller.recent = 0);
        }
    }
}
