//! Policies mean what they mean on AWS: condition keys, second resources, tags on creation, and the ends of sessions and tokens.

use quorate_aws::sigv4::CallContext;

use super::authorization::document;
use super::schedules::ECS;
use super::*;
use quorate_services::access::KeyStamp;

const IAM: &str = "arn:aws:iam::000000000000";

fn allow(action: &str, resource: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": resource})
}

/// Policy statements that allow everything except the given action.
fn all_but(action: &str, resource: &str, condition: &Value) -> Value {
    json!([allow("*", "*"), {"Effect": "Deny", "Action": action, "Resource": resource, "Condition": condition}])
}

impl TestApi {
    /// Whether a call of `SERVICE:OPERATION` is authorized. The call is not executed.
    pub(super) fn allows(&self, action: &str, input: &Value) -> bool {
        let (service, name) = action.split_once(':').unwrap();
        let row = find(service, name).unwrap();
        let input = row.input(input.to_string().as_bytes()).unwrap();
        access::authorize(&self.context(row), row, &input)
            .denial
            .is_none()
    }

    pub(super) fn become_administrator(&mut self) {
        self.caller = Self::new().caller;
    }
}

#[test]
fn a_deny_on_a_key_of_the_reference_denies_only_what_it_names() {
    let mut api = TestApi::with_room();
    api.call_service(
        "servicediscovery",
        "CreateHttpNamespace",
        json!({"Name": "shop"}),
    )
    .unwrap();
    let vpc = api.ec2("CreateVpc", json!({"CidrBlock": "10.1.0.0/16"}))["Vpc"]["VpcId"].take();
    let group = api.ec2(
        "CreateSecurityGroup",
        json!({"GroupName": "g", "Description": "g", "VpcId": vpc}),
    )["GroupId"]
        .take();
    let network = |more: Value| json!({"serviceName": "s", "networkConfiguration": {"awsvpcConfiguration": more}});
    let tagged = |team: &str| json!({"TagSpecifications": [{"ResourceType": "vpc", "Tags": [{"Key": "team", "Value": team}]}]});
    let rule = |source: &str| json!({"Name": "r", "EventPattern": json!({"source": [source]}).to_string()});
    #[rustfmt::skip]
    let cases = [
        ("ssm:PutParameter", "StringEquals", "ssm:Overwrite", "true", json!({"Name": "a", "Overwrite": true}), json!({"Name": "a"})),
        ("secretsmanager:GetSecretValue", "StringNotEquals", "secretsmanager:VersionStage", "AWSCURRENT", json!({"VersionStage": "AWSPREVIOUS"}), json!({})),
        ("ecs:RunTask", "NumericGreaterThan", "ecs:task-cpu", "1024", json!({"overrides": {"cpu": "2 vCPU"}}), json!({"overrides": {"cpu": "512"}})),
        ("ecs:CreateService", "ForAnyValue:StringEquals", "ecs:subnet", "b", network(json!({"subnets": ["a", "b"]})), network(json!({"subnets": ["a"]}))),
        ("ecs:CreateService", "Bool", "ecs:auto-assign-public-ip", "true", network(json!({"assignPublicIp": "ENABLED"})), network(json!({}))),
        ("ecs:CreateService", "ArnLike", "ecs:namespace", "arn:aws:servicediscovery:*:*:namespace/ns-*", json!({"serviceConnectConfiguration": {"enabled": true, "namespace": "SHOP"}}), json!({})),
        ("ecs:PutClusterCapacityProviders", "ForAnyValue:ArnLike", "ecs:capacity-provider", "arn:aws:ecs:*:*:capacity-provider/FARGATE", json!({"capacityProviders": ["FARGATE"]}), json!({})),
        ("acm:RequestCertificate", "ForAnyValue:StringLike", "acm:DomainNames", "*.b.example", json!({"DomainName": "a", "SubjectAlternativeNames": ["WWW.B.example"]}), json!({"DomainName": "a"})),
        ("elasticloadbalancing:CreateLoadBalancer", "StringEquals", "elasticloadbalancing:Scheme", "internet-facing", json!({}), json!({"Scheme": "internal"})),
        ("events:PutRule", "StringEquals", "events:source", "aws.ecs", rule("aws.ecs"), rule("other")),
        ("servicediscovery:DiscoverInstances", "StringEquals", "servicediscovery:NamespaceName", "shop", json!({"NamespaceName": "SHOP"}), json!({"NamespaceName": "other"})),
        ("ec2:CreateVpc", "StringEquals", "aws:RequestTag/team", "b", tagged("b"), tagged("a")),
        ("ec2:DeleteSecurityGroup", "ArnLike", "ec2:Vpc", "arn:aws:ec2:*:*:vpc/vpc-*", json!({"GroupId": group}), json!({"GroupId": "sg-0"})),
    ];
    for (number, (action, operator, key, value, denied, allowed)) in cases.into_iter().enumerate() {
        api.sign_in_with(
            &format!("u{number}"),
            all_but(action, "*", &json!({operator: {key: value}})),
        );
        assert_eq!(
            [denied, allowed].map(|input| api.allows(action, &input)),
            [false, true],
            "{key}"
        );
    }
    api.sign_in_with(
        "direct",
        all_but("*", "*", &json!({"Bool": {"aws:ViaAWSService": "false"}})),
    );
    assert!(!api.allows("ecs:ListClusters", &json!({})));
}

