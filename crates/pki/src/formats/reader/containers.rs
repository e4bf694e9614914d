//! Reads containers: PKCS#7, which has certificates, and PKCS#12, which also has keys.

use std::collections::BTreeSet;

use const_oid::db::rfc5911;
use der::{Tag, TagNumber, Tagged};
use zeroize::Zeroizing;

use super::object_kind::{self, Parts};
use crate::base::diagnostic::Diagnostic;
#[cfg(feature = "pkcs12")]
use crate::base::diagnostic::Explain;
use crate::base::error_code;
use crate::encoding::pem;
#[cfg(feature = "pkcs12")]
use crate::formats::pkcs12::{self, Pkcs12Error};
use crate::key::Passphrase;

/// An object with its label.
pub(super) type Object = (&'static str, Zeroizing<Vec<u8>>);

/// The objects of a PKCS#12 container, which begin with its keys, and the alias of each key.
type Store = (Vec<Object>, Vec<Option<String>>);

/// Returns the certificates and revocation lists of a PKCS#7 container.
///
/// # Errors
/// The container has none, or is of another kind.
pub(super) fn cms(container: &[u8]) -> Result<Vec<Object>, Diagnostic> {
    let wrong = |why: &str| {
        Diagnostic::new(error_code::BAD_ENCODING, format!("the PKCS#7 container has {why}"))
            .compared("certificates or CRLs", why)
    };
    let (kind, content) = object_kind::content(container).ok_or_else(|| wrong("nothing that can be read"))?;
    if kind != rfc5911::ID_SIGNED_DATA {
        return Err(wrong("other data than certificates, encrypted perhaps"));
    }
    let mut certificates = Vec::new();
    let mut lists = Vec::new();
    for part in Parts::of(content).into_iter().flatten() {
        let Tag::ContextSpecific { number, .. } = part.tag() else { continue };
        let all = if number == TagNumber(0) { &mut certificates } else { &mut lists };
        let mut objects = Parts::of(part);
        while let Some(object) = objects.as_mut().and_then(Parts::next_whole) {
            all.push(object.to_vec());
        }
    }
    if certificates.is_empty() && lists.is_empty() {
        return Err(wrong("no certificate and no CRL"));
    }
    let certificates =
        leaf_first(certificates, None).into_iter().map(|der| (pem::CERTIFICATE, Zeroizing::new(der)));
    Ok(certificates.chain(lists.into_iter().map(|der| (pem::X509_CRL, Zeroizing::new(der)))).collect())
}

/// Refuses a PKCS#12 container, which this build cannot read.
#[cfg(not(feature = "pkcs12"))]
pub(super) fn pkcs12(_container: &[u8], _passphrase: Option<&Passphrase>) -> Result<Store, Diagnostic> {
    Err(Diagnostic::new(error_code::BAD_ENCODING, "this program cannot read PKCS#12 containers")
        .compared("PEM, DER or PKCS#7", "PKCS#12")
        .hint("convert it to PEM, or build the program with the feature pkcs12 of certus-pki"))
}

/// Returns the keys and certificates of a PKCS#12 container. An empty password needs no passphrase.
///
/// # Errors
/// The passphrase is missing or wrong, or the container cannot be read.
#[cfg(feature = "pkcs12")]
pub(super) fn pkcs12(container: &[u8], passphrase: Option<&Passphrase>) -> Result<Store, Diagnostic> {
    let empty = Passphrase::new(String::new());
    let opened = match passphrase {
        None => pkcs12::open(container, &empty).map_err(|error| match error {
            Pkcs12Error::WrongPassphrase => Diagnostic::new(
                error_code::PASSPHRASE_NEEDED,
                "the PKCS#12 container is encrypted, and no passphrase was given",
            )
            .compared("a passphrase", "none")
            .hint("--passphrase-file FILE"),
            other => other.explain(),
        })?,
        Some(passphrase) => match pkcs12::open(container, passphrase) {
            Err(Pkcs12Error::WrongPassphrase) => {
                pkcs12::open(container, &empty).map_err(|_| Pkcs12Error::WrongPassphrase.explain())?
            }
            opened => opened?,
        },
    };
    let ids: Vec<Option<Vec<u8>>> = opened.certificates.iter().map(|(id, _)| id.clone()).collect();
    let own = opened.keys.first().and_then(|(id, _)| id.as_ref());
    let leaf = own.and_then(|own| ids.iter().position(|id| id.as_ref() == Some(own)));
    let certificates = opened.certificates.into_iter().map(|(_, der)| der).collect();
    let keys = opened.keys.into_iter().map(|(_, der)| (pem::PRIVATE_KEY, der));
    let certificates = leaf_first(certificates, leaf).into_iter();
    Ok((
        keys.chain(certificates.map(|der| (pem::CERTIFICATE, Zeroizing::new(der)))).collect(),
        opened.aliases,
    ))
}

/// Moves the first chain to the front, beginning with its leaf. Containers sort certificates by their bytes
/// or arbitrarily, and callers take the first for the leaf. If more than one may be the leaf, the order
/// stays.
fn leaf_first(mut certificates: Vec<Vec<u8>>, leaf: Option<usize>) -> Vec<Vec<u8>> {
    let names: Vec<_> = certificates.iter().map(|der| object_kind::names(der).unwrap_or_default()).collect();
    let issuers: BTreeSet<&[u8]> =
        names.iter().filter(|[issuer, subject]| issuer != subject).map(|[issuer, _]| *issuer).collect();
    let mut leaves = (0..names.len()).filter(|index| !issuers.contains(names[*index][1]));
    let leaf = leaf.or_else(|| leaves.next().filter(|_| leaves.next().is_none()));
    let Some(leaf) = leaf else { return certificates };
    let order = chain_of(&names, leaf);
    let rest: Vec<usize> = (0..names.len()).filter(|index| !order.contains(index)).collect();
    order.into_iter().chain(rest).map(|index| std::mem::take(&mut certificates[index])).collect()
}

/// Returns the indexes of a leaf and its issuers. `names` has the issuer and the subject of each certificate.
pub(super) fn chain_of(names: &[[&[u8]; 2]], leaf: usize) -> Vec<usize> {
    let mut order = vec![leaf];
    while let Some(next) = order.last().filter(|last| names[**last][0] != names[**last][1]).and_then(|last| {
        (0..names.len()).find(|place| names[*place][1] == names[*last][0] && !order.contains(place))
    }) {
        order.push(next);
    }
    order
}
