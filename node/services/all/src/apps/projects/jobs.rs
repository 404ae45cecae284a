//! Runs jobs. A job is a service on which another service depends with `service_completed_successfully`. It runs as a standalone
//! task, once for each change of its task definition.

use quorate_aws::exception::Kind;
use quorate_core::State;
use quorate_core::ids::{ClusterName, DefinitionId, TaskId};
use quorate_core::state::{DefinitionStatus, RegisteredDefinition, StopCode, Task};
use quorate_operations as api;
use quorate_operations::project::{Action, PROJECT_TAG, Service, Stage};

use super::definition::family;
use super::pass::{Flow, Pass, Stop};
use super::progress::{PATIENCE_MS, Progress};
use super::row::Member;
use super::tag;

const STARTED_BY: &str = "quorate-up";
/// The tag with which the CLIs of earlier releases mark a revision whose job has succeeded.
const COMPLETED_TAG: &str = "quorate:compose-completed";

pub(super) fn has_succeeded(task: &Task) -> bool {
    task.stop_code == Some(StopCode::EssentialContainerExited)
        && task
            .containers
            .first()
            .is_some_and(|it| it.exit_code == Some(0))
}

impl Member {
    /// Whether the member is a job whose task has exited with a failure, and whose restart policy allows another task.
    pub(super) fn may_restart_job(&self, state: &State, service: &Service) -> bool {
        let task = self.task.and_then(|id| state.task(&id));
        self.outcome.is_none()
            && task.is_some_and(|it| it.stop_code == Some(StopCode::EssentialContainerExited))
            && self.restarts.unwrap_or(0) < service.restarts_max().unwrap_or(0)
    }
}

impl<'a> Pass<'a> {
    fn is_job(&self, started_by: &str, cluster: &ClusterName, definition: &DefinitionId) -> bool {
        let is_tagged =
            |it: &RegisteredDefinition| tag(&it.tags, PROJECT_TAG) == Some(&self.project.name);
        started_by == STARTED_BY
            && *cluster == self.project.cluster
            && self
                .steps
                .cx
                .state
                .definition(definition)
                .is_some_and(is_tagged)
    }

    /// The jobs' tasks that have not stopped, including those that wait for an instance.
    fn live_jobs(&self) -> Vec<(TaskId, &'a DefinitionId)> {
        let waiting = self
            .steps
            .cx
            .state
            .waiting_tasks()
            .filter(|it| it.stopped.is_none())
            .map(|it| &it.new);
        let own =
            waiting.filter(|it| self.is_job(&it.started_by, &it.cluster, &it.wish.definition));
        let placed = self
            .job_tasks()
            .into_iter()
            .filter(|it| it.holds_resources());
        placed
            .map(|it| (it.id, &it.definition))
            .chain(own.map(|it| (it.id, &it.wish.definition)))
            .collect()
    }

