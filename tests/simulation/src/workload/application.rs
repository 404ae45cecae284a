//! A workload of a web service and a database on a sticky volume, with an operator who reassigns the volume without checking its machine.

use std::time::Duration;

use quorate_judge::history::{History, What};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::setup::call;
use crate::api::{Api, Call, Outcome};
use crate::trace::Trace;

/// The name of the database's service and container.
pub const DATABASE: &str = "db";
/// The name of the database's volume.
pub const VOLUME: &str = "data";
/// The note in the history before each call with `force`.
pub const FORCED: &str = "the operator uses force";

/// Creates both services.
///
/// # Errors
/// Describes the call that failed.
pub async fn create_application(api: &dyn Api, hosts: u32) -> Result<(), String> {
    let web = json!({"family": "web", "containerDefinitions": [{"name": "web", "image": "run", "memory": 8}]});
    let volume = json!({"name": VOLUME, "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}}});
    // The container ignores SIGTERM, so it keeps writing for seconds after it is asked to stop.
    let container = json!({"name": DATABASE, "image": "deaf", "memory": 8, "stopTimeout": 3, "mountPoints": [{"sourceVolume": VOLUME, "containerPath": "/data"}]});
    let database =
        json!({"family": DATABASE, "volumes": [volume], "containerDefinitions": [container]});
    for (definition, count, minimum) in [(web, hosts + 1, 100), (database, 1, 0)] {
        let name = &definition["family"];
        let service = json!({
            "serviceName": name, "taskDefinition": name, "desiredCount": count, "clientToken": name,
            "deploymentConfiguration": {"minimumHealthyPercent": minimum, "maximumPercent": 200},
        });
        call(api, "ecs", "RegisterTaskDefinition", definition.clone()).await?;
        call(api, "ecs", "CreateService", service).await?;
    }
    Ok(())
}

/// Sends a random volume or service operation every few seconds, until the future is dropped. Rejected calls are ignored.
pub async fn move_volumes(api: &dyn Api, seed: u64, (history, trace): (&History, &Trace)) {
    let mut rng = SmallRng::seed_from_u64(seed);
    loop {
        sleep(Duration::from_millis(rng.random_range(200..6_000))).await;
        let node = *api.nodes().choose(&mut rng).expect("there are nodes");
        let ask = async |service, operation, body| {
            let time_limit = Duration::from_secs(2);
            match api
                .call(Call {
                    client: 0,
                    node,
                    service,
                    operation,
                    body,
                    time_limit,
                })
                .await
            {
                Outcome::Answered(answer) => answer.body,
                Outcome::NotSent | Outcome::Unknown => Value::Null,
            }
        };
        let listed = ask("quorate", "ListVolumes", json!({})).await;
        let (service, operation, body) = next(&mut rng, &listed);
        if body["force"] == true {
            history.add(
                trace.now(),
                What::Note {
                    text: FORCED.to_owned(),
                },
            );
        }
        let answer = ask(service, operation, body.clone()).await;
        trace.note(format_args!(
            "operator: {operation} {body}: {}",
            answer["message"]
        ));
    }
}

fn next(rng: &mut SmallRng, listed: &Value) -> (&'static str, &'static str, Value) {
    let copies = listed["copies"].as_array();
    let copy = copies
        .and_then(|all| all.choose(rng))
        .unwrap_or(&Value::Null);
    let copy = json!({"name": VOLUME, "containerInstance": copy["containerInstanceArn"], "generation": copy["generation"], "force": rng.random_ratio(1, 8)});
    let update = |name: &str, value: Value| {
        (
            "ecs",
            "UpdateService",
            json!({"service": DATABASE, name: value}),
        )
    };
    match rng.random_range(0..12) {
        0 => (
            "ecs",
            "StopTask",
            json!({"task": listed["volumes"][0]["taskArns"][0]}),
        ),
        1 => update("forceNewDeployment", true.into()),
        2 => update("desiredCount", 0.into()),
        3..=5 => update("desiredCount", 1.into()),
        6 => ("quorate", "DeleteVolumeCopy", copy),
        7 | 8 => ("quorate", "UseVolumeCopy", copy),
        _ => (
            "quorate",
            "ReleaseVolume",
            json!({"name": VOLUME, "force": copy["force"]}),
        ),
    }
}
