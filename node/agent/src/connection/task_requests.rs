//! Requests to the control plane on behalf of a task. They travel on the agent's session, and are repeated until a node answers.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_proto::agent as wire;
use quorate_proto::agent::request::Kind;
use quorate_resources::reason::ErrorReason;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::runtime::TaskId;

/// Timeout before a retry. A node responds within four seconds, plus the delay of a slow link. A request is also retried when its
/// session ends.
const ANSWER_WAIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Requests that wait for the session; further callers wait for room.
const QUEUE: usize = 64;

/// A request, and where its response goes.
pub(crate) type Pending = (wire::Request, oneshot::Sender<wire::Response>);

/// Sends requests through the session.
#[derive(Clone, Debug)]
pub(crate) struct NodeClient {
    queue: mpsc::Sender<Pending>,
    /// The requests concern the successor of the task that they name.
    is_for_successor: bool,
}

impl NodeClient {
    /// A client, and the queue that the session takes its requests from.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Pending>) {
        let (sender, receiver) = mpsc::channel(QUEUE);
        (
            Self {
                queue: sender,
                is_for_successor: false,
            },
            receiver,
        )
    }

    /// A client for the pulls that precede the stop of a task.
    pub(crate) fn for_successors(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            is_for_successor: true,
        }
    }

    /// The response's values, or a node's permanent error. Waits as long as the control plane is unreachable.
    pub(crate) async fn request(
        &self,
        task: TaskId,
        kind: Kind,
    ) -> Result<BTreeMap<String, String>, String> {
        self.request_with_reason(task, kind)
            .await
            .map_err(|(_, message)| message)
    }

    /// Like [`Self::request`], with the code that a failed response may have among its values.
    pub(crate) async fn request_with_reason(
        &self,
        task: TaskId,
        kind: Kind,
    ) -> Result<BTreeMap<String, String>, (Option<ErrorReason>, String)> {
        loop {
            let (respond, response) = oneshot::channel();
            let request = wire::Request {
                id: 0,
                task_id: task.to_string(),
                kind: Some(kind.clone()),
                is_for_successor: self.is_for_successor,
            };
            let exchange = async {
                self.queue.send((request, respond)).await.ok()?;
                response.await.ok()
            };
            match timeout(ANSWER_WAIT, exchange).await {
                Ok(Some(response)) if response.error.is_empty() => return Ok(response.values),
                Ok(Some(response)) if !response.retry => {
                    let code = response.values.get(ErrorReason::MEMBER);
                    return Err((
                        code.and_then(|code| ErrorReason::parse(code)),
                        response.error,
                    ));
                }
                _ => sleep(RETRY_PAUSE).await,
            }
        }
    }
}
