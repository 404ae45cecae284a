//! Supervises one node: starts it from its disk, and restarts it after it exits or crashes.

mod exit;
mod lost;
pub(super) mod registry;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::ids::NodeId;
use quorate_core::{ArnScope, Millis, Policy, StateVersion};
use quorate_raft::{Connect, Consensus, ConsensusConfig, EngineKind, Member, StopReason, Threads};
use quorate_server::clock::Clock;
use quorate_server::config::Token;
use quorate_server::gateway::Gateway;
use quorate_server::{JoinError, Keychain, NodeServices};
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::exit::{Refusal, causes, may_return};
use super::cluster::Cluster;
use super::failure;
use crate::moment::NodeView;
use crate::plan::Plan;
use crate::trace::{Event, Trace};
use crate::world::clocks::WallClock;
use crate::world::files::{Disk, Image};
use crate::world::network::Network;
use crate::world::{Incarnation, Place};

/// The delay before a node that exited is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// How often nodes compare their states.
const DIGEST_EVERY: Duration = Duration::from_secs(7);
/// Part of the error with which a node exits when its release is too old for the cluster's data.
const NEEDS_UPGRADE: &str = "start this node with the program that the other nodes run";
/// Part of the error with which a node refuses to start from a damaged disk.
const NEEDS_REJOIN: &str = "join the cluster again with a NEW node id";
/// The node's default data directory.
const DIRECTORY: &str = "/quorate/consensus";

/// A shared handle to one node, which may be down.
#[derive(Clone)]
pub(super) struct Node {
    shared: Arc<Shared>,
}

struct Shared {
    id: NodeId,
    /// The join token, or `None` for an initial node.
    token: Option<Token>,
    config: ConsensusConfig,
    policy: Policy,
    /// Set when the node is first started.
    cluster: std::sync::OnceLock<Cluster>,
    disk: Disk,
    clock: WallClock,
    network: Network,
    trace: Trace,
    now: Mutex<SupervisorState>,
    /// Cancelled when the faults end, which cuts any remaining downtime short.
    recovered: CancellationToken,
    /// Notified when a held node may start again.
    released: Notify,
}

/// The mutable state of the node's supervisor.
#[derive(Default)]
struct SupervisorState {
    incarnations: u32,
    incarnation: Option<Incarnation>,
    running: Option<Running>,
    /// The highest state version that the installed release supports. `went_back` is set if that release was a downgrade.
    version: StateVersion,
    went_back: bool,
    /// How the current incarnation ends, if a fault has specified that.
    end: Option<End>,
    /// Whether the node has left the cluster permanently.
    is_gone: bool,
    /// Whether the node is kept down so that the operator can work on its disk.
    is_held: bool,
    /// The data directory, if it is not [`DIRECTORY`].
    directory: Option<PathBuf>,
    /// The node's term and last log index before its disk was damaged.
    had: Option<(u64, u64)>,
    /// The disk as the present incarnation has mounted it.
    files: Option<Arc<dyn quorate_raft::files::Files>>,
    registry: Option<Arc<quorate_server::registry::Registry>>,
}

struct Running {
    consensus: Consensus,
    gateway: Gateway,
    /// Asks the supervisor to shut the node down gracefully.
    stop: CancellationToken,
}

/// Whether an incarnation ends with a power loss, and how long the node then stays down.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) loses_power: bool,
    pub(super) down: Duration,
}

/// Why an incarnation ended.
enum Ended {
    /// The node lost power or was killed.
    Crash,
    /// The node exited by itself.
    Exited(StopReason),
    /// The node was asked to shut down.
    Graceful,
}

