//! The key of a CA, wherever it is, and the reference that stands in a file for a key in a token.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use certus_pki::key::SigningError;
use certus_pki::{Diagnostic, KeyType, PrivateKey, PublicKey, Sha256, Signer, error_code, pem};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::device::{self, OPEN_WITHIN, SIGN_WITHIN, SLOW_WITHIN};
use crate::objects::Token;
use crate::{KeyUri, SETTINGS, TRIAL_MESSAGE, unavailable, unusable};

/// The keys that this process has handed out for new intermediates, which may not be on record yet.
static TAKEN: Mutex<BTreeSet<Sha256>> = Mutex::new(BTreeSet::new());

/// The place of a new key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KeyPlace {
    /// In memory, and then in a file.
    #[default]
    File,
    /// The key of this URI. It is generated unless it exists.
    Token(KeyUri),
    /// A new key in the token of this URI, with a label that begins like the URI's.
    Beside(KeyUri),
}

impl KeyPlace {
    /// Returns the URI, if the place is a token.
    pub fn uri(&self) -> Option<&KeyUri> {
        match self {
            KeyPlace::File => None,
            KeyPlace::Token(uri) | KeyPlace::Beside(uri) => Some(uri),
        }
    }

    /// Checks that the token is there, and takes the PIN.
    ///
    /// # Errors
    /// It is not, or does not.
    pub fn check(&self) -> Result<(), Diagnostic> {
        self.uri().map_or(Ok(()), |uri| in_token(uri, OPEN_WITHIN, |_, _| Ok(())))
    }
}

impl FromStr for KeyPlace {
    type Err = Diagnostic;

    /// Parses a URI, or the word `file`.
    fn from_str(text: &str) -> Result<KeyPlace, Diagnostic> {
        if text == "file" { Ok(KeyPlace::File) } else { text.parse().map(KeyPlace::Token) }
    }
}

/// The private key of a CA. No `Debug` (I7).
pub enum CaKey {
    /// In this process.
    Memory(PrivateKey),
    /// In a token.
    Token(TokenKey),
}

impl CaKey {
    /// Creates a key. A key that exists in the token keeps its type.
    ///
    /// # Errors
    /// The token is absent, or cannot generate such a key.
    pub fn create(place: &KeyPlace, key_type: KeyType) -> Result<CaKey, Diagnostic> {
        let uri = match place {
            KeyPlace::File => {
                return PrivateKey::generate(key_type).map(CaKey::Memory).map_err(Diagnostic::from);
            }
            KeyPlace::Token(uri) => uri.clone(),
            KeyPlace::Beside(uri) => uri.sibling(random_number()?),
        };
        TokenKey::open_or(&uri, move |token, uri| token.generate(uri, key_type)).map(CaKey::Token)
    }

    /// Generates a key [beside](KeyPlace::Beside) `place`. If the token does not permit that, takes one that was made ahead
    /// with the vendor's tool, and is not among the `used` ones.
    ///
    /// # Errors
    /// The token is absent, or has no such key either.
    pub fn create_or_take(place: &KeyUri, key_type: KeyType, used: Vec<Sha256>) -> Result<CaKey, Diagnostic> {
        require_writable()?;
        // With the short limit first: a token that hangs must not hold the caller for minutes.
        let new = place.sibling(random_number()?);
        in_token(&new, OPEN_WITHIN, |token, uri| token.find(uri))?;
        // The inner error is no failure of the token, which would cost all keys a new login.
        let key = in_token(place, SLOW_WITHIN, move |token, place| {
            let refusal = match token.generate(&new, key_type) {
                Ok(public) => return Ok(Ok((new.clone(), public))),
                Err(why) => why,
            };
            let mut spare = token
                .made_ahead(place)?
                .into_iter()
                .filter(|(_, key)| key.key_type() == key_type && !used.contains(&key.hash()));
            match spare.find(|(_, key)| !TAKEN.lock().contains(&key.hash())) {
                Some(found) => Ok(Ok(found)),
                None if refusal.code == error_code::HARDWARE_KEY => {
                    Ok(Err(needs_key(place, key_type, refusal)))
                }
                None => Err(refusal),
            }
        });
        let (uri, public) = key??;
        let mut key = TokenKey::new(uri, public);
        *key.is_destroyed_on_drop.get_mut() = key.uri.is_numbered();
        key.is_taken = TAKEN.lock().insert(key.public.hash());
        if !key.is_taken {
            return Err(unavailable("another intermediate CA has just taken the same key").hint("try again"));
        }
        key.check().map(|()| CaKey::Token(key))
    }

