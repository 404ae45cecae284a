//! Keeps one node alive: starts it with what its disk holds, notices its end, however it comes, and starts it again.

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

use super::breach;
use super::cluster::Cluster;
use crate::moment::NodeView;
use crate::plan::Plan;
use crate::trace::{Event, Trace};
use crate::world::clocks::WallClock;
use crate::world::files::{Disk, Image};
use crate::world::network::Network;
use crate::world::{Life, Place};

/// How long it takes until a node that ended by itself is started again, by whatever supervises it.
const SUPERVISED: Duration = Duration::from_secs(1);
/// How often nodes compare their states.
const DIGEST_EVERY: Duration = Duration::from_secs(7);
/// What a node says that meets what its program does not know.
const ADVICE: &str = "start this node with the program that the other nodes run";
/// And what one says that must not go on with its disk.
const SPOILT: &str = "join the cluster again with a NEW node id";
/// Where a node keeps all it has.
const DIRECTORY: &str = "/quorate/consensus";

/// One node, whether it runs or not. Clones are the same node.
#[derive(Clone)]
pub(super) struct Node {
    shared: Arc<Shared>,
}

struct Shared {
    id: NodeId,
    /// What lets it in, if it did not found the cluster.
    token: Option<Token>,
    config: ConsensusConfig,
    policy: Policy,
    /// Set when it is first started.
    cluster: std::sync::OnceLock<Cluster>,
    disk: Disk,
    clock: WallClock,
    network: Network,
    trace: Trace,
    now: Mutex<Now>,
    /// From now on it is started without delay.
    recovered: CancellationToken,
    /// It may be started again.
    released: Notify,
}

/// What is the case now.
#[derive(Default)]
struct Now {
    lives: u32,
    life: Option<Life>,
    running: Option<Running>,
    /// What the program knows that is started next, and whether there ever was one here that knew more.
    program: StateVersion,
    went_back: bool,
    /// How the present life is to end, once somebody has decided that.
    end: Option<End>,
    /// It does not come back: it has no part in the cluster any more.
    is_gone: bool,
    /// It is not started: somebody looks into its disk.
    is_held: bool,
    /// Where it keeps all it has, if not in [`DIRECTORY`].
    directory: Option<PathBuf>,
    /// The term and the end of the log that it had, where its disk may hold less now.
    had: Option<(u64, u64)>,
    /// The disk as the present life has mounted it.
    files: Option<Arc<dyn quorate_raft::files::Files>>,
    registry: Option<Arc<quorate_server::registry::Registry>>,
}

struct Running {
    consensus: Consensus,
    gateway: Gateway,
    /// Asks the keeper to stop the node in order.
    stop: CancellationToken,
}

/// How a life ends, and when the next begins.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) loses_power: bool,
    pub(super) down: Duration,
}

/// Why the keeper stopped waiting.
enum Ended {
    /// The life is over: power, or a kill.
    Crash,
    /// It stopped by itself.
    ByItself(StopReason),
    /// It was asked to stop.
    InOrder,
}

