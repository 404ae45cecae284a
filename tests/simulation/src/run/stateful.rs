//! Operates a stateful service during the faults, and checks I40: after the faults end, a working revision reaches every replica.

use std::time::Duration;

use quorate_resources::stateful::{LABEL, volume_name};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::{Failure, failure};
use crate::workload::VOLUME;
use crate::workload::setup::call;

const INVARIANT: &str = "I40 replicas converge";
const SERVICE: &str = "store";
/// The families and their images. The working image ignores SIGTERM, so it runs for seconds after it is asked to stop.
const FAMILIES: [(&str, &str); 3] = [("good", "deaf"), ("crash", "crash"), ("sick", "sick:9000")];
/// How many times the end state is polled, ten seconds apart.
const POLLS_MAX: u32 = 60;

pub(super) async fn run(cluster: Cluster) -> Result<(), Failure> {
    let api = ClientApi::new(cluster.clone());
    let failed = |why: String| failure(INVARIANT, &why);
    create(&api).await.map_err(failed)?;
    cluster
        .faults_over()
        .run_until_cancelled(operate(&cluster, &api))
        .await;
    let pause = || {
        cluster
            .monitor()
            .wait_unless_failed(Duration::from_secs(10))
    };
    pause().await?;
    activate(&api).await.map_err(failed)?;
    let last = json!({"service": SERVICE, "taskDefinition": "good", "desiredCount": 3, "forceNewDeployment": true});
    call(&api, "ecs", "UpdateService", last)
        .await
        .map_err(failed)?;
    let mut service = Value::Null;
    for _ in 0..POLLS_MAX {
        pause().await?;
        let mut described = call(
            &api,
            "ecs",
            "DescribeServices",
            json!({"services": [SERVICE]}),
        )
        .await
        .map_err(failed)?;
        service = described["services"][0].take();
        if service["deployments"][0]["rolloutState"] == "COMPLETED" {
            return Ok(());
        }
    }
    Err(failed(format!(
        "the last deployment has not completed: {}",
        service["events"][0]
    )))
}

async fn create(api: &ClientApi) -> Result<Value, String> {
    let volume = json!({"name": VOLUME, "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}}});
    for (family, image) in FAMILIES {
        let container = json!({
            "name": SERVICE, "image": image, "memory": 8, "stopTimeout": 3, "dockerLabels": {LABEL: "true"},
            "healthCheck": {"command": ["CMD", "true"]}, "mountPoints": [{"sourceVolume": VOLUME, "containerPath": "/data"}],
        });
        let definition = json!({"family": family, "networkMode": "awsvpc", "volumes": [volume], "containerDefinitions": [container]});
        call(api, "ecs", "RegisterTaskDefinition", definition).await?;
    }
    let service = json!({
        "serviceName": SERVICE, "taskDefinition": "good", "desiredCount": 3, "clientToken": SERVICE,
        "networkConfiguration": {"awsvpcConfiguration": {"subnets": ["subnet-1"]}},
        "deploymentConfiguration": {"minimumHealthyPercent": 0, "deploymentCircuitBreaker": {"enable": true, "rollback": true}},
    });
    call(api, "ecs", "CreateService", service).await
}

async fn activate(api: &ClientApi) -> Result<Value, String> {
    let all = call(api, "ecs", "ListContainerInstances", json!({})).await?;
    let input = json!({"containerInstances": all["containerInstanceArns"], "status": "ACTIVE"});
    call(api, "ecs", "UpdateContainerInstancesState", input).await
}

/// Makes random changes until the future is dropped. Rejected calls are ignored.
async fn operate(cluster: &Cluster, api: &ClientApi) {
    let mut rng = SmallRng::seed_from_u64(cluster.plan().seed);
    loop {
        sleep(Duration::from_millis(rng.random_range(10..16_000))).await;
        let _ = timeout(Duration::from_secs(2), change(api, &mut rng)).await;
    }
}

async fn change(api: &ClientApi, rng: &mut SmallRng) -> Result<Value, String> {
    let index = rng.random_range(0..3);
    let deploy =
        |family| json!({"service": SERVICE, "taskDefinition": family, "forceNewDeployment": true});
    let (service, operation, input) = match rng.random_range(0..20) {
        0..=2 => ("ecs", "UpdateService", deploy("good")),
        3 => (
            "ecs",
            "UpdateService",
            deploy(FAMILIES[rng.random_range(1..3)].0),
        ),
        4 => (
            "ecs",
            "UpdateService",
            json!({"service": SERVICE, "desiredCount": rng.random_range(3..=4)}),
        ),
        5 | 6 => {
            let all = call(
                api,
                "quorate",
                "DescribeReplicas",
                json!({"service": SERVICE}),
            )
            .await?;
            let instance = &all["replicas"][index as usize]["instance"];
            (
                "ecs",
                "UpdateContainerInstancesState",
                json!({"containerInstances": [instance], "status": "DRAINING"}),
            )
        }
        7..=10 => return activate(api).await,
        11..=14 => (
            "quorate",
            "MoveVolume",
            json!({"name": volume_name(VOLUME, index)}),
        ),
        _ => (
            "quorate",
            "ReplaceReplica",
            json!({"service": SERVICE, "index": index}),
        ),
    };
    call(api, service, operation, input).await
}
