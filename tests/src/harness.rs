//! Runs a cluster for one test, and provides helpers that poll a condition until it holds or times out.

use std::collections::BTreeSet;
use std::future::Future;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;

use quorate_chaos::cluster::{AppliedState, Cluster, ClusterOptions};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::ecs::Ecs;

/// The polling interval: short enough for accurate timings, and long enough to use little CPU.
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// The timeout of one call. It is long enough to span an election.
pub const CALL_LIMIT: Duration = Duration::from_secs(20);

/// The timeout for a cluster to become ready, which takes a few seconds on a busy two-core machine.
pub const SERVING_LIMIT: Duration = Duration::from_secs(60);

/// The timeout for a node to apply the entries that other nodes have applied.
const STANDING_LIMIT: Duration = Duration::from_secs(10);

/// The timeout for a new node to start, catch up and become a voter.
const VOTING_LIMIT: Duration = Duration::from_secs(90);

/// Polls `condition` until it returns a value.
///
/// # Panics
/// After `limit`, with `what` in the message.
pub async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(value) = condition().await {
            return value;
        }
        assert!(
            Instant::now() < deadline,
            "after {limit:?} still not: {what}"
        );
        sleep(LOOK_EVERY).await;
    }
}

/// Checks repeatedly that a condition stays true for a period.
///
/// # Panics
/// If the condition becomes false, with `what` in the message.
pub async fn holds<F: Future<Output = bool>>(
    what: &str,
    time: Duration,
    mut condition: impl FnMut() -> F,
) {
    let until = Instant::now() + time;
    while Instant::now() < until {
        assert!(condition().await, "no longer as before: {what}");
        sleep(LOOK_EVERY).await;
    }
}

/// Returns the `quorate` binary under test: `QUORATE_BIN` if set, otherwise the binary built with this test.
///
/// # Panics
/// If the binary is missing, so that a test cannot pass without it.
#[must_use]
pub fn quorate_binary() -> PathBuf {
    built("QUORATE_BIN", "quorate")
}

/// Returns a `quorate` binary of the next version, for upgrades with [`Cluster::install`]. This is `QUORATE_NEXT_BIN` if set,
/// otherwise the binary that `tests/run` builds.
///
/// # Panics
/// If it is not there.
#[must_use]
pub fn next_binary() -> PathBuf {
    built("QUORATE_NEXT_BIN", "next-version/quorate")
}

/// Returns the path in the environment variable `variable` if set, otherwise the binary `name` built with this test.
///
/// # Panics
/// If it is not there.
#[must_use]
pub fn built(variable: &str, name: &str) -> PathBuf {
    let beside = || {
        let own = std::env::current_exe().expect("a test knows its own file");
        // A test is in PROFILE/build/PACKAGE/HASH/out. A benchmark is a binary, and so is in PROFILE itself.
        let is_test = own.parent().is_some_and(|folder| folder.ends_with("out"));
        let profile = own.ancestors().nth(if is_test { 5 } else { 1 });
        profile.expect("a build has a folder").join(name)
    };
    let path = std::env::var_os(variable).map_or_else(beside, PathBuf::from);
    assert!(
        path.is_file(),
        "{} is not there: tests/run builds all that tests need; without it, cargo build --workspace --bins",
        path.display()
    );
    path
}

/// A cluster that is stopped and deleted on drop. If the test fails, the last lines of its logs are printed.
#[derive(Debug)]
pub struct TestCluster {
    cluster: Cluster,
    // Declared after the cluster, so that the cluster stops before its directory is deleted.
    _folder: TempDir,
}

impl TestCluster {
    /// Starts a cluster and waits until it is ready. `adjust` can change the default of three nodes and two agents.
    ///
    /// # Panics
    /// If the cluster does not serve in time.
    pub async fn start(adjust: impl FnOnce(&mut ClusterOptions)) -> Self {
        let mut cluster = Self::launch(adjust);
        cluster.serve().await;
        cluster
    }

    /// Like [`Self::start`], with agents that have joined with a token, and so get secrets and credentials.
    ///
    /// # Panics
    /// If the cluster does not serve in time.
    pub async fn start_enrolled(adjust: impl FnOnce(&mut ClusterOptions)) -> Self {
        let mut cluster = Self::launch(adjust);
        let agents: Vec<String> = cluster
            .names()
            .into_iter()
            .filter(|name| name.starts_with('a'))
            .collect();
        for agent in &agents {
            cluster.kill(agent).expect("an agent can be killed");
        }
        cluster.serve().await;
        for agent in &agents {
            cluster.start_with_token(agent).await;
        }
        cluster.serve().await;
        cluster
    }

    /// Starts an agent that is down, with a new token in its settings.
    ///
    /// # Panics
    /// If the cluster makes no token in time.
    pub async fn start_with_token(&mut self, agent: &str) {
        let ecs = self.any();
        let made = eventually("a join token", SERVING_LIMIT, || async {
            ecs.client()
                .call_quorate("CreateJoinToken", json!({"role": "agent"}))
                .await
                .ok()
        })
        .await;
        let token = made["token"].as_str().expect("a token is text").to_owned();
        let changed = self.reconfigure(agent, |_, variables| {
            drop(variables.insert("QUORATE_AGENT_JOIN".to_owned(), token));
        });
        changed
            .and_then(|()| self.cluster.start(agent))
            .expect("the agent starts");
    }

