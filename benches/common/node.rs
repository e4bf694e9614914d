//! Nodes that are connections of this process: each has its own identity and mutual TLS connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use certus_node::system_clock;
use certus_pki::{Csr, KeyType, PrivateKey};
use certus_tls::{Identity, Publisher, Snapshot};
use certus_wire::v1;
use certus_wire::v1::bootstrap_client::BootstrapClient;
use certus_wire::v1::node_client::NodeClient;
use certus_wire::v1::watch_update::Kind;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::Failure;
use super::cluster::{self, Cluster};

/// The bytes of all updates that the nodes of this process received.
pub(crate) static RECEIVED: AtomicU64 = AtomicU64::new(0);
/// The lists of replicas that they received.
pub(crate) static LISTS: AtomicU64 = AtomicU64::new(0);

const ATTEMPTS_MAX: u32 = 100;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A node that has joined.
#[derive(Clone)]
pub(crate) struct Node {
    id: String,
    publisher: Arc<Publisher>,
    epoch: Option<v1::Epoch>,
}

impl Node {
    pub(crate) async fn join(
        cluster: &Cluster,
        channel: Channel,
        secret: Vec<u8>,
        number: usize,
    ) -> Result<Node, Failure> {
        Node::join_as(cluster, channel, secret, format!("n{number}")).await
    }

    pub(crate) async fn join_as(
        cluster: &Cluster,
        channel: Channel,
        secret: Vec<u8>,
        id: String,
    ) -> Result<Node, Failure> {
        let key = PrivateKey::generate(KeyType::P256)?;
        let csr = Csr::make(&key, &id)?;
        let request = v1::JoinRequest { secret, role: "worker".to_owned(), id: id.clone(), csr };
        let reply = BootstrapClient::new(channel).join(request).await?.into_inner();
        let identity = Identity::new(&key, reply.chain)?;
        let snapshot = Snapshot::new(Some(Arc::new(identity)), cluster.bundle.clone());
        let epoch = reply.bundle.and_then(|bundle| bundle.epoch);
        Ok(Node { id, publisher: Arc::new(Publisher::new(snapshot, system_clock())), epoch })
    }

    /// Renews the certificate, with which it also connects.
    pub(crate) async fn renew(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let channel = cluster::dial(cluster::client_of(&self.publisher), cluster.members[0].address).await?;
        let key = PrivateKey::generate(KeyType::P256)?;
        let request = v1::RenewRequest { csr: Csr::make(&key, &self.id)?, ..Default::default() };
        let reply = NodeClient::new(channel).renew(request).await?.into_inner();
        let bundle = reply.bundle.as_ref().map(certus_wire::bundle_from_wire).transpose()?;
        let bundle = bundle.map_or_else(|| cluster.bundle.clone(), Arc::new);
        let identity = Identity::new(&key, reply.chain)?;
        self.publisher =
            Arc::new(Publisher::new(Snapshot::new(Some(Arc::new(identity)), bundle), system_clock()));
        Ok(())
    }

    /// The credentials with which it connects.
    pub(crate) fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    /// Watches until the manager closes the stream.
    pub(crate) async fn watch(
        self,
        cluster: &Cluster,
    ) -> Result<tokio::task::JoinHandle<Result<(), Failure>>, Failure> {
        Ok(self.watch_and_report(cluster).await?.0)
    }

    /// Tries to watch until it succeeds. Returns the number of failed attempts.
    pub(crate) async fn watch_with_retries(self, cluster: &Cluster) -> Result<u32, Failure> {
        for failures in 0..ATTEMPTS_MAX {
            if self.clone().watch(cluster).await.is_ok() {
                return Ok(failures);
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
        Err(format!("{} cannot watch", self.id).into())
    }

    /// Watches, and also returns the sender of its reports.
    pub(crate) async fn watch_and_report(
        self,
        cluster: &Cluster,
    ) -> Result<(tokio::task::JoinHandle<Result<(), Failure>>, mpsc::Sender<v1::WatchReport>), Failure> {
        let client = cluster::client_of(&self.publisher);
        let channel = cluster::dial(client, cluster.members[0].address).await?;
        let (reports, receiver) = mpsc::channel(4);
        let understands = certus_pki::Features::own_names();
        reports.send(v1::WatchReport { enforced: self.epoch, understands, ..Default::default() }).await?;
        let mut client = NodeClient::new(channel);
        let mut updates = client.watch(ReceiverStream::new(receiver)).await?.into_inner();
        let sender = reports.clone();
        let watching = tokio::spawn(async move {
            // Kept, because the connection uses its credentials.
            let _publisher = self.publisher;
            while let Some(update) = updates.message().await? {
                RECEIVED.fetch_add(update.encoded_len() as u64, Ordering::Relaxed);
                let enforced = match update.kind {
                    Some(Kind::Delta(delta)) => delta.epoch,
                    Some(Kind::Bundle(bundle)) => bundle.epoch,
                    Some(Kind::Replicas(_)) => {
                        LISTS.fetch_add(1, Ordering::Relaxed);
                        continue;
                    }
                    _ => continue,
                };
                reports.send(v1::WatchReport { enforced, ..Default::default() }).await?;
            }
            Ok(())
        });
        Ok((watching, sender))
    }
}
