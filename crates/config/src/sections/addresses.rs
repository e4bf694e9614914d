//! The addresses of listeners and peers, in the forms that nginx accepts too, and the keys of a Unix socket.

use std::net::IpAddr;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use certus_node::{Backend, SocketAccess};
use certus_pki::Diagnostic;

use crate::keys::{RawListener, RawPeer};
use crate::reader::{Reader, is_address};
use crate::value::Text;

const ALL: &str = "0.0.0.0";
const LOOPBACK: &str = "127.0.0.1";
/// The schemes of nginx's `proxy_pass` and `grpc_pass` without TLS, and that of Docker.
const PLAINTEXT_SCHEMES: [&str; 3] = ["http://", "grpc://", "tcp://"];
/// Only the owner connects; also the group; or everybody.
const SOCKET_MODES: [u32; 3] = [0o600, 0o660, 0o666];

impl Reader<'_> {
    /// Reads the `address` of a listener. Without a host, it listens on all IPv4 addresses.
    pub(super) fn listener_address(&self, raw: &Text) -> Result<String, Diagnostic> {
        if self.value(raw)?.text.starts_with("unix:") {
            let error = self.error_at(raw, "address: a listener needs HOST:PORT");
            return Err(error.hint("a Unix socket can be its `forward`, or the `listen` of a peer"));
        }
        self.completed("address", raw, &self.value(raw)?.text, ALL)
    }

    /// Reads the `listen` of a peer. Without a host, it listens on loopback: its clients act as this node.
    pub(super) fn local_port(&self, raw: &Text) -> Result<String, Diagnostic> {
        let text = self.value(raw)?.text;
        match text.strip_prefix("unix:") {
            Some(path) => Ok(format!("unix:{}", self.socket_path("listen", raw, path)?.display())),
            None => self.completed("listen", raw, &text, LOOPBACK),
        }
    }

    /// Reads the `forward` of a listener.
    pub(super) fn backend(&self, raw: &Text) -> Result<Backend, Diagnostic> {
        let text = self.value(raw)?.text;
        let in_url = PLAINTEXT_SCHEMES.iter().find_map(|scheme| text.strip_prefix(scheme));
        let target = in_url.map_or(&*text, |rest| rest.trim_end_matches('/'));
        if let Some(path) = target.strip_prefix("unix:") {
            let path = if in_url.is_some() { path.trim_end_matches(':') } else { path };
            return self.socket_path("forward", raw, path).map(Backend::Unix);
        }
        if target.contains('/') {
            let error =
                self.error_at(raw, "forward: a listener sends plaintext to a port, and knows no URLs");
            return Err(
                error.hint("write HOST:PORT or unix:/PATH; for a service with TLS, forward to a peer")
            );
        }
        let with_port = format!("{target}:80");
        let target = if text.starts_with("http://") && is_address(&with_port) { &with_port } else { target };
        self.completed("forward", raw, target, LOOPBACK).map(Backend::Tcp)
    }

    /// Reads the `forward_from` of a listener.
    pub(super) fn forward_from(
        &self,
        raw: &RawListener,
        forward: Option<&Backend>,
    ) -> Result<Option<IpAddr>, Diagnostic> {
        let Some(raw) = &raw.forward_from else { return Ok(None) };
        let source: IpAddr = self
            .parsed("forward_from", raw)
            .map_err(|why| why.fact("expected", "an IP address without a port, as 127.0.0.2"))?;
        let Some(Backend::Tcp(service)) = forward else {
            return Err(self.error_at(raw, "forward_from: only a service at HOST:PORT sees a source address"));
        };
        let Ok(service) = service.parse::<std::net::SocketAddr>() else { return Ok(Some(source)) };
        if service.is_ipv4() != source.is_ipv4() {
            return Err(self.error_at(raw, "forward_from: it and `forward` must both be IPv4, or both IPv6"));
        }
        Ok(Some(source))
    }

    /// Reads `owner`, `group` and `mode` of a peer whose local port is `listen`.
    pub(super) fn socket_access(
        &self,
        raw: &RawPeer,
        listen: Option<&str>,
    ) -> Result<SocketAccess, Diagnostic> {
        let keys = [("owner", &raw.owner), ("group", &raw.group), ("mode", &raw.mode)];
        if !listen.is_some_and(|listen| listen.starts_with("unix:"))
            && let Some((key, raw)) = keys.into_iter().find_map(|(key, raw)| Some((key, raw.as_ref()?)))
        {
            let error = self.error_at(raw, &format!("{key}: only a Unix socket has one"));
            return Err(error.hint("listen: unix:/run/certus/NAME.sock"));
        }
        let mode = match &raw.mode {
            Some(raw) => u32::from_str_radix(self.value(raw)?.text.trim_start_matches("0o"), 8)
                .ok()
                .filter(|mode| SOCKET_MODES.contains(mode))
                .ok_or_else(|| self.error_at(raw, "mode: 0600, 0660 or 0666 is expected"))?,
            None if raw.group.is_some() => 0o660,
            None => SocketAccess::default().mode,
        };
        let owner = self.optional("owner", raw.owner.as_ref())?;
        Ok(SocketAccess { owner, group: self.optional("group", raw.group.as_ref())?, mode })
    }

    /// Returns `text` as HOST:PORT. `PORT` and `:PORT` get the host `usual`, and `*` stands for all addresses.
    fn completed(&self, key: &str, raw: &Text, text: &str, usual: &str) -> Result<String, Diagnostic> {
        let address = match text.rsplit_once(':').unwrap_or(("", text)) {
            ("", port) => format!("{usual}:{port}"),
            ("*", port) => format!("{ALL}:{port}"),
            _ => text.to_owned(),
        };
        if is_address(&address) { Ok(address) } else { self.address(key, raw) }
    }

    fn socket_path(&self, key: &str, raw: &Text, path: &str) -> Result<PathBuf, Diagnostic> {
        // `unix:///PATH` is the same socket.
        let path: PathBuf = Path::new(path).components().collect();
        if !path.is_absolute() {
            return Err(self.error_at(raw, &format!("{key}: the path of a socket must begin with /")));
        }
        if SocketAddr::from_pathname(&path).is_err() {
            let error =
                self.error_at(raw, &format!("{key}: the path does not fit into the address of a socket"));
            return Err(error.hint("use a path of at most 100 bytes"));
        }
        Ok(path)
    }
}
