//! A fake control-plane node: a real gRPC server whose messages the test scripts.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_agent::Wire;
use quorate_proto::agent as wire;
use quorate_proto::agent::agent_gateway_server::{AgentGateway, AgentGatewayServer};
use quorate_proto::agent::from_agent::Body as AgentMessage;
use quorate_proto::agent::to_agent::Body as NodeMessage;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::{TcpListenerStream, UnboundedReceiverStream};
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use tower::ServiceExt;

use crate::agent::task_id;

/// The timeout for every wait. A healthy machine never reaches it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A fake node. Dropping it closes all its sockets.
pub(crate) struct Node {
    pub(crate) address: SocketAddr,
    /// The instance id that the node assigns to agents.
    pub(crate) instance: String,
    conversations: mpsc::UnboundedReceiver<AgentSession>,
    is_mute: Arc<AtomicBool>,
    runtime: Option<Runtime>,
}

/// One agent's stream.
pub(crate) struct AgentSession {
    instance: String,
    pub(crate) register: wire::Register,
    say: mpsc::UnboundedSender<Result<wire::ToAgent, Status>>,
    reports: mpsc::UnboundedReceiver<wire::Report>,
    /// The latest reported state of each task.
    pub(crate) tasks: BTreeMap<String, wire::TaskObserved>,
    pub(crate) acknowledges: bool,
}

impl Node {
    /// Starts a node on a free port. Its instance id is unique, because all tests share the Docker engine.
    pub(crate) fn start() -> Self {
        Self::start_for(format!("mi-{}", &task_id()[..17]))
    }

