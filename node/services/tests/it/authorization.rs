//! Tests that IAM policies decide who may call each operation.
#![allow(clippy::unwrap_used)]

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_aws::sigv4::CallContext;
use quorate_core::state::TaskStatus;
use serde_json::{Value, json};

use super::TestApi;
use quorate_services::Service;

const ECS: &str = "arn:aws:ecs:us-east-1:000000000000";

impl TestApi {
    pub(crate) fn iam(&mut self, operation: &str, input: Value) -> Value {
        self.call_service("iam", operation, input).unwrap()
    }

    /// Calls are made with a new key of this user from now on. Returns the key's id.
    pub(crate) fn sign_in(&mut self, user: &str) -> String {
        self.caller.context = CallContext::internal();
        let key = self.own_ok("CreateAccessKey", json!({"userName": user}));
        self.caller.access_key_id = key["accessKey"]["accessKeyId"].as_str().unwrap().to_owned();
        self.caller.arn = format!("arn:aws:iam::000000000000:user/{user}");
        self.caller.context = CallContext::default();
        self.caller.access_key_id.clone()
    }

    /// Creates a user with these policy statements, and signs in as that user.
    pub(crate) fn sign_in_with(&mut self, user: &str, statements: Value) {
        self.caller.context = CallContext::internal();
        self.iam("CreateUser", json!({"UserName": user}));
        self.iam(
            "PutUserPolicy",
            json!({"UserName": user, "PolicyName": "own", "PolicyDocument": document(statements)}),
        );
        self.sign_in(user);
    }
}

pub(crate) fn document(statements: Value) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

fn denial(result: Result<Value, Exception>) -> String {
    let exception = result.unwrap_err();
    assert_eq!(exception.kind(), Kind::AccessDenied, "{exception}");
    exception.message().to_owned()
}

fn definition(more: Value, container: Value) -> Value {
    let mut definition = json!({"family": "job", "containerDefinitions": [{"name": "main", "image": "app", "memory": 16}]});
    definition
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().cloned().unwrap());
    definition["containerDefinitions"][0]
        .as_object_mut()
        .unwrap()
        .extend(container.as_object().cloned().unwrap());
    definition
}

#[test]
fn a_user_without_policies_can_only_identify_itself_and_sign_in() {
    let mut api = TestApi::with_room();
    api.iam("CreateUser", json!({"UserName": "nobody"}));
    api.sign_in("nobody");
    // A call with an empty list must still need a permission.
    let lists = json!({"tasks": [], "services": [], "clusters": [], "containerInstances": [], "attributes": [], "Names": [], "SecretIdList": []});
    for input in [json!({}), lists] {
        let input = |name| Input::parse(None, name, input.to_string().as_bytes()).unwrap();
        let allowed = Service::all().flat_map(Service::operations).filter(|row| {
            quorate_services::access::authorize(&api.context(row), row, &input(row.name))
                .denial
                .is_none()
        });
        assert_eq!(
            allowed.map(|row| row.name).collect::<Vec<_>>(),
            [
                "FollowSubscriptionLink",
                "ListRepositorySummaries",
                "CreateConsoleLink",
                "SignOut",
                "RevokeConsoleToken",
                "DescribeAccess",
                "DescribeHistory",
                "GetCallerIdentity"
            ]
        );
    }
}

#[test]
fn a_denial_names_the_action_the_resource_and_the_statement() {
    let mut api = TestApi::new();
    api.ok(
        "CreateCluster",
        json!({"clusterName": "prod", "tags": [{"key": "frozen", "value": "true"}]}),
    );
    api.sign_in_with("ada", json!([
        {"Effect": "Allow", "Action": "ecs:*Cluster", "Resource": "*"},
        {"Sid": "Frozen", "Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {"StringEquals": {"aws:ResourceTag/frozen": "true"}}},
    ]));
    api.ok("UpdateCluster", json!({"cluster": "default"}));
    let text = denial(api.call("DeleteCluster", json!({"cluster": "prod"})));
    let start = format!(
        "User: arn:aws:iam::000000000000:user/ada is not authorized to perform: ecs:DeleteCluster on resource: {ECS}:cluster/prod with an explicit deny"
    );
    assert!(
        text.starts_with(&start) && text.contains("Frozen") && text.ends_with("own of user ada"),
        "{text}"
    );
    assert!(
        denial(api.call("ListClusters", json!({})))
            .ends_with("no identity-based policy allows the ecs:ListClusters action")
    );
}

#[test]
fn the_condition_keys_of_ecs_limit_a_launch() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "other"}));
    api.ok("RegisterTaskDefinition", definition(json!({}), json!({})));
    for name in ["mine", "theirs"] {
        api.ok(
            "CreateService",
            json!({"serviceName": name, "taskDefinition": "job", "desiredCount": 0}),
        );
    }
    api.sign_in_with("ada", json!([
        {"Effect": "Allow", "Action": "ecs:RunTask", "Resource": format!("{ECS}:task-definition/job:*"), "Condition": {"ArnEquals": {"ecs:cluster": format!("{ECS}:cluster/default")}}},
        {"Effect": "Allow", "Action": "ecs:UpdateService", "Resource": "*", "Condition": {
            "ArnLike": {"ecs:service": format!("{ECS}:service/*/mine"), "ecs:task-definition": format!("{ECS}:task-definition/job:*")}}},
    ]));
    api.ok("RunTask", json!({"taskDefinition": "job"}));
    api.ok(
        "UpdateService",
        json!({"service": "mine", "taskDefinition": "job"}),
    );
    for (operation, input) in [
        (
            "RunTask",
            json!({"taskDefinition": "job", "cluster": "other"}),
        ),
        ("RunTask", json!({"taskDefinition": "web"})),
        (
            "RunTask",
            json!({"taskDefinition": "job", "overrides": {"taskRoleArn": "admin"}}),
        ),
        (
            "UpdateService",
            json!({"service": "theirs", "taskDefinition": "job"}),
        ),
        (
            "UpdateService",
            json!({"service": "mine", "taskDefinition": "web"}),
        ),
    ] {
        denial(api.call(operation, input));
    }
}

