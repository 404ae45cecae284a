//! Balancers on several machines: a floating address, security groups, names, and Service Connect.

use std::time::Instant;

use quorate_chaos::cluster::{CLIENTS, Machines};
use quorate_tests::harness::is_in_time;
use quorate_tests::hosts::{Hosts, PORT, SERVER};

use super::traffic::Traffic;
use super::*;

/// Finds which of `members` holds the floating address.
fn holder(cluster: &TestCluster, members: &[&str], address: &str) -> Vec<String> {
    let has_it = |name: &&&str| {
        cluster
            .machine(name)
            .unwrap()
            .run("ip", &["-4", "address"])
            .unwrap()
            .contains(&format!(" {address}/32"))
    };
    members
        .iter()
        .filter(has_it)
        .map(|name| (*name).to_owned())
        .collect()
}

pub(super) fn unplug(cluster: &mut TestCluster, name: &str) {
    cluster
        .machine(name)
        .unwrap()
        .run("ip", &["link", "set", "eth0", "down"])
        .unwrap();
    cluster
        .kill_machine(name)
        .or_else(|_| cluster.kill(name))
        .unwrap();
}

#[tokio::test]
async fn slow_floating_addresses_move_when_their_holders_die_and_stay_without_quorum() {
    let mut cluster = TestCluster::launch(|options| {
        (options.agents, options.machines) = (3, Some(Machines::default()));
    });
    cluster.enter().unwrap();
    cluster.serve().await;
    let network = cluster.machine(CLIENTS).unwrap().address.to_bits() & !0xff;
    let [address, of_api] =
        [200, 201].map(|host| std::net::Ipv4Addr::from_bits(network | host).to_string());
    let (ecs, agents, nodes) = (cluster.any(), ["a1", "a2", "a3"], ["n1", "n2", "n3"]);
    let port = cluster
        .living_nodes()
        .next()
        .unwrap()
        .1
        .api
        .rsplit(':')
        .next()
        .unwrap()
        .to_owned();
    for node in nodes {
        cluster
            .reconfigure(node, |arguments, _| {
                let api = arguments.iter().position(|word| word == "--api").unwrap();
                arguments[api + 1] = format!("0.0.0.0:{port}");
                arguments.push(format!("--floating-address={of_api}"));
            })
            .unwrap();
        cluster.restart(node).unwrap();
    }
    cluster.serve().await;
    let balancer = balancer(
        &ecs,
        "web",
        json!({"Tags": [{"Key": "quorate:floating-address", "Value": address}]}),
    )
    .await;
    let group = group(&ecs, "web", json!({})).await;
    listener(&ecs, &balancer, 80, &group, json!({})).await;
    register_web(&ecs, "1").await;
    ecs.call("CreateService", json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 3, "loadBalancers": [target_of(&group)]})).await;
    until_steady(&ecs, "web").await;
    until_curl(&address, "1").await;
    let only = async |cluster: &TestCluster, members: &[&str], address: &str| {
        eventually("one machine holds it", TASK_LIMIT, || async {
            Some(holder(cluster, members, address))
                .filter(|all| all.len() == 1)?
                .pop()
        })
        .await
    };
    let first = only(&cluster, &agents, &address).await;

    // A machine with a target dies. Only requests that were sent there before that was noticed fail.
    let traffic = Traffic::start(&format!("{address}:80"));
    traffic.expect("1", "the start").await;
    let others: Vec<&str> = agents.into_iter().filter(|name| *name != first).collect();
    unplug(&mut cluster, others[0]);
    let failures = traffic.failures_until("1").await;
    assert!(
        failures.len() <= 6,
        "at most one for each client: {failures:?}"
    );
    drop(traffic);

    let node = only(&cluster, &nodes, &of_api).await;
    let is_back = async |url: String, expected| {
        let began = Instant::now();
        until_curl(&format!("--connect-timeout 0.2 {url}"), expected).await;
        eprintln!("{url} answers again after {:?}", began.elapsed());
        assert!(is_in_time(began.elapsed(), Duration::from_secs(5)));
    };
    unplug(&mut cluster, &node);
    is_back(format!("-i {of_api}:{port}"), "HTTP/1.1").await;
    let rest: Vec<&str> = nodes.into_iter().filter(|name| *name != node).collect();
    let second = only(&cluster, &rest, &of_api).await;
    cluster
        .kill(rest.iter().find(|name| **name != second).unwrap())
        .unwrap();

    // No quorum is left.
    until_curl(&address, "1").await;
    assert_eq!(
        (
            holder(&cluster, &[&first, others[1]], &address),
            holder(&cluster, &[&second], &of_api)
        ),
        (vec![first.clone()], vec![second])
    );
    unplug(&mut cluster, &first);
    // Two of three targets are dead, and a request waits 2.5 s for each. That wait must not count as address failover time.
    is_back(format!("--max-time 0.5 -i {address}"), "HTTP/1.1").await;
    until_curl(&address, "1").await;
}

