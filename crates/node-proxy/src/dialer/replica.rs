//! One replica of a peer: whether it gets calls, and the probes that find out when it should get them again.
//!
//! A probe is an empty connection, so no client pays for an attempt at a replica that is still down.

use std::sync::Arc;
use std::time::Duration;

use certus_client::view::judgement::is_refusal;
use certus_pki::{Diagnostic, error_code};
use certus_runtime::clock::jitter;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::context::CLOSE_TIMEOUT;
use crate::dialer::choice::{self, Outlook, Rank, Standing};
use crate::dialer::dial::Dialer;
use crate::spec::PeerId;
use crate::stream::early_data::EarlyData;
use crate::stream::errors::{explain_tunnel_error, no_response};
use crate::stream::open_streams::OpenStreams;

/// How long a probe waits for a listener to break its connection, beside the time that it took to open.
const BREAKS_WITHIN: Duration = Duration::from_millis(250);
/// A replica that no manager lists is forgotten after this many probes: two minutes.
const PROBES_WHILE_UNLISTED: u32 = 8;

/// What the managers say of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listed {
    /// It comes from `address`.
    NotAsked,
    Up,
    Down,
    NoLonger,
}

pub(crate) struct Replica {
    pub(super) dialer: Dialer,
    pub(super) open: OpenStreams,
    /// Cancelled when it is no longer one of its peer's replicas.
    pub(super) removed: CancellationToken,
    state: Mutex<State>,
}

struct State {
    listed: Listed,
    aside: Option<Aside>,
    turn: u64,
    opened_at: Option<Instant>,
}

struct Aside {
    why: Diagnostic,
    rank: Rank,
    _probes: DropGuard,
}

impl Replica {
    pub(super) fn new(dialer: Dialer, removed: CancellationToken) -> Arc<Replica> {
        // The callers of a service must not all begin with the same replica.
        let state = State { listed: Listed::NotAsked, aside: None, turn: jitter().into(), opened_at: None };
        Arc::new(Replica { dialer, open: OpenStreams::default(), removed, state: Mutex::new(state) })
    }

    pub(super) fn standing(&self) -> Standing {
        let state = self.state.lock();
        let rank = state.aside.as_ref().map_or(Rank::InUse, |aside| aside.rank);
        Standing { rank, open: self.open.count(), turn: state.turn }
    }

    /// Returns why it is set aside.
    pub(super) fn fault(&self) -> Option<Diagnostic> {
        self.state.lock().aside.as_ref().map(|aside| aside.why.clone())
    }

    /// Returns true if it is set aside for a reason that is not planned, and that the managers do not know.
    pub(super) fn is_failing(&self) -> bool {
        let state = self.state.lock();
        matches!(state.listed, Listed::NotAsked | Listed::Up)
            && state.aside.as_ref().is_some_and(|aside| aside.why.code != error_code::DRAINED)
    }

    pub(super) fn note_chosen(&self, turn: u64) {
        self.state.lock().turn = turn;
    }

    /// Returns true if it has opened a stream since `time`. If others waited meanwhile, it is busy and not down.
    pub(super) fn has_opened_since(&self, time: Instant) -> bool {
        self.state.lock().opened_at >= Some(time)
    }

    /// Notes that it works, and ends its probes.
    pub(super) fn note_opened(&self) {
        let mut state = self.state.lock();
        state.opened_at = Some(Instant::now());
        if state.aside.take().is_some() {
            tracing::info!(
                name = self.dialer.spec.name,
                address = self.dialer.address,
                "a replica gets calls again"
            );
        }
    }

    /// Follows a change in the managers' list. `why` words a state other than `Up`.
    pub(super) fn note_listed(self: &Arc<Self>, listed: Listed, why: impl FnOnce() -> Diagnostic) {
        if std::mem::replace(&mut self.state.lock().listed, listed) == listed {
            return;
        }
        // New probes begin with the shortest pause.
        let before = self.state.lock().aside.take();
        if listed != Listed::Up {
            self.set_aside(why(), before.map_or(Rank::Aside, |before| before.rank));
        }
    }

