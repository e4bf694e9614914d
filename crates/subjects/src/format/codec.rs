//! Encodes and decodes fields of primitive types.
//!
//! Lengths in the input are not trusted: memory is allocated only for bytes that are present.

use std::fmt::Display;
use std::str::FromStr;

use super::Malformed;
use crate::limits::{BYTES_MAX, ITEMS_MAX};

/// A value with a persisted encoding.
pub trait Persist: Sized {
    /// Appends the value.
    fn write(&self, out: &mut Writer);
    /// Reads one value.
    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed>;
}

/// An encoder for values.
pub struct Writer(Vec<u8>);

impl Default for Writer {
    fn default() -> Writer {
        Writer(Vec::with_capacity(WRITER_BYTES))
    }
}

impl Writer {
    pub fn byte(&mut self, byte: u8) {
        self.0.push(byte);
    }

    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn length(&mut self, length: usize) {
        // Values are limited far below 2^32 bytes when they are accepted.
        self.raw(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.raw(bytes);
    }

    /// Writes the field that the version `since` has appended. A value's version is that of its last present field, so
    /// only the earlier ones need a flag.
    pub(crate) fn appended<T: Persist>(&mut self, field: &Option<T>, since: u8, version: u8) {
        match field {
            _ if since < version => field.write(self),
            Some(value) => value.write(self),
            None => {}
        }
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// A decoder for values.
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    pub(crate) fn raw(&mut self, count: usize, what: &'static str) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(Malformed::Short { what })?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.0.split_first_chunk::<N>().ok_or(Malformed::Short { what })?;
        self.0 = rest;
        Ok(*taken)
    }

    pub fn byte(&mut self, what: &'static str) -> Result<u8, Malformed> {
        Ok(self.array::<1>(what)?[0])
    }

    pub(crate) fn length(&mut self, what: &'static str, max: usize) -> Result<usize, Malformed> {
        let length = u32::from_be_bytes(self.array(what)?) as usize;
        if length > max {
            return Err(Malformed::TooLong { what, max, actual: length });
        }
        Ok(length)
    }

    pub(crate) fn bytes(&mut self, what: &'static str) -> Result<&'a [u8], Malformed> {
        let length = self.length(what, BYTES_MAX)?;
        self.raw(length, what)
    }

    pub(crate) fn text(&mut self, what: &'static str) -> Result<&'a str, Malformed> {
        let value = |error: std::str::Utf8Error| Malformed::Value { what, why: error.to_string() };
        std::str::from_utf8(self.bytes(what)?).map_err(value)
    }

    /// Reads a value that is stored as text.
    pub(crate) fn parsed<T: FromStr<Err: Display>>(&mut self, what: &'static str) -> Result<T, Malformed> {
        self.text(what)?.parse().map_err(|error: T::Err| Malformed::Value { what, why: error.to_string() })
    }

    /// Reads what [`Writer::appended`] has written.
    pub(crate) fn appended<T: Persist>(&mut self, since: u8, version: u8) -> Result<Option<T>, Malformed> {
        match since < version {
            true => Persist::read(self),
            false => (since == version).then(|| T::read(self)).transpose(),
        }
    }

    pub(crate) fn end(&self) -> Result<(), Malformed> {
        match self.0.len() {
            0 => Ok(()),
            bytes => Err(Malformed::Long { bytes }),
        }
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Persist for $type {
            fn write(&self, out: &mut Writer) {
                out.raw(&self.to_be_bytes());
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                Ok(<$type>::from_be_bytes(from.array("a number")?))
            }
        }
    )*};
}

numbers!(u16, u32, u64, i64);

impl Persist for bool {
    fn write(&self, out: &mut Writer) {
        out.byte(u8::from(*self));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        match from.byte("a boolean")? {
            0 => Ok(false),
            1 => Ok(true),
            actual => Err(Malformed::UnknownTag { what: "boolean", actual }),
        }
    }
}

impl Persist for Vec<u8> {
    fn write(&self, out: &mut Writer) {
        out.bytes(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(from.bytes("bytes")?.to_vec())
    }
}

impl Persist for String {
    fn write(&self, out: &mut Writer) {
        out.bytes(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(from.text("text")?.to_owned())
    }
}

impl<T: Persist> Persist for Vec<T> {
    fn write(&self, out: &mut Writer) {
        out.length(self.len());
        for item in self {
            item.write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = from.length("a list", ITEMS_MAX)?;
        (0..count).map(|_| T::read(from)).collect()
    }
}

impl<T: Persist> Persist for Option<T> {
    fn write(&self, out: &mut Writer) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        if bool::read(from)? { T::read(from).map(Some) } else { Ok(None) }
    }
}

impl<T: Persist> Persist for Box<T> {
    fn write(&self, out: &mut Writer) {
        T::write(self, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        T::read(from).map(Box::new)
    }
}

impl<A: Persist, B: Persist> Persist for (A, B) {
    fn write(&self, out: &mut Writer) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((A::read(from)?, B::read(from)?))
    }
}

impl<T: Persist, E: Persist> Persist for Result<T, E> {
    fn write(&self, out: &mut Writer) {
        self.is_ok().write(out);
        match self {
            Ok(value) => value.write(out),
            Err(error) => error.write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        if bool::read(from)? { T::read(from).map(Ok) } else { E::read(from).map(Err) }
    }
}

/// Room for most records without a certificate, so that their buffer need not grow.
const WRITER_BYTES: usize = 256;