    /// Starts the processes of a cluster and does not wait for them.
    ///
    /// # Panics
    /// If a process cannot be started.
    #[must_use]
    pub fn launch(adjust: impl FnOnce(&mut ClusterOptions)) -> Self {
        let folder = tempfile::tempdir().expect("there is a place for temporary files");
        let mut options = ClusterOptions::new(quorate_binary(), folder.path().join("cluster"));
        adjust(&mut options);
        let cluster =
            Cluster::launch(&options).unwrap_or_else(|error| panic!("launch a cluster: {error:?}"));
        Self {
            cluster,
            _folder: folder,
        }
    }

    /// Waits until every living node is ready and every living agent connected.
    ///
    /// # Panics
    /// If that takes longer than [`SERVING_LIMIT`].
    pub async fn serve(&mut self) {
        self.cluster
            .serving(SERVING_LIMIT)
            .await
            .unwrap_or_else(|error| panic!("the cluster does not serve: {error}"));
    }

    /// Kills these agents, and waits until the API shows none as connected. Before that, [`Self::serve`] would count their old connections.
    ///
    /// # Panics
    /// If the cluster has other connected agents.
    pub async fn kill_all_agents(&mut self, agents: &[&str]) {
        for agent in agents {
            self.cluster.kill(agent).expect("an agent can be killed");
        }
        let ecs = self.any();
        eventually("no agent is connected", SERVING_LIMIT, || async {
            let instances = ecs.instances().await;
            let is_connected = instances.iter().any(|one| one["agentConnected"] == true);
            (!is_connected).then_some(())
        })
        .await;
    }

    /// The name of the leader, once there is one that every living node agrees on.
    ///
    /// # Panics
    /// If there is none in time.
    pub async fn the_leader(&self) -> String {
        eventually("a leader", SERVING_LIMIT, || self.cluster.leader()).await
    }

    /// The names of the nodes that do not lead.
    ///
    /// # Panics
    /// If there is no leader in time.
    pub async fn followers(&self) -> Vec<String> {
        let leader = self.the_leader().await;
        self.living_nodes()
            .map(|(member, _)| member.name.clone())
            .filter(|name| *name != leader)
            .collect()
    }

    /// Waits until the Raft members are exactly the running nodes, and all are voters.
    ///
    /// # Panics
    /// If the wait times out.
    pub async fn all_vote(&self) {
        let living = self.living_nodes().map(|(member, _)| member.name.clone());
        let living: BTreeSet<String> = living.collect();
        let ecs = self.ecs(&living.iter().map(String::as_str).collect::<Vec<_>>());
        let what = format!("{living:?} vote, and nobody else is there");
        eventually(&what, VOTING_LIMIT, || async {
            let all = ecs.client().call_quorate("ListNodes", json!({})).await;
            let all = all.ok()?;
            let voters = all["nodes"].as_array()?.iter().map(|node| {
                let votes = matches!(node["role"].as_str(), Some("LEADER" | "FOLLOWER"));
                votes.then(|| format!("n{}", node["nodeId"]))
            });
            let voters: BTreeSet<String> = voters.collect::<Option<_>>()?;
            (voters == living).then_some(())
        })
        .await;
    }

    /// Waits until the leader and `follower` report the same applied index and digest, and returns them.
    ///
    /// # Panics
    /// If the wait times out.
    pub async fn settled(&self, follower: &str) -> AppliedState {
        let leader = self.the_leader().await;
        let what = "the follower stands where the leader stands";
        eventually(what, STANDING_LIMIT, || async {
            let (one, other) = (
                self.cluster.standing(&leader).await?,
                self.cluster.standing(follower).await?,
            );
            (one == other).then_some(one)
        })
        .await
    }

    /// Like [`Self::settled`], but first waits for the last entry that a new cluster writes by itself. That entry creates the
    /// default resources, and can come after a client's first write.
    ///
    /// # Panics
    /// If the wait times out.
    pub async fn idle(&self, follower: &str) -> AppliedState {
        let any = self.any();
        eventually("the default resources exist", SERVING_LIMIT, || async {
            let key = json!({"KeyId": "alias/aws/ssm"});
            let key = any.client().call_service("kms", "DescribeKey", key).await;
            key.ok()
        })
        .await;
        self.settled(follower).await
    }

    /// Returns a client that calls only these nodes.
    ///
    /// # Panics
    /// If a name does not belong to a node.
    #[must_use]
    pub fn ecs(&self, nodes: &[&str]) -> Ecs {
        Ecs::new(
            self.cluster
                .client(nodes, CALL_LIMIT)
                .unwrap_or_else(|error| panic!("{error:?}")),
        )
    }

    /// Returns a client that may call any node.
    #[must_use]
    pub fn any(&self) -> Ecs {
        let nodes: Vec<&str> = self
            .members()
            .iter()
            .filter(|member| member.addresses.is_some())
            .map(|member| member.name.as_str())
            .collect();
        self.ecs(&nodes)
    }
}

impl Deref for TestCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in self.cluster.names() {
                eprintln!(
                    "--- the end of {name}'s log\n{}",
                    self.cluster.log_tail(&name)
                );
            }
        }
    }
}

/// Limits on wall-clock time are checked only by `tests/run --full`, so that the gate does not depend on the machine's speed.
#[must_use]
pub fn is_in_time(took: Duration, limit: Duration) -> bool {
    took < limit || std::env::var_os("QUORATE_TEST_TIMED").is_none()
}
