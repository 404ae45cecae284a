//! The simulated machines that agents run on. Containers belong to the machine, so they keep running when the agent dies, and the
//! restarted agent finds them.
//!
//! `engine` implements the product's `Runtime` trait. An image's name determines how its containers behave; see [`Behaviour`].

mod disk;
mod dns;
mod engine;
mod volumes;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_agent::runtime::{
    ContainerKey, ContainerTag, Exit, Health, HealthStatus, ListedContainer, ListedState,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;

use super::clocks::WallClock;
use crate::moment::ContainerView;
use crate::trace::{Event, Trace};

pub use disk::{AgentFiles, DiskImage};
pub use dns::{Answers, Routes};
pub use engine::Engine;

/// Exit codes of containers that a signal ended.
const TERMINATED: i32 = 143;
const KILLED: i32 = 137;

fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(192, 0, 2, 1).to_bits() + number)
}

/// The behaviour of a simulated container, parsed from its image name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    /// `run`: runs until it is stopped.
    Runs,
    /// `job:MS:CODE`: exits with `CODE` after `MS` milliseconds.
    Ends { after: Duration, exit: i32 },
    /// `crash`: fails at a random time.
    Crashes,
    /// `deaf`: ignores SIGTERM and has to be killed.
    IgnoresSigterm,
    /// `sick:MS`: if it has a health check, becomes unhealthy after `MS` milliseconds and recovers after another `MS`.
    TurnsUnhealthy { after: Duration },
    /// `nopull`: the image cannot be pulled.
    NoImage,
    /// `nostart`: the container cannot be started.
    NoStart,
}

impl Behaviour {
    fn of(image: &str) -> Self {
        let mut words = image.split(':');
        match words.next() {
            Some("job") => {
                let mut number = || words.next().and_then(|word| word.parse().ok());
                let after = Duration::from_millis(number().unwrap_or(1_000));
                let exit = number().and_then(|code| i32::try_from(code).ok());
                Self::Ends {
                    after,
                    exit: exit.unwrap_or(0),
                }
            }
            Some("crash") => Self::Crashes,
            Some("deaf") => Self::IgnoresSigterm,
            Some("sick") => {
                let after = words.next().and_then(|word| word.parse().ok());
                Self::TurnsUnhealthy {
                    after: Duration::from_millis(after.unwrap_or(1_000)),
                }
            }
            Some("nopull") => Self::NoImage,
            Some("nostart") => Self::NoStart,
            _ => Self::Runs,
        }
    }
}

/// A shared handle to one simulated machine.
#[derive(Clone)]
pub struct Machine {
    number: u32,
    inner: Arc<Mutex<Inner>>,
    clock: WallClock,
    trace: Trace,
    /// Every fourth machine stays off the task network.
    dns: Option<Arc<dns::Dns>>,
}

struct Inner {
    rng: SmallRng,
    containers: BTreeMap<ContainerKey, Container>,
    made: u32,
    boots: u32,
    /// The contents of the agent's identity file.
    identity: Option<Vec<u8>>,
    assignments: Vec<u8>,
    /// The copies of sticky volumes, by name and generation.
    volumes: BTreeMap<(String, u64), volumes::DiskCopy>,
    /// Whether a volume copy was deleted after a container had mounted it.
    has_deleted_writes: bool,
    /// How many times a container has mounted a sticky volume on this machine.
    writers: u64,
    /// The maximum extra delay of each runtime call.
    slower_by: Duration,
    /// Whether every runtime call fails.
    is_refusing: bool,
    /// The agents to notify when a container changes.
    watchers: Vec<Arc<Notify>>,
    view: Option<Arc<Vec<ContainerView>>>,
}

#[derive(Clone)]
struct Container {
    id: String,
    tag: ContainerTag,
    behaviour: Behaviour,
    state: ListedState,
    /// `None` if the container has no health check.
    health: Option<HealthStatus>,
    started: Option<Duration>,
    ended: Option<Duration>,
}

