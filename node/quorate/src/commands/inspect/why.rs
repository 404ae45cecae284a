//! `quorate why`: explains the placement of a task, or of a service's next task, with a row for each instance.

use clap::Args;
use quorate_client::Client;
use quorate_operations::{admin, ecs};
use quorate_presentation::placement::strategy_scores;

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::id_prefix::IdKind;
use crate::render::{row, short, show, table};
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct WhyArgs {
    /// Id, unique id prefix or ARN of a task, or name or ARN of a service
    #[arg(value_name = "TASK|SERVICE")]
    what: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

pub(crate) async fn run(args: &WhyArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let what = subject(&client, args).await?;
    let mut body = admin::DescribePlacement {
        cluster: Some(args.cluster.clone()),
        ..Default::default()
    };
    let next = if is_task(&what) {
        body.task = Some(what);
        "`quorate task ls --status all` lists the tasks"
    } else {
        body.service = Some(what);
        "`quorate service ls` lists the services"
    };
    let answer = client.request_json(&body).await;
    let answer = answer.map_err(|error| {
        let is_missing_cluster = error.code() == Some("ClusterNotFoundException");
        let failure = Failure::from(error);
        if failure.code == Exit::NotFound as u8 && !is_missing_cluster {
            failure.next(next)
        } else {
            failure
        }
    })?;
    show(client_args.output, &answer, explanation)
}

/// Expands the argument if it is a task id prefix. A service with that name takes precedence.
async fn subject(client: &Client, args: &WhyArgs) -> Result<String, Failure> {
    if !IdKind::Task.is_prefix(&args.what) {
        return Ok(args.what.clone());
    }
    let found = client
        .request(&ecs::DescribeServices::one(&args.cluster, &args.what))
        .await?;
    if found.services.is_empty() {
        return IdKind::Task
            .complete_one(client, &args.cluster, &args.what)
            .await;
    }
    Ok(args.what.clone())
}

/// Task ids are 32 hexadecimal digits; a service with such a name has to be given by its ARN.
fn is_task(text: &str) -> bool {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id || text.contains(":task/")
}

/// The subject, a row for each instance, the chosen one, and notes.
fn explanation(answer: &admin::Placement) -> String {
    let mut out = head(answer);
    out.push_str(&rules(answer));
    out.push_str(&instances_table(answer));
    if let Some(chosen) = &answer.chosen {
        let mut line = format!(
            "best: {}, {}",
            short(&chosen.container_instance_arn),
            chosen.reason
        );
        if let Some(over) = &chosen.over {
            line.push_str(&format!(" than {}", short(over)));
        }
        out.push_str(&format!("{line}\n"));
    }
    for note in answer.notes.iter().chain(answer.blocked.iter().flatten()) {
        out.push_str(&format!("note: {note}\n"));
    }
    for event in answer.events.iter().flatten() {
        out.push_str(&format!("event: {}\n", event.message));
    }
    out
}

fn head(answer: &admin::Placement) -> String {
    let definition = short(&answer.task_definition_arn);
    if answer.task_arn.is_empty() {
        let [wanted, running, pending, missing] = [
            answer.desired_count,
            answer.running_count,
            answer.pending_count,
            answer.missing_count,
        ]
        .map(Option::unwrap_or_default);
        return format!(
            "the next task of service {} ({definition}): {wanted} wanted, {running} running, {pending} pending, {missing} missing\n",
            short(&answer.service_arn)
        );
    }
    if answer.container_instance_arn.is_empty() {
        return format!(
            "task {} ({definition}) has no instance\n",
            short(&answer.task_arn)
        );
    }
    format!(
        "task {} ({definition}) is on {}\n",
        short(&answer.task_arn),
        short(&answer.container_instance_arn)
    )
}

fn rules(answer: &admin::Placement) -> String {
    let mut out = String::new();
    let rules = answer.rules.clone().unwrap_or_default();
    for (name, all) in [
        ("constraints", rules.constraints),
        ("strategies", rules.strategies),
    ] {
        let all = all.join(", ");
        if !all.is_empty() {
            out.push_str(&format!("{name}: {all}\n"));
        }
    }
    out
}

/// Renders the instances in the response's order, best first. The score columns are in the order in which placement compares them.
fn instances_table(answer: &admin::Placement) -> String {
    let best = answer.chosen.as_ref().map(|it| &it.container_instance_arn);
    let row = |instance: &admin::Candidate| {
        let (arn, score) = (&instance.container_instance_arn, instance.score.as_ref());
        let result = match instance.fits {
            true if Some(arn) == best => "best",
            true => "fits",
            false => &instance.reason,
        };
        row![
            short(arn),
            result,
            strategy_scores(instance),
            score.map(|it| it.group_tasks),
            score.map(|it| it.memory_left),
            score.map(|it| it.cpu_left),
            instance.detail
        ]
    };
    let heads = [
        "INSTANCE",
        "RESULT",
        "STRATEGIES",
        "GROUP TASKS",
        "MEMORY LEFT",
        "CPU LEFT",
        "DETAIL",
    ];
    table(&heads, answer.container_instances.iter().flatten().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;
    use serde_json::json;

    #[test]
    fn a_task_is_known_by_its_form() {
        assert!(is_task("0123456789abcdef0123456789ABCDEF"));
        assert!(is_task(
            "arn:aws:ecs:us-east-1:000000000000:task/default/0123"
        ));
        assert!(!is_task("web"));
        assert!(!is_task(
            "arn:aws:ecs:us-east-1:000000000000:service/default/web"
        ));
    }

    #[test]
    fn each_instance_is_a_row_and_the_best_is_named() {
        let score = |spread: u64, memory: u64| {
            json!({
                "strategies": [{"strategy": "spread(attribute:zone)", "value": spread}], "groupTasks": spread, "memoryLeft": memory, "cpuLeft": 924,
            })
        };
        let answer = json!({
            "taskArn": "arn:aws:ecs:r:1:task/default/0123", "taskDefinitionArn": "arn:aws:ecs:r:1:task-definition/web:3",
            "containerInstanceArn": "arn:x/mi-1", "decisionKept": true,
            "rules": {"constraints": [], "strategies": ["spread(attribute:zone)"]},
            "containerInstances": [
                {"containerInstanceArn": "arn:x/mi-1", "fits": true, "score": score(0, 900)},
                {"containerInstanceArn": "arn:x/mi-2", "fits": true, "score": score(1, 800)},
                {"containerInstanceArn": "arn:x/mi-3", "fits": false, "reason": "ATTRIBUTE", "detail": "The container instance lacks the attribute gpu."},
            ],
            "chosen": {"containerInstanceArn": "arn:x/mi-1", "by": "STRATEGY", "reason": "better by spread(attribute:zone)", "over": "arn:x/mi-2"},
            "notes": [],
        });
        let expected = "\
task 0123 (web:3) is on mi-1
strategies: spread(attribute:zone)
INSTANCE  RESULT     STRATEGIES     GROUP TASKS  MEMORY LEFT  CPU LEFT  DETAIL
mi-1      best       0 in its zone  0            900          924       -
mi-2      fits       1 in its zone  1            800          924       -
mi-3      ATTRIBUTE  -              -            -            -         The container instance lacks the attribute gpu.
best: mi-1, better by spread(attribute:zone) than mi-2
";
        assert_eq!(explanation(&example(answer)), expected);
    }
}
