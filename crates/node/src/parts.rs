//! The public items of the internal crates that a node is made of. Nothing else of those crates is kept
//! between releases.

/// The system clock.
pub mod clock {
    pub use certus_runtime::clock::system_clock;
}

/// The metrics of a node, in the format of Prometheus.
pub mod metrics {
    pub use certus_runtime::metrics::{Metrics, Side, SideTask};
}

/// Sources of the key, certificate chain and trusted roots of a node without a cluster.
pub mod sources {
    pub use certus_sources::{
        CHAIN_MAX, CrlSpec, DEFAULT_CA, DEFAULT_CERT, DEFAULT_KEY, Development, EnvSource, Ephemeral,
        FILE_BYTES_MAX, FilePaths, FileSource, Found, InlinePem, Look, Material, MaterialError, Needs,
        OnOutdated, OpenTokenFile, OwnKeys, POLL_DEFAULT, Pair, Part, ROOTS_MAX, Source, SourceError,
        SourceStatus, Texts, Watch, check_token_mode, read_bundle, read_texts,
    };
}

/// Certificates from ACME CAs (RFC 8555).
#[cfg(feature = "cluster")]
pub mod acme {
    pub use certus_sources::acme::{
        AcmeBinding, AcmeChallenge, AcmeSpec, AcmeStatus, DnsHookSpec, DnsUpdateSpec, check_dns_key,
        look_up_addresses, look_up_texts, stored_report,
    };
}

/// The client of the managers' API.
#[cfg(feature = "cluster")]
pub mod api {
    pub use certus_client::api::{
        Api, ApiError, Approval, ApprovalProgress, ApprovalRequest, ClusterClient, ExpectedManager, Failover,
        JoinError, Joined, NodeClient, PendingApproval, Tried, ask_approval, await_approval,
        channel_to_any_manager, is_dialable, is_manager_at, is_manager_of, join, join_any, manager_channel,
        never_sent,
    };
}

/// Monitoring of Certificate Transparency logs.
#[cfg(feature = "cluster")]
pub mod ct_watch {
    pub use certus_sources::ct_watch::{CT_SERVICE, CtWatchSpec};
}

/// End-to-end sessions between agents, inside TLS.
#[cfg(feature = "cluster")]
pub mod e2e {
    pub use certus_transport::e2e::{
        AgentKey, E2eError, E2eStream, EXPORTER_LABEL, Prologue, accept, connect,
    };
}

/// The files of a node: its credentials, its trust bundle, and the managers' addresses.
#[cfg(feature = "cluster")]
pub mod files {
    pub use certus_client::files::{
        IdentityDir, KeyLock, NewCredentials, NodeDir, Stored, StoredInfo, admin_socket, identities,
        in_shell, managers,
    };
    pub use certus_os::files::installation;
    pub use certus_os::files::modes::{keep_private, mode_of, restore_modes};
    pub use certus_os::files::{FileError, hint_of};
}

/// The keys that sign the tokens of Kubernetes service accounts.
#[cfg(feature = "cluster")]
pub mod service_account_keys {
    pub use certus_sources::bearer::service_account_keys::{KeySetSource, ServiceAccountKeys};
}

/// The difference between a node's clock and the managers'.
#[cfg(feature = "cluster")]
pub mod skew {
    pub use certus_client::skew::{BEHIND, clock_skew, is_harmful, span};
}

/// HTTP/2, WebSocket and HTTP proxies as carriers of proxied connections.
#[cfg(feature = "cluster")]
pub mod transports {
    pub use certus_transport::{BearerToken, h2, http_proxy, ws};
}

/// Certificates from Vault and OpenBao.
#[cfg(feature = "cluster")]
pub mod vault {
    pub use certus_sources::vault::{
        Export, ExportRequest, ExportedCertificate, VaultAuth, VaultSecret, VaultSource, VaultSpec,
    };
}
