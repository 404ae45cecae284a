//! The schedules of a project's services. Each run uses the version that its service runs at that moment.

use std::collections::BTreeSet;

use quorate_operations as api;
use quorate_operations::Request;
use quorate_operations::admin::{DEFAULT_SCHEDULER_ROLE, TaskScheduleRequest, scheduler_role};
use quorate_operations::project::{Schedule, Service};
use quorate_resources::events;
use quorate_services_automation::scheduler::schedules;
use quorate_services_base::ownership;
use quorate_services_base::records::{Changes, Record};
use quorate_services_identity::iam::presets::create_scheduler_role;

use super::invalid;
use super::pass::{Flow, Pass};
use crate::apps::task_schedules;

/// The overrides with which a schedule runs its own command.
fn overrides(service: &Service, schedule: &Schedule) -> Option<api::ecs::TaskOverride> {
    let container = api::ecs::ContainerOverride {
        name: service.definition.main().name.clone(),
        command: schedule.command.clone(),
        environment: Vec::new(),
    };
    (!schedule.command.is_empty()).then(|| api::ecs::TaskOverride {
        container_overrides: vec![container],
    })
}

fn request(service: &Service, schedule: &Schedule) -> TaskScheduleRequest {
    TaskScheduleRequest {
        name: schedule.name.clone(),
        task_definition: service.family.clone(),
        expression: format!("crontab({})", schedule.cron),
        time_zone: Some(
            schedule
                .time_zone
                .clone()
                .unwrap_or_else(|| "UTC".to_owned()),
        ),
        overlap: Some("skip".to_owned()),
        time_limit: schedule.time_limit_s.map(|seconds| format!("{seconds}s")),
        retries: schedule.retries,
        overrides: overrides(service, schedule)
            .as_ref()
            .map(quorate_resources::without_nulls),
        ..TaskScheduleRequest::default()
    }
}

/// Whether a stored schedule agrees with `wanted` in all that the file decides.
fn is_current(stored: &events::Schedule, wanted: &api::scheduler::CreateSchedule) -> bool {
    let tags =
        |target: &events::Target| target.ecs_parameters.as_ref().map(|task| task.tags.clone());
    stored.schedule_expression == wanted.schedule_expression
        && stored.schedule_expression_timezone == wanted.schedule_expression_timezone
        && stored.target.arn == wanted.target.arn
        && stored.target.input == wanted.target.input
        && tags(&stored.target) == tags(&wanted.target)
}

impl Pass<'_> {
    fn stored_schedule(&self, name: &str) -> Option<events::Schedule> {
        let found =
            Record::<schedules::Schedule>::get(&self.steps.state, &format!("default/{name}"))?;
        Some(found.data.settings)
    }

    /// Deletes the schedules that have left the file. A run that has a task goes on.
    pub(super) fn remove_old_schedules(&mut self) -> Flow {
        for (name, family) in self.project.schedules.clone() {
            let mut wanted = self
                .specification
                .services
                .iter()
                .flat_map(|it| &it.schedules);
            let is_selected =
                self.only().is_empty() || self.selected().iter().any(|it| it.family == family);
            if is_selected && wanted.all(|it| it.name != name) {
                self.commit_if_full()?;
                self.list("remove", "schedule", &name);
                self.steps.remove(&api::scheduler::DeleteSchedule {
                    name: name.clone(),
                    ..Default::default()
                });
                self.project.schedules.remove(&name);
            }
        }
        Ok(())
    }

    /// Creates and updates the schedules, once the services run the version.
    pub(super) fn ensure_schedules(&mut self) -> Flow {
        for service in self.selected() {
            for schedule in &service.schedules {
                self.commit_if_full()?;
                self.ensure_schedule(service, schedule)?;
            }
        }
        Ok(())
    }

    fn ensure_schedule(&mut self, service: &Service, schedule: &Schedule) -> Flow {
        let name = &schedule.name;
        let stored = self.stored_schedule(name);
        if stored.is_some() && !self.project.schedules.contains_key(name) {
            return Err(self.taken(&format!("schedule {name}")));
        }
        let request = request(service, schedule);
        let role = self.ensure_scheduler_role()?;
        let wanted = task_schedules::schedule(
            &self.steps.current(),
            &self.project.cluster,
            &request,
            Some(&service.family),
            &role,
        )?;
        if stored.as_ref().is_some_and(|it| is_current(it, &wanted)) {
            return Ok(());
        }
        self.check_may_run(service, schedule)?;
        self.list(
            if stored.is_some() { "update" } else { "create" },
            "schedule",
            name,
        )
        .push(format!("runs {} at {}", service.name, schedule.cron));
        let written = match stored {
            // A schedule that was paused stays paused.
            Some(stored) => self
                .steps
                .write_unless_denied(&api::scheduler::UpdateSchedule {
                    state: stored.state.to_string(),
                    name: wanted.name.clone(),
                    schedule_expression: wanted.schedule_expression.clone(),
                    schedule_expression_timezone: wanted.schedule_expression_timezone.clone(),
                    flexible_time_window: api::scheduler::FlexibleTimeWindow {
                        mode: "OFF".into(),
                        ..Default::default()
                    },
                    target: wanted.target.clone(),
                    ..Default::default()
                }),
            None => self.steps.write_unless_denied(&wanted),
        };
        written.map_err(|why| {
            invalid(format!(
                "services.{}.x-quorate: {}",
                service.name,
                why.message()
            ))
        })?;
        self.project
            .schedules
            .insert(name.clone(), service.family.clone());
        Ok(())
    }

    /// A schedule does later what its submitter could do now with RunTask, so it needs no further permission.
    fn check_may_run(&self, service: &Service, schedule: &Schedule) -> Flow {
        // Runs use the last completed deployment, which may have more rights than the version that is submitted.
        let state = self.steps.cx.state;
        let deployed = self
            .existing(service)
            .into_iter()
            .flat_map(|it| it.deployments.iter().map(|it| it.id).chain(it.completed));
        let mut definitions = BTreeSet::from_iter(
            deployed.filter_map(|id| Some(state.revision(id)?.spec.definition.to_string())),
        );
        if definitions.is_empty() {
            definitions.insert(service.family.clone());
        }
        for definition in definitions {
            let body = api::ecs::RunTask {
                cluster: self.project.cluster.to_string(),
                task_definition: definition,
                overrides: overrides(service, schedule),
                ..Default::default()
            };
            let (operation, input) = crate::apps::steps::parse(&body.to_call())?;
            self.steps.authorize(operation, &input)?;
        }
        Ok(())
    }

    /// The role that starts the tasks. Only an administrator's schedule gets the default role, which may read every secret.
    fn ensure_scheduler_role(&mut self) -> Flow<String> {
        if ownership::may_assign(self.steps.cx) {
            task_schedules::ensure_default_role(&mut self.steps)?;
            return Ok(DEFAULT_SCHEDULER_ROLE.to_owned());
        }
        let mut changes = Changes::default();
        create_scheduler_role(&self.steps.current(), &self.project.cluster, &mut changes)?;
        self.steps.apply_changes(changes)?;
        Ok(scheduler_role(self.project.cluster.as_str()))
    }
}
