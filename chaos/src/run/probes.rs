//! Runs an experiment's health probes repeatedly, and tracks how long each has been failing.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_client::ClientError;
use quorate_judge::history::Recorder;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::balancer::Balancer;
use crate::cluster::{Cluster, Role};
use crate::experiment::Probe;
pub(super) use crate::experiment::ProbeKind;

/// The pause between rounds of probes. Each round makes a few API calls.
const POLL_INTERVAL: Duration = Duration::from_millis(700);

/// The timeout of one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The latest results of all probes. Clones share the results.
#[derive(Clone)]
pub(super) struct ProbeMonitor(Arc<Mutex<Vec<ProbeState>>>);

#[derive(Clone)]
struct ProbeState {
    probe: Probe,
    /// The latest result, or `None` if the probe has not run yet.
    last: Option<Result<(), String>>,
    failing_since: Option<Instant>,
    longest: Duration,
}

impl ProbeMonitor {
    pub(super) fn new(probes: &[Probe]) -> Self {
        let state = |probe: &Probe| ProbeState {
            probe: probe.clone(),
            last: None,
            failing_since: None,
            longest: Duration::ZERO,
        };
        Self(Arc::new(Mutex::new(probes.iter().map(state).collect())))
    }

    /// Spawns a task that runs the probes until the task is aborted.
    pub(super) fn start(&self, directory: &Path, recorder: Recorder) -> JoinHandle<()> {
        let (watch, directory) = (self.clone(), directory.to_owned());
        tokio::spawn(async move {
            let mut balancer = None;
            loop {
                for index in 0..watch.each(|all| all.len()) {
                    let look = watch.each(|all| all[index].probe.look.clone());
                    let begun = Instant::now();
                    let result = timeout(
                        PROBE_TIMEOUT,
                        run_probe(&look, &directory, &recorder, &mut balancer),
                    )
                    .await
                    .unwrap_or_else(|_| Err(format!("timed out after {PROBE_TIMEOUT:?}")));
                    watch.each(|all| all[index].record(result, begun));
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// Discards all results so far.
    pub(super) fn reset(&self) {
        self.each(|all| {
            for one in all {
                (one.last, one.failing_since) = (None, None);
                one.longest = Duration::ZERO;
            }
        });
    }

    /// Describes the first probe that is failing or has not run yet. Returns `None` if all probes pass.
    pub(super) fn failing(&self) -> Option<String> {
        self.each(|all| {
            all.iter().find_map(|one| match &one.last {
                Some(Ok(())) => None,
                Some(Err(why)) => Some(format!("{}: {why}", one.probe.look)),
                None => Some(format!("{}: not checked yet", one.probe.look)),
            })
        })
    }

    /// Returns a reason to abort the run if a probe has been failing for longer than its `abortAfter`.
    pub(super) fn abort(&self) -> Option<String> {
        self.each(|all| {
            all.iter().find_map(|one| {
                let (limit, since) = (one.probe.abort_after?, one.failing_since?);
                let why = one
                    .last
                    .as_ref()
                    .and_then(|last| last.as_ref().err())
                    .cloned()
                    .unwrap_or_default();
                (since.elapsed() > limit).then(|| {
                    format!(
                        "probe {} failed for more than {limit:?}: {why}",
                        one.probe.look
                    )
                })
            })
        })
    }

    /// Describes each probe that has failed for longer than its `tolerate` limit since the last reset.
    pub(super) fn intolerable(&self) -> Vec<String> {
        self.each(|all| {
            let too_long = all
                .iter()
                .filter(|one| one.probe.tolerate.is_some_and(|limit| one.longest > limit));
            too_long
                .map(|one| {
                    format!(
                        "probe {} failed for {:.1?}; the limit is {:.1?}",
                        one.probe.look,
                        one.longest,
                        one.probe.tolerate.unwrap_or_default()
                    )
                })
                .collect()
        })
    }

    fn each<T>(&self, act: impl FnOnce(&mut Vec<ProbeState>) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ProbeState {
    fn record(&mut self, result: Result<(), String>, asked: Instant) {
        match &result {
            Ok(()) => self.failing_since = None,
            Err(_) => {
                let since = *self.failing_since.get_or_insert(asked);
                self.longest = self.longest.max(since.elapsed());
            }
        }
        self.last = Some(result);
    }
}

/// Runs one probe once.
async fn run_probe(
    look: &ProbeKind,
    directory: &Path,
    recorder: &Recorder,
    balancer: &mut Option<Balancer>,
) -> Result<(), String> {
    // The state file is replaced atomically whenever a member changes, so reopening it gives the current members.
    let mut cluster = Cluster::open(directory).map_err(|error| error.to_string())?;
    match look {
        ProbeKind::Members => cluster
            .serving(Duration::ZERO)
            .await
            .map_err(|error| error.to_string()),
        ProbeKind::Api { within } => api(&cluster, *within).await,
        ProbeKind::Services => services(&cluster)
            .await
            .map_err(|error| error.to_string())?,
        ProbeKind::Balancer => match balancer {
            Some(balancer) => balancer.send_requests(&cluster).await,
            None => {
                balancer
                    .insert(
                        Balancer::create(&cluster, recorder, PROBE_TIMEOUT)
                            .await
                            .map_err(|error| error.to_string())?,
                    )
                    .send_requests(&cluster)
                    .await
            }
        },
        ProbeKind::Command { run } => command(&cluster, run).await,
    }
}

/// Checks that some node responds in time. Like a real client, the probe tries the next node if one is down.
async fn api(cluster: &Cluster, within: Duration) -> Result<(), String> {
    let nodes: Vec<&str> = cluster
        .members()
        .iter()
        .filter(|member| member.role == Role::Node)
        .map(|member| member.name.as_str())
        .collect();
    let client = cluster
        .client(&nodes, within)
        .map_err(|error| error.to_string())?;
    let answer = timeout(within, client.call("ListClusters", json!({}))).await;
    match answer {
        Err(_) => Err(format!("no response within {within:?}")),
        Ok(answer) => answer.map(drop).map_err(|error| error.to_string()),
    }
}

/// Checks that every active service of every ECS cluster runs at least its desired count.
async fn services(cluster: &Cluster) -> Result<Result<(), String>, ClientError> {
    let nodes: Vec<&str> = cluster
        .living_nodes()
        .map(|(member, _)| member.name.as_str())
        .collect();
    let Ok(client) = cluster.client(&nodes, PROBE_TIMEOUT) else {
        return Ok(Err("no node is running".to_owned()));
    };
    for ecs in client
        .paginate("ListClusters", json!({}), "clusterArns")
        .await?
    {
        let arns = client
            .paginate("ListServices", json!({"cluster": ecs}), "serviceArns")
            .await?;
        let arns: Vec<String> = arns
            .iter()
            .filter_map(|arn| arn.as_str().map(str::to_owned))
            .collect();
        let answer = client
            .describe(
                "DescribeServices",
                json!({"cluster": ecs}),
                "services",
                &arns,
            )
            .await?;
        let lacks = |service: &&Value| {
            service["status"] == "ACTIVE"
                && service["runningCount"].as_u64() < service["desiredCount"].as_u64()
        };
        if let Some(service) = answer["services"]
            .as_array()
            .into_iter()
            .flatten()
            .find(lacks)
        {
            return Ok(Err(format!(
                "{} runs {} of {} tasks",
                service["serviceName"], service["runningCount"], service["desiredCount"]
            )));
        }
    }
    Ok(Ok(()))
}

/// Checks that a shell command succeeds. The command gets the AWS environment variables for the cluster.
async fn command(cluster: &Cluster, run: &str) -> Result<(), String> {
    let mut command = tokio::process::Command::new("sh");
    command
        .args(["-c", run])
        .envs(cluster.environment())
        .kill_on_drop(true);
    let output = command.output().await.map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_discards_earlier_probe_failures() {
        let watch = ProbeMonitor::new(&[Probe {
            look: ProbeKind::Members,
            tolerate: Some(Duration::from_secs(5)),
            abort_after: None,
        }]);
        let long_ago = Instant::now().checked_sub(Duration::from_secs(9)).unwrap();
        let starting = || Err("n1 is starting".to_owned());
        watch.each(|all| all[0].record(starting(), long_ago));
        assert_eq!(watch.intolerable().len(), 1);
        watch.reset();
        watch.each(|all| all[0].record(Ok(()), Instant::now()));
        assert_eq!(watch.intolerable(), [""; 0]);
    }
}
