//! Whole stacks on a machine with Docker: a typical one from AWS, unchanged, and the one in `deploy/terraform`.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_chaos::cluster::CLIENTS;
use quorate_tests::ecs::{IMAGE, TASK_LIMIT};
use quorate_tests::harness::eventually;
use quorate_tests::hosts::Hosts;
use quorate_tests::tools::{Operator, run};

use super::*;

/// The second release lets in only 10.0.0.0/8.
const CLIENT: &str = "10.255.255.1";

/// The page of the balancer on a1, over a new connection.
fn page(hosts: &Hosts) -> impl Fn() -> String + use<> {
    let url = format!("http://{}/", hosts.cluster.machine("a1").unwrap().address);
    move || {
        let output = Command::new("curl")
            .args([
                "-sS",
                "--max-time",
                "10",
                "--noproxy",
                "*",
                "--interface",
                CLIENT,
                &url,
            ])
            .output()
            .unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .trim()
            .to_owned()
    }
}

async fn start() -> (Hosts, Judge, Operator) {
    let mut hosts = Hosts::start(|options| options.agents = 1).await;
    // Only an agent that has joined with a token gets secrets.
    hosts.cluster.kill("a1").unwrap();
    hosts.cluster.start_with_token("a1").await;
    hosts.cluster.serve().await;
    let _ = run("ip", &["address", "add", CLIENT, "dev", "lo"]);
    hosts
        .on(
            "a1",
            &format!(
                "ip route add {CLIENT} via {}",
                hosts.cluster.machine(CLIENTS).unwrap().address
            ),
        )
        .unwrap();
    let (judge, operator) = (
        Judge::before(&hosts.cluster, "n1"),
        Operator::of(&hosts.cluster),
    );
    (hosts, judge, operator)
}

async fn until_printed(operator: &Operator, command: &str, expected: &str) {
    let words: Vec<&str> = command.split(' ').collect();
    eventually(
        &format!("quorate {command} prints {expected}"),
        TASK_LIMIT,
        || async { operator.ok(&words).contains(expected).then_some(()) },
    )
    .await;
}

/// Containers that run, links, firewall rules and listening ports. An agent that is killed during a probe leaves its container until the next probe.
fn footprint(hosts: &Hosts) -> String {
    let script = format!(
        "docker --host {} ps --format '{{{{.ID}}}} {{{{.Labels}}}}' | grep -v org.quorate.probe; ip -br link | cut -d' ' -f1; nft -s list ruleset; ss -Hltn 'sport = 80'",
        hosts.docker_host("a1")
    );
    hosts.on("a1", &script).unwrap()
}

#[tokio::test]
async fn a_production_stack_from_aws_serves_is_updated_without_a_failed_request_and_leaves_nothing()
{
    let ((hosts, judge, operator), folder) = (start().await, tempfile::tempdir().unwrap());
    let (folder, page) = (folder.path(), page(&hosts));
    fs::copy(client("terraform/stack/main.tf"), folder.join("main.tf")).unwrap();
    tofu(&judge, folder, 1, &["init"]);
    let before = eventually("no network probe has links", TASK_LIMIT, || async {
        Some(footprint(&hosts)).filter(|it| {
            !it.lines()
                .any(|it| it.starts_with("qtaskp") || it.starts_with("veth"))
        })
    })
    .await;
    check::apply(&judge, folder, 1);
    assert_eq!(page(), "release 1");
    tofu(&judge, folder, 1, &["plan", "-detailed-exitcode"]);
    until_printed(&operator, "schedule describe shop-hourly", "SUCCEEDED").await;
    let _ = operator.ok(&["schedule", "run", "rule:shop-nightly"]);
    eventually(
        "the logs of both timers can be read",
        TASK_LIMIT,
        || async {
            let events = hosts
                .call(
                    "logs",
                    "filter_log_events",
                    &json!({"logGroupName": "/ecs/shop"}),
                )
                .to_string();
            (events.contains("report 1") && events.contains("nightly")).then_some(())
        },
    )
    .await;

    let is_updated = AtomicBool::new(false);
    let mut pages: Vec<String> = std::thread::scope(|scope| {
        let next = || {
            std::thread::sleep(Duration::from_millis(20));
            (!is_updated.load(Ordering::Relaxed)).then(&page)
        };
        let requests = scope.spawn(move || std::iter::from_fn(next).collect());
        let update = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            tofu(&judge, folder, 2, &["apply", "-auto-approve"]);
        }));
        is_updated.store(true, Ordering::Relaxed);
        update.unwrap();
        requests.join().unwrap()
    });
    println!("{} requests during the update", pages.len());
    pages.retain(|page| page != "release 1");
    assert!(
        !pages.is_empty() && pages.iter().all(|page| page == "release 2"),
        "{:?}",
        pages
            .iter()
            .filter(|page| *page != "release 2")
            .collect::<Vec<_>>()
    );
    tofu(&judge, folder, 2, &["plan", "-detailed-exitcode"]);

    tofu(&judge, folder, 2, &["destroy", "-auto-approve"]);
    let deadline = std::time::Instant::now() + TASK_LIMIT;
    let mut after = footprint(&hosts);
    while after != before && std::time::Instant::now() < deadline {
        tokio::time::sleep(Duration::from_secs(1)).await;
        after = footprint(&hosts);
    }
    assert_eq!(after, before);
    assert_eq!(operator.ok(&["schedule", "ls"]).lines().count(), 1);
    assert!(judge.finish().to_string().contains("DeleteCluster"));
}

#[tokio::test]
async fn the_example_stack_works_with_the_provider_block_of_quorate_env() {
    let ((hosts, judge, operator), folder) = (start().await, tempfile::tempdir().unwrap());
    let (folder, page) = (folder.path(), page(&hosts));
    fs::copy(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/terraform/main.tf"),
        folder.join("main.tf"),
    )
    .unwrap();
    let endpoint = judge
        .environment()
        .into_iter()
        .find(|(name, _)| *name == "AWS_ENDPOINT_URL")
        .unwrap()
        .1;
    fs::write(
        folder.join("provider.tf"),
        operator.ok(&["env", "--terraform", "--endpoint", &endpoint]),
    )
    .unwrap();
    fs::write(
        folder.join("terraform.tfvars"),
        format!("image = \"{IMAGE}\"\nalert_url = \"http://127.0.0.1:9/alerts\"\n"),
    )
    .unwrap();
    tofu(&judge, folder, 1, &["init"]);
    check::apply(&judge, folder, 1);
    assert_eq!(page(), "hello");
    tofu(&judge, folder, 1, &["plan", "-detailed-exitcode"]);
    let _ = operator.ok(&["schedule", "run", "hello-report"]);
    until_printed(&operator, "schedule describe hello-report", "SUCCEEDED").await;
    tofu(&judge, folder, 1, &["destroy", "-auto-approve"]);
    assert!(judge.finish().to_string().contains("DeleteCluster"));
}
