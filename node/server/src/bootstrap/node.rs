//! Runs a node: opens its resources, serves its listeners, and shuts everything down in order.

use std::collections::BTreeMap;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_core::history::HistoryLimits;
use quorate_core::ids::NodeId;
use quorate_pki::Trust;
use quorate_raft::{Consensus, ConsensusConfig, Member, StartError, StopReason, StoreIdentity};
use quorate_services::keychain::{KeyFileError, Keychain, remove_secret};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::ServerError;
use crate::backups::disaster::alarm;
use crate::backups::scheduled::{self, Schedule};
use crate::bootstrap::joining;
use crate::bootstrap::listeners::{self, BeginError, Listeners};
use crate::bootstrap::services::NodeServices;
use crate::bootstrap::{first_key, founding, members_file, own_address};
use crate::config::{Config, ConfigError, Token};
use crate::controllers;
use crate::files::Fs;
use crate::gateway::Gateway;
use crate::http::health::{self, Check, Checks};
use crate::http::{self, Handlers, HttpConfig};
use crate::monitoring::{self, Monitor};
use crate::security::{self, ApiIdentity, AuditLog, Security, store};
use crate::telemetry::Metrics;

/// A node reports that it is not ready if more committed entries than this are unapplied, because such a node serves reads late.
const LAG_READY_MAX: u64 = 5_000;
/// Where the logs of tasks are.
const LOGS: &str = "logs";
/// How often a node checks that it is alive, unless systemd's timeout asks for more.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(5);
/// How long the peer and health listeners may take to finish their requests at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs a node until `stop` is cancelled, and then shuts it down gracefully. The node stops accepting calls, finishes the calls
/// in progress, disconnects its agents, transfers leadership, and closes the log.
///
/// `notify_alive` feeds a watchdog. It is called once the node serves, and then periodically while Raft's loop responds. If the
/// calls stop, the node hangs.
///
/// A node that follows its machine's address closes and opens again when that address changes.
pub async fn run(
    mut config: Config,
    stop: CancellationToken,
    mut notify_alive: impl FnMut(),
) -> Result<(), ServerError> {
    config.check()?;
    listeners::open_many_files();
    listeners::prepare_directory(&config.data_dir)?;
    let metrics = Metrics::start()?;
    if let Some(address) = own_address::foreign_address(&config) {
        tracing::warn!(%address, "the settings give this node an address that the machine does not have. Unless the node is behind NAT, run: quorate doctor");
    }
    if crate::heartbeats::is_too_short(config.policy().lost_after_ms) {
        tracing::warn!(
            "lost-after is below 5s, so one late heartbeat can get a healthy machine's tasks replaced. Raise the setting, or remove it"
        );
    }
    while !stop.is_cancelled() {
        Box::pin(run_at_one_address(
            config.clone(),
            metrics.clone(),
            &stop,
            &mut notify_alive,
        ))
        .await?;
        config.init = false;
    }
    Ok(())
}

