//! Executes one plan: builds the world, injects faults, ends the faults, and waits for convergence. Invariants are checked throughout.
//!
//! Start with `run_phases`. `cluster` owns the parts of the world, and `nodes` and `hosts` supervise the node and agent
//! processes. `nemesis` injects faults, `operator` changes the membership, and `client_api` delivers client calls. `monitor` runs
//! the invariants, and `availability` checks that writes succeed.

mod availability;
mod client_api;
mod clones;
mod cluster;
mod hosts;
mod images;
mod logs;
mod monitor;
mod moves;
mod nemesis;
mod nodes;
mod notifications;
mod operator;
mod outside;
mod panics;
mod projects;
mod restores;
mod stateful;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::client_api::ClientApi;
use self::cluster::Cluster;
use crate::api::{Api, Call, Outcome};
use crate::entropy;
use crate::plan::{Application, Plan, Scenario};
use crate::trace::Trace;
use crate::workload;

pub use panics::listen_for_panics;

/// The cluster must serve its first call within this time.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between convergence checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum time to keep checking after the faults end, because a converged cluster must stay converged.
const STABLE_FOR: Duration = Duration::from_secs(15);
/// How long clients may take to stop. It allows their last call to time out.
const CLIENT_STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The result and statistics of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Verdict {
    /// The plan's seed.
    pub seed: u64,
    /// The first failure, or `None` if the run passed.
    pub broken: Option<Failure>,
    /// The hash of the full trace.
    pub hash: String,
    /// The simulated duration of the run.
    pub simulated_ms: u64,
    /// The CPU time that the run used.
    pub cpu_ms: u64,
    /// Index of the last entry applied by any node.
    pub applied: u64,
    /// The number of client calls.
    pub calls: u64,
}

/// The reason why a run failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub struct Failure {
    /// The name of the violated invariant or failed check.
    #[serde(rename = "promise")]
    pub invariant: String,
    /// A description of the violation.
    pub what: String,
}

/// A verdict, and the trace that led to it.
#[derive(Clone, Debug)]
pub struct RunOutput {
    /// The result of the run.
    pub verdict: Verdict,
    /// The full trace if it was requested, and otherwise its last lines.
    pub lines: Vec<String>,
}

/// Runs a plan on a new thread, so that no thread-local state carries over from an earlier run, not even the keys of hash maps.
///
/// # Panics
/// Panics if the simulator itself panics.
#[must_use]
pub fn run(plan: Plan, keep_trace: bool) -> RunOutput {
    let running = std::thread::Builder::new()
        .name(format!("seed-{}", plan.seed))
        .stack_size(STACK_BYTES)
        .spawn(move || {
            entropy::begin(plan.seed);
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .expect("a runtime without I/O needs no system resources");
            runtime.block_on(execute(plan, keep_trace))
        });
    running
        .expect("the system can spawn a thread")
        .join()
        .expect("panics in the product are caught inside the run")
}

/// The stack size of a run's thread. Futures are large in unoptimized builds.
const STACK_BYTES: usize = 64 << 20;

async fn execute(plan: Plan, keep_trace: bool) -> RunOutput {
    let began = Instant::now();
    let trace = Trace::begin(keep_trace);
    let _logging = keep_trace.then(|| tracing::dispatcher::set_default(&logs::into_trace(&trace)));
    let cluster = Cluster::new(plan.clone(), trace.clone());
    let broken = match run_phases(&cluster, &plan).await {
        Ok(()) => cluster.monitor().failure(),
        Err(failure) => Some(failure),
    };
    if let Some(failure) = &broken {
        trace.note(format_args!(
            "BROKEN {}: {}",
            failure.invariant, failure.what
        ));
    }
    let verdict = Verdict {
        seed: plan.seed,
        broken,
        hash: trace.hash(),
        simulated_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
        cpu_ms: cpu_ms(),
        applied: cluster.applied(),
        calls: cluster.calls(),
    };
    RunOutput {
        verdict,
        lines: trace.lines(),
    }
}

/// Runs the setup, the fault phase and the convergence phase. Returns early at the first failure.
async fn run_phases(cluster: &Cluster, plan: &Plan) -> Result<(), Failure> {
    let api = Arc::new(ClientApi::new(cluster.clone()));
    cluster.start_nodes();
    wait_for_bootstrap(&api).await?;
    if plan.scenario.is_some_and(Scenario::has_moves) {
        moves::start(cluster)
            .await
            .map_err(|why| failure("moves", &why))?;
    } else {
        cluster.start_hosts();
    }
    let stop = CancellationToken::new();
    let mut clients = spawn_clients(cluster, plan, &api, &stop);
    cluster.start_faults();
    let faults_over = cluster.faults_over().clone();
    if matches!(plan.scenario, Some(Scenario::Restores | Scenario::Clones)) {
        start_scenario(cluster, &api).await?;
        return restores::run(cluster).await;
    }
    tokio::spawn(faults_over.run_until_cancelled_owned(availability::check(cluster.clone())));
    let began = Instant::now();
    workload::create_schedules(api.as_ref(), plan.schedules)
        .await
        .map_err(|why| failure("schedules", &why))?;
    start_application(cluster, &api).await?;
    start_scenario(cluster, &api).await?;
    let workload = match plan.scenario {
        Some(Scenario::Rolls) => Some(tokio::spawn(notifications::run(cluster.clone()))),
        Some(Scenario::Images) => Some(tokio::spawn(images::run(cluster.clone()))),
        Some(Scenario::Projects) => Some(tokio::spawn(projects::run(cluster.clone()))),
        Some(Scenario::Stateful) => Some(tokio::spawn(stateful::run(cluster.clone()))),
        _ => None,
    };
    cluster
        .monitor()
        .wait_unless_failed(plan.safety().saturating_sub(began.elapsed()))
        .await?;

    cluster.end_faults().await;
    operator::finish_upgrade(cluster).await;
    if let Some(workload) = workload {
        workload
            .await
            .map_err(|panic| failure("workload", &panic.to_string()))??;
    }
    if plan.scenario == Some(Scenario::Moves) {
        moves::check(cluster).await?;
    }
    let stable_until = Instant::now() + STABLE_FOR;
    stop.cancel();
    let ending = async { while clients.join_next().await.is_some() {} };
    if timeout(CLIENT_STOP_TIMEOUT, ending).await.is_err() {
        return Err(failure("clients", "a client did not stop in time"));
    }
    wait_for_convergence(cluster, plan.liveness()).await?;
    cluster
        .monitor()
        .wait_unless_failed(stable_until.saturating_duration_since(Instant::now()))
        .await?;
    wait_for_convergence(cluster, plan.liveness()).await?;
    workload::read_back_all(api.as_ref(), cluster.history()).await;
    // A periodic job may have written meanwhile, so one node may briefly lag behind another.
    wait_for_convergence(cluster, plan.liveness()).await?;
    cluster.monitor().finish()
}

