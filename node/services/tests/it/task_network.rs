//! Addresses and security groups of tasks, from the request to the endpoint table.

use quorate_core::network::{Entry, NetworkOffer, NetworkSettings};

use super::vpcs::tcp;
use super::*;

impl TestApi {
    /// Registers an instance at 192.0.2.NUMBER. With `joins` it gets five addresses; the range has room for two such instances.
    pub(super) fn host(&mut self, number: u8, joins: bool) {
        let settings = NetworkSettings {
            range: "10.9.0.0/28".parse().unwrap(),
            subnet_prefix: 29,
            ..NetworkSettings::default()
        };
        let host = std::net::Ipv4Addr::new(192, 0, 2, number);
        let attributes = [
            ("ecs.capability.task-eni", ""),
            ("ecs.capability.container-health-check", ""),
            ("quorate.address", &host.to_string()),
        ];
        let new = NewInstance {
            network: joins.then_some(NetworkOffer { host, settings }),
            attributes: attributes
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            ..quorate_core::samples::instance(number.into())
        };
        self.apply(Command::RegisterInstance(Box::new(new)))
            .unwrap();
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        self.endpoints
            .changes_since(&EndpointTable::default())
            .filter_map(|(_, entry)| entry.cloned())
            .collect()
    }

    pub(super) fn run_in(&mut self, subnet: &Value, groups: &[&Value], count: u32) -> Value {
        self.ok("RunTask", json!({"taskDefinition": "own", "count": count, "networkConfiguration": within(subnet, groups)}))
    }
}

pub(super) fn within(subnet: &Value, groups: &[&Value]) -> Value {
    json!({"awsvpcConfiguration": {"subnets": [subnet], "securityGroups": groups}})
}

pub(super) fn definition(mode: &str) -> Value {
    let container = json!({"name": "app", "image": "x", "memory": 16, "portMappings": [{"containerPort": 80}], "healthCheck": {"command": ["CMD", "x"]}});
    json!({"family": "own", "networkMode": mode, "containerDefinitions": [container]})
}

/// Sets up the definition `own`, a VPC, and its subnet 10.20.1.0/24.
fn with_vpc() -> (TestApi, Value, Value) {
    let mut api = TestApi::new();
    api.register(&definition("awsvpc"));
    let vpc = api.vpc();
    let subnet = api.subnet(&vpc, "10.20.1.0/24");
    (api, vpc, subnet)
}

fn address(task: &Value) -> &Value {
    &task["containers"][0]["networkInterfaces"][0]["privateIpv4Address"]
}

fn publishes(task: &Value) -> bool {
    task["containers"][0]["networkBindings"] != json!([])
}

#[test]
fn ecs_and_ec2_show_the_same_interface_until_the_task_stops() {
    let (mut api, vpc, subnet) = with_vpc();
    api.host(1, true);
    let task = api.run_in(&subnet, &[], 1)["tasks"][0].take();
    assert_eq!(
        (address(&task), publishes(&task)),
        (&json!("10.9.0.2"), false)
    );
    let details = &task["attachments"][0]["details"];
    let shown = api.ec2(
        "DescribeNetworkInterfaces",
        json!({"NetworkInterfaceIds": [details[1]["value"]]}),
    )["NetworkInterfaces"][0]
        .take();
    assert_eq!(
        [
            &shown["SubnetId"],
            &shown["MacAddress"],
            &shown["PrivateIpAddress"]
        ],
        [0, 2, 3].map(|at| &details[at]["value"])
    );
    assert_eq!(
        (&shown["VpcId"], &shown["Groups"][0]["GroupName"]),
        (&vpc, &json!("default"))
    );
    assert_eq!(
        api.code("ec2", "DeleteSubnet", json!({"SubnetId": subnet})),
        "DependencyViolation"
    );
    api.snapshot();
    api.observe(TestApi::id(&task), TaskStatus::Stopped, Some(0));
    assert_eq!(
        api.ec2("DescribeNetworkInterfaces", json!({})),
        json!({"NetworkInterfaces": []})
    );
    api.ec2("DeleteSubnet", json!({"SubnetId": subnet}));
}

#[test]
fn an_exhausted_subnet_is_a_placement_reason_and_a_freed_address_is_reused() {
    let (mut api, _, subnet) = with_vpc();
    api.host(1, true);
    let answer = api.run_in(&subnet, &[], 6);
    assert_eq!(
        (
            answer["tasks"].as_array().unwrap().len(),
            &answer["failures"][0]["reason"]
        ),
        (5, &json!("RESOURCE:ENI"))
    );
    api.ok("CreateService", json!({"serviceName": "web", "taskDefinition": "own", "desiredCount": 1, "networkConfiguration": within(&subnet, &[])}));
    let why = api
        .own_ok("DescribePlacement", json!({"service": "web"}))
        .to_string();
    assert!(
        why.contains("Every address of its task subnet 10.9.0.0/29 is taken."),
        "{why}"
    );
    api.observe(
        TestApi::id(&answer["tasks"][2]),
        TaskStatus::Stopped,
        Some(0),
    );
    assert_eq!(
        address(&api.run_in(&subnet, &[], 1)["tasks"][0]),
        address(&answer["tasks"][2])
    );
}

