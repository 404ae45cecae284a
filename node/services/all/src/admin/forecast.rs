//! DescribePlan, a Quorate extension: previews a drain, a scaling, a loss of instances, a deployment or a rebalancing.
//!
//! The handler builds the command that the real operation would propose, and applies it to a copy of the state. Nothing is
//! proposed to Raft.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_core::forecast::{Count, Forecast, Move, Short, forecast, loses, missing};
use quorate_core::ids::{InstanceId, RequestId, TaskId};
use quorate_core::placement::Refused;
use quorate_core::state::{Cluster, Task};
use quorate_core::{Command, Entry, IdGenerator, Item, Reply, State, apply};
use quorate_operations as api;
use quorate_operations::Request;
use quorate_operations::admin;
use quorate_operations::admin::DescribePlan;
use quorate_operations::admin::PlannedDeployment;
use quorate_operations::admin::PlannedDrain;
use quorate_operations::admin::PlannedLoss;
use quorate_operations::admin::PlannedRebalance;
use quorate_operations::admin::PlannedScale;
use quorate_services_base::context::{Context, Intent};
use quorate_services_ecs::ecs::render::explained::refused;
use quorate_services_ecs::ecs::{
    clusters, definitions, instances, model, refusals, render, services,
};
use serde_json::Value;

/// The maximum number of instances that one preview can drain. `UpdateContainerInstancesState` has the same limit.
const DRAINED_MAX: usize = 10;

/// A hypothetical change.
struct Scenario {
    /// The copy of the state that the change is applied to.
    state: State,
    commands: Vec<Command>,
    /// Instances that are to become empty.
    emptied: Vec<InstanceId>,
}

/// Handles DescribePlan.
pub(crate) fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let wanted: DescribePlan = input.read()?;
    let cluster = clusters::existing(cx, wanted.cluster.as_deref())?;
    let cluster = clusters::active(cx, &cluster.name)?;
    let DescribePlan {
        drain,
        scale,
        lose,
        deploy,
        rebalance,
        ..
    } = wanted;
    let scenario = match (drain, scale, lose, deploy, rebalance) {
        (Some(drain), None, None, None, None) => drain_scenario(cx, cluster, &drain)?,
        (None, Some(scale), None, None, None) => scale_scenario(cx, cluster, &scale)?,
        (None, None, Some(lose), None, None) => loss_scenario(cx, cluster, &lose)?,
        (None, None, None, Some(deploy), None) => deploy_scenario(cx, cluster, deploy)?,
        (None, None, None, None, Some(rebalance)) => rebalance_scenario(cx, cluster, &rebalance)?,
        _ => {
            return Err(Exception::invalid_parameter(
                "Exactly one of drain, scale, lose, deploy and rebalance must be given.",
            ));
        }
    };
    let mut id_generator = id_generator(cx.request);
    let (name, change) = (&cluster.name, &scenario.commands);
    let (policy, now) = (cx.policy, cx.now);
    let predicted = forecast(
        &scenario.state,
        name,
        change,
        policy,
        now,
        &mut id_generator,
    );
    let predicted =
        predicted.map_err(|why| refusals::rejection(&why, &scenario.state, cx.arn_scope))?;
    Ok(render::body(&render_plan(
        cx, cluster, &scenario, &predicted,
    )))
}

/// Generates ids for the tasks that exist only in the preview. The same request gets the same ids.
fn id_generator(request: RequestId) -> IdGenerator {
    let mut seed = [0; 32];
    seed[..16].copy_from_slice(&request.as_u128().to_be_bytes());
    IdGenerator::new(seed)
}

