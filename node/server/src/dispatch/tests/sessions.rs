//! Tests agent sessions against a real node, over real gRPC streams.

use quorate_core::Command;
use quorate_core::state::{InstanceStatus, TaskStatus};
use quorate_proto::agent as wire;
use quorate_proto::agent::from_agent::Body as Outbox;
use quorate_proto::agent::refused::Code;
use quorate_proto::agent::to_agent::Body as Incoming;

use super::node::{Agent, Node, eventually};
use super::{define_web, start, stop, task};

fn registration(session: u128, instance_id: &str) -> wire::Register {
    let amount = |name: &str| wire::Resource {
        name: name.into(),
        integer: 4096,
        string_set: Vec::new(),
    };
    wire::Register {
        instance_id: instance_id.into(),
        registration_token: "once".into(),
        session: format!("{session:032x}"),
        resources: vec![amount("CPU"), amount("MEMORY")],
        ..wire::Register::default()
    }
}

fn report(seq: u64, number: u128, status: &str) -> Outbox {
    Outbox::Report(report_of(seq, number, status))
}

fn report_of(seq: u64, number: u128, status: &str) -> wire::Report {
    wire::Report {
        seq,
        tasks: vec![wire::TaskObserved {
            task_id: task(number).to_string(),
            status: status.into(),
            containers: vec![wire::ContainerObserved {
                name: "main".into(),
                status: status.into(),
                ..wire::ContainerObserved::default()
            }],
            ..wire::TaskObserved::default()
        }],
        ..wire::Report::default()
    }
}

