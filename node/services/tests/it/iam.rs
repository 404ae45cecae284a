//! Every operation of IAM, with its response checked against the model.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::TestApi;
use super::authorization::document;

const POLICY: &str = "arn:aws:iam::000000000000:policy/team/look";

fn allow(action: &str) -> String {
    document(json!({"Effect": "Allow", "Action": action, "Resource": "*"}))
}

#[test]
fn every_operation_takes_part_in_the_life_of_users_groups_roles_and_policies() {
    let (mut api, mut called) = (TestApi::new(), BTreeSet::new());
    api.own_ok("CreateAccessKey", json!({"userName": "admin"}));
    let trust = document(
        json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}}),
    );
    let mut members = json!({
        "InstanceProfileName": "p", "UserName": "ada", "GroupName": "team", "RoleName": "app", "PolicyName": "look", "PolicyArn": POLICY, "Path": "/team/", "Description": "text",
        "PolicyDocument": allow("ecs:List*"), "AssumeRolePolicyDocument": trust, "Tags": [{"Key": "a", "Value": "b"}], "TagKeys": ["a"], "VersionId": "v2",
        "Url": "https://sso.test", "OpenIDConnectProviderArn": "arn:aws:iam::000000000000:oidc-provider/sso.test", "ClientID": "web", "ThumbprintList": ["a".repeat(40)],
        "Status": "Inactive", "ActionNames": ["ecs:ListTasks"], "PolicySourceArn": "arn:aws:iam::000000000000:user/team/ada", "PolicyInputList": [allow("iam:*")],
    });
    // Each line has an operation, a JSON pointer into its response, and the expected value. A line with * runs for users, groups
    // and roles. A line with + runs for users and roles.
    let script = r#"
        CreatePolicy /Policy/DefaultVersionId "v1"
        Create* /*/Path "/team/"
        Get* /*/Path "/team/"
        List*s /*s/0/Path "/team/"
        Untag+
        List+Tags /Tags []
        Tag+
        List+Tags /Tags/0/Value "b"
        Put*Policy
        Get*Policy /PolicyName "look"
        List*Policies /PolicyNames ["look"]
        Delete* !DeleteConflict
        Attach*Policy
        ListAttached*Policies /AttachedPolicies/0/PolicyName "look"
        GetPolicy /Policy/AttachmentCount 3
        ListPolicies /Policies/0/IsAttachable true
        ListEntitiesForPolicy /PolicyRoles/0/RoleName "app"
        DeletePolicy !DeleteConflict
        CreatePolicyVersion /PolicyVersion/VersionId "v2"
        SetDefaultPolicyVersion
        GetPolicyVersion /PolicyVersion/IsDefaultVersion true
        DeletePolicyVersion !DeleteConflict
        ListPolicyVersions /Versions/1/VersionId "v1"
        UntagPolicy
        TagPolicy
        ListPolicyTags /Tags/0/Key "a"
        AddUserToGroup
        GetGroup /Users/0/UserName "ada"
        ListGroupsForUser /Groups/0/GroupName "team"
        SimulatePrincipalPolicy /EvaluationResults/0/EvalDecision "allowed"
        SimulateCustomPolicy /EvaluationResults/0/EvalDecision "implicitDeny"
        UpdateRole
        UpdateRoleDescription /Role/Description "text"
        UpdateAssumeRolePolicy !MalformedPolicyDocument
        CreateInstanceProfile
        AddRoleToInstanceProfile
        GetInstanceProfile /InstanceProfile/Roles/0/RoleName "app"
        UntagInstanceProfile
        ListInstanceProfileTags /Tags []
        TagInstanceProfile
        DeleteInstanceProfile !DeleteConflict
        RemoveRoleFromInstanceProfile
        ListInstanceProfilesForRole /InstanceProfiles []
        DeleteInstanceProfile
        ListInstanceProfiles /InstanceProfiles []
        CreateAccessKey /AccessKey/Status "Active"
        UpdateAccessKey
        ListAccessKeys /AccessKeyMetadata/0/Status "Inactive"
        DeleteAccessKey
        RemoveUserFromGroup
        Create* !EntityAlreadyExists
        Detach*Policy
        Delete*Policy
        SimulatePrincipalPolicy /EvaluationResults/0/EvalDecision "implicitDeny"
        Delete*
        Get* !NoSuchEntity
        CreateOpenIDConnectProvider
        AddClientIDToOpenIDConnectProvider
        UpdateOpenIDConnectProviderThumbprint
        GetOpenIDConnectProvider /ClientIDList ["web"]
        RemoveClientIDFromOpenIDConnectProvider
        GetOpenIDConnectProvider /ClientIDList []
        UntagOpenIDConnectProvider
        ListOpenIDConnectProviderTags /Tags []
        TagOpenIDConnectProvider
        ListOpenIDConnectProviderTags /Tags/0/Value "b"
        DeleteOpenIDConnectProvider
        ListOpenIDConnectProviders /OpenIDConnectProviderList []"#;
    let model: Value = serde_json::from_str(include_str!(
        "../../../services/identity/src/iam/model.json"
    ))
    .unwrap();
    for line in script.lines().skip(1) {
        let kinds: &[&str] = if line.contains('*') {
            &["User", "Group", "Role"]
        } else if line.contains('+') {
            &["User", "Role"]
        } else {
            &[""]
        };
        for line in kinds.iter().map(|kind| line.replace(['*', '+'], kind)) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let shape = &model["shapes"][model["operations"][words[0]]["input"].as_str().unwrap()]
                ["members"];
            let input = members
                .as_object()
                .unwrap()
                .iter()
                .filter(|(name, _)| shape.get(name).is_some());
            let result = api.call_service(
                "iam",
                words[0],
                Value::Object(
                    input
                        .map(|(name, value)| (name.clone(), value.clone()))
                        .collect(),
                ),
            );
            called.insert(words[0].to_owned());
            match (&words[1..], result) {
                ([], Ok(_)) => {}
                ([kind], Err(refused)) if refused.to_string().contains(&kind[1..]) => {}
                ([pointer, expected], Ok(response))
                    if response.pointer(pointer) == Some(&expected.parse().unwrap()) =>
                {
                    response
                        .pointer("/AccessKey/AccessKeyId")
                        .inspect(|id| members["AccessKeyId"] = (*id).clone());
                }
                (_, result) => panic!("{line}: {result:?}"),
            }
        }
    }
    let role = api.iam(
        "CreateServiceLinkedRole",
        json!({"AWSServiceName": "ecs.amazonaws.com"}),
    )["Role"]
        .take();
    assert_eq!(role["RoleName"], "AWSServiceRoleForECS");
    let deletion = api.iam(
        "DeleteServiceLinkedRole",
        json!({"RoleName": role["RoleName"]}),
    );
    assert_eq!(
        api.iam("GetServiceLinkedRoleDeletionStatus", deletion)["Status"],
        "SUCCEEDED"
    );
    called.extend(
        [
            "CreateServiceLinkedRole",
            "DeleteServiceLinkedRole",
            "GetServiceLinkedRoleDeletionStatus",
        ]
        .map(str::to_owned),
    );
    let all: BTreeSet<String> = quorate_services::Service::named("iam")
        .unwrap()
        .operations()
        .iter()
        .map(|row| row.name.to_owned())
        .collect();
    assert_eq!(called, all);
}

#[test]
fn a_policy_that_cannot_be_evaluated_is_refused_when_it_is_written() {
    let mut api = TestApi::new();
    api.iam("CreateUser", json!({"UserName": "ada"}));
    let unknown = document(
        json!({"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {"StringIs": {"a": "b"}}}),
    );
    for (text, cause) in [
        ("{".to_owned(), "malformed"),
        (unknown, "StringIs"),
        (allow(&format!("ecs:{}", "a".repeat(30_000))), ""),
    ] {
        for (operation, mut input) in [
            ("CreatePolicy", json!({})),
            ("PutUserPolicy", json!({"UserName": "ada"})),
        ] {
            (input["PolicyName"], input["PolicyDocument"]) = ("bad".into(), text.clone().into());
            let refused = api
                .call_service("iam", operation, input)
                .unwrap_err()
                .to_string();
            assert!(
                refused.contains(cause)
                    && (refused.contains("MalformedPolicyDocument")
                        || refused.contains("LimitExceeded")),
                "{refused:.300}"
            );
        }
    }
    assert_eq!(
        api.iam("ListUserPolicies", json!({"UserName": "ada"}))["PolicyNames"],
        json!([])
    );
}

#[test]
fn every_managed_policy_can_be_evaluated() {
    let mut api = TestApi::new();
    let (mut listed, mut input) = (Vec::new(), json!({"Scope": "AWS"}));
    while input.get("Marker") != Some(&Value::Null) {
        let page = api.iam("ListPolicies", input.clone());
        listed.extend(page["Policies"].as_array().unwrap().clone());
        input["Marker"] = page["Marker"].clone();
    }
    assert!(
        listed.iter().any(|it| it["Arn"]
            == "arn:aws:iam::aws:policy/service-role/AmazonECSTaskExecutionRolePolicy")
    );
    for policy in &listed {
        let text = quorate_services::identity::rows::default_document(
            &api.state,
            &api.arn_scope,
            policy["Arn"].as_str().unwrap(),
        )
        .unwrap();
        quorate_services::iam::documents::parse_policy(
            &text,
            quorate_aws::policy::PolicyKind::Identity,
        )
        .unwrap();
    }
}
