//! Stable addresses of services and of internal balancers, on several machines.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use quorate_tests::harness::quorate_binary;
use quorate_tests::hosts::{Hosts, PORT, SERVER, address};

use super::machines::unplug;
use super::traffic::Traffic;
use super::*;

#[tokio::test]
async fn slow_nginx_gunicorn_and_postgresql_serve_through_a_deployment_an_upgrade_and_a_lost_machine()
 {
    let mut hosts =
        Hosts::start(|options| options.node_arguments = vec!["--healthy-after=15s".to_owned()])
            .await;
    let (ecs, operator, file) = (
        hosts.ecs(),
        Operator::of(&hosts.cluster),
        hosts.cluster.directory().join("compose.yaml"),
    );
    let up = |version| {
        std::fs::write(
            &file,
            include_str!("stack.yaml").replace("VERSION", version),
        )
        .unwrap();
        let _ = operator.ok(&["up", file.to_str().unwrap(), "--timeout", "240"]);
    };
    up("1");
    let agents = ["a1", "a2", "a3"];
    let agent_of = |task: &Value| {
        agents
            .into_iter()
            .find(|agent| task["availabilityZone"] == hosts.cluster.machine(agent).unwrap().zone)
            .unwrap()
    };
    let home = agent_of(&ecs.service_tasks("site-db").await[0]);
    let ingress = hosts.cluster.machine(home).unwrap().address;
    let traffic = Traffic::start(&format!("{ingress}:80"));
    // A temporary table lasts only as long as its connection.
    let mut psql = Command::new("psql")
        .args([
            "-qAt",
            "-v",
            "ON_ERROR_STOP=1",
            &format!("postgresql://nobody@{ingress}/postgres"),
        ])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut statements, mut rows) = (
        psql.stdin.take().unwrap(),
        BufReader::new(psql.stdout.take().unwrap()).lines(),
    );
    writeln!(statements, "create temporary table steps (number serial);").unwrap();
    let mut insert = || {
        writeln!(
            statements,
            "insert into steps default values returning number;"
        )
        .unwrap();
        rows.next().unwrap().unwrap()
    };
    traffic.expect("1", "the start").await;
    assert_eq!(insert(), "1");

    up("2");
    traffic.expect("2", "a deployment").await;
    assert_eq!(insert(), "2");
    let lost = ecs
        .service_tasks("site-app")
        .await
        .iter()
        .map(agent_of)
        .find(|agent| *agent != home)
        .unwrap();

    let upgraded = hosts.cluster.directory().join("quorate");
    std::fs::copy(quorate_binary(), &upgraded).unwrap();
    for agent in agents {
        let (before, cluster) = (hosts.dataplane(agent), &mut hosts.cluster);
        cluster
            .kill(agent)
            .and_then(|()| cluster.install(agent, &upgraded))
            .and_then(|()| cluster.start(agent))
            .unwrap();
        eventually("a new data plane runs", TASK_LIMIT, || async {
            hosts.dataplane(agent).filter(|now| Some(*now) != before)
        })
        .await;
        traffic.expect("2", "an agent upgrade").await;
    }
    assert_eq!(insert(), "3");

    let zone = hosts.cluster.machine(lost).unwrap().zone.clone();
    unplug(&mut hosts.cluster, lost);
    assert_eq!(insert(), "4");
    eventually("the lost task is replaced", 3 * TASK_LIMIT, || async {
        let tasks = ecs.service_tasks("site-app").await;
        (tasks
            .iter()
            .filter(|task| task["availabilityZone"] != zone && task["lastStatus"] == "RUNNING")
            .count()
            == 2)
            .then_some(())
    })
    .await;
    eprintln!(
        "failed with the machine: {:?}",
        traffic.failures_until("2").await
    );
    assert_eq!(insert(), "5");
    drop(statements);
    assert!(psql.wait().unwrap().success());
}

const UDP_SERVER: &str = "import socket, sys
one = socket.socket(type=socket.SOCK_DGRAM); one.bind(('', 99))
while True: one.sendto(sys.argv[1].encode(), one.recvfrom(9)[1])";
/// Its port is fixed, so all its runs are one flow.
const UDP_CLIENT: &str = "import socket, sys
one = socket.socket(type=socket.SOCK_DGRAM); one.bind(('', 999)); one.settimeout(1); one.connect((sys.argv[1], 99)); one.send(b'?'); print(one.recv(99))";

