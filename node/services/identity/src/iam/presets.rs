//! CreateLimitedUser, a Quorate extension: creates a user with the preset policy of `quorate key create --read-only`,
//! `--deployer` or `--cluster`.

use quorate_aws::exception::Exception;
use quorate_services_base::clusters;
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::EntityKind;
use quorate_services_base::records::Changes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::entities;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    user_name: String,
    access: Access,
    cluster: Option<String>,
}

/// The access levels. Each level includes the previous level.
#[derive(Clone, Copy, PartialEq, PartialOrd, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Access {
    ReadOnly,
    Deployer,
    /// Everything in one cluster.
    Cluster,
}

/// Creates the user. Also succeeds if the user already exists with exactly this policy.
pub fn create_user(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let cluster = request
        .cluster
        .map(|text| clusters::named(cx, Some(&text)))
        .transpose()?;
    if request.access == Access::Cluster && cluster.is_none() {
        return Err(Exception::invalid_parameter(
            "The access \"cluster\" needs a cluster.",
        ));
    }
    let document = policy(
        request.access,
        cluster.map(|name| cx.arn_scope.cluster(&name)),
    )
    .to_string();
    let inline = [(
        quorate_services_base::identity::rows::PRESET_POLICY.to_owned(),
        document,
    )]
    .into();
    match EntityKind::User
        .get(cx.state, &request.user_name)
        .map(|user| user.data)
    {
        Some(user)
            if user.inline == inline && user.attached.is_empty() && user.groups.is_empty() => {}
        Some(user) => {
            return Err(Exception::invalid_parameter(format!(
                "The user {} exists with other rights. Choose another name.",
                user.name
            )));
        }
        None => {
            let mut user = entities::new(cx, EntityKind::User, &request.user_name, None)?;
            user.data.inline = inline;
            changes.put(&user);
        }
    }
    Ok(json!({"userName": request.user_name}))
}

/// Read access to what is in a cluster.
const CLUSTER_READS: &[&str] = &[
    "ecs:Describe*",
    "ecs:Get*",
    "ecs:List*",
    "quorate:Describe*",
    "quorate:ListVolumes",
    "quorate:ListEndpoints",
    "quorate:ReadTaskLogs",
    "quorate:WatchEvents",
];

/// Read access to what all clusters share.
const GLOBAL_READS: &[&str] = &[
    "ecs:ListClusters",
    "ecs:ListTaskDefinition*",
    "ecs:DescribeTaskDefinition",
    "ecs:DescribeCapacityProviders",
    "quorate:ListNodes",
    "quorate:DescribeSettings",
    "quorate:ValidateTaskDefinition",
    "quorate:ReadPastState",
];

/// Read access to the services besides ECS, for a user who is not limited to one cluster.
const OTHER_SERVICE_READS: &[&str] = &[
    "ec2:Describe*",
    "acm:DescribeCertificate",
    "acm:GetCertificate",
    "acm:List*",
    "application-autoscaling:Describe*",
    "application-autoscaling:List*",
    "events:Describe*",
    "events:List*",
    "quorate:DescribeSchedules",
    "quorate:DescribeManagedScaling",
    "cloudwatch:Describe*",
    "cloudwatch:Get*",
    "cloudwatch:List*",
    "logs:Describe*",
    "logs:FilterLogEvents",
    "logs:Get*",
    "logs:List*",
    "elasticloadbalancing:Describe*",
    "quorate:DescribeLoadBalancing",
    "ssm:Describe*",
    "secretsmanager:DescribeSecret",
    "secretsmanager:List*",
    "scheduler:Get*",
    "scheduler:List*",
    "servicediscovery:DiscoverInstances",
    "servicediscovery:Get*",
    "servicediscovery:List*",
];

fn policy(access: Access, cluster_arn: Option<String>) -> Value {
    let mut in_cluster = CLUSTER_READS.to_vec();
    let mut global = GLOBAL_READS.to_vec();
    let statement = |sid, effect, actions: Value, condition: Value| json!({"Sid": sid, "Effect": effect, "Action": actions, "Resource": "*", "Condition": condition});
    let mut statements = Vec::new();
    if cluster_arn.is_none() {
        global.extend_from_slice(OTHER_SERVICE_READS);
    }
    if access >= Access::Deployer {
        in_cluster.extend([
            "ecs:*Service",
            "ecs:*ServiceDeployment",
            "ecs:*TaskSet",
            "ecs:RunTask",
            "ecs:StartTask",
            "ecs:StopTask",
            "ecs:UpdateTaskProtection",
            "ecs:*agResource",
        ]);
        global.push("ecs:RegisterTaskDefinition");
        statements.push(statement(
            "PassRoles",
            "Allow",
            json!("iam:PassRole"),
            json!({"StringEquals": {"iam:PassedToService": "ecs-tasks.amazonaws.com"}}),
        ));
        // Other clusters may run the same definitions.
        let mut on_definitions = vec!["ecs:ListTagsForResource"];
        if cluster_arn.is_none() {
            global.push("ecs:DeregisterTaskDefinition");
            on_definitions.push("ecs:*agResource");
        }
        statements.push(json!({"Sid": "Definitions", "Effect": "Allow", "Action": on_definitions, "Resource": "arn:aws:ecs:*:*:task-definition/*"}));
    }
    match access {
        Access::ReadOnly => {}
        Access::Deployer => statements.push(statement(
            "NoHostAccess",
            "Deny",
            json!("ecs:*"),
            json!({"Null": {"quorate:HostAccess": "false"}}),
        )),
        Access::Cluster => {
            in_cluster = vec![
                "ecs:*",
                "quorate:Describe*",
                "quorate:*Volume*",
                "quorate:ForwardPort",
                "quorate:ReadTaskLogs",
                "quorate:ListEndpoints",
                "quorate:WatchEvents",
            ];
        }
    }
    let scope = cluster_arn.map_or_else(
        || json!({}),
        |arn| json!({"ArnEquals": {"ecs:cluster": arn}}),
    );
    statements.extend([
        statement("InCluster", "Allow", in_cluster.into(), scope),
        statement("Global", "Allow", global.into(), json!({})),
    ]);
    json!({"Version": "2012-10-17", "Statement": statements})
}
