//! The CA of a cluster in memory, and the same credentials as files for child processes.
//!
//! It revokes and rotates only when a benchmark does.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use certus_node::system_clock;
use certus_pki::{
    Bundle, CaPlan, CertId, ClusterName, Epoch, Issuer, IssuerRef, KeyType, LeafPlan, PrivateKey, Reason,
    Revocation, Root, Serial, Signer, SpiffeId, UnixTime, Validity, defaults, pem,
};
use certus_tls::{Identity, Publisher, Snapshot};

use super::Failure;

/// The cluster of all benchmarks.
pub(crate) const CLUSTER: &str = "bench";

/// A root with an issuer below it, both P-256.
pub(crate) struct Authority {
    cluster: ClusterName,
    root: Issuer,
    root_key: PrivateKey,
    issuer: Issuer,
    issuer_key: PrivateKey,
}

/// A key and the chain that certifies it.
pub(crate) struct Made {
    pub(crate) key: PrivateKey,
    pub(crate) chain: Vec<Vec<u8>>,
}

impl Authority {
    pub(crate) fn new() -> Result<Authority, Failure> {
        let cluster: ClusterName = CLUSTER.parse()?;
        let (root_key, issuer_key) = (key()?, key()?);
        let now = system_clock()();
        let plan = CaPlan::root(&cluster, Validity::starting(now, defaults::ROOT_LIFETIME));
        let root = Issuer::self_signed(&plan, serial(), &root_key)?;
        let plan = CaPlan::issuer(&cluster, "issuer", Validity::starting(now, defaults::ISSUER_LIFETIME));
        let issuer = root.sign_ca(&plan, issuer_key.public_key(), serial(), &root_key)?;
        Ok(Authority { cluster, root, root_key, issuer, issuer_key })
    }

    /// Replaces the root as a cluster does: the new one signs the issuer, and the former one signs the new one.
    /// Returns the bundles at `revision`, in which both are trusted, and at the next one.
    pub(crate) fn replace_root(&mut self, revision: u64) -> Result<[Arc<Bundle>; 2], Failure> {
        let (root_key, number) = (key()?, serial());
        let plan = CaPlan::root(&self.cluster, Validity::starting(system_clock()(), defaults::ROOT_LIFETIME));
        let plan = CaPlan { common_name: format!("{} {number}", plan.common_name), ..plan };
        let root = Issuer::self_signed(&plan, number, &root_key)?;
        let again = |ca: &Issuer, by: &Issuer| {
            CaPlan::same_as(ca.certificate(), &self.cluster, by.certificate().not_after)
        };
        let public_key = self.issuer_key.public_key();
        let issuer = root.sign_ca(&again(&self.issuer, &root), public_key, serial(), &root_key)?;
        let plan = again(&root, &self.root);
        let cross = self.root.sign_ca(&plan, root_key.public_key(), serial(), &self.root_key)?;
        let above = vec![issuer.certificate().clone(), cross.certificate().clone()];
        let former = Root::from_der(self.root_der())?;
        (self.root, self.root_key, self.issuer) = (root, root_key, issuer);
        let new = Root::from_der(self.root_der())?;
        let issuer =
            IssuerRef { key_hash: self.issuer.key_hash(), not_after: self.issuer.certificate().not_after };
        let bundle = |revision, roots| {
            let epoch = Epoch { generation: 0, revision };
            let bundle = Bundle::new(self.cluster.clone(), epoch, roots, [issuer], []);
            Arc::new(bundle.with_intermediates(above.clone()))
        };
        Ok([bundle(revision, vec![new.clone(), former]), bundle(revision + 1, vec![new])])
    }

    pub(crate) fn id(&self, name: &str) -> Result<SpiffeId, Failure> {
        Ok(format!("{}/worker/{name}", self.cluster.uri()).parse()?)
    }

    /// A new key and its leaf, for `spiffe://bench/worker/NAME` and `localhost`.
    pub(crate) fn made(&self, name: &str) -> Result<Made, Failure> {
        let key = key()?;
        let chain = self.chain(name, &key)?;
        Ok(Made { key, chain })
    }

    /// The same with the given `not_after`.
    pub(crate) fn made_until(&self, name: &str, not_after: UnixTime) -> Result<Made, Failure> {
        let key = key()?;
        let usual = Validity::starting(system_clock()(), defaults::LEAF_LIFETIME);
        let chain = self.chain_within(name, &key, Validity { not_after, ..usual })?;
        Ok(Made { key, chain })
    }

    /// The same for an existing key.
    pub(crate) fn chain(&self, name: &str, key: &PrivateKey) -> Result<Vec<Vec<u8>>, Failure> {
        self.chain_within(name, key, Validity::starting(system_clock()(), defaults::LEAF_LIFETIME))
    }

    fn chain_within(
        &self,
        name: &str,
        key: &PrivateKey,
        validity: Validity,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        let plan = LeafPlan {
            identity: self.id(name)?,
            public_key: key.public_key().clone(),
            sans: vec!["localhost".parse()?],
            validity,
        };
        let leaf =
            self.issuer.sign_leaf(certus_pki::NodeSubject::RoleAndId, &plan, serial(), &self.issuer_key)?;
        Ok(vec![leaf, self.issuer.certificate().der.clone()])
    }

    pub(crate) fn identity(&self, name: &str) -> Result<Arc<Identity>, Failure> {
        let Made { key, chain } = self.made(name)?;
        Ok(Arc::new(Identity::new(&key, chain)?))
    }

