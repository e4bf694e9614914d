//! Makes a cluster with any number of certificates in the database, through its log, in a minute or two.
//!
//! Every certificate is a command like any other: planned, proposed in full log entries, decided and applied
//! by the code that managers use. Only gRPC and the signature are omitted: the manager has the key of its
//! issuer, so the signature is a constant. These certificates are never used.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use certus_ca::{
    Command, CreateToken, IssueDecision, JoinRequest, RenewRequest, ServiceCommand, ServiceDecision,
    ServiceHolder, ServiceProfile, ServiceRequest,
};
use certus_node::system_clock;
use certus_pki::key::{PublicKey, SigningError};
use certus_pki::{
    Grant, Issuer, JoinToken, Lifetime, NodeId, NodeSubject, PrivateKey, Role, Serial, Sha256, Signer,
    SpiffeId, UnixTime,
};
use certus_raft::Replica;
use certus_raft::storage::Storage;
use certus_server::CaMachine;

use super::Failure;
use super::authority::key;
use super::cluster::Cluster;

/// The period in which the certificates were issued, according to their records.
const SPREAD: Lifetime = Lifetime::from_days(1);
/// The number of keys that are used in turn, so that each token gets every key only once.
const KEYS: usize = 1_000;
/// Concurrent commands: enough for several full log entries.
const AT_ONCE: usize = 1_024;

/// Initialises a cluster in `dir` with `count` workers, from `n0000000` on, and one certificate each. Starts
/// no manager.
pub(crate) async fn fill(dir: &Path, count: usize) -> Result<Cluster, Failure> {
    let end = system_clock()();
    let begin = end.minus(SPREAD);
    let (cluster, operator) = Cluster::init(dir, Arc::new(move || begin)).await?;
    let now = Arc::new(AtomicI64::new(begin.secs()));
    let filler = Arc::new(Filler::open(&cluster, operator.identity, now.clone()).await?);
    let keys: Vec<PublicKey> =
        (0..KEYS).map(|_| Ok::<_, Failure>(key()?.public_key().clone())).collect::<Result<_, _>>()?;
    let keys = Arc::new(keys);
    for batch in 0..count.div_ceil(KEYS) {
        let at =
            begin.secs() + i64::from(SPREAD.secs()) * i64::try_from(batch * KEYS)? / i64::try_from(count)?;
        now.store(at, Ordering::Relaxed);
        let secret = filler.token(batch, KEYS).await?;
        let numbers: Vec<usize> = (batch * KEYS..((batch + 1) * KEYS).min(count)).collect();
        let mut admitting = tokio::task::JoinSet::new();
        for part in numbers.chunks(KEYS.div_ceil(4)).map(<[usize]>::to_vec) {
            let (filler, keys) = (filler.clone(), keys.clone());
            admitting.spawn(async move { filler.admit_all(&part, &secret, &keys, at).await });
        }
        while let Some(part) = admitting.join_next().await {
            part??;
        }
    }
    filler.replica.shutdown().await?;
    Ok(cluster)
}

/// Writes to the log of a manager that does not run.
pub(crate) struct Filler {
    pub(crate) replica: Replica<CaMachine>,
    issuer: Issuer,
    stand_in: StandIn,
    pub(crate) operator: SpiffeId,
}

impl Filler {
    /// Opens the log of the first manager. Its entries get the time in `now`.
    pub(crate) async fn open(
        cluster: &Cluster,
        operator: SpiffeId,
        now: Arc<AtomicI64>,
    ) -> Result<Filler, Failure> {
        let clock = Arc::new(move || now.load(Ordering::Relaxed));
        // The store in the directory of the manager.
        let storage = Storage::in_directory(&cluster.data_dir("m1").join("manager").join("store"))?;
        let replica = Replica::<CaMachine>::open(storage, clock).await?;
        let issuers = certus_ca::node_issuers(&replica.view()?)?;
        let issuer = Issuer::from_der(&issuers.first().ok_or("no issuer")?.der)?;
        let stand_in = StandIn::of(&issuer)?;
        Ok(Filler { replica, issuer, stand_in, operator })
    }

    /// Creates a token for `uses` nodes, and returns the hash of its secret.
    pub(crate) async fn token(&self, batch: usize, uses: usize) -> Result<Sha256, Failure> {
        let root = certus_ca::all_roots(&self.replica.view()?)?.first().ok_or("no root")?.key_hash;
        let mut secret = [7; JoinToken::HALF];
        secret[..8].copy_from_slice(&u64::try_from(batch)?.to_be_bytes());
        let secret_hash = JoinToken::new(secret, &root).secret_hash();
        let create = CreateToken {
            secret_hash,
            root,
            role: Role::Worker,
            id: None,
            sans: Vec::new(),
            ttl: Lifetime::from_days(1),
            uses: u32::try_from(uses)?,
            replace: false,
            grant: Grant::None,
            by: self.operator.clone(),
        };
        self.replica.propose(&Command::CreateToken(create)).await??;
        Ok(secret_hash)
    }