/// Spawns the plan's clients, which run until `stop`.
fn spawn_clients(
    cluster: &Cluster,
    plan: &Plan,
    api: &Arc<ClientApi>,
    stop: &CancellationToken,
) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for number in 0..plan.clients {
        let seed = plan.seed.wrapping_mul(31).wrapping_add(u64::from(number));
        clients.spawn(workload::client(
            number,
            plan.mix.clone(),
            seed,
            Arc::clone(api) as Arc<dyn Api>,
            cluster.history().clone(),
            cluster.trace().clone(),
            stop.clone(),
        ));
    }
    clients
}

async fn start_application(cluster: &Cluster, api: &Arc<ClientApi>) -> Result<(), Failure> {
    let Some(application) = cluster.plan().application else {
        return Ok(());
    };
    // A machine that joins after the services exist would make the scheduler rebalance them, which stops a healthy task.
    let registered = async {
        while !cluster.has_all_instances() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), registered)
        .await
        .map_err(|_| failure("application", "not every agent has registered"))?;
    let created = workload::create_application(api.as_ref(), cluster.plan().hosts).await;
    created.map_err(|why| failure("application", &why))?;
    if application == Application::Volumes {
        let (cluster, api) = (cluster.clone(), Arc::clone(api));
        tokio::spawn(
            cluster
                .faults_over()
                .clone()
                .run_until_cancelled_owned(async move {
                    let records = (cluster.history(), cluster.trace());
                    workload::move_volumes(api.as_ref(), cluster.plan().seed, records).await;
                }),
        );
    }
    Ok(())
}

async fn start_scenario(cluster: &Cluster, api: &Arc<ClientApi>) -> Result<(), Failure> {
    let Some(scenario) = cluster.plan().scenario else {
        return Ok(());
    };
    workload::controllers::create_scenario(api.as_ref(), scenario)
        .await
        .map_err(|why| failure("upkeep", &why))?;
    if scenario == Scenario::Rolls {
        let (api, faults_over) = (Arc::clone(api), cluster.faults_over().clone());
        tokio::spawn(faults_over.run_until_cancelled_owned(async move {
            workload::controllers::start_rolls(api.as_ref()).await;
        }));
    }
    Ok(())
}

/// Creates the ECS cluster that instances register in, and the subnet of `awsvpc` tasks.
async fn wait_for_bootstrap(api: &ClientApi) -> Result<(), Failure> {
    create(
        api,
        "ecs",
        "CreateCluster",
        json!({"clusterName": "default"}),
    )
    .await?;
    create(
        api,
        "quorate",
        "CreateNetworkResource",
        json!({"id": "vpc-1"}),
    )
    .await?;
    create(
        api,
        "quorate",
        "CreateNetworkResource",
        json!({"id": "subnet-1", "vpcId": "vpc-1"}),
    )
    .await
}

/// Repeats a call until its resource exists.
async fn create(
    api: &ClientApi,
    service: &'static str,
    operation: &'static str,
    body: serde_json::Value,
) -> Result<(), Failure> {
    let deadline = Instant::now() + BOOTSTRAP_TIMEOUT;
    loop {
        for node in api.nodes() {
            let call = Call {
                client: 0,
                node,
                service,
                operation,
                body: body.clone(),
                time_limit: Duration::from_secs(2),
            };
            if let Outcome::Answered(answer) = api.call(call).await
                && (answer.status == 200 || answer.body.to_string().contains("exists already"))
            {
                return Ok(());
            }
        }
        if Instant::now() > deadline {
            return Err(failure(
                "founding",
                &format!("no node answered {operation} in time"),
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for the cluster to converge, and fails if that takes too long.
async fn wait_for_convergence(cluster: &Cluster, time_limit: Duration) -> Result<(), Failure> {
    let deadline = Instant::now() + time_limit;
    loop {
        operator::stop_removed_nodes_without_peers(cluster);
        cluster.monitor().wait_unless_failed(POLL_INTERVAL).await?;
        match cluster.check_converged() {
            Ok(()) => return Ok(()),
            Err(missing) if Instant::now() > deadline => {
                return Err(failure("convergence", &missing));
            }
            Err(_) => {}
        }
    }
}

fn failure(invariant: &str, what: &str) -> Failure {
    Failure {
        invariant: invariant.to_owned(),
        what: what.to_owned(),
    }
}

/// The CPU time that this thread has used.
fn cpu_ms() -> u64 {
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let seconds = u64::try_from(spent.tv_sec).unwrap_or_default();
    seconds * 1_000 + u64::try_from(spent.tv_nsec).unwrap_or_default() / 1_000_000
}
