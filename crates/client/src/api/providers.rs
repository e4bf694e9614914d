//! The calls before a join by a rule: for the cluster's name, its providers, and a person's tokens.

use std::time::Duration;

use certus_pki::ClusterName;
use certus_pki::token::Pin;
use certus_runtime::net::lookup_timeout::timeout;
use certus_tls::Clock;
use certus_wire::v1;
use tokio::time::{Instant, sleep};

use super::dial::connect_manager;
use super::failover::DIAL_MAX;
use super::join::{JoinError, connect_bootstrap, failed, not_connected, timed_out};

/// No further manager is asked after this time: a code may expire after a minute.
const REDEEM_WITHIN: Duration = Duration::from_secs(15);
const REDEEM_PAUSE: Duration = Duration::from_millis(500);
/// Longer than a manager waits for the provider.
const REDEEM_TIMEOUT: Duration = Duration::from_secs(30);

/// Asks the first manager below the pinned root that answers. The providers are read only if `wants_providers` is set.
///
/// # Errors
/// There is no address, or no manager answers.
pub async fn greet(
    addresses: &[String],
    pin: Pin,
    wants_providers: bool,
    clock: &Clock,
) -> Result<(ClusterName, Vec<v1::Provider>), JoinError> {
    let mut last = JoinError::NoAddress;
    for address in addresses {
        let ask = async {
            let tcp = connect_manager(address).await.map_err(|error| not_connected(address, &error))?;
            let (mut client, manager) = connect_bootstrap(tcp, address, pin, clock()).await?;
            if !wants_providers {
                return Ok((manager.cluster, Vec::new()));
            }
            let list = client
                .list_providers(v1::ListProvidersRequest {})
                .await
                .map_err(|status| failed(address, &status))?;
            Ok((manager.cluster, list.into_inner().providers))
        };
        match timeout(2 * DIAL_MAX, ask).await.unwrap_or_else(|_| Err(timed_out(address, 2 * DIAL_MAX))) {
            Ok(found) => return Ok(found),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Lets a manager below the pinned root redeem the code of a login (I13). `None` if none gets the provider's response.
pub async fn redeem_code(
    addresses: &[String],
    pin: Pin,
    request: v1::RedeemCodeRequest,
    clock: &Clock,
) -> Option<v1::RedeemCodeReply> {
    let begin = Instant::now();
    let mut has_answered = false;
    // A manager may be restarting, and a load balancer may choose another one the next time.
    while !has_answered && begin.elapsed() < REDEEM_WITHIN {
        for address in addresses {
            let connect = async {
                connect_bootstrap(connect_manager(address).await.ok()?, address, pin, clock()).await.ok()
            };
            if begin.elapsed() < REDEEM_WITHIN
                && let Ok(Some((mut client, _))) = timeout(DIAL_MAX, connect).await
                && let Ok(reply) = timeout(REDEEM_TIMEOUT, client.redeem_code(request.clone())).await
            {
                match reply {
                    Ok(reply) => return Some(reply.into_inner()),
                    Err(_) => has_answered = true,
                }
            }
        }
        if !has_answered {
            sleep(REDEEM_PAUSE).await;
        }
    }
    None
}
