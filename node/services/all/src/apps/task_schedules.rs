//! CreateTaskSchedule, which `quorate schedule create` and the console's form call. It completes what Scheduler's CreateSchedule needs,
//! and refuses a schedule that could never start its task. Projects build their schedules with the same code.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::documents::NetworkMode;
use quorate_core::ids::ClusterName;
use quorate_core::state::{InstanceStatus, RegisteredDefinition, Service, ServiceStatus};
use quorate_operations as api;
use quorate_operations::admin::{
    DEFAULT_SCHEDULER_ROLE, TaskSchedule, TaskScheduleRequest, scheduler_role,
};
use quorate_resources::events;
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::identity::rows::EntityKind;
use quorate_services_base::ownership;
use quorate_services_ecs::ecs::{clusters, definitions, services};
use serde_json::{Value, json};

use crate::apps::ingress::operations::{finish, usage};
use crate::apps::ingress::shared;
use crate::apps::steps::Steps;

/// Handles CreateTaskSchedule.
pub(crate) fn create(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: TaskScheduleRequest = input.read()?;
    let cluster = clusters::named(cx, request.cluster.as_deref())?;
    clusters::active(cx, &cluster)?;
    let definition = definitions::usable(cx, &request.task_definition)?;
    let mut steps = Steps::new(cx, &cluster);
    steps.owner = None;
    let is_family = !request
        .task_definition
        .rsplit('/')
        .next()
        .is_some_and(|it| it.contains(':'));
    let runner = only_service(cx, &cluster, definition);
    let has_own_network = request.network_of.is_some() || !request.subnets.is_empty();
    // The newest revision of a project's family is the wrong one after a rollback.
    let follows =
        runner.filter(|_| is_family && !has_own_network && definition.features().profile.is_some());
    let mut response = TaskSchedule {
        follows: follows.map(|it| it.key.name.to_string()),
        created_role: None,
    };
    let role = match request
        .role
        .as_ref()
        .filter(|it| *it != DEFAULT_SCHEDULER_ROLE)
    {
        Some(name) => name.clone(),
        None if ownership::home_cluster(cx).is_some() => scheduler_role(cluster.as_str()),
        None => {
            response.created_role =
                ensure_default_role(&mut steps)?.then(|| DEFAULT_SCHEDULER_ROLE.to_owned());
            DEFAULT_SCHEDULER_ROLE.to_owned()
        }
    };
    let mut body = schedule(
        &steps.current(),
        &cluster,
        &request,
        response.follows.as_deref(),
        &role,
    )?;
    let task = body
        .target
        .ecs_parameters
        .as_mut()
        .expect("the schedule runs a task");
    if !is_family {
        task.task_definition_arn = cx.arn_scope.definition(&definition.id);
    }
    if let Some(network) = network(cx, &cluster, &request, definition, runner)? {
        task.others
            .insert("NetworkConfiguration".to_owned(), network);
    }
    if needs_fargate(cx, &cluster, definition) {
        task.launch_type = Some("FARGATE".to_owned());
    }
    steps.write(&body)?;
    Ok(finish(steps, &response))
}

/// The input of CreateSchedule for the newest revision of the request's family, or for the version of the service that it `follows`.
pub(crate) fn schedule(
    cx: &Context<'_>,
    cluster: &ClusterName,
    request: &TaskScheduleRequest,
    follows: Option<&str>,
    role: &str,
) -> Result<api::scheduler::CreateSchedule, Exception> {
    let role = EntityKind::Role
        .get(cx.state, role)
        .ok_or_else(|| usage(format!("There is no role {role:.128}.")))?;
    let family = request
        .task_definition
        .rsplit('/')
        .next()
        .and_then(|it| it.split(':').next())
        .unwrap_or_default();
    let retries = (request.retries > 0).then(|| request.retries.to_string());
    let policies = [
        ("overlap", request.overlap.as_deref()),
        ("missed", request.missed.as_deref()),
        ("time-limit", request.time_limit.as_deref()),
        ("retries", retries.as_deref()),
        ("service", follows),
    ];
    let tags = policies.into_iter().filter_map(|(name, value)| {
        Some(
            [
                ("key".to_owned(), format!("quorate:{name}")),
                ("value".to_owned(), value?.to_owned()),
            ]
            .into(),
        )
    });
    let task = events::EcsParameters {
        task_definition_arn: quorate_aws::arn::regional(
            cx.arn_scope,
            "ecs",
            &format!("task-definition/{family}"),
        ),
        tags: Some(tags.collect()),
        task_count: None,
        launch_type: None,
        others: serde_json::Map::new(),
    };
    let target = events::Target {
        arn: cx.arn_scope.cluster(cluster),
        role_arn: Some(role.arn(cx.arn_scope)),
        ecs_parameters: Some(task),
        input: request.overrides.as_ref().map(Value::to_string),
        retry_policy: request.deadline_s.map(|seconds| events::RetryPolicy {
            maximum_event_age_in_seconds: Some(seconds),
            maximum_retry_attempts: None,
        }),
        ..events::Target::default()
    };
    Ok(api::scheduler::CreateSchedule {
        group_name: request.group.clone().unwrap_or_default(),
        name: request.name.clone(),
        schedule_expression: request.expression.clone(),
        schedule_expression_timezone: request.time_zone.clone().unwrap_or_default(),
        flexible_time_window: api::scheduler::FlexibleTimeWindow {
            mode: "OFF".into(),
            ..Default::default()
        },
        client_token: request.client_token.clone().unwrap_or_default(),
        target,
    })
}

