//! Collects the decisions of one pass, and turns them into a step.

use std::collections::BTreeSet;

use super::provisioning::Unplaced;
use super::view::{Member, ServiceView, TaskRole};
use super::{TASKS_PER_STEP, messages};
use crate::command::{
    HookStart, NewEvent, NewWaiting, ServiceStart, ServiceStep, ServiceStop, Transition,
};
use crate::ids::{DeploymentId, TaskId};
use crate::mint::IdGenerator;
use crate::state::health::STEADY_MS;
use crate::state::{RebalanceNeed, Topic};
use crate::time::Millis;

/// As in ECS, an event is not repeated within six hours, unless its cause changed.
const REPEAT_EVENT_MS: u64 = 6 * 60 * 60 * 1000;

/// The decisions of one pass.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) start: Vec<ServiceStart>,
    pub(super) stop: Vec<ServiceStop>,
    pub(super) wait: Vec<NewWaiting>,
    pub(super) hook: Option<Box<HookStart>>,
    pub(super) unplaced: Unplaced,
    pub(super) turns: Vec<Transition>,
    /// The step changes a deployment's state or the desired count, so task changes must be planned in the next step.
    pub(super) needs_replanning: bool,
    /// There is more to do than one step takes.
    pub(super) has_more: bool,
    /// The step resets a count of consecutive failures, so the next step may be able to start tasks.
    pub(super) recovers: bool,
    pub(super) wants_room: bool,
    /// The service is in a steady state, although it may need rebalancing.
    pub(super) is_steady: bool,
    pub(super) crowd: RebalanceNeed,
    /// The placement rules cannot be parsed, so more capacity would not help.
    pub(super) is_unplaceable: bool,
    /// Tasks that other parts of the step start or stop.
    taken: usize,
    stopped: BTreeSet<TaskId>,
    events: Vec<NewEvent>,
    topics: BTreeSet<Topic>,
    settled: BTreeSet<(Option<DeploymentId>, Topic)>,
    look_at: Option<Millis>,
}

impl Plan {
    /// Schedules the service's next reconciliation for no later than `at`.
    pub(super) fn look_at(&mut self, at: Option<Millis>) {
        self.look_at = self.look_at.into_iter().chain(at).min();
    }

    /// Emits a service event unconditionally.
    pub(super) fn emit(&mut self, message: String) {
        self.events.push(NewEvent {
            topic: None,
            of: None,
            message,
        });
    }

    /// Emits a service event about an ongoing condition, unless it repeats a recent event.
    pub(super) fn emit_about(
        &mut self,
        service_view: &ServiceView<'_>,
        topic: Topic,
        message: String,
    ) {
        self.topics.insert(topic);
        let service = service_view.service;
        if !service.has_said(topic, &message, service_view.now, REPEAT_EVENT_MS) {
            self.events.push(NewEvent {
                topic: Some(topic),
                of: service_view.set,
                message,
            });
        }
    }

    /// How many more tasks this step may start or stop.
    pub(super) fn room(&self) -> usize {
        TASKS_PER_STEP.saturating_sub(self.taken + self.start.len() + self.stop.len())
    }

    pub(super) fn is_stopping(&self, task: &TaskId) -> bool {
        self.stopped.contains(task)
    }

    /// Stops a task, unless the step is full or stops it already.
    pub(super) fn stop(&mut self, service_view: &ServiceView<'_>, member: &Member<'_>) -> bool {
        self.stop_for(member, messages::stop_reason(service_view, member))
    }

    /// Stops a task with the given reason. Returns `false` if the step is full or already stops the task.
    pub(super) fn stop_for(&mut self, member: &Member<'_>, reason: String) -> bool {
        if self.room() == 0 {
            self.has_more = true;
            return false;
        }
        if !self.stopped.insert(member.task.id) {
            return false;
        }
        self.stop.push(ServiceStop {
            task: member.task.id,
            reason,
            is_failure: member.role == TaskRole::Unhealthy,
        });
        true
    }

    /// Creates a partial plan for one task set or deployment, limited to the room left in this step.
    pub(super) fn part(&self) -> Self {
        Self {
            taken: self.start.len() + self.stop.len(),
            ..Self::default()
        }
    }

    /// Drops a part's events, where the service as a whole reports them.
    pub(super) fn discard_events(&mut self) {
        self.events.clear();
    }

