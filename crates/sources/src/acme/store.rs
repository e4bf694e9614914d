//! The files of one ACME certificate: the account, an incomplete order, the renewal state, and the certificate with its
//! key.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use certus_os::files::FileError;
use certus_os::files::data_file::{read, remove, write, write_if_changed};
use certus_os::files::modes::make_own_dir;
use certus_pki::diagnostic::{Diagnostic, Explain};
use certus_pki::{Certificate, PrivateKey, San, Sha256, Signer, UnixTime, error_code};
use certus_runtime::ownership::Ownership;
use instant_acme::AccountCredentials;
use zeroize::Zeroizing;

use super::AcmeSpec;
use super::dns::Record;
use super::error::refused;
use super::history::{AcmeStatus, History};
use crate::{MaterialError, Needs, Texts, read_texts};

const ACCOUNT: &str = "account.json";
const ORDER: &str = "order";
const RECORDS: &str = "dns-records";
const RECORDS_MAX: usize = 500;
const HISTORY: &str = "state.json";
/// The hashes of the latest public keys, so that the CT watch recognises our certificates.
const KEYS: &str = "keys";
const KEYS_MAX: usize = 500;
const ORDER_KEY: &str = "order.key";
/// The profile that the order asks for. Empty for the CA's default.
const ORDER_PROFILE: &str = "order.profile";
/// The profile of the newest certificate.
const PROFILE: &str = "profile";
/// A marker file that exists while the configuration has no certificate for these names.
const UNUSED: &str = "unused";
/// Key and chain in one file, so that they are replaced together.
const CREDENTIALS: &str = "credentials.pem";
/// Key and chain of a certificate that is not valid yet.
const EARLY_CREDENTIALS: &str = "early.pem";

#[derive(Clone)]
pub(super) struct Store {
    dir: PathBuf,
    account: PathBuf,
    ownership: Ownership,
}

/// The state of a certificate that arrived before its `notBefore`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Early {
    /// No such certificate is stored.
    None,
    /// The certificate is valid from this time on.
    From(UnixTime),
    /// The certificate has become valid, and is in force now.
    InForce,
}

impl Store {
    /// Opens the store for these names below `dir`. The stores of one CA share an account.
    pub(super) fn open(dir: &Path, spec: &AcmeSpec, ownership: Ownership) -> Result<Store, FileError> {
        let (account, dir) = dirs_of(dir, spec);
        make_own_dir(&dir)?;
        Ok(Store { dir, account: account.join(ACCOUNT), ownership })
    }

