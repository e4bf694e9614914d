//! The calls that change the settings of the cluster and the terms of tokens.

use certus_wire::v1;

use super::{CallResult, ManagerClient};

impl ManagerClient {
    /// Changes lifetimes or the key type.
    pub async fn set_settings(&self, request: v1::SetSettingsRequest) -> CallResult<v1::Settings> {
        let answer = self.api.cluster(async |mut c| c.set_settings(request).await).await;
        self.map_change(answer, || "run `certus cluster set` to see whether it took effect".into())
    }

    /// Changes the terms or the names of a token.
    pub async fn set_terms(&self, request: v1::SetTermsRequest) -> CallResult<v1::Token> {
        let answer = self.api.cluster(async |mut c| c.set_terms(request).await).await;
        self.map_change(answer, || "run `certus token list` to see whether it took effect".into())
    }
}
