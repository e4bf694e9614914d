//! The text of names (RFC 4514).

use std::fmt;

use const_oid::ObjectIdentifier;
use const_oid::db::{rfc3280, rfc4519};
use der::asn1::Any;
use der::{Decode, Encode, Tag, Tagged};
use x509_cert::attr::AttributeTypeAndValue;

use super::error::{SubjectError, malformed};
use crate::base::hash::{hex, unhex};
use crate::names::name::shown;

pub(super) const COMMON_NAME: ObjectIdentifier = rfc4519::COMMON_NAME;
pub(super) const EMAIL_ADDRESS: ObjectIdentifier = rfc3280::EMAIL_ADDRESS;
pub(super) const SERIAL_NUMBER: ObjectIdentifier = rfc4519::SERIAL_NUMBER;
/// RFC 5280 A.1: `ub-common-name`.
pub(super) const COMMON_NAME_CHARS_MAX: usize = 64;

/// The string type of an attribute's value.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// UTF8String (RFC 5280 4.1.2.4).
    Utf8,
    /// PrintableString (X.520: country and serial number).
    Printable,
    /// IA5String (RFC 4519 2.4: domain components; RFC 5280 A.1: e-mail).
    Ia5,
}

/// The attribute types with short names (RFC 4514 §3, and those of openssl and Active Directory), with their
/// limits of RFC 5280 A.1.
const TYPES: &[(&str, ObjectIdentifier, Kind, usize)] = &[
    ("CN", rfc4519::COMMON_NAME, Kind::Utf8, COMMON_NAME_CHARS_MAX),
    ("OU", rfc4519::ORGANIZATIONAL_UNIT_NAME, Kind::Utf8, 64),
    ("O", rfc4519::ORGANIZATION_NAME, Kind::Utf8, 64),
    ("L", rfc4519::LOCALITY_NAME, Kind::Utf8, 128),
    ("ST", rfc4519::ST, Kind::Utf8, 128),
    ("C", rfc4519::COUNTRY_NAME, Kind::Printable, 2),
    ("DC", rfc4519::DOMAIN_COMPONENT, Kind::Ia5, 63),
    ("STREET", rfc4519::STREET, Kind::Utf8, 128),
    ("UID", rfc4519::UID, Kind::Utf8, 256),
    ("SN", rfc4519::SN, Kind::Utf8, 64),
    ("GN", rfc4519::GIVEN_NAME, Kind::Utf8, 64),
    ("T", rfc4519::TITLE, Kind::Utf8, 64),
    ("serialNumber", SERIAL_NUMBER, Kind::Printable, 64),
    ("emailAddress", rfc3280::EMAIL_ADDRESS, Kind::Ia5, 255),
];

/// Splits a text at separators that no backslash escapes.
pub(super) fn split(written: &str, separator: char) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut escaped = false;
    for (at, c) in written.char_indices() {
        if c == separator && !escaped {
            parts.push(&written[start..at]);
            start = at + c.len_utf8();
        }
        escaped = !escaped && c == '\\';
    }
    parts.push(&written[start..]);
    parts
}

/// Returns true for the attributes with which names usually begin in DER.
pub(super) fn is_general(oid: ObjectIdentifier) -> bool {
    oid == rfc4519::COUNTRY_NAME || oid == rfc4519::DOMAIN_COMPONENT
}

/// Splits a name into the texts of its relative names, in the order of DER.
pub(super) fn relatives(written: &str) -> Vec<String> {
    let owned = |parts: Vec<&str>| parts.into_iter().map(str::to_owned).collect::<Vec<_>>();
    let labelled = written.trim_start().strip_prefix("subject=");
    let text = labelled.unwrap_or(written).trim_start();
    if let Some(text) = text.strip_prefix('/') {
        return owned(split(text, '/').into_iter().filter(|part| !part.is_empty()).collect());
    }
    let unquoted = unquoted(text);
    let printed = split(&unquoted, ',');
    let kind = |part: &str| part.split_once(" = ").and_then(|(word, _)| alias(word.trim()));
    let is_printed = printed.iter().all(|part| part.contains(" = "))
        && (printed.first().and_then(|part| kind(part)).is_some_and(is_general)
            || printed.iter().skip(1).any(|part| kind(part) == Some(COMMON_NAME)));
    if is_printed || labelled.is_some() {
        return owned(printed);
    }
    // RFC 4514 §2.1: the text begins with the last relative name.
    owned(split(text, ',').into_iter().rev().collect())
}

