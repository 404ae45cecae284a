//! Tests which tasks an agent restarts while no leader is reachable, and which it leaves to the scheduler.

use quorate_agent::RuntimeChoice;
use quorate_proto::agent as wire;

use crate::agent::{FENCING, TestAgent, assignment, eventually, shell, stopped, task_id, text};
use crate::gateway::Node;

/// A task that counts its starts in the file `name`, and exits when it finds the file `name.crash`.
fn counting(home: &TestAgent, name: &str, service: &str) -> wire::Assignment {
    let file = home.path().join(name).display().to_string();
    let line =
        format!("echo >>{file}; until rm {file}.crash 2>/dev/null; do sleep 0.1; done; exit 3");
    wire::Assignment {
        service_name: service.to_owned(),
        ..assignment(&task_id(), vec![shell("main", &line)])
    }
}

fn starts(home: &TestAgent, name: &str) -> usize {
    text(&home.path().join(name)).lines().count()
}

fn crash(home: &TestAgent, name: &str) {
    std::fs::write(home.path().join(format!("{name}.crash")), "").unwrap();
}

#[tokio::test]
async fn only_wanted_tasks_of_services_restart_without_a_leader() {
    let mut node = Node::start();
    let mut home = TestAgent::new(RuntimeChoice::Process, &[node.address]);
    home.start();
    let names = ["service", "standalone", "opted-out", "stopped", "reported"];
    let mut tasks =
        names.map(|name| counting(&home, name, if name == "standalone" { "" } else { "web" }));
    tasks[2].containers[0]
        .docker_labels
        .insert("quorate.offline-restart".into(), "false".into());
    let mut session = node.host(FENCING, tasks.to_vec()).await;
    eventually("all run", || names.iter().all(|it| starts(&home, it) == 1)).await;
    session.assign(stopped(tasks[3].clone()));
    crash(&home, "reported");
    session.until(&tasks[3].task_id, "STOPPED").await;
    assert_eq!(
        session.until(&tasks[4].task_id, "STOPPED").await.stop_code,
        "EssentialContainerExited"
    );

    // From here on, the node answers heartbeats but commits nothing, as if it had lost quorum.
    names[..3].iter().for_each(|it| crash(&home, it));
    eventually("the service's task restarts", || {
        starts(&home, "service") == 2
    })
    .await;
    home.kill();
    crash(&home, "service");
    drop(node);
    home.start();
    eventually("the next agent restarts it too", || {
        starts(&home, "service") == 3
    })
    .await;
    assert_eq!(names.map(|it| starts(&home, it)), [3, 1, 1, 1, 1]);
}

#[tokio::test]
async fn a_duplicate_stops_its_tasks_and_stays_a_duplicate() {
    let mut node = Node::start();
    let mut home = TestAgent::new(RuntimeChoice::Process, &[node.address]);
    home.start();
    let task = counting(&home, "service", "web");
    let mut session = node.host(FENCING, vec![task.clone()]).await;
    session.until(&task.task_id, "RUNNING").await;
    session.refuse(wire::refused::Code::Duplicate);
    assert!(node.visit().await.register.claim.unwrap().is_duplicate);
    eventually("the task is gone", || {
        !home.log(&task.task_id, "main").exists()
    })
    .await;
    home.kill();
    home.start();
    assert!(node.visit().await.register.claim.unwrap().is_duplicate);
}
