//! EC2's VPCs, subnets, routes and security groups.

use super::*;

impl TestApi {
    pub(super) fn ec2(&mut self, operation: &str, input: Value) -> Value {
        self.call_service("ec2", operation, input).unwrap()
    }

    /// The code of the error, after checking that nothing changed.
    pub(super) fn code(&mut self, service: &str, operation: &str, input: Value) -> &'static str {
        let before = self.state.table().clone();
        let code = self
            .call_service(service, operation, input)
            .unwrap_err()
            .kind()
            .name();
        assert_eq!(*self.state.table(), before, "{operation}");
        code
    }

    pub(super) fn vpc(&mut self) -> Value {
        self.ec2("CreateVpc", json!({"CidrBlock": "10.20.0.0/16"}))["Vpc"]["VpcId"].take()
    }

    /// Creates the subnets `subnet-1` and `subnet-2` and the group `sg-1`, in the VPC `vpc-1`.
    pub(super) fn copy_ids(&mut self) {
        self.own_ok("CreateNetworkResource", json!({"id": "vpc-1"}));
        for id in ["subnet-1", "subnet-2", "sg-1"] {
            self.own_ok("CreateNetworkResource", json!({"id": id, "vpcId": "vpc-1"}));
        }
    }

    pub(super) fn subnet(&mut self, vpc: &Value, cidr: &str) -> Value {
        self.ec2("CreateSubnet", json!({"VpcId": vpc, "CidrBlock": cidr}))["Subnet"]["SubnetId"]
            .take()
    }

    pub(super) fn group(&mut self, vpc: &Value, name: &str) -> Value {
        self.ec2(
            "CreateSecurityGroup",
            json!({"VpcId": vpc, "GroupName": name, "Description": "x"}),
        )["GroupId"]
            .take()
    }
}

pub(super) fn tcp(group: &Value, port: u32, peer: &Value) -> Value {
    let (list, member) = if peer.as_str().unwrap().starts_with("sg-") {
        ("UserIdGroupPairs", "GroupId")
    } else {
        ("IpRanges", "CidrIp")
    };
    json!({"GroupId": group, "IpPermissions": [{"IpProtocol": "6", "FromPort": port, "ToPort": port, list: [{member: peer}]}]})
}

fn filter(name: &str, value: &Value) -> Value {
    json!({"Filters": [{"Name": name, "Values": [value]}]})
}

#[test]
fn a_vpc_comes_and_goes_with_its_group_route_table_and_acl() {
    let mut api = TestApi::new();
    let vpc = api.vpc();
    let group =
        api.ec2("DescribeSecurityGroups", filter("vpc-id", &vpc))["SecurityGroups"][0].take();
    assert_eq!(
        group["IpPermissions"][0]["UserIdGroupPairs"][0]["GroupId"],
        group["GroupId"]
    );
    assert_eq!(
        group["IpPermissionsEgress"][0]["IpRanges"],
        json!([{"CidrIp": "0.0.0.0/0"}])
    );
    assert_eq!(
        api.ec2(
            "DescribeRouteTables",
            filter("association.main", &json!("true"))
        )["RouteTables"][0]["Routes"][0]["GatewayId"],
        "local"
    );
    assert_eq!(
        api.ec2("DescribeNetworkAcls", filter("default", &json!("true")))["NetworkAcls"][0]["VpcId"],
        vpc
    );
    assert_eq!(
        api.code(
            "ec2",
            "DeleteSecurityGroup",
            json!({"GroupId": group["GroupId"]})
        ),
        "CannotDelete"
    );
    api.snapshot();
    api.ec2("DeleteVpc", json!({"VpcId": vpc}));
    assert_eq!(
        api.code("ec2", "DescribeVpcs", json!({"VpcIds": [vpc]})),
        "InvalidVpcID.NotFound"
    );
    assert!(
        api.state
            .table()
            .rows()
            .all(|row| row.key.kind == "ec2:deleted-security-group")
    );
}

