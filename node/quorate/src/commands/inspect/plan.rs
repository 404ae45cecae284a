//! `quorate plan`: previews a change by running the scheduler on a copy of the state.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_operations::{WithJson, admin};
use serde_json::Value;

use crate::commands::{ClientArgs, pair};
use crate::failure::{Exit, Failure};
use crate::input_file;
use crate::render::{row, short, show_text, table};
use crate::response::Requests;

pub(crate) const EXIT_CODES: &str = "Exit codes: 0 if all tasks fit, 1 if some would not fit or the preview could not simulate the change to its end. `quorate help` lists the other codes.";

/// The changes that can be previewed.
#[derive(Debug, Subcommand)]
pub(crate) enum PlanCommand {
    /// Preview draining instances
    #[command(after_help = EXIT_CODES)]
    Drain(DrainArgs),
    /// Preview changing a service's desired count
    #[command(after_help = EXIT_CODES)]
    Scale(ScaleArgs),
    /// Preview the loss of all instances that have an attribute, such as a zone, a rack or a host
    #[command(after_help = EXIT_CODES)]
    Lose(LoseArgs),
    /// Preview deploying a task definition from a file, without registering it
    #[command(after_help = EXIT_CODES)]
    Deploy(DeployArgs),
    /// Preview rebalancing a service's tasks, as with `availabilityZoneRebalancing: ENABLED`
    #[command(after_help = EXIT_CODES)]
    Rebalance(RebalanceArgs),
}

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    /// Ids, unique id prefixes or ARNs of up to ten instances
    #[arg(required = true, value_name = "INSTANCE")]
    instances: Vec<String>,
    #[command(flatten)]
    within: Within,
}

#[derive(Args, Debug)]
pub(crate) struct ScaleArgs {
    /// Name or ARN of the service
    service: String,
    /// New desired count
    #[arg(value_name = "N")]
    count: u32,
    #[command(flatten)]
    within: Within,
}

#[derive(Args, Debug)]
pub(crate) struct LoseArgs {
    /// An attribute of instances and its value, such as ecs.availability-zone=rack-1
    #[arg(value_name = "ATTRIBUTE=VALUE", value_parser = pair)]
    what: (String, String),
    #[command(flatten)]
    within: Within,
}

#[derive(Args, Debug)]
pub(crate) struct DeployArgs {
    /// A task definition as JSON or YAML, as for register-task-definition
    file: PathBuf,
    /// Name or ARN of the service that is deployed
    #[arg(long)]
    service: String,
    #[command(flatten)]
    within: Within,
}

#[derive(Args, Debug)]
pub(crate) struct RebalanceArgs {
    /// Name or ARN of the service
    service: String,
    #[command(flatten)]
    within: Within,
}

