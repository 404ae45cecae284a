//! Starts an agent on a real machine: validates the settings, locks the data directory, selects the runtime and joins the task network.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_resources::sites::{
    self, ENDPOINT_ATTRIBUTE, KEY_ATTRIBUTE, METERED_ATTRIBUTE, NO_ENDPOINT, RELAY_ATTRIBUTE,
    SITE_ATTRIBUTE,
};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::agent::{Environment, Services, run_with};
use crate::clock::Clock;
use crate::config::{AgentError, Config, RuntimeChoice, TaskNetworkChoice};
use crate::connection::addresses::Addresses;
use crate::connection::channel::{Connect, Purpose};
use crate::connection::enrollment::Enrollment;
use crate::connection::identity::{DataDir, Identity};
use crate::connection::transfers::Nodes;
use crate::faults::{self, Faults};
use crate::images::registry_proxy::ImageProxy;
use crate::machine::hooks::{HOOKS_MAX, Hooks};
use crate::machine::host::{self, Host};
use crate::machine::own_address::OwnAddress;
use crate::monitor::Monitor;
use crate::network::{self, ProxyOnly, TaskNetwork};
use crate::runtime::choice::{self, Selected};
use crate::runtime::{
    Docker, ListedState, Process, Release, Runtime, RuntimeError, StopSignal, with_causes,
};
use crate::s3::S3;
use crate::tasks::metadata::Endpoint;
use crate::tasks::stored::AssignmentFile;

/// How often `clean` polls for killed containers to exit. They normally need far fewer polls.
const CLEAN_TRIES: u32 = 100;
const CLEAN_AGAIN: Duration = Duration::from_millis(50);

/// How long the start waits for DNS. The agent catches up if the nodes' names resolve later.
const RESOLVE_WAIT: Duration = Duration::from_secs(2);
const ATTRIBUTE_MAX_CHARS: usize = 255;

/// Pause between attempts to reach an engine that is down when the agent starts.
const ENGINE_RETRY: Duration = Duration::from_secs(1);

/// Runs an agent until `shutdown` or a fatal error. Its tasks keep running in either case. `turn` is the watchdog callback of
/// [`run_in`](crate::run_in), and is also called while the agent waits for its Docker engine.
pub async fn run(
    config: Config,
    shutdown: CancellationToken,
    mut turn: impl FnMut(),
) -> Result<(), AgentError> {
    while !shutdown.is_cancelled() {
        Box::pin(run_once(config.clone(), shutdown.child_token(), &mut turn)).await?;
    }
    Ok(())
}

