//! A three-minute chaos run with every kind of fault, on five nodes and eight agents. Every change must pass it.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use quorate_chaos::cluster::Cluster;
use quorate_tests::harness::eventually;
use serde_json::Value;

use super::{Ground, SAID};

const EXPERIMENT: &str = include_str!("three-minutes.yaml");

/// The kinds of faults in the experiment, as its verdict names them.
const KINDS: [&str; 8] = [
    "kill",
    "killMachine",
    "pause",
    "partition",
    "link",
    "powerCut",
    "diskFull",
    "diskErrors",
];

/// Five nodes, eight agents, and the clients.
const MACHINES: usize = 14;

#[tokio::test]
async fn three_minutes_of_faults_break_no_promise_and_leave_nothing() {
    let ground = Ground::new();
    ground.write("three-minutes.yaml", EXPERIMENT);
    let mut running = ground.begin("run three-minutes.yaml --seed 7 --out run");
    let spaces = eventually("machines are there", Duration::from_secs(60), || async {
        namespaces(&ground)
    })
    .await;
    assert_eq!(
        spaces.len(),
        2 * MACHINES,
        "each has a network and mounts of its own"
    );
    let status = running.wait().expect("the tool ends");
    let said = ground.read(SAID);
    println!("{said}");
    assert_eq!(status.code(), Some(0), "the experiment ended well");

    let verdict: Value = serde_json::from_str(&ground.read("run/verdict.json")).expect("JSON");
    let (about, counts) = (&verdict["about"], &verdict["counts"]);
    assert_eq!(about["nodes"], 5, "{about}");
    assert_eq!(about["agents"], 8, "{about}");
    assert!(verdict["lasted_s"].as_f64() > Some(170.0), "{about}");
    let faults = counts["faults"].as_object().expect("faults by kind");
    let kinds: BTreeSet<&str> = faults.keys().map(String::as_str).collect();
    assert_eq!(kinds, BTreeSet::from(KINDS));
    assert_eq!(counts["faults_without_effect"], 0, "{said}");
    for file in ["plan.json", "history.jsonl", "report.html", "junit.xml"] {
        let there = ground.path().join("run").join(file).metadata();
        assert!(there.is_ok_and(|there| there.len() > 0), "{file} is there");
    }

    assert_eq!(ground.leftovers(), Vec::<String>::new());
    assert_eq!(living_in(&spaces), Vec::<String>::new());
    assert!(!ground.directory().exists(), "the cluster's folder is gone");
}

/// Returns the namespaces of all machines once they exist. They are anonymous, so they must be recorded during the run.
fn namespaces(ground: &Ground) -> Option<BTreeSet<String>> {
    let cluster = Cluster::open(&ground.directory()).ok()?;
    let mut all = BTreeSet::new();
    for machine in cluster.machines() {
        let own = machine.run("readlink", &["/proc/self/ns/net", "/proc/self/ns/mnt"]);
        all.extend(own.ok()?.lines().map(str::to_owned));
    }
    (!all.is_empty()).then_some(all)
}

/// Processes that keep one of these namespaces.
fn living_in(spaces: &BTreeSet<String>) -> Vec<String> {
    let entries = fs::read_dir("/proc")
        .expect("there are processes")
        .flatten();
    let ours = entries.filter(|entry| {
        ["ns/net", "ns/mnt"].iter().any(|space| {
            fs::read_link(entry.path().join(space))
                .is_ok_and(|space| spaces.contains(&*space.to_string_lossy()))
        })
    });
    ours.map(|entry| entry.path().display().to_string())
        .collect()
}
