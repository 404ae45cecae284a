//! Runs many real agents in one process, over real connections, with a fake runtime whose containers are only table entries.
//! Benchmarks use them to measure the control plane without the cost of starting processes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_agent::runtime::{
    ContainerSpec, ContainerTag, ListedContainer, ListedState, Runtime, RuntimeError, StartError,
    Started, StopSignal,
};
use quorate_agent::{
    Addresses, AgentError, Clock, Connect, Environment, Host, Identity, IdentityStore,
    NetworkMember, run_in,
};
use quorate_chaos::cluster::Cluster;
use quorate_client::Client;
use quorate_pki::JoinToken;
use quorate_proto::agent::{NetworkOffer, TableUpdate};
use serde_json::json;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::ecs::CLUSTER;
use crate::harness::eventually;

/// The CPU capacity of each instance, which is more than any benchmark uses.
const CPU_UNITS: i64 = 1 << 24;
const MEMORY_MIB: i64 = 1 << 24;

pub(crate) const ATTRIBUTE: &str = "bench.fleet";

const JOIN_LIMIT: Duration = Duration::from_secs(600);

/// A set of in-process agents, which are stopped on drop.
pub(crate) struct Fleet {
    agents: Vec<JoinHandle<Result<(), AgentError>>>,
}

impl Fleet {
    /// Starts `instances` agents, spread over the nodes.
    pub(crate) fn join(cluster: &Cluster, instances: usize) -> Result<Self> {
        Self::start(cluster, instances, false, |_, _| Ok(Connect::tcp()))
    }

    /// Starts at most 250 agents that get subnets on the task network. Each has the attribute [`ATTRIBUTE`] and a WireGuard key.
    pub(crate) fn join_task_network(cluster: &Cluster, instances: usize) -> Result<Self> {
        Self::start(cluster, instances, true, |_, _| Ok(Connect::tcp()))
    }

    /// Starts agents that join with a token and use mutual TLS. They keep their keys under `directory`.
    pub(crate) fn join_with_token(
        cluster: &Cluster,
        instances: usize,
        token: &JoinToken,
        directory: &Path,
    ) -> Result<Self> {
        Self::start(cluster, instances, false, |number, identity| {
            let own = directory.join(number.to_string());
            std::fs::create_dir_all(&own)?;
            Ok(Connect::enrolled(&own, token.clone(), identity)?)
        })
    }

    pub(crate) fn absorb(&mut self, mut other: Self) {
        self.agents.append(&mut other.agents);
    }

    fn start(
        cluster: &Cluster,
        instances: usize,
        has_network: bool,
        connect: impl Fn(usize, &Identity) -> Result<Connect>,
    ) -> Result<Self> {
        let peers: Vec<String> = cluster
            .members()
            .iter()
            .filter_map(|member| Some(member.addresses.as_ref()?.peer.clone()))
            .collect();
        ensure!(!peers.is_empty(), "the cluster has no nodes");
        let agents = (0..instances).map(|number| {
            let mut nodes = peers.clone();
            nodes.rotate_left(number % peers.len());
            let (mut host, mut runtime) = (host(number), Table::default());
            if has_network {
                host.attributes.extend(
                    [ATTRIBUTE, "ecs.capability.task-eni"]
                        .map(|name| (name.to_owned(), String::new())),
                );
                host.attributes.insert(
                    "quorate.wireguard-key".to_owned(),
                    format!("{number:042}A="),
                );
                runtime.network = Some(Arc::new(Member(Ipv4Addr::new(
                    203,
                    0,
                    113,
                    number as u8 + 1,
                ))));
            }
            let identity = Identity::load(Memory::default())?;
            let environment = Environment {
                connect: connect(number, &identity)?,
                nodes: Addresses::new(nodes)?,
                identity,
                host,
                runtime,
                clock: Clock::system(),
                cleanup_wait: Duration::ZERO,
            };
            Ok(tokio::spawn(run_in(
                environment,
                CancellationToken::new(),
                || {},
            )))
        });
        Ok(Self {
            agents: agents.collect::<Result<_>>().context("start an agent")?,
        })
    }