    pub(crate) async fn admit_all(
        &self,
        numbers: &[usize],
        secret_hash: &Sha256,
        keys: &[PublicKey],
        at: i64,
    ) -> Result<(), Failure> {
        let join = |number: &usize| {
            let (id, public_key) = (self.worker(*number)?.id, keys[number % keys.len()].clone());
            let ask = JoinRequest { secret_hash: *secret_hash, role: Role::Worker, id, public_key };
            self.command(ask, *number, UnixTime::from_secs(at))
        };
        self.propose_all(numbers.iter().map(join)).await
    }

    fn command(&self, ask: JoinRequest, number: usize, planned_at: UnixTime) -> Result<Command, Failure> {
        let planned = certus_ca::plan_join(&self.replica.view()?, planned_at, &ask)??;
        let IssueDecision::New(plan) = planned else {
            return Err("the certificate is already in the database".into());
        };
        let der = self.issuer.sign_leaf(
            NodeSubject::RoleAndId,
            &plan,
            serial(&number.to_be_bytes()),
            &self.stand_in,
        )?;
        Ok(Command::Admit { request: ask, planned_at, der })
    }

    /// Returns the identity of the worker with this number.
    pub(crate) fn worker(&self, number: usize) -> Result<SpiffeId, Failure> {
        Ok(SpiffeId { role: Role::Worker, id: format!("n{number:07}").parse()?, ..self.operator.clone() })
    }

    pub(crate) fn manager(&self) -> Result<SpiffeId, Failure> {
        Ok(SpiffeId { role: Role::Manager, id: "m1".parse()?, ..self.operator.clone() })
    }

    /// Proposes the commands in full log entries. Fails if one is refused.
    pub(crate) async fn propose_all(
        &self,
        commands: impl Iterator<Item = Result<Command, Failure>>,
    ) -> Result<(), Failure> {
        let mut commands = commands.peekable();
        while commands.peek().is_some() {
            let some: Vec<Command> = commands.by_ref().take(AT_ONCE).collect::<Result<_, _>>()?;
            for reply in
                futures_util::future::join_all(some.iter().map(|one| self.replica.propose(one))).await
            {
                reply??;
            }
        }
        Ok(())
    }

    /// Returns the renewal of a node's certificate.
    pub(crate) fn renewal(&self, node: SpiffeId, planned_at: UnixTime) -> Result<Command, Failure> {
        let view = self.replica.view()?;
        let from = certus_ca::node(&view, &node)?.ok_or("no such node")?.newest;
        let request = RenewRequest { node, from, public_key: key()?.public_key().clone() };
        let IssueDecision::New(plan) = certus_ca::plan_renew(&view, planned_at, &request)?? else {
            return Err("the certificate is already in the database".into());
        };
        let serial = serial(request.public_key.hash().as_bytes());
        let der = self.issuer.sign_leaf(NodeSubject::RoleAndId, &plan, serial, &self.stand_in)?;
        Ok(Command::Renew { request, planned_at, der })
    }

    /// Returns the issuance of a certificate for a workload on a worker, with a new key.
    pub(crate) fn workload(
        &self,
        node: SpiffeId,
        workload: NodeId,
        planned_at: UnixTime,
    ) -> Result<Command, Failure> {
        let request = ServiceRequest {
            holder: ServiceHolder::Workload { node, workload },
            names: Vec::new(),
            profile: ServiceProfile::Mutual,
            public_key: key()?.public_key().clone(),
            not_after: None,
            replaces: None,
        };
        let ServiceDecision::New(plan) =
            certus_ca::plan_service(&self.replica.view()?, planned_at, &request)??
        else {
            return Err("the certificate is already in the database".into());
        };
        let serial = serial(request.public_key.hash().as_bytes());
        let der = self.issuer.sign_cert(&plan, &request.public_key, serial, &self.stand_in)?;
        Ok(Command::Service(ServiceCommand::Issue { request, planned_at, der, by: self.manager()? }))
    }
}

/// Returns serials in no order, like random ones, because the tables are ordered by them.
fn serial(seed: &[u8]) -> Serial {
    let mut serial = [0; 16];
    serial.copy_from_slice(&Sha256::of(seed).as_bytes()[..16]);
    serial[0] &= 0x7f;
    Serial::from_random(serial)
}

/// Has the public key of the issuer, and one signature for all certificates.
struct StandIn {
    public: PublicKey,
    signature: Vec<u8>,
}

impl StandIn {
    fn of(issuer: &Issuer) -> Result<StandIn, Failure> {
        let other: PrivateKey = key()?;
        let public = issuer.certificate().public_key.clone();
        Ok(StandIn { public, signature: other.sign(b"a signature that is never verified")? })
    }
}

impl Signer for StandIn {
    fn public_key(&self) -> &PublicKey {
        &self.public
    }

    fn sign(&self, _message: &[u8]) -> Result<Vec<u8>, SigningError> {
        Ok(self.signature.clone())
    }
}
