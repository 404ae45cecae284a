//! Connects a client's session with the agent of its task.
//!
//! The client's node broadcasts a session request to all nodes. The node that the agent is connected to forwards it. The agent
//! then connects to the client's node. An agent that cannot reach that node connects to another node, which relays the session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use quorate_core::ids::InstanceId;
use quorate_proto::monitoring::node_monitoring_client::NodeMonitoringClient;
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::session_frame::Body;
use quorate_proto::monitoring::{Accept, SessionFrame, SessionRequest, TerminalSize, UserCommand};
use quorate_raft::Member;
use quorate_services::ecs::execute::Grant;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt as _;
use tonic::{Status, Streaming};

use super::Monitor;

const REQUESTS_QUEUED: usize = 64;
const FRAMES_QUEUED: usize = 64;
const ATTACH_WAIT: Duration = Duration::from_secs(30);
/// How often the session request is repeated, because the agent may be moving to another node.
const REPEAT_EVERY: Duration = Duration::from_millis(500);

/// A silent session ends when its instance has been disconnected for longer than a change of node takes.
const DISCONNECTED_MS_MAX: u64 = 15_000;
const LIVENESS_POLL: Duration = Duration::from_secs(2);

const REVOKED: &str =
    "the session was ended, because its user signed out or its credentials were revoked";

/// The node's end of the stream to an agent. Dropping it ends the session.
pub(crate) struct Session {
    pub(crate) input: SessionInput,
    pub(crate) output: SessionOutput,
}

pub(crate) struct SessionInput(mpsc::Sender<Result<SessionFrame, Status>>);
pub(crate) struct SessionOutput {
    frames: Streaming<SessionFrame>,
    monitor: Arc<Monitor>,
    /// The session's request, which is needed to cancel it. `None` once the agent has sent its last frame.
    unfinished: Option<SessionRequest>,
    revoked: BoxFuture<'static, ()>,
}

/// The streams of an agent's `Attach` call.
type Attached = (SessionInput, Streaming<SessionFrame>);

impl SessionInput {
    /// Sends input, and waits if the command is not reading. Input is dropped once the session has ended.
    pub(crate) async fn send(&self, body: Body) {
        let _ = self.0.send(Ok(SessionFrame { body: Some(body) })).await;
    }

    /// Sends input without waiting. Returns false if the queue is full.
    pub(crate) fn try_send(&self, body: Body) -> bool {
        !matches!(
            self.0.try_send(Ok(SessionFrame { body: Some(body) })),
            Err(mpsc::error::TrySendError::Full(_))
        )
    }
}

impl SessionOutput {
    /// The agent's next frame. The last frame is an exit code or an error.
    pub(crate) async fn next(&mut self) -> Body {
        let frame = loop {
            let received = tokio::select! {
                biased;
                () = &mut self.revoked => return Body::Error(REVOKED.to_owned()),
                received = timeout(LIVENESS_POLL, self.frames.message()) => received,
            };
            match received {
                Ok(frame) => break frame.ok().flatten(),
                // A machine that loses power closes no connection.
                Err(_) if self.is_agent_gone() => break None,
                Err(_) => {}
            }
        };
        let body = frame.and_then(|frame| frame.body);
        self.unfinished
            .take_if(|_| matches!(body, Some(Body::Exit(_) | Body::Error(_))));
        body.unwrap_or_else(|| {
            Body::Error("the connection to the task's agent was lost".to_owned())
        })
    }

    fn is_agent_gone(&self) -> bool {
        let (state, now) = (
            self.monitor.consensus.state(),
            self.monitor.consensus.clock().wall(),
        );
        let instance = self
            .unfinished
            .as_ref()
            .and_then(|request| state.instance(&request.instance_id.parse().ok()?));
        instance.is_none_or(|one| {
            !one.connected && now.since_ms(one.connection_changed_at) > DISCONNECTED_MS_MAX
        })
    }
}

impl Drop for SessionOutput {
    fn drop(&mut self) {
        if let Some(SessionRequest {
            id, instance_id, ..
        }) = self.unfinished.take()
        {
            let (monitor, request) = (
                Arc::clone(&self.monitor),
                SessionRequest {
                    id,
                    instance_id,
                    is_cancelled: true,
                    ..SessionRequest::default()
                },
            );
            self.monitor
                .spawn(async move { drop(monitor.ask_all(&Kind::Session(request)).await) });
        }
    }
}

#[derive(Default)]
pub(super) struct Registry {
    listeners: Mutex<BTreeMap<InstanceId, mpsc::Sender<Result<SessionRequest, Status>>>>,
    /// The clients that wait for an agent to attach, by instance and session id.
    awaited: Mutex<BTreeMap<(String, String), oneshot::Sender<Attached>>>,
}

impl Registry {
    /// Opens the stream of session requests for an agent. It replaces the instance's previous stream.
    pub(super) fn listen(
        &self,
        instance: InstanceId,
    ) -> mpsc::Receiver<Result<SessionRequest, Status>> {
        let (sender, requests) = mpsc::channel(REQUESTS_QUEUED);
        self.listeners.lock().insert(instance, sender);
        requests
    }

