//! Tests a Terraform stack modelled on published stacks. It must serve HTTPS at its domain name, and its failure must be reported.
#![allow(clippy::unwrap_used)]

use std::time::Instant;

use quorate_chaos::cluster::Runtime;
use quorate_tests::ecs::{IMAGE, TASK_LIMIT};
use quorate_tests::engine::{Engine, assert_isolated};
use quorate_tests::harness::eventually;
use quorate_tests::tools::{Operator, run};

use super::*;
use crate::notifications::Receivers;

/// The file system's id, which is derived from its creation token.
const FILE_SYSTEM: &str = "fs-a144e09065be76902";

fn page(folder: &Path, client: &str) -> String {
    let script = "curl -sS --max-time 10 --noproxy '*' --cacert ca.pem --interface $0 https://www.shop.test \
    --resolve www.shop.test:443:$(dig +short @192.0.2.10 -p 6574 www.shop.test)";
    String::from_utf8(
        Command::new("sh")
            .args(["-c", script, client])
            .current_dir(folder)
            .stderr(std::process::Stdio::inherit())
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
}

#[tokio::test]
async fn it_serves_and_people_hear_of_its_failure_and_recovery() {
    assert_isolated();
    let (engine, folder) = (Engine::new("", "").await, tempfile::tempdir().unwrap());
    let (folder, clients) = (folder.path(), ["192.0.2.1", "192.0.2.2"]);
    for address in clients.into_iter().chain(["192.0.2.10"]) {
        let _ = run("ip", &["address", "add", address, "dev", "lo"]);
    }
    fs::write(folder.join(format!(".quorate-share-{FILE_SYSTEM}")), "").unwrap();
    let mut cluster = TestCluster::start_enrolled(|options| {
        (options.agents, options.runtime) = (1, Runtime::Docker);
        options.agent_arguments = vec![
            format!("--docker-host={}", engine.host()),
            "--task-network=required".to_owned(),
            "--ingress-address=192.0.2.10".to_owned(),
            format!("--efs={FILE_SYSTEM}={}", folder.display()),
        ];
    })
    .await;
    let (receivers, operator, judge) = (
        Receivers::start(&cluster).await,
        Operator::of(&cluster),
        Judge::before(&cluster, "n1"),
    );

    fs::copy(client("terraform/public/main.tf"), folder.join("main.tf")).unwrap();
    fs::write(
        folder.join("terraform.tfvars"),
        format!("image = \"{IMAGE}\""),
    )
    .unwrap();
    fs::write(folder.join("ca.pem"), operator.ok(&["ca", "show"])).unwrap();
    tofu(&judge, folder, 1, &["init"]);
    for (stage, pages) in [(1, ["stage 1\n", ""]), (2, ["stage 2\n"; 2])] {
        check::apply(&judge, folder, stage);
        tofu(&judge, folder, stage, &["plan", "-detailed-exitcode"]);
        assert_eq!(clients.map(|client| page(folder, client)), pages);
    }

    let hear = async |text, since: Instant| {
        for to in ["/alerts", "team@"] {
            receivers.until(to, text).await;
        }
        println!("{text} after {:.0?}", since.elapsed());
    };
    assert!(!receivers.has("/alerts", "PROBLEM service"));
    fs::write(folder.join("broken"), "").unwrap();
    hear("PROBLEM service shop/web", Instant::now()).await;
    for to in ["/topic", "topic@"] {
        receivers.until(to, "ALARM: \"errors\"").await;
    }
    let leader = cluster.the_leader().await;
    cluster.kill(&leader).unwrap();
    fs::remove_file(folder.join("broken")).unwrap();
    eventually("it serves again", TASK_LIMIT * 3, || async {
        (page(folder, clients[0]) == "stage 2\n").then_some(())
    })
    .await;
    hear("RESOLVED service shop/web", Instant::now()).await;
    receivers.until("/topic", "errors has ended").await;
    cluster.start(&leader).unwrap();
    cluster.serve().await;

    let _ = operator.ok(&["schedule", "run", "stop"]);
    eventually("the schedule scales it in", TASK_LIMIT, || async {
        page(folder, clients[0]).contains("503").then_some(())
    })
    .await;
    tofu(&judge, folder, 2, &["destroy", "-auto-approve"]);
    assert!(judge.finish().to_string().contains("DeleteTopic"));
}
