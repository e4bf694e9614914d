//! Distinguished names (X.501) of subjects and issuers, as text (RFC 4514) and as DER.
//!
//! The original bytes are kept: another encoding of the same name would break chains of other CAs.

use std::fmt;
use std::str::FromStr;

use const_oid::ObjectIdentifier;
use der::asn1::{Any, AnyRef, PrintableStringRef, SetOfVec};
use der::{Decode, Encode, Tag, Tagged};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::name::Name;

use crate::base::hash::{Sha256, hex};

mod error;
mod text;

pub use error::SubjectError;

use error::{ATTRIBUTES_MAX, BYTES_MAX, malformed};
pub(crate) use text::value_of;

/// A distinguished name. It may be empty if a certificate has alternative names.
///
/// ```
/// use certus_pki::Subject;
///
/// let name: Subject = "CN=Web 1,OU=Ops,OU=EU,O=Müller\\, GmbH,C=DE".parse()?;
/// assert_eq!(name.to_string(), "CN=Web 1,OU=Ops,OU=EU,O=Müller\\, GmbH,C=DE");
/// # Ok::<(), certus_pki::subject::SubjectError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Subject {
    der: Vec<u8>,
}

/// The number of bytes of a key's hash that are in the name of its CA. CAs with the same common name are few.
const NAMED_KEY_BYTES: usize = 8;

/// A relative distinguished name: a set of attributes, usually one.
type Relative = SetOfVec<AttributeTypeAndValue>;

impl Subject {
    /// The largest name that is read. Directories have smaller ones.
    pub const BYTES_MAX: usize = BYTES_MAX;
    /// RFC 5280 A.1: a common name has at most 64 characters.
    pub const COMMON_NAME_CHARS_MAX: usize = text::COMMON_NAME_CHARS_MAX;
    /// The maximum number of attributes in a name. Directories have fewer levels.
    pub const ATTRIBUTES_MAX: usize = ATTRIBUTES_MAX;

    /// Returns the empty name.
    pub fn empty() -> Subject {
        Subject { der: vec![0x30, 0] }
    }

    /// Returns the name `CN=text`.
    pub fn common_name(text: &str) -> Result<Subject, SubjectError> {
        Subject::of(vec![vec![(text::COMMON_NAME, text.to_owned())]])
    }

    /// Returns the name `CN=text,serialNumber=…` of a CA, with the beginning of its public key's hash. The hash
    /// distinguishes CAs with the same common name, because some programs look up CRLs by the issuer's name
    /// alone.
    pub fn of_ca(common_name: &str, key_hash: &Sha256) -> Result<Subject, SubjectError> {
        let number = hex(&key_hash.as_bytes()[..NAMED_KEY_BYTES]);
        Subject::of(vec![
            vec![(text::SERIAL_NUMBER, number)],
            vec![(text::COMMON_NAME, common_name.to_owned())],
        ])
    }

    /// Parses a DER encoding, and keeps its bytes.
    pub fn from_der(der: &[u8]) -> Result<Subject, SubjectError> {
        if der.len() > Subject::BYTES_MAX {
            return Err(SubjectError::TooLong { bytes: der.len() });
        }
        let relatives = Vec::<Relative>::from_der(der)
            .map_err(|error| SubjectError::Malformed { why: error.to_string() })?;
        let attributes = relatives.iter().map(SetOfVec::len).sum();
        if attributes > Subject::ATTRIBUTES_MAX {
            return Err(SubjectError::TooMany { came: attributes });
        }
        Ok(Subject { der: der.to_vec() })
    }

    /// Returns the DER encoding.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns true if the name has no attributes.
    pub fn is_empty(&self) -> bool {
        self.der == [0x30, 0]
    }

    /// Returns the same name with a PrintableString for each UTF8String that fits one.
    pub fn printable(&self) -> Result<Subject, SubjectError> {
        let convert = |mut attribute: AttributeTypeAndValue| {
            if attribute.value.tag() == Tag::Utf8String
                && let Ok(text) = PrintableStringRef::new(attribute.value.value())
            {
                attribute.value = Any::from(text);
            }
            attribute
        };
        let mut converted = Vec::new();
        for relative in self.relatives() {
            let attributes: Vec<_> = relative.into_vec().into_iter().map(convert).collect();
            converted.push(Relative::try_from(attributes).map_err(malformed)?);
        }
        Subject::from_der(&converted.to_der().map_err(malformed)?)
    }

