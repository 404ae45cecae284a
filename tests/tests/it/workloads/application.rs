//! An application from a private registry, with a secret, an init container and a database on a sticky volume, set up with the aws CLI.
//! The agents are killed at each step, then the leader, then both services are redeployed. The data stays and nothing runs twice.

use std::fs;
use std::path::Path;

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Aws, Operator, run};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::registry::{PASSWORD, Registry, USER};
use super::{IDLE, SharedVolume, container, container_of, docker_cluster, exec, settled, text};

const AGENTS: [&str; 2] = ["a1", "a2"];
const DB_PASSWORD: &str = "correct-horse-battery";

#[tokio::test]
async fn an_application_survives_killed_agents_a_killed_leader_and_a_redeployment() {
    let (registry, volume) = (Registry::start().await, SharedVolume::new());
    registry.publish(1);
    let journal = tempfile::tempdir().expect("a temporary directory");
    let journal = journal.path();
    let mut cluster = docker_cluster(|options| (options.nodes, options.agents) = (3, 2)).await;
    let (aws, ecs) = (Aws::at(&cluster, "n1"), cluster.any());
    define(&aws, &registry, &volume, journal);

    // While the image is pulled.
    registry.signal(Signal::STOP);
    for name in ["db", "app"] {
        let created = aws.ecs(&[
            "create-service",
            "--service-name",
            name,
            "--task-definition",
            name,
            "--desired-count",
            "1",
        ]);
        assert_eq!(created["service"]["status"], "ACTIVE");
    }
    let db = settled(&ecs, "db").await;
    assert_eq!(ecs.service_tasks("app").await[0]["lastStatus"], "PENDING");
    restart_agents(&mut cluster, async {}).await;
    registry.signal(Signal::CONT);
    // While the init container runs.
    until_journal(journal, "app", "init\n").await;
    restart_agents(&mut cluster, async {}).await;
    // It ends while no agent watches.
    restart_agents(&mut cluster, async {
        fs::write(journal.join("init-may-end"), "").expect("a file can be written");
        until_journal(journal, "app", "init\nfilled\n").await;
    })
    .await;
    // While the application starts, and when it runs.
    until_journal(journal, "app", "init\nfilled\nweb\n").await;
    restart_agents(&mut cluster, async {}).await;
    let app = settled(&ecs, "app").await;
    restart_agents(&mut cluster, async {}).await;
    assert_eq!(
        exec(&app, "web", "echo $VERSION $DB_PASSWORD $(cat /site/index)"),
        format!("1 {DB_PASSWORD} hello")
    );
    assert_eq!(container_of(&app, "init")["exitCode"], 0);
    assert_eq!(
        exec(&db, "db", "echo row >/data/table; cat /data/table"),
        "row"
    );

    let leader = cluster.the_leader().await;
    cluster.kill(&leader).expect("a node can be killed");
    cluster.serve().await;
    assert_eq!(settled(&ecs, "app").await["taskArn"], app["taskArn"]);
    registry.publish(2);
    let aws = Aws::at(&cluster, &cluster.the_leader().await);
    for name in ["app", "db"] {
        let updated = aws.ecs(&[
            "update-service",
            "--service",
            name,
            "--force-new-deployment",
        ]);
        assert_eq!(
            updated["service"]["deployments"][0]["rolloutState"],
            "IN_PROGRESS"
        );
    }
    // While the old database shuts down.
    until_journal(journal, "db", "start\nstopping\n").await;
    restart_agents(&mut cluster, async {}).await;
    fs::write(journal.join("db-may-end"), "").expect("a file can be written");
    let (new_app, new_db) = (settled(&ecs, "app").await, settled(&ecs, "db").await);
    assert_eq!(exec(&new_app, "web", "echo $VERSION"), "2");
    assert_eq!(exec(&new_db, "db", "cat /data/table"), "row");
    assert_eq!(new_db["containerInstanceArn"], db["containerInstanceArn"]);
    assert_eq!(read(journal, "app"), "init\nfilled\nweb\n".repeat(2));
    assert_eq!(read(journal, "db"), "start\nstopping\nstopped\nstart\n");
    assert_no_secret_is_stored_or_shown(&cluster, &new_app);
}