/// Runs the agent until `shutdown`, which it also cancels itself when its engine or its GPUs have changed.
async fn run_once(
    mut config: Config,
    shutdown: CancellationToken,
    mut turn: impl FnMut(),
) -> Result<(), AgentError> {
    Addresses::new(config.nodes.clone())?;
    let token = config.join.as_deref().map(str::parse).transpose();
    let token = token.map_err(|error| AgentError::Config(format!("join: {error}")))?;
    let s3 = S3::of(&config)?;
    check(&config)?;
    crate::connection::tcp::use_proxy(&config);
    let directory = DataDir::open(&config.data_dir)?;
    let mut identity = Identity::load(directory.identity())?;
    let enrollment = Enrollment::open(directory.path(), token, &identity)?.map(Arc::new);
    enrollment
        .as_ref()
        .inspect(|enrollment| enrollment.complete(&mut config));
    let has_key = enrollment.is_some();
    let connect = |purpose| {
        enrollment
            .as_ref()
            .map_or_else(|| Connect::tcp_for(purpose), |one| one.connect(purpose))
    };
    let addresses = Addresses::new(config.nodes.clone())?;
    let nodes = (addresses, connect(Purpose::Control));
    let recorded = identity
        .runtime()
        .or_else(|| runtime_of_first_release(&config, &identity, directory.path()));
    let config = Config {
        runtime: keep_runtime(config.runtime, recorded, directory.path())?,
        data_dir: directory.path().to_owned(),
        ..config
    };
    let waits = recorded.is_some() || config.runtime == RuntimeChoice::Auto;
    let selection = select(&config, waits, &mut turn);
    let Some(selected) = shutdown.run_until_cancelled(selection).await else {
        return Ok(());
    };
    resolve_nodes(&config).await;
    let _delivery = s3
        .clone()
        .map(|s3| network::access_logs::start(s3, &config, &identity));
    let (mut services, port) = services(&config, has_key, s3)?;
    let ended = match selected? {
        Selected::Docker(docker) => {
            identity.record_runtime(RuntimeChoice::Docker)?;
            add_docker_services(&mut services, &config, &docker, connect).await;
            let environment = local_environment(*docker, &config, nodes, identity);
            let running = run_on_docker(environment, &config, services, port, shutdown, turn);
            Box::pin(running).await
        }
        Selected::Process => {
            identity.record_runtime(RuntimeChoice::Process)?;
            info!("running tasks as processes");
            let process = processes(directory.path())?.restricted_to_sample(config.only_sample);
            add_process_services(&mut services, &config, &process, connect);
            let mut environment = local_environment(process, &config, nodes, identity);
            let why = "the agent runs tasks as processes, not with Docker".to_owned();
            without_network(&config, &mut environment.host, why)?;
            Box::pin(run_with(environment, services, shutdown, turn)).await
        }
    };
    if let Err(AgentError::Removed(_)) = ended {
        network::forget_key(&config.data_dir).map_err(|source| AgentError::DataDir {
            doing: "remove the WireGuard key from",
            path: config.data_dir.clone(),
            source,
        })?;
        remove_network(&config.data_dir).await?;
    }
    ended
}

/// Resolves the names of the nodes, and waits at most [`RESOLVE_WAIT`].
async fn resolve_nodes(config: &Config) {
    let hops = Vec::from_iter(
        config
            .nodes
            .iter()
            .map(|node| crate::connection::tcp::first_hop(node)),
    );
    let resolving =
        futures::future::join_all(hops.iter().map(|hop| crate::connection::tcp::resolve(hop)));
    let _ = tokio::time::timeout(RESOLVE_WAIT, resolving).await;
}

/// Joins the task network if it can, runs the agent, and then releases the subnet.
async fn run_on_docker(
    mut environment: Environment<Docker>,
    config: &Config,
    mut services: Services,
    metadata_port: u16,
    shutdown: CancellationToken,
    turn: impl FnMut(),
) -> Result<(), AgentError> {
    let faults = Box::pin(Faults::open(config, &environment.runtime)).await;
    let capabilities = faults.capabilities.iter();
    environment
        .host
        .attributes
        .extend(capabilities.map(|name| ((*name).to_owned(), String::new())));
    services.faults = Some(faults);
    if let Err(why) = Box::pin(join_network(&mut environment, config, metadata_port)).await? {
        without_network(config, &mut environment.host, why)?;
    }
    let network = environment.runtime.task_network();
    let changed = environment.runtime.until_changed();
    let stop = shutdown.clone();
    let _watcher = AbortOnDropHandle::new(tokio::spawn(async move {
        changed.await;
        info!("the Docker engine or the GPUs have changed, so the agent registers again");
        stop.cancel();
    }));
    let ended = Box::pin(run_with(environment, services, shutdown, turn)).await;
    if let Some(network) = network {
        network.release_subnet().await;
    }
    ended
}

fn add_process_services(
    services: &mut Services,
    config: &Config,
    process: &Process,
    connect: impl Fn(Purpose) -> Connect,
) {
    if !process.has_limits() {
        warn!("cannot create cgroups on this machine, so tasks run without memory and CPU limits");
    }
    services.monitor = Some(Monitor::new(
        config,
        process.access(),
        connect(Purpose::Bulk),
    ));
}

