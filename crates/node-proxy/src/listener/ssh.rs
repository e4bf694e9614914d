//! SSH logins. sshd carries them; the worker admits, counts and reports them like the callers of a listener.

use std::collections::btree_map::Entry;
use std::sync::atomic::Ordering;

use certus_pki::{AccessTarget, AccountName, Allow, Diagnostic, Explain, Sha256, UnixTime, error_code};
use certus_runtime::metrics::Side;
use certus_runtime::report::audit::ConnectionDetails;
use certus_tls::{Action, Admission, Lifecycle, Server, ServerOptions};
use certus_wire::traffic::{SSH, SSH_ACCOUNT, condition_to_wire};
use certus_wire::v1;
use tokio::time::Instant;

use crate::context::ProxyContext;
use crate::links::calls::{OpenCall, Pair, memberships};
use crate::links::lines::Ended;
use crate::spec::ssh::{SessionKey, SshUsers};

/// The SSH accounts of a worker. Clones share them.
#[derive(Clone)]
pub struct SshLogins(pub(crate) ProxyContext);

/// A connection of sshd to which an admitted certificate was offered. Dropping it records the end.
pub struct SshSession {
    context: ProxyContext,
    key: SessionKey,
    name: String,
    pub admission: Admission,
    began: (UnixTime, Instant),
    _open: OpenCall,
}

impl SshLogins {
    /// Replaces the accounts; `None` admits nobody. Returns how many sessions that cuts.
    pub fn set(&self, next: Option<(SshUsers, Lifecycle)>) -> usize {
        let (users, lifecycle) = next.unwrap_or_else(|| (SshUsers::Listed([].into()), Lifecycle::default()));
        let cut = self.0.access.with_ssh(|accounts, allowed| {
            // No session uses the worker's certificate after its start, so a renewal leaves nothing to replace.
            accounts.lifecycle = Lifecycle { on_rotation: Action::Keep, ..lifecycle };
            if accounts.users != users {
                (accounts.users, accounts.since) = (users, accounts.own.now());
            }
            accounts.enforce(None, allowed)
        });
        self.0.links.changed.notify_one();
        cut
    }

    /// Waits until the worker has the revocations that it missed while it was off.
    pub async fn released(&self) {
        if let Some(held) = &self.0.held_until {
            held.cancelled().await;
        }
    }

    /// Admits the holder of `chain` to `account`, on the connection of the process with this id and start. Returns
    /// `None` if that connection has a session for this certificate already.
    ///
    /// # Errors
    /// Why the login is refused. It is recorded.
    pub fn admit(
        &self,
        (pid, started): (u32, u64),
        account: &AccountName,
        chain: Vec<Vec<u8>>,
    ) -> Result<Option<SshSession>, Diagnostic> {
        let (context, own) = (&self.0, self.0.wallet.own());
        let usable = own.current().check(own.now()).map_err(|why| why.explain());
        usable.and_then(|()| context.stale.check()).map_err(|why| self.refuse(pid, account, "", why))?;
        let (key, name) =
            ((pid, started, Sha256::of(chain.first().map_or(&[], Vec::as_slice))), name_of(account));
        let admitted = context.access.with_ssh(|accounts, allowed| {
            let options = ServerOptions::new(accounts.policy(account, allowed));
            let options =
                ServerOptions { name: name.as_str().into(), lifecycle: accounts.lifecycle, ..options };
            let server = Server::new(own.clone(), options);
            server.admit_chain(chain).map(|admission| match accounts.sessions.entry(key) {
                Entry::Occupied(_) => None,
                Entry::Vacant(place) => {
                    place.insert((account.clone(), server));
                    Some(admission)
                }
            })
        });
        let admitted = admitted.map_err(|error| {
            self.refuse(pid, account, error.client.as_deref().unwrap_or_default(), error.cause.explain())
        })?;
        let Some(admission) = admitted else { return Ok(None) };
        let (peer, now) = (admission.peer_name(), own.now());
        tracing::info!(name, peer, from = remote(pid), "accepted a certificate that was offered to sshd");
        let mut open = None;
        if !context.links.is_off.load(Ordering::Relaxed) {
            context.links.accepted(Side::Server, &name, &peer, now);
            let member_of = admission.peer().map(|person| memberships(&person.peer)).unwrap_or_default();
            open = context.calls.accepted(
                || Pair { listener: name.clone(), caller: peer, member_of, ..Pair::default() },
                now,
            );
        }
        Ok(Some(SshSession {
            context: context.clone(),
            key,
            name,
            admission,
            began: (now, Instant::now()),
            _open: open,
        }))
    }

