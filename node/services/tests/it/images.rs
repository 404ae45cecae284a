//! Images: lifecycle policies, deletion, collection, and who may launch them.

use quorate_controllers::images::Images;
use quorate_controllers::{Controller as _, Observations};
use quorate_resources::blobs::{Blob, Digest};
use quorate_services::ecr::manifest::{Manifest, OCI_MANIFEST};
use quorate_services::ecr::push::{Push, add_layer};
use quorate_services::records::Changes;
use sha2::{Digest as _, Sha256};

use super::*;

const WEB: &str = "000000000000.dkr.ecr.us-east-1.amazonaws.com/web";
const HOUR_MS: u64 = 3_600_000;

fn ecr(api: &mut TestApi, operation: &str, mut input: Value) -> Result<Value, Exception> {
    input["repositoryName"] = "web".into();
    api.call_service("ecr", operation, input)
}

fn with_repository() -> TestApi {
    let mut api = TestApi::with_room();
    ecr(&mut api, "CreateRepository", json!({})).unwrap();
    api
}

fn stored(bytes: &str) -> (Digest, Blob) {
    (
        Digest::from_hash(&Sha256::digest(bytes)),
        Blob {
            size: bytes.len() as u64,
            object: Some("name".into()),
            ..Blob::default()
        },
    )
}

