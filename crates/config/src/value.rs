//! Unchecked YAML values, each with its line.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::Spanned;
use zeroize::Zeroizing;

/// A scalar, in any YAML notation.
pub(super) type Text = Spanned<String>;
/// A scalar that may be a secret.
pub(super) type Hidden = Spanned<Secret>;
/// Scalars, lists and maps, nested.
pub(super) type Tree = Spanned<Branch>;

/// Text that is zeroed on drop and cannot be printed (I7).
pub(super) struct Secret(pub(super) Zeroizing<String>);

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Secret, D::Error> {
        String::deserialize(deserializer).map(|text| Secret(Zeroizing::new(text)))
    }
}

/// A section of a listener or peer, and the top-level section whose keys it overrides.
pub(super) struct Layers<'a, S> {
    pub(super) own: Option<&'a S>,
    pub(super) file: Option<&'a S>,
}

impl<'a, S> Layers<'a, S> {
    /// Returns the value of a key from the listener's or peer's section, or else from the top-level section.
    pub(super) fn get<T>(&self, key: fn(&S) -> &Option<T>) -> Option<&'a T> {
        let value = |section: &'a S| key(section).as_ref();
        self.own.and_then(value).or_else(|| self.file.and_then(value))
    }
}

/// A scalar, a list or a map.
pub(super) enum Branch {
    Scalar(String),
    List(Vec<Tree>),
    Map(Vec<(Text, Tree)>),
}

impl Branch {
    /// Returns true if `predicate` holds for any scalar in the tree.
    pub(super) fn any(&self, predicate: &dyn Fn(&str) -> bool) -> bool {
        match self {
            Branch::Scalar(text) => predicate(text),
            Branch::List(list) => list.iter().any(|item| item.value.any(predicate)),
            Branch::Map(pairs) => pairs.iter().any(|(_, value)| value.value.any(predicate)),
        }
    }
}

impl<'de> Deserialize<'de> for Branch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Branch, D::Error> {
        deserializer.deserialize_any(BranchVisitor)
    }
}

struct BranchVisitor;

impl<'de> Visitor<'de> for BranchVisitor {
    type Value = Branch;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a scalar, a list or a map")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Branch, E> {
        Ok(Branch::Scalar(text.to_owned()))
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<Branch, E> {
        Err(E::custom("a value is missing, or a text in braces lacks its quotes"))
    }

    fn visit_bool<E: serde::de::Error>(self, value: bool) -> Result<Branch, E> {
        Ok(Branch::Scalar(value.to_string()))
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<Branch, E> {
        Ok(Branch::Scalar(value.to_string()))
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<Branch, E> {
        Ok(Branch::Scalar(value.to_string()))
    }

    fn visit_u128<E: serde::de::Error>(self, value: u128) -> Result<Branch, E> {
        Ok(Branch::Scalar(value.to_string()))
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Branch, E> {
        Ok(Branch::Scalar(value.to_string()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Branch, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = seq.next_element()? {
            list.push(item);
        }
        Ok(Branch::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Branch, A::Error> {
        let mut pairs = Vec::new();
        while let Some(pair) = map.next_entry()? {
            pairs.push(pair);
        }
        Ok(Branch::Map(pairs))
    }
}