    /// Gives it no calls while others work, until a probe succeeds. Returns true if it was in use.
    pub(super) fn set_aside(self: &Arc<Self>, why: Diagnostic, rank: Rank) -> bool {
        let mut state = self.state.lock();
        if let Some(aside) = &mut state.aside {
            (aside.why, aside.rank) = (why, rank);
            return false;
        }
        let stop = self.removed.child_token();
        tokio::spawn(stop.clone().run_until_cancelled_owned(self.clone().probe_until_back(rank)));
        state.aside = Some(Aside { why, rank, _probes: stop.drop_guard() });
        true
    }

    /// Probes overlap, so that one that hangs does not delay the return.
    async fn probe_until_back(self: Arc<Self>, rank: Rank) {
        if rank == Rank::Silent {
            // Its shared connections may stay silent long after it is back.
            let replica = self.clone();
            tokio::spawn(async move { replica.dialer.retire().await });
        }
        let (mut running, mut probes) = (FuturesUnordered::new(), 0);
        let is_unlisted = self.state.lock().listed == Listed::NoLonger;
        let mut next = Instant::now() + if is_unlisted { Duration::ZERO } else { self.pause(0) };
        loop {
            tokio::select! {
                () = sleep_until(next) => {
                    running.push(probe(self.dialer.fresh()));
                    probes += 1;
                    next = Instant::now() + self.pause(probes);
                }
                Some(outcome) = running.next() => match outcome {
                    Ok(()) => return self.note_opened(),
                    Err((why, rank)) => drop(self.state.lock().aside.as_mut().map(|aside| (aside.why, aside.rank) = (why, rank))),
                },
            }
            if let Some(service) =
                self.dialer.spec.service().filter(|_| is_unlisted && probes > PROBES_WHILE_UNLISTED)
            {
                return self.dialer.context.directory.forget(service, &self.dialer.address);
            }
        }
    }

    fn pause(&self, probes: u32) -> Duration {
        let state = self.state.lock();
        let outlook = match (state.listed, state.aside.as_ref().map(|aside| aside.why.code)) {
            (Listed::Up, Some(code)) if !is_refusal(code) => Outlook::ListedUp,
            (Listed::NotAsked, Some(error_code::DRAINED | error_code::BACKEND)) => Outlook::Declines,
            _ => Outlook::Unknown,
        };
        choice::pause(probes, outlook)
    }
}

/// An attempt that takes longer is overtaken by the next one.
pub(super) const SLOW: Duration = Duration::from_secs(1);

/// Returns the rank of a replica whose attempt since `began` has failed.
pub(super) fn rank_after(began: Instant) -> Rank {
    if began.elapsed() < SLOW { Rank::Aside } else { Rank::Silent }
}

/// Opens a stream and closes it.
async fn probe(dialer: Dialer) -> Result<(), (Diagnostic, Rank)> {
    let began = Instant::now();
    let probing = async {
        let (mut tunnel, _admission) = dialer.open(&mut EarlyData::default()).await?;
        // Only the listener of a service always refuses before it accepts a stream.
        if !matches!(dialer.spec.id, PeerId::Service(_))
            && let Ok(Err(error)) = timeout(BREAKS_WITHIN + began.elapsed(), tunnel.read(&mut [0])).await
        {
            return Err(explain_tunnel_error(&error).unwrap_or_else(|| no_response(&error)));
        }
        Ok(tunnel)
    };
    let mut tunnel = probing.await.map_err(|why| (why, rank_after(began)))?;
    // An orderly end keeps errors out of the logs of the listener and of its service.
    tokio::spawn(async move {
        let closing = async {
            tunnel.shutdown().await?;
            tokio::io::copy(&mut tunnel, &mut tokio::io::sink()).await
        };
        let _ = timeout(CLOSE_TIMEOUT, closing).await;
        drop(tunnel);
        dialer.close().await;
    });
    Ok(())
}
