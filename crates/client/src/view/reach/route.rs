//! Checks the configuration of each route between two parties, in the order of a real call.

use certus_pki::access::alternatives;
use certus_pki::{AgentProof, Allow, Caller, Explain, Rejection, ServiceName, SpiffeId};

use certus_wire::traffic::SSH_ACCOUNT;

use super::attempts::{Attempts, Outcome};
use super::endpoint::{Endpoint, Expects};
use super::pair::Pair;
use super::party::Party;
use super::verdict::Verdict::{No, Unknown, Yes};
use super::verdict::{Step, Verdict, worst};

/// One peer entry with one listener.
pub(super) struct Route {
    pub(super) steps: Vec<Step>,
    pub(super) verdict: Verdict,
    /// True if the configuration alone decides.
    pub(super) is_untested: bool,
    /// The name of the listener, if its `allow` accepts the caller.
    pub(super) allowed_by: Option<String>,
}

impl Pair<'_> {
    /// Returns each peer entry of the caller for the server, with each listener that it may lead to.
    pub(super) fn routes(&self) -> Vec<Route> {
        let mut entries = Vec::from_iter(self.entries_for_server().into_iter().map(Some));
        entries.extend(entries.is_empty().then_some(None));
        let mut routes = Vec::new();
        for entry in entries {
            let listeners = self.listeners_for(entry);
            let is_unclear = listeners.len() > 1 && entry.is_none_or(|entry| !entry.calls(listeners[0]));
            let none = listeners.is_empty().then_some(None);
            for (place, listener) in listeners.into_iter().map(Some).chain(none).enumerate() {
                let mut route = self.route(entry, listener, is_unclear);
                // Without an entry, the first step is the same for every listener.
                route.steps.drain(..usize::from(entry.is_none() && place > 0));
                routes.push(route);
            }
        }
        routes
    }

    /// Returns a step for each SSH account of the server if the caller is a person, and the accounts that she may use.
    pub(super) fn logins(&self) -> (Vec<Step>, Vec<&str>) {
        let (mut steps, mut open) = (Vec::new(), Vec::new());
        if self.server.accounts.is_empty() || !self.caller.identity.contains("/client/") {
            return (steps, open);
        }
        for listener in &self.server.accounts {
            let Some(account) = listener.name.strip_prefix(SSH_ACCOUNT) else { continue };
            // The question names no account, so nobody is told to open this one.
            let step = Step { about: "ssh", hint: None, ..self.allow_step(None, listener) };
            open.extend((step.verdict == Yes && !open.contains(&account)).then_some(account));
            steps.push(step);
        }
        if steps.is_empty() {
            steps.push(Step::new(
                "ssh",
                No,
                format!("no rule with `as` is for a service of {}", self.server.id),
            ));
        }
        (steps, open)
    }

    /// Checks one route. `is_unclear` is true if the question fits other listeners as well as this one.
    fn route(
        &self,
        entry: Option<&Endpoint<'_>>,
        listener: Option<&Endpoint<'_>>,
        is_unclear: bool,
    ) -> Route {
        let mut steps = vec![self.entry_step(entry), self.listener_step(entry, listener)];
        if let Some(listener) = listener {
            steps.extend(self.setting_steps(entry, listener));
            let mut allow = self.allow_step(entry, listener);
            if let Some(meant) =
                entry.filter(|_| allow.verdict == No).and_then(|entry| self.open_instead(entry))
            {
                let Endpoint { name, address, .. } = meant;
                let advice = format!(
                    "listener `{name}` at {address} allows {}: if the call is meant for it, correct the peer's `address`",
                    self.caller.id
                );
                let is_clear = entry.is_some_and(|entry| entry.name == *name);
                let other = allow.hint.take().filter(|_| !is_clear);
                allow.hint = Some(
                    other.into_iter().fold(advice, |advice, other| format!("{advice}. Otherwise, {other}")),
                );
            }
            steps.push(allow);
            steps.extend(self.caller_certificate_step(entry, listener));
        }
        // The call may be meant for another listener, so nobody is told to open this one.
        if is_unclear || entry.zip(listener).is_some_and(|(entry, listener)| entry.misses_port(listener)) {
            let is_of_service = entry.is_some_and(|entry| entry.expects == Expects::Service);
            steps[if is_unclear && is_of_service { 1 } else { 2 }..]
                .iter_mut()
                .for_each(|step| step.hint = None);
        }
        let is_allowed = steps.iter().any(|step| step.about == "allow" && step.verdict == Yes);
        let allowed_by = listener.filter(|_| is_allowed).map(|listener| listener.name.to_owned());
        steps.extend(entry.and_then(|entry| self.server_certificate_step(entry, listener)));
        let configured = worst(&steps);
        let attempts =
            Attempts { caller: &self.caller, server: &self.server, entry, listener, now: self.now };
        let (outcome, step) = attempts.judge(configured);
        let verdict = match outcome {
            _ if configured == No => No,
            Outcome::Succeeded => Yes,
            Outcome::Failed if entry.is_some_and(|entry| self.met_instead(entry).is_some()) => Unknown,
            Outcome::Failed => No,
            Outcome::Doubtful => Unknown,
            Outcome::Untested => configured,
        };
        if verdict == Yes {
            for step in steps.iter_mut().filter(|step| step.verdict == Unknown) {
                *step = Step::new(step.about, Yes, format!("{}; but the last call has succeeded", step.text));
            }
        }
        steps.extend(step);
        Route { steps, verdict, is_untested: outcome == Outcome::Untested, allowed_by }
    }

    /// Returns a listener that allows the caller and that none of its peer entries dials, preferably with the name of `entry`.
    fn open_instead(&self, entry: &Endpoint<'_>) -> Option<&Endpoint<'_>> {
        let is_dialed = |one: &Endpoint<'_>| {
            self.entries_for_server().iter().any(|entry| entry.calls(one) || entry.port() == one.port())
        };
        let others =
            self.server.listeners.iter().filter(|one| entry.expects != Expects::Service && !is_dialed(one));
        others
            .filter(|one| self.allow_step(Some(entry), one).verdict == Yes)
            .min_by_key(|one| one.name != entry.name)
    }

    fn entry_step(&self, entry: Option<&Endpoint<'_>>) -> Step {
        let (from, to) = (&self.caller.id, &self.server.id);
        let has_arrived =
            self.server.links(false).any(|link| link.peer == self.caller.identity && link.accepted > 0);
        match (entry, &self.caller.traffic) {
            (Some(entry @ Endpoint { name, transport, address, .. }), _) => {
                let text = match address.is_empty() {
                    true => format!("peer `{name}` of {from} calls the replicas of {}", entry.peer),
                    false => format!("peer `{name}` of {from} dials {address} over {transport}"),
                };
                if let Some(other) = self.met_instead(entry) {
                    return Step::new(
                        "peer",
                        Unknown,
                        format!("{text}, where only {other} has answered so far"),
                    );
                }
                match entry.expects {
                    Expects::Agent => {
                        Step::new("peer", Unknown, format!("{text}; no report says whose key it expects"))
                    }
                    _ if !entry.settings.carries_data => {
                        Step::new("peer", Yes, format!("{text}; without `listen`, it only keeps a link"))
                    }
                    _ => Step::new("peer", Yes, text),
                }
            }
            (None, Err(why)) if self.caller.is_workload => {
                Step::new("peer", Yes, format!("{why}; this is what a listener does if it calls"))
            }
            (None, Err(why)) => Step::new("peer", Unknown, why.clone()),
            (None, Ok(_)) => {
                let once = if has_arrived { " now, although it has connected before" } else { "" };
                let key = match &self.server.listeners[..] {
                    [only] if !only.settings.service.is_empty() => {
                        format!("service: {}", only.settings.service)
                    }
                    _ => format!("id: {}", self.server.identity),
                };
                Step::new("peer", self.caller.if_absent(), format!("{from} has no peer entry for {to}{once}"))
                    .hint(format!("add an item with `{key}` to `peers` of {from}"))
            }
        }
    }

    fn listener_step(&self, entry: Option<&Endpoint<'_>>, listener: Option<&Endpoint<'_>>) -> Step {
        let to = &self.server.id;
        let Some(listener) = listener else {
            let text = match &self.server.traffic {
                Err(why) if self.server.is_workload => {
                    format!("{why}: where it listens and whom it accepts is not known")
                }
                Err(why) => why.clone(),
                Ok(_) => format!("{to} has no listener"),
            };
            return Step::new("listener", self.server.if_absent(), text);
        };
        let Endpoint { name, address, transport, .. } = listener;
        let text = format!("listener `{name}` of {to} is at {address} over {transport}");
        let step = |verdict, more: &str| Step::new("listener", verdict, format!("{text}{more}"));
        let unless = match entry.map(|entry| entry.expects) {
            Some(Expects::Name) => {
                "the address is translated on the way, or belongs to another server with this name"
            }
            _ => "the address is translated on the way",
        };
        match entry {
            Some(entry) if entry.expects == Expects::Service && !entry.calls(listener) => {
                step(No, &format!(", and is not a replica of {}", entry.peer))
                    .hint("give the listener that `service`")
            }
            Some(entry) if !entry.speaks(listener) => step(
                if entry.settings.has_intermediary { Unknown } else { No },
                &format!(", and not over {}", entry.transport),
            )
            .hint("configure the same `transport` on both sides"),
            Some(entry) if entry.misses_port(listener) => {
                step(Unknown, &format!(", and none is at port {}", entry.port()))
                    .hint(format!("correct the peer's `address`, unless {unless}"))
            }
            Some(entry) if entry.is_beside(listener) => {
                step(Unknown, &format!(", and not at {}", entry.address))
                    .hint(format!("correct one of the addresses, unless {unless}"))
            }
            None if self.caller.is_workload && !["tcp", "postgres"].contains(transport) => {
                step(Unknown, ", which the workload's application may not speak")
                    .hint("plain TLS needs `transport: tcp`")
            }
            _ => step(Yes, ""),
        }
    }

    /// Returns a step for each other setting of `listener` that prevents a call, or may.
    fn setting_steps(&self, entry: Option<&Endpoint<'_>>, listener: &Endpoint<'_>) -> Vec<Step> {
        let (name, wants) = (listener.name, &listener.settings);
        let has = entry.map(|entry| &entry.settings);
        // A proxy on the way may add or end what the two sides differ in.
        let unless_proxied = if entry.is_some_and(|entry| entry.is_direct(listener)) { No } else { Unknown };
        let mut steps = Vec::new();
        let mut add =
            |verdict, text: String, hint: &str| steps.push(Step::new("listener", verdict, text).hint(hint));
        if let Some(why) = &wants.down {
            add(
                No,
                format!("listener `{name}` refuses calls: {}", why.message),
                &why.hint
                    .as_deref()
                    .unwrap_or_default()
                    .replace("undrain NODE", &format!("undrain {}", self.server.id)),
            );
        }
        if wants.needs_proxy_header {
            let text =
                format!("listener `{name}` requires a PROXY header, which only a proxy on the way sends");
            add(unless_proxied, text, "dial that proxy, or remove `proxy_protocol.accept`");
        }
        match (has.is_some_and(|has| has.plaintext), wants.plaintext) {
            (false, true) => {
                let text = format!(
                    "listener `{name}` has `plaintext: true`, so a proxy on the way must terminate TLS"
                );
                add(unless_proxied, text, "dial that proxy, or remove `plaintext`");
            }
            (true, false) => {
                let text = format!("the peer has `plaintext: true`, and listener `{name}` has TLS");
                add(
                    if wants.is_permissive { Unknown } else { unless_proxied },
                    text,
                    "remove `plaintext` from the peer",
                );
            }
            _ => {}
        }
        if let Some(has) =
            has.filter(|has| !has.path.is_empty() && !wants.path.is_empty() && has.path != wants.path)
        {
            let text =
                format!("listener `{name}` has the path {}, and the peer asks for {}", wants.path, has.path);
            add(
                if has.has_intermediary { Unknown } else { No },
                text,
                "configure the same `path` on both sides",
            );
        }
        if !wants.carries_data && has.is_none_or(|has| has.carries_data) {
            let text = format!("listener `{name}` has no `forward`, so a call reaches no service");
            add(No, text, "add `forward: HOST:PORT` to the listener");
        }
        steps
    }

    fn allow_step(&self, entry: Option<&Endpoint<'_>>, listener: &Endpoint<'_>) -> Step {
        let (from, name, wants) = (&self.caller.id, listener.name, &listener.settings);
        let step = |verdict, text: String| Step::new("allow", verdict, text);
        let Some(allow) = &listener.allow else {
            return step(Unknown, format!("the report does not have `allow` of `{name}`"));
        };
        if let Some(why) =
            self.server.lacks_revocations.filter(|_| wants.follows_rules && self.server.connected_at > 0)
        {
            return step(
                Unknown,
                format!("listener `{name}` follows the cluster's rules, but {} {why}", self.server.id),
            );
        }
        if allow.is_nobody() {
            return self.refusal(listener, "it allows nobody");
        }
        let has = entry.map(|entry| &entry.settings);
        let may_be_agent = entry.is_some_and(|entry| entry.expects == Expects::Agent);
        let is_anonymous = wants.asks_no_certificate || wants.plaintext;
        if wants.uses_tokens && has.is_none_or(|has| has.uses_tokens) {
            return step(
                Unknown,
                format!("listener `{name}` checks bearer tokens, and no report has that of {from}"),
            );
        }
        if may_be_agent && (is_anonymous || allow.mentions_agents()) || has.is_some_and(|has| has.plaintext) {
            return step(
                Unknown,
                format!("listener `{name}` allows `{allow}`, and does not see the certificate of {from}"),
            );
        }
        if is_anonymous {
            let is_open = wants.without_sessions
                && !wants.uses_tokens
                && allow.judge(&Caller::known(None, AgentProof::Absent)) == certus_pki::Verdict::Yes;
            let (needed, hint) = match wants.uses_tokens {
                true => ("a bearer token", "give the peer a `bearer_file`"),
                false => ("an end-to-end session", "set `mtls: true` for the listener"),
            };
            return match is_open {
                true => step(Yes, format!("listener `{name}` asks for no certificate, and allows everybody")),
                false => {
                    step(No, format!("listener `{name}` asks for no certificate, and needs {needed} instead"))
                        .hint(hint)
                }
            };
        }
        let Some(caller) = self.caller.as_caller().filter(|_| !has.is_some_and(|has| has.own_certificate))
        else {
            return step(
                Unknown,
                format!(
                    "listener `{name}` allows `{allow}`, and the certificate that {from} shows is not known"
                ),
            );
        };
        let server = self.server.identity.parse::<SpiffeId>();
        let allow = server.map_or_else(|_| allow.clone(), |server| allow.in_cluster(&server.cluster));
        match decide(&allow, &caller) {
            (true, _) if wants.follows_rules => {
                let rule = alternatives(allow).into_iter().find(|rule| decide(rule, &caller).0);
                let rule = rule.map(|rule| rule.to_string()).unwrap_or_default();
                step(
                    Yes,
                    format!(
                        "listener `{name}` allows {from}: the cluster has the rule `{rule} -> service:{}`",
                        wants.service
                    ),
                )
            }
            (true, reason) => step(Yes, format!("listener `{name}` allows {from}: {reason}")),
            (false, reason) => self.refusal(listener, &reason),
        }
    }

    fn refusal(&self, listener: &Endpoint<'_>, reason: &str) -> Step {
        let (from, name) = (&self.caller.id, listener.name);
        if listener.settings.follows_rules {
            let to = format!("{}{}", ServiceName::PREFIX, listener.settings.service);
            let names = self.caller.certified.iter().filter(|_| self.caller.identity.contains("/worker/"));
            let caller = match &Vec::from_iter(names.flat_map(|(peer, _)| ServiceName::all_in(&peer.sans)))[..]
            {
                [only] => format!("{}{only}", ServiceName::PREFIX),
                _ => self.caller.identity.to_owned(),
            };
            return Step::new("allow", No, format!("listener `{name}` follows the cluster's rules, and none admits {from} to {to}"))
                .hint(format!("add `{{to: {to}, from: {caller}}}` to `access` in the cluster's file, and run `certus apply FILE`"));
        }
        let text = format!("listener `{name}` does not allow the certificate of {from}: {reason}");
        let hint = format!(
            "on {}, let `allow` of listener `{name}` match `{}`, and reload",
            self.server.id, self.caller.identity
        );
        Step::new("allow", No, text).hint(hint)
    }

    fn caller_certificate_step(&self, entry: Option<&Endpoint<'_>>, listener: &Endpoint<'_>) -> Option<Step> {
        let is_asked = !listener.settings.asks_no_certificate && !listener.settings.plaintext;
        let is_own = entry.is_some_and(|entry| entry.settings.own_certificate);
        certificate_step(listener, &self.server, &self.caller, is_own).filter(|_| is_asked)
    }

    fn server_certificate_step(&self, entry: &Endpoint<'_>, listener: Option<&Endpoint<'_>>) -> Option<Step> {
        if entry.settings.has_intermediary || entry.settings.plaintext {
            let text =
                format!("`{}` of {} has no TLS with {} itself", entry.name, self.caller.id, self.server.id);
            return Some(Step::new("certificate", Unknown, text));
        }
        let is_own = listener.is_some_and(|listener| listener.settings.own_certificate);
        certificate_step(entry, &self.caller, &self.server, is_own)
    }
}

