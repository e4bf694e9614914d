//! Log lines about rejected clients: one a minute for each reason and network, and a count of the others.
//!
//! Local and bounded (I6): unauthenticated clients cannot fill the log. The metrics count every rejection by
//! its code.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use certus_pki::ErrorCode;
use certus_pki::defaults::REJECTION_LOG_LINES_MAX;
use certus_runtime::log_throttle::{LeftOut, LineLimits, LogThrottle};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::throttle::rate_limit::Network;

/// How late the counts of a minute can be logged.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(5);

/// Decides which rejections are logged.
pub struct RejectionLog(pub LogThrottle<(ErrorCode, Network)>);

impl Default for RejectionLog {
    fn default() -> RejectionLog {
        RejectionLog(LogThrottle::new(LineLimits {
            total: REJECTION_LOG_LINES_MAX as u32,
            ..LineLimits::default()
        }))
    }
}

impl RejectionLog {
    /// Returns true if the caller is to log this rejection. Otherwise the rejection is counted.
    pub fn should_log(&self, code: ErrorCode, from: Option<IpAddr>) -> bool {
        let network = from.map_or(Network::Others, Network::of);
        let left_out = self.0.allow_key((code, network), Instant::now());
        left_out.map(|left_out| log_counts(&left_out)).is_some()
    }

    /// Logs the counts at the end of each minute, until `stopping`.
    pub async fn log_summaries(&self, stopping: CancellationToken) {
        loop {
            tokio::select! {
                () = stopping.cancelled() => return,
                () = tokio::time::sleep(SUMMARY_INTERVAL) => {}
            }
            if let Some(left_out) = self.0.ended(Instant::now()) {
                log_counts(&left_out);
            }
        }
    }
}

fn log_counts(left_out: &LeftOut<(ErrorCode, Network)>) {
    for ((code, network), more) in &left_out.largest {
        info!(%code, %network, more, "more clients were rejected, without a log line each");
    }
    if left_out.others > 0 {
        info!(more = left_out.others, "more clients were rejected, from other networks or for other reasons");
    }
}
