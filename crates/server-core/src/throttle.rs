//! Limits on what callers can cause: a rate limit for requests, and a throttle for the log lines of
//! rejections.

pub mod rate_limit;
pub mod rejection_log;