async fn add_docker_services(
    services: &mut Services,
    config: &Config,
    docker: &Docker,
    connect: impl Fn(Purpose) -> Connect,
) {
    let monitor = Monitor::new(config, docker.access(), connect(Purpose::Bulk));
    let nodes = Nodes::new(connect(Purpose::Images), &monitor);
    services.images = Some(ImageProxy::new(config, connect(Purpose::Images), &monitor));
    services.volumes = Some(crate::volumes::start(config, docker.volume_access(), nodes).await);
    if let Some((endpoint, _)) = &mut services.metadata {
        endpoint.nodes = Some(Nodes::new(connect(Purpose::Bulk), &monitor));
    }
    services.monitor = Some(monitor);
    services.has_remote_engine = !docker.is_local();
}

/// Creates the services that do not depend on the runtime. Also returns the port of the metadata endpoint.
fn services(config: &Config, has_key: bool, s3: Option<S3>) -> Result<(Services, u16), AgentError> {
    let metadata = Endpoint::open(
        &config.data_dir,
        config.metadata_port.map(u16::from),
        has_key,
    )?;
    let (port, proxy) = (
        metadata.0.port(),
        ProxyOnly::new(config)
            .map_err(|error| AgentError::Config(format!("resolv-conf: {error}")))?,
    );
    Ok((
        Services {
            metadata: Some(metadata),
            proxy: Some(Arc::new(proxy)),
            s3,
            hooks: Some(Hooks::new(config).into_runner()),
            own_address: match config.attributes.contains_key(host::ADDRESS) {
                true => OwnAddress::Configured { is_local: false },
                false => OwnAddress::Detected,
            },
            has_key,
            ..Services::default()
        },
        port,
    ))
}

/// Joins the task network. The inner error is not fatal, and says why the instance cannot join.
async fn join_network(
    environment: &mut Environment<Docker>,
    config: &Config,
    metadata_port: u16,
) -> Result<Result<(), String>, AgentError> {
    if config.task_network == TaskNetworkChoice::Off {
        remove_network(&config.data_dir).await?;
        return Ok(Err("task-network is off".to_owned()));
    }
    let opened = TaskNetwork::open(config, environment.runtime.bridge(), metadata_port).await;
    let key = opened.as_ref().ok().and_then(TaskNetwork::public_key);
    environment
        .host
        .attributes
        .extend(key.map(|key| (KEY_ATTRIBUTE.to_owned(), key)));
    Ok(opened
        .map(|network| environment.runtime.use_network(network))
        .map_err(|error| error.to_string()))
}

fn without_network(config: &Config, host: &mut Host, why: String) -> Result<(), AgentError> {
    if config.task_network == TaskNetworkChoice::Required {
        return Err(AgentError::Config(format!(
            "task-network is required, but {why}"
        )));
    }
    info!(
        why,
        "this instance is not on the task network, so its tasks get no DNS names, and it runs awsvpc tasks only with the setting unfiltered-awsvpc"
    );
    host.attributes.insert(
        host::NETWORK_PROBLEM.to_owned(),
        why.chars().take(ATTRIBUTE_MAX_CHARS).collect(),
    );
    Ok(())
}

async fn remove_network(data_dir: &Path) -> Result<(), AgentError> {
    network::remove(data_dir)
        .await
        .map_err(|source| AgentError::DataDir {
            doing: "remove the task network of",
            path: data_dir.to_owned(),
            source,
        })
}

/// Validates the attributes that describe the machine's site.
fn check_site(config: &Config) -> Result<(), String> {
    let attribute = |name: &str| config.attributes.get(name).map(String::as_str);
    if attribute(ENDPOINT_ATTRIBUTE)
        .is_some_and(|it| it != NO_ENDPOINT && sites::parse_endpoint(it).is_none())
    {
        return Err(format!(
            "the attribute {ENDPOINT_ATTRIBUTE} must be HOST, HOST:PORT or {NO_ENDPOINT}"
        ));
    }
    if attribute(RELAY_ATTRIBUTE).is_some_and(|it| !matches!(it, "true" | "false")) {
        return Err(format!(
            "the attribute {RELAY_ATTRIBUTE} must be true or false"
        ));
    }
    if attribute(KEY_ATTRIBUTE).is_some() {
        return Err(format!(
            "the agent sets the attribute {KEY_ATTRIBUTE} itself"
        ));
    }
    attribute(SITE_ATTRIBUTE).map_or(Ok(()), sites::check_site_name)
}

