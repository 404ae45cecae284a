//! RunTask and StartTask. The whole request is validated before any task is placed.
//!
//! Unsupported members are rejected by name, never ignored. An empty list, which many clients send, counts as unset.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_client_token, check_length, check_list};
use quorate_core::Reply;
use quorate_core::command::{ClientToken, RequestedRules};
use quorate_core::documents::{Tag, Tags, tags};
use quorate_core::ids::{ClusterName, InstanceId, TaskId};
use quorate_core::run_request::{Place, RunTaskRequest};
use quorate_core::state::{Cluster, InstanceStatus, RegisteredDefinition};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::overrides::TaskOverrides;
use super::placement::PlacementRequest;
use super::render::task::TaskJson;
use super::render::{self, Failure};
use super::strategy::{self, GivenStrategyItem, LAUNCH_TYPE_DEFAULT, LaunchCapacity};
use super::tasks::TasksAnswer;
use super::{clusters, definitions, instances, launch_volumes, network, refusals, unsupported};

/// ECS's limit on the number of tasks of one RunTask.
const COUNT_MAX: i64 = 10;
/// ECS's limit on the number of instances of one StartTask.
const INSTANCES_MAX: usize = 10;
/// ECS's limit on the length of a client token.
const TOKEN_MAX: usize = 64;
/// ECS's limit on the length of `startedBy` in RunTask.
const STARTED_BY_MAX: usize = 128;
/// ECS's limit on the length of `startedBy` in StartTask.
const STARTED_BY_MAX_OF_START: usize = 36;
/// ECS's limit on the length of a group.
const GROUP_MAX: usize = 255;

/// The inputs of RunTask and StartTask; each has members that the other lacks.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LaunchRequest {
    cluster: Option<String>,
    task_definition: String,
    count: Option<i64>,
    container_instances: Vec<String>,
    client_token: Option<String>,
    overrides: Map<String, Value>,
    group: Option<String>,
    started_by: String,
    tags: Tags,
    propagate_tags: Option<String>,
    #[serde(rename = "enableECSManagedTags")]
    enable_managed_tags: bool,
    enable_execute_command: bool,
    launch_type: Option<String>,
    platform_version: String,
    capacity_provider_strategy: Vec<GivenStrategyItem>,
    #[serde(flatten)]
    placement: PlacementRequest,
    network_configuration: Option<Value>,
    volume_configurations: Option<Value>,
}

/// RunTask: as many tasks as asked for, wherever there is room.
pub fn run(cx: &Context<'_>, mut input: Input) -> Result<Intent, Exception> {
    let wanted: LaunchRequest = input.clone().read()?;
    let count = wanted.count()?;
    wanted.check(STARTED_BY_MAX)?;
    let name = clusters::named(cx, wanted.cluster.as_deref())?;
    let token = wanted.token(&name, &mut input)?;
    if let Some(known) = token
        .as_ref()
        .map(|token| known(cx, token))
        .transpose()?
        .flatten()
    {
        return Ok(known);
    }
    let cluster = clusters::active(cx, &name)?;
    let definition = definitions::usable(cx, &wanted.task_definition)?;
    let launch = wanted.launch(cx, cluster, definition)?;
    let is_hosted = launch.launch_type == "FARGATE" && definition.features().is_confined;
    let host = if is_hosted {
        cx.state.fargate_host(&name)
    } else {
        name
    };
    let mut live = cx
        .state
        .instances_in(&host)
        .filter(|one| one.status != InstanceStatus::Inactive);
    // With a strategy, an empty cluster is not an error: the capacity provider may still add an instance.
    if launch.strategy.is_empty() && live.next().is_none() {
        return Err(Exception::no_container_instances());
    }
    unsupported::check_sticky(definition, count == 1)?;
    let mut ask = wanted.ask(cx, cluster, definition, launch)?;
    (ask.count, ask.token) = (count, token);
    Ok(Intent::Run {
        ask: Box::new(ask),
        missing: Vec::new(),
    })
}

/// Validates the parts of a RunTask request that do not depend on the state.
pub fn check_alone(input: Input) -> Result<(), Exception> {
    let wanted: LaunchRequest = input.read()?;
    wanted.count().and_then(|_| wanted.check(STARTED_BY_MAX))
}

