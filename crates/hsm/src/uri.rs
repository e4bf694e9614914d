//! PKCS#11 URIs (RFC 7512). An error never repeats a value, because it could be a PIN (I7).

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use certus_pki::Diagnostic;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::{SETTINGS, unusable};

const SCHEME: &str = "pkcs11:";
/// The attributes that select a token, a key in it, and the way to it.
const TOKEN: [&str; 7] =
    ["token", "serial", "manufacturer", "model", "slot-id", "slot-description", "slot-manufacturer"];
const OBJECT: [&str; 2] = ["object", "id"];
const ACCESS: [&str; 3] = ["module-path", "module-name", "pin-source"];
/// Lets the device export a new key under a wrapping key, which is how some make their backups.
const EXTRACTABLE: &str = "extractable";
/// Other tools print these. They select nothing here: the private and the public key are needed, and one module is loaded.
const IGNORED: [&str; 5] =
    ["type", "object-type", "library-description", "library-manufacturer", "library-version"];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ESCAPED_IN_QUERY: &AsciiSet = &ESCAPED.remove(b'/');
/// Enough for all attributes and two long paths.
const BYTES_MAX: usize = 2048;

/// The name of a key in a token, with the module and the file of the PIN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyUri(BTreeMap<&'static str, Vec<u8>>);

impl KeyUri {
    /// Returns true if `text` is meant as a URI. Such a text is never a path.
    pub fn is_one(text: &[u8]) -> bool {
        text.get(..SCHEME.len()).is_some_and(|start| start.eq_ignore_ascii_case(SCHEME.as_bytes()))
    }

    /// Parses an argument that is a path or a URI; `None` for a path.
    ///
    /// # Errors
    /// The URI is malformed.
    pub fn of_path(path: &Path) -> Result<Option<KeyUri>, Diagnostic> {
        let text = path.to_string_lossy();
        KeyUri::is_one(text.as_bytes()).then(|| text.parse()).transpose()
    }

    /// Returns the URI without the module and the PIN's file, which are of one machine.
    #[must_use]
    pub fn location(&self) -> KeyUri {
        self.without(&ACCESS).without(&[EXTRACTABLE])
    }

    /// Returns true if the PIN is in a file, so that nobody has to type it.
    pub fn has_pin_source(&self) -> bool {
        self.get("pin-source").is_some()
    }

    /// Returns true if a new key may leave the token in wrapped form.
    pub fn is_extractable(&self) -> bool {
        self.text(EXTRACTABLE) == Some("true")
    }

    /// Returns true if this key was made [beside](crate::KeyPlace::Beside) `other`, or ahead for it.
    pub fn is_beside(&self, other: &KeyUri) -> bool {
        self.sibling(0).location() == other.sibling(0).location() || self.is_made_ahead_for(other)
    }

    /// Returns true if the label is of the kind that Certus gives the keys that it generates beside others.
    pub fn is_numbered(&self) -> bool {
        self.text("object").is_some_and(|label| stem(label) != label)
    }

    /// Returns true if this key has the label of `place`, perhaps with a suffix: `m1-2`, but not `m10`.
    pub(crate) fn is_made_ahead_for(&self, place: &KeyUri) -> bool {
        let is_named = match place.text("object") {
            Some(stem) => self
                .text("object")
                .and_then(|label| label.strip_prefix(stem))
                .is_some_and(|rest| !rest.starts_with(char::is_alphanumeric)),
            None => place.get("id").is_some() && self.get("id") == place.get("id"),
        };
        is_named && self.has_token_of(place) && !self.is_numbered()
    }

