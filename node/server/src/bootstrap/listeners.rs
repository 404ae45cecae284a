//! Binds a node's sockets and prepares its data directory. This runs before anything else starts, and its errors say how to fix
//! the problem.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpSocket};

use crate::config::Config;

/// Connections that the kernel holds until they are accepted. With the default of 128, a burst of callers makes others wait a second for a
/// retransmitted SYN.
const BACKLOG: u32 = 4096;

/// Why a node could not bind a socket or use its data directory.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    /// The address is in use.
    #[error(
        "{key}: {address} is in use by another process; stop it (`ss -ltnp` names it) or choose another address"
    )]
    PortTaken {
        /// The listener's setting: `api`, `peer` or `health`.
        key: &'static str,
        /// The address to listen on.
        address: SocketAddr,
    },
    /// The address cannot be listened on for another reason.
    #[error("{key}: cannot listen on {address}")]
    Listen {
        /// The listener's setting: `api`, `peer` or `health`.
        key: &'static str,
        /// The address to listen on.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The data directory cannot be made or written.
    #[error("data-dir: {} cannot be written; make it writable for this user or choose another directory", path.display())]
    DataDirectory {
        /// The data directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
}

/// The three sockets of a node, bound.
pub(crate) struct Listeners {
    pub(crate) api: TcpListener,
    pub(crate) peer: TcpListener,
    pub(crate) health: TcpListener,
}

impl Listeners {
    /// Binds all three, so that a node never runs with only some of them.
    pub(crate) fn bind(config: &Config) -> Result<Self, BeginError> {
        Ok(Self {
            api: bind("api", config.api)?,
            peer: bind("peer", config.peer)?,
            health: bind("health", config.health)?,
        })
    }
}

/// Raises the soft limit on open files to the hard limit. Each connection needs a file descriptor, and many systems default to
/// about a thousand.
pub(crate) fn open_many_files() {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, most) {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
}

/// This machine's source address on the route to the first routable host in `hosts`. Other machines can usually reach it at that
/// address. No packet is sent.
pub fn address_toward(hosts: &[String]) -> Option<IpAddr> {
    let way = |host: &String| {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
        socket.connect(host.as_str()).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    hosts.iter().find_map(way)
}

fn bind(key: &'static str, address: SocketAddr) -> Result<TcpListener, BeginError> {
    let listen = || {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    listen().map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => BeginError::PortTaken { key, address },
        _ => BeginError::Listen {
            key,
            address,
            source,
        },
    })
}

/// Makes the data directory, for its owner only, and proves that it can be written.
pub(crate) fn prepare_directory(path: &Path) -> Result<(), BeginError> {
    let probe = path.join(".writable");
    let prove = || -> io::Result<()> {
        if !path.exists() {
            std::fs::create_dir_all(path)?;
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700))?;
        }
        std::fs::write(&probe, b"")?;
        std::fs::remove_file(&probe)
    };
    prove().map_err(|source| BeginError::DataDirectory {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_burst_of_callers_connects_before_any_is_accepted() {
        let listener = bind("api", (Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| TcpStream::connect_timeout(&address, Duration::from_secs(5));
        let connected: io::Result<Vec<_>> = (0..500).map(connect).collect();
        assert_eq!(connected.unwrap().len(), 500);
    }
}