fn drain_scenario(
    cx: &Context<'_>,
    cluster: &Cluster,
    drain: &PlannedDrain,
) -> Result<Scenario, Exception> {
    check_list(
        "Container instances",
        &drain.container_instances,
        DRAINED_MAX,
    )?;
    let named = drain.container_instances.iter();
    let named = named.map(|text| instances::named(cx, cluster, text).map(|one| one.id));
    let emptied: Vec<InstanceId> = named.collect::<Result<_, _>>()?;
    Ok(Scenario {
        state: cx.state.clone(),
        commands: vec![Command::SetDraining {
            instances: emptied.clone(),
            is_draining: true,
        }],
        emptied,
    })
}

fn loss_scenario(
    cx: &Context<'_>,
    cluster: &Cluster,
    lose: &PlannedLoss,
) -> Result<Scenario, Exception> {
    let PlannedLoss { attribute, value } = lose;
    let commands = loses(cx.state, &cluster.name, attribute, value);
    if commands.is_empty() {
        return Err(Exception::invalid_parameter(format!(
            "No container instance of the cluster has the attribute {attribute} with the value {value}."
        )));
    }
    Ok(Scenario {
        state: cx.state.clone(),
        commands,
        emptied: Vec::new(),
    })
}

fn scale_scenario(
    cx: &Context<'_>,
    cluster: &Cluster,
    scale: &PlannedScale,
) -> Result<Scenario, Exception> {
    let change = api::ecs::UpdateService {
        service: scale.service.clone(),
        desired_count: Some(scale.desired_count),
        ..Default::default()
    };
    update_scenario(cx, cluster, change)
}

/// Previews a rebalancing. The same update also re-evaluates a service that already has rebalancing enabled.
fn rebalance_scenario(
    cx: &Context<'_>,
    cluster: &Cluster,
    rebalance: &PlannedRebalance,
) -> Result<Scenario, Exception> {
    let change = api::ecs::UpdateService {
        service: rebalance.service.clone(),
        availability_zone_rebalancing: "ENABLED".into(),
        ..Default::default()
    };
    update_scenario(cx, cluster, change)
}

fn update_scenario(
    cx: &Context<'_>,
    cluster: &Cluster,
    change: api::ecs::UpdateService,
) -> Result<Scenario, Exception> {
    Ok(Scenario {
        state: cx.state.clone(),
        commands: vec![update(cx, cluster, change)?],
        emptied: Vec::new(),
    })
}

/// Previews a deployment. The task definition is registered only in the copy of the state.
fn deploy_scenario(
    cx: &Context<'_>,
    cluster: &Cluster,
    deploy: PlannedDeployment,
) -> Result<Scenario, Exception> {
    services::named(cx, cluster, &deploy.service)?;
    let input = checked("RegisterTaskDefinition", &deploy.task_definition)?;
    let register = command(definitions::register(cx, input)?)?;
    let mut state = cx.state.clone();
    let reply = apply_locally(cx, &mut state, register)?;
    let Reply::Definition(id) = reply else {
        return Err(Exception::server(
            "Registering the task definition gave an unexpected reply.",
        ));
    };
    let after = Context {
        state: &state,
        ..*cx
    };
    let change = api::ecs::UpdateService {
        service: deploy.service,
        task_definition: id.to_string(),
        ..Default::default()
    };
    let commands = vec![update(&after, cluster, change)?];
    Ok(Scenario {
        state,
        commands,
        emptied: Vec::new(),
    })
}

/// The command that UpdateService would propose.
fn update(
    cx: &Context<'_>,
    cluster: &Cluster,
    mut change: api::ecs::UpdateService,
) -> Result<Command, Exception> {
    change.cluster = cluster.name.to_string();
    let input = checked("UpdateService", &change.to_call().input)?;
    command(services::update(cx, input)?)
}

/// Validates the input of an operation that is called internally, and so has not passed the API listener.
fn checked(operation: &str, input: &Value) -> Result<Input, Exception> {
    model::validate_input(operation, input)?;
    Input::parse(Some(model::ecs()), operation, input.to_string().as_bytes())
}

