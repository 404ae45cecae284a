//! Lists and deletes the kernel's connection-tracking entries for stable addresses, by netlink. The calls block.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use quorate_dataplane::STABLE_RANGE;
use rtnetlink::packet_core::{
    DefaultNla, NLA_F_NESTED, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, Nla as _, NlasIterator,
};
use socket2::{Socket, Type};

use super::drains::{Flow, FlowState};

// From linux/netlink.h and linux/netfilter/nfnetlink_conntrack.h.
const AF_NETLINK: i32 = 16;
const NETLINK_NETFILTER: i32 = 12;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const HEADER_BYTES: usize = 16;
/// The `nfgenmsg` that starts each payload.
const IPV4: [u8; 4] = [2, 0, 0, 0];
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const STATUS_DST_NAT: u32 = 1 << 5;
/// Paths of nested attributes.
const ORIGINAL_DESTINATION: &[u16] = &[TUPLE_ORIG, 1, 2];
const REPLY_SOURCE: &[u16] = &[2, 1, 1];
const ORIGINAL_PORT: &[u16] = &[TUPLE_ORIG, 2, 3];
const REPLY_PORT: &[u16] = &[2, 2, 2];
const TCP_STATE: &[u16] = &[4, 1, 1];

const RECEIVE_BYTES: usize = 32 << 10;
const RECEIVE_LIMIT: Duration = Duration::from_secs(5);

pub(super) struct Conntrack(Socket);

/// Identifies an entry.
pub(super) struct Tuple {
    encoded: Vec<u8>,
    /// For TCP, the source and the destination of the packets that the client sends, and of those that the server sends.
    pub(super) directions: Option<[(SocketAddrV4, SocketAddrV4); 2]>,
}

impl Conntrack {
    pub(super) fn open() -> io::Result<Self> {
        let socket = Socket::new(AF_NETLINK.into(), Type::RAW, Some(NETLINK_NETFILTER.into()))?;
        socket
            .set_read_timeout(Some(RECEIVE_LIMIT))
            .map(|()| Self(socket))
    }

    pub(super) fn flows(&self) -> io::Result<Vec<(Flow, Tuple)>> {
        let mut flows = Vec::new();
        // Kernels before 5.15 ignore the filter.
        let filter = DefaultNla::new(STATUS, STATUS_DST_NAT.to_be_bytes().into());
        self.call(GET, NLM_F_DUMP, &filter, |entry| flows.extend(parse(entry)))?;
        Ok(flows)
    }

    /// Deletes an entry, so that the flow's next packet goes through NAT as a new connection.
    pub(super) fn delete(&self, tuple: Tuple) -> io::Result<()> {
        match self.call(
            DELETE,
            NLM_F_ACK,
            &DefaultNla::new(TUPLE_ORIG | NLA_F_NESTED, tuple.encoded),
            |_| {},
        ) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Gives `take` the attributes of each entry in the response.
    fn call(
        &self,
        kind: u16,
        flags: u16,
        attribute: &DefaultNla,
        mut take: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut encoded = Vec::new();
        attribute.emit(&mut encoded).map_err(io::Error::other)?;
        let length = (HEADER_BYTES + IPV4.len() + encoded.len()) as u32;
        self.0.send(
            &[
                &length.to_ne_bytes()[..],
                &kind.to_ne_bytes(),
                &(NLM_F_REQUEST | flags).to_ne_bytes(),
                &[0; 8],
                &IPV4,
                &encoded,
            ]
            .concat(),
        )?;
        let mut buffer = vec![0; RECEIVE_BYTES];
        loop {
            let received = (&self.0).read(&mut buffer)?;
            let mut rest = &buffer[..received];
            while let [a, b, c, d, e, f, ..] = *rest {
                let length = u32::from_ne_bytes([a, b, c, d]) as usize;
                let (start, attributes) = rest
                    .get(HEADER_BYTES..length)
                    .and_then(<[u8]>::split_first_chunk)
                    .ok_or(io::ErrorKind::InvalidData)?;
                match (u16::from_ne_bytes([e, f]), i32::from_ne_bytes(*start)) {
                    (NLMSG_DONE | NLMSG_ERROR, 0) => return Ok(()),
                    (NLMSG_DONE | NLMSG_ERROR, code) => {
                        return Err(io::Error::from_raw_os_error(-code));
                    }
                    _ => take(attributes),
                }
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

/// The nftables generation, which increases with every rule change. It is read here because it uses the same kind of socket.
pub(super) fn nftables_generation() -> Option<u32> {
    // From linux/netfilter/nf_tables.h.
    const GET_GENERATION: u16 = 0xa10;
    const ID: u16 = 1;
    let mut id = None;
    Conntrack::open()
        .ok()?
        .call(
            GET_GENERATION,
            NLM_F_ACK,
            &DefaultNla::new(0, Vec::new()),
            |all| id = find(all, &[ID]).and_then(<[u8]>::first_chunk).copied(),
        )
        .ok()?;
    id.map(u32::from_be_bytes)
}

fn find<'a>(attributes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(attributes, |bytes, kind| {
        let mut all = NlasIterator::new(bytes).ok()?;
        Some(all.find(|one| one.kind_bare() == *kind)?.value())
    })
}

fn parse(entry: &[u8]) -> Option<(Flow, Tuple)> {
    let address = |path| Some(Ipv4Addr::from(*find(entry, path)?.first_chunk::<4>()?));
    let port = |path| Some(u16::from_be_bytes(*find(entry, path)?.first_chunk()?));
    let flow = Flow {
        stable_address: address(ORIGINAL_DESTINATION).filter(|it| STABLE_RANGE.contains(it))?,
        destination: address(REPLY_SOURCE)?,
        ports: (port(ORIGINAL_PORT)?, port(REPLY_PORT)?),
        state: match find(entry, TCP_STATE) {
            // No TCP, or SYN_SENT.
            None | Some([1]) => FlowState::Movable,
            // SYN_RECV to CLOSE_WAIT.
            Some([2..=5]) => FlowState::Open,
            Some(_) => return None,
        },
    };
    let directions = direction(entry, TUPLE_ORIG).zip(direction(entry, TUPLE_REPLY));
    let tuple = Tuple {
        encoded: find(entry, &[TUPLE_ORIG])?.to_vec(),
        directions: directions
            .filter(|_| flow.state == FlowState::Open)
            .map(Into::into),
    };
    Some((flow, tuple))
}

/// The source and the destination of one of the entry's tuples.
fn direction(entry: &[u8], tuple: u16) -> Option<(SocketAddrV4, SocketAddrV4)> {
    let end = |address, port| {
        let address = *find(entry, &[tuple, 1, address])?.first_chunk::<4>()?;
        let port = *find(entry, &[tuple, 2, port])?.first_chunk()?;
        Some(SocketAddrV4::new(address.into(), u16::from_be_bytes(port)))
    };
    end(1, 2).zip(end(2, 3))
}
