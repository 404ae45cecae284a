//! I7 for services: after the faults end, each service has its desired tasks, all healthy and in one completed deployment.
//!
//! A service is exempt while it has a valid reason to wait: missing capacity, a lifecycle hook, task protection, deployment
//! percentages that allow no progress, or tasks that keep failing. The check counts the tasks itself instead of trusting the
//! service's own report.

use quorate_core::State;
use quorate_core::documents::{Launch, Overrides, Scheduling};
use quorate_core::ids::InstanceId;
use quorate_core::placement::{Expression, Facts, Pool};
use quorate_core::state::health::is_healthy;
use quorate_core::state::{
    Deployment, DesiredStatus, Health, HostPort, Instance, InstanceStatus, Rollout, Service,
    ServiceStatus, StopCode, Task, TaskStatus,
};

/// A task that failed within this time marks its deployment as failing.
const RECENT_FAILURE_MS: u64 = 15_000;
/// The longest launch backoff that a run waits for.
const BACKOFF_MAX_MS: u64 = 40_000;
/// How long a task of a failing service may take to start or stop.
const TRANSITION_MAX_MS: u64 = 30_000;

/// Describes why the service is not in a steady state. Returns `None` if it is, or if it has a valid reason to wait.
pub(super) fn not_steady(state: &State, service: &Service) -> Option<String> {
    let what = match service.status {
        ServiceStatus::Inactive => None,
        ServiceStatus::Draining => Some("is still DRAINING".to_owned()),
        ServiceStatus::Active => ServiceTasks::of(state, service)?.not_steady(),
    };
    what.map(|what| format!("service {} {what}", service.key))
}

/// Whether the task was recently started or stopped by a service whose tasks keep failing.
pub(super) fn is_churning(state: &State, task: &Task) -> bool {
    let service = task.service_key().and_then(|key| state.service(&key));
    let since = task.stopping_at.unwrap_or(task.created_at);
    let is_short = state.now().since_ms(since) < TRANSITION_MAX_MS;
    let primary = service.and_then(|one| Some((one, one.primary()?)));
    is_short && primary.is_some_and(|(service, one)| is_failing(state, service, one))
}

/// Whether the scheduler replaces this task when it is lost. Standalone tasks, daemon tasks and tasks with a sticky volume are
/// not replaced.
pub(super) fn is_replaced_when_lost(state: &State, task: &Task) -> bool {
    let service = task.service_key().and_then(|key| state.service(&key));
    service.is_some_and(|one| one.spec.scheduling == Scheduling::Replica)
        && state.sticky_volumes_of(task).is_empty()
}

/// Whether a task of the deployment recently exited, failed to start or became unhealthy.
fn is_failing(state: &State, service: &Service, deployment: &Deployment) -> bool {
    let mut tasks = state.tasks_of(&service.key);
    tasks.any(|task| {
        let member = task.service.as_ref();
        let is_ours = member.is_some_and(|member| member.deployment == deployment.id);
        let ended_at = task.stopped_at.or(task.stopping_at);
        let is_late = ended_at.is_some_and(|at| state.now().since_ms(at) < RECENT_FAILURE_MS);
        let by_itself = match task.stop_code {
            Some(StopCode::EssentialContainerExited | StopCode::TaskFailedToStart) => true,
            Some(StopCode::ServiceSchedulerInitiated) => task.health() == Health::Unhealthy,
            _ => task.desired == DesiredStatus::Running && task.health() == Health::Unhealthy,
        };
        is_ours && by_itself && (is_late || ended_at.is_none())
    })
}

/// An ACTIVE service with its primary deployment and its live tasks.
struct ServiceTasks<'a> {
    state: &'a State,
    service: &'a Service,
    primary: &'a Deployment,
    live: Vec<&'a Task>,
}

impl<'a> ServiceTasks<'a> {
    fn of(state: &'a State, service: &'a Service) -> Option<Self> {
        Some(Self {
            state,
            service,
            primary: service.primary()?,
            live: state
                .live_tasks_of(&service.key)
                .filter(|task| task.lost_at.is_none() || !is_replaced_when_lost(state, task))
                .collect(),
        })
    }

