//! How long a task's network takes to set up, and a change takes to reach the machines.

use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{Figure, median};
use crate::ecs::TASK_LIMIT;
use crate::harness::eventually;
use crate::hosts::{Hosts, address};

fn now_s() -> f64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(f64::NAN, |since| since.as_secs_f64())
}

fn time_s(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

/// Measures the time from the call that lets `other` ping `db` to the first reply. Reports the slowest round.
pub(super) fn rule_change(
    hosts: &Hosts,
    db: &Value,
    other: &Value,
    rounds: usize,
) -> Result<Figure> {
    let allowed = json!({"IpProtocol": "icmp", "FromPort": -1, "ToPort": -1, "UserIdGroupPairs": [{"GroupId": hosts.ids["other"]}]});
    let rule = json!({"GroupId": hosts.ids["db"], "IpPermissions": [allowed]});
    let script = format!(
        "busybox ping -i 0.02 -w 30 {} | (grep -q 'bytes from' && date +%s.%N)",
        address(db)
    );
    let mut slowest: f64 = 0.0;
    for _ in 0..rounds {
        let ping = hosts
            .in_network_of(other, "sh")
            .args(["-c", &script])
            .stdout(Stdio::piped())
            .spawn()?;
        let called = hosts.call("ec2", "authorize_security_group_ingress", &rule);
        let replied: f64 = String::from_utf8(ping.wait_with_output()?.stdout)?
            .trim()
            .parse()
            .context("the ping got no reply")?;
        slowest = slowest.max(replied - time_s(&called["SentAt"]));
        hosts.call("ec2", "revoke_security_group_ingress", &rule);
    }
    Ok(Figure::new(
        "security group change in effect, slowest",
        slowest * 1e3,
        "ms",
    )
    .at_most(2000.0))
}

/// Measures the time from a task's `startedAt` until DNS on all three machines returns its address. Reports the slowest round.
pub(super) async fn dns(hosts: &Hosts, rounds: usize) -> Result<Figure> {
    let mut gateways = Vec::new();
    for agent in ["a1", "a2", "a3"] {
        gateways.push((agent, hosts.gateway(agent).await));
    }
    let mut slowest: f64 = 0.0;
    for round in 0..rounds {
        let name = format!("named-{round}");
        let task = hosts
            .serve(&name, hosts.launch("own", "a2", Some("app")))
            .await;
        for (agent, gateway) in &gateways {
            let query = format!("dig +short @{gateway} {name}.default.internal");
            eventually("the task is in DNS", TASK_LIMIT, || async {
                hosts
                    .on(agent, &query)
                    .filter(|found| found == address(&task))
            })
            .await;
        }
        slowest = slowest.max(now_s() - time_s(&task["startedAt"]));
    }
    Ok(Figure::new(
        "new task in DNS on all machines, slowest",
        slowest * 1e3,
        "ms",
    )
    .at_most(1000.0))
}

/// Compares the start time (`createdAt` to `startedAt`) of `awsvpc` tasks on a1 with tasks on a3, which is first taken off the
/// task network.
pub(super) async fn set_up(hosts: &mut Hosts, rounds: usize) -> Result<Vec<Figure>> {
    hosts.cluster.reconfigure("a3", |arguments, _| {
        arguments.push("--task-network=off".to_owned());
    })?;
    hosts.cluster.restart("a3")?;
    let ecs = hosts.ecs();
    eventually("a3 is back without the network", TASK_LIMIT, || async {
        let instances = ecs.instances().await;
        instances
            .iter()
            .any(|one| {
                one["agentConnected"] == true
                    && !one["attributes"]
                        .to_string()
                        .contains("\"quorate.task-network\"")
            })
            .then_some(())
    })
    .await;
    hosts
        .register("bridged", "bridge", crate::hosts::SERVER, json!({}))
        .await;
    let inputs = [
        hosts.launch("bridged", "a3", None),
        hosts.launch("own", "a1", Some("app")),
    ];
    let mut samples = Vec::new();
    for _ in 0..rounds * 2 {
        let mut sample = [0.0; 2];
        for (input, took) in inputs.iter().zip(&mut sample) {
            let arns = [hosts.run(input.clone()).await];
            let task = ecs.running(&arns).await.remove(0);
            *took = (time_s(&task["startedAt"]) - time_s(&task["createdAt"])) * 1e3;
            ecs.stop(&arns).await;
            // The engine removes the task's namespace after it has stopped.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        samples.push(sample);
    }
    let added = |index: usize| median(samples.iter().map(|sample| sample[index] - sample[0]));
    Ok(vec![
        Figure::new(
            "task start without the task network",
            median(samples.iter().map(|sample| sample[0])),
            "ms",
        ),
        Figure::new("added by an address and a security group", added(1), "ms").at_most(100.0),
    ])
}
