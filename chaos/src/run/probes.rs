//! Whether all is well, looked at again and again while a run goes on.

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
pub(super) use crate::experiment::Look;
use crate::experiment::Probe;

/// From one look to the next. A look costs the cluster a few calls.
const LOOK_EVERY: Duration = Duration::from_millis(700);

/// No look takes longer.
const LOOK_LIMIT: Duration = Duration::from_secs(10);

/// How each probe is now.
#[derive(Clone)]
pub(super) struct Watch(Arc<Mutex<Vec<Standing>>>);

#[derive(Clone)]
struct Standing {
    probe: Probe,
    /// Nothing if it was not looked yet.
    last: Option<Result<(), String>>,
    unwell_since: Option<Instant>,
    longest: Duration,
}

impl Watch {
    pub(super) fn new(probes: &[Probe]) -> Self {
        let standing = |probe: &Probe| Standing {
            probe: probe.clone(),
            last: None,
            unwell_since: None,
            longest: Duration::ZERO,
        };
        Self(Arc::new(Mutex::new(probes.iter().map(standing).collect())))
    }

    /// Looks until the task is aborted.
    pub(super) fn start(&self, directory: &Path, recorder: Recorder) -> JoinHandle<()> {
        let (watch, directory) = (self.clone(), directory.to_owned());
        tokio::spawn(async move {
            let mut balancer = None;
            loop {
                for index in 0..watch.each(|all| all.len()) {
                    let look = watch.each(|all| all[index].probe.look.clone());
                    let begun = Instant::now();
                    let said = timeout(
                        LOOK_LIMIT,
                        take(&look, &directory, &recorder, &mut balancer),
                    )
                    .await
                    .unwrap_or_else(|_| Err(format!("no answer within {LOOK_LIMIT:?}")));
                    watch.each(|all| all[index].heard(said, begun));
                }
                sleep(LOOK_EVERY).await;
            }
        })
    }

    /// Starts afresh: what was seen before counts no more.
    pub(super) fn forget(&self) {
        self.each(|all| {
            for one in all {
                (one.last, one.unwell_since) = (None, None);
                one.longest = Duration::ZERO;
            }
        });
    }

    /// What is not well, or not known yet; nothing if all is.
    pub(super) fn unwell(&self) -> Option<String> {
        self.each(|all| {
            all.iter().find_map(|one| match &one.last {
                Some(Ok(())) => None,
                Some(Err(why)) => Some(format!("{}: {why}", one.probe.look)),
                None => Some(format!("{}: not looked yet", one.probe.look)),
            })
        })
    }

    /// Why the run has to be given up.
    pub(super) fn abort(&self) -> Option<String> {
        self.each(|all| {
            all.iter().find_map(|one| {
                let (limit, since) = (one.probe.abort_after?, one.unwell_since?);
                let why = one
                    .last
                    .as_ref()
                    .and_then(|last| last.as_ref().err())
                    .cloned()
                    .unwrap_or_default();
                (since.elapsed() > limit).then(|| {
                    format!(
                        "{} was unwell for more than {limit:?}: {why}",
                        one.probe.look
                    )
                })
            })
        })
    }

    /// What was unwell for longer than tolerated while there were faults.
    pub(super) fn intolerable(&self) -> Vec<String> {
        self.each(|all| {
            let too_long = all
                .iter()
                .filter(|one| one.probe.tolerate.is_some_and(|limit| one.longest > limit));
            too_long
                .map(|one| {
                    format!(
                        "{} was unwell for {:.1?}, and {:.1?} is tolerated",
                        one.probe.look,
                        one.longest,
                        one.probe.tolerate.unwrap_or_default()
                    )
                })
                .collect()
        })
    }

    fn each<T>(&self, act: impl FnOnce(&mut Vec<Standing>) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Standing {
    fn heard(&mut self, said: Result<(), String>, asked: Instant) {
        match &said {
            Ok(()) => self.unwell_since = None,
            Err(_) => {
                let since = *self.unwell_since.get_or_insert(asked);
                self.longest = self.longest.max(since.elapsed());
            }
        }
        self.last = Some(said);
    }
}

/// One look.
async fn take(
    look: &Look,
    directory: &Path,
    recorder: &Recorder,
    balancer: &mut Option<Balancer>,
) -> Result<(), String> {
    // The file is written whole each time a member changes, so that this is the cluster as it is.
    let mut cluster = Cluster::open(directory).map_err(|error| error.to_string())?;
    match look {
        Look::Members => cluster
            .serving(Duration::ZERO)
            .await
            .map_err(|error| error.to_string()),
        Look::Api { within } => api(&cluster, *within).await,
        Look::Services => services(&cluster)
            .await
            .map_err(|error| error.to_string())?,
        Look::Balancer => match balancer {
            Some(balancer) => balancer.send_requests(&cluster).await,
            None => {
                balancer
                    .insert(
                        Balancer::create(&cluster, recorder, LOOK_LIMIT)
                            .await
                            .map_err(|error| error.to_string())?,
                    )
                    .send_requests(&cluster)
                    .await
            }
        },
        Look::Command { run } => command(&cluster, run).await,
    }
}

/// A call to some node is answered in time: clients go to the next one when one is down.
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
        Err(_) => Err(format!("no answer within {within:?}")),
        Ok(answer) => answer.map(drop).map_err(|error| error.to_string()),
    }
}

/// Every service of every cluster runs what it wants.
async fn services(cluster: &Cluster) -> Result<Result<(), String>, ClientError> {
    let nodes: Vec<&str> = cluster
        .living_nodes()
        .map(|(member, _)| member.name.as_str())
        .collect();
    let Ok(client) = cluster.client(&nodes, LOOK_LIMIT) else {
        return Ok(Err("no node lives".to_owned()));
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

/// A command of the shell, which finds the cluster by the variables that AWS tools read.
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
    fn what_was_unwell_before_the_first_fault_is_not_held_against_the_faults() {
        let watch = Watch::new(&[Probe {
            look: Look::Members,
            tolerate: Some(Duration::from_secs(5)),
            abort_after: None,
        }]);
        let long_ago = Instant::now().checked_sub(Duration::from_secs(9)).unwrap();
        let starting = || Err("n1 is starting".to_owned());
        watch.each(|all| all[0].heard(starting(), long_ago));
        assert_eq!(watch.intolerable().len(), 1);
        watch.forget();
        watch.each(|all| all[0].heard(Ok(()), Instant::now()));
        assert_eq!(watch.intolerable(), [""; 0]);
    }
}
