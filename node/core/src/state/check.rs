//! The invariants of the state. Tests check them after every entry. A violation always indicates a bug, not an invalid request.

use std::collections::BTreeSet;
use std::fmt;

use super::write::{stopped_key, stopping_key};
use super::{
    Container, ContainerStatus, EVENTS_KEPT, Instance, Resources, Service, ServiceStatus, State,
    Task, TaskStatus,
};
use crate::documents::Controller;
use crate::ids::DeploymentId;

/// A property that holds in every reachable state. Numbers such as I11 refer to the matching simulation invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// I11: an instance's reserved resources equal the sum of its live tasks' reservations.
    ReservedIsTheSumOfTasks,
    /// I11: tasks reserve no more than their instance has, unless it registered again with fewer resources.
    ReservedFits,
    /// I11: at most one task holds a host port.
    PortHeldOnce,
    /// Subnets do not overlap, and an address is held by one task, in the subnet of its instance.
    AddressHeldOnce,
    /// I5: a task runs on an instance of its own cluster. A Fargate task may also run on an instance of the default cluster.
    TaskIsWhereItsClusterIs,
    /// Every task names a cluster, a definition and an instance that exist.
    TaskRefersToWhatExists,
    /// I8: a task's timestamps match its status. A STOPPED task has a stop time, a stop code and only stopped containers.
    TaskTimesMatchStatus,
    /// I16: no revision number exceeds its family's counter, and the family's count of ACTIVE revisions is correct.
    RevisionsAreCounted,
    /// A task's service exists, and lists the task's deployment as long as the task is live.
    TaskIsOfItsService,
    /// A service's deployments have unique ids. Each has a revision and, unless it is a task set, a service deployment record.
    /// Only a service with an EXTERNAL controller has task sets. The number of events is within the retention limit.
    ServiceIsConsistent,
    /// A cluster's attached providers exist, and the providers of its tasks and services are attached to it.
    CapacityIsThere,
    /// No task is both waiting and placed. A waiting task refers only to existing resources. A cluster has a queue exactly when
    /// it has queued tasks.
    WaitingTasksAreConsistent,
    /// Indexes hold exactly what the tables imply.
    IndexesMatchTables,
}

/// An invariant that does not hold, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.what)
    }
}

impl State {
    /// All invariants that do not hold; empty in every state that `apply` can reach.
    #[must_use]
    pub fn check(&self) -> Vec<Violation> {
        let mut found = Violations(Vec::new());
        for instance in self.instances() {
            self.check_resources(instance, &mut found);
        }
        for task in self.tasks() {
            self.check_references(task, &mut found);
            self.check_service_membership(task, &mut found);
            check_times(task, &mut found);
        }
        for service in self.services() {
            self.check_service(service, &mut found);
        }
        for (invariant, what) in self.capacity_faults() {
            found.add(invariant, what);
        }
        self.check_families(&mut found);
        self.check_addresses(&mut found);
        self.check_indexes(&mut found);
        found.0
    }

    fn check_resources(&self, instance: &Instance, found: &mut Violations) {
        let mut sum = Resources::default();
        for task in self.live_tasks_on(&instance.id) {
            sum.cpu_units += task.reserved.cpu_units;
            sum.memory_mib += task.reserved.memory_mib;
            sum.gpus += task.reserved.gpus;
            for port in &task.reserved.ports {
                if !sum.ports.insert(*port) {
                    found.add(Invariant::PortHeldOnce, format!("{} {port:?}", instance.id));
                }
            }
        }
        if sum != instance.reserved {
            let text = format!(
                "{}: tasks hold {sum:?}, reserved is {:?}",
                instance.id, instance.reserved
            );
            found.add(Invariant::ReservedIsTheSumOfTasks, text);
        }
        if instance.exceeds() && !instance.is_overcommitted {
            found.add(Invariant::ReservedFits, format!("{}", instance.id));
        }
    }

    fn check_addresses(&self, found: &mut Violations) {
        let mut subnets = Vec::new();
        for instance in self.instances() {
            let mut held: Vec<_> = self
                .live_tasks_on(&instance.id)
                .filter_map(Task::address)
                .collect();
            held.sort();
            let is_right = match &instance.network {
                Some(network) => {
                    network.taken.iter().eq(&held)
                        && held.iter().all(|address| network.subnet.contains(address))
                }
                None => held.is_empty(),
            };
            if !is_right {
                found.add(
                    Invariant::AddressHeldOnce,
                    format!(
                        "tasks on {} hold {held:?} of {:?}",
                        instance.id, instance.network
                    ),
                );
            }
            subnets.extend(instance.network.as_ref().map(|network| network.subnet));
        }
        subnets.sort();
        for pair in subnets.windows(2).filter(|pair| pair[0].contains(&pair[1])) {
            found.add(
                Invariant::AddressHeldOnce,
                format!("{} overlaps {}", pair[0], pair[1]),
            );
        }
    }