    /// Reads what [`CaKey::to_document`] returned. It does not touch a token.
    ///
    /// # Errors
    /// The document is malformed.
    pub fn from_document(document: &[u8]) -> Result<CaKey, Diagnostic> {
        match KeyUri::is_one(document) {
            true => {
                let (uri, public) = split_reference(&String::from_utf8_lossy(document))?;
                Ok(CaKey::Token(TokenKey::new(
                    uri,
                    public.ok_or_else(|| unusable("the reference to a key has no public key"))?,
                )))
            }
            false => PrivateKey::from_pkcs8_der(document).map(CaKey::Memory).map_err(Diagnostic::from),
        }
    }

    /// Returns the key as PKCS#8, or its reference.
    ///
    /// # Errors
    /// The key cannot be encoded.
    pub fn to_document(&self) -> Result<Zeroizing<Vec<u8>>, Diagnostic> {
        match self {
            CaKey::Memory(key) => key.to_pkcs8_der().map_err(Diagnostic::from),
            CaKey::Token(key) => Ok(Zeroizing::new(key.keep().into_bytes())),
        }
    }

    /// Returns the key if it is in a token.
    pub fn in_token(&self) -> Option<&TokenKey> {
        match self {
            CaKey::Memory(_) => None,
            CaKey::Token(key) => Some(key),
        }
    }
}

impl Signer for CaKey {
    fn public_key(&self) -> &PublicKey {
        match self {
            CaKey::Memory(key) => key.public_key(),
            CaKey::Token(key) => &key.public,
        }
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SigningError> {
        match self {
            CaKey::Memory(key) => key.sign(message),
            CaKey::Token(key) => {
                key.sign(message).map_err(|_| SigningError { key_type: key.public.key_type() })
            }
        }
    }
}

/// A private key in a token.
pub struct TokenKey {
    uri: KeyUri,
    public: PublicKey,
    /// True from the key's creation until its reference is stored. Failed attempts must not fill the token.
    is_destroyed_on_drop: AtomicBool,
    /// True if it has an entry in [`TAKEN`].
    is_taken: bool,
    /// The requests that found the queue full, or waited too long in it.
    turned_away: AtomicUsize,
}

impl TokenKey {
    /// Names a key without touching its token. Each signature shows whether it belongs to `public`.
    pub fn new(uri: KeyUri, public: PublicKey) -> TokenKey {
        TokenKey {
            uri,
            public,
            is_destroyed_on_drop: AtomicBool::new(false),
            is_taken: false,
            turned_away: AtomicUsize::new(0),
        }
    }

    /// Finds a key, and checks that it signs.
    ///
    /// # Errors
    /// The token or the key is absent, or the PIN is wrong.
    pub fn open(uri: &KeyUri) -> Result<TokenKey, Diagnostic> {
        let key = TokenKey::new(uri.clone(), in_token(uri, OPEN_WITHIN, |token, uri| token.public_key(uri))?);
        key.check().map(|()| key)
    }

    /// Copies `key` into the token, unless it is there already, and checks that it signs.
    ///
    /// # Errors
    /// The token imports no keys, or has another key with this URI.
    pub fn import(uri: &KeyUri, key: &PrivateKey) -> Result<TokenKey, Diagnostic> {
        let document = key.to_pkcs8_der()?;
        let public = key.public_key().clone();
        let stored = TokenKey::open_or(uri, move |token, uri| token.import(uri, &document, &public))?;
        if stored.public != *key.public_key() {
            return Err(unusable("the PKCS#11 token has another key with this name")
                .fact("key", uri.location())
                .hint("choose another `object`"));
        }
        stored.keep();
        Ok(stored)
    }

