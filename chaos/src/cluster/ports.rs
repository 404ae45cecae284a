//! Finds free ports on the loopback interface.
//!
//! Binding port 0 would give an ephemeral port, which an outgoing connection could take before the member binds it. Ports are
//! therefore chosen from below the ephemeral range.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener};

/// The range lies above the ports of common services and below Linux's default ephemeral ports.
const FIRST: u16 = 20_000;
const LAST: u16 = 31_999;

/// Returns `count` distinct ports that are currently free.
pub(super) fn free(count: usize) -> io::Result<Vec<u16>> {
    let span = u64::from(LAST - FIRST) + 1;
    // Each `RandomState` has a new seed, which is random enough for this purpose.
    let start = RandomState::new().hash_one(count) % span;
    let mut ports = BTreeSet::new();
    for step in 0..span {
        if ports.len() == count {
            break;
        }
        let port = FIRST + u16::try_from((start + step) % span).expect("the span fits in a u16");
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            ports.insert(port);
        }
    }
    if ports.len() < count {
        return Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            format!("fewer than {count} ports are free between {FIRST} and {LAST}"),
        ));
    }
    Ok(ports.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::machine::wait_until;

    #[test]
    fn ports_are_different_and_free() {
        let ports = free(9).unwrap();
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), 9);
        for port in ports {
            // A child that another test starts holds a copy of every open socket until its `exec`, including those of `free`.
            wait_until(&format!("port {port} to be free"), || {
                TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
            })
            .unwrap();
        }
    }
}
