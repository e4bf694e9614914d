//! `listeners` and `peers`: where a node accepts connections, and what it connects to. Refuses keys that
//! contradict each other.

use certus_node::{
    Balance, E2e, ListenerSpec, Mtls, PeerId, PeerSpec, ProxyProtocol, TlsSpec, Transport, WS_PATH,
};
use certus_pki::{AgentId, Allow, Diagnostic, KeyPolicy};
use serde_saphyr::Spanned;
use zeroize::Zeroizing;

use super::tls::{self, Base, Endpoint, mtls_word};
use super::{allow, bearer, limits, services};
use crate::NodeKind;
use crate::choices::{BALANCES, E2E, TRANSPORTS, word_for};
use crate::doc::Doc;
use crate::keys::{RawListener, RawPeer, RawProxyProtocol, ShownListener, ShownPeer, ShownProxyProtocol};
use crate::reader::{Reader, is_address};
use crate::value::{Hidden, Layers, Text, Tree};
use certus_pki::csr_policy::NamePattern;

impl Reader<'_> {
    /// Reads a listener. Its name is empty if the document has none.
    pub(crate) fn listener(
        &self,
        entry: &Spanned<RawListener>,
        base: &Base<'_>,
    ) -> Result<ListenerSpec, Diagnostic> {
        let raw = &entry.value;
        let forward = raw.forward.as_ref().map(|raw| self.backend(raw)).transpose()?;
        let allow = match (&raw.allow, &forward) {
            (Some(tree), _) => self.allow("allow", tree)?,
            // With `forward`, the default denies all callers. Without it, callers can reach nothing anyway.
            (None, Some(_)) => Allow::Any(Vec::new()),
            (None, None) if raw.service.is_some() => Allow::Any(Vec::new()),
            (None, None) => Allow::Anyone,
        };
        let service = self.service(raw.service.as_ref(), base)?;
        let transport = self.transport(entry, raw.transport.as_ref(), service.is_some())?;
        let address = self.listener_address(&raw.address)?;
        let limits = Layers { own: raw.limits.as_ref(), file: base.limits };
        let mut spec = ListenerSpec {
            name: self.name(raw.name.as_ref())?,
            transport,
            follows_rules: service.is_some() && raw.allow.is_none(),
            access_log: raw
                .access_log
                .as_ref()
                .map(|raw| self.flag("access_log", Some(raw), false))
                .transpose()?,
            service,
            advertise: self.advertise(raw, &address)?,
            health: self.health(raw)?,
            address,
            forward_from: self.forward_from(raw, forward.as_ref())?,
            alpn: self.alpn(raw.alpn.as_ref(), transport, raw.plaintext.as_ref())?,
            forward,
            allow,
            bearer: raw.bearer.as_ref().map(|raw| self.bearer(raw)).transpose()?,
            tls: self.tls(base, raw.tls.as_ref(), Endpoint::Listener)?,
            acme: self.acme(raw.tls.as_ref())?,
            plaintext: self.flag("plaintext", raw.plaintext.as_ref(), false)?,
            e2e: self.one_of_or("e2e", raw.e2e.as_ref(), &E2E, E2e::Auto)?,
            proxy_protocol: match &raw.proxy_protocol {
                Some(raw) => self.proxy_protocol(raw, transport)?,
                None => ProxyProtocol::default(),
            },
            path: self.ws_path(raw.path.as_ref(), transport)?,
            limits: self.limits(&limits)?,
            times: self.times(&limits)?,
        };
        self.check_plaintext(raw.plaintext.as_ref(), spec.plaintext, raw.tls.is_some(), transport)?;
        self.check_allow(raw, &spec, base)?;
        self.check_replica(entry, &spec)?;
        self.check_bearer(raw, &spec)?;
        if let Some(acme) =
            raw.tls.as_ref().and_then(|tls| tls.acme.as_ref()).filter(|_| transport == Transport::Quic)
        {
            let error = self.error_at(&acme.directory, "acme: the CA validates names over TCP");
            return Err(error.compared("transport: tcp, h2 or ws", transport));
        }
        if transport == Transport::Quic && matches!(spec.tls.mtls, Mtls::Permissive { .. }) {
            if let Some(raw) = raw.tls.as_ref().and_then(|tls| tls.mtls.as_ref()) {
                let error = self.error_at(raw, "mtls: permissive, but QUIC has no plaintext (RFC 9001)");
                return Err(error.compared("mtls: true or false", "permissive"));
            }
            // A top-level `permissive` applies to TCP listeners only.
            spec.tls.mtls = Mtls::Required;
        }
        Ok(spec)
    }

    /// Refuses conditions that can never be true, and a service whose callers are not authenticated.
    fn check_allow(&self, raw: &RawListener, spec: &ListenerSpec, base: &Base<'_>) -> Result<(), Diagnostic> {
        if let Some(tree) =
            raw.allow.as_ref().filter(|_| spec.allow.mentions_memberships() && base.node != NodeKind::Worker)
        {
            let error = self.error_at(tree, "allow: service or group, but an agent has no cluster");
            return Err(error.hint("name the callers by their certificates, as spiffe://prod/worker/api-1"));
        }
        if let Some(tree) = raw.allow.as_ref().filter(|_| spec.allow.negates_group_alone()) {
            let error = self.error_at(tree, &format!("allow: {}", certus_pki::Allow::NEGATED_GROUP));
            return Err(error.hint("write {all: [group:staff, {not: group:contractors}]}"));
        }
        if let Some(tree) = raw.allow.as_ref().filter(|_| spec.allow.mentions_plaintext()) {
            if spec.transport == Transport::Quic {
                let error = self.error_at(tree, "allow: plaintext, but QUIC has no plaintext (RFC 9001)");
                return Err(error.compared("tcp, h2 or ws", spec.transport));
            }
            if !matches!(spec.tls.mtls, Mtls::Permissive { .. }) {
                let error = self.error_at(tree, "allow: plaintext, but this listener accepts only TLS");
                return Err(error.compared("mtls: permissive", mtls_word(&spec.tls)));
            }
        }
        if spec.e2e != E2e::Never {
            return Ok(());
        }
        let proves_both =
            spec.bearer.is_some() || !spec.plaintext && spec.tls.strict && spec.tls.mtls != Mtls::Off;
        if let Some(raw) = raw.e2e.as_ref().filter(|_| !proves_both && !spec.allow.is_anyone()) {
            let error = self.error_at(raw, "e2e: never, but TLS does not prove the identities of both ends");
            let error = error.compared("strict: true and mtls: true", tls_keys(spec.plaintext, &spec.tls));
            return Err(error.hint("e2e: auto; or allow: any, for a service that is open to everybody"));
        }
        if let Some(tree) = raw.allow.as_ref().filter(|_| spec.allow.mentions_agents()) {
            let error =
                self.error_at(tree, "allow: agent, but only an end-to-end session proves an agent's id");
            return Err(error.compared("e2e: auto", "never"));
        }
        Ok(())
    }

    /// Reads a peer. Its name is empty if the document has none.
    pub(crate) fn peer(&self, entry: &Spanned<RawPeer>, base: &Base<'_>) -> Result<PeerSpec, Diagnostic> {
        let raw = &entry.value;
        let service = self.service_id(raw, base)?;
        let is_service = service.is_some();
        let transport = self.transport(entry, raw.transport.as_ref(), is_service)?;
        let raw_id = raw.service.as_ref().or(raw.id.as_ref()).ok_or_else(|| self.missing(entry, "id"))?;
        let workload =
            self.value(raw_id)?.text.parse().ok().filter(|id: &NamePattern| id.workload_cluster().is_some());
        let id = match service {
            Some(service) => service,
            None if workload.is_some() => PeerId::ByName,
            None => self.peer_id(raw_id)?,
        };
        let intermediary = self.flag("intermediary", raw.intermediary.as_ref(), false)?;
        let url = raw.address.as_ref().map(|raw| self.peer_url(raw)).transpose()?.flatten();
        let endpoint = match id {
            PeerId::Agent(_) if intermediary => Endpoint::Intermediary,
            _ if url.is_some() => Endpoint::PeerByUrl,
            _ => Endpoint::Peer,
        };
        let limits = self.peer_limits(raw.limits.as_ref())?;
        let listen = raw.listen.as_ref().map(|raw| self.local_port(raw)).transpose()?;
        let mut spec = PeerSpec {
            name: self.name(raw.name.as_ref())?,
            id,
            transport,
            follows_transport: raw.transport.is_none() && raw.address.is_none(),
            address: match (&url, &raw.address) {
                (Some(url), _) => url.address.to_string(),
                (None, Some(raw)) => self.peer_addresses(raw)?,
                (None, None) if is_service => String::new(),
                (None, None) => return Err(self.missing(entry, "address")),
            },
            balance: {
                let usual = if is_service { Balance::LeastConnections } else { Balance::First };
                self.one_of_or("balance", raw.balance.as_ref(), &BALANCES, usual)?
            },
            socket_access: self.socket_access(raw, listen.as_deref())?,
            listen,
            alpn: None,
            connections_max: limits.connections,
            handshakes_max: limits.handshakes,
            tls: self.tls(base, raw.tls.as_ref(), endpoint)?,
            plaintext: self.flag("plaintext", raw.plaintext.as_ref(), false)?,
            e2e: self.one_of_or("e2e", raw.e2e.as_ref(), &E2E, E2e::Auto)?,
            intermediary,
            server_name: self.optional("server_name", raw.server_name.as_ref())?,
            http_proxy: raw.http_proxy.as_ref().map(|raw| self.http_proxy(raw, transport)).transpose()?,
            path: self.ws_path(raw.path.as_ref(), transport)?,
            bearer: None,
            bearer_file: raw.bearer_file.as_ref().map(|raw| self.path_of(raw)).transpose()?,
            times: self.times(&Layers { own: raw.limits.as_ref(), file: base.limits })?,
        };
        spec.alpn = self.peer_alpn(raw, &spec)?;
        if let Some(workload) = workload {
            spec.tls.required_sans.insert(0, workload);
            if base.node != NodeKind::Worker || url.is_some() || spec.workload().is_none() {
                let error = self
                    .error_at(raw_id, "id: only a worker verifies a workload, by the roots of its cluster");
                return Err(error.hint("write `address: HOST:PORT`, and no `ca` for this peer"));
            }
        }
        // An agent's default key types are for mesh certificates, not for external servers.
        if spec.id == PeerId::ByName && !base.has_key_types(raw.tls.as_ref()) {
            spec.tls.keys = KeyPolicy::any();
        }
        let is_insecure_url = url.as_ref().is_some_and(|url| url.is_plaintext);
        if let Some((url, address)) = url.zip(raw.address.as_ref()) {
            self.apply_url(raw, address, url, base, &mut spec)?;
        }
        self.check_caller(raw, &spec)?;
        self.check_plaintext(raw.plaintext.as_ref(), spec.plaintext, raw.tls.is_some(), transport)?;
        // An insecure URL explicitly turns off the verification of the server.
        if !(is_insecure_url && spec.id == PeerId::ByName) {
            self.check_peer_id(raw, raw_id, &spec)?;
        }
        if spec.bearer.is_some() || spec.bearer_file.is_some() {
            let error = |message| match (&raw.bearer_file, &raw.address) {
                (None, Some(address)) => self.error_at(address, message),
                (file, _) => self.error_at_key(file.as_ref(), message),
            };
            if matches!(transport, Transport::Tcp | Transport::Postgres) {
                let error = error("a tcp connection cannot carry a bearer token");
                return Err(error.compared("transport: h2, ws or quic", transport));
            }
            if transport == Transport::Quic && matches!(spec.id, PeerId::Agent(_)) {
                let error = error("over quic, an end-to-end session cannot carry a bearer token");
                return Err(error.hint("write id: by-name, or use transport: h2"));
            }
            // A bearer token can be replayed, so it is sent to verified servers only.
            if spec.plaintext || !spec.tls.strict {
                let error = error("a bearer token is only sent to a verified peer");
                return Err(error.compared("strict: true", tls_keys(spec.plaintext, &spec.tls)));
            }
        }
        Ok(spec)
    }

    /// Refuses an identity that neither TLS nor an end-to-end session proves.
    fn check_peer_id(&self, raw: &RawPeer, id: &Text, spec: &PeerSpec) -> Result<(), Diagnostic> {
        let is_verified = !spec.plaintext && spec.tls.strict;
        let tls = || tls_keys(spec.plaintext, &spec.tls);
        if let Some(raw) = raw.e2e.as_ref().filter(|_| spec.e2e == E2e::Never) {
            if !is_verified {
                let error = self.error_at(raw, "e2e: never, but TLS does not prove the peer's identity");
                return Err(error.compared("strict: true", tls()).hint("e2e: auto"));
            }
            if matches!(spec.id, PeerId::Agent(_)) {
                let error =
                    self.error_at(raw, "e2e: never, but only an end-to-end session proves an agent's id");
                let error = error.compared("e2e: auto", "never");
                return Err(error.hint("id: by-name, for a server that is known by its certificate alone"));
            }
        }
        let proven = match spec.id {
            PeerId::Spiffe(_) => "a SPIFFE ID",
            PeerId::Service(_) => "the membership of a service",
            PeerId::ByName if spec.workload().is_some() => "a SPIFFE ID",
            PeerId::ByName => "a server's name",
            PeerId::Agent(_) if spec.transport == Transport::Postgres => {
                let error =
                    self.error_at(id, "id: PostgreSQL has no end-to-end session that proves an agent's id");
                return Err(error.hint("id: by-name; or transport: tcp, between two agents"));
            }
            PeerId::Agent(_) => return Ok(()),
        };
        if is_verified {
            return Ok(());
        }
        let error = self.error_at(id, &format!("id: only a verified certificate proves {proven}"));
        Err(error.compared("strict: true", tls()))
    }

    fn transport<T>(
        &self,
        entry: &Spanned<T>,
        raw: Option<&Text>,
        is_service: bool,
    ) -> Result<Transport, Diagnostic> {
        match raw {
            Some(raw) => self.one_of("transport", raw, &TRANSPORTS),
            None if is_service => Ok(Transport::OF_SERVICES),
            None => Err(self.missing(entry, "transport")),
        }
    }

    fn name(&self, raw: Option<&Text>) -> Result<String, Diagnostic> {
        /// Many log lines contain the name.
        const CHARS_MAX: usize = 100;
        let Some(raw) = raw else { return Ok(String::new()) };
        let name = self.value(raw)?.text;
        if name.is_empty() || name.chars().count() > CHARS_MAX || name.contains(char::is_control) {
            let error = self.error_at(raw, "name: not a valid name");
            return Err(error.fact("expected", format!("1 to {CHARS_MAX} printable characters")));
        }
        Ok(name)
    }

    fn peer_id(&self, raw: &Text) -> Result<PeerId, Diagnostic> {
        let value = self.value(raw)?;
        let invalid = |reason: &dyn std::fmt::Display| {
            let expected = "spiffe://CLUSTER/ROLE/ID, an agent's id of 64 hexadecimal digits, or by-name";
            self.invalid("id", raw, value.substituted, reason).fact("expected", expected)
        };
        if value.text == PeerId::BY_NAME {
            return Ok(PeerId::ByName);
        }
        if value.text.starts_with("spiffe:") {
            return value.text.parse().map(PeerId::Spiffe).map_err(|error| invalid(&error));
        }
        let digits = value.text.strip_prefix("agent:").unwrap_or(&value.text);
        digits.parse::<AgentId>().map(PeerId::Agent).map_err(|_| invalid(&"not a peer's id"))
    }

    fn alpn(
        &self,
        raw: Option<&Tree>,
        transport: Transport,
        plaintext: Option<&Text>,
    ) -> Result<Vec<String>, Diagnostic> {
        /// RFC 7301 3.1.
        const BYTES_MAX: usize = 255;
        /// More than any service speaks.
        const PROTOCOLS_MAX: usize = 16;
        let Some(raw) = raw else { return Ok(Vec::new()) };
        if transport != Transport::Tcp || self.flag("plaintext", plaintext, false)? {
            let error = self.error_at(raw, "alpn: only `tcp` with TLS negotiates the protocol of a service");
            return Err(error.hint("remove it; for clients or servers of gRPC, set `transport: tcp`"));
        }
        let protocols: Vec<String> = self.list("alpn", raw)?.into_iter().map(|value| value.text).collect();
        let is_valid = |protocol: &String| {
            (1..=BYTES_MAX).contains(&protocol.len())
                && protocol.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
                && !["certus/", "certus-", "acme-tls/"].iter().any(|reserved| protocol.starts_with(reserved))
        };
        if !(1..=PROTOCOLS_MAX).contains(&protocols.len()) || !protocols.iter().all(is_valid) {
            let error = self.error_at(raw, "alpn: not a list of a service's protocols");
            return Err(error.fact("expected", format!("1 to {PROTOCOLS_MAX} names, as [h2, http/1.1]")));
        }
        Ok(protocols)
    }

    fn peer_alpn(&self, raw: &RawPeer, spec: &PeerSpec) -> Result<Option<String>, Diagnostic> {
        let Some(tree) = &raw.alpn else { return Ok(None) };
        let mut protocols = self.alpn(Some(tree), spec.transport, raw.plaintext.as_ref())?;
        if protocols.len() > 1 {
            let error = self.error_at(
                tree,
                "alpn: a peer offers one protocol, because its clients cannot learn the choice",
            );
            return Err(error.hint("name the one that the local clients speak"));
        }
        if matches!(spec.id, PeerId::Agent(_)) {
            let error = self.error_at(tree, "alpn: an end-to-end session has its own protocol");
            return Err(error.hint("remove it: between two nodes, every protocol passes without ALPN"));
        }
        Ok(protocols.pop())
    }

    fn check_plaintext(
        &self,
        raw: Option<&Text>,
        plaintext: bool,
        has_tls: bool,
        transport: Transport,
    ) -> Result<(), Diagnostic> {
        let Some(raw) = raw.filter(|_| plaintext) else { return Ok(()) };
        if has_tls {
            return Err(self.error_at(raw, "plaintext: true, so the `tls` section has no effect"));
        }
        if transport == Transport::Postgres {
            let error = self.error_at(raw, "plaintext: true, but `postgres` only negotiates TLS");
            return Err(error.compared("transport: tcp", transport));
        }
        if transport == Transport::Quic {
            let error = self.error_at(raw, "plaintext: true, but QUIC has no plaintext (RFC 9001)");
            return Err(error.compared("tcp, h2 or ws", transport));
        }
        Ok(())
    }

    fn proxy_protocol(
        &self,
        raw: &RawProxyProtocol,
        transport: Transport,
    ) -> Result<ProxyProtocol, Diagnostic> {
        let accept = self.flag("accept", raw.accept.as_ref(), false)?;
        if let Some(raw) = raw.accept.as_ref().filter(|_| accept && transport == Transport::Quic) {
            let error = self.error_at(raw, "proxy_protocol: the header exists only on TCP connections");
            return Err(error.compared("tcp, h2 or ws", transport));
        }
        Ok(ProxyProtocol { accept, send: self.flag("send", raw.send.as_ref(), false)? })
    }

    fn ws_path(&self, raw: Option<&Text>, transport: Transport) -> Result<String, Diagnostic> {
        let Some(raw) = raw else { return Ok(WS_PATH.to_owned()) };
        if transport != Transport::Ws {
            return Err(self
                .error_at(raw, "path: only a WebSocket has one")
                .compared("transport: ws", transport));
        }
        let path = self.value(raw)?.text;
        if !is_url_path(&path) {
            return Err(self.error_at(raw, "path: not the path of a URL").fact("expected", "as /certus"));
        }
        Ok(path)
    }

    fn http_proxy(&self, raw: &Hidden, transport: Transport) -> Result<Zeroizing<String>, Diagnostic> {
        if transport != Transport::Ws {
            let error = self.error_at(raw, "http_proxy: only a WebSocket can use one");
            return Err(error.compared("transport: ws", transport));
        }
        let url = Zeroizing::new(self.secret(raw)?.text);
        let rest = url.strip_prefix("http://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
        let address = rest.map(|rest| rest.rsplit_once('@').map_or(rest, |(_, address)| address));
        if !address.is_some_and(is_address) {
            let error = self.error_at(raw, "http_proxy: not the address of a proxy");
            return Err(error.fact("expected", "http://HOST:PORT or http://USER:SECRET@HOST:PORT"));
        }
        Ok(url)
    }
}

