//! Encrypts backups in chunks, with a key derived from a passphrase. Decryption detects modified,
//! reordered, removed and added chunks.
//!
//! Argon2id (RFC 9106), then AES-256-GCM in the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár,
//! 2015): a chunk's nonce consists of a prefix, its number, and a flag for the last one. Keys are never
//! written, and have no `Debug` (I7).

use std::io::{self, Read};

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::hmac;
use aws_lc_rs::rand::fill;
use certus_pki::Passphrase;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use super::BackupError;

/// The first bytes of every backup.
const MAGIC: &[u8; 8] = b"CERTUSBK";
/// The newest format that this version reads, and the one it writes.
pub(crate) const BACKUP_FORMAT: u16 = 2;
/// Argon2id, version 1.3: the only key derivation function so far.
const KDF_ARGON2ID: u8 = 1;

/// RFC 9106 §4, second recommended option, for machines without 2 GiB to spare. One passphrase guess
/// costs 64 MiB and 0.1 s.
const MEMORY_KIB: u32 = 64 << 10;
const PASSES: u32 = 3;
const LANES: u32 = 4;
/// Upper limits for the Argon2id parameters in a header, so that a file cannot exhaust the machine's memory
/// or CPU.
const MEMORY_KIB_MAX: u32 = 1 << 20;
const PASSES_MAX: u32 = 16;
const LANES_MAX: u32 = 16;

const SALT: usize = 16;
const PREFIX: usize = 7;
/// The size of the header before the check value, which covers all these bytes.
const PARAMETERS: usize = MAGIC.len() + 2 + 1 + 4 + 4 + 4 + SALT + PREFIX;
const CHECK: usize = 32;
/// The size of the header in bytes.
pub(crate) const HEAD: usize = PARAMETERS + CHECK;

/// Plaintext bytes of every chunk except the last, which may be shorter.
pub(crate) const CHUNK: usize = 64 << 10;
/// Bytes that encryption adds to a chunk.
pub(crate) const TAG: usize = 16;

/// The header of a backup: the parameters of its key derivation. It is not secret, and every chunk is bound
/// to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head([u8; HEAD]);

/// 32 bytes derived from a passphrase and the header's salt, from which the keys of one backup are derived.
#[derive(Zeroize, ZeroizeOnDrop)]
pub(crate) struct BackupKey([u8; BackupKey::BYTES]);

impl BackupKey {
    pub(crate) const BYTES: usize = 32;

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<BackupKey> {
        Some(BackupKey(bytes.try_into().ok()?))
    }

    /// Returns the key's bytes, for the manager that encrypts the backup.
    pub(crate) fn reveal(&self) -> &[u8; BackupKey::BYTES] {
        &self.0
    }

    /// Returns the header and key of a new backup. The passphrase and the header derive the same key again.
    pub(crate) fn new(passphrase: &Passphrase, format: u16) -> Result<(Head, BackupKey), BackupError> {
        let mut random = [0; SALT + PREFIX];
        fill(&mut random).map_err(|_| BackupError::NoRandomness)?;
        BackupKey::with_random(passphrase, format, &random)
    }

    /// Derives a key and header from the given random bytes, for reproducible examples.
    pub(crate) fn with_random(
        passphrase: &Passphrase,
        format: u16,
        random: &[u8; SALT + PREFIX],
    ) -> Result<(Head, BackupKey), BackupError> {
        let mut head = Vec::with_capacity(HEAD);
        head.extend_from_slice(MAGIC);
        head.extend_from_slice(&format.to_be_bytes());
        head.push(KDF_ARGON2ID);
        for number in [MEMORY_KIB, PASSES, LANES] {
            head.extend_from_slice(&number.to_be_bytes());
        }
        head.extend_from_slice(random);
        let key = derive(passphrase, &random[..SALT], MEMORY_KIB, PASSES, LANES)?;
        head.extend_from_slice(key.check(&head)?.as_ref());
        let bytes = head.try_into().map_err(|_| BackupError::NoKey)?;
        Ok((Head(bytes), key))
    }

    /// Derives the key of the backup with this header.
    pub(crate) fn of(head: &Head, passphrase: &Passphrase) -> Result<BackupKey, BackupError> {
        match (BackupKey::derive_checked(head, passphrase), passphrase.older()) {
            (Err(BackupError::WrongPassphrase), Some(older)) => BackupKey::derive_checked(head, &older),
            (opened, _) => opened,
        }
    }

