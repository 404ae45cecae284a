//! The quotas, and their page.

#![allow(clippy::unwrap_used)]

use std::fmt::Write as _;

use super::TestApi;
use super::*;
use quorate_services::quotas::QUOTAS;

const INTRODUCTION: &str = "# Quotas

<!-- Generated from the code by: UPDATE_OPERATIONS=1 tests/run -E 'test(quotas)' -->

A quota limits how many resources of one kind the control plane stores. A call that would exceed a quota fails with the limit error of its AWS service.
Concurrent calls can exceed a quota by a few resources. Lowering a quota removes nothing.

Once there are several ECS clusters, a cluster can [own](iam.md#owners) another resource of a kind only while it owns fewer than are free.
One cluster can therefore use half of such a quota. That includes services, tasks, and the size of images and volume backups.
A service can start tasks beyond its cluster's share, but those tasks do not count against other clusters.
A layer that several clusters use counts for the cluster that stored it first. The rule does not limit what an administrator creates without an owner.

Limits within a single resource, such as the number of rules of a listener, are fixed. The page of each feature lists those limits.

```sh
quorate quota ls                         # also shows the current usage
quorate quota set events:rule 1000
quorate quota reset events:rule
```

| Quota | Default | Counts |
| --- | ---: | --- |
";

#[test]
fn the_page_of_quotas_is_true() {
    let mut page = INTRODUCTION.to_owned();
    for (name, default, counts) in QUOTAS {
        writeln!(page, "| `{name}` | {default} | {counts} |").unwrap();
    }
    let path =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/quotas.md");
    if std::env::var_os("UPDATE_OPERATIONS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|kept| kept == page),
        "UPDATE_OPERATIONS=1 writes docs/reference/quotas.md"
    );
}

#[test]
fn a_call_is_refused_at_its_quota_and_works_once_that_is_raised() {
    let service = |name: &str, count: u64| json!({"serviceName": name, "taskDefinition": "web", "desiredCount": count});
    let definition = json!({"family": "job", "containerDefinitions": [{"name": "a", "image": "a", "memory": 8}]});
    #[rustfmt::skip]
    let cases = [
        ("ecs:cluster", "ecs", "CreateCluster", json!({"clusterName": "a"}), "ClientException"),
        ("ecs:task-definition", "ecs", "RegisterTaskDefinition", definition, "ClientException"),
        ("ecs:task", "ecs", "RunTask", json!({"taskDefinition": "web"}), "ClientException"),
        ("ecs:service", "ecs", "CreateService", service("a", 3), "ClientException"),
        ("ecs:desired-count", "ecs", "UpdateService", json!({"service": "a", "desiredCount": 4}), "ClientException"),
        ("ecs:account-setting", "ecs", "PutAccountSettingDefault", json!({"name": "containerInsights", "value": "enabled"}), "ClientException"),
        ("secretsmanager:secret", "secretsmanager", "CreateSecret", json!({"Name": "a"}), "LimitExceededException"),
        ("ssm:parameter", "ssm", "PutParameter", json!({"Name": "a", "Value": "a", "Type": "String"}), "ParameterLimitExceeded"),
        ("ec2:vpc", "ec2", "CreateVpc", json!({"CidrBlock": "10.1.0.0/16"}), "ResourceLimitExceeded"),
        ("iam:user", "iam", "CreateUser", json!({"UserName": "a"}), "LimitExceededException"),
        ("scheduler:schedule-group", "scheduler", "CreateScheduleGroup", json!({"Name": "a"}), "ServiceQuotaExceededException"),
    ];
    let mut api = TestApi::with_room();
    let used = |api: &mut TestApi, name: &str| {
        let all = api.own_ok("DescribeQuotas", json!({}));
        all["quotas"]
            .as_array()
            .unwrap()
            .iter()
            .find(|one| one["name"] == name)
            .unwrap()["used"]
            .as_u64()
            .unwrap()
    };
    for (name, service, operation, input, error) in cases {
        let before = used(&mut api, name);
        api.own_ok("SetQuota", json!({"name": name, "value": before}));
        let refusal = api
            .call_service(service, operation, input.clone())
            .unwrap_err();
        assert_eq!(refusal.kind().name(), error, "{name}: {refusal}");
        api.own_ok("SetQuota", json!({"name": name, "value": before + 1}));
        api.call_service(service, operation, input).unwrap();
        assert_eq!(used(&mut api, name), before + 1, "{name}");
    }
    api.own_ok("SetQuota", json!({"name": "ecs:desired-count", "value": 1}));
    api.ok("UpdateService", json!({"service": "a", "desiredCount": 3}));
    api.own_ok("SetQuota", json!({"name": "ecs:desired-count"}));
    api.ok(
        "UpdateService",
        json!({"service": "a", "desiredCount": 100_000}),
    );
    assert!(
        api.call(
            "UpdateService",
            json!({"service": "a", "desiredCount": 1_000_000})
        )
        .is_err()
    );
    assert!(
        api.own("SetQuota", json!({"name": "ecs:clusters", "value": 1}))
            .is_err()
    );
}

#[test]
fn a_team_that_has_used_its_share_leaves_room_for_another() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "other"}));
    api.own_ok(
        "SetQuota",
        json!({"name": "quorate:cluster-mib", "value": 1}),
    );
    api.own_ok(
        "SetQuota",
        json!({"name": "secretsmanager:secret", "value": 8}),
    );
    let accepted = |api: &mut TestApi, service, operation, input: &dyn Fn(usize) -> Value| {
        let refusals = (0..100).map(|n| api.call_service(service, operation, input(n)).err());
        let (count, refusal) = refusals.enumerate().find(|(_, it)| it.is_some()).unwrap();
        assert!(refusal.unwrap().message().contains("quorate quota set"));
        count
    };
    for (team, secrets) in [("default", 4), ("other", 2)] {
        api.sign_in_as(team, "cluster", Some(team));
        let secret = |n| json!({"Name": format!("{team}/{n}")});
        assert_eq!(
            accepted(&mut api, "secretsmanager", "CreateSecret", &secret),
            secrets
        );
        let container =
            json!({"name": "a", "image": "a", "memory": 8, "command": ["x".repeat(60_000)]});
        let revision =
            |_| json!({"family": format!("of-{team}"), "containerDefinitions": [container]});
        assert_eq!(
            accepted(&mut api, "ecs", "RegisterTaskDefinition", &revision),
            16
        );
    }
}

