//! Each kind of volume, and what a sticky volume does to a service.

use std::fs;
use std::time::Duration;

use quorate_tests::ecs::{Ecs, IMAGE, TASK_LIMIT};
use quorate_tests::harness::eventually;
use quorate_tests::tools::{Operator, run};
use serde_json::{Value, json};

use super::{
    IDLE, SharedVolume, container, docker_cluster, exec, inspect, running, settled, stopped, text,
    words,
};

fn mount(volume: &str, path: &str) -> Value {
    json!({"sourceVolume": volume, "containerPath": path})
}

#[tokio::test]
async fn every_kind_of_volume_is_mounted_and_task_volumes_go_with_the_task() {
    let (shared, efs) = (
        SharedVolume::new(),
        tempfile::tempdir().expect("a temporary directory"),
    );
    fs::create_dir(efs.path().join("team"))
        .and_then(|()| fs::write(efs.path().join("team/file"), "from efs"))
        .and_then(|()| fs::write(efs.path().join(".quorate-share-fs-1"), ""))
        .expect("a file can be written");
    let setting = format!("fs-1={}", efs.path().display());
    let cluster = docker_cluster(|options| {
        options.agent_arguments = words(&["--efs", &setting, "--cleanup-wait", "0s"]);
    })
    .await;
    let ecs = cluster.any();
    let tmpfs = json!({"scope": "task", "driver": "local", "driverOpts": {"type": "tmpfs", "device": "tmpfs"}});
    let volumes = json!([
        {"name": "scratch"}, {"name": "ebs", "configuredAtLaunch": true}, {"name": "memory", "dockerVolumeConfiguration": tmpfs},
        {"name": "files", "efsVolumeConfiguration": {"fileSystemId": "fs-1", "rootDirectory": "/team"}},
        {"name": "s3", "s3filesVolumeConfiguration": {"fileSystemArn": "arn:aws:s3files:us-east-1:000000000000:file-system/fs-1"}},
    ]);
    let mounts = json!({"mountPoints": [mount("scratch", "/scratch"), mount("memory", "/memory"), mount("files", "/files"),
        mount("ebs", "/ebs"), mount("s3", "/s3")]});
    let reader = json!({"volumesFrom": [{"sourceContainer": "writer", "readOnly": true}]});
    let containers = [
        container("reader", IDLE, reader),
        container("writer", IDLE, mounts),
    ];
    let task = running(
        &ecs,
        json!({"containerDefinitions": containers, "volumes": volumes}),
    )
    .await;
    assert_eq!(
        exec(
            &task,
            "writer",
            "echo shared >/scratch/file; stat -f -c %T /memory"
        ),
        "tmpfs"
    );
    assert_eq!(
        exec(
            &task,
            "reader",
            "cat /scratch/file /files/file /s3/team/file; touch /scratch/no || echo ' read-only'"
        ),
        "shared\nfrom efsfrom efs read-only"
    );

    let mounted = inspect(&task, "writer")["Mounts"].take();
    let names: Vec<&str> = mounted
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|one| one["Name"].as_str())
        .collect();
    assert_eq!(names.len(), 3);
    ecs.stop(&[text(&task["taskArn"])]).await;
    eventually("the task's volumes are removed", TASK_LIMIT, || async {
        let all = run("docker", &["volume", "ls", "--quiet"]);
        (!names.iter().any(|name| all.contains(name))).then_some(())
    })
    .await;

    let volume = json!({"name": shared.0, "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": false}});
    let app = container(
        "app",
        IDLE,
        json!({"mountPoints": [mount(&shared.0, "/data")]}),
    );
    let task = stopped(
        &ecs,
        json!({"containerDefinitions": [app], "volumes": [volume]}),
    )
    .await;
    assert!(
        text(&task["stoppedReason"]).contains(&shared.0),
        "it does not exist: {task}"
    );
}

#[tokio::test]
async fn a_service_waits_for_the_instance_of_its_sticky_volume_and_each_copy_is_kept_apart() {
    let volume = SharedVolume::new();
    let mut cluster = docker_cluster(|options| {
        (options.agents, options.lost_after) = (2, Duration::from_secs(5));
    })
    .await;
    let (ecs, operator) = (cluster.any(), Operator::of(&cluster));
    cluster.kill("a2").expect("an agent can be killed");
    eventually("one agent is left", TASK_LIMIT, || async {
        ecs.instances()
            .await
            .into_iter()
            .find(|one| one["agentConnected"] == false)
    })
    .await;
    let db = container(
        "db",
        IDLE,
        json!({"mountPoints": [mount(&volume.0, "/data")]}),
    );
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "db", "containerDefinitions": [db], "volumes": [volume.sticky()]}),
    )
    .await;
    ecs.call(
        "CreateService",
        json!({"serviceName": "db", "taskDefinition": "db", "desiredCount": 1}),
    )
    .await;
    let first = settled(&ecs, "db").await;
    let holder = text(&first["containerInstanceArn"]);
    let listed = operator.ok(&["volume", "ls"]);
    assert!(
        listed.contains(&volume.0) && listed.contains(holder.rsplit('/').next().expect("an id")),
        "{listed}"
    );
    assert_eq!(
        operator.run(&["volume", "release", &volume.0]).0,
        1,
        "it is mounted"
    );

    exec(&first, "db", "echo first >/data/file");
    cluster.start("a2").expect("an agent starts again");
    cluster.kill("a1").expect("an agent can be killed");
    eventually("the service says what it waits for", TASK_LIMIT, || async {
        ecs.service("db").await["events"]
            .to_string()
            .contains("which holds the sticky volume")
            .then_some(())
    })
    .await;
    assert!(operator.run(&["why", "db"]).1.contains("VOLUME"));
    let (code, _, said) = operator.run(&["volume", "release", &volume.0]);
    assert!(code == 1 && said.contains("may still be writing"), "{said}");
    assert!(
        operator
            .ok(&["volume", "release", &volume.0, "--force"])
            .contains("warning")
    );
    let second = settled(&ecs, "db").await;
    assert_ne!(second["containerInstanceArn"], holder);
    // Both agents have one engine, so the old copy is on this machine too.
    assert_eq!(exec(&second, "db", "ls /data"), "");

    cluster.start("a1").expect("an agent starts again");
    eventually("the old task is stopped", TASK_LIMIT, || async {
        (inspect(&first, "db")["State"]["Running"] == false).then_some(())
    })
    .await;
    return_to_first_copy(&ecs, &operator, &volume, &holder).await;
}

