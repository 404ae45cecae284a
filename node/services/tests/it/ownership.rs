//! What a key for one cluster creates belongs to that cluster, and the keys of other clusters cannot reach it.

use quorate_services::TaskRoles;
use quorate_services::ecr::access::{PullGrant, need};

use super::authorization::document;
use super::schedules::ECS;
use super::*;

const REGISTRY: &str = "000000000000.dkr.ecr.us-east-1.amazonaws.com";

/// The clusters `a` and `b` with a key each, and the role `wide`, which may read all secrets and images.
fn teams() -> (TestApi, [Caller; 2]) {
    let mut api = TestApi::today();
    let trust = json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}});
    let rights =
        json!({"Effect": "Allow", "Action": ["ecr:*", "secretsmanager:*"], "Resource": "*"});
    api.iam(
        "CreateRole",
        json!({"RoleName": "wide", "AssumeRolePolicyDocument": document(trust)}),
    );
    api.iam(
        "PutRolePolicy",
        json!({"RoleName": "wide", "PolicyName": "p", "PolicyDocument": document(rights)}),
    );
    for name in ["a", "b"] {
        api.ok("CreateCluster", json!({"clusterName": name}));
    }
    let callers = ["a", "b"].map(|name| api.sign_in_as(name, "cluster", Some(name)));
    (api, callers)
}

/// A schedule with the name and the role of its cluster.
pub(super) fn schedule(cluster: &str, definition: &str) -> Value {
    let role = format!(
        "arn:aws:iam::000000000000:role/{}",
        admin::scheduler_role(cluster)
    );
    let parameters = json!({"TaskDefinitionArn": format!("{ECS}:task-definition/{definition}")});
    let target = json!({"Arn": format!("{ECS}:cluster/{cluster}"), "RoleArn": role, "EcsParameters": parameters});
    json!({"Name": cluster, "ScheduleExpression": "rate(1 hour)", "FlexibleTimeWindow": {"Mode": "OFF"}, "Target": target})
}

fn definition(family: &str) -> Value {
    json!({"family": family, "executionRoleArn": "wide", "containerDefinitions": [{"name": "app", "image": "app", "memory": 16}]})
}

fn service(cluster: &str, family: &Value) -> Value {
    json!({"cluster": cluster, "serviceName": family, "taskDefinition": family, "desiredCount": 0})
}

fn create_secret_and_repositories(api: &mut TestApi) {
    api.call_service(
        "secretsmanager",
        "CreateSecret",
        json!({"Name": "shop", "SecretString": "x"}),
    )
    .unwrap();
    for name in ["shop", "compose-files/shop"] {
        api.call_service("ecr", "CreateRepository", json!({"repositoryName": name}))
            .unwrap();
    }
}

fn image(repository: &str) -> String {
    format!("{REGISTRY}/{repository}@sha256:{}", "0".repeat(64))
}

#[test]
fn only_the_owner_reads_lists_and_changes_what_it_created() {
    let (mut api, [a, b]) = teams();
    create_secret_and_repositories(&mut api);
    api.ok("RegisterTaskDefinition", definition("shop"));
    api.call_service("scheduler", "CreateSchedule", schedule("b", "shop"))
        .unwrap();
    let names = json!({"SecretId": "shop", "SecretString": "y", "repositoryName": "shop", "family": "shop", "taskDefinition": "shop:1", "Name": "b", "source": "schedule/default/b"});
    api.call_service(
        "secretsmanager",
        "UpdateSecret",
        json!({"SecretId": "shop", "Description": "rewritten"}),
    )
    .unwrap();
    api.snapshot();
    for (caller, is_owner) in [(a, false), (b, true)] {
        api.caller = caller;
        for action in [
            "secretsmanager:GetSecretValue",
            "ecr:PutImage",
            "ecr:BatchGetImage",
            "ecs:RegisterTaskDefinition",
            "ecs:DescribeTaskDefinition",
            "ecs:DeregisterTaskDefinition",
            "scheduler:DeleteSchedule",
            "quorate:RunSchedule",
        ] {
            assert_eq!(api.allows(action, &names), is_owner, "{action}");
        }
        for (service, list) in [
            ("secretsmanager", "ListSecrets"),
            ("ecr", "DescribeRepositories"),
            ("ecs", "ListTaskDefinitions"),
            ("ecs", "ListTaskDefinitionFamilies"),
        ] {
            let listed = api.call_service(service, list, json!({})).unwrap();
            assert_eq!(listed.to_string().contains("shop"), is_owner, "{list}");
        }
        let listed = api.own_ok("DescribeSchedules", json!({}));
        assert_eq!(listed.to_string().contains("shop"), is_owner);
    }
}

