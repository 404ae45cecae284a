//! Cloud Map, and the tasks of services as its instances.

use quorate_core::network::Entry;

use super::task_network::{definition, within};
use super::*;

const SERVICE: &str = "servicediscovery";

impl TestApi {
    fn map(&mut self, operation: &str, input: Value) -> Value {
        self.call_service(SERVICE, operation, input).unwrap()
    }

    fn discover(&mut self, status: &str) -> Vec<Value> {
        let found = self.map(
            "DiscoverInstances",
            json!({"NamespaceName": "shop.local", "ServiceName": "web", "HealthStatus": status}),
        );
        found["Instances"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["Attributes"].clone())
            .collect()
    }

    fn healthy_in_table(&self) -> usize {
        self.entries()
            .iter()
            .filter(|entry| matches!(entry, Entry::Endpoint(one) if one.is_healthy))
            .count()
    }
}

/// With an instance, the namespace `shop.local` and its service `web`, which has A and SRV records.
fn with_registry() -> (TestApi, Value) {
    let mut api = TestApi::new();
    api.host(1, true);
    let operation = api.map(
        "CreatePrivateDnsNamespace",
        json!({"Name": "shop.local", "Vpc": "vpc-1"}),
    );
    let namespace = api.map("GetOperation", operation)["Operation"]["Targets"]["NAMESPACE"].take();
    let dns = json!({"DnsRecords": [{"Type": "A", "TTL": 10}, {"Type": "SRV", "TTL": 10}]});
    let service = api.map("CreateService", json!({"Name": "web", "NamespaceId": namespace, "DnsConfig": dns, "HealthCheckCustomConfig": {}}))["Service"].take();
    (api, service)
}

fn ecs_service(registry: Value) -> Value {
    json!({"serviceName": "app", "taskDefinition": "own", "desiredCount": 1, "serviceRegistries": [registry]})
}

#[test]
fn a_task_is_discovered_from_when_it_is_healthy_until_it_is_told_to_stop() {
    for (mode, expected) in [
        ("awsvpc", ["10.9.0.2", "80"]),
        ("bridge", ["192.0.2.1", "61000"]),
        ("host", ["192.0.2.1", "80"]),
    ] {
        let (mut api, service) = with_registry();
        api.register(&definition(mode));
        let mut create = ecs_service(
            json!({"registryArn": service["Arn"], "containerName": "app", "containerPort": 80}),
        );
        if mode == "awsvpc" {
            api.copy_ids();
            create["networkConfiguration"] = within(&json!("subnet-1"), &[]);
        }
        let arn = api.ok("CreateService", create)["service"]["serviceArn"].take();
        assert_eq!(
            api.ok(
                "ListServicesByNamespace",
                json!({"namespace": "shop.local"})
            ),
            json!({"serviceArns": [arn]})
        );
        api.wait(1000);
        let task = api.state.tasks().next().unwrap().id;
        api.settle_tasks();
        assert_eq!(
            (
                api.discover("HEALTHY").len(),
                api.discover("HEALTHY_OR_ELSE_ALL").len(),
                api.healthy_in_table()
            ),
            (0, 1, 0)
        );
        api.observe_health(task, Health::Healthy);
        let found = api.discover("HEALTHY").remove(0);
        assert_eq!(
            [&found["AWS_INSTANCE_IPV4"], &found["AWS_INSTANCE_PORT"]],
            expected,
            "{mode}"
        );
        assert_eq!(api.healthy_in_table(), 1);
        assert_eq!(
            api.code(SERVICE, "DeleteService", json!({"Id": service["Id"]})),
            "ResourceInUse"
        );
        assert_eq!(
            api.code(
                SERVICE,
                "DeregisterInstance",
                json!({"ServiceId": service["Id"], "InstanceId": task.to_string()})
            ),
            "InvalidInput"
        );
        api.ok("StopTask", json!({"task": task.to_string()}));
        assert_eq!((api.discover("ALL").len(), api.healthy_in_table()), (0, 0));
    }
}

#[test]
fn an_empty_list_removes_the_registry_with_a_new_deployment() {
    let (mut api, service) = with_registry();
    api.register(&definition("bridge"));
    api.ok(
        "CreateService",
        ecs_service(
            json!({"registryArn": service["Arn"], "containerName": "app", "containerPort": 80}),
        ),
    );
    let updated = api.ok(
        "UpdateService",
        json!({"service": "app", "serviceRegistries": []}),
    )["service"]
        .take();
    assert_eq!(
        (
            &updated["serviceRegistries"],
            updated["deployments"].as_array().unwrap().len()
        ),
        (&json!([]), 2)
    );
}

