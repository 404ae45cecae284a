//! Tests the Docker runtime against a real engine, with a locally built busybox image. These tests fail without an engine.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};
use std::sync::Once;

use quorate_agent::RuntimeChoice;
use quorate_proto::agent as wire;
use quorate_resources::span::Span;

use crate::agent::{
    FENCING, TestAgent, assignment, checked, container, eventually, shell, stopped, task_id,
};
use crate::gateway::Node;

static IMAGE: Once = Once::new();

/// A script that builds an image from busybox and the links for its commands.
const MAKE_IMAGE: &str = r#"
set -e
docker image inspect quorate-test:busybox >/dev/null 2>&1 && exit 0
root=$(mktemp -d); trap 'rm -rf "$root"' EXIT
mkdir -p "$root/bin" "$root/tmp"
for name in $(busybox --list); do ln -s busybox "$root/bin/$name"; done
cp --remove-destination "$(command -v busybox)" "$root/bin/busybox"
tar -C "$root" -c . | docker import - quorate-test:busybox
"#;

fn home(node: &Node) -> TestAgent {
    let mut home = idle_agent(node);
    home.start();
    home
}

/// Prepares an agent without starting it.
fn idle_agent(node: &Node) -> TestAgent {
    let told = |output: &Output| String::from_utf8_lossy(&output.stderr).into_owned();
    let version = docker(&["version"]);
    assert!(
        version.status.success(),
        "these tests need a Docker engine (Debian: docker.io, then dockerd): {}",
        told(&version)
    );
    IMAGE.call_once(|| {
        let made = Command::new("sh")
            .args(["-c", MAKE_IMAGE])
            .output()
            .unwrap();
        assert!(
            made.status.success(),
            "these tests need a static busybox (Debian: busybox-static): {}",
            told(&made)
        );
    });
    TestAgent::new(RuntimeChoice::Docker, &[node.address])
}

fn docker(words: &[&str]) -> Output {
    Command::new("docker")
        .args(words)
        .stdin(Stdio::null())
        .output()
        .expect("the docker command is installed (Debian: docker.io)")
}

fn docker_output(words: &[&str]) -> String {
    String::from_utf8(docker(words).stdout)
        .unwrap()
        .trim()
        .to_owned()
}

/// Ids of a task's containers, in any state.
fn containers(task: &str) -> String {
    docker_output(&[
        "ps",
        "-aq",
        "--filter",
        &format!("label=org.quorate.task-id={task}"),
    ])
}

