//! The persisted encoding of the types of `pki`, which cannot derive it.

use std::net::IpAddr;

use certus_pki::cert::CertificateError;
use certus_pki::{
    AccessChange, AccessRule, AccessTarget, Allow, CertId, Certificate, Change, ClusterName, Delta,
    Directive, Epoch, ErrorCode, Grant, GroupName, IssuerRef, KeyType, Lifetime, NodeId, PublicKey,
    PublicUrl, Reason, Revocation, Role, Root, San, Serial, ServiceName, Sha256, SpiffeId, TokenId,
    TrustedRoots, UnixTime,
};

use super::{Document, Malformed, Persist, Reader, Times, Writer};

/// Implements [`Persist`] for a struct, with its fields in the given order.
macro_rules! persist_struct {
    ($($name:ident { $($field:ident),* $(,)? })*) => {$(
        impl Persist for $name {
            fn write(&self, out: &mut Writer) {
                $(Persist::write(&self.$field, out);)*
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                Ok($name { $($field: Persist::read(from)?),* })
            }
        }
    )*};
}

/// Implements [`Persist`] for an enum: a one-byte tag, then the fields of the variant in the given order.
macro_rules! persist_enum {
    ($name:ident, $what:literal {
        $($tag:literal = $variant:ident $({ $($field:ident),* })? $(($inner:ident))?;)*
    }) => {
        impl Persist for $name {
            fn write(&self, out: &mut Writer) {
                match self {
                    $($name::$variant $({ $($field),* })? $(($inner))? => {
                        out.byte($tag);
                        $($(Persist::write($field, out);)*)?
                        $(Persist::write($inner, out);)?
                    })*
                }
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                match from.byte($what)? {
                    $($tag => Ok($name::$variant
                        $({ $($field: Persist::read(from)?),* })?
                        $(({ let $inner = Persist::read(from)?; $inner }))?
                    ),)*
                    actual => Err(Malformed::UnknownTag { what: $what, actual }),
                }
            }
        }
    };
}

/// Implements [`Document`] for types, each with its kind.
macro_rules! documents {
    ($($type:ty = $kind:literal;)*) => {$(
        impl Document for $type {
            const KIND: u8 = $kind;
        }
    )*};
}

persist_struct! {
    CertId { issuer, serial }
    SpiffeId { cluster, role, id }
    Epoch { generation, revision }
    Delta { epoch, changes }
    Revocation { cert, at, reason, not_after }
    IssuerRef { key_hash, not_after }
}

persist_enum!(Role, "role" { 1 = Manager; 2 = Worker; 3 = Client; });

persist_enum!(Grant, "grant" { 0 = None; 1 = Read; 2 = Operate; 3 = Admin; });

persist_enum!(Directive, "directive" { 1 = RenewNow; 2 = Removed; });

persist_enum!(Change, "change" {
    1 = Revoked(revocation);
    2 = IssuerAdded(issuer);
    3 = IssuerRemoved(key_hash);
    4 = Direct { node, directive };
    5 = RootsReplaced(trusted);
    6 = AdoptedRoots(roots);
});

documents! {
    CertId = 0x10;
    Delta = 0x17;
    IssuerRef = 0x60;
    Epoch = 0x72;
}

impl Document for Revocation {
    const KIND: u8 = 0x18;
    const HAS_EVENTS: bool = true;

    fn set_back(&mut self, to: UnixTime) {
        self.at.set_back(to);
    }
}

impl Persist for Sha256 {
    fn write(&self, out: &mut Writer) {
        out.raw(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Sha256::from_bytes(from.array("a digest")?))
    }
}

