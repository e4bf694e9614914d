//! Fits the size of appends to a member's link, so that a slow link carries heartbeats between them.

use std::time::Duration;

use crate::limits::{APPEND_BYTES_FIRST, APPEND_BYTES_MIN, HEARTBEAT, REPLICATE_BYTES};

/// The number of bytes that one append to a member carries: as much as its link transfers in about a
/// heartbeat, and more if the time is spent on latency or on the disk rather than on bandwidth.
pub(super) struct Window {
    bytes: usize,
    /// The size of the last full append, and its throughput in bytes a second.
    last: Option<(usize, f64)>,
}

/// The minimum throughput gain that justifies a larger append. If latency dominates, doubling the size
/// doubles the throughput.
const GAIN_MIN: f64 = 1.3;

impl Window {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Updates the window after an append has finished.
    pub(super) fn record(&mut self, bytes: usize, time: Duration) {
        if bytes <= self.bytes / 2 {
            // A small append does not measure the link.
            return;
        }
        let rate = bytes as f64 / time.as_secs_f64().max(0.001);
        let is_gain = match self.last.replace((bytes, rate)) {
            Some((before, then)) if bytes > before => rate > then * GAIN_MIN,
            Some((before, then)) if bytes < before => rate * GAIN_MIN < then,
            Some(_) => false,
            None => true,
        };
        if time <= HEARTBEAT || is_gain {
            self.bytes = (self.bytes * 2).min(REPLICATE_BYTES);
        } else if time > 2 * HEARTBEAT {
            self.bytes = (self.bytes / 2).max(APPEND_BYTES_MIN);
        }
    }
}

impl Default for Window {
    fn default() -> Window {
        Window { bytes: APPEND_BYTES_FIRST, last: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of successive appends, if each takes `fixed_ms` plus the time for its bytes.
    fn sizes(fixed_ms: u64, bytes_a_second: u64) -> Vec<usize> {
        let mut window = Window::default();
        let append = |_| {
            let bytes = window.bytes();
            window.record(bytes, Duration::from_millis(fixed_ms + bytes as u64 * 1_000 / bytes_a_second));
            bytes
        };
        (0..40).map(append).collect()
    }

    #[test]
    fn the_window_is_what_a_link_transfers_in_a_heartbeat() {
        let mut window = Window::default();
        window.record(100, Duration::from_millis(20));
        assert_eq!(window.bytes(), APPEND_BYTES_FIRST, "a small append does not measure the link");
        assert_eq!(sizes(1, 100_000_000)[5..], [REPLICATE_BYTES; 35]);
        for slow in [50_000, 100_000, 250_000, 400_000] {
            let settled = sizes(100, slow).split_off(10);
            assert!(settled.iter().all(|bytes| *bytes <= 256 << 10), "{slow}: {settled:?}");
        }
    }

    #[test]
    fn a_distant_member_or_a_slow_disk_receives_large_messages() {
        for fixed_ms in [250, 700, 1_500] {
            let settled = sizes(fixed_ms, 50_000_000).split_off(10);
            assert!(settled.iter().all(|bytes| *bytes >= REPLICATE_BYTES / 2), "{fixed_ms}: {settled:?}");
        }
    }
}
