//! Members of a task definition, as the containers see them.

use std::fs;
use std::io::Read as _;
use std::os::unix::net::UnixListener;

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use quorate_tests::tools::Operator;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{
    IDLE, container, container_of, docker_cluster, exec, inspect, running, settled, stopped, text,
    words,
};

fn after(name: &str, condition: &str) -> Value {
    json!({"containerName": name, "condition": condition})
}

#[tokio::test]
async fn linux_members_reach_the_container() {
    let cluster = docker_cluster(|options| {
        options.agent_arguments = words(&["--task-open-files", "3000"]);
    })
    .await;
    let members = json!({
        "hostname": "named", "links": ["peer:alias"], "dnsServers": ["127.0.0.53"], "dnsSearchDomains": ["example.test"],
        "extraHosts": [{"hostname": "db", "ipAddress": "192.0.2.1"}], "ulimits": [{"name": "nofile", "softLimit": 111, "hardLimit": 222}],
        "systemControls": [{"namespace": "net.core.somaxconn", "value": "333"}], "dockerSecurityOptions": ["no-new-privileges"],
        "interactive": true, "pseudoTerminal": true, "portMappings": [{"containerPortRange": "8000-8002"}],
        "logConfiguration": {"logDriver": "json-file", "options": {"max-size": "3m"}},
        "linuxParameters": {
            "initProcessEnabled": true, "sharedMemorySize": 7, "capabilities": {"drop": ["ALL"], "add": ["CHOWN"]},
            "tmpfs": [{"containerPath": "/scratch", "size": 5, "mountOptions": ["noexec"]}],
            "devices": [{"hostPath": "/dev/zero", "containerPath": "/dev/nothing", "permissions": ["read"]}],
        },
    });
    let containers = [
        container("app", IDLE, members),
        container("peer", IDLE, json!({})),
        container("alone", IDLE, json!({"disableNetworking": true})),
    ];
    let task = running(
        &cluster.any(),
        json!({ "containerDefinitions": containers }),
    )
    .await;
    assert_eq!(
        exec(
            &task,
            "peer",
            "awk '/open files/ {print $4, $5}' /proc/1/limits"
        ),
        "3000 3000"
    );
    for (script, expected) in [
        ("hostname", "named"),
        ("grep -cw -e alias -e '192.0.2.1.db' /etc/hosts", "2"),
        (
            "grep -c -e 127.0.0.53 -e example.test /etc/resolv.conf",
            "2",
        ),
        // Not `ulimit`: `runc exec` sometimes raises the soft limit of its own process (opencontainers/runc#4195).
        (
            "awk '/open files/ {print $4, $5}' /proc/1/limits",
            "111 222",
        ),
        ("cat /proc/sys/net/core/somaxconn", "333"),
        ("awk '/NoNewPrivs/ {print $2}' /proc/1/status", "1"),
        (
            "awk '/CapBnd/ {print $2}' /proc/1/status",
            "0000000000000001",
        ),
        ("cat /proc/1/comm", "docker-init"),
        (
            "grep -c -e '/dev/shm .*size=7168k' -e '/scratch .*noexec.*size=5120k' /proc/mounts",
            "2",
        ),
        ("head -c 3 /dev/nothing | wc -c", "3"),
    ] {
        assert_eq!(exec(&task, "app", script), expected, "{script}");
    }
    assert_eq!(
        exec(&task, "alone", "grep -c eth0 /proc/net/dev; true"),
        "0"
    );
    let (app, peer) = (inspect(&task, "app"), inspect(&task, "peer"));
    assert_eq!(
        (&app["Config"]["Tty"], &app["Config"]["OpenStdin"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(app["HostConfig"]["LogConfig"]["Config"]["max-size"], "3m");
    assert_eq!(
        app["HostConfig"]["PortBindings"]
            .as_object()
            .map(serde_json::Map::len),
        Some(3)
    );
    assert_eq!(peer["HostConfig"]["CpuShares"], 2);
    assert!(
        peer["HostConfig"]["LogConfig"]["Config"]["max-size"].is_string(),
        "logs rotate by default"
    );
}

#[tokio::test]
async fn the_containers_of_a_task_share_its_limits_and_namespaces() {
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let named =
        json!({"hostname": "named", "extraHosts": [{"hostname": "db", "ipAddress": "192.0.2.1"}]});
    let containers = [
        container("one", IDLE, named),
        container("two", IDLE, json!({})),
    ];
    let task = json!({"networkMode": "awsvpc", "pidMode": "task", "ipcMode": "task", "containerDefinitions": containers});
    let task = running(&ecs, task).await;
    let namespaces = |name| {
        exec(
            &task,
            name,
            "for kind in pid ipc net; do readlink /proc/self/ns/$kind; done",
        )
    };
    assert_eq!(namespaces("one"), namespaces("two"));
    assert_eq!(
        exec(
            &task,
            "one",
            "echo $(hostname) $(grep -c 192.0.2.1 /etc/hosts)"
        ),
        "named 1"
    );

    // Each container would fit into the limit alone. dd ends with 137 if it is killed, and otherwise when its pipe closes.
    let hold = "{ dd if=/dev/zero bs=40M count=1; echo $? >/tmp/end; } | sleep 20";
    let script =
        format!("{hold} & until [ -s /tmp/end ]; do sleep 0.2; done; grep 137 /tmp/end && exit 9");
    let containers = ["one", "two"]
        .map(|name| container(name, &script, json!({"memory": null, "stopTimeout": 1})));
    let task = stopped(
        &ecs,
        json!({"cpu": "256", "memory": "64", "containerDefinitions": containers}),
    )
    .await;
    let ends = ["one", "two"].map(|name| container_of(&task, name)["exitCode"].clone());
    assert!(
        ends.contains(&json!(9)),
        "one of them runs out of memory: {task}"
    );
}

#[tokio::test]
async fn containers_start_in_order_and_stop_in_reverse() {
    let cluster = docker_cluster(|_| {}).await;
    let (ecs, folder) = (
        cluster.any(),
        tempfile::tempdir().expect("a temporary directory"),
    );
    let step = |name: &str, script: &str, mut more: Value| {
        more["mountPoints"] = json!([{"sourceVolume": "journal", "containerPath": "/journal"}]);
        let script = format!("say() {{ echo $1 {name} >>/journal/all; }}; say start; {script}");
        container(name, &script, more)
    };
    let serve = "trap 'sleep 0.5; say stop; exit' TERM; while :; do sleep 1 & wait $!; done";
    let check = json!({"command": ["CMD", "test", "-e", "/tmp/ready"], "interval": 5});
    let containers = [
        step("app", serve, json!({"dependsOn": [after("db", "HEALTHY")]})),
        step(
            "db",
            &format!("sleep 1; say ready; touch /tmp/ready; {serve}"),
            json!({"dependsOn": [after("may-fail", "COMPLETE")], "healthCheck": check}),
        ),
        step(
            "may-fail",
            "exit 1",
            json!({"essential": false, "dependsOn": [after("migrate", "SUCCESS")]}),
        ),
        step("migrate", "sleep 1; say end", json!({"essential": false})),
    ];
    let volumes = json!([{"name": "journal", "host": {"sourcePath": folder.path()}}]);
    let task = running(
        &ecs,
        json!({"containerDefinitions": containers, "volumes": volumes}),
    )
    .await;
    ecs.stop(&[text(&task["taskArn"])]).await;
    let journal = fs::read_to_string(folder.path().join("all")).expect("the containers wrote it");
    let expected = [
        "start migrate",
        "end migrate",
        "start may-fail",
        "start db",
        "ready db",
        "start app",
        "stop app",
        "stop db",
    ];
    assert_eq!(journal.lines().collect::<Vec<_>>(), expected);

    for (script, timeout) in [("exit 1", 60), (IDLE, 2)] {
        let first = container(
            "first",
            script,
            json!({"essential": false, "startTimeout": timeout}),
        );
        let app = container(
            "app",
            IDLE,
            json!({"dependsOn": [after("first", "SUCCESS")]}),
        );
        let task = stopped(&ecs, json!({"containerDefinitions": [first, app]})).await;
        assert_eq!(task["stopCode"], "TaskFailedToStart", "{task}");
        assert!(container_of(&task, "app")["runtimeId"].is_null(), "{task}");
    }
}

#[tokio::test]
async fn environment_files_come_from_the_agents_s3_endpoint() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let length = stream.read(&mut request).await.expect("a request");
            let answer = match request[..length].starts_with(b"GET /config/app.env") {
                true => {
                    "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n# a comment\nA=file\nB=file\nAWS_REGION=eu-west-1\n"
                }
                false => "HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n",
            };
            stream
                .write_all(answer.as_bytes())
                .await
                .expect("the agent reads");
        }
    });
    let cluster =
        docker_cluster(|options| options.agent_arguments = words(&["--s3-endpoint", &endpoint]))
            .await;
    let definition = |key: &str| {
        let files = json!([{"type": "s3", "value": format!("arn:aws:s3:::config/{key}")}]);
        let members =
            json!({"environmentFiles": files, "environment": [{"name": "B", "value": "own"}]});
        json!({"containerDefinitions": [container("app", IDLE, members)]})
    };
    let task = running(&cluster.any(), definition("app.env")).await;
    assert_eq!(
        exec(&task, "app", "echo $A $B $AWS_REGION"),
        "file own eu-west-1"
    );
    let reason = text(&stopped(&cluster.any(), definition("missing.env")).await["stoppedReason"]);
    assert!(
        reason.contains("ResourceInitializationError") && reason.contains("missing.env"),
        "{reason}"
    );
}

