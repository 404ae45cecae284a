//! The schedules of a project's services. Each run uses the version that its service runs at that moment.

use std::collections::BTreeSet;

use quorate_responses::admin::{DEFAULT_SCHEDULER_ROLE, TaskScheduleRequest, scheduler_role};
use quorate_responses::project::{Schedule, Service};
use quorate_services_automation::scheduler::schedules;
use quorate_services_base::ownership;
use quorate_services_base::records::{Changes, Record};
use quorate_services_identity::iam::presets::create_scheduler_role;
use serde_json::{Value, json};

use super::invalid;
use super::pass::{Flow, Pass};
use crate::task_schedules;

fn request(service: &Service, schedule: &Schedule) -> TaskScheduleRequest {
    let container = json!({"name": service.definition["containerDefinitions"][0]["name"], "command": schedule.command});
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
        overrides: (!schedule.command.is_empty())
            .then(|| json!({"containerOverrides": [container]})),
        ..TaskScheduleRequest::default()
    }
}

/// What the file decides in a schedule.
fn content(schedule: &Value) -> [&Value; 5] {
    let target = &schedule["Target"];
    [
        &schedule["ScheduleExpression"],
        &schedule["ScheduleExpressionTimezone"],
        &target["Arn"],
        &target["Input"],
        &target["EcsParameters"]["Tags"],
    ]
}

impl Pass<'_> {
    fn stored_schedule(&self, name: &str) -> Option<Value> {
        let found =
            Record::<schedules::Schedule>::get(&self.steps.state, &format!("default/{name}"))?;
        Some(json!(found.data.settings))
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
                self.steps
                    .remove("scheduler:DeleteSchedule", json!({"Name": name}));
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
        let mut body = task_schedules::schedule(
            &self.steps.current(),
            &self.project.cluster,
            &request,
            Some(&service.family),
            &role,
        )?;
        if stored
            .as_ref()
            .is_some_and(|it| content(it) == content(&body))
        {
            return Ok(());
        }
        self.check_may_run(service, &request)?;
        self.list(
            if stored.is_some() { "update" } else { "create" },
            "schedule",
            name,
        )
        .push(format!("runs {} at {}", service.name, schedule.cron));
        // A schedule that was paused stays paused.
        body["State"] = stored.as_ref().map(|it| it["State"].clone()).into();
        let target = if stored.is_some() {
            "scheduler:UpdateSchedule"
        } else {
            "scheduler:CreateSchedule"
        };
        self.steps
            .write_unless_denied(target, &body)
            .map_err(|why| {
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
    fn check_may_run(&self, service: &Service, request: &TaskScheduleRequest) -> Flow {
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
            let body = json!({"cluster": self.project.cluster, "taskDefinition": definition, "overrides": request.overrides});
            let (operation, input) = crate::steps::parse("ecs:RunTask", &body)?;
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
