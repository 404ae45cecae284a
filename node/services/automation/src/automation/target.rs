//! The target of a schedule or a rule: its validation, its policies, its role, and the RunTask request that it stands for.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::documents::definition::privileges::role_key;
use quorate_resources::events::{EcsParameters, Target};
use quorate_resources::span::Span;
use quorate_services_base::access::Author;
use quorate_services_base::context::{Caller, Context};
use quorate_services_base::identity::rows::Entity;
use quorate_services_base::records::{Record, object};
use quorate_services_base::request::{Given as _, check_size, validation};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::universal;

pub(crate) const TARGET_BYTES_MAX: usize = 32 << 10;
/// Tags of `EcsParameters` with this prefix are policies.
const POLICY_PREFIX: &str = "quorate:";
/// AWS's defaults.
pub(crate) const RETRIES_DEFAULT: u64 = 185;
pub(crate) const AGE_DEFAULT_S: u64 = 86_400;

const TASK_RETRIES_MAX: u32 = 100;

/// What a run does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TargetKind {
    Task,
    ServiceUpdate,
    Topic,
    ApiDestination,
}

impl TargetKind {
    #[must_use]
    pub fn of(target: &Target) -> Self {
        match target.arn.as_str() {
            _ if target.ecs_parameters.is_some() => Self::Task,
            universal::RUN_TASK => Self::Task,
            universal::UPDATE_SERVICE => Self::ServiceUpdate,
            arn if arn.split(':').nth(2) == Some("sns") => Self::Topic,
            _ => Self::ApiDestination,
        }
    }

    #[must_use]
    pub fn action(self) -> &'static str {
        match self {
            Self::Task => "ecs:RunTask",
            Self::ServiceUpdate => "ecs:UpdateService",
            Self::Topic => "sns:Publish",
            Self::ApiDestination => "events:InvokeApiDestination",
        }
    }
}

/// What becomes of a run while an earlier one of the same target has not ended.
#[derive(Clone, Copy, Default, PartialEq)]
pub enum OverlapPolicy {
    #[default]
    Allow,
    Skip,
    Replace,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub enum MissedPolicy {
    #[default]
    RunOnce,
    Skip,
}

#[derive(Default)]
pub struct Policies {
    pub overlap: OverlapPolicy,
    pub missed: MissedPolicy,
    pub(crate) time_limit_ms: Option<u64>,
    /// How often a run whose task has failed starts again.
    pub retries: u32,
    /// The service whose task definition and network each run uses.
    pub service: Option<String>,
}

impl Policies {
    fn of(target: &Target) -> Result<Self, Exception> {
        let mut policies = Self::default();
        for (key, value) in target
            .ecs_parameters
            .iter()
            .flat_map(EcsParameters::tag_pairs)
        {
            let invalid = |wanted: &str| validation(format!("The tag {key} must be {wanted}."));
            match (key.strip_prefix(POLICY_PREFIX), value) {
                (None, _) | (Some("overlap"), "allow") | (Some("missed"), "run-once") => {}
                (Some("overlap"), "skip") => policies.overlap = OverlapPolicy::Skip,
                (Some("overlap"), "replace") => policies.overlap = OverlapPolicy::Replace,
                (Some("overlap"), _) => return Err(invalid("allow, skip or replace")),
                (Some("missed"), "skip") => policies.missed = MissedPolicy::Skip,
                (Some("missed"), _) => return Err(invalid("run-once or skip")),
                (Some("time-limit"), span) => {
                    let span = span.parse().ok().map(Span::as_millis);
                    policies.time_limit_ms = Some(
                        span.filter(|ms| *ms >= 1000)
                            .ok_or_else(|| invalid("a span such as 90s, 30m or 2h"))?,
                    );
                }
                (Some("retries"), count) => {
                    let count = count.parse().ok().filter(|it| *it <= TASK_RETRIES_MAX);
                    policies.retries = count.ok_or_else(|| {
                        invalid(&format!("a number from 0 to {TASK_RETRIES_MAX}"))
                    })?;
                }
                (Some("service"), name) => policies.service = Some(name.to_owned()),
                (Some(_), _) => {
                    return Err(invalid(
                        "one of quorate:overlap, quorate:missed, quorate:time-limit, quorate:retries and quorate:service",
                    ));
                }
            }
        }
        Ok(policies)
    }
}

/// A target with its input. A run keeps its own copy, so it does not change with its schedule.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Invocation {
    pub target: Target,
    /// A task's overrides, or the body of an HTTP call.
    pub input: String,
    /// The service principal that assumes the role.
    pub principal: String,
    /// `aws:SourceArn` in the role's trust policy.
    pub source_arn: String,
    pub(crate) started_by: String,
}

impl Invocation {
    pub fn is_task(&self) -> bool {
        TargetKind::of(&self.target) == TargetKind::Task
    }

    pub fn policies(&self) -> Policies {
        Policies::of(&universal::as_task(&self.target, &self.input)).unwrap_or_default()
    }

    pub fn retries_max(&self) -> u64 {
        self.target
            .retry_policy
            .as_ref()
            .and_then(|policy| policy.maximum_retry_attempts)
            .unwrap_or(RETRIES_DEFAULT)
    }

    /// How long a run may wait for room, or for an HTTP endpoint.
    pub(crate) fn age_max_ms(&self) -> u64 {
        1000 * self
            .target
            .retry_policy
            .as_ref()
            .and_then(|policy| policy.maximum_event_age_in_seconds)
            .unwrap_or(AGE_DEFAULT_S)
    }