pub(crate) fn check(config: &Config) -> Result<(), AgentError> {
    check_site(config).map_err(AgentError::Config)?;
    if config
        .task_mtu
        .is_some_and(|mtu| !(576..=65_000).contains(&mtu))
    {
        return Err(AgentError::Config(
            "task-mtu must be between 576 and 65000".to_owned(),
        ));
    }
    if config.log_buffer_mib == 0 {
        return Err(AgentError::Config(
            "log-buffer-mib must be at least 1".to_owned(),
        ));
    }
    if config.image_cleanup_disk_percent > 100 {
        return Err(AgentError::Config(
            "image-cleanup-disk-percent must be between 0 and 100".to_owned(),
        ));
    }
    let is_id = |id: &str| {
        !id.is_empty()
            && id.len() <= 64
            && id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    if config.hooks.len() > HOOKS_MAX
        || config
            .hooks
            .iter()
            .any(|(name, line)| !is_id(name) || line.trim().is_empty())
    {
        return Err(AgentError::Config(format!(
            "the setting hooks is invalid: it allows at most {HOOKS_MAX} hooks, each with a command and a name of up to 64 letters, digits and hyphens"
        )));
    }
    match config
        .efs
        .iter()
        .find(|(id, path)| !is_id(id) || !path.is_absolute())
    {
        Some((id, path)) => Err(AgentError::Config(format!(
            "efs {id:?} = {path:?}: expected an id like fs-0123 and an absolute path"
        ))),
        None => Ok(()),
    }
}

/// Infers the runtime of a first-release data directory, which has no record of it. Only the process runtime created `containers`.
fn runtime_of_first_release(
    config: &Config,
    identity: &Identity,
    data_dir: &Path,
) -> Option<RuntimeChoice> {
    if identity.all().is_empty() {
        return None;
    }
    match (
        config.runtime,
        std::fs::read_dir(data_dir.join("containers")),
    ) {
        (RuntimeChoice::Auto, Ok(mut entries)) => entries.next().map(|_| RuntimeChoice::Process),
        (RuntimeChoice::Auto, Err(_)) => Some(RuntimeChoice::Docker),
        (chosen, _) => Some(chosen),
    }
}

/// Rejects a change of runtime. Another runtime would not see the instance's containers, and would report running tasks as stopped.
fn keep_runtime(
    wanted: RuntimeChoice,
    recorded: Option<RuntimeChoice>,
    data_dir: &Path,
) -> Result<RuntimeChoice, AgentError> {
    match recorded {
        Some(recorded) if wanted != RuntimeChoice::Auto && wanted != recorded => {
            let [recorded, wanted] =
                [recorded, wanted].map(|choice| format!("{choice:?}").to_lowercase());
            Err(AgentError::Config(format!(
                "the instance in {} uses the {recorded} runtime and cannot change to {wanted}; drain and deregister it, then start the agent with an empty data directory",
                data_dir.display()
            )))
        }
        _ => Ok(recorded.unwrap_or(wanted)),
    }
}

/// Connects to the runtime. With `waits`, an engine that is down is waited for.
async fn select(
    config: &Config,
    waits: bool,
    turn: &mut impl FnMut(),
) -> Result<Selected, AgentError> {
    let mut has_warned = false;
    loop {
        match choice::select(config).await {
            Err(error) if waits => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(
                        error = with_causes(&error),
                        "waiting for the Docker engine. Install and start Docker. Only a new instance can run tasks without containers, with --runtime process"
                    );
                }
                turn();
                tokio::time::sleep(ENGINE_RETRY).await;
            }
            selected => return selected,
        }
    }
}