impl Machine {
    /// A machine without containers. If `loses_pings` is set, the machine finds all its neighbours silent.
    #[must_use]
    pub fn new(number: u32, seed: u64, clock: WallClock, trace: Trace, loses_pings: bool) -> Self {
        let inner = Inner {
            rng: SmallRng::seed_from_u64(seed),
            containers: BTreeMap::new(),
            made: 0,
            boots: 0,
            identity: None,
            assignments: Vec::new(),
            volumes: BTreeMap::new(),
            writers: 0,
            has_deleted_writes: false,
            slower_by: Duration::ZERO,
            is_refusing: false,
            watchers: Vec::new(),
            view: None,
        };
        Self {
            number,
            inner: Arc::new(Mutex::new(inner)),
            clock,
            trace,
            dns: (number % 4 != 3).then(|| Arc::new(dns::Dns::new(address(number), loses_pings))),
        }
    }

    /// The machine's IP address.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        address(self.number)
    }

    /// The answers of the machine's DNS server, if it has a DNS server.
    #[must_use]
    pub fn dns_answers(&self) -> Option<Answers> {
        self.dns.as_ref().map(|dns| dns.answers())
    }

    /// The targets of the machine's proxy, if it serves load balancers.
    #[must_use]
    pub fn routes(&self) -> Option<Routes> {
        self.dns.as_ref()?.routes()
    }

    /// The machine's wall clock.
    #[must_use]
    pub fn clock(&self) -> &WallClock {
        &self.clock
    }

    /// Sets the maximum extra delay of each runtime call.
    pub fn set_slower(&self, by: Duration) {
        self.inner.lock().slower_by = by;
    }

    /// Sets whether every runtime call fails.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.inner.lock().is_refusing = is_refusing;
    }

    /// Simulates a power loss, which kills every container.
    pub fn lose_power(&self) {
        self.inner.lock().boots += 1;
        let running: Vec<ContainerKey> = {
            let inner = self.inner.lock();
            let running = inner
                .containers
                .iter()
                .filter(|(_, container)| container.state == ListedState::Running);
            running.map(|(key, _)| key.clone()).collect()
        };
        for key in running {
            self.end(&key, KILLED);
        }
    }

    /// A snapshot of the machine's containers. The `Arc` is reused until they change.
    #[must_use]
    pub fn view(&self) -> Arc<Vec<ContainerView>> {
        let mut inner = self.inner.lock();
        if let Some(view) = &inner.view {
            return Arc::clone(view);
        }
        let view = Arc::new(
            inner
                .containers
                .values()
                .filter_map(Container::view)
                .collect(),
        );
        inner.view = Some(Arc::clone(&view));
        view
    }

    /// Schedules the exit or the health changes of a container that has just started.
    fn schedule_behaviour(&self, key: &ContainerKey, id: &str, behaviour: Behaviour) {
        let (after, exit) = match behaviour {
            Behaviour::Ends { after, exit } => (after, exit),
            Behaviour::Crashes => {
                let mut inner = self.inner.lock();
                let after = inner.rng.random_range(200..10_000);
                (
                    Duration::from_millis(after),
                    inner.rng.random_range(1..=139),
                )
            }
            Behaviour::TurnsUnhealthy { after } => return self.schedule_unhealthy(key, id, after),
            Behaviour::Runs
            | Behaviour::IgnoresSigterm
            | Behaviour::NoImage
            | Behaviour::NoStart => return,
        };
        let (machine, key, id) = (self.clone(), key.clone(), id.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if machine.is_same(&key, &id) {
                machine.end(&key, exit);
            }
        });
    }

    /// Makes the container unhealthy and later healthy again, if it is still running.
    fn schedule_unhealthy(&self, key: &ContainerKey, id: &str, after: Duration) {
        let (machine, key, id) = (self.clone(), key.clone(), id.to_owned());
        tokio::spawn(async move {
            for health in [HealthStatus::Unhealthy, HealthStatus::Healthy] {
                tokio::time::sleep(after).await;
                machine.change(&key, |container, _| {
                    let is_it = container.id == id && container.state == ListedState::Running;
                    is_it.then(|| container.health = container.health.map(|_| health))
                });
            }
        });
    }

    fn is_same(&self, key: &ContainerKey, id: &str) -> bool {
        let inner = self.inner.lock();
        inner
            .containers
            .get(key)
            .is_some_and(|container| container.id == id)
    }

    /// Starts a container, if it is still in the `Created` state.
    fn begin(&self, key: &ContainerKey) {
        let begun = self.change(key, |container, now| {
            if container.state != ListedState::Created {
                return None;
            }
            container.state = ListedState::Running;
            container.started = Some(now);
            container.health = container.health.map(|_| HealthStatus::Healthy);
            Some((container.id.clone(), container.behaviour))
        });
        if let Some((id, behaviour)) = begun {
            let task = key.task.to_string();
            self.trace.record(Event::ContainerStarted {
                host: self.number,
                id: id.clone(),
                task,
            });
            self.schedule_behaviour(key, &id, behaviour);
        }
    }

    /// Makes a running container exit with `code`.
    fn end(&self, key: &ContainerKey, code: i32) {
        let at_ms = i64::try_from(self.clock.wall_ms()).unwrap_or(i64::MAX);
        let ended = self.change(key, |container, now| {
            if container.state != ListedState::Running {
                return None;
            }
            container.ended = Some(now);
            container.state = ListedState::Exited(Exit {
                code: Some(code),
                reason: String::new(),
                never_started: false,
                started_ms: None,
                at_ms,
                last_output: String::new(),
            });
            Some(container.id.clone())
        });
        if let Some(id) = ended {
            self.trace.record(Event::ContainerEnded {
                host: self.number,
                id,
                exit: code,
            });
        }
    }

    fn change<T>(
        &self,
        key: &ContainerKey,
        change: impl FnOnce(&mut Container, Duration) -> Option<T>,
    ) -> Option<T> {
        let now = self.trace.now();
        let mut inner = self.inner.lock();
        let changed = inner
            .containers
            .get_mut(key)
            .and_then(|container| change(container, now));
        if changed.is_some() {
            inner.changed();
        }
        changed
    }
}

