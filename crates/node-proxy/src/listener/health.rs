//! Decides whether a listener with `health` takes calls: not while its service is down, or its node is drained.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use certus_pki::{Diagnostic, ServiceName, UnixTime, defaults, error_code};
use certus_runtime::clock::duration;
use certus_runtime::net::http1;
use certus_tls::Credentials;
use certus_transport::proxy_protocol::{Ends, Facts, Header};
use http::header::{CONNECTION, HOST, USER_AGENT};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::context::Availability;
use crate::listener::backend::BackendStream;
use crate::spec::{Backend, HealthSpec, ListenerSpec};
use crate::stream::errors::refusal;
use crate::stream::open_streams::OpenStreams;
use crate::stream::socket::{Reset, cancel_reset};

const CHECK_TIMEOUT: Duration = duration(defaults::SERVICE_CONNECT_TIMEOUT);
/// The pause between checks while the service is down, so that it soon gets calls again.
const WHILE_DOWN: Duration = Duration::from_millis(500);

/// Why a listener refuses calls.
#[derive(Clone)]
pub struct Down {
    pub why: Diagnostic,
    pub(crate) since: UnixTime,
}

#[derive(Clone)]
enum Verdict {
    Unchecked,
    Up,
    Down(Down),
}

/// The health of one listener. Its checks end when this is dropped.
pub(crate) struct Health {
    verdict: watch::Receiver<Verdict>,
    availability: Arc<Availability>,
    check_now: Arc<Notify>,
    /// Its connections and streams. Each is counted before it asks for [`Health::down`], so that a drain misses none.
    pub(crate) open: OpenStreams,
    _checks: DropGuard,
}

impl Health {
    /// Starts the checks, if the listener has any. `own` are the node's credentials.
    pub(crate) fn start(
        spec: &ListenerSpec,
        own: &Credentials,
        availability: &Arc<Availability>,
    ) -> Option<Health> {
        let checker = Checker {
            health: spec.health.clone()?,
            backend: spec.forward.clone()?,
            spec: spec.clone(),
            own: own.clone(),
        };
        let (sender, verdict) = watch::channel(Verdict::Unchecked);
        let (stop, check_now) = (CancellationToken::new(), Arc::<Notify>::default());
        let checks = checker.run(sender, check_now.clone(), availability.clone());
        tokio::spawn(stop.clone().run_until_cancelled_owned(checks));
        let availability = availability.clone();
        Some(Health {
            verdict,
            availability,
            check_now,
            open: OpenStreams::default(),
            _checks: stop.drop_guard(),
        })
    }

    /// Returns why the listener refuses calls now.
    pub(crate) fn down(&self) -> Option<Down> {
        if let Some(since) = *self.availability.drained_since.lock() {
            let why = Diagnostic::new(error_code::DRAINED, "the node is drained");
            return Some(Down { why: why.hint("to accept calls again: certus node undrain NODE"), since });
        }
        match &*self.verdict.borrow() {
            Verdict::Down(down) => Some(down.clone()),
            Verdict::Unchecked | Verdict::Up => None,
        }
    }

    /// Returns true once the first check has ended.
    pub(crate) fn is_checked(&self) -> bool {
        !matches!(*self.verdict.borrow(), Verdict::Unchecked)
    }

    /// Refuses a call, with a reason that a caller may know. Waits for the first check.
    pub(crate) async fn admit(&self) -> Result<(), Diagnostic> {
        if !self.is_checked() {
            let _ = self.verdict.clone().wait_for(|verdict| !matches!(verdict, Verdict::Unchecked)).await;
        }
        self.down().map_or(Ok(()), |down| Err(refusal(down.why.code)))
    }

    /// Notes that a connection to the service has failed.
    pub(crate) fn suspect(&self) {
        self.check_now.notify_one();
    }
}

struct Checker {
    spec: ListenerSpec,
    health: HealthSpec,
    backend: Backend,
    own: Credentials,
}

