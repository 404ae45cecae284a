//! `quorate instance roll`: starts and watches a roll, which drains instances in turn and runs a hook on each. The leader runs
//! the roll, so it continues if this command exits.

use std::time::Duration;

use clap::{ArgGroup, Args};
use quorate_client::Client;
use quorate_operations::admin;
use quorate_resources::span::Span;
use tokio::time::sleep;

use crate::escape;
use crate::failure::{Exit, Failure};
use crate::id_prefix::IdKind;
use crate::render::{Format, print, row, short, show_text};
use crate::response::Requests;

const POLL: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("action").required(true))]
pub(crate) struct RollArgs {
    /// Start a roll with this hook, which each machine's agent settings must define
    #[arg(long, value_name = "NAME", group = "action")]
    hook: Option<String>,
    /// Show the current roll, or the last one
    #[arg(long, group = "action")]
    status: bool,
    /// Resume the roll after a failure or --stop. Failed instances are retried, unless you have activated them
    #[arg(long, group = "action")]
    resume: bool,
    /// Stop the roll before the next instance. A running hook is not interrupted
    #[arg(long, group = "action")]
    stop: bool,
    /// Ids, unique id prefixes or ARNs of the instances to patch [default: all instances of the cluster]
    #[arg(value_name = "INSTANCE", conflicts_with_all = ["status", "resume", "stop"])]
    instances: Vec<String>,
    /// Number of instances to patch at a time. They are always in the same zone [default: 1]
    #[arg(long, value_name = "N", conflicts_with_all = ["status", "resume", "stop"])]
    at_once: Option<u64>,
    /// Timeout of each step on an instance: draining, running the hook, and reconnecting [default: 30m]
    #[arg(long, value_name = "SPAN", conflicts_with_all = ["status", "resume", "stop"])]
    timeout: Option<Span>,
    /// Move each instance's sticky volumes to another instance before draining it
    #[arg(long, conflicts_with_all = ["status", "resume", "stop"])]
    move_volumes: bool,
    /// With --status: watch the roll until it ends
    #[arg(long, requires = "status", conflicts_with = "detach")]
    wait: bool,
    /// Show the state once, and do not wait
    #[arg(long)]
    detach: bool,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

pub(crate) async fn run(client: &Client, args: &RollArgs, output: Format) -> Result<(), Failure> {
    let cluster = admin::RollRequest {
        cluster: Some(args.cluster.clone()),
    };
    let describe = admin::DescribeInstanceRoll(cluster.clone());
    let mut answer = match &args.hook {
        Some(hook) => {
            let instances = IdKind::Instance
                .complete(client, &args.cluster, &args.instances)
                .await?;
            let timeout_s = args.timeout.map(|span| span.duration().as_secs());
            client
                .request_json(&admin::StartInstanceRoll {
                    cluster: Some(args.cluster.clone()),
                    hook: hook.clone(),
                    move_volumes: args.move_volumes,
                    at_once: args.at_once.map(|number| number as usize),
                    timeout_seconds: timeout_s,
                    container_instances: instances.clone(),
                })
                .await?
        }
        None if args.resume => {
            client
                .request_json(&admin::ResumeInstanceRoll(cluster))
                .await?
        }
        None if args.stop => {
            client
                .request_json(&admin::StopInstanceRoll(cluster))
                .await?
        }
        None => client.request_json(&describe).await?,
    };
    let mut last = String::new();
    loop {
        let line = progress(&answer.roll);
        if output == Format::Table && line != last {
            print(&format!("{}\n", escape::value(&line)))?;
            last = line;
        }
        if args.detach || args.status && !args.wait || has_ended(&answer.roll) {
            break;
        }
        sleep(POLL).await;
        match client.request_json(&describe).await {
            Err(error) if error.is_passing() => {}
            other => answer = other?,
        }
    }
    let roll = &answer.roll;
    let printed: String = roll
        .output
        .lines()
        .map(|line| format!("  | {line}\n"))
        .collect();
    show_text(output, &answer, &printed)?;
    match roll.status.as_str() {
        "FAILED" if !args.stop => Err(Failure::new(Exit::Failed, roll.reason.clone())
            .next("fix the cause, then run `quorate instance roll --resume`")),
        "STOPPED" if !args.stop => Err(Failure::new(Exit::Failed, "the roll was stopped")
            .next("`quorate instance roll --resume` continues")),
        _ => Ok(()),
    }
}

fn has_ended(roll: &admin::Roll) -> bool {
    roll.status != "IN_PROGRESS" && roll.instances.iter().all(|one| one.phase == "FAILED")
}

fn progress(roll: &admin::Roll) -> String {
    let instance = |one: &admin::RollingInstance| {
        let doing = match one.phase.as_str() {
            "DRAINING" => {
                let awaited = one
                    .waiting_for
                    .as_ref()
                    .map(|it| format!(". It waits for {it}"));
                format!(
                    "is draining, tasks left: {}{}",
                    one.task_count,
                    awaited.unwrap_or_default()
                )
            }
            "MOVING_VOLUMES" => "moves its volumes".to_owned(),
            "RUNNING_HOOK" => format!("runs {}", roll.hook),
            "RETURNING" => "is not back yet".to_owned(),
            "RESTORING" => "is active again".to_owned(),
            "FAILED" => "did not complete its maintenance".to_owned(),
            _ => "is not finished".to_owned(),
        };
        let place = row![one.hostname, one.zone].join(" ");
        format!(
            "; {} ({}) {doing}",
            short(&one.container_instance_arn),
            place.trim()
        )
    };
    let instances: String = roll.instances.iter().map(instance).collect();
    format!(
        "{}: {} of {} done{instances}",
        roll.status, roll.done_count, roll.total_count
    )
}