/// Chooses the copy on `holder`, and then removes it behind Quorate's back.
async fn return_to_first_copy(ecs: &Ecs, operator: &Operator, volume: &SharedVolume, holder: &str) {
    let scale = async |count: u64| {
        ecs.call(
            "UpdateService",
            json!({"service": "db", "desiredCount": count}),
        )
        .await
    };
    let copy = |verb, generation| {
        operator.run(&[
            "volume",
            verb,
            &volume.0,
            "--instance",
            holder,
            "--generation",
            generation,
        ])
    };
    scale(0).await;
    eventually("the first copy is chosen", TASK_LIMIT, || async {
        (copy("use", "1").0 == 0).then_some(())
    })
    .await;
    scale(1).await;
    let task = settled(ecs, "db").await;
    assert_eq!(exec(&task, "db", "cat /data/file"), "first");
    let keeper = format!("quorate-{}.keep", volume.0);
    let mounts = eventually("the copy has a keeper", TASK_LIMIT, || async {
        let script = "docker inspect --format '{{json .HostConfig.Mounts}}' $0 || true";
        Some(run("sh", &["-c", script, &keeper])).filter(|it| it.contains(&volume.0))
    })
    .await;
    assert!(mounts.contains("volume-must-exist"), "{mounts}");
    assert!(copy("delete", "1").2.contains("current copy"));
    eventually("the second copy is deleted", TASK_LIMIT, || async {
        let _ = copy("delete", "2");
        (!run("docker", &["volume", "ls"]).contains(&format!("{}.gen2", volume.0))).then_some(())
    })
    .await;

    scale(0).await;
    ecs.stopped(&[text(&task["taskArn"])]).await;
    // The agent replaces the removed keeper at once. The new keeper may save the volume, but must never create an empty one.
    let remove =
        "docker ps -aq --filter volume=$0 | xargs -r docker rm -f >&2; docker volume rm $0 || true";
    eventually("the volume is removed", TASK_LIMIT, || async {
        run("sh", &["-c", remove, &volume.0])
            .contains(&volume.0)
            .then_some(())
    })
    .await;
    scale(1).await;
    eventually(
        "the loss is in the events, in status and in why",
        TASK_LIMIT,
        || async {
            let shown = [
                ecs.service("db").await["events"].to_string(),
                operator.ok(&["status"]),
                operator.run(&["why", "db"]).1,
            ];
            shown
                .iter()
                .all(|text| text.contains("held data on this instance and is gone"))
                .then_some(())
        },
    )
    .await;
}

#[tokio::test]
async fn the_volume_of_one_task_cannot_be_named_as_a_shared_one() {
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let definition = |name: &str, scope: &str| {
        json!({
            "volumes": [{"name": name, "dockerVolumeConfiguration": {"scope": scope}}],
            "containerDefinitions": [container("app", IDLE, json!({"mountPoints": [{"sourceVolume": name, "containerPath": "/data"}]}))],
        })
    };
    let owner = running(&ecs, definition("data", "task")).await;
    let name = text(&inspect(&owner, "app")["Mounts"][0]["Name"]);
    let refused = stopped(&ecs, definition(&name, "shared")).await;
    assert!(
        refused.to_string().contains("belongs to another task"),
        "{refused}"
    );
}

/// A container that Quorate did not start, and that can write to a volume. It is removed with this value.
struct Foreign(String);

impl Foreign {
    fn start(volume: &SharedVolume, suffix: &str, label: &str) -> Self {
        let name = format!("{}-{suffix}", volume.0);
        let script = "docker run -d --network none --name $0 --label $1 -v $2:/data $3 sleep 600";
        let _ = run("sh", &["-c", script, &name, label, &volume.0, IMAGE]);
        Self(name)
    }
}

impl Drop for Foreign {
    fn drop(&mut self) {
        let _ = std::process::Command::new("docker")
            .args(["rm", "--force", &self.0])
            .output();
    }
}

#[tokio::test]
async fn a_foreign_writer_blocks_a_task_unless_it_is_a_tool_that_ran_beside_one() {
    let volume = SharedVolume::new();
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let db = container(
        "db",
        IDLE,
        json!({"mountPoints": [mount(&volume.0, "/data")]}),
    );
    let definition = json!({"containerDefinitions": [db], "volumes": [volume.sticky()]});
    let is_blocked_by = async |other: Foreign| {
        let task = stopped(&ecs, definition.clone()).await;
        assert!(
            task.to_string()
                .contains(&format!("the container {} ", other.0)),
            "{task}"
        );
    };

    is_blocked_by(Foreign::start(&volume, "earlier", "plain")).await;
    let task = running(&ecs, definition.clone()).await;
    let _backup = Foreign::start(&volume, "backup", "plain");
    let compose = Foreign::start(&volume, "db-1", "com.docker.compose.project=shop");
    ecs.stop(&[text(&task["taskArn"])]).await;
    is_blocked_by(compose).await;
    running(&ecs, definition.clone()).await;
}
