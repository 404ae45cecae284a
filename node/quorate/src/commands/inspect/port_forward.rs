//! `quorate port-forward`: listens on local ports, and opens a session to a container's port for each connection.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use clap::Args;
use quorate_client::{Client, SessionEvent};
use quorate_operations::{admin, ecs};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::logs::warn;
use crate::failure::{Exit, Failure};
use crate::render::{print, short};
use crate::response::Requests;
use crate::target::TargetArgs;

const READ_BYTES: usize = 32 << 10;

#[derive(Args, Debug)]
pub(crate) struct PortForwardArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// TCP ports to forward. 8080:80 forwards local port 8080 to container port 80, 80 uses the same port on both sides, and :80
    /// picks a free local port
    #[arg(required = true, value_name = "[LOCAL:]REMOTE", value_parser = ports)]
    ports: Vec<(u16, u16)>,
    /// The local address to listen on
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST.into())]
    address: IpAddr,
}

fn ports(text: &str) -> Result<(u16, u16), String> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() {
        Some(0)
    } else {
        local.parse().ok()
    };
    local
        .zip(remote.parse().ok().filter(|port| *port > 0))
        .ok_or_else(|| "expected a port such as 5432, or a pair such as 8080:80".to_owned())
}

struct Forwarder {
    args: PortForwardArgs,
    client: Client,
    /// The ARN of the task that connections go to.
    task: Mutex<String>,
}

pub(crate) async fn run(args: PortForwardArgs, client: Client) -> Result<(), Failure> {
    let task = args.target.running_task(&client).await?.task_arn;
    let (forwarder, mut listeners) = (
        Arc::new(Forwarder {
            args,
            client,
            task: Mutex::new(task.clone()),
        }),
        JoinSet::new(),
    );
    for &(local, remote) in &forwarder.args.ports {
        // Request a session now, so that a missing permission is reported before the first connection.
        forwarder.token(&task, remote).await?;
        let listener = TcpListener::bind((forwarder.args.address, local))
            .await
            .map_err(|error| {
                let exit = if error.kind() == std::io::ErrorKind::AddrInUse {
                    Exit::PortTaken
                } else {
                    Exit::Failed
                };
                Failure::new(exit, format!("cannot listen on port {local}")).because(error)
            })?;
        print(&format!(
            "forwarding {} to port {remote} of task {}\n",
            listener.local_addr()?,
            short(&task)
        ))?;
        listeners.spawn(Arc::clone(&forwarder).accept(listener, remote));
    }
    listeners
        .join_next()
        .await
        .and_then(Result::ok)
        .unwrap_or(Ok(()))
}

impl Forwarder {
    async fn accept(self: Arc<Self>, listener: TcpListener, port: u16) -> Result<(), Failure> {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let (stream, _) = accepted?;
                    let this = Arc::clone(&self);
                    connections.spawn(async move { Box::pin(this.forward(stream, port)).await });
                }
                Some(ended) = connections.join_next() => {
                    let Ok(Err(failure)) = ended else { continue };
                    if failure.code == Exit::NotAuthorised as u8 {
                        return Err(failure);
                    }
                    format!("a connection to port {port} failed: {failure}").lines().for_each(warn);
                }
            }
        }
    }

    async fn token(&self, task: &str, port: u16) -> Result<ecs::ExecuteCommandResponse, Failure> {
        let target = &self.args.target;
        Ok(self
            .client
            .request(&admin::ForwardPort {
                cluster: Some(target.cluster.clone()),
                task: task.to_owned(),
                container: target.container.clone(),
                port,
            })
            .await?)
    }

    /// Forwards one connection. If a service's task has stopped, another task of the service is used.
    async fn forward(&self, stream: TcpStream, port: u16) -> Result<(), Failure> {
        let known = self.task.lock().await.clone();
        let response = match self.token(&known, port).await {
            Ok(response) => response,
            Err(_) => {
                let task = self.args.target.running_task(&self.client).await?.task_arn;
                self.task.lock().await.clone_from(&task);
                self.token(&task, port).await?
            }
        };
        let (mut input, mut output) = self
            .client
            .open_session(&response.session.json, None)
            .await?;
        stream.set_nodelay(true)?;
        let (mut reader, mut writer) = stream.into_split();
        let inward = async {
            let mut buffer = vec![0; READ_BYTES];
            while let Ok(count @ 1..) = reader.read(&mut buffer).await
                && input.write(&buffer[..count]).await.is_ok()
            {}
            let _ = input.end().await;
            std::future::pending().await
        };
        let outward = async {
            loop {
                match output.next().await? {
                    SessionEvent::Stdout(bytes) if writer.write_all(&bytes).await.is_ok() => {}
                    SessionEvent::Stdout(_) | SessionEvent::Exit(_) => return Ok(()),
                    SessionEvent::Stderr(_) => {}
                }
            }
        };
        tokio::select! {
            ended = outward => ended,
            never = inward => never,
        }
    }
}
