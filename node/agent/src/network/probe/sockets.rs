//! The socket operations of probes: TCP connects, DNS queries and UDP echoes. Each reports whether a response arrived in time.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::hop::HostPort;
use crate::network::{REPAIR_EVERY, namespace};

/// Where a probe answers other probes.
pub(super) const ECHO_PORT: u16 = 7;
pub(super) const IP_AND_UDP_HEADER_BYTES: usize = 28;
pub(super) const SMALL_BYTES: usize = 32;
/// The timeout for a response. It allows for one lost SYN.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// The timeout for a forwarded datagram. A reload of firewalld removes the agent's exceptions from Docker's chain, and the agent adds
/// them again at its next repair. A probe right after the reload has to outlast that.
pub(super) const FORWARD_LIMIT: Duration = REPAIR_EVERY.saturating_mul(2);
const RESEND_AFTER: Duration = Duration::from_millis(400);
/// The first byte of an echo. Only a request is answered, so two probes cannot keep each other busy.
const REQUEST: u8 = 0;
const REPLY: u8 = 1;
/// A DNS query (id 81) for `localhost`, which the tasks' DNS server answers without forwarding.
const DNS_QUERY: &[u8] = b"\0\x51\x01\0\0\x01\0\0\0\0\0\0\x09localhost\0\0\x01\0\x01";

/// Where a socket is opened.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Machine,
    /// On the machine, with the mark by which its firewall knows the proxy.
    Proxy,
    Namespace(&'a File),
}

impl Origin<'_> {
    fn socket(self, kind: Type) -> io::Result<Socket> {
        let open = || Socket::new(Domain::IPV4, kind.nonblocking(), None);
        match self {
            Self::Machine => open(),
            Self::Proxy => {
                open().and_then(|it| it.set_mark(quorate_dataplane::PROXY_MARK).map(|()| it))
            }
            Self::Namespace(inside) => namespace::enter(inside, open),
        }
    }

    fn udp(self) -> io::Result<UdpSocket> {
        UdpSocket::from_std(self.socket(Type::DGRAM)?.into())
    }

    pub(super) async fn connects(self, to: SocketAddrV4) -> io::Result<bool> {
        let socket = TcpSocket::from_std_stream(self.socket(Type::STREAM)?.into());
        Ok(matches!(
            timeout(ANSWER_LIMIT, socket.connect(to.into())).await,
            Ok(Ok(_))
        ))
    }

    pub(super) async fn resolves(self, server: SocketAddrV4) -> io::Result<bool> {
        let is_answer = |reply: &[u8]| {
            reply.starts_with(&DNS_QUERY[..2]) && reply.ends_with(&Ipv4Addr::LOCALHOST.octets())
        };
        // Allow extra time, because the response comes from the data plane, which may be busy, and not from the kernel.
        let silent = self
            .silent_targets([server].into(), DNS_QUERY, is_answer, 2 * ANSWER_LIMIT)
            .await?;
        Ok(silent.is_empty())
    }

    /// The targets that do not return a datagram with this many bytes of payload.
    pub(super) async fn targets_without_echo(
        self,
        targets: BTreeSet<SocketAddrV4>,
        bytes: usize,
        limit: Duration,
    ) -> io::Result<BTreeSet<SocketAddrV4>> {
        let is_answer = |reply: &[u8]| reply.len() == bytes && reply[0] == REPLY;
        self.silent_targets(targets, &vec![REQUEST; bytes], is_answer, limit)
            .await
    }

    pub(super) async fn is_echoed(
        self,
        to: SocketAddrV4,
        bytes: usize,
        limit: Duration,
    ) -> io::Result<bool> {
        Ok(self
            .targets_without_echo([to].into(), bytes, limit)
            .await?
            .is_empty())
    }

    /// Resends `request` until every target has answered or `limit` has passed. Returns the targets that have not answered.
    async fn silent_targets(
        self,
        mut waiting: BTreeSet<SocketAddrV4>,
        request: &[u8],
        is_answer: impl Fn(&[u8]) -> bool,
        limit: Duration,
    ) -> io::Result<BTreeSet<SocketAddrV4>> {
        let (socket, deadline) = (self.udp()?, Instant::now() + limit);
        let mut reply = vec![0; usize::from(u16::MAX)];
        while !waiting.is_empty() && Instant::now() < deadline {
            for target in &waiting {
                // An error, such as a firewall's refusal, counts as no answer.
                let _ = socket.send_to(request, target).await;
            }
            let resend_at = Instant::now() + RESEND_AFTER;
            while !waiting.is_empty()
                && let Ok(received) = timeout_at(resend_at, socket.recv_from(&mut reply)).await
            {
                if let (length, SocketAddr::V4(from)) = received?
                    && is_answer(&reply[..length])
                {
                    waiting.remove(&from);
                }
            }
        }
        Ok(waiting)
    }

    /// Runs a UDP echo server until the returned handle is dropped.
    pub(super) fn echo(self, address: SocketAddrV4) -> io::Result<AbortOnDropHandle<()>> {
        let socket = self.socket(Type::DGRAM)?;
        socket.bind(&address.into())?;
        let socket = UdpSocket::from_std(socket.into())?;
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            let mut datagram = vec![0; usize::from(u16::MAX)];
            while let Ok((length, from)) = socket.recv_from(&mut datagram).await {
                if length > 0 && datagram[0] == REQUEST {
                    datagram[0] = REPLY;
                    let _ = socket.send_to(&datagram[..length], from).await;
                }
            }
        })))
    }
}

/// Answers on a port of a spare address of the machine, so that the firewall is tested whether or not Quorate runs.
pub(super) struct TestListener {
    pub(super) address: SocketAddrV4,
    echo: Option<AbortOnDropHandle<()>>,
    /// The TCP listener. It never accepts, because the kernel completes handshakes by itself.
    _listener: Option<Socket>,
}

impl TestListener {
    /// Listens on `port`. If another program holds the TCP port, that program responds to the probe instead. If another program
    /// holds the UDP port, this listens on a free port. The probe then tests only the firewall's default policy.
    pub(super) fn open(host: Ipv4Addr, port: HostPort) -> io::Result<Self> {
        let is_taken = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
        let mut address = SocketAddrV4::new(host, port.number);
        if port.is_udp {
            let mut echo = Origin::Machine.echo(address);
            if echo.as_ref().is_err_and(is_taken) {
                address.set_port(std::net::UdpSocket::bind((host, 0))?.local_addr()?.port());
                echo = Origin::Machine.echo(address);
            }
            return Ok(Self {
                address,
                echo: Some(echo?),
                _listener: None,
            });
        }
        let socket = Origin::Machine.socket(Type::STREAM)?;
        socket.set_reuse_address(true)?;
        let listener = match socket.bind(&address.into()).and_then(|()| socket.listen(8)) {
            Err(error) if is_taken(&error) => None,
            listening => listening.map(|()| Some(socket))?,
        };
        Ok(Self {
            address,
            echo: None,
            _listener: listener,
        })
    }

    pub(super) async fn is_reached(&self, from: Origin<'_>) -> io::Result<bool> {
        match self.echo {
            Some(_) => {
                from.is_echoed(self.address, SMALL_BYTES, ANSWER_LIMIT)
                    .await
            }
            None => from.connects(self.address).await,
        }
    }
}