impl Node {
    /// Creates a node with an empty disk. It is one of the initial `members`, or it joins later with `token`.
    pub(super) fn new(
        plan: &Plan,
        id: NodeId,
        members: Vec<Member>,
        token: Option<Token>,
        network: &Network,
        trace: &Trace,
    ) -> Self {
        let mut config = ConsensusConfig::new(id, members, PathBuf::from(DIRECTORY));
        config.engine = EngineKind::Segments;
        config.threads = Threads::Shared;
        config.heartbeat = Duration::from_millis(plan.heartbeat_ms);
        let (shortest, longest) = plan.election_ms;
        config.election = Duration::from_millis(shortest)..Duration::from_millis(longest);
        config.snapshot_every = plan.snapshot_every;
        config.entries_kept = plan.entries_kept;
        // The default interval is longer than a run, and each run should compare digests several times.
        config.digest_every = DIGEST_EVERY;
        let policy = Policy {
            // A healthy agent can seem silent for two seconds: one between its heartbeats, and one until its node reports them.
            silent_after_ms: (plan.lost_after_ms / 2).max(2_500),
            lost_after_ms: plan.lost_after_ms,
            suspect_after_ms: plan.suspects_tasks().then_some(plan.lost_after_ms / 3),
            stop_grace_ms: plan.lost_after_ms,
            stopped_kept_ms: plan.stopped_kept_ms,
            ..Policy::default()
        };
        let clock = WallClock::new(0);
        let read = clock.clone();
        config.clock = Clock::new(move || Millis(read.wall_ms()));
        let shared = Shared {
            id,
            token,
            config,
            policy,
            cluster: std::sync::OnceLock::new(),
            disk: Disk::new(plan.seed.rotate_left(8) ^ id.0, plan.sync_us, trace.clone()),
            clock,
            network: network.clone(),
            trace: trace.clone(),
            now: Mutex::new(SupervisorState {
                version: StateVersion::CURRENT,
                ..SupervisorState::default()
            }),
            recovered: CancellationToken::new(),
            released: Notify::new(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    pub(super) fn disk(&self) -> &Disk {
        &self.shared.disk
    }

    pub(super) fn clock(&self) -> &WallClock {
        &self.shared.clock
    }

    /// The node's Raft handle, if it is running.
    pub(super) fn consensus(&self) -> Option<Consensus> {
        let now = self.shared.now.lock();
        now.running
            .as_ref()
            .map(|running| running.consensus.clone())
    }

    /// The current incarnation and its API gateway, if the node is running.
    pub(super) fn api_endpoint(&self) -> Option<(Incarnation, Gateway)> {
        let now = self.shared.now.lock();
        let running = now.running.as_ref()?;
        Some((now.incarnation.clone()?, running.gateway.clone()))
    }

    /// The highest state version that the installed release supports.
    pub(super) fn version(&self) -> StateVersion {
        self.shared.now.lock().version
    }

    /// Installs another release, which takes effect at the next start.
    pub(super) fn install(&self, version: StateVersion) {
        let mut now = self.shared.now.lock();
        now.went_back = version < now.version || now.went_back && version == now.version;
        now.version = version;
    }

    /// Whether the node has left the cluster permanently.
    pub(super) fn is_gone(&self) -> bool {
        self.shared.now.lock().is_gone
    }

    /// Whether both are the same node.
    pub(super) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Mounts the disk of a stopped node, and returns the configuration for inspecting it.
    pub(super) fn offline_config(&self) -> ConsensusConfig {
        self.config(&self.begin())
    }

    /// Marks the node and its disk as permanently lost.
    pub(super) fn abandon(&self) {
        self.shared.now.lock().is_gone = true;
    }

    /// Changes the data directory for the next start.
    pub(super) fn move_to(&self, directory: PathBuf) {
        self.shared.now.lock().directory = Some(directory);
    }

    /// Kills the node and keeps it down until [`Node::release`].
    pub(super) fn hold(&self) {
        self.shared.now.lock().is_held = true;
        self.crash(End {
            loses_power: false,
            down: Duration::ZERO,
        });
    }

    /// Whether the node is held and has stopped.
    pub(super) fn is_down(&self) -> bool {
        let now = self.shared.now.lock();
        now.is_held && now.incarnation.is_none()
    }

    /// Replaces the disk's contents with `image`. `had` is the node's previous term and last log index, which the image may lack.
    pub(super) fn put_back(&self, image: Image, had: (u64, u64)) {
        self.shared.disk.put_back(image);
        self.shared.now.lock().had = Some(had);
    }

    /// Allows a held node to start again.
    pub(super) fn release(&self) {
        self.shared.now.lock().is_held = false;
        self.shared.released.notify_one();
    }

    /// A snapshot of the running node for the invariants. A node with a damaged disk is hidden until it regains its previous term and
    /// log index. The other nodes either bring it up to date or reject it.
    pub(super) fn view(&self) -> Option<NodeView> {
        let mut now = self.shared.now.lock();
        let running = now.running.as_ref()?;
        if now.incarnation.as_ref()?.is_over() {
            return None;
        }
        let view = NodeView {
            incarnation: now.incarnations,
            state: running.consensus.state(),
            status: running.consensus.status(),
        };
        let (term, last) = (view.status.leadership.term, view.status.last_index);
        if now.had.is_some_and(|had| term < had.0 || last < had.1) {
            return None;
        }
        now.had = None;
        Some(view)
    }

    /// Kills the current incarnation, if there is one.
    pub(super) fn crash(&self, end: End) {
        let mut now = self.shared.now.lock();
        if let Some(incarnation) = now
            .incarnation
            .clone()
            .filter(|incarnation| !incarnation.is_over())
        {
            now.end = Some(end);
            incarnation.end();
        }
    }

    /// Sets the power loss and downtime that apply if something else ends the current incarnation.
    pub(super) fn prepare(&self, end: End) {
        self.shared.now.lock().end = Some(end);
    }

    /// Shuts the node down gracefully, and restarts it after `down`.
    pub(super) fn restart(&self, down: Duration) {
        let mut now = self.shared.now.lock();
        // A node that is still starting has nothing to shut down, so it is killed.
        match (&now.running, &now.incarnation) {
            (Some(running), _) => running.stop.cancel(),
            (None, Some(incarnation)) => incarnation.end(),
            (None, None) => return,
        }
        now.end = Some(End {
            loses_power: false,
            down,
        });
    }

    /// Clears the node's disk and clock faults, and restarts it promptly if it is down.
    pub(super) fn recover(&self) {
        self.shared.disk.repair();
        self.shared.clock.set_right();
        self.shared.recovered.cancel();
        self.release();
    }

    /// Runs and restarts the node until the run ends or the node leaves permanently.
    pub(super) async fn supervise(self, cluster: Cluster) {
        self.shared.cluster.get_or_init(|| cluster.clone());
        while !self.is_gone() {
            let incarnation = self.begin();
            let Some(end) = self.run_once(&incarnation, &cluster).await else {
                self.abandon();
                if cluster.nodes().is_empty() {
                    let node = self.shared.id;
                    let what = format!("n{node} was the last node, and it refuses to run");
                    cluster.monitor().fail(failure("nodes", &what));
                }
                return;
            };
            if end.loses_power {
                self.shared.disk.lose_power();
            }
            let down = sleep(end.down);
            tokio::select! {
                // Still pause, so that a node that cannot start is not retried in a busy loop.
                () = self.shared.recovered.cancelled() => sleep(RESTART_DELAY.min(end.down)).await,
                () = down => {}
            }
            while self.shared.now.lock().is_held {
                self.shared.released.notified().await;
            }
        }
    }

    fn begin(&self) -> Incarnation {
        let mut now = self.shared.now.lock();
        now.incarnations += 1;
        now.end = None;
        let incarnation = Incarnation::begin(Place::Node(self.shared.id.0), now.incarnations);
        now.incarnation = Some(incarnation.clone());
        incarnation
    }

    /// Runs one incarnation to its end. Returns `None` if the node must not be restarted.
    async fn run_once(&self, incarnation: &Incarnation, cluster: &Cluster) -> Option<End> {
        let (shared, node) = (&self.shared, self.shared.id);
        let started = tokio::select! {
            biased;
            () = incarnation.over() => None,
            started = self.start(incarnation) => Some(started),
        };
        let consensus = match started {
            Some(Ok(consensus)) => consensus,
            Some(Err(failure)) if !incarnation.is_over() => {
                self.upgrade_if_needed(&failure.why, cluster);
                return self.refused(incarnation, failure);
            }
            Some(Err(_)) | None => return Some(self.crashed(incarnation)),
        };
        let services = self.open(incarnation, consensus.clone());
        shared.trace.record(Event::NodeStarted {
            node,
            incarnation: incarnation.number,
        });
        cluster.check();
        tokio::spawn(check_on_apply(
            cluster.clone(),
            incarnation.clone(),
            consensus.clone(),
        ));
        let stop = self.stop_token();
        let ended = tokio::select! {
            biased;
            () = incarnation.over() => Ended::Crash,
            reason = consensus.stopped() => Ended::Exited(reason),
            () = stop.cancelled() => Ended::Graceful,
        };
        match ended {
            Ended::Crash => {
                let end = self.crashed(incarnation);
                // The remaining tasks are cut off from the disk and the network, so their shutdown has no effect.
                tokio::spawn(services.close());
                Some(end)
            }
            Ended::Exited(reason) => {
                let why = reason.to_string();
                if matches!(reason, StopReason::Overruled(_)) {
                    cluster.monitor().fail(failure("durability", &why));
                }
                self.upgrade_if_needed(&why, cluster);
                shared.trace.record(Event::NodeStopped {
                    node,
                    incarnation: incarnation.number,
                    why,
                });
                let end = self.over(incarnation);
                tokio::spawn(services.close());
                may_return(&reason).then_some(end)
            }
            Ended::Graceful => {
                tokio::select! {
                    biased;
                    () = incarnation.over() => {}
                    () = services.close() => {}
                }
                let why = "asked to".to_owned();
                shared.trace.record(Event::NodeStopped {
                    node,
                    incarnation: incarnation.number,
                    why,
                });
                Some(self.over(incarnation))
            }
        }
    }

    /// Upgrades the node if its exit message asks for a newer release. Only a node that was downgraded or joined later may need that,
    /// because the cluster waits for all its members before it raises the state version.
    fn upgrade_if_needed(&self, why: &str, cluster: &Cluster) {
        if !why.contains(NEEDS_UPGRADE) {
            return;
        }
        let may_need_it = self.shared.token.is_some() || self.shared.now.lock().went_back;
        if !may_need_it {
            let what = format!("n{} was left behind: {why}", self.shared.id);
            cluster.monitor().fail(failure("upgrade", &what));
        }
        self.install(StateVersion::NEWEST);
    }

    /// Starts Raft from the node's disk. A node with a token joins the cluster first.
    async fn start(&self, incarnation: &Incarnation) -> Result<Consensus, Refusal> {
        let config = self.config(incarnation);
        if let Some(token) = &self.shared.token {
            let arrived = quorate_server::arrive(&config, token, |_| Ok(())).await;
            arrived.map_err(|error| Refusal {
                is_final: matches!(error, JoinError::Refused(_)),
                why: causes(&error),
            })?;
        }
        let started = quorate_raft::start(config).await;
        started.map_err(|error| {
            let why = causes(&error);
            let is_final = why.contains(NEEDS_REJOIN);
            Refusal { is_final, why }
        })
    }

    fn config(&self, incarnation: &Incarnation) -> ConsensusConfig {
        let mut config = self.shared.config.clone();
        let now = self.shared.now.lock();
        config.knows = now.version;
        if let Some(directory) = &now.directory {
            config.directory.clone_from(directory);
        }
        drop(now);
        config.files = Arc::new(self.shared.disk.mount(incarnation));
        self.shared.now.lock().files = Some(Arc::clone(&config.files));
        let (network, incarnation) = (self.shared.network.clone(), incarnation.clone());
        config.connect = Connect::new(move |address| network.wire(&incarnation, address));
        config
    }

    fn open(&self, incarnation: &Incarnation, consensus: Consensus) -> NodeServices {
        let services = self.serve(incarnation, &consensus);
        self.shared.now.lock().running = Some(Running {
            consensus,
            gateway: services.gateway(),
            stop: CancellationToken::new(),
        });
        services
    }

    fn serve(&self, incarnation: &Incarnation, consensus: &Consensus) -> NodeServices {
        let shared = &self.shared;
        let scope = ArnScope {
            region: "us-east-1".into(),
            account: "000000000000".into(),
        };
        let services = NodeServices::open_with(
            consensus.clone(),
            scope,
            shared.policy,
            Arc::new(Keychain::new([7; 32])),
            |_| {
                Arc::new(super::outside::Simulated::new(
                    shared
                        .cluster
                        .get()
                        .expect("`supervise` has set it")
                        .clone(),
                ))
            },
        );
        self.open_registry(incarnation, &services);
        shared
            .network
            .serve(&self.address(), incarnation, services.routes());
        services
    }

    /// The address at which other nodes and agents reach this node.
    fn address(&self) -> String {
        let mut members = self.shared.config.members.iter();
        let me = members.find(|member| member.node == self.shared.id);
        me.map(|member| member.peer_address.clone())
            .unwrap_or_default()
    }

    fn stop_token(&self) -> CancellationToken {
        let now = self.shared.now.lock();
        now.running
            .as_ref()
            .map(|running| running.stop.clone())
            .unwrap_or_default()
    }

    fn crashed(&self, incarnation: &Incarnation) -> End {
        let (node, number) = (self.shared.id, incarnation.number);
        self.shared.trace.record(Event::NodeCrashed {
            node,
            incarnation: number,
        });
        self.over(incarnation)
    }

    /// Ends an incarnation and removes it from the network.
    fn over(&self, incarnation: &Incarnation) -> End {
        incarnation.end();
        self.shared
            .network
            .stop_serving(&self.address(), incarnation);
        let mut now = self.shared.now.lock();
        (now.incarnation, now.running, now.registry) = (None, None, None);
        now.end.take().unwrap_or(End {
            loses_power: false,
            down: RESTART_DELAY,
        })
    }

    /// Handles a failed start. The node is retried after a transient disk error, but not if its disk has lost data.
    fn refused(
        &self,
        incarnation: &Incarnation,
        Refusal { is_final, why }: Refusal,
    ) -> Option<End> {
        let node = self.shared.id;
        self.shared.trace.record(Event::NodeStopped {
            node,
            incarnation: incarnation.number,
            why,
        });
        let end = self.over(incarnation);
        (!is_final).then_some(end)
    }
}

/// Checks the invariants whenever the node applies entries.
async fn check_on_apply(cluster: Cluster, incarnation: Incarnation, consensus: Consensus) {
    let mut applied = consensus.applied();
    loop {
        tokio::select! {
            biased;
            () = incarnation.over() => return,
            changed = applied.changed() => {
                if changed.is_err() {
                    return;
                }
                cluster.check();
            }
        }
    }
}