/// Registers an agent and receives its full set. Returns the agent and its instance id.
async fn registered(node: &Node, session: u128, instance_id: &str) -> (Agent, String) {
    let mut agent = Agent::connect(node, registration(session, instance_id)).await;
    let welcome = agent.welcome().await;
    agent.full_set().await;
    (agent, welcome.instance_id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_is_assigned_reported_stopped_and_forgotten() {
    let node = Node::start().await;
    let (mut agent, id) = registered(&node, 1, "").await;
    let instance = id.parse().unwrap();
    node.submit(1, define_web()).await.unwrap();
    node.submit(2, start(1, instance)).await.unwrap();
    let delta = agent.delta().await;
    let assignment = &delta.assignments[0];
    assert_eq!(
        (assignment.task_id.clone(), assignment.stop),
        (task(1).to_string(), false)
    );
    assert!(assignment.fencing_index <= delta.applied_index);

    agent.send(report(1, 1, "RUNNING")).await;
    assert_eq!(
        agent.next_but_nodes().await,
        Some(Incoming::Ack(wire::Ack { seq: 1 }))
    );
    let state = node.consensus.state();
    assert_eq!(state.task(&task(1)).unwrap().last, TaskStatus::Running);

    node.submit(3, stop(1)).await.unwrap();
    assert!(agent.delta().await.assignments[0].stop);
    agent.send(report(2, 1, "STOPPED")).await;
    let mut received = [agent.next_but_nodes().await, agent.next_but_nodes().await];
    received.sort_by_key(|message| matches!(message, Some(Incoming::Ack(_))));
    let [Some(Incoming::Delta(delta)), Some(Incoming::Ack(ack))] = received else {
        panic!("wanted a delta and an acknowledgement, heard {received:?}");
    };
    assert_eq!(
        (delta.forgotten_task_ids, ack.seq),
        (vec![task(1).to_string()], 2)
    );
    // A retransmitted report is acknowledged again.
    agent.send(report(2, 1, "STOPPED")).await;
    assert_eq!(
        agent.next_but_nodes().await,
        Some(Incoming::Ack(wire::Ack { seq: 2 }))
    );
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgements_that_are_not_awaited_come_with_a_heartbeat() {
    let node = Node::start().await;
    let (mut agent, id) = registered(&node, 1, "").await;
    node.submit(1, define_web()).await.unwrap();
    node.submit(2, start(1, id.parse().unwrap())).await.unwrap();
    agent.delta().await;
    for (seq, status, last) in [
        (1, "PENDING", TaskStatus::Pending),
        (2, "RUNNING", TaskStatus::Running),
    ] {
        agent
            .send(Outbox::Report(wire::Report {
                goes_on: true,
                ..report_of(seq, 1, status)
            }))
            .await;
        eventually(&node, "the report is committed", |state| {
            state.task(&task(1)).unwrap().last == last
        })
        .await;
    }
    let heartbeat = wire::Heartbeat {
        sent_ms: 7,
        ..wire::Heartbeat::default()
    };
    // The session learns of a commit a moment after the state shows it.
    let mut acknowledged = 0;
    while acknowledged < 2 {
        agent.send(Outbox::Heartbeat(heartbeat.clone())).await;
        let mut received = agent.next_but_nodes().await;
        if let Some(Incoming::Ack(ack)) = received {
            assert!(ack.seq > acknowledged);
            acknowledged = ack.seq;
            received = agent.next_but_nodes().await;
        }
        assert_eq!(received, Some(Incoming::Heartbeat(heartbeat.clone())));
    }
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_comes_back_finds_its_instance_and_its_tasks() {
    let node = Node::start().await;
    let (old, id) = registered(&node, 1, "").await;
    let instance = id.parse().unwrap();
    assert!(
        node.consensus
            .state()
            .instance(&instance)
            .unwrap()
            .connected
    );
    node.submit(1, define_web()).await.unwrap();
    node.submit(2, start(1, instance)).await.unwrap();
    drop(old);
    eventually(&node, "the agent is disconnected", |state| {
        !state.instance(&instance).unwrap().connected
    })
    .await;

    let mut back = Agent::connect(&node, registration(2, &id)).await;
    let welcome = back.welcome().await;
    assert_eq!((welcome.instance_id, welcome.incarnation), (id.clone(), 1));
    assert_eq!(back.full_set().await.assignments.len(), 1);

    // A newer session ends an older one, though both are alive.
    let (mut newest, _) = registered(&node, 3, &id).await;
    assert_eq!(back.refused().await.0, Code::Superseded);
    newest
        .send(Outbox::Heartbeat(wire::Heartbeat {
            sent_ms: 7,
            ..wire::Heartbeat::default()
        }))
        .await;
    assert_eq!(
        newest.next_but_nodes().await,
        Some(Incoming::Heartbeat(wire::Heartbeat {
            sent_ms: 7,
            ..wire::Heartbeat::default()
        }))
    );
    node.end().await;
    assert_eq!(newest.next_but_nodes().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connected_agent_is_told_once_that_the_fleet_has_grown() {
    let node = Node::start().await;
    let (mut first, _) = registered(&node, 1, "").await;
    let mut told = Vec::new();
    for size in 2..=253 {
        let register = wire::Register {
            registration_token: size.to_string(),
            ..registration(size, "")
        };
        Agent::connect(&node, register).await.welcome().await;
        first
            .send(Outbox::Heartbeat(wire::Heartbeat::default()))
            .await;
        match first.next_but_nodes().await {
            Some(Incoming::Heartbeat(reply)) if reply.heartbeat_ms == 0 => {}
            Some(Incoming::Heartbeat(reply)) => {
                told.push((size, reply.heartbeat_ms, reply.silence_ms));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(told, [(251, 2000, 6000)]);
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_say_what_to_do() {
    let node = Node::start().await;
    let refusal = async |register| Agent::connect(&node, register).await.refused().await;
    let (code, text) = refusal(wire::Register {
        cluster: "prod".into(),
        ..registration(1, "")
    })
    .await;
    assert_eq!(code, Code::Invalid);
    assert!(text.contains("quorate cluster create prod"), "{text}");
    let (code, text) = refusal(wire::Register::default()).await;
    assert_eq!(code, Code::Invalid);
    assert!(text.contains("token"), "{text}");
    let (code, _) = refusal(registration(1, "mi-00000000000000007")).await;
    assert_eq!(code, Code::Inactive);

    let version = wire::VersionInfo {
        agent_version: "0.2.0".into(),
        ..wire::VersionInfo::default()
    };
    let (code, text) = refusal(wire::Register {
        version: Some(version),
        ..registration(1, "")
    })
    .await;
    assert_eq!(code, Code::Retry);
    assert!(text.contains("0.2.0, is too old"), "{text}");

    let (mut agent, _) = registered(&node, 2, "").await;
    agent.send(report(1, 1, "DREAMING")).await;
    // A bad report ends no session.
    assert_eq!(
        agent.next_but_nodes().await,
        Some(Incoming::Ack(wire::Ack { seq: 1 }))
    );
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_session_in_the_state_ends_its_stream() {
    let node = Node::start().await;
    let (mut agent, id) = registered(&node, 1, "").await;
    let instance = id.parse().unwrap();
    let session = node.consensus.state().instance(&instance).unwrap().session;
    let disconnect = Command::Disconnect { instance, session };
    node.submit(1, disconnect).await.unwrap();
    assert_eq!(agent.refused().await.0, Code::Retry);

    let (mut agent, _) = registered(&node, 2, &id).await;
    let deregister = Command::DeregisterInstance {
        instance,
        force: false,
    };
    node.submit(2, deregister).await.unwrap();
    assert_eq!(agent.refused().await.0, Code::Inactive);
    let mut again = Agent::connect(&node, registration(3, &id)).await;
    assert_eq!(again.refused().await.0, Code::Inactive);
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_agent_is_disconnected_and_its_stream_closed() {
    let node = Node::start().await;
    let (mut agent, id) = registered(&node, 1, "").await;
    let instance = id.parse().unwrap();
    assert_eq!(agent.next_but_nodes().await, None);
    eventually(&node, "the agent is disconnected", |state| {
        let known = state.instance(&instance).unwrap();
        known.status == InstanceStatus::Active && !known.connected
    })
    .await;
    node.end().await;
}
