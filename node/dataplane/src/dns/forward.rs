//! Relays a query, as it is, to the name servers of the machine. Nothing is cached.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::respond::Transport;

/// Two servers can be tried within the five seconds that clients wait.
const SERVER_WAIT: Duration = Duration::from_secs(2);
/// As many as the C library uses.
const SERVERS_MAX: usize = 3;
/// The largest message that is taken over UDP.
pub(super) const DATAGRAM_BYTES: usize = 4096;

/// The servers that a `resolv.conf` names; loopback if it names none, as for the C library.
#[must_use]
pub fn name_servers(resolv_conf: &str) -> Vec<IpAddr> {
    let named = resolv_conf.lines().filter_map(|line| {
        line.strip_prefix("nameserver")?
            .split_whitespace()
            .next()?
            .parse()
            .ok()
    });
    let servers: Vec<IpAddr> = named.take(SERVERS_MAX).collect();
    if servers.is_empty() {
        vec![Ipv4Addr::LOCALHOST.into()]
    } else {
        servers
    }
}

/// The first response of any server.
pub(super) async fn forward(
    servers: impl Iterator<Item = SocketAddr>,
    query: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    for server in servers {
        if let Ok(Ok(response)) = timeout(SERVER_WAIT, exchange(server, query, transport)).await {
            return Some(response);
        }
    }
    None
}

async fn exchange(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    // A new socket has a random port, and a connected one takes only this server's datagrams.
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    loop {
        let mut response = Vec::with_capacity(DATAGRAM_BYTES);
        socket.recv_buf(&mut response).await?;
        // The first two bytes are the id.
        if response.get(..2) == query.get(..2) {
            return Ok(response);
        }
    }
}

/// Over TCP a message follows its length.
pub(super) async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes(), message].concat())
        .await
}
