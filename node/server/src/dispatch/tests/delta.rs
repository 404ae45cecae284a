//! Tests how assignment deltas are computed and encoded, without a node.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use prost::Message;
use quorate_core::state::TaskStatus;
use quorate_core::{Command, State};
use quorate_proto::agent as wire;

use super::{World, arn_scope, instance, observe, register, session, start, stop, task};
use crate::dispatch::assignment::{deltas, full_set};
use crate::dispatch::delta::{
    AssignmentDelta, Sent, SessionStatus, delta, delta_of, session_status,
};

#[test]
fn a_new_stream_gets_only_live_tasks() {
    let mut world = World::new();
    for (number, on) in [(1, 1), (2, 1), (3, 2)] {
        world.apply(start(number, instance(on))).unwrap();
    }
    world
        .apply(observe(instance(1), 1, 2, TaskStatus::Stopped))
        .unwrap();
    let all = delta(&world.state, instance(1), &Sent::default());
    assert_eq!(all.assigned, [(task(1), false)]);
    let full = full_set(&world.state, &arn_scope(), &all).remove(0);
    assert_eq!(full.applied_index, world.state.applied_index());
    assert_eq!(full.assignments.len(), 1);
}

#[test]
fn an_assignment_has_the_overrides_the_ports_and_the_fencing_token() {
    let mut world = World::new();
    world.apply(start(1, instance(1))).unwrap();
    let assigned = world.state.task(&task(1)).unwrap().assigned_index;
    let all = delta(&world.state, instance(1), &Sent::default());
    let assignment = full_set(&world.state, &arn_scope(), &all)
        .remove(0)
        .assignments
        .remove(0);
    assert_eq!(
        (assignment.fencing_index, assignment.incarnation),
        (assigned, 1)
    );
    assert_eq!(
        (assignment.known_status.as_str(), assignment.stop),
        ("PENDING", false)
    );
    assert_eq!(assignment.network_mode, "bridge");
    let container = &assignment.containers[0];
    assert_eq!(container.gpus, 1);
    assert_eq!(container.environment["COLOUR"], "red");
    assert_eq!(container.environment["AWS_REGION"], "us-east-1");
    assert_eq!(
        container.environment["AWS_EXECUTION_ENV"],
        "AWS_ECS_EXTERNAL"
    );
    let check = container.health_check.as_ref().unwrap();
    assert_eq!(check.command, ["CMD", "true"]);
    assert_eq!(
        (check.interval_s, check.timeout_s),
        (10, 5),
        "stated, and ECS's own"
    );
    assert_eq!((check.retries, check.start_period_s), (3, 0));
    let ports: Vec<_> = container
        .ports
        .iter()
        .map(|port| (port.container_port, port.host_port))
        .collect();
    assert_eq!(ports, [(80, 8082), (81, 8083)]);
    assert!(
        container
            .container_arn
            .starts_with("arn:aws:ecs:us-east-1:000000000000:container/default/")
    );
}

#[test]
fn a_task_is_assigned_once_stopped_once_and_forgotten_once() {
    let mut world = World::new();
    let mut sent = Sent::default();
    let mut next = |world: &World| {
        let tasks = BTreeSet::from([task(1)]);
        let delta = delta_of(&world.state, instance(1), &sent, &tasks);
        sent.note(&delta);
        delta
    };
    world.apply(start(1, instance(1))).unwrap();
    assert_eq!(next(&world).assigned, [(task(1), false)]);
    world
        .apply(observe(instance(1), 1, 1, TaskStatus::Running))
        .unwrap();
    assert_eq!(next(&world), AssignmentDelta::default());
    world.apply(stop(1)).unwrap();
    assert_eq!(next(&world).assigned, [(task(1), true)]);
    assert_eq!(next(&world), AssignmentDelta::default());
    world
        .apply(observe(instance(1), 1, 1, TaskStatus::Stopped))
        .unwrap();
    assert_eq!(next(&world).forgotten, [task(1)]);
    assert_eq!(next(&world), AssignmentDelta::default());
}

#[test]
fn no_assignment_is_sent_before_the_forgotten_tasks() {
    let mut world = World::new();
    world.apply(start(2, instance(1))).unwrap();
    for count in [0, 1, 400] {
        let changed = AssignmentDelta {
            assigned: vec![(task(2), false); count],
            forgotten: vec![task(1)],
        };
        let messages = deltas(&world.state, &arn_scope(), &changed);
        assert_eq!(messages[0].forgotten_task_ids, [task(1).to_string()]);
        assert!(
            messages[1..]
                .iter()
                .all(|one| one.forgotten_task_ids.is_empty())
        );
    }
}

