//! Handles the events that the session passes to the agent's loop: registration, assignments, acknowledgements and disconnects.

use std::time::Duration;

use quorate_proto::agent as wire;
use tokio::time::Instant;

use super::Agent;
use crate::connection::identity::Duplicate;
use crate::connection::session::SessionEvent;
use crate::runtime::{Runtime, TaskId};
use crate::tasks::assigned;
use crate::tasks::observe::Observed;

/// How long an agent that has started, or has heard from a leader, waits for its full set before it starts containers by itself.
/// A session needs four round trips, so this is enough on a link with a round-trip time of 3 s.
pub(super) const FULL_SET_WAIT: Duration = Duration::from_secs(15);

impl<R: Runtime> Agent<R> {
    pub(super) fn handle_event(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Welcome {
                session,
                instance_id,
                all_ids,
                is_new,
            } => {
                self.session = session;
                self.reporter.reset();
                if is_new {
                    self.assigned.reset();
                }
                self.stored.set_instance(&instance_id);
                self.inspection.set_instance(&instance_id);
                self.observed.instance_id = instance_id;
                self.observed.touch_all(&self.assigned);
                self.instances = all_ids;
                self.starts_from = None;
            }
            SessionEvent::Contested => self.starts_from = Some(Instant::now() + FULL_SET_WAIT),
            SessionEvent::FullSet(set) => {
                let tasks = self.parse(set.assignments);
                self.assigned.replace(set.applied_index, tasks);
                self.starts_from = Some(Instant::now());
                self.observed.has_fresh_leader = true;
                self.reporter.open();
                self.release_unknown();
            }
            SessionEvent::Delta(delta) => {
                let tasks = self.parse(delta.assignments);
                let forgotten = delta
                    .forgotten_task_ids
                    .iter()
                    .filter_map(|id| TaskId::parse(id))
                    .collect();
                self.assigned.change(delta.applied_index, tasks, forgotten);
            }
            SessionEvent::Ack(seq) => {
                for id in self.reporter.acknowledge(seq) {
                    self.observed.acknowledge(id);
                }
                for id in self.reporter.take_answered(seq) {
                    self.observed.release_exits(id);
                }
            }
            SessionEvent::Disconnected => {
                self.reporter.reset();
                self.starts_from
                    .get_or_insert(Instant::now() + FULL_SET_WAIT);
            }
            SessionEvent::Duplicate(duplicate) => self.give_up_instance(duplicate),
        }
    }

    fn parse(&self, assignments: Vec<wire::Assignment>) -> Vec<(TaskId, assigned::AssignedTask)> {
        let parse = |assignment| assigned::parse_or_fail(assignment, &self.observed.instance_id);
        assignments.into_iter().filter_map(parse).collect()
    }

    /// Stops acting for the instance, because the control plane has decided that it belongs to another agent.
    fn give_up_instance(&mut self, duplicate: Duplicate) {
        self.assigned.reset();
        self.stored.set_instance("");
        match duplicate {
            Duplicate::OnOwnMachine => {
                // Every container now belongs to a former instance, so the planner stops it.
                self.observed.instance_id.clear();
                self.observed.touch_all(&self.assigned);
                self.inspection.supersede_copies();
            }
            Duplicate::OnSameEngine => {
                self.instances.clear();
                self.observed = Observed::new(self.observed.instance_id.clone());
                self.removed_at = Some(Instant::now());
            }
        }
    }

    /// Drops all assignments, because the instance was removed from its cluster.
    pub(super) fn begin_removal(&mut self) {
        self.assigned.reset();
        self.observed.is_removed = true;
        self.observed.touch_all(&self.assigned);
    }

    pub(super) fn is_removal_complete(&self) -> bool {
        !self.stored.lacks_stop()
            && self
                .observed
                .tasks()
                .all(|(_, task)| task.ended || !task.stops_on_removal())
    }
}
