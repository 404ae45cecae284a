//! `quorate schedule create`.

use clap::{ArgGroup, Args};
use jiff::SignedDuration;
use quorate_client::{Client, client_token};
use quorate_presentation::definition::needs_fargate;
use quorate_presentation::schedule::{DEFAULT_ROLE, default_role};
use quorate_responses::{ecs, iam};
use serde_json::{Value, json};

use super::Source;
use crate::commands::logs::warn;
use crate::commands::task::{Overrides, network_of};
use crate::failure::{Exit, Failure};
use crate::response::Typed;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("when").required(true)))]
pub(crate) struct CreateArgs {
    /// Name of the schedule, as NAME or GROUP/NAME
    #[arg(value_parser = Source::parse)]
    name: Source,
    /// Task definition to run: family, family:revision or ARN. With only a family, each run uses the newest revision
    definition: String,
    /// Run on a cron schedule with AWS's six fields, such as '0 3 * * ? *' or '0/15 8-17 ? * MON-FRI *'
    #[arg(long, group = "when", value_name = "FIELDS")]
    cron: Option<String>,
    /// Run now, and then at this interval of whole minutes, such as 15m or 6h
    #[arg(long, group = "when", value_name = "SPAN")]
    every: Option<SignedDuration>,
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
    /// How long a run waits for free capacity, from 1m to 24h
    #[arg(long, value_name = "SPAN", default_value = "24h")]
    deadline: SignedDuration,
    /// For an awsvpc definition: use the subnets and security groups that this service has now
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["subnet", "security_group"])]
    network_of: Option<String>,
    /// Subnet of an awsvpc task (repeatable)
    #[arg(long, value_name = "ID")]
    subnet: Vec<String>,
    /// Security group of an awsvpc task (repeatable)
    #[arg(long, value_name = "ID", requires = "subnet")]
    security_group: Vec<String>,
    /// Name of the role that starts the task. The default is created if it does not exist. A key that is limited to a cluster uses that cluster's role instead
    #[arg(long, default_value = DEFAULT_ROLE)]
    role: String,
    #[command(flatten)]
    overrides: Overrides,
}

impl CreateArgs {
    fn expression(&self) -> Result<String, Failure> {
        Ok(match (&self.cron, self.every, &self.once) {
            (Some(fields), ..) => format!("cron({fields})"),
            (_, Some(span), _) if span == SignedDuration::from_mins(span.as_mins()) => {
                format!("rate({} minutes)", span.as_mins())
            }
            (_, _, Some(time)) => format!("at({time})"),
            _ => return Err(Failure::new(Exit::Failed, "--every takes whole minutes")),
        })
    }

    fn ecs_parameters(
        &self,
        definition: &ecs::TaskDefinition,
        cluster: &ecs::Cluster,
    ) -> Result<Value, Failure> {
        let arn = definition.task_definition_arn.as_str();
        let is_family = !self
            .definition
            .rsplit('/')
            .next()
            .is_some_and(|name| name.contains(':'));
        let policies = [
            ("overlap", &self.overlap),
            ("missed", &self.missed),
            ("time-limit", &self.time_limit),
        ];
        let tags = policies.into_iter().filter_map(|(name, value)| {
            Some(json!({"key": format!("quorate:{name}"), "value": value.as_ref()?}))
        });
        let mut parameters = json!({"TaskDefinitionArn": arn.rsplit_once(':').filter(|_| is_family).map_or(arn, |(family, _)| family), "Tags": tags.collect::<Vec<_>>()});
        if (definition.network_mode == "awsvpc")
            == (self.subnet.is_empty() && self.network_of.is_none())
        {
            return Err(Failure::new(
                Exit::Failed,
                "a task definition with the network mode awsvpc needs --subnet or --network-of SERVICE, and other network modes allow neither",
            ));
        }
        if needs_fargate(definition, Some(cluster)) {
            parameters["LaunchType"] = "FARGATE".into();
        }
        if !self.subnet.is_empty() {
            parameters["NetworkConfiguration"] =
                json!({"awsvpcConfiguration": {"Subnets": self.subnet}});
        }
        if !self.security_group.is_empty() {
            parameters["NetworkConfiguration"]["awsvpcConfiguration"]["SecurityGroups"] =
                json!(self.security_group);
        }
        Ok(parameters)
    }
}

