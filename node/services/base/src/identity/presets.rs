//! The policies of `quorate key create --read-only`, `--deployer` and `--cluster`.

use std::collections::BTreeMap;

use quorate_core::ArnScope;
use quorate_core::ids::ClusterName;
use quorate_operations::admin::Access;
pub use quorate_operations::admin::scheduler_role;
use quorate_operations::project::UPLOADS_PREFIX;
use serde::{Deserialize, Deserializer};

use super::rows::PRESET_POLICY;
use super::statement::{Actions, PolicyDocument, Statement};

use crate::ownership::{OWNER_KEY, USED_BY_KEY};

/// The condition key that says whether a role is passed as the `task` role or as the `execution` role.
pub const PASSED_AS_KEY: &str = "quorate:PassedAs";

const SERVICE_KEY: &str = "iam:PassedToService";
const CLUSTER_KEY: &str = "ecs:cluster";
const DEFINITIONS: &str = "arn:aws:ecs:*:*:task-definition/*";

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
fn basic(access: Access, cluster_arn: Option<String>) -> PolicyDocument {
    let mut in_cluster = CLUSTER_READS.to_vec();
    let mut global = GLOBAL_READS.to_vec();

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
        statements.push(Statement::allow_one("PassRoles", "iam:PassRole").when(
            "StringEquals",
            SERVICE_KEY,
            "ecs-tasks.amazonaws.com",
        ));
        // Other clusters may run the same definitions.
        let mut on_definitions = vec!["ecs:ListTagsForResource"];
        if cluster_arn.is_none() {
            global.push("ecs:DeregisterTaskDefinition");
            on_definitions.push("ecs:*agResource");
        }
        let mut on_definitions = Statement::allow("Definitions", &on_definitions).on(DEFINITIONS);
        on_definitions.condition = None;
        statements.push(on_definitions);
    }
    match access {
        Access::ReadOnly => {}
        Access::Deployer => statements.push(Statement::deny_one("NoHostAccess", "ecs:*").when(
            "Null",
            "quorate:HostAccess",
            "false",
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
    let mut in_cluster = Statement::allow("InCluster", &in_cluster);
    if let Some(arn) = cluster_arn {
        in_cluster = in_cluster.when("ArnEquals", CLUSTER_KEY, &arn);
    }
    statements.extend([in_cluster, Statement::allow("Global", &global)]);
    PolicyDocument::new(None, statements)
}

/// The text of a preset. Its `Id` keeps an edited copy from being taken for a basic document.
fn text_of(statements: Vec<Statement>) -> String {
    PolicyDocument::new(Some(PRESET_POLICY), statements).text()
}

/// The preset of a user without a home cluster.
pub fn without_home(access: Access, cluster_arn: Option<String>) -> String {
    let is_global = cluster_arn.is_none();
    completed(basic(access, cluster_arn), access, is_global)
}

/// A basic document, with the statements that it implies.
fn completed(document: PolicyDocument, access: Access, is_global: bool) -> String {
    let mut statements = document.statement;
    statements.push(tag_new_definitions());
    if is_global {
        statements.push(Statement::allow(
            "ListImages",
            &["ecr:Describe*", "ecr:List*"],
        ));
    }
    if is_global && access == Access::Deployer {
        let pull = ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"];
        statements.push(Statement::allow("PullImages", &pull));
    }
    text_of(statements)
}

fn tag_new_definitions() -> Statement {
    Statement::allow("TagNewDefinitions", &["ecs:TagResource"]).when(
        "StringEquals",
        "ecs:CreateAction",
        "RegisterTaskDefinition",
    )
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
    let stored: PolicyDocument = serde_json::from_str(text).ok()?;
    if stored.id.is_some() {
        return None;
    }
    let mut statements = stored.statement.iter();
    let cluster = statements.find_map(|statement| statement.expected("ArnEquals", CLUSTER_KEY));
    let is_written_for = |access: &Access| {
        let mut expected = basic(*access, cluster.map(str::to_owned));
        // The oldest presets lack the actions of services that were added later. None of those is ECS's.
        for (new, old) in expected.statement.iter_mut().zip(&stored.statement) {
            if let (Actions::Several(new), Actions::Several(old)) = (&mut new.action, &old.action) {
                new.retain(|action| action.starts_with("ecs:") || old.contains(action));
            }
        }
        expected == stored
    };
    let access = [Access::ReadOnly, Access::Deployer, Access::Cluster]
        .into_iter()
        .find(is_written_for)?;
    let is_global = cluster.is_none();
    Some(completed(stored, access, is_global))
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
    let mut statements = basic(access, Some(arn_scope.cluster(cluster))).statement;
    statements.retain(|statement| ["InCluster", "NoHostAccess"].contains(&statement.sid.as_str()));
    let mut own = OWN_READS.to_vec();
    if access >= Access::Deployer {
        own.extend(OWN_DEPLOYS);
        statements.extend(to_deploy(arn_scope, cluster));
        statements.extend(to_pass_roles(cluster.as_str()));
    }
    if access == Access::Cluster {
        own.extend(OWN_CHANGES);
    }
    statements.extend([
        Statement::allow("Global", GLOBAL_READS).when(
            "StringEqualsIfExists",
            OWNER_KEY,
            cluster.as_str(),
        ),
        Statement::allow("Owned", &own).when("StringEquals", OWNER_KEY, cluster.as_str()),
    ]);
    text_of(statements)
}

fn to_deploy(arn_scope: &ArnScope, cluster: &ClusterName) -> [Statement; 8] {
    let name = cluster.as_str();
    let projects = [
        "quorate:PlanProject",
        "quorate:ApplyProject",
        "quorate:ManageServiceNetwork",
    ];
    [
        Statement::allow("Projects", &projects).when(
            "ArnEquals",
            CLUSTER_KEY,
            &arn_scope.cluster(cluster),
        ),
        Statement::allow("ProjectSecrets", &["secretsmanager:*"])
            .on("arn:aws:secretsmanager:*:*:secret:compose/*")
            .when("StringEquals", OWNER_KEY, name),
        Statement::allow("ProjectUploads", &["ecr:*"])
            .on(&format!("arn:aws:ecr:*:*:repository/{UPLOADS_PREFIX}*"))
            .when("StringEquals", OWNER_KEY, name),
        Statement::allow("ExpressLogs", &["logs:CreateLogGroup"])
            .on(&format!("arn:aws:logs:*:*:log-group:/aws/ecs/{cluster}/*")),
        Statement::allow(
            "Addresses",
            &["ecr:GetAuthorizationToken", "quorate:DescribeLoadBalancing"],
        ),
        Statement::allow("Definitions", &["ecs:ListTagsForResource"])
            .on(DEFINITIONS)
            .when("StringEqualsIfExists", OWNER_KEY, name),
        Statement::allow("UnownedFamilies", &["ecs:RegisterTaskDefinition"])
            .when("Null", OWNER_KEY, "true")
            .when("Null", USED_BY_KEY, "false")
            .when("ForAllValues:StringEquals", USED_BY_KEY, name),
        tag_new_definitions(),
    ]
}

fn to_pass_roles(cluster: &str) -> [Statement; 4] {
    let pass = |sid| Statement::allow(sid, &["iam:PassRole"]);
    [
        pass("OwnTaskRoles")
            .when("StringEquals", OWNER_KEY, cluster)
            .when("StringEquals", PASSED_AS_KEY, "task"),
        pass("TaskRolesInUse").when("ForAnyValue:StringEquals", USED_BY_KEY, cluster),
        pass("ExecutionRoles")
            .when("StringEqualsIfExists", OWNER_KEY, cluster)
            .when("StringEquals", PASSED_AS_KEY, "execution"),
        pass("InfrastructureRoles")
            .when("StringEqualsIfExists", OWNER_KEY, cluster)
            .when("StringEquals", SERVICE_KEY, "ecs.amazonaws.com"),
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
            let stored = basic(access, cluster.clone()).text();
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
