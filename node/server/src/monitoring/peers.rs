//! Calls to the other nodes, and the view of all nodes that API handlers get.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_aws::exception::Exception;
use quorate_core::ids::NodeId;
use quorate_proto::monitoring::node_monitoring_client::NodeMonitoringClient;
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::{Block, NodeReply, NodeRequest, Series};
use quorate_raft::Member;
use quorate_services::monitoring::{Monitoring, Replies};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use super::{Monitor, NODE_MESSAGE_BYTES, unavailable};

const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// How long to wait for a suspect node after all other nodes have responded. A node is suspect if its last call failed.
const SUSPECT_WAIT: Duration = Duration::from_millis(50);
const SUSPECTED_FOR: Duration = Duration::from_secs(60);
/// Sequence numbers of `PutLogEvents` are the time in milliseconds, followed by this many bits.
const SEQUENCE_BITS: u32 = 20;

/// When each node's last call failed. Calls to the log store are tracked separately, because a node with a hung disk still
/// answers other calls.
#[derive(Default)]
pub(super) struct Suspects(BTreeMap<(NodeId, bool), Instant>);

impl Suspects {
    pub(super) fn contains(&self, node: NodeId) -> bool {
        [false, true].iter().any(|uses_store| {
            self.0
                .get(&(node, *uses_store))
                .is_some_and(|at| at.elapsed() < SUSPECTED_FOR)
        })
    }

    fn note(&mut self, node: NodeId, uses_store: bool, has_failed: bool) {
        self.0
            .retain(|key, _| *key != (node, uses_store) && *key != (node, false));
        self.0
            .extend(has_failed.then(|| ((node, uses_store), Instant::now())));
    }
}

impl Monitor {
    pub(super) fn others(&self) -> Vec<Member> {
        let status = self.consensus.status();
        status
            .members
            .into_iter()
            .filter(|member| member.node != status.node)
            .collect()
    }

    pub(super) async fn ask(
        self: &Arc<Self>,
        member: &Member,
        kind: Kind,
    ) -> Result<NodeReply, Status> {
        let uses_store = matches!(
            kind,
            Kind::AddKeys(_)
                | Kind::Append(_)
                | Kind::Audit(_)
                | Kind::Scan(_)
                | Kind::Streams(_)
                | Kind::Holds(_)
        );
        let request = NodeRequest {
            applied_index: self.consensus.state().applied_index(),
            kind: Some(kind),
        };
        let call = async {
            if member.node == self.consensus.node() {
                return self.answer(request).await;
            }
            let address = &member.peer_address;
            let wire = self
                .wires
                .lock()
                .entry(address.clone())
                .or_insert_with(|| self.settings.connect.to(address))
                .clone();
            NodeMonitoringClient::new(wire)
                .max_decoding_message_size(NODE_MESSAGE_BYTES)
                .ask(request)
                .await
                .map(tonic::Response::into_inner)
        };
        let reply = timeout(ANSWER_WAIT, Box::pin(call))
            .await
            .unwrap_or_else(|_| Err(unavailable("it does not answer")));
        self.suspects
            .lock()
            .note(member.node, uses_store, reply.is_err());
        reply
    }

    /// Asks all of `members` at once. A single node that is down delays only the first call.
    pub(super) async fn ask_each(self: &Arc<Self>, members: Vec<Member>, kind: &Kind) -> Replies {
        let mut result = Replies {
            replies: Vec::new(),
            missing: members.iter().map(|member| member.node).collect(),
        };
        let (answered, mut answers) = mpsc::channel(members.len().max(1));
        for member in members {
            let (this, kind, answered) = (Arc::clone(self), kind.clone(), answered.clone());
            // The call outlives its caller, so that a node that has recovered stops being suspect.
            self.spawn(async move {
                if let Ok(reply) = this.ask(&member, kind).await {
                    let _ = answered.send((member.node, reply)).await;
                }
            });
        }
        drop(answered);
        loop {
            let is_only_suspect = !result.replies.is_empty()
                && matches!(&result.missing[..], [only] if self.suspects.lock().contains(*only));
            let deadline = Instant::now()
                + if is_only_suspect {
                    SUSPECT_WAIT
                } else {
                    ANSWER_WAIT
                };
            let Ok(Some((node, reply))) = timeout_at(deadline, answers.recv()).await else {
                return result;
            };
            result.missing.retain(|missing| *missing != node);
            result.replies.push(reply);
        }
    }

    pub(super) async fn ask_all(self: &Arc<Self>, kind: &Kind) -> Replies {
        self.ask_each(self.consensus.status().members, kind).await
    }
}

/// The nodes of the cluster, as API handlers call them.
pub(crate) struct AllNodes(pub(crate) Arc<Monitor>);

#[tonic::async_trait]
impl Monitoring for AllNodes {
    async fn ask_all(&self, request: Kind) -> Replies {
        self.0.ask_all(&request).await
    }

    fn reserve_sequence(&self, count: u64) -> u64 {
        let floor = (self.0.now_ms() as u64) << SEQUENCE_BITS;
        self.0.next_seq.fetch_max(floor, Ordering::Relaxed);
        self.0.next_seq.fetch_add(count, Ordering::Relaxed)
    }

    async fn append(&self, block: Block) -> Result<(), Exception> {
        self.0.store_new(vec![block]).await.map_err(|status| {
            Exception::server(format!(
                "The events were not stored: {}. Try again.",
                status.message()
            ))
        })
    }

    async fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        let turn = Arc::clone(&self.0.scans).acquire_owned().await;
        let work = move || {
            let _turn = turn;
            work();
        };
        // The caller notices that its work has not finished.
        let _ = self.0.consensus.spawn_blocking(work).await;
    }

    fn add_points(&self, points: Vec<Series>) -> Result<(), Exception> {
        self.0.series.read().admit(&points)?;
        self.0.add_everywhere(points);
        Ok(())
    }
}