    fn not_steady(&self) -> Option<String> {
        let record = self.state.service_deployment(self.primary.id);
        let waits_at_hook = record.is_some_and(|one| one.waits_at().is_some());
        let has_failed = self.primary.rollout == Rollout::Failed;
        if waits_at_hook || has_failed || self.is_in_long_backoff() {
            return None;
        }
        // Past task failures are no excuse if the scheduler has not planned another evaluation of the service.
        let will_be_evaluated = self.service.look_at.is_some();
        if will_be_evaluated && is_failing(self.state, self.service, self.primary) {
            return None;
        }
        if let Some(wrong) = self.miscounted() {
            return Some(wrong);
        }
        let (missing, surplus) = self.difference();
        let leaving: Vec<&Task> = self.leaving().collect();
        let is_only_short = surplus.is_empty() && leaving.is_empty();
        if missing == 0 && is_only_short {
            return self.unfinished();
        }
        let step = self.possible_step(missing, surplus.iter().chain(&leaving));
        if step.is_none() && is_only_short {
            return self.miscounted_waiting(missing);
        }
        step
    }

    /// Checks the number of waiting tasks. If the capacity providers are full, it must equal the number of missing tasks.
    fn miscounted_waiting(&self, missing: u64) -> Option<String> {
        let waiting = self.state.waiting_of(&self.service.key).count() as u64;
        let expected = if self.pools().next().is_some() {
            missing
        } else {
            0
        };
        (waiting != expected)
            .then(|| format!("lacks {missing} tasks, but {waiting} are waiting for capacity"))
    }

    /// The instances of each capacity provider that the service's tasks are shared out among.
    fn pools(&self) -> impl Iterator<Item = Pool> {
        let revision = self.state.revision(self.primary.id);
        let strategy = revision.into_iter().flat_map(|one| &one.spec.strategy);
        strategy.filter_map(|item| Pool::of(self.state, &item.provider))
    }

    /// Checks that the desired count of a DAEMON equals the number of eligible instances.
    fn miscounted(&self) -> Option<String> {
        let (counted, found) = (
            self.service.spec.desired_count,
            self.eligible().count() as u64,
        );
        let is_daemon = self.service.spec.scheduling == Scheduling::Daemon;
        (is_daemon && counted != found)
            .then(|| format!("wants {counted} tasks for {found} eligible instances"))
    }

    fn is_wanted(&self, task: &Task) -> bool {
        let member = task.service.as_ref();
        task.desired == DesiredStatus::Running
            && member.is_some_and(|member| member.deployment == self.primary.id)
            && (self.state.instance(&task.instance))
                .is_some_and(|one| one.status == InstanceStatus::Active)
    }