impl Inner {
    fn changed(&mut self) {
        self.view = None;
        // Drop the notifiers of dead agents, which no longer hold a reference.
        self.watchers
            .retain(|watcher| Arc::strong_count(watcher) > 1);
        self.watchers
            .iter()
            .for_each(|watcher| watcher.notify_one());
    }

    fn find(&self, id: &str) -> Option<(ContainerKey, &Container)> {
        let found = self
            .containers
            .iter()
            .find(|(_, container)| container.id == id);
        found.map(|(key, container)| (key.clone(), container))
    }
}

impl Container {
    fn sighting(&self) -> ListedContainer {
        ListedContainer {
            tag: self.tag.clone(),
            runtime_id: self.id.clone(),
            state: self.state.clone(),
            health: self.health.map(|status| Health {
                status,
                output: String::new(),
            }),
        }
    }

    /// A snapshot for the invariants, or `None` if the container never started.
    fn view(&self) -> Option<ContainerView> {
        let exit = match &self.state {
            ListedState::Exited(exit) => exit.code.unwrap_or(0),
            ListedState::Created | ListedState::Running => 0,
        };
        Some(ContainerView {
            id: self.id.clone(),
            instance: self.tag.instance_id.clone(),
            task: self.tag.key.task.to_string(),
            name: self.tag.key.container.clone(),
            fencing: self.tag.fencing,
            started: self.started?,
            ended: self.ended.map(|at| (at, exit)),
        })
    }
}