    /// Validates what does not depend on the state. The cluster and the task definition may be created later.
    pub fn check(&self, cx: &Context<'_>) -> Result<(), Exception> {
        check_size("A target", &self.target, TARGET_BYTES_MAX)?;
        if TargetKind::of(&self.target) == TargetKind::Topic {
            let start = quorate_aws::arn::regional(cx.arn_scope, "sns", "");
            return self
                .target
                .arn
                .starts_with(&start)
                .then_some(())
                .ok_or_else(|| validation(format!("A topic's ARN must begin with {start}")));
        }
        if self.target.arn.starts_with(universal::PREFIX) && self.target.ecs_parameters.is_none() {
            let input = universal::request(&self.target.arn, &self.input)?;
            universal::check_fixed(&self.target, &self.input)?;
            return if self.is_task() {
                Policies::of(&universal::as_task(&self.target, &self.input))
                    .and(quorate_services_ecs::ecs::launch::check_alone(input))
                    .map_err(|error| validation(error.message()))
            } else {
                Ok(())
            };
        }
        let (Ok(_), Some(parameters)) = (
            cx.arn_scope.parse_cluster(&self.target.arn),
            &self.target.ecs_parameters,
        ) else {
            return Err(validation(
                "The target must be a topic, a universal target, or an ECS cluster of this account and region with EcsParameters.",
            ));
        };
        cx.arn_scope
            .parse_definition(&parameters.task_definition_arn)
            .map_err(|why| validation(format!("TaskDefinitionArn: {why}")))?;
        Policies::of(&self.target)?;
        quorate_services_ecs::ecs::launch::check_alone(self.run_task()?)
            .map_err(|error| validation(error.message()))
    }

    /// The input of RunTask.
    pub fn run_task(&self) -> Result<Input, Exception> {
        if self.target.arn == universal::RUN_TASK {
            let mut input = universal::request(&self.target.arn, &self.input)?;
            // A run already starts only once, so it needs no client token.
            input.take("clientToken");
            if !input.object().contains_key("startedBy") {
                input.put("startedBy", self.started_by.as_str());
            }
            return Ok(input);
        }
        let invalid = |why: &str| {
            validation(format!(
                "The Input of an ECS target must be the task's overrides in JSON: {why}"
            ))
        };
        let mut request = in_camel_case(&json!(self.target.ecs_parameters));
        for (ours, of_ecs) in [
            ("taskDefinitionArn", "taskDefinition"),
            ("taskCount", "count"),
        ] {
            request[of_ecs] = request[ours].take();
        }
        let tags = self
            .target
            .ecs_parameters
            .iter()
            .flat_map(EcsParameters::tag_pairs);
        let overrides = (!self.input.trim().is_empty()).then(|| serde_json::from_str(&self.input));
        let of_target = OfTarget {
            cluster: &self.target.arn,
            started_by: &self.started_by,
            tags: tags.map(|(key, value)| ShownTag { key, value }).collect(),
            overrides: overrides
                .transpose()
                .map_err(|error| invalid(&error.to_string()))?,
        };
        let mut request = object(&request);
        request.extend(object(&of_target));
        let request = Value::Object(request);
        let operation = "RunTask";
        let model = quorate_services_ecs::ecs::model::ecs();
        if let Some((member, _)) = model.unknown_member(operation, &request) {
            return Err(invalid(&format!("there is no member {member}")));
        }
        let body = request.to_string();
        model
            .check_input(operation, body.as_bytes())
            .map_err(|error| invalid(error.message()))?;
        Input::parse(Some(model), operation, body.as_bytes())
    }

    /// The session of the target's role. The error is AccessDenied if the role exists.
    pub fn assume_role(&self, cx: &Context<'_>) -> Result<Caller, Exception> {
        let reference = self.target.role_arn.or_empty();
        let role = Record::<Entity>::at(cx.state, &role_key(reference))
            .ok_or_else(|| validation(format!("The role {reference} does not exist.")))?;
        if !quorate_services_identity::iam::task_roles::TaskRoles::of(cx).trusts(
            &role,
            &self.principal,
            &self.source_arn,
        ) {
            return Err(Exception::new(
                Kind::AccessDenied,
                format!(
                    "The trust policy of the role {reference} does not allow {}.",
                    self.principal
                ),
            ));
        }
        let session = self.started_by.rsplit('/').next().unwrap_or_default();
        Ok(Author::of_role(cx, &role, session).into_caller(cx))
    }
}

/// The members of RunTask that a target's ECS parameters do not have in the same form.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OfTarget<'a> {
    cluster: &'a str,
    started_by: &'a str,
    tags: Vec<ShownTag<'a>>,
    overrides: Option<Map<String, Value>>,
}

#[derive(Serialize)]
struct ShownTag<'a> {
    key: &'a str,
    value: &'a str,
}

/// Members as ECS spells them. Empty strings, which Terraform sends for what is not set, are left out.
fn in_camel_case(value: &Value) -> Value {
    match value {
        Value::Object(members) => members
            .iter()
            .filter(|(name, member)| *name != "Tags" && *member != "")
            .map(|(name, member)| {
                let (first, rest) = name.split_at(name.ceil_char_boundary(1));
                (first.to_ascii_lowercase() + rest, in_camel_case(member))
            })
            .collect(),
        Value::Array(items) => items.iter().map(in_camel_case).collect(),
        other => other.clone(),
    }
}
