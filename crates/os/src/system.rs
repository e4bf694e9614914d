//! All calls to the operating system that the standard library lacks.
//!
//! `posix` has those that are equal on every Unix. `linux` and `portable` export the same names; `build.rs`
//! selects one of the two. A fallback that cannot do its job returns an error or `None`, unless the call is only
//! an optimisation.

#[cfg(not(certus_portable))]
mod linux;
#[cfg(certus_portable)]
mod portable;
mod posix;
mod socket_path;

#[cfg(not(certus_portable))]
pub use linux::*;
#[cfg(certus_portable)]
pub use portable::*;
pub use posix::*;
pub use socket_path::SocketPath;

/// Soft resource limits of a process; `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The number of open files.
    pub files: Option<u64>,
    /// The size of a core file in bytes.
    pub core: Option<u64>,
}

/// The description of a running process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessFacts {
    /// The name of its program.
    pub name: String,
    /// Its arguments, or the title that it has given itself.
    pub command_line: String,
    /// When it started, in the system's own unit. It tells apart the processes that have had one id.
    pub started: u64,
}

/// An extended attribute of a file, such as its POSIX ACL or its SELinux label (xattr(7)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// The name, with its namespace.
    pub name: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
}

/// The maximum number of file descriptors that are sent at once. A message has room for 253 (`SCM_MAX_FD`,
/// unix(7)).
pub const DESCRIPTORS_MAX: usize = 100;