    fn open_or(
        uri: &KeyUri,
        create: impl Fn(&Token, &KeyUri) -> Result<PublicKey, Diagnostic> + Send + 'static,
    ) -> Result<TokenKey, Diagnostic> {
        // With the short limit first: a token that hangs must not hold the caller for minutes.
        let is_new = in_token(uri, OPEN_WITHIN, |token, uri| token.find(uri))?.is_none();
        if is_new {
            require_writable()?;
        }
        let public = in_token(uri, SLOW_WITHIN, move |token, uri| {
            if token.find(uri)?.is_none() { create(token, uri) } else { token.public_key(uri) }
        })?;
        let key = TokenKey::new(uri.clone(), public);
        key.is_destroyed_on_drop.store(is_new, Ordering::Relaxed);
        key.check().map(|()| key)
    }

    /// Reads a reference: a line with the URI, then the public key as PEM. Without that, the token is asked.
    ///
    /// # Errors
    /// The reference is malformed, or those of [`TokenKey::open`].
    pub fn from_reference(text: &str) -> Result<TokenKey, Diagnostic> {
        match split_reference(text)? {
            (uri, Some(public)) => Ok(TokenKey::new(uri, public)),
            (uri, None) => TokenKey::open(&uri),
        }
    }

    /// Returns the reference to store. From now on, a new key stays in its token.
    pub fn keep(&self) -> String {
        self.is_destroyed_on_drop.store(false, Ordering::Relaxed);
        format!("{}\n{}", self.uri, pem::encode("PUBLIC KEY", self.public.spki_der()))
    }

    /// Returns the URI.
    pub fn uri(&self) -> &KeyUri {
        &self.uri
    }

    /// Returns the public key.
    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// Uses the module and the PIN of `other` from now on, if that names the same token.
    pub fn reach_by(&mut self, other: &KeyUri) {
        if self.uri.has_token_of(other) {
            self.uri = self.uri.with_access_of(other);
        }
    }

    /// Signs `message`.
    ///
    /// # Errors
    /// The token is absent, busy or silent, or has another key.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Diagnostic> {
        let message = message.to_vec();
        let public = self.public.clone();
        in_token(&self.uri, SIGN_WITHIN, move |token, uri| token.sign(uri, &public, &message))
    }

    /// Checks that the key signs now.
    ///
    /// # Errors
    /// Those of [`TokenKey::sign`].
    pub fn check(&self) -> Result<(), Diagnostic> {
        self.time_signature().map(drop)
    }

    /// Checks that the token has a key with this name. That leaves no signature in the device's audit log.
    ///
    /// # Errors
    /// The token or the key is absent.
    pub fn check_presence(&self) -> Result<(), Diagnostic> {
        in_token(&self.uri, SIGN_WITHIN, |token, uri| token.require(uri).map(drop))
    }

    /// Returns how long the token takes for a signature, without the login and the queue.
    ///
    /// # Errors
    /// Those of [`TokenKey::sign`].
    pub fn time_signature(&self) -> Result<Duration, Diagnostic> {
        let public = self.public.clone();
        in_token(&self.uri, SIGN_WITHIN, move |token, uri| {
            let begin = Instant::now();
            token.sign(uri, &public, TRIAL_MESSAGE).map(|_| begin.elapsed())
        })
    }

    /// Returns how many calls of [`TokenKey::request`] got no turn since this was last asked.
    pub fn take_turned_away(&self) -> usize {
        self.turned_away.swap(0, Ordering::Relaxed)
    }

