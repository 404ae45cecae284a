//! Implements the agent's `Runtime` trait on a simulated machine. Every operation takes time, and a start or stop that has begun
//! completes even if the agent dies.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_agent::runtime::options::Condition;
use quorate_agent::runtime::{
    ContainerKey, ContainerSpec, HealthStatus, ListedContainer, ListedState, Runtime, RuntimeError,
    StartError, Started, StopSignal,
};
use quorate_proto::agent::{self as wire, VolumeCopy};
use quorate_resources::copy_mark::CopyMark;
use rand::RngExt;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Behaviour, Container, KILLED, Machine, TERMINATED};

/// This constant and the following constants are the maximum duration of each operation on a healthy machine.
const LIST: Duration = Duration::from_millis(5);
const PULL: Duration = Duration::from_millis(300);
const START: Duration = Duration::from_millis(100);
const STOP: Duration = Duration::from_millis(200);
const KILL: Duration = Duration::from_millis(10);
const REMOVE: Duration = Duration::from_millis(20);

/// A machine's container runtime.
pub struct Engine {
    machine: Machine,
}

impl Engine {
    /// The runtime of this machine.
    #[must_use]
    pub fn of(machine: &Machine) -> Self {
        Self {
            machine: machine.clone(),
        }
    }

    /// Sleeps for the random duration of an operation.
    async fn take(&self, longest: Duration) {
        sleep(self.machine.draw_time(longest)).await;
    }

    fn check(&self, doing: &str) -> Result<(), RuntimeError> {
        if !self.machine.inner.lock().is_refusing {
            return Ok(());
        }
        Err(RuntimeError::System {
            doing: doing.to_owned(),
            source: io::ErrorKind::ConnectionRefused.into(),
        })
    }
}

impl Machine {
    fn draw_time(&self, longest: Duration) -> Duration {
        let mut inner = self.inner.lock();
        let longest = longest + inner.slower_by;
        inner.rng.random_range(Duration::ZERO..=longest)
    }

    /// Creates the container unless it exists. Returns its id and whether it still needs to be started.
    fn make(&self, spec: &ContainerSpec, behaviour: Behaviour) -> (String, bool) {
        let mut inner = self.inner.lock();
        if let Some(container) = inner.containers.get(&spec.tag.key) {
            return (
                container.id.clone(),
                container.state == ListedState::Created,
            );
        }
        for dependency in &spec.options.depends_on {
            let key = ContainerKey {
                container: dependency.container_name.clone(),
                ..spec.tag.key.clone()
            };
            let state = inner.containers.get(&key).map(|one| &one.state);
            assert!(
                is_met(dependency.condition, state),
                "{} was created before {dependency:?}",
                spec.tag.key
            );
        }
        inner.mount_volumes(spec);
        inner.made += 1;
        let id = format!("h{}-{}", self.number, inner.made);
        let container = Container {
            id: id.clone(),
            tag: spec.tag.clone(),
            behaviour,
            state: ListedState::Created,
            health: spec.health_check.as_ref().map(|_| HealthStatus::Unknown),
            started: None,
            ended: None,
        };
        inner.containers.insert(spec.tag.key.clone(), container);
        inner.changed();
        (id, true)
    }

    fn drop_container(&self, key: &ContainerKey) {
        let mut inner = self.inner.lock();
        inner.containers.remove(key);
        inner.changed();
    }

    fn is_ended(&self, key: &ContainerKey) -> bool {
        let inner = self.inner.lock();
        inner
            .containers
            .get(key)
            .is_none_or(|container| matches!(container.state, ListedState::Exited(_)))
    }
}

impl super::Inner {
    /// Each run of a container counts as one write to its sticky volumes.
    fn mount_volumes(&mut self, spec: &ContainerSpec) {
        for (name, generation) in &spec.task.volume_generations {
            let key = (name.clone(), *generation);
            assert!(
                self.volumes.contains_key(&key) || !spec.task.existing_volumes.contains(name),
                "generation {generation} of {name} held data and is gone"
            );
            let copy = self.volumes.entry(key).or_default();
            copy.writes += 1;
            copy.was_mounted = true;
            self.writers += 1;
        }
    }
}

/// Whether a container in this state meets the condition, or has met it. Simulated containers are healthy when they start.
fn is_met(condition: Condition, state: Option<&ListedState>) -> bool {
    match (condition, state) {
        (_, None | Some(ListedState::Created)) => false,
        (Condition::Start | Condition::Healthy, _)
        | (Condition::Complete, Some(ListedState::Exited(_))) => true,
        (Condition::Success, Some(ListedState::Exited(exit))) => exit.code == Some(0),
        (Condition::Complete | Condition::Success, Some(ListedState::Running)) => false,
    }
}

impl Runtime for Engine {
    fn network(&self) -> Option<Arc<dyn quorate_agent::NetworkMember>> {
        self.machine.dns.clone().map(|dns| dns as _)
    }

    fn version(&self) -> (&'static str, String) {
        ("simulated", "1".to_owned())
    }

    async fn list(&self, instances: &[String]) -> Result<Vec<ListedContainer>, RuntimeError> {
        self.take(LIST).await;
        self.check("list containers")?;
        let inner = self.machine.inner.lock();
        let ours = inner
            .containers
            .values()
            .filter(|container| instances.contains(&container.tag.instance_id));
        Ok(ours.map(Container::sighting).collect())
    }

