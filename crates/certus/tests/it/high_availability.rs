//! Faults in clusters of several manager processes: no acknowledged change is lost, and the others continue.
//!
//! The managers run the binary. Their clients are library clients in this process, the command line and a worker.

mod approval;
mod archive;
mod corruption;
mod crash;
mod diagnostics;
mod expired_managers;
mod full_disk;
mod keys_at_rest;
mod life_cycle;
mod long_life;
mod lost_manager;
mod membership;
mod new_issuers;
mod no_quorum;
mod partition;
mod paused;
mod recovery;
mod removal;
mod restored_data;
mod retirement;
mod root_rotation;
mod unavailable_manager;
mod upgrade;
