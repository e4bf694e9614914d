//! The records of the cluster's roots, and of an imported CA.

use certus_pki::{CertId, Reason, Sha256, TrustedRoots, UnixTime};

use crate::format::Persist;

/// A CA outside the cluster whose certificates nodes accept by their names.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x21, fixed(adopted_at))]
pub struct AdoptedCa {
    pub root_der: Vec<u8>,
    pub adopted_at: UnixTime,
}

/// A certificate that an imported CA issued before the import.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x22, events(revoked), fixed(issued_at, not_after))]
pub struct AdoptedCert {
    /// The certificate's issuer and serial.
    pub cert: CertId,
    /// The certificate's common name.
    pub name: String,
    /// The certificate's SANs, as `dns:db.example.org`.
    pub names: Vec<String>,
    pub issued_at: UnixTime,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// The time and reason of the certificate's revocation.
    pub revoked: Option<(UnixTime, Reason)>,
}

impl AdoptedCert {
    /// Returns true if `name` is the certificate's common name, or one of its DNS names or e-mail addresses. Certificates that
    /// share a serial number have one record, with the other common names as `cn:NAME`.
    pub fn has_name(&self, name: &str) -> bool {
        let is_it = |entry: &String| matches!(entry.split_once(':'), Some(("dns" | "email" | "cn", value)) if value == name);
        self.name == name || self.names.iter().any(is_it)
    }
}

/// The imported root, or a CA below it, whose CRL the cluster publishes.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x25)]
pub struct AdoptedIssuer {
    /// The CA's certificate.
    pub der: Vec<u8>,
    /// The CA's key, sealed with the cluster key. Without it, the managers publish the CRL that they were given last.
    pub key_sealed: Vec<u8>,
    /// The highest CRL number from before the import.
    pub list_number: u64,
}

impl RootRecord {
    /// Returns true if the root's key is stored outside the cluster.
    pub fn is_offline(&self) -> bool {
        self.key_sealed.is_empty()
    }

    /// Returns the identifier by which the certificates that the root signs name its key.
    pub fn key_id(&self) -> Vec<u8> {
        certus_pki::Certificate::from_der(&self.der)
            .map_or_else(|_| self.key_hash.key_id().to_vec(), |root| root.key_id())
    }
}

/// A root.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x15, fixed(not_after))]
pub struct RootRecord {
    /// The SHA-256 of the key's SubjectPublicKeyInfo, which tokens pin.
    pub key_hash: Sha256,
    /// The root's certificate.
    pub der: Vec<u8>,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// True if the root is trusted and can be pinned.
    pub active: bool,
    /// The root's key, encrypted by a manager; empty while it is offline.
    pub key_sealed: Vec<u8>,
}

/// The last root rotation. A cluster that never rotated its root has no such record.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x20, events(began_at), fixed(finish_at))]
pub struct RootRotation {
    /// The root that signs issuers.
    pub signing: Sha256,
    /// The previous root, while the rotation can be finished or undone. That root is still trusted.
    pub replaced: Option<Sha256>,
    pub began_at: UnixTime,
    /// The time at which the rotation finishes by itself.
    pub finish_at: UnixTime,
    /// The root that nodes of the first released version trust permanently: the cluster's first root, or the root that
    /// replaced a compromised root. `None` if it is not known.
    pub first: Option<Sha256>,
    /// The root in whose name managers seal the key that decrypts the signing root's key on their disks.
    pub data_key: Sha256,
    /// The trusted roots, and the certificates that lead to them.
    pub trusted: TrustedRoots,
    /// The roots that were trusted before, kept while the rotation can be undone.
    pub before: Option<TrustedRoots>,
}

/// The root to which the chain of an application's certificate leads.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x57)]
pub struct ChainRoot {
    pub root_id: Vec<u8>,
}

/// The PKCS#11 token to which a root's key was taken offline.
#[derive(Clone, Debug, PartialEq, Eq, Persist)]
#[record(kind = 0x5d)]
pub struct RootPlace {
    /// The root.
    pub root: Sha256,
    /// The key's URI, without module and PIN. It is only shown, never opened.
    pub uri: String,
}