async fn run_at_one_address(
    config: Config,
    metrics: Metrics,
    stop: &CancellationToken,
    notify_alive: &mut impl FnMut(),
) -> Result<(), ServerError> {
    let follows_address = own_address::is_followed(&config);
    let is_address_explicit = config.advertise.is_some() || !config.nodes.0.is_empty();
    let listeners = Listeners::bind(&config)?;
    let Some((config, initialized)) = stop
        .run_until_cancelled(identify(config))
        .await
        .transpose()?
    else {
        return Ok(());
    };
    let mut consensus_config = consensus_config(&config, initialized.as_ref())?;
    consensus_config.is_address_explicit = is_address_explicit;
    let node_id = consensus_config.node;
    let first = consensus_config.members.iter().map(|member| member.node);
    // An admitted node was given the key file.
    let is_founder = initialized
        .as_ref()
        .is_none_or(|known| known.hosts.is_empty());
    // An initialized node already had a key file. A new key file would decrypt nothing, and would lock out the nodes that have the right key.
    let is_initialized = initialized.as_ref().is_some_and(|known| known.initialized);
    let is_first = is_founder && !is_initialized && first.min() == Some(node_id);
    let makes_key_file = is_first && !config.key_file().exists();
    let keychain = Arc::new(keychain(&config, is_first)?);
    let security = security(&config, node_id.0, &keychain)?;
    consensus_config.connect = security.connect();
    let blob_settings = config.blob_settings(security.connect_bulk())?;
    let consensus = quorate_raft::start(consensus_config).await?;
    security.follow(&consensus);
    tracing::info!(node = node_id.0, api = %config.api, peer = %config.peer, health = %config.health, "node started");
    let services = NodeServices::open_with(
        consensus,
        config.arn_scope(),
        config.policy(),
        Arc::clone(&keychain),
        |executor| {
            executor.tls_names.get_or_init(|| config.tls_name.clone());
            Arc::new(controllers::RealOutside {
                executor: executor.clone(),
                keychain: Arc::clone(&keychain),
                groups: config.scaling_groups.clone(),
                health_port: config.health.port(),
                adviser: controllers::acme::Adviser::default(),
            })
        },
    );
    services.open_registry(blob_settings);
    let node = Node::open(&config, services, listeners, metrics, &keychain, security);
    let ended = tokio::select! {
        () = stop.cancelled() => None,
        address = own_address::changed(&config), if follows_address => {
            tracing::warn!(%address, "this machine has a new address; the node restarts at that address");
            None
        }
        reason = node.services.consensus().stopped() => Some(reason),
        never = feed_watchdog(node.services.consensus(), notify_alive) => match never {},
    };
    let has_founded = node.services.consensus().status().last_index > 0;
    node.close().await;
    if makes_key_file && !has_founded && matches!(ended, Some(StopReason::Refused(_))) {
        // The new key file has encrypted nothing. If it stayed, a later join would fail after using up its token.
        let _ = remove_secret(&config.key_file());
    }
    tracing::info!(node = node_id.0, "node stopped");
    ended.map_or(Ok(()), |reason| Err(ServerError::Stopped(reason)))
}

/// Reads this node's identity from the data directory, or joins with the token to get an identity. The identity is `None` for a
/// node that founds a cluster.
async fn identify(mut config: Config) -> Result<(Config, Option<StoreIdentity>), ServerError> {
    let directory = config.consensus_dir();
    let identity = || quorate_raft::identity(&Fs, &directory).map_err(StartError::from);
    let mut initialized = identity()?;
    if let Some(known) = initialized
        .as_ref()
        .filter(|known| is_other(&config, known))
    {
        return Err(ServerError::AlreadyInitialized {
            directory: config.data_dir.clone(),
            node: known.node,
            cluster_id: known.cluster_id.clone(),
        });
    }
    let is_prepared = config.data_dir.join(founding::MARKER).exists();
    if initialized.is_none() {
        config.init |= is_prepared;
    }
    let founds = config.init || !config.nodes.0.is_empty();
    if initialized.is_none() && !founds && config.join.is_none() {
        return Err(ServerError::NotConfigured {
            directory: config.data_dir,
        });
    }
    if initialized.is_none() && !is_prepared {
        store::remove(&config.data_dir).map_err(|source| BeginError::DataDirectory {
            path: config.data_dir.clone(),
            source,
        })?;
    }
    let hosts = match (&config.join, &initialized) {
        (Some(token), _) => token.hosts.clone(),
        (None, Some(known)) => known
            .hosts
            .iter()
            .map(|host| host.peer_address.clone())
            .collect(),
        (None, None) => Vec::new(),
    };
    if own_address::is_followed(&config) {
        config.advertise = own_address::at_start(&config, &hosts);
    }
    if let Some(token) = config.join.as_ref().filter(|_| initialized.is_none()) {
        joining::join(&config, token, &directory, Trust::Anyone).await?;
        initialized = identity()?;
    }
    Ok((config, initialized))
}

