//! The persisted encoding of table rows. Tags are never reused.

use certus_pki::cert::CertificateError;
use certus_pki::{
    CertId, Certificate, Change, Delta, Directive, ErrorCode, Feature, IssuerRef, Revocation, Root,
    TrustedRoots,
};

use super::{Document, Malformed, Persist, Reader, Writer, documents, persist_enum, persist_struct};
use crate::record::meta::{AuditHead, ClusterConstants, Counters, FeaturesInUse};
use crate::record::{
    AdoptedCa, AdoptedCert, AdoptedIssuer, CertRecord, Event, IssueReason, IssuerRecord, ManagerRecord,
    NodeRecord, NodeState, Policy, PublicUrls, RootRecord, RootRotation, TokenRecord,
};

persist_struct! {
    NodeRecord {
        identity, grant, state, sans, newest, previous, admitted_at, admitted_by, window_from, window_count,
    }
    CertRecord { cert, node, der, issued_at, not_after, key_hash, renew_by, how, revoked }
    TokenRecord {
        token, secret_hash, root, role, id, sans, created_at, expires_at, uses, used, revoked_at, by, replace,
        grant,
    }
    IssuerRecord { key_hash, der, subject_der, not_after, active, added_at }
    RootRecord { key_hash, der, not_after, active, key_sealed }
    ManagerRecord { member, node, address, voter, joined_at, removed_at, issuers }
    ClusterConstants { name, settings, founded_at }
    Counters { epoch, last_at }
    AuditHead { count, hash }
    FeaturesInUse { names }
    RootRotation { signing, replaced, began_at, finish_at, first, data_key, trusted, before }
    Policy { recover_within, forget_after }
    PublicUrls { current, former }
    AdoptedCa { root_der, adopted_at }
    AdoptedIssuer { der, key_sealed, list_number }
    AdoptedCert { cert, name, names, issued_at, not_after, revoked }
    Delta { epoch, changes }
    Revocation { cert, at, reason, not_after }
    IssuerRef { key_hash, not_after }
}

persist_enum!(NodeState, "node state" { 1 = Active; 2 = Revoked { at, reason }; });
persist_enum!(IssueReason, "issue reason" { 1 = Initialised; 2 = Joined; 3 = Renewed; 50 = Unrecorded; });
persist_enum!(Directive, "directive" { 1 = RenewNow; 2 = Removed; });

persist_enum!(Change, "change" {
    1 = Revoked(revocation);
    2 = IssuerAdded(issuer);
    3 = IssuerRemoved(key_hash);
    4 = Direct { node, directive };
    5 = RootsReplaced(trusted);
    6 = AdoptedRoots(roots);
});

persist_enum!(Event, "event" {
    1 = Initialised { cluster, root };
    2 = TokenCreated { token, role, id, grant, uses };
    3 = TokenRevoked { token };
    4 = Joined { node, token, cert, replaced };
    5 = Renewed { from, cert };
    6 = NodeRevoked { node, reason };
    7 = CertRevoked { cert, reason };
    8 = Directed { node, directive };
    9 = IssuerAdded { fingerprint };
    10 = ManagerRegistered { node, member };
    11 = ManagerAddressSet { node };
    12 = ManagerPromoted { node };
    13 = ManagerRemoved { node, compromised };
    14 = IssuersDistrusted { member };
    30 = RootTakenOffline { root };
    31 = RootBroughtOnline { root };
    40 = RootReplaced { from, to, compromised };
    41 = RootRotationFinished { root };
    42 = RootRotationUndone { root };
    44 = AdoptedListPublished { ca, has_key };
    45 = CaAdopted { root, certs };
    46 = AdoptedCaDistrusted { root };
    47 = RenewedAfterExpiry { from, cert, expired_at };
    48 = PolicyChanged { recover_within, forget_after };
    49 = GrantChanged { node, grant };
    50 = Restored { made_at, from, to, tokens };
    51 = Recovered { from, to };
    52 = UnrecordedRevoked { cert, node, reason };
    53 = Resumed { from, to };
    54 = PublicUrlChanged { url };
    60 = FeatureUsed { feature };
    80 = Service(event);
    90 = LifeCycle(event);
});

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

/// Issuer and serial of a certificate, as the value of index rows.
impl Document for CertId {
    const KIND: u8 = 0x10;
}

/// An older version would ignore the rows of blocks, and apply log entries by its own rules. So `withdrawals`, and each
/// feature after the baseline, gives this row a version that it cannot read, also in a backup.
impl Document for FeaturesInUse {
    const KIND: u8 = 0x1f;
    const VERSION: u8 = 3;

    fn version(&self) -> u8 {
        let raises =
            |feature: &&Feature| **feature == Feature::Withdrawals || **feature > Feature::LAST_OF_BASELINE;
        let is_used = |feature: &&Feature| self.names.iter().any(|name| name == feature.name());
        Feature::KNOWN.iter().filter(raises).filter(is_used).fold(1, |version, _| version + 1)
    }
}

impl FeaturesInUse {
    /// Returns true if an encoded row has `name`. It allocates nothing, because each command asks several times.
    pub(crate) fn has(row: &[u8], name: &str) -> Result<bool, Malformed> {
        let mut from = FeaturesInUse::fields(row)?;
        let mut is_found = false;
        for _ in 0..from.length("a list", crate::limits::ITEMS_MAX)? {
            is_found |= from.bytes("text")? == name.as_bytes();
        }
        from.end().map(|()| is_found)
    }
}

documents! {
    NodeRecord = 0x11;
    CertRecord = 0x12;
    TokenRecord = 0x13;
    IssuerRecord = 0x14;
    RootRecord = 0x15;
    Delta = 0x17;
    Revocation = 0x18;
    ClusterConstants = 0x19;
    Counters = 0x1a;
    AuditHead = 0x1b;
    ManagerRecord = 0x1c;
    RootRotation = 0x20;
    AdoptedCa = 0x21;
    AdoptedCert = 0x22;
    Policy = 0x23;
    PublicUrls = 0x24;
    AdoptedIssuer = 0x25;
}
