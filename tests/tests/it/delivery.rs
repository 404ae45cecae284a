//! The image registry, its store, and sign-in with OpenID Connect.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_chaos::cluster::Runtime;
use quorate_tests::engine::{Engine, assert_isolated};
use quorate_tests::harness::{TestCluster, eventually, quorate_binary};
use quorate_tests::tools::{Operator, client, tool};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(120);
/// The tests must not depend on the free space of their machine.
const NO_RESERVE: &str = "--blob-reserve-mib=0";
const ENGINE_FLAGS: &str = "--bridge none --iptables=false";

pub(crate) async fn start(nodes: usize, flags: &[&str]) -> TestCluster {
    let cluster = TestCluster::start(|options| {
        (options.nodes, options.agents) = (nodes, 0);
        options.node_arguments = flags
            .iter()
            .chain(&[NO_RESERVE])
            .map(ToString::to_string)
            .collect();
    })
    .await;
    until("every node knows the registry", || {
        Operator::of(&cluster).run(&["registry", "gc"]).0 == 0
    })
    .await;
    cluster
}

async fn with_repository(nodes: usize, flags: &[&str]) -> TestCluster {
    let cluster = start(nodes, flags).await;
    cluster
        .any()
        .client()
        .call_service(
            "ecr",
            "CreateRepository",
            json!({"repositoryName": "team/web"}),
        )
        .await
        .expect("it is new");
    cluster
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, LIMIT, || async { holds().then_some(()) }).await;
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Runs an image command against the first running node. The tag is the size in MiB. Returns the layer's file name.
pub(crate) fn image(cluster: &TestCluster, command: &str, tag: &str) -> String {
    Operator::of(cluster).python("delivery/oci.py", &[command, "team/web", tag, tag])
}

/// A program with the operator's variables.
fn command(operator: &Operator, program: PathBuf) -> Command {
    let mut command = Command::new(program);
    command.envs(
        operator
            .command(&[])
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    command
}

fn failure(cluster: &TestCluster, action: &str, tag: &str) -> String {
    let output = command(&Operator::of(cluster), tool("QUORATE_PYTHON", "python3"))
        .arg(client("delivery/oci.py"))
        .args([action, "team/web", tag, tag])
        .output()
        .expect("Python runs");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn json(cluster: &TestCluster, words: &[&str]) -> Value {
    serde_json::from_str(&Operator::of(cluster).ok(&[words, &["-o", "json"]].concat()))
        .expect("it prints JSON")
}

fn blobs(cluster: &TestCluster, node: &str) -> PathBuf {
    cluster.directory().join(node).join("blobs")
}

fn files(directory: &Path) -> Vec<String> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| text(it.file_name().as_ref()))
        .filter(|name| !name.starts_with("owner-"))
        .collect()
}

async fn restart_with(
    cluster: &mut TestCluster,
    node: &str,
    change: impl FnOnce(&mut Vec<String>),
) {
    cluster.kill(node).expect("it runs");
    cluster
        .reconfigure(node, |arguments, _| change(arguments))
        .and_then(|()| cluster.start(node))
        .expect("it starts");
    cluster.serve().await;
}

#[tokio::test]
async fn any_node_serves_each_step_and_bad_input_leaves_nothing() {
    let cluster = start(3, &[]).await;
    let _ = Operator::of(&cluster).python("delivery/protocol.py", &[&text(&quorate_binary())]);
    until("no file is unfinished", || {
        cluster
            .names()
            .iter()
            .flat_map(|node| files(&blobs(&cluster, node)))
            .all(|name| name.starts_with("sha"))
    })
    .await;
}

#[tokio::test]
async fn pipelines_and_people_sign_in_and_forged_tokens_do_not() {
    let _ = Operator::of(&*start(1, &[]).await)
        .python("delivery/sign_in.py", &[&text(&quorate_binary())]);
}

#[tokio::test]
async fn a_pipeline_deploys_after_the_node_that_took_its_push_is_killed() {
    assert_isolated();
    let engine = Engine::new("", ENGINE_FLAGS).await;
    let cluster = TestCluster::start_enrolled(|options| {
        (options.agents, options.runtime) = (1, Runtime::Docker);
        options.node_arguments = vec![NO_RESERVE.to_owned(), "--healthy-after=1s".to_owned()];
        options.agent_arguments = vec![format!("--docker-host={}", engine.host())];
    })
    .await;
    let pid = cluster
        .member("n1")
        .expect("a member")
        .process
        .expect("it runs")
        .pid;
    let arguments = [
        &*text(&quorate_binary()),
        &text(&cluster.directory().join("n1/ca.pem")),
        &pid.to_string(),
    ];
    let _ = Operator::of(&cluster)
        .with(vec![("DOCKER_HOST", engine.host())])
        .python("delivery/pipeline.py", &arguments);
}

#[tokio::test]
async fn slow_docker_skopeo_crane_and_oras_push_and_pull() {
    assert_isolated();
    let (engine, cluster) = (Engine::new("", ENGINE_FLAGS).await, start(1, &[]).await);
    let arguments = [
        client("delivery/clients.sh"),
        quorate_binary(),
        cluster.directory().join("n1/ca.pem"),
    ];
    let status = command(&Operator::of(&cluster), "bash".into())
        .env("DOCKER_HOST", engine.host())
        .args(arguments)
        .status();
    assert!(status.expect("bash runs").success());
}