#[test]
fn bad_input_gets_ec2_s_errors_and_changes_nothing() {
    let mut api = TestApi::new();
    let (vpc, other_vpc) = (api.vpc(), api.vpc());
    let (subnet, group, peer, foreign) = (
        api.subnet(&vpc, "10.20.1.0/24"),
        api.group(&vpc, "a"),
        api.group(&vpc, "b"),
        api.group(&other_vpc, "a"),
    );
    api.ec2("AuthorizeSecurityGroupIngress", tcp(&group, 80, &peer));
    api.ec2(
        "AuthorizeSecurityGroupIngress",
        tcp(&group, 80, &json!("10.0.0.0/8")),
    );
    let address = api.ec2("AllocateAddress", json!({"Domain": "vpc"}))["AllocationId"].take();
    api.ec2(
        "CreateNatGateway",
        json!({"SubnetId": subnet, "AllocationId": address}),
    );
    let in_vpc = |cidr: &str| json!({"VpcId": vpc, "CidrBlock": cidr});
    let (invalid, authorize) = ("InvalidParameterException", "AuthorizeSecurityGroupIngress");
    for (operation, input, expected) in [
        ("CreateVpc", json!({"CidrBlock": "10.0.0.0"}), invalid),
        (
            "CreateVpc",
            json!({"CidrBlock": "10.0.0.0/8"}),
            "InvalidVpc.Range",
        ),
        ("CreateVpc", json!({}), "MissingParameter"),
        (
            "CreateVpc",
            json!({"CidrBlock": "10.0.0.0/16", "Ipv4IpamPoolId": "ipam-pool-1"}),
            "UnsupportedFeatureException",
        ),
        (
            "CreateVpc",
            json!({"CidrBlock": "10.0.0.0/16", "DryRun": true}),
            "DryRunOperation",
        ),
        (
            "CreateSubnet",
            in_vpc("10.20.1.128/25"),
            "InvalidSubnet.Conflict",
        ),
        (
            "CreateSubnet",
            in_vpc("10.20.0.0/20"),
            "InvalidSubnet.Conflict",
        ),
        (
            "CreateSubnet",
            in_vpc("10.21.0.0/24"),
            "InvalidSubnet.Range",
        ),
        ("CreateSubnet", in_vpc("10.20.300.0/24"), invalid),
        (
            "CreateSubnet",
            json!({"VpcId": vpc, "CidrBlock": "10.20.2.0/24", "AvailabilityZone": "moon"}),
            invalid,
        ),
        (
            "CreateSecurityGroup",
            json!({"VpcId": vpc, "GroupName": "A", "Description": "x"}),
            "InvalidGroup.Duplicate",
        ),
        (
            "CreateSecurityGroup",
            json!({"GroupName": "c", "Description": "x"}),
            "VPCIdNotSpecified",
        ),
        (
            authorize,
            tcp(&group, 80, &peer),
            "InvalidPermission.Duplicate",
        ),
        (
            authorize,
            tcp(&group, 80, &json!("10.1.2.3/8")),
            "InvalidPermission.Duplicate",
        ),
        (
            authorize,
            tcp(&group, 80, &foreign),
            "InvalidGroup.NotFound",
        ),
        (authorize, tcp(&group, 80, &json!("10.0.0.0/33")), invalid),
        (authorize, tcp(&group, 65_536, &peer), invalid),
        (authorize, json!({"GroupId": group}), "MissingParameter"),
        (
            "RevokeSecurityGroupIngress",
            tcp(&group, 81, &peer),
            "InvalidPermission.NotFound",
        ),
        (
            "RevokeSecurityGroupEgress",
            tcp(&group, 80, &peer),
            "InvalidPermission.NotFound",
        ),
        (
            "DeleteSecurityGroup",
            json!({"GroupId": peer}),
            "DependencyViolation",
        ),
        (
            "DeleteSubnet",
            json!({"SubnetId": subnet}),
            "DependencyViolation",
        ),
        ("DeleteVpc", json!({"VpcId": vpc}), "DependencyViolation"),
        (
            "ReleaseAddress",
            json!({"AllocationId": address}),
            "InvalidIPAddress.InUse",
        ),
        (
            "CreateNatGateway",
            json!({"SubnetId": subnet, "AllocationId": address}),
            "Resource.AlreadyAssociated",
        ),
        (
            "CreateTags",
            json!({"Resources": [vpc, "subnet-0"], "Tags": [{"Key": "a"}]}),
            "InvalidSubnetID.NotFound",
        ),
        ("DescribeSubnets", filter("color", &json!("red")), invalid),
    ] {
        assert_eq!(
            api.code("ec2", operation, input.clone()),
            expected,
            "{operation} {input}"
        );
    }
}

