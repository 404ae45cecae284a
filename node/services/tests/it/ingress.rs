//! ExposeService, LaunchService, and who may have a host name on the shared balancer.

use super::*;

const ELB: &str = "elasticloadbalancing";

fn launch(api: &mut TestApi, cluster: &str, mut more: Value) -> Result<Value, Exception> {
    more["cluster"] = cluster.into();
    more["service"] = "site".into();
    more["image"] = "site:1".into();
    more["containerPort"] = 80.into();
    api.own("LaunchService", more)
}

fn expose(api: &mut TestApi, cluster: &str, mut more: Value) -> Result<Value, Exception> {
    more["cluster"] = cluster.into();
    more["service"] = "web".into();
    api.own("ExposeService", more)
}

/// Creates a cluster with the service `web`, in a VPC of its own.
fn add_cluster(api: &mut TestApi, cluster: &str) {
    let mut ec2 = |operation, body| api.call_service("ec2", operation, body).unwrap();
    let vpc = ec2("CreateVpc", json!({"CidrBlock": "10.0.0.0/16"}))["Vpc"]["VpcId"].take();
    let subnet = ec2(
        "CreateSubnet",
        json!({"CidrBlock": "10.0.0.0/24", "VpcId": vpc}),
    );
    let group = ec2(
        "CreateSecurityGroup",
        json!({"GroupName": "web", "Description": "web", "VpcId": vpc}),
    );
    let network = json!({"awsvpcConfiguration": {"subnets": [subnet["Subnet"]["SubnetId"]], "securityGroups": [group["GroupId"]]}});
    api.ok("CreateCluster", json!({"clusterName": cluster}));
    api.register(&json!({"family": cluster, "networkMode": "awsvpc", "containerDefinitions": [{"name": "app", "image": "i", "memory": 64, "portMappings": [{"containerPort": 80}]}]}));
    api.ok("CreateService", json!({"cluster": cluster, "serviceName": "web", "taskDefinition": cluster, "desiredCount": 0, "networkConfiguration": network}));
}

fn two_clusters() -> TestApi {
    let mut api = TestApi::new();
    add_cluster(&mut api, "a");
    add_cluster(&mut api, "b");
    api
}

fn balancer(api: &mut TestApi) -> Value {
    api.call_service(ELB, "DescribeLoadBalancers", json!({}))
        .unwrap()["LoadBalancers"][0]
        .take()
}

#[test]
fn one_balancer_serves_many_vpcs_and_names() {
    let mut api = TestApi::new();
    for number in 0..105 {
        let cluster = format!("c{}", number % 7);
        if number < 7 {
            add_cluster(&mut api, &cluster);
        }
        let exposed = expose(
            &mut api,
            &cluster,
            json!({"host": format!("n{number}.example"), "tls": true}),
        )
        .unwrap();
        assert_eq!(exposed["deploys"], number < 7);
    }
    expose(&mut api, "c0", json!({"host": "n0.example", "tls": true})).unwrap();
    assert_eq!(items(&balancer(&mut api)["SecurityGroups"]).len(), 1);
    assert_eq!(api.state.table().count("acm:certificate"), 105);
    // Each name has a rule and a redirect.
    assert_eq!(
        api.state
            .table()
            .count("elasticloadbalancing:listener-rule"),
        210
    );
}

#[test]
fn a_team_gets_no_name_or_port_of_others() {
    let mut api = two_clusters();
    expose(&mut api, "a", json!({"host": "*.wild.example"})).unwrap();
    let generated = format!("x.{}", text(&balancer(&mut api)["DNSName"]));
    api.own_ok(
        "ConfigureRegistry",
        json!({"host": "images.example:5000", "addAliases": ["alias.example"]}),
    );
    api.sign_in_as("team-a", "cluster", Some("a"));
    launch(&mut api, "a", json!({"host": "a.example", "tls": true})).unwrap();
    api.ok(
        "DeleteService",
        json!({"cluster": "a", "service": "site", "force": true}),
    );
    api.sign_in_as("team-b", "cluster", Some("b"));
    let before = api.snapshot();
    for (request, why) in [
        (
            json!({"host": "A.example", "port": 8080}),
            "another cluster",
        ),
        (json!({"host": "x.wild.example"}), "already leads"),
        (json!({"host": generated}), "reserved"),
        (json!({"host": "images.example"}), "reserved"),
        (json!({"host": "alias.example"}), "reserved"),
        (json!({"host": "nodes.example"}), "reserved"),
        (json!({"host": "*.example"}), "exact host name"),
        (json!({}), "exact host name"),
        (json!({"host": "b.example", "port": 22}), "below 1024"),
        (json!({"host": "b.example", "port": 443}), "share port"),
        (json!({"host": "b.example", "port": 6570}), "Quorate uses"),
    ] {
        let error = expose(&mut api, "b", request).unwrap_err();
        assert!(error.message().contains(why), "{error:?}");
    }
    assert_eq!(
        launch(&mut api, "a", json!({})).unwrap_err().kind(),
        Refused::AccessDenied
    );
    assert!(api.snapshot() == before);
    expose(&mut api, "b", json!({"host": "b.example"})).unwrap();
    launch(&mut api, "b", json!({})).unwrap();
    let launched = launch(&mut api, "b", json!({"host": "site.example"})).unwrap();
    let route = api.own_ok(
        "DescribeServiceRoute",
        json!({"cluster": "b", "service": "site", "url": launched["url"]}),
    );
    assert_eq!(route["port"], 80);
}