#[test]
fn an_execution_role_gives_nothing_of_another_cluster() {
    let (mut api, [a, b]) = teams();
    create_secret_and_repositories(&mut api);
    for (cluster, caller) in [("b", b), ("a", a)] {
        api.caller = caller;
        let mut all = ["secret", "image", "seed"].map(|it| definition(&format!("{cluster}-{it}")));
        all[0]["containerDefinitions"][0]["secrets"] = json!([{"name": "S", "valueFrom": "shop"}]);
        all[1]["containerDefinitions"][0]["image"] = image("shop").into();
        let labels = json!({"quorate.seed": image("compose-files/shop")});
        all[2]["volumes"] = json!([{"name": "v", "dockerVolumeConfiguration": {"scope": "task", "labels": labels}}]);
        for one in all {
            let request = service(cluster, &one["family"]);
            api.ok("RegisterTaskDefinition", one);
            let denial = api.denial("CreateService", request);
            assert_eq!(denial.is_empty(), cluster == "b", "{denial}");
        }
    }
}

#[test]
fn no_pull_right_reads_uploaded_files() {
    let (mut api, [_, owner]) = teams();
    create_secret_and_repositories(&mut api);
    api.sign_in_with(
        "puller",
        json!({"Effect": "Allow", "Action": "ecr:*", "Resource": "*"}),
    );
    for caller in [api.caller.clone(), owner] {
        api.caller = caller;
        let cx = api.context(find("ecr", "BatchGetImage").unwrap());
        let allowed = [
            "ecr:BatchGetImage",
            "ecr:GetDownloadUrlForLayer",
            "ecr:DescribeImages",
        ]
        .map(|action| {
            access::check(
                &cx,
                need(cx.state, cx.arn_scope, action, "compose-files/shop"),
            )
            .is_ok()
        });
        assert_eq!(allowed, [false, false, true]);
    }
}

#[test]
fn naming_a_resource_before_it_exists_does_not_obtain_it() {
    let (mut api, [a, b]) = teams();
    api.instance(7, "a");
    api.caller = a;
    api.ok("RegisterTaskDefinition", definition("early"));
    api.ok(
        "RunTask",
        json!({"cluster": "a", "taskDefinition": "early"}),
    );
    let mut task = api.state.tasks().next().unwrap().clone();
    task.containers[0].image = image("shop");
    api.skip_ms(1000);
    api.caller = b;
    create_secret_and_repositories(&mut api);
    let roles = TaskRoles::of(&api.context(find("ecs", "RunTask").unwrap()));
    for refusal in [
        roles.check_secrets(&task, [&"shop".to_owned()]).err(),
        PullGrant::of_task(&roles, &task, "app").err(),
    ] {
        assert!(refusal.unwrap().message().contains("was created after"));
    }
}

#[test]
fn of_two_clusters_that_claim_a_family_only_the_first_wins() {
    let (mut api, callers) = teams();
    let row = find("ecs", "RegisterTaskDefinition").unwrap();
    let Write(register, _) = row.handler else {
        unreachable!()
    };
    let intents = callers.map(|caller| {
        api.caller = caller;
        let cx = api.context(row);
        let input = row
            .input(definition("shop").to_string().as_bytes())
            .unwrap();
        let intent = register(&cx, input.clone()).unwrap();
        quorate_services::launch::authorize(&cx, row, || Ok(input), intent)
            .unwrap()
            .into_intent()
    });
    let applied = intents.map(|intent| {
        api.request = api.mint.request();
        api.execute(intent).is_ok()
    });
    assert_eq!(applied, [true, false]);
}

#[test]
fn an_unowned_family_and_role_stay_with_their_users_until_they_are_assigned() {
    let (mut api, callers) = teams();
    let mut old = definition("old");
    old["taskRoleArn"] = "wide".into();
    api.become_administrator();
    api.caller.arn = "arn:aws:iam::000000000000:user/admin".to_owned();
    api.ok("RegisterTaskDefinition", old.clone());
    api.ok("CreateService", service("a", &old["family"]));
    for (kind, name, expected) in [
        ("role", "wide", [true, false]),
        ("family", "old", [false, false]),
        ("family", "old", [false, true]),
    ] {
        let request = json!({"cluster": "b", "kind": kind, "name": name});
        let allowed = callers.clone().map(|caller| {
            api.caller = caller;
            assert!(!api.allows("quorate:AssignOwner", &request));
            api.denial("RegisterTaskDefinition", old.clone()).is_empty()
        });
        assert_eq!(allowed, expected);
        api.become_administrator();
        api.own_ok("AssignOwner", request);
    }
    for kind in ["family", "secret", "unknown"] {
        api.own(
            "AssignOwner",
            json!({"cluster": "b", "kind": kind, "name": "missing"}),
        )
        .unwrap_err();
    }
}