#[tokio::test]
async fn firelens_sends_output_to_the_routers_socket() {
    let cluster = docker_cluster(|_| {}).await;
    let router = container(
        "router",
        IDLE,
        json!({"firelensConfiguration": {"type": "fluentbit"}, "logConfiguration": {"logDriver": "awsfirelens"}}),
    );
    let routed =
        json!({"logConfiguration": {"logDriver": "awsfirelens", "options": {"Name": "stdout"}}});
    let app = container(
        "app",
        "trap exit TERM; while :; do echo a-line-of-the-app; sleep 0.2; done",
        routed,
    );
    let task = running(
        &cluster.any(),
        json!({"containerDefinitions": [app, router]}),
    )
    .await;
    let configuration = exec(&task, "router", "cat /fluent-bit/etc/fluent-bit.conf");
    assert!(
        configuration.contains("Name stdout") && configuration.contains("Match app-firelens*"),
        "{configuration}"
    );

    assert!(configuration.contains("Port 8877"), "{configuration}");
    assert_eq!(
        exec(&task, "app", "echo $FLUENT_HOST"),
        exec(&task, "router", "hostname -i")
    );

    // The test listens where Fluent Bit would.
    let mounts = inspect(&task, "router")["Mounts"].take();
    let directory = mounts
        .as_array()
        .into_iter()
        .flatten()
        .find(|one| one["Destination"] == "/var/run");
    let socket = text(&directory.expect("the router has a directory for its socket")["Source"])
        + "/fluent.sock";
    let listener = UnixListener::bind(socket).expect("nobody listens there yet");
    listener.set_nonblocking(true).expect("it is a socket");
    let (mut stream, _) = eventually("the log driver connects", TASK_LIMIT, || async {
        listener.accept().ok()
    })
    .await;
    let mut received = [0; 1024];
    stream
        .set_read_timeout(Some(TASK_LIMIT))
        .and_then(|()| stream.read_exact(&mut received))
        .expect("records arrive");
    // A Forward message is a MessagePack array of tag, time, record and options.
    assert_eq!(received[0], 0x94);
    let received = String::from_utf8_lossy(&received);
    assert!(
        received.contains("app-firelens-") && received.contains("a-line-of-the-app"),
        "{received}"
    );
}

