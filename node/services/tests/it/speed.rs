//! Reads of many tasks stay far below what a caller notices, even unoptimised on a busy machine.

use std::time::Duration;

use tokio::time::Instant;

use super::*;

/// A hundred times more than needed, because the test only has to catch quadratic behaviour.
const QUICK: Duration = Duration::from_secs(10);

#[test]
fn thousands_of_tasks_are_listed_and_described_quickly() {
    let mut api = TestApi::with_room();
    let template = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0].clone();
    let template = api.state.task(&TestApi::id(&template)).unwrap().clone();
    let mut tasks = Vec::new();
    for number in 0..3000_u128 {
        let id = TaskId::from_u128(number + 1);
        let instance = InstanceId::from_u128(1);
        tasks.push(quorate_core::command::NewTask {
            network: None,
            id,
            cluster: ClusterName::default_cluster(),
            definition: template.definition.clone(),
            instance,
            reserved: quorate_core::command::Reservation::default(),
            containers: Vec::new(),
            group: "g".into(),
            started_by: String::new(),
            overrides: template.overrides.clone(),
            tags: Vec::new(),
            launch_type: "EC2".into(),
            provider: None,
            stop_timeout_ms: 1,
            enable_execute_command: false,
            replica: None,
        });
    }
    let request = RequestId::from_u128(1);
    let index = api.state.applied_index() + 1;
    let entry = Entry {
        at: Millis(1),
        items: vec![Item {
            request,
            command: Command::StartTasks {
                token: None,
                tasks,
                asked: None,
            },
            by: None,
        }],
    };
    apply(&mut api.state, index, &entry)
        .outcomes
        .remove(0)
        .unwrap();

    let begun = Instant::now();
    let (mut next, mut count) = (Value::Null, 0);
    loop {
        let page = api.ok("ListTasks", json!({ "nextToken": next }));
        let arns = page["taskArns"].clone();
        count += arns.as_array().unwrap().len();
        api.ok("DescribeTasks", json!({ "tasks": arns }));
        match page.get("nextToken") {
            Some(token) => next = token.clone(),
            None => break,
        }
    }
    assert_eq!(count, 3001);
    assert!(is_in_time(begun.elapsed(), QUICK), "{:?}", begun.elapsed());
}

/// Limits on wall-clock time are checked only by `tests/run --full`, so that the gate does not depend on the machine's speed.
fn is_in_time(took: Duration, limit: Duration) -> bool {
    took < limit || std::env::var_os("QUORATE_TEST_TIMED").is_none()
}
