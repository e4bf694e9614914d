//! Serial numbers of certificates.

use std::fmt;
use std::str::FromStr;

use crate::base::hash::{HexError, hex, unhex};

/// A certificate's serial number: a positive integer of at most 20 bytes (RFC 5280 4.1.2.2).
///
/// Certus uses 128 random bits, or a [`crate::Lineage`] after a restore. Other CAs use any number of that size.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Serial([u8; Serial::BYTES_MAX]);

impl Serial {
    /// RFC 5280 4.1.2.2: at most 20 octets.
    pub const BYTES_MAX: usize = 20;

    /// Returns a serial number of 128 random bits, which the caller supplies.
    pub fn from_random(random: [u8; 16]) -> Serial {
        let mut bytes = [0; Serial::BYTES_MAX];
        bytes[4..].copy_from_slice(&random);
        Serial(bytes)
    }

    /// The inverse of [`Serial::as_bytes`].
    pub(crate) const fn from_padded(bytes: [u8; Serial::BYTES_MAX]) -> Serial {
        Serial(bytes)
    }

    /// Reads the big-endian bytes of an integer. Returns `None` for more than 20 bytes.
    pub fn from_be_bytes(bytes: &[u8]) -> Option<Serial> {
        let significant = &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..];
        let mut padded = [0; Serial::BYTES_MAX];
        let start = Serial::BYTES_MAX.checked_sub(significant.len())?;
        padded[start..].copy_from_slice(significant);
        Some(Serial(padded))
    }

    /// Reads decimal digits, as step and Windows print them. Returns `None` for other characters, and for
    /// more than 20 bytes. [`FromStr`] reads hexadecimal digits, so that a number without letters is
    /// ambiguous.
    pub fn from_decimal(text: &str) -> Option<Serial> {
        let mut bytes = [0; Serial::BYTES_MAX];
        for digit in text.chars() {
            let mut carry = digit.to_digit(10)?;
            for byte in bytes.iter_mut().rev() {
                let value = u32::from(*byte) * 10 + carry;
                *byte = (value & 0xff) as u8;
                carry = value >> 8;
            }
            if carry > 0 {
                return None;
            }
        }
        (!text.is_empty()).then_some(Serial(bytes))
    }

    /// Returns all 20 bytes, big-endian with leading zeros. As keys, they sort like the numbers.
    pub const fn as_bytes(&self) -> &[u8; Serial::BYTES_MAX] {
        &self.0
    }

    /// Returns the bytes without leading zeros, and one zero byte for the number zero.
    pub fn significant(&self) -> &[u8] {
        let zeros = self.0.iter().take_while(|byte| **byte == 0).count();
        &self.0[zeros.min(Serial::BYTES_MAX - 1)..]
    }

    /// Returns true if a CA may issue the number (RFC 5280 4.1.2.2): it is positive, and has at most 20 bytes
    /// including the sign bit.
    pub fn may_be_issued(&self) -> bool {
        !self.is_too_long() && self.0 != [0; Serial::BYTES_MAX]
    }

    /// Returns true if the DER encoding needs a 21st byte for the sign.
    pub(crate) fn is_too_long(&self) -> bool {
        self.0[0] & 0x80 != 0
    }

    /// Returns the first and last digits, for display: `7c01…e9`.
    pub fn short(&self) -> String {
        let text = self.to_string();
        if text.len() <= 8 { text } else { format!("{}…{}", &text[..4], &text[text.len() - 2..]) }
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(self.significant()))
    }
}

impl fmt::Debug for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Serial {
    type Err = HexError;

    /// Reads hexadecimal digits. They may have the colons of openssl, the spaces of Windows, or the prefix
    /// `0x`.
    fn from_str(text: &str) -> Result<Serial, HexError> {
        let digits = text.trim();
        let digits = digits.strip_prefix("0x").or(digits.strip_prefix("0X")).unwrap_or(digits);
        let digits: String = digits.chars().filter(|c| !matches!(c, ':' | ' ')).collect();
        let digits = if digits.len().is_multiple_of(2) { digits } else { format!("0{digits}") };
        let not_hex = || HexError { expected: 2 * Serial::BYTES_MAX, came: text.len() };
        let bytes = unhex(&digits).filter(|bytes| !bytes.is_empty()).ok_or_else(not_hex)?;
        Serial::from_be_bytes(&bytes).ok_or_else(not_hex)
    }
}