#[test]
fn a_deny_that_cannot_work_is_refused_when_new_and_listed_when_stored() {
    let mut api = TestApi::new();
    api.iam("CreateUser", json!({"UserName": "ada"}));
    let policy =
        |action, key: &str| document(all_but(action, "*", &json!({"StringLike": {key: "*"}})));
    let cases = [
        ("ecs:*", "aws:useragent", true),
        ("ec2:Modify*", "ec2:Attribute/EnableDnsSupport", true),
        ("s3:*", "aws:UserAgent", false),
        ("ec2:Describe*", "ec2:Attribute", false),
        ("*", "aws:PrincipalOrgID", false),
    ];
    for (action, key, is_refused) in cases {
        let put =
            json!({"UserName": "ada", "PolicyName": "p", "PolicyDocument": policy(action, key)});
        let refusal = api.call_service("iam", "PutUserPolicy", put).err();
        assert_eq!(
            refusal.is_some_and(|it| it.message().contains(key)),
            is_refused,
            "{key}"
        );
    }
    assert_eq!(api.attention(), [""; 0]);
    let (mut user, mut changes) = (
        identity::rows::EntityKind::User
            .get(&api.state, "ada")
            .unwrap(),
        records::Changes::default(),
    );
    user.data
        .inline
        .insert("old".to_owned(), policy("*", "aws:UserAgent"));
    changes.put(&user);
    api.apply(changes.into_command()).unwrap();
    assert_eq!(api.attention(), ["policy Deny not applied"]);
    api.sign_in("ada");
    assert!(api.allows("ecs:ListClusters", &json!({})));
}

#[test]
fn a_deny_on_a_second_resource_denies() {
    let mut api = TestApi::with_room();
    api.ok(
        "CreateService",
        json!({"serviceName": "pay", "taskDefinition": "web", "desiredCount": 0}),
    );
    let listed =
        api.ok("ListServiceDeployments", json!({"service": "pay"}))["serviceDeployments"][0].take();
    let vpc = api.ec2("CreateVpc", json!({"CidrBlock": "10.1.0.0/16"}))["Vpc"]["VpcId"].take();
    let table = api.ec2("DescribeRouteTables", json!({}))["RouteTables"][0].take();
    #[rustfmt::skip]
    let cases = [
        ("ecs:StopServiceDeployment", "service/default/pay", json!({"serviceDeploymentArn": listed["serviceDeploymentArn"]})),
        ("ecs:DescribeServiceRevisions", "service/default/pay", json!({"serviceRevisionArns": [listed["targetServiceRevisionArn"]]})),
        ("ec2:CreateSubnet", "subnet/*", json!({"VpcId": vpc})),
        ("ec2:AttachInternetGateway", "vpc/*", json!({"InternetGatewayId": "igw-1", "VpcId": vpc})),
        ("ec2:DisassociateRouteTable", "route-table/rtb-*", json!({"AssociationId": table["Associations"][0]["RouteTableAssociationId"]})),
        ("events:CreateApiDestination", "connection/c", json!({"Name": "d", "ConnectionArn": "arn:aws:events:us-east-1:000000000000:connection/c/1"})),
        ("servicediscovery:CreateService", "service/*", json!({"NamespaceId": "ns-1"})),
        ("acm:ImportCertificate", "certificate/*", json!({})),
    ];
    for (number, (action, resource, input)) in cases.into_iter().enumerate() {
        for (denied, is_allowed) in [(resource, false), ("other/x", true)] {
            api.sign_in_with(
                &format!("u{number}{is_allowed}"),
                all_but("*", &format!("arn:aws:*:*:*:{denied}"), &json!({})),
            );
            assert_eq!(api.allows(action, &input), is_allowed, "{action}");
        }
    }
}

