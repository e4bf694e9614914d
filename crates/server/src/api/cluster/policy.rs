//! Changes the policy and the public URL of a running cluster.

use certus_ca::{Amendment, Command, Policy};
use certus_pki::{Lifetime, PublicUrl, SpiffeId};
use certus_wire::{parsed, v1};
use tonic::Status;

use super::Cluster;
use crate::api::{after, refuse};

impl Cluster {
    /// Changes the policy, and the public URL of the CRLs if the request has one.
    pub(super) async fn change_policy(
        &self,
        request: v1::Policy,
        by: SpiffeId,
    ) -> Result<v1::Policy, Status> {
        let url = request.public_url.as_deref();
        let url = url.map(read_url).transpose()?;
        let amendment = Amendment::Policy {
            recover_within: (!request.keeps_recover_within)
                .then(|| Lifetime::from_secs(request.recover_within_secs)),
            forget_after: (!request.keeps_forget_after)
                .then(|| request.forget_after_secs.map(Lifetime::from_secs)),
        };
        let state = &self.context.state;
        let current = || state.read(|view| certus_ca::policy(view)).map_err(refuse);
        let unchanged = Command::SetPolicy { policy: current()?, by: by.clone() };
        let is_same = self.resolved(&amendment, &by)? == unchanged;
        if url.is_none() || !is_same {
            self.propose(&self.amending(amendment, &by).await?).await?;
        }
        if let Some(url) = url {
            let set = self.propose(&Command::SetPublicUrl { url, by }).await;
            set.map_err(|status| if is_same { status } else { after(&status, "the policy is changed") })?;
            // The operator's next command may renew all nodes.
            self.context.issuers.wait_until_current().await;
        }
        let url = state.public_url()?;
        Ok(policy_to_wire(current()?, url.as_ref()))
    }
}

fn read_url(text: &str) -> Result<Option<PublicUrl>, Status> {
    let url = (!text.is_empty()).then(|| parsed("public_url", text)).transpose();
    url.map_err(|error: certus_wire::Malformed| refuse(&error))
}

pub(super) fn policy_to_wire(policy: Policy, url: Option<&PublicUrl>) -> v1::Policy {
    v1::Policy {
        recover_within_secs: policy.recover_within.secs(),
        forget_after_secs: policy.forget_after.map(Lifetime::secs),
        public_url: Some(url.map(PublicUrl::to_string).unwrap_or_default()),
        ..v1::Policy::default()
    }
}
