//! Connects to a task from the address of the balancer's client, so that the task sees who is calling.
//!
//! Only the task's own machine can do that, because the task's replies must pass the socket that has borrowed the address. A proxy on
//! another machine therefore asks that machine's *relay*:
//!
//! ```text
//! client --> proxy --(task network: request, then the data)--> relay --(from the client's address)--> task
//! ```
//!
//! Over TCP, the relay answers the [`Request`] with one byte. Over UDP, each datagram starts with the request.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::stream::Stream;
use super::{CLIENT_MARK, PROXY_MARK, Shared, tunnel, udp};
use crate::security::{Distance, FilterPolicy};

/// The relay's port on each machine's gateway, for TCP and UDP. Host firewalls open it together with the ports of internal balancers.
pub const RELAY_PORT: u16 = 28_999;
/// How long the relay waits for a request, and then for the task.
const RELAY_LIMIT: Duration = Duration::from_secs(10);
const REQUEST_BYTES: usize = 10;
const CONNECTED: u8 = 0;
const REFUSED: u8 = 1;

/// What a proxy asks of a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Request {
    /// `None` for a health check, which tests the way through the relay.
    client: Option<Ipv4Addr>,
    target: SocketAddrV4,
}

impl Request {
    pub(super) fn encode(self) -> Vec<u8> {
        let client = self.client.unwrap_or(Ipv4Addr::UNSPECIFIED);
        [
            &client.octets()[..],
            &self.target.ip().octets(),
            &self.target.port().to_be_bytes(),
        ]
        .concat()
    }

    fn decode([a, b, c, d, e, f, g, h, high, low]: [u8; REQUEST_BYTES]) -> Self {
        Self {
            client: Some(Ipv4Addr::new(a, b, c, d)).filter(|it| !it.is_unspecified()),
            target: SocketAddrV4::new(Ipv4Addr::new(e, f, g, h), u16::from_be_bytes([high, low])),
        }
    }

    /// A socket on this machine that is ready to connect to the target.
    fn socket(self, kind: Type) -> io::Result<Socket> {
        let socket = Socket::new(Domain::IPV4, kind.nonblocking(), None)?;
        match self.client {
            Some(client) => {
                socket.set_ip_transparent_v4(true)?;
                socket.set_mark(CLIENT_MARK)?;
                socket.bind(&SocketAddrV4::new(client, 0).into())?;
            }
            None => socket.set_mark(PROXY_MARK)?,
        }
        Ok(socket)
    }
}

/// How a connection reaches its target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum TargetRoute {
    /// From the proxy's own address.
    Plain,
    /// From the client's address, to a task of this machine.
    Local(Request),
    /// Through the relay on this gateway.
    Relay(Ipv4Addr, Request),
}

impl TargetRoute {
    /// Chooses the route to a target that must see its client's address. Fails rather than show a private address for a public one.
    pub(super) fn choose(
        policy: &FilterPolicy,
        client: Option<Ipv4Addr>,
        target: SocketAddrV4,
    ) -> io::Result<Self> {
        // A client on one of the cluster's machines gets the proxy's address, because replies to that client would not pass through
        // the proxy. Docker shows its gateway for such a client too.
        if client.is_some_and(|it| policy.is_on_a_machine(it)) {
            return Ok(Self::Plain);
        }
        let request = Request { client, target };
        let gateway = if policy.is_task(*target.ip()) {
            policy.gateway_for(*target.ip())
        } else {
            None
        };
        match gateway {
            Some(_) if policy.is_local_task(*target.ip()) => Ok(Self::Local(request)),
            Some(gateway) => Ok(Self::Relay(gateway, request)),
            None if client.is_some_and(|it| policy.distance(it) == Distance::Internet) => {
                Err(io::Error::new(
                    ErrorKind::PermissionDenied,
                    "only a task on the task network can see its client's address",
                ))
            }
            None => Ok(Self::Plain),
        }
    }

    /// An unconnected socket, and the address to connect it to.
    pub(super) fn socket(
        self,
        target: SocketAddrV4,
        is_task: bool,
        kind: Type,
    ) -> io::Result<(Socket, SocketAddrV4)> {
        if let Self::Local(request) = self {
            return Ok((request.socket(kind)?, target));
        }
        let socket = Socket::new(Domain::IPV4, kind.nonblocking(), None)?;
        if is_task {
            // Setting the mark fails only on a machine that is not on the task network, where the connection fails anyway.
            let _ = socket.set_mark(PROXY_MARK);
        }
        Ok(match self {
            Self::Relay(gateway, _) => (socket, SocketAddrV4::new(gateway, RELAY_PORT)),
            Self::Plain | Self::Local(_) => (socket, target),
        })
    }

    /// Connects a socket from [`Self::socket`], and returns once the target has accepted.
    pub(super) async fn connect(self, socket: Socket, to: SocketAddrV4) -> io::Result<TcpStream> {
        socket.set_tcp_nodelay(true)?;
        let mut stream = TcpSocket::from_std_stream(socket.into())
            .connect(to.into())
            .await?;
        if let Self::Relay(_, request) = self {
            stream.write_all(&request.encode()).await?;
            if stream.read_u8().await? != CONNECTED {
                return Err(ErrorKind::ConnectionRefused.into());
            }
        }
        Ok(stream)
    }
}