    /// Calls `act` with the key on the token's thread. The caller occupies no thread while it waits.
    ///
    /// # Errors
    /// Those of [`TokenKey::sign`].
    pub async fn request<T: Send + 'static>(
        &self,
        act: impl FnOnce(&dyn Signer) -> T + Send + 'static,
    ) -> Result<T, Diagnostic> {
        let key = TokenKey::new(self.uri.clone(), self.public.clone());
        let answer = device::request(&self.uri, move |module| {
            let module = RefCell::new(module);
            key.signing_by(
                |message| {
                    module.borrow_mut().with(&key.uri, |token| token.sign(&key.uri, &key.public, message))
                },
                act,
            )
        });
        answer.await.inspect_err(|_| {
            self.turned_away.fetch_add(1, Ordering::Relaxed);
        })?
    }

    /// Calls `act` with a [`Signer`] of this key that uses `sign`. That trait cannot say why a signature failed.
    ///
    /// # Errors
    /// The error of `sign`.
    pub fn signing_by<T>(
        &self,
        sign: impl Fn(&[u8]) -> Result<Vec<u8>, Diagnostic>,
        act: impl FnOnce(&dyn Signer) -> T,
    ) -> Result<T, Diagnostic> {
        let signer = Reporting { public: &self.public, sign, failure: Cell::new(None) };
        let done = act(&signer);
        signer.failure.take().map_or(Ok(done), Err)
    }

    /// Destroys the key in its token.
    ///
    /// # Errors
    /// The token is absent, or refuses.
    pub fn destroy(&self) -> Result<(), Diagnostic> {
        require_writable()?;
        let public = self.public.clone();
        in_token(&self.uri, SIGN_WITHIN, move |token, uri| token.destroy(uri, &public))
    }

    /// Logs this process out of the token. The next use of a key logs in again.
    pub fn log_out(&self) {
        let _ = device::call(&self.uri, SIGN_WITHIN, |module| {
            module.finalise();
            Ok(())
        });
    }
}

impl Drop for TokenKey {
    fn drop(&mut self) {
        if *self.is_destroyed_on_drop.get_mut() {
            // If that fails, an unused key remains.
            let _ = self.destroy();
        }
        if self.is_taken {
            TAKEN.lock().remove(&self.public.hash());
        }
    }
}

struct Reporting<'a, F> {
    public: &'a PublicKey,
    sign: F,
    failure: Cell<Option<Diagnostic>>,
}

impl<F: Fn(&[u8]) -> Result<Vec<u8>, Diagnostic>> Signer for Reporting<'_, F> {
    fn public_key(&self) -> &PublicKey {
        self.public
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SigningError> {
        (self.sign)(message).map_err(|why| {
            self.failure.set(Some(why));
            SigningError { key_type: self.public.key_type() }
        })
    }
}

fn random_number() -> Result<u32, Diagnostic> {
    let mut random = [0; 4];
    aws_lc_rs::rand::fill(&mut random).map_err(|_| unavailable("the system has no randomness"))?;
    Ok(u32::from_be_bytes(random))
}

/// Explains that a token, which has refused to generate a key, has no unused one.
fn needs_key(place: &KeyUri, key_type: KeyType, refusal: Diagnostic) -> Diagnostic {
    let label = place.text("object").unwrap_or("LABEL");
    let why =
        unusable(format!("the PKCS#11 token generates no {key_type} key for Certus, and has no unused one"));
    Diagnostic { facts: refusal.facts, ..why }.fact("because", refusal.message).fact("key", place.location()).hint(format!(
        "make one with the vendor's tool, with a new label that begins with `{label}-`, or choose another --key-type. If a running \
         manager has not found it after a minute, restart it"
    ))
}

fn require_writable() -> Result<(), Diagnostic> {
    if SETTINGS.read().is_read_only {
        return Err(unusable("a restore drill changes no PKCS#11 token")
            .hint("give the drill keys in files: --issuer-key file, or for a root --new-root-key file"));
    }
    Ok(())
}

fn split_reference(text: &str) -> Result<(KeyUri, Option<PublicKey>), Diagnostic> {
    let (uri, rest) = text.split_once('\n').unwrap_or((text, ""));
    let public =
        pem::decode(rest).unwrap_or_default().first().map(|block| PublicKey::from_spki_der(&block.der));
    Ok((uri.parse()?, public.transpose()?))
}

fn in_token<T: Send + 'static>(
    uri: &KeyUri,
    limit: Duration,
    act: impl Fn(&mut Token, &KeyUri) -> Result<T, Diagnostic> + Send + 'static,
) -> Result<T, Diagnostic> {
    let named = uri.clone();
    device::call(uri, limit, move |module| module.with(&named, |token| act(token, &named)))
}
