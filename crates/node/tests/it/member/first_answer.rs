//! A worker that starts learns what was revoked while it was off before it accepts a connection.

use std::sync::Arc;
use std::time::Duration;

use super::life_cycle::WorkerOptions;
use certus_node::{OnStale, Transport};
use certus_pki::Change;
use test_requirements::{free_address, invariant};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::life_cycle::{options, start};
use crate::support::authority::Authority;
use crate::support::manager::Manager;
use crate::support::world::{End, echo, listener, ping, reaching, tcp};
use crate::support::{soon, until};

/// How long the manager delays its changes. A node that accepts at once has served a caller by then.
const DELAY: Duration = Duration::from_millis(300);

/// A worker that has joined and is off, its manager, and a caller of its listener.
struct Stopped {
    authority: Arc<Authority>,
    manager: Manager,
    options: WorkerOptions,
    caller: End,
    _temp: tempfile::TempDir,
}

async fn stopped(transport: Transport) -> Stopped {
    let authority = Arc::new(Authority::new("prod"));
    let temp = tempfile::tempdir().unwrap();
    let manager = Manager::start(&authority);
    let mut options = options(&authority, &manager, temp.path());
    soon("the end", start(options.clone()).await.shutdown()).await;
    let address = free_address();
    options.settings.listeners = vec![listener(transport, tcp(echo().await), &["spiffe://prod/worker/*"])];
    options.settings.listeners[0].address = address.to_string();
    let caller = reaching(&authority, transport, "worker/web-2", address).await;
    Stopped { authority, manager, options, caller, _temp: temp }
}

async fn is_served(caller: &End) -> bool {
    let mut tcp = TcpStream::connect(caller.port()).await.unwrap();
    soon("an answer or a refusal", ping(&mut tcp)).await.is_ok()
}

#[tokio::test]
async fn i10_a_start_admits_nobody_who_was_revoked_meanwhile() {
    for (transport, on_stale) in
        [(Transport::Tcp, OnStale::Open), (Transport::Quic, OnStale::Open), (Transport::Tcp, OnStale::Closed)]
    {
        let Stopped { authority, manager, mut options, caller, _temp } = stopped(transport).await;
        options.settings.staleness.then = on_stale;
        let leaf = caller.publisher.current().identity().unwrap().leaf().clone();
        let epoch = manager.commit(vec![Change::Revoked(authority.revocation(&leaf))]);
        let slow = CancellationToken::new();
        manager.seen(|seen| seen.slow_until = Some(slow.clone()));
        let calling = async {
            until("it watches again", || manager.seen(|seen| seen.resumed_from.len()) == 2).await;
            let answering = async {
                tokio::time::sleep(DELAY).await;
                slow.cancel();
            };
            tokio::join!(is_served(&caller), answering).0
        };
        let (node, was_served) = tokio::join!(start(options), calling);
        invariant!(!was_served, "{transport}: the revoked caller reached the service");
        assert_eq!(node.credentials().current().epoch(), epoch);
        assert!(node.reasons().is_empty());
    }
}

#[tokio::test]
async fn i9_a_start_serves_although_the_manager_is_silent_or_gone() {
    let Stopped { mut manager, options, caller, _temp, .. } = stopped(Transport::Tcp).await;
    manager.seen(|seen| seen.slow_until = Some(CancellationToken::new()));
    for state in ["silent", "gone"] {
        let node = start(options.clone()).await;
        assert!(is_served(&caller).await && node.reasons().is_empty(), "{state}");
        soon("the end", node.shutdown()).await;
        manager.kill();
    }
}
