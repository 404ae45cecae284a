//! Sends a single API call to a single node. Records the request before it is sent, and the outcome afterwards.

use std::time::Duration;

use quorate_client::{Client, ClientError};
use quorate_core::ids::NodeId;
use quorate_judge::history::{Recorder, What, trim_response};
use serde_json::{Value, json};

use crate::cluster::{Cluster, ClusterError, Role};

/// The request timeout. It spans a leader election without waiting much longer for a partitioned node.
const TIMEOUT: Duration = Duration::from_secs(5);

/// An API client that records every call in the history. Clones write to the same history.
#[derive(Clone)]
pub struct Caller {
    nodes: Vec<(NodeId, Client)>,
    recorder: Recorder,
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The call succeeded with this response.
    Done(Value),
    /// The call was rejected with a 4xx status and this exception name.
    Refused(String),
    /// The client could not connect, so the call had no effect.
    NotSent,
    /// The call may have taken effect, or may still take effect.
    Unknown,
}

impl Caller {
    /// Creates a caller for all nodes of a cluster, including nodes that are down.
    ///
    /// # Errors
    /// If an API client cannot be created for a node's address.
    pub fn new(cluster: &Cluster, recorder: &Recorder) -> Result<Self, ClusterError> {
        let members = cluster.members().iter();
        let nodes = members.filter(|member| member.role == Role::Node);
        let nodes = nodes.filter_map(|member| {
            let id: u64 = member.name.strip_prefix('n')?.parse().ok()?;
            let client = cluster.client(&[&member.name], TIMEOUT);
            Some(client.map(|client| (NodeId(id), client)))
        });
        Ok(Self {
            nodes: nodes.collect::<Result<_, _>>()?,
            recorder: recorder.clone(),
        })
    }

    /// How many nodes there are.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// The recorder that calls are written to.
    #[must_use]
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Sends a request as client number `client`. `node_index` wraps around the list of nodes. All retries of a request share its `intent`.
    pub async fn call(
        &self,
        client: u32,
        node_index: usize,
        operation: &'static str,
        body: &Value,
        intent: &str,
    ) -> Outcome {
        let (node, api) = &self.nodes[node_index % self.nodes.len()];
        let call = self.recorder.number();
        self.recorder.note(What::Invoke {
            call,
            client,
            node: *node,
            operation: operation.to_owned(),
            intent: intent.to_owned(),
            body: body.clone(),
        });
        let (what, outcome) = match api.look(operation, body.clone()).await {
            Ok(shown) => {
                let body = trim_response(shown.output.clone());
                let index = shown.index;
                let status = 200;
                (
                    What::Return {
                        call,
                        status,
                        body,
                        index,
                    },
                    Outcome::Done(shown.output),
                )
            }
            Err(error) => failed(call, error),
        };
        self.recorder.note(what);
        outcome
    }
}

fn failed(call: u64, error: ClientError) -> (What, Outcome) {
    match error {
        ClientError::Exception {
            code,
            message,
            status,
            ..
        } => {
            let body = json!({ "__type": code, "message": message });
            let outcome = match status {
                400..500 => Outcome::Refused(code),
                _ => Outcome::Unknown,
            };
            let what = What::Return {
                call,
                status,
                body,
                index: None,
            };
            (what, outcome)
        }
        ClientError::Unreachable { .. } => (What::NotSent { call }, Outcome::NotSent),
        ClientError::Timeout { .. }
        | ClientError::Interrupted { .. }
        | ClientError::Malformed { .. } => (What::Unknown { call }, Outcome::Unknown),
    }
}
