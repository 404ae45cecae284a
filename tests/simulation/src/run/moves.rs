//! I29: after any sequence of failed, cancelled or completed volume moves, the database runs on a copy that has every write.
//!
//! During the moves, I21 checks that the volume has at most one writer.

use std::time::Duration;

use quorate_core::ids::ClusterName;
use quorate_core::state::TaskStatus;
use quorate_services::volumes::rows::Volume;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::hosts::Host;
use super::{Failure, failure};
use crate::workload::setup::call;
use crate::workload::{DATABASE, VOLUME};

/// How many seconds the database may take to run again after the faults end.
const SETTLING_S: u32 = 200;

/// Starts the hosts, which join with tokens, and the operator who moves the volume.
pub(super) async fn start(cluster: &Cluster) -> Result<(), String> {
    let api = ClientApi::new(cluster.clone());
    for number in 0..cluster.plan().hosts {
        join(cluster, number).await?;
    }
    if cluster.plan().scenario == Some(crate::plan::Scenario::Stateful) {
        return Ok(());
    }
    tokio::spawn(
        cluster
            .faults_over()
            .clone()
            .run_until_cancelled_owned(operate(api, cluster.plan().seed)),
    );
    Ok(())
}

/// The fingerprint of a machine's key.
pub(super) fn key_of(number: u32) -> String {
    format!("{number:0>64}")
}

/// Lets a machine join with a new token, and starts the machine if it is new.
pub(super) async fn join(cluster: &Cluster, number: u32) -> Result<(), String> {
    let api = ClientApi::new(cluster.clone());
    let made = call(&api, "quorate", "CreateJoinToken", json!({"role": "agent"})).await?;
    call(
        &api,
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

/// Randomly moves the volume, cancels moves and redeploys the database. Rejected calls are ignored.
async fn operate(api: ClientApi, seed: u64) {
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
            call(&api, service, operation, input),
        )
        .await
        {
            job = answer["id"].take();
        }
    }
}

pub(super) async fn check(cluster: &Cluster) -> Result<(), Failure> {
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
            ..=2 => Err(failure("I29 moves", "no move was begun")),
            _ if made != kept => Err(failure(
                "I29 moves",
                &format!(
                    "{made} containers have written, and generation {generation} has the writes of {kept}"
                ),
            )),
            _ => Ok(()),
        };
    }
    Err(failure(
        "I29 moves",
        "a volume job did not finish, or the database is not running",
    ))
}
