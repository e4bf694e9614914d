//! The events that the watch, renewals, the configuration and users send to the credential task.

use std::time::Duration;

use certus_client::api::ApiError;
use certus_node_proxy::spec::Staleness;
use certus_pki::{Bundle, CertId, Delta, Epoch, Sha256, UnixTime};
use certus_sources::oidc::OidcSource;
use certus_tls::Holder;
use certus_wire::{Malformed, bundle_from_wire, v1};
use tokio::sync::oneshot;

use crate::member::renew::{RenewError, Renewed};

/// Everything that makes the credential task act.
pub(crate) enum CredentialEvent {
    /// An event of the watch stream.
    Watch(WatchEvent),
    /// A renewal attempt has finished.
    Renewed(Box<Result<Renewed, RenewError>>),
    /// A new configuration: the managers' addresses (empty if it names none), and the staleness policy.
    Reconfigured(Vec<String>, Staleness),
    /// Why the last reload was refused; `None` after one that has succeeded.
    ReloadRefused(Option<certus_pki::Diagnostic>),
    /// A request for a new certificate now. The sender is answered when it is in force.
    RenewNow(oneshot::Sender<Result<(), RenewError>>),
    /// The source of the tokens by which a rule admits the node.
    TokenSource(OidcSource),
    /// The process that took over the data directory ended before it served.
    DirectoryReturned,
}

/// Events queued for the credential task. If the queue is full, the watch stream waits; no event is dropped.
pub(crate) const EVENTS_QUEUED_MAX: usize = 64;

/// An event of the watch stream.
#[derive(Debug)]
pub(crate) enum WatchEvent {
    /// A manager answered the first report. The hash is the key of the issuer of its certificate.
    Opened(Option<Sha256>),
    /// A complete bundle.
    Bundle(Box<Bundle>),
    /// Changes since the epoch that was reported.
    Delta(Delta),
    /// The access rules of the node's services.
    Access(v1::AccessRules),
    /// A heartbeat.
    Heartbeat,
    /// The managers' addresses.
    Managers(Vec<String>),
    /// The current certificates of peers whose presented certificates expire.
    Holders(Vec<(CertId, Holder)>),
    /// The stream ended. The next attempt follows after a pause.
    Closed {
        /// The reason.
        error: ApiError,
        /// The time until the next attempt.
        pause: Duration,
        /// True if the stream was open; false if the attempt to open it failed.
        was_open: bool,
    },
}

/// The state that the credential task has put in force, for the reports to the manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Enforced {
    /// The newest epoch in force.
    pub(crate) epoch: Epoch,
    /// Connections cut since the process began.
    pub(crate) cut: u64,
    /// Incremented when the manager sent roots that were rejected: the node moves to another manager.
    pub(crate) rejected: u64,
    /// Incremented after a renewal: the stream must be reopened under the new certificate.
    pub(crate) identity: u64,
    /// Set while the stream must be closed, because a pod joins again.
    pub(crate) is_paused: bool,
}

/// Returns the event for a manager's update.
pub(super) fn parse_update(update: &v1::WatchUpdate) -> Result<WatchEvent, ApiError> {
    use v1::watch_update::Kind;
    match &update.kind {
        Some(Kind::Bundle(bundle)) => {
            let bundle = bundle_from_wire(bundle).map_err(|malformed| ApiError::bad_answer(&malformed))?;
            Ok(WatchEvent::Bundle(Box::new(bundle)))
        }
        Some(Kind::Delta(delta)) => {
            let delta = Delta::try_from(delta).map_err(|malformed| ApiError::bad_answer(&malformed))?;
            Ok(WatchEvent::Delta(delta))
        }
        Some(Kind::Access(rules)) => Ok(WatchEvent::Access(rules.clone())),
        Some(Kind::Managers(managers)) => Ok(WatchEvent::Managers(managers.addresses.clone())),
        Some(Kind::Holders(found)) => {
            let holders = found.holders.iter().map(parse_holder).collect::<Result<_, _>>();
            holders.map(WatchEvent::Holders).map_err(|malformed| ApiError::bad_answer(&malformed))
        }
        // `None` is an update that only newer managers know. It counts as a heartbeat.
        Some(Kind::Heartbeat(_) | Kind::Renew(_) | Kind::Journal(_) | Kind::Replicas(_) | Kind::Drain(_))
        | None => Ok(WatchEvent::Heartbeat),
    }
}

fn parse_holder(found: &v1::Holder) -> Result<(CertId, Holder), Malformed> {
    let cert = certus_wire::cert_id(found.cert.as_ref())?;
    let holder = match found.revoked_at {
        Some(at) => {
            Holder::Revoked { at: UnixTime::from_secs(at), reason: certus_wire::reason(found.reason)? }
        }
        None if found.chain.is_empty() => Holder::Unknown,
        None => Holder::Has(found.chain.clone()),
    };
    Ok((cert, holder))
}
