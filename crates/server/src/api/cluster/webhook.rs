//! Sets and removes the webhook for alarms.

use certus_ca::LifeCycleCommand;
use certus_pki::SpiffeId;
use certus_wire::status::explanation_to_wire;
use certus_wire::v1;
use tonic::Status;
use tracing::info;
use zeroize::Zeroizing;

use super::Cluster;
use crate::api::refuse;
use crate::webhook::target::Target;

impl Cluster {
    pub(super) async fn change_webhook(
        &self,
        request: v1::SetWebhookRequest,
        by: SpiffeId,
    ) -> Result<v1::SetWebhookReply, Status> {
        let webhook = &self.context.webhook;
        let url = Zeroizing::new(request.url);
        let secret = Zeroizing::new(request.secret);
        let target = (!url.is_empty()).then(|| Target::new(&url, &secret, &request.format)).transpose();
        let target = target.map_err(refuse)?;
        let sealed = target.as_ref().map(|target| webhook.seal(target)).transpose().map_err(refuse)?;
        self.propose(&LifeCycleCommand::SetWebhook { sealed, by: by.clone() }.into()).await?;
        info!(%by, is_set = target.is_some(), "the webhook was changed");
        let Some(target) = target else { return Ok(v1::SetWebhookReply::default()) };
        let fault = webhook.send_test(&target).await.err();
        Ok(v1::SetWebhookReply {
            secret: if secret.is_empty() { target.reveal_secret().to_string() } else { String::new() },
            fault: fault.as_ref().map(explanation_to_wire),
        })
    }
}
