//! Loopback ports for servers that restart, or that cannot be asked which port they took.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU16, Ordering};

use socket2::{Domain, Socket, Type};

/// The ports that the data of released versions name. Nodes that are started from them may connect there.
const RELEASED: RangeInclusive<u16> = 27_443..=27_463;

/// Returns a loopback port for this process alone.
///
/// It lies below the ports that the system hands out, so that no other socket takes it before it is used.
pub fn port() -> u16 {
    ports(1)
}

/// Returns a loopback port whose next one is free too, for programs that use both.
pub fn port_pair() -> u16 {
    ports(2)
}

/// Returns a loopback address with such a port.
pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port()).into()
}

fn ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Another test program may run at the same time.
    let begin = 20_000 + u16::try_from(std::process::id() % 100).expect("it is below 100") * 100;
    loop {
        let first = begin + NEXT.fetch_add(count, Ordering::Relaxed) % 2000;
        if (first..first + count).all(|port| !RELEASED.contains(&port) && is_free(port)) {
            return first;
        }
    }
}

/// Never listens. A child that another thread starts has a copy of each socket until its `exec`, and would accept a
/// connection in the place of the program that a test waits for, or keep that program from its port.
fn is_free(port: u16) -> bool {
    let bind = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
    };
    let local = format!(":{port:04X} ");
    let has_udp = |table| fs::read_to_string(table).is_ok_and(|sockets| sockets.contains(&local));
    bind().is_ok() && !["/proc/net/udp", "/proc/net/udp6"].into_iter().any(has_udp)
}
