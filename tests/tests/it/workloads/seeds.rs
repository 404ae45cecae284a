//! The initial content of sticky volumes: when it is replaced, and what happens once its image is deleted.

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use quorate_tests::tools::{Operator, run};
use serde_json::{Value, json};

use super::{IDLE, SharedVolume, container, docker_cluster, exec, running, stopped, text};

/// Pushes a seed that has an empty file called `word`, and that word in the file `file`. Returns the value for the label.
fn seed(operator: &Operator, word: &str) -> String {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let local = format!("quorate-test-seed:{}", std::process::id());
    let script = "cd $0; mkdir volume; echo $1 >volume/file; touch volume/$1; tar -c volume | docker import - $2";
    let _ = run(
        "sh",
        &[
            "-ec",
            script,
            &folder.path().to_string_lossy(),
            word,
            &local,
        ],
    );
    let pushed = operator.ok(&[
        "image",
        "push",
        &local,
        "--as",
        &format!("seed:{word}"),
        "-o",
        "json",
    ]);
    let _ = run("docker", &["rmi", &local]);
    let pushed: Value = serde_json::from_str(&pushed).expect("it prints JSON");
    text(&pushed["image"]).replace(
        &format!(":{word}"),
        &format!("@{}", text(&pushed["digest"])),
    )
}

/// A task that has the volume at `/data`: either only its `file`, or all of it with another volume nested inside.
fn definition(volume: &SharedVolume, seed: Option<&str>, is_file: bool) -> Value {
    let mut sticky = volume.sticky();
    let labels = &mut sticky["dockerVolumeConfiguration"]["labels"];
    labels["quorate.writers"] = "many".into();
    if let Some(seed) = seed {
        labels["quorate.seed"] = seed.into();
    }
    let data = json!({"sourceVolume": volume.0, "containerPath": "/data"});
    let more = if is_file {
        json!({"mountPoints": [data], "dockerLabels": {"quorate.options": r#"{"subPaths": {"/data": "file"}}"#}})
    } else {
        json!({"mountPoints": [data, {"sourceVolume": "inner", "containerPath": "/data/deep/inner"}]})
    };
    json!({"containerDefinitions": [container("app", IDLE, more)], "volumes": [sticky, {"name": "inner"}]})
}

#[tokio::test]
async fn a_volume_follows_its_seed_until_a_task_writes_to_it() {
    let volume = SharedVolume::new();
    let mut cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let [one, two] = ["one", "two"].map(|word| seed(&Operator::of(&cluster), word));
    let content = |task: &Value| exec(task, "app", "cd /data; echo * $(cat file)");

    let first = running(&ecs, definition(&volume, None, false)).await;
    exec(&first, "app", "echo nested >/data/deep/inner/kept");
    for (image, word) in [(&one, "one"), (&two, "two"), (&one, "one")] {
        let task = running(&ecs, definition(&volume, Some(image), false)).await;
        assert_eq!(content(&task), format!("deep file {word} {word}"));
        assert_eq!(content(&first), content(&task));
        ecs.stop(&[text(&task["taskArn"])]).await;
        cluster.kill_all_agents(&["a1"]).await;
        cluster.start("a1").expect("the agent starts again");
        cluster.serve().await;
    }
    assert_eq!(exec(&first, "app", "cat /data/deep/inner/kept"), "nested");

    exec(&first, "app", "echo own >/data/file");
    let task = running(&ecs, definition(&volume, Some(&two), false)).await;
    assert_eq!(content(&task), "deep file one own");
}

#[tokio::test]
async fn a_single_file_is_replaced_and_only_a_first_fill_needs_its_seed() {
    let volume = SharedVolume::new();
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let operator = Operator::of(&cluster);
    let [one, two] = ["one", "two"].map(|word| seed(&operator, word));
    let gone = format!("{}{}", &one[..one.len() - 64], "0".repeat(64));
    let read = async |image: &str| {
        let task = running(&ecs, definition(&volume, Some(image), true)).await;
        let content = exec(&task, "app", "cat /data");
        ecs.stop(&[text(&task["taskArn"])]).await;
        content
    };

    let failed = stopped(&ecs, definition(&volume, Some(&gone), true)).await;
    assert!(failed.to_string().contains("quorate up"), "{failed}");
    assert_eq!(read(&one).await, "one");
    assert_eq!(read(&two).await, "two");
    assert_eq!(read(&gone).await, "two");
    eventually("the volume is released", TASK_LIMIT, || async {
        (operator.run(&["volume", "release", &volume.0]).0 == 0).then_some(())
    })
    .await;
    assert_eq!(read(&gone).await, "");
}