pub(super) fn is_url_path(text: &str) -> bool {
    let is_printable = |b: u8| b.is_ascii_graphic() && !matches!(b, b'#' | b'"' | b'<' | b'>' | b'\\');
    text.starts_with('/') && text.bytes().all(is_printable)
}

/// Formats the keys that decide what TLS authenticates, with their effective values.
pub(super) fn tls_keys(plaintext: bool, tls: &TlsSpec) -> String {
    if plaintext {
        return "plaintext: true".to_owned();
    }
    format!("strict: {}, mtls: {}", tls.strict, mtls_word(tls))
}

/// Returns a listener as `config info` prints it.
pub(crate) fn shown_listener(spec: &ListenerSpec, file_has_crl: bool) -> Doc {
    let crl = (spec.tls.crl.as_ref(), file_has_crl);
    let ProxyProtocol { accept, send } = spec.proxy_protocol;
    let proxy_protocol = ShownProxyProtocol { accept: Some(Doc::Flag(accept)), send: Some(Doc::Flag(send)) };
    let shown = ShownListener {
        name: Some(Doc::text(&spec.name)),
        service: spec.service.as_ref().map(Doc::text),
        transport: Some(Doc::text(spec.transport)),
        address: Some(Doc::text(&spec.address)),
        advertise: spec.advertise.as_ref().map(Doc::text),
        health: spec.health.as_ref().map(services::shown_health),
        forward: spec.forward.as_ref().map(Doc::text),
        forward_from: spec.forward_from.map(Doc::text),
        alpn: (!spec.alpn.is_empty()).then(|| Doc::List(spec.alpn.iter().map(Doc::text).collect())),
        allow: (!spec.follows_rules).then(|| allow::shown(&spec.allow)),
        access_log: spec.access_log.map(Doc::Flag),
        bearer: spec.bearer.as_ref().map(bearer::shown),
        plaintext: Some(Doc::Flag(spec.plaintext)),
        tls: (!spec.plaintext).then(|| tls::shown(&spec.tls, true, spec.acme.as_ref(), crl)),
        e2e: Some(Doc::text(word_for(&E2E, &spec.e2e))),
        proxy_protocol: Some(proxy_protocol.into()),
        path: (spec.transport == Transport::Ws).then(|| Doc::text(&spec.path)),
        limits: Some(limits::shown(spec)),
    };
    shown.into()
}