/// Builds the `Environment` for this machine from `config`.
fn local_environment<R: Runtime>(
    runtime: R,
    config: &Config,
    (nodes, connect): (Addresses, Connect),
    identity: Identity,
) -> Environment<R> {
    let mut host = Host::measure(config, runtime.version(), runtime.usable_gpus());
    let of_agent = [
        "com.amazonaws.ecs.capability.logging-driver.awslogs",
        "com.amazonaws.ecs.capability.task-iam-role",
        "ecs.capability.container-ordering",
        "ecs.capability.container-restart-policy",
        "ecs.capability.execute-command",
        sites::BOUNDARIES_CAPABILITY,
        quorate_resources::profile::PATHS_CAPABILITY,
        quorate_resources::elbv2::CLIENT_ADDRESS_CAPABILITY,
        "quorate.capability.proxy",
        "quorate.capability.runtime-health",
        "quorate.capability.secrets",
        "quorate.capability.stable-addresses",
        quorate_resources::stateful::CAPABILITY,
        "quorate.capability.steady-reports",
    ];
    let s3 = config
        .s3_endpoint
        .as_ref()
        .map(|_| "ecs.capability.env-files.s3");
    for name in of_agent
        .into_iter()
        .chain(s3)
        .chain(config.metered.then_some(METERED_ATTRIBUTE))
        .chain(
            config
                .unfiltered_awsvpc
                .then_some(sites::UNFILTERED_ATTRIBUTE),
        )
        .map(str::to_owned)
        .chain(runtime.capabilities())
    {
        host.attributes.entry(name).or_default();
    }
    Environment {
        nodes,
        identity,
        host,
        runtime,
        connect,
        clock: Clock::system(),
        cleanup_wait: config.cleanup_wait.duration(),
    }
}

fn processes(data_dir: &Path) -> Result<Process, AgentError> {
    Process::open(data_dir).map_err(|source| AgentError::Runtime {
        runtime: "process",
        source,
    })
}

/// Kills and removes all containers of the agent that `config` describes, including ended containers. The agent must not be
/// running. Returns the number of containers removed.
pub async fn clean(config: &Config) -> Result<usize, AgentError> {
    let directory = DataDir::open(&config.data_dir)?;
    let mut identity = Identity::load(directory.identity())?;
    let instances = identity.all();
    let forgotten = AssignmentFile::in_directory(directory.path()).remove();
    forgotten.map_err(|source| AgentError::DataDir {
        doing: "remove the assignments in",
        path: directory.path().to_owned(),
        source,
    })?;
    let process = processes(directory.path())?;
    let mut removed =
        end_all(&process, &instances)
            .await
            .map_err(|source| AgentError::Runtime {
                runtime: "process",
                source,
            })?;
    let recorded = identity
        .runtime()
        .or_else(|| runtime_of_first_release(config, &identity, directory.path()));
    let config = &Config {
        runtime: recorded.unwrap_or(RuntimeChoice::Process),
        ..config.clone()
    };
    if let Selected::Docker(docker) = choice::select(config).await? {
        Box::pin(faults::clean(config, &docker)).await;
        removed += end_all(&*docker, &instances)
            .await
            .map_err(|source| AgentError::Runtime {
                runtime: "docker",
                source,
            })?;
    }
    remove_network(directory.path()).await?;
    identity.forget_runtime()?;
    Ok(removed)
}

async fn end_all<R: Runtime>(runtime: &R, instances: &[String]) -> Result<usize, RuntimeError> {
    for instance in instances {
        runtime.keep_volume_copies(instance, &[]).await?;
    }
    let all = runtime.list(instances).await?;
    for entry in &all {
        runtime.signal(&entry.runtime_id, StopSignal::Kill).await?;
    }
    for _ in 0..CLEAN_TRIES {
        let left = runtime.list(instances).await?;
        if left.is_empty() {
            for task in runtime.unreleased() {
                runtime.release(task, Release::Removed).await?;
            }
            return Ok(all.len());
        }
        for entry in left
            .iter()
            .filter(|entry| entry.state != ListedState::Running)
        {
            runtime.remove(&entry.runtime_id).await?;
        }
        tokio::time::sleep(CLEAN_AGAIN).await;
    }
    Err(RuntimeError::System {
        doing: "stop and remove all containers".to_owned(),
        source: std::io::Error::from(std::io::ErrorKind::TimedOut),
    })
}
