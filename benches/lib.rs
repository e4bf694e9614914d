//! The cost of Certus, as ratios to named baselines in the same run.
//!
//! No figure is asserted, because other load on the machine changes them. Run one benchmark with `cargo bench
//! -p certus-benches -- issuance`.
