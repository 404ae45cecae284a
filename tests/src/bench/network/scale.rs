//! Measures the work that a real agent does for one task change as the cluster grows. Agents with fake runtimes hold the other tasks.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;

use super::Figure;
use crate::bench::load::cpu_with_children_us;
use crate::ecs::Ecs;
use crate::fleet::Fleet;
use crate::harness::eventually;
use crate::hosts::Hosts;

const INSTANCES: usize = 20;
const TASKS_PER_SERVICE: usize = 500;
const FILL_LIMIT: Duration = Duration::from_secs(600);

/// Every task is in the group `app`, which a rule of a1's task refers to. So each change reaches a1's firewall and its DNS server.
pub(super) async fn work_per_change(hosts: &Hosts, is_quick: bool) -> Result<Vec<Figure>> {
    let (sizes, changes) = if is_quick {
        ([500, 1000], 20)
    } else {
        ([1000, 10_000], 100)
    };
    let (ecs, fleet) = (
        hosts.ecs(),
        Fleet::join_task_network(&hosts.cluster, INSTANCES)?,
    );
    let create = async |name: &str, count: usize| {
        let mut input = hosts.launch("own", "a1", Some("app"));
        input["placementConstraints"][0]["expression"] =
            format!("attribute:{} exists", crate::fleet::ATTRIBUTE).into();
        (input["serviceName"], input["desiredCount"]) = (name.into(), count.into());
        ecs.call("CreateService", input).await;
        until_running(&ecs, name, count).await;
    };
    let agent = hosts.cluster.member("a1")?;
    let pids = [
        agent.process.context("a1 runs")?.pid.unsigned_abs(),
        hosts.dataplane("a1").context("a1 has a data plane")?,
    ];
    let journal = agent
        .data_dir(hosts.cluster.directory())
        .join("network/table.log");
    let (mut figures, mut cpu, mut services) = (Vec::new(), Vec::new(), 0);
    for size in sizes {
        while services * TASKS_PER_SERVICE < size {
            create(&format!("fill-{services}"), TASKS_PER_SERVICE).await;
            services += 1;
        }
        let name = format!("growing-{size}");
        create(&name, 0).await;
        let (began, mut bytes) = (cpu_with_children_us(&pids), Vec::new());
        for count in 1..=changes {
            let before = fs::metadata(&journal)?.len();
            ecs.call(
                "UpdateService",
                json!({"service": name, "desiredCount": count}),
            )
            .await;
            until_running(&ecs, &name, count).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
            bytes.push(fs::metadata(&journal)?.len().abs_diff(before) as f64);
        }
        let each_ms = (cpu_with_children_us(&pids) - began) / 1e3 / changes as f64;
        cpu.push(each_ms);
        figures.push(Figure::new(
            format!("one more task among {size}: table bytes"),
            super::median(bytes),
            "B",
        ));
        figures.push(Figure::new(
            format!("one more task among {size}: CPU of agent, nft and DNS"),
            each_ms,
            "ms",
        ));
    }
    fleet.check()?;
    figures.push(
        Figure::new(
            format!("CPU among {} over CPU among {}", sizes[1], sizes[0]),
            cpu[1] / cpu[0],
            "x",
        )
        .at_most(2.0),
    );
    Ok(figures)
}

async fn until_running(ecs: &Ecs, service: &str, count: usize) {
    eventually(
        &format!("{service} has {count} tasks"),
        FILL_LIMIT,
        || async { (ecs.service(service).await["runningCount"] == count).then_some(()) },
    )
    .await;
}