/// An abbreviated serial number: its first digits, or the first and the last as in [`Serial::short`],
/// `7c01…e9`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SerialPart {
    /// The first digits, in lower case.
    pub begins: String,
    /// The last digits, if there are any.
    pub ends: String,
}

impl SerialPart {
    /// The least number of first digits before an ellipsis.
    const SHORTENED_MIN: usize = 4;
    /// The least number of digits without an ellipsis. A mistyped machine name, such as `db01` or `cafe`,
    /// must not match a serial number.
    const BEGINNING_MIN: usize = 8;

    /// Reads an abbreviated serial number. Returns `None` if it has too few digits or is something else.
    pub fn read(text: &str) -> Option<SerialPart> {
        let shortened = text.split_once('…').or_else(|| text.split_once("..."));
        let (begins, ends) = shortened.unwrap_or((text, ""));
        let enough = if shortened.is_some() { Self::SHORTENED_MIN } else { Self::BEGINNING_MIN };
        let is_hex = begins.bytes().chain(ends.bytes()).all(|byte| byte.is_ascii_hexdigit());
        let has_valid_length = begins.len() >= enough && begins.len() <= 2 * Serial::BYTES_MAX;
        (is_hex && has_valid_length)
            .then(|| SerialPart { begins: begins.to_ascii_lowercase(), ends: ends.to_ascii_lowercase() })
    }

    /// Returns true if the abbreviation matches `serial`.
    pub fn is_of(&self, serial: &Serial) -> bool {
        let digits = serial.to_string();
        digits.starts_with(&self.begins) && digits.ends_with(&self.ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abbreviated_serials_match() {
        let serial: Serial = "7c01f0a2b3c4d5e6f708192a3b4c5de9".parse().unwrap();
        for text in [serial.short(), "7C01...E9".into(), "7c01f0a2".into(), serial.to_string()] {
            assert!(SerialPart::read(&text).unwrap().is_of(&serial), "{text}");
        }
        assert!(!SerialPart::read("7c01…e8").unwrap().is_of(&serial));
        let long = "7".repeat(41);
        for text in ["cafe", "7c01f0a", "7c0…e9", "web-1", "", "…", &long] {
            assert_eq!(SerialPart::read(text), None, "{text}");
        }
    }

    #[test]
    fn text_and_bytes_round_trip() {
        let serial = Serial::from_random([0x0a; 16]);
        assert_eq!(serial.to_string().parse::<Serial>().unwrap(), serial);
        assert_eq!(Serial::from_be_bytes(serial.significant()), Some(serial));
        assert_eq!("0A:0b".parse::<Serial>().unwrap().to_string(), "0a0b");
        assert_eq!("a0b".parse::<Serial>().unwrap().to_string(), "0a0b");
    }

    #[test]
    fn serials_of_other_programs_are_read() {
        let serial: Serial = "7c01f0a2b3c4d5e6f708192a3b4c5de9".parse().unwrap();
        for text in ["0x7C01F0A2B3C4D5E6F708192A3B4C5DE9", "7c 01 f0 a2 b3 c4 d5 e6 f7 08 19 2a 3b 4c 5d e9"]
        {
            assert_eq!(text.parse(), Ok(serial), "{text}");
        }
        assert_eq!(Serial::from_decimal("164834344443091083122702771469482221033"), Some(serial));
        assert_eq!(Serial::from_decimal("0"), Serial::from_be_bytes(&[0]));
        for text in ["", "12a", "-1", "9".repeat(49).as_str()] {
            assert_eq!(Serial::from_decimal(text), None, "{text}");
        }
    }

    #[test]
    fn other_text_is_not_a_serial() {
        assert!("".parse::<Serial>().is_err());
        assert!("xyz".parse::<Serial>().is_err());
        assert!("01".repeat(21).parse::<Serial>().is_err());
        assert_eq!(Serial::from_be_bytes(&[1; 21]), None);
    }
}