impl Checker {
    async fn run(
        self,
        verdict: watch::Sender<Verdict>,
        check_now: Arc<Notify>,
        availability: Arc<Availability>,
    ) {
        let name = &self.spec.name;
        loop {
            let outcome = self.check().await;
            let before = verdict.borrow().clone();
            let now = match (outcome, before) {
                (Ok(()), Verdict::Up) => None,
                (Ok(()), Verdict::Unchecked) => Some(Verdict::Up),
                (Ok(()), Verdict::Down(_)) => {
                    tracing::info!(name, "the service is up: the listener accepts calls");
                    Some(Verdict::Up)
                }
                (Err(why), Verdict::Down(down)) => {
                    (why != down.why).then_some(Verdict::Down(Down { why, ..down }))
                }
                (Err(why), Verdict::Up | Verdict::Unchecked) => {
                    tracing::warn!(name, code = %why.code, %why, hint = why.hint, "the listener refuses calls");
                    Some(Verdict::Down(Down { why, since: self.own.now() }))
                }
            };
            if let Some(now) = now {
                verdict.send_replace(now);
                availability.changed.notify_one();
            }
            let pause = match *verdict.borrow() {
                Verdict::Down(_) => WHILE_DOWN,
                _ => duration(self.health.interval.unwrap_or(HealthSpec::INTERVAL)),
            };
            let _ = timeout(pause, check_now.notified()).await;
        }
    }

    async fn check(&self) -> Result<(), Diagnostic> {
        self.spec.service.iter().try_for_each(|service| self.check_membership(service))?;
        if self.health.interval.is_none() {
            return Ok(());
        }
        let fault = match timeout(CHECK_TIMEOUT, self.ask_service()).await {
            Ok(Ok(None)) => return Ok(()),
            Ok(Ok(Some(fault))) => fault,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                "refuses connections".to_owned()
            }
            Ok(Err(error)) => format!("fails: {error}"),
            Err(_) => format!("does not answer within {} s", CHECK_TIMEOUT.as_secs()),
        };
        let why = Diagnostic::new(error_code::BACKEND, format!("{} {fault}", self.backend));
        Err(why.hint("start or mend the service, or correct `forward` and `health` of the listener"))
    }

    /// A renewal can give and take the membership.
    fn check_membership(&self, service: &ServiceName) -> Result<(), Diagnostic> {
        let current = self.own.current();
        let own = current.identity();
        if own.is_some_and(|own| service.is_in(&own.leaf().sans)) {
            return Ok(());
        }
        let id = own.and_then(|own| own.id()).map_or("NODE", |node| node.id.as_str());
        Err(Diagnostic::new(error_code::NOT_A_REPLICA, format!("the worker is not a member of {service}")).hint(format!(
            "`certus node info {id}` shows its join token or rule. If all workers of that may be members, add \
             `--member-of {service}` to it, and run `certus cert rotate {id}`. Otherwise see `certus explain CT-3116`"
        )))
    }

    /// Returns what is wrong with the service's answer.
    async fn ask_service(&self) -> io::Result<Option<String>> {
        let mut stream = BackendStream::connect(&self.backend, self.spec.forward_from).await?;
        // Services log a reset as an error.
        stream.tcp().into_iter().for_each(cancel_reset);
        if self.spec.proxy_protocol.send {
            let header = Header { ends: Ends::Local, facts: Facts::default() };
            stream.write_all(&header.encode().map_err(io::Error::other)?).await?;
        }
        let Some(path) = &self.health.http else { return Ok(None) };
        let host = match &self.backend {
            Backend::Tcp(address) => address,
            Backend::Unix(_) => "localhost",
        };
        let request = hyper::Request::get(path).header(HOST, host).header(USER_AGENT, "certus-health");
        let request = request.header(CONNECTION, "close").body(Bytes::new()).map_err(io::Error::other)?;
        let (head, mut body) =
            http1::send(Box::new(stream), request).await.map_err(io::Error::other)?.into_parts();
        // Unread data would cause a reset too.
        while let Some(Ok(_)) = http_body_util::BodyExt::frame(&mut body).await {}
        let is_healthy = head.status.is_success() || head.status.is_redirection();
        Ok((!is_healthy).then(|| format!("answers {path} with {}", head.status)))
    }
}