#[test]
fn an_edited_preset_and_the_managed_ecs_policy_grant_only_their_text() {
    let (mut api, _) = teams();
    let caller = api.sign_in_as("ci", "deployer", None);
    api.become_administrator();
    let narrow = document(json!({"Effect": "Allow", "Action": "ecs:RunTask", "Resource": "*"}));
    api.iam(
        "PutUserPolicy",
        json!({"UserName": "ci", "PolicyName": "quorate-preset", "PolicyDocument": narrow}),
    );
    api.iam(
        "AttachUserPolicy",
        json!({"UserName": "ci", "PolicyArn": "arn:aws:iam::aws:policy/AmazonECS_FullAccess"}),
    );
    api.caller = caller;
    for action in [
        "ecr:BatchGetImage",
        "quorate:GetVolumePassword",
        "quorate:RestoreVolume",
        "quorate:RecoverVolume",
        "quorate:ConfigureVolumeBackups",
        "quorate:ReadVolumeRepository",
    ] {
        assert!(
            !api.allows(action, &json!({"repositoryName": "shop"})),
            "{action}"
        );
    }
}

#[test]
fn a_prefix_is_reserved_for_its_cluster_and_a_writer_learns_the_owner() {
    let (mut api, _) = teams();
    for (name, is_allowed) in [("a/x", false), ("b/x", true)] {
        let secret = api.call_service(
            "secretsmanager",
            "CreateSecret",
            json!({"Name": name, "SecretString": "x"}),
        );
        let repository =
            api.call_service("ecr", "CreateRepository", json!({"repositoryName": name}));
        assert_eq!([secret.is_ok(), repository.is_ok()], [is_allowed; 2]);
    }
    api.become_administrator();
    let call =
        json!({"service": "ecr", "operation": "PutImage", "input": {"repositoryName": "b/x"}});
    assert_eq!(api.own_ok("DescribeAccess", call)["owner"], "b");
}

#[test]
fn an_unowned_execution_role_gives_only_what_the_cluster_already_uses() {
    let mut all = ["secret", "image"].map(definition);
    all[0]["containerDefinitions"][0]["secrets"] = json!([{"name": "S", "valueFrom": "shop"}]);
    all[1]["containerDefinitions"][0]["image"] = image("shop").into();
    for one in all {
        for (action, grant) in [
            ("CreateService", service("a", &one["family"])),
            (
                "AssignOwner",
                json!({"cluster": "a", "kind": "role", "name": "wide"}),
            ),
        ] {
            let (mut api, [a, _]) = teams();
            api.become_administrator();
            create_secret_and_repositories(&mut api);
            api.ok("RegisterTaskDefinition", one.clone());
            let run = json!({"cluster": "a", "taskDefinition": one["family"]});
            api.caller = a.clone();
            assert!(!api.allows("ecs:RunTask", &run));
            assert!(!api.allows("ecs:RegisterTaskDefinition", &one));
            api.become_administrator();
            if action == "AssignOwner" {
                api.own_ok(action, grant);
            } else {
                api.ok(action, grant);
            }
            api.caller = a;
            assert!(api.allows("ecs:RunTask", &run));
        }
    }
}

#[test]
fn a_team_cannot_name_a_role_that_does_not_exist() {
    let (mut api, _) = teams();
    api.instance(7, "b");
    api.ok("RegisterTaskDefinition", definition("job"));
    for member in ["taskRoleArn", "executionRoleArn"] {
        let mut early = definition("early");
        early[member] = "later".into();
        let run = json!({"cluster": "b", "taskDefinition": "job", "overrides": {member: "later"}});
        assert!(
            api.denial("RegisterTaskDefinition", early)
                .contains("does not exist")
        );
        assert!(api.denial("RunTask", run).contains("does not exist"));
    }
}

#[test]
fn a_team_scales_only_its_own_services() {
    let (api, _) = teams();
    for (id, is_own) in [("service/a/web", false), ("service/b/web", true)] {
        for name in [
            "RegisterScalableTarget",
            "DeregisterScalableTarget",
            "PutScalingPolicy",
            "DescribeScalingActivities",
        ] {
            let action = format!("application-autoscaling:{name}");
            assert_eq!(api.allows(&action, &json!({"ResourceId": id})), is_own);
        }
        let list = json!({"ResourceId": "service/b/web", "ResourceIds": ["service/b/db", id]});
        assert_eq!(
            api.allows("application-autoscaling:DescribeScalableTargets", &list),
            is_own
        );
    }
}

#[test]
fn a_team_reads_its_own_scheduler_role_and_not_the_default_role() {
    let (api, _) = teams();
    let names = [admin::scheduler_role("b"), "quorate-scheduler".to_owned()];
    assert_eq!(
        names.map(|it| api.allows("iam:GetRole", &json!({"RoleName": it}))),
        [true, false]
    );
}