#[tokio::test]
async fn what_is_not_applied_is_reported_once() {
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let nothing = json!({"linuxParameters": {"initProcessEnabled": false}, "restartPolicy": {"enabled": false}, "links": []});
    let definition = json!({"family": "test", "enableFaultInjection": true, "ephemeralStorage": {"sizeInGiB": 30}, "containerDefinitions": [container("app", IDLE, nothing)]});
    ecs.call("RegisterTaskDefinition", definition).await;
    ecs.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "test", "desiredCount": 1}),
    )
    .await;
    ecs.stop(&[text(&settled(&ecs, "web").await["taskArn"])])
        .await;
    let task = text(&settled(&ecs, "web").await["taskArn"]);
    assert_eq!(
        ecs.service("web").await["events"]
            .to_string()
            .matches("has settings that are not applied: enableFaultInjection.")
            .count(),
        1
    );
    let described = Operator::of(&cluster).ok(&["task", "describe", &task]);
    assert!(
        described.contains("notApplied:\n  - enableFaultInjection\n"),
        "{described}"
    );
}

#[tokio::test]
async fn a_task_with_many_ports_is_run_and_reported() {
    let cluster =
        docker_cluster(|options| options.runtime = quorate_chaos::cluster::Runtime::Process).await;
    let ports: Vec<Value> = (0..150)
        .map(|number| json!({"containerPort": 8000 + number, "hostPort": 18000 + number}))
        .collect();
    let app = container("app", IDLE, json!({ "portMappings": ports }));
    let task = running(&cluster.any(), json!({"containerDefinitions": [app]})).await;
    assert_eq!(
        task["containers"][0]["networkBindings"]
            .as_array()
            .map(Vec::len),
        Some(150)
    );
}

/// ECS's shortest `restartAttemptPeriod` is a minute.
#[tokio::test]
async fn slow_a_restart_policy_restarts_a_container_in_place() {
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let policy = json!({"restartPolicy": {"enabled": true, "restartAttemptPeriod": 60, "ignoredExitCodes": [3]}});
    let script = |code| {
        format!(
            "if [ -e /tmp/ran ]; then touch /tmp/restarted; {IDLE}; fi; touch /tmp/ran; sleep 61; exit {code}"
        )
    };
    let definition =
        |code| json!({"containerDefinitions": [container("app", &script(code), policy.clone())]});
    let (restarted, ignored) = (
        running(&ecs, definition(1)).await,
        running(&ecs, definition(3)).await,
    );
    let arns = [&restarted, &ignored].map(|task| text(&task["taskArn"]));
    let tasks = eventually(
        "the ignored code stops its task",
        TASK_LIMIT * 3,
        || async {
            Some(ecs.describe_tasks(&arns).await)
                .filter(|tasks| tasks[1]["lastStatus"] == "STOPPED")
        },
    )
    .await;
    assert_eq!(tasks[1]["containers"][0]["exitCode"], 3);
    eventually("the other container runs again", TASK_LIMIT, || async {
        (inspect(&restarted, "app")["State"]["Running"] == true).then_some(())
    })
    .await;
    assert_eq!(
        exec(&restarted, "app", "sleep 1; ls /tmp"),
        "ran\nrestarted"
    );
    assert_eq!(ecs.describe_tasks(&arns).await[0]["lastStatus"], "RUNNING");
}
