//! Opens a listening socket so that no other program shares it.

use std::io;
use std::net::{Ipv6Addr, SocketAddrV6};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use socket2::{Domain, Socket, Type};

use super::sockets::Port;

const BACKLOG: i32 = 4096;

/// Binds `port`. `overlapping` are this process's sockets on the same port, where one side has the wildcard address. Linux allows
/// that overlap only with `SO_REUSEPORT`. The option is set only during the bind, because the kernel would otherwise share
/// connections with any other program that sets it.
pub(super) fn bind(port: Port, overlapping: &[&Socket]) -> io::Result<Socket> {
    let kind = if port.is_udp {
        Type::DGRAM
    } else {
        Type::STREAM
    };
    let socket = Socket::new(Domain::IPV4, kind.nonblocking(), None)?;
    let set_reuse_port = |is_on| {
        overlapping
            .iter()
            .chain([&&socket])
            .try_for_each(|one| one.set_reuse_port(is_on))
    };
    socket.set_reuse_address(!port.is_udp)?;
    socket.set_freebind_v4(true)?;
    set_reuse_port(!overlapping.is_empty())?;
    let bound = socket.bind(&port.address.into()).and_then(|()| {
        if port.is_udp {
            Ok(())
        } else {
            socket.listen(BACKLOG)
        }
    });
    let result = set_reuse_port(false).and(bound);
    if !overlapping.is_empty() {
        end_sharing(port);
    }
    result.map(|()| socket)
}

/// Keeps other programs from sharing `port`. If the last socket to bind a TCP port had `SO_REUSEPORT`, Linux admits more such
/// sockets without checking the existing sockets. A bind without the option resets that state, and only an IPv6 socket can bind
/// without a conflict. On a kernel without IPv6, this does nothing.
pub(super) fn end_sharing(port: Port) {
    let _ = Socket::new(Domain::IPV6, Type::STREAM, None).and_then(|socket| {
        socket.set_only_v6(true)?;
        socket.bind(&SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port.address.port(), 0, 0).into())
    });
}

/// Tells the proxies of other agents on this machine that a port serves the same balancer, so that they stand by and report no problem.
/// It is an abstract socket, which the kernel frees with the process.
pub(super) struct Claim(#[expect(dead_code, reason = "it only has to exist")] UnixDatagram);

impl Claim {
    fn address(port: Port, balancer: u64) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(format!(
            "quorate-listener-{balancer:x}-{}-{}",
            port.address, port.is_udp
        ))
    }

    pub(super) fn take(port: Port, balancer: u64) -> Option<Self> {
        UnixDatagram::bind_addr(&Self::address(port, balancer).ok()?)
            .ok()
            .map(Self)
    }

    pub(super) fn exists(port: Port, balancer: u64) -> bool {
        UnixDatagram::unbound()
            .and_then(|socket| socket.connect_addr(&Self::address(port, balancer)?))
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_with_a_floating_address_is_not_shared() {
        let on = |address: [u8; 4], port| Port {
            address: std::net::SocketAddrV4::new(address.into(), port),
            is_udp: false,
        };
        let all = bind(on([0; 4], 0), &[]).unwrap();
        let port = all.local_addr().unwrap().as_socket().unwrap().port();
        let floating = bind(on([127, 0, 0, 9], port), &[&all]).unwrap();
        let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        other.set_reuse_port(true).unwrap();
        assert!(other.bind(&floating.local_addr().unwrap()).is_err());
    }
}
