//! ELBv2 and ACM.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_pki::{Authorities, PrivateKey, Subject, to_pem};

use super::*;

impl TestApi {
    pub(super) fn elb(&mut self, operation: &str, input: Value) -> Value {
        self.call_service("elasticloadbalancing", operation, input)
            .unwrap()
    }

    fn elb_error(&mut self, operation: &str, input: Value) -> String {
        self.call_service("elasticloadbalancing", operation, input)
            .unwrap_err()
            .to_string()
    }

    pub(super) fn target_group(&mut self, name: &str) -> Value {
        self.elb(
            "CreateTargetGroup",
            json!({"Name": name, "Protocol": "HTTP", "Port": 80}),
        )["TargetGroups"][0]["TargetGroupArn"]
            .take()
    }

    fn balancer(&mut self) -> Value {
        self.elb("CreateLoadBalancer", json!({"Name": "web"}))["LoadBalancers"][0]["LoadBalancerArn"].take()
    }

    pub(super) fn listener(&mut self, port: u16, group: &Value) -> Value {
        let input = json!({"LoadBalancerArn": self.balancer(), "Protocol": "HTTP", "Port": port, "DefaultActions": forward(group)});
        self.elb("CreateListener", input)["Listeners"][0]["ListenerArn"].take()
    }
}

fn forward(group: &Value) -> Value {
    json!([{"Type": "forward", "TargetGroupArn": group}])
}

fn rule(listener: &Value, priority: u32, actions: &Value) -> Value {
    json!({"ListenerArn": listener, "Priority": priority, "Conditions": [{"Field": "path-pattern", "Values": ["/a*"]}], "Actions": actions})
}

#[test]
fn creation_is_idempotent_and_deletion_follows_references() {
    let mut api = TestApi::new();
    let group = api.target_group("web");
    let listener = api.listener(80, &group);
    assert_eq!(
        (api.target_group("web"), api.listener(80, &group)),
        (group.clone(), listener.clone())
    );
    assert!(
        api.elb_error(
            "CreateLoadBalancer",
            json!({"Name": "web", "Type": "network"})
        )
        .contains("DuplicateLoadBalancerName")
    );
    api.elb("CreateRule", rule(&listener, 1, &forward(&group)));
    assert!(
        api.elb_error("DeleteTargetGroup", json!({"TargetGroupArn": group}))
            .contains("ResourceInUse")
    );
    let balancer = api.balancer();
    let protect = |value| json!({"LoadBalancerArn": balancer, "Attributes": [{"Key": "deletion_protection.enabled", "Value": value}]});
    api.elb("ModifyLoadBalancerAttributes", protect("true"));
    assert!(
        api.elb_error("DeleteLoadBalancer", json!({"LoadBalancerArn": balancer}))
            .contains("OperationNotPermitted")
    );
    api.elb("ModifyLoadBalancerAttributes", protect("false"));
    for _ in 0..2 {
        api.elb("DeleteLoadBalancer", json!({"LoadBalancerArn": balancer}));
        api.elb("DeleteTargetGroup", json!({"TargetGroupArn": group}));
    }
    assert!(
        api.elb_error("DescribeLoadBalancers", json!({"Names": ["web"]}))
            .contains("LoadBalancerNotFound")
    );
    assert_eq!(
        api.state.table().rows().len(),
        1,
        "only the row that orders creations is left"
    );
}

