//! Logs in to a token. A few wrong PINs lock it, so a PIN from a file that was refused is never tried again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use certus_os::files::modes::{make_dir, mode_of};
use certus_os::files::replace::{Replacement, SECRET_MODE};
use certus_pki::{Diagnostic, Passphrase, Sha256, error_code};
use cryptoki::error::{Error, RvError};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::TokenInfo;
use cryptoki::types::AuthPin;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::error::failed;
use crate::{KeyUri, SETTINGS, unavailable};

/// More than any token's PIN.
const FILE_BYTES_MAX: usize = 1024;
/// Longer than a login takes, and shorter than a caller waits for its first one.
const LOCKED_WITHIN: Duration = Duration::from_secs(10);
const LOCK_CHECK: Duration = Duration::from_millis(10);
const HEADING: &str =
    "# Short hashes of the PINs that a PKCS#11 token has refused. Delete this file to try them again.\n";

/// The refusals that could not be written to a file.
static UNWRITTEN: Mutex<BTreeSet<(PathBuf, String)>> = Mutex::new(BTreeSet::new());

pub(crate) fn log_in(
    session: &Session,
    user: UserType,
    token: &TokenInfo,
    uri: &KeyUri,
) -> Result<(), Diagnostic> {
    if token.user_pin_locked() {
        return Err(
            refused("the PIN of the PKCS#11 token is locked").hint("unlock it with the vendor's tool")
        );
    }
    let attempt = |pin: Option<&str>| match session.login(user, pin.map(AuthPin::from).as_ref()) {
        Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(()),
        Err(Error::Pkcs11(
            answer @ (RvError::PinIncorrect
            | RvError::PinInvalid
            | RvError::PinLenRange
            | RvError::PinLocked
            | RvError::PinExpired),
            _,
        )) => Err(refused("the PKCS#11 token refuses the PIN").fact("answer", format!("{answer:?}"))),
        Err(error) => Err(failed(error)),
    };
    match uri.text("pin-source").map(Path::new) {
        Some(file) => {
            let (pin, opened) = read(file)?;
            lock(&opened)?;
            once(token, file, &pin, || attempt(Some(pin.as_str())))
        }
        None if !token.login_required() => Ok(()),
        // The reader has a PIN pad.
        None if token.protected_authentication_path() => by_person(token, || attempt(None)),
        None => by_person(token, || {
            let prompt = SETTINGS.read().prompt;
            let warning = if token.user_pin_final_try() { " (a wrong PIN locks it)" } else { "" };
            let pin =
                prompt.and_then(|ask| ask(&format!("{}{warning}", token.label()))).ok_or_else(|| {
                    refused("the PKCS#11 token needs a PIN")
                        .hint("put it into a file of mode 0600, and add pin-source=FILE to the URI")
                })?;
            attempt(Some(&pin))
        }),
    }
}

/// Calls `attempt`, unless it has failed in this process. A second prompt looks like that for another key, and gets the
/// same wrong PIN.
fn by_person(token: &TokenInfo, attempt: impl FnOnce() -> Result<(), Diagnostic>) -> Result<(), Diagnostic> {
    static REFUSED: Mutex<BTreeMap<String, Diagnostic>> = Mutex::new(BTreeMap::new());
    if let Some(why) = REFUSED.lock().get(&name_of(token)) {
        return Err(why.clone());
    }
    attempt().inspect_err(|why| {
        if why.code == error_code::HARDWARE_PIN {
            REFUSED.lock().insert(name_of(token), why.clone());
        }
    })
}

/// Locks the PIN's file until it is closed, so that a process sees the refusal that another one has just got.
fn lock(file: &File) -> Result<(), Diagnostic> {
    let until = Instant::now() + LOCKED_WITHIN;
    // Other errors mean that the file system has no locks.
    while let Err(TryLockError::WouldBlock) = file.try_lock() {
        if Instant::now() >= until {
            return Err(unavailable("another process is still logging in with the same PIN file")
                .hint("try again in a few seconds"));
        }
        std::thread::sleep(LOCK_CHECK);
    }
    Ok(())
}

