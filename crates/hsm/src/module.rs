//! A loaded PKCS#11 module, with one logged-in session for each token.
//!
//! After a device has gone away, many modules fail every call until they are finalised. So after any error of the
//! device, everything is made again: context, session, login and handles.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use certus_pki::{Diagnostic, error_code};
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::slot::{Slot, TokenInfo};
use parking_lot::Mutex;

use crate::error::failed;
use crate::objects::Token;
use crate::{KeyUri, SETTINGS, pin, unavailable, unusable};

/// How often a key that fails gets a new context, while other keys of its module work.
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// More than the keys of a manager.
const FAILING_MAX: usize = 64;

/// One module of this process.
pub(crate) struct Module {
    path: PathBuf,
    /// Never unloaded: modules leave threads and exit handlers behind.
    library: Option<Pkcs11>,
    is_initialised: bool,
    tokens: BTreeMap<KeyUri, Token>,
    /// The names of `tokens`, for the threads that wait.
    open_tokens: Arc<Mutex<Vec<KeyUri>>>,
    /// The keys that have failed even with a new context, and when.
    failing: BTreeMap<KeyUri, Instant>,
}

impl Module {
    pub(crate) fn new(path: PathBuf, open_tokens: Arc<Mutex<Vec<KeyUri>>>) -> Module {
        Module {
            path,
            library: None,
            is_initialised: false,
            tokens: BTreeMap::new(),
            open_tokens,
            failing: BTreeMap::new(),
        }
    }

    /// Calls `act` with the token of `uri`. If that fails with an older context, calls it once more with a new one.
    pub(crate) fn with<T>(
        &mut self,
        uri: &KeyUri,
        mut act: impl FnMut(&mut Token) -> Result<T, Diagnostic>,
    ) -> Result<T, Diagnostic> {
        loop {
            let is_fresh = !self.is_initialised;
            let why = match self.token(uri).and_then(&mut act) {
                Ok(done) => {
                    self.failing.remove(uri);
                    return Ok(done);
                }
                Err(why) => why,
            };
            // A token that has logged out only hides its keys, so a missing key counts too.
            let may_be_stale = why.code != error_code::HARDWARE_PIN && !self.spares_others(uri, is_fresh);
            if may_be_stale {
                self.finalise();
            }
            if is_fresh || !may_be_stale {
                if is_fresh && self.failing.len() < FAILING_MAX {
                    self.failing.insert(uri.clone(), Instant::now());
                }
                return Err(why.fact("key", uri.location()).fact("module", self.path.display()));
            }
        }
    }

    /// Returns true if a new context has just not helped this key, and other keys use the present one. Each new context
    /// costs them a login.
    fn spares_others(&mut self, uri: &KeyUri, is_fresh: bool) -> bool {
        self.failing.retain(|_, since| since.elapsed() < RENEW_EVERY);
        !is_fresh && self.failing.contains_key(uri) && self.tokens.values().any(Token::has_signed)
    }

    /// Logs out of all tokens, and ends the context.
    pub(crate) fn finalise(&mut self) {
        self.tokens.clear();
        self.open_tokens.lock().clear();
        if let Some(library) = self.library.clone().filter(|_| std::mem::take(&mut self.is_initialised)) {
            // It fails if the device is gone. The next initialisation reports that.
            let _ = library.finalize();
        }
    }

    fn token(&mut self, uri: &KeyUri) -> Result<&mut Token, Diagnostic> {
        let name = uri.token();
        if !self.tokens.contains_key(&name) {
            let library = self.context()?;
            let (slot, info) = find_token(&library, uri)?;
            // A login holds for all sessions. With another one open, a wrong PIN would seem right until the next start.
            self.tokens.retain(|_, open| open.slot != slot);
            let session = if info.write_protected() {
                library.open_ro_session(slot)
            } else {
                library.open_rw_session(slot)
            };
            let session = session.map_err(failed)?;
            pin::log_in(&session, cryptoki::session::UserType::User, &info, uri)?;
            self.tokens.insert(name.clone(), Token::new(slot, session, info));
            *self.open_tokens.lock() = self.tokens.keys().cloned().collect();
        }
        Ok(self.tokens.get_mut(&name).expect("it was inserted above"))
    }

