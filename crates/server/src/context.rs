//! The components of a running manager. Each owns its state and holds only the handles that it uses.

pub(crate) mod health;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use certus_pki::SpiffeId;
use certus_pki::diagnostic::Diagnostic;
use certus_runtime::pacer::Pacer;
use certus_server_core::issuing::admission::Admission;
use certus_server_core::issuing::admission::service_accounts::{ServiceAccountOptions, ServiceAccounts};
use certus_server_core::issuing::approval_queue::ApprovalQueue;
use certus_server_core::issuing::issuance::Issuance;
use certus_server_core::issuing::issuers::Issuers;
use certus_server_core::issuing::journal_seal::JournalSeal;
use certus_server_core::issuing::own_certificate::OwnCertificate;
use certus_server_core::issuing::services::ServiceIssuance;
use certus_server_core::issuing::trust_updates::TrustUpdates;
use certus_server_core::issuing::unknown_certificates::UnknownCertificates;
use certus_server_core::keys::ManagerDir;
use certus_server_core::metrics::ManagerMetrics;
use certus_server_core::state::contact::Contact;
use certus_server_core::state::copies::Copies;
use certus_server_core::state::directory::Directory;
use certus_server_core::state::fan_out::FanOut;
use certus_server_core::state::group::Managers;
use certus_server_core::state::older_data::OlderData;
use certus_server_core::state::presence::Presence;
use certus_server_core::state::rejected_nodes::RejectedNodes;
use certus_server_core::state::replicated_state::ReplicatedState;
use certus_server_core::state::reports::Reports;
use certus_server_core::state::view::ClusterView;
use certus_server_core::throttle::rate_limit::RateLimit;
use certus_server_core::throttle::rejection_log::RejectionLog;
use certus_server_public::acme::AcmeServer;
use certus_server_public::crl::RevocationLists;
use certus_tls::Publisher;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::managers::addresses::AddressCheck;
use crate::managers::announce::Announcement;
use crate::managers::former::FormerManagers;
use crate::managers::register::Registration;
use crate::managers::remove::distrusted::Distrusted;
use crate::managers::remove::notice::RemovalNotice;
use crate::managers::remove::removal::Removal;
use crate::root::data_key::RootDataKey;
use crate::root::offline::OfflineRoot;
use crate::root::rotation::RootRotator;
use crate::webhook::Webhook;

/// The components that API calls and background tasks use. `manager/assembly.rs` builds them.
pub(crate) struct ManagerContext {
    /// This manager.
    pub(crate) identity: SpiffeId,
    /// Its secrets on disk.
    pub(crate) dir: ManagerDir,
    /// Cancelled when the manager stops.
    pub(crate) stopping: CancellationToken,
    /// Cancelled when the manager was removed from the cluster.
    pub(crate) removed: CancellationToken,

    pub(crate) state: Arc<ReplicatedState>,
    pub(crate) contact: Contact,
    pub(crate) trials: health::Trials,
    pub(crate) older_data: OlderData,
    pub(crate) presence: Arc<Presence>,
    pub(crate) reports: Reports,
    pub(crate) access_log: certus_server_core::access_log::AccessLog,
    pub(crate) directory: Arc<Directory>,
    pub(crate) fan_out: FanOut,
    /// Paces the handshakes of the API, and the calls of nodes.
    pub(crate) pacer: Pacer,
    pub(crate) trust: Arc<TrustUpdates>,

    pub(crate) issuance: Arc<Issuance>,
    pub(crate) issuers: Arc<Issuers>,
    /// True while the issuers with which this manager started wait for other programs to load their CRLs.
    pub(crate) has_new_issuers: AtomicBool,
    pub(crate) own_certificate: OwnCertificate,
    pub(crate) unknown_certificates: UnknownCertificates,
    /// Unset until a node needs it.
    pub(crate) journal_seal: OnceLock<JournalSeal>,
    /// Held while a withdrawal that a node has returned is put on record.
    pub(crate) recovering: tokio::sync::Mutex<()>,
    pub(crate) former_managers: FormerManagers,
    pub(crate) revocation_lists: Arc<RevocationLists>,
    pub(crate) services: Arc<ServiceIssuance>,
    /// Admits nodes by the tokens of OpenID Connect issuers and of Kubernetes.
    pub(crate) admission: Admission,
    /// Unset until the port for ACME clients is open; `None` if it stays closed.
    pub(crate) acme: OnceLock<Option<Arc<AcmeServer>>>,
    /// Why the port could not be opened yet.
    pub(crate) public_port_fault: Mutex<Option<Diagnostic>>,
    pub(crate) root_data_key: Arc<RootDataKey>,
    pub(crate) offline_root: Arc<OfflineRoot>,
    pub(crate) root_rotation: RootRotator,

    pub(crate) managers: Arc<Managers>,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) addresses: AddressCheck,
    pub(crate) announcement: Announcement,
    pub(crate) copies: Arc<Copies>,
    pub(crate) registration: Registration,
    pub(crate) removal: Arc<Removal>,
    pub(crate) removal_notice: Arc<RemovalNotice>,
    pub(crate) distrusted: Arc<Distrusted>,

    pub(crate) publisher: Arc<Publisher>,
    pub(crate) expiries: crate::expiries::Expiries,
    pub(crate) rate: RateLimit,
    pub(crate) rejections: RejectionLog,
    pub(crate) approval_queue: ApprovalQueue,
    pub(crate) rejected_nodes: Arc<RejectedNodes>,
    pub(crate) webhook: Webhook,
    pub(crate) metrics: ManagerMetrics,
    pub(crate) metrics_targets: crate::metrics_targets::MetricsTargets,
    /// The metrics that every node has.
    pub(crate) node_metrics: certus_runtime::metrics::Metrics,
}

impl ManagerContext {
    /// Lets Kubernetes pods join. Called once, before the API is served.
    pub(crate) fn admit_pods(&self, accounts: Option<ServiceAccountOptions>) {
        if let Some(accounts) = accounts {
            let _ = self.admission.pods.set(ServiceAccounts::new(
                accounts,
                &self.identity.cluster,
                &self.state.clock,
            ));
        }
    }
}