#[test]
fn a_deployer_gets_no_access_to_a_host_and_no_secret_without_an_execution_role() {
    let mut api = TestApi::with_room();
    let forbidden = [
        definition(json!({}), json!({"privileged": true})),
        definition(
            json!({}),
            json!({"linuxParameters": {"capabilities": {"add": ["SYS_ADMIN"]}}}),
        ),
        definition(
            json!({}),
            json!({"linuxParameters": {"devices": [{"hostPath": "/dev/sda"}]}}),
        ),
        definition(
            json!({"volumes": [{"name": "root", "host": {"sourcePath": "/"}}]}),
            json!({}),
        ),
        definition(
            json!({"volumes": [{"name": "root", "dockerVolumeConfiguration": {"driverOpts": {"o": "bind", "device": "/"}}}]}),
            json!({}),
        ),
        definition(json!({"pidMode": "host"}), json!({})),
        definition(json!({"ipcMode": "host"}), json!({})),
        definition(json!({"networkMode": "host"}), json!({})),
    ];
    api.ok("RegisterTaskDefinition", forbidden[0].clone());
    api.call_service(
        "secretsmanager",
        "CreateSecret",
        json!({"Name": "db", "SecretString": "value"}),
    )
    .unwrap();
    api.own_ok(
        "CreateLimitedUser",
        json!({"userName": "ci", "access": "deployer"}),
    );
    api.sign_in("ci");
    assert!(denial(api.call("RunTask", json!({"taskDefinition": "job"}))).contains("NoHostAccess"));
    for definition in forbidden {
        assert!(denial(api.call("RegisterTaskDefinition", definition)).contains("NoHostAccess"));
    }
    api.ok("RegisterTaskDefinition", definition(json!({}), json!({})));
    api.ok(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "job", "desiredCount": 1}),
    );
    api.ok(
        "RegisterTaskDefinition",
        definition(
            json!({"executionRoleArn": "missing"}),
            json!({"secrets": [{"name": "DB", "valueFrom": "db"}]}),
        ),
    );
    assert!(
        denial(api.call(
            "UpdateService",
            json!({"service": "web", "taskDefinition": "job"})
        ))
        .contains("secretsmanager:GetSecretValue")
    );
}

#[test]
fn no_change_removes_the_last_administrator() {
    let mut api = TestApi::new();
    let (user, policy) = (
        json!({"UserName": "ada"}),
        "arn:aws:iam::aws:policy/AdministratorAccess",
    );
    api.iam("CreateUser", user);
    api.iam("CreateGroup", json!({"GroupName": "admins"}));
    api.iam(
        "AttachGroupPolicy",
        json!({"GroupName": "admins", "PolicyArn": policy}),
    );
    api.iam(
        "AddUserToGroup",
        json!({"GroupName": "admins", "UserName": "ada"}),
    );
    let key = api.sign_in("ada");
    let deny = document(json!({"Effect": "Deny", "Action": "iam:*", "Resource": "*"}));
    let changes = [
        (
            "DetachGroupPolicy",
            json!({"GroupName": "admins", "PolicyArn": policy}),
        ),
        (
            "RemoveUserFromGroup",
            json!({"GroupName": "admins", "UserName": "ada"}),
        ),
        (
            "PutUserPolicy",
            json!({"UserName": "ada", "PolicyName": "deny", "PolicyDocument": deny}),
        ),
        (
            "UpdateAccessKey",
            json!({"UserName": "ada", "AccessKeyId": key, "Status": "Inactive"}),
        ),
        (
            "DeleteAccessKey",
            json!({"UserName": "ada", "AccessKeyId": key}),
        ),
    ];
    for (operation, input) in changes.clone() {
        let refused = api.call_service("iam", operation, input).unwrap_err();
        assert!(
            refused.kind() == Kind::ResourceInUse && refused.message().contains("the last "),
            "{operation}: {refused}"
        );
    }
    api.sign_in("second");
    for (operation, input) in changes {
        api.iam(operation, input);
    }
}

