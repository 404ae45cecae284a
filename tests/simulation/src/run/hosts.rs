//! Supervises the agent of one host: starts it with its stored identity, and restarts it whenever it exits or is killed.

use std::collections::{BTreeMap, BTreeSet};

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_agent::{
    Addresses, AgentError, Clock, Connect, Environment, HookRunner, Identity, IdentityStore,
    run_with_runners,
};
use quorate_core::balancing::PROXY_CAPABILITY;
use quorate_core::state::COPIES_CAPABILITY;
use quorate_core::state::health::CONFIRMATION_CAPABILITY;
use quorate_proto::agent::HookReport;
use quorate_server::dispatch::AgentKey;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use crate::moment::HostView;
use crate::plan::{Plan, Scenario};
use crate::trace::{Event, Trace};
use crate::workload::controllers::HOOK;
use crate::world::clocks::WallClock;
use crate::world::machine::{AgentFiles, Engine, Machine};
use crate::world::network::Network;
use crate::world::{Incarnation, Place};

/// The delay before an agent that exited is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// The CPU capacity of each host.
const CPU_UNITS: i64 = 4096;
const MEMORY_MIB: i64 = 8192;

/// A shared handle to one machine and its agent, which may be down.
#[derive(Clone)]
pub(crate) struct Host {
    shared: Arc<Shared>,
}

struct Shared {
    number: u32,
    clone_of: Option<u32>,
    machine: Machine,
    store: AgentFiles,
    /// The agent's key. Set only if the machine joined with a token.
    key: std::sync::OnceLock<AgentKey>,
    nodes: Vec<String>,
    cleanup_wait: Duration,
    network: Network,
    trace: Trace,
    now: Mutex<SupervisorState>,
    recovered: CancellationToken,
    /// Cancelled when the machine is destroyed.
    gone: CancellationToken,
}

#[derive(Default)]
struct SupervisorState {
    incarnations: u32,
    incarnation: Option<Incarnation>,
    /// The delay between the end of the current incarnation and the next start.
    down: Duration,
}

