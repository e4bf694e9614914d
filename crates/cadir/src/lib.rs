//! A certificate authority in a directory of files. One format serves all layouts of file names.
//!
//! `docs/reference/ca-directory.md` describes the format. This crate reads and writes it: keys and certificates with
//! the file names of a [`Layout`], a ledger of issued certificates, a lock, and atomic transactions. It opens
//! no sockets; the caller supplies the time and serial numbers.

mod authority;
mod crl;
mod cross_sign;
mod dir;
mod disk;
mod error;
mod import;
mod index;
mod intermediate;
mod inventory;
mod issue;
mod keys;
mod layout;
mod ledger;
pub mod mesh;
mod other_tools;
mod read;
mod renew;
mod rotate;
mod signing_path;
mod transaction;
mod unrecorded;

pub use authority::certificate::{is_due_for_replacement, may_sign_lists};
pub use authority::{MadeAuthority, NewAuthority, Signing};
pub use crl::handover::{Handover, KeyStaysOut};
pub use crl::{IssuedCrl, LatestCrl, ListGap, ListLifetimes, Lists};
pub use dir::{Access, CaDir};
pub use error::CaDirError;
pub use import::{Gap, History, Imported, ImportedCa, KeyState, Origin, Progress, Source};
pub use index::{DamagedRow, IndexRow, read_index};
pub use intermediate::{NewIntermediate, Requested};
pub use inventory::revoke::PlannedRevocation;
pub use inventory::{CertStatus, Inventory, LatestList};
pub use issue::csr_names::NameSelection;
pub use issue::{Existing, LeafKey, LeafOutcome, MadeLeaf, NewLeaf, Output, Predecessor};
pub use keys::{Secrets, token_of};
pub use layout::{ALL_LISTS, LEDGER, Layout, LayoutError, Pair, Role};
pub use ledger::{BadLine, Issued, Phase, Record, Revoked};
pub use other_tools::{Tool, is_at_home, key_beside};
pub use read::{FILE_BYTES_MAX, is_open_to_others};
pub use renew::plan::{CaReplacement, PlannedRenewal, RenewalPlan, Selection, SkipReason};
pub use renew::signers::{RenewalSigners, RenewedBy};
pub use renew::{Renewal, RenewalError, Renewed};
pub use rotate::NextRoot;
pub use signing_path::SigningPath;