#[test]
fn filters_take_tags_and_wildcards() {
    let mut api = TestApi::new();
    let (vpc, _) = (api.vpc(), api.vpc());
    api.ec2(
        "CreateTags",
        json!({"Resources": [vpc], "Tags": [{"Key": "Name", "Value": "shop.a*"}]}),
    );
    let count = |api: &mut TestApi, value: &str| {
        api.ec2("DescribeVpcs", filter("tag:Name", &json!(value)))["Vpcs"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(
        ["shop*", "shop?a\\*", "shop", "s.*"].map(|value| count(&mut api, value)),
        [1, 1, 0, 0]
    );
    assert_eq!(
        api.ec2("DescribeTags", filter("tag:Name", &json!("*")))["Tags"][0]["ResourceId"],
        vpc
    );
    api.ec2(
        "DeleteTags",
        json!({"Resources": [vpc], "Tags": [{"Key": "Name", "Value": "other"}]}),
    );
    assert_eq!(count(&mut api, "*"), 1);
    api.ec2(
        "DeleteTags",
        json!({"Resources": [vpc], "Tags": [{"Key": "Name"}]}),
    );
    assert_eq!(count(&mut api, "*"), 0);
}

#[test]
fn zones_are_those_of_the_instances_and_at_least_three() {
    let mut api = TestApi::with_room();
    let zones = api.ec2(
        "DescribeAvailabilityZones",
        filter("state", &json!("available")),
    )["AvailabilityZones"]
        .take();
    assert_eq!(
        [0, 1, 2].map(|at| zones[at]["ZoneName"].as_str().unwrap()),
        ["rack-1", "us-east-1a", "us-east-1b"]
    );
    api.ec2("CreateDefaultVpc", json!({}));
    assert_eq!(
        api.ec2("DescribeSubnets", filter("default-for-az", &json!("true")))["Subnets"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(
        api.code("ec2", "CreateDefaultVpc", json!({})),
        "DefaultVpcAlreadyExists"
    );
}

#[test]
fn an_association_moves_between_route_tables_and_goes_with_its_subnet() {
    let mut api = TestApi::new();
    let vpc = api.vpc();
    let subnet = api.subnet(&vpc, "10.20.1.0/24");
    let [first, again, second] = ["a", "a", "b"].map(|token| {
        api.ec2(
            "CreateRouteTable",
            json!({"VpcId": vpc, "ClientToken": token}),
        )["RouteTable"]["RouteTableId"]
            .take()
    });
    assert_eq!(first, again);
    let association = api.ec2(
        "AssociateRouteTable",
        json!({"RouteTableId": first, "SubnetId": subnet}),
    )["AssociationId"]
        .take();
    assert_eq!(
        api.code(
            "ec2",
            "AssociateRouteTable",
            json!({"RouteTableId": second, "SubnetId": subnet})
        ),
        "Resource.AlreadyAssociated"
    );
    api.ec2(
        "ReplaceRouteTableAssociation",
        json!({"AssociationId": association, "RouteTableId": second}),
    );
    api.ec2("DeleteRouteTable", json!({"RouteTableId": first}));
    assert_eq!(
        api.code("ec2", "DeleteRouteTable", json!({"RouteTableId": second})),
        "DependencyViolation"
    );
    api.ec2("DeleteSubnet", json!({"SubnetId": subnet}));
    api.ec2("DeleteRouteTable", json!({"RouteTableId": second}));
}
