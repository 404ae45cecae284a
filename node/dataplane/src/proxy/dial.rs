//! Opens connections to targets, if security groups allow them, and chooses the next target after a failure.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use rustls::pki_types::ServerName;
use socket2::{SockRef, Socket, Type};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::client_address::TargetRoute;
use super::group::{Affinity, Group, Lease, Settings};
use super::stream::Stream;
use super::{Shared, tls};
use crate::security::{Party, TCP, UDP};

/// ALB's connect timeout. It applies separately to the TCP connection and to the TLS handshake.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// The shorter connect timeout used while another target can be tried. It allows for one lost SYN.
const HURRIED_LIMIT: Duration = Duration::from_millis(2500);
/// How long a machine may leave data unacknowledged before it counts as dead.
const ACKNOWLEDGEMENT_LIMIT: Duration = Duration::from_secs(3);
/// The maximum number of targets that one request or connection tries. A dead machine may have had several targets.
pub(super) const ATTEMPTS_MAX: usize = 16;

/// On whose behalf a connection is opened.
pub(super) struct Origin<'a> {
    /// The balancer, or the Service Connect client. Absent for the checks of a group that no listener uses.
    pub(super) party: Option<&'a Party>,
    /// The two ends of the client's connection, for the PROXY protocol.
    pub(super) client: Option<(SocketAddrV4, SocketAddrV4)>,
}

#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Options {
    pub(super) is_tls: bool,
    pub(super) is_http2: bool,
    pub(super) sends_proxy_header: bool,
    pub(super) keeps_client_address: bool,
    /// Sets `TCP_USER_TIMEOUT`. That also closes a connection whose target is alive but not reading, so the request must fit a receive window.
    pub(super) detects_dead_machine: bool,
    pub(super) connect_limit: Duration,
    pub(super) handshake_limit: Duration,
}

impl Options {
    pub(super) fn of(settings: &Settings) -> Self {
        Self {
            is_tls: settings.is_tls,
            is_http2: settings.is_http2,
            sends_proxy_header: settings.sends_proxy_header,
            keeps_client_address: settings.keeps_client_address,
            detects_dead_machine: false,
            connect_limit: CONNECT_LIMIT,
            handshake_limit: CONNECT_LIMIT,
        }
    }

    pub(super) fn hurried_if(self, has_other_target: bool) -> Self {
        Self {
            connect_limit: if has_other_target {
                HURRIED_LIMIT
            } else {
                self.connect_limit
            },
            ..self
        }
    }
}

/// Whether the error means that the target's machine did not answer.
pub(super) fn is_unreachable(error: &io::Error) -> bool {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(
        error.kind(),
        TimedOut | HostUnreachable | NetworkUnreachable
    )
}

/// The address that identifies a target's machine: the machine's gateway on the task network, or else the target's own address.
pub(super) fn machine_of(shared: &Shared, target: SocketAddrV4) -> Ipv4Addr {
    let gateway = shared.policy.read().gateway_for(*target.ip());
    gateway.unwrap_or(*target.ip())
}

/// Picks a target whose token is not in `tried`. A retry avoids the machines of unreachable targets, so that it does not wait for
/// a dead machine twice. The other targets of such a machine are not ejected, because a target with a full backlog also times out.
pub(super) fn pick(
    group: &Group,
    settings: &Settings,
    affinity: Affinity,
    tried: &[u64],
    machine_of: impl Fn(SocketAddrV4) -> Ipv4Addr,
) -> Option<Lease> {
    let first = group.pick(settings, affinity, tried)?;
    if tried.is_empty() {
        return Some(first);
    }
    let backends = group.backends();
    let unreachable = backends.iter().filter(|one| one.is_unreachable());
    let avoided = Vec::from_iter(unreachable.map(|one| machine_of(one.address)));
    if !avoided.contains(&machine_of(first.address)) {
        return Some(first);
    }
    let mut skipped = tried.to_vec();
    skipped.push(first.token);
    while let Some(next) = group.pick(settings, affinity, &skipped)
        && !next.is_ejected()
    {
        if !avoided.contains(&machine_of(next.address)) {
            return Some(next);
        }
        skipped.push(next.token);
    }
    Some(first)
}