/// Replaces the quotes that OpenSSL prints around a value by escapes.
fn unquoted(text: &str) -> String {
    let mut plain = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for c in text.chars() {
        match c {
            '"' if !is_escaped => is_quoted = !is_quoted,
            ',' | '+' | '#' | ' ' if is_quoted && !is_escaped => plain.extend(['\\', c]),
            c => plain.push(c),
        }
        is_escaped = !is_escaped && c == '\\';
    }
    plain
}

/// Reads one `TYPE=value`.
pub(super) fn parse(part: &str) -> Result<AttributeTypeAndValue, SubjectError> {
    let bad = || SubjectError::Part { came: shown(part) };
    let (word, value) = part.split_once('=').ok_or_else(bad)?;
    let word = word.trim();
    let dotted = word.strip_prefix("OID.").unwrap_or(word);
    let oid = match alias(word) {
        Some(oid) => oid,
        None if dotted.starts_with(|c: char| c.is_ascii_digit()) => {
            ObjectIdentifier::new(dotted).map_err(|_| SubjectError::Type { came: shown(word) })?
        }
        None => return Err(SubjectError::Type { came: shown(word) }),
    };
    // RFC 4514 §2.4: a value that is not text is BER in hexadecimal.
    if let Some(digits) = value.trim_matches(' ').strip_prefix('#') {
        let value = unhex(digits).and_then(|der| Any::from_der(&der).ok()).ok_or_else(bad)?;
        return Ok(AttributeTypeAndValue { oid, value });
    }
    attribute(oid, &unescaped(value).ok_or_else(bad)?)
}

fn alias(word: &str) -> Option<ObjectIdentifier> {
    let known = TYPES.iter().find(|(name, ..)| name.eq_ignore_ascii_case(word)).map(|(_, oid, ..)| *oid);
    known.or_else(|| match word.to_ascii_uppercase().as_str() {
        "E" | "EMAIL" => Some(rfc3280::EMAIL_ADDRESS),
        "S" => Some(rfc4519::ST),
        "USERID" => Some(rfc4519::UID),
        "TITLE" => Some(rfc4519::TITLE),
        _ => None,
    })
}

/// Encodes an attribute with a text value.
pub(super) fn attribute(oid: ObjectIdentifier, value: &str) -> Result<AttributeTypeAndValue, SubjectError> {
    let known = TYPES.iter().find(|(_, known, ..)| *known == oid);
    let (name, kind, max) = known.map_or(("", Kind::Utf8, 1024), |(name, _, kind, max)| (*name, *kind, *max));
    let dotted = oid.to_string();
    let name = if name.is_empty() { &dotted } else { name };
    let chars = value.chars().count();
    if !(1..=max).contains(&chars) {
        return Err(SubjectError::value(name, format!("1 to {max} characters, not {chars}"), value));
    }
    if value.contains('\0') {
        return Err(SubjectError::value(name, "text without a zero byte", value));
    }
    if oid == rfc4519::COUNTRY_NAME && !(chars == 2 && value.bytes().all(|b| b.is_ascii_alphabetic())) {
        return Err(SubjectError::value(name, "two letters (ISO 3166)", value));
    }
    let tag = match kind {
        Kind::Utf8 => Tag::Utf8String,
        Kind::Printable if value.bytes().all(is_printable) => Tag::PrintableString,
        Kind::Printable => return Err(SubjectError::value(name, "letters, digits and '()+,-./:=?", value)),
        Kind::Ia5 if value.is_ascii() => Tag::Ia5String,
        Kind::Ia5 => return Err(SubjectError::value(name, "ASCII", value)),
    };
    Ok(AttributeTypeAndValue { oid, value: Any::new(tag, value.as_bytes()).map_err(malformed)? })
}

fn is_printable(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(&byte)
}

