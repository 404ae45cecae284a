//! The permissions that Quorate's own operations require. An operation that creates a credential or a member also requires the
//! equivalent AWS actions.

use quorate_aws::arn;
use quorate_core::ids::ClusterName;
use quorate_resources::sites::SITE_ATTRIBUTE;
use quorate_services_base::access::{ATTRIBUTE_KEY, SET_ATTRIBUTE, on_cluster, to_mark_ingress};
use quorate_services_base::access::{Need, texts};
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::{ADMINISTRATOR, EntityKind};
use quorate_services_base::operation::Operation;
use quorate_services_identity::iam::task_roles::pass_role;
use serde_json::{Map, Value};

pub(super) fn of(cx: &Context<'_>, operation: &Operation, input: &Map<String, Value>) -> Vec<Need> {
    let member = |name| texts(input, name).next().unwrap_or_default();
    let cluster = || {
        cx.arn_scope
            .parse_cluster(member("cluster"))
            .ok()
            .unwrap_or_else(ClusterName::default_cluster)
    };
    let mut needs = crate::ecs_operations::needs::of(cx, operation, input);
    match operation.name {
        "CreateJoinToken" if member("role") == "agent" => {
            let cluster = cluster();
            needs.push(on_cluster(cx, "ecs:RegisterContainerInstance", &cluster));
            // An agent gets the credentials of whichever roles its tasks have.
            needs.push(pass_role(cx.state, cx.arn_scope, "*"));
            if input.get("ingress") == Some(&Value::Bool(true)) {
                needs.push(to_mark_ingress(cx, &cluster));
            }
            if !member("site").is_empty() {
                needs.push(
                    on_cluster(cx, SET_ATTRIBUTE, &cluster).with_key(ATTRIBUTE_KEY, SITE_ATTRIBUTE),
                );
            }
        }
        // These operations run commands in whichever task mounts the volume.
        "ConfigureVolumeBackups" if sets_backup_commands(input) => {
            needs.push(on_cluster(cx, "ecs:ExecuteCommand", &cluster()));
        }
        "StartInstanceRoll" if input.get("moveVolumes") == Some(&Value::Bool(true)) => {
            needs.push(on_cluster(cx, "quorate:MoveVolume", &cluster()));
        }
        "ExecuteCommandAsUser" => {
            let plain = crate::find("ecs", "ExecuteCommand").expect("ECS has this operation");
            needs = plain.needs(cx, input);
        }
        "ReplaceReplica" => needs = vec![on_cluster(cx, "quorate:ReleaseVolume", &cluster())],
        "PutChaosReport" => {
            needs = vec![
                on_cluster(cx, "quorate:DescribeExperiments", &cluster()),
                Need::new(
                    "fis:StartExperiment",
                    arn::regional(cx.arn_scope, "fis", "experiment/*"),
                ),
            ];
        }
        "RefreshVolumeBackups" => {
            needs = vec![on_cluster(cx, "quorate:DescribeVolumeBackups", &cluster())];
        }
        "PutOffSiteBackup" => needs.extend(
            ["quorate:PutBackupDestination", "quorate:SaveBackup"]
                .map(|action| Need::new(action, "*")),
        ),
        "CheckBackupDestination" => needs = vec![Need::new("quorate:PutBackupDestination", "*")],
        "PlanProject" | "ApplyProject" | "DescribeProjects" => {
            needs = crate::apps::projects::needs(cx, operation, member("name"), member("cluster"));
        }
        "DescribeSchedules" | "RunSchedule" => {
            needs[0] = super::schedules::need(cx, &operation.action(), member("source"));
        }
        "LaunchService" | "ExposeService" | "DescribeServiceRoute" => {
            needs =
                crate::apps::ingress::operations::needs(cx, operation.name, needs.swap_remove(0));
        }
        // The handler authorizes the calls of Scheduler and IAM that it makes.
        "CreateTaskSchedule" => {
            needs[0].is_allowed_by_default = true;
            needs.push(on_cluster(cx, "ecs:DescribeClusters", &cluster()));
        }
        "ListRepositorySummaries" => needs[0].is_allowed_by_default = true,
        "ListImageSummaries" => {
            needs = vec![quorate_services_images::ecr::access::need(
                cx.state,
                cx.arn_scope,
                "ecr:DescribeImages",
                member("repositoryName"),
            )];
        }
        // A caller who sets a provider's keys can sign tokens in that provider's name.
        "ConfigureIdentityProvider" => needs.push(quorate_services_identity::iam::providers::need(
            cx,
            "iam:UpdateOpenIDConnectProviderThumbprint".to_owned(),
            member("provider"),
        )),
        // A node holds the key file, which gives it every permission.
        "CreateJoinToken" | "InviteNode" | "JoinNode" => needs.extend(new_administrator(cx, "*")),
        _ => add_user_needs(cx, operation, input, &mut needs),
    }
    needs
}

/// Adds the IAM actions that an operation on access keys or users stands for.
fn add_user_needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
    needs: &mut Vec<Need>,
) {
    let member = |name| texts(input, name).next().unwrap_or_default();
    let user = member("userName");
    match operation.name {
        "CreateAccessKey" if EntityKind::User.get(cx.state, user).is_some() => {
            needs.push(on_user(cx, "CreateAccessKey", user));
        }
        "CreateAccessKey" => needs.extend(new_administrator(cx, user)),
        "UpdateAccessKey" | "DeleteAccessKey" | "ExpireAccessKey" => {
            let key = cx.state.access_key(member("accessKeyId"));
            needs.push(on_user(
                cx,
                &operation.name.replace("Expire", "Update"),
                key.map_or("*", |key| &key.user),
            ));
        }
        "CreateLimitedUser" => {
            needs.extend(["CreateUser", "PutUserPolicy"].map(|action| on_user(cx, action, user)));
        }
        _ => {}
    }
}

fn sets_backup_commands(input: &Map<String, Value>) -> bool {
    input.get("settings").is_some_and(|it| {
        quorate_services_volumes::volumes::policy::COMMAND_SETTINGS
            .iter()
            .any(|key| it.get(key).is_some())
    })
}

fn new_administrator(cx: &Context<'_>, user: &str) -> [Need; 3] {
    [
        on_user(cx, "CreateUser", user),
        on_user(cx, "AttachUserPolicy", user).with_key("iam:PolicyARN", ADMINISTRATOR),
        on_user(cx, "CreateAccessKey", user),
    ]
}

fn on_user(cx: &Context<'_>, action: &str, name: &str) -> Need {
    let action = format!("iam:{action}");
    match EntityKind::User.get(cx.state, name) {
        Some(user) => Need::new(action, user.arn(cx.arn_scope)).tagged(Some(&user.tags)),
        None => Need::new(
            action,
            arn::global(cx.arn_scope, "iam", &format!("user/{name}")),
        ),
    }
}
