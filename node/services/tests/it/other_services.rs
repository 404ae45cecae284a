//! Tests the operations of STS, EC2 and SSM that ECS clients call.

use quorate_aws::codec::Protocol;
use quorate_aws::codec::query::Form;

use super::*;
use quorate_services::sts::{Session, session_secret};

/// Calls EC2 with the parameters of a form.
fn ec2(api: &mut TestApi, operation: &str, form: Value) -> Result<Value, Exception> {
    let pairs = form
        .as_object()
        .unwrap()
        .iter()
        .map(|(name, value)| format!("{name}={}", value.as_str().unwrap()));
    let form = Form::parse(pairs.collect::<Vec<_>>().join("&").as_bytes())?;
    of(
        api,
        "ec2",
        operation,
        form.decode(Service::Ec2.model().unwrap(), Protocol::Ec2Query, operation)?,
    )
}

fn of(api: &mut TestApi, service: &str, operation: &str, input: Value) -> Result<Value, Exception> {
    api.call_service(service, operation, input)
}

/// Sets up two instances. The second has tags and an address, and is disconnected.
fn two() -> TestApi {
    let mut api = TestApi::new();
    api.instance(1, "default");
    let second = api.instance(2, "default");
    let arn = api.arn_scope.instance(&"default".parse().unwrap(), second);
    api.ok(
        "TagResource",
        json!({"resourceArn": arn, "tags": [{"key": "team", "value": "a"}]}),
    );
    let address = json!([{"name": "quorate.address", "value": "10.0.0.2", "targetId": arn}]);
    api.ok("PutAttributes", json!({ "attributes": address }));
    api.apply(Command::Disconnect {
        instance: second,
        session: session(2),
    })
    .unwrap();
    api
}

fn machines(api: &mut TestApi, form: Value) -> Vec<Value> {
    let answer = ec2(api, "DescribeInstances", form).unwrap();
    let reservations = answer["Reservations"].as_array().unwrap().iter();
    reservations
        .map(|one| one["Instances"][0].clone())
        .collect()
}

#[test]
fn instances_are_machines() {
    let mut api = two();
    let all = machines(&mut api, json!({}));
    assert_eq!(all.len(), 2);
    assert_eq!(all[0]["InstanceId"], "mi-00000000000000001");
    assert_eq!(all[0]["Placement"]["AvailabilityZone"], "rack-1");
    assert_eq!(all[0]["State"]["Name"], "running");
    assert_eq!(all[0].get("PrivateIpAddress"), None);
    assert_eq!(all[1]["PrivateIpAddress"], "10.0.0.2");
    assert_eq!(all[1]["Tags"], json!([{"Key": "team", "Value": "a"}]));
    assert_eq!(all[1]["State"]["Name"], "stopped");
}

#[test]
fn machines_are_found_by_id_by_filters_and_in_pages() {
    let mut api = two();
    let second = "mi-00000000000000002";
    for form in [
        json!({"InstanceId.1": second}),
        json!({"Filter.1.Name": "instance-id", "Filter.1.Value.1": second}),
        json!({"Filter.1.Name": "tag:team", "Filter.1.Value.1": "b", "Filter.1.Value.2": "a"}),
        json!({"Filter.1.Name": "tag-key", "Filter.1.Value.1": "team"}),
        json!({"Filter.1.Name": "private-ip-address", "Filter.1.Value.1": "10.0.0.2"}),
        json!({"Filter.1.Name": "instance-state-name", "Filter.1.Value.1": "stopped"}),
    ] {
        let found = machines(&mut api, form.clone());
        assert_eq!(found.len(), 1, "{form}");
        assert_eq!(found[0]["InstanceId"], second, "{form}");
    }
    let both = json!({"Filter.1.Name": "tag-key", "Filter.1.Value.1": "team", "Filter.2.Name": "instance-state-name", "Filter.2.Value.1": "running"});
    assert!(machines(&mut api, both).is_empty());
    for number in 3..=7 {
        api.instance(number, "default");
    }
    let first = ec2(&mut api, "DescribeInstances", json!({"MaxResults": "5"})).unwrap();
    assert_eq!(first["Reservations"].as_array().unwrap().len(), 5);
    let rest = json!({"MaxResults": "5", "NextToken": first["NextToken"]});
    let rest = ec2(&mut api, "DescribeInstances", rest).unwrap();
    assert_eq!(rest["Reservations"].as_array().unwrap().len(), 2);
    assert_eq!(rest.get("NextToken"), None);
}

