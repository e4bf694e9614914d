//! Builds the components of a starting manager, and connects them to each other.

use std::sync::Arc;

use certus_ca::IssuerPurpose;
use certus_client::files::IdentityDir;
use certus_os::files::installation;
use certus_pki::{Issuer, SpiffeId};
use certus_runtime::metrics::Metrics;
use certus_runtime::pacer::Pacer;
use certus_server_core::issuing::approval_queue::ApprovalQueue;
use certus_server_core::issuing::issuance::Issuance;
use certus_server_core::issuing::issuer_keeper::IssuerKeeper;
use certus_server_core::issuing::issuers::Issuers;
use certus_server_core::issuing::list_gate::ListGate;
use certus_server_core::issuing::own_certificate::OwnCertificate;
use certus_server_core::issuing::services::ServiceIssuance;
use certus_server_core::issuing::trust_updates::TrustUpdates;
use certus_server_core::issuing::unknown_certificates::UnknownCertificates;
use certus_server_core::keys::{IssuingKey, ManagerDir};
use certus_server_core::metrics::ManagerMetrics;
use certus_server_core::state::contact::Contact;
use certus_server_core::state::copies::Copies;
use certus_server_core::state::directory::Directory;
use certus_server_core::state::fan_out::FanOut;
use certus_server_core::state::group::{Managers, expired_worker};
use certus_server_core::state::older_data::OlderData;
use certus_server_core::state::presence::Presence;
use certus_server_core::state::rejected_nodes::RejectedNodes;
use certus_server_core::state::replicated_state::ReplicatedState;
use certus_server_core::state::reports::Reports;
use certus_server_core::state::view::ClusterView;
use certus_server_core::throttle::rate_limit::RateLimit;
use certus_server_core::throttle::rejection_log::RejectionLog;
use certus_server_public::crl::RevocationLists;
use certus_tls::Publisher;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::context::ManagerContext;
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

/// The handles that most components share.
pub(super) struct Handles {
    pub(super) identity: SpiffeId,
    pub(super) dir: ManagerDir,
    pub(super) files: IdentityDir,
    pub(super) publisher: Arc<Publisher>,
    pub(super) node_metrics: Metrics,
    pub(super) metrics: ManagerMetrics,
}