    /// Returns the URI of the key with this label and id in the same token.
    pub(crate) fn of_key(&self, label: &[u8], id: &[u8]) -> KeyUri {
        let mut uri = self.token();
        uri.0.extend(
            [("object", label), ("id", id)]
                .into_iter()
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| (name, value.to_vec())),
        );
        uri
    }

    /// Returns the URI as OpenSC means it, whose `pkcs11-tool` prints an id with a single `%`, such as `%0a1b`.
    pub(crate) fn as_of_opensc(&self) -> Option<KeyUri> {
        let (first, digits) = self.get("id")?.split_first()?;
        let byte = |pair: &[u8]| {
            u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok().filter(|_| pair.len() == 2)
        };
        let id = std::iter::once(Some(*first)).chain(digits.chunks(2).map(byte)).collect::<Option<_>>()?;
        let mut uri = self.clone();
        uri.0.insert("id", id);
        (uri != *self).then_some(uri)
    }

    /// Returns true if both select their token in the same way.
    pub(crate) fn has_token_of(&self, other: &KeyUri) -> bool {
        TOKEN.iter().all(|name| self.get(name) == other.get(name))
    }

    /// Returns this key, reached by the module and the PIN of `other`.
    pub(crate) fn with_access_of(&self, other: &KeyUri) -> KeyUri {
        let mut uri = other.token();
        uri.0.extend(self.location().0);
        uri
    }

    /// Returns the URI without the key.
    pub(crate) fn token(&self) -> KeyUri {
        self.without(&OBJECT).without(&[EXTRACTABLE])
    }

    /// Returns the URI of another key in the same token. Its label ends in `number`, instead of an earlier number.
    pub(crate) fn sibling(&self, number: u32) -> KeyUri {
        let stem = stem(self.text("object").unwrap_or("certus"));
        let mut uri = self.without(&OBJECT);
        uri.0.insert("object", format!("{stem}-{number:08x}").into_bytes());
        uri
    }

    /// Returns the file of the module, or a name that the system's loader finds.
    pub(crate) fn module(&self) -> PathBuf {
        if let Some(path) = self.text("module-path") {
            return path.into();
        }
        let Some(name) = self.text("module-name") else { return "libp11-kit.so.0".into() };
        let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        let mut candidates = Vec::new();
        for dir in [&multiarch, "/usr/lib64", "/usr/lib", "/usr/local/lib"] {
            for below in ["pkcs11/", "softhsm/", ""] {
                candidates.extend(
                    ["", "lib"].map(|prefix| PathBuf::from(format!("{dir}/{below}{prefix}{name}.so"))),
                );
            }
        }
        candidates
            .into_iter()
            .find(|path| path.exists())
            .unwrap_or_else(|| format!("/usr/lib/pkcs11/{name}.so").into())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(Vec::as_slice)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(self.get(name)?).ok()
    }

    fn without(&self, names: &[&str]) -> KeyUri {
        let mut uri = self.clone();
        uri.0.retain(|name, _| !names.contains(name));
        uri
    }

    fn insert(&mut self, attribute: &str) -> Result<(), Diagnostic> {
        let (name, value) = attribute.split_once('=').ok_or_else(|| malformed("has a part without `=`"))?;
        if name.eq_ignore_ascii_case("pin-value") {
            return Err(unusable("a PIN is never part of a URI: other users can see arguments")
                .hint("put the PIN into a file of mode 0600, and use ?pin-source=FILE"));
        }
        if IGNORED.contains(&name) || (name, value) == ("id", "") {
            return Ok(());
        }
        let known = [&TOKEN[..], &OBJECT, &ACCESS, &[EXTRACTABLE]].concat();
        let name = *known
            .iter()
            .find(|known| **known == name)
            .ok_or_else(|| malformed("has an unknown attribute").fact("known", known.join(", ")))?;
        if value.split('%').skip(1).any(|rest| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() < 2)
        {
            return Err(malformed(&format!("has a `%` without two hexadecimal digits in `{name}`")));
        }
        let mut value: Vec<u8> = percent_decode_str(value).collect();
        if name == EXTRACTABLE && !matches!(&value[..], b"true" | b"false") {
            return Err(malformed("needs `true` or `false` for `extractable`"));
        }
        // A token may have no label or serial number, and some pad them with zero bytes.
        let is_of_token = TOKEN.contains(&name);
        while is_of_token && value.pop_if(|last| matches!(last, 0 | b' ')).is_some() {}
        let text = std::str::from_utf8(&value).ok().filter(|text| !text.contains(char::is_control));
        if (value.is_empty() && !is_of_token) || (name != "id" && text.is_none()) {
            return Err(malformed(&format!("has an empty or unprintable `{name}`")));
        }
        if let Some(text) = text.filter(|_| matches!(name, "module-path" | "pin-source")) {
            // The URI is stored, and is used from other working directories.
            let path = text.strip_prefix("file://").or(text.strip_prefix("file:")).unwrap_or(text);
            let path =
                std::path::absolute(path).map_err(|_| malformed(&format!("has no path in `{name}`")))?;
            value = path.into_os_string().into_encoded_bytes();
        }
        self.0.insert(name, value).map_or(Ok(()), |_| Err(malformed(&format!("has `{name}` twice"))))
    }
}

impl FromStr for KeyUri {
    type Err = Diagnostic;

