//! Opens a stream to one of a peer's replicas. Another one is tried only while none of the client's bytes have been sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use certus_pki::{Diagnostic, ServiceName, error_code};
use certus_runtime::net::connect::first_with_delay;
use certus_tls::Admission;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::dialer::choice::{Rank, order};
use crate::dialer::replica::{Replica, SLOW, rank_after};
use crate::dialer::replicas::{List, Replicas};
use crate::spec::PeerSpec;
use crate::stream::early_data::EarlyData;
use crate::stream::open_streams::CountedStream;
use crate::stream::transport_stream::TransportStream;

/// How many replicas an error names.
const NAMED_MAX: usize = 4;

/// Numbers the choices of all peers. It begins above the random turn of a new replica.
static TURN: AtomicU64 = AtomicU64::new(1 << u8::BITS);

/// An open stream.
pub(super) struct Opened {
    pub(super) tunnel: TransportStream,
    pub(super) admission: Admission,
    pub(super) call: Call,
}

/// The replica of a stream, which counts the stream until this is dropped.
pub(super) struct Call {
    pub(super) replica: Arc<Replica>,
    /// False if the peer has only this address.
    pub(super) has_others: bool,
    _counted: CountedStream,
}

impl Call {
    /// Notes that the replica has broken the stream before its service sent anything.
    pub(super) fn broke(&self, why: &Diagnostic) {
        if self.has_others {
            self.replica.set_aside(why.clone(), Rank::Aside);
        }
    }
}

/// Why no stream was opened, and the replica that says most about it.
pub(super) type Failed = (Option<Arc<Replica>>, Diagnostic);

/// Opens streams for one peer.
pub(super) struct Failover<'a> {
    pub(super) spec: &'a PeerSpec,
    pub(super) replicas: &'a Replicas,
    /// Called for each replica that is set aside while another takes the call.
    pub(super) on_aside: &'a (dyn Fn(&Replica, Diagnostic) + Sync),
}

impl Failover<'_> {
    /// Opens a stream. If all replicas fail, their names may have new addresses, which are tried too.
    pub(super) async fn open(&self, early_data: &mut EarlyData) -> Result<Opened, Failed> {
        let list = self.replicas.current().await;
        if let ([replica], None) = (&*list, self.spec.discovered()) {
            let call = Call { replica: replica.clone(), has_others: false, _counted: replica.open.add() };
            let opened = replica.dialer.open(early_data).await;
            let (tunnel, admission) = opened.map_err(|why| (Some(replica.clone()), why))?;
            return Ok(Opened { tunnel, admission, call });
        }
        let failed = match Box::pin(self.race(&list)).await {
            Ok(opened) => return Ok(opened),
            Err(failed) => failed,
        };
        Box::pin(self.replicas.resolve()).await;
        let known = self.replicas.known();
        let new: List =
            known.iter().filter(|new| !list.iter().any(|old| Arc::ptr_eq(old, new))).cloned().collect();
        if new.is_empty() { Err(failed) } else { Box::pin(self.race(&new)).await }
    }

    /// Tries one replica after the other. No attempt has early data: if its replica hung, no other could get those bytes.
    async fn race(&self, list: &[Arc<Replica>]) -> Result<Opened, Failed> {
        let standings = Vec::from_iter(list.iter().map(|replica| replica.standing()));
        let order = order(self.spec.balance, &standings);
        // Probes find a silent replica of a service within a second, so no call waits for it.
        let is_tried =
            |index: &&usize| self.spec.discovered().is_none() || standings[**index].rank != Rank::Silent;
        let begun = Mutex::new(Vec::new());
        let attempt = |index: &usize| {
            let (replica, began) = (&list[*index], Instant::now());
            let call = Call { replica: replica.clone(), has_others: true, _counted: replica.open.add() };
            replica.note_chosen(TURN.fetch_add(1, Ordering::Relaxed));
            begun.lock().push((replica, began));
            async move {
                match replica.dialer.open(&mut EarlyData::default()).await {
                    Ok((tunnel, admission)) => Ok(Opened { tunnel, admission, call }),
                    Err(why) if is_own_fault(&why) => Err((replica, why, false)),
                    Err(why) => Err((replica, why.clone(), replica.set_aside(why, rank_after(began)))),
                }
            }
        };
        let mut failed = Vec::new();
        let Some(opened) = first_with_delay(order.iter().filter(is_tried), SLOW, attempt, &mut failed).await
        else {
            return Err(
                self.none_works(list, failed.into_iter().next().map(|(replica, why, _)| (replica, why)))
            );
        };
        let winner = &opened.call.replica;
        winner.note_opened();
        for (replica, began) in
            begun.into_inner().into_iter().take_while(|(one, _)| !Arc::ptr_eq(one, winner))
        {
            let has_failed = failed.iter().any(|(one, ..)| Arc::ptr_eq(one, replica));
            if !has_failed && began.elapsed() >= SLOW && !replica.has_opened_since(began) {
                let why = Diagnostic::new(
                    error_code::PEER_UNREACHABLE,
                    "the replica opens no stream within a second",
                );
                failed.push((replica, why.clone(), replica.set_aside(why, Rank::Silent)));
            }
        }
        for (replica, why, _) in failed.into_iter().filter(|(.., was_in_use)| *was_in_use) {
            (self.on_aside)(replica, why);
        }
        Ok(opened)
    }

    /// Words the failure of a call with the faults of all replicas. `first` is the first attempt that has failed.
    fn none_works(&self, list: &[Arc<Replica>], first: Option<(&Arc<Replica>, Diagnostic)>) -> Failed {
        let replica = first.as_ref().map(|(replica, _)| *replica).or(list.first()).cloned();
        let (why, named) = match (first, self.spec.discovered()) {
            (Some((_, why)), _) if is_own_fault(&why) => return (replica, why),
            // The operator needs the code and the hint of a refusal.
            (Some((_, why)), service)
                if service.is_none() || certus_client::view::judgement::is_refusal(why.code) =>
            {
                (why, replica.as_ref())
            }
            (_, service) => (no_replica(service, list), None),
        };
        let others = list.iter().filter(|one| named.is_none_or(|named| !Arc::ptr_eq(named, one)));
        let faults = others.filter_map(|one| Some((one, one.fault()?))).take(NAMED_MAX);
        let why = faults.fold(why, |why, (one, fault)| {
            why.fact("replica", format!("{}: {}", one.dialer.address, fault.message))
        });
        (replica, why)
    }
}

/// Returns true if no replica is to blame.
fn is_own_fault(why: &Diagnostic) -> bool {
    [error_code::TRUST_STALE, error_code::OWN_CERTIFICATE].contains(&why.code)
}

fn no_replica(service: Option<&ServiceName>, list: &[Arc<Replica>]) -> Diagnostic {
    let name = service.map_or("", ServiceName::as_str);
    let message = match list {
        [] => format!("no replica of the service {name} is known"),
        _ => format!("the service {name} has no healthy replica"),
    };
    let is_unreached = |one: &Arc<Replica>| {
        one.is_failing() && one.fault().is_some_and(|why| why.code != error_code::BACKEND)
    };
    let more = match list.iter().any(is_unreached) {
        true => "; if a replica is up there, check the firewall, and the `advertise` of its listener",
        false => "",
    };
    Diagnostic::new(error_code::NO_REPLICA, message).hint(format!("certus service info {name}{more}"))
}