impl Handles {
    /// Builds the components. `address` is this manager's advertised address; `known_addresses` are those of
    /// other managers.
    pub(super) fn assemble(
        self,
        state: ReplicatedState,
        issuing: IssuingKey,
        address: String,
        known_addresses: Vec<String>,
    ) -> ManagerContext {
        let Handles { identity, dir, files, publisher, node_metrics, metrics } = self;
        let metrics_targets = crate::metrics_targets::MetricsTargets::new(&address);
        let removed = CancellationToken::new();
        let renewal_requested = Arc::new(Notify::new());
        let root_back = Arc::new(Notify::new());

        state.set_installation(installation(dir.path(), &identity));
        let state = Arc::new(state);
        let presence = Arc::new(Presence::new());
        let trust = Arc::new(TrustUpdates {
            own: identity.clone(),
            state: state.clone(),
            publisher: publisher.clone(),
            files: files.clone(),
            presence: presence.clone(),
            metrics: node_metrics.clone(),
            renewal_requested: renewal_requested.clone(),
            removed: removed.clone(),
            applying: Mutex::default(),
        });

        if let Some(clients) = state.clients() {
            // Weak: the clients belong to the state.
            let state = Arc::downgrade(&state);
            clients.known_keys().find_others(move |peer| expired_worker(&*state.upgrade()?, peer));
        }
        let managers = Arc::new(Managers::new(identity.clone(), state.clone()));
        managers.addresses.send_replace(vec![address.clone()]);
        let _ = dir.tokens.others.set(crate::root::token::ask_others(&managers));
        let copies = Arc::new(Copies::default());
        let rejected_nodes = Arc::new(RejectedNodes::default());
        let view = Arc::new(ClusterView {
            managers: managers.clone(),
            presence: presence.clone(),
            copies: copies.clone(),
            rejected_nodes: rejected_nodes.clone(),
            outstanding: Default::default(),
        });
        let announcement = Announcement {
            managers: managers.clone(),
            publisher: publisher.clone(),
            files: files.clone(),
            metrics: node_metrics.clone(),
            address,
            known_addresses,
        };
        let distrusted = Arc::new(Distrusted::new(managers.clone()));
        let removal_notice = Arc::new(RemovalNotice::new(managers.clone()));
        let revocation_lists = Arc::new(RevocationLists::new(managers.clone(), dir.clone(), metrics.clone()));
        let removal = Arc::new(Removal {
            dir: dir.clone(),
            lists: revocation_lists.clone(),
            managers: managers.clone(),
            presence: presence.clone(),
            distrusted: distrusted.clone(),
            notice: removal_notice.clone(),
            under_way: Mutex::default(),
        });

        let issuer = issuing.issuer.certificate();
        let next = dir.next_issuer().ok().flatten();
        let has_signed = publisher.current().identity().is_some_and(|own| {
            let mut issuers = next.iter().map(Issuer::certificate).chain([issuer]);
            issuers.any(|issuer| own.leaf().authority_key_id == issuer.subject_key_id)
        });
        let gate = Arc::new(ListGate::new(view.clone(), has_signed.then(|| issuer.key_hash())));
        let issuance = Arc::new(Issuance::new(state.clone(), gate.clone(), issuing));
        let issuers = Arc::new(Issuers {
            managers: managers.clone(),
            dir: dir.clone(),
            issuance: issuance.clone(),
            presence: presence.clone(),
            trust: trust.clone(),
            is_held_back: false.into(),
            keeper: IssuerKeeper::new(IssuerPurpose::Nodes, managers.clone(), dir.clone()),
        });
        let own_certificate = OwnCertificate {
            managers: managers.clone(),
            publisher: publisher.clone(),
            files,
            issuance: issuance.clone(),
            issuers: issuers.clone(),
            trust: trust.clone(),
            metrics: node_metrics.clone(),
            removed: removed.clone(),
            requested: renewal_requested,
            root_back: root_back.clone(),
            needs_root: false.into(),
            renewing: tokio::sync::Mutex::default(),
        };
        let root_data_key = Arc::new(RootDataKey::new(managers.clone(), dir.clone()));
        let services = Arc::new(ServiceIssuance::new(managers.clone(), dir.clone(), issuance.clone()));
        let offline_root = Arc::new(OfflineRoot {
            services: services.clone(),
            managers: managers.clone(),
            dir: dir.clone(),
            data_key: root_data_key.clone(),
            issuers: issuers.clone(),
            lists: revocation_lists.clone(),
            metrics: metrics.clone(),
            back: root_back,
        });

        let root_rotation = RootRotator {
            managers: managers.clone(),
            dir: dir.clone(),
            data_key: root_data_key.clone(),
            trust: trust.clone(),
            presence: presence.clone(),
            view: view.clone(),
            gate,
            prepared: Mutex::default(),
        };

        let directory = Arc::<Directory>::default();
        ManagerContext {
            stopping: CancellationToken::new(),
            has_new_issuers: (!has_signed).into(),
            reports: Reports::new(directory.clone()),
            access_log: certus_server_core::access_log::AccessLog::new(dir.path()),
            directory,
            metrics_targets,
            fan_out: FanOut::default(),
            pacer: Pacer::default(),
            webhook: Webhook::new(
                managers.clone(),
                dir.clone(),
                publisher.credentials(),
                node_metrics.clone(),
            ),
            revocation_lists,
            removed,
            contact: Contact::default(),
            trials: Default::default(),
            older_data: OlderData::new(managers.clone()),
            addresses: AddressCheck::new(managers.clone()),
            registration: Registration {
                managers: managers.clone(),
                dir: dir.clone(),
                root_data_key: root_data_key.clone(),
            },
            unknown_certificates: UnknownCertificates::default(),
            expiries: crate::expiries::Expiries::default(),
            journal_seal: std::sync::OnceLock::new(),
            recovering: tokio::sync::Mutex::default(),
            former_managers: FormerManagers::new(managers.clone(), dir.clone()),
            services,
            admission: certus_server_core::issuing::admission::Admission::new(state.clone(), dir.clone()),
            acme: std::sync::OnceLock::new(),
            public_port_fault: parking_lot::Mutex::default(),
            rate: RateLimit::default(),
            rejections: RejectionLog::default(),
            identity,
            dir,
            state,
            presence,
            trust,
            issuance,
            issuers,
            own_certificate,
            root_data_key,
            offline_root,
            root_rotation,
            managers,
            view,
            announcement,
            copies,
            removal,
            removal_notice,
            distrusted,
            publisher,
            rejected_nodes,
            approval_queue: ApprovalQueue::default(),
            metrics,
            node_metrics,
        }
    }
}
