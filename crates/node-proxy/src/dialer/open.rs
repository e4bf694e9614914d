//! Checks a peer's options, and gets its credentials.

use crate::context::{ProxyContext, credentials_for};
use crate::credentials::credential_store::CredentialSpec;
use crate::dialer::outbound::Outbound;
use crate::error::ProxyError;
use crate::spec::PeerSpec;
use crate::validate;

pub(crate) async fn new_outbound(context: &ProxyContext, spec: PeerSpec) -> Result<Outbound, ProxyError> {
    validate::check_peer(&spec)?;
    let credentials = credentials_for(context, &spec.name, &CredentialSpec::by_peer(&spec)).await?;
    Ok(Outbound::new(spec, &credentials, context.clone()))
}