/// StartTask: one task on each instance that the caller names.
pub fn start(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let wanted: LaunchRequest = input.read()?;
    check_list(
        "Container instances",
        &wanted.container_instances,
        INSTANCES_MAX,
    )?;
    wanted.check(STARTED_BY_MAX_OF_START)?;
    let name = clusters::named(cx, wanted.cluster.as_deref())?;
    let cluster = clusters::active(cx, &name)?;
    let definition = definitions::usable(cx, &wanted.task_definition)?;
    let (chosen, missing) = wanted.chosen(cx, cluster)?;
    let launch = LaunchCapacity {
        launch_type: LAUNCH_TYPE_DEFAULT.to_owned(),
        strategy: Vec::new(),
    };
    unsupported::check_sticky(definition, chosen.len() <= 1)?;
    let mut ask = wanted.ask(cx, cluster, definition, launch)?;
    (ask.count, ask.place) = (chosen.len(), Place::On(chosen));
    Ok(Intent::Run {
        ask: Box::new(ask),
        missing,
    })
}

/// Recomputes `failures` for a retried request, because the stored reply does not include them.
pub fn failures_again(cx: &Context<'_>, input: Input) -> Result<Vec<Failure>, Exception> {
    let wanted: LaunchRequest = input.read()?;
    let cluster = clusters::existing(cx, wanted.cluster.as_deref())?;
    let (_, mut failures) = wanted.chosen(cx, cluster)?;
    let token = wanted.given_token();
    let missed = cx.state.missed(&cluster.name, token, cx.request);
    failures.extend(refusals::missed(
        missed,
        &cx.state.fargate_host(&cluster.name),
        cx.arn_scope,
    ));
    Ok(failures)
}

/// The earlier result, if the client token was already used with the same parameters.
fn known(cx: &Context<'_>, token: &ClientToken) -> Result<Option<Intent>, Exception> {
    match cx.state.token(&token.cluster, &token.token) {
        None => Ok(None),
        Some(used) if used.fingerprint == token.fingerprint => {
            let mut outcome = found(cx, &token.cluster, &used.tasks);
            let missed = refusals::missed(
                &used.missed,
                &cx.state.fargate_host(&token.cluster),
                cx.arn_scope,
            );
            outcome.failures.extend(missed);
            Ok(Some(Intent::Already(outcome)))
        }
        Some(used) => Err(refusals::token_conflict(
            &used.tasks,
            cx.state,
            cx.arn_scope,
        )),
    }
}

/// The tasks that a client token started. A token is retained longer than its tasks, so tasks that were removed since are
/// reported as missing.
fn found(cx: &Context<'_>, cluster: &ClusterName, tasks: &[TaskId]) -> Outcome {
    let (known, gone): (Vec<_>, Vec<_>) = tasks
        .iter()
        .copied()
        .partition(|id| cx.state.cluster_of_task(id).is_some());
    let gone = gone
        .into_iter()
        .map(|id| Failure::missing(cx.arn_scope.task(cluster, id)));
    Outcome {
        reply: Reply::Tasks(known),
        failures: gone.collect(),
    }
}

impl LaunchRequest {
    fn count(&self) -> Result<usize, Exception> {
        let count = self.count.unwrap_or(1);
        if !(1..=COUNT_MAX).contains(&count) {
            let text = format!("Count must be between 1 and {COUNT_MAX}.");
            return Err(Exception::invalid_parameter(text));
        }
        Ok(usize::try_from(count).expect("between 1 and 10"))
    }

    /// Validates everything that does not depend on the state.
    fn check(&self, started_by_max: usize) -> Result<(), Exception> {
        check_length("startedBy", &self.started_by, started_by_max)?;
        if let Some(group) = &self.group {
            check_length("The group", group, GROUP_MAX)?;
            if group.starts_with("service:") {
                return Err(Exception::invalid_parameter(
                    "Groups that start with service: belong to services.",
                ));
            }
        }
        tags::check(&self.tags).map_err(|error| refusals::tags(&error))?;
        if self.propagate_tags.as_deref() == Some("SERVICE") {
            return Err(Exception::invalid_parameter(
                "propagateTags can not be SERVICE: no service starts these tasks.",
            ));
        }
        strategy::check_either(
            self.launch_type.as_deref(),
            &self.capacity_provider_strategy,
        )?;
        self.placement.check()?;
        self.refuse_unsupported()
    }

    fn refuse_unsupported(&self) -> Result<(), Exception> {
        let asked = [
            (
                "launchType MANAGED_INSTANCES",
                self.launch_type.as_deref() == Some("MANAGED_INSTANCES"),
            ),
            (
                strategy::OTHER_PLATFORM,
                !strategy::is_known_platform(&self.platform_version),
            ),
        ];
        match asked.into_iter().find(|(_, asked)| *asked) {
            Some((what, _)) => Err(refusals::unsupported(what)),
            None => Ok(()),
        }
    }

