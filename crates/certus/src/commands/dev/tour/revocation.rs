//! The step that revokes web-2.

use std::time::{Duration, Instant};

use certus_client::api::Api;
use certus_pki::{Csr, Diagnostic, KeyType, PrivateKey, Reason, error_code};
use certus_tls::{Client, Credentials};
use certus_wire::v1;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::state::{TourState, WITHIN, not_observed, request, to_web_1, wait_until};
use crate::commands::dev::cluster::WEB_2;
use crate::commands::duration;

/// Revokes web-2. Checks that its connection is cut, and that its handshake, resumption and renewal are
/// refused.
pub(super) async fn of_the_caller(tour: &mut TourState) -> Result<String, Diagnostic> {
    let credentials = tour.posing_as(WEB_2).await?;
    let resuming = to_web_1(credentials.clone())?;
    resumes(tour, &resuming).await?;
    let Some(live) = tour.live.take() else {
        return Err(not_observed("no connection was opened before", "one", "none"));
    };
    let ended = watch_end(live);
    // This client does not check revocations, so only web-1 can close the connection.
    let held = tour.dial(&to_web_1(credentials.clone())?).await?;

    let cut_before = tour.cut();
    let start = Instant::now();
    let revoked = tour.cluster.managers.revoke(WEB_2, Reason::KeyCompromise).await?;
    let epoch = revoked.epoch.unwrap_or_default();
    let at =
        ended.await.ok().flatten().ok_or_else(|| {
            not_observed("web-2's live connection was not terminated", "closed", "still open")
        })?;
    let cut_after = u64::try_from(at.duration_since(start).as_micros()).unwrap_or(u64::MAX);
    let enforcement = tour.cluster.managers.enforcement(epoch, Duration::from_secs(5)).await?;
    if !enforcement.pending.is_empty() {
        return Err(not_observed("not every node enforces it", "all", enforcement.pending.join(", ")));
    }
    // web-2 also closes connections by itself: check that web-1 did so too.
    let by_web_1 = || tour.cut() > cut_before;
    wait_until(by_web_1)
        .await
        .ok_or_else(|| not_observed("web-1 terminated no connection", "one at least", "none"))?;
    drop(held);

    let fresh = to_web_1(credentials.clone())?;
    tour.expect_refusal(&fresh, "certificate_revoked", "revoked").await?;
    tour.expect_refusal(&resuming, "certificate_revoked", "revoked").await?;
    renewal_is_refused(tour, credentials).await?;
    let cut_after = duration(cut_after);
    Ok(format!("live connection terminated after {cut_after}; handshake, resumption and renewal refused"))
}

/// Checks that before the revocation, the second connection resumes the session of the first.
async fn resumes(tour: &TourState, client: &Client) -> Result<(), Diagnostic> {
    for expected in [false, true] {
        let mut tls = tour.dial(client).await?;
        // The session tickets arrive with the first bytes of a response.
        request(&mut tls).await?;
        if tls.resumed() != expected {
            let word = |resumed| if resumed { "a resumed session" } else { "a full handshake" };
            return Err(not_observed("sessions are not as expected", word(expected), word(tls.resumed())));
        }
    }
    Ok(())
}

/// Starts a task that returns the time at which the connection ends.
fn watch_end(mut live: TcpStream) -> JoinHandle<Option<Instant>> {
    tokio::spawn(async move {
        let mut rest = Vec::new();
        let end = tokio::time::timeout(WITHIN, live.read_to_end(&mut rest)).await;
        end.ok().map(|_| Instant::now())
    })
}

/// The codes with which a manager refuses a revoked node, in the handshake or in the call.
const REJECTIONS: [certus_pki::ErrorCode; 3] =
    [error_code::REVOKED, error_code::RENEWAL_BARRED, error_code::PEER_REJECTED_US];

async fn renewal_is_refused(tour: &TourState, credentials: Credentials) -> Result<(), Diagnostic> {
    let key = PrivateKey::generate(KeyType::P256)?;
    let csr = Csr::make(&key, WEB_2)?;
    let api = Api::new(vec![tour.cluster.manager.address().to_string()], credentials);
    let renewed =
        api.node(async |mut node| node.renew(v1::RenewRequest { csr, ..Default::default() }).await).await;
    match renewed.map_err(Diagnostic::from) {
        Err(diagnostic) if REJECTIONS.contains(&diagnostic.code) => Ok(()),
        Err(diagnostic) => {
            Err(not_observed("the renewal failed for another reason", error_code::RENEWAL_BARRED, diagnostic))
        }
        Ok(_) => Err(not_observed("web-2 could renew", error_code::RENEWAL_BARRED, "a certificate")),
    }
}
