//! The policies of `quorate key create --read-only`, `--deployer` and `--cluster`.

use std::collections::BTreeMap;

use quorate_core::ArnScope;
use quorate_core::ids::ClusterName;
use quorate_operations::admin::Access;
pub use quorate_operations::admin::scheduler_role;
use quorate_operations::project::UPLOADS_PREFIX;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::rows::PRESET_POLICY;
use crate::json::items;
use crate::ownership::{OWNER_KEY, USED_BY_KEY};

/// The condition key that says whether a role is passed as the `task` role or as the `execution` role.
pub const PASSED_AS_KEY: &str = "quorate:PassedAs";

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
    "autoscaling:Describe*",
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

/// The part of a preset that needs no owners. Releases before state version 18 store exactly this document.
fn basic(access: Access, cluster_arn: Option<String>) -> Value {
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

fn allow(sid: &str, actions: &[&str], resource: &str, condition: &Value) -> Value {
    json!({"Sid": sid, "Effect": "Allow", "Action": actions, "Resource": resource, "Condition": condition})
}

/// The text of a preset. Its `Id` keeps an edited copy from being taken for a basic document.
fn text_of(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Id": PRESET_POLICY, "Statement": statements}).to_string()
}

/// The preset of a user without a home cluster.
pub fn without_home(access: Access, cluster_arn: Option<String>) -> String {
    let is_global = cluster_arn.is_none();
    completed(&basic(access, cluster_arn), access, is_global)
}

/// A basic document, with the statements that it implies.
fn completed(document: &Value, access: Access, is_global: bool) -> String {
    let mut statements = items(&document["Statement"]).to_vec();
    statements.push(tag_new_definitions());
    if is_global {
        statements.push(allow(
            "ListImages",
            &["ecr:Describe*", "ecr:List*"],
            "*",
            &json!({}),
        ));
    }
    if is_global && access == Access::Deployer {
        statements.push(allow(
            "PullImages",
            &["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"],
            "*",
            &json!({}),
        ));
    }
    text_of(&statements)
}

fn tag_new_definitions() -> Value {
    let condition = json!({"StringEquals": {"ecs:CreateAction": "RegisterTaskDefinition"}});
    allow("TagNewDefinitions", &["ecs:TagResource"], "*", &condition)
}

/// Reads stored inline policies. An unedited basic preset is completed, so that the text which IAM shows has all its rights.
pub(super) fn read_inline<'de, D: Deserializer<'de>>(
    stored: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let mut inline = BTreeMap::<String, String>::deserialize(stored)?;
    if let Some(text) = inline.get_mut(PRESET_POLICY)
        && let Some(complete) = upgraded(text)
    {
        *text = complete;
    }
    Ok(inline)
}

fn upgraded(text: &str) -> Option<String> {
    let stored: Value = serde_json::from_str(text).ok()?;
    if stored.get("Id").is_some() {
        return None;
    }
    let statements = items(&stored["Statement"]);
    let cluster = statements
        .iter()
        .find_map(|it| it["Condition"]["ArnEquals"]["ecs:cluster"].as_str());
    let is_written_for = |access: &Access| {
        let mut expected = basic(*access, cluster.map(str::to_owned));
        // The oldest presets lack the actions of services that were added later. None of those is ECS's.
        for (new, old) in expected["Statement"]
            .as_array_mut()
            .into_iter()
            .flatten()
            .zip(statements)
        {
            if let Some(actions) = new["Action"].as_array_mut() {
                actions.retain(|it| {
                    crate::json::text(it).starts_with("ecs:") || items(&old["Action"]).contains(it)
                });
            }
        }
        expected == stored
    };
    let access = [Access::ReadOnly, Access::Deployer, Access::Cluster]
        .into_iter()
        .find(is_written_for)?;
    Some(completed(&stored, access, cluster.is_none()))
}

/// Read access to what a cluster owns.
const OWN_READS: &[&str] = &[
    "application-autoscaling:Describe*",
    "ecr:Describe*",
    "ecr:List*",
    "elasticloadbalancing:DescribeTargetGroups",
    "elasticloadbalancing:DescribeTargetHealth",
    "quorate:DescribeSchedules",
    "scheduler:GetSchedule",
    "scheduler:ListSchedules",
    "secretsmanager:DescribeSecret",
    "secretsmanager:List*",
];

/// What a deployer may also do with what its cluster owns.
const OWN_DEPLOYS: &[&str] = &[
    "application-autoscaling:*",
    "ecr:*Layer*",
    "ecr:BatchGetImage",
    "ecr:CreateRepository",
    "ecr:PutImage",
    "ecs:*agResource",
    "ecs:DeregisterTaskDefinition",
    "ecs:RegisterTaskDefinition",
];

/// What a key for a whole cluster may also do with what that cluster owns.
const OWN_CHANGES: &[&str] = &[
    "ecr:*",
    "ecs:DeleteTaskDefinitions",
    "iam:GetRole",
    "iam:PassRole",
    "quorate:RunSchedule",
    "scheduler:*",
    "secretsmanager:*",
];

/// The preset of a user or a role whose home is `cluster`.
pub fn with_home(access: Access, arn_scope: &ArnScope, cluster: &ClusterName) -> String {
    let basic = basic(access, Some(arn_scope.cluster(cluster)));
    let mut statements = items(&basic["Statement"]).to_vec();
    statements.retain(|it| it["Sid"] == "InCluster" || it["Sid"] == "NoHostAccess");
    let not_foreign = json!({"StringEqualsIfExists": {OWNER_KEY: cluster}});
    let mut own = OWN_READS.to_vec();
    if access >= Access::Deployer {
        own.extend(OWN_DEPLOYS);
        statements.extend(to_deploy(arn_scope, cluster));
    }
    if access == Access::Cluster {
        own.extend(OWN_CHANGES);
    }
    statements.extend([
        allow("Global", GLOBAL_READS, "*", &not_foreign),
        allow(
            "Owned",
            &own,
            "*",
            &json!({"StringEquals": {OWNER_KEY: cluster}}),
        ),
    ]);
    text_of(&statements)
}

fn to_deploy(arn_scope: &ArnScope, cluster: &ClusterName) -> Vec<Value> {
    const SERVICE_KEY: &str = "iam:PassedToService";
    let owner = json!({OWNER_KEY: cluster});
    let pass = |sid, condition: Value| allow(sid, &["iam:PassRole"], "*", &condition);
    vec![
        allow(
            "Projects",
            &[
                "quorate:PlanProject",
                "quorate:ApplyProject",
                "quorate:ManageServiceNetwork",
            ],
            "*",
            &json!({"ArnEquals": {"ecs:cluster": arn_scope.cluster(cluster)}}),
        ),
        allow(
            "ProjectSecrets",
            &["secretsmanager:*"],
            "arn:aws:secretsmanager:*:*:secret:compose/*",
            &json!({"StringEquals": owner}),
        ),
        allow(
            "ProjectUploads",
            &["ecr:*"],
            &format!("arn:aws:ecr:*:*:repository/{UPLOADS_PREFIX}*"),
            &json!({"StringEquals": owner}),
        ),
        allow(
            "ExpressLogs",
            &["logs:CreateLogGroup"],
            &format!("arn:aws:logs:*:*:log-group:/aws/ecs/{cluster}/*"),
            &json!({}),
        ),
        allow(
            "Addresses",
            &["ecr:GetAuthorizationToken", "quorate:DescribeLoadBalancing"],
            "*",
            &json!({}),
        ),
        allow(
            "Definitions",
            &["ecs:ListTagsForResource"],
            "arn:aws:ecs:*:*:task-definition/*",
            &json!({"StringEqualsIfExists": owner}),
        ),
        allow(
            "UnownedFamilies",
            &["ecs:RegisterTaskDefinition"],
            "*",
            &json!({"Null": {OWNER_KEY: "true", USED_BY_KEY: "false"}, "ForAllValues:StringEquals": {USED_BY_KEY: cluster}}),
        ),
        tag_new_definitions(),
        pass(
            "OwnTaskRoles",
            json!({"StringEquals": {OWNER_KEY: cluster, PASSED_AS_KEY: "task"}}),
        ),
        pass(
            "TaskRolesInUse",
            json!({"ForAnyValue:StringEquals": {USED_BY_KEY: cluster}}),
        ),
        pass(
            "ExecutionRoles",
            json!({"StringEqualsIfExists": owner, "StringEquals": {PASSED_AS_KEY: "execution"}}),
        ),
        pass(
            "InfrastructureRoles",
            json!({"StringEqualsIfExists": owner, "StringEquals": {SERVICE_KEY: "ecs.amazonaws.com"}}),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unedited_basic_preset_is_completed() {
        let cluster = Some("arn:aws:ecs:r:1:cluster/a".to_owned());
        for (access, cluster) in [
            (Access::ReadOnly, None),
            (Access::Deployer, None),
            (Access::Cluster, cluster),
        ] {
            let stored = basic(access, cluster.clone()).to_string();
            let complete = without_home(access, cluster);
            assert_eq!(upgraded(&complete), None);
            assert_eq!(upgraded(&stored), Some(complete));
            assert!(upgraded(&stored.replace(r#""quorate:ReadTaskLogs","#, "")).is_some());
            assert_eq!(
                upgraded(&stored.replace(r#""*""#, r#""arn:aws:ecs:*:*:service/a/*""#)),
                None
            );
        }
    }
}
