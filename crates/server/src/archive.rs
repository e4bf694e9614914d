//! This manager's copy of the archive. `certus_ca::archive` decides what goes into it.

pub(crate) mod audit;
pub(crate) mod files;

use std::time::Duration;

use certus_ca::LifeCycleCommand;
use certus_ca::archive::{self, ArchiveStep, SegmentInfo};
use certus_pki::{Diagnostic, Sha256, error_code};
use certus_raft::storage::blocking;
use certus_runtime::metrics::SideTask;
use certus_wire::v1;
use tracing::{info, warn};

use self::files::Files;
use crate::context::ManagerContext;

/// How often a manager looks for a step. Most days have a few.
const IDLE_PAUSE: Duration = Duration::from_secs(2);
/// The pause for [`BUSY_LOOKS`] looks after a step, because the other managers' steps follow at once.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
const BUSY_LOOKS: u32 = 40;
/// The number of files that a manager copies before it records its progress.
const COPIED_AT_ONCE: usize = 100;
/// The time for another manager to send a file.
const SENT_WITHIN: Duration = Duration::from_secs(60);

/// Stores the segments that this manager lacks, and cuts new ones while it leads; runs until the manager stops.
pub(crate) async fn run(context: &ManagerContext) {
    let (mut busy_looks, mut is_failing) = (0, false);
    loop {
        tokio::time::sleep(if busy_looks > 0 { BUSY_PAUSE } else { IDLE_PAUSE }).await;
        let step = take_step(context).await;
        busy_looks = if matches!(step, Ok(true)) { BUSY_LOOKS } else { busy_looks.saturating_sub(1) };
        if let Some(why) = step.as_ref().err().filter(|_| !is_failing) {
            warn!(explanation = %why, hint = why.hint, "the archive waits; its records stay in the database");
        }
        is_failing = step.is_err();
        context.node_metrics.task_failing(SideTask::Archive, is_failing);
    }
}

/// Returns true if a step was due.
async fn take_step(context: &ManagerContext) -> Result<bool, Diagnostic> {
    let state = &context.state;
    let (lacking, is_cut_due) = state.read(|view| {
        let own = archive::stored_by_managers(view)?.into_iter().find(|(node, _)| *node == context.identity);
        let lacking = archive::segments_after(view, own.map_or(u64::MAX, |(_, through)| through));
        let lacking = lacking.take(COPIED_AT_ONCE).collect::<Result<Vec<_>, _>>()?;
        Ok((lacking, state.replica.leads() && archive::is_cut_due(view, state.now())?))
    })?;
    for segment in &lacking {
        store(context, segment).await?;
    }
    let step = match lacking.last() {
        Some(last) => ArchiveStep::Stored(last.number),
        None if is_cut_due && state.check_clock().is_ok() => ArchiveStep::Cut,
        None => return Ok(false),
    };
    state.propose(&LifeCycleCommand::Archive { step, by: context.identity.clone() }.into()).await?;
    Ok(true)
}

/// Writes the file of a segment, unless every other manager says that its own copy was moved away.
async fn store(context: &ManagerContext, segment: &SegmentInfo) -> Result<(), Diagnostic> {
    let files = Files::of(&context.dir);
    let own = context.state.scan(|view| Ok(files.encoded(view, segment)))?;
    let encoded = match own {
        Ok(Some(encoded)) => Some(encoded),
        Ok(None) | Err(_) => fetch(context, segment).await?,
    };
    let Some(encoded) = encoded else { return Ok(()) };
    blocking(|| files.write(segment, &encoded))?;
    info!(file = %files.path(segment).display(), "stored a file of the archive");
    Ok(())
}

/// Gets a segment from another manager. Fails if one that may have it does not send it.
async fn fetch(context: &ManagerContext, segment: &SegmentInfo) -> Result<Option<Vec<u8>>, Diagnostic> {
    let mut failed = None;
    for manager in context.managers.present()?.into_iter().filter(|manager| manager.node != context.identity)
    {
        let request = async {
            let mut client = context.state.clients()?.client(manager.member, Some(&manager.address))?;
            let reply = client.read_segment(v1::ReadSegmentRequest { number: segment.number });
            Some(tokio::time::timeout(SENT_WITHIN, reply).await.ok()?.ok()?.into_inner().encoded)
        };
        match request.await {
            Some(Some(encoded)) if Sha256::of(&encoded) == segment.hash => return Ok(Some(encoded)),
            Some(None) => {}
            Some(Some(_)) | None => failed = Some(manager.node),
        }
    }
    failed.map_or(Ok(None), |node| {
        let message = format!("{node} does not send file {} of the archive", segment.number);
        Err(Diagnostic::new(error_code::UNAVAILABLE, message).hint("start that manager, or read its log"))
    })
}

/// Returns a segment for another manager; `None` if its file is absent.
pub(crate) fn send(context: &ManagerContext, number: u64) -> Result<Option<Vec<u8>>, Diagnostic> {
    context.state.scan(|view| {
        let segment = archive::SEGMENTS.at(number).get(view)?;
        let behind = || Diagnostic::new(error_code::UNAVAILABLE, "this manager has not caught up yet");
        Ok(segment.ok_or_else(behind).and_then(|segment| Files::of(&context.dir).encoded(view, &segment)))
    })?
}
