//! `limits` sections: each key of a listener or peer overrides the top-level key.

use certus_node::{Limits, ListenerSpec, PeerSpec, Times};
use certus_pki::{Diagnostic, Lifetime, defaults};

use crate::doc::Doc;
use crate::keys::{RawLimits, ShownLimits};
use crate::reader::Reader;
use crate::value::{Layers, Text};

/// More than the file descriptors that a process can have.
const CONNECTIONS_MAX: u32 = 1_000_000;
/// The streams of a connection share its flow-control window, so more streams only wait for each other.
const STREAMS_MAX: u32 = 10_000;
/// Handshakes are CPU-bound, so more concurrent handshakes only delay each other.
const HANDSHAKES_MAX: u32 = 65_536;
/// A connection that has not finished within a day will not finish.
pub(super) const DRAIN_MAX: Lifetime = Lifetime::from_hours(24);

impl Reader<'_> {
    /// Reads the limits of a listener.
    pub(crate) fn limits(&self, keys: &Layers<'_, RawLimits>) -> Result<Limits, Diagnostic> {
        let mut limits = Limits::default();
        if let Some(raw) = keys.get(|limits| &limits.connections) {
            limits.connections = self.number("connections", raw, CONNECTIONS_MAX)? as usize;
        }
        if let Some(raw) = keys.get(|limits| &limits.streams) {
            limits.streams = self.number("streams", raw, STREAMS_MAX)?;
        }
        if let Some(raw) = keys.get(|limits| &limits.handshakes) {
            limits.handshakes = self.number("handshakes", raw, HANDSHAKES_MAX)? as usize;
        }
        Ok(limits)
    }

    /// Reads the timeouts of a listener or peer.
    pub(crate) fn times(&self, keys: &Layers<'_, RawLimits>) -> Result<Times, Diagnostic> {
        let mut times = Times::default();
        if let Some(raw) = keys.get(|limits| &limits.idle_timeout) {
            times.idle = self.timeout("idle_timeout", raw)?;
        }
        if let Some(raw) = keys.get(|limits| &limits.half_closed_timeout) {
            times.half_closed = self.timeout("half_closed_timeout", raw)?;
        }
        if let Some(raw) = keys.get(|limits| &limits.drain_timeout) {
            times.drain = self.parsed("drain_timeout", raw)?;
            self.check_drain("drain_timeout", raw, times.drain)?;
        }
        Ok(times)
    }

    /// Reads the limits of a peer's own section. The top-level numbers are for listeners.
    pub(super) fn peer_limits(&self, own: Option<&RawLimits>) -> Result<Limits, Diagnostic> {
        if let Some(raw) = own.and_then(|own| own.streams.as_ref()) {
            return Err(self.error_at(raw, "streams: only a listener has this limit"));
        }
        let mut limits = self.limits(&Layers { own, file: None })?;
        if own.is_none_or(|own| own.handshakes.is_none()) {
            limits.handshakes = defaults::DIALS_AT_ONCE;
        }
        Ok(limits)
    }

    /// Refuses a drain timeout above [`DRAIN_MAX`].
    pub(super) fn check_drain(&self, key: &str, raw: &Text, time: Lifetime) -> Result<(), Diagnostic> {
        if time <= DRAIN_MAX {
            return Ok(());
        }
        let error = self.error_at(raw, &format!("{key}: too long to wait for connections to finish"));
        Err(error.compared(format!("at most {DRAIN_MAX}"), time))
    }

    fn timeout(&self, key: &str, raw: &Text) -> Result<Option<Lifetime>, Diagnostic> {
        if self.value(raw)?.text == "off" {
            return Ok(None);
        }
        self.parsed(key, raw).map(Some)
    }
}

/// Returns a listener's section as `config info` prints it.
pub(super) fn shown(listener: &ListenerSpec) -> Doc {
    let Limits { connections, streams, handshakes } = listener.limits;
    let limits = ShownLimits {
        connections: Some(Doc::Number(connections as u64)),
        streams: Some(Doc::Number(streams.into())),
        handshakes: Some(Doc::Number(handshakes as u64)),
        ..shown_times(listener.times)
    };
    limits.into()
}

/// Returns a peer's section as `config info` prints it.
pub(super) fn shown_of_peer(peer: &PeerSpec) -> Doc {
    let limits = ShownLimits {
        connections: Some(Doc::Number(peer.connections_max as u64)),
        handshakes: Some(Doc::Number(peer.handshakes_max as u64)),
        ..shown_times(peer.times)
    };
    limits.into()
}

fn shown_times(times: Times) -> ShownLimits {
    let or_off = |limit: Option<Lifetime>| limit.map_or(Doc::text("off"), Doc::text);
    ShownLimits {
        connections: None,
        streams: None,
        handshakes: None,
        idle_timeout: Some(or_off(times.idle)),
        half_closed_timeout: Some(or_off(times.half_closed)),
        drain_timeout: Some(Doc::text(times.drain)),
    }
}