#[test]
fn a_registry_that_the_tasks_cannot_fill_is_refused() {
    let (mut api, service) = with_registry();
    api.register(&definition("bridge"));
    for (registry, expected) in [
        (
            json!({"registryArn": "arn:aws:servicediscovery:x"}),
            "was not found",
        ),
        (
            json!({"registryArn": service["Arn"]}),
            "'containerName' and 'containerPort' must be specified",
        ),
        (
            json!({"registryArn": service["Arn"], "containerName": "other", "containerPort": 80}),
            "does not exist",
        ),
        (
            json!({"registryArn": service["Arn"], "containerName": "app", "containerPort": 81}),
            "did not have a container port 81",
        ),
        (
            json!({"registryArn": service["Arn"], "port": 70_000}),
            "from 0 to 65535",
        ),
    ] {
        let (kind, text) = api.refused("CreateService", ecs_service(registry));
        assert!(
            kind == Refused::InvalidParameter && text.contains(expected),
            "{text}"
        );
    }
}

#[test]
fn a_registered_instance_has_the_health_that_its_owner_reports() {
    let (mut api, service) = with_registry();
    let named = json!({"ServiceId": service["Id"], "InstanceId": "db/1"});
    let with = |member: &str, value: Value| {
        let mut input = named.clone();
        input[member] = value;
        input
    };
    assert_eq!(
        api.code(
            SERVICE,
            "RegisterInstance",
            with("Attributes", json!({"AWS_INSTANCE_IPV4": "192.0.2.9"}))
        ),
        "InvalidInput"
    );
    let attributes = json!({"AWS_INSTANCE_IPV4": "192.0.2.9", "AWS_INSTANCE_PORT": "5432"});
    api.map("RegisterInstance", with("Attributes", attributes.clone()));
    assert_eq!(
        (api.discover("HEALTHY"), api.healthy_in_table()),
        (vec![attributes], 1)
    );
    api.map(
        "UpdateInstanceCustomHealthStatus",
        with("Status", json!("UNHEALTHY")),
    );
    assert_eq!(
        api.map(
            "GetInstancesHealthStatus",
            json!({"ServiceId": service["Arn"]})
        ),
        json!({"Status": {"db/1": "UNHEALTHY"}})
    );
    assert_eq!(api.healthy_in_table(), 0);
    api.map("DeregisterInstance", named.clone());
    assert_eq!(api.code(SERVICE, "GetInstance", named), "InstanceNotFound");
}

#[test]
fn bad_input_gets_cloud_map_s_errors_and_a_deleted_name_is_free_again() {
    let (mut api, service) = with_registry();
    let namespace = &service["NamespaceId"];
    let records = |kind: &str| json!({"Name": "x", "NamespaceId": namespace, "DnsConfig": {"DnsRecords": [{"Type": kind, "TTL": 1}]}});
    for (operation, input, expected) in [
        (
            "CreateHttpNamespace",
            json!({"Name": "SHOP.local"}),
            "NamespaceAlreadyExists",
        ),
        (
            "CreatePrivateDnsNamespace",
            json!({"Name": "a..b", "Vpc": "vpc-1"}),
            "InvalidInput",
        ),
        (
            "CreateService",
            json!({"Name": "web", "NamespaceId": namespace}),
            "ServiceAlreadyExists",
        ),
        (
            "CreateService",
            json!({"Name": "x", "NamespaceId": "ns-0"}),
            "NamespaceNotFound",
        ),
        (
            "CreateService",
            records("CNAME"),
            "UnsupportedFeatureException",
        ),
        (
            "CreateService",
            json!({"Name": "x", "NamespaceId": namespace, "HealthCheckConfig": {"Type": "TCP"}}),
            "UnsupportedFeatureException",
        ),
        (
            "UpdateService",
            json!({"Id": service["Id"], "Service": {"DnsConfig": {"DnsRecords": [{"Type": "A", "TTL": 1}]}}}),
            "InvalidInput",
        ),
        ("DeleteNamespace", json!({"Id": namespace}), "ResourceInUse"),
        (
            "DiscoverInstances",
            json!({"NamespaceName": "shop.local", "ServiceName": "x"}),
            "ServiceNotFound",
        ),
        (
            "GetOperation",
            json!({"OperationId": "x"}),
            "OperationNotFound",
        ),
    ] {
        assert_eq!(
            api.code(SERVICE, operation, input.clone()),
            expected,
            "{operation} {input}"
        );
    }
    let tags = json!([{"Key": "a", "Value": "b"}]);
    api.map(
        "TagResource",
        json!({"ResourceARN": service["Arn"], "Tags": tags}),
    );
    assert_eq!(
        api.map(
            "ListTagsForResource",
            json!({"ResourceARN": service["Arn"]})
        )["Tags"],
        tags
    );
    assert_eq!(
        api.map(
            "ListServices",
            json!({"Filters": [{"Name": "NAMESPACE_ID", "Values": [namespace]}]})
        )["Services"][0]["Id"],
        service["Id"]
    );
    api.map("DeleteService", json!({"Id": service["Id"]}));
    api.map("DeleteNamespace", json!({"Id": namespace}));
    api.map("CreateHttpNamespace", json!({"Name": "shop.local"}));
    assert_eq!(
        api.map("ListNamespaces", json!({}))["Namespaces"][0]["Type"],
        "HTTP"
    );
}
