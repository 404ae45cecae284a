//! Parses `lifecycleHooks`. A hook is either a PAUSE or a task definition, which replaces ECS's Lambda function. The task's exit
//! code decides whether the hook succeeds.

use quorate_aws::exception::Exception;
use quorate_core::documents::{Document, HookTask, PauseHook, Stage};
use quorate_core::state::RegisteredDefinition;
use quorate_services_base::access::Author;
use quorate_services_base::context::Context;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::create::runnable;
use super::spec::number;
use crate::ecs::overrides::TaskOverrides;

/// ECS's default and limit for a hook's timeout.
const TIMEOUT_MINUTES: i64 = 1440;
const TIMEOUT_MINUTES_MAX: i64 = 20_160;
const HOOKS_MAX: usize = 20;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Hook {
    target_type: Option<String>,
    hook_target_arn: String,
    hook_details: Value,
    lifecycle_stages: Vec<String>,
    timeout_configuration: Timeout,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Timeout {
    action: Option<String>,
    timeout_in_minutes: Option<i64>,
}

/// The hooks of a service. `deployed` is its task definition.
pub(super) fn parse(
    cx: &Context<'_>,
    hooks: &[Hook],
    deployed: Option<&RegisteredDefinition>,
) -> Result<Vec<PauseHook>, Exception> {
    if hooks.len() > HOOKS_MAX {
        return Err(Exception::invalid_parameter(format!(
            "A service can have at most {HOOKS_MAX} lifecycle hooks."
        )));
    }
    hooks.iter().map(|hook| hook.parse(cx, deployed)).collect()
}

impl Hook {
    fn parse(
        &self,
        cx: &Context<'_>,
        deployed: Option<&RegisteredDefinition>,
    ) -> Result<PauseHook, Exception> {
        let runs = match (self.target_type.as_deref(), self.hook_target_arn.as_str()) {
            (Some("PAUSE"), "") => None,
            (None | Some("AWS_LAMBDA"), arn) if arn.contains(":task-definition/") => {
                Some(self.task(cx, deployed)?)
            }
            _ => {
                return Err(Exception::unsupported(
                    "A lifecycle hook that is neither a PAUSE nor a task definition's ARN",
                ));
            }
        };
        let all = Stage::ALL.into_iter().chain(Stage::OF_TRAFFIC);
        let stages: Vec<Stage> = self
            .lifecycle_stages
            .iter()
            .filter_map(|name| all.clone().find(|one| one.as_str() == name))
            .collect();
        if stages.is_empty() {
            return Err(Exception::invalid_parameter(
                "A lifecycle hook needs at least one stage.",
            ));
        }
        let timeout = &self.timeout_configuration;
        Ok(PauseHook {
            stages,
            timeout_ms: number(
                "timeoutInMinutes",
                timeout.timeout_in_minutes.unwrap_or(TIMEOUT_MINUTES),
                TIMEOUT_MINUTES_MAX,
            )? * 60_000,
            rolls_back: timeout.action.as_deref() != Some("CONTINUE"),
            runs,
        })
    }

    /// The service's own family without a revision means whichever revision is being deployed.
    fn task(
        &self,
        cx: &Context<'_>,
        deployed: Option<&RegisteredDefinition>,
    ) -> Result<HookTask, Exception> {
        let own = deployed.filter(|one| {
            self.hook_target_arn
                == quorate_aws::arn::regional(
                    cx.arn_scope,
                    "ecs",
                    &format!("task-definition/{}", one.id.family),
                )
        });
        let definition = own.map_or_else(|| runnable(cx, &self.hook_target_arn), Ok)?;
        if let Some(name) = definition.spec.sticky_volumes.first() {
            return Err(Exception::invalid_parameter(format!(
                "The sticky volume {name} can be mounted by only one task at a time, so a lifecycle hook cannot use it."
            )));
        }
        let details = match &self.hook_details {
            Value::Null => Map::new(),
            Value::Object(details) if details.keys().all(|name| name == "containerOverrides") => {
                details.clone()
            }
            _ => {
                return Err(Exception::invalid_parameter(
                    "hookDetails of a task can have only containerOverrides.",
                ));
            }
        };
        let mut request = serde_json::json!({"taskDefinition": "hook", "overrides": details});
        crate::ecs::model::validate_input("RunTask", &request)?;
        let overrides = request["overrides"]
            .take()
            .as_object()
            .cloned()
            .unwrap_or_default();
        TaskOverrides::parse(&overrides, &definition.spec)?;
        let needs_author = own.is_some();
        Ok(HookTask {
            author: needs_author
                .then(|| Author::of(cx))
                .flatten()
                .as_ref()
                .map(Author::document),
            definition: own.is_none().then(|| definition.id.clone()),
            overrides: Document::new(&overrides),
        })
    }
}