    async fn start(
        &self,
        spec: &ContainerSpec,
        cancel: &CancellationToken,
    ) -> Result<Started, StartError> {
        let behaviour = Behaviour::of(&spec.image);
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Err(StartError::Cancelled),
            () = self.take(PULL) => {}
        }
        if behaviour == Behaviour::NoImage {
            return Err(StartError::CannotPull("no such image".to_owned()));
        }
        if let Err(error) = self.check("create a container") {
            return Err(StartError::CannotCreate(error.to_string()));
        }
        let (runtime_id, is_new) = self.machine.make(spec, behaviour);
        if is_new {
            let (machine, key) = (self.machine.clone(), spec.tag.key.clone());
            let delay = machine.draw_time(START);
            // A separate task completes the start even if the agent dies.
            let starting = tokio::spawn(async move {
                sleep(delay).await;
                if behaviour == Behaviour::NoStart {
                    machine.drop_container(&key);
                } else {
                    machine.begin(&key);
                }
            });
            let _ = starting.await;
        }
        if behaviour == Behaviour::NoStart {
            return Err(StartError::CannotStart("no such program".to_owned()));
        }
        Ok(Started {
            runtime_id,
            ..Started::default()
        })
    }

    async fn restart(&self, spec: &ContainerSpec) -> Result<Option<Started>, StartError> {
        let key = &spec.tag.key;
        assert!(
            !spec.tag.service.is_empty(),
            "{key} is restarted, and is of no service"
        );
        self.take(START).await;
        self.check("start a container")
            .map_err(|error| StartError::CannotStart(error.to_string()))?;
        let reset = self.machine.change(key, |container, _| {
            if container.ended.take().is_some() {
                container.state = ListedState::Created;
            }
            Some(container.id.clone())
        });
        Ok(reset.map(|runtime_id| {
            self.machine.inner.lock().mount_volumes(spec);
            self.machine.begin(key);
            Started {
                runtime_id,
                ..Started::default()
            }
        }))
    }

    async fn signal(&self, runtime_id: &str, signal: StopSignal) -> Result<(), RuntimeError> {
        self.take(LIST).await;
        self.check("signal a container")?;
        let found = {
            let inner = self.machine.inner.lock();
            inner
                .find(runtime_id)
                .map(|(key, container)| (key, container.behaviour))
        };
        let Some((key, behaviour)) = found else {
            return Ok(());
        };
        let (longest, code) = match signal {
            StopSignal::Stop if behaviour == Behaviour::IgnoresSigterm => return Ok(()),
            StopSignal::Stop => (STOP, TERMINATED),
            StopSignal::Kill => (KILL, KILLED),
        };
        let (machine, delay) = (self.machine.clone(), self.machine.draw_time(longest));
        let id = runtime_id.to_owned();
        tokio::spawn(async move {
            sleep(delay).await;
            if machine.is_same(&key, &id) {
                machine.end(&key, code);
            }
        });
        Ok(())
    }

    async fn remove(&self, runtime_id: &str) -> Result<(), RuntimeError> {
        self.take(REMOVE).await;
        self.check("remove a container")?;
        let found = self
            .machine
            .inner
            .lock()
            .find(runtime_id)
            .map(|(key, _)| key);
        match found {
            None => Ok(()),
            Some(key) if self.machine.is_ended(&key) => {
                self.machine.drop_container(&key);
                Ok(())
            }
            Some(_) => Err(RuntimeError::System {
                doing: "remove a container that runs".to_owned(),
                source: io::ErrorKind::ResourceBusy.into(),
            }),
        }
    }

    async fn volume_copies(&self, _: &[String]) -> Result<Vec<VolumeCopy>, RuntimeError> {
        self.take(LIST).await;
        self.check("list volumes")?;
        let volumes = self.machine.inner.lock().volumes.clone();
        let copies = volumes
            .into_iter()
            .map(|((name, generation), copy)| VolumeCopy {
                name,
                generation,
                mark: copy.mark.map(|it| wire::CopyMark {
                    epoch: it.epoch,
                    is_superseded: it.is_superseded,
                    is_written: it.is_written,
                }),
                ..VolumeCopy::default()
            });
        Ok(copies.collect())
    }

    async fn update_copy_mark(
        &self,
        name: &str,
        generation: u64,
        change: impl FnOnce(CopyMark) -> CopyMark + Send + 'static,
    ) -> Result<Option<CopyMark>, RuntimeError> {
        self.take(LIST).await;
        self.check("inspect a volume")?;
        let mut inner = self.machine.inner.lock();
        // Host 3 simulates an agent of an older release.
        let copy = inner
            .volumes
            .get_mut(&(name.to_owned(), generation))
            .filter(|_| self.machine.number != 3);
        Ok(copy.map(|it| {
            *it.mark
                .insert(change(it.mark.unwrap_or(CopyMark::UNMARKED)))
        }))
    }

    async fn delete_volume_copy(&self, name: &str, generation: u64) -> Result<(), RuntimeError> {
        self.take(REMOVE).await;
        self.check("remove a volume")?;
        let mut inner = self.machine.inner.lock();
        let deleted = inner.volumes.remove(&(name.to_owned(), generation));
        inner.has_deleted_writes |= deleted.is_some_and(|it| it.was_mounted);
        Ok(())
    }

    async fn watch(&self, watcher: Arc<Notify>) -> ! {
        self.machine.inner.lock().watchers.push(watcher);
        std::future::pending().await
    }
}