/// Returns an attribute with a string type that fits its text; `None` if it is empty.
pub(super) fn well_formed(
    given: AttributeTypeAndValue,
) -> Result<Option<AttributeTypeAndValue>, SubjectError> {
    let (oid, tag, bytes) = (given.oid, given.value.tag(), given.value.value());
    let name = TYPES
        .iter()
        .find(|(_, known, ..)| *known == oid)
        .map_or_else(|| oid.to_string(), |(name, ..)| (*name).to_owned());
    if oid.arcs().any(|arc| i32::try_from(arc).is_err()) {
        return Err(SubjectError::Type { came: name });
    }
    // Devices put UTF-8 into types that are for ASCII.
    let as_utf8 = || {
        String::from_utf8(bytes.to_vec())
            .ok()
            .filter(|_| matches!(tag, Tag::PrintableString | Tag::Ia5String))
    };
    let text = value_of(&given.value)
        .or_else(as_utf8)
        .ok_or_else(|| SubjectError::value(&name, "text", &hex(bytes)))?;
    let value = text.trim_end_matches('\0');
    if value.is_empty() {
        return Ok(None);
    }
    if value.contains('\0') || oid == rfc4519::COUNTRY_NAME && value.len() != 2 {
        return attribute(oid, value).map(Some);
    }
    let fits = match tag {
        Tag::Utf8String => true,
        Tag::BmpString => value.chars().all(|c| c.len_utf16() == 1),
        Tag::PrintableString => value.bytes().all(is_printable),
        Tag::NumericString => value.bytes().all(|byte| byte == b' ' || byte.is_ascii_digit()),
        Tag::Ia5String | Tag::TeletexString => value.is_ascii(),
        _ => false,
    };
    if fits && value == text {
        return Ok(Some(given));
    }
    let in_utf8 =
        || Any::new(Tag::Utf8String, value.as_bytes()).map(|value| AttributeTypeAndValue { oid, value });
    attribute(oid, value).or_else(|_| in_utf8().map_err(malformed)).map(Some)
}

/// Removes the escapes of a value (RFC 4514 §3): both `\,` and `\2C` are a comma. Spaces at the ends are
/// dropped unless they are escaped.
fn unescaped(value: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(value.len());
    let mut kept = 0;
    let mut rest = value.trim_start_matches(' ').chars();
    while let Some(c) = rest.next() {
        if c != '\\' {
            bytes.extend(c.encode_utf8(&mut [0; 4]).bytes());
            if c != ' ' {
                kept = bytes.len();
            }
            continue;
        }
        let first = rest.next()?;
        match first.to_digit(16) {
            Some(high) => bytes.push((high << 4 | rest.next()?.to_digit(16)?) as u8),
            None => bytes.extend(first.encode_utf8(&mut [0; 4]).bytes()),
        }
        kept = bytes.len();
    }
    bytes.truncate(kept);
    String::from_utf8(bytes).ok()
}

/// Writes relative names, the last one first (RFC 4514 2.1).
pub(super) fn write_name<'a>(
    f: &mut dyn fmt::Write,
    relatives: impl DoubleEndedIterator<Item = impl Iterator<Item = &'a AttributeTypeAndValue>>,
) -> fmt::Result {
    for (index, relative) in relatives.rev().enumerate() {
        if index > 0 {
            f.write_str(",")?;
        }
        for (index, attribute) in relative.enumerate() {
            if index > 0 {
                f.write_str("+")?;
            }
            write(f, attribute)?;
        }
    }
    Ok(())
}

/// Writes one `TYPE=value`. A value that is not text, or whose type has no short name, is written in
/// hexadecimal.
fn write(f: &mut dyn fmt::Write, attribute: &AttributeTypeAndValue) -> fmt::Result {
    let known = TYPES.iter().find(|(_, oid, ..)| *oid == attribute.oid);
    match (known, value_of(&attribute.value)) {
        (Some((name, ..)), Some(value)) => write!(f, "{name}={}", Escaped(&value)),
        (known, _) => {
            let der = attribute.value.to_der().unwrap_or_default();
            match known {
                Some((name, ..)) => write!(f, "{name}=#{}", hex(&der)),
                None => write!(f, "{}=#{}", attribute.oid, hex(&der)),
            }
        }
    }
}

/// Returns a value as text, if it is a string.
pub(crate) fn value_of(value: &Any) -> Option<String> {
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.value().to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::NumericString | Tag::VisibleString => {
            value.value().is_ascii().then(|| String::from_utf8_lossy(value.value()).into_owned())
        }
        // Old CAs write Latin-1 with this tag, contrary to T.61.
        Tag::TeletexString => Some(value.value().iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => String::from_utf16be(value.value()).ok(),
        _ => None,
    }
}

struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.0.chars().count().saturating_sub(1);
        for (index, c) in self.0.chars().enumerate() {
            match c {
                '"' | '+' | ',' | ';' | '<' | '>' | '\\' | '=' => write!(f, "\\{c}")?,
                '#' if index == 0 => f.write_str("\\#")?,
                ' ' if index == 0 || index == last => f.write_str("\\ ")?,
                // Control characters could change a terminal.
                c if c.is_control() => {
                    for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                        write!(f, "\\{byte:02X}")?;
                    }
                }
                c => fmt::Write::write_char(f, c)?,
            }
        }
        Ok(())
    }
}
