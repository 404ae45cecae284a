//! The migration from the rules of release 0.3 keeps connections inside the cluster, with resources that users can see.

use quorate_core::network::Entry;

use super::task_network::definition;
use super::vpcs::tcp;
use super::*;

/// A cluster of 0.3 with one instance on the task network.
fn released() -> TestApi {
    let mut api = TestApi::at_version(StateVersion::BASE);
    api.register(&definition("awsvpc"));
    api.host(1, true);
    api
}

fn upgrade(api: &mut TestApi) {
    let raise = Raise {
        to: StateVersion::NEWEST,
        members: Vec::new(),
    };
    api.apply(Command::RaiseVersion(raise)).unwrap();
    let tasks = Vec::from_iter(api.state.tasks().cloned());
    assert!(api.state.awaits_migration());
    for _ in 0..20 {
        if api.state.is_migrated() {
            assert_eq!(Vec::from_iter(api.state.tasks().cloned()), tasks);
            return;
        }
        api.request = api.mint.request();
        let command =
            lifecycle::migration::next_command(&api.context(find("ecs", "RunTask").unwrap()));
        api.apply(command).unwrap();
    }
    panic!("the migration does not end");
}

fn peerings(api: &mut TestApi) -> Vec<BTreeSet<String>> {
    let described = api.ec2("DescribeVpcPeeringConnections", json!({}));
    let ends = |peering: &Value| {
        BTreeSet::from(
            ["RequesterVpcInfo", "AccepterVpcInfo"]
                .map(|end| text(&peering[end]["VpcId"]).to_owned()),
        )
    };
    items(&described["VpcPeeringConnections"])
        .iter()
        .map(ends)
        .collect()
}

#[test]
fn copied_ids_become_resources_that_admit_the_cluster() {
    let mut api = released();
    let (subnet, group) = (json!("subnet-0abc"), json!("sg-0abc"));
    api.run_in(&subnet, &[&group], 1);
    upgrade(&mut api);
    let described =
        api.ec2("DescribeSecurityGroups", json!({"GroupIds": [group]}))["SecurityGroups"][0].take();
    assert_eq!(described["Tags"][0]["Key"], "quorate:kept-by-upgrade");
    assert_eq!(
        described["IpPermissions"][0]["IpRanges"][0]["CidrIp"],
        "0.0.0.0/0"
    );
    let task = api.run_in(&subnet, &[&group], 1)["tasks"][0].take();
    assert_eq!(
        task["containers"][0]["networkBindings"],
        json!([]),
        "{task}"
    );
}

#[test]
fn only_a_vpc_that_admits_other_tasks_is_peered() {
    let mut api = released();
    let [front, back, apart] = ["front", "back", "apart"].map(|name| {
        let vpc = api.vpc();
        let subnet = api.subnet(&vpc, "10.20.1.0/24");
        let group = api.group(&vpc, name);
        api.run_in(&subnet, &[&group], 1);
        (vpc, group)
    });
    api.ec2(
        "AuthorizeSecurityGroupIngress",
        tcp(&back.1, 5432, &json!("10.0.0.0/8")),
    );
    api.ec2(
        "AuthorizeSecurityGroupIngress",
        tcp(&apart.1, 22, &json!("198.51.100.0/24")),
    );
    upgrade(&mut api);
    let with_back =
        |other: &Value| BTreeSet::from([other, &back.0].map(|vpc| text(vpc).to_owned()));
    assert_eq!(
        BTreeSet::from_iter(peerings(&mut api)),
        [with_back(&front.0), with_back(&apart.0)].into()
    );
    // A rule can name a group of a peered VPC, and of no other.
    api.ec2("AuthorizeSecurityGroupIngress", tcp(&back.1, 80, &front.1));
    assert_eq!(
        api.code(
            "ec2",
            "AuthorizeSecurityGroupIngress",
            tcp(&apart.1, 80, &front.1)
        ),
        "InvalidGroup.NotFound"
    );
}

#[test]
fn an_acl_in_use_allows_the_task_network_and_nothing_else() {
    let mut api = released();
    let vpc = api.vpc();
    let subnet = api.subnet(&vpc, "10.20.1.0/24");
    let acl = api.ec2("DescribeNetworkAcls", json!({}))["NetworkAcls"][0]["NetworkAclId"].take();
    let deny = json!({"NetworkAclId": acl, "RuleNumber": 1, "Protocol": "-1", "RuleAction": "deny", "Egress": false, "CidrBlock": "0.0.0.0/0"});
    api.ec2("CreateNetworkAclEntry", deny);
    api.run_in(&subnet, &[], 1);
    assert!(
        !api.entries()
            .iter()
            .any(|entry| matches!(entry, Entry::Acl(_)))
    );
    upgrade(&mut api);
    let enforced = api.entries().into_iter().find_map(|entry| match entry {
        Entry::Acl(acl) => Some(acl.entries),
        _ => None,
    });
    let inbound = enforced
        .unwrap()
        .into_iter()
        .filter(|entry| !entry.rule.is_egress);
    let first = Vec::from_iter(
        inbound
            .take(2)
            .map(|entry| (entry.rule.cidr.unwrap().to_string(), entry.is_allowed)),
    );
    assert_eq!(
        first,
        [
            ("10.9.0.0/28".to_owned(), true),
            ("0.0.0.0/0".to_owned(), false)
        ]
    );
}

#[test]
fn a_route_table_in_use_keeps_its_way_out() {
    let mut api = released();
    let vpc = api.vpc();
    let subnets = ["10.20.1.0/24", "10.20.2.0/24"].map(|range| api.subnet(&vpc, range));
    for subnet in &subnets {
        let table =
            api.ec2("CreateRouteTable", json!({"VpcId": vpc}))["RouteTable"]["RouteTableId"].take();
        api.ec2(
            "AssociateRouteTable",
            json!({"RouteTableId": table, "SubnetId": subnet}),
        );
    }
    api.run_in(&subnets[0], &[], 1);
    let isolated = |api: &mut TestApi| {
        Vec::from_iter(api.entries().into_iter().filter_map(|entry| match entry {
            Entry::Isolation(isolation) => Some(isolation.subnets),
            _ => None,
        }))
    };
    assert!(isolated(&mut api).is_empty());
    upgrade(&mut api);
    assert_eq!(isolated(&mut api), [[subnets[1].clone()]]);
}