#[tokio::test]
async fn a_push_needs_a_majority_and_a_node_repairs_what_it_lacks() {
    let mut cluster = with_repository(3, &[]).await;
    let reserve = |mib: &'static str| {
        move |all: &mut Vec<String>| {
            all.iter_mut()
                .filter(|it| it.contains("blob-reserve"))
                .for_each(|it| *it = format!("--blob-reserve-mib={mib}"));
        }
    };
    restart_with(&mut cluster, "n3", reserve("999999999999")).await;
    let layer = image(&cluster, "push", "1");
    let (code, _, said) = Operator::of(&cluster).run(&["node", "replace", "1"]);
    assert!(code != 0 && said.contains("too few copies"), "{said}");
    cluster.kill("n2").expect("it runs");
    let refusal = failure(&cluster, "push", "2");
    assert!(
        refusal.contains("DENIED") && refusal.contains("blob-reserve-mib"),
        "{refusal}"
    );
    cluster.start("n2").expect("it starts");

    restart_with(&mut cluster, "n3", reserve("0")).await;
    let [first, third] = ["n1", "n3"].map(|node| blobs(&cluster, node).join(&layer));
    until("n3 has fetched the layer", || third.exists()).await;
    fs::write(&first, vec![0; 1 << 20]).expect("the file can be written");
    restart_with(&mut cluster, "n1", |_| ()).await;
    until("n1 has replaced its damaged file", || {
        fs::read(&first).ok() == fs::read(&third).ok()
    })
    .await;
    fs::remove_dir_all(blobs(&cluster, "n1")).expect("it exists");
    image(&cluster, "pull", "1");
}

#[tokio::test]
async fn a_restore_lists_the_images_that_it_lacks_and_a_push_repairs_them() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let [backup, saved, key, timed] =
        ["backup", "saved", "key", "timed"].map(|name| text(&folder.path().join(name)));
    let mut cluster = with_repository(
        1,
        &[
            "--backup-dir",
            &timed,
            "--backup-every=1s",
            "--backup-blobs",
        ],
    )
    .await;
    for (tag, new) in [("1", 3), ("2", 2)] {
        image(&cluster, "push", tag);
        assert_eq!(
            json(&cluster, &["backup", "save", &backup, "--blobs", &saved])["blobs"]["copied"],
            new
        );
    }
    let layer = image(&cluster, "push", "3");
    until("the node's own backup has the layer", || {
        Path::new(&timed).join("blobs").join(&layer).exists()
    })
    .await;
    json(&cluster, &["backup", "save", &backup]);

    let (operator, data_dir) = (Operator::of(&cluster), cluster.directory().join("n1"));
    cluster.kill("n1").expect("it runs");
    fs::rename(&data_dir, &key)
        .and_then(|()| fs::create_dir(&data_dir))
        .expect("the directory can be moved");
    let key_file = text(&cluster.directory().join("secret.key"));
    let restored = operator.ok(&[
        "backup",
        "restore",
        &backup,
        "--blobs",
        &saved,
        "--data-dir",
        &text(&data_dir),
        "--key-file",
        &key_file,
    ]);
    assert!(
        restored.contains("team/web:3") && !restored.contains("team/web:2"),
        "{restored}"
    );
    cluster.start("n1").expect("it starts");
    until("status names the image", || {
        operator.run(&["status"]).1.contains("team/web:3")
    })
    .await;
    for (action, tag) in [
        ("pull", "2"),
        ("missing", "3"),
        ("push", "3"),
        ("pull", "3"),
    ] {
        image(&cluster, action, tag);
    }
    assert_eq!(json(&cluster, &["registry", "status"])["blobsMissing"], 0);
}

#[tokio::test]
async fn slow_blobs_move_into_a_bucket_and_back() {
    assert_isolated();
    let mut cluster = with_repository(3, &[]).await;
    let data = cluster.directory().join("minio");
    fs::create_dir_all(data.join("images")).expect("a bucket is a directory");
    let mut minio = tokio::process::Command::new(tool("QUORATE_IMAGE_TOOLS", "").join("minio"));
    minio
        .args([
            "server",
            "--quiet",
            "--address",
            "127.0.0.1:9000",
            &text(&data),
        ])
        .envs([
            ("MINIO_ROOT_USER", "nodes"),
            ("MINIO_ROOT_PASSWORD", "bucket-secret"),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
        ]);
    let mut minio = minio
        .env("HOME", cluster.directory())
        .kill_on_drop(true)
        .spawn()
        .expect("MinIO is installed");
    image(&cluster, "push", "1");
    for node in cluster.names() {
        restart_with(&mut cluster, &node, |all| {
            all.extend(
                [
                    "--blob-s3-url=http://127.0.0.1:9000/images/a/b",
                    "--blob-s3-key=nodes:bucket-secret",
                ]
                .map(str::to_owned),
            );
        })
        .await;
    }
    until("the old blobs are in the bucket", || {
        json(&cluster, &["registry", "status"])["blobsInBucket"] == 3
    })
    .await;
    let layer = image(&cluster, "push", "30");
    until("no node has a file", || {
        cluster
            .names()
            .iter()
            .all(|node| files(&blobs(&cluster, node)).is_empty())
    })
    .await;
    image(&cluster, "pull", "1");
    image(&cluster, "pull", "30");

    restart_with(&mut cluster, "n1", |all| {
        all.retain(|it| !it.contains("blob-s3"));
    })
    .await;
    until("n1 has copied all back", || {
        files(&blobs(&cluster, "n1"))
            .iter()
            .filter(|it| it.starts_with("sha"))
            .count()
            == 5
    })
    .await;
    minio.kill().await.expect("it runs");
    assert_eq!(image(&cluster, "pull", "30"), layer);
    cluster.kill("n1").expect("it runs");
    assert!(failure(&cluster, "push", "2").contains("the bucket"));
}