    /// Returns the same name in a form that strict parsers read, such as those of Go and pyca/cryptography. A value that
    /// does not fit its string type gets another, and loses zero bytes at its end. Empty values are left out.
    ///
    /// # Errors
    /// A value is not text, or has a zero byte within it.
    pub fn well_formed(&self) -> Result<Subject, SubjectError> {
        let mut relatives = Vec::new();
        for relative in self.relatives() {
            let attributes =
                relative.into_vec().into_iter().filter_map(|one| text::well_formed(one).transpose());
            let mut attributes = attributes.collect::<Result<Vec<_>, _>>()?;
            attributes.dedup();
            if !attributes.is_empty() {
                relatives.push(Relative::try_from(attributes).map_err(malformed)?);
            }
        }
        Subject::from_der(&relatives.to_der().map_err(malformed)?)
    }

    /// Returns the first common name.
    pub fn first_common_name(&self) -> Option<String> {
        let relatives = self.relatives();
        let mut attributes = relatives.iter().flat_map(SetOfVec::iter);
        attributes.find(|attribute| attribute.oid == text::COMMON_NAME).and_then(|a| text::value_of(&a.value))
    }

    /// Returns true if a country or a domain component is the name's most specific part, after a common name.
    /// That is the result of RFC 4514 text in OpenSSL's order.
    pub fn seems_reversed(&self) -> bool {
        let relatives = self.relatives();
        let is_general = |last: &Relative| last.iter().any(|attribute| text::is_general(attribute.oid));
        relatives.last().is_some_and(is_general) && self.first_common_name().is_some()
    }

    /// Returns the emailAddress attributes, which are obsolete (RFC 5280 4.1.2.6).
    pub fn email_addresses(&self) -> Vec<String> {
        let relatives = self.relatives();
        let attributes = relatives.iter().flat_map(SetOfVec::iter);
        attributes.filter(|a| a.oid == text::EMAIL_ADDRESS).filter_map(|a| text::value_of(&a.value)).collect()
    }

    /// Returns a DER name as RFC 4514 text. Malformed bytes are shown in hexadecimal.
    pub(crate) fn text_of_der(name: AnyRef<'_>) -> String {
        let der = name.to_der().unwrap_or_default();
        Subject::from_der(&der).map_or_else(|_| format!("#{}", hex(&der)), |name| name.to_string())
    }

    /// Returns a parsed name as RFC 4514 text, even if it exceeds the limits of [`Subject`].
    pub(crate) fn text_of_name(name: &Name) -> String {
        let bytes = name.encoded_len().and_then(usize::try_from).unwrap_or(usize::MAX);
        if bytes > BYTES_MAX || name.iter().count() > ATTRIBUTES_MAX {
            return name.to_string();
        }
        let relatives: Vec<_> = name.iter_rdn().collect();
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = text::write_name(&mut text, relatives.iter().map(|relative| relative.iter()));
        text
    }

    /// Returns a value as text, if its type is a string.
    pub(crate) fn text_of(value: &Any) -> Option<String> {
        text::value_of(value)
    }

    /// Encodes attributes. The first relative name comes first.
    fn of(relatives: Vec<Vec<(ObjectIdentifier, String)>>) -> Result<Subject, SubjectError> {
        let encoded = relatives
            .into_iter()
            .map(|relative| {
                let attributes = relative
                    .into_iter()
                    .map(|(oid, value)| text::attribute(oid, &value))
                    .collect::<Result<Vec<_>, _>>()?;
                SetOfVec::try_from(attributes).map_err(malformed)
            })
            .collect::<Result<Vec<Relative>, SubjectError>>()?;
        Subject::from_der(&encoded.to_der().map_err(malformed)?)
    }

    fn relatives(&self) -> Vec<Relative> {
        // `from_der` parsed it already.
        Vec::<Relative>::from_der(&self.der).unwrap_or_default()
    }
}

impl FromStr for Subject {
    type Err = SubjectError;

    /// Reads RFC 4514 text: `CN=web-1,OU=Ops,O=Example,C=DE`. The most specific part is first.
    ///
    /// Two forms of OpenSSL have the opposite order: `/C=DE/O=Example/CN=web-1`, and
    /// `C = DE, O = Example, CN = web-1` with these spaces.
    fn from_str(written: &str) -> Result<Subject, SubjectError> {
        if written.len() > Subject::BYTES_MAX {
            return Err(SubjectError::TooLong { bytes: written.len() });
        }
        if written.trim_matches(' ').is_empty() {
            return Ok(Subject::empty());
        }
        let mut relatives = Vec::new();
        for relative in text::relatives(written) {
            let attributes = text::split(&relative, '+').into_iter().map(text::parse);
            relatives.push(attributes.collect::<Result<Vec<_>, _>>()?);
        }
        let encoded = relatives
            .into_iter()
            .map(|attributes| SetOfVec::try_from(attributes).map_err(malformed))
            .collect::<Result<Vec<Relative>, _>>()?;
        Subject::from_der(&encoded.to_der().map_err(malformed)?)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        text::write_name(f, self.relatives().iter().map(SetOfVec::iter))
    }
}

impl fmt::Debug for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Subject({self})")
    }
}

#[cfg(test)]
mod tests;