fn security(
    config: &Config,
    node: u64,
    keychain: &Arc<Keychain>,
) -> Result<Arc<Security>, ConfigError> {
    let api = match (&config.tls_cert, &config.tls_key) {
        (Some(chain), Some(key)) => ApiIdentity::Files([chain.clone(), key.clone()]),
        _ => ApiIdentity::Names(config.api_names(node)),
    };
    let audit = AuditLog::new(&config.data_dir, config.audit_mib);
    Security::open(
        config.data_dir.clone(),
        node,
        Arc::clone(keychain),
        api,
        audit,
    )
    .map_err(|(key, why)| ConfigError { key, why })
}

/// Whether the settings contradict the identity of an initialized node. The token that it joined with may stay in them.
fn is_other(config: &Config, known: &StoreIdentity) -> bool {
    let is_same = |token: &Token| token.node == known.node && token.cluster_id == known.cluster_id;
    config.init || config.join.as_ref().is_some_and(|token| !is_same(token))
}

/// Calls `notify_alive` periodically, as long as Raft responds.
async fn feed_watchdog(consensus: &Consensus, mut notify_alive: impl FnMut()) -> ! {
    let limit = std::env::var("WATCHDOG_USEC")
        .ok()
        .and_then(|it| it.parse::<std::num::NonZeroU64>().ok());
    let mut ticks = interval(limit.map_or(WATCHDOG_INTERVAL, |it| {
        WATCHDOG_INTERVAL.min(Duration::from_micros(it.get()) / 4)
    }));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if consensus.answers().await {
            notify_alive();
        }
    }
}

/// The running parts of a node, in the order in which they shut down.
struct Node {
    /// Ends the API listener; calls under way are finished.
    api_stop: CancellationToken,
    api: TaskTracker,
    services: NodeServices,
    security: Arc<Security>,
    monitor: Arc<Monitor>,
    /// Ends the peer listener and the health listener.
    last_stop: CancellationToken,
    last: TaskTracker,
}

impl Node {
    fn open(
        config: &Config,
        services: NodeServices,
        listeners: Listeners,
        metrics: Metrics,
        keychain: &Arc<Keychain>,
        security: Arc<Security>,
    ) -> Self {
        let directory = config.data_dir.join(LOGS);
        let settings = monitoring::MonitoringSettings {
            directory,
            limit_bytes: config.logs_mib << 20,
            data_dir: config.data_dir.clone(),
            key_file: config.key_file(),
            arn_scope: config.arn_scope(),
            keychain: Arc::clone(keychain),
            connect: security.connect(),
        };
        let last_stop = CancellationToken::new();
        let monitor = Monitor::new(services.consensus().clone(), settings, last_stop.clone());
        services
            .gateway()
            .attach(Arc::clone(&security), Arc::clone(&monitor));
        let node = Self {
            api_stop: CancellationToken::new(),
            monitor,
            api: TaskTracker::new(),
            services,
            security,
            last_stop,
            last: TaskTracker::new(),
        };
        node.serve_peers(config, listeners.peer);
        node.api.spawn(http::serve(
            listeners.api,
            http_config(config, &node),
            handlers(node.services.gateway()),
            node.api_stop.clone(),
        ));
        node.found(config, keychain);
        node.spawn_background_tasks(config, keychain);
        let checks = checks(&node, config.data_dir.clone(), Arc::clone(keychain));
        node.last.spawn(health::serve(
            listeners.health,
            metrics.with(Arc::clone(&node.monitor)),
            checks,
            node.last_stop.clone(),
        ));
        node
    }

    /// Runs `work` as long as the node takes calls.
    fn spawn(&self, work: impl Future<Output: Send> + Send + 'static) {
        self.api
            .spawn(self.api_stop.clone().run_until_cancelled_owned(work));
    }

