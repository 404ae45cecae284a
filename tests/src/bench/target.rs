//! A common interface to Quorate and etcd for benchmarks: durable writes of 512 bytes, and linearizable reads.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_chaos::cluster::Cluster;
use quorate_client::Client;
use serde_json::{Value, json};
use tonic::transport::Channel;

use super::etcd::api::kv_client::KvClient;
use super::etcd::api::{PutRequest, RangeRequest};
use super::load::Ask;

/// The size of one write: the value of an etcd put, or the body of a Quorate request.
pub(super) const PAYLOAD_BYTES: usize = 512;

/// Writes go to this many keys or families, so that neither side is measured on one hot object.
pub(super) const OBJECTS: u64 = 1000;

/// An operation to benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// RegisterTaskDefinition, which validates and stores a new revision. etcd has no equivalent, so it gets a put.
    Register,
    /// TagResource on an existing object, or an etcd put. The write is acknowledged once a majority has it on disk.
    Write,
    /// A linearizable read.
    Read,
}

impl Operation {
    /// The name in tables.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Write => "write",
            Self::Read => "read",
        }
    }
}

/// Connections to the cluster under test, spread over its nodes.
#[derive(Clone)]
pub(super) enum Target {
    /// The public API: signed, JSON, over HTTP.
    Quorate(Api),
    /// The peer: gRPC.
    Etcd(Vec<KvClient<Channel>>),
}

impl Target {
    /// The name in tables.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Quorate(_) => "quorate",
            Self::Etcd(_) => "etcd",
        }
    }

    /// Returns the request that a load generator repeats for `operation`.
    pub(super) fn asked(&self, operation: Operation) -> Arc<Asked> {
        Arc::new(Asked {
            target: self.clone(),
            operation,
        })
    }
}

/// An operation bound to a target.
pub(super) struct Asked {
    target: Target,
    operation: Operation,
}

impl Ask for Asked {
    async fn ask(&self, client: usize, serial: u64) -> Result<()> {
        let object = serial % OBJECTS;
        match &self.target {
            Target::Quorate(api) => api.ask(client, self.operation, object).await.map(drop),
            Target::Etcd(clients) => {
                etcd(
                    clients[client % clients.len()].clone(),
                    self.operation,
                    object,
                )
                .await
            }
        }
    }
}

/// Clients of Quorate's public API.
#[derive(Clone)]
pub(super) struct Api {
    pub(super) clients: Vec<Client>,
    /// The account that owns the resources that the clients create.
    pub(super) account: String,
}

impl Api {
    /// Connections to these members of a cluster, in turn.
    pub(super) fn of(
        cluster: &Cluster,
        nodes: &[String],
        connections: usize,
        patience: Duration,
    ) -> Result<Self> {
        let client = |at: usize| cluster.client(&[&nodes[at % nodes.len()]], patience);
        Ok(Self {
            clients: (0..connections).map(client).collect::<Result<_, _>>()?,
            account: cluster.identity().account.clone(),
        })
    }

    /// Sends a request on this client's connection, and returns the response.
    pub(super) async fn ask(
        &self,
        client: usize,
        operation: Operation,
        object: u64,
    ) -> Result<Value> {
        let (name, input) = match operation {
            Operation::Register => ("RegisterTaskDefinition", definition(object)),
            Operation::Write => ("TagResource", tags(&self.account, object)),
            Operation::Read => {
                let input = json!({"taskDefinition": family(object)});
                ("DescribeTaskDefinition", input)
            }
        };
        let client = &self.clients[client % self.clients.len()];
        client.call(name, input).await.context("quorate")
    }
}

async fn etcd(mut client: KvClient<Channel>, operation: Operation, object: u64) -> Result<()> {
    let key = family(object).into_bytes();
    match operation {
        Operation::Register | Operation::Write => client
            .put(PutRequest {
                key,
                value: vec![b'x'; PAYLOAD_BYTES],
            })
            .await
            .map(drop),
        Operation::Read => client
            .range(RangeRequest {
                key,
                serializable: false,
            })
            .await
            .map(drop),
    }
    .context("etcd")
}

fn family(object: u64) -> String {
    format!("bench-{object:06}")
}

/// A definition whose JSON is as long as the peer's value.
fn definition(object: u64) -> Value {
    let with = |filler: String| {
        json!({"family": family(object), "containerDefinitions": [
            {"name": "main", "image": "bench", "memory": 16, "environment": [{"name": "FILLER", "value": filler}]},
        ]})
    };
    let bare = with(String::new()).to_string().len();
    with("x".repeat(PAYLOAD_BYTES.saturating_sub(bare)))
}

/// Tags the object's first revision with a payload as large as etcd's value. One tag cannot be that long, so there are two.
fn tags(account: &str, object: u64) -> Value {
    let with = |fillers: [String; 2]| {
        let [first, second] = fillers;
        json!({
            "resourceArn": format!("arn:aws:ecs:us-east-1:{account}:task-definition/{}:1", family(object)),
            "tags": [{"key": "first", "value": first}, {"key": "second", "value": second}],
        })
    };
    let bare = with([String::new(), String::new()]).to_string().len();
    let room = PAYLOAD_BYTES - bare;
    with([room / 2, room.div_ceil(2)].map(|bytes| "x".repeat(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_write_the_same_number_of_bytes() {
        assert_eq!(definition(7).to_string().len(), PAYLOAD_BYTES);
        assert_eq!(tags("000000000000", 7).to_string().len(), PAYLOAD_BYTES);
    }
}