#[test]
fn rules_are_listed_by_priority_and_can_swap_theirs() {
    let mut api = TestApi::new();
    let group = api.target_group("web");
    let listener = api.listener(80, &group);
    let [first, second] = [10, 9].map(|priority| api.elb("CreateRule", rule(&listener, priority, &forward(&group)))["Rules"][0]["RuleArn"].take());
    assert!(
        api.elb_error("CreateRule", rule(&listener, 9, &forward(&group)))
            .contains("PriorityInUse")
    );
    assert!(
        api.elb_error(
            "SetRulePriorities",
            json!({"RulePriorities": [{"RuleArn": first, "Priority": 9}]})
        )
        .contains("PriorityInUse")
    );
    api.elb("SetRulePriorities", json!({"RulePriorities": [{"RuleArn": first, "Priority": 9}, {"RuleArn": second, "Priority": 10}]}));
    let page = api.elb(
        "DescribeRules",
        json!({"ListenerArn": listener, "PageSize": 2}),
    );
    assert_eq!(
        [&page["Rules"][0]["RuleArn"], &page["Rules"][1]["RuleArn"]],
        [&first, &second]
    );
    let last = api.elb(
        "DescribeRules",
        json!({"ListenerArn": listener, "Marker": page["NextMarker"]}),
    );
    assert_eq!(last["Rules"][0]["Priority"], "default");
    assert!(
        api.elb_error(
            "DeleteRule",
            json!({"RuleArn": last["Rules"][0]["RuleArn"]})
        )
        .contains("OperationNotPermitted")
    );
}

