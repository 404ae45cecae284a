//! A cluster for tests: real nodes with real disks and sockets, in temporary directories and on ports that the system gives.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::command::{Joining, NodeChange};
use quorate_core::documents::{Capacity, DefinitionSpec, Document, Tags};
use quorate_core::ids::{ClusterName, NodeId, RequestId};
use quorate_core::state::Invitation;
use quorate_core::{Command, Item, Millis};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use crate::storage::log_store::StoreError;
use crate::{Arrival, Consensus, ConsensusConfig, EngineKind, Member, Proposed, StartError, start};

/// How long anything in these tests may take: the machines that run them are busy.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// A deadline that allows for a busy machine.
pub(super) fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Waits until `fact` holds.
pub(super) async fn eventually(what: &str, mut fact: impl FnMut() -> bool) {
    let deadline = deadline();
    while !fact() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// A command that creates an ECS cluster, which [`has`] can then look for.
pub(super) fn create(name: &str, request: u128) -> Item {
    let name: ClusterName = name.parse().unwrap();
    let command = Command::CreateCluster {
        name,
        tags: Tags::default(),
        document: Document::default(),
        capacity: Capacity::default(),
    };
    Item {
        request: RequestId::from_u128(request),
        command,
        by: None,
    }
}

/// Starts on a disk that threads of a killed node may hold for a moment longer.
async fn start_when_free(config: ConsensusConfig) -> Consensus {
    let deadline = deadline();
    loop {
        match start(config.clone()).await {
            Err(StartError::Store(StoreError::InUse { .. })) if Instant::now() < deadline => {
                sleep(Duration::from_millis(10)).await;
            }
            started => return started.unwrap(),
        }
    }
}

/// Changes the record of a node.
pub(super) async fn change_node(by: &Consensus, change: NodeChange) {
    let item = Item {
        request: RequestId::from_u128(crate::entropy::number()),
        command: Command::ChangeNode(Box::new(change)),
        by: None,
    };
    let proposed = by.submit(vec![item], deadline()).await.unwrap();
    proposed.outcomes[0].clone().unwrap();
}

pub(super) struct Running {
    pub(super) consensus: Consensus,
    serving: JoinHandle<()>,
    stop: CancellationToken,
}

pub(super) struct Cluster {
    pub(super) nodes: BTreeMap<u64, Running>,
    members: Vec<Member>,
    directory: TempDir,
    engine: EngineKind,
    adjust: fn(&mut ConsensusConfig),
}

impl Cluster {
    /// `size` nodes, all running, with a leader.
    pub(super) async fn start(size: u64, engine: EngineKind) -> Self {
        Self::start_with(size, engine, |_| ()).await
    }

    /// Like [`Cluster::start`], but `adjust` changes each node's settings.
    pub(super) async fn start_with(
        size: u64,
        engine: EngineKind,
        adjust: fn(&mut ConsensusConfig),
    ) -> Self {
        Self::start_without(size, 0, engine, adjust).await
    }

    /// Starts all members except `absent`. [`Cluster::restart`] starts that member later, with an empty disk.
    pub(super) async fn start_without(
        size: u64,
        absent: u64,
        engine: EngineKind,
        adjust: fn(&mut ConsensusConfig),
    ) -> Self {
        let mut listeners = Vec::new();
        let mut members = Vec::new();
        for node in 1..=size {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let peer_address = listener.local_addr().unwrap().to_string();
            members.push(Member {
                node: NodeId(node),
                peer_address,
                api_address: format!("127.0.0.1:{node}"),
            });
            listeners.push((node, listener));
        }
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            members,
            directory,
            engine,
            adjust,
        };
        for (node, listener) in listeners.into_iter().filter(|(node, _)| *node != absent) {
            cluster.run_on(node, listener).await;
        }
        let leader = cluster.leader().await;
        cluster.on(leader).await_base_version(deadline()).await;
        cluster
    }

    /// Nodes that start from now on have these settings.
    pub(super) fn adjust(&mut self, adjust: fn(&mut ConsensusConfig)) {
        self.adjust = adjust;
    }

    pub(super) fn directory(&self, node: u64) -> PathBuf {
        self.directory.path().join(node.to_string())
    }

    fn config(&self, node: u64) -> ConsensusConfig {
        let mut config =
            ConsensusConfig::new(NodeId(node), self.members.clone(), self.directory(node));
        config.engine = self.engine;
        (self.adjust)(&mut config);
        config
    }

    async fn run_on(&mut self, node: u64, listener: TcpListener) {
        self.run_with(self.config(node), listener).await;
    }

    async fn run_with(&mut self, config: ConsensusConfig, listener: TcpListener) {
        let node = config.node.0;
        let consensus = start_when_free(config).await;
        let stop = CancellationToken::new();
        let service = consensus.raft_service();
        let stopping = stop.clone();
        let serving = consensus.runtime().spawn(async move {
            let incoming = TcpListenerStream::new(listener);
            // Stop without waiting for open streams, as a process does when it exits.
            let serving = Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming);
            let _ = stopping.run_until_cancelled(serving).await;
        });
        self.nodes.insert(
            node,
            Running {
                consensus,
                serving,
                stop,
            },
        );
    }

    /// Starts a node again, at its old address and on its old disk.
    pub(super) async fn restart(&mut self, node: u64) {
        self.restart_with(node, |_| ()).await;
    }

    /// Starts a node again on its old disk, at another address.
    pub(super) async fn restart_elsewhere(&mut self, node: u64) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        self.members[node as usize - 1].peer_address = address;
        let mut config = self.config(node);
        config.members.retain(|member| member.node.0 == node);
        self.run_with(config, listener).await;
    }

    /// Starts a copy of a node's disk beside it, at an address of its own.
    pub(super) async fn start_duplicate(&self, node: u64, copy: &TempDir) -> Consensus {
        let mut config = self.config(node);
        config.members.retain(|member| member.node.0 == node);
        config.members[0].peer_address = "127.0.0.1:1".to_owned();
        config.directory = copy.path().to_owned();
        start(config).await.unwrap()
    }

    /// Restarts a node with changed settings.
    pub(super) async fn restart_with(
        &mut self,
        node: u64,
        change: impl FnOnce(&mut ConsensusConfig),
    ) {
        let address: SocketAddr = self.members[node as usize - 1]
            .peer_address
            .parse()
            .unwrap();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(address).unwrap();
        let mut config = self.config(node);
        change(&mut config);
        self.run_with(config, socket.listen(64).unwrap()).await;
    }

    /// Admits and starts a new node.
    pub(super) async fn join(&mut self, replaces: Option<u64>) -> u64 {
        let node = self.members.len() as u64 + 1;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let me = Member {
            node: NodeId(node),
            peer_address: listener.local_addr().unwrap().to_string(),
            api_address: format!("127.0.0.1:{node}"),
        };
        let any = self.nodes.values().next().unwrap().consensus.clone();
        let cluster_id = any.cluster_id();
        self.members.push(me.clone());
        let mut config = self.config(node);
        config.members.retain(|member| member.node.0 == node);
        let arrival = Arrival::prepare(&config, cluster_id).unwrap();
        let invitation = Invitation {
            cluster_id: cluster_id.to_owned(),
            token_hash: [1; 32],
            expires_at: Millis(u64::MAX),
            replaces: replaces.map(NodeId),
            by: String::new(),
        };
        let invite = NodeChange::Invite {
            node: me.node,
            invitation,
        };
        let come = NodeChange::Join(Joining {
            node: me.node,
            token_hash: [1; 32],
            store: arrival.store_id().parse().unwrap(),
            peer_address: me.peer_address.clone(),
            api_address: me.api_address.clone(),
            version: String::new(),
        });
        for change in [invite, come] {
            change_node(&any, change).await;
        }
        arrival.settle(any.status().members).unwrap();
        self.run_with(config, listener).await;
        node
    }

    /// Stops a node as a shutdown does.
    pub(super) async fn stop(&mut self, node: u64) {
        let running = self.nodes.remove(&node).unwrap();
        running.consensus.shutdown().await;
        running.stop.cancel();
        let _ = running.serving.await;
    }

    /// Stops a node abruptly, without a leadership transfer or a clean shutdown.
    pub(super) async fn kill(&mut self, node: u64) {
        let running = self.nodes.remove(&node).unwrap();
        running.stop.cancel();
        let _ = running.serving.await;
        let threads = running.consensus.shared.threads.own.lock().take();
        threads.unwrap().shutdown_background();
    }

    /// Removes what a stopped node has on disk.
    pub(super) fn wipe(&self, node: u64) {
        std::fs::remove_dir_all(self.directory(node)).unwrap();
    }

    /// Copies what a stopped node has on disk.
    pub(super) fn copy(&self, node: u64) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_tree(&self.directory(node), copy.path());
        copy
    }

    /// Puts a stopped node's disk back to what it was.
    pub(super) fn put_back(&self, node: u64, copy: TempDir) {
        self.wipe(node);
        copy_tree(copy.path(), &self.directory(node));
    }

    /// Removes a stopped node's snapshots only.
    pub(super) fn wipe_snapshots(&self, node: u64) {
        std::fs::remove_dir_all(self.directory(node).join("snapshots")).unwrap();
    }

    /// Starts a node that is expected not to start.
    pub(super) async fn try_start(&self, node: u64) -> Result<Consensus, StartError> {
        start(self.config(node)).await
    }

    pub(super) fn on(&self, node: u64) -> &Consensus {
        &self.nodes[&node].consensus
    }

    /// Waits until all running nodes agree on a leader that runs; gives its id.
    pub(super) async fn leader(&self) -> u64 {
        let agreed = || {
            let mut leaders = self.nodes.values().map(|running| {
                let leadership = running.consensus.leadership().borrow().clone();
                leadership
                    .leader
                    .map(|leader| (leadership.term, leader.node.0))
            });
            let first = leaders.next().flatten()?;
            let is_same = leaders.all(|other| other == Some(first));
            let leads = self
                .nodes
                .get(&first.1)?
                .consensus
                .leadership()
                .borrow()
                .is_me;
            (is_same && leads).then_some(first.1)
        };
        let mut leader = None;
        eventually("a leader all agree on", || {
            leader = agreed();
            leader.is_some()
        })
        .await;
        leader.unwrap()
    }

    /// A node that does not lead.
    pub(super) async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        *self.nodes.keys().find(|node| **node != leader).unwrap()
    }

    /// Creates the ECS cluster `name` through `node`.
    pub(super) async fn write(&self, node: u64, name: &str, request: u128) -> Proposed {
        self.on(node).await_base_version(deadline()).await;
        self.on(node)
            .submit(vec![create(name, request)], deadline())
            .await
            .unwrap()
    }

    /// Waits until all nodes have applied the same index, and asserts that their states are equal.
    pub(super) async fn expect_equal_states(&self) {
        let applied = |running: &Running| *running.consensus.applied().borrow();
        let mut states = Vec::new();
        eventually("all nodes at one index", || {
            let indexes: Vec<_> = self.nodes.values().map(applied).collect();
            // Nodes propose entries of their own, so a state can be ahead of the index that was just read.
            states = self
                .nodes
                .values()
                .map(|running| running.consensus.state())
                .collect();
            indexes.iter().all(|index| *index == indexes[0])
                && states
                    .iter()
                    .all(|state| state.applied_index() == states[0].applied_index())
        })
        .await;
        let digests: Vec<_> = states.iter().map(|state| state.digest()).collect();
        assert!(
            digests.iter().all(|digest| *digest == digests[0]),
            "equal indexes, different states: {digests:?}"
        );
        for running in self.nodes.values() {
            assert_eq!(running.consensus.state().check(), []);
        }
    }

    /// Shuts down all nodes cleanly.
    pub(super) async fn end(mut self) {
        let nodes: Vec<u64> = self.nodes.keys().copied().collect();
        for node in nodes {
            self.stop(node).await;
        }
    }
}

fn copy_tree(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (entry, to) = (
            entry.as_ref().unwrap(),
            to.join(entry.as_ref().unwrap().file_name()),
        );
        if entry.file_type().unwrap().is_dir() {
            copy_tree(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Whether `node`'s state has a cluster of this name.
pub(super) fn has(consensus: &Consensus, name: &str) -> bool {
    consensus.state().cluster(&name.parse().unwrap()).is_some()
}

/// A command that is not idempotent: each registration creates a new revision.
pub(super) fn register(family: &str, request: u128) -> Item {
    let document = serde_json::json!({
        "family": family,
        "containerDefinitions": [{ "name": "main", "image": "app", "memory": 16 }],
    });
    let object = document.as_object().unwrap();
    let command = Command::RegisterDefinition {
        family: family.parse().unwrap(),
        document: Document::new(object),
        spec: Arc::new(DefinitionSpec::parse(object).unwrap()),
        tags: Tags::default(),
        registered_by: "test".to_owned(),
        owner: None,
    };
    Item {
        request: RequestId::from_u128(request),
        command,
        by: None,
    }
}