    /// One-time work for a new cluster: its first access key, and after `quorate init` its settings and tokens.
    fn found(&self, config: &Config, keychain: &Arc<Keychain>) {
        let (consensus, current) = (self.services.consensus(), self.security.current());
        if config.data_dir.join(founding::MARKER).exists() {
            self.spawn(founding::finish(
                consensus.clone(),
                self.services.gateway(),
                config.data_dir.clone(),
            ));
        }
        if !keychain.has_keys_in_settings() {
            let endpoint = current.stored.settings.is_closed.then(|| {
                let address = config.address(consensus.node().0).api;
                first_key::endpoint_lines_of(config, &address, &current.authorities)
            });
            self.spawn(first_key::make(
                consensus.clone(),
                Arc::clone(keychain),
                config.data_dir.join(first_key::FILE),
                endpoint.unwrap_or_default(),
            ));
        }
    }

    /// The background work: security, logs and metrics, backups, and the warning when there is no leader.
    fn spawn_background_tasks(&self, config: &Config, keychain: &Arc<Keychain>) {
        let (consensus, data_dir) = (self.services.consensus().clone(), config.data_dir.clone());
        self.spawn(Arc::clone(&self.security).monitor(consensus.clone()));
        self.spawn(Box::pin(Arc::clone(&self.monitor).run()));
        let executor = self.services.gateway().executor().clone();
        self.spawn(executor.count_attention());
        self.spawn(self.services.gateway().record_key_use());
        self.spawn(first_key::keep_endpoints(
            consensus.clone(),
            data_dir.join(first_key::FILE),
        ));
        if let Some(directory) = config.backup_dir.clone() {
            let schedule = Schedule {
                blobs: self
                    .services
                    .gateway()
                    .registry
                    .get()
                    .filter(|_| config.backup_blobs)
                    .map(|it| {
                        (
                            Arc::clone(&it.store),
                            config.blob_directory(directory.join("blobs")),
                        )
                    }),
                directory,
                every: config.backup_every.duration(),
                keep: usize::try_from(config.backup_keep).unwrap_or(usize::MAX),
                keychain: Arc::clone(keychain),
                encrypts: config.backup_encrypt,
            };
            let status = self.services.gateway().executor().backup_status.clone();
            self.spawn(scheduled::keep(consensus.clone(), schedule, status));
        }
        self.spawn(members_file::keep(
            consensus.clone(),
            config.consensus_dir(),
        ));
        self.spawn(async move { alarm(consensus, &data_dir).await });
    }

    /// Nodes and agents share one listener. It is served where Raft runs, so that API load cannot hold up a heartbeat.
    fn serve_peers(&self, config: &Config, listener: TcpListener) {
        let routes = http::with_task_calls(
            self.monitor.routes(self.services.routes()),
            http_config(config, self),
            handlers(self.services.gateway()),
            &self.api_stop,
        );
        let serving = security::serve_peers(
            listener,
            routes,
            Arc::clone(&self.security),
            Handle::current(),
            self.last_stop.clone(),
        );
        self.last
            .spawn_on(serving, &self.services.consensus().runtime());
    }

    async fn close(self) {
        close(&self.api_stop, &self.api).await;
        self.monitor.flush_points().await;
        self.monitor.save_metrics().await;
        let consensus = self.services.consensus().clone();
        self.services.close().await;
        self.security.audit.flush(&consensus).await;
        // Other nodes keep their streams to this one open until it is gone, so waiting for them would be waiting for ever.
        let _ = timeout(SHUTDOWN_TIMEOUT, close(&self.last_stop, &self.last)).await;
    }
}

async fn close(stop: &CancellationToken, tasks: &TaskTracker) {
    stop.cancel();
    tasks.close();
    tasks.wait().await;
}

fn handlers(gateway: Gateway) -> Handlers {
    let (for_events, for_keys, for_backups) = (gateway.clone(), gateway.clone(), gateway.clone());
    Handlers {
        key: Arc::new(move |id, token| for_keys.access_key(id, token)),
        call: Arc::new(move |call| {
            let gateway = gateway.clone();
            async move { gateway.call(call).await }.boxed()
        }),
        watch: Arc::new(move |ask| {
            let gateway = for_events.clone();
            async move { gateway.watch(ask).await }.boxed()
        }),
        save: Arc::new(move |deadline| {
            let gateway = for_backups.clone();
            async move { gateway.save(deadline).await }.boxed()
        }),
    }
}

