//! The step in which a replica dies, and no call fails.

use std::collections::BTreeSet;

use certus_pki::Diagnostic;
use tokio::time::Instant;

use super::state::{TourState, WITHIN, connect, not_observed, request};
use crate::commands::dev::cluster::REPLICAS;
use crate::commands::dev::service::greeting;

/// The calls after the replica's end.
const CALLS: usize = 20;

/// Checks that both replicas get calls, and that the one that is left gets all.
pub(super) async fn after_a_crash(tour: &mut TourState) -> Result<String, Diagnostic> {
    let entrance = tour.cluster.entrance_of_replicas();
    let call = async || request(&mut connect(entrance).await?).await.map(|(_, body)| body);
    let (mut answers, began) = (BTreeSet::new(), Instant::now());
    while answers.len() < REPLICAS.len() {
        if began.elapsed() > WITHIN {
            return Err(not_observed("a replica got no call", "answers of both", answers.len()));
        }
        answers.extend(call().await);
    }
    tour.cluster.kill_replica().await;
    let left = REPLICAS[0];
    for _ in 0..CALLS {
        let answer = call().await?;
        if answer != greeting(left) {
            return Err(not_observed("the replica that has ended still answers", greeting(left), answer));
        }
    }
    Ok(format!("{CALLS} of {CALLS} calls reach {left}"))
}
