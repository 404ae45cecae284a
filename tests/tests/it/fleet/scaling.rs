//! Managed scaling with the provider that is shipped.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_tests::harness::{TestCluster, eventually, quorate_binary};
use quorate_tests::tools::Operator;
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(120);

/// Destroys what a failed test leaves.
struct Provider(tempfile::TempDir);

impl Provider {
    fn machines(&self) -> Vec<String> {
        let names = fs::read_dir(self.0.path())
            .expect("it exists")
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        names.filter(|name| name.starts_with("quorate-")).collect()
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        for machine in self.machines() {
            let _ = Command::new(self.0.path().join("provider"))
                .args(["destroy", &machine])
                .stdin(Stdio::null())
                .status();
        }
    }
}

fn shipped_provider() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/scaling/namespaces")
}

#[test]
fn the_provider_fails_with_the_output_of_an_agent_that_does_not_start() {
    let machines = tempfile::tempdir().unwrap();
    let request = machines.path().join("request");
    fs::write(&request, r#"{"token": "qrt1.unused"}"#).unwrap();
    let output = Command::new(shipped_provider())
        .args(["create", "quorate-1"])
        .env("QUORATE_MACHINES", machines.path())
        .env("QUORATE_BIN", "no-such-program")
        .stdin(fs::File::open(request).unwrap())
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("no-such-program: not found"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_tasks_create_a_machine_and_their_end_destroys_it_after_a_leader_kill() {
    let provider = Provider(tempfile::tempdir().unwrap());
    let (directory, shipped) = (provider.0.path(), shipped_provider());
    // The first call fails. Each later one is made twice, as by two leaders.
    let script = format!(
        "#!/bin/sh -e\ncd {0}\n[ -e called ] || {{ touch called; echo out of luck >&2; exit 1; }}\nrequest=$(cat)\n\
         for leader in old new; do echo \"$request\" | QUORATE_MACHINES={0} QUORATE_BIN={1} {2} \"$@\"; done",
        directory.display(),
        quorate_binary().display(),
        shipped.display()
    );
    fs::write(directory.join("provider"), script).unwrap();
    fs::set_permissions(
        directory.join("provider"),
        fs::Permissions::from_mode(0o755),
    )
    .unwrap();
    fs::write(
        directory.join("node.toml"),
        format!(
            "[scaling-groups.lab]\nprovider = '{}/provider'\nmax = 2\nscale-in-after = '1s'",
            directory.display()
        ),
    )
    .unwrap();
    let mut cluster = TestCluster::start(|options| {
        (options.agents, options.node_arguments) = (
            0,
            vec![format!("--config={}/node.toml", directory.display())],
        );
    })
    .await;
    let (ecs, operator) = (cluster.any(), Operator::of(&cluster));
    let group = json!({"autoScalingGroupArn": "lab", "managedScaling": {"status": "ENABLED"}, "managedTerminationProtection": "ENABLED"});
    eventually("the state has the version for it", LIMIT, || async {
        ecs.client()
            .call(
                "CreateCapacityProvider",
                json!({"name": "lab", "autoScalingGroupProvider": group}),
            )
            .await
            .ok()
    })
    .await;
    ecs.call("CreateCluster", json!({"clusterName": "default"}))
        .await;
    ecs.call("PutClusterCapacityProviders", json!({"cluster": "default", "capacityProviders": ["lab"], "defaultCapacityProviderStrategy": [{"capacityProvider": "lab"}]})).await;
    let tasks = ecs
        .run(&ecs.register("sleeper", &["sleep", "600"]).await, 2)
        .await;
    ecs.running(&tasks).await;
    assert_eq!(provider.machines().len(), 1);
    assert!(operator.ok(&["capacity"]).contains("RUNNING"));

    let leader = cluster.the_leader().await;
    cluster.kill(&leader).unwrap();
    cluster.serve().await;
    ecs.stop(&tasks).await;
    eventually("the machine is destroyed", LIMIT, || async {
        operator
            .ok(&["events", "--type", "fleet"])
            .contains("MACHINE_DESTROYED")
            .then_some(())
    })
    .await;
    let events = operator.ok(&["events", "--type", "fleet"]);
    assert_eq!(
        (
            events.matches("SCALE_OUT").count(),
            provider.machines().len(),
            ecs.instances().await.len()
        ),
        (1, 0, 0),
        "{events}"
    );
    assert!(
        events.contains("out of luck") && !events.contains("qrt1"),
        "{events}"
    );
}