    /// Resolves the instances that StartTask names, with a failure for each instance that does not exist.
    fn chosen(
        &self,
        cx: &Context<'_>,
        cluster: &Cluster,
    ) -> Result<(Vec<InstanceId>, Vec<Failure>), Exception> {
        let (mut chosen, mut missing) = (Vec::new(), Vec::new());
        for text in &self.container_instances {
            match instances::find(cx, cluster, text)? {
                Some(instance) => chosen.push(instance.id),
                None => missing.push(instances::missing(cx, cluster, text)),
            }
        }
        Ok((chosen, missing))
    }

    /// The client token. An empty token counts as absent.
    fn given_token(&self) -> Option<&str> {
        let token = self.client_token.as_deref();
        token.filter(|token| !token.is_empty())
    }

    /// The client token, with a fingerprint of the other parameters. The fingerprint does not depend on how the request names the cluster.
    fn token(
        &self,
        cluster: &ClusterName,
        input: &mut Input,
    ) -> Result<Option<ClientToken>, Exception> {
        let Some(token) = self.given_token() else {
            return Ok(None);
        };
        check_client_token(token, TOKEN_MAX)?;
        input.take("clientToken");
        input.put("cluster", cluster.as_str());
        let fingerprint = input.fingerprint();
        Ok(Some(ClientToken {
            cluster: cluster.clone(),
            token: token.to_owned(),
            fingerprint,
            missed: Vec::new(),
        }))
    }

    /// Resolves and validates the launch type or capacity provider strategy.
    fn launch(
        &self,
        cx: &Context<'_>,
        cluster: &Cluster,
        definition: &RegisteredDefinition,
    ) -> Result<LaunchCapacity, Exception> {
        let launch_type = self.launch_type.as_deref();
        let items = &self.capacity_provider_strategy;
        let launch = strategy::launch(cx, cluster, launch_type, items)?;
        strategy::check_compatible(definition, &launch, launch_type.is_some())?;
        Ok(launch)
    }

    /// Builds the placement request for one task on any instance.
    fn ask(
        self,
        cx: &Context<'_>,
        cluster: &Cluster,
        definition: &RegisteredDefinition,
        launch: LaunchCapacity,
    ) -> Result<RunTaskRequest, Exception> {
        unsupported::check_runnable(definition)?;
        quorate_services_identity::iam::task_roles::TaskRoles::of(cx)
            .check(&definition.features().roles.overridden(&self.overrides))?;
        let network = network::check(cx.state, definition, self.network_configuration.as_ref())?;
        launch_volumes::check(definition, self.volume_configurations.as_ref())?;
        let overrides = TaskOverrides::parse(&self.overrides, &definition.spec)?;
        let (constraints, strategies) = self.placement.of_service()?;
        let group = self.group.clone().filter(|group| !group.is_empty());
        let rules = self.placement.rules(&definition.spec)?;
        Ok(RunTaskRequest {
            cluster: cluster.name.clone(),
            definition: definition.id.clone(),
            count: 1,
            overrides_document: overrides.document,
            overrides: overrides.parsed,
            group: group.unwrap_or_else(|| format!("family:{}", definition.id.family)),
            tags: self.all_tags(cluster, definition)?,
            started_by: self.started_by,
            rules: launch.rules(rules),
            launch_type: launch.launch_type,
            strategy: launch.strategy,
            enable_execute_command: self.enable_execute_command,
            token: None,
            place: Place::Anywhere,
            network,
            asked: RequestedRules {
                constraints,
                strategies,
                ..RequestedRules::default()
            },
        })
    }

    /// The task's tags: the caller's tags, the definition's tags if they are propagated and not overridden, and the ECS-managed
    /// tag if it is enabled.
    fn all_tags(
        &self,
        cluster: &Cluster,
        definition: &RegisteredDefinition,
    ) -> Result<Tags, Exception> {
        let mut all = self.tags.clone();
        if self.propagate_tags.as_deref() == Some("TASK_DEFINITION") {
            let new = definition
                .tags
                .iter()
                .filter(|tag| all.iter().all(|mine| mine.key != tag.key));
            let new: Tags = new.cloned().collect();
            all.extend(new);
            tags::check(&all).map_err(|error| refusals::tags(&error))?;
        }
        if self.enable_managed_tags {
            all.push(Tag {
                key: "aws:ecs:clusterName".into(),
                value: cluster.name.to_string(),
            });
        }
        Ok(all)
    }
}

/// Renders the response of RunTask and StartTask.
pub fn launched(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Tasks(ids) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let tasks = ids.iter();
    Ok(render::body(&TasksAnswer {
        tasks: tasks
            .filter_map(|id| TaskJson::find(cx.state, cx.arn_scope, *id, true))
            .collect(),
        failures: outcome.failures.clone(),
    }))
}