#[test]
fn a_deployer_can_neither_expose_nor_launch() {
    let mut api = two_clusters();
    api.sign_in_as("ci", "deployer", None);
    for call in [expose, launch] {
        assert_eq!(
            call(&mut api, "a", json!({"host": "a.example"}))
                .unwrap_err()
                .kind(),
            Refused::AccessDenied
        );
    }
}

#[test]
fn a_launch_compares_content_and_says_what_it_removes() {
    let mut api = two_clusters();
    let full =
        json!({"tls": true, "environment": {"MODE": "live"}, "memory": 128, "volumes": ["/data/"]});
    let first = launch(&mut api, "a", full.clone()).unwrap();
    assert_eq!(first["volumes"], json!({"/data": "site_data-bd4741"}));
    assert_eq!(launch(&mut api, "a", full).unwrap()["deploys"], false);
    let kept = launch(&mut api, "a", json!({})).unwrap();
    assert_eq!(
        (&kept["deploys"], &kept["removed"]),
        (&json!(false), &json!([]))
    );
    let second = launch(&mut api, "a", json!({"host": "a.example", "reset": true})).unwrap();
    assert_eq!(second["url"], "https://a.example");
    assert_eq!(second["taskDefinition"], "a-site:2");
    assert_eq!(second["volumes"], first["volumes"]);
    assert_eq!(
        second["removed"],
        json!(["the variable MODE", "the memory limit"])
    );
    assert!(launch(&mut api, "a", json!({"mustBeNew": true})).is_err());
}

#[test]
fn the_secrets_of_a_launch_belong_to_its_cluster_and_go_with_its_service() {
    let mut api = two_clusters();
    let name = launch_secrets_prefix("a", "site") + "TOKEN";
    let arn = api
        .call_service(
            "secretsmanager",
            "CreateSecret",
            json!({"Name": name, "SecretString": "x"}),
        )
        .unwrap()["ARN"]
        .take();
    launch(&mut api, "a", json!({"secrets": [["TOKEN", arn]]})).unwrap();
    let key = quorate_core::table::RowKey::new(quorate_core::table::SECRET, &name);
    assert_eq!(
        api.state.table().get(&key).unwrap().value.owner,
        Some("a".parse().unwrap())
    );
    api.ok(
        "DeleteService",
        json!({"cluster": "a", "service": "site", "force": true}),
    );
    assert!(api.state.table().get(&key).is_none());
}

#[test]
fn acme_replaces_a_certificate_of_the_cluster_ca() {
    let mut api = two_clusters();
    let request = json!({"host": "a.example", "tls": true});
    expose(&mut api, "a", request.clone()).unwrap();
    api.own_ok(
        "ConfigureLoadBalancing",
        json!({"acmeDirectory": "https://acme.test/directory"}),
    );
    for _ in 0..2 {
        expose(&mut api, "a", request.clone()).unwrap();
    }
    assert_eq!(api.state.table().count("acm:certificate"), 2);
    let route = api.own_ok(
        "DescribeServiceRoute",
        json!({"cluster": "a", "service": "web", "url": "https://a.example"}),
    );
    assert_eq!(route["isCertificatePending"], true);
}

#[test]
fn tagging_rights_steer_no_traffic() {
    let mut api = two_clusters();
    expose(&mut api, "a", json!({})).unwrap();
    let shown = balancer(&mut api);
    let subnets = api
        .call_service("ec2", "DescribeSubnets", json!({}))
        .unwrap();
    api.sign_in_with("tagger", json!([{"Effect": "Allow", "Action": ["ec2:CreateTags", "elasticloadbalancing:AddTags"], "Resource": "*"}]));
    for (resource, key) in [
        (&shown["LoadBalancerArn"], "quorate:hostnames"),
        (&shown["LoadBalancerArn"], "quorate:floating-address"),
        (&shown["SecurityGroups"][0], "quorate:compose-network"),
        (&subnets["Subnets"][0]["SubnetId"], "quorate:express"),
    ] {
        let (service, operation, member) = if text(resource).starts_with("arn:") {
            (ELB, "AddTags", "ResourceArns")
        } else {
            ("ec2", "CreateTags", "Resources")
        };
        let mut tag = |key| {
            api.call_service(
                service,
                operation,
                json!({member: [resource], "Tags": [{"Key": key, "Value": "x"}]}),
            )
        };
        tag("team").unwrap();
        assert_eq!(tag(key).unwrap_err().kind(), Refused::AccessDenied, "{key}");
    }
}

#[test]
fn launch_does_not_stop_a_service_with_a_volume_for_a_missing_image() {
    let mut api = two_clusters();
    launch(
        &mut api,
        "a",
        json!({"host": "a.example", "volumes": ["/data"]}),
    )
    .unwrap();
    launch(&mut api, "b", json!({"host": "b.example"})).unwrap();
    let image = "000000000000.dkr.ecr.us-east-1.amazonaws.com/site:177";
    let mut request =
        json!({"cluster": "a", "service": "site", "image": image, "containerPort": 80});
    let before = api.state.table().revision();
    let error = api.own("LaunchService", request.clone()).unwrap_err();
    assert!(
        error.message().contains("registry does not have"),
        "{error}"
    );
    assert_eq!(api.state.table().revision(), before);
    // Without a volume, the old task serves until the new task is healthy.
    request["cluster"] = "b".into();
    api.own_ok("LaunchService", request);
}