fn change(
    api: &mut TestApi,
    decide: impl FnOnce(&Context<'_>, &mut Changes) -> Result<(), Exception>,
) -> Result<(), Exception> {
    let mut changes = Changes::default();
    decide(&api.context(find("ecr", "PutImage")?), &mut changes)?;
    api.apply(changes.into_command()).unwrap();
    Ok(())
}

/// Returns the manifest's descriptor.
fn put(api: &mut TestApi, tag: &str, manifest: Value) -> Result<Value, Exception> {
    put_in(api, "web", tag, manifest)
}

fn put_in(
    api: &mut TestApi,
    repository: &str,
    tag: &str,
    mut manifest: Value,
) -> Result<Value, Exception> {
    manifest["schemaVersion"] = 2.into();
    let text = manifest.to_string();
    let ((digest, blob), tag) = (
        stored(&text),
        Some(tag.to_owned()).filter(|it| !it.is_empty()),
    );
    let push = Push {
        repository: repository.into(),
        tag,
        digest,
        manifest: Manifest::parse(text.as_bytes(), None)?,
        bytes: text.into(),
    };
    change(api, |cx, changes| push.record(cx, &blob, None, changes))?;
    Ok(json!({"mediaType": OCI_MANIFEST, "digest": push.digest, "size": blob.size}))
}

fn push(api: &mut TestApi, tag: &str, content: &str) -> Result<Value, Exception> {
    push_to(api, "web", tag, content)
}

pub(super) fn push_to(
    api: &mut TestApi,
    repository: &str,
    tag: &str,
    content: &str,
) -> Result<Value, Exception> {
    let (digest, blob) = stored(content);
    change(api, |cx, changes| {
        add_layer(cx, repository, &digest, Some(&blob), changes)
    })?;
    put_in(
        api,
        repository,
        tag,
        json!({"config": {"digest": digest, "size": blob.size}}),
    )
}

fn decide_once(api: &TestApi) -> Vec<Command> {
    step(api).commands
}

fn step(api: &TestApi) -> quorate_controllers::ControllerStep {
    step_of(&mut Images::default(), api)
}

fn step_of(controller: &mut Images, api: &TestApi) -> quorate_controllers::ControllerStep {
    controller.reconcile(
        &api.context(find("ecr", "PutImage").unwrap()),
        Observations::default(),
        &mut IdGenerator::new([1; 32]),
    )
}

/// Runs the controller until it has nothing left to do. Returns the remaining tags, with `-` for an untagged image.
fn remaining(api: &mut TestApi) -> String {
    while let Some(command) = decide_once(api).pop() {
        api.apply(command).unwrap();
    }
    let listed = ecr(api, "ListImages", json!({})).unwrap();
    let mut tags: Vec<_> = listed["imageIds"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["imageTag"].as_str().unwrap_or("-"))
        .collect();
    tags.sort_unstable();
    tags.join(" ")
}

/// Each rule keeps one image, unless its selection says otherwise.
fn policy(selections: &[Value]) -> Value {
    let rules = selections.iter().zip(1..).map(|(given, priority)| {
        let mut selection =
            json!({"tagStatus": "tagged", "countType": "imageCountMoreThan", "countNumber": 1});
        selection
            .as_object_mut()
            .unwrap()
            .extend(given.as_object().unwrap().clone());
        json!({"rulePriority": priority, "selection": selection, "action": {"type": "expire"}})
    });
    json!({"lifecyclePolicyText": json!({"rules": Value::from_iter(rules)}).to_string()})
}

fn register(api: &mut TestApi, tag: &str) {
    api.register(&json!({"family": tag, "containerDefinitions": [{"name": "web", "image": format!("{WEB}:{tag}"), "memory": 8}]}));
}

#[test]
fn the_first_rule_that_matches_decides_and_later_ones_still_count() {
    let mut api = with_repository();
    for (tag, content) in [
        ("prod-1", "a"),
        ("beta-1", "a"),
        ("prod-2", "b"),
        ("beta-2", "b"),
        ("beta-3", "c"),
        ("beta-4", "d"),
        ("other", "e"),
    ] {
        push(&mut api, tag, content).unwrap();
    }
    api.skip_ms(HOUR_MS);
    let rules = policy(&[
        json!({"tagPrefixList": ["prod"]}),
        json!({"tagPatternList": ["b*-*"]}),
    ]);
    ecr(&mut api, "StartLifecyclePolicyPreview", rules.clone()).unwrap();
    assert_eq!(
        ecr(&mut api, "GetLifecyclePolicyPreview", json!({})).unwrap()["summary"]["expiringImageTotalCount"],
        2
    );
    assert_eq!(remaining(&mut api).split(' ').count(), 7);
    ecr(&mut api, "PutLifecyclePolicy", rules).unwrap();
    let mut audited: Vec<_> = step(&api)
        .attempts
        .iter()
        .map(|it| it.resources[1].split('@').next().unwrap().to_owned())
        .collect();
    audited.sort();
    assert_eq!(audited, ["beta-1,prod-1", "beta-3"]);
    assert_eq!(remaining(&mut api), "beta-2 beta-4 other prod-2");
    for wrong in [
        json!({}),
        json!({"tagStatus": "any", "countNumber": 0}),
        json!({"tagStatus": "any", "countType": "sinceImagePulled"}),
        json!({"tagStatus": "any", "tagPrefix": ["a"]}),
    ] {
        assert_eq!(
            ecr(&mut api, "PutLifecyclePolicy", policy(&[wrong]))
                .unwrap_err()
                .kind(),
            Refused::InvalidParameter
        );
    }
}

#[test]
fn an_image_that_gets_a_user_after_its_expiry_was_decided_stays() {
    let role = "arn:aws:iam::000000000000:role/timer";
    let target = |family| {
        json!({"Arn": "arn:aws:ecs:us-east-1:000000000000:cluster/default", "RoleArn": role,
        "EcsParameters": {"TaskDefinitionArn": format!("arn:aws:ecs:us-east-1:000000000000:task-definition/{family}")}})
    };
    let schedule = |family| json!({"Name": family, "ScheduleExpression": "rate(1 day)", "FlexibleTimeWindow": {"Mode": "OFF"}, "Target": target(family)});
    let revision = json!({"family": "new", "containerDefinitions": [{"name": "web", "image": format!("{WEB}:old"), "memory": 8}]});
    for (service, operation, input, left) in [
        ("ecs", "RunTask", json!({"taskDefinition": "new"}), "new"),
        (
            "ecs",
            "RunTask",
            json!({"taskDefinition": "old"}),
            "new old",
        ),
        (
            "ecs",
            "CreateService",
            json!({"serviceName": "web", "taskDefinition": "old", "desiredCount": 0}),
            "new old",
        ),
        ("ecs", "RegisterTaskDefinition", revision, "new old"),
        ("scheduler", "CreateSchedule", schedule("old"), "new old"),
    ] {
        let mut api = with_repository();
        for tag in ["old", "new"] {
            push(&mut api, tag, tag).unwrap();
            register(&mut api, tag);
        }
        let trust = json!({"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "scheduler.amazonaws.com"}}});
        api.call_service(
            "iam",
            "CreateRole",
            json!({"RoleName": "timer", "AssumeRolePolicyDocument": trust.to_string()}),
        )
        .unwrap();
        api.call_service("scheduler", "CreateSchedule", schedule("new"))
            .unwrap();
        api.skip_ms(HOUR_MS);
        ecr(
            &mut api,
            "PutLifecyclePolicy",
            policy(&[json!({"tagStatus": "any"})]),
        )
        .unwrap();
        let expiry = decide_once(&api).remove(0);
        api.call_service(service, operation, input).unwrap();
        assert_eq!(api.apply(expiry).is_ok(), left == "new", "{operation}");
        assert_eq!(remaining(&mut api), left, "{operation}");
    }
}

#[test]
fn no_rule_expires_what_a_task_a_service_its_rollback_or_a_schedule_uses() {
    let mut api = with_repository();
    for tag in ["first", "second", "third", "task", "nightly", "unused"] {
        let child = push(&mut api, "", tag).unwrap();
        put(&mut api, tag, json!({"manifests": [child]})).unwrap();
        register(&mut api, tag);
    }
    api.ok(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "first", "desiredCount": 0}),
    );
    for tag in ["second", "third", "third"] {
        api.wait(1000);
        api.ok(
            "UpdateService",
            json!({"service": "web", "taskDefinition": tag, "forceNewDeployment": true}),
        );
    }
    api.wait(1000);
    let deployment = api.state.services().next().unwrap().primary().unwrap().id;
    let digest = push(&mut api, "", "what the tag once meant").unwrap()["digest"]
        .as_str()
        .unwrap()
        .to_owned();
    api.apply(Command::PinImage {
        deployment,
        container: "web".into(),
        digest,
    })
    .unwrap();
    api.ok("RunTask", json!({"taskDefinition": "task"}));
    let trust = json!({"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "scheduler.amazonaws.com"}}});
    api.call_service(
        "iam",
        "CreateRole",
        json!({"RoleName": "timer", "AssumeRolePolicyDocument": trust.to_string()}),
    )
    .unwrap();
    let target = json!({"Arn": "arn:aws:ecs:us-east-1:000000000000:cluster/default", "RoleArn": "arn:aws:iam::000000000000:role/timer",
        "EcsParameters": {"TaskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/nightly"}});
    let schedule = json!({"Name": "nightly", "State": "DISABLED", "ScheduleExpression": "rate(1 day)", "FlexibleTimeWindow": {"Mode": "OFF"}, "Target": target});
    api.call_service("scheduler", "CreateSchedule", schedule)
        .unwrap();
    ecr(
        &mut api,
        "PutLifecyclePolicy",
        policy(&[
            json!({"tagStatus": "any", "countType": "sinceImagePushed", "countUnit": "days"}),
        ]),
    )
    .unwrap();
    assert!(remaining(&mut api).contains("unused"));
    api.skip_ms(25 * HOUR_MS);
    assert_eq!(remaining(&mut api), "- - - - - nightly second task third");
}

#[test]
fn an_image_goes_with_its_last_tag_unless_an_index_lists_it() {
    let mut api = with_repository();
    let child = push(&mut api, "a", "content").unwrap();
    put(&mut api, "all", json!({"manifests": [child]})).unwrap();
    let [by_digest, a, all] = [
        json!({"imageDigest": child["digest"]}),
        json!({"imageTag": "a"}),
        json!({"imageTag": "all"}),
    ];
    let refused = ecr(
        &mut api,
        "BatchDeleteImage",
        json!({"imageIds": [by_digest, a]}),
    )
    .unwrap();
    assert_eq!(
        refused["failures"][0]["failureCode"],
        "ImageReferencedByManifestList"
    );
    assert_eq!(remaining(&mut api), "- all");
    assert_eq!(
        ecr(&mut api, "DeleteRepository", json!({}))
            .unwrap_err()
            .kind()
            .name(),
        "RepositoryNotEmptyException"
    );
    ecr(
        &mut api,
        "BatchDeleteImage",
        json!({"imageIds": [by_digest, all]}),
    )
    .unwrap();
    assert_eq!(remaining(&mut api), "");

    // The collection was decided before this push, and is applied after it.
    api.skip_ms(2 * HOUR_MS);
    let stale = decide_once(&api);
    put(
        &mut api,
        "again",
        json!({"config": {"digest": stored("content").0, "size": 7}}),
    )
    .unwrap();
    assert_eq!(
        stale
            .into_iter()
            .filter(|it| api.apply(it.clone()).is_err())
            .count(),
        2
    );
    assert_eq!(remaining(&mut api), "again");
    assert_eq!(api.own_ok("DescribeImageStore", json!({}))["blobCount"], 2);
    api.snapshot();
}

#[test]
fn an_idle_collector_notices_a_deletion_and_the_end_of_a_grace_period() {
    let mut api = with_repository();
    let mut controller = Images::default();
    let mut blobs_left = |api: &mut TestApi| {
        while let Some(command) = step_of(&mut controller, api).commands.pop() {
            api.apply(command).unwrap();
        }
        api.own_ok("DescribeImageStore", json!({}))["blobCount"].clone()
    };
    push(&mut api, "a", "content").unwrap();
    assert_eq!(blobs_left(&mut api), 2);
    let ids = json!({"imageIds": [{"imageTag": "a"}]});
    ecr(&mut api, "BatchDeleteImage", ids).unwrap();
    assert_ne!(blobs_left(&mut api), 0);
    api.skip_ms(2 * HOUR_MS);
    assert_eq!(blobs_left(&mut api), 0);
}

#[test]
fn an_exclusion_inverts_the_mutability_of_its_tags() {
    for (mode, movable) in [
        ("IMMUTABLE_WITH_EXCLUSION", "latest"),
        ("MUTABLE_WITH_EXCLUSION", "v1"),
    ] {
        let mut api = with_repository();
        ecr(&mut api, "PutImageTagMutability", json!({"imageTagMutability": mode, "imageTagMutabilityExclusionFilters": [{"filterType": "WILDCARD", "filter": "lat*"}]})).unwrap();
        for tag in ["latest", "v1"] {
            assert_eq!(
                ["a", "a", "b"].map(|content| push(&mut api, tag, content).is_ok()),
                [true, true, tag == movable]
            );
        }
    }
}

#[test]
fn without_an_execution_role_the_launcher_must_be_allowed_to_pull() {
    for (cluster, is_allowed) in [(None, true), (Some("default"), false)] {
        let mut api = with_repository();
        register(&mut api, "v1");
        api.own_ok(
            "CreateLimitedUser",
            json!({"userName": "dev", "access": "deployer", "cluster": cluster}),
        );
        (api.caller.access_key_id, api.caller.context) = Default::default();
        let denial = api.call("RunTask", json!({"taskDefinition": "v1"})).err();
        assert_eq!(
            denial.map(|it| it.message().contains("ecr:BatchGetImage")),
            (!is_allowed).then_some(true)
        );
    }
}

#[test]
fn a_role_cannot_trust_every_user_of_github() {
    let issuer = "token.actions.githubusercontent.com";
    for (claim, pattern, is_accepted) in [
        ("aud", "sts.amazonaws.com", false),
        ("sub", "*", false),
        ("sub", "repo:*", false),
        ("sub", "repo:*:environment:prod", false),
        ("ref", "refs/heads/main", false),
        ("sub", "repo:team/*", true),
        ("repository_owner_id", "7", true),
    ] {
        let statement = json!({"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {"Federated": format!("arn:aws:iam::000000000000:oidc-provider/{issuer}")},
            "Condition": {"StringLike": {format!("{issuer}:{claim}"): pattern}}});
        let role = json!({"RoleName": "deploy", "AssumeRolePolicyDocument": json!({"Statement": statement}).to_string()});
        assert_eq!(
            TestApi::new()
                .call_service("iam", "CreateRole", role)
                .is_ok(),
            is_accepted,
            "{claim} {pattern}"
        );
    }
}

#[test]
fn a_prefix_with_a_star_is_refused_before_a_rule_that_would_expire_its_images() {
    for (later, is_accepted) in [("any", false), ("untagged", true)] {
        let rules = policy(&[
            json!({"tagPrefixList": ["v*"]}),
            json!({"tagStatus": later}),
        ]);
        assert_eq!(
            ecr(&mut with_repository(), "PutLifecyclePolicy", rules).is_ok(),
            is_accepted
        );
    }
}

#[test]
fn a_service_without_its_image_needs_attention() {
    let mut api = with_repository();
    register(&mut api, "first");
    api.ok(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "first", "desiredCount": 0}),
    );
    assert!(api.attention().concat().contains("Not found"));
    push(&mut api, "first", "content").unwrap();
    assert!(!api.attention().concat().contains("Not found"));
}

#[test]
fn sign_in_maps_only_to_a_role_that_keeps_other_users_out() {
    for (provider, claim, is_accepted) in [
        ("sso.test", "groups", true),
        ("sso.test", "aud", false),
        ("other.test", "groups", false),
    ] {
        let mut api = TestApi::new();
        api.iam(
            "CreateOpenIDConnectProvider",
            json!({"Url": "https://sso.test", "ClientIDList": ["web"]}),
        );
        let statement = json!({"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {"Federated": format!("arn:aws:iam::000000000000:oidc-provider/{provider}")},
            "Condition": {"ForAnyValue:StringEquals": {format!("{provider}:{claim}"): "web"}}});
        api.iam("CreateRole", json!({"RoleName": "admin", "AssumeRolePolicyDocument": json!({"Statement": statement}).to_string()}));
        let settings = json!({"provider": "https://sso.test", "signIn": {"clientId": "web", "scopes": "openid", "claim": "groups", "roles": [["web", "admin"]]}});
        assert_eq!(
            api.own("ConfigureIdentityProvider", settings).is_ok(),
            is_accepted,
            "{provider} {claim}"
        );
    }
}

#[test]
fn the_summaries_have_only_repositories_that_the_caller_may_describe() {
    let mut api = with_repository();
    let count = |api: &mut TestApi| {
        api.own_ok("ListRepositorySummaries", json!({}))["repositories"]
            .as_array()
            .map_or(0, Vec::len)
    };
    assert_eq!(count(&mut api), 1);
    api.sign_in_with("ada", json!([{"Effect": "Allow", "Action": "ecr:*", "Resource": "arn:aws:ecr:*:*:repository/other"}]));
    assert_eq!(count(&mut api), 0);
}

#[test]
fn a_page_can_end_between_the_tags_of_one_image() {
    let mut api = with_repository();
    for number in 0..7 {
        push(&mut api, &format!("t{number}"), &format!("{}", number / 3)).unwrap();
    }
    pages::check(
        &mut api,
        "ecr ListImages imageIds maxResults nextToken",
        json!({"repositoryName": "web"}),
    );
}
