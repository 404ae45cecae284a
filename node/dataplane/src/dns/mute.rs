//! Makes the kernel drop the queries of clients whose backlog is full.
//!
//! All clients share one socket, whose buffer is a single queue. A flood that arrives faster than the server reads would fill that
//! queue, and so delay and displace the queries of other tasks.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use socket2::{SockFilter, SockRef};

/// The kernel limits the memory of a socket's filter. This many clients fit into its smallest default, and fill an instance's subnet.
const CLIENTS_MAX: usize = 256;
/// Instructions of classic BPF, as in `linux/filter.h`.
const LOAD_WORD: u16 = 0x20;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
/// The offset of the source address: `SKF_NET_OFF`, and 12 bytes into the IP header.
const SOURCE_ADDRESS: u32 = (-0x10_0000_i32 + 12).cast_unsigned();

/// Drops the datagrams of exactly these clients before they are queued.
pub(super) fn only(socket: &SockRef<'_>, clients: &BTreeSet<Ipv4Addr>) -> io::Result<()> {
    let mut program = vec![SockFilter::new(LOAD_WORD, 0, 0, SOURCE_ADDRESS)];
    for client in clients.iter().take(CLIENTS_MAX) {
        program.push(SockFilter::new(JUMP_IF_EQUAL, 0, 1, client.to_bits()));
        program.push(SockFilter::new(RETURN, 0, 0, 0));
    }
    program.push(SockFilter::new(RETURN, 0, 0, u32::MAX));
    socket.attach_filter(&program)
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn only_the_muted_client_is_not_heard() -> io::Result<()> {
        let server = UdpSocket::bind("127.0.0.1:0")?;
        let [noisy, quiet] = [2, 3].map(|last| Ipv4Addr::new(127, 0, 0, last));
        let first_heard = || {
            for client in [noisy, quiet] {
                UdpSocket::bind((client, 0))?.send_to(b"query", server.local_addr()?)?;
            }
            server.recv_from(&mut [0; 8]).map(|(_, peer)| peer.ip())
        };
        let others = (1..=u8::MAX).map(|last| Ipv4Addr::new(10, 0, 0, last));
        only(&SockRef::from(&server), &others.chain([noisy]).collect())?;
        assert_eq!(first_heard()?, quiet);
        only(&SockRef::from(&server), &BTreeSet::new())?;
        assert_eq!(first_heard()?, noisy);
        Ok(())
    }
}