#[test]
fn every_operation_that_takes_tags_needs_the_tagging_action() {
    let mut api = TestApi::new();
    let tagging: Vec<_> = Service::all()
        .map(|service| format!("{service}:*Tag*"))
        .collect();
    api.sign_in_with(
        "ada",
        json!([allow("*", "*"), {"Effect": "Deny", "Action": tagging, "Resource": "*"}]),
    );
    let tags = json!([{"Key": "a", "Value": "b", "key": "a", "value": "b"}]);
    let forms = [
        ("tags", tags.clone()),
        ("Tags", tags.clone()),
        (
            "TagSpecifications",
            json!([{"ResourceType": "vpc", "Tags": tags}]),
        ),
    ];
    let mut count = 0;
    for row in Service::all()
        .flat_map(Service::operations)
        .filter(|row| !row.name.to_lowercase().contains("tag") && row.service != "sts")
    {
        let is_member = |name: &str| {
            row.model().is_some_and(|model| {
                model
                    .unknown_member(row.name, &json!({name: null}))
                    .is_none()
            })
        };
        for (member, tags) in forms.iter().filter(|(member, _)| is_member(member)) {
            let inputs = [json!({*member: tags}), json!({})];
            assert_eq!(
                inputs.map(|input| api.allows(&row.action(), &input)),
                [false, true],
                "{}",
                row.action()
            );
            count += 1;
        }
    }
    assert!(count > 30, "{count}");
    for (user, action) in [("old", "logs:TagLogGroup"), ("new", "logs:TagResource")] {
        api.sign_in_with(
            user,
            json!([allow("logs:CreateLogGroup", "*"), allow(action, "*")]),
        );
        assert!(api.allows(
            "logs:CreateLogGroup",
            &json!({"logGroupName": "g", "tags": {"a": "b"}})
        ));
    }
    // AWS's example: tags only on what the call creates.
    let on_creation = json!({"Effect": "Allow", "Action": "ecs:TagResource", "Resource": format!("{ECS}:task/default/*"), "Condition": {"StringEquals": {"ecs:CreateAction": "RunTask"}}});
    api.sign_in_with("bob", json!([allow("ecs:RunTask", "*"), on_creation]));
    assert!(api.allows("ecs:RunTask", &json!({"tags": tags})));
    assert!(!api.allows(
        "ecs:TagResource",
        &json!({"resourceArn": format!("{ECS}:task/default/1"), "tags": tags})
    ));
}

#[test]
fn without_iam_nobody_makes_a_credential_or_a_member() {
    let mut api = TestApi::new();
    let key = api.sign_in("root");
    api.sign_in_with("ada", all_but("iam:*", "*", &json!({})));
    let calls = [
        ("CreateAccessKey", json!({"userName": "new"})),
        ("CreateAccessKey", json!({"userName": "root"})),
        ("UpdateAccessKey", json!({"accessKeyId": key})),
        ("DeleteAccessKey", json!({"accessKeyId": key})),
        ("ExpireAccessKey", json!({"accessKeyId": key})),
        ("CreateLimitedUser", json!({"userName": "new"})),
        ("CreateJoinToken", json!({"role": "agent"})),
        ("CreateJoinToken", json!({"role": "node"})),
        ("InviteNode", json!({})),
    ];
    for (operation, input) in &calls {
        assert!(
            !api.allows(&format!("quorate:{operation}"), input),
            "{operation}"
        );
    }
    api.sign_in_with(
        "bob",
        json!([allow("quorate:*", "*"), allow("iam:CreateAccessKey", "*")]),
    );
    let makes = ["bob", "new"]
        .map(|user| api.allows("quorate:CreateAccessKey", &json!({"userName": user})));
    assert_eq!(makes, [true, false], "a new user would be an administrator");
}

#[test]
fn a_session_is_revoked_by_its_time_and_chains_for_an_hour_at_most() {
    let mut api = TestApi::new();
    let trust = document(
        json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": format!("{IAM}:root")}}),
    );
    api.iam(
        "CreateRole",
        json!({"RoleName": "ci", "AssumeRolePolicyDocument": trust, "MaxSessionDuration": 43_200}),
    );
    let put = |api: &mut TestApi, statements| {
        api.become_administrator();
        api.iam(
            "PutRolePolicy",
            json!({"RoleName": "ci", "PolicyName": "p", "PolicyDocument": document(statements)}),
        );
    };
    let assume = |api: &mut TestApi, seconds: u32| {
        let input = json!({"RoleArn": format!("{IAM}:role/ci"), "RoleSessionName": "test", "DurationSeconds": seconds});
        let made = api.call_service("sts", "AssumeRole", input).ok()?;
        let session =
            sts::Session::open(&api.keychain, made["Credentials"]["SessionToken"].as_str()?)?;
        let context = CallContext {
            session: session.scope,
            is_static: api.caller.context.is_static,
            ..CallContext::default()
        };
        Some(Caller {
            arn: session.arn,
            context,
            ..api.caller.clone()
        })
    };
    put(&mut api, allow("*", "*"));
    let old = assume(&mut api, 43_200).unwrap();
    api.caller = old.clone();
    assert_eq!(
        [3600, 3601].map(|seconds| assume(&mut api, seconds).is_some()),
        [true, false]
    );
    api.skip_ms(1000);
    let now = quorate_aws::time::timestamp(api.state.now()).to_string();
    put(
        &mut api,
        all_but(
            "*",
            "*",
            &json!({"DateLessThan": {"aws:TokenIssueTime": now}}),
        ),
    );
    let new = assume(&mut api, 900).unwrap();
    for (caller, is_allowed) in [(old, false), (new, true)] {
        api.caller = caller;
        assert_eq!(api.allows("ecs:ListClusters", &json!({})), is_allowed);
    }
}