    /// Tasks that are to be replaced.
    fn leaving(&self) -> impl Iterator<Item = &'a Task> {
        let leaving = self.live.iter().filter(|task| !self.is_wanted(task));
        leaving.filter(|task| !self.goes_last(task)).copied()
    }

    /// A DAEMON's task on an instance that is drained stays as long as a task of a REPLICA service does.
    fn goes_last(&self, task: &Task) -> bool {
        let is_daemon = self.service.spec.scheduling == Scheduling::Daemon;
        let mut others = self.state.live_tasks_on(&task.instance);
        is_daemon
            && others.any(|other| {
                let key = other.service_key();
                let service = key.and_then(|key| self.state.service(&key));
                service.is_some_and(|one| one.spec.scheduling == Scheduling::Replica)
            })
    }

    /// Returns the number of missing tasks, and the tasks that are candidates for removal.
    fn difference(&self) -> (u64, Vec<&'a Task>) {
        let wanted: Vec<&Task> = (self.live.iter().copied())
            .filter(|task| self.is_wanted(task))
            .collect();
        match self.service.spec.scheduling {
            Scheduling::Replica => {
                let desired =
                    usize::try_from(self.service.spec.desired_count).unwrap_or(usize::MAX);
                let missing = desired.saturating_sub(wanted.len()) as u64;
                let is_surplus = wanted.len() > desired;
                (missing, if is_surplus { wanted } else { Vec::new() })
            }
            Scheduling::Daemon => {
                let eligible: Vec<InstanceId> = self.eligible().map(|one| one.id).collect();
                let has = |id: &InstanceId| wanted.iter().any(|task| task.instance == *id);
                let missing = eligible.iter().filter(|id| !has(id)).count() as u64;
                let is_surplus = |task: &&Task| {
                    let here = wanted.iter().filter(|one| one.instance == task.instance);
                    !eligible.contains(&task.instance) || here.count() > 1
                };
                (missing, wanted.iter().copied().filter(is_surplus).collect())
            }
        }
    }

    /// The instances on which a DAEMON should run.
    fn eligible(&self) -> impl Iterator<Item = &'a Instance> {
        let live = self.state.instances_in(&self.service.key.cluster);
        live.filter(|one| one.status == InstanceStatus::Active)
            .filter(|one| self.is_eligible(one))
    }

    fn is_eligible(&self, instance: &Instance) -> bool {
        let Some(definition) = self.state.definition(&self.primary.definition) else {
            return false;
        };
        let constraints = self.service.spec.constraints.iter();
        let of_service = constraints.filter(|one| one.kind == "memberOf");
        let expressions = of_service.map(|one| &one.expression);
        let mut expressions = expressions.chain(&definition.spec.member_of);
        let facts = Facts {
            state: self.state,
            instance,
            planned: None,
        };
        let mut required = definition.spec.requires_attributes.iter();
        required.all(|name| instance.attribute(name).is_some())
            && expressions.all(|text| Expression::parse(text).is_ok_and(|one| one.holds(&facts)))
    }

    /// Whether one more task of the service can be placed on the instance.
    fn fits(&self, instance: &Instance) -> bool {
        let Some(definition) = self.state.definition(&self.primary.definition) else {
            return false;
        };
        let launch = Launch::new(&definition.spec, &Overrides::default());
        let ports = launch.containers.iter().flat_map(|one| &one.ports);
        let mut fixed = ports.filter(|port| port.host_port != 0);
        let is_taken = |port: &HostPort| {
            instance.registered.ports.contains(port) || instance.reserved.ports.contains(port)
        };
        let constraints = &self.service.spec.constraints;
        let is_distinct = constraints.iter().any(|one| one.kind == "distinctInstance");
        let is_daemon = self.service.spec.scheduling == Scheduling::Daemon;
        let mut here = self.live.iter().filter(|one| one.instance == instance.id);
        let is_served = here.clone().any(|task| self.is_wanted(task));
        // Once a cluster has the task network, an `awsvpc` task runs only on that network.
        let has_network = launch.network_mode != quorate_core::documents::NetworkMode::Awsvpc
            || instance.enabled_network().is_some()
            || !self.state.has_task_network(&instance.cluster);
        instance.status == InstanceStatus::Active
            && has_network
            && instance.connected
            && !instance.is_overcommitted
            && instance.cpu_units_free() >= launch.cpu_reserved()
            && instance.memory_mib_free() >= launch.memory_reserved()
            && instance.gpus_free() >= launch.gpus_reserved()
            && !fixed.any(|port| {
                is_taken(&HostPort {
                    protocol: port.protocol,
                    port: port.host_port,
                })
            })
            && !(is_distinct && here.next().is_some())
            && !(is_daemon && is_served)
            // The instance must be in every provider's pool, because the provider that is next in turn may be full.
            && self.pools().all(|pool| pool.has(instance))
            && self.is_eligible(instance)
    }

    /// For a service that has all its tasks, reports an unhealthy task or an incomplete deployment.
    fn unfinished(&self) -> Option<String> {
        let now = self.state.now();
        let is_not_ready = |task: &&&Task| self.is_wanted(task) && !is_healthy(task, now);
        if let Some(task) = self.live.iter().find(is_not_ready) {
            let last = task.last.as_str();
            return Some(format!(
                "has task {}, which is {last} and not healthy",
                task.id
            ));
        }
        let rollout = self.primary.rollout;
        let waits = rollout != Rollout::Completed || self.service.deployments.len() > 1;
        // A DAEMON's remaining tasks on draining instances still belong to older deployments.
        let lingers = self.live.iter().any(|task| !self.is_wanted(task));
        (waits && !lingers).then(|| {
            format!(
                "has all its tasks, but deployment {} (of {} deployments) is {}",
                self.primary.id,
                self.service.deployments.len(),
                rollout.as_str()
            )
        })
    }

    /// Describes a start or stop that the scheduler could make and has not made.
    fn possible_step<'t>(
        &self,
        missing: u64,
        too_many: impl Iterator<Item = &'t &'t Task>,
    ) -> Option<String> {
        let spec = &self.service.spec;
        let has_room = (self.live.len() as u64) < spec.running_max();
        let mut live = self.state.instances_in(&self.service.key.cluster);
        if missing > 0 && has_room && live.any(|instance| self.fits(instance)) {
            return Some(format!("lacks {missing} tasks for which there is room"));
        }
        let now = self.state.now();
        let healthy = self
            .live
            .iter()
            .filter(|task| is_healthy(task, now))
            .count() as u64;
        let mut free = too_many.filter(|task| !task.is_protected(now));
        let task =
            free.find(|task| !is_healthy(task, now) || healthy > self.service.spec.healthy_min())?;
        Some(format!("could stop task {} and does not", task.id))
    }

    /// Whether repeated failures have made the launch backoff longer than a run waits.
    fn is_in_long_backoff(&self) -> bool {
        let failed = self.primary.failed_in_row;
        let rounds = failed.div_ceil(self.service.spec.desired_count.max(1));
        let backoff_ms = 10_000_u64.saturating_mul(1 << rounds.saturating_sub(1).min(20));
        let mut live = self.live.iter();
        let is_starting = live.any(|task| task.last < TaskStatus::Running);
        failed > 0 && backoff_ms > BACKOFF_MAX_MS && !is_starting
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::TaskId;

    use super::super::tests::harness::Harness;

    /// A harness after the faults, with a service that wants one task and has none.
    fn healed() -> Harness {
        let mut harness = Harness::after_faults("I7 convergence");
        harness.create_service("s0", (1, 100, 200));
        harness
    }

    fn run_one(harness: &mut Harness) -> TaskId {
        let task = harness.step("s0", 1, &[]).remove(0);
        harness.observe_running(task);
        harness.wait_s(60);
        harness.step("s0", 0, &[]);
        task
    }

    #[test]
    fn a_service_that_has_what_it_wants_is_accepted() {
        let mut harness = healed();
        run_one(&mut harness);
        harness.complete("s0");
        harness.finish_run().assert_holds();
    }

    #[test]
    fn a_task_that_is_missing_while_there_is_room_is_found() {
        let harness = healed();
        harness.finish_run().assert_violated("lacks 1 tasks");
        let mut harness = healed();
        harness.constrain("s0", "memberOf", "attribute:rack == r1");
        harness.finish_run().assert_holds();
    }

    #[test]
    fn a_task_too_many_is_found() {
        let mut harness = healed();
        run_one(&mut harness);
        harness.complete("s0");
        run_one(&mut harness);
        harness.finish_run().assert_violated("could stop task");
    }

    #[test]
    fn a_deployment_that_is_never_complete_is_found() {
        let mut harness = healed();
        run_one(&mut harness);
        harness.finish_run().assert_violated("is IN_PROGRESS");
    }

    #[test]
    fn a_daemon_that_does_not_count_its_instances_is_found() {
        let mut harness = healed();
        harness.make_daemon("s0");
        harness.scale("s0", 2);
        harness
            .finish_run()
            .assert_violated("wants 2 tasks for 1 eligible instances");
    }

    #[test]
    fn a_service_that_never_ends_is_found() {
        let mut harness = healed();
        harness.delete_service("s0");
        harness.finish_run().assert_violated("is still DRAINING");
    }
}