    /// Merges a finished partial plan into this plan.
    pub(super) fn add(&mut self, part: Self) {
        self.start.extend(part.start);
        self.stop.extend(part.stop);
        self.wait.extend(part.wait);
        self.turns.extend(part.turns);
        self.events.extend(part.events);
        self.settled.extend(part.settled);
        self.has_more |= part.has_more;
        self.recovers |= part.recovers;
        self.wants_room |= part.wants_room;
        self.look_at(part.look_at);
    }

    /// Finishes planning for `service_view`. Emits the events for started and stopped tasks, and clears resolved topics so that
    /// their events may recur.
    pub(super) fn close(&mut self, service_view: &ServiceView<'_>) {
        messages::task_changes(service_view, self);
        let mine = service_view
            .service
            .said
            .iter()
            .filter(|one| one.of == service_view.set);
        let topics = mine.map(|said| said.topic);
        let over =
            |topic: &Topic| !self.topics.contains(topic) && self.is_over(service_view, *topic);
        let settled: Vec<Topic> = topics.filter(over).collect();
        let settled = settled.into_iter().map(|topic| (service_view.set, topic));
        self.settled.extend(settled);
        if self.topics.contains(&Topic::SteadyState) {
            self.look_at(Some(self.repeat_at(service_view)));
        }
    }

    pub(super) fn into_step(
        self,
        service_view: &ServiceView<'_>,
        mint: &mut IdGenerator,
    ) -> ServiceStep {
        let service = service_view.service;
        let settled = self.settled.iter();
        let settled_of = settled.clone();
        let later = self.look_at.map(|at| at.max(service_view.now.plus_ms(1)));
        // The stop of a lost task ends it at once, and no report follows that would trigger the next pass.
        let mut stopped = self
            .stop
            .iter()
            .filter_map(|stop| service_view.state.task(&stop.task));
        let ends_lost = stopped.any(|task| task.lost_at.is_some());
        let at_once = self.needs_replanning || self.has_more || self.recovers || ends_lost;
        ServiceStep {
            key: service.key.clone(),
            seen_steps: service.steps,
            seen_mark: service.step_mark,
            mark: mint.request().as_u128() as u64,
            seen_changes: service.changes,
            seen_losses: service.losses,
            lost: Vec::new(),
            healthy_after_ms: Some(service_view.policy.healthy_after_ms)
                .filter(|ms| *ms != STEADY_MS),
            start: self.start,
            stop: self.stop,
            wait: self.wait,
            hook: self.hook,
            turns: self.turns,
            events: self.events,
            settled: settled
                .filter(|(of, _)| of.is_none())
                .map(|(_, topic)| *topic)
                .collect(),
            settled_of: settled_of
                .filter_map(|(of, topic)| Some(((*of)?, *topic)))
                .collect(),
            look_at: if at_once {
                Some(service_view.now)
            } else {
                later
            },
            wants_room: self.wants_room,
            crowd: self.crowd,
        }
    }

    /// Whether the topic's last event no longer holds, so that the same event may be emitted again.
    fn is_over(&self, service_view: &ServiceView<'_>, topic: Topic) -> bool {
        match topic {
            Topic::SteadyState | Topic::Pulling => true,
            Topic::Placement => {
                !self.start.is_empty()
                    || service_view.staying().count() as u64 >= service_view.desired
            }
            Topic::StartImpaired => service_view
                .current()
                .is_none_or(|one| one.failed_in_row == 0),
            Topic::Blocked => {
                !self.start.is_empty() || !self.stop.is_empty() || service_view.is_steady()
            }
            Topic::Rebalancing => service_view.is_steady(),
        }
    }

    /// When the steady-state event is due to be repeated.
    fn repeat_at(&self, service_view: &ServiceView<'_>) -> Millis {
        let steady = |topic: Topic| topic == Topic::SteadyState;
        let is_emitted_now = self.events.iter().any(|one| one.topic.is_some_and(steady));
        let mut said = service_view.service.said.iter();
        let before = said.find(|said| steady(said.topic) && said.of == service_view.set);
        let last = before.filter(|_| !is_emitted_now);
        last.map_or(service_view.now, |said| said.at)
            .plus_ms(REPEAT_EVENT_MS)
    }
}
