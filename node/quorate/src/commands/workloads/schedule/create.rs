//! `quorate schedule create`.

use clap::{ArgGroup, Args};
use quorate_resources::span::Span;

use quorate_client::{Client, client_token};
use quorate_operations::admin::{TaskSchedule, TaskScheduleRequest, cron_expression};
use quorate_operations::{admin, ecs};

use super::Source;
use crate::commands::inspect::logs::warn;
use crate::commands::workloads::task::Overrides;
use crate::failure::{Exit, Failure};
use crate::response::Requests;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("when").required(true)))]
pub(crate) struct CreateArgs {
    /// Name of the schedule, as NAME or GROUP/NAME
    #[arg(value_parser = Source::parse)]
    name: Source,
    /// Task definition to run: family, family:revision or ARN. With only a family, each run uses the version that the project's or launched service of that family runs, or else the newest revision
    definition: String,
    /// Run on a cron schedule: the five fields of a crontab, such as '*/15 8-17 * * 1-5', or AWS's six fields, such as '0 3 * * ? *'
    #[arg(long, group = "when", value_name = "FIELDS")]
    cron: Option<String>,
    /// Run now, and then at this interval of whole minutes, such as 15m or 6h
    #[arg(long, group = "when", value_name = "SPAN")]
    every: Option<Span>,
    /// Run once at this time, such as 2030-01-31T18:00:00
    #[arg(long, group = "when", value_name = "TIME")]
    once: Option<String>,
    /// Time zone for --cron and --once, such as Europe/Berlin
    #[arg(long, default_value = "UTC", value_name = "ZONE")]
    time_zone: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// What to do if a run is due while an earlier run has not ended [default: allow]
    #[arg(long, value_parser = ["allow", "skip", "replace"])]
    overlap: Option<String>,
    /// What to do about runs that were missed during an outage [default: run-once]
    #[arg(long, value_parser = ["run-once", "skip"])]
    missed: Option<String>,
    /// Stop a task that has run this long, such as 30m
    #[arg(long, value_name = "SPAN")]
    time_limit: Option<String>,
    /// Start a run again up to this many times if its task fails
    #[arg(long, default_value_t = 0, value_name = "NUMBER")]
    retries: u32,
    /// How long a run waits for free capacity, from 1m to 24h
    #[arg(long, value_name = "SPAN", default_value = "24h")]
    deadline: Span,
    /// For an awsvpc definition: use the subnets and security groups that this service has now [default: the service that runs the family]
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["subnet", "security_group"])]
    network_of: Option<String>,
    /// Subnet of an awsvpc task (repeatable)
    #[arg(long, value_name = "ID")]
    subnet: Vec<String>,
    /// Security group of an awsvpc task (repeatable)
    #[arg(long, value_name = "ID", requires = "subnet")]
    security_group: Vec<String>,
    /// Name of the role that starts the task. The default, quorate-scheduler, is created if it does not exist. A key that is limited to a cluster uses that cluster's role instead
    #[arg(long)]
    role: Option<String>,
    #[command(flatten)]
    overrides: Overrides,
}

const MINUTE_MS: u64 = 60_000;

impl CreateArgs {
    fn expression(&self) -> Result<String, Failure> {
        Ok(match (&self.cron, self.every, &self.once) {
            (Some(fields), ..) => cron_expression(fields),
            (_, Some(span), _) if span.as_millis().is_multiple_of(MINUTE_MS) => {
                format!("rate({} minutes)", span.as_millis() / MINUTE_MS)
            }
            (_, _, Some(time)) => format!("at({time})"),
            _ => return Err(Failure::new(Exit::Usage, "--every takes whole minutes")),
        })
    }
}

pub(super) async fn run(args: &CreateArgs, client: &Client) -> Result<Source, Failure> {
    let Source::Schedule { group, name } = &args.name else {
        return Err(
            Failure::new(Exit::Failed, "this creates schedules, not rules")
                .next("create a rule with `aws events put-rule`"),
        );
    };
    let overrides = args
        .overrides
        .of_container(&args.definition, client)
        .await?;
    let request = TaskScheduleRequest {
        name: name.clone(),
        group: Some(group.clone()),
        cluster: Some(args.cluster.clone()),
        task_definition: args.definition.clone(),
        expression: args.expression()?,
        time_zone: Some(args.time_zone.clone()),
        overlap: args.overlap.clone(),
        missed: args.missed.clone(),
        time_limit: args.time_limit.clone(),
        retries: args.retries,
        deadline_s: Some(args.deadline.duration().as_secs()),
        network_of: args.network_of.clone(),
        subnets: args.subnet.clone(),
        security_groups: args.security_group.clone(),
        role: args.role.clone(),
        overrides: overrides.map(|it| {
            quorate_resources::without_nulls(&ecs::TaskOverride {
                container_overrides: vec![it],
            })
        }),
        client_token: Some(client_token()),
    };
    let created: TaskSchedule = client.request(&admin::CreateTaskSchedule(request)).await?;
    if let Some(role) = created.created_role {
        warn(&format!(
            "created the role {role}, which may start any task; --role names another"
        ));
    }
    Ok(args.name.clone())
}