impl Node {
    /// A node on a new disk: one of the `members` that found the cluster, or one that comes later with a token.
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
        // Several in each world: the usual time is longer than worlds are.
        config.digest_every = DIGEST_EVERY;
        let policy = Policy {
            silent_after_ms: plan.lost_after_ms / 2,
            lost_after_ms: plan.lost_after_ms,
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
            now: Mutex::new(Now {
                program: StateVersion::CURRENT,
                ..Now::default()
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

    /// Its consensus, while it runs.
    pub(super) fn consensus(&self) -> Option<Consensus> {
        let now = self.shared.now.lock();
        now.running
            .as_ref()
            .map(|running| running.consensus.clone())
    }

    /// Where clients' calls go, while it runs.
    pub(super) fn way_in(&self) -> Option<(Life, Gateway)> {
        let now = self.shared.now.lock();
        let running = now.running.as_ref()?;
        Some((now.life.clone()?, running.gateway.clone()))
    }

    /// What the program there knows.
    pub(super) fn program(&self) -> StateVersion {
        self.shared.now.lock().program
    }

    /// Puts another program in place, which runs from the next start on.
    pub(super) fn install(&self, program: StateVersion) {
        let mut now = self.shared.now.lock();
        now.went_back = program < now.program || now.went_back && program == now.program;
        now.program = program;
    }

    /// Whether it has left for good.
    pub(super) fn is_gone(&self) -> bool {
        self.shared.now.lock().is_gone
    }

    /// Whether both are the same node.
    pub(super) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// What an operator needs who looks into its disk while it is down.
    pub(super) fn look_into(&self) -> ConsensusConfig {
        self.config(&self.begin())
    }

    /// The machine is lost with all that is on it.
    pub(super) fn abandon(&self) {
        self.shared.now.lock().is_gone = true;
    }

    /// What the node has is in another directory from its next start on.
    pub(super) fn move_to(&self, directory: PathBuf) {
        self.shared.now.lock().directory = Some(directory);
    }

    /// Ends the present life, and lets no other begin until [`Node::release`].
    pub(super) fn hold(&self) {
        self.shared.now.lock().is_held = true;
        self.crash(End {
            loses_power: false,
            down: Duration::ZERO,
        });
    }

    /// Whether it is held and does not run.
    pub(super) fn is_down(&self) -> bool {
        let now = self.shared.now.lock();
        now.is_held && now.life.is_none()
    }

    /// Its disk is another from now on, and may hold less than it `had`: a term, and a log up to there.
    pub(super) fn put_back(&self, image: Image, had: (u64, u64)) {
        self.shared.disk.put_back(image);
        self.shared.now.lock().had = Some(had);
    }

    /// It is started as ever.
    pub(super) fn release(&self) {
        self.shared.now.lock().is_held = false;
        self.shared.released.notify_one();
    }

    /// What promises see of it, while it runs. One whose disk holds less than it had is not to be seen before it has as much again: either the others bring
    /// it up, or they refuse it.
    pub(super) fn view(&self) -> Option<NodeView> {
        let mut now = self.shared.now.lock();
        let running = now.running.as_ref()?;
        if now.life.as_ref()?.is_over() {
            return None;
        }
        let view = NodeView {
            life: now.lives,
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

    /// Ends the present life without notice, if there is one.
    pub(super) fn crash(&self, end: End) {
        let mut now = self.shared.now.lock();
        if let Some(life) = now.life.clone().filter(|life| !life.is_over()) {
            now.end = Some(end);
            life.end();
        }
    }

    /// Says how the present life ends, should something else end it.
    pub(super) fn prepare(&self, end: End) {
        self.shared.now.lock().end = Some(end);
    }

    /// Stops the node in order; it is started again after that.
    pub(super) fn restart(&self, down: Duration) {
        let mut now = self.shared.now.lock();
        // One that is still starting has nothing to stop in order.
        match (&now.running, &now.life) {
            (Some(running), _) => running.stop.cancel(),
            (None, Some(life)) => life.end(),
            (None, None) => return,
        }
        now.end = Some(End {
            loses_power: false,
            down,
        });
    }

    /// Nothing is wrong with it any more, and it is started at once if it is down.
    pub(super) fn recover(&self) {
        self.shared.disk.repair();
        self.shared.clock.set_right();
        self.shared.recovered.cancel();
        self.release();
    }

    /// Keeps the node alive until the run ends, or until it may not come back.
    pub(super) async fn keep(self, cluster: Cluster) {
        self.shared.cluster.get_or_init(|| cluster.clone());
        while !self.is_gone() {
            let life = self.begin();
            let end = match self.live(&life, &cluster).await {
                Some(end) => end,
                None => {
                    self.shared.now.lock().is_gone = true;
                    return;
                }
            };
            if end.loses_power {
                self.shared.disk.lose_power();
            }
            let down = sleep(end.down);
            tokio::select! {
                // A node that cannot start is not tried again without a pause either.
                () = self.shared.recovered.cancelled() => sleep(SUPERVISED.min(end.down)).await,
                () = down => {}
            }
            while self.shared.now.lock().is_held {
                self.shared.released.notified().await;
            }
        }
    }

    fn begin(&self) -> Life {
        let mut now = self.shared.now.lock();
        now.lives += 1;
        now.end = None;
        let life = Life::begin(Place::Node(self.shared.id.0), now.lives);
        now.life = Some(life.clone());
        life
    }

    /// One life from its start to its end; nothing if it must stay the last.
    async fn live(&self, life: &Life, cluster: &Cluster) -> Option<End> {
        let (shared, node) = (&self.shared, self.shared.id);
        let started = tokio::select! {
            biased;
            () = life.over() => None,
            started = self.start(life) => Some(started),
        };
        let consensus = match started {
            Some(Ok(consensus)) => consensus,
            Some(Err(failure)) if !life.is_over() => {
                self.heed(&failure.why, cluster);
                return self.refused(life, failure);
            }
            Some(Err(_)) | None => return Some(self.crashed(life)),
        };
        let rooms = self.open(life, consensus.clone());
        shared.trace.tell(Event::NodeStarted {
            node,
            life: life.number,
        });
        cluster.look();
        tokio::spawn(follow(cluster.clone(), life.clone(), consensus.clone()));
        let stop = self.stop_token();
        let ended = tokio::select! {
            biased;
            () = life.over() => Ended::Crash,
            reason = consensus.stopped() => Ended::ByItself(reason),
            () = stop.cancelled() => Ended::InOrder,
        };
        match ended {
            Ended::Crash => {
                let end = self.crashed(life);
                // Cut off from disk and network, what is left of it comes to its end without effect on anybody.
                tokio::spawn(rooms.close());
                Some(end)
            }
            Ended::ByItself(reason) => {
                let why = reason.to_string();
                if matches!(reason, StopReason::Overruled(_)) {
                    cluster.looking().tell(breach("durability", &why));
                }
                self.heed(&why, cluster);
                shared.trace.tell(Event::NodeStopped {
                    node,
                    life: life.number,
                    why,
                });
                let end = self.over(life);
                tokio::spawn(rooms.close());
                may_return(&reason).then_some(end)
            }
            Ended::InOrder => {
                tokio::select! {
                    biased;
                    () = life.over() => {}
                    () = rooms.close() => {}
                }
                let why = "asked to".to_owned();
                shared.trace.tell(Event::NodeStopped {
                    node,
                    life: life.number,
                    why,
                });
                Some(self.over(life))
            }
        }
    }

    /// Does what a node's last words ask for. A newer program is what only those may need that went back to an older one, or came with it: the others
    /// wait for everybody.
    fn heed(&self, why: &str, cluster: &Cluster) {
        if !why.contains(ADVICE) {
            return;
        }
        let may_need_it = self.shared.token.is_some() || self.shared.now.lock().went_back;
        if !may_need_it {
            let what = format!("n{} was left behind: {why}", self.shared.id);
            cluster.looking().tell(breach("upgrade", &what));
        }
        self.install(StateVersion::NEWEST);
    }

    /// Starts what its disk holds; a node that comes with a token is let in before that.
    async fn start(&self, life: &Life) -> Result<Consensus, Refusal> {
        let config = self.config(life);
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
            let is_final = why.contains(SPOILT);
            Refusal { is_final, why }
        })
    }

    fn config(&self, life: &Life) -> ConsensusConfig {
        let mut config = self.shared.config.clone();
        let now = self.shared.now.lock();
        config.knows = now.program;
        if let Some(directory) = &now.directory {
            config.directory.clone_from(directory);
        }
        drop(now);
        config.files = Arc::new(self.shared.disk.mount(life));
        self.shared.now.lock().files = Some(Arc::clone(&config.files));
        let (network, life) = (self.shared.network.clone(), life.clone());
        config.connect = Connect::new(move |address| network.wire(&life, address));
        config
    }

    fn open(&self, life: &Life, consensus: Consensus) -> NodeServices {
        let services = self.serve(life, &consensus);
        self.shared.now.lock().running = Some(Running {
            consensus,
            gateway: services.gateway(),
            stop: CancellationToken::new(),
        });
        services
    }

    fn serve(&self, life: &Life, consensus: &Consensus) -> NodeServices {
        let shared = &self.shared;
        let realm = ArnScope {
            region: "us-east-1".into(),
            account: "000000000000".into(),
        };
        let rooms = NodeServices::open_with(
            consensus.clone(),
            realm,
            shared.policy,
            Arc::new(Keychain::new([7; 32])),
            |_| {
                Arc::new(super::outside::Simulated::new(
                    shared.cluster.get().expect("`keep` has set it").clone(),
                ))
            },
        );
        self.open_registry(life, &rooms);
        shared.network.serve(&self.address(), life, rooms.routes());
        rooms
    }

    /// Where other nodes and agents reach it.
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

    fn crashed(&self, life: &Life) -> End {
        let (node, life_number) = (self.shared.id, life.number);
        self.shared.trace.tell(Event::NodeCrashed {
            node,
            life: life_number,
        });
        self.over(life)
    }

    /// A life is over: nothing of it is to be seen any more.
    fn over(&self, life: &Life) -> End {
        life.end();
        self.shared.network.vanish(&self.address(), life);
        let mut now = self.shared.now.lock();
        (now.life, now.running, now.registry) = (None, None, None);
        now.end.take().unwrap_or(End {
            loses_power: false,
            down: SUPERVISED,
        })
    }

    /// It did not even start. A disk that failed may be better next time; a disk that holds too little will not.
    fn refused(&self, life: &Life, Refusal { is_final, why }: Refusal) -> Option<End> {
        let node = self.shared.id;
        self.shared.trace.tell(Event::NodeStopped {
            node,
            life: life.number,
            why,
        });
        let end = self.over(life);
        (!is_final).then_some(end)
    }
}

/// Why a node did not start.
struct Refusal {
    /// The others do not let it in, and never will, or its disk is not fit for it.
    is_final: bool,
    why: String,
}

/// Whether a node that stopped for this reason is started again. One that the others refuse stays out, and so does one that was replaced.
fn may_return(reason: &StopReason) -> bool {
    !matches!(
        reason,
        StopReason::Refused(_) | StopReason::Copy(_) | StopReason::Removed(_)
    )
}

/// An error with everything behind it, in one line.
fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// Looks whenever the node has applied something.
async fn follow(cluster: Cluster, life: Life, consensus: Consensus) {
    let mut applied = consensus.applied();
    loop {
        tokio::select! {
            biased;
            () = life.over() => return,
            changed = applied.changed() => {
                if changed.is_err() {
                    return;
                }
                cluster.look();
            }
        }
    }
}