fn define(aws: &Aws, registry: &Registry, volume: &SharedVolume, journal: &Path) {
    let login = json!({"username": USER, "password": PASSWORD}).to_string();
    let login = aws.run(&[
        "secretsmanager",
        "create-secret",
        "--name",
        "registry",
        "--secret-string",
        &login,
    ]);
    let stored = aws.run(&[
        "ssm",
        "put-parameter",
        "--name",
        "/db/password",
        "--type",
        "SecureString",
        "--value",
        DB_PASSWORD,
    ]);
    assert_eq!(stored["Version"], 1);
    let journal = json!({"name": "journal", "host": {"sourcePath": journal}});
    let mounts = |name: &str, path: &str| json!([{"sourceVolume": "journal", "containerPath": "/journal"}, {"sourceVolume": name, "containerPath": path}]);
    let private = json!({"image": registry.image(), "repositoryCredentials": {"credentialsParameter": login["ARN"]}, "mountPoints": mounts("site", "/site")});
    let fill = "echo init >>/journal/app; until [ -e /journal/init-may-end ]; do sleep 0.1; done; echo hello >/site/index; echo filled >>/journal/app";
    let mut init = container("init", fill, private.clone());
    init["essential"] = json!(false);
    let mut web = container("web", &format!("echo web >>/journal/app; {IDLE}"), private);
    web["dependsOn"] = json!([{"containerName": "init", "condition": "SUCCESS"}]);
    web["secrets"] = json!([{"name": "DB_PASSWORD", "valueFrom": "/db/password"}]);
    let serve = "end() { echo stopping >>/journal/db; until [ -e /journal/db-may-end ]; do sleep 0.1; done; echo stopped >>/journal/db; exit; }
        trap 'trap \"\" TERM; end' TERM; echo start >>/journal/db; while :; do sleep 1 & wait $!; done";
    let db = container(
        "db",
        serve,
        json!({"mountPoints": mounts(&volume.0, "/data"), "stopTimeout": 60}),
    );
    for definition in [
        json!({"family": "app", "containerDefinitions": [init, web], "volumes": [journal, {"name": "site"}]}),
        json!({"family": "db", "containerDefinitions": [db], "volumes": [journal, volume.sticky()]}),
    ] {
        let registered = aws.ecs(&[
            "register-task-definition",
            "--cli-input-json",
            &definition.to_string(),
        ]);
        assert_eq!(registered["taskDefinition"]["revision"], 1);
    }
}

async fn restart_agents(cluster: &mut TestCluster, meanwhile: impl Future<Output = ()>) {
    cluster.kill_all_agents(&AGENTS).await;
    meanwhile.await;
    for agent in AGENTS {
        cluster.start(agent).expect("an agent starts again");
    }
    cluster.serve().await;
}

fn read(journal: &Path, name: &str) -> String {
    fs::read_to_string(journal.join(name)).unwrap_or_default()
}

async fn until_journal(journal: &Path, name: &str, expected: &str) {
    eventually(
        &format!("the journal of {name} is {expected:?}"),
        TASK_LIMIT,
        || async {
            let written = read(journal, name);
            assert!(
                expected.starts_with(&written),
                "{written:?} instead of {expected:?}"
            );
            (written == expected).then_some(())
        },
    )
    .await;
}

/// The cluster's directory has the nodes' logs and snapshots, the agents' files and everybody's log output.
fn assert_no_secret_is_stored_or_shown(cluster: &TestCluster, task: &Value) {
    let operator = Operator::of(cluster);
    let backup = cluster.directory().join("cluster.backup");
    let shown = [
        operator.ok(&["backup", "save", &backup.to_string_lossy()]),
        operator.ok(&[
            "task",
            "describe",
            &text(&task["taskArn"]),
            "--output",
            "json",
        ]),
        operator.ok(&["events", "--output", "json"]),
    ];
    assert!(!shown.concat().contains(DB_PASSWORD) && !shown.concat().contains(PASSWORD));
    let search = format!("grep -rlF -e {DB_PASSWORD} -e '{PASSWORD}' \"$0\"; [ $? = 1 ]");
    assert_eq!(
        run(
            "sh",
            &["-c", &search, &cluster.directory().to_string_lossy()]
        ),
        ""
    );
}
