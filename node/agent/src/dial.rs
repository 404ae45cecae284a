//! Opens a TCP connection to a node. Tolerates slow or absent DNS, a dead address among several, high latency and packet loss.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// How long DNS may take before the name's last addresses are used.
const REFRESH_WAIT: Duration = Duration::from_millis(200);
/// RFC 8305's delay before the next address of a name is tried.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// Delay before the addresses are tried again. The kernel doubles its pause between SYNs, so a new socket notices a recovered link sooner.
const NEXT_ROUND_AFTER: Duration = Duration::from_secs(1);
const CONNECT_LIMIT: Duration = Duration::from_secs(15);

/// The last answer of DNS for each `host:port`.
static RESOLVED: Mutex<BTreeMap<String, Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

/// Returns the cached socket addresses of `address`, without a DNS query.
pub(crate) fn last_resolved(address: &str) -> Vec<SocketAddr> {
    match address.parse() {
        Ok(literal) => vec![literal],
        Err(_) => RESOLVED.lock().get(address).cloned().unwrap_or_default(),
    }
}

/// Resolves `address`, and falls back to the cache if DNS is slow or fails. A late DNS response still updates the cache.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if address.parse::<SocketAddr>().is_err() {
        let is_known = !last_resolved(address).is_empty();
        let name = address.to_owned();
        let lookup = tokio::task::spawn_blocking(move || {
            let found = Vec::from_iter(name.to_socket_addrs()?);
            RESOLVED.lock().insert(name, found);
            io::Result::Ok(())
        });
        if is_known {
            let _ = timeout(REFRESH_WAIT, lookup).await;
        } else {
            lookup.await??;
        }
    }
    Ok(last_resolved(address))
}

pub(crate) async fn connect(address: &str) -> io::Result<TcpStream> {
    let targets = resolve(address).await?;
    let connected = timeout(CONNECT_LIMIT, first_to_accept(&targets)).await;
    let stream = connected.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no answer"))??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Races staggered connection attempts and returns the first that succeeds. Fails once every target has failed.
async fn first_to_accept(targets: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut queue = std::collections::VecDeque::from_iter(targets.iter().copied());
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::other("the name has no address");
    while let Some(target) = queue.pop_front() {
        queue.push_back(target);
        attempts.push(async move { (target, TcpStream::connect(target).await) });
        let pause = if attempts.len() < queue.len() {
            NEXT_ADDRESS_AFTER
        } else {
            NEXT_ROUND_AFTER
        };
        tokio::select! {
            () = sleep(pause) => {}
            Some((target, result)) = attempts.next() => match result {
                Ok(stream) => return Ok(stream),
                Err(error) => {
                    queue.retain(|it| *it != target);
                    last_error = error;
                }
            },
        }
    }
    Err(last_error)
}