    /// Starts a node that assigns the given instance id, for tests in which an agent changes nodes.
    pub(crate) fn start_for(instance: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let (mut node, gateway) = Self::silent(address, instance);
        // The node has its own Tokio runtime, so that dropping the node also closes its open connections.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        runtime.spawn(async move {
            let incoming =
                TcpListenerStream::new(tokio::net::TcpListener::from_std(listener).unwrap());
            let server =
                tonic::transport::Server::builder().add_service(AgentGatewayServer::new(gateway));
            server.serve_with_incoming(incoming).await.unwrap();
        });
        node.runtime = Some(runtime);
        node
    }

    /// Creates an in-process node, and a transport to it that uses no socket.
    pub(crate) fn nearby() -> (Self, Wire) {
        let address = SocketAddr::from(([198, 51, 100, 1], 6571));
        let (node, gateway) = Self::silent(address, "mi-0123456789abcdef0".to_owned());
        let routes = Routes::new(AgentGatewayServer::new(gateway));
        let infallible = ServiceExt::<http::Request<Body>>::map_err(routes, |never| match never {});
        (node, Wire::new(infallible))
    }

    /// Creates a node without a server, and the gRPC service that the caller must serve.
    fn silent(address: SocketAddr, instance: String) -> (Self, Gateway) {
        let (arrived, conversations) = mpsc::unbounded_channel();
        let is_mute = Arc::new(AtomicBool::new(false));
        let gateway = Gateway {
            instance: instance.clone(),
            arrived,
            is_mute: is_mute.clone(),
        };
        let node = Self {
            address,
            instance,
            conversations,
            is_mute,
            runtime: None,
        };
        (node, gateway)
    }

    /// Stops responding, but keeps connections open.
    pub(crate) fn fall_silent(&self) {
        self.is_mute.store(true, Ordering::Relaxed);
    }

    /// Waits for the next agent to register. The agent has not been welcomed yet.
    pub(crate) async fn visit(&mut self) -> AgentSession {
        timeout(TIMEOUT, self.conversations.recv())
            .await
            .expect("an agent comes")
            .unwrap()
    }

    /// Waits for the next agent, welcomes it and sends it `assignments`.
    pub(crate) async fn host(
        &mut self,
        applied: u64,
        assignments: Vec<wire::Assignment>,
    ) -> AgentSession {
        let conversation = self.visit().await;
        conversation.welcome(&[self.address]);
        conversation.full_set(applied, assignments);
        conversation
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl AgentSession {
    pub(crate) fn say(&self, body: NodeMessage) {
        // The agent may have disconnected.
        let _ = self.say.send(Ok(wire::ToAgent { body: Some(body) }));
    }

    pub(crate) fn welcome(&self, nodes: &[SocketAddr]) {
        self.welcome_as(&self.instance, nodes);
    }

    pub(crate) fn welcome_as(&self, instance: &str, nodes: &[SocketAddr]) {
        self.say(NodeMessage::Welcome(wire::Welcome {
            volume_orders: None,
            has_table: false,
            cluster_time_ms: 1,
            instance_id: instance.to_owned(),
            instance_arn: format!(
                "arn:aws:ecs:us-east-1:000000000000:container-instance/default/{instance}"
            ),
            cluster_arn: "arn:aws:ecs:us-east-1:000000000000:cluster/default".to_owned(),
            incarnation: 1,
            heartbeat_ms: 200,
            raft_cluster_id: Default::default(),
            superseded: Vec::new(),
            silence_ms: 1000,
            has_network: false,
            network_problem: String::new(),
            nodes: Some(wire::Nodes {
                addresses: nodes.iter().map(SocketAddr::to_string).collect(),
            }),
        }));
    }

    pub(crate) fn refuse(&self, code: wire::refused::Code) {
        self.say(NodeMessage::Refused(wire::Refused {
            code: code.into(),
            shares_machine: false,
            message: format!("{code:?} by the test"),
        }));
    }

    pub(crate) fn full_set(&self, applied_index: u64, assignments: Vec<wire::Assignment>) {
        self.say(NodeMessage::FullSet(wire::FullSet {
            applied_index,
            assignments,
            more: false,
        }));
    }

    pub(crate) fn assign(&self, assignment: wire::Assignment) {
        let applied_index = assignment.fencing_index;
        self.say(NodeMessage::Delta(wire::Delta {
            applied_index,
            assignments: vec![assignment],
            forgotten_task_ids: Vec::new(),
        }));
    }

    pub(crate) fn forget(&self, applied_index: u64, task: &str) {
        self.say(NodeMessage::Delta(wire::Delta {
            applied_index,
            assignments: Vec::new(),
            forgotten_task_ids: vec![task.to_owned()],
        }));
    }

    /// Receives the next report, and acknowledges it if `acknowledges` is set.
    pub(crate) async fn report(&mut self) -> wire::Report {
        let report = timeout(TIMEOUT, self.reports.recv()).await;
        let report = report
            .unwrap_or_else(|_| panic!("no report; known so far: {:#?}", self.tasks))
            .expect("the stream is open");
        for task in &report.tasks {
            self.tasks.insert(task.task_id.clone(), task.clone());
        }
        if self.acknowledges {
            self.say(NodeMessage::Ack(wire::Ack { seq: report.seq }));
        }
        report
    }

    /// Receives reports until `task` has `status`, and returns the task's state.
    pub(crate) async fn until(&mut self, task: &str, status: &str) -> wire::TaskObserved {
        self.until_matches(task, |observed| observed.status == status)
            .await
    }

    /// Receives reports until the first container of `task` has the given health status.
    pub(crate) async fn until_health(&mut self, task: &str, health: &str) {
        self.until_matches(task, |observed| observed.containers[0].health == health)
            .await;
    }

    async fn until_matches(
        &mut self,
        task: &str,
        condition: impl Fn(&wire::TaskObserved) -> bool,
    ) -> wire::TaskObserved {
        loop {
            if let Some(observed) = self.tasks.get(task).filter(|observed| condition(observed)) {
                return observed.clone();
            }
            self.report().await;
        }
    }
}

struct Gateway {
    instance: String,
    arrived: mpsc::UnboundedSender<AgentSession>,
    is_mute: Arc<AtomicBool>,
}

#[tonic::async_trait]
impl AgentGateway for Gateway {
    type SessionStream = UnboundedReceiverStream<Result<wire::ToAgent, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<wire::FromAgent>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let mut inbound = request.into_inner();
        let Some(AgentMessage::Register(register)) =
            inbound.message().await?.and_then(|message| message.body)
        else {
            return Err(Status::invalid_argument("the first word was not Register"));
        };
        let (say, said) = mpsc::unbounded_channel();
        let (reported, reports) = mpsc::unbounded_channel();
        let conversation = AgentSession {
            instance: self.instance.clone(),
            register,
            say: say.clone(),
            reports,
            tasks: BTreeMap::new(),
            acknowledges: true,
        };
        self.arrived
            .send(conversation)
            .map_err(|_| Status::unavailable("the test has ended"))?;
        let is_mute = self.is_mute.clone();
        tokio::spawn(async move {
            while let Ok(Some(message)) = inbound.message().await {
                match message.body {
                    Some(AgentMessage::Report(report)) => drop(reported.send(report)),
                    Some(AgentMessage::Heartbeat(beat)) if !is_mute.load(Ordering::Relaxed) => {
                        let echo = wire::ToAgent {
                            body: Some(NodeMessage::Heartbeat(beat)),
                        };
                        drop(say.send(Ok(echo)));
                    }
                    Some(AgentMessage::Heartbeat(_)) => {}
                    Some(AgentMessage::Register(_) | AgentMessage::Request(_)) | None => break,
                }
            }
        });
        Ok(Response::new(UnboundedReceiverStream::new(said)))
    }
}
