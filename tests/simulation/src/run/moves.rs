//! I29: after any moves, failed, cancelled or complete, the database runs with a copy that has every write. I21 checks for one writer meanwhile.

use std::time::Duration;

use quorate_api::volumes::rows::Volume;
use quorate_core::ids::ClusterName;
use quorate_core::state::TaskStatus;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::gate::Gate;
use super::hosts::Host;
use super::{Breach, breach};
use crate::workload::setup::call;
use crate::workload::{DATABASE, VOLUME};

/// After the faults, in seconds.
const SETTLING_S: u32 = 200;

/// Starts machines that join with a token, and the operator.
pub(super) async fn start(cluster: &Cluster) -> Result<(), String> {
    let gate = Gate::new(cluster.clone());
    for number in 0..cluster.plan().hosts {
        join(cluster, number).await?;
    }
    tokio::spawn(
        cluster
            .faults_over()
            .clone()
            .run_until_cancelled_owned(operate(gate, cluster.plan().seed)),
    );
    Ok(())
}

/// The fingerprint of a machine's key.
pub(super) fn key_of(number: u32) -> String {
    format!("{number:0>64}")
}

/// Lets a machine join with a new token, and starts the machine if it is new.
pub(super) async fn join(cluster: &Cluster, number: u32) -> Result<(), String> {
    let gate = Gate::new(cluster.clone());
    let made = call(
        &gate,
        "quorate",
        "CreateJoinToken",
        json!({"role": "agent"}),
    )
    .await?;
    call(
        &gate,
        "quorate",
        "UseJoinToken",
        json!({"token": made["token"], "role": "agent", "key": key_of(number)}),
    )
    .await?;
    if cluster.host(number).is_none() {
        let host = Host::new(
            cluster.plan(),
            number,
            None,
            cluster.network(),
            cluster.trace(),
        );
        host.set_key(key_of(number));
        cluster.add_host(host);
    }
    Ok(())
}

/// Any call may be refused.
async fn operate(gate: Gate, seed: u64) {
    let (mut rng, mut job) = (SmallRng::seed_from_u64(seed), Value::Null);
    loop {
        sleep(Duration::from_millis(rng.random_range(200..4_000))).await;
        let (service, operation, input) = match rng.random_range(0..24) {
            0 => ("quorate", "CancelVolumeJob", json!({"id": job})),
            1 | 2 => (
                "ecs",
                "UpdateService",
                json!({"service": DATABASE, "forceNewDeployment": true}),
            ),
            _ => ("quorate", "MoveVolume", json!({"name": VOLUME})),
        };
        if let Ok(Ok(mut answer)) = tokio::time::timeout(
            Duration::from_secs(1),
            call(&gate, service, operation, input),
        )
        .await
        {
            job = answer["id"].take();
        }
    }
}

pub(super) async fn check(cluster: &Cluster) -> Result<(), Breach> {
    let name = ClusterName::default_cluster();
    let settled = || {
        let state = cluster
            .moment()
            .nodes
            .into_values()
            .find(|it| it.status.leadership.is_me)?
            .state;
        let (holder, volume) = (
            state.volume_holder(&name, VOLUME)?,
            Volume::record(&state, &name, VOLUME).ok()?.data,
        );
        let runs = state
            .tasks_mounting(holder, VOLUME)
            .any(|it| it.last == TaskStatus::Running);
        (runs && volume.job.is_none() && !holder.sticky_volumes[VOLUME].is_held).then(|| {
            (
                holder.sticky_volumes[VOLUME].generation,
                state.unused_generation(&name, VOLUME),
            )
        })
    };
    for _ in 0..SETTLING_S {
        sleep(Duration::from_secs(1)).await;
        let Some((generation, unused)) = settled() else {
            continue;
        };
        let (made, kept) = cluster
            .hosts()
            .iter()
            .map(|it| it.machine().writes(VOLUME, generation))
            .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        return match unused {
            ..=2 => Err(breach("I29 moves", "no move was begun")),
            _ if made != kept => Err(breach(
                "I29 moves",
                &format!(
                    "{made} containers have written, and generation {generation} has the writes of {kept}"
                ),
            )),
            _ => Ok(()),
        };
    }
    Err(breach(
        "I29 moves",
        "a job does not end, or the database does not run",
    ))
}
