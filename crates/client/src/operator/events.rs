//! Dry runs, blocks, and events that concern several holders.

use certus_wire::v1::{self, event_request, preview_request};

use super::{CallResult, ManagerClient};
use crate::api::ApiError;

impl ManagerClient {
    /// Returns what nodes have shown, and the record lacks since a restore.
    pub async fn restored(&self) -> CallResult<v1::Restored> {
        let answer = self.api.cluster(async |mut c| c.list_restored(v1::RestoredRequest {}).await).await;
        self.explain_result(answer)
    }

    /// Returns what a request would do.
    pub async fn preview(&self, kind: preview_request::Kind) -> CallResult<Vec<v1::Effect>> {
        Ok(self.preview_with_connections(kind).await?.effects)
    }

    /// Returns what a request would do, and the live connections that it would end.
    pub async fn preview_with_connections(
        &self,
        kind: preview_request::Kind,
    ) -> CallResult<v1::PreviewReply> {
        let request = v1::PreviewRequest { kind: Some(kind.clone()) };
        let answer =
            self.api.cluster_within(super::POLLED_WITHIN, async |mut c| c.preview(request).await).await;
        if let preview_request::Kind::RemoveManager(v1::RemoveManagerRequest {
            name,
            compromised: true,
            ..
        }) = kind
        {
            super::require_other_manager(&name, &answer)?;
        }
        self.explain_result(answer)
    }

    /// Returns all blocks.
    pub async fn blocks(&self) -> CallResult<Vec<v1::Block>> {
        let mut blocks = Vec::new();
        let mut after = Vec::new();
        loop {
            let request = v1::ListRequest { after, limit: super::PAGE };
            let answer = self.api.cluster(async |mut c| c.list_blocks(request).await).await;
            let page = self.explain_result(answer)?;
            blocks.extend(page.blocks);
            after = page.next;
            if after.is_empty() {
                return Ok(blocks);
            }
        }
    }

    /// Carries out an event.
    pub async fn carry_out(&self, kind: event_request::Kind) -> CallResult<v1::EventReply> {
        let request = v1::EventRequest { kind: Some(kind) };
        let answer: Result<_, ApiError> = self.api.cluster(async |mut c| c.carry_out(request).await).await;
        self.map_change(answer, || "run it again with --dry-run to see what is left".into())
    }
}
