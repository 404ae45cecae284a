//! Connects the parts of an agent: session, runtime, launcher, metadata endpoint and the loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{Agent, Confirmations};
use crate::clock::Clock;
use crate::config::AgentError;
use crate::connection::addresses::Addresses;
use crate::connection::channel::Connect;
use crate::connection::identity::Identity;
use crate::connection::session::Session;
use crate::connection::task_requests::NodeClient;
use crate::images::registry_proxy::ImageProxy;
use crate::machine::hooks::HookRunner;
use crate::machine::host::Host;
use crate::machine::inspection::Inspection;
use crate::machine::own_address::OwnAddress;
use crate::monitor::Monitor;
use crate::network::ProxyOnly;
use crate::runtime::Runtime;
use crate::s3::S3;
use crate::tasks::assigned::Assigned;
use crate::tasks::launch::Launcher;
use crate::tasks::metadata::{self, Endpoint, Listening};
use crate::tasks::observe::Observed;
use crate::tasks::report::Reporter;
use crate::tasks::stored::Stored;
use crate::volumes::VolumeRunner;

/// Capacity of the queue of session events. The agent's loop consumes them faster than a node sends them.
const INBOX: usize = 64;
/// Capacity of the queue of reports to the session. When the queue is full, a report waits for the loop's next turn.
const REPORTS: usize = 4;

/// The optional services that an agent has on a real machine, but not in a simulation.
#[derive(Default)]
pub(crate) struct Services {
    pub(crate) metadata: Option<(Endpoint, mpsc::UnboundedReceiver<Listening>)>,
    pub(crate) s3: Option<S3>,
    pub(crate) own_address: OwnAddress,
    pub(crate) has_remote_engine: bool,
    pub(crate) has_key: bool,
    pub(crate) images: Option<ImageProxy>,
    pub(crate) hooks: Option<HookRunner>,
    pub(crate) volumes: Option<VolumeRunner>,
    pub(crate) faults: Option<crate::faults::Faults>,
    pub(crate) monitor: Option<Arc<Monitor>>,
    /// Used unless the runtime is on the task network.
    pub(crate) proxy: Option<Arc<ProxyOnly>>,
}

/// The external dependencies of an agent. On a real machine, [`run`](crate::run) builds them from [`Config`](crate::Config).
#[derive(Debug)]
pub struct Environment<R> {
    /// The nodes to contact first.
    pub nodes: Addresses,
    /// The agent's stored identity.
    pub identity: Identity,
    /// The machine's resources and attributes.
    pub host: Host,
    /// The container runtime.
    pub runtime: R,
    /// Opens connections to nodes.
    pub connect: Connect,
    /// The wall clock.
    pub clock: Clock,
    /// How long the containers of an ended task stay after its end.
    pub cleanup_wait: Duration,
}

/// Runs an agent in `environment` until `shutdown` or a fatal error. Dropping the future kills the agent. Its tasks keep running
/// in all these cases.
///
/// `turn` is a watchdog callback. It is first called when the agent has listed its containers, and then on every turn of the
/// loop, at least twice a second. If the calls stop, the agent is hung.
///
/// # Errors
/// If the runtime does not respond at startup, the identity cannot be stored, or the control plane permanently rejects this agent.
pub async fn run_in<R: Runtime>(
    environment: Environment<R>,
    shutdown: CancellationToken,
    turn: impl FnMut(),
) -> Result<(), AgentError> {
    run_with(environment, Services::default(), shutdown, turn).await
}

/// Like [`run_in`], but also runs hooks. The caller must add the hooks' names to the host's attributes.
///
/// # Errors
/// As [`run_in`].
pub async fn run_with_hooks<R: Runtime>(
    environment: Environment<R>,
    hooks: HookRunner,
    shutdown: CancellationToken,
    turn: impl FnMut(),
) -> Result<(), AgentError> {
    run_with_runners(environment, (hooks, None), shutdown, turn).await
}

/// Like [`run_with_hooks`], but also runs the steps of volume jobs.
///
/// # Errors
/// As [`run_in`].
pub async fn run_with_runners<R: Runtime>(
    environment: Environment<R>,
    (hooks, volumes): (HookRunner, Option<VolumeRunner>),
    shutdown: CancellationToken,
    turn: impl FnMut(),
) -> Result<(), AgentError> {
    run_with(
        environment,
        Services {
            hooks: Some(hooks),
            volumes,
            ..Services::default()
        },
        shutdown,
        turn,
    )
    .await
}