    pub(crate) fn publisher(&self, name: &str) -> Result<Publisher, Failure> {
        let snapshot = Snapshot::new(Some(self.identity(name)?), bundle(1, &[self], &[])?);
        Ok(Publisher::new(snapshot, system_clock()))
    }

    pub(crate) fn root_der(&self) -> &[u8] {
        &self.root.certificate().der
    }

    /// Writes the files that the child process `name` needs, for our program and for others.
    pub(crate) fn write(&self, dir: &Path, name: &str) -> Result<(), Failure> {
        let made = self.made(name)?;
        std::fs::write(dir.join(format!("{name}.key")), made.key.to_pkcs8_der()?)?;
        for (place, der) in made.chain.iter().enumerate() {
            std::fs::write(dir.join(format!("{name}.{place}.der")), der)?;
        }
        std::fs::write(dir.join("root.der"), self.root_der())?;
        let chain: String = made.chain.iter().map(|der| pem::encode(pem::CERTIFICATE, der)).collect();
        let key = made.key.to_pem()?;
        std::fs::write(dir.join(format!("{name}.chain.pem")), &chain)?;
        std::fs::write(dir.join(format!("{name}.key.pem")), key.as_bytes())?;
        std::fs::write(dir.join(format!("{name}.both.pem")), format!("{}{chain}", key.as_str()))?;
        std::fs::write(dir.join("root.pem"), pem::encode(pem::CERTIFICATE, self.root_der()))?;
        Ok(())
    }
}

/// Reads what `Authority::write` wrote.
pub(crate) fn read(dir: &Path, name: &str) -> Result<(Made, Vec<u8>), Failure> {
    let key = PrivateKey::from_pkcs8_der(&std::fs::read(dir.join(format!("{name}.key")))?)?;
    let der = |place: usize| std::fs::read(dir.join(format!("{name}.{place}.der")));
    Ok((Made { key, chain: vec![der(0)?, der(1)?] }, std::fs::read(dir.join("root.der"))?))
}

/// The revocation of a certificate of the issuer of `name`, at once.
pub(crate) fn read_revocation(dir: &Path, name: &str, serial: Serial) -> Result<Revocation, Failure> {
    let cert = CertId { issuer: read_issuer(dir, name)?.key_hash, serial };
    let now = system_clock()();
    Ok(Revocation {
        cert,
        at: now,
        reason: Reason::KeyCompromise,
        not_after: now.plus(defaults::LEAF_LIFETIME),
    })
}

/// The roots that a server trusts.
pub(crate) enum Roots {
    /// Its own root and the one in `other.root.der`.
    Both,
    /// Its own root.
    Own,
    /// The other root only, under which no connected client is.
    Other,
}

/// The bundle of `publisher` with other roots. The issuer under the other root stays in the bundle, so that
/// connections are closed for the removed root and not for the issuer.
pub(crate) fn read_bundle(
    dir: &Path,
    publisher: &Publisher,
    roots: Roots,
    revision: u64,
) -> Result<Arc<Bundle>, Failure> {
    let now = publisher.current().bundle().clone();
    let second = Root::from_der(&std::fs::read(dir.join("other.root.der"))?)?;
    let own: Vec<Root> = now.roots().iter().filter(|root| **root != second).cloned().collect();
    let roots: Vec<Root> = match roots {
        Roots::Both => own.into_iter().chain([second]).collect(),
        Roots::Own => own,
        Roots::Other => vec![second],
    };
    let issuers = now.issuers().copied().chain([read_issuer(dir, "other")?]);
    let epoch = Epoch { generation: 0, revision };
    Ok(Arc::new(Bundle::new(CLUSTER.parse()?, epoch, roots, issuers, now.revocations().copied())))
}

/// The issuer of the certificate of `name`.
fn read_issuer(dir: &Path, name: &str) -> Result<IssuerRef, Failure> {
    let issuer = certus_pki::Certificate::from_der(&std::fs::read(dir.join(format!("{name}.1.der")))?)?;
    Ok(IssuerRef { key_hash: issuer.key_hash(), not_after: issuer.not_after })
}

/// The credentials of a node, from the files in `dir`.
pub(crate) fn read_publisher(dir: &Path, name: &str) -> Result<Publisher, Failure> {
    let (made, root) = read(dir, name)?;
    let issuer = read_issuer(dir, name)?;
    let epoch = Epoch { generation: 0, revision: 1 };
    let bundle = Bundle::new(CLUSTER.parse()?, epoch, vec![Root::from_der(&root)?], [issuer], []);
    let identity = Identity::new(&made.key, made.chain)?;
    Ok(Publisher::new(Snapshot::new(Some(Arc::new(identity)), Arc::new(bundle)), system_clock()))
}

/// The bundle at `revision`.
pub(crate) fn bundle(
    revision: u64,
    authorities: &[&Authority],
    revoked: &[Revocation],
) -> Result<Arc<Bundle>, Failure> {
    let roots = authorities.iter().map(|one| Root::from_der(one.root_der()));
    let issuers = authorities.iter().map(|one| IssuerRef {
        key_hash: one.issuer.key_hash(),
        not_after: one.issuer.certificate().not_after,
    });
    let epoch = Epoch { generation: 0, revision };
    let roots = roots.collect::<Result<Vec<Root>, _>>()?;
    Ok(Arc::new(Bundle::new(CLUSTER.parse()?, epoch, roots, issuers, revoked.iter().copied())))
}

pub(crate) fn key() -> Result<PrivateKey, Failure> {
    Ok(PrivateKey::generate(KeyType::P256)?)
}

fn serial() -> Serial {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let mut bytes = [0x55; 16];
    bytes[8..].copy_from_slice(&NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    Serial::from_random(bytes)
}
