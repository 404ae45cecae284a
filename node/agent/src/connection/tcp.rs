//! Opens a TCP connection to a node, directly or through an HTTP proxy.
//! Tolerates slow or absent DNS, a dead address among several, high latency and packet loss.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use quorate_client::HttpProxy;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::config::Config;

/// How long DNS may take before the name's last addresses are used.
const REFRESH_WAIT: Duration = Duration::from_millis(200);
/// RFC 8305's delay before the next address of a name is tried.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// Delay before the addresses are tried again. The kernel doubles its pause between SYNs, so a new socket notices a recovered link sooner.
const NEXT_ROUND_AFTER: Duration = Duration::from_secs(1);
const CONNECT_LIMIT: Duration = Duration::from_secs(15);

/// The last answer of DNS for each `host:port`.
static RESOLVED: Mutex<BTreeMap<String, Vec<SocketAddr>>> = Mutex::new(BTreeMap::new());

/// How long a direct connection may take after the proxy has failed.
const FALLBACK_LIMIT: Duration = Duration::from_secs(3);

/// The proxy of this process's agent.
static PROXY: Mutex<Option<Arc<HttpProxy>>> = Mutex::new(None);

/// Makes all later connections to nodes use the proxy of `config`.
pub(crate) fn use_proxy(config: &Config) {
    let url = config.https_proxy.as_deref().filter(|it| !it.is_empty());
    let proxy = url.map(|url| HttpProxy::new(url, config.no_proxy.as_deref().unwrap_or_default()));
    *PROXY.lock() = proxy.map(Arc::new);
}

fn proxy_for(node: &str) -> Option<Arc<HttpProxy>> {
    PROXY.lock().clone().filter(|it| it.applies_to(node))
}

/// The `host:port` that this machine connects to in order to reach `node`.
pub(crate) fn first_hop(node: &str) -> String {
    proxy_for(node)
        .and_then(|it| it.address().ok())
        .unwrap_or_else(|| node.to_owned())
}

/// Tests whether an agent with these settings reaches a node's peer port.
///
/// # Errors
/// If no TCP connection can be opened.
pub async fn reach_node(config: &Config, node: &str) -> io::Result<()> {
    use_proxy(config);
    connect(node).await.map(drop)
}

/// Connects to a node. If the proxy fails, a direct connection is tried, because the proxy may be meant only for the internet.
pub(crate) async fn connect(node: &str) -> io::Result<TcpStream> {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let Some(proxy) = proxy_for(node) else {
        return connect_directly(node).await;
    };
    let tunnel = proxy
        .tunnel(
            node,
            |address| async move { connect_directly(&address).await },
        )
        .await;
    let Err(error) = tunnel else {
        return tunnel;
    };
    let Ok(Ok(stream)) = timeout(FALLBACK_LIMIT, connect_directly(node)).await else {
        return Err(error);
    };
    if !HAS_WARNED.swap(true, Ordering::Relaxed) {
        tracing::warn!(%error, "connected without the proxy; add the nodes to the setting no-proxy if that is intended");
    }
    Ok(stream)
}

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

async fn connect_directly(address: &str) -> io::Result<TcpStream> {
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