    /// Returns true if this is the store that [`Store::open`] opens for `spec`.
    pub(super) fn is_for(&self, dir: &Path, spec: &AcmeSpec) -> bool {
        self.dir == dirs_of(dir, spec).1
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn credentials_path(&self) -> PathBuf {
        self.dir.join(CREDENTIALS)
    }

    /// Returns the account. A malformed file counts as absent, because a new account costs nothing.
    pub(super) fn account(&self) -> Result<Option<AccountCredentials>, FileError> {
        let stored = read(&self.account)?;
        Ok(stored.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    pub(super) fn save_account(&self, account: &AccountCredentials) -> Result<(), FileError> {
        self.write_file(&self.account, &Zeroizing::new(serde_json::to_vec(account).unwrap_or_default()))
    }

    /// Returns the saved renewal state.
    pub(super) fn history(&self) -> Option<History> {
        History::from_json(std::str::from_utf8(&read(&self.dir.join(HISTORY)).ok()??).ok()?)
    }

    pub(super) fn save_history(&self, history: &History) -> Result<(), FileError> {
        self.write_file(&self.dir.join(HISTORY), history.to_json().as_bytes())
    }

    /// Returns the URL and the key of an incomplete order. `None` if its key type or profile differs from `spec`.
    pub(super) fn order(&self, spec: &AcmeSpec) -> Result<Option<(String, PrivateKey)>, FileError> {
        let (Some(order), Some(key)) = (read(&self.dir.join(ORDER))?, read(&self.dir.join(ORDER_KEY))?)
        else {
            return Ok(None);
        };
        let key = std::str::from_utf8(&key).ok().and_then(|key| PrivateKey::from_pem(key).ok());
        let key = key.filter(|key| {
            key.public_key().key_type() == spec.key_type && self.has_profile(ORDER_PROFILE, spec)
        });
        Ok(key.map(|key| (String::from_utf8_lossy(&order).into_owned(), key)))
    }

    /// Saves the key of the next order. Call it before ordering, so that a full disk wastes no order.
    pub(super) fn save_key(&self, key: &PrivateKey, spec: &AcmeSpec) -> Result<(), FileError> {
        self.forget_order()?;
        let keys = self.dir.join(KEYS);
        let known =
            read(&keys)?.map(|known| String::from_utf8_lossy(&known).into_owned()).unwrap_or_default();
        let new = key.public_key().hash().to_string();
        let lines: Vec<&str> = [new.as_str()].into_iter().chain(known.lines()).take(KEYS_MAX).collect();
        self.write_file(&keys, lines.join("\n").as_bytes())?;
        self.save_profile(ORDER_PROFILE, spec)?;
        let pem = key.to_pem().unwrap_or_default();
        self.write_file(&self.dir.join(ORDER_KEY), pem.as_bytes())
    }

    /// Saves the order's URL. Call it before sending the CSR.
    pub(super) fn save_order(&self, url: &str) -> Result<(), FileError> {
        self.write_file(&self.dir.join(ORDER), url.as_bytes())
    }

    pub(super) fn forget_order(&self) -> Result<(), FileError> {
        self.delete(ORDER)?;
        self.delete(ORDER_PROFILE)?;
        self.delete(ORDER_KEY)
    }

    /// Returns true if `certificate` has the key type of `spec`, and the stored profile is that of `spec`.
    pub(super) fn matches_spec(&self, certificate: &Certificate, spec: &AcmeSpec) -> bool {
        certificate.public_key.key_type() == spec.key_type && self.has_profile(PROFILE, spec)
    }

    /// Records that the certificate has the profile of `spec`, if an earlier version stored it without its profile.
    pub(super) fn assume_profile(&self, spec: &AcmeSpec) {
        if self.credentials_path().exists() && !self.dir.join(PROFILE).exists() {
            // Otherwise a changed profile waits for the next renewal.
            let _ = self.save_profile(PROFILE, spec);
        }
    }

    /// Returns true if `file` names the profile of `spec`, or is missing.
    fn has_profile(&self, file: &str, spec: &AcmeSpec) -> bool {
        let stored = read(&self.dir.join(file)).ok().flatten();
        stored.is_none_or(|stored| **stored == *spec.profile.as_deref().unwrap_or_default().as_bytes())
    }

    fn save_profile(&self, file: &str, spec: &AcmeSpec) -> Result<(), FileError> {
        self.write_file(&self.dir.join(file), spec.profile.as_deref().unwrap_or_default().as_bytes())
    }

    /// Returns the TXT records that were set and not removed yet.
    pub(super) fn records(&self) -> Vec<Record> {
        let stored = read(&self.dir.join(RECORDS)).ok().flatten().unwrap_or_default();
        let lines = String::from_utf8_lossy(&stored).into_owned();
        lines
            .lines()
            .filter_map(|line| {
                line.split_once(' ')
                    .map(|(name, value)| Record { name: name.to_owned(), value: value.to_owned() })
            })
            .collect()
    }

    /// Adds a record. Call it before setting the record in the DNS.
    pub(super) fn save_record(&self, record: &Record) -> Result<(), FileError> {
        self.save_records(&[std::slice::from_ref(record), &self.records()[..]].concat())
    }

    /// Replaces all records. Beyond the limit, the oldest are dropped.
    pub(super) fn save_records(&self, records: &[Record]) -> Result<(), FileError> {
        let lines =
            records.iter().take(RECORDS_MAX).map(|Record { name, value }| format!("{name} {value}\n"));
        let lines: String = lines.collect();
        if lines.is_empty() {
            self.delete(RECORDS)
        } else {
            self.write_file(&self.dir.join(RECORDS), lines.as_bytes())
        }
    }

    /// Puts a certificate in force: the listener follows this file. An unusable certificate never replaces a good one
    /// (I9).
    ///
    /// # Errors
    /// The certificate is unusable, or not valid yet: see [`Store::adopt_early`].
    pub(super) fn save_certificate(
        &self,
        chain: &str,
        key: &PrivateKey,
        spec: &AcmeSpec,
        now: UnixTime,
    ) -> Result<(), Diagnostic> {
        let pem = key.to_pem().unwrap_or_default();
        let credentials = Zeroizing::new([pem.as_str(), chain].concat());
        let valid_from = match valid_from(&credentials, &spec.names, now) {
            Ok(valid_from) => valid_from,
            Err(why) => {
                // Resuming the order would return the same certificate.
                self.forget_order()?;
                return Err(why);
            }
        };
        let file = if valid_from.is_none() { CREDENTIALS } else { EARLY_CREDENTIALS };
        self.write_file(&self.dir.join(file), credentials.as_bytes())?;
        self.save_profile(PROFILE, spec)?;
        self.forget_order()?;
        match valid_from {
            None => self.delete(EARLY_CREDENTIALS).map_err(Diagnostic::from),
            Some(at) => Err(refused("the new certificate is not valid yet")
                .fact("now", now)
                .fact("valid from", at)
                .hint("check this machine's clock; the certificate is stored, and is used when it is valid")),
        }
    }

    /// Puts a certificate that arrived before its `notBefore` in force, if it is valid now.
    pub(super) fn adopt_early(&self, names: &[San], now: UnixTime) -> Early {
        let text = read(&self.dir.join(EARLY_CREDENTIALS)).ok().flatten();
        let Some(text) = text.as_deref().and_then(|text| std::str::from_utf8(text).ok()) else {
            return Early::None;
        };
        let is_good = match valid_from(text, names, now) {
            Ok(Some(at)) => return Early::From(at),
            // The next call tries again.
            Ok(None) if self.write_file(&self.credentials_path(), text.as_bytes()).is_err() => {
                return Early::None;
            }
            outcome => outcome.is_ok(),
        };
        match self.delete(EARLY_CREDENTIALS) {
            Ok(()) if is_good => Early::InForce,
            _ => Early::None,
        }
    }

    /// Returns the certificate in force.
    pub(super) fn certificate(&self) -> Option<Certificate> {
        certificate_in(&self.dir)
    }

    fn write_file(&self, path: &Path, content: &[u8]) -> Result<(), FileError> {
        self.write_if_owner(|| write(path, content))
    }

    fn delete(&self, name: &str) -> Result<(), FileError> {
        self.write_if_owner(|| remove(&self.dir.join(name)))
    }

    fn write_if_owner(&self, change: impl FnOnce() -> Result<(), FileError>) -> Result<(), FileError> {
        let changed = self.ownership.write(change);
        changed.unwrap_or_else(|| Err(FileError::InUse { path: self.dir.clone() }))
    }
}

/// Checks a key and its chain as the listener does, and checks that the certificate has `names`. Returns its
/// `notBefore` if it is not valid yet.
fn valid_from(text: &str, names: &[San], now: UnixTime) -> Result<Option<UnixTime>, Diagnostic> {
    let unusable = |error: &MaterialError| {
        let why = error.explain();
        // The message begins with the subject, which may be empty.
        let message =
            format!("the CA issued a certificate that cannot be used: {}", why.message.trim_start());
        Diagnostic { code: error_code::ACME, message, ..why }
    };
    let texts = Texts { chain: Some(text), key: Some(text), ..Texts::default() };
    let material = read_texts(texts).map_err(|error| unusable(&error))?;
    let leaf_names = material.pair().map(|pair| &pair.leaf().sans[..]).unwrap_or_default();
    if let Some(missing) = names.iter().find(|name| !leaf_names.contains(name)) {
        let leaf_names: Vec<String> = leaf_names.iter().map(ToString::to_string).collect();
        let why = refused("the CA issued a certificate for other names");
        return Err(why.compared(missing, leaf_names.join(", ")));
    }
    match material.check(now, Needs::IDENTITY) {
        Ok(()) => Ok(None),
        Err(MaterialError::NotYetValid { not_before, .. }) => Ok(Some(not_before)),
        Err(error) => Err(unusable(&error)),
    }
}

/// Returns the public keys of all certificates that the node got from ACME CAs, as SHA-256 in hexadecimal.
pub fn own_keys(data_dir: &Path) -> BTreeSet<String> {
    let keys = store_dirs(data_dir).into_iter().filter_map(|dir| read(&dir.join(KEYS)).ok()?);
    keys.flat_map(|keys| String::from_utf8_lossy(&keys).lines().map(str::to_owned).collect::<Vec<_>>())
        .collect()
}

/// Returns the last stored status of each configured certificate.
pub(super) fn stored_statuses(data_dir: &Path) -> Vec<AcmeStatus> {
    let stored = |dir: PathBuf| {
        let text = read(&dir.join(HISTORY)).ok()??;
        let status = History::from_json(std::str::from_utf8(&text).ok()?)?.status;
        Some(AcmeStatus { not_after: certificate_in(&dir).map(|leaf| leaf.not_after), ..status })
    };
    store_dirs(data_dir).into_iter().filter(|dir| !dir.join(UNUSED).exists()).filter_map(stored).collect()
}

/// Marks the certificates that are not in `wanted`, so that [`stored_statuses`] leaves them out. Their files stay, because
/// the configuration may return to them.
pub(super) fn mark_unused(data_dir: &Path, wanted: &[&AcmeSpec]) {
    let wanted: Vec<PathBuf> = wanted.iter().map(|spec| dirs_of(&data_dir.join("acme"), spec).1).collect();
    for dir in store_dirs(data_dir) {
        let mark = dir.join(UNUSED);
        let marked = if wanted.contains(&dir) { remove(&mark) } else { write_if_changed(&mark, b"") };
        if let Err(error) = marked {
            tracing::debug!(%error, "cannot record which ACME certificates are configured");
        }
    }
}

/// Returns the file of the valid certificate that has most of `names`, from any ACME CA.
pub fn best_stored(data_dir: &Path, names: &[San], now: UnixTime) -> Option<PathBuf> {
    let ranked = store_dirs(data_dir).into_iter().filter_map(|dir| {
        let leaf = certificate_in(&dir).filter(|leaf| leaf.not_after > now)?;
        let shared = names.iter().filter(|name| leaf.sans.contains(name)).count();
        (shared > 0).then(|| (shared, leaf.not_before, dir.join(CREDENTIALS)))
    });
    ranked.max().map(|(_, _, file)| file)
}

/// Returns the directories of all stores.
fn store_dirs(data_dir: &Path) -> Vec<PathBuf> {
    let below = |dir: PathBuf| {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect::<BTreeSet<_>>()
    };
    below(data_dir.join("acme")).into_iter().flat_map(below).filter(|path| path.is_dir()).collect()
}

fn certificate_in(dir: &Path) -> Option<Certificate> {
    let text = read(&dir.join(CREDENTIALS)).ok()??;
    let text = std::str::from_utf8(&text).ok()?;
    Certificate::many_from_pem(text).ok()?.into_iter().next()
}

/// Returns the directory of the account, and below it the directory for these names. The order of the names does not
/// matter.
fn dirs_of(dir: &Path, spec: &AcmeSpec) -> (PathBuf, PathBuf) {
    let below = |above: &Path, what: &str| above.join(&Sha256::of(what.as_bytes()).to_string()[..16]);
    let names: BTreeSet<String> = spec.names.iter().map(ToString::to_string).collect();
    let account = below(dir, &spec.directory);
    let names = below(&account, &names.into_iter().collect::<Vec<_>>().join(","));
    (account, names)
}