pub(super) async fn run(args: &CreateArgs, client: &Client) -> Result<Source, Failure> {
    let Source::Schedule { group, name } = &args.name else {
        return Err(
            Failure::new(Exit::Failed, "this creates schedules, not rules")
                .next("create a rule with `aws events put-rule`"),
        );
    };
    let definition = client
        .call(
            "DescribeTaskDefinition",
            json!({"taskDefinition": args.definition}),
        )
        .await?
        .typed::<ecs::DescribeTaskDefinitionResponse>()?
        .task_definition;
    let mut clusters: ecs::DescribeClustersResponse = client
        .call("DescribeClusters", json!({"clusters": [args.cluster]}))
        .await?
        .typed()?;
    let cluster = clusters.clusters.pop().unwrap_or_default();
    if cluster.status != "ACTIVE" {
        return Err(Failure::new(
            Exit::NotFound,
            format!("there is no cluster {}", args.cluster),
        ));
    }
    let expression = args.expression()?;
    let mut parameters = args.ecs_parameters(&definition, &cluster)?;
    if let Some(service) = &args.network_of {
        let network = network_of(client, &args.cluster, service).await?;
        for (from, to) in [("subnets", "Subnets"), ("securityGroups", "SecurityGroups")] {
            let ids = &network["awsvpcConfiguration"][from];
            if ids.get(0).is_some() {
                parameters["NetworkConfiguration"]["awsvpcConfiguration"][to] = ids.clone();
            }
        }
    }
    let mut target = json!({"Arn": cluster.cluster_arn, "EcsParameters": parameters, "RetryPolicy": {"MaximumEventAgeInSeconds": args.deadline.as_secs()}});
    if let Some(overrides) = args
        .overrides
        .of_container(&args.definition, client)
        .await?
    {
        target["Input"] = json!({"containerOverrides": [overrides]})
            .to_string()
            .into();
    }
    target["RoleArn"] = role_arn(&args.role, &cluster.cluster_name, client)
        .await?
        .into();
    let schedule = json!({
        "GroupName": group, "Name": name, "ScheduleExpression": expression, "ScheduleExpressionTimezone": args.time_zone,
        "FlexibleTimeWindow": {"Mode": "OFF"}, "Target": target, "ClientToken": client_token(),
    });
    client
        .call_service("scheduler", "CreateSchedule", schedule)
        .await?;
    Ok(args.name.clone())
}

async fn role_arn(name: &str, cluster: &str, client: &Client) -> Result<String, Failure> {
    let iam = async |operation, body| client.call_service("iam", operation, body).await;
    let found = match iam("GetRole", json!({"RoleName": name})).await {
        Err(error)
            if name == DEFAULT_ROLE
                && error
                    .code()
                    .is_some_and(|code| code.starts_with("NoSuchEntity")) =>
        {
            let [role, policy] = default_role();
            let created = iam("CreateRole", role).await?;
            iam("PutRolePolicy", policy).await?;
            warn(&format!(
                "created the role {name}, which may start any task; --role names another"
            ));
            created
        }
        Err(denial)
            if name == DEFAULT_ROLE
                && denial
                    .code()
                    .is_some_and(|code| code.starts_with("AccessDenied")) =>
        {
            let own = json!({"RoleName": quorate_api::admin::scheduler_role(cluster)});
            iam("GetRole", own).await.map_err(|_| denial)?
        }
        other => other?,
    };
    Ok(found.typed::<iam::GetRoleResponse>()?.role.arn)
}
