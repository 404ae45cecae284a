//! DNS, DiscoverInstances and Prometheus's targets, on one machine.

use std::net::UdpSocket;

use quorate_chaos::cluster::CLIENTS;
use quorate_tests::hosts::address;

use super::*;

/// It is healthy while `/tmp/well` exists. On SIGTERM it exits with 7 if DNS still has its address.
const CHECKED: &str = "trap '! nslookup -type=a db.shop.local | grep -w $(hostname -i) || exit 7; exit 0' TERM; sleep 3600 & wait";

/// The machines' own resolver: it answers every query with 192.0.2.7.
fn start_upstream() {
    let socket = UdpSocket::bind("0.0.0.0:53").expect("the clients' machine has the port free");
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, peer)) = socket.recv_from(&mut query) {
            let header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
            let record = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4, 192, 0, 2, 7];
            let _ = socket.send_to(&[&header, &query[12..length], &record].concat(), peer);
        }
    });
}

#[tokio::test]
async fn a_task_is_found_from_its_start_if_none_is_healthy_and_not_once_it_stops() {
    let hosts = Hosts::start(|options| options.agents = 1).await;
    start_upstream();
    let check = json!({"healthCheck": {"command": ["CMD", "test", "-e", "/tmp/well"], "interval": 5, "retries": 10}});
    hosts.register("own", "awsvpc", CHECKED, check).await;
    let mut service = hosts.launch("own", "a1", Some("db"));
    service["serviceRegistries"] = json!([{"registryArn": hosts.ids["registry"], "containerName": "app", "containerPort": PORT}]);
    let db = hosts.serve("db", service).await;
    let gateway = hosts.gateway("a1").await;
    let dig = |member, words: &str| {
        hosts.on(
            member,
            &format!("dig +short +noedns +tries=1 +time=2 @{gateway} {words}"),
        )
    };
    eventually("it is in DNS", TASK_LIMIT, || async {
        dig("a1", "db.shop.local").filter(|found| found == address(&db))
    })
    .await;
    hosts.exec(&db, "touch /tmp/well").unwrap();
    eventually("it is healthy", TASK_LIMIT, || async {
        (hosts.ecs().service_tasks("db").await[0]["healthStatus"] == "HEALTHY").then_some(())
    })
    .await;

    hosts.on("a1", &format!("bash -c 'for size in 1 11 40 3000; do head -c $size /dev/urandom >/dev/udp/{gateway}/53; done'")).unwrap();
    assert!(
        dig("a1", "+tcp SRV db.shop.local")
            .unwrap()
            .starts_with("1 1 8080 ")
    );
    assert!(
        hosts
            .exec(&db, "nslookup -type=a example.test")
            .unwrap()
            .contains("192.0.2.7"),
        "other names are forwarded"
    );
    hosts
        .on(
            CLIENTS,
            &format!(
                "ip route add {gateway} via {} && busybox ping -c 1 {gateway}",
                hosts.cluster.machine("a1").unwrap().address
            ),
        )
        .unwrap();
    assert_eq!(
        [
            dig(CLIENTS, "example.test"),
            dig(CLIENTS, "+tcp db.shop.local")
        ],
        [None, None],
        "it is no open resolver"
    );

    let found = hosts.call(
        "servicediscovery",
        "discover_instances",
        &json!({"NamespaceName": "shop.local", "ServiceName": "db"}),
    );
    assert_eq!(
        found["Instances"][0]["Attributes"]["AWS_INSTANCE_IPV4"],
        address(&db)
    );
    prometheus_finds(&hosts, &format!("{}:{PORT}", address(&db)));

    let ecs = hosts.ecs();
    ecs.call("UpdateService", json!({"service": "db", "desiredCount": 0}))
        .await;
    let stopped = ecs
        .stopped(&[db["taskArn"].as_str().unwrap().to_owned()])
        .await;
    assert_eq!(
        stopped[0]["containers"][0]["exitCode"], 0,
        "it had left DNS when it got SIGTERM"
    );
}

fn prometheus_finds(hosts: &Hosts, target: &str) {
    let (key, api) = (
        &hosts.cluster.identity().key_pair,
        &hosts.cluster.living_nodes().next().expect("a node").1.api,
    );
    let url = format!("http://{api}/http_sd?cluster=default&service=db");
    let status = |flags: &str| {
        hosts
            .on(
                CLIENTS,
                &format!("curl -s -o /dev/null -w '%{{http_code}}' {flags} '{url}'"),
            )
            .expect("curl runs")
    };
    assert_eq!(
        [status(""), status(&format!("-u {}:wrong", key.id))],
        ["400", "400"]
    );
    let source = json!({"url": url, "basic_auth": {"username": key.id, "password": key.secret}});
    let file = hosts.cluster.directory().join("prometheus.yml");
    std::fs::write(
        &file,
        json!({"scrape_configs": [{"job_name": "tasks", "http_sd_configs": [source]}]}).to_string(),
    )
    .expect("it can be written");
    let printed = hosts
        .on(
            CLIENTS,
            &format!(
                "promtool check service-discovery --timeout 5s {} tasks",
                file.display()
            ),
        )
        .expect("promtool runs");
    assert!(
        printed.contains(target) && printed.contains(r#""__meta_quorate_service": "db""#),
        "{printed}"
    );
}
