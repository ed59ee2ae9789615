//! [`free_ports`]: loopback ports for servers that must know each other's addresses before they
//! start.
//!
//! Guarantees: the ports differ from each other and from all that this process got before. No
//! program listens on them now, and the system never uses them for outgoing connections, because
//! they are below its range for those; so a stopped server finds its port free again. Other
//! processes that use this function get other ports, but any other program may listen on one before
//! the server does.

use std::{
    collections::{BTreeSet, VecDeque},
    io,
    net::{TcpListener, UdpSocket},
};

use parking_lot::Mutex;

use crate::sim::SimRandom;

/// All ports that this process got so far: parallel tests choose ports long before they bind them.
static USED_PORTS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// UDP sockets with the numbers of the latest ports. They don't hinder TCP, but other processes
/// that call [`free_ports`] can't bind them, and choose other ports.
static RESERVATIONS: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());

/// How many ports stay reserved. Each one takes a file descriptor.
const RESERVATIONS_MAX: usize = 128;

/// Reserves a port against other processes until this one exits. Returns `false` if another one has
/// reserved it.
fn reserve(port: u16) -> bool {
    let Ok(socket) = UdpSocket::bind(("127.0.0.1", port)) else { return false };

    let mut reservations = RESERVATIONS.lock();
    if reservations.len() == RESERVATIONS_MAX {
        reservations.pop_front();
    }
    reservations.push_back(socket);
    true
}

/// Returns different free ports of 127.0.0.1. Other processes that use this function don't get the
/// same ones.
///
/// Errors: too few are free, or the system allows no more sockets.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let range =
        std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let first_outgoing: u64 =
        range.split_whitespace().next().and_then(|port| port.parse().ok()).unwrap_or(32_768);
    let lowest = 10_000.min(first_outgoing / 2);

    let mut used = USED_PORTS.lock();
    let seed = (u64::from(std::process::id()) << 32) | used.len() as u64;
    let random = SimRandom::new(seed);

    // All sockets stay open until the last port is found, so that the ports differ.
    let mut listeners: Vec<TcpListener> = Vec::new();
    for _ in 0..count * 100 {
        if listeners.len() == count {
            break;
        }
        let port = (lowest + random.below(first_outgoing - lowest)) as u16;
        if !used.contains(&port) && reserve(port) {
            listeners.extend(TcpListener::bind(("127.0.0.1", port)));
        }
    }

    if listeners.len() < count {
        return Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            format!(
                "only {} of {count} free ports were found from {lowest} to {first_outgoing}",
                listeners.len()
            ),
        ));
    }

    let ports = listeners
        .iter()
        .map(|listener| Ok(listener.local_addr()?.port()))
        .collect::<io::Result<Vec<_>>>()?;
    used.extend(&ports);
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_differ_and_can_be_bound_again() {
        let mut ports: Vec<u16> =
            (0..20).flat_map(|_| free_ports(1).expect("a free port")).collect();
        for &port in &ports {
            TcpListener::bind(("127.0.0.1", port)).expect("is free again");
        }
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 20);
    }

    #[test]
    fn a_port_stays_reserved_while_nothing_listens_on_it() {
        let port = free_ports(1).expect("a free port")[0];
        assert!(!reserve(port), "another process would get it, too");
    }
}
