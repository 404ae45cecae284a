//! Express Mode.

use super::authorization::document;
use super::*;

const ARN: &str = "arn:aws:ecs:us-east-1:000000000000:service/default/web";

impl TestApi {
    fn express(&mut self, name: &str, mut more: Value) -> Result<Value, Exception> {
        (more["serviceName"], more["infrastructureRoleArn"]) =
            (name.into(), "arn:aws:iam::000000000000:role/infra".into());
        if more.get("taskDefinitionArn").is_none() {
            more["primaryContainer"]["image"] = "web:1".into();
        }
        self.call("CreateExpressGatewayService", more)
            .map(|mut it| it["service"]["activeConfigurations"][0].take())
    }

    /// Counts the balancers, listeners, rules, target groups, certificates and scalable targets.
    fn express_rows(&self) -> [usize; 6] {
        [
            "elasticloadbalancing:loadbalancer",
            "elasticloadbalancing:listener",
            "elasticloadbalancing:listener-rule",
            "elasticloadbalancing:targetgroup",
            "acm:certificate",
            "application-autoscaling:scalable-target",
        ]
        .map(|kind| self.state.table().count(kind))
    }
}

fn at(url: &str) -> Value {
    json!({"tags": [{"key": "quorate:url", "value": url}]})
}

#[test]
fn services_share_a_balancer_and_a_refused_request_leaves_nothing() {
    let mut api = TestApi::with_room();
    let first = api
        .express("web", json!({"primaryContainer": {"command": ["serve"]}}))
        .unwrap();
    assert!(
        text(&first["ingressPaths"][0]["endpoint"]).starts_with("https://web.quorate-"),
        "{first}"
    );
    assert_eq!(
        json!([
            first["cpu"],
            first["healthCheckPath"],
            first["primaryContainer"]["containerPort"]
        ]),
        json!(["256", "/ping", 80])
    );
    api.express("shop", at("https://shop.example")).unwrap();
    let before = api.snapshot();
    for (more, why) in [
        (at("https://shop.example"), "already leads"),
        (at("http://:443"), "already serves HTTPS"),
        (at("shop"), "must be http"),
        (
            json!({"scalingTarget": {"minTaskCount": 30}}),
            "minTaskCount",
        ),
        (json!({"healthCheckPath": "x"}), "CreateTargetGroup"),
    ] {
        let error = api.express("other", more).unwrap_err();
        assert!(error.message().contains(why), "{error:?}");
    }
    assert!(api.snapshot() == before);
    // The service that chose its URL also has a redirect on port 80.
    assert_eq!(api.express_rows(), [1, 2, 3, 4, 2, 2]);
    assert_eq!(
        items(&api.ok("ListServices", json!({"resourceManagementType": "ECS"}))["serviceArns"])
            .len(),
        2
    );

    let updated = api.ok(
        "UpdateExpressGatewayService",
        json!({"serviceArn": ARN, "primaryContainer": {"image": "web:2"}}),
    )["service"]["targetConfiguration"]
        .take();
    assert_eq!(
        (
            &updated["ingressPaths"],
            &updated["primaryContainer"]["command"]
        ),
        (&first["ingressPaths"], &json!(["serve"]))
    );
    let revisions = api.ok(
        "DescribeServiceRevisions",
        json!({"serviceRevisionArns": [updated["serviceRevisionArn"]]}),
    );
    assert_eq!(
        revisions["serviceRevisions"][0]["ecsManagedResources"]["autoScaling"]["scalableTarget"]["maxCapacity"],
        20
    );
    api.ok("DeleteExpressGatewayService", json!({"serviceArn": ARN}));
    api.ok("DeleteService", json!({"service": "shop", "force": true}));
    assert_eq!(api.express_rows(), [1, 0, 0, 0, 1, 0]);
}

#[test]
fn a_private_subnet_gets_an_internal_balancer() {
    let mut api = TestApi::with_room();
    let vpc = api
        .call_service("ec2", "CreateVpc", json!({"CidrBlock": "10.0.0.0/16"}))
        .unwrap();
    let subnet = api
        .call_service(
            "ec2",
            "CreateSubnet",
            json!({"CidrBlock": "10.0.0.0/24", "VpcId": vpc["Vpc"]["VpcId"]}),
        )
        .unwrap();
    let created = api
        .express(
            "web",
            json!({"networkConfiguration": {"subnets": [subnet["Subnet"]["SubnetId"]]}}),
        )
        .unwrap();
    assert_eq!(created["ingressPaths"][0]["accessType"], "PRIVATE");
    assert_eq!(
        api.call_service("elasticloadbalancing", "DescribeLoadBalancers", json!({}))
            .unwrap()["LoadBalancers"][0]["Scheme"],
        "internal"
    );
}

#[test]
fn the_role_makes_the_route_and_gives_the_caller_nothing_else() {
    for has_role in [false, true] {
        let mut api = TestApi::with_room();
        api.register(&json!({"family": "root", "containerDefinitions": [{"name": "Main", "image": "i", "memory": 64, "privileged": true, "portMappings": [{"containerPort": 80}]}]}));
        let trust = json!([{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": if has_role { "ecs.amazonaws.com" } else { "ec2.amazonaws.com" }}}]);
        api.iam(
            "CreateRole",
            json!({"RoleName": "infra", "AssumeRolePolicyDocument": document(trust)}),
        );
        api.iam("AttachRolePolicy", json!({"RoleName": "infra", "PolicyArn": "arn:aws:iam::aws:policy/service-role/AmazonECSInfrastructureRoleforExpressGatewayServices"}));
        api.sign_in_with("dev", json!([
    {"Effect": "Allow", "Action": ["ecs:*ExpressGatewayService", "ecs:RegisterTaskDefinition", "ecs:TagResource"], "Resource": "*"},
    {"Effect": "Allow", "Action": "iam:PassRole", "Resource": "arn:aws:iam::*:role/infra"},
    {"Effect": "Deny", "Action": "ecs:CreateService", "Resource": "*", "Condition": {"Bool": {"ecs:privileged": "true"}}},
]));
        let created = api.express("web", json!({}));
        assert_eq!(created.is_ok(), has_role, "{created:?}");
        assert_eq!(
            api.refused(
                "TagResource",
                json!({"resourceArn": ARN, "tags": at("https://bank.example")["tags"]})
            )
            .0,
            Refused::AccessDenied
        );
        for more in [
            at("https://bank.example"),
            json!({"taskDefinitionArn": "root"}),
            json!({"taskRoleArn": "admin"}),
            json!({"primaryContainer": {"secrets": [{"name": "A", "valueFrom": "a"}]}}),
        ] {
            assert_eq!(
                api.express("other", more.clone()).unwrap_err().kind(),
                Refused::AccessDenied,
                "{more}"
            );
        }
    }
}

#[test]
fn a_service_avoids_a_family_of_another_cluster() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "a"}));
    api.sign_in_as("team", "cluster", Some("a"));
    api.ok("RegisterTaskDefinition", json!({"family": "default-web", "containerDefinitions": [{"name": "app", "image": "app", "memory": 16}]}));
    api.become_administrator();
    api.express("web", json!({})).unwrap();
    let family = "default-web".parse().unwrap();
    assert_eq!(api.state.definitions_of(&family).count(), 1);
}
