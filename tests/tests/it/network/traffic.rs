//! Tests which connections the task network allows and which it blocks.

use quorate_chaos::cluster::CLIENTS;
use quorate_tests::hosts::address;

use super::*;

#[tokio::test]
async fn an_app_reaches_its_database_by_name_and_others_are_kept_out() {
    let shop = Shop::open(Hosts::start(|_| {}).await).await;
    let Shop {
        hosts,
        db,
        app,
        other,
    } = &shop;
    assert!(
        hosts
            .on("a1", "iptables -S FORWARD | grep -e '-P FORWARD DROP'")
            .is_some()
    );
    let expected = hosts
        .exec(
            db,
            "head -c 30000000 /dev/urandom | tee /tmp/large | md5sum",
        )
        .unwrap();
    assert_eq!(
        hosts
            .exec(
                app,
                "wget -qO- http://db.default.internal:8080/large | md5sum"
            )
            .unwrap(),
        expected
    );
    assert_eq!(hosts.exec(app, "hostname -i").unwrap(), address(app));
    assert!(
        hosts
            .exec(app, "wget -qO- $ECS_CONTAINER_METADATA_URI_V4")
            .unwrap()
            .contains(&format!("[\"{}\"]", address(app)))
    );
    assert!(!reaches(hosts, other, address(db)));
    let on_machine = fetch(address(db)).replace("wget", "busybox wget");
    assert!(
        hosts.on("a1", &on_machine).is_none(),
        "nor does its own machine"
    );
    sources_cannot_be_forged(&shop);

    let rule = |protocol, cidr| json!([{"IpProtocol": protocol, "FromPort": PORT, "ToPort": PORT, "IpRanges": [{"CidrIp": cidr}]}]);
    hosts.call(
        "ec2",
        "authorize_security_group_ingress",
        &json!({"GroupId": hosts.ids["db"], "IpPermissions": rule("tcp", "10.20.0.0/16")}),
    );
    until_reached(hosts, other, address(db)).await;
    assert!(
        hosts
            .on("a1", &on_machine)
            .and(hosts.on("a3", &on_machine))
            .is_some(),
        "instances count as part of the VPC"
    );
    hosts.call(
        "ec2",
        "revoke_security_group_egress",
        &json!({"GroupId": hosts.ids["other"], "IpPermissions": rule("-1", "0.0.0.0/0")}),
    );
    eventually("egress is closed", TASK_LIMIT, || async {
        (!reaches(hosts, other, address(db))).then_some(())
    })
    .await;
    assert!(
        hosts
            .exec(other, "nslookup -type=a db.shop.local")
            .unwrap()
            .contains(address(db)),
        "DNS needs no rule"
    );
    every_mode_resolves_and_is_resolved(&shop).await;
}

/// The database takes echo requests from `app` only, and counts them.
fn sources_cannot_be_forged(
    Shop {
        hosts,
        db,
        app,
        other,
    }: &Shop,
) {
    let echoes = || {
        hosts
            .exec(db, "awk '/^IcmpMsg: [0-9]/ {print $2}' /proc/net/snmp")
            .unwrap()
    };
    let (ping, forged) = (
        format!("ping -c 1 -W 1 -I {} {}", address(app), address(db)),
        address(app),
    );
    hosts.exec(other, &format!("ip address add {forged}/32 dev eth0 && ! {ping} && ip address del {forged}/32 dev eth0")).unwrap();
    // A machine that is no instance speaks vxlan to a1.
    let a1 = hosts.cluster.machine("a1").unwrap().address;
    let mac = hosts
        .on(
            "a1",
            "ip -brief link show quorate0 | grep -o '02:[0-9a-f:]*'",
        )
        .unwrap();
    let tunnel = format!(
        "ip link add x type vxlan id 81 remote {a1} dstport 6573 && ip link set x up && ip address add {forged}/32 dev x"
    );
    let route = format!(
        "ip route add {0} dev x && ip neighbour add {0} lladdr {mac} dev x",
        address(db)
    );
    hosts
        .on(CLIENTS, &format!("{tunnel} && {route} && ! busybox {ping}"))
        .unwrap();
    assert_eq!(echoes(), "");
    hosts.exec(app, &ping).unwrap();
    assert_eq!(echoes(), "1");
}

async fn every_mode_resolves_and_is_resolved(Shop { hosts, app, .. }: &Shop) {
    for mode in ["bridge", "host"] {
        hosts.register(mode, mode, SERVER, json!({})).await;
    }
    let (bridge, host) = tokio::join!(
        hosts.serve("bridge", hosts.launch("bridge", "a1", None)),
        hosts.serve("host", hosts.launch("host", "a3", None)),
    );
    for task in [&bridge, &host] {
        until_reached(hosts, task, "db.shop.local").await;
    }
    until_reached(hosts, app, "host.default.internal").await;
    let port = |task: &Value| task["containers"][0]["networkBindings"][0]["hostPort"].to_string();
    assert!(
        hosts
            .exec(app, "nslookup -type=srv _http._tcp.bridge.default.internal")
            .unwrap()
            .contains(&format!(" {} ", port(&bridge)))
    );
    assert_eq!(
        hosts
            .exec(
                app,
                &format!(
                    "wget -qO- http://bridge.default.internal:{}/",
                    port(&bridge)
                )
            )
            .unwrap(),
        "hello"
    );
}
