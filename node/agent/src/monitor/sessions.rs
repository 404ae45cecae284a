//! Exec sessions and forwarded ports. Each has a connection of its own, to the node that its client is connected to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::select_ok;
use quorate_proto::monitoring::agent_monitoring_client::AgentMonitoringClient;
use quorate_proto::monitoring::session_frame::Body;
use quorate_proto::monitoring::{Accept, SessionRequest};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::Monitor;
use crate::connection::channel::Wire;
use crate::runtime::session_io::{Input, Output, SessionIo};

const SESSIONS_MAX: usize = 256;
/// How long session ids are remembered. This exceeds a token's lifetime, so that no token opens two sessions.
const REMEMBERED: Duration = Duration::from_secs(300);
const FRAMES_QUEUED: usize = 8;
/// The head start of a direct connection to the client's node, which a LAN needs only a fraction of.
const RELAY_AFTER: Duration = Duration::from_millis(250);
const CONNECT_WAIT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Sessions {
    running: JoinSet<()>,
    /// Recently opened sessions by id, for deduplication: nodes repeat a request until the agent has attached.
    opened: BTreeMap<String, (Instant, CancellationToken)>,
}

impl Sessions {
    pub(super) fn open(&mut self, monitor: &Arc<Monitor>, token: &str, request: SessionRequest) {
        while self.running.try_join_next().is_some() {}
        self.opened
            .retain(|_, (at, ended)| at.elapsed() < REMEMBERED || !ended.is_cancelled());
        match self.opened.get(&request.id) {
            Some((_, ended)) if request.is_cancelled => return ended.cancel(),
            None if !request.is_cancelled && self.running.len() < SESSIONS_MAX => {}
            _ => return,
        }
        let ended = CancellationToken::new();
        self.opened
            .insert(request.id.clone(), (Instant::now(), ended.clone()));
        let (monitor, token) = (Arc::clone(monitor), token.to_owned());
        self.running.spawn(async move {
            tracing::info!(
                session = request.id,
                task = request.task_id,
                container = request.container,
                "session requested"
            );
            if let Err(status) = Box::pin(attach(&monitor, token, &request, ended)).await {
                tracing::warn!(
                    session = request.id,
                    node = request.node,
                    why = status.message(),
                    "cannot attach to a session"
                );
            }
        });
    }
}

/// Connects to the client's node. If that is slow or fails, connects to the address of the agent's session too, whose node relays.
async fn open(monitor: &Monitor, request: &SessionRequest) -> Result<Wire, Status> {
    let direct = monitor.connect.open(&request.node);
    let own = monitor
        .contact
        .borrow()
        .as_ref()
        .map(|it| it.address.clone());
    let Some(own) = own.filter(|it| *it != request.node) else {
        return direct.await;
    };
    let relayed = async {
        sleep(RELAY_AFTER).await;
        monitor.connect.open(&own).await
    };
    select_ok([direct.boxed(), relayed.boxed()])
        .await
        .map(|(wire, _)| wire)
}

async fn attach(
    monitor: &Monitor,
    token: String,
    request: &SessionRequest,
    ended: CancellationToken,
) -> Result<(), Status> {
    let _end = ended.clone().drop_guard();
    let mut client = AgentMonitoringClient::new(Box::pin(open(monitor, request)).await?);
    let (frames, queued) = mpsc::channel(FRAMES_QUEUED);
    let output = Output {
        frames,
        ended: ended.clone(),
    };
    output
        .send(Body::Accept(Accept {
            token,
            session_id: request.id.clone(),
            node: request.node.clone(),
            instance_id: String::new(),
        }))
        .await;
    let inbound = Arc::new(Mutex::new(
        client
            .attach(ReceiverStream::new(queued))
            .await?
            .into_inner(),
    ));
    let io = SessionIo {
        input: Input(Arc::clone(&inbound).lock_owned().await),
        output: output.clone(),
    };
    let last = serve(monitor, request, io)
        .await
        .map_or_else(Body::Error, Body::Exit);
    let finish = async {
        output.send(last).await;
        // Closing the connection before the node does could discard output that is still on its way.
        while let Ok(Some(_)) = inbound.lock().await.message().await {}
    };
    ended.run_until_cancelled(finish).await;
    Ok(())
}

async fn serve(monitor: &Monitor, request: &SessionRequest, io: SessionIo) -> Result<i32, String> {
    let mut running = monitor.running().into_iter();
    let container = running
        .find(|one| {
            one.tag.key.container == request.container
                && one.tag.key.task.to_string() == request.task_id
        })
        .ok_or("the container is not running")?;
    let Ok(port @ 1..) = u16::try_from(request.port) else {
        let as_user = request.as_user.as_ref();
        let command = as_user.map_or(&request.command, |it| &it.command);
        let user = as_user.map(|it| it.user.as_str());
        return monitor
            .access
            .exec(&container, command.clone(), user, request.terminal, io)
            .await;
    };
    let stream = timeout(CONNECT_WAIT, monitor.access.connect(&container, port))
        .await
        .map_err(|_| format!("port {port} of the container does not answer"))??;
    let _ = stream.set_nodelay(true);
    let ((reader, writer), never) = (stream.into_split(), CancellationToken::new());
    tokio::select! {
        () = io.output.copy_from(reader, Body::Stdout, &never) => {}
        () = io.input.copy_to(writer, false, |_| async {}) => {}
        () = io.output.closed() => {}
    }
    Ok(0)
}