    /// Waits until all agents have registered.
    pub(crate) async fn joined(&self, client: &Client) {
        eventually("all instances are there", JOIN_LIMIT, || async {
            let clusters = json!({"clusters": [CLUSTER]});
            let described = client.call("DescribeClusters", clusters).await.ok()?;
            let joined = described["clusters"][0]["registeredContainerInstancesCount"].as_u64()?;
            (joined == self.agents.len() as u64).then_some(())
        })
        .await;
    }

    /// Returns an error if any agent has exited.
    pub(crate) fn check(&self) -> Result<()> {
        let ended = self
            .agents
            .iter()
            .filter(|agent| agent.is_finished())
            .count();
        ensure!(
            ended == 0,
            "{ended} of {} agents have ended",
            self.agents.len()
        );
        Ok(())
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.agents.iter().for_each(JoinHandle::abort);
    }
}

fn host(number: usize) -> Host {
    Host {
        cluster: CLUSTER.to_owned(),
        hostname: format!("bench-{number}"),
        cpu_units: CPU_UNITS,
        memory_mib: MEMORY_MIB,
        gpus: BTreeSet::new(),
        reserved_ports: BTreeSet::new(),
        listening: |_| BTreeSet::new(),
        attributes: BTreeMap::from([("ecs.os-type".to_owned(), "linux".to_owned())]),
        docker_version: String::new(),
        dynamic_ports: None,
    }
}

/// Stores an agent's identity in memory.
#[derive(Debug, Default)]
struct Memory(Mutex<Option<Vec<u8>>>);

impl IdentityStore for Memory {
    fn path(&self) -> &Path {
        Path::new("memory")
    }

    fn load(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone())
    }

    fn store(&self, bytes: &[u8]) -> io::Result<()> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(bytes.to_vec());
        Ok(())
    }
}

/// An instance on the task network that installs nothing.
#[derive(Debug)]
struct Member(Ipv4Addr);

impl NetworkMember for Member {
    fn offer(&self) -> Option<NetworkOffer> {
        Some(NetworkOffer {
            host: self.0.into(),
            ..NetworkOffer::default()
        })
    }

    fn receive(&self, _: TableUpdate) {}
}

/// The fake runtime: a table of containers, keyed by runtime id.
#[derive(Debug, Default)]
struct Table {
    running: Mutex<BTreeMap<String, ContainerTag>>,
    changed: Mutex<Option<Arc<Notify>>>,
    network: Option<Arc<Member>>,
}

impl Runtime for Table {
    fn version(&self) -> (&'static str, String) {
        ("table", String::new())
    }

    async fn list(&self, instances: &[String]) -> Result<Vec<ListedContainer>, RuntimeError> {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let own = running
            .iter()
            .filter(|(_, tag)| instances.contains(&tag.instance_id));
        Ok(own
            .map(|(id, tag)| ListedContainer {
                tag: tag.clone(),
                runtime_id: id.clone(),
                state: ListedState::Running,
                health: None,
            })
            .collect())
    }

    async fn start(
        &self,
        spec: &ContainerSpec,
        _: &CancellationToken,
    ) -> Result<Started, StartError> {
        let id = spec.tag.key.to_string();
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.insert(id.clone(), spec.tag.clone());
        Ok(Started {
            runtime_id: id,
            image_digest: String::new(),
            pull_ms: None,
        })
    }

    /// Any signal stops the container immediately.
    async fn signal(&self, runtime_id: &str, _: StopSignal) -> Result<(), RuntimeError> {
        self.remove(runtime_id).await?;
        let changed = self.changed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(poke) = changed.as_ref() {
            poke.notify_one();
        }
        Ok(())
    }

    async fn remove(&self, runtime_id: &str) -> Result<(), RuntimeError> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.remove(runtime_id);
        Ok(())
    }

    fn network(&self) -> Option<Arc<dyn NetworkMember>> {
        self.network.clone().map(|member| member as _)
    }

    async fn watch(&self, poke: Arc<Notify>) -> ! {
        *self.changed.lock().unwrap_or_else(PoisonError::into_inner) = Some(poke);
        std::future::pending().await
    }
}
