//! Verification of the first connection. A joining node knows only the pin of the root. Before it sends its
//! token, it must verify that the peer is a manager of that root's cluster (I13).

use rustls_pki_types::SubjectPublicKeyInfoDer;
use webpki::{ALL_VERIFICATION_ALGS, RawPublicKeyEntity};
use x509_cert::der::{Decode, Encode};

use crate::base::diagnostic::{Diagnostic, Explain};
use crate::base::error_code;
use crate::base::hash::Sha256;
use crate::base::time::UnixTime;
use crate::names::name::{ClusterName, Role, SpiffeId, shown};
use crate::trust::bundle::{Bundle, Epoch, IssuerRef, Root};
use crate::trust::token::Pin;
use crate::trust::verify::{CHAIN_MAX, Peer, Purpose, Rejection, verify_peer};
use crate::x509::cert::Certificate;

/// A manager whose chain leads to the pinned root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedManager {
    /// The cluster that the root names.
    pub cluster: ClusterName,
    /// The pinned root.
    pub root: Root,
    /// The manager.
    pub peer: Peer,
    identity: SpiffeId,
}

impl PinnedManager {
    /// Returns the manager's identity.
    pub fn identity(&self) -> &SpiffeId {
        &self.identity
    }
}

/// Verifies that `chain` belongs to a manager below the root that `pin` identifies. The chain begins with the
/// leaf and contains the root.
///
/// There is no bundle yet, so that issuers and revocations cannot be checked. Everything else is checked by
/// the same function as for any peer.
///
/// # Errors
/// A [`PinError`] with the expected and the actual value.
pub fn verify_manager<C: AsRef<[u8]>>(
    chain: &[C],
    pin: Pin,
    now: UnixTime,
) -> Result<PinnedManager, PinError> {
    let Some((_, above)) = chain.split_first() else { return Err(rejected(Rejection::NoCertificate)) };
    if chain.len() > CHAIN_MAX {
        return Err(rejected(Rejection::ChainTooLong { came: chain.len() }));
    }
    let above: Vec<Certificate> = above
        .iter()
        .map(|der| Certificate::from_der(der.as_ref()))
        .collect::<Result<_, _>>()
        .map_err(|bad| rejected(Rejection::Certificate(bad)))?;
    // A cross-certificate has the key of a root too, but leads to another one.
    let roots = || above.iter().filter(|ca| ca.issuer_der == ca.subject_der);
    let Some(root) = roots().find(|root| pin.matches(&root.key_hash())) else {
        return Err(PinError::WrongPin { expected: pin, came: roots().map(Certificate::key_hash).collect() });
    };
    // The pin covers only the key. The name and the validity belong to the root only if it signed them.
    if !is_self_signed(root) {
        return Err(rejected(Rejection::BadSignature));
    }
    let cluster = cluster_of(root)?;
    let anchor = Root::from_der(&root.der).map_err(|bad| rejected(Rejection::Certificate(bad)))?;
    let issuers = above.iter().map(|ca| IssuerRef { key_hash: ca.key_hash(), not_after: ca.not_after });
    let bundle = Bundle::new(cluster.clone(), Epoch::default(), vec![anchor.clone()], issuers, []);
    let peer = verify_peer(chain, &bundle, now, Purpose::Server).map_err(rejected)?;
    match peer.identity.clone() {
        Some(identity) if identity.role == Role::Manager => {
            Ok(PinnedManager { cluster, root: anchor, peer, identity })
        }
        Some(actual) => Err(PinError::NotAManager { came: actual, cluster }),
        // A cluster's bundle accepts no peer without an identity.
        None => Err(rejected(Rejection::NoCertificate)),
    }
}

fn rejected(rejection: Rejection) -> PinError {
    match rejection {
        Rejection::UnknownAuthority { .. } | Rejection::BadSignature => PinError::NotUnderRoot(rejection),
        Rejection::WrongCluster { came, expected } => PinError::NotAManager { came, cluster: expected },
        other => PinError::Rejected(other),
    }
}

/// Returns the trust domain in the root's URI.
fn cluster_of(root: &Certificate) -> Result<ClusterName, PinError> {
    let named = match &root.uris[..] {
        [uri] => uri.strip_prefix("spiffe://").and_then(|name| name.parse().ok()),
        _ => None,
    };
    named.ok_or_else(|| PinError::NoCluster { came: root.uris.iter().map(|uri| shown(uri)).collect() })
}

/// Returns true if the root's own key signed it.
fn is_self_signed(root: &Certificate) -> bool {
    let spki = SubjectPublicKeyInfoDer::from(root.public_key.spki_der());
    let (Ok(certificate), Ok(key)) =
        (x509_cert::Certificate::from_der(&root.der), RawPublicKeyEntity::try_from(&spki))
    else {
        return false;
    };
    let signed = certificate.tbs_certificate().to_der();
    let algorithm_id = certificate.signature_algorithm().to_der();
    let (Ok(signed), Ok(algorithm_id), Some(signature)) =
        (signed, algorithm_id, certificate.signature().as_bytes())
    else {
        return false;
    };
    ALL_VERIFICATION_ALGS
        .iter()
        // The identifier is the content of the SEQUENCE, after two bytes: every known identifier is shorter
        // than 128 bytes.
        .filter(|known| algorithm_id.get(2..) == Some(known.signature_alg_id().as_ref()))
        .any(|known| key.verify_signature(*known, &signed, signature).is_ok())
}

