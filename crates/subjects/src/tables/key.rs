//! The encoding of keys. Their byte order equals the order of their values.

use certus_pki::{CertId, ClusterName, San, Serial, Sha256, SpiffeId, TokenId, UnixTime};

use crate::store::{StoreError, Table};

/// A key, or a part of one.
pub trait Key {
    /// The type without references, as rows declare it.
    type Of;

    /// Appends the key.
    fn push(&self, out: &mut Vec<u8>);

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(KEY_BYTES);
        self.push(&mut out);
        out
    }
}

/// Implements [`Key`] for types, each with the expression that appends a value.
macro_rules! keys {
    ($($type:ty $(as $of:ty)? => |$value:ident, $out:ident| $push:expr;)*) => {$(
        impl $crate::tables::Key for $type {
            type Of = $crate::tables::keys!(@of $($of,)? $type);

            fn push(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $push
            }
        }
    )*};
    (@of $first:ty $(, $other:ty)?) => { $first };
}
pub(crate) use keys;

keys! {
    bool => |flag, out| out.push(u8::from(*flag));
    u32 => |number, out| out.extend(number.to_be_bytes());
    u64 => |number, out| out.extend(number.to_be_bytes());
    [u8] as Vec<u8> => |bytes, out| out.extend_from_slice(bytes);
    Vec<u8> => |bytes, out| out.extend_from_slice(bytes);
    str as String => |text, out| out.extend_from_slice(text.as_bytes());
    String => |text, out| out.extend_from_slice(text.as_bytes());
    San => |name, out| name.to_string().push(out);
    Sha256 => |hash, out| out.extend_from_slice(hash.as_bytes());
    Serial => |serial, out| out.extend_from_slice(serial.as_bytes());
    TokenId => |token, out| out.extend_from_slice(token.as_bytes());
    CertId => |cert, out| (cert.issuer, cert.serial).push(out);
    UnixTime => |at, out| (at.secs().cast_unsigned() ^ SIGN_BIT).push(out);
    // All nodes belong to one cluster.
    SpiffeId => |node, out| (Slash(node.role.as_str()), node.id.as_str()).push(out);
}

impl<K: Key + ?Sized> Key for &K {
    type Of = K::Of;

    fn push(&self, out: &mut Vec<u8>) {
        K::push(self, out);
    }
}

impl<A: Key, B: Key> Key for (A, B) {
    type Of = (A::Of, B::Of);

    fn push(&self, out: &mut Vec<u8>) {
        self.0.push(out);
        self.1.push(out);
    }
}

impl<A: Key, B: Key, C: Key> Key for (A, B, C) {
    type Of = (A::Of, B::Of, C::Of);

    fn push(&self, out: &mut Vec<u8>) {
        (&self.0, (&self.1, &self.2)).push(out);
    }
}

/// A part with a slash after it.
pub struct Slash<K>(pub K);

impl<K: Key> Key for Slash<K> {
    type Of = Slash<K::Of>;

    fn push(&self, out: &mut Vec<u8>) {
        (&self.0, "/").push(out);
    }
}

/// A part with a zero byte after it. No id has that byte, so the rows of `web` all sort before those of `web-1`.
pub struct Nul<K>(pub K);

impl<K: Key> Key for Nul<K> {
    type Of = Nul<K::Of>;

    fn push(&self, out: &mut Vec<u8>) {
        (&self.0, "\0").push(out);
    }
}

/// Room for most keys, so that their buffer need not grow.
const KEY_BYTES: usize = 96;

/// Inverted in a time, so that earlier times sort first.
const SIGN_BIT: u64 = 1 << 63;

/// Returns the smallest key after all that begin with `prefix`; `None` if there is no such key.
pub(super) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

/// Decodes a key that consists of a node.
pub(crate) fn node_in_key(cluster: &ClusterName, key: &[u8]) -> Option<SpiffeId> {
    let (role, id) = std::str::from_utf8(key).ok()?.split_once('/')?;
    Some(SpiffeId { cluster: cluster.clone(), role: role.parse().ok()?, id: id.parse().ok()? })
}

/// Decodes a key that consists of a time and a node.
pub fn deadline_and_node(cluster: &ClusterName, key: &[u8]) -> Result<(UnixTime, SpiffeId), StoreError> {
    let parts = || {
        let (time, node) = key.split_first_chunk()?;
        let node = node_in_key(cluster, node)?;
        Some((UnixTime::from_secs((u64::from_be_bytes(*time) ^ SIGN_BIT).cast_signed()), node))
    };
    parts().ok_or_else(|| StoreError {
        table: Table::Due,
        what: "a key is not a deadline and a node".to_owned(),
    })
}
