//! Tests the task network while nodes and agents are down, after its configuration is damaged, and when a network path is broken.

use std::collections::BTreeSet;

use quorate_tests::harness::quorate_binary;
use quorate_tests::hosts::address;
use quorate_tests::tools::Operator;

use super::*;

const AGENTS: [&str; 3] = ["a1", "a2", "a3"];
/// Everything that the task network may add to a machine, without what changes by itself.
const LISTING: &str = "ip -brief link | cut -d' ' -f1; ip -4 route | sed 's/ *linkdown//'; iptables -S; nft -s list ruleset | sed -n '/^table ip quorate/,/^}/p'";
/// Resolves and fetches again and again, and writes a line for each outcome.
const TRAFFIC: &str = "(while :; do timeout 10 wget -qO- http://db.shop.local:8080/ || echo failed; sleep 0.1; done >/tmp/outcomes 2>&1 &)";

fn listings(hosts: &Hosts) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for agent in AGENTS {
        let listing = hosts.on(agent, LISTING).unwrap();
        lines.extend(listing.lines().map(|line| format!("{agent}: {line}")));
    }
    lines
}

async fn until_more_traffic(Shop { hosts, app, .. }: &Shop) {
    let count = || {
        let outcomes = hosts.exec(app, "cat /tmp/outcomes").unwrap_or_default();
        assert!(outcomes.lines().all(|line| line == "hello"), "{outcomes}");
        outcomes.lines().count()
    };
    let before = count();
    eventually("traffic goes on", TASK_LIMIT, || async {
        (count() > before + 15).then_some(())
    })
    .await;
}

