//! A node's logs, metrics and exec sessions, all outside Raft.
//!
//! Each block of logs is on two nodes, and every node has every metric. A read asks all nodes and merges what they hold. Agents and other nodes
//! call in on connections of their own, and the work runs outside Raft's runtime.

mod agents;
mod ingest;
mod local;
mod metric_file;
mod metrics;
mod peers;
mod repair;
mod sessions;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use quorate_core::ArnScope;
use quorate_core::ids::InstanceId;
use quorate_logstore::Store;
use quorate_proto::monitoring::InstanceUsage;
use quorate_proto::monitoring::agent_monitoring_server::AgentMonitoringServer;
use quorate_proto::monitoring::node_monitoring_server::NodeMonitoringServer;
use quorate_proto::monitoring::{NodeReply, SeriesQuery, SeriesRange, node_request};
use quorate_raft::{Connect, Consensus, Wire};
use quorate_services::cloudwatch::{Points, SeriesStore};
use quorate_services::keychain::Keychain;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;
use tonic::{Response, Status};

pub(crate) use self::peers::AllNodes;
pub(crate) use self::sessions::Session;

/// The largest message between nodes is the list of a large group's streams.
const NODE_MESSAGE_BYTES: usize = 64 << 20;
/// Calls to the log store at once. Each takes a thread, and a slow disk must not take them all.
const SCANS_AT_ONCE: usize = 4;
const APPENDS_AT_ONCE: usize = 2;
const API_CALLS_AT_ONCE: usize = 64;

/// The settings of logs and metrics.
pub(crate) struct MonitoringSettings {
    pub(crate) directory: PathBuf,
    pub(crate) limit_bytes: u64,
    /// Where the audit log is.
    pub(crate) data_dir: PathBuf,
    pub(crate) arn_scope: ArnScope,
    pub(crate) keychain: Arc<Keychain>,
    pub(crate) key_file: PathBuf,
    pub(crate) connect: Connect,
}

/// This node's log store, metric series and exec sessions.
pub struct Monitor {
    consensus: Consensus,
    settings: MonitoringSettings,
    runtime: Handle,
    /// Cancelled when the node closes its last listener.
    stop: CancellationToken,
    /// The log store. It is set once its index has been read in the background, so that it does not delay the node's start.
    store: OnceLock<Store>,
    scans: Arc<Semaphore>,
    appends: Arc<Semaphore>,
    pub(crate) api_calls: Arc<Semaphore>,
    destinations: Mutex<ingest::Destinations>,
    /// The next sequence number for `PutLogEvents`.
    next_seq: AtomicU64,
    series: RwLock<SeriesStore>,
    /// Points that the other nodes do not have yet.
    unsent: Mutex<Points>,
    /// When series were last copied from another node. The copy may include points that are still on their way.
    restored_at: Mutex<Option<tokio::time::Instant>>,
    /// True from the start until another node's series are completely copied, or all attempts have failed.
    is_restoring: AtomicBool,
    /// Until this is set, writing the file of metrics would lose its content.
    is_metric_file_loaded: AtomicBool,
    /// Held while that file is written.
    metric_file_turn: Mutex<()>,
    /// The newest report of each agent that reports here.
    usage: Mutex<BTreeMap<InstanceId, InstanceUsage>>,
    /// The connections to other nodes, by peer address.
    wires: Mutex<BTreeMap<String, Wire>>,
    suspects: Mutex<peers::Suspects>,
    sessions: sessions::Registry,
}

impl Monitor {
    /// Creates the monitor. Its work will run on the caller's runtime.
    pub(crate) fn new(
        consensus: Consensus,
        settings: MonitoringSettings,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus,
            settings,
            runtime: Handle::current(),
            stop,
            store: OnceLock::new(),
            scans: Arc::new(Semaphore::new(SCANS_AT_ONCE)),
            appends: Arc::new(Semaphore::new(APPENDS_AT_ONCE)),
            api_calls: Arc::new(Semaphore::new(API_CALLS_AT_ONCE)),
            destinations: Mutex::default(),
            next_seq: AtomicU64::new(0),
            series: RwLock::default(),
            unsent: Mutex::default(),
            restored_at: Mutex::default(),
            is_restoring: AtomicBool::new(true),
            is_metric_file_loaded: AtomicBool::new(false),
            metric_file_turn: Mutex::default(),
            usage: Mutex::default(),
            wires: Mutex::default(),
            suspects: Mutex::default(),
            sessions: sessions::Registry::default(),
        })
    }

    /// Adds the monitoring services for nodes and agents to `routes`.
    pub(crate) fn routes(self: &Arc<Self>, routes: Routes) -> Routes {
        let nodes = NodeMonitoringServer::new(local::NodeService(Arc::clone(self)))
            .max_decoding_message_size(NODE_MESSAGE_BYTES);
        routes
            .add_service(nodes)
            .add_service(AgentMonitoringServer::new(agents::AgentService(
                Arc::clone(self),
            )))
    }

    /// Runs the background work until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(
            self.maintain_store(),
            self.repair_copies(),
            self.share_points(),
            self.keep_metric_file(),
            self.sample_state()
        );
    }

    /// Reads the samples in `ranges` from every node.
    pub(crate) async fn read_series(self: &Arc<Self>, ranges: Vec<SeriesRange>) -> Vec<NodeReply> {
        self.ask_all(&node_request::Kind::Series(SeriesQuery {
            ranges,
            ..SeriesQuery::default()
        }))
        .await
        .replies
    }

    /// Runs `work` until the node stops.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime
            .spawn(self.stop.clone().run_until_cancelled_owned(work));
    }

    /// Moves an RPC's `work` off Raft's runtime, where RPCs arrive.
    async fn outside_raft<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        AbortOnDropHandle::new(self.runtime.spawn(work))
            .await
            .map_err(unavailable)?
            .map(Response::new)
    }

    fn now_ms(&self) -> i64 {
        self.consensus.clock().wall().0 as i64
    }
}

fn unavailable(why: impl std::fmt::Display) -> Status {
    Status::unavailable(why.to_string())
}