#[tokio::test]
async fn slow_a_stable_address_obeys_security_groups_drains_and_moves_udp_flows() {
    let hosts = Hosts::start(|options| options.agents = 2).await;
    let (ecs, registry) = (hosts.ecs(), hosts.stable_name("store").await);
    let ec2 = async |operation, group: &str, rule: Value| {
        ecs.client()
            .call_service(
                "ec2",
                operation,
                json!({"GroupId": hosts.ids[group], "IpPermissions": [rule]}),
            )
            .await
            .unwrap()
    };
    let from = |group: &str| json!({"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": hosts.ids[group]}]});
    hosts.register("own", "awsvpc", SERVER, json!({})).await;
    let (store, app, other) = tokio::join!(
        hosts.serve(
            "store",
            with(
                hosts.launch("own", "a1", Some("db")),
                &json!({"serviceRegistries": registry})
            )
        ),
        hosts.serve("app", hosts.launch("own", "a2", Some("app"))),
        hosts.serve("other", hosts.launch("own", "a1", Some("other"))),
    );
    let stable = hosts.resolve("store.shop.local").await;
    assert!(stable.starts_with("248."), "{stable}");
    assert_eq!(
        hosts.resolve("tasks.store.shop.local").await,
        address(&store)
    );
    let url = format!("store.shop.local:{PORT}");
    for (task, is_served) in [(&app, true), (&store, true), (&other, false)] {
        until_fetch(&hosts, task, &url, is_served).await;
    }
    ec2(
        "RevokeSecurityGroupEgress",
        "app",
        json!({"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}),
    )
    .await;
    until_fetch(&hosts, &app, &url, false).await;
    ec2("AuthorizeSecurityGroupEgress", "app", from("db")).await;
    ec2("AuthorizeSecurityGroupIngress", "db", from("app")).await;
    until_fetch(&hosts, &app, &url, true).await;

    let answers_udp = async |task: &Value| {
        let server = tokio::process::Command::from(hosts.in_network_of(task, "python3"))
            .args(["-c", UDP_SERVER, address(task)])
            .kill_on_drop(true)
            .spawn();
        eventually("the task answers datagrams", TASK_LIMIT, || async {
            let output = hosts
                .in_network_of(&app, "python3")
                .args(["-c", UDP_CLIENT, &stable])
                .output()
                .unwrap();
            String::from_utf8_lossy(&output.stdout)
                .contains(address(task))
                .then_some(())
        })
        .await;
        server
    };
    let _first = answers_udp(&store).await;
    let mut open = hosts
        .in_network_of(&app, "busybox")
        .args(["nc", &stable, &PORT.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    ecs.call(
        "UpdateService",
        json!({"service": "store", "forceNewDeployment": true}),
    )
    .await;
    let next = eventually("the first task is replaced", TASK_LIMIT, || async {
        let mut tasks = ecs.service_tasks("store").await;
        tasks.retain(|task| task["desiredStatus"] == "RUNNING");
        tasks
            .pop()
            .filter(|task| tasks.is_empty() && task["taskArn"] != store["taskArn"])
    })
    .await;
    let _second = answers_udp(&next).await;
    assert_eq!(
        ecs.call("DescribeTasks", json!({"tasks": [store["taskArn"]]}))
            .await["tasks"][0]["lastStatus"],
        "DEACTIVATING"
    );
    open.stdin
        .as_mut()
        .unwrap()
        .write_all(b"GET / HTTP/1.0\r\n\r\n")
        .unwrap();
    assert!(
        open.wait_with_output()
            .unwrap()
            .stdout
            .ends_with(b"hello\n")
    );
    until_steady(&ecs, "store").await;

    // A public balancer has the port of an internal one, and the client's machine serves neither.
    let attribute = json!({"name": "quorate.ingress", "value": "true", "targetId": store["containerInstanceArn"]});
    ecs.call("PutAttributes", json!({"attributes": [attribute]}))
        .await;
    listener(
        &ecs,
        &balancer(&ecs, "public", json!({})).await,
        80,
        &group(&ecs, "public", json!({})).await,
        json!({}),
    )
    .await;
    let inner = balancer(
        &ecs,
        "inner",
        json!({"Type": "network", "Scheme": "internal", "SecurityGroups": [hosts.ids["other"]]}),
    )
    .await;
    let targets = group(
        &ecs,
        "inner",
        json!({"Protocol": "TCP", "TargetType": "ip"}),
    )
    .await;
    listener(&ecs, &inner, 80, &targets, json!({"Protocol": "TCP"})).await;
    elb(
        &ecs,
        "RegisterTargets",
        json!({"TargetGroupArn": targets, "Targets": [{"Id": address(&next)}]}),
    )
    .await;
    for (group, peer) in [("db", "other"), ("other", "app"), ("other", "other")] {
        ec2("AuthorizeSecurityGroupIngress", group, from(peer)).await;
    }
    let name = elb(&ecs, "DescribeLoadBalancers", json!({"Names": ["inner"]})).await["LoadBalancers"][0]["DNSName"].take();
    for (task, is_served) in [(&other, true), (&app, false), (&next, false)] {
        until_fetch(&hosts, task, name.as_str().unwrap(), is_served).await;
    }
    ec2("AuthorizeSecurityGroupEgress", "app", from("other")).await;
    until_fetch(&hosts, &app, name.as_str().unwrap(), true).await;
}

#[tokio::test]
async fn slow_an_alias_wins_over_a_search_domain_and_passes_over_a_failing_task() {
    let hosts = Hosts::start(|options| options.agents = 1).await;
    let ecs = hosts.ecs();
    hosts.stable_name("api").await;
    let script = r#"mkdir /tmp/cgi-bin; cd /tmp/cgi-bin; echo '#!/bin/sh
        body=$(cat); if [ -e /bad ]; then echo >>/bad; echo HTTP/1.0 503 No; echo; else echo HTTP/1.0 200 OK; echo; sleep 0.15; echo $body; fi' >x; chmod +x x"#;
    let more = json!({"dnsSearchDomains": ["shop.local"], "portMappings": [{"containerPort": PORT, "name": "http", "appProtocol": "http"}]});
    hosts
        .register("own", "awsvpc", &format!("{script}; {SERVER}"), more)
        .await;
    let service = json!({
        "taskDefinition": "own", "networkConfiguration": ecs.network().await,
        "serviceConnectConfiguration": {"enabled": true, "namespace": "shop.local", "services": [{"portName": "http", "clientAliases": [{"port": 80, "dnsName": "api"}]}]},
    });
    let task = hosts.serve("api", service).await;
    until_fetch(&hosts, &task, "api", true).await;
    ecs.call(
        "UpdateService",
        json!({"service": "api", "desiredCount": 2}),
    )
    .await;
    hosts.exec(&task, "touch /bad").unwrap();
    // The proxy takes a half-close for a client that has left, so the input stays open until the body or an error has arrived.
    let put = r"(printf 'PUT /cgi-bin/x HTTP/1.0\r\nContent-Length: 4\r\n\r\nsent'; until grep -qsE 'sent|^HTTP/1.. [^2]' /out; do sleep 0.05; done) | nc api 80 >/out; mv /out /seen; grep sent /seen";
    until_steady(&ecs, "api").await;
    eventually("the second task answers", TASK_LIMIT, || async {
        hosts.exec(&task, put)
    })
    .await;
    let printed = hosts.exec(
        &task,
        &format!(
            ": >/bad; for n in $(seq 30); do {put}; done | grep -c sent; test $(wc -l </bad) -le 5"
        ),
    );
    assert_eq!(printed.as_deref(), Some("30"));
}

async fn until_fetch(hosts: &Hosts, task: &Value, url: &str, is_served: bool) {
    let script = format!("timeout 3 wget -qO- http://{url}/ | grep hello");
    eventually(
        &format!("{url} serves {}: {is_served}", task["group"]),
        TASK_LIMIT,
        || async { (hosts.exec(task, &script).is_some() == is_served).then_some(()) },
    )
    .await;
}
