//! Turns the facts about a machine into findings. It does no I/O.

use std::time::Duration;

use serde::Serialize;

use super::facts::Facts;
use super::latency::Latency;

const GIB: u64 = 1 << 30;
const VXLAN_OVERHEAD: u64 = 50;
pub(crate) const NO_LIVE_RESTORE: &str = "Docker's live-restore is off, so a restart or an upgrade of Docker stops every task on this machine";
pub(crate) const LIVE_RESTORE_FIX: &str =
    r#"set "live-restore": true in /etc/docker/daemon.json, then: systemctl reload docker"#;

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    /// `OK`, `WARN` or `FAIL`.
    pub(super) level: &'static str,
    pub(super) detail: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fix: Option<String>,
}

/// The level, what is wrong, and the fix.
pub(super) type Problem = (&'static str, String, String);

pub(super) fn fail(detail: impl Into<String>, fix: impl Into<String>) -> Problem {
    ("FAIL", detail.into(), fix.into())
}

pub(super) fn warn(detail: impl Into<String>, fix: impl Into<String>) -> Problem {
    ("WARN", detail.into(), fix.into())
}

pub(super) fn all(facts: &Facts) -> Vec<Finding> {
    let checks = [
        ("settings", settings(facts), "valid".to_owned()),
        (
            "engine",
            engine(facts),
            facts
                .engine
                .clone()
                .and_then(Result::ok)
                .unwrap_or_else(|| "tasks run as processes".to_owned()),
        ),
        (
            "cgroups",
            cgroups(facts),
            "the cpu and memory controllers are enabled".to_owned(),
        ),
        ("clock", clock(facts), "synchronized".to_owned()),
        ("leftovers", facts.leftovers.iter().map(|(what, fix)| warn(what, fix)).collect(), "none".to_owned()),
        (
            "ports",
            ports(facts),
            format!(
                "no other program has Quorate's ports; nodes reached: {}",
                facts.nodes.len()
            ),
        ),
        (
            "firewall",
            firewall(facts),
            match facts.firewall.reached {
                Some(_) => "no port for other machines was found closed",
                None => "not probed without root",
            }
            .to_owned(),
        ),
        ("exposure", exposure(facts), "no unencrypted task network at a public address".to_owned()),
        (
            "tasks",
            facts.firewall.task_problems(),
            match facts.firewall.tasks {
                Some(_) if facts.wants_task_network => "probe containers start, and reach DNS, metadata, Service Connect and another task",
                Some(_) => "a probe container starts, and reaches metadata",
                None => "tasks run as processes",
            }
            .to_owned(),
        ),
        (
            "mtu",
            mtu(facts),
            facts.uplink.as_ref().map_or(
                "there is no default route to compare with".to_owned(),
                |(name, mtu)| format!("{mtu} on {name}"),
            ),
        ),
        ("disk", disks(facts), least_free_space(facts)),
    ];
    let latency = facts.latency.as_ref();
    let latency = latency.map(|latency| ("latency", timing(latency), measured(latency)));
    findings_of(checks.into_iter().chain(latency))
}

/// The name of a check, its problems, and the detail to show if it has none.
type CheckResult = (&'static str, Vec<Problem>, String);

fn findings_of(checks: impl Iterator<Item = CheckResult>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (check, problems, detail) in checks {
        if problems.is_empty() {
            findings.push(Finding {
                check,
                level: "OK",
                detail,
                fix: None,
            });
        }
        findings.extend(problems.into_iter().map(|(level, detail, fix)| Finding {
            check,
            level,
            detail,
            fix: Some(fix),
        }));
    }
    findings
}

fn least_free_space(facts: &Facts) -> String {
    let free_gib = facts.disks.iter().map(|disk| disk.1 / GIB).min();
    format!("{} GiB free", free_gib.unwrap_or(0))
}

fn settings(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::from_iter(facts.settings_errors.iter().map(|error| {
        fail(
            error,
            "correct the setting; the other checks assume the default settings",
        )
    }));
    problems.extend(facts.foreign_address.map(|address| {
    warn(
        format!("the node's settings have the address {address}, which this machine does not have"),
        "unless the node is behind NAT, remove `advertise`, use 0.0.0.0 in `peer` and `api`, and restart the node. The node then follows the machine's address",
    )
}));
    if !facts.is_root {
        problems.push(warn(
            "without root, the engine, the ports and the firewall cannot be fully checked",
            "sudo quorate doctor",
        ));
    }
    if !facts.ignored_ecs_settings.is_empty() {
        problems.push(warn(
            format!("ignored: {}", facts.ignored_ecs_settings.join(", ")),
            "remove them from ecs.config or the environment",
        ));
    }
    problems
}

fn engine(facts: &Facts) -> Vec<Problem> {
    let error = facts
        .engine
        .as_ref()
        .and_then(|engine| engine.as_ref().err());
    let mut problems = Vec::from_iter(error.map(|error| match facts.is_root {
        true => fail(error, "install Docker, or start it: systemctl enable --now docker; a machine that is only a node needs none"),
        false => fail(error, "sudo quorate doctor"),
    }));
    let Some(health) = &facts.engine_health else {
        return problems;
    };
    problems.extend(
        health
            .problem
            .split_once(". ")
            .map(|(what, fix)| fail(what, fix)),
    );
    if !health.warning.is_empty() {
        problems.push(warn(
            &health.warning,
            "grow the disk or free space; `docker system df` shows what Docker uses",
        ));
    }
    problems.extend(health.limits.iter().map(|(what, fix)| warn(*what, *fix)));
    problems.extend((!health.has_live_restore).then(|| warn(NO_LIVE_RESTORE, LIVE_RESTORE_FIX)));
    problems
}

fn cgroups(facts: &Facts) -> Vec<Problem> {
    let missing = ["cpu", "memory"]
        .into_iter()
        .filter(|name| !facts.controllers.contains(*name));
    missing
        .map(|name| {
            fail(
                format!("the {name} controller is off, so tasks cannot be limited"),
                format!("add cgroup_enable={name} to the kernel's command line and reboot"),
            )
        })
        .collect()
}

fn clock(facts: &Facts) -> Vec<Problem> {
    let detail = match facts.is_clock_synchronized {
        Some(true) => return Vec::new(),
        Some(false) => {
            "the clock is not synchronized; signatures and certificates fail when it drifts"
        }
        None => "timedatectl does not say whether the clock is synchronized",
    };
    vec![warn(
        detail,
        "install systemd-timesyncd or chrony, then: timedatectl set-ntp true",
    )]
}

fn ports(facts: &Facts) -> Vec<Problem> {
    let taken = facts.ports.iter().filter_map(|port| {
        let detail = format!(
            "port {}/{}, for {}, is held by {}",
            port.number,
            port.protocol,
            port.purpose,
            port.holder.as_ref()?
        );
        Some(if facts.is_root { fail } else { warn }(
            detail,
            "stop that program, or choose another port in the settings",
        ))
    });
    let level = if facts.nodes.iter().all(|(_, error)| error.is_some()) {
        fail
    } else {
        warn
    };
    let unreachable = facts.nodes.iter().filter_map(|(node, error)| {
        Some(level(
            format!("the node {node} cannot be reached: {}", error.as_ref()?),
            "start the node, and allow that port in its firewall. A machine at a remote site needs to reach only a public address",
        ))
    });
    taken.chain(unreachable).collect()
}

fn exposure(facts: &Facts) -> Vec<Problem> {
    let problem = |address| {
        warn(
            format!(
                "this machine has the public address {address}, and its tasks' traffic to other machines is not encrypted"
            ),
            crate::commands::machines::network::ENCRYPT_COMMAND,
        )
    };
    facts
        .unencrypted_public_address
        .map(problem)
        .into_iter()
        .collect()
}

fn firewall(facts: &Facts) -> Vec<Problem> {
    let lacks_nft = facts.firewall.ruleset.is_none() && facts.wants_task_network && facts.is_root;
    let missing = lacks_nft.then(|| {
        fail(
            "nft does not work, so tasks get no addresses, names or security groups",
            "install the package nftables",
        )
    });
    missing
        .into_iter()
        .chain(facts.firewall.port_problems())
        .collect()
}

fn mtu(facts: &Facts) -> Vec<Problem> {
    let Some((name, mtu)) = &facts.uplink else {
        return Vec::new();
    };
    let (mut problems, room) = (Vec::new(), mtu.saturating_sub(VXLAN_OVERHEAD));
    if let Some(docker) = facts.docker_mtu.filter(|docker| docker > mtu) {
        problems.push(warn(format!("docker0 has MTU {docker} and {name} only {mtu}, so large packets of bridged tasks are lost"), format!(r#"set "mtu": {mtu} in /etc/docker/daemon.json and restart Docker"#)));
    }
    if let Some(task) = facts.task_mtu.filter(|task| *task > room) {
        problems.push(warn(
            format!("task-mtu is {task}, but the interface {name} allows at most {room}"),
            format!("remove task-mtu, or set it to {room}"),
        ));
    }
    problems
}

fn disks(facts: &Facts) -> Vec<Problem> {
    let low = facts
        .disks
        .iter()
        .filter(|(_, free, total)| *free < 5 * GIB || *free < total / 10);
    low.map(|(directory, free, total)| {
        let detail = format!(
            "{} has {} of {} MiB free",
            directory.display(),
            free >> 20,
            total >> 20
        );
        (if *free < GIB { fail } else { warn })(
            detail,
            "grow the disk or free space; `docker system df` shows what Docker uses",
        )
    })
    .collect()
}

/// Whether the `election` setting leaves enough time for this disk and these links.
fn timing(latency: &Latency) -> Vec<Problem> {
    let mut problems = Vec::new();
    let fsync = latency.fsync.clone().unwrap_or_else(|error| {
        let directory = latency.directory.display();
        problems.push(warn(
            format!("cannot measure fsync in {directory}: {error}"),
            "run doctor as root, and check that the disk is writable",
        ));
        Duration::ZERO
    });
    if latency.round_trips.iter().any(|(_, trip)| trip.is_none()) {
        problems.push(warn(
            measured(latency),
            "start the nodes that do not answer, and allow their peer port in the firewall",
        ));
    }
    let trips = latency.round_trips.iter().filter_map(|(_, trip)| *trip);
    let round_trip = trips.max().unwrap_or_default();
    let lease = latency.timing.lease();
    let needed = latency.timing.lease_needed(fsync, round_trip);
    if needed > lease {
        // Add a 50% margin, because the measurements are medians.
        let min = (needed * 3 / 2).max(2 * latency.timing.heartbeat);
        let min_ms = min.as_millis().next_multiple_of(100);
        let cannot_vote = fsync + round_trip >= lease;
        problems.push(if cannot_vote { fail } else { warn }(
            format!(
                "{}: elections need {} ms, and the election setting allows {} ms",
                measured(latency),
                needed.as_millis(),
                lease.as_millis()
            ),
            format!(
                r#"set election = "{min_ms}ms..{}ms" on every node, and restart the nodes one at a time. If doctor suggests a longer range on another node, use that range"#,
                2 * min_ms
            ),
        ));
    }
    problems
}

fn measured(latency: &Latency) -> String {
    let ms = |time: &Duration| format!("{:.1} ms", time.as_secs_f64() * 1e3);
    let fsync = latency.fsync.iter().map(|it| format!("fsync {}", ms(it)));
    let trips = latency.round_trips.iter().map(|(peer, trip)| match trip {
        Some(trip) => format!("round trip to {peer} {}", ms(trip)),
        None => format!("no answer from {peer}"),
    });
    let alone = latency.round_trips.is_empty();
    let alone = alone.then(|| "no other node is known here".to_owned());
    Vec::from_iter(fsync.chain(trips).chain(alone)).join("; ")
}

#[cfg(test)]
mod tests {
    use quorate_agent::{BlockedHop, TaskProbes};

    use super::super::facts::Port;
    use super::super::firewall::Firewall;
    use super::*;

    fn healthy() -> Facts {
        Facts {
            is_root: true,
            engine: Some(Ok("Docker answers".to_owned())),
            controllers: ["cpu", "memory"].map(str::to_owned).into(),
            is_clock_synchronized: Some(true),
            ports: vec![Port {
                number: 6573,
                protocol: "udp",
                purpose: "the task network",
                holder: None,
            }],
            wants_task_network: true,
            firewall: Firewall {
                ruleset: Some(String::new()),
                ..Firewall::default()
            },
            uplink: Some(("eth0".to_owned(), 1500)),
            docker_mtu: Some(1500),
            disks: vec![("/".into(), 50 * GIB, 100 * GIB)],
            ..Facts::default()
        }
    }

    #[test]
    fn each_fault_is_one_finding_with_a_fix() {
        assert!(all(&healthy()).iter().all(|finding| finding.level == "OK"));
        type Fault = fn(&mut Facts);
        let faults: [(&str, &str, Fault); 13] = [
            ("engine", "WARN", |facts| {
                facts.engine_health = Some(quorate_agent::EngineHealth::default());
            }),
            ("engine", "FAIL", |facts| {
                facts.engine_health = Some(quorate_agent::EngineHealth {
                    has_live_restore: true,
                    problem: "It is full. Free space".to_owned(),
                    ..quorate_agent::EngineHealth::default()
                });
            }),
            ("latency", "WARN", |facts| {
                facts.latency = Some(Latency {
                    timing: quorate_server::Config::default().timing(),
                    directory: "/".into(),
                    fsync: Ok(Duration::ZERO),
                    round_trips: vec![("a:1".into(), None)],
                });
            }),
            ("engine", "FAIL", |facts| {
                facts.engine = Some(Err("refused".to_owned()));
            }),
            ("cgroups", "FAIL", |facts| {
                facts.controllers.retain(|name| name == "cpu");
            }),
            ("clock", "WARN", |facts| {
                facts.is_clock_synchronized = Some(false);
            }),
            ("ports", "FAIL", |facts| {
                facts.ports[0].holder = Some("nginx".to_owned());
            }),
            ("ports", "FAIL", |facts| {
                facts.nodes = vec![("a:1".to_owned(), Some("no answer".to_owned()))];
            }),
            ("firewall", "FAIL", |facts| facts.firewall.ruleset = None),
            ("tasks", "FAIL", |facts| {
                facts.firewall.tasks = Some(TaskProbes::Ran(vec![BlockedHop::BetweenTasks]));
            }),
            ("mtu", "WARN", |facts| {
                facts.uplink = Some(("eth0".to_owned(), 1450));
            }),
            ("mtu", "WARN", |facts| facts.task_mtu = Some(1451)),
            ("disk", "FAIL", |facts| facts.disks[0].1 = GIB / 2),
        ];
        for (check, level, fault) in faults {
            let mut facts = healthy();
            fault(&mut facts);
            let found = all(&facts)
                .into_iter()
                .filter(|finding| finding.fix.is_some());
            assert_eq!(
                Vec::from_iter(found.map(|finding| (finding.check, finding.level))),
                [(check, level)]
            );
        }
    }

    #[test]
    fn slow_disks_and_links_get_an_election_setting_that_is_enough() {
        let ms = Duration::from_millis;
        let classify = |fsync, trip, election| {
            let problems = timing(&Latency {
                timing: quorate_raft::Timing {
                    heartbeat: ms(100),
                    election: ms(election)..ms(2 * election),
                },
                directory: "/".into(),
                fsync: Ok(ms(fsync)),
                round_trips: vec![("a:1".into(), Some(ms(trip))), ("b:1".into(), Some(ms(0)))],
            });
            problems.into_iter().next()
        };
        assert_eq!(classify(150, 150, 600), None);
        for (fsync, trip, level, enough) in [(300, 0, "WARN", 1100), (1, 700, "FAIL", 2300)] {
            let (found, _, fix) = classify(fsync, trip, 600).expect("too slow");
            assert_eq!(found, level);
            assert!(fix.contains(&format!("\"{enough}ms..")), "{fix}");
            assert_eq!(classify(fsync, trip, enough), None);
        }
    }
}