#[test]
fn a_team_cannot_fill_the_blob_store_or_the_quota_of_tasks() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "other"}));
    api.own_ok("SetQuota", json!({"name": "quorate:blob-mib", "value": 1}));
    api.own_ok("SetQuota", json!({"name": "ecs:task", "value": 4}));
    for (team, images) in [("other", 3), ("default", 2)] {
        api.sign_in_as(team, "cluster", Some(team));
        let repository = format!("{team}/web");
        api.call_service(
            "ecr",
            "CreateRepository",
            json!({"repositoryName": repository}),
        )
        .unwrap();
        let mut pushes = (0..10).map(|n| {
            let content = format!("{team}{n}{}", "x".repeat(135_000));
            images::push_to(&mut api, &repository, "", &content)
        });
        let refusal = pushes
            .position(|it| it.is_err_and(|it| it.message().contains("kept for other clusters")));
        assert_eq!(refusal, Some(images));
    }
    let container = json!({"name": "a", "image": "a", "memory": 8});
    api.ok(
        "RegisterTaskDefinition",
        json!({"family": "job", "containerDefinitions": [container]}),
    );
    let mut runs =
        (0..4).map(|_| api.call_service("ecs", "RunTask", json!({"taskDefinition": "job"})));
    assert_eq!(runs.position(|it| it.is_err()), Some(2));
}
