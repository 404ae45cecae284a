//! Forwards DNS queries unchanged to the machine's name servers. Responses are not cached.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hickory_proto::op::ResponseCode;
use parking_lot::Mutex;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout, timeout_at};

use super::respond::Transport;
use super::tcp::{read_message, write_message};

/// The overall timeout, just below the five seconds that clients wait.
const QUERY_LIMIT: Duration = Duration::from_millis(4800);
/// The delay before the next server is also queried. Servers may know different names, so the first gets time for a recursive lookup.
const SERVER_WAIT: Duration = Duration::from_secs(1);
/// The shorter delay for a server that has not answered for this name, or for [`SILENT_NAMES`] names in a row. That server is
/// still queried, to detect its recovery.
const SILENT_SERVER_WAIT: Duration = Duration::from_millis(50);
/// Unanswered names before a server counts as dead. One slow name is not enough (RFC 2308, section 7.2).
const SILENT_NAMES: usize = 3;
/// How often an unresponsive server gets the full `SERVER_WAIT` again, in case it is only far away.
const RETRY_EVERY: Duration = Duration::from_secs(10);
/// Bounds the sockets that wait for an answer which no client needs any more.
const LINGERING_MAX: usize = 256;
/// The maximum number of name servers, as in the C library.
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

#[derive(Default)]
pub(super) struct Forwarder {
    /// The servers that left their last query unanswered.
    silent: Arc<Mutex<BTreeMap<SocketAddr, Silence>>>,
}

struct Silence {
    /// When the server next gets the full `SERVER_WAIT`.
    retry_at: Instant,
    names: BTreeSet<Vec<u8>>,
}

impl Forwarder {
    /// Queries the servers in order. Returns the first response that is not a server failure, or else the last failure.
    pub(super) async fn forward(
        &self,
        servers: &[SocketAddr],
        query: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let (mut left, mut asked, mut failure) =
            (servers.iter().copied(), FuturesUnordered::new(), None);
        // The queried name follows the 12-byte header, and ends with an empty label.
        let name = Vec::from_iter(query.iter().copied().skip(12).take_while(|byte| *byte != 0));
        let deadline = Instant::now() + QUERY_LIMIT;
        self.silent
            .lock()
            .retain(|server, _| servers.contains(server));
        loop {
            let next = left.next();
            asked.extend(next.map(|server| self.ask(server, query.to_vec(), transport, deadline)));
            match timeout(
                next.map_or(QUERY_LIMIT, |server| self.wait_for(server, &name)),
                asked.next(),
            )
            .await
            {
                Ok(None) => return failure,
                Ok(Some(Some(response))) => {
                    if !is_failure(&response) {
                        // Let pending queries finish, so that a slow server is cleared when it responds. The `Arc` count bounds them.
                        if !asked.is_empty() && Arc::strong_count(&self.silent) < LINGERING_MAX {
                            tokio::spawn(asked.count());
                        }
                        return Some(response);
                    }
                    failure = Some(response);
                }
                Err(_) if let Some(server) = next => {
                    let mut silent = self.silent.lock();
                    let silence = silent.entry(server).or_insert(Silence {
                        retry_at: Instant::now() + RETRY_EVERY,
                        names: BTreeSet::new(),
                    });
                    if silence.names.len() < SILENT_NAMES {
                        silence.names.insert(name.clone());
                    }
                }
                _ => {}
            }
        }
    }

    fn ask(
        &self,
        server: SocketAddr,
        query: Vec<u8>,
        transport: Transport,
        deadline: Instant,
    ) -> impl Future<Output = Option<Vec<u8>>> + use<> {
        let silent = Arc::clone(&self.silent);
        async move {
            let response = timeout_at(deadline, exchange(server, &query, transport))
                .await
                .ok()?
                .ok()?;
            silent.lock().remove(&server);
            Some(response)
        }
    }

    fn wait_for(&self, server: SocketAddr, name: &[u8]) -> Duration {
        let mut silent = self.silent.lock();
        let silence = silent
            .get_mut(&server)
            .filter(|it| it.names.len() == SILENT_NAMES || it.names.contains(name));
        match silence.map(|it| &mut it.retry_at) {
            Some(retry_at) if *retry_at > Instant::now() => return SILENT_SERVER_WAIT,
            Some(retry_at) => *retry_at = Instant::now() + RETRY_EVERY,
            None => {}
        }
        SERVER_WAIT
    }
}

/// Whether the response has a code for which the C library would try the next server.
fn is_failure(response: &[u8]) -> bool {
    let code = response
        .get(3)
        .map(|flags| ResponseCode::from_low(flags & 15));
    matches!(
        code,
        None | Some(ResponseCode::ServFail | ResponseCode::NotImp | ResponseCode::Refused)
    )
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