impl Persist for Serial {
    fn write(&self, out: &mut Writer) {
        out.raw(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let bytes: [u8; Serial::BYTES_MAX] = from.array("a serial number")?;
        Serial::from_be_bytes(&bytes).ok_or(Malformed::Short { what: "a serial number" })
    }
}

impl Persist for TokenId {
    fn write(&self, out: &mut Writer) {
        out.raw(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(TokenId::from_bytes(from.array("a token's id")?))
    }
}

impl Persist for UnixTime {
    fn write(&self, out: &mut Writer) {
        self.secs().write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(UnixTime::from_secs(i64::read(from)?))
    }
}

impl Persist for Lifetime {
    fn write(&self, out: &mut Writer) {
        self.secs().write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Lifetime::from_secs(u32::read(from)?))
    }
}

impl Persist for Reason {
    fn write(&self, out: &mut Writer) {
        out.byte(self.number());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let actual = from.byte("a reason")?;
        Reason::from_number(actual).ok_or(Malformed::UnknownTag { what: "reason", actual })
    }
}

impl Persist for PublicKey {
    fn write(&self, out: &mut Writer) {
        out.bytes(self.spki_der());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let why = |error: certus_pki::key::KeyError| Malformed::Value { what: "key", why: error.to_string() };
        PublicKey::from_spki_der(from.bytes("a key")?).map_err(why)
    }
}

/// The IP version, and the address.
impl Persist for IpAddr {
    fn write(&self, out: &mut Writer) {
        match self {
            IpAddr::V4(address) => {
                out.byte(4);
                out.raw(&address.octets());
            }
            IpAddr::V6(address) => {
                out.byte(6);
                out.raw(&address.octets());
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        match from.byte("an IP version")? {
            4 => Ok(IpAddr::from(from.array::<4>("an IPv4 address")?)),
            6 => Ok(IpAddr::from(from.array::<16>("an IPv6 address")?)),
            actual => Err(Malformed::UnknownTag { what: "IP version", actual }),
        }
    }
}

macro_rules! texts {
    ($($type:ty, $what:literal;)*) => {$(
        impl Persist for $type {
            fn write(&self, out: &mut Writer) {
                out.bytes(self.to_string().as_bytes());
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                from.parsed($what)
            }
        }
    )*};
}

texts! {
    ClusterName, "cluster name";
    NodeId, "node id";
    San, "name";
    ServiceName, "service";
    GroupName, "group";
    AccessTarget, "target of a rule";
    PublicUrl, "public address";
}

impl Persist for Allow {
    fn write(&self, out: &mut Writer) {
        fn tagged(out: &mut Writer, tag: u8, value: &impl Persist) {
            out.byte(tag);
            value.write(out);
        }
        match self {
            // The usual case is short, so that more rules fit into one command.
            Allow::Service(name, _) => tagged(out, 1, name),
            Allow::Any(parts) => tagged(out, 2, parts),
            Allow::All(parts) => tagged(out, 3, parts),
            Allow::Not(part) => tagged(out, 4, part),
            single => tagged(out, 5, &single.to_string()),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        read_condition(from, 0)
    }
}

fn read_condition(from: &mut Reader<'_>, depth: usize) -> Result<Allow, Malformed> {
    let what = "a condition";
    let parts = |from: &mut Reader<'_>| {
        (0..from.length(what, crate::limits::ITEMS_MAX)?)
            .map(|_| read_condition(from, depth + 1))
            .collect::<Result<_, _>>()
    };
    match from.byte(what)? {
        _ if depth > AccessRule::DEPTH_MAX => {
            Err(Malformed::TooLong { what, max: AccessRule::DEPTH_MAX, actual: depth })
        }
        1 => Ok(Allow::Service(ServiceName::read(from)?, None)),
        2 => parts(from).map(Allow::Any),
        3 => parts(from).map(Allow::All),
        4 => Ok(Allow::Not(Box::new(read_condition(from, depth + 1)?))),
        5 => from.parsed(what),
        tag => Err(Malformed::Value { what, why: format!("unknown tag {tag}") }),
    }
}

persist_struct! {
    AccessRule { from, until }
    AccessChange { to, removed, added }
}

impl Persist for KeyType {
    fn write(&self, out: &mut Writer) {
        match self {
            KeyType::P256 => out.byte(1),
            KeyType::P384 => out.byte(2),
            KeyType::Ed25519 => out.byte(3),
            KeyType::Rsa(bits) => {
                out.byte(4);
                bits.write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        match from.byte("a key type")? {
            1 => Ok(KeyType::P256),
            2 => Ok(KeyType::P384),
            3 => Ok(KeyType::Ed25519),
            4 => Ok(KeyType::Rsa(u16::read(from)?)),
            actual => Err(Malformed::UnknownTag { what: "key type", actual }),
        }
    }
}

/// Lists of certificates, the roots first.
impl Persist for TrustedRoots {
    fn write(&self, out: &mut Writer) {
        let roots: Vec<Vec<u8>> = self.roots.iter().map(|root| root.der().to_vec()).collect();
        let intermediates: Vec<Vec<u8>> = self.intermediates.iter().map(|ca| ca.der.clone()).collect();
        (roots, intermediates).write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (roots, intermediates) = <(Vec<Vec<u8>>, Vec<Vec<u8>>)>::read(from)?;
        let why = |error: CertificateError| Malformed::Value { what: "certificate", why: error.to_string() };
        Ok(TrustedRoots {
            roots: roots.iter().map(|der| Root::from_der(der)).collect::<Result<_, _>>().map_err(why)?,
            intermediates: intermediates
                .iter()
                .map(|der| Certificate::from_der(der))
                .collect::<Result<_, _>>()
                .map_err(why)?,
        })
    }
}

impl Persist for Root {
    fn write(&self, out: &mut Writer) {
        out.bytes(self.der());
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let why = |error: CertificateError| Malformed::Value { what: "certificate", why: error.to_string() };
        Root::from_der(from.bytes("a root")?).map_err(why)
    }
}

impl Persist for ErrorCode {
    fn write(&self, out: &mut Writer) {
        self.number().write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(ErrorCode::from_number(u16::read(from)?))
    }
}
