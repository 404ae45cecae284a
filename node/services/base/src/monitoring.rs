//! How handlers reach the logs and metrics, which nodes hold outside the replicated state.

use quorate_aws::exception::Exception;
use quorate_core::ids::NodeId;
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::{Block, NodeReply, Series};

/// The nodes' replies to one request.
#[derive(Default)]
pub struct Replies {
    /// The replies that arrived.
    pub replies: Vec<NodeReply>,
    /// The nodes that did not reply.
    pub missing: Vec<NodeId>,
}

impl Replies {
    /// Says why logs may be incomplete. Each block is on two nodes, so one missing node hides nothing.
    pub fn incompleteness(&self) -> Option<String> {
        let names: Vec<String> = self.missing.iter().map(ToString::to_string).collect();
        (names.len() > 1 || self.replies.is_empty()).then(|| {
            format!(
                "The log stores of these nodes do not answer: {}.",
                names.join(", ")
            )
        })
    }

    /// The replies, if they cover all logs.
    pub fn complete(self) -> Result<Vec<NodeReply>, Exception> {
        self.incompleteness().map_or(Ok(self.replies), |why| {
            Err(Exception::server(format!("{why} Try again.")))
        })
    }
}

/// Access to the log and metric stores of all nodes.
#[async_trait::async_trait]
pub trait Monitoring: Sync {
    /// Asks every node about what it holds.
    async fn ask_all(&self, request: Kind) -> Replies;

    /// Reserves `count` sequence numbers and returns the first. The numbers increase with time, and this node never reuses one.
    fn reserve_sequence(&self, count: u64) -> u64;

    /// Stores a block on two nodes.
    async fn append(&self, block: Block) -> Result<(), Exception>;

    /// Runs long work on a thread that serves no API call. The work has not run if the node is stopping.
    async fn compute(&self, work: Box<dyn FnOnce() + Send>);

    /// Adds points to custom metrics, all or none.
    fn add_points(&self, points: Vec<Series>) -> Result<(), Exception>;
}
