//! Stores tasks, instances, waiting tasks and services, and emits the matching events. The rest of `apply` writes through these
//! functions, so that no event is missed.

use super::Applier;
use crate::command::{NewEvent, Reply};
use crate::events::{Action, Event, FleetEvent, ServiceAction, What};
use crate::ids::ServiceKey;
use crate::state::{Instance, Rollout, Service, Task, Topic, WaitingTask};

impl Applier<'_> {
    fn emit(&mut self, what: What) {
        self.events.push(Event { at: self.now, what });
    }

    pub(super) fn emit_fleet_event(&mut self, event: &FleetEvent) -> Reply {
        self.emit(What::Fleet(Box::new(event.clone())));
        Reply::Done
    }

    /// Stores a task, and emits an event if its version changed.
    pub(super) fn put_task(&mut self, task: Task) {
        let (id, version) = (task.id, task.version);
        let before = self.state.task(&id).map(|task| task.version);
        self.state.put_task(task);
        let task = self
            .state
            .tasks
            .get(&id)
            .filter(|_| before != Some(version));
        let instance = task.and_then(|task| self.state.instances.get(&task.instance));
        if let (Some(task), Some(instance)) = (task.cloned(), instance.cloned()) {
            self.emit(What::Task { task, instance });
        }
    }

    /// Stores a waiting task, and emits an event if its version changed.
    pub(super) fn put_waiting(&mut self, task: WaitingTask) {
        let (id, version) = (task.new.id, task.version());
        let before = self.state.waiting_task(&id).map(WaitingTask::version);
        self.state.put_waiting(task);
        let task = self.state.waiting.get(&id);
        if let Some(task) = task.filter(|_| before != Some(version)).cloned() {
            self.emit(What::Waiting(task));
        }
    }

    /// Stores an instance, and emits an event if its change count changed.
    pub(super) fn put_instance(&mut self, instance: Instance) {
        let (id, count) = (instance.id, instance.change_count);
        let before = self.state.instance(&id).map(|before| before.change_count);
        self.state.put_instance(instance);
        let instance = self.state.instances.get(&id);
        if let Some(instance) = instance.filter(|_| before != Some(count)).cloned() {
            self.emit(What::Instance(instance));
        }
    }

    /// Stores a service, and emits an event for each deployment that is new or has a new rollout state. Task sets are skipped,
    /// because an external controller rolls them out.
    pub(super) fn put_service(&mut self, service: Service) {
        let before = self.state.services.get(&service.key);
        let known = |id| before.and_then(|before| before.deployment(id));
        let changed: Vec<What> = service
            .deployments
            .iter()
            .filter(|one| one.set.is_none())
            .filter(|one| known(one.id).is_none_or(|known| known.rollout != one.rollout))
            .map(|one| What::Deployment {
                service: service.key.clone(),
                id: one.id,
                rollout: one.rollout,
                reason: one.rollout_reason.clone(),
            })
            .collect();
        self.state.put_service(service);
        // A deployment ends before its successor begins, so the end events come first.
        let (begun, ended): (Vec<_>, Vec<_>) = changed.into_iter().partition(has_begun);
        ended
            .into_iter()
            .chain(begun)
            .for_each(|what| self.emit(what));
    }

    /// Emits a service event as an ECS service action, if its topic has an action name. Task starts and stops already appear as task events.
    pub(super) fn note_service_events(&mut self, service: &ServiceKey, event: &NewEvent) {
        let action = match (event.topic, event.of) {
            (Some(Topic::SteadyState), None) => Action::SteadyState,
            (Some(Topic::SteadyState), Some(_)) => Action::TaskSetSteadyState,
            (Some(Topic::Placement), _) => Action::TaskPlacementFailure,
            (Some(Topic::StartImpaired), _) => Action::TaskStartImpaired,
            (Some(Topic::Rebalancing), _) => Action::RebalancingStarted,
            (Some(Topic::Blocked | Topic::Pulling) | None, _) => return,
        };
        self.emit(What::Service(ServiceAction {
            service: service.clone(),
            action,
            set: event.of,
            reason: event.message.clone(),
        }));
    }

    /// Emits a scheduler's action that has no service event.
    pub(super) fn note_action(&mut self, service: &ServiceKey, action: Action) {
        self.emit(What::Service(ServiceAction {
            service: service.clone(),
            action,
            set: None,
            reason: String::new(),
        }));
    }
}

fn has_begun(what: &What) -> bool {
    matches!(what, What::Deployment { rollout, .. } if *rollout == Rollout::InProgress)
}