    /// Records a refusal, and returns its reason. `peer` is empty unless a trusted CA has certified it.
    pub fn refuse(&self, pid: u32, account: &AccountName, peer: &str, why: Diagnostic) -> Diagnostic {
        let why = match why.code == error_code::NOT_ALLOWED {
            true => why.hint(format!(
                "add the person to `ssh.users.{account}`; with `users: cluster`, add a rule or a grant with `as`"
            )),
            false => why,
        };
        self.0.report_failure(
            ConnectionDetails { peer, ..details(&name_of(account), &remote(pid)) },
            why.clone(),
        );
        why
    }

    /// Returns the accounts as listeners, for the report to the managers.
    pub(crate) fn endpoints(&self) -> Vec<v1::Endpoint> {
        let endpoint = |name: String, service: String, allow: &Allow, since: UnixTime| v1::Endpoint {
            name,
            transport: SSH.to_owned(),
            allow: Some(condition_to_wire(allow)),
            settings: Some(v1::EndpointSettings {
                since: since.secs(),
                carries_data: true,
                follows_rules: !service.is_empty(),
                service,
                ..Default::default()
            }),
            ..Default::default()
        };
        self.0.access.with_ssh(|accounts, allowed| {
            let (mut endpoints, services) = (Vec::new(), accounts.followed());
            if let SshUsers::Listed(users) = &accounts.users {
                let listed =
                    |(account, allow)| endpoint(name_of(account), String::new(), allow, accounts.since);
                endpoints.extend(users.iter().map(listed));
            }
            for service in &services {
                let all = AccessTarget::all_accounts(service);
                endpoints.push(endpoint(SSH.to_owned(), all, &Allow::Any(Vec::new()), accounts.since));
            }
            for (to, (allow, since)) in allowed.iter().filter(|(to, _)| services.contains(&to.service)) {
                let name = to.account.as_ref().filter(|_| !allow.is_nobody()).map(name_of);
                endpoints.extend(
                    name.map(|name| endpoint(name, to.to_string(), allow, accounts.since.max(*since))),
                );
            }
            endpoints
        })
    }

    /// Returns sshd as a listener of the access log, if any account is open.
    pub(crate) fn pair(&self) -> Option<Pair> {
        let is_open = self.0.access.with_ssh(|accounts, _| accounts.users != SshUsers::Listed([].into()));
        is_open.then(|| Pair { listener: SSH.to_owned(), ..Pair::default() })
    }
}

impl SshSession {
    /// Applies the current policy. No other event follows when the worker leaves a service.
    pub fn recheck(&self) {
        self.context.access.with_ssh(|accounts, allowed| accounts.enforce(Some(self.key), allowed));
    }
}

impl Drop for SshSession {
    fn drop(&mut self) {
        let SshSession { context, key, name, admission, began: (began_at, began), .. } = &*self;
        context.access.with_ssh(|accounts, _| accounts.sessions.remove(key));
        let (from, why) = (remote(key.0), admission.cut().map(|cut| cut.explain()));
        if let Some(lines) = &context.lines {
            let (millis, error) = (began.elapsed().as_millis(), why.as_ref());
            let ended = Ended {
                listener: name,
                service: None,
                began_at: *began_at,
                millis,
                from: &from,
                bytes: None,
                error,
            };
            lines.write(None, admission, &ended);
        }
        context.report_cut(details(name, &from), admission);
        context.links.changed.notify_one();
    }
}

fn name_of(account: &AccountName) -> String {
    format!("{SSH_ACCOUNT}{account}")
}

/// Before version 9.4, sshd tells no command the client's address. Its log has that under this name.
fn remote(pid: u32) -> String {
    format!("sshd[{pid}]")
}

fn details<'a>(name: &'a str, remote: &'a str) -> ConnectionDetails<'a> {
    ConnectionDetails { side: Side::Server, name, transport: SSH, remote, peer: "" }
}