#[test]
fn an_agent_s_own_report_is_not_sent_back() {
    let mut world = World::new();
    let is_told = |world: &mut World, command| {
        world.apply(command).unwrap();
        !std::mem::take(&mut world.pending_changes).is_empty()
    };
    assert!(is_told(&mut world, start(1, instance(1))));
    let running = observe(instance(1), 1, 1, TaskStatus::Running);
    assert!(!is_told(&mut world, running));
    assert!(is_told(&mut world, stop(1)));
    let stopped = observe(instance(1), 1, 1, TaskStatus::Stopped);
    assert!(is_told(&mut world, stopped));
}

#[test]
fn many_assignments_go_out_in_small_pieces_that_do_not_repeat_the_definition() {
    let mut world = World::new();
    for number in 1..=20 {
        world.apply(start(number, instance(1))).unwrap();
    }
    let mut all = delta(&world.state, instance(1), &Sent::default());
    all.assigned = all.assigned.repeat(20);
    let deltas = deltas(&world.state, &arn_scope(), &all);
    assert!(deltas.len() > 1 && deltas.iter().all(|delta| delta.encoded_len() < 40 << 10));
    assert_eq!(
        deltas
            .iter()
            .map(|delta| delta.assignments.len())
            .sum::<usize>(),
        400
    );

    let pieces = full_set(&world.state, &arn_scope(), &all);

    let (last, others) = pieces.split_last().unwrap();
    assert!(!last.more && !others.is_empty() && others.iter().all(|piece| piece.more));

    let assignments = pieces.iter().flat_map(|piece| &piece.assignments);
    assert_eq!(assignments.clone().count(), 400);
    assert_eq!(assignments.filter(|one| !one.repeats_previous).count(), 1);
}

#[test]
fn a_session_lasts_until_the_state_ends_it() {
    let mut world = World::new();
    let now = |world: &World| session_status(&world.state, instance(1), session(1));
    assert_eq!(now(&world), SessionStatus::Current);
    let disconnect = Command::Disconnect {
        instance: instance(1),
        session: session(1),
    };
    world.apply(disconnect).unwrap();
    assert_eq!(now(&world), SessionStatus::Lapsed);
    world.apply(register(1, 5)).unwrap();
    assert_eq!(now(&world), SessionStatus::Superseded);
    let deregister = Command::DeregisterInstance {
        instance: instance(1),
        force: true,
    };
    world.apply(deregister).unwrap();
    assert_eq!(now(&world), SessionStatus::Gone);
    assert_eq!(
        session_status(&world.state, instance(9), session(1)),
        SessionStatus::Gone
    );
}

/// An agent's view of its assignments: each task, and whether it must stop.
#[derive(Debug, Default, PartialEq, Eq)]
struct Listener(BTreeMap<String, bool>);

impl Listener {
    fn hear(&mut self, delta: wire::Delta) {
        for assignment in delta.assignments {
            self.0.insert(assignment.task_id, assignment.stop);
        }
        for task in delta.forgotten_task_ids {
            self.0.remove(&task);
        }
    }

    fn of_full_set(state: &State) -> Self {
        let all = delta(state, instance(1), &Sent::default());
        let full = full_set(state, &arn_scope(), &all).remove(0);
        let pairs = full
            .assignments
            .into_iter()
            .map(|assignment| (assignment.task_id, assignment.stop));
        Self(pairs.collect())
    }
}

fn any_command() -> impl Strategy<Value = Command> {
    (0..4_u8, 1..8_u128, 1..3_u128).prop_map(|(kind, number, on)| match kind {
        0 => start(number, instance(on)),
        1 => stop(number),
        2 => observe(instance(on), on, number, TaskStatus::Running),
        _ => observe(instance(on), on, number, TaskStatus::Stopped),
    })
}

proptest! {
    /// Applying deltas gives the same result as a full set, however the changes are batched.
    #[test]
    fn deltas_lead_where_a_full_set_leads(steps in prop::collection::vec((any_command(), any::<bool>()), 1..60)) {
        let mut world = World::new();
        let (mut sent, mut listener) = (Sent::default(), Listener::default());
        for (command, look) in steps {
            // Random commands may be rejected, which changes nothing.
            let _ = world.apply(command);
            if look {
                let delta = delta_of(&world.state, instance(1), &sent, &std::mem::take(&mut world.pending_changes));
                sent.note(&delta);
                deltas(&world.state, &arn_scope(), &delta).into_iter().for_each(|delta| listener.hear(delta));
                prop_assert_eq!(&listener, &Listener::of_full_set(&world.state));
                prop_assert_eq!(crate::dispatch::delta::delta(&world.state, instance(1), &sent), AssignmentDelta::default());
            }
        }
    }
}