/// Calls `attempt`, unless the token has refused this PIN before. Remembers a refusal.
fn once(
    token: &TokenInfo,
    file: &Path,
    pin: &Passphrase,
    attempt: impl FnOnce() -> Result<(), Diagnostic>,
) -> Result<(), Diagnostic> {
    let refusals = Refusals::of(token);
    let blank =
        if pin.as_str().trim() == pin.as_str() { "" } else { ", whose PIN begins or ends with a blank" };
    let hint =
        format!("correct {}{blank}. If the PIN is right, delete {}", file.display(), refusals.file.display());
    let log_in_by_hand = "check the PIN, and log in once with the vendor's tool";
    if refusals.has(pin) {
        return Err(refused("the PKCS#11 token has refused this PIN, so it is not tried again").hint(hint));
    }
    if token.user_pin_final_try() {
        return Err(refused("one more wrong PIN would lock the PKCS#11 token, so none from a file is tried")
            .hint(log_in_by_hand));
    }
    // Otherwise each restart on a full disk would cost another try.
    if token.user_pin_count_low() && !refusals.can_be_written() {
        return Err(refused(
            "the PKCS#11 token has refused a PIN, and another refusal could not be remembered",
        )
        .fact("cannot write", refusals.file.display())
        .hint(log_in_by_hand));
    }
    attempt().map_err(|why| match why.code {
        error_code::HARDWARE_PIN => {
            refusals.add(pin);
            why.hint(hint)
        }
        _ => why,
    })
}

/// The PINs that one token has refused. A wrong PIN is often close to the right one, so errors show the name of the
/// file, and only its content depends on them (I7).
struct Refusals {
    file: PathBuf,
}

impl Refusals {
    fn of(token: &TokenInfo) -> Refusals {
        let name = Sha256::of(name_of(token).as_bytes()).to_string();
        let dir = SETTINGS.read().state_dir.clone().unwrap_or_default();
        Refusals { file: dir.join(format!("refused-pin-{}", &name[..8])) }
    }

    fn has(&self, pin: &Passphrase) -> bool {
        let tag = tag(pin);
        self.read().lines().any(|line| line == tag) || UNWRITTEN.lock().contains(&(self.file.clone(), tag))
    }

    fn add(&self, pin: &Passphrase) {
        if !self.write(&format!("{}{}\n", self.read(), tag(pin))) {
            UNWRITTEN.lock().insert((self.file.clone(), tag(pin)));
        }
    }

    fn can_be_written(&self) -> bool {
        self.write(&self.read())
    }

    fn read(&self) -> String {
        std::fs::read_to_string(&self.file).unwrap_or_else(|_| HEADING.to_owned())
    }

    fn write(&self, text: &str) -> bool {
        let dir = self.file.parent().filter(|dir| !dir.as_os_str().is_empty());
        dir.is_some_and(|dir| make_dir(dir).is_ok())
            && Replacement::of(&self.file).write(text.as_bytes(), SECRET_MODE).is_ok()
    }
}

fn name_of(token: &TokenInfo) -> String {
    format!("{} {}", token.serial_number(), token.label())
}

/// Returns 16 bits of the PIN's hash, which tell a corrected PIN from the wrong one.
fn tag(pin: &Passphrase) -> String {
    Sha256::of(pin.as_str().as_bytes()).to_string()[..4].to_owned()
}

fn read(path: &Path) -> Result<(Passphrase, File), Diagnostic> {
    // The error has no path: a user may have written the PIN itself there.
    let unreadable = |error| {
        refused("the file of `pin-source` cannot be read")
            .fact("because", error)
            .hint("give the path of a file with the PIN")
    };
    let file = File::open(path).map_err(unreadable)?;
    let meta = file.metadata().map_err(unreadable)?;
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * FILE_BYTES_MAX));
    (&file).take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(unreadable)?;
    let shown = path.display().to_string();
    mode_of(path, &meta).check_secret().map_err(|open| {
        open.explain_at(&shown, refused(format!("other users can read the PIN in {shown}")))
    })?;
    let pin =
        Passphrase::from_file(&bytes).ok().filter(|pin| !pin.is_empty() && bytes.len() < FILE_BYTES_MAX);
    let empty = || refused(format!("{shown} contains no PIN")).hint("write the PIN on its first line");
    Ok((pin.ok_or_else(empty)?, file))
}

fn refused(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::HARDWARE_PIN, message)
}
