//! Starts a Raft node: opens its storage, checks that it may vote, and joins or founds its cluster.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use parking_lot::Mutex;
use quorate_core::ids::StoreId;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::barrier::{self, Confirm};
use crate::config::ConsensusConfig;
use crate::leadership::{self, Leadership, StopReason};
use crate::liveness::Heartbeats;
use crate::membership::gate::Gate;
use crate::membership::watermarks::{PeerWatermarks, Watermarks};
use crate::membership::{Member, cluster_id, join, quorum, steps};
use crate::node::Consensus;
use crate::shared::{RaftThreads, Shared};
use crate::start_error::StartError;
use crate::state_machine::{Raft, ReplicatedState, View};
use crate::storage::disk::Disk;
use crate::storage::log_store::{self, LogStore, StoreConfig};
use crate::storage::snapshot::Snapshots;
use crate::storage::state_version;
use crate::submit::Submitter;
use crate::threads::Threads;
use crate::transport::{
    Address, AwaitedCommits, Calls, Channels, Greeting, Links, RecordedStores, forwarder,
};
use crate::types::LogId;
use crate::{divergence, proposals, tick, time};

/// Starts consensus on this node. It serves peers once [`Consensus::raft_service`] is mounted, and calls wait until there is a leader.
/// [`Consensus::stopped`] returns why it ends.
///
/// # Errors
/// If the settings are invalid or the storage is unusable. A known node that has an empty disk is detected later, by its peers.
pub async fn start(config: ConsensusConfig) -> Result<Consensus, StartError> {
    spawn_start(config)?
        .await
        .map_err(|error| StartError::Threads(io::Error::other(error)))?
}

/// The body of an `async fn` is compiled in every crate that awaits it. This function keeps openraft's code in this crate.
#[inline(never)]
fn spawn_start(
    config: ConsensusConfig,
) -> Result<tokio::task::JoinHandle<Result<Consensus, StartError>>, StartError> {
    let threads = threads(config.threads)?;
    let handle = threads.handle.clone();
    // Start on Raft's runtime, so that all tasks that Raft spawns run there.
    Ok(handle.spawn(start_on(config, threads)))
}

fn threads(wanted: Threads) -> Result<RaftThreads, StartError> {
    let Threads::Own(workers) = wanted else {
        return Ok(RaftThreads {
            handle: Handle::current(),
            own: Mutex::new(None),
        });
    };
    let runtime = Builder::new_multi_thread()
        .worker_threads(workers.max(1))
        .thread_name("raft")
        .enable_all()
        .build();
    let runtime = runtime.map_err(StartError::Threads)?;
    Ok(RaftThreads {
        handle: runtime.handle().clone(),
        own: Mutex::new(Some(runtime)),
    })
}

async fn start_on(config: ConsensusConfig, threads: RaftThreads) -> Result<Consensus, StartError> {
    let opened = Box::pin(open_raft(&config)).await?;
    let shared = Arc::new(wire_up(config, threads, opened));
    spawn_tasks(&shared).await?;
    Ok(Consensus { shared })
}

/// A newly opened Raft instance, with its storage and transport.
struct Opened {
    me: Member,
    address: Address,
    store_id: StoreId,
    raft: Raft,
    log: LogStore,
    peer_watermarks: PeerWatermarks,
    found: Watermarks,
    view: View,
    snapshots: Snapshots,
    heartbeats: Heartbeats,
    channels: Arc<Channels>,
    awaited: AwaitedCommits,
}

async fn open_raft(config: &ConsensusConfig) -> Result<Opened, StartError> {
    let me = config
        .me()
        .cloned()
        .ok_or(StartError::NotAMember(config.node))?;
    let (log, machine) = open(config).await?;
    // The value on disk wins over the settings.
    let cluster = log.identity().cluster_id.clone();
    let raft_config = config
        .for_raft(&cluster)
        .map_err(|error| StartError::Settings(error.into()))?;
    let found = Watermarks::on(&log).with_snapshot(machine.last());
    let peer_watermarks = PeerWatermarks::open(log.clone());
    let store_id = log.identity().store_id.parse::<StoreId>();
    let store_id = store_id.map_err(|error| StartError::Settings(error.into()))?;
    let (view, snapshots, heartbeats) = (machine.view(), machine.snapshots(), machine.heartbeats());
    let address = Address {
        cluster,
        node: me.node.0,
    };
    let greeting = Greeting {
        node: address.node,
        speaks: config.wire,
    };
    let channels = Arc::new(Channels::new(
        config.connect.clone(),
        greeting,
        RecordedStores::new(address.cluster.clone(), view.clone()),
    ));
    let disk = snapshots.disk().clone();
    let links = Links::new(address.clone(), Arc::clone(&channels), disk);
    let awaited = links.awaited();
    let raft = Raft::new(address.node, raft_config, links, log.clone(), machine).await;
    let raft = raft.map_err(|fatal| StartError::Raft(fatal.into()))?;
    Ok(Opened {
        me,
        address,
        store_id,
        raft,
        log,
        peer_watermarks,
        found,
        view,
        snapshots,
        heartbeats,
        channels,
        awaited,
    })
}

