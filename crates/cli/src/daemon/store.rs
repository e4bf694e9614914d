//! Listening sockets that the service manager stores while no process runs. Callers then wait instead of
//! being refused (`FileDescriptorStoreMax=`, systemd.service(5)).

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use certus_os::service_manager::Notify;
use certus_pki::Sha256;
use certus_runtime::net::listen::sockets::Listening;

/// The names of the stored sockets.
#[derive(Default)]
pub struct Store {
    stored: BTreeSet<String>,
}

impl Store {
    /// Takes the sockets that were stored for this process. A second call returns none.
    pub fn from_environment() -> (Store, Vec<Listening>) {
        let mut received = listenfd::ListenFd::from_env();
        let mut sockets = Vec::new();
        for index in 0..received.len() {
            match (received.take_tcp_listener(index), received.take_udp_socket(index)) {
                (Ok(Some(tcp)), _) => sockets.push(Listening::Tcp(tcp)),
                (_, Ok(Some(udp))) => sockets.push(Listening::Udp(udp)),
                _ if let Ok(Some(unix)) = received.take_unix_listener(index) => {
                    sockets.push(Listening::Unix(unix))
                }
                _ => {
                    tracing::warn!(index, "the service manager passed a file that is not a listening socket")
                }
            }
        }
        (Store { stored: sockets.iter().filter_map(name).collect() }, sockets)
    }

    /// Stores these sockets in the service manager, and removes all others.
    pub(super) fn update(&mut self, notify: &Notify, sockets: &[Listening]) {
        let current: BTreeSet<String> = sockets.iter().filter_map(name).collect();
        for removed in self.stored.difference(&current) {
            notify.remove(removed);
        }
        self.stored.retain(|name| current.contains(name));
        for socket in sockets {
            let Some(name) = name(socket).filter(|name| !self.stored.contains(name)) else { continue };
            if !notify.store(&name, socket.as_fd()) {
                // The service manager does not read: each further message would wait too.
                return;
            }
            self.stored.insert(name);
        }
    }
}

/// Returns the protocol and address of a socket. A colon would separate two names (`LISTEN_FDNAMES`,
/// sd_listen_fds(3)).
fn name(socket: &Listening) -> Option<String> {
    if let Some(path) = socket.path() {
        // A path may have characters that a name must not have.
        return Some(format!("unix-{}", Sha256::of(path.as_os_str().as_encoded_bytes())).replace(':', "_"));
    }
    let kind = if matches!(socket, Listening::Udp(_)) { "udp" } else { "tcp" };
    Some(format!("{kind}-{}", socket.address().ok()?).replace(':', "_"))
}