#[expect(clippy::too_many_lines, reason = "it only connects the parts")]
pub(crate) async fn run_with<R: Runtime>(
    environment: Environment<R>,
    services: Services,
    shutdown: CancellationToken,
    turn: impl FnMut(),
) -> Result<(), AgentError> {
    let Environment {
        nodes,
        identity,
        host,
        runtime,
        connect,
        clock,
        cleanup_wait,
    } = environment;
    let version = runtime.version();
    info!(runtime = version.0, version = %version.1, "agent starts");
    let instances = identity.all();
    let began = Instant::now();
    let found = runtime
        .list(&instances)
        .await
        .map_err(|source| AgentError::Runtime {
            runtime: version.0,
            source,
        })?;
    info!(
        containers = found.len(),
        "found the containers of the previous agent"
    );
    let (event_sender, events) = mpsc::channel(INBOX);
    let (reports, reports_out) = mpsc::channel(REPORTS);
    let mut observed = Observed::new(identity.instance_id().to_owned());
    // Owns the tasks that end with the agent.
    let (mut servers, monitor) = (JoinSet::new(), services.monitor);
    if let Some(monitor) = &monitor {
        monitor.note_listing(&found, began);
        let running = Arc::clone(monitor).run();
        servers.spawn(async move { match running.await {} });
    }
    observed.apply_listing(found, began, clock.wall_ms());
    let stored = Arc::new(Stored::open(
        identity.store().assignments(),
        identity.instance_id(),
    ));
    let boot = identity.store().boot().unwrap_or_default().id;
    let mut assigned = Assigned::default();
    let mut has_remote_engine = services.has_remote_engine;
    for (id, task) in stored.tasks() {
        // An agent in a container boots by itself, while the engine and its containers keep running.
        let runs = observed.task(&id).is_some_and(|it| {
            it.containers
                .values()
                .any(|one| one.phase == crate::tasks::observe::ContainerPhase::Running)
        });
        has_remote_engine |= runs && !task.boot.is_empty() && task.boot != boot;
        assigned.recall(&task, identity.instance_id());
        observed.recall(id, &task, &boot);
    }
    let storing = Arc::clone(&stored).run();
    servers.spawn(async move { match storing.await {} });
    // The loop's first turn fills in the ports before the session registers.
    let (own_ports, own_ports_out) = watch::channel(BTreeMap::new());
    let (gpus, zone) = (
        host.gpus.clone(),
        host.attributes.get("ecs.availability-zone").cloned(),
    );
    let (runtime_error, runtime_error_out) = watch::channel(None);
    let (runtime, (node, requests)) = (Arc::new(runtime), NodeClient::new());
    let (queries, queries_out) = mpsc::channel(INBOX);
    let mut endpoint = None;
    if let Some((opened, listeners)) = services.metadata {
        let opened = endpoint.insert(Arc::new(opened));
        for route in runtime.metadata_routes().await {
            opened.listen(&route);
        }
        opened.resume_credentials();
        let server = metadata::Server {
            endpoint: Arc::clone(opened),
            runtime: Arc::clone(&runtime),
            node: node.clone(),
            queries,
        };
        servers.spawn(server.run(listeners));
    }
    let network = runtime.network().or_else(|| {
        let (member, running) = (services.proxy.clone()?, services.proxy?);
        servers.spawn(async move { match running.run().await {} });
        Some(member)
    });
    let inspection = Arc::new(Inspection::default());
    let inspecting = Box::pin(Arc::clone(&inspection).run(Arc::clone(&runtime)));
    servers.spawn(async move { match inspecting.await {} });
    let launcher = Arc::new(Launcher {
        runtime: Arc::clone(&runtime),
        node,
        metadata: endpoint,
        s3: services.s3,
        images: services.images.map(Arc::new),
    });
    let session = Session {
        pulls: crate::images::pulls::runner(launcher.for_successors()),
        inspection: Arc::clone(&inspection),
        host,
        addresses: nodes.recalled(&identity),
        identity,
        connect,
        own_ports: own_ports_out,
        reports: reports_out,
        events: event_sender,
        runtime_error: runtime_error_out,
        requests,
        network,
        contact: monitor.as_ref().map(|monitor| monitor.contact.clone()),
        hooks: services.hooks,
        volumes: services.volumes,
        faults: services.faults,
        reconnect_spread: Duration::ZERO,
        stored: Arc::clone(&stored),
        own_address: services.own_address,
        has_remote_engine,
        has_key: services.has_key,
    };
    let agent = Agent {
        launcher,
        runtime,
        zone,
        monitor,
        runtime_error,
        failed_listings: 0,
        inspection,
        confirmations: Confirmations::default(),
        released: BTreeSet::new(),
        clock,
        cleanup_wait,
        gpus,
        instances,
        assigned,
        stored,
        boot,
        starts_from: Some(Instant::now() + super::messages::FULL_SET_WAIT),
        observed,
        reporter: Reporter::default(),
        reports,
        own_ports,
        session: 0,
        work: JoinSet::new(),
        cancels: BTreeMap::new(),
        wakeup: Arc::new(Notify::new()),
        is_listing: false,
        must_list_again: false,
        active_at: Instant::now(),
        removed_at: None,
    };
    let ended = agent
        .run(session, (events, queries_out), shutdown, turn)
        .await;
    // These tasks hold the task network, which the caller may remove next.
    servers.shutdown().await;
    ended
}