/// Spawns the tasks for proposals, read barriers and forwarding, and assembles the node's shared state.
fn wire_up(config: ConsensusConfig, threads: RaftThreads, opened: Opened) -> Shared {
    let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
    let (stopped, _) = watch::channel(None);
    let leadership = follow_leadership(&opened, &stopped, &stop, &tasks);
    let calls = peer_calls(&opened);
    let view = opened.view.clone();
    let clock = time::of_cluster(config.clock.clone(), move || view.state().now());
    let (proposer, proposing) = proposals::proposer(
        opened.raft.clone(),
        opened.view.clone(),
        clock.clone(),
        stop.clone(),
    );
    tasks.spawn(proposing);
    let (leaderless, _) = watch::channel(None);
    let (barriers, confirming) = barrier::barriers(
        Confirm {
            raft: opened.raft.clone(),
            log: opened.log.clone(),
            calls: calls.clone(),
            timeout: config.election.end,
        },
        leadership.clone(),
        leaderless.subscribe(),
        opened.view.clone(),
        stop.clone(),
    );
    tasks.spawn(confirming);
    let (proposal_forwarder, forwarding) =
        forwarder::start(calls.clone(), leadership.clone(), stop.clone());
    tasks.spawn(forwarding);
    Shared {
        started_at: config.clock.wall(),
        config,
        clock,
        me: opened.me,
        address: opened.address,
        store_id: opened.store_id,
        raft: opened.raft,
        log: opened.log,
        view: opened.view,
        snapshots: opened.snapshots,
        channels: opened.channels,
        awaited: opened.awaited,
        submitter: Submitter {
            proposer,
            calls,
            proposal_forwarder,
            leadership: leadership.clone(),
        },
        barriers,
        heartbeats: opened.heartbeats,
        gate: Gate::default(),
        peer_watermarks: opened.peer_watermarks,
        found: opened.found,
        admitted_by: Mutex::default(),
        last_leader_contact: Mutex::new(Instant::now()),
        changing_membership: tokio::sync::Mutex::default(),
        leadership,
        stopped,
        leaderless,
        stop,
        tasks,
        threads,
    }
}

/// Spawns the task that publishes who leads, and why Raft has stopped.
fn follow_leadership(
    opened: &Opened,
    stopped: &watch::Sender<Option<StopReason>>,
    stop: &CancellationToken,
    tasks: &TaskTracker,
) -> watch::Receiver<Leadership> {
    let (leads, leadership) = watch::channel(Leadership::default());
    let following = leadership::follow(
        opened.raft.metrics(),
        opened.log.fatal(),
        leads,
        opened.heartbeats.clone(),
        stopped.clone(),
        stop.clone(),
    );
    tasks.spawn(following);
    leadership
}

fn peer_calls(opened: &Opened) -> Calls {
    Calls {
        from: opened.address.clone(),
        peer_address: opened.me.peer_address.clone(),
        channels: Arc::clone(&opened.channels),
    }
}