#[derive(Args, Debug)]
struct Within {
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

pub(crate) async fn run(mut command: PlanCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    if let PlanCommand::Drain(args) = &mut command {
        args.instances = crate::id_prefix::IdKind::Instance
            .complete(&client, &args.within.cluster, &args.instances)
            .await?;
    }
    let body = plan_request(&command)?;
    let answer: WithJson<admin::Plan> = client.request_json(&body).await?;
    show_text(client_args.output, &answer, &plan(&answer))?;
    verdict(&answer).map_or(Ok(()), Err)
}

/// Builds the DescribePlan request.
fn plan_request(command: &PlanCommand) -> Result<admin::DescribePlan, Failure> {
    Ok(match command {
        PlanCommand::Drain(args) => admin::DescribePlan {
            cluster: Some(args.within.cluster.clone()),
            drain: Some(admin::PlannedDrain {
                container_instances: args.instances.clone(),
            }),
            ..Default::default()
        },
        PlanCommand::Scale(args) => admin::DescribePlan {
            cluster: Some(args.within.cluster.clone()),
            scale: Some(admin::PlannedScale {
                service: args.service.clone(),
                desired_count: args.count.into(),
            }),
            ..Default::default()
        },
        PlanCommand::Lose(args) => admin::DescribePlan {
            cluster: Some(args.within.cluster.clone()),
            lose: Some(admin::PlannedLoss {
                attribute: args.what.0.clone(),
                value: args.what.1.clone(),
            }),
            ..Default::default()
        },
        PlanCommand::Deploy(args) => admin::DescribePlan {
            cluster: Some(args.within.cluster.clone()),
            deploy: Some(admin::PlannedDeployment {
                service: args.service.clone(),
                task_definition: definition(&args.file)?,
            }),
            ..Default::default()
        },
        PlanCommand::Rebalance(args) => admin::DescribePlan {
            cluster: Some(args.within.cluster.clone()),
            rebalance: Some(admin::PlannedRebalance {
                service: args.service.clone(),
            }),
            ..Default::default()
        },
    })
}

/// Reads a task definition. An invalid file gives exit code 1, as a definition that the cluster refuses does.
fn definition(file: &Path) -> Result<Value, Failure> {
    input_file::definition(file)
        .map(Value::Object)
        .map_err(|failure: Failure| failure.coded(Exit::Failed as u8))
}

/// Renders the moves in order, the services' final counts, the tasks that would not fit, and the tasks left on drained instances.
fn plan(answer: &admin::Plan) -> String {
    let mut out = moves_table(answer);
    let mut part = |head: &str, count: usize, rows: String| {
        if count > 0 {
            out.push_str(&format!("\n{head}\n{rows}"));
        }
    };
    part(
        "services at the end:",
        answer.services.len(),
        services_table(answer),
    );
    part(
        "would not fit:",
        answer.shortfalls.len(),
        shortfalls_table(answer),
    );
    part(
        "tasks that would stay on drained instances:",
        answer.left.len(),
        left_table(answer),
    );
    out.push_str(&summary(answer));
    out
}

fn moves_table(answer: &admin::Plan) -> String {
    let row = |one: &admin::Move| {
        let replica = one.replica.map(|index| format!(" (replica {index})"));
        row![
            format!("{}s", one.after_seconds),
            one.action,
            one.service_name.clone() + &replica.unwrap_or_default(),
            short(&one.task_arn),
            one.container_instance_arn.as_deref().map(short),
        ]
    };
    let heads = ["AFTER", "MOVE", "SERVICE", "TASK", "INSTANCE"];
    table(&heads, answer.moves.iter().map(row))
}

fn services_table(answer: &admin::Plan) -> String {
    let row = |it: &admin::PlannedService| {
        row![
            it.service_name,
            it.desired_count,
            it.running_count,
            it.pending_count,
            it.missing_count,
            it.rollout_state
        ]
    };
    let heads = [
        "SERVICE", "DESIRED", "RUNNING", "PENDING", "MISSING", "ROLLOUT",
    ];
    table(&heads, answer.services.iter().map(row))
}

/// Renders a row for each instance that cannot take another task, and for each message of the service.
fn shortfalls_table(answer: &admin::Plan) -> String {
    let rows = |short_of: &admin::Shortfall| {
        let head = row![short_of.service_name, short_of.missing_count];
        let instances = short_of
            .container_instances
            .iter()
            .map(|one| row![short(&one.container_instance_arn), one.reason, one.detail]);
        let messages = short_of.messages.iter().map(|one| row!["", "", one]);
        let all: Vec<Vec<String>> = instances.chain(messages).collect();
        let all = if all.is_empty() {
            vec![vec![String::new(); 3]]
        } else {
            all
        };
        all.into_iter()
            .map(move |rest| [head.to_vec(), rest].concat())
            .collect::<Vec<_>>()
    };
    let heads = ["SERVICE", "MISSING", "INSTANCE", "REASON", "DETAIL"];
    table(&heads, answer.shortfalls.iter().flat_map(rows))
}

fn left_table(answer: &admin::Plan) -> String {
    let row = |one: &admin::StayingTask| {
        row![
            short(&one.container_instance_arn),
            short(&one.task_arn),
            one.group,
        ]
    };
    let heads = ["INSTANCE", "TASK", "GROUP"];
    table(&heads, answer.left.iter().map(row))
}

fn summary(answer: &admin::Plan) -> String {
    let moves = &answer.moves;
    let count = |action: &str| moves.iter().filter(|one| one.action == action).count();
    let last = moves.last().map_or_else(String::new, |one| {
        format!(
            " The last change would happen after {} s.",
            one.after_seconds
        )
    });
    format!(
        "\nTasks: {} would start, {} would stop, {} would be lost.{last}\n",
        count("START"),
        count("STOP"),
        count("LOSE")
    )
}

/// Returns an error if tasks would not fit or the plan does not converge.
fn verdict(answer: &admin::Plan) -> Option<Failure> {
    let missing = answer.shortfalls.iter();
    let missing: u64 = missing.map(|one| one.missing_count).sum();
    if missing > 0 {
        let what = format!("{missing} tasks would not fit");
        return Some(Failure::new(Exit::Failed, what).next(
            "add instances, or free the resources in the REASON column. `quorate instance ls` shows each instance's free resources",
        ));
    }
    (!answer.settled).then(|| {
        let what = "the plan does not converge, so only its first moves are shown";
        Failure::new(Exit::Failed, what).next("plan a smaller change")
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;
    use crate::response::example;

    fn answer() -> Value {
        json!({
            "moves": [
                {"afterSeconds": 0, "action": "START", "serviceName": "web", "containerInstanceArn": "arn:x/mi-2"},
                {"afterSeconds": 41, "action": "STOP", "serviceName": "web", "taskArn": "arn:x/0123", "containerInstanceArn": "arn:x/mi-1"},
            ],
            "services": [{"serviceName": "web", "desiredCount": 3, "runningCount": 2, "pendingCount": 0, "missingCount": 1,
                "rolloutState": "COMPLETED"}],
            "shortfalls": [{"serviceName": "web", "missingCount": 1, "messages": ["(service web) was unable"],
                "containerInstances": [{"containerInstanceArn": "arn:x/mi-1", "fits": false, "reason": "INACTIVE"}]}],
            "left": [{"containerInstanceArn": "arn:x/mi-1", "taskArn": "arn:x/0456", "group": "family:job"}],
            "fits": false, "settled": true,
        })
    }

    #[test]
    fn moves_and_what_does_not_fit_are_rows() {
        let expected = "\
AFTER  MOVE   SERVICE  TASK  INSTANCE
0s     START  web      -     mi-2
41s    STOP   web      0123  mi-1

services at the end:
SERVICE  DESIRED  RUNNING  PENDING  MISSING  ROLLOUT
web      3        2        0        1        COMPLETED

would not fit:
SERVICE  MISSING  INSTANCE  REASON    DETAIL
web      1        mi-1      INACTIVE  -
web      1        -         -         (service web) was unable

tasks that would stay on drained instances:
INSTANCE  TASK  GROUP
mi-1      0456  family:job

Tasks: 1 would start, 1 would stop, 0 would be lost. The last change would happen after 41 s.
";
        assert_eq!(plan(&example(answer())), expected);
    }

    #[test]
    fn what_would_not_fit_is_a_failure() {
        let failure = verdict(&example(answer())).unwrap();
        assert_eq!(failure.code, 1);
        assert!(failure.to_string().starts_with("1 tasks would not fit"));
        let mut fits = answer();
        fits["shortfalls"] = json!([]);
        assert!(verdict(&example(fits.clone())).is_none());
        fits["settled"] = json!(false);
        assert_eq!(verdict(&example(fits.clone())).unwrap().code, 1);
    }
}
