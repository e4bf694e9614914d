//! The rows of the archive.

use super::{Progress, Segment, SegmentInfo, Stored};
use crate::tables::rows;

rows! {
    /// Exists once the archive has been on.
    PROGRESS: Progress = "archive";
    SEGMENTS[u64]: SegmentInfo = "archive segment/";
    /// The last segment, until all managers have its file.
    WAITING: Segment = "archive waiting";
    /// By member number.
    STORED[u64]: Stored = "archive stored/";
}