#[test]
fn what_cannot_work_is_refused_by_name_and_changes_nothing() {
    let mut api = TestApi::new();
    let (group, balancer) = (api.target_group("web"), api.balancer());
    let listener = api.listener(80, &group);
    let by_address = api.elb(
        "CreateTargetGroup",
        json!({"Name": "ip", "Protocol": "TCP", "Port": 80, "TargetType": "ip"}),
    )["TargetGroups"][0]["TargetGroupArn"]
        .take();
    let action = |action: Value| ("CreateRule", rule(&listener, 1, &json!([action])));
    let condition = |condition: Value| {
        (
            "CreateRule",
            json!({"ListenerArn": listener, "Priority": 1, "Conditions": [condition], "Actions": forward(&group)}),
        )
    };
    let attribute = |key: &str, value: &str| {
        (
            "ModifyTargetGroupAttributes",
            json!({"TargetGroupArn": group, "Attributes": [{"Key": key, "Value": value}]}),
        )
    };
    let cases = [
        (
            action(json!({"Type": "authenticate-oidc"})),
            "authenticate-oidc is not supported",
        ),
        (
            action(
                json!({"Type": "redirect", "RedirectConfig": {"StatusCode": "HTTP_301", "Path": "/a\r\nSet-Cookie: x"}}),
            ),
            "Path of the redirect",
        ),
        (
            action(json!({"Type": "redirect", "RedirectConfig": {"StatusCode": "HTTP_301"}})),
            "loop",
        ),
        (
            action(json!({"Type": "redirect"})),
            "needs a RedirectConfig",
        ),
        (
            action(
                json!({"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "ContentType": "a\r\nb: c"}}),
            ),
            "ContentType",
        ),
        (
            action(json!({"Type": "forward", "TargetGroupArn": by_address})),
            "IncompatibleProtocols",
        ),
        (
            action(json!({"Type": "forward", "ForwardConfig": {"TargetGroups": [{}]}})),
            "not a valid targetgroup ARN",
        ),
        (
            condition(json!({"Field": "path-pattern", "RegexValues": ["a"]})),
            "RegexValues is not supported",
        ),
        (
            condition(json!({"Field": "source-ip", "SourceIpConfig": {"Values": ["10.0.0.1"]}})),
            "valid values",
        ),
        (condition(json!({})), "Field"),
        (
            attribute("deregistration_delay.timeout_seconds", "3601"),
            "between 0 and 3600",
        ),
        (
            attribute("load_balancing.algorithm.anomaly_mitigation", "on"),
            "needs the weighted random",
        ),
        (attribute("no.such", "1"), "no.such is not supported"),
        (
            ("CreateLoadBalancer", json!({"Name": "a/b"})),
            "letters, digits and hyphens",
        ),
        (
            (
                "CreateLoadBalancer",
                json!({"Name": "six", "IpAddressType": "dualstack"}),
            ),
            "dualstack is not supported",
        ),
        (
            (
                "CreateTargetGroup",
                json!({"Name": "f", "TargetType": "lambda"}),
            ),
            "lambda is not supported",
        ),
        (
            (
                "ModifyTargetGroup",
                json!({"TargetGroupArn": group, "Matcher": {"HttpCode": "200-"}}),
            ),
            "Matcher.HttpCode",
        ),
        (
            (
                "CreateListener",
                json!({"LoadBalancerArn": balancer, "Protocol": "HTTPS", "Port": 443, "DefaultActions": forward(&group)}),
            ),
            "default certificate",
        ),
        (
            (
                "RegisterTargets",
                json!({"TargetGroupArn": by_address, "Targets": [{"Id": "10.0.0.1"}, {"Id": "127.0.0.1"}]}),
            ),
            "InvalidTarget",
        ),
        (
            (
                "AddTags",
                json!({"ResourceArns": [balancer], "Tags": [{"Key": "quorate:floating-address", "Value": "x"}]}),
            ),
            "IPv4 address",
        ),
    ];
    let before = api.state.table().clone();
    for ((operation, input), expected) in cases {
        let error = api.elb_error(operation, input);
        assert!(error.contains(expected), "{operation}: {error}");
    }
    assert_eq!(*api.state.table(), before);
}

#[test]
fn a_certificate_s_key_is_checked_and_stored_encrypted() {
    let (mut api, key) = (TestApi::new(), PrivateKey::from_seed(&[1; 32]));
    let chain = Authorities::new(&[2; 32], &[], 0).issue(
        &key.public(),
        Subject::Balancer(&["shop.test".to_owned()]),
        std::time::Duration::ZERO,
    );
    let import = |key: &PrivateKey| json!({"Certificate": STANDARD.encode(to_pem(&chain[0]) + &key.pem()), "PrivateKey": STANDARD.encode(key.pem())});
    let wrong = api
        .call_service(
            "acm",
            "ImportCertificate",
            import(&PrivateKey::from_seed(&[3; 32])),
        )
        .unwrap_err();
    assert!(wrong.message().contains("does not match"), "{wrong}");
    let arn = api
        .call_service("acm", "ImportCertificate", import(&key))
        .unwrap();
    assert!(!String::from_utf8_lossy(&api.snapshot()).contains(key.pem().lines().nth(1).unwrap()));
    let (balancer, group) = (api.balancer(), api.target_group("web"));
    api.elb("CreateListener", json!({"LoadBalancerArn": balancer, "Protocol": "HTTPS", "Port": 443, "Certificates": [arn], "DefaultActions": forward(&group)}));
    let shown = api
        .call_service("acm", "DescribeCertificate", arn.clone())
        .unwrap()["Certificate"]
        .take();
    assert_eq!(
        (&shown["DomainName"], &shown["InUseBy"]),
        (&json!("shop.test"), &json!([balancer]))
    );
    assert!(
        api.call_service("acm", "DeleteCertificate", arn)
            .unwrap_err()
            .to_string()
            .contains("ResourceInUse")
    );
    assert_eq!(api.attention(), [""; 0]);
    api.skip_ms(360 * 86_400_000);
    assert_eq!(api.attention(), ["certificate Expiring"]);
}

#[test]
fn the_cluster_s_ca_issues_at_once_renews_in_time_and_never_for_a_node_s_name() {
    let mut api = TestApi::new();
    for name in ["node.quorate", "*.quorate", "10.0.0.1", "a b"] {
        assert!(
            api.call_service("acm", "RequestCertificate", json!({"DomainName": name}))
                .is_err(),
            "{name}"
        );
    }
    let arn = api
        .call_service(
            "acm",
            "RequestCertificate",
            json!({"DomainName": "*.shop.test", "Options": {"ValidationMethod": "DNS"}}),
        )
        .unwrap();
    let described = api.call_service("acm", "DescribeCertificate", arn).unwrap();
    assert_eq!(described["Certificate"]["Status"], "ISSUED");
    assert_eq!(
        described["Certificate"]["Options"]["ValidationMethod"],
        "DNS"
    );
    let day = |days: u64| Millis(days * 86_400_000);
    assert!(
        quorate_controllers::certificates::CertificateOrder::due(&api.state, day(240)).is_empty()
    );
    let renewal = quorate_controllers::certificates::CertificateOrder::due(&api.state, day(250))[0]
        .renew(&api.state, &api.keychain, day(250))
        .unwrap();
    api.apply(renewal).unwrap();
    assert!(
        quorate_controllers::certificates::CertificateOrder::due(&api.state, day(480)).is_empty()
    );
}

#[test]
fn a_listener_is_refused_where_its_clients_would_reach_another_balancer() {
    let mut api = TestApi::new();
    let group = api.target_group("web");
    let first = api.listener(80, &group);
    let mut add = |balancer: Value, protocol: &str| {
        let group = api.elb(
            "CreateTargetGroup",
            json!({"Name": balancer["Name"], "Protocol": protocol, "Port": 80}),
        )["TargetGroups"][0]["TargetGroupArn"]
            .take();
        let arn =
            api.elb("CreateLoadBalancer", balancer)["LoadBalancers"][0]["LoadBalancerArn"].take();
        let input = json!({"LoadBalancerArn": arn, "Protocol": protocol, "Port": 80, "DefaultActions": forward(&group)});
        api.call_service("elasticloadbalancing", "CreateListener", input)
            .map(|mut it| it["Listeners"][0].take())
    };
    let second = add(json!({"Name": "second"}), "HTTP").unwrap();
    let refusal = add(json!({"Name": "tcp", "Type": "network"}), "TCP").unwrap_err();
    assert!(
        refusal.to_string().contains("quorate:floating-address"),
        "{refusal}"
    );
    add(json!({"Name": "udp", "Type": "network"}), "UDP").unwrap();
    add(
        json!({"Name": "inner", "Type": "network", "Scheme": "internal"}),
        "TCP",
    )
    .unwrap();
    let floating = add(json!({"Name": "floating", "Type": "network", "Tags": [{"Key": "quorate:floating-address", "Value": "192.0.2.9"}]}), "TCP").unwrap();
    let to_itself = json!([{"Type": "redirect", "RedirectConfig": {"Protocol": "HTTP", "Port": "80", "StatusCode": "HTTP_301"}}]);
    let attribute = |key: &str, value: &str| json!({"TargetGroupArn": group, "Attributes": [{"Key": key, "Value": value}]});
    for (operation, input, expected) in [
        (
            "RemoveTags",
            json!({"ResourceArns": [floating["LoadBalancerArn"]], "TagKeys": ["quorate:floating-address"]}),
            "Port 80 of the ingress",
        ),
        (
            "CreateRule",
            rule(&second["ListenerArn"], 1, &forward(&group)),
            "TargetGroupAssociationLimit",
        ),
        ("CreateRule", rule(&first, 1, &to_itself), "creates a loop"),
        (
            "ModifyTargetGroupAttributes",
            attribute("slow_start.duration_seconds", "5"),
            "between 30 and 900",
        ),
        (
            "ModifyTargetGroupAttributes",
            attribute("stickiness.app_cookie.cookie_name", "AWSALB"),
            "reserved",
        ),
        (
            "DescribeSSLPolicies",
            json!({"Names": ["ELBSecurityPolicy-TLS13-13-2021-06"]}),
            "SSLPolicyNotFound",
        ),
    ] {
        let error = api.elb_error(operation, input);
        assert!(error.contains(expected), "{operation}: {error}");
    }
    let policies = api.elb(
        "DescribeSSLPolicies",
        json!({"Names": ["ELBSecurityPolicy-TLS13-1-3-2021-06"]}),
    );
    assert_eq!(
        policies["SslPolicies"][0]["SslProtocols"],
        json!(["TLSv1.3"])
    );
}