/// Returns a peer as `config info` prints it.
pub(crate) fn shown_peer(spec: &PeerSpec, file_has_crl: bool) -> Doc {
    let crl = (spec.tls.crl.as_ref(), file_has_crl);
    let shown = ShownPeer {
        name: Some(Doc::text(&spec.name)),
        service: spec.service().map(Doc::text),
        id: spec.service().is_none().then(|| Doc::text(&spec.id)),
        transport: (!spec.follows_transport).then(|| Doc::text(spec.transport)),
        address: services::shown_addresses(spec),
        balance: Some(Doc::text(word_for(&BALANCES, &spec.balance))),
        listen: spec.listen.as_ref().map(Doc::text),
        owner: spec.socket_access.owner.as_ref().map(Doc::text),
        group: spec.socket_access.group.as_ref().map(Doc::text),
        mode: spec.socket().map(|_| Doc::text(format!("{:04o}", spec.socket_access.mode))),
        alpn: spec.alpn.as_ref().map(Doc::text),
        plaintext: Some(Doc::Flag(spec.plaintext)),
        tls: (!spec.plaintext).then(|| tls::shown(&spec.tls, false, None, crl)),
        e2e: Some(Doc::text(word_for(&E2E, &spec.e2e))),
        intermediary: Some(Doc::Flag(spec.intermediary)),
        server_name: spec.server_name.as_ref().map(Doc::text),
        http_proxy: spec.http_proxy.as_ref().map(|_| Doc::text("(set)")),
        path: (spec.transport == Transport::Ws).then(|| Doc::text(&spec.path)),
        bearer_file: spec.bearer_file.as_ref().map(|path| Doc::text(path.display())),
        limits: Some(limits::shown_of_peer(spec)),
    };
    shown.into()
}
