//! SSH with a real sshd and OpenSSH's clients. `.ci/nightly ssh` runs these tests with a newer OpenSSH.

mod host;
mod logins;
mod sessions;
mod setup;
