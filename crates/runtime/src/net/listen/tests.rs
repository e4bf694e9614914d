//! Which connections and handshakes are cancelled in favour of others.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use certus_pki::error_code;

use super::handshake_limit::HandshakeLimit;
use super::{ConnectionLimit, ConnectionSlot, UnauthenticatedLimits};

const SHORT: Duration = Duration::from_millis(20);

fn limit_with_patience(patience: Duration) -> ConnectionLimit {
    ConnectionLimit::new(UnauthenticatedLimits { patience, ..UnauthenticatedLimits::default() })
}

fn network(number: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, number])
}

fn reserve(limit: &ConnectionLimit, max: usize) -> Option<ConnectionSlot> {
    limit.reserve(network(1), max).map(|(slot, _)| slot)
}

async fn handshake(takes: Duration) -> Result<(), ()> {
    tokio::time::sleep(takes).await;
    Ok(())
}

fn is_evicted(slot: &ConnectionSlot) -> bool {
    use futures_util::FutureExt;
    slot.evicted().now_or_never().is_some()
}

#[tokio::test]
async fn a_new_connection_is_not_evicted() {
    let limit = limit_with_patience(Duration::from_secs(3_600));
    let _first = reserve(&limit, 1).unwrap();
    assert!(reserve(&limit, 1).is_none());
}

#[tokio::test]
async fn the_oldest_unauthenticated_connection_is_evicted_and_an_authenticated_one_is_not() {
    let limit = limit_with_patience(Duration::ZERO);
    let (first, second) = (reserve(&limit, 2).unwrap(), reserve(&limit, 2).unwrap());
    first.authenticated();
    let third = reserve(&limit, 2).expect("the second is evicted");
    second.evicted().await;
    drop(second);
    third.authenticated();
    assert!(reserve(&limit, 2).is_none(), "all are authenticated");
    drop(first);
    assert!(reserve(&limit, 2).is_some());
}

#[tokio::test]
async fn all_unauthenticated_connections_are_evicted_when_the_system_is_exhausted() {
    let limit = limit_with_patience(Duration::ZERO);
    let slots = [(); 3].map(|()| reserve(&limit, 9).unwrap());
    slots[1].authenticated();
    assert_eq!(limit.release(), 2);
    assert_eq!(slots.each_ref().map(is_evicted), [true, false, true]);
    assert_eq!(limit.release(), 0);
}

#[tokio::test]
async fn i6_neither_one_network_nor_all_together_exceed_their_limits() {
    let (total, per_network, closed_when_exhausted) = (4_096, 1_024, 64);
    let limits =
        UnauthenticatedLimits { patience: Duration::ZERO, total, per_network, closed_when_exhausted };
    let limit = ConnectionLimit::new(limits);
    let from = |number| limit.reserve(network(number), usize::MAX).unwrap();
    let open = |slots: &[ConnectionSlot]| slots.iter().filter(|slot| !is_evicted(slot)).count();
    let mut slots: Vec<ConnectionSlot> = (0..2_000).map(|_| from(1).0).collect();
    assert_eq!(open(&slots), per_network);
    assert!(is_evicted(&slots[0]) && !is_evicted(&slots[1_999]), "the oldest are evicted");
    let (quiet, has_evicted) = from(200);
    assert!(!has_evicted, "another network is not affected");
    for number in 2..10 {
        slots.extend((0..per_network).map(|_| from(number).0));
    }
    assert_eq!(open(&slots), total);
    assert!(is_evicted(&quiet), "4096 connections are newer");
    assert_eq!(limit.release(), closed_when_exhausted);
    assert_eq!(open(&slots), total - closed_when_exhausted);
    drop((slots, quiet));
    assert_eq!(limit.open(), 0);
}

#[tokio::test]
async fn an_ipv6_network_is_a_64_bit_prefix() {
    let limits = UnauthenticatedLimits {
        patience: Duration::ZERO,
        per_network: 1,
        ..UnauthenticatedLimits::default()
    };
    let limit = ConnectionLimit::new(limits);
    let from = |address: &str| limit.reserve(address.parse().unwrap(), usize::MAX).unwrap();
    let first = from("2001:db8::1");
    assert!(!from("2001:db8:0:1::1").1);
    assert!(from("2001:db8::2").1 && is_evicted(&first.0));
}

#[tokio::test]
async fn a_closed_connection_makes_room_for_one_that_waits() {
    let limit = Arc::new(limit_with_patience(Duration::ZERO));
    let slot = reserve(&limit, 1).unwrap();
    let waiting = tokio::spawn({
        let limit = limit.clone();
        async move { limit.has_room(1).await }
    });
    tokio::task::yield_now().await;
    assert!(!waiting.is_finished());
    drop(slot);
    waiting.await.unwrap();
}

#[tokio::test]
async fn no_more_handshakes_run_than_the_limit_allows() {
    let handshakes = Arc::new(HandshakeLimit::with_patience(4, Duration::ZERO));
    let most = Arc::new(AtomicU32::new(0));
    let one = |_| {
        let (handshakes, most) = (handshakes.clone(), most.clone());
        tokio::spawn(async move {
            let slot = handshakes.reserve().await.unwrap();
            most.fetch_max(u32::try_from(handshakes.running()).unwrap(), Ordering::SeqCst);
            let _ = slot.run(handshake(SHORT)).await;
        })
    };
    let all: Vec<_> = (0..2_000).map(one).collect();
    for one in all {
        one.await.unwrap();
    }
    assert_eq!((most.load(Ordering::SeqCst), handshakes.running()), (4, 0));
}

#[tokio::test]
async fn an_endless_handshake_is_cancelled_once_another_waits() {
    let handshakes = HandshakeLimit::with_patience(1, SHORT);
    let endless = handshakes.reserve().await.unwrap();
    let endless = tokio::spawn(endless.run(std::future::pending::<Result<(), ()>>()));
    let slot = handshakes.reserve().await.unwrap();
    assert_eq!(endless.await.unwrap().unwrap_err().code, error_code::HANDSHAKE_TIMEOUT);
    // None waits: only TLS's own limit holds.
    slot.run(handshake(SHORT * 5)).await.unwrap().unwrap();
    assert_eq!(handshakes.running(), 0);
}

#[tokio::test]
async fn waiting_handshakes_run_in_turn() {
    let handshakes = Arc::new(HandshakeLimit::with_patience(4, Duration::from_secs(3_600)));
    let quick = |_| {
        let handshakes = handshakes.clone();
        tokio::spawn(async move {
            let slot = handshakes.reserve().await.unwrap();
            slot.run(handshake(Duration::ZERO)).await
        })
    };
    let all: Vec<_> = (0..200).map(quick).collect();
    for one in all {
        one.await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_gets_its_full_time_and_a_siege_does_not() {
    // The duration of each handshake, how many succeed, and the most time for all of them.
    for (takes, served, within) in [(300, 400, 15_100), (60_000, 8, 74_000)] {
        let (handshakes, began) = (HandshakeLimit::new(8), tokio::time::Instant::now());
        let client = async |_| handshakes.reserve().await?.run(handshake(Duration::from_millis(takes))).await;
        let outcomes = futures_util::future::join_all((0..400).map(client)).await;
        assert_eq!(outcomes.iter().flatten().count(), served);
        assert!(began.elapsed() < Duration::from_millis(within + 3_000), "{:?}", began.elapsed());
    }
}
