//! The entry point of the fuzz target `backup`. It skips Argon2id, which would take all the time.

use super::BackupError;
use super::encryption::{BackupKey, HEAD, Head, Opener, Sealer};
use super::records::{self, Discard};

/// Reads `bytes` as a header that is followed by ciphertext, and by plaintext.
#[doc(hidden)]
pub fn fuzz_reader(bytes: &[u8]) {
    let _ = read(bytes);
}

fn read(bytes: &[u8]) -> Result<(), BackupError> {
    let (head, rest) = bytes.split_at(bytes.len().min(HEAD));
    let head = Head::from_bytes(head)?;
    let key = BackupKey::from_bytes(&[0; BackupKey::BYTES]).ok_or(BackupError::NoKey)?;
    let (mut sealer, mut sealed) = (Sealer::new(head.clone(), &key)?, Vec::new());
    sealer.push(rest, &mut sealed)?;
    sealer.finish(&mut sealed)?;
    for chunks in [rest, &sealed] {
        let _ = records::read(Opener::new(head.clone(), &key, chunks)?, &mut Discard, |_| ());
    }
    Ok(())
}
