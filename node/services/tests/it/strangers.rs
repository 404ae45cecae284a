//! Trust policies that would admit a stranger, private zones that would reach other teams, and input that AWS rejects.

use quorate_services::ecr::manifest::Manifest;
use serde_json::{Value, json};

use super::TestApi;
use super::authorization::document;

/// A statement for the issuer. Each condition has the form `OPERATOR CLAIM VALUE`, and semicolons separate the conditions.
fn statement(effect: &str, issuer: &str, conditions: &str) -> Value {
    let mut block = json!({});
    for condition in conditions.split_terminator("; ") {
        let words = Vec::from_iter(condition.split(' '));
        block[words[0]][format!("{issuer}:{}", words[1])] = words[2].into();
    }
    json!({"Effect": effect, "Action": "sts:AssumeRoleWithWebIdentity", "Condition": block,
        "Principal": {"Federated": format!("arn:aws:iam::000000000000:oidc-provider/{issuer}")}})
}

fn create_role(api: &mut TestApi, statements: Value) -> bool {
    let role = json!({"RoleName": "staff", "AssumeRolePolicyDocument": document(statements)});
    api.call_service("iam", "CreateRole", role).is_ok()
}

fn map_role(api: &mut TestApi, statements: Value) -> bool {
    api.iam(
        "CreateOpenIDConnectProvider",
        json!({"Url": "https://sso.test", "ClientIDList": ["web"]}),
    );
    assert!(create_role(api, statements));
    let sign_in = json!({"clientId": "web", "scopes": "openid", "claim": "groups", "roles": [["ops", "staff"]]});
    api.own(
        "ConfigureIdentityProvider",
        json!({"provider": "sso.test", "signIn": sign_in}),
    )
    .is_ok()
}

#[test]
fn sign_in_evaluates_the_trust_policy_for_a_stranger() {
    for (allow, deny, is_accepted) in [
        ("ForAllValues:StringEquals groups ops", "", false),
        (
            "ForAllValues:StringEquals groups ops; Null groups false",
            "",
            true,
        ),
        ("StringEqualsIfExists groups ops", "", false),
        ("StringEqualsIfExists groups ops", "Null groups true", true),
        ("StringEqualsIfExists email a@corp.test", "", false),
        ("StringEqualsIfExists sub 7", "", true),
        ("StringEquals groups ", "", false),
        ("StringEquals sub ${sso.test:sub}", "", false),
        ("StringNotEquals groups guests", "", false),
        ("Null groups false", "", false),
        ("StringLike groups /*", "", false),
        ("StringLike groups cn=*", "", false),
        ("StringLike groups *-ops", "", true),
        ("StringLike sub auth0|*", "", false),
        ("StringLike email *@corp.test", "", true),
        ("", "StringNotEquals groups ops", true),
        ("", "ForAnyValue:StringNotEquals groups ops", false),
        (
            "",
            "StringNotEquals groups ops; StringEquals aud web",
            false,
        ),
    ] {
        let mut all = vec![statement("Allow", "sso.test", allow)];
        all.extend((!deny.is_empty()).then(|| statement("Deny", "sso.test", deny)));
        assert_eq!(
            map_role(&mut TestApi::new(), all.into()),
            is_accepted,
            "{allow} / {deny}"
        );
    }
}

#[test]
fn a_mapped_role_cannot_be_opened_later() {
    let mut api = TestApi::new();
    let closed = statement("Allow", "sso.test", "StringEquals groups ops");
    let open = statement("Allow", "sso.test", "");
    api.own_ok("CreateAccessKey", json!({"userName": "admin"}));
    assert!(map_role(&mut api, closed.clone()));
    for (statements, is_accepted) in [(json!([closed, open]), false), (closed, true)] {
        let update = json!({"RoleName": "STAFF", "PolicyDocument": document(statements)});
        assert_eq!(
            api.call_service("iam", "UpdateAssumeRolePolicy", update)
                .is_ok(),
            is_accepted
        );
    }
    api.iam("DeleteRole", json!({"RoleName": "staff"}));
    assert!(!create_role(&mut api, open));
}

#[test]
fn a_shared_issuer_needs_a_whole_customer_or_domain() {
    let google = "accounts.google.com";
    for (issuer, condition, is_accepted) in [
        (google, "StringLike email *@corp.test", true),
        (google, "StringLike email *@*.corp.test", true),
        (google, "StringLike email *corp.test", false),
        (google, "StringLike email ada@*", false),
        (google, "StringLike email *@gmail.com", false),
        (google, "StringEqualsIfExists hd corp.test", false),
        ("gitlab.com", "StringLike sub project_path:team*", false),
        ("oidc.codefresh.io", "StringEquals aud web", false),
        ("scalr.io", "StringLike sub account:*", false),
        ("scalr.io", "StringLike sub account:team:*", true),
    ] {
        let mut trust = statement("Allow", issuer, condition);
        assert_eq!(
            create_role(&mut TestApi::new(), trust.clone()),
            is_accepted,
            "{condition}"
        );
        trust["Principal"]["Federated"] = issuer.into();
        assert_eq!(
            create_role(&mut TestApi::new(), trust),
            is_accepted && issuer == google,
            "{condition}"
        );
    }
}

#[test]
fn a_private_zone_needs_the_permission_for_every_vpc() {
    for (allowed, is_accepted) in [("vpc-1", false), ("*", true)] {
        let mut api = TestApi::new();
        let condition = json!({"ForAllValues:StringLike": {"route53:VPCs": format!("VPCId={allowed},VPCRegion=us-east-1")}});
        api.sign_in_with("ada", json!({"Effect": "Allow", "Action": "route53:*", "Resource": "*", "Condition": condition}));
        let zone = json!({"Name": "b.test", "CallerReference": "1", "VPC": {"VPCId": "vpc-1", "VPCRegion": "us-east-1"}});
        assert_eq!(
            api.call_service("route53", "CreateHostedZone", zone)
                .is_ok(),
            is_accepted
        );
    }
}

#[test]
fn names_of_message_attributes_and_alarms_follow_aws() {
    let mut api = TestApi::new();
    let topic = api
        .call_service("sns", "CreateTopic", json!({"Name": "t"}))
        .unwrap();
    for name in ["a.b-c_1", "x y", "aws.x", "Amazon.x", ".a", "a..b"] {
        let message = json!({"TopicArn": topic["TopicArn"], "Message": "m", "MessageAttributes": {name: {"DataType": "String", "StringValue": "v"}}});
        assert_eq!(
            api.call_service("sns", "Publish", message).is_ok(),
            name == "a.b-c_1",
            "{name}"
        );
    }
    for name in ["a b", "a\nb"] {
        let alarm = json!({"AlarmName": name, "Namespace": "n", "MetricName": "m", "Statistic": "Sum", "Period": 60,
            "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold"});
        assert_eq!(
            api.call_service("cloudwatch", "PutMetricAlarm", alarm)
                .is_ok(),
            name == "a b"
        );
    }
}

#[test]
fn a_deeply_nested_manifest_is_rejected() {
    let nested = |depth| ["[".repeat(depth), "]".repeat(depth)].concat();
    for (member, is_accepted) in [
        (nested(63), true),
        (nested(100_000), false),
        (format!(r#""\"{}""#, nested(99)), true),
    ] {
        let text = format!(r#"{{"schemaVersion": 2, "manifests": [], "x": {member}}}"#);
        assert_eq!(Manifest::parse(text.as_bytes(), None).is_ok(), is_accepted);
        assert!(Manifest::parse_stored(text.as_bytes(), None).is_ok());
    }
}