    /// Parses a URI. Paths become absolute, and the default module of this process becomes part of it.
    fn from_str(text: &str) -> Result<KeyUri, Diagnostic> {
        if !KeyUri::is_one(text.as_bytes()) || text.len() > BYTES_MAX {
            return Err(malformed(&format!(
                "must begin with `{SCHEME}`, and have at most {BYTES_MAX} bytes"
            )));
        }
        let mut uri = KeyUri(BTreeMap::new());
        // Other tools accept each attribute on both sides of the question mark.
        for attribute in
            text[SCHEME.len()..].split([';', '?', '&']).map(str::trim).filter(|part| !part.is_empty())
        {
            uri.insert(attribute)?;
        }
        if uri.get("module-path").or(uri.get("module-name")).is_none()
            && let Some(module) = &SETTINGS.read().module
        {
            uri.insert(&format!(
                "module-path={}",
                percent_encode(module.as_os_str().as_encoded_bytes(), ESCAPED)
            ))?;
        }
        Ok(uri)
    }
}

impl fmt::Display for KeyUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let encode = |names: &[&str], escaped| -> Vec<String> {
            names
                .iter()
                .filter_map(|name| Some(format!("{name}={}", percent_encode(self.get(name)?, escaped))))
                .collect()
        };
        write!(f, "{SCHEME}{}", encode(&[&TOKEN[..], &OBJECT].concat(), ESCAPED).join(";"))?;
        let query = encode(&[&ACCESS[..], &[EXTRACTABLE]].concat(), ESCAPED_IN_QUERY);
        if query.is_empty() { Ok(()) } else { write!(f, "?{}", query.join("&")) }
    }
}

/// Returns a label without the number that [`KeyUri::sibling`] adds.
fn stem(label: &str) -> &str {
    let is_number =
        |(_, end): &(&str, &str)| end.len() == 8 && end.bytes().all(|byte| byte.is_ascii_hexdigit());
    label.rsplit_once('-').filter(is_number).map_or(label, |(stem, _)| stem)
}

fn malformed(problem: &str) -> Diagnostic {
    unusable(format!("the PKCS#11 URI {problem}"))
        .hint("write it in quotes, as 'pkcs11:token=LABEL;object=LABEL?module-path=FILE&pin-source=FILE'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_of_other_tools_are_read_and_written() {
        let uri: KeyUri = "PKCS11:model=SoftHSM%20v2;token=a%3Bb;id=%00%FF;type=private;module-path=/m.so?pin-source=file:///run/my%20pin".parse().unwrap();
        let text =
            "pkcs11:token=a%3Bb;model=SoftHSM%20v2;id=%00%FF?module-path=/m.so&pin-source=/run/my%20pin";
        assert_eq!(uri.to_string(), text);
        assert_eq!(text.parse(), Ok(uri));
    }

    #[test]
    fn what_tools_print_for_missing_and_padded_values_is_read() {
        let uri: KeyUri = "pkcs11:model=;token=a%20%00%00;id=;object=k;object-type=private".parse().unwrap();
        assert_eq!(uri.to_string(), "pkcs11:token=a;model=;object=k");
        let id = |id| {
            format!("pkcs11:id={id}").parse::<KeyUri>().unwrap().as_of_opensc().map(|uri| uri.to_string())
        };
        assert_eq!(
            ["%0a1bff", "%0a%1b", "%0a", "%0a1"].map(id),
            [Some("pkcs11:id=%0A%1B%FF".to_owned()), None, None, None]
        );
    }

    #[test]
    fn a_key_is_made_ahead_for_the_label_that_it_begins_with() {
        for (key, place, expected) in [
            ("token=t;object=m1", "token=t;object=m1", true),
            ("token=t;object=m1-2;id=%02", "token=t;object=m1;id=%01", true),
            ("token=t;object=Retired%20Key%2012", "token=t;object=Retired%20Key", true),
            ("token=t;object=any;id=%01", "token=t;id=%01", true),
            ("token=t;object=m10", "token=t;object=m1", false),
            ("token=t;object=m1-5f3a09c2", "token=t;object=m1", false),
            ("token=u;object=m1", "token=t;object=m1", false),
            ("token=t;object=root", "token=t", false),
        ] {
            let [key, place] = [key, place].map(|text| format!("pkcs11:{text}").parse::<KeyUri>().unwrap());
            assert_eq!(key.is_made_ahead_for(&place), expected, "{key} for {place}");
        }
    }

    #[test]
    fn i7_errors_repeat_no_value() {
        for bad in
            ["token=a?pin-value=4711", "pin=4711", "4711", "4711=a", "token=4711;token=b", "object=4711%0a"]
        {
            let why = format!("pkcs11:{bad}").parse::<KeyUri>().unwrap_err();
            assert!(!format!("{why:?}").contains("4711"), "{why}");
        }
    }

    #[test]
    fn the_labels_of_successors_do_not_grow() {
        let first: KeyUri = "pkcs11:token=t;object=my-root;id=1".parse().unwrap();
        assert_eq!(first.sibling(1).sibling(255).to_string(), "pkcs11:token=t;object=my-root-000000ff");
    }
}