#[test]
fn a_trust_policy_decides_who_assumes_a_role() {
    let mut api = TestApi::new();
    let trust = |principal: &str| {
        document(json!({
            "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": format!("arn:aws:iam::000000000000:{principal}")},
            "Condition": {"StringEquals": {"sts:ExternalId": "agreed"}},
        }))
    };
    for (role, principal) in [
        ("named", "user/ada"),
        ("account", "root"),
        ("foreign", "user/bob"),
    ] {
        api.iam(
            "CreateRole",
            json!({"RoleName": role, "AssumeRolePolicyDocument": trust(principal)}),
        );
    }
    let assumable = |api: &mut TestApi, external_id: &str| {
        ["named", "account", "foreign"].map(|role| {
            let input = json!({"RoleArn": format!("arn:aws:iam::000000000000:role/{role}"), "RoleSessionName": "test", "ExternalId": external_id});
            api.call_service("sts", "AssumeRole", input).is_ok()
        })
    };
    api.sign_in_with(
        "ada",
        json!({"Effect": "Allow", "Action": "ecs:*", "Resource": "*"}),
    );
    assert_eq!(
        (
            assumable(&mut api, "agreed"),
            assumable(&mut api, "guessed")
        ),
        ([true, false, false], [false; 3])
    );
    api.sign_in_with(
        "cy",
        json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Resource": "*"}),
    );
    assert_eq!(assumable(&mut api, "agreed"), [false, true, false]);
}

/// Makes the caller a verified session of a role that may do everything.
fn begin_session(api: &mut TestApi, begun_by: &str) {
    api.become_administrator();
    let trust = document(
        json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": "arn:aws:iam::000000000000:root"}}),
    );
    let role = api.iam(
        "CreateRole",
        json!({"RoleName": "ops", "AssumeRolePolicyDocument": trust}),
    );
    api.iam(
        "AttachRolePolicy",
        json!({"RoleName": "ops", "PolicyArn": "arn:aws:iam::aws:policy/AdministratorAccess"}),
    );
    api.caller.access_key_id = begun_by.to_owned();
    api.caller.context.is_static = false;
    api.caller.arn = "arn:aws:sts::000000000000:assumed-role/ops/test".to_owned();
    api.caller.context.session.role_id = Some(role["Role"]["RoleId"].as_str().unwrap().to_owned());
}

fn assert_session_is_denied(api: &mut TestApi) {
    let refused = api
        .call_service("ecs", "ListClusters", json!({}))
        .unwrap_err();
    assert_eq!(refused.kind().name(), "AccessDeniedException");
}

#[test]
fn a_verified_session_has_no_rights_once_its_key_is_inactive() {
    let mut api = TestApi::new();
    api.sign_in("other");
    let key = api.sign_in("ada");
    begin_session(&mut api, &key);
    api.own_ok(
        "UpdateAccessKey",
        json!({"accessKeyId": key, "status": "Inactive"}),
    );
    assert_session_is_denied(&mut api);
}

#[test]
fn a_verified_session_has_no_rights_once_its_provider_is_deleted() {
    let mut api = TestApi::new();
    let made = api.iam(
        "CreateOpenIDConnectProvider",
        json!({"Url": "https://ci.example.com"}),
    );
    begin_session(&mut api, "oidc/ci.example.com");
    api.iam(
        "DeleteOpenIDConnectProvider",
        json!({"OpenIDConnectProviderArn": made["OpenIDConnectProviderArn"]}),
    );
    assert_session_is_denied(&mut api);
}

#[test]
fn a_verified_session_has_no_rights_once_its_task_has_stopped() {
    let mut api = TestApi::with_room();
    let task = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0].take();
    begin_session(&mut api, &format!("task/{}", TestApi::id(&task)));
    api.ok("StopTask", json!({"task": task["taskArn"]}));
    assert!(api.allows("ecs:ListClusters", &json!({})));
    api.observe(TestApi::id(&task), TaskStatus::Stopped, Some(0));
    assert_session_is_denied(&mut api);
}

