//! Compares the verdicts of `quorate check` with real applies.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use quorate_chaos::cluster::ask;
use quorate_tests::harness::quorate_binary;
use serde_json::Value;

use super::*;

/// The addresses that `check` expects to fail.
fn failing(file: &Path) -> BTreeSet<String> {
    let output = Command::new(quorate_binary())
        .args(["check", "-o", "json"])
        .arg(file)
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let failing = report["resources"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["verdict"] == "refused" || it["verdict"] == "not-available");
    let failing = BTreeSet::from_iter(
        failing
            .inspect(|it| println!("{it}"))
            .map(|it| it["address"].as_str().unwrap().to_owned()),
    );
    assert_eq!(output.status.code(), Some((!failing.is_empty()).into()));
    failing
}

fn plan(judge: &Judge, folder: &Path, stage: u8) -> BTreeSet<String> {
    tofu(judge, folder, stage, &["plan", "-out=plan"]);
    fs::write(
        folder.join("plan.json"),
        try_tofu(judge, folder, stage, &["show", "-json", "plan"]).stdout,
    )
    .unwrap();
    failing(&folder.join("plan.json"))
}

/// Applies a stack, whose plan and state must both pass the check.
pub(super) fn apply(judge: &Judge, folder: &Path, stage: u8) {
    assert_eq!(plan(judge, folder, stage), [].into());
    tofu(judge, folder, stage, &["apply", "plan"]);
    assert_eq!(failing(&folder.join("terraform.tfstate")), [].into());
}

#[tokio::test]
async fn exactly_the_resources_that_check_names_fail() {
    let cluster =
        TestCluster::start_enrolled(|options| (options.nodes, options.agents) = (1, 1)).await;
    let (judge, folder) = (Judge::before(&cluster, "n1"), tempfile::tempdir().unwrap());
    let folder = folder.path();
    fs::copy(client("terraform/verdicts/main.tf"), folder.join("main.tf")).unwrap();
    tofu(&judge, folder, 1, &["init"]);
    let expected = plan(&judge, folder, 1);
    let printed = try_tofu(&judge, folder, 1, &["apply", "-json", "plan"]).stdout;
    let errors = serde_json::Deserializer::from_slice(&printed)
        .into_iter::<Value>()
        .flatten()
        .filter(|it| it["@level"] == "error");
    let failed = BTreeSet::from_iter(
        errors
            .inspect(|it| println!("{}", it["@message"]))
            .map(|it| it["diagnostic"]["address"].as_str().unwrap().to_owned()),
    );
    assert_eq!(
        (&failed - &expected, &expected - &failed),
        Default::default()
    );
    assert!(failed.len() > 20, "{failed:?}");
    // The provider's retries must not hide a server error.
    let (_, addresses) = cluster.living_nodes().next().unwrap();
    let metrics = ask(&addresses.health, "/metrics").await.unwrap().body;
    assert!(
        metrics.contains(r#"code="400""#) && !metrics.contains(r#"code="5"#),
        "{metrics}"
    );
}