    pub(super) fn forget_closed(&self) {
        self.listeners
            .lock()
            .retain(|_, sender| !sender.is_closed());
        self.awaited.lock().retain(|_, sender| !sender.is_closed());
    }

    /// Forwards a request to its agent, if the agent is connected to this node. Returns whether it was forwarded.
    pub(super) fn pass_to_agent(&self, request: SessionRequest) -> bool {
        let listener = request
            .instance_id
            .parse()
            .ok()
            .and_then(|id: InstanceId| self.listeners.lock().get(&id).cloned());
        listener.is_some_and(|listener| listener.try_send(Ok(request)).is_ok())
    }

    pub(super) fn attach(
        &self,
        instance: InstanceId,
        id: &str,
        frames: Streaming<SessionFrame>,
    ) -> Result<mpsc::Receiver<Result<SessionFrame, Status>>, Status> {
        let (awaited, (input, to_agent)) = (
            self.awaited
                .lock()
                .remove(&(instance.to_string(), id.to_owned())),
            mpsc::channel(FRAMES_QUEUED),
        );
        let session = (SessionInput(input), frames);
        awaited
            .and_then(|awaited| awaited.send(session).ok())
            .map(|()| to_agent)
            .ok_or_else(|| Status::not_found("no client waits for this session"))
    }
}

/// Reads the frame with which a stream names its session.
pub(super) async fn first_frame(frames: &mut Streaming<SessionFrame>) -> Result<Accept, Status> {
    match frames.message().await?.and_then(|frame| frame.body) {
        Some(Body::Accept(accept)) => Ok(accept),
        _ => Err(Status::invalid_argument(
            "the first frame must name the session",
        )),
    }
}

impl Monitor {
    /// Passes an agent's session on to `member`, at which the client waits. Returns the frames for the agent.
    pub(super) async fn relay(
        &self,
        member: &Member,
        instance: InstanceId,
        accept: Accept,
        frames: Streaming<SessionFrame>,
    ) -> Result<Streaming<SessionFrame>, Status> {
        let accept = Accept {
            instance_id: instance.to_string(),
            token: String::new(),
            ..accept
        };
        let first = SessionFrame {
            body: Some(Body::Accept(accept)),
        };
        // A connection of its own keeps a session that does not read from stalling the logs.
        let wire = self.settings.connect.to(&member.peer_address);
        let from_agent = tokio_stream::once(first).chain(frames.map_while(Result::ok));
        Ok(NodeMonitoringClient::new(wire)
            .relay(from_agent)
            .await?
            .into_inner())
    }

    /// The grant of a token, if it is valid.
    pub(crate) fn grant(&self, token: &str) -> Option<Grant> {
        Grant::open(
            &self.settings.keychain,
            token,
            self.consensus.clock().wall(),
        )
        .filter(|grant| {
            !grant
                .credential
                .is_revoked(&self.consensus.state(), self.consensus.clock().wall())
        })
    }

    /// Completes when the credentials that obtained the grant are revoked.
    pub(crate) fn until_revoked(&self, grant: &Grant) -> impl Future<Output = ()> + use<> {
        crate::security::revocation::until_revoked(self.consensus.clone(), grant.credential.clone())
    }

    /// Asks the task's agent to attach, and waits until it does. The error text is shown to the user.
    pub(crate) async fn open_session(
        self: &Arc<Self>,
        grant: &Grant,
        terminal: Option<TerminalSize>,
    ) -> Result<Session, String> {
        let status = self.consensus.status();
        let node = status
            .members
            .into_iter()
            .find(|member| member.node == status.node)
            .ok_or("this node is not a member of the cluster")?
            .peer_address;
        let mut command = grant.command.clone();
        let as_user = grant.user.clone().map(|user| UserCommand {
            user,
            command: std::mem::take(&mut command),
        });
        let request = SessionRequest {
            id: grant.session_id.clone(),
            node: node.clone(),
            instance_id: grant.instance_id.clone(),
            task_id: grant.task_id.clone(),
            container: grant.container.clone(),
            command,
            as_user,
            terminal,
            port: grant.port.into(),
            is_cancelled: false,
            may_relay: true,
        };
        let (attached, session) = oneshot::channel();
        self.sessions.awaited.lock().insert(
            (grant.instance_id.clone(), grant.session_id.clone()),
            attached,
        );
        let mut was_passed = false;
        let ask = async {
            loop {
                was_passed |= self
                    .ask_all(&Kind::Session(request.clone()))
                    .await
                    .replies
                    .iter()
                    .any(|reply| reply.has_agent);
                sleep(REPEAT_EVERY).await;
            }
        };
        let session = tokio::select! {
            session = timeout(ATTACH_WAIT, session) => session.ok().and_then(Result::ok),
            () = ask => None,
        };
        let session = session.map(|(input, frames)| Session {
            input,
            output: SessionOutput {
                frames,
                monitor: Arc::clone(self),
                unfinished: Some(request),
                revoked: self.until_revoked(grant).fuse().boxed(),
            },
        });
        session.ok_or_else(|| match was_passed {
            true => format!("the task's agent did not attach: the token was used before, the agent has too many sessions, or it cannot reach {node}"),
            false => "the task's agent is not connected".to_owned(),
        })
    }
}