#[test]
fn a_key_for_one_cluster_cannot_take_a_definition_away_from_the_others() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "own"}));
    api.own_ok(
        "CreateLimitedUser",
        json!({"userName": "team", "access": "cluster", "cluster": "own"}),
    );
    api.sign_in("team");
    api.ok(
        "RegisterTaskDefinition",
        definition(json!({"tags": [{"key": "a", "value": "b"}]}), json!({})),
    );
    denial(api.call(
        "DeregisterTaskDefinition",
        json!({"taskDefinition": "web:1"}),
    ));
    denial(api.call(
        "UntagResource",
        json!({"resourceArn": format!("{ECS}:task-definition/web:1"), "tagKeys": ["a"]}),
    ));
}

#[test]
fn a_session_needs_execute_command_on_the_task_and_on_its_cluster() {
    let mut api = TestApi::with_room();
    api.ok("RegisterTaskDefinition", definition(json!({}), json!({})));
    let task = api.ok("RunTask", json!({"taskDefinition": "job"}))["tasks"][0]["taskArn"].take();
    let exec = json!({"task": task, "command": "sh", "interactive": true});
    let allow = |action: &str, resource: &str| json!({"Effect": "Allow", "Action": action, "Resource": resource});
    api.sign_in_with(
        "tasks",
        json!([allow("ecs:ExecuteCommand", &format!("{ECS}:task/*"))]),
    );
    assert!(denial(api.call("ExecuteCommand", exec.clone())).contains(":cluster/default"));
    api.sign_in_with("ports", json!([allow("quorate:ForwardPort", "*")]));
    let forward = api.own("ForwardPort", json!({"task": task, "port": 80}));
    assert!(denial(forward).contains("ecs:ExecuteCommand"));
    api.sign_in_with("both", json!([allow("ecs:ExecuteCommand", "*")]));
    assert!(
        api.call("ExecuteCommand", exec)
            .unwrap_err()
            .message()
            .contains("was not enabled")
    );
}

#[test]
fn session_tags_need_the_trust_policys_permission_for_their_transitive_keys() {
    let mut api = TestApi::new();
    let principal = json!({"AWS": "arn:aws:iam::000000000000:user/ada"});
    let assume = json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": principal});
    let tag = json!({"Effect": "Allow", "Action": "sts:TagSession", "Principal": principal, "Condition": {"ForAllValues:StringEquals": {"sts:TransitiveTagKeys": ["team"]}}});
    for (role, statements) in [("plain", json!([assume])), ("tagged", json!([assume, tag]))] {
        api.iam(
            "CreateRole",
            json!({"RoleName": role, "AssumeRolePolicyDocument": document(statements)}),
        );
    }
    api.sign_in("ada");
    let results = [("plain", "team"), ("tagged", "team"), ("tagged", "cost")].map(|(role, key)| {
        let input = json!({"RoleArn": format!("arn:aws:iam::000000000000:role/{role}"), "RoleSessionName": "test", "Tags": [{"Key": key, "Value": "a"}], "TransitiveTagKeys": [key]});
        api.call_service("sts", "AssumeRole", input).is_ok()
    });
    assert_eq!(results, [false, true, false]);
}

#[test]
fn a_user_cannot_choose_its_own_tags_by_assuming_a_missing_role() {
    let mut api = TestApi::new();
    api.sign_in_with("ada", json!([{"Effect": "Allow", "Action": ["sts:AssumeRole", "sts:TagSession"], "Resource": "*"}]));
    let input = json!({"RoleArn": "arn:aws:iam::000000000000:role/missing", "RoleSessionName": "test", "Tags": [{"Key": "team", "Value": "other"}]});
    let assumed = api.call_service("sts", "AssumeRole", input).unwrap();
    let token = assumed["Credentials"]["SessionToken"].as_str().unwrap();
    let session = quorate_services::sts::Session::open(&api.keychain, token).unwrap();
    assert!(session.scope.tags.is_empty());
}

#[test]
fn the_trust_policy_of_a_task_role_can_name_an_aliased_account() {
    let mut api = TestApi::with_room();
    let condition = json!({"ArnLike": {"aws:SourceArn": "arn:aws:ecs:eu-west-1:111122223333:*"}, "StringEquals": {"aws:SourceAccount": "111122223333"}});
    let trust = json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}, "Condition": condition});
    api.iam(
        "CreateRole",
        json!({"RoleName": "app", "AssumeRolePolicyDocument": document(trust)}),
    );
    api.own_ok("ConfigureRegistry", json!({"addAliases": ["111122223333"]}));
    api.ok(
        "RegisterTaskDefinition",
        definition(json!({"taskRoleArn": "app"}), json!({})),
    );
    api.ok("RunTask", json!({"taskDefinition": "job"}));
    api.own_ok(
        "ConfigureRegistry",
        json!({"removeAliases": ["111122223333"]}),
    );
    let refusal = api
        .call("RunTask", json!({"taskDefinition": "job"}))
        .unwrap_err();
    assert!(refusal.message().contains("unable to assume"), "{refusal}");
}