pub(super) fn check_groups(
    shared: &Shared,
    target: SocketAddrV4,
    origin: &Origin<'_>,
    kind: Type,
) -> io::Result<()> {
    let protocol = if kind == Type::DGRAM { UDP } else { TCP };
    match origin.party.is_none_or(|party| {
        shared
            .policy
            .read()
            .reaches(party, *target.ip(), protocol, target.port())
    }) {
        true => Ok(()),
        false => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!(
                "no security group rule lets the load balancer reach port {}, or a network ACL denies it",
                target.port()
            ),
        )),
    }
}

/// An unconnected socket for a target, the address to connect it to, and the way that it takes.
pub(super) fn socket(
    shared: &Shared,
    target: SocketAddrV4,
    origin: &Origin<'_>,
    (kind, keeps_client_address): (Type, bool),
) -> io::Result<(Socket, SocketAddrV4, TargetRoute)> {
    check_groups(shared, target, origin, kind)?;
    let policy = shared.policy.read();
    let client = origin.client.map(|(from, _)| *from.ip());
    let way = if keeps_client_address {
        TargetRoute::choose(&policy, client, target)?
    } else {
        TargetRoute::Plain
    };
    let (socket, to) = way.socket(target, policy.is_task(*target.ip()), kind)?;
    Ok((socket, to, way))
}

pub(super) async fn connect(
    shared: &Shared,
    target: SocketAddrV4,
    origin: &Origin<'_>,
    how: Options,
) -> io::Result<Stream> {
    let (socket, to, way) = socket(
        shared,
        target,
        origin,
        (Type::STREAM, how.keeps_client_address),
    )?;
    let mut stream = timeout(how.connect_limit, way.connect(socket, to)).await??;
    if how.detects_dead_machine {
        SockRef::from(&stream).set_tcp_user_timeout(Some(ACKNOWLEDGEMENT_LIMIT))?;
    }
    if how.sends_proxy_header {
        stream
            .write_all(&proxy_header(origin.client, Type::STREAM))
            .await?;
    }
    if !how.is_tls {
        return Ok(Stream::Plain(stream));
    }
    let handshake = tls::connector(how.is_http2).connect(ServerName::from(*target.ip()), stream);
    let result = timeout(how.handshake_limit, handshake)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    let stream = result.map_err(|error| {
        io::Error::other(format!(
            "the TLS handshake failed (the target must support TLS 1.2 or 1.3 with ECDHE and an AEAD cipher): {error}"
        ))
    })?;
    Ok(Stream::Tls(Box::new(stream.into())))
}

/// Version 2 of the PROXY protocol. Without a client it is the LOCAL command.
pub(super) fn proxy_header(client: Option<(SocketAddrV4, SocketAddrV4)>, kind: Type) -> Vec<u8> {
    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
    let Some((from, to)) = client else {
        return [SIGNATURE, &[0x20, 0, 0, 0]].concat();
    };
    let family = if kind == Type::DGRAM { 0x12 } else { 0x11 };
    [
        SIGNATURE,
        &[0x21, family, 0, 12],
        &from.ip().octets(),
        &to.ip().octets(),
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{ConnectionRefused, TimedOut};
    use std::sync::Arc;

    use super::super::group::{Backend, hash};
    use super::*;

    /// The target that a request tries after target 0. Targets 0 to 2 share a machine, and target 3 is on another machine.
    fn retried(ejections: &[(usize, io::ErrorKind)]) -> Option<u16> {
        let group = Group::new("g");
        for (port, machine) in (0_u16..).zip([1_u8, 1, 1, 2]) {
            let address = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, machine), port);
            group.insert(Arc::new(Backend::new(&port.to_string(), address, true)));
        }
        for (target, cause) in ejections {
            group.backends()[*target].eject(*cause);
        }
        let settings = Settings::default();
        let lease = pick(&group, &settings, Affinity::None, &[hash("0")], |it| {
            *it.ip()
        });
        lease.map(|it| it.address.port())
    }

    #[tokio::test]
    async fn a_retry_avoids_a_machine_that_did_not_answer() {
        assert_eq!(retried(&[(0, TimedOut)]), Some(3));
        assert_eq!(retried(&[(0, ConnectionRefused)]), Some(1));
        assert_eq!(retried(&[(0, TimedOut), (3, ConnectionRefused)]), Some(1));
    }
}
