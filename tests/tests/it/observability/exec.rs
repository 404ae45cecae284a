//! Commands in containers and forwarded ports.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use quorate_chaos::cluster::{ProcessId, Runtime};
use quorate_client::{SessionEvent, TerminalSize};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::Operator;
use serde_json::json;

use super::{LIMIT, Running, aws, endpoint, register, run};

async fn sessions_work(runtime: Runtime, has_plugin: bool) {
    let cluster =
        TestCluster::start_enrolled(|options| (options.agents, options.runtime) = (1, runtime))
            .await;
    let (ecs, follower) = (cluster.any(), cluster.followers().await.remove(0));
    let operator = Operator::of(&cluster).with(vec![(
        "AWS_ENDPOINT_URL_ECS",
        endpoint(&cluster, &follower),
    )]);
    let secret = ecs
        .client()
        .call_secrets_manager(
            "CreateSecret",
            json!({"Name": "word", "SecretString": "hidden", "ClientRequestToken": "t".repeat(32)}),
        )
        .await
        .expect("a secret is made");
    let secrets = json!({"secrets": [{"name": "WORD", "valueFrom": secret["ARN"]}]});
    register(
        &ecs,
        "idle",
        "exec busybox httpd -f -p 127.0.0.1:8123 -h /etc",
        secrets,
    )
    .await;
    let task = run(&ecs, "idle").await;
    ecs.running(std::slice::from_ref(&task)).await;

    if has_plugin {
        plugin_runs_a_command(&cluster, &follower, &task);
    } else {
        let output = operator.ok(&["exec", &task, "--", "sh", "-c", "echo $WORD; seq 30000"]);
        assert!(output.starts_with("hidden\n1\n") && output.lines().count() == 30_001);
    }
    let audit = cluster
        .member(&follower)
        .expect("a node")
        .data_dir(cluster.directory())
        .join("audit.log");
    eventually("the command is audited", LIMIT, || async {
        std::fs::read_to_string(&audit)
            .ok()
            .filter(|text| text.contains("ecs:ExecuteCommand") && text.contains("seq 30000"))
    })
    .await;

    assert_eq!(
        operator.run(&[
            "exec",
            &task[..8],
            "--",
            "sh",
            "-c",
            "printf \"it's out\"; echo err >&2; exit 7"
        ]),
        (7, "it's out".into(), "err\n".into())
    );
    let bytes: Vec<u8> = (0..3_000_000_u32)
        .map(|number| (number % 251) as u8)
        .collect();
    let mut cat = operator
        .command(&["exec", &task, "--", "cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    let (mut input, sent) = (cat.stdin.take().expect("it is piped"), bytes.clone());
    std::thread::spawn(move || input.write_all(&sent));
    assert!(cat.wait_with_output().expect("it ends").stdout == bytes);

    let sleeper = Running::start(operator.command(&[
        "exec",
        &task,
        "--",
        "sh",
        "-c",
        "echo $$; exec sleep 3601",
    ]));
    let pid = sleeper.until("").remove(0);
    drop(sleeper);
    eventually("the command ends with its client", LIMIT, || async {
        (operator
            .run(&["exec", &task, "--", "sh", "-c", &format!("kill -0 {pid}")])
            .0
            == 1)
            .then_some(())
    })
    .await;
    commands_end_if_clients_leave_at_once(&cluster, &operator, &task).await;

    let forward = Running::start(operator.command(&["port-forward", &task, ":8123"]));
    let address = forward
        .until("forwarding")
        .remove(0)
        .split(' ')
        .nth(1)
        .expect("an address")
        .to_owned();
    for _ in 0..2 {
        let (mut stream, mut page) = (
            TcpStream::connect(&address).expect("it listens"),
            String::new(),
        );
        stream
            .write_all(b"GET /passwd HTTP/1.0\r\n\r\n")
            .and_then(|()| stream.read_to_string(&mut page))
            .expect("the task answers");
        assert!(page.contains("root:x:0"), "{page}");
    }
    terminal_is_resized(&cluster, &task).await;

    // The server has changed its working directory, and must still count as a task and end with the cluster.
    let server = (runtime == Runtime::Process).then(|| {
        let find = "for pid in $(pgrep -f '^busybox httpd'); do grep -qs $0 /proc/$pid/environ && echo $pid; done; true";
        let found = quorate_tests::tools::run("sh", &["-c", find, &task]);
        let pid = found.lines().next().and_then(|pid| pid.parse().ok());
        pid.and_then(ProcessId::of).expect("the server runs")
    });
    assert!(server.is_none_or(|server| cluster.task_processes().contains(&server)));
    drop(cluster);
    assert!(!server.is_some_and(ProcessId::is_alive));
}

/// These clients disconnect before the engine knows the process id of their command.
async fn commands_end_if_clients_leave_at_once(
    cluster: &TestCluster,
    operator: &Operator,
    task: &str,
) {
    let ecs = cluster.any();
    let script = format!("sh -c 'sleep 3602; exit' left-{task}");
    for _ in 0..3 {
        let request = json!({"task": task, "interactive": true, "command": script});
        let session = ecs.call("ExecuteCommand", request).await["session"].take();
        let opened = ecs.client().open_session(&session, None).await;
        drop(opened.expect("it opens"));
    }
    // The pause lets the commands start. The brackets keep the search from finding itself.
    let search = format!("sleep 1; cat /proc/[0-9]*/cmdline | busybox grep -c '[l]eft-{task}'");
    eventually("the commands end with their clients", LIMIT, || async {
        let (_, count, _) = operator.run(&["exec", task, "--", "sh", "-c", &search]);
        (count == "0\n").then_some(())
    })
    .await;
}

/// Checks that the terminal can be resized, and that a token opens only one session.
async fn terminal_is_resized(cluster: &TestCluster, task: &str) {
    let ecs = cluster.any();
    let script = "sh -c 'printf ready; until [ \"$(stty size 2>/dev/null)\" = \"50 132\" ]; do sleep 0.1; done; exit 9'";
    let session = ecs
        .call(
            "ExecuteCommand",
            json!({"task": task, "interactive": true, "command": script}),
        )
        .await["session"]
        .take();
    let (mut input, mut output) = ecs
        .client()
        .open_session(
            &session,
            Some(TerminalSize {
                columns: 80,
                rows: 24,
            }),
        )
        .await
        .expect("it opens");
    assert_eq!(
        output.next().await.expect("a prompt needs no newline"),
        SessionEvent::Stdout("ready".into())
    );
    input
        .resize(TerminalSize {
            columns: 132,
            rows: 50,
        })
        .await
        .expect("it is open");
    let mut events = Vec::new();
    while let Ok(event) = output.next().await
        && !matches!(events.push_mut(event), SessionEvent::Exit(_))
    {}
    assert_eq!(events.last(), Some(&SessionEvent::Exit(9)));
    let forged = json!({"streamUrl": session["streamUrl"], "tokenValue": "AAAA"});
    for (session, why) in [(&forged, "invalid"), (&session, "used before")] {
        let (_input, mut output) = ecs
            .client()
            .open_session(session, None)
            .await
            .expect("the socket opens");
        assert!(
            output
                .next()
                .await
                .is_err_and(|error| error.to_string().contains(why)),
            "{why}"
        );
    }
}

#[tokio::test]
async fn commands_run_beside_processes_through_a_follower() {
    sessions_work(Runtime::Process, false).await;
}

#[tokio::test]
async fn commands_run_in_containers_through_a_follower() {
    sessions_work(Runtime::Docker, false).await;
}

#[tokio::test]
async fn slow_a_client_that_stops_reading_is_dropped_and_harms_nothing() {
    let cluster = TestCluster::start(|options| (options.nodes, options.agents) = (1, 1)).await;
    let ecs = cluster.any();
    ecs.register_sleeper("idle").await;
    let task = run(&ecs, "idle").await;
    ecs.running(std::slice::from_ref(&task)).await;
    let (mark, version) = (
        cluster.directory().join("pid"),
        ecs.instances().await[0]["version"].take(),
    );
    let script = format!("sh -c 'echo $$ > {}; exec yes'", mark.display());
    let session = ecs
        .call(
            "ExecuteCommand",
            json!({"task": task, "interactive": true, "command": script}),
        )
        .await["session"]
        .take();
    let _unread = ecs
        .client()
        .open_session(&session, None)
        .await
        .expect("it opens");
    assert_eq!(
        Operator::of(&cluster).ok(&["exec", &task, "--", "echo", "alive"]),
        "alive\n"
    );
    eventually("the session is ended", LIMIT, || async {
        let pid: u32 = std::fs::read_to_string(&mark).ok()?.trim().parse().ok()?;
        (!std::fs::exists(format!("/proc/{pid}")).ok()?).then_some(())
    })
    .await;
    assert_eq!(
        ecs.instances().await[0]["version"],
        version,
        "the agent stayed connected"
    );
}

#[tokio::test]
async fn the_session_manager_plugin_reaches_processes_and_containers() {
    sessions_work(Runtime::Process, true).await;
    sessions_work(Runtime::Docker, true).await;
}

fn plugin_runs_a_command(cluster: &TestCluster, follower: &str, task: &str) {
    let script = "sh -c 'echo $WORD; read name; echo hello $name; seq 30000'";
    let mut plugin = Running::start(aws(
        cluster,
        follower,
        &[
            "ecs",
            "execute-command",
            "--task",
            task,
            "--interactive",
            "--command",
            script,
        ],
    ));
    plugin.until("hidden");
    plugin
        .child
        .stdin
        .as_mut()
        .expect("it is piped")
        .write_all(b"you\n")
        .expect("the plugin reads");
    plugin.until("hello you");
    assert_eq!(
        plugin
            .until("Exiting session")
            .iter()
            .filter(|line| line.trim().parse::<u32>().is_ok())
            .count(),
        30_000
    );
}
