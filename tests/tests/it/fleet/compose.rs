//! What `quorate up` and `down` do to a cluster's resources. `installed` runs the containers.

use std::fs;

use quorate_tests::harness::{SERVING_LIMIT, TestCluster, eventually};
use quorate_tests::tools::Operator;
use serde_json::{Value, json};

const FILE: &str = r#"
name: shop
services:
  web:
    image: web:${TAG}
    hostname: web
    extra_hosts: ["old:192.0.2.1"]
    ports: ["8080:80", "5353:53/udp", "5353:53"]
    secrets: [key]
    tmpfs: /run
    ulimits: {nofile: 4096}
    cpus: 0.5
  db:
    image: db
    volumes: ["data:/data"]
  exporter:
    image: exporter
    network_mode: host
    deploy: {mode: global}
volumes: {data: }
secrets: {key: {environment: KEY}}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn up_changes_only_what_differs_and_down_removes_it_all() {
    let cluster = TestCluster::start(|options| (options.nodes, options.agents) = (1, 0)).await;
    let (operator, ecs, file) = (
        // Its images are not to be pulled.
        Operator::of(&cluster).with(vec![("DOCKER_HOST", "unix:///missing".to_owned())]),
        cluster.any(),
        cluster.directory().join("compose.yaml"),
    );
    eventually(
        "the state has its newest version",
        SERVING_LIMIT,
        || async {
            ecs.client()
                .call_quorate("DescribeUpgrade", json!({}))
                .await
                .ok()
                .filter(|plan| plan["stateVersion"] != 1)
        },
    )
    .await;
    ecs.call("CreateCluster", json!({"clusterName": "default"}))
        .await;
    let changes = |words: &[&str]| {
        let answer: Value = serde_json::from_str(
            &operator.ok(&[words, &[file.to_str().unwrap(), "-o", "json"]].concat()),
        )
        .unwrap();
        let line = |change: &Value| {
            ["action", "kind", "name"]
                .map(|member| change[member].as_str().unwrap())
                .join(" ")
        };
        Vec::from_iter(answer["changes"].as_array().unwrap().iter().map(line))
    };
    let up = |text: &str, variables: &str| {
        fs::write(&file, text).unwrap();
        fs::write(file.with_file_name(".env"), variables).unwrap();
        let planned = changes(&["up", "--dry-run"]);
        assert_eq!(changes(&["up", "--detach"]), planned);
        assert_eq!(changes(&["up", "--detach"]), [""; 0]);
        planned
    };
    assert_eq!(up(FILE, "TAG=1\nKEY=a").len(), 14);
    let redeployed = ["update task definition shop-web", "update service shop-web"];
    assert_eq!(up(FILE, "TAG=2\nKEY=a"), redeployed);
    assert_eq!(
        up(FILE, "TAG=2\nKEY=b")[..],
        [&["update secret compose/shop/secrets/key"], &redeployed[..]].concat()
    );
    fs::write(
        &file,
        FILE.replace("image: db", "image: db\n    profiles: [data]"),
    )
    .unwrap();
    assert!(
        operator
            .run(&["up", file.to_str().unwrap()])
            .2
            .contains("none of its profiles is enabled")
    );
    let smaller = FILE
        .replace(r#""8080:80", "5353:53/udp", "5353:53""#, r#""8080:81""#)
        .replace("  db:\n    image: db\n    volumes: [\"data:/data\"]\n", "");
    assert_eq!(
        up(&smaller, "TAG=2\nKEY=b").join(", "),
        "remove service shop-db, remove task definition shop-db, remove name db.shop.local, \
         update task definition shop-web, update service shop-web, remove port 5353"
    );
    let (code, _, error) = operator.run(&["up", file.to_str().unwrap(), "-p", "other"]);
    assert!(
        code == 98 && error.contains("port 8080 is taken"),
        "{error}"
    );

    assert_eq!(changes(&["down"]).last().unwrap(), "remove network shop");
    assert_eq!(changes(&["down"]), [""; 0]);
    for (service, operation, member) in [
        ("ec2", "DescribeVpcs", "Vpcs"),
        (
            "elasticloadbalancing",
            "DescribeTargetGroups",
            "TargetGroups",
        ),
        ("servicediscovery", "ListNamespaces", "Namespaces"),
        ("secretsmanager", "ListSecrets", "SecretList"),
    ] {
        assert_eq!(
            ecs.client()
                .call_service(
                    service,
                    operation,
                    if service == "ec2" {
                        json!({"Filters": [{"Name": "is-default", "Values": ["false"]}]})
                    } else {
                        json!({})
                    }
                )
                .await
                .unwrap()[member],
            json!([]),
            "{operation}"
        );
    }
    assert_eq!(
        ecs.call("ListTaskDefinitions", json!({})).await["taskDefinitionArns"],
        json!([])
    );
}