    fn context(&mut self) -> Result<Pkcs11, Diagnostic> {
        let library = self.library.clone().map_or_else(|| load(&self.path), Ok)?;
        self.library = Some(library.clone());
        if !self.is_initialised {
            match library.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)) {
                Ok(()) | Err(Error::Pkcs11(RvError::CryptokiAlreadyInitialized, _)) => {
                    self.is_initialised = true
                }
                Err(error) => return Err(failed(error).hint(CHECK_DEVICE)),
            }
        }
        Ok(library)
    }
}

const CHECK_DEVICE: &str = "check the device, and that the process has the module's variables, such as SOFTHSM2_CONF or P11_KIT_SERVER_ADDRESS";

fn load(path: &Path) -> Result<Pkcs11, Diagnostic> {
    if SETTINGS.read().is_static {
        return Err(unusable("this certus is linked statically, and cannot load a PKCS#11 module")
            .hint("use a dynamically linked certus: that of the package, or of `cargo build --release`"));
    }
    let hint = "name the vendor's library: ?module-path=FILE in the URI, or CERTUS_PKCS11_MODULE";
    let mut file = path.to_owned();
    if path.is_absolute() {
        let missing =
            |error| unusable("the PKCS#11 module cannot be found").fact("because", error).hint(hint);
        file = path.canonicalize().map_err(missing)?;
        // A key's file names the module. Its author must not get to run code as another user.
        for part in file.ancestors() {
            let meta = part.metadata().map_err(missing)?;
            // Only root is expected in the group of root.
            let others_write = if meta.gid() == 0 { 0o002 } else { 0o022 };
            let is_sticky = meta.is_dir() && meta.mode() & 0o1000 != 0;
            if ![0, certus_os::system::user_id()].contains(&meta.uid())
                || (meta.mode() & others_write != 0 && !is_sticky)
            {
                return Err(unusable("another user can replace the PKCS#11 module")
                    .fact("through", part.display())
                    .hint("let root own it, with the mode 0755"));
            }
        }
    }
    Pkcs11::new(file).map_err(|error| {
        unusable("the PKCS#11 module is not a library that can be loaded").fact("because", error).hint(hint)
    })
}

fn find_token(library: &Pkcs11, uri: &KeyUri) -> Result<(Slot, TokenInfo), Diagnostic> {
    let slots = library.get_slots_with_token().map_err(failed)?.into_iter();
    let tokens = slots.filter_map(|slot| {
        Some((slot, library.get_token_info(slot).ok().filter(TokenInfo::token_initialized)?))
    });
    let (mut matching, others): (Vec<_>, Vec<_>) = tokens.partition(|(slot, info)| {
        let reader = library.get_slot_info(*slot).ok();
        let attributes = [
            ("token", info.label()),
            ("serial", info.serial_number()),
            ("manufacturer", info.manufacturer_id()),
            ("model", info.model()),
            ("slot-id", &slot.id().to_string()),
            ("slot-description", reader.as_ref().map_or("", |reader| reader.slot_description())),
            ("slot-manufacturer", reader.as_ref().map_or("", |reader| reader.manufacturer_id())),
        ];
        attributes.iter().all(|(name, value)| {
            uri.text(name).is_none_or(|wanted| wanted == value.trim_end_matches(['\0', ' ']))
        })
    });
    let list = |tokens: &[(Slot, TokenInfo)]| {
        let named: Vec<String> = tokens
            .iter()
            .map(|(_, info)| format!("token={};serial={}", info.label(), info.serial_number()))
            .collect();
        if named.is_empty() { "none".to_owned() } else { named.join(", ") }
    };
    match matching.len() {
        1 => Ok(matching.remove(0)),
        0 => Err(unavailable("the PKCS#11 token is not there")
            .fact("tokens", list(&others))
            .hint(CHECK_DEVICE)),
        count => Err(unusable(format!("{count} PKCS#11 tokens match the URI"))
            .fact("tokens", list(&matching))
            .hint("add `serial` to the URI")),
    }
}