#[tokio::test]
async fn slow_a_restarted_agent_removes_the_container_of_an_interrupted_probe() {
    let mut hosts = Hosts::start(|options| options.agents = 1).await;
    let list = format!(
        "docker --host {} ps -aq --filter label=org.quorate.probe",
        hosts.docker_host("a1")
    );
    let probes = |hosts: &Hosts| hosts.on("a1", &list).unwrap();
    // The agent may have removed the container just before it is killed.
    let mut attempts = 0;
    let left = loop {
        attempts += 1;
        assert!(attempts <= 10, "no kill has interrupted a probe");
        let operator = Operator::of(&hosts.cluster);
        let mut check = operator.command(&["network", "check"]).spawn().unwrap();
        while check.try_wait().unwrap().is_none() && probes(&hosts).is_empty() {}
        hosts.cluster.kill("a1").unwrap();
        check.kill().unwrap();
        check.wait().unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        let left = probes(&hosts);
        hosts.cluster.start("a1").unwrap();
        hosts.cluster.serve().await;
        if !left.is_empty() {
            break left;
        }
    };
    eventually("the container is removed", TASK_LIMIT, || async {
        let now = probes(&hosts);
        left.lines().all(|id| !now.contains(id)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn slow_traffic_goes_on_without_nodes_and_agents_and_nothing_is_left_over() {
    let hosts = Hosts::start(|options| options.nodes = 3).await;
    assert_eq!(Operator::of(&hosts.cluster).run(&["network", "check"]).0, 0);
    let before = eventually("the probes are removed", TASK_LIMIT, || async {
        Some(listings(&hosts)).filter(|all| !all.iter().any(|line| line.contains("qtaskp")))
    })
    .await;
    let mut shop = Shop::open(hosts).await;
    shop.hosts.exec(&shop.app, TRAFFIC).unwrap();
    for member in ["n1", "n2", "n3", "a1", "a2"] {
        shop.hosts.cluster.kill(member).unwrap();
    }
    until_more_traffic(&shop).await;
    assert!(!reaches(&shop.hosts, &shop.other, address(&shop.db)));

    // a2 comes back as another binary, whose data plane takes over.
    let (upgraded, old) = (
        shop.hosts.cluster.directory().join("quorate"),
        shop.hosts.dataplane("a2").unwrap(),
    );
    std::fs::copy(quorate_binary(), &upgraded).unwrap();
    shop.hosts.cluster.install("a2", &upgraded).unwrap();
    for agent in ["a1", "a2"] {
        shop.hosts.cluster.start(agent).unwrap();
    }
    eventually("the old data plane ends", TASK_LIMIT, || async {
        shop.hosts
            .on("a2", &format!("grep -q dataplane /proc/{old}/cmdline"))
            .is_none()
            .then_some(())
    })
    .await;
    until_more_traffic(&shop).await;
    repairs_without_a_node(&shop).await;

    let Shop { mut hosts, .. } = shop;
    for node in ["n1", "n2", "n3"] {
        hosts.cluster.start(node).unwrap();
    }
    hosts.cluster.serve().await;
    let ecs = hosts.ecs();
    ecs.call("DeleteService", json!({"service": "db", "force": true}))
        .await;
    ecs.stop(&ecs.task_arns().await).await;
    eventually(
        "the machines are as before the tasks",
        TASK_LIMIT,
        || async {
            let now = listings(&hosts);
            eprintln!(
                "differences: {:?}",
                Vec::from_iter(now.symmetric_difference(&before))
            );
            (now == before).then_some(())
        },
    )
    .await;
    hosts
        .cluster
        .reconfigure("a1", |arguments, _| {
            arguments.push("--task-network=off".to_owned());
        })
        .unwrap();
    hosts.cluster.restart("a1").unwrap();
    let is_clean = || {
        hosts
            .on(
                "a1",
                &format!("({LISTING}) | grep -e quorate -e qtask -e 10.216"),
            )
            .is_none()
            && hosts.dataplane("a1").is_none()
    };
    eventually("a1 has nothing of the network", TASK_LIMIT, || async {
        is_clean().then_some(())
    })
    .await;
}

async fn repairs_without_a_node(
    Shop {
        hosts,
        db,
        app,
        other,
    }: &Shop,
) {
    let unused = address(db)
        .parse::<std::net::Ipv4Addr>()
        .expect("an address")
        .to_bits()
        + 100;
    let damage = "ip link del quorate0; iptables -F DOCKER-USER; iptables -A DOCKER-USER -j RETURN; ip link del $(ip -brief link | grep -o -E 'qtask[0-9a-f]{8}')";
    hosts.on("a1", &format!("{damage}; nft delete $(nft list tables | grep quorate); ip link add qtask{unused:08x} type veth peer name leftover")).unwrap();
    hosts
        .on(
            "a2",
            &format!(
                "kill -9 {}; ip route flush proto 81",
                hosts.dataplane("a2").unwrap()
            ),
        )
        .unwrap();
    until_reached(hosts, app, "db.shop.local").await;
    assert!(!reaches(hosts, other, address(db)));
    assert_eq!(hosts.on("a1", "ip link show leftover"), None);
}

#[tokio::test]
async fn slow_the_check_finds_blocked_hops_a_small_mtu_and_an_overlapping_range() {
    let mut hosts = Hosts::start(|_| {}).await;
    let operator = Operator::of(&hosts.cluster);
    let check = |expected: &str| {
        let (code, printed, _) = operator.run(&["network", "check"]);
        assert!(
            printed.contains(expected) && (code == 0) == (expected == "No problems"),
            "{code}: {printed}"
        );
    };
    check("No problems");
    hosts
        .on("a2", "iptables -I INPUT -p udp --dport 6573 -j DROP")
        .unwrap();
    check("allow UDP port 6573");
    hosts
        .on("a2", "iptables -F INPUT; iptables -I INPUT -i qtask+ -p udp --dport 6574 -j DROP; iptables -t mangle -I FORWARD -i quorate0 -j DROP")
        .unwrap();
    let (_, printed, _) = operator.run(&["network", "check"]);
    for hop in [
        r#"an awsvpc task cannot reach this machine's 6574/udp (DNS); fix: in the firewall's input chain: iifname "qtask*" udp dport { 6574 } accept"#,
        "neither a task nor the load balancer here reaches a task on",
    ] {
        assert!(printed.contains(hop), "{printed}");
    }
    hosts
        .on(
            "a2",
            "iptables -F INPUT; iptables -t mangle -F FORWARD; ip link set eth0 mtu 1400",
        )
        .unwrap();
    check("packets of 1450 bytes do not reach");
    hosts
        .on(
            "a2",
            "ip link set eth0 mtu 1500; ip route add 10.217.0.0/16 dev eth0",
        )
        .unwrap();
    check("10.216.0.0/14 overlaps 10.217.0.0/16");
    hosts.cluster.restart("a2").unwrap();
    assert_eq!(
        hosts.cluster.exit_code("a2").unwrap(),
        Some(1),
        "the network is required"
    );
    assert!(
        hosts
            .cluster
            .log_tail("a2")
            .contains("overlaps 10.217.0.0/16")
    );
}
