//! Imports the CA of another tool: its certificates, revocations and keys. The source is only read.
//!
//! `source` finds the files, `authorities` the CAs in them, and `history` what these CAs have issued and
//! revoked. `write` adds the missing parts to a CA directory, unless an `origin` has a gap.

mod authorities;
mod history;
pub(crate) mod origin;
mod source;
mod write;

use certus_pki::{Certificate, Diagnostic, UnixTime, error_code};

pub use history::History;
pub use origin::{Gap, Origin};
pub use source::Source;

use crate::ledger::Issued;

/// The maximum number of roots, unusable files or certificates that a report names.
const NAMED_MAX: usize = 20;

/// A progress callback. It receives the current step, the number of finished objects, and their total.
pub type Progress<'a> = &'a mut dyn FnMut(&str, usize, usize);

/// The result of an import, or of its dry run.
#[derive(Default)]
pub struct Imported {
    /// The root, and the issuers below it.
    pub authorities: Vec<ImportedCa>,
    /// The certificates of the source that do not become CAs of the directory.
    pub certificates: usize,
    /// The certificates that the directory did not have.
    pub new_certificates: usize,
    /// The number of certificates that only a database names.
    pub without_file: usize,
    /// The revocations of the source.
    pub revoked: usize,
    /// The revocations that the directory did not have.
    pub new_revoked: usize,
    /// The revocations of unexpired certificates that are in no CRL of the source.
    pub unlisted: usize,
    /// The number of revocations whose certificate is known only from a CRL.
    pub only_listed: usize,
    /// The number of valid certificates without alternative names.
    pub without_names: usize,
    /// The first few of those certificates.
    pub first_without_names: Vec<Issued>,
    /// The number of valid certificates that share their issuer and serial number with another.
    pub sharing_serial: usize,
    /// The first few of those certificates.
    pub first_sharing_serial: Vec<Issued>,
    /// The number of serial numbers without a certificate that count for several CAs.
    pub at_several_cas: usize,
    /// The first few certificates that an earlier import has revoked, and the source has not.
    pub wrongly_revoked: Vec<String>,
    /// The first few revocations that only an earlier version of a database has.
    pub only_in_copies: Vec<String>,
    /// The first few certificates that were renewed here, and are revoked because their predecessors are.
    pub revoked_renewals: Vec<String>,
    /// The origin of the revocations of each CA.
    pub origins: Vec<Origin>,
    /// thisUpdate and nextUpdate of the source's longest-lived CRL.
    pub longest_list: Option<(UnixTime, UnixTime)>,
    /// True if the directory could sign before.
    pub had_key: bool,
    /// True if a cluster has adopted the directory's CA.
    pub is_adopted: bool,
    /// The items that were left out, with the reason.
    pub left_out: Vec<String>,
}

/// A CA of the directory after an import.
pub struct ImportedCa {
    /// The CA's certificate.
    pub certificate: Certificate,
    /// The CA's file, relative to the directory.
    pub file: String,
    /// The state of the CA's key.
    pub key: KeyState,
    /// True if the source has revoked this CA.
    pub is_revoked: bool,
    /// True if the import created this CA, because the source's issuer is short-lived.
    pub is_created: bool,
}

/// The state of an imported CA's key in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyState {
    /// The directory has the key.
    Present,
    /// The directory has the key, encrypted.
    Encrypted,
    /// The directory does not have the key.
    Absent,
}

fn unusable(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::IMPORT, message)
}