    fn derive_checked(head: &Head, passphrase: &Passphrase) -> Result<BackupKey, BackupError> {
        let number = |at: usize| u32::from_be_bytes([0, 1, 2, 3].map(|offset| head.0[at + offset]));
        let memory = number(11);
        let passes = number(15);
        let lanes = number(19);
        if memory > MEMORY_KIB_MAX || passes > PASSES_MAX || lanes > LANES_MAX {
            let actual = format!("{memory} KiB, {passes} passes, {lanes} lanes");
            return Err(BackupError::Parameters { actual });
        }
        let key = derive(passphrase, &head.0[23..23 + SALT], memory, passes, lanes)?;
        let (parameters, check) = head.0.split_at(PARAMETERS);
        let checking = key.hmac()?;
        hmac::verify(&checking, parameters, check).map_err(|_| BackupError::WrongPassphrase)?;
        Ok(key)
    }

    /// Computes the header's check value, which distinguishes a wrong passphrase from a damaged file.
    fn check(&self, parameters: &[u8]) -> Result<hmac::Tag, BackupError> {
        Ok(hmac::sign(&self.hmac()?, parameters))
    }

    fn hmac(&self) -> Result<hmac::Key, BackupError> {
        let secret = Salt::new(HKDF_SHA256, b"certus.backup.v1").extract(&self.0);
        let expanded = secret.expand(&[b"check"], hmac::HMAC_SHA256).map_err(|_| BackupError::NoKey)?;
        Ok(hmac::Key::from(expanded))
    }

    fn aead(&self) -> Result<LessSafeKey, BackupError> {
        let secret = Salt::new(HKDF_SHA256, b"certus.backup.v1").extract(&self.0);
        let expanded = secret.expand(&[b"chunks"], &AES_256_GCM).map_err(|_| BackupError::NoKey)?;
        Ok(LessSafeKey::new(UnboundKey::from(expanded)))
    }
}

fn derive(
    passphrase: &Passphrase,
    salt: &[u8],
    memory: u32,
    passes: u32,
    lanes: u32,
) -> Result<BackupKey, BackupError> {
    let params = Params::new(memory, passes, lanes, Some(BackupKey::BYTES)).map_err(|error| {
        BackupError::Parameters { actual: format!("{memory} KiB, {passes} passes, {lanes} lanes: {error}") }
    })?;
    let mut key = BackupKey([0; BackupKey::BYTES]);
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into(passphrase.reveal().as_bytes(), salt, &mut key.0)
        .map_err(|_| BackupError::NoKey)?;
    Ok(key)
}

impl Head {
    pub(crate) fn as_bytes(&self) -> &[u8; HEAD] {
        &self.0
    }

    pub(crate) fn format(&self) -> u16 {
        u16::from_be_bytes([self.0[8], self.0[9]])
    }

    /// Parses the first bytes of a backup.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Head, BackupError> {
        if !bytes.starts_with(MAGIC) {
            return Err(BackupError::NotABackup);
        }
        let Ok(head) = <[u8; HEAD]>::try_from(bytes) else {
            return Err(BackupError::CutShort { chunks: 0 });
        };
        let format = Head(head).format();
        if format > BACKUP_FORMAT {
            return Err(BackupError::Newer { found: format, known: BACKUP_FORMAT });
        }
        if format == 0 || head[10] != KDF_ARGON2ID {
            return Err(BackupError::NotABackup);
        }
        Ok(Head(head))
    }

    fn nonce(&self, number: u32, last: bool) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[..PREFIX].copy_from_slice(&self.0[PARAMETERS - PREFIX..PARAMETERS]);
        nonce[PREFIX..PREFIX + 4].copy_from_slice(&number.to_be_bytes());
        nonce[PREFIX + 4] = u8::from(last);
        Nonce::assume_unique_for_key(nonce)
    }

    fn associated(&self, last: bool) -> Aad<[u8; HEAD + 1]> {
        let mut bytes = [u8::from(last); HEAD + 1];
        bytes[..HEAD].copy_from_slice(&self.0);
        Aad::from(bytes)
    }
}

/// Encrypts plaintext in the order in which it arrives.
pub(crate) struct Sealer {
    head: Head,
    key: LessSafeKey,
    number: u32,
    /// An incomplete chunk. Never reallocated, so that no copy of the plaintext is left in memory.
    plain: Zeroizing<Vec<u8>>,
}

impl Sealer {
    pub(crate) fn new(head: Head, key: &BackupKey) -> Result<Sealer, BackupError> {
        let plain = Zeroizing::new(Vec::with_capacity(CHUNK));
        Ok(Sealer { head, key: key.aead()?, number: 0, plain })
    }

