//! Checks that this machine has the addresses and directories that listeners and peers bind, as a start does.
//!
//! A port that is in use is no error: the running node may have it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::PathBuf;

use certus_node::proxy::{check_own_address, check_socket, check_source_address};
use certus_node::{Backend, ListenerSpec, PeerSpec, SocketAccess, listen_hint};
use certus_os::{accounts, system};
use certus_pki::{Diagnostic, error_code, host_port};

use crate::keys::RawConfig;
use crate::value::Text;

/// An address that the node binds, with the key and the line that name it.
#[derive(Debug)]
pub(crate) struct OwnAddress {
    pub(crate) key: String,
    pub(crate) line: u64,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Port(String),
    Socket(PathBuf, SocketAccess),
    Source(IpAddr, Option<Backend>),
}

impl OwnAddress {
    pub(crate) fn all(raw: &RawConfig, listeners: &[ListenerSpec], peers: &[PeerSpec]) -> Vec<OwnAddress> {
        let mut all = Vec::new();
        let mut add = |key, raw: &Text, kind| all.push(OwnAddress { key, line: raw.referenced.line(), kind });
        for (raw, spec) in raw.listeners.iter().flatten().zip(listeners) {
            add(
                format!("listeners.{}.address", spec.name),
                &raw.value.address,
                Kind::Port(spec.address.clone()),
            );
            if let Some((raw, source)) = raw.value.forward_from.as_ref().zip(spec.forward_from) {
                add(
                    format!("listeners.{}.forward_from", spec.name),
                    raw,
                    Kind::Source(source, spec.forward.clone()),
                );
            }
        }
        for (raw, spec) in raw.peers.iter().flatten().zip(peers) {
            let Some((raw, listen)) = raw.value.listen.as_ref().zip(spec.listen.clone()) else { continue };
            let socket = spec.socket().map(|path| Kind::Socket(path.to_owned(), spec.socket_access.clone()));
            add(format!("peers.{}.listen", spec.name), raw, socket.unwrap_or(Kind::Port(listen)));
        }
        all
    }

    /// Returns a warning if the user of this command, unlike root, could not bind the address.
    pub(crate) fn needs_privileges(&self) -> Option<Diagnostic> {
        const PRIVILEGED_PORTS: std::ops::Range<u16> = 1..1_024;
        let user = Some(system::user_id()).filter(|user| *user != 0)?;
        let what = match &self.kind {
            Kind::Port(address) => {
                let (_, port) =
                    host_port::split(address).ok().filter(|(_, port)| PRIVILEGED_PORTS.contains(port))?;
                let error = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).err()?;
                (error.kind() == io::ErrorKind::PermissionDenied).then(|| format!("listen on port {port}"))?
            }
            Kind::Socket(path, _) if !system::can_write(path.parent()?) => {
                format!("create {}", path.display())
            }
            Kind::Socket(_, access) => {
                let has_other_owner =
                    access.owner.as_ref().is_some_and(|owner| accounts::user(owner).ok() != Some(user));
                let is_member = |group| accounts::group(group).is_ok_and(system::is_in_group);
                (has_other_owner || !access.group.as_deref().is_none_or(is_member))
                    .then(|| "give the socket this owner or group".to_owned())?
            }
            Kind::Source(..) => return None,
        };
        let why =
            Diagnostic::new(error_code::LISTEN, format!("the user {} cannot {what}", system::user_name()));
        Some(why.hint("the node will not start as this user, unless its service manager grants that"))
    }

    /// Blocks.
    pub(crate) fn check(&self) -> Result<(), Diagnostic> {
        match &self.kind {
            Kind::Port(address) => check_own_address(address).map_err(|error| {
                Diagnostic::new(error_code::LISTEN, format!("this machine cannot listen on {address}"))
                    .fact("the system says", &error)
                    .hint(format!(
                        "{}. For another machine's configuration, add --no-files",
                        listen_hint(address, &error)
                    ))
            }),
            Kind::Socket(path, access) => check_socket(path, access, None),
            Kind::Source(source, service) => check_source_address(*source, service.as_ref()),
        }
    }
}
