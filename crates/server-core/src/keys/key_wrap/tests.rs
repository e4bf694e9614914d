//! A wrapped key opens only with its passphrase, and only if no byte was altered.

use super::*;

fn passphrase(text: &str) -> Passphrase {
    Passphrase::new(text.to_owned())
}

fn wrapped() -> (SealingKey, WrappedKey) {
    let key = SealingKey::generate().ok().unwrap();
    let cluster = "prod".parse().unwrap();
    let wrapped =
        WrappedKey::wrap(&key, &cluster, &passphrase("correct horse"), Argon2Cost::MINIMAL).unwrap();
    (key, wrapped)
}

#[test]
fn a_locked_key_opens_with_its_passphrase_only() {
    let (key, wrapped) = wrapped();
    let read = WrappedKey::from_bytes(&wrapped.to_bytes()).unwrap();
    assert_eq!(read, wrapped);
    assert!(read.open(&passphrase("correct horse")).ok().unwrap().reveal() == key.reveal());
    for wrong in ["", "correct hors", "correct horse ", "Correct horse"] {
        let error = read.open(&passphrase(wrong)).err().unwrap();
        assert_eq!(error, LockError::WrongKey { cluster: "prod".parse().unwrap() });
        assert_eq!(error.explain().code, error_code::WRONG_PASSPHRASE);
    }
    let bytes = wrapped.to_bytes();
    assert!(!bytes.windows(8).any(|window| window == &key.reveal()[..8]));
    let empty = WrappedKey::wrap(&key, &"prod".parse().unwrap(), &passphrase(""), Argon2Cost::MINIMAL);
    assert_eq!(empty.err(), Some(LockError::Empty));
}

#[test]
fn an_altered_or_truncated_key_does_not_open() {
    let (_, wrapped) = wrapped();
    let bytes = wrapped.to_bytes();
    assert!(bytes.len() > SealingKey::BYTES, "its length distinguishes it from a plain key");
    let opens = |bytes: &[u8]| {
        WrappedKey::from_bytes(bytes).and_then(|read| read.open(&passphrase("correct horse"))).is_ok()
    };
    assert!(opens(&bytes));
    for bit in 0..bytes.len() * 8 {
        let mut altered = bytes.clone();
        altered[bit / 8] ^= 1 << (bit % 8);
        assert!(!opens(&altered), "bit {bit}");
    }
    for length in 0..bytes.len() {
        assert!(!opens(&bytes[..length]), "{length} bytes");
    }
    assert!(!opens(&[&bytes[..], &[0]].concat()));
}

#[test]
fn i6_the_head_cannot_exhaust_the_machine() {
    let (_, wrapped) = wrapped();
    for cost in [
        Argon2Cost { memory_kib: u32::MAX, ..Argon2Cost::DEFAULT },
        Argon2Cost { passes: u32::MAX, ..Argon2Cost::DEFAULT },
        Argon2Cost { lanes: 1 << 20, ..Argon2Cost::DEFAULT },
        Argon2Cost { passes: 0, ..Argon2Cost::DEFAULT },
    ] {
        let bytes = WrappedKey { cost, ..wrapped.clone() }.to_bytes();
        assert_eq!(WrappedKey::from_bytes(&bytes), Err(LockError::Cost { actual: cost }));
    }
}

/// The format of the first release: parameters, salt and cluster name in the head, then the sealed key.
#[test]
fn a_key_that_the_first_release_locked_still_opens() {
    let text = include_str!("../../../tests/golden/cluster-key.hex").trim();
    let bytes: Vec<u8> = text
        .as_bytes()
        .chunks(2)
        .map(|two| u8::from_str_radix(std::str::from_utf8(two).unwrap(), 16).unwrap())
        .collect();
    let read = WrappedKey::from_bytes(&bytes).unwrap();
    assert_eq!((read.cluster().as_str(), read.cost), ("prod", Argon2Cost::MINIMAL));
    let key = read.open(&passphrase("correct horse")).ok().unwrap();
    assert!(key.reveal().iter().all(|byte| *byte == 7));
}

#[test]
fn i7_unlock_keys_have_256_bits_in_letters_and_digits() {
    let (one, two) = (fresh_unlock_key().ok().unwrap(), fresh_unlock_key().ok().unwrap());
    let digits = one.as_str().strip_prefix("CERTUSKEY-1-").unwrap();
    assert_eq!(digits.len(), 52);
    assert!(digits.bytes().all(|digit| BASE32.contains(&digit)));
    assert!(one.as_str() != two.as_str());
}