#[test]
fn a_subnet_stays_with_its_instance_until_that_is_deregistered() {
    let mut api = TestApi::new();
    for number in [1, 2, 1, 3] {
        api.host(number, true);
    }
    let third = |api: &mut TestApi| {
        api.own_ok("DescribeNetwork", json!({}))["instances"]
            .as_array()
            .unwrap()
            .last()
            .unwrap()
            .clone()
    };
    assert_eq!(
        third(&mut api)["problem"],
        "every subnet of task-network-range 10.9.0.0/28 is taken"
    );
    api.ok(
        "DeregisterContainerInstance",
        json!({"containerInstance": "mi-00000000000000002"}),
    );
    api.host(3, true);
    assert_eq!(third(&mut api)["subnet"], "10.9.0.8/29");
}

#[test]
fn unknown_ids_are_refused_with_the_command_that_creates_them() {
    let (mut api, ..) = with_vpc();
    api.host(1, true);
    let run = json!({"taskDefinition": "own", "networkConfiguration": within(&json!("subnet-1"), &[&json!("sg-1")])});
    let (kind, why) = api.refused("RunTask", run.clone());
    assert_eq!(kind, Refused::InvalidParameter);
    assert!(
        why.contains("InvalidSubnetID.NotFound")
            && why.contains("quorate network create subnet-1 sg-1"),
        "{why}"
    );
    api.copy_ids();
    let task = api.ok("RunTask", run)["tasks"][0].take();
    assert_eq!(
        (address(&task), publishes(&task)),
        (&json!("10.9.0.2"), false)
    );
    assert!(api.entries().iter().any(|entry| matches!(entry, Entry::Interface { groups, vpc, .. } if *groups == ["sg-1"] && vpc == "vpc-1")));
    assert!(!api.entries().iter().any(
        |entry| matches!(entry, Entry::Rule(rule) if rule.group == "sg-1" && !rule.is_egress)
    ));
    let repeat = |vpc| json!({"id": "subnet-1", "vpcId": vpc});
    assert_eq!(
        api.own_ok("CreateNetworkResource", repeat("vpc-1"))["existed"],
        true
    );
    assert!(api.own("CreateNetworkResource", repeat("vpc-2")).is_err());
    for id in ["subnet-A", "eni-1", "sg-"] {
        assert!(
            api.own("CreateNetworkResource", json!({"id": id, "vpcId": "vpc-1"}))
                .is_err(),
            "{id}"
        );
    }
}

#[test]
fn a_task_whose_default_group_cannot_be_read_gets_one_without_rules() {
    for kind in ["ec2:subnet", "ec2:security-group"] {
        let (mut api, _, subnet) = with_vpc();
        api.host(1, true);
        api.damage(kind, "VpcId");
        api.run_in(&subnet, &[], 1);
        let network = api.state.tasks().next().unwrap().network.as_ref().unwrap();
        assert_eq!(network.groups, ["sg-unreadable"], "{kind}");
    }
}

#[test]
fn a_task_runs_only_where_its_groups_are_enforced() {
    let (mut api, vpc, subnet) = with_vpc();
    let group = api.group(&vpc, "a");
    api.host(1, false);
    assert_eq!(api.run_in(&subnet, &[&group], 1)["tasks"], json!([]));
    api.host(2, true);
    api.host(2, false);
    let answer = api.run_in(&subnet, &[&group], 1);
    assert_eq!(
        (&answer["tasks"], &answer["failures"][0]["reason"]),
        (&json!([]), &json!("ATTRIBUTE"))
    );
}

#[test]
fn a_deleted_group_is_refused_and_keeps_the_tasks_of_a_service_closed() {
    let (mut api, vpc, subnet) = with_vpc();
    let group = api.group(&vpc, "a");
    api.host(1, true);
    let run = |subnet: &Value| json!({"taskDefinition": "own", "networkConfiguration": within(subnet, &[&group])});
    let why = api.refused("RunTask", run(&json!("subnet-1"))).1;
    assert!(
        why.contains(&format!(
            "quorate network create subnet-1 --vpc {}",
            text(&vpc)
        )),
        "{why}"
    );
    api.ok("CreateService", json!({"serviceName": "web", "taskDefinition": "own", "desiredCount": 1, "networkConfiguration": within(&subnet, &[&group])}));
    api.ec2("DeleteSecurityGroup", json!({"GroupId": group}));
    assert!(
        api.refused("RunTask", run(&subnet))
            .1
            .contains("InvalidGroup.NotFound")
    );
    api.wait(1000);
    assert!(api.entries().iter().any(
        |entry| matches!(entry, Entry::Interface { groups, .. } if json!(groups) == json!([group]))
    ));
}

#[test]
fn a_range_matches_the_subnets_that_it_covers_also_those_created_later() {
    let (mut api, vpc, first) = with_vpc();
    let group = api.group(&vpc, "a");
    for (port, cidr) in [
        (1, "10.20.0.0/16"),
        (2, "10.20.2.0/23"),
        (3, "10.20.1.0/25"),
    ] {
        api.ec2(
            "AuthorizeSecurityGroupIngress",
            tcp(&group, port, &json!(cidr)),
        );
    }
    let (second, other_vpc) = (api.subnet(&vpc, "10.20.2.0/24"), api.vpc());
    api.subnet(&other_vpc, "10.20.2.0/24");
    let matched = |port| {
        let rule = api
            .entries()
            .into_iter()
            .find_map(|entry| {
                if let Entry::Rule(rule) = entry {
                    (rule.from == Some(port)).then_some(rule)
                } else {
                    None
                }
            })
            .unwrap();
        (
            rule.labels.len(),
            [&first, &second].map(|subnet| rule.labels.iter().any(|id| subnet == id)),
            rule.includes_instances,
        )
    };
    assert_eq!(
        [1, 2, 3].map(matched),
        [
            (2, [true, true], true),
            (1, [false, true], false),
            (0, [false, false], false)
        ]
    );
}
