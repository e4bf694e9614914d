//! The manager daemon: a node that also signs certificates and replicates the cluster's state.
//!
//! It never decides who gets a certificate. It passes the request to `ca`, makes the decision durable, and
//! only then answers (I4). Start reading at [`Manager`]. Raft and its database are in `certus-raft`.

// The daemon: its components, its start and stop, and its background tasks.
mod context;
mod error;
mod life_cycle;
mod manager;

// The calls of nodes, operators and other managers.
mod admin_socket;
mod admit;
pub mod api;
mod approvals;
mod effects;
mod expiries;

// The port for external clients: ACME, CRLs and OCSP.
mod public_port;

// Operations on the cluster.
mod archive;
pub mod backup;
pub mod managers;
mod metrics_targets;
mod root;
mod webhook;

// The base of all other modules: the secrets on disk, and the replicated state.

pub use backup::BackupError;
pub use certus_ca::{AdmissionRule, AdoptedCert, Reach, TokenName};
pub use certus_server_core::issuing::admission::service_accounts::{
    AdmittedAccount, AdmittedAccountError, ServiceAccountOptions,
};
pub use certus_server_core::issuing::init::{
    AdoptedList, CaInFiles, CrossSign, InitError, InitOptions, InitResult, ListSource, OperatorIdentity,
    discard_cluster, init_cluster, init_cluster_with, refuse_existing_manager,
};
pub use certus_server_core::keys::KeysError;
pub use certus_server_core::keys::key_wrap::{LockError, fresh_unlock_key};
pub use certus_server_core::keys::sealing::SealError;
pub use certus_server_core::state::replicated_state::clock_check::ClockError;
pub use certus_server_core::state::replicated_state::{CaMachine, StateError};
pub use certus_server_public::acme::validation::danger;
pub use certus_server_public::public_port_options::{PublicListen, PublicPortOptions, Resolver};
pub use effects::EffectReport;
pub use error::StartError;
pub use life_cycle::clock::{AcceptedClocks, accept_clock_of_stopped};
pub use manager::audit_export::AuditLog;
pub use manager::pod_certificates::{PodCertificate, PodOrder};
pub use manager::startup::{has_manager, listen_address};
pub use manager::{Manager, ManagerOptions};
pub use managers::join::{ClusterKeyStorage, JoinManagerError, JoinOptions, ManagerJoined, join};
pub use managers::recover::RecoverError;
