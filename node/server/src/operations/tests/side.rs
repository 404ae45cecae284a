//! What clients of ECS ask of STS, EC2 and SSM.

use super::*;

fn of(desk: &mut Desk, service: &str, operation: &str, input: Value) -> Result<Value, Exception> {
    let input = Input::parse(find(service, operation)?, input.to_string().as_bytes())?;
    desk.answer(find(service, operation)?, input)
}

/// With two instances, of which the second has tags and an address and is silent.
fn two() -> Desk {
    let mut desk = Desk::new();
    desk.instance(1, "default");
    let second = desk.instance(2, "default");
    let arn = desk.realm.instance(&"default".parse().unwrap(), second);
    desk.ok(
        "TagResource",
        json!({"resourceArn": arn, "tags": [{"key": "team", "value": "a"}]}),
    );
    let address = json!([{"name": "quorate.address", "value": "10.0.0.2", "targetId": arn}]);
    desk.ok("PutAttributes", json!({ "attributes": address }));
    desk.apply(Command::Disconnect {
        instance: second,
        session: session(2),
    })
    .unwrap();
    desk
}

fn machines(desk: &mut Desk, form: Value) -> Vec<Value> {
    let answer = of(desk, "ec2", "DescribeInstances", form).unwrap();
    let reservations = answer["reservationSet"].as_array().unwrap().iter();
    reservations
        .map(|one| one["instancesSet"][0].clone())
        .collect()
}

#[test]
fn instances_are_machines() {
    let mut desk = two();
    let all = machines(&mut desk, json!({}));
    assert_eq!(all.len(), 2);
    assert_eq!(all[0]["instanceId"], "mi-00000000000000001");
    assert_eq!(all[0]["placement"]["availabilityZone"], "rack-1");
    assert_eq!(all[0]["instanceState"]["name"], "running");
    assert_eq!(all[0].get("privateIpAddress"), None);
    assert_eq!(all[1]["privateIpAddress"], "10.0.0.2");
    assert_eq!(all[1]["tagSet"], json!([{"key": "team", "value": "a"}]));
    assert_eq!(all[1]["instanceState"]["name"], "stopped");
}

#[test]
fn machines_are_found_by_id_by_filters_and_in_pages() {
    let mut desk = two();
    let second = "mi-00000000000000002";
    for form in [
        json!({"InstanceId.1": second}),
        json!({"Filter.1.Name": "instance-id", "Filter.1.Value.1": second}),
        json!({"Filter.1.Name": "tag:team", "Filter.1.Value.1": "b", "Filter.1.Value.2": "a"}),
        json!({"Filter.1.Name": "tag-key", "Filter.1.Value.1": "team"}),
        json!({"Filter.1.Name": "private-ip-address", "Filter.1.Value.1": "10.0.0.2"}),
        json!({"Filter.1.Name": "instance-state-name", "Filter.1.Value.1": "stopped"}),
    ] {
        let found = machines(&mut desk, form.clone());
        assert_eq!(found.len(), 1, "{form}");
        assert_eq!(found[0]["instanceId"], second, "{form}");
    }
    let both = json!({"Filter.1.Name": "tag-key", "Filter.1.Value.1": "team", "Filter.2.Name": "instance-state-name", "Filter.2.Value.1": "running"});
    assert!(machines(&mut desk, both).is_empty());
    for number in 3..=7 {
        desk.instance(number, "default");
    }
    let first = of(
        &mut desk,
        "ec2",
        "DescribeInstances",
        json!({"MaxResults": "5"}),
    )
    .unwrap();
    assert_eq!(first["reservationSet"].as_array().unwrap().len(), 5);
    let rest = json!({"MaxResults": "5", "NextToken": first["nextToken"]});
    let rest = of(&mut desk, "ec2", "DescribeInstances", rest).unwrap();
    assert_eq!(rest["reservationSet"].as_array().unwrap().len(), 2);
    assert_eq!(rest.get("nextToken"), None);
}

#[test]
fn ec2_refuses_in_its_own_words() {
    let mut desk = two();
    let mut refused =
        |operation: &str, form: Value| of(&mut desk, "ec2", operation, form).unwrap_err().kind();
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
    let interface = json!({"NetworkInterfaceId.1": "eni-1"});
    assert_eq!(
        refused("DescribeNetworkInterfaces", interface),
        Refused::NetworkInterfaceNotFound
    );
    assert_eq!(
        refused("RunInstances", json!({})),
        Refused::UnknownOperation
    );
    let none = of(&mut desk, "ec2", "DescribeNetworkInterfaces", json!({})).unwrap();
    assert_eq!(none, json!({"networkInterfaceSet": []}));
}

#[test]
fn instances_are_managed_instances() {
    let mut desk = two();
    let mut list = |input: Value| {
        let answer = of(&mut desk, "ssm", "DescribeInstanceInformation", input).unwrap();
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
    let refused = of(&mut desk, "ssm", "DescribeInstanceInformation", odd).unwrap_err();
    assert_eq!(refused.kind(), Refused::InvalidParameter);
}

fn assume(desk: &mut Desk, more: Value) -> Result<Value, Exception> {
    let mut input =
        json!({"RoleArn": "arn:aws:iam::000000000000:role/path/deploy", "RoleSessionName": "ci"});
    let more = more.as_object().unwrap().clone();
    input.as_object_mut().unwrap().extend(more);
    of(desk, "sts", "AssumeRole", input)
}

#[test]
fn a_session_is_known_by_its_token_alone_and_ends() {
    let mut desk = Desk::new();
    let assumed = assume(
        &mut desk,
        json!({"DurationSeconds": "900", "ExternalId": "x"}),
    )
    .unwrap();
    let credentials = &assumed["Credentials"];
    let token = credentials["SessionToken"].as_str().unwrap();
    let session = Session::open(&desk.keychain, token).unwrap();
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
        session_secret(&desk.keychain, token)
    );
    assert_eq!(session.expires_at, desk.state.now().plus_ms(900_000));
    // Another deployment, or a token that somebody altered, is nobody's.
    assert_eq!(Session::open(&Keychain::new([8; 32]), token), None);
    assert_eq!(Session::open(&desk.keychain, &token.to_lowercase()), None);
    assert_eq!(Session::open(&desk.keychain, ""), None);
}

#[test]
fn what_is_no_role_no_name_or_no_time_is_refused() {
    let mut desk = Desk::new();
    for more in [
        json!({"RoleArn": ""}),
        json!({"RoleArn": "arn:aws:iam::999999999999:role/deploy"}),
        json!({"RoleArn": "arn:aws:iam::000000000000:user/deploy"}),
        json!({"RoleArn": "arn:aws:iam::000000000000:role/"}),
        json!({"RoleSessionName": "x"}),
        json!({"RoleSessionName": "with space"}),
        json!({"DurationSeconds": "60"}),
        json!({"DurationSeconds": "for ever"}),
    ] {
        let refused = assume(&mut desk, more.clone()).unwrap_err();
        assert_eq!(refused.kind(), Refused::InvalidParameter, "{more}");
    }
}
