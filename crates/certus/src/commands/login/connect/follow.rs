//! Keeps a running `certus connect` current: with this user's newest login, the revocations, and the replicas.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use certus_cli::args::Destination;
use certus_cli::context::Context;
use certus_cli::output::format;
use certus_client::operator::ManagerClient;
use certus_node::proxy::ProxyContext;
use certus_pki::{Diagnostic, ErrorCode, SpiffeId, defaults, error_code};
use certus_runtime::clock::{duration, system_clock};
use certus_tls::{Credentials, Publisher, Snapshot};
use certus_wire::v1;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::targets::Denial;

/// How often the login's file and the failures are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A failure with the same code is printed at most this often.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// A login that can renew is asked this many times in its lifetime whether that is due.
const RENEWAL_CHECKS: u32 = 20;

pub(super) struct Follower<'a> {
    context: &'a Context,
    to: &'a Destination,
    identity: SpiffeId,
    publisher: Publisher,
    managers: Mutex<ManagerClient>,
    /// The time at which the certificate's file was written, when it was last read.
    read_at: Mutex<Option<SystemTime>>,
}

impl<'a> Follower<'a> {
    pub(super) async fn new(context: &'a Context, to: &'a Destination) -> Result<Follower<'a>, Diagnostic> {
        let managers = context.managers().await?;
        let follower = Follower {
            context,
            to,
            identity: context.home()?.require_identity()?.identity,
            publisher: Publisher::new(Snapshot::clone(&managers.snapshot()), system_clock()),
            managers: Mutex::new(managers),
            read_at: Mutex::new(written_at(context)),
        };
        follower.check_unexpired().map(|()| follower)
    }

    pub(super) fn credentials(&self) -> Credentials {
        self.publisher.credentials()
    }

    /// Runs until another person logs in. With `prints_failures`, reports each connection that fails.
    pub(super) async fn run(&self, proxy: &ProxyContext, prints_failures: bool) -> Diagnostic {
        let trust = self.poll(async || self.update_trust().await.map_err(without_managers));
        let replicas = self.poll(async || {
            // The other poll reports that.
            let Ok(target) = self.target().await else { return Ok(()) };
            if target.is_refused {
                return Err(self.refusal(&target));
            }
            self.use_replicas(proxy, target);
            Ok(())
        });
        tokio::select! {
            why = self.follow_login() => why,
            never = trust => never,
            never = replicas, if matches!(self.to, Destination::Service(_)) => never,
            never = self.print_failures(proxy), if prints_failures => never,
        }
    }

    /// Fetches the trust bundle if it has changed, and terminates the connections to revoked servers.
    pub(super) async fn update_trust(&self) -> Result<(), Diagnostic> {
        let managers = self.managers.lock().clone();
        let listed = managers.list().await?;
        if certus_wire::epoch(listed.epoch.as_ref()) > self.publisher.current().epoch() {
            let bundle = managers.bundle().await?;
            // A lagging manager may have answered this call.
            if bundle.epoch() > self.publisher.current().epoch() {
                self.publisher.publish_bundle(Arc::new(bundle))?;
            }
            // So that this client, too, stops trusting a removed manager.
            let home = self.context.home()?;
            managers.keep(home, listed, format::now()).await;
            *self.managers.lock() =
                ManagerClient::under(home, &self.context.global.manager, home.require_identity()?)?;
        }
        Ok(())
    }

    /// Returns what the managers know of the destination.
    pub(super) async fn target(&self) -> Result<v1::Target, Diagnostic> {
        let managers = self.managers.lock().clone();
        let targets = managers.targets(&self.to.to_string()).await?;
        // Several workers can have one host name.
        Ok(targets.into_iter().min_by_key(|target| target.is_refused).unwrap_or_default())
    }

    pub(super) fn use_replicas(&self, proxy: &ProxyContext, target: v1::Target) {
        proxy.directory().update(v1::ReplicaList { service: self.to.to_string(), replicas: target.replicas });
    }

    /// Says why the managers expect `target` to refuse this user.
    pub(super) fn refusal(&self, target: &v1::Target) -> Diagnostic {
        let current = self.publisher.current();
        let names = current.identity().map_or(&[][..], |own| &own.leaf().sans);
        let (to, own) = (&target.to, &self.identity);
        let denial = Denial {
            message: format!("you may not connect to {to}"),
            to: to.clone(),
            own_list: "`allow` of that listener".to_owned(),
        };
        super::targets::refusal(self.context, target, own, names, denial)
    }

    /// Replaces the failure of a connection by its cause, if the managers or the login show one.
    pub(super) async fn explain(&self, why: Diagnostic) -> Diagnostic {
        if let Err(expired) = self.check_unexpired() {
            return expired;
        }
        match tokio::time::timeout(super::MANAGERS_WITHIN, self.target()).await {
            Ok(Ok(target)) if target.is_refused => self.refusal(&target),
            Ok(Err(refused)) if is_about_login(&refused) => refused,
            _ if why.code == error_code::TRANSPORT_DIFFERS => {
                why.hint("give a service by its name; for another listener, add --transport")
            }
            _ if why.code == error_code::WRONG_NAME => why.hint(
                "give a service by its name, and another listener by a name in its worker's certificate; `certus connect` lists both",
            ),
            _ if why.code == error_code::NO_REPLICA => {
                why.hint("check that this machine reaches the replicas, and tell an operator")
            }
            _ => why,
        }
    }

    /// Repeats `step`, and prints each new kind of error. Pauses while the login is expired.
    async fn poll(&self, step: impl AsyncFn() -> Result<(), Diagnostic>) -> ! {
        let mut last = None;
        loop {
            sleep(duration(defaults::CONNECT_POLL)).await;
            if self.check_unexpired().is_ok() {
                self.warn_once(&mut last, step().await);
            }
        }
    }

    async fn follow_login(&self) -> Diagnostic {
        let (mut last, mut checked_at) = (None, Instant::now());
        loop {
            // A script connects right after its login.
            sleep(if self.check_unexpired().is_ok() { LOOK_EVERY } else { LOOK_EVERY / 10 }).await;
            let (written_at, current) = (written_at(self.context), self.publisher.current());
            let is_new = std::mem::replace(&mut *self.read_at.lock(), written_at) != written_at;
            let lifetime =
                current.identity().map_or(0, |own| own.leaf().not_after.secs_since(own.leaf().not_before));
            let is_due = checked_at.elapsed() > Duration::from_secs(lifetime.unsigned_abs()) / RENEWAL_CHECKS;
            if !is_new && !is_due && (last.is_some() || self.check_unexpired().is_ok()) {
                continue;
            }
            checked_at = Instant::now();
            let managers = self.context.managers().await;
            let stored = managers.as_ref().ok().map(ManagerClient::snapshot);
            if let Some(other) =
                stored.as_ref().and_then(|stored| stored.identity()?.id()).filter(|id| **id != self.identity)
            {
                let why = Diagnostic::new(error_code::USAGE, "this user has another identity now");
                return why.compared(&self.identity, other).hint("run `certus connect` again");
            }
            let adopted = managers.and_then(|managers| self.adopt(managers));
            if is_new && adopted.is_ok() {
                self.context.terminal.info("new connections use your new certificate");
            }
            self.warn_once(&mut last, self.check_unexpired().and(adopted));
        }
    }

    fn adopt(&self, managers: ManagerClient) -> Result<(), Diagnostic> {
        let (stored, current) = (managers.snapshot(), self.publisher.current());
        let bundle = std::cmp::max_by_key(stored.bundle(), current.bundle(), |bundle| bundle.epoch());
        self.publisher.publish(Snapshot::new(stored.identity().cloned(), bundle.clone()))?;
        *self.managers.lock() = managers;
        Ok(())
    }

    async fn print_failures(&self, proxy: &ProxyContext) -> ! {
        let (mut seen, mut last) = (0, None::<(ErrorCode, Instant)>);
        loop {
            sleep(LOOK_EVERY).await;
            if proxy.failures.total() == seen {
                continue;
            }
            let (failures, total) = proxy.failures.last();
            seen = total;
            let is_news = |why: &Diagnostic| {
                last.is_none_or(|(code, at)| code != why.code || at.elapsed() > REPEAT_AFTER)
            };
            if let Some(why) = failures.into_iter().next().map(|failure| failure.why).filter(is_news) {
                last = Some((why.code, Instant::now()));
                self.context.terminal.warning(&self.context.for_this_user(self.explain(why).await));
            }
        }
    }

    fn check_unexpired(&self) -> Result<(), Diagnostic> {
        let end = self.publisher.current().identity().map(|own| own.leaf().not_after);
        match end.filter(|end| *end < format::now()) {
            Some(end) => Err(Diagnostic::new(
                error_code::OWN_CERTIFICATE,
                format!("your login expired {}", end.relative_to(format::now())),
            )
            .hint(self.context.next_command("login"))),
            None => Ok(()),
        }
    }

    fn warn_once(&self, last: &mut Option<ErrorCode>, result: Result<(), Diagnostic>) {
        let code = result.as_ref().err().map(|why| why.code);
        if let (Err(why), true) = (result, std::mem::replace(last, code) != code) {
            self.context.terminal.warning(&self.context.for_this_user(why));
        }
    }
}

/// Returns true if the managers have refused this user's certificate.
pub(crate) fn is_about_login(why: &Diagnostic) -> bool {
    [
        error_code::REVOKED,
        error_code::PEER_REJECTED_US,
        error_code::UNKNOWN_NODE,
        error_code::PERMISSION_DENIED,
    ]
    .contains(&why.code)
}

fn without_managers(why: Diagnostic) -> Diagnostic {
    if is_about_login(&why) {
        why
    } else {
        why.fact("effect", "connections go on, without news of revocations and replicas")
    }
}

fn written_at(context: &Context) -> Option<SystemTime> {
    std::fs::metadata(context.home().ok()?.identity_dir().path().join("client.crt")).ok()?.modified().ok()
}