#[test]
fn ec2_refuses_in_its_own_words() {
    let mut api = two();
    let mut refused =
        |operation: &str, form: Value| ec2(&mut api, operation, form).unwrap_err().kind();
    let unknown = json!({"InstanceId.1": "i-0123456789abcdef0"});
    assert_eq!(
        refused("DescribeInstances", unknown),
        Refused::InstanceIdNotFound
    );
    let odd = json!({"Filter.1.Name": "color", "Filter.1.Value.1": "red"});
    assert_eq!(refused("DescribeInstances", odd), Refused::InvalidParameter);
    assert_eq!(
        refused("DescribeInstances", json!({"MaxResults": "4"})),
        Refused::InvalidParameter
    );
    assert_eq!(
        refused("DescribeInstances", json!({"DryRun": "true"})),
        Refused::Modeled("DryRunOperation")
    );
    let interface = json!({"NetworkInterfaceId.1": "eni-1"});
    assert_eq!(
        refused("DescribeNetworkInterfaces", interface),
        Refused::NetworkInterfaceNotFound
    );
    assert_eq!(
        refused("RunInstances", json!({})),
        Refused::UnknownOperation
    );
    let none = ec2(&mut api, "DescribeNetworkInterfaces", json!({})).unwrap();
    assert_eq!(none, json!({"NetworkInterfaces": []}));
}

#[test]
fn instances_are_managed_instances() {
    let mut api = two();
    let mut list = |input: Value| {
        let answer = of(&mut api, "ssm", "DescribeInstanceInformation", input).unwrap();
        answer["InstanceInformationList"]
            .as_array()
            .unwrap()
            .clone()
    };
    let all = list(json!({}));
    assert_eq!(all.len(), 2);
    assert_eq!(
        (&all[0]["PingStatus"], &all[1]["PingStatus"]),
        (&json!("Online"), &json!("ConnectionLost"))
    );
    let second = "mi-00000000000000002";
    for filter in [
        json!({"Filters": [{"Key": "InstanceIds", "Values": [second]}]}),
        json!({"InstanceInformationFilterList": [{"key": "PingStatus", "valueSet": ["ConnectionLost"]}]}),
    ] {
        let found = list(filter);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0]["IPAddress"], "10.0.0.2");
    }
    let odd = json!({"Filters": [{"Key": "Color", "Values": ["red"]}]});
    let refused = of(&mut api, "ssm", "DescribeInstanceInformation", odd).unwrap_err();
    assert_eq!(refused.kind(), Refused::InvalidParameter);
}

fn assume(api: &mut TestApi, more: Value) -> Result<Value, Exception> {
    let mut input =
        json!({"RoleArn": "arn:aws:iam::000000000000:role/path/deploy", "RoleSessionName": "ci"});
    let more = more.as_object().unwrap().clone();
    input.as_object_mut().unwrap().extend(more);
    of(api, "sts", "AssumeRole", input)
}

#[test]
fn a_session_is_known_by_its_token_alone_and_ends() {
    let mut api = TestApi::new();
    let assumed = assume(
        &mut api,
        json!({"DurationSeconds": 900, "ExternalId": "xy"}),
    )
    .unwrap();
    let credentials = &assumed["Credentials"];
    let token = credentials["SessionToken"].as_str().unwrap();
    let session = Session::open(&api.keychain, token).unwrap();
    assert_eq!(
        session.arn,
        "arn:aws:sts::000000000000:assumed-role/deploy/ci"
    );
    assert_eq!(assumed["AssumedRoleUser"]["Arn"], session.arn.as_str());
    assert_eq!(
        assumed["AssumedRoleUser"]["AssumedRoleId"],
        session.user_id.as_str()
    );
    assert_eq!(credentials["AccessKeyId"], session.access_key_id.as_str());
    assert!(session.access_key_id.starts_with("ASIA") && session.user_id.starts_with("AROA"));
    assert_eq!(
        credentials["SecretAccessKey"],
        session_secret(&api.keychain, token)
    );
    assert_eq!(session.expires_at, api.state.now().plus_ms(900_000));
    // A token is invalid in another deployment, or after it was altered.
    assert_eq!(Session::open(&Keychain::new([8; 32]), token), None);
    assert_eq!(Session::open(&api.keychain, &token.to_lowercase()), None);
    assert_eq!(Session::open(&api.keychain, ""), None);
}

#[test]
fn what_is_no_role_no_name_or_no_time_is_refused() {
    let mut api = TestApi::new();
    for more in [
        json!({"RoleArn": ""}),
        json!({"RoleArn": "arn:aws:iam::999999999999:role/deploy"}),
        json!({"RoleArn": "arn:aws:iam::000000000000:user/deploy"}),
        json!({"RoleArn": "arn:aws:iam::000000000000:role/"}),
        json!({"RoleSessionName": "x"}),
        json!({"RoleSessionName": "with space"}),
        json!({"DurationSeconds": 60}),
        json!({"DurationSeconds": 43_201}),
    ] {
        let refused = assume(&mut api, more.clone()).unwrap_err();
        assert_eq!(refused.kind(), Refused::InvalidParameter, "{more}");
    }
}
