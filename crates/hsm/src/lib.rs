//! The key of a CA: in memory, or in a PKCS#11 token such as an HSM, a smart card or a TPM.
//!
//! A PKCS#11 module has one state for the whole process. So one thread owns each module (`device`), and the settings
//! here are global. No call waits for a token without a limit, and no PIN leaves this crate (I7).

mod device;
mod encoding;
mod error;
mod key;
mod module;
mod objects;
mod pin;
mod templates;
mod uri;

use std::path::PathBuf;

use certus_pki::{Diagnostic, error_code};
use parking_lot::RwLock;
use zeroize::Zeroizing;

pub use device::close;
pub use key::{CaKey, KeyPlace, TokenKey};
pub use uri::KeyUri;

/// The message for test signatures. It is not DER, so its signature cannot pass for that of a certificate or a CRL.
pub const TRIAL_MESSAGE: &[u8] = b"certus checks this key";

/// The settings of this process.
#[derive(Clone)]
pub struct Settings {
    /// The module for URIs that name none. Without it, p11-kit's proxy offers all registered modules.
    pub module: Option<PathBuf>,
    /// The directory that remembers refused PINs, so that a restart does not try them again.
    pub state_dir: Option<PathBuf>,
    /// Asks a person for the PIN of the token with this label, if the URI has no `pin-source`.
    pub prompt: Option<Prompt>,
    /// True if the program is linked statically. Only its last crate is compiled with that knowledge.
    pub is_static: bool,
    /// True in a restore drill or a dry run, which must not generate or destroy keys of the real cluster.
    pub is_read_only: bool,
}

/// A function that asks for a PIN.
pub type Prompt = fn(&str) -> Option<Zeroizing<String>>;

static SETTINGS: RwLock<Settings> = RwLock::new(Settings {
    module: None,
    state_dir: None,
    prompt: None,
    is_static: false,
    is_read_only: false,
});

/// Changes the settings of this process.
pub fn configure(change: impl FnOnce(&mut Settings)) {
    change(&mut SETTINGS.write());
}

/// Returns an error that lasts until a person changes the URI or the token.
fn unusable(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::HARDWARE_KEY, message)
}

/// Returns an error that may end by itself.
fn unavailable(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::HARDWARE_UNAVAILABLE, message)
}