fn command(intent: Intent) -> Result<Command, Exception> {
    match intent {
        Intent::Change(command) | Intent::ChangeSome { command, .. } => Ok(command),
        Intent::Run { .. } | Intent::HandOver(_) | Intent::Already(_) => {
            Err(Exception::server("The request changes nothing."))
        }
    }
}

fn apply_locally(
    cx: &Context<'_>,
    state: &mut State,
    command: Command,
) -> Result<Reply, Exception> {
    let index = state.applied_index() + 1;
    let entry = Entry {
        at: cx.now,
        items: vec![Item {
            request: cx.request,
            command,
            by: None,
        }],
    };
    let outcome = apply(state, index, &entry).outcomes.remove(0);
    outcome.map_err(|why| refusals::rejection(&why, state, cx.arn_scope))
}

fn render_plan(
    cx: &Context<'_>,
    cluster: &Cluster,
    scenario: &Scenario,
    predicted: &Forecast,
) -> admin::Plan {
    let left = scenario.emptied.iter();
    let left = left.flat_map(|instance| predicted.state.live_tasks_on(instance));
    admin::Plan {
        moves: predicted
            .moves
            .iter()
            .map(|one| moved(cx, one, predicted))
            .collect(),
        services: predicted
            .counts
            .iter()
            .map(|one| count(cx, one, predicted))
            .collect(),
        shortfalls: predicted
            .short
            .iter()
            .map(|one| shortfall(cx, cluster, one))
            .collect(),
        left: left.map(|task| stays(cx, task)).collect(),
        fits: predicted.short.is_empty(),
        settled: predicted.is_at_rest,
    }
}

/// The task's ARN, or an empty string for a task that exists only in the preview.
fn existing_arn(cx: &Context<'_>, id: TaskId) -> String {
    cx.state
        .task(&id)
        .map(|task| cx.arn_scope.task(&task.cluster, id))
        .unwrap_or_default()
}

fn moved(cx: &Context<'_>, one: &Move, predicted: &Forecast) -> admin::Move {
    let cluster = predicted
        .state
        .instance(&one.instance)
        .map(|it| &it.cluster);
    admin::Move {
        after_seconds: one.after_ms / 1000,
        action: one.what.as_str().to_owned(),
        container_instance_arn: cluster.map(|cluster| cx.arn_scope.instance(cluster, one.instance)),
        replica: predicted
            .state
            .task(&one.task)
            .and_then(|it| Some(it.replica?.index)),
        task_arn: existing_arn(cx, one.task),
        service_name: one
            .service
            .as_ref()
            .map(|key| key.name.to_string())
            .unwrap_or_default(),
    }
}

fn count(cx: &Context<'_>, count: &Count, predicted: &Forecast) -> admin::PlannedService {
    admin::PlannedService {
        service_name: count.service.name.to_string(),
        service_arn: cx.arn_scope.service(&count.service),
        desired_count: count.desired,
        running_count: count.running,
        pending_count: count.pending,
        missing_count: missing(&predicted.state, &count.service),
        rollout_state: count.rollout.map(|rollout| rollout.as_str().to_owned()),
    }
}

fn shortfall(cx: &Context<'_>, cluster: &Cluster, short: &Short) -> admin::Shortfall {
    let rows = short.why.iter().flat_map(|why| &why.why.rows);
    let refusals = rows.filter_map(|row| {
        let why = row.verdict.as_ref().err()?.clone();
        let one = Refused {
            instance: row.instance,
            why,
        };
        Some(refused(
            cx.arn_scope,
            &cx.state.fargate_host(&cluster.name),
            &one,
        ))
    });
    admin::Shortfall {
        service_name: short.service.name.to_string(),
        missing_count: short.missing,
        container_instances: refusals.collect(),
        messages: short.said.clone(),
    }
}

fn stays(cx: &Context<'_>, task: &Task) -> admin::StayingTask {
    admin::StayingTask {
        task_arn: existing_arn(cx, task.id),
        container_instance_arn: cx.instance_of(task),
        group: task.group.to_string(),
    }
}
