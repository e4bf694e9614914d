//! Returns a worker's journal of withdrawals without its certificate, which restored managers may refuse.

use certus_pki::defaults::CALL_TIMEOUT;
use certus_pki::token::Pin;
use certus_runtime::boxed;
use certus_runtime::clock::duration;
use certus_runtime::net::lookup_timeout;
use certus_tls::Credentials;
use certus_wire::v1;

use super::dial::connect_any;
use super::error::ApiError;
use super::failover::DIAL_MAX;
use super::join::{JoinError, connect_bootstrap, failed};

/// Sends `request` to the first manager that answers, below a root that `credentials` trust.
///
/// # Errors
/// The error of the last manager that was tried.
#[boxed]
pub async fn return_journal(
    addresses: &[String],
    credentials: &Credentials,
    request: v1::ReturnJournalRequest,
) -> Result<v1::ReturnJournalReply, JoinError> {
    let roots = credentials
        .current()
        .bundle()
        .roots()
        .iter()
        .map(|root| Pin::from(&root.key_hash()))
        .collect::<Vec<_>>();
    let limit = duration(CALL_TIMEOUT);
    let send = async {
        let mut last = JoinError::Api(ApiError::Unreachable { tried: Vec::new() });
        for pin in roots {
            let mut left = addresses.to_vec();
            while let Some((address, tcp)) = connect_any(&left, DIAL_MAX, &mut Vec::new()).await {
                last = match connect_bootstrap(tcp, &address, pin, credentials.now()).await {
                    Ok((mut client, _)) => match client.return_journal(request.clone()).await {
                        Ok(reply) => return Ok(reply.into_inner()),
                        Err(status) => failed(&address, &status),
                    },
                    Err(error) => error,
                };
                left.retain(|other| *other != address);
            }
        }
        Err(last)
    };
    let timed_out = |_| JoinError::Api(ApiError::Deadline { limit, addresses: addresses.to_vec() });
    lookup_timeout::timeout(limit, send).await.map_err(timed_out)?
}