    /// Accepts plaintext; appends each complete encrypted chunk to `out`.
    pub(crate) fn push(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) -> Result<(), BackupError> {
        while !bytes.is_empty() {
            // A full chunk is encrypted only when more data follows: it could be the last one.
            if self.plain.len() == CHUNK {
                self.seal(false, out)?;
            }
            let room = (CHUNK - self.plain.len()).min(bytes.len());
            let (now, rest) = bytes.split_at(room);
            self.plain.extend_from_slice(now);
            bytes = rest;
        }
        Ok(())
    }

    /// Encrypts the last chunk.
    pub(crate) fn finish(mut self, out: &mut Vec<u8>) -> Result<(), BackupError> {
        self.seal(true, out)
    }

    fn seal(&mut self, last: bool, out: &mut Vec<u8>) -> Result<(), BackupError> {
        let nonce = self.head.nonce(self.number, last);
        let associated = self.head.associated(last);
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce, associated, &mut self.plain)
            .map_err(|_| BackupError::NoKey)?;
        out.extend_from_slice(&self.plain);
        out.extend_from_slice(tag.as_ref());
        self.plain.clear();
        // 2^32 chunks are 256 TiB.
        self.number = self.number.checked_add(1).ok_or(BackupError::NoKey)?;
        Ok(())
    }
}

/// Decrypts the chunks after a header.
pub(crate) struct Opener<R> {
    head: Head,
    key: LessSafeKey,
    input: R,
    number: u32,
    /// The next encrypted chunk. Read ahead, because only the end of the file shows which one is the last.
    ahead: Vec<u8>,
    ended: bool,
}

impl<R: Read> Opener<R> {
    /// Starts to decrypt `input`, which begins after the header.
    pub(crate) fn new(head: Head, key: &BackupKey, mut input: R) -> Result<Opener<R>, BackupError> {
        let ahead = read_chunk(&mut input)?;
        Ok(Opener { head, key: key.aead()?, input, number: 0, ahead, ended: false })
    }

    /// Decrypts the next chunk; `None` after the last.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<Zeroizing<Vec<u8>>>, BackupError> {
        if self.ended {
            return Ok(None);
        }
        let following = read_chunk(&mut self.input)?;
        let sealed = std::mem::replace(&mut self.ahead, following);
        let last = self.ahead.is_empty();
        let Some(plain) = self.open(&sealed, last) else {
            return Err(match (last, self.open(&sealed, !last)) {
                (true, Some(_)) => BackupError::CutShort { chunks: u64::from(self.number) + 1 },
                (false, Some(_)) => BackupError::AfterEnd,
                // A short last chunk that fails to decrypt is reported as truncated, although it may
                // have been modified.
                (true, None) if sealed.len() < CHUNK + TAG => {
                    BackupError::CutShort { chunks: u64::from(self.number) }
                }
                _ => BackupError::Altered { chunk: u64::from(self.number) },
            });
        };
        self.number = self.number.checked_add(1).ok_or(BackupError::AfterEnd)?;
        self.ended = last;
        Ok(Some(plain))
    }

    fn open(&self, sealed: &[u8], last: bool) -> Option<Zeroizing<Vec<u8>>> {
        let mut plain = Zeroizing::new(sealed.to_vec());
        let nonce = self.head.nonce(self.number, last);
        let associated = self.head.associated(last);
        let length = self.key.open_in_place(nonce, associated, &mut plain).ok()?.len();
        plain.truncate(length);
        Some(plain)
    }
}

/// Reads up to one encrypted chunk.
fn read_chunk(input: &mut impl Read) -> Result<Vec<u8>, BackupError> {
    let mut chunk = Vec::with_capacity(CHUNK + TAG);
    input.by_ref().take((CHUNK + TAG) as u64).read_to_end(&mut chunk).map_err(reading)?;
    Ok(chunk)
}