/// The cluster's service that runs the definition's family, if there is exactly one.
fn only_service<'a>(
    cx: &Context<'a>,
    cluster: &'a ClusterName,
    definition: &RegisteredDefinition,
) -> Option<&'a Service> {
    let mut all = cx.state.services_in(cluster).filter(|service| {
        service.status == ServiceStatus::Active
            && service
                .primary()
                .is_some_and(|it| it.definition.family == definition.id.family)
    });
    all.next().filter(|_| all.next().is_none())
}

/// The `NetworkConfiguration` of an `awsvpc` task. `runner` is the service whose network is the default.
fn network(
    cx: &Context<'_>,
    cluster: &ClusterName,
    request: &TaskScheduleRequest,
    definition: &RegisteredDefinition,
    runner: Option<&Service>,
) -> Result<Option<Value>, Exception> {
    let has_ids = !request.subnets.is_empty() || !request.security_groups.is_empty();
    if definition.spec.network_mode != NetworkMode::Awsvpc {
        return match has_ids || request.network_of.is_some() {
            true => Err(usage(
                "Only a task definition with the network mode awsvpc takes subnets, security groups or the network of a service.",
            )),
            false => Ok(None),
        };
    }
    let named = request
        .network_of
        .as_ref()
        .map(|name| services::named(cx, clusters::active(cx, cluster)?, name));
    let revision = named
        .transpose()?
        .or(runner)
        .and_then(|it| cx.state.revision(it.primary()?.id));
    let of_service = revision
        .and_then(|revision| {
            crate::apps::steps::revision_members(revision)
                .network_configuration
                .awsvpc_configuration
        })
        .unwrap_or_default();
    let (subnets, groups) = match has_ids {
        true => (&request.subnets, &request.security_groups),
        false => (&of_service.subnets, &of_service.security_groups),
    };
    if subnets.is_empty() {
        return Err(usage(
            "The task definition has the network mode awsvpc, so the schedule needs subnets, or the network of a service in that mode.",
        ));
    }
    Ok(Some(
        json!({"awsvpcConfiguration": {"Subnets": subnets, "SecurityGroups": (!groups.is_empty()).then_some(groups)}}),
    ))
}

/// Whether the default launch type, `EC2`, would fail.
fn needs_fargate(
    cx: &Context<'_>,
    cluster: &ClusterName,
    definition: &RegisteredDefinition,
) -> bool {
    let has_capacity = cx
        .state
        .instances_in(cluster)
        .any(|it| it.status != InstanceStatus::Inactive)
        || cx
            .state
            .cluster(cluster)
            .is_some_and(|it| !it.capacity.strategy.is_empty());
    definition.parsed().needs_fargate(has_capacity)
}

/// Creates the default role unless it exists, and returns whether it did. No cluster may own the role, because it may start any task.
pub(crate) fn ensure_default_role(steps: &mut Steps<'_>) -> Result<bool, Exception> {
    if EntityKind::Role
        .get(&steps.state, DEFAULT_SCHEDULER_ROLE)
        .is_some()
    {
        return Ok(false);
    }
    let (role, policy) = default_role();
    shared(steps, |steps| {
        steps.write(&role)?;
        steps.write(&policy).map(|()| true)
    })
}

/// The CreateRole and PutRolePolicy requests that create [`DEFAULT_SCHEDULER_ROLE`].
fn default_role() -> (api::iam::CreateRole, api::iam::PutRolePolicy) {
    let policy =
        |statement: Value| json!({"Version": "2012-10-17", "Statement": statement}).to_string();
    let trust = policy(
        json!([{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "scheduler.amazonaws.com"}}]),
    );
    // A task without an execution role gets its secrets with the rights of the principal that starts it.
    let rights = policy(json!([
        {"Effect": "Allow", "Action": ["ecs:RunTask", "s3:GetObject", "ssm:GetParameters", "secretsmanager:GetSecretValue"], "Resource": "*"},
        {"Effect": "Allow", "Action": ["ecr:GetAuthorizationToken", "ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"], "Resource": "*"},
        {"Effect": "Allow", "Action": "iam:PassRole", "Resource": "*", "Condition": {"StringEquals": {"iam:PassedToService": "ecs-tasks.amazonaws.com"}}},
    ]));
    (
        api::iam::CreateRole {
            role_name: DEFAULT_SCHEDULER_ROLE.to_owned(),
            assume_role_policy_document: trust,
        },
        api::iam::PutRolePolicy {
            role_name: DEFAULT_SCHEDULER_ROLE.to_owned(),
            policy_name: "run-tasks".into(),
            policy_document: rights,
        },
    )
}