    /// The placed tasks of the project's jobs, oldest first.
    fn job_tasks(&self) -> Vec<&'a Task> {
        let tasks = self.steps.cx.state.tasks();
        let mut all = Vec::from_iter(
            tasks.filter(|it| self.is_job(&it.started_by, &it.cluster, &it.definition)),
        );
        all.sort_by_key(|it| it.assigned_index);
        all
    }

    pub(super) fn record_completed_jobs(&mut self) {
        let state = self.steps.cx.state;
        if !self
            .history
            .values()
            .flat_map(|it| &it.services)
            .any(Service::is_job)
        {
            return;
        }
        for service in self
            .selected()
            .into_iter()
            .filter(|it| it.is_job() && self.project.applied.is_empty())
        {
            let newest = family(service)
                .ok()
                .and_then(|it| state.newest_definition(&it));
            if let Some(done) = newest.filter(|it| tag(&it.tags, COMPLETED_TAG).is_some()) {
                self.project
                    .completed_jobs
                    .insert(service.family.clone(), done.id.clone());
            }
        }
        for task in self.job_tasks() {
            let family = task.definition.family.to_string();
            if has_succeeded(task) {
                self.project
                    .completed_jobs
                    .insert(family, task.definition.clone());
            } else if self.project.completed_jobs.get(&family) == Some(&task.definition) {
                self.project.completed_jobs.remove(&family);
            }
        }
        self.project.completed_jobs.retain(|_, id| {
            state
                .definition(id)
                .is_some_and(|it| it.status == DefinitionStatus::Active)
        });
    }

    /// Waits for the jobs of an earlier version, because a migration that is stopped halfway can damage its database.
    /// A job that still waits for an instance has changed nothing and may never start, so it is stopped.
    pub(super) fn await_running_jobs(&mut self) -> Flow {
        if quorate_bugs::is_seeded(quorate_bugs::Bug::RunningJobIgnored) {
            return Ok(());
        }
        let state = self.steps.cx.state;
        let (placed, queued): (Vec<_>, Vec<_>) = self
            .live_jobs()
            .into_iter()
            .partition(|it| state.task(&it.0).is_some());
        for (task, definition) in queued {
            self.stop_job(
                task,
                definition,
                "A newer version of the project was submitted",
            )?;
        }
        for (task, definition) in placed {
            let family = definition.family.as_str();
            self.wait_for(format!("the running job {family} to end. To stop it, run: quorate task stop {task} --cluster {}", self.project.cluster))?;
            self.list("await", "task", family);
        }
        Ok(())
    }

    fn stop_job(&mut self, task: TaskId, definition: &DefinitionId, reason: &str) -> Flow {
        self.list("stop", "task", definition.family.as_str());
        let body = api::ecs::StopTask {
            cluster: self.project.cluster.to_string(),
            task: task.to_string(),
            reason: reason.to_owned(),
        };
        Ok(self.steps.write(&body)?)
    }

    /// Stops the running jobs, and returns whether any has not stopped yet.
    pub(super) fn stop_jobs(&mut self) -> Flow<bool> {
        let live = self.live_jobs();
        let state = self.steps.cx.state;
        for (task, definition) in live
            .iter()
            .filter(|it| !state.task(&it.0).is_some_and(Task::must_stop))
        {
            self.stop_job(*task, definition, "The project was taken down")?;
        }
        Ok(!live.is_empty())
    }

    pub(super) fn run_job(&mut self, service: &Service, is_forced: bool) -> Flow<Member> {
        let cx = self.steps.cx;
        let earlier = self.project.work.members.get(&service.name);
        let began_at = earlier.map_or(cx.now, |it| it.began_at);
        let waiting = Member {
            began_at,
            restarts: earlier.and_then(|it| it.restarts),
            ..Member::default()
        };
        let ended = |outcome| Member {
            outcome: Some(outcome),
            ..waiting.clone()
        };
        // An old migration must not run on data that a newer migration has changed.
        if self.project.action() == Some(Action::Rollback) {
            return Ok(ended(Progress::new(
                Stage::Stable,
                "a rollback runs no jobs",
            )));
        }
        let definition = self.ensure_definition(service)?;
        let is_running = self
            .live_jobs()
            .iter()
            .any(|it| *it.1 == definition && cx.state.task(&it.0).is_some());
        let is_done = self.project.completed_jobs.get(&service.family) == Some(&definition);
        if (is_done || is_running && self.is_rehearsal) && !is_forced {
            return Ok(ended(Progress::new(Stage::Stable, "")));
        }
        // A concurrent call could take the new revision's number, so the task starts only after the revision is committed.
        if cx.state.definition(&definition).is_none() && !self.is_rehearsal {
            return Err(Stop::Commit);
        }
        let network = self
            .project
            .attachments
            .get(&service.family)
            .filter(|_| service.has_own_address());
        let request = api::ecs::RunTask {
            cluster: self.project.cluster.to_string(),
            task_definition: definition.to_string(),
            started_by: STARTED_BY.to_owned(),
            enable_execute_command: true,
            network_configuration: network.map(super::row::Attachments::network_configuration),
            ..Default::default()
        };
        let task = match self.steps.call(&request) {
            Ok(response) => response
                .tasks
                .first()
                .and_then(|task| cx.arn_scope.parse_task(&task.task_arn).ok())
                .map(|it| it.id),
            Err(error) if error.kind() == Kind::AccessDenied => {
                return Err(error.into());
            }
            _ if self.is_rehearsal => None,
            Err(error) if cx.now.since_ms(began_at) > PATIENCE_MS => {
                return Ok(ended(Progress::new(
                    Stage::Failed,
                    format!("{} has not completed: {}", service.name, error.message()),
                )));
            }
            // After an election, it takes a moment until the agents have connected again.
            Err(_) => return Ok(waiting),
        };
        self.list("run", "task", &service.family);
        Ok(Member {
            task,
            is_changed: true,
            ..waiting
        })
    }
}
