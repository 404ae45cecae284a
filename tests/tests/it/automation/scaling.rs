//! Containers behind a balancer scale out under load and back in after it, without oscillating.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use quorate_tests::hosts::{Hosts, SERVER};
use quorate_tests::tools::Operator;
use serde_json::{Value, json};

/// How long the load must be low before target tracking removes tasks.
const SCALE_IN_WINDOW: Duration = Duration::from_secs(15 * 60);
const REQUESTS_PER_S: u32 = 10;
/// Each request costs a task some milliseconds of CPU time.
const WORK: &str = r"mkdir /tmp/cgi-bin; printf '#!/bin/sh\nhead -c 1000000 /dev/zero | sha256sum >/dev/null; echo; echo done\n' >/tmp/cgi-bin/work; chmod +x /tmp/cgi-bin/work";

fn is_served(address: &str) -> bool {
    let mut response = String::new();
    let exchange = TcpStream::connect(address).and_then(|mut stream| {
        stream.write_all(b"GET /cgi-bin/work HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    exchange.is_ok() && response.contains("done")
}

/// Sends requests at a fixed rate until the result is dropped.
fn load(address: String) -> Arc<()> {
    let (handle, began) = (Arc::new(()), Instant::now());
    let wanted = Arc::downgrade(&handle);
    std::thread::spawn(move || {
        for number in (0..).take_while(|_| wanted.strong_count() > 0) {
            std::thread::sleep(
                (began + Duration::from_secs(number) / REQUESTS_PER_S)
                    .saturating_duration_since(Instant::now()),
            );
            let address = address.clone();
            std::thread::spawn(move || is_served(&address));
        }
    });
    handle
}

/// The desired counts that autoscaling sets with this policy while a load comes and goes, and the cause of the first.
async fn counts(policy: [&str; 2]) -> (Vec<u64>, String) {
    let hosts = Hosts::start(|options| options.agents = 1).await;
    let (ecs, operator) = (hosts.ecs(), Operator::of(&hosts.cluster));
    hosts
        .register(
            "web",
            "bridge",
            &format!("{WORK}; {SERVER}"),
            json!({"cpu": 64}),
        )
        .await;
    hosts.serve("web", json!({"taskDefinition": "web"})).await;
    assert_eq!(operator.run(&["service", "expose", "missing"]).0, 3);
    let _ = operator.ok(&["service", "expose", "web", "--port", "80"]);
    let address = format!("{}:80", hosts.cluster.machine("a1").unwrap().address);
    eventually("web is served", TASK_LIMIT, || async {
        is_served(&address).then_some(())
    })
    .await;
    let _ = operator.ok(&[
        "service",
        "autoscale",
        "web",
        "--min",
        "1",
        "--max",
        "8",
        "--scale-in-cooldown",
        "60",
        policy[0],
        policy[1],
    ]);
    let until = async |what, is_wanted: fn(u64) -> bool| {
        eventually(what, 3 * TASK_LIMIT + SCALE_IN_WINDOW, || async {
            ecs.service("web").await["runningCount"]
                .as_u64()
                .filter(|count| is_wanted(*count))
        })
        .await
    };
    let load = load(address.clone());
    until("web scales out", |count| count > 1).await;
    // Lets the count settle under the load.
    tokio::time::sleep(Duration::from_secs(90)).await;
    drop(load);
    let quiet_since = Instant::now();
    until("web scales in", |count| count == 1).await;
    assert!(quiet_since.elapsed() > SCALE_IN_WINDOW.saturating_sub(Duration::from_secs(60)));
    let shown: Value =
        serde_json::from_str(&operator.ok(&["service", "autoscale", "web", "-o", "json"])).unwrap();
    let activities: Vec<&Value> = shown["ScalingActivities"]
        .as_array()
        .unwrap()
        .iter()
        .rev()
        .collect();
    let counts = activities.iter().filter_map(|one| {
        one["Description"]
            .as_str()?
            .strip_prefix("Setting desired count to ")?
            .trim_end_matches('.')
            .parse()
            .ok()
    });
    let counts: Vec<u64> = counts.collect();
    println!("{}", operator.ok(&["service", "autoscale", "web"]));
    let peak = counts
        .iter()
        .position(|count| Some(count) == counts.iter().max())
        .unwrap();
    assert!(
        counts[..=peak].is_sorted() && counts[peak..].iter().rev().is_sorted(),
        "{counts:?}"
    );
    (counts, activities[0]["Cause"].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn slow_a_service_follows_its_cpu_use() {
    let (_, cause) = counts(["--cpu", "60"]).await;
    assert!(
        cause.starts_with("policy cpu: CPUUtilization averaged "),
        "{cause}"
    );
}

#[tokio::test]
async fn slow_a_service_follows_its_requests() {
    let (counts, _) = counts(["--requests", "170"]).await;
    assert_eq!(
        counts.iter().max(),
        Some(&4),
        "600 requests a minute: {counts:?}"
    );
}