    fn check_references(&self, task: &Task, found: &mut Violations) {
        let instance = self.instance(&task.instance);
        let exists =
            self.cluster(&task.cluster).is_some() && self.definition(&task.definition).is_some();
        if !exists || instance.is_none() {
            found.add(Invariant::TaskRefersToWhatExists, format!("{}", task.id));
        }
        if instance.is_some_and(|instance| !task.may_run_in(&instance.cluster)) {
            found.add(Invariant::TaskIsWhereItsClusterIs, format!("{}", task.id));
        }
    }

    fn check_service_membership(&self, task: &Task, found: &mut Violations) {
        let (Some(key), Some(member)) = (task.service_key(), &task.service) else {
            return;
        };
        let service = self.service(&key);
        let is_listed = service.is_some_and(|s| s.deployment(member.deployment).is_some());
        if service.is_none() || task.holds_resources() && !is_listed {
            let text = format!("{} of {key}, {}", task.id, member.deployment);
            found.add(Invariant::TaskIsOfItsService, text);
        }
    }

    fn check_service(&self, service: &Service, found: &mut Violations) {
        let mut require = |holds: bool, fault: &str| {
            if !holds {
                found.add(
                    Invariant::ServiceIsConsistent,
                    format!("{} {fault}", service.key),
                );
            }
        };
        let ids: BTreeSet<_> = service
            .deployments
            .iter()
            .map(|deployment| deployment.id)
            .collect();
        let is_external = service.spec.controller == Controller::External;
        let has_revision = |id: &DeploymentId| self.revision(*id).is_some();
        let has_record = |id: &DeploymentId| self.service_deployment(*id).is_some();
        let has_live_tasks = || self.live_tasks_of(&service.key).next().is_some();
        require(
            ids.len() == service.deployments.len(),
            "has two deployments with one id",
        );
        require(
            service
                .deployments
                .iter()
                .all(|deployment| deployment.set.is_some() == is_external),
            "has a deployment of another controller's kind",
        );
        require(
            ids.iter()
                .chain(&service.primary_set)
                .chain(&service.completed)
                .all(has_revision),
            "has a deployment without a revision",
        );
        require(
            (is_external || ids.iter().all(has_record)) && service.completed.iter().all(has_record),
            "has a deployment without a record",
        );
        require(
            self.events_of(&service.key).count() as u64 <= EVENTS_KEPT,
            "has too many events",
        );
        require(
            self.cluster(&service.key.cluster).is_some(),
            "has no cluster",
        );
        require(
            service.status != ServiceStatus::Inactive || !has_live_tasks(),
            "is INACTIVE and has live tasks",
        );
    }

    fn check_families(&self, found: &mut Violations) {
        for (family, record) in self.families() {
            let revisions = || self.definitions_of(family);
            let active = revisions()
                .filter(|d| d.status == super::DefinitionStatus::Active)
                .count() as u64;
            let highest = revisions()
                .next_back()
                .map_or(0, |definition| definition.id.revision);
            if active != record.active_count || highest > record.last_revision {
                found.add(
                    Invariant::RevisionsAreCounted,
                    format!("{family}: {record:?}, {active} active, highest {highest}"),
                );
            }
        }
    }

    fn check_indexes(&self, found: &mut Violations) {
        let mut rebuilt = Self::default();
        for instance in self.instances() {
            rebuilt.put_instance(instance.clone());
        }
        for definition in self.definitions() {
            rebuilt.put_definition(definition.clone());
        }
        for task in self.tasks() {
            rebuilt.put_task(task.clone());
        }
        for service in self.services() {
            rebuilt.put_service(service.clone());
        }
        for deployment in self.service_deployments() {
            rebuilt.put_service_deployment(deployment.clone());
        }
        for task in self.waiting_tasks() {
            rebuilt.put_waiting(task.clone());
        }
        let are_tokens_whole = self.tokens.is_consistent()
            && self.service_tokens.is_consistent()
            && self.past_task_sets.is_consistent();
        if rebuilt.index != self.index || !are_tokens_whole || !self.requests.is_consistent() {
            found.add(
                Invariant::IndexesMatchTables,
                "rebuilt indexes differ".into(),
            );
        }
        let in_both_indexes = self
            .tasks()
            .filter(|t| stopping_key(t).is_some() && stopped_key(t).is_some());
        for task in in_both_indexes {
            found.add(
                Invariant::IndexesMatchTables,
                format!("{} is stopping and stopped", task.id),
            );
        }
    }
}

fn check_times(task: &Task, found: &mut Violations) {
    let is_consistent = if task.last == TaskStatus::Stopped {
        let has_stopped = |container: &Container| container.status == ContainerStatus::Stopped;
        task.stopped_at.is_some()
            && task.stop_code.is_some()
            && task.containers.iter().all(has_stopped)
    } else {
        let lacks_start_time = task.last >= TaskStatus::Running && task.started_at.is_none();
        task.stopped_at.is_none() && !lacks_start_time
    };
    if !is_consistent {
        found.add(
            Invariant::TaskTimesMatchStatus,
            format!("{} is {:?}", task.id, task.last),
        );
    }
}

struct Violations(Vec<Violation>);

impl Violations {
    fn add(&mut self, invariant: Invariant, what: String) {
        self.0.push(Violation { invariant, what });
    }
}
