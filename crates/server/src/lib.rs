//! The manager daemon: a node that also decides.
//!
//! It never decides who gets a certificate. It passes the request to `ca`, makes the decision durable, and
//! only then answers (I4).

// What a manager is made of, and how it starts and stops.
mod context;
mod crl;
mod error;
mod health;
mod maintenance;
mod manager;
mod metrics;
mod public_port;
mod startup;

mod acme;
mod admin;
pub mod api;
mod audit_export;
pub mod backup;
mod effects;
mod issuing;
mod life_cycle;
pub mod managers;
pub mod raft;
mod root;
mod state;
pub mod storage;

pub use admin::key_wrap::{LockError, fresh_unlock_key};
pub use audit_export::AuditLog;
pub use backup::BackupError;
pub use certus_ca::AdoptedCert;
pub use effects::EffectReport;
pub use error::StartError;
pub use issuing::init::{
    CaInFiles, CrossSign, InitError, InitOptions, InitResult, OperatorIdentity, discard_cluster,
    init_cluster, init_cluster_with, refuse_existing_manager,
};
pub use issuing::keys::KeysError;
pub use issuing::sealing::SealError;
pub use issuing::service_accounts::{AdmittedAccount, AdmittedAccountError, ServiceAccountOptions};
pub use manager::pod_certificates::{PodCertificate, PodOrder};
pub use manager::{Manager, ManagerOptions};
pub use managers::join::{ClusterKeyStorage, JoinManagerError, JoinOptions, ManagerJoined, join};
pub use managers::recover::RecoverError;
pub use public_port::{PublicListen, PublicPortOptions, Resolver};
pub use startup::{has_manager, listen_address};
pub use state::clock_check::ClockError;
pub use state::replicated_state::{CaMachine, StateError};