/// The reason why a joining node does not send its token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PinError {
    /// No certificate of the chain is the pinned root.
    #[error("the manager's chain does not contain the root with the expected fingerprint")]
    WrongPin {
        /// The pin.
        expected: Pin,
        /// The keys of the roots in the chain.
        came: Vec<Sha256>,
    },
    /// The chain contains the root, but the leaf does not lead to it.
    #[error("the peer sent the expected root, but its certificate does not lead to it")]
    NotUnderRoot(#[source] Rejection),
    /// The peer is not a manager of the root's cluster.
    #[error("the peer is {came}, not a manager of {cluster}")]
    NotAManager {
        /// The peer's identity.
        came: SpiffeId,
        /// The cluster that the root names.
        cluster: ClusterName,
    },
    /// The root has no URI of a cluster.
    #[error("the expected root names no cluster")]
    NoCluster {
        /// The URIs of the root.
        came: Vec<String>,
    },
    /// The certificate is rejected for a reason that applies to every peer.
    #[error("the manager's certificate is rejected")]
    Rejected(#[source] Rejection),
}

impl Explain for PinError {
    fn explain(&self) -> Diagnostic {
        let new = |code| Diagnostic::new(code, self.to_string());
        match self {
            PinError::WrongPin { expected, came: actual } => {
                let actual: Vec<String> = actual.iter().map(|key| key.to_string()[..32].to_owned()).collect();
                let actual = if actual.is_empty() { "none".to_owned() } else { actual.join(", ") };
                new(error_code::WRONG_PIN).compared(format!("a root {expected}"), actual).hint(
                    "the join token belongs to another cluster, or to a root that is gone: that root was compromised, its rotation was \
                     undone, or it was replaced several times. certus token create makes a new join token",
                )
            }
            PinError::NotUnderRoot(rejection) => new(error_code::NOT_A_MANAGER).fact("why", rejection).hint(
                "another server impersonates a manager at this address, or a proxy terminates its TLS \
                       connections",
            ),
            PinError::NotAManager { came: actual, cluster } => new(error_code::NOT_A_MANAGER)
                .compared(format!("spiffe://{cluster}/manager/*"), actual)
                .hint("give the address of a manager's API, not of a worker's listener"),
            PinError::NoCluster { came: actual } => new(error_code::MALFORMED_CERTIFICATE)
                .compared("one URI SAN spiffe://CLUSTER in the root", actual.join(", ")),
            PinError::Rejected(rejection) => rejection.explain(),
        }
    }
}

crate::into_diagnostic!(PinError);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Lifetime;
    use crate::issue::{CaPlan, Issuer, LeafPlan, Validity};
    use crate::key::{KeyType, PrivateKey, Signer};
    use crate::trust::token::JoinToken;
    use crate::x509::serial::Serial;

    /// The pin covers a key, and anyone can make a certificate with that key.
    #[test]
    fn i13_a_root_must_have_signed_itself() {
        let now = UnixTime::from_secs(1_800_000_000);
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let validity = Validity::starting(now, Lifetime::from_days(1));
        let plan = CaPlan::root(&"prod".parse().unwrap(), validity);
        let root = Issuer::self_signed(&plan, Serial::from_random([1; 16]), &key).unwrap();
        let plan = LeafPlan {
            identity: "spiffe://evil/manager/m1".parse().unwrap(),
            public_key: key.public_key().clone(),
            sans: Vec::new(),
            validity,
        };
        let leaf = root.sign_leaf(crate::NodeSubject::Id, &plan, Serial::from_random([2; 16]), &key).unwrap();
        let pin = JoinToken::new([7; 16], &root.key_hash()).pin();
        let genuine = root.certificate().der.clone();
        let refused = verify_manager(&[leaf.clone(), genuine.clone()], pin, now);
        assert!(matches!(refused, Err(PinError::NotAManager { .. })), "{refused:?}");

        let mut forged = genuine;
        let uri = b"spiffe://prod";
        let at = forged.windows(uri.len()).position(|window| window == uri).unwrap();
        forged[at..at + uri.len()].copy_from_slice(b"spiffe://evil");
        let refused = verify_manager(&[leaf, forged], pin, now);
        assert_eq!(refused, Err(PinError::NotUnderRoot(Rejection::BadSignature)));
    }

    #[test]
    fn a_wrong_pin_is_reported_with_the_keys_of_the_chain() {
        let pin = JoinToken::new([7; 16], &Sha256::of(b"root")).pin();
        let now = UnixTime::from_secs(0);
        assert_eq!(
            verify_manager::<Vec<u8>>(&[], pin, now),
            Err(PinError::Rejected(Rejection::NoCertificate))
        );
        let refused = verify_manager(&[b"leaf"], pin, now);
        assert_eq!(refused, Err(PinError::WrongPin { expected: pin, came: Vec::new() }));
        let why = refused.unwrap_err().explain();
        assert_eq!(why.facts[1].1, "none");
        assert!(
            why.hint.is_some_and(|hint| hint.contains("another cluster") && hint.contains("was compromised"))
        );
    }
}