/// Opens the log and the snapshots, and checks that no entries are missing between them.
pub(crate) async fn open(
    config: &ConsensusConfig,
) -> Result<(LogStore, ReplicatedState), StartError> {
    let disk = Disk {
        files: Arc::clone(&config.files),
        threads: config.threads,
    };
    let (opening, config) = (disk.clone(), config.clone());
    let opened = disk.spawn_blocking(move || {
        // Only a new directory uses this random id. An existing directory keeps its id.
        let store_id = StoreId::from_u128(crate::entropy::number()).to_string();
        let log = log_store::open(&StoreConfig {
            disk: opening.clone(),
            dir: config.directory.clone(),
            engine: config.engine,
            cluster_id: cluster_id(&config, crate::entropy::number()),
            node: config.node.0,
            store_id,
        })?;
        state_version::check(&log, config.knows)?;
        divergence::check(&log)?;
        let machine = ReplicatedState::open(&config, opening, log.clone())?;
        Ok::<_, StartError>((log, machine))
    });
    let (mut log, machine) = opened.await.map_err(StartError::Threads)??;
    let log_state = log
        .get_log_state()
        .await
        .map_err(|error| StartError::Raft(error.into()))?;
    if let Some(snapshot) = machine.last() {
        let caught_up = log.catch_up_with(snapshot).await;
        caught_up.map_err(|error| StartError::Raft(error.into()))?;
    }
    let index = |id: LogId| id.index();
    match (
        log_state.last_purged_log_id.map(index),
        machine.last().map(index),
    ) {
        (Some(promised), found) if found.is_none_or(|found| found < promised) => {
            Err(StartError::SnapshotLost { promised, found })
        }
        _ => Ok((log, machine)),
    }
}

/// Spawns the tasks that join the cluster and run the periodic checks.
async fn spawn_tasks(shared: &Arc<Shared>) -> Result<(), StartError> {
    let is_initialized = shared.raft.is_initialized().await;
    let is_initialized = is_initialized.map_err(|fatal| StartError::Raft(fatal.into()))?;
    let is_initialized = is_initialized || !shared.log.identity().hosts.is_empty();
    let others = others(shared).await?;
    let joining = Arc::clone(shared);
    shared.tasks.spawn(async move {
        let joined = joining
            .stop
            .run_until_cancelled(Box::pin(join::join(&joining, is_initialized, others)))
            .await;
        if let Some(Err(reason)) = joined {
            tracing::error!(%reason, "this node cannot join consensus");
            joining.stopped.send_replace(Some(reason));
        }
    });
    spawn(shared, |it| async move { steps::follow_records(&it).await });
    spawn(shared, |it| async move { tick::run(&it).await });
    spawn(shared, |it| async move { quorum::watch(&it).await });
    spawn(shared, |it| async move {
        it.peer_watermarks.save_periodically().await;
    });
    spawn(shared, |it| async move { divergence::compare(&it).await });
    Ok(())
}

/// Runs `work` in a task of its own until the node shuts down.
fn spawn<F>(shared: &Arc<Shared>, work: impl FnOnce(Arc<Shared>) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let work = work(Arc::clone(shared));
    shared
        .tasks
        .spawn(shared.stop.clone().run_until_cancelled_owned(work));
}

/// Returns this node's peers from the first source that has members: the stored membership, the nodes that admitted it, or the
/// configured founders. If the settings give a peer a different address, both addresses are returned.
async fn others(shared: &Shared) -> Result<Vec<Member>, StartError> {
    let known = shared.raft.with_raft_state(|state| {
        let membership = state.membership_state.effective().membership().clone();
        let members = membership.nodes();
        members
            .map(|(node, member)| Member::of(*node, member))
            .collect::<Vec<_>>()
    });
    let mut members = known
        .await
        .map_err(|fatal| StartError::Raft(fatal.into()))?;
    check_own_address(shared, &members)?;
    if members.is_empty() {
        members.clone_from(&shared.log.identity().hosts);
    }
    let founders = &shared.config.members;
    if members.is_empty() {
        members.clone_from(founders);
    }
    let elsewhere = |founder: &&Member| {
        let mut known = members.iter().filter(|member| member.node == founder.node);
        known.any(|member| member.peer_address != founder.peer_address)
    };
    let elsewhere: Vec<Member> = founders.iter().filter(elsewhere).cloned().collect();
    members.extend(elsewhere);
    members.retain(|member| member.node != shared.me.node);
    Ok(members)
}

/// Rejects an unintended move to a loopback address. That happens when the settings are reset, for example by purging the package.
fn check_own_address(shared: &Shared, members: &[Member]) -> Result<(), StartError> {
    let is_local = |address: &str| {
        address.starts_with("localhost:")
            || address
                .parse::<SocketAddr>()
                .is_ok_and(|it| it.ip().is_loopback() || it.ip().is_unspecified())
    };
    let me = &shared.me;
    for known in members
        .iter()
        .filter(|it| it.node == me.node && !shared.config.is_address_explicit)
    {
        if is_local(&me.peer_address) && !is_local(&known.peer_address) {
            return Err(StartError::Unreachable {
                recorded: known.peer_address.clone(),
                new: me.peer_address.clone(),
            });
        }
    }
    Ok(())
}
