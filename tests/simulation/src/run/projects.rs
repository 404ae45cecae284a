//! Submits versions of a project during the faults, and checks I37: after the faults end, the newest version does not stay
//! APPLYING, and a working specification is applied.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::{Failure, failure, wait_for_convergence};
use crate::api::{Api as _, Call};
use crate::workload::project::{ComposeFile, PROJECT};
use crate::workload::setup::call;

const INVARIANT: &str = "I37 projects";
/// A submission whose outcome is unknown takes effect within this time after the faults, or not at all.
const LATE_CALLS: Duration = Duration::from_secs(10);

pub(super) async fn run(cluster: Cluster) -> Result<(), Failure> {
    let api = ClientApi::new(cluster.clone());
    let mut file = ComposeFile::default();
    let submitting = submit_randomly(&cluster, &api, &mut file);
    cluster.faults_over().run_until_cancelled(submitting).await;
    cluster.monitor().wait_unless_failed(LATE_CALLS).await?;
    wait_for_outcome(&cluster, &api).await?;
    wait_for_convergence(&cluster, cluster.plan().liveness()).await?;
    // The repetition gives I36 an unchanged `up` in every run.
    let up = file.into_working_up();
    for _ in 0..2 {
        let submitted = call(&api, "quorate", "ApplyProject", up.clone()).await;
        submitted.map_err(|why| failure(INVARIANT, &why))?;
        let version = wait_for_outcome(&cluster, &api).await?;
        if version["status"] != "APPLIED" {
            return Err(failure(
                INVARIANT,
                &format!("a working version was not applied: {version}"),
            ));
        }
    }
    Ok(())
}

/// Submits versions until the future is dropped. Rejected calls are ignored.
async fn submit_randomly(cluster: &Cluster, api: &ClientApi, file: &mut ComposeFile) {
    let mut rng = SmallRng::seed_from_u64(cluster.plan().seed);
    loop {
        // A short pause supersedes a version halfway, and a long pause lets it end.
        let longest_ms = if rng.random() { 3_000 } else { 30_000 };
        sleep(Duration::from_millis(rng.random_range(50..longest_ms))).await;
        let body = file.draw_submission(&mut rng);
        cluster.trace().note(format_args!("project: {body}"));
        let submission = Call {
            client: 0,
            node: *api.nodes().choose(&mut rng).expect("there are nodes"),
            service: "quorate",
            operation: "ApplyProject",
            body,
            time_limit: Duration::from_secs(2),
        };
        let outcome = api.call(submission).await;
        cluster.trace().note(format_args!("project: {outcome:?}"));
    }
}

/// Waits until the newest version is not APPLYING, and returns that version. Returns null if the project does not exist.
async fn wait_for_outcome(cluster: &Cluster, api: &ClientApi) -> Result<Value, Failure> {
    let deadline = Instant::now() + cluster.plan().liveness();
    loop {
        cluster
            .monitor()
            .wait_unless_failed(Duration::from_secs(1))
            .await?;
        let described = call(api, "quorate", "DescribeProjects", json!({"name": PROJECT})).await;
        let newest = described
            .as_ref()
            .ok()
            .map(|it| &it["projects"][0]["versions"][0]);
        if let Some(version) = newest.filter(|it| it["status"] != "APPLYING") {
            return Ok(version.clone());
        }
        if Instant::now() > deadline {
            let last = described.map_or_else(|why| why, |it| it.to_string());
            return Err(failure(
                INVARIANT,
                &format!("the newest version has not ended: {last}"),
            ));
        }
    }
}
