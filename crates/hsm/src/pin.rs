//! Logs in to a token. A few wrong PINs lock it, so a PIN from a file that was refused is never tried again.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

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
use crate::{KeyUri, SETTINGS};

/// More than any token's PIN.
const FILE_BYTES_MAX: usize = 1024;

/// The refusals that could not be written to a file.
static UNWRITTEN: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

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
            let pin = read(file)?;
            once(token, file, &pin, || attempt(Some(pin.as_str())))
        }
        None if !token.login_required() => Ok(()),
        // The reader has a PIN pad.
        None if token.protected_authentication_path() => attempt(None),
        None => {
            let prompt = SETTINGS.read().prompt;
            let pin = prompt.and_then(|ask| ask(token.label())).ok_or_else(|| {
                refused("the PKCS#11 token needs a PIN")
                    .hint("put it into a file of mode 0600, and add pin-source=FILE to the URI")
            })?;
            attempt(Some(&pin))
        }
    }
}

/// Calls `attempt`, unless the token has refused this PIN before. Remembers a refusal.
fn once(
    token: &TokenInfo,
    file: &Path,
    pin: &Passphrase,
    attempt: impl FnOnce() -> Result<(), Diagnostic>,
) -> Result<(), Diagnostic> {
    // 16 bits tell a corrected PIN from the wrong one, and are too few to identify that.
    let named = Zeroizing::new(format!("{} {} {}", token.serial_number(), token.label(), pin.as_str()));
    let name = format!("refused-pin-{}", &Sha256::of(named.as_bytes()).to_string()[..4]);
    let dir = SETTINGS.read().state_dir.clone();
    let marker = dir.clone().unwrap_or_default().join(name);
    let hint = format!("correct {}. If the PIN is right, delete {}", file.display(), marker.display());
    if marker.exists() || UNWRITTEN.lock().contains(&marker) {
        return Err(
            refused("the PKCS#11 token has refused this PIN before, so it is not tried again").hint(hint)
        );
    }
    if token.user_pin_final_try() {
        return Err(refused("one more wrong PIN would lock the PKCS#11 token, so none from a file is tried")
            .hint("log in once with the vendor's tool"));
    }
    attempt().map_err(|why| {
        if why.code != error_code::HARDWARE_PIN {
            return why;
        }
        let text = format!("The PKCS#11 token {} refused the PIN in {}.\n", token.label(), file.display());
        if !dir.is_some_and(|dir| {
            make_dir(&dir).is_ok() && Replacement::of(&marker).write(text.as_bytes(), SECRET_MODE).is_ok()
        }) {
            UNWRITTEN.lock().insert(marker);
        }
        why.hint(hint)
    })
}

fn read(path: &Path) -> Result<Passphrase, Diagnostic> {
    // The error has no path: a user may have written the PIN itself there.
    let unreadable = |error| {
        refused("the file of `pin-source` cannot be read")
            .fact("because", error)
            .hint("give the path of a file with the PIN")
    };
    let file = std::fs::File::open(path).map_err(unreadable)?;
    let meta = file.metadata().map_err(unreadable)?;
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * FILE_BYTES_MAX));
    file.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(unreadable)?;
    let shown = path.display().to_string();
    mode_of(path, &meta).check_secret().map_err(|open| {
        open.explain_at(&shown, refused(format!("other users can read the PIN in {shown}")))
    })?;
    let pin =
        Passphrase::from_file(&bytes).ok().filter(|pin| !pin.is_empty() && bytes.len() < FILE_BYTES_MAX);
    pin.ok_or_else(|| refused(format!("{shown} contains no PIN")).hint("write the PIN on its first line"))
}

fn refused(message: impl Into<String>) -> Diagnostic {
    Diagnostic::new(error_code::HARDWARE_PIN, message)
}
