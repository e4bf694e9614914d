//! Waits until other programs have loaded the CRLs of the issuers or the root that a command has made.

use std::time::{Duration, Instant};

use certus_client::operator::ManagerClient;
use certus_wire::v1;

use crate::context::Context;

/// The state of a root that waits.
pub const HELD: &str = "signs once applications have loaded its CRL";
/// How long a command without `--timeout` waits. The managers go on without it.
const WAIT_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

/// Waits until the new root signs. Returns the epoch from which it does; `None` if it still waits.
pub async fn wait_for_root(
    context: &Context,
    managers: &ManagerClient,
    timeout: Duration,
) -> Option<v1::Epoch> {
    let is_held =
        |status: &v1::ClusterStatus| status.rotation.as_ref().is_some_and(|rotation| rotation.is_held);
    wait(context, managers, timeout, is_held).await.filter(|status| !is_held(status))?.epoch
}

/// Waits until new issuers sign, and names the programs that will refuse them. `before` is the status before the change.
pub async fn wait_for_issuers(context: &Context, managers: &ManagerClient, before: &[v1::Authority]) {
    let has_new = |status: &v1::ClusterStatus| status.issuers.iter().any(|issuer| !before.contains(issuer));
    let status =
        wait(context, managers, WAIT_MAX, |status| has_new(status) && awaited(status).is_some()).await;
    if status.as_ref().is_some_and(has_new)
        && let Some(programs) = managers.programs_away().await.ok().flatten().as_ref().and_then(listed)
    {
        context.terminal.note(&format!(
            "if these applications check CRLs, they refuse certificates of the new intermediate CAs until their workers reconnect: {programs}"
        ));
    }
}

/// Polls the status while it `is_waiting`, and returns the last one. The change is made, so a failed call is no error.
async fn wait(
    context: &Context,
    managers: &ManagerClient,
    timeout: Duration,
    is_waiting: impl Fn(&v1::ClusterStatus) -> bool,
) -> Option<v1::ClusterStatus> {
    let since = Instant::now();
    let mut has_told = false;
    loop {
        let status = managers.status().await.ok()?;
        if !is_waiting(&status) {
            return Some(status);
        }
        let programs = awaited(&status)
            .map_or_else(|| "applications".to_owned(), |workers| format!("applications on {workers}"));
        if since.elapsed() >= timeout {
            context.terminal.note(&format!(
                "{programs} have not loaded the new CRLs yet; the change takes effect by itself once they have: certus cluster status"
            ));
            return Some(status);
        }
        if !std::mem::replace(&mut has_told, true) && !context.terminal.json() {
            context.terminal.info("waiting until applications have loaded the new CRLs");
        }
        tokio::time::sleep(POLL).await;
    }
}

fn awaited(status: &v1::ClusterStatus) -> Option<String> {
    listed(status.outstanding.as_ref()?.lists_awaited.as_ref()?)
}

fn listed(v1::Names { count, names }: &v1::Names) -> Option<String> {
    let more = if *count > names.len() as u64 { format!(", … {count} in all") } else { String::new() };
    (*count > 0).then(|| format!("{}{more}", certus_pki::escape::line(&names.join(", "))))
}
