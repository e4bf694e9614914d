//! A node that tests drive by hand: it says only what a test has it say.

use std::sync::Arc;

use certus_node::api::{ExpectedManager, manager_channel};
use certus_node::{Metrics, system_clock};
use certus_pki::{CertId, KeyType, PrivateKey, Role};
use certus_testkit::cluster::Cluster;
use certus_tls::{Identity, Publisher, Snapshot};
use certus_wire::v1;
use certus_wire::v1::node_client::NodeClient;
use certus_wire::v1::watch_update::Kind;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// A member of the cluster that does nothing by itself.
pub(crate) struct Idle {
    pub(crate) publisher: Publisher,
    pub(crate) cert: CertId,
}

impl Idle {
    pub(crate) async fn join(cluster: &Cluster, id: &str) -> Idle {
        let (key, token) = (PrivateKey::generate(KeyType::P256).ok().unwrap(), cluster.token(|_| ()).await);
        let address = cluster.address().to_string();
        let id = id.parse().unwrap();
        let joined = certus_node::join(&address, &token, Role::Worker, &id, &key, &system_clock()).await;
        let joined = joined.ok().unwrap();
        let identity = Identity::new(&key, joined.chain).ok().unwrap();
        let cert = identity.cert_id().unwrap();
        let snapshot = Snapshot::new(Some(Arc::new(identity)), Arc::new(joined.bundle));
        Idle { publisher: Publisher::new(snapshot, system_clock()), cert }
    }

    /// Opens a watch stream as a node that declares these features.
    pub(crate) async fn watch(
        &self,
        cluster: &Cluster,
        understands: Vec<String>,
    ) -> Result<(mpsc::Sender<v1::WatchReport>, certus_wire::rpc::Incoming<v1::WatchUpdate>), tonic::Status>
    {
        let (address, credentials) = (cluster.address().to_string(), self.publisher.credentials());
        let channel = manager_channel(address, ExpectedManager::default(), credentials, Metrics::new());
        let (reports, outgoing) = mpsc::channel(8);
        reports.send(v1::WatchReport { understands, ..Default::default() }).await.unwrap();
        let updates = NodeClient::new(channel).watch(ReceiverStream::new(outgoing)).await?;
        Ok((reports, updates.into_inner()))
    }
}

/// Returns the next update of a watch stream that is no heartbeat. Heartbeats would keep a failing test waiting.
pub(crate) async fn next_change(updates: &mut certus_wire::rpc::Incoming<v1::WatchUpdate>) -> Kind {
    let next = async {
        loop {
            match updates.message().await.unwrap().unwrap().kind {
                Some(Kind::Heartbeat(_)) | None => {}
                Some(kind) => return kind,
            }
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), next)
        .await
        .expect("an update comes within a minute")
}
