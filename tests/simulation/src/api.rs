//! The interface through which simulated clients call nodes. The workload depends only on this interface, and `run` implements it.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_core::ids::NodeId;
use serde_json::Value;

/// One call of one operation by one client.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The caller's number, counted from 0. Each client has its own connection to each node.
    pub client: u32,
    /// The node that is called.
    pub node: NodeId,
    /// The API's name, such as `ecs` or `quorate`.
    pub service: &'static str,
    /// The operation's name, such as `RunTask`.
    pub operation: &'static str,
    /// The operation's input.
    pub body: Value,
    /// The time that the node is given to respond. The caller waits slightly longer, to allow for network delay.
    pub time_limit: Duration,
}

/// The result of a call, from the client's point of view.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// A response arrived.
    Answered(Answer),
    /// The call never reached a node, so it had no effect.
    NotSent,
    /// No response arrived. The call takes effect at most once, and may still do so later.
    Unknown,
}

/// A node's response.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// The HTTP status. After a 500 the call may or may not have taken effect, unless the message says which.
    pub status: u16,
    /// The exception's name, such as `ClusterNotFoundException`, if the call failed.
    pub error: Option<String>,
    /// The operation's output, or the exception.
    pub body: Value,
}

/// A client's access to the cluster.
pub trait Api: Send + Sync + 'static {
    /// The sorted ids of all nodes, including nodes that are down.
    fn nodes(&self) -> Vec<NodeId>;

    /// Calls a node. Returns when the response arrives or the call times out.
    fn call(&self, call: Call) -> BoxFuture<'_, Outcome>;
}