#[tokio::test]
async fn slow_security_groups_apply_and_names_lead_through_the_proxy() {
    let hosts = Hosts::start(|options| options.agents = 2).await;
    let ecs = hosts.ecs();
    let ec2 = async |operation, body| {
        ecs.client()
            .call_service("ec2", operation, body)
            .await
            .unwrap()
    };
    let ports = json!({"portMappings": [{"containerPort": PORT, "name": "http", "appProtocol": "http"}, {"containerPort": 8081, "name": "raw"}]});
    hosts
        .register(
            "own",
            "awsvpc",
            &format!("httpd -p 8081 -h /tmp; {SERVER}"),
            ports,
        )
        .await;
    hosts.register("bridged", "bridge", SERVER, json!({})).await;
    let balancer = balancer(
        &ecs,
        "web",
        json!({"SecurityGroups": [hosts.ids["other"]], "Subnets": [hosts.ids["subnet"]]}),
    )
    .await;
    let group = group(&ecs, "web", json!({"TargetType": "ip"})).await;
    listener(&ecs, &balancer, 80, &group, json!({})).await;

    let connect = |services: Value| json!({"serviceConnectConfiguration": {"enabled": true, "namespace": "shop.local", "services": services}});
    let aliases = json!([{"portName": "http", "clientAliases": [{"port": 80, "dnsName": "db"}]}, {"portName": "raw"}]);
    let db = with(
        with(hosts.launch("own", "a1", Some("db")), &connect(aliases)),
        &json!({"loadBalancers": [target_of(&group)], "healthCheckGracePeriodSeconds": 600}),
    );
    let client = |name, family, agent, group| {
        hosts.serve(
            name,
            with(hosts.launch(family, agent, group), &connect(json!([]))),
        )
    };
    let (_, app, other, bridged, outsider) = tokio::join!(
        hosts.serve("db", db),
        client("app", "own", "a2", Some("app")),
        client("other", "own", "a1", Some("other")),
        client("bridged", "bridged", "a2", None),
        hosts.serve("outsider", hosts.launch("own", "a2", Some("app"))),
    );
    let fetch = |task, url: &str| {
        hosts
            .exec(
                task,
                &format!("timeout 5 wget -qO- http://{url}/ | grep hello"),
            )
            .is_some()
    };
    eventually("the alias answers", TASK_LIMIT, || async {
        fetch(&app, "db").then_some(())
    })
    .await;
    assert!(fetch(&app, "raw.shop.local:8081"));
    assert_eq!(
        [&other, &bridged, &outsider].map(|task| fetch(task, "db")),
        [false; 3],
        "two are in no allowed group, and one is in no namespace"
    );
    assert!(
        hosts
            .exec(&bridged, "wget -O- http://db/ 2>&1 | grep 503")
            .is_some(),
        "a bridged task reaches the proxy"
    );

    let operator = Operator::of(&hosts.cluster);
    eventually("the reason is shown", TASK_LIMIT, || async {
        operator
            .ok(&["lb", "describe", "web"])
            .contains("no security group rule")
            .then_some(())
    })
    .await;
    let allow = |group: &str, port: u16, peer: &str| json!({"GroupId": hosts.ids[group], "IpPermissions": [{"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "UserIdGroupPairs": [{"GroupId": hosts.ids[peer]}]}]});
    ec2("AuthorizeSecurityGroupIngress", allow("db", PORT, "other")).await;
    ec2("AuthorizeSecurityGroupIngress", allow("other", 80, "app")).await;
    until_healthy(&ecs, &group, 1).await;
    let name =
        elb(&ecs, "DescribeLoadBalancers", json!({})).await["LoadBalancers"][0]["DNSName"].take();
    eventually(
        "a task reaches the balancer by name",
        TASK_LIMIT,
        || async { fetch(&app, name.as_str().unwrap()).then_some(()) },
    )
    .await;
    assert!(
        (0..6).all(|_| fetch(&app, name.as_str().unwrap()))
            && !fetch(&other, name.as_str().unwrap())
    );
    let ingress = hosts.cluster.machine("a2").unwrap().address;
    assert_eq!(
        curl(&ingress.to_string()),
        "",
        "the balancer's group does not let this machine in"
    );

    let (code, printed, why) = operator.run(&[
        "service",
        "expose",
        "db",
        "--port",
        "80",
        "--host",
        "http://db",
    ]);
    assert!(
        code == 2 && printed.is_empty() && why.contains("without a scheme"),
        "{why}"
    );
    assert!(
        operator
            .ok(&["service", "expose", "db", "--port", "81"])
            .contains(":81/")
    );
    until_curl(&format!("{ingress}:81"), "hello").await;
    until_steady(&ecs, "db").await;
    assert!(fetch(&app, "db"));
}