fn name(task: &str, container: &str) -> String {
    format!("quorate-{task}-{container}")
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn a_container_serves_on_its_port_and_is_gone_when_forgotten() {
    let mut node = Node::start();
    let _home = home(&node);
    let (task, port) = (task_id(), free_port());
    let mut main = shell(
        "main",
        "echo \"$COLOUR $(pwd)\"; echo hello > index.html; exec httpd -f -p 80 -h .",
    );
    main.environment
        .insert("COLOUR".to_owned(), "blue".to_owned());
    main.working_directory = "/tmp".to_owned();
    main.docker_labels.insert("team".to_owned(), "a".to_owned());
    (main.memory_mib, main.cpu_units) = (64, 128);
    main.ports = vec![wire::PortMapping {
        container_port: 80,
        host_port: port.into(),
        ..Default::default()
    }];
    let wanted = assignment(&task, vec![main, shell("side", "exec sleep 1000")]);
    let mut session = node.host(FENCING, vec![wanted.clone()]).await;
    let running = session.until(&task, "RUNNING").await;
    assert_eq!(
        container(&running, "main").bindings[0].host_port,
        u32::from(port)
    );
    let id = container(&running, "main").runtime_id.clone();
    assert_eq!(id.len(), 64);

    eventually("the container answers", || fetch(port).contains("hello")).await;
    assert_eq!(docker_output(&["logs", &id]), "blue /tmp");
    let shown = docker_output(&[
        "inspect",
        "-f",
        "{{.HostConfig.Memory}} {{.HostConfig.CpuShares}} {{.HostConfig.LogConfig.Type}} {{index .Config.Labels \"team\"}} \
         {{index .Config.Labels \"org.quorate.fencing\"}} {{index .Config.Labels \"com.amazonaws.ecs.container-name\"}}",
        &id,
    ]);
    assert_eq!(shown, "67108864 128 json-file a 10 main");

    session.assign(stopped(wanted));
    let ended = session.until(&task, "STOPPED").await;
    assert_eq!(ended.stop_code, "");
    assert!(container(&ended, "main").exit_code.is_some());
    assert_ne!(containers(&task), "", "kept until it is forgotten");
    session.forget(FENCING + 1, &task);
    eventually("no container is left", || containers(&task).is_empty()).await;
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn the_logs_of_an_ended_container_can_be_read_until_its_cleanup_wait_is_over() {
    let mut node = Node::start();
    let mut home = idle_agent(&node);
    home.config.cleanup_wait = Span::from_secs(3600);
    home.start();
    let task = task_id();
    let wanted = assignment(&task, vec![shell("main", "echo why; exit 3")]);
    let mut session = node.host(FENCING, vec![wanted]).await;
    session.until(&task, "STOPPED").await;
    session.forget(FENCING + 1, &task);

    // A restarted agent neither reports nor removes the ended container.
    home.kill();
    home.start();
    let mut session = node.host(FENCING + 1, Vec::new()).await;
    assert!(session.report().await.tasks.is_empty());
    assert_eq!(docker_output(&["logs", &name(&task, "main")]), "why");

    // The cleanup wait counts from the engine's exit time, so one second has already passed.
    home.kill();
    home.config.cleanup_wait = Span::from_secs(1);
    home.start();
    node.host(FENCING + 1, Vec::new()).await;
    eventually("no container is left", || containers(&task).is_empty()).await;
}

/// Replaces the container `$1` with a running copy whose state the engine cannot save. The state goes to a small disk, which is
/// mounted at `$2` and has no room for a second copy of the large variable.
const START_UNSAVED: &str = r#"
set -e
labels=$(docker inspect -f '{{range $key, $value := .Config.Labels}}{{$key}}={{$value}}{{println}}{{end}}' "$1")
docker rm -f "$1"
id=$(echo "$labels" | docker create --init --name "$1" --label-file /dev/stdin -e "LARGE=$(printf %0100000d 0)" quorate-test:busybox sleep 1000)
state=$(docker info -f '{{.DockerRootDir}}')/containers/$id
mount -t tmpfs -o size=160k small "$2"
mv "$state" "$2"
ln -s "$2/$id" "$state"
docker start "$1"
"#;

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn a_container_that_started_on_a_full_disk_is_seen_to_exit() {
    let mut node = Node::start();
    let mut home = home(&node);
    let task = task_id();
    let wanted = assignment(&task, vec![shell("main", "exec sleep 1000")]);
    let mut session = node.host(FENCING, vec![wanted.clone()]).await;
    session.until(&task, "RUNNING").await;
    home.kill();
    let disk = tempfile::tempdir().unwrap();
    let script = ["-c", START_UNSAVED, "sh", &name(&task, "main")];
    let started = Command::new("sh").args(script).arg(disk.path()).output();
    let started = started.unwrap();
    assert!(started.status.success(), "{started:?}");
    let filter = format!("name={}", name(&task, "main"));
    let listed = docker_output(&["ps", "-a", "--filter", &filter, "--format", "{{.State}}"]);
    assert_eq!(listed, "created");

    home.start();
    let mut session = node.host(FENCING, vec![wanted.clone()]).await;
    session.until(&task, "RUNNING").await;
    session.assign(stopped(wanted));
    let ended = session.until(&task, "STOPPED").await;
    assert_eq!(container(&ended, "main").exit_code, Some(143));
    docker(&["rm", &name(&task, "main")]);
    let unmounted = Command::new("umount").arg("-l").arg(disk.path()).status();
    assert!(unmounted.unwrap().success());
}

fn fetch(port: u16) -> String {
    let mut answer = String::new();
    if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) {
        let _ = stream.write_all(b"GET / HTTP/1.0\r\n\r\n");
        let _ = stream.read_to_string(&mut answer);
    }
    answer
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn what_cannot_be_pulled_or_started_says_why() {
    let mut node = Node::start();
    let _home = home(&node);
    let (absent, broken) = (task_id(), task_id());
    let mut no_image = shell("main", "");
    no_image.image = "127.0.0.1:1/no/such:image".to_owned();
    let mut no_program = shell("main", "");
    (no_program.entry_point, no_program.command) =
        (vec!["/no/such/program".to_owned()], Vec::new());
    let all = vec![
        assignment(&absent, vec![no_image]),
        assignment(&broken, vec![no_program]),
    ];
    let mut session = node.host(FENCING, all).await;
    let ended = session.until(&absent, "STOPPED").await;
    assert_eq!(ended.stop_code, "TaskFailedToStart");
    assert!(
        ended.reason.starts_with("CannotPullContainerError: "),
        "{}",
        ended.reason
    );
    assert_eq!(container(&ended, "main").exit_code, None);
    let ended = session.until(&broken, "STOPPED").await;
    assert_eq!(ended.stop_code, "TaskFailedToStart");
    assert!(
        ended.reason.starts_with("CannotStartContainerError: "),
        "{}",
        ended.reason
    );
    assert_eq!(
        containers(&broken),
        "",
        "a container that never ran is not kept"
    );
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn an_essential_exit_stops_the_others_and_a_deaf_one_is_killed() {
    let mut node = Node::start();
    let _home = home(&node);
    let task = task_id();
    let wanted = vec![
        shell("main", "sleep 1; exit 3"),
        shell("deaf", "trap '' TERM; while true; do sleep 0.1; done"),
    ];
    let mut session = node.host(FENCING, vec![assignment(&task, wanted)]).await;
    let ended = session.until(&task, "STOPPED").await;
    assert_eq!(
        (ended.stop_code.as_str(), ended.reason.as_str()),
        (
            "EssentialContainerExited",
            "Essential container in task exited"
        )
    );
    assert_eq!(container(&ended, "main").exit_code, Some(3));
    assert_eq!(container(&ended, "deaf").exit_code, Some(137));
}

/// The engine sometimes misses the kernel's OOM event for a container that is being removed (1 of 40 runs on Docker 20.10 with
/// cgroup v1). So the exit code is always checked, but the reason is expected only once in several tries.
#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn the_engine_holds_a_container_to_its_memory() {
    let mut node = Node::start();
    let _home = home(&node);
    let tasks: Vec<String> = (0..5).map(|_| task_id()).collect();
    let mut greedy = shell("main", "exec dd if=/dev/zero of=/dev/null bs=200M");
    greedy.memory_mib = 16;
    let wanted = tasks
        .iter()
        .map(|task| assignment(task, vec![greedy.clone()]));
    let mut session = node.host(FENCING, wanted.collect()).await;
    let mut reasons = Vec::new();
    for task in &tasks {
        let ended = session.until(task, "STOPPED").await;
        let main = container(&ended, "main");
        assert_eq!(main.exit_code, Some(137));
        reasons.push(main.reason.clone());
    }
    let why = "OutOfMemoryError: Container killed due to memory usage";
    assert!(reasons.iter().any(|reason| reason == why), "{reasons:?}");
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn a_killed_agent_finds_its_containers_by_their_labels() {
    let mut node = Node::start();
    let mut home = home(&node);
    let (lasting, ending) = (task_id(), task_id());
    let wanted = vec![
        assignment(&lasting, vec![shell("main", "echo start; exec sleep 1000")]),
        assignment(
            &ending,
            vec![shell(
                "main",
                "echo start; while [ ! -e /tmp/go ]; do sleep 0.05; done; exit 7",
            )],
        ),
    ];
    let mut session = node.host(FENCING, wanted.clone()).await;
    session.until(&lasting, "RUNNING").await;
    session.until(&ending, "RUNNING").await;
    let before = docker_output(&[
        "inspect",
        "-f",
        "{{.Id}} {{.State.StartedAt}}",
        &name(&lasting, "main"),
    ]);

    home.kill();
    docker(&["exec", &name(&ending, "main"), "touch", "/tmp/go"]);
    let state = || docker_output(&["inspect", "-f", "{{.State.Status}}", &name(&ending, "main")]);
    eventually("it ends while nobody looks", || state() == "exited").await;
    home.start();

    let mut session = node.host(FENCING, wanted).await;
    assert!(session.report().await.full);
    assert_eq!(session.tasks[&lasting].status, "RUNNING");
    assert_eq!(
        container(&session.tasks[&ending], "main").exit_code,
        Some(7)
    );
    assert_eq!(
        docker_output(&[
            "inspect",
            "-f",
            "{{.Id}} {{.State.StartedAt}}",
            &name(&lasting, "main")
        ]),
        before
    );
    assert_eq!(
        docker_output(&["logs", &name(&ending, "main")]),
        "start",
        "started once"
    );
}

/// A task with a shared network. `main` serves a page, and `side` fetches it over localhost and serves it on `port`.
fn pair(task: &str, port: u16) -> wire::Assignment {
    let main = "cd /tmp; echo hello > index.html; exec httpd -f -p 80 -h .";
    let side = "cd /tmp; until wget -q -O index.html http://127.0.0.1/; do sleep 0.1; done; exec httpd -f -p 81 -h .";
    let mut side = shell("side", side);
    side.ports = vec![wire::PortMapping {
        container_port: 81,
        host_port: port.into(),
        ..Default::default()
    }];
    wire::Assignment {
        network_mode: "awsvpc".to_owned(),
        ..assignment(task, vec![shell("main", main), side])
    }
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn containers_of_a_task_share_a_network_that_outlives_the_agent_and_not_the_task() {
    let mut node = Node::start();
    let mut home = home(&node);
    let tasks = [task_id(), task_id()].map(|task| (task, free_port()));
    let wanted = tasks.each_ref().map(|(task, port)| pair(task, *port));
    let mut session = node.host(FENCING, wanted.to_vec()).await;
    for (task, port) in &tasks {
        let running = session.until(task, "RUNNING").await;
        let bindings = &container(&running, "side").bindings;
        assert_eq!(bindings[0].host_port, u32::from(*port));
        eventually("one serves what the other has", || {
            fetch(*port).contains("hello")
        })
        .await;
    }

    home.kill();
    home.start();
    let mut session = node.host(FENCING, wanted.to_vec()).await;
    for ((task, port), wanted) in tasks.iter().zip(wanted) {
        session.until(task, "RUNNING").await;
        assert!(fetch(*port).contains("hello"));
        session.assign(stopped(wanted));
        session.until(task, "STOPPED").await;
        let network = docker(&["inspect", &format!("quorate-{task}.network")]);
        assert!(
            !network.status.success(),
            "its ports may be given to others"
        );
        session.forget(FENCING + 1, task);
        eventually("no container is left", || containers(task).is_empty()).await;
    }
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn a_network_without_a_task_is_removed_by_the_next_agent() {
    let mut node = Node::start();
    let mut home = home(&node);
    let task = task_id();
    let mut session = node.host(FENCING, vec![pair(&task, free_port())]).await;
    session.until(&task, "RUNNING").await;
    home.kill();
    docker(&["rm", "-f", &name(&task, "main"), &name(&task, "side")]);
    assert_ne!(containers(&task), "", "as if the agent had come no further");
    home.start();
    eventually("no container is left", || containers(&task).is_empty()).await;
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn an_agent_touches_its_own_containers_only() {
    let (mut node, mut other) = (Node::start(), Node::start());
    let (_home, _other_home) = (home(&node), home(&other));
    let task = task_id();
    let mut session = node
        .host(
            FENCING,
            vec![assignment(&task, vec![shell("main", "exec sleep 1000")])],
        )
        .await;
    session.until(&task, "RUNNING").await;
    let mut other_session = other.host(FENCING + 5, Vec::new()).await;
    assert!(other_session.report().await.tasks.is_empty());
    let own = task_id();
    let mut wanted = assignment(&own, vec![shell("main", "exit 0")]);
    wanted.fencing_index = FENCING + 6;
    other_session.assign(wanted);
    other_session.until(&own, "STOPPED").await;
    assert_eq!(
        docker_output(&["inspect", "-f", "{{.State.Status}}", &name(&task, "main")]),
        "running"
    );
}

#[tokio::test]
#[ignore = "needs Docker; tests/run runs it"]
async fn the_engine_checks_what_the_definition_says_and_not_what_the_image_says() {
    let mut node = Node::start();
    let home = home(&node);
    let (task, other) = (task_id(), task_id());
    let image = format!("quorate-test:{other}");
    let base = docker_output(&["create", "quorate-test:busybox", "sh"]);
    docker(&[
        "commit",
        "--change",
        "HEALTHCHECK --interval=1s --start-period=1h CMD false",
        &base,
        &image,
    ]);
    docker(&["rm", &base]);
    let own = shell("main", "exec sleep 1000");
    let of_image = wire::Container {
        image: image.clone(),
        ..own.clone()
    };
    // If the image's start period applied, it would hide the failures.
    let main = checked(of_image.clone(), "echo not yet; test -e /tmp/well");
    let wanted = vec![
        assignment(&task, vec![main]),
        assignment(&other, vec![of_image]),
    ];
    let mut session = node.host(FENCING, wanted).await;
    session.until(&other, "RUNNING").await;
    session.until_health(&task, "UNHEALTHY").await;
    docker(&["exec", &name(&task, "main"), "touch", "/tmp/well"]);
    session.until_health(&task, "HEALTHY").await;
    assert_eq!(container(&session.tasks[&other], "main").health, "");
    let told = docker_output(&[
        "inspect",
        "-f",
        "{{.Config.Healthcheck.Test}} {{.State.Health}}",
        &name(&other, "main"),
    ]);
    assert_eq!(told, "[NONE] <nil>");
    drop(home);
    docker(&["rmi", &image]);
}
