//! Tests creating a cluster, joining it, and the rejection of invalid join tokens.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Child;

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::{eventually, quorate_binary};
use quorate_tests::tools::{client, run, tool};
use serde_json::{Value, json};

use super::Site;

const ENVIRONMENT: &str = "value-in-the-environment";
const SECRET: &str = "value-of-the-secret";
/// A control value sent without TLS, to prove that the capture would reveal unencrypted values.
const CONTROL: &str = "value-in-plain-text";

struct Capture(Child);

impl Drop for Capture {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn three_nodes_and_two_agents_join_by_pasted_lines_and_their_traffic_is_encrypted() {
    let mut site = Site::init(3, 2, &[]).await;
    let (python, nodes) = (tool("QUORATE_PYTHON", "python3"), ["n1", "n2", "n3"]);
    let files = nodes.map(|node| site.cluster.directory().join(format!("{node}.frames")));
    let _captures = [0, 1, 2].map(|at| {
        let mut command = site
            .cluster
            .machine(nodes[at])
            .unwrap()
            .command(&python.to_string_lossy());
        Capture(
            command
                .arg(client("capture.py"))
                .arg(&files[at])
                .spawn()
                .unwrap(),
        )
    });
    eventually("the captures run", TASK_LIMIT, || async {
        files.iter().all(|file| file.exists()).then_some(())
    })
    .await;
    site.token(&["--role", "node"]);
    site.join_all().await;
    let status = site.json(&["status"]);
    let ids: Vec<&Value> = status["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| &node["nodeId"])
        .collect();
    assert_eq!(ids, [1, 2, 3], "an unused token takes no id");
    assert_eq!(site.operator.warnings(), [""; 0]);

    let ecs = site.ecs();
    ecs.client()
        .call_secrets_manager(
            "CreateSecret",
            json!({"Name": "db", "SecretString": SECRET}),
        )
        .await
        .unwrap();
    let container = json!({
        "name": "main", "image": "app", "memory": 16, "command": ["sh", "-c", "exit $((${#A} + ${#B}))"],
        "environment": [{"name": "A", "value": ENVIRONMENT}], "secrets": [{"name": "B", "valueFrom": "db"}],
    });
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "job", "containerDefinitions": [container]}),
    )
    .await;
    for task in ecs.stopped(&ecs.run("job", 4).await).await {
        assert_eq!(
            task["containers"][0]["exitCode"],
            ENVIRONMENT.len() + SECRET.len(),
            "{task}"
        );
    }
    let key_file = fs::read_to_string(site.file("n3", "secret.key")).unwrap();
    for (node, file) in nodes.iter().zip(&files) {
        TcpStream::connect(site.address(node, 6571))
            .unwrap()
            .write_all(CONTROL.as_bytes())
            .unwrap();
        let frames = eventually("the control is captured", TASK_LIMIT, || async {
            Some(String::from_utf8_lossy(&fs::read(file).ok()?).into_owned())
                .filter(|frames| frames.contains(CONTROL))
        })
        .await;
        for hidden in [
            ENVIRONMENT,
            SECRET,
            key_file.trim(),
            &site.variables["AWS_ACCESS_KEY_ID"],
            "quorate.peer",
        ] {
            assert!(
                !frames.contains(hidden),
                "{hidden} crossed the network at {node}"
            );
        }
    }

    for name in ["n2", "a1"] {
        site.cluster.kill(name).unwrap();
        site.start_again(name).await;
    }
    site.serving(5).await;
    assert_eq!(ecs.instances().await.len(), 2);
}