/// Whether the relay serves a request: it must come from a proxy, and name a task of this machine. That proxy has applied the security groups.
fn is_allowed(shared: &Shared, from: SocketAddrV4, request: Request) -> bool {
    let policy = shared.policy.read();
    policy.is_proxy(*from.ip()) && policy.is_local_task(*request.target.ip())
}

/// Serves one TCP connection of another machine's proxy.
pub(super) async fn relay_tcp(
    shared: &Shared,
    mut stream: TcpStream,
    from: SocketAddrV4,
) -> io::Result<()> {
    if !shared.policy.read().is_proxy(*from.ip()) {
        return Ok(());
    }
    let mut bytes = [0; REQUEST_BYTES];
    stream.set_nodelay(true)?;
    timeout(RELAY_LIMIT, stream.read_exact(&mut bytes)).await??;
    let request = Request::decode(bytes);
    if !is_allowed(shared, from, request) {
        return stream.write_u8(REFUSED).await;
    }
    let connecting =
        TargetRoute::Local(request).connect(request.socket(Type::STREAM)?, request.target);
    let Ok(Ok(task)) = timeout(RELAY_LIMIT, connecting).await else {
        return stream.write_u8(REFUSED).await;
    };
    stream.write_u8(CONNECTED).await?;
    tunnel::run(
        Stream::Plain(stream),
        Stream::Plain(task),
        Duration::ZERO,
        None,
    )
    .await;
    Ok(())
}

/// A relayed UDP flow.
struct Flow {
    socket: UdpSocket,
    /// Notified by each datagram of the client.
    used: Notify,
}

/// Relays the datagrams of other machines' proxies. Each of their sockets is one flow, so their limits bound the flows here.
pub(super) async fn relay_udp(shared: Arc<Shared>, socket: UdpSocket) {
    let (socket, mut buffer) = (Arc::new(socket), vec![0; udp::DATAGRAM_BYTES]);
    let mut flows = HashMap::<(SocketAddrV4, Request), Arc<Flow>>::new();
    let mut replies = JoinSet::new();
    loop {
        let (length, from) = tokio::select! {
            biased;
            Some(Ok(ended)) = replies.join_next() => {
                flows.remove(&ended);
                continue;
            }
            received = socket.recv_from(&mut buffer) => match received {
                Ok((length, SocketAddr::V4(from))) => (length, from),
                _ => continue,
            },
        };
        let Some((head, payload)) = buffer[..length].split_first_chunk() else {
            continue;
        };
        let key @ (_, request) = (from, Request::decode(*head));
        if !flows.contains_key(&key)
            && flows.len() < udp::FLOWS_MAX
            && is_allowed(&shared, from, request)
            && let Ok(flow) = open_flow(request)
        {
            let (listener, own) = (Arc::clone(&socket), Arc::clone(&flow));
            replies.spawn(async move {
                relay_replies(&own, &listener, from).await;
                key
            });
            flows.insert(key, flow);
        }
        if let Some(flow) = flows.get(&key) {
            flow.used.notify_one();
            let _ = socket2::SockRef::from(&flow.socket).send(payload);
        }
    }
}

fn open_flow(request: Request) -> io::Result<Arc<Flow>> {
    let socket = request.socket(Type::DGRAM)?;
    socket.connect(&request.target.into())?;
    Ok(Arc::new(Flow {
        socket: UdpSocket::from_std(socket.into())?,
        used: Notify::new(),
    }))
}

/// Passes the task's datagrams back, until the flow is idle or the task refuses it.
async fn relay_replies(flow: &Flow, listener: &UdpSocket, to: SocketAddrV4) {
    loop {
        tokio::select! {
            () = flow.used.notified() => continue,
            ready = timeout(udp::IDLE_LIMIT, flow.socket.ready(Interest::READABLE | Interest::ERROR)) => match ready {
                Ok(Ok(ready)) if !ready.is_error() => {}
                _ => return,
            },
        }
        let mut reply = Vec::with_capacity(udp::DATAGRAM_BYTES);
        match flow.socket.try_recv_buf(&mut reply) {
            Ok(_) => drop(listener.send_to(&reply, to).await),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_survives_the_wire() {
        for client in [None, Some(Ipv4Addr::new(203, 0, 113, 9))] {
            let request = Request {
                client,
                target: "10.1.2.3:5432".parse().unwrap(),
            };
            assert_eq!(
                Request::decode(request.encode().try_into().unwrap()),
                request
            );
        }
    }

    #[test]
    fn a_public_client_is_never_shown_as_a_private_address() {
        let way = |client: [u8; 4]| {
            TargetRoute::choose(
                &FilterPolicy::default(),
                Some(client.into()),
                "10.0.0.5:80".parse().unwrap(),
            )
            .ok()
        };
        assert_eq!(
            [
                way([203, 0, 113, 9]),
                way([192, 168, 1, 9]),
                way([127, 0, 0, 1])
            ],
            [None, Some(TargetRoute::Plain), Some(TargetRoute::Plain)]
        );
    }
}
