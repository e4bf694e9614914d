//! Keeps the SSH host certificate current with the worker's own certificate, and with the host key.

use std::sync::Arc;

use certus_pki::Diagnostic;
use certus_tls::Identity;
use tokio::time::Instant;

use super::Session;
use super::entry::Progress;
use crate::programs::{SshSpec, ssh_host};

/// How far the delivery for sshd is.
pub(super) struct SshHost {
    pub(super) progress: Progress,
    /// Why no certificate can be staged.
    pub(super) fault: Option<Diagnostic>,
    /// The identity of the last attempt.
    identity: Option<Arc<Identity>>,
}

impl Session<'_> {
    pub(super) fn configure_ssh(&mut self, spec: Option<SshSpec>) {
        let start = || {
            let reporter = Arc::new(self.keeper.dependents.reporter(ssh_host::NAME.to_owned()));
            SshHost {
                progress: Progress::new(ssh_host::NAME.to_owned(), reporter, false),
                fault: None,
                identity: None,
            }
        };
        self.ssh = spec.as_ref().map(|_| self.ssh.take().unwrap_or_else(start));
        if self.ssh.is_some() {
            self.request_at = Instant::now();
        }
        self.plan.send_modify(|plan| plan.ssh = spec);
    }

    pub(super) fn identity_changed(&mut self) {
        let current = self.keeper.credentials.current();
        let chain = current.identity().map(|own| own.chain());
        if self.ssh.as_ref().is_some_and(|host| host.identity.as_deref().map(Identity::chain) != chain) {
            self.request_at = Instant::now();
        }
    }

    /// Runs before each request for a delivery, so a new host key is certified within the interval of those.
    pub(super) async fn stage_host_certificate(&mut self) {
        let host_key = self.plan.borrow().ssh.as_ref().map(|spec| spec.host_key.clone());
        let own = self.keeper.credentials.current().identity().cloned();
        let (Some(host), Some(host_key), Some(own)) = (&mut self.ssh, host_key, own) else { return };
        host.identity = Some(own.clone());
        host.fault = self.keeper.write(move |dir| ssh_host::stage(dir, &host_key, &own)).await.err();
        host.progress.is_staged |= host.fault.is_none();
    }
}
