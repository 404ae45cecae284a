//! Measures what elections depend on: the time of an fsync, and the round trip to the other nodes.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_raft::Timing;
use quorate_raft::files::Fs;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};

/// Each figure is the median of this many samples, or of as many as fit into [`ENOUGH`].
const SAMPLES: usize = 9;
const ENOUGH: Duration = Duration::from_secs(2);
/// The timeout of one measurement.
const LIMIT: Duration = Duration::from_secs(10);

pub(super) struct Latency {
    pub(super) timing: Timing,
    /// The node's data directory, and the time of an fsync there.
    pub(super) directory: PathBuf,
    pub(super) fsync: Result<Duration, String>,
    /// The other nodes' peer addresses, each with its round trip if it answers.
    pub(super) round_trips: Vec<(String, Option<Duration>)>,
}

/// Measures fsync and round-trip times. Returns `None` on a machine that is only an agent.
pub(super) async fn measure(
    node: &quorate_server::Config,
    agent: &quorate_agent::Config,
) -> Option<Latency> {
    let identity = quorate_raft::identity(&Fs, &node.consensus_dir());
    let known = identity.as_ref().ok().and_then(Option::as_ref);
    let has_node_settings = node.init || node.join.is_some() || !node.nodes.0.is_empty();
    let is_agent = !quorate_agent::first_nodes(agent).is_empty();
    if matches!(identity, Ok(None)) && !has_node_settings && is_agent {
        return None;
    }
    let peers = quorate_server::last_known_peers(node).unwrap_or_else(|| {
        let hosts = known.iter().flat_map(|known| &known.hosts);
        let hosts = hosts.map(|host| host.peer_address.clone());
        let founders = node.nodes.0.values().map(|address| address.peer.clone());
        let invited_by = node.join.iter().flat_map(|token| token.hosts.clone());
        hosts.chain(founders).chain(invited_by).collect()
    });
    let mut peers = BTreeSet::from_iter(peers);
    if let Some(id) = node.node_id.or(known.map(|known| known.node)) {
        peers.remove(&node.address(id).peer);
    }
    let directory = node.data_dir.clone();
    let syncing = spawn_blocking(move || fsync(&directory));
    let fsync = match timeout(LIMIT, syncing).await {
        Ok(Ok(measured)) => measured.map_err(|error| error.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Ok(LIMIT),
    };
    Some(Latency {
        timing: node.timing(),
        directory: node.data_dir.clone(),
        fsync,
        round_trips: round_trips(peers).await,
    })
}

/// Times the write and fsync of one page in a temporary file. If the directory does not exist yet, its nearest ancestor is used.
fn fsync(directory: &Path) -> io::Result<Duration> {
    let existing = directory.ancestors().find(|path| path.is_dir());
    let file = tempfile::tempfile_in(existing.unwrap_or(Path::new(".")))?;
    let mut samples = Vec::new();
    while wants_more(&samples) {
        let began = Instant::now();
        file.write_all_at(&[1; 4096], 0)?;
        file.sync_data()?;
        samples.push(began.elapsed());
    }
    Ok(median(samples))
}

async fn round_trips(peers: BTreeSet<String>) -> Vec<(String, Option<Duration>)> {
    let measuring = peers.into_iter().map(|peer| async move {
        let measured = timeout(LIMIT, round_trip(&peer)).await;
        (peer, measured.ok().and_then(Result::ok))
    });
    let mut measured = measuring.collect::<JoinSet<_>>().join_all().await;
    measured.sort();
    measured
}

/// A TCP handshake takes one round trip. The first connection only finds the address that answers.
async fn round_trip(peer: &str) -> io::Result<Duration> {
    let addresses: Vec<_> = lookup_host(peer).await?.collect();
    let address = TcpStream::connect(&*addresses).await?.peer_addr()?;
    let mut samples = Vec::new();
    while wants_more(&samples) {
        let began = Instant::now();
        TcpStream::connect(address).await?;
        samples.push(began.elapsed());
    }
    Ok(median(samples))
}

fn wants_more(samples: &[Duration]) -> bool {
    samples.len() < SAMPLES && samples.iter().sum::<Duration>() < ENOUGH
}

fn median(mut samples: Vec<Duration>) -> Duration {
    samples.sort();
    samples[samples.len() / 2]
}
