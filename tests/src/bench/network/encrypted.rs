//! Throughput of the encrypted task network, beside a WireGuard link that is made by hand between the same machines.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{compare, iperf};
use crate::bench::figure::Figure;
use crate::hosts::{Hosts, address};
use crate::tools::Operator;

/// How long the agents get to replace their links.
const SWITCH_WAIT: Duration = Duration::from_secs(10);
/// Uses the kernel's WireGuard if there is one, as the agent does.
const CREATE: &str = "ip link add $LINK type wireguard 2>/dev/null || wireguard-go $LINK >/dev/null 2>&1
    wg set $LINK listen-port 7000 private-key <(echo $OWN_KEY) peer $(echo $PEER_KEY | wg pubkey) endpoint $PEER:7000 allowed-ips 192.0.2.4/30
    ip address add $OWN/30 dev $LINK; ip link set $LINK up";

pub(super) async fn throughput(
    hosts: &Hosts,
    db: &Value,
    app: &Value,
    rounds: usize,
) -> Result<Vec<Figure>> {
    // The machines share /run, where wireguard-go has its sockets.
    for agent in ["a1", "a2", "a3"] {
        hosts.cluster.machine(agent)?.run(
            "mount",
            &["--mkdir", "-t", "tmpfs", "sockets", "/run/wireguard"],
        )?;
    }
    let operator = Operator::of(&hosts.cluster);
    let _ = operator.ok(&["network", "configure", "--encrypt", "--yes"]);
    tokio::time::sleep(SWITCH_WAIT).await;
    let (a1, a2) = (hosts.cluster.machine("a1")?, hosts.cluster.machine("a2")?);
    ensure!(
        !a1.run("ip", &["-d", "link", "show", "quorate0"])?
            .contains("vxlan"),
        "the task network is not encrypted"
    );
    let keys =
        [a1.run("wg", &["genkey"])?, a2.run("wg", &["genkey"])?].map(|it| it.trim().to_owned());
    for (own, (machine, peer)) in [(a1, a2.address), (a2, a1.address)].into_iter().enumerate() {
        let variables = format!(
            "LINK=byhand{own} OWN=192.0.2.{} OWN_KEY={} PEER={peer} PEER_KEY={}",
            own + 5,
            keys[own],
            keys[1 - own]
        );
        machine.run("bash", &["-ec", &format!("{variables}; {CREATE}")])?;
    }
    let figures = compare(
        ["WireGuard by hand", "encrypted task to task"],
        (rounds, 0.85),
        || iperf(a1.command("iperf3"), a2.command("iperf3"), "192.0.2.5"),
        || {
            iperf(
                hosts.in_network_of(db, "iperf3"),
                hosts.in_network_of(app, "iperf3"),
                address(db),
            )
        },
    );
    // wireguard-go exits when its link is deleted.
    a1.run("ip", &["link", "delete", "byhand0"])?;
    a2.run("ip", &["link", "delete", "byhand1"])?;
    let _ = operator.ok(&["network", "configure", "--no-encrypt", "--yes"]);
    tokio::time::sleep(SWITCH_WAIT).await;
    figures
}
