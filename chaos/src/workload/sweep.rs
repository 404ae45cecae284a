//! Removes the resources that earlier runs left on a reused cluster. They use up capacity, and they would cause false violations
//! because the new history does not contain their creation.

use std::time::Duration;

use quorate_client::{Client, ClientError};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::NotReady;
use super::fixtures::{JOB, NAME_PREFIX};

/// The time limit, which allows for services stopping their tasks.
const TIME_LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);

/// Deletes the resources of earlier runs and waits until they are gone. Resources that the workload did not create are kept.
///
/// # Errors
/// If resources remain, or the API still fails, at the time limit.
pub async fn sweep(client: &Client) -> Result<(), NotReady> {
    let begun = Instant::now();
    loop {
        let why = match remove(client).await {
            Ok(0) => return Ok(()),
            Ok(left) => format!("{left} services and tasks of an earlier run are left"),
            Err(error) => error.to_string(),
        };
        if begun.elapsed() > TIME_LIMIT {
            return Err(NotReady {
                operation: "DeleteService",
                within: TIME_LIMIT,
                why,
            });
        }
        sleep(PAUSE).await;
    }
}

/// Makes one attempt to delete the leftovers. Returns the number of services and tasks found.
async fn remove(client: &Client) -> Result<usize, ClientError> {
    // Listing services needs the default cluster, which does not exist unless an agent has registered.
    client
        .call("CreateCluster", json!({ "clusterName": "default" }))
        .await?;
    let services = client
        .paginate("ListServices", json!({}), "serviceArns")
        .await?;
    let tasks = client
        .paginate("ListTasks", json!({ "family": JOB }), "taskArns")
        .await?;
    let clusters = client
        .paginate("ListClusters", json!({}), "clusterArns")
        .await?;
    let services: Vec<&Value> = services.iter().filter(|arn| is_ours(arn)).collect();
    let clusters = clusters.iter().filter(|arn| is_ours(arn));
    let calls = services
        .iter()
        .map(|arn| ("DeleteService", json!({ "service": arn, "force": true })))
        .chain(tasks.iter().map(|arn| ("StopTask", json!({ "task": arn }))))
        .chain(clusters.map(|arn| ("DeleteCluster", json!({ "cluster": arn }))));
    for (operation, body) in calls {
        // After a failure, the next attempt finds the resource again.
        let _ = client.call(operation, body).await;
    }
    Ok(services.len() + tasks.len())
}

fn is_ours(arn: &Value) -> bool {
    let name = arn.as_str().and_then(|arn| arn.rsplit('/').next());
    name.is_some_and(|name| name.starts_with(NAME_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_workload_resources_are_removed() {
        assert!(is_ours(&json!("arn:x:service/default/chaos-1f-web-0")));
        assert!(!is_ours(&json!("arn:x:service/chaos-1f/web")));
        assert!(!is_ours(&json!("arn:x:cluster/default")));
    }
}