/// Loads the key file. The first founding node creates it if it is missing. All other nodes must be given a copy.
fn keychain(config: &Config, is_first: bool) -> Result<Keychain, KeyFileError> {
    let path = config.key_file();
    let keychain = if is_first {
        Keychain::load_or_make(&path)?
    } else {
        Keychain::load(&path)?
    };
    Ok(keychain.with_keys_in_settings(!config.access_key.is_empty()))
}

fn http_config(config: &Config, node: &Node) -> HttpConfig {
    HttpConfig {
        region: config.region.clone(),
        account: config.account.clone(),
        access_keys: config.access_key.clone(),
        security: Some(Arc::clone(&node.security)),
        monitor: Some(Arc::clone(&node.monitor)),
        console: Some(node.services.gateway()),
        consensus: Some(node.services.consensus().clone()),
    }
}

/// The settings of consensus. An initialized directory decides the node's id, and `nodes` need not list it any more.
fn consensus_config(
    config: &Config,
    initialized: Option<&StoreIdentity>,
) -> Result<ConsensusConfig, ServerError> {
    let node = config
        .node_id
        .or(initialized.map(|initialized| initialized.node));
    let node = node.unwrap_or(1);
    let members = match config.founders(node) {
        Err(_) if initialized.is_some() => BTreeMap::from([(node, config.address(node))]),
        founders => founders?,
    };
    let members = members.into_iter().map(|(id, address)| Member {
        node: NodeId(id),
        peer_address: address.peer,
        api_address: address.api,
    });
    let mut consensus =
        ConsensusConfig::new(NodeId(node), members.collect(), config.consensus_dir());
    consensus.cluster_name.clone_from(&config.cluster_name);
    consensus.realm = config.arn_scope();
    consensus.is_new_cluster = config.init;
    consensus.engine = config.log_engine;
    consensus.backup_settings = config.settings_for_backups();
    let timing = config.timing();
    (consensus.heartbeat, consensus.election) = (timing.heartbeat, timing.election);
    consensus.snapshot_every = config.snapshot_every;
    consensus.history = HistoryLimits {
        span: config.history.duration(),
        bytes: usize::try_from(config.history_mib << 20).unwrap_or(usize::MAX),
    };
    // Keep the log back to the previous snapshot, in case the newest snapshot is damaged.
    consensus.entries_kept = consensus.entries_kept.max(2 * config.snapshot_every);
    Ok(consensus)
}

/// The checks of `/readyz`. A follower is as ready as a leader, because any node accepts any call.
fn checks(node: &Node, data_dir: PathBuf, keychain: Arc<Keychain>) -> Checks {
    let (consensus, monitor) = (node.services.consensus().clone(), Arc::clone(&node.monitor));
    Arc::new(move || {
        let status = consensus.status();
        let leaderless = consensus.leaderless().borrow().clone();
        let behind = status.committed_index.saturating_sub(status.applied_index);
        let (state, ours) = (consensus.state(), keychain.fingerprint());
        let wanted = state.key_file().unwrap_or(ours);
        let disk = rustix::fs::access(&data_dir, rustix::fs::Access::WRITE_OK);
        vec![
            Check::new(
                "leader",
                status.leadership.leader.is_some() && leaderless.is_none(),
                leaderless.map_or_else(
                    || "no leader is known".to_owned(),
                    |leaderless| format!("no leader: {}", leaderless.advice(data_dir.display())),
                ),
            ),
            Check::new(
                "applied",
                behind <= LAG_READY_MAX,
                format!("{behind} entries behind"),
            ),
            Check::new(
                "disk",
                disk.is_ok(),
                format!("{} cannot be written", data_dir.display()),
            ),
            Check::new(
                "key-file",
                keychain.has(wanted),
                format!(
                    "the key file is {ours}, but secrets are encrypted with {wanted}; copy the key file of another node"
                ),
            ),
            Check::new(
                "consensus",
                status.stopped.is_none(),
                "consensus has stopped",
            ),
            Check::new("metrics", monitor.is_ready(), "history is being copied"),
        ]
    })
}