#[test]
fn a_new_user_does_not_inherit_the_trust_in_a_deleted_one() {
    let mut api = TestApi::new();
    let users = ["ada", "bob"];
    let trust = json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": users.map(|user| format!("{IAM}:user/{user}"))}});
    api.iam(
        "CreateRole",
        json!({"RoleName": "ci", "AssumeRolePolicyDocument": document(trust)}),
    );
    for (operation, user) in [
        ("CreateUser", "bob"),
        ("CreateUser", "ada"),
        ("DeleteUser", "ada"),
        ("CreateUser", "ada"),
    ] {
        api.iam(operation, json!({"UserName": user}));
    }
    let is_trusted = users.map(|user| {
        api.sign_in(user);
        api.allows(
            "sts:AssumeRole",
            &json!({"RoleArn": format!("{IAM}:role/ci")}),
        )
    });
    assert_eq!(is_trusted, [false, true]);
}

#[test]
fn what_was_issued_with_a_key_does_not_return_when_the_key_does() {
    let mut api = TestApi::new();
    api.sign_in("other");
    let key = api.sign_in("ada");
    let stamp = KeyStamp::of(&api.state, &key).unwrap();
    let made = api.own_ok("CreateJoinToken", json!({"role": "agent", "uses": 9}));
    let token = format!("{}10.0.0.1:6571", made["token"].as_str().unwrap());
    api.become_administrator();
    for (status, machine, works) in [
        ("Active", "a", true),
        ("Inactive", "b", false),
        ("Active", "c", false),
    ] {
        api.own_ok(
            "UpdateAccessKey",
            json!({"accessKeyId": key, "status": status}),
        );
        let joined = api.own(
            "UseJoinToken",
            json!({"token": token, "role": "agent", "key": machine.repeat(64)}),
        );
        assert_eq!(
            (
                stamp.is_current(&api.state, api.state.now()),
                joined.is_ok()
            ),
            (works, works)
        );
    }
    assert!(
        KeyStamp::of(&api.state, &key)
            .unwrap()
            .is_current(&api.state, api.state.now())
    );
}

#[test]
fn only_tokens_of_the_default_cluster_allow_ingress_unasked() {
    let mut api = TestApi::new();
    api.ok("CreateCluster", json!({"clusterName": "a"}));
    let cases = [
        ("default", Value::Null, true),
        ("a", Value::Null, false),
        ("a", json!(true), true),
    ];
    for (number, (cluster, asked, is_allowed)) in cases.into_iter().enumerate() {
        let made = api.own_ok(
            "CreateJoinToken",
            json!({"role": "agent", "cluster": cluster, "ingress": asked}),
        );
        let (token, key) = (
            format!("{}10.0.0.1:6571", made["token"].as_str().unwrap()),
            number.to_string().repeat(64),
        );
        api.own_ok(
            "UseJoinToken",
            json!({"token": token, "role": "agent", "key": key}),
        );
        assert_eq!(
            security::Machine::find(&api.state, &key)
                .unwrap()
                .is_ingress_denied,
            !is_allowed
        );
    }
    api.sign_in_with(
        "ada",
        all_but("quorate:SetMachineAttribute", "*", &json!({})),
    );
    assert_eq!(
        api.own_ok("CreateJoinToken", json!({"role": "agent"}))["ingress"],
        false
    );
    assert!(!api.allows(
        "quorate:CreateJoinToken",
        &json!({"role": "agent", "ingress": true})
    ));
    assert!(!api.allows(
        "quorate:CreateJoinToken",
        &json!({"role": "agent", "site": "shop"})
    ));
    for action in [
        "ecs:PutAttributes",
        "ecs:DeleteAttributes",
        "ecs:RegisterContainerInstance",
    ] {
        let names = [
            "quorate.ingress",
            "quorate.of-a-later-release",
            "quorate.capacity-provider",
            "rack",
        ];
        let allowed =
            names.map(|name| api.allows(action, &json!({"attributes": [{"name": name}]})));
        assert_eq!(allowed, [false, false, true, true], "{action}");
    }
}