pub(crate) fn reading(error: io::Error) -> BackupError {
    BackupError::Reading { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passphrase(text: &str) -> Passphrase {
        Passphrase::new(text.to_owned())
    }

    fn sealed(plain: &[u8]) -> (Head, BackupKey, Vec<u8>) {
        let (head, key) = BackupKey::new(&passphrase("correct horse"), BACKUP_FORMAT).ok().unwrap();
        let mut out = Vec::new();
        let mut sealer = Sealer::new(head.clone(), &key).unwrap();
        for piece in plain.chunks(10_000) {
            sealer.push(piece, &mut out).unwrap();
        }
        sealer.finish(&mut out).unwrap();
        (head, key, out)
    }

    fn open(head: &Head, key: &BackupKey, sealed: &[u8]) -> Result<Vec<u8>, BackupError> {
        let mut opener = Opener::new(head.clone(), key, sealed)?;
        let mut all = Vec::new();
        while let Some(chunk) = opener.next_chunk()? {
            all.extend_from_slice(&chunk);
        }
        Ok(all)
    }

    #[test]
    fn every_length_survives_a_round_trip() {
        for length in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK, 3 * CHUNK + 7] {
            let plain: Vec<u8> = (0..length).map(|byte| byte as u8).collect();
            let (head, key, sealed) = sealed(&plain);
            let chunks = length.div_ceil(CHUNK).max(1);
            assert_eq!(sealed.len(), length + chunks * TAG);
            assert_eq!(open(&head, &key, &sealed).unwrap(), plain, "{length} bytes");
        }
    }

    #[test]
    fn a_truncated_backup_is_reported_as_truncated() {
        let (head, key, sealed) = sealed(&vec![7; 3 * CHUNK + 100]);
        let whole = CHUNK + TAG;
        for end in [0, 1, whole - 1, whole, whole + 1, 2 * whole, 3 * whole, sealed.len() - 1] {
            let error = open(&head, &key, &sealed[..end]).err().unwrap();
            assert!(matches!(error, BackupError::CutShort { .. }), "{end}: {error:?}");
        }
        let longer = [&sealed[..], b"x"].concat();
        assert!(open(&head, &key, &longer).is_err());
    }

    #[test]
    fn moved_repeated_and_missing_chunks_are_detected() {
        let (head, key, sealed) = sealed(&vec![7; 4 * CHUNK]);
        let chunks: Vec<&[u8]> = sealed.chunks(CHUNK + TAG).collect();
        for order in [vec![1, 0, 2, 3], vec![0, 0, 1, 2, 3], vec![0, 2, 3], vec![0, 1, 2, 3, 3], vec![3]] {
            let moved: Vec<u8> = order.iter().flat_map(|offset| chunks[*offset].iter().copied()).collect();
            assert!(open(&head, &key, &moved).is_err(), "{order:?}");
        }
    }

    #[test]
    fn a_flipped_bit_is_detected_anywhere() {
        let (head, key, sealed) = sealed(&vec![7; CHUNK + 10]);
        for at in (0..sealed.len()).step_by(997).chain([sealed.len() - 1]) {
            let mut altered = sealed.clone();
            altered[at] ^= 1;
            assert!(open(&head, &key, &altered).is_err(), "byte {at}");
        }
        // In the header: another salt, prefix or check value yields no matching key.
        for at in [8, 9, 10, 12, 18, 22, 23, 38, 39, 45, 46, HEAD - 1] {
            let mut altered = *head.as_bytes();
            altered[at] ^= 1;
            let opened = Head::from_bytes(&altered)
                .and_then(|altered| BackupKey::of(&altered, &passphrase("correct horse")));
            assert!(opened.is_err(), "header byte {at}");
        }
    }

    #[test]
    fn a_wrong_passphrase_is_reported_and_excessive_parameters_are_refused() {
        let (head, key, sealed) = sealed(b"secret");
        let wrong = BackupKey::of(&head, &passphrase("wrong")).err().unwrap();
        assert!(matches!(wrong, BackupError::WrongPassphrase), "{wrong:?}");
        let again = BackupKey::of(&head, &passphrase("correct horse")).ok().unwrap();
        assert_eq!(again.reveal(), key.reveal());
        assert_eq!(open(&head, &again, &sealed).unwrap(), b"secret");
        // A backup whose passphrase includes a byte-order mark, as older versions read it from a file.
        let marked = "\u{feff}correct horse";
        let (older, _) = BackupKey::new(&passphrase(marked), BACKUP_FORMAT).ok().unwrap();
        assert!(BackupKey::of(&older, &Passphrase::from_file_text(marked)).is_ok());
        let mut excessive = *head.as_bytes();
        excessive[11] = 0xff;
        let refused = BackupKey::of(&Head::from_bytes(&excessive).unwrap(), &passphrase("x")).err().unwrap();
        assert!(matches!(refused, BackupError::Parameters { .. }), "{refused:?}");
    }

    #[test]
    fn a_newer_format_and_other_files_are_distinguished() {
        let (head, _, _) = sealed(b"");
        let mut newer = *head.as_bytes();
        newer[9] = 3;
        assert!(matches!(Head::from_bytes(&newer), Err(BackupError::Newer { found: 3, known: 2 })));
        assert!(matches!(Head::from_bytes(b"PK\x03\x04"), Err(BackupError::NotABackup)));
        assert!(matches!(Head::from_bytes(&newer[..20]), Err(BackupError::CutShort { chunks: 0 })));
    }
}