impl Host {
    /// Creates a host without containers. Its agent gets the identity of `clone_of`, if given.
    pub(super) fn new(
        plan: &Plan,
        number: u32,
        clone_of: Option<&Host>,
        network: &Network,
        trace: &Trace,
    ) -> Self {
        let clock = WallClock::new(0);
        let seed = plan.seed.rotate_left(24) ^ u64::from(number);
        let machine = Machine::new(number, seed, clock, trace.clone(), plan.suspects_tasks());
        // Outside the `Clones` scenario, a clone simulates an agent of an older release, for which the newest session wins.
        let is_older = number == 3 || clone_of.is_some() && plan.scenario != Some(Scenario::Clones);
        let store = AgentFiles {
            machine: machine.clone(),
            is_older,
        };
        if let Some(Ok(Some(identity))) = clone_of.map(|it| it.shared.store.load()) {
            store.store(&identity).expect("it is kept in memory");
        }
        let shared = Shared {
            number,
            clone_of: clone_of.map(Host::number),
            machine,
            store,
            key: std::sync::OnceLock::new(),
            nodes: (1..=plan.nodes + plan.newcomers())
                .map(|id| format!("n{id}:6571"))
                .collect(),
            cleanup_wait: Duration::from_millis(plan.cleanup_wait_ms),
            network: network.clone(),
            trace: trace.clone(),
            now: Mutex::default(),
            recovered: CancellationToken::new(),
            gone: CancellationToken::new(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    pub(super) fn set_key(&self, fingerprint: String) {
        self.shared.key.get_or_init(|| AgentKey(fingerprint));
    }

    pub(super) fn number(&self) -> u32 {
        self.shared.number
    }

    pub(super) fn machine(&self) -> &Machine {
        &self.shared.machine
    }

    /// Whether the agent has recorded that a recovered cluster superseded its previous cluster.
    pub(super) fn has_seen_a_recovery(&self) -> bool {
        self.has_stored("superseded")
    }

    /// Whether its agent has been refused as a clone.
    pub(super) fn is_duplicate(&self) -> bool {
        self.has_stored("duplicate")
    }

    fn has_stored(&self, member: &str) -> bool {
        let stored = self.shared.store.load().ok().flatten().unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(&stored)
            .is_ok_and(|record| record.get(member).is_some())
    }

    /// Kills the agent. It restarts after `down`.
    pub(super) fn kill(&self, down: Duration) {
        let mut now = self.shared.now.lock();
        now.down = down;
        if let Some(incarnation) = &now.incarnation {
            incarnation.end();
        }
    }

    /// Clears the host's faults and restarts its agent promptly if it is down. A cloned host is destroyed instead.
    pub(super) fn recover(&self) {
        self.shared.machine.set_slower(Duration::ZERO);
        self.shared.machine.set_refusing(false);
        self.shared.machine.clock().set_right();
        self.shared.recovered.cancel();
        if self.shared.clone_of.is_some() {
            self.remove();
        }
    }

    /// Destroys the machine, with its agent and containers.
    pub(super) fn remove(&self) {
        self.shared.gone.cancel();
        self.kill(Duration::ZERO);
        self.shared.machine.lose_power();
    }

    pub(super) fn view(&self) -> HostView {
        HostView {
            number: self.shared.number,
            clone_of: self.shared.clone_of,
            has_agent: self.shared.now.lock().incarnation.is_some(),
            containers: self.shared.machine.view(),
            dns: self.shared.machine.dns_answers(),
            routes: self.shared.machine.routes(),
        }
    }

    /// Runs and restarts the agent until the run ends or the machine is destroyed.
    pub(super) async fn supervise(self) {
        while !self.shared.gone.is_cancelled() {
            let incarnation = self.begin();
            let (host, number) = (self.shared.number, incarnation.number);
            let why = tokio::select! {
                biased;
                () = incarnation.over() => "killed".to_owned(),
                ended = self.agent(&incarnation) => match ended {
                    Ok(()) => "asked to".to_owned(),
                    Err(error) => error.to_string(),
                },
            };
            incarnation.end();
            self.shared.trace.record(Event::AgentEnded {
                host,
                incarnation: number,
                why,
            });
            let down = self.end();
            tokio::select! {
                () = self.shared.recovered.cancelled() => sleep(RESTART_DELAY / 10).await,
                () = sleep(down) => {}
            }
        }
    }

    fn begin(&self) -> Incarnation {
        let mut now = self.shared.now.lock();
        now.incarnations += 1;
        now.down = RESTART_DELAY;
        let incarnation = Incarnation::begin(Place::Host(self.shared.number), now.incarnations);
        now.incarnation = Some(incarnation.clone());
        let (host, number) = (self.shared.number, now.incarnations);
        self.shared.trace.record(Event::AgentStarted {
            host,
            incarnation: number,
        });
        incarnation
    }

    fn end(&self) -> Duration {
        let mut now = self.shared.now.lock();
        now.incarnation = None;
        now.down
    }

    async fn agent(&self, incarnation: &Incarnation) -> Result<(), AgentError> {
        let shared = &self.shared;
        let (network, from, key) = (
            shared.network.clone(),
            incarnation.clone(),
            shared.key.get().cloned(),
        );
        let connect = Connect::new(move |address| {
            let (network, from, address, key) = (
                network.clone(),
                from.clone(),
                address.to_owned(),
                key.clone(),
            );
            async move {
                let wire = network.connect(&from, &address).await?;
                Ok(quorate_agent::Wire::new(wire.map_request(
                    move |mut request: http::Request<_>| {
                        key.clone()
                            .and_then(|key| request.extensions_mut().insert(key));
                        request
                    },
                )))
            }
        });
        let clock = shared.machine.clock().clone();
        let environment = Environment {
            nodes: Addresses::new(shared.nodes.clone())?,
            identity: Identity::load(shared.store.clone())?,
            host: self.measured(),
            runtime: Engine::of(&shared.machine),
            connect,
            clock: Clock::new(move || i64::try_from(clock.wall_ms()).unwrap_or(i64::MAX)),
            cleanup_wait: shared.cleanup_wait,
        };
        run_with_runners(
            environment,
            (self.hooks(), Some(shared.machine.volume_runner())),
            CancellationToken::new(),
            || {},
        )
        .await
    }

    /// Simulates hooks that always succeed, and that take longer on hosts with higher numbers.
    fn hooks(&self) -> HookRunner {
        let (started, takes) = (
            Mutex::new(BTreeMap::new()),
            Duration::from_secs(3 * u64::from(self.shared.number)),
        );
        Arc::new(move |request| HookReport {
            id: request.id.clone(),
            has_ended: started
                .lock()
                .entry(request.id.clone())
                .or_insert_with(Instant::now)
                .elapsed()
                >= takes,
            ..HookReport::default()
        })
    }

    /// The resources and attributes that the agent would detect on a real machine.
    fn measured(&self) -> quorate_agent::Host {
        let attributes = [
            ("ecs.os-type", "linux"),
            ("ecs.os-family", "LINUX"),
            ("ecs.cpu-architecture", "x86_64"),
            ("ecs.capability.container-health-check", ""),
            ("ecs.capability.task-cpu-mem-limit", ""),
            ("ecs.capability.container-ordering", ""),
            ("quorate.capability.runtime-health", ""),
            ("quorate.capability.volumes", ""),
            ("quorate.capability.volume-backups", ""),
            ("quorate.runtime", "simulated"),
            ("ecs.capability.task-eni", ""),
            (quorate_resources::sites::UNFILTERED_ATTRIBUTE, ""),
            (&format!("quorate.hook.{HOOK}"), ""),
            (
                "quorate.address",
                &self.shared.machine.address().to_string(),
            ),
        ];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let proxy = self
            .shared
            .machine
            .dns_answers()
            .into_iter()
            .flat_map(|_| {
                [
                    PROXY_CAPABILITY,
                    quorate_resources::elbv2::CLIENT_ADDRESS_CAPABILITY,
                ]
            })
            .map(|name| (name.to_owned(), String::new()));
        // Host 3 simulates an agent of an older release.
        let newer = [
            CONFIRMATION_CAPABILITY,
            COPIES_CAPABILITY,
            quorate_resources::copy_mark::CAPABILITY,
            quorate_resources::sites::PULL_CAPABILITY,
            quorate_resources::stateful::CAPABILITY,
        ]
        .into_iter();
        let newer = newer.filter(|_| self.shared.clone_of.unwrap_or(self.shared.number) != 3);
        let newer = newer.map(|name| (name.to_owned(), String::new()));
        quorate_agent::Host {
            cluster: "default".to_owned(),
            hostname: format!("h{}", self.shared.clone_of.unwrap_or(self.shared.number)),
            cpu_units: CPU_UNITS,
            memory_mib: MEMORY_MIB,
            gpus: BTreeSet::new(),
            reserved_ports: BTreeSet::new(),
            listening: |_| BTreeSet::new(),
            attributes: BTreeMap::from_iter(attributes.into_iter().chain(proxy).chain(newer)),
            docker_version: String::new(),
            dynamic_ports: None,
        }
    }
}