#[tokio::test]
async fn a_token_that_is_refused_names_the_cause() {
    let site = Site::init(1, 1, &[]).await;
    let attempt = |before: &[&str], words: &[&str]| {
        let folder = tempfile::tempdir().unwrap();
        let mut command = site.cluster.machine("a1").unwrap().command("timeout");
        let output = command
            .arg("60")
            .args(before)
            .arg(quorate_binary())
            .args(words)
            .arg("--data-dir")
            .arg(folder.path())
            .output()
            .unwrap();
        assert!(
            !matches!(output.status.code(), Some(0 | 124) | None),
            "{output:?}"
        );
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let (expired, revoked, used, good) = (
        site.token(&["--ttl", "1s"]),
        site.token(&[]),
        site.token(&[]),
        site.token(&[]),
    );
    let _ = site.operator.ok(&["token", "revoke", &revoked]);
    let use_it = json!({"token": used, "role": "agent", "key": "0".repeat(64)});
    site.ecs()
        .client()
        .call_quorate("UseJoinToken", use_it)
        .await
        .unwrap();
    eventually("the token expires", TASK_LIMIT, || async {
        site.operator
            .ok(&["token", "ls"])
            .contains("expired")
            .then_some(())
    })
    .await;
    let altered = |part: usize| {
        let mut parts: Vec<String> = good.split('.').map(str::to_owned).collect();
        parts[part] = "0".repeat(parts[part].len());
        parts.join(".")
    };
    let node_token = site.token(&["--role", "node"]);
    let cases = [
        (expired, "expired at"),
        (revoked, "was revoked"),
        (used, "has been used"),
        (altered(3), "not issued by this cluster"),
        (altered(4), "another cluster"),
        (
            good.replace("agent-default", "node"),
            "for an agent, not for a node",
        ),
        (
            node_token.replace(".node.", ".agent-default."),
            "for a node, not for an agent",
        ),
        (good[..40].to_owned(), "TOKEN"),
    ];
    for (token, cause) in cases {
        let said = attempt(&[], &["join", &token]);
        assert!(said.contains(cause), "{cause:?} is not in: {said}");
    }
    let said = attempt(&["env", "ECS_CLUSTER=prod"], &["join", &good]);
    assert!(said.contains("ECS_CLUSTER names prod"), "{said}");
    eventually("the audit log has the refusal", TASK_LIMIT, || async {
        let audit = fs::read_to_string(site.file("n1", "audit-denials.log")).ok()?;
        audit
            .lines()
            .any(|line| {
                ["\"deny\"", "was revoked", "198.18.0.2"]
                    .iter()
                    .all(|part| line.contains(part))
            })
            .then_some(())
    })
    .await;
    for offset in ["+3d", "-3d"] {
        let said = attempt(
            &[
                "env",
                "FAKETIME_DONT_FAKE_MONOTONIC=1",
                "faketime",
                "-f",
                offset,
            ],
            &["join", &good],
        );
        assert!(said.contains("clock"), "{said}");
    }
    assert!(
        attempt(&[], &["agent", "--join", &node_token]).contains("for a node, not for an agent")
    );
    assert!(
        !site
            .operator
            .ok(&["token", "ls"])
            .contains(good.split('.').nth(3).unwrap())
    );
}

#[tokio::test]
async fn the_first_access_key_reaches_any_node_and_every_node_writes_backups() {
    let mut site = Site::init(3, 0, &["--lost-after", "90s"]).await;
    site.join_all().await;
    let settings = fs::read_to_string(site.file("n3", "node.toml")).unwrap();
    assert!(settings.contains("lost-after = \"90s\""), "{settings}");
    assert!(site.log("n1").contains("run: quorate backup offsite URL"));
    eventually("each node has a backup", TASK_LIMIT, || async {
        let has_one = |name| {
            fs::read_dir(site.file(name, "backups")).is_ok_and(|mut files| files.next().is_some())
        };
        ["n1", "n2", "n3"].into_iter().all(has_one).then_some(())
    })
    .await;
    let key = site.file("n1", "first-access-key");
    eventually("the file names all nodes", TASK_LIMIT, || async {
        fs::read_to_string(&key)
            .unwrap()
            .contains(&site.address("n3", 6570))
            .then_some(())
    })
    .await;
    // This user has only the first node's address, and learns the others.
    let _ = site.operator.ok(&["node", "ls"]);
    site.cluster.kill("n1").unwrap();
    let _ = site.operator.ok(&["cluster", "ls"]);
    let script = "HOME=/nonexistent; . $0; $1 status --check || echo $?";
    let shown = run(
        "sh",
        &[
            "-c",
            script,
            &key.to_string_lossy(),
            &quorate_binary().to_string_lossy(),
        ],
    );
    assert!(
        shown.contains("Unreachable") && shown.ends_with("\n1\n"),
        "{shown}"
    );
}

#[tokio::test]
async fn a_backup_is_private_and_encrypted_and_restores_with_the_key_file() {
    let mut site = Site::start(1, 1).await;
    let ecs = site.ecs();
    let tasks = ecs
        .run(
            &ecs.register(
                "job",
                &["sh", "-c", &format!("exec sleep 3600 # {ENVIRONMENT}")],
            )
            .await,
            1,
        )
        .await;
    ecs.running(&tasks).await;
    let path = |name: &str| site.cluster.directory().join(name).display().to_string();
    let (file, key_file, data_dir) = (path("backup"), path("kept.key"), path("n1"));
    fs::copy(site.file("n1", "secret.key"), &key_file).unwrap();
    let holds_the_task =
        || String::from_utf8_lossy(&fs::read(&file).unwrap()).contains(ENVIRONMENT);
    assert_eq!(site.operator.run(&["backup", "save", &file]).2, "");
    assert!(!holds_the_task());
    let (code, _, said) = site
        .operator
        .run(&["backup", "save", &file, "--key-file", &key_file]);
    assert!(code == 0 && said.contains("warning: replacing"), "{said}");
    assert!(!holds_the_task());
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert!(
        site.operator
            .run(&["backup", "inspect", &file])
            .2
            .contains("--key-file")
    );

    let processes = site.cluster.task_processes();
    site.cluster.kill("n1").unwrap();
    fs::remove_dir_all(&data_dir).unwrap();
    let (api, peer) = (site.address("n1", 6570), site.address("n1", 6571));
    let flags = ["--key-file", &key_file, "--api", &api, "--peer", &peer];
    let _ = site.operator.ok(&[
        "backup",
        "restore",
        &file,
        "--data-dir",
        &data_dir,
        "--key-file",
        &key_file,
    ]);
    super::start(&mut site.cluster, "n1", &[&["server"], &flags[..]].concat());
    eventually("the node starts", TASK_LIMIT, || async {
        fs::metadata(site.file("n1", "ca.pem")).ok()
    })
    .await;
    site.serving(2).await;
    ecs.stop(&ecs.run("job", 1).await).await;
    assert_eq!(site.cluster.task_processes(), processes);
    ecs.running(&tasks).await;
    let plain = site
        .operator
        .with(vec![("AWS_ENDPOINT_URL_ECS", format!("http://{api}"))]);
    assert!(plain.run(&["cluster", "ls"]).2.contains("only HTTPS"));
}