/// Returns a step if `endpoint` of `owner` does not take the certificate of `other`, or may not. `is_own` is true if
/// that is not the cluster's.
fn certificate_step(
    endpoint: &Endpoint<'_>,
    owner: &Party<'_>,
    other: &Party<'_>,
    is_own: bool,
) -> Option<Step> {
    let name = format!("`{}` of {}", endpoint.name, owner.id);
    if is_own {
        let text =
            format!("{} shows {name} a certificate of its own configuration, which no report has", other.id);
        return Some(Step::new("certificate", Unknown, text));
    }
    let Some(rejection) = endpoint.policy.check_caller(&other.as_caller()?).err() else {
        let text = format!("{name} trusts roots of its own configuration, which no report has");
        return endpoint.settings.own_roots.then(|| Step::new("certificate", Unknown, text));
    };
    let why = rejection.explain();
    let step = Step::new(
        "certificate",
        No,
        format!("{name} refuses the certificate of {}: {}", other.id, why.message),
    );
    Some(match rejection {
        Rejection::WrongName { .. } if endpoint.expects == Expects::Service => {
            step.hint("make that worker a member of the service: certus explain CT-3116")
        }
        Rejection::WrongName { .. } => {
            step.hint("set the peer's `server_name` to a name of that certificate, or let the server join with `certus token create --replace --san NAME`")
        }
        _ => Step { hint: why.hint, ..step },
    })
}

/// Returns whether `allow` accepts `caller`, and the condition that decides it.
fn decide(allow: &Allow, caller: &Caller<'_>) -> (bool, String) {
    let holds = |one: &&Allow| one.judge(caller) == certus_pki::Verdict::Yes;
    let is_allowed = holds(&allow);
    let reason = match allow {
        _ if allow.is_nobody() => "it allows nobody".to_owned(),
        Allow::Any(ones) => match ones.iter().find(holds) {
            Some(one) => decide(one, caller).1,
            None => ones.iter().map(|one| decide(one, caller).1).collect::<Vec<_>>().join("; "),
        },
        Allow::All(ones) => match ones.iter().find(|one| !holds(one)) {
            Some(one) => decide(one, caller).1,
            None => format!("`{allow}` matches"),
        },
        Allow::Not(one) if holds(&&**one) => format!("`{allow}` excludes it"),
        _ if is_allowed => format!("`{allow}` matches"),
        _ => format!("`{allow}` does not match"),
    };
    (is_allowed, reason)
}
