//! Access to containers for logs, metrics, exec and port forwarding. Dispatches to the Docker or the process runtime.

use std::path::PathBuf;

use bytes::Bytes;
use futures::stream::BoxStream;
use quorate_proto::monitoring::TerminalSize;
use tokio::net::TcpStream;

use super::ContainerTag;
pub(crate) use super::docker::access::DockerAccess;
pub(crate) use super::process::access::ProcessAccess;
use super::session_io::SessionIo;

/// A container that has been started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    pub(crate) tag: ContainerTag,
    pub(crate) runtime_id: String,
    /// `None` while it runs.
    pub(crate) exited_at_ms: Option<i64>,
}

/// Where a container's output can be read.
pub(crate) enum LogSource {
    /// Docker's `json-file`, rotated through this many files.
    JsonFile(PathBuf, u32),
    /// Docker's `local` log driver, rotated through this many files.
    Local(PathBuf, u32),
    /// Standard output and standard error as they were written, each rotated through this many files.
    Plain([PathBuf; 2], u32),
    /// The output is available only from the engine's API, through [`ContainerAccess::follow`].
    Engine,
}

/// A piece of output from the engine.
pub(crate) struct Piece {
    pub(crate) time_ns: i64,
    pub(crate) is_stderr: bool,
    pub(crate) text: Bytes,
}

/// A container's output stream, which ends when the container exits. Errors are transient.
pub(crate) type Pieces = BoxStream<'static, Result<Piece, String>>;

/// A container's totals since its start, and its memory now.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counters {
    pub(crate) cpu_ns: u64,
    pub(crate) memory_bytes: u64,
    /// Bytes received and sent; 0 on the host's network.
    pub(crate) network: [u64; 2],
    /// All containers of the task show the same network totals.
    pub(crate) shares_network: bool,
}

/// A handle to the containers of either runtime. Its errors are messages for the user.
#[derive(Clone)]
pub(crate) enum ContainerAccess {
    Docker(DockerAccess),
    Process(ProcessAccess),
}

impl ContainerAccess {
    pub(crate) async fn log_source(&self, runtime_id: &str) -> Result<LogSource, String> {
        match self {
            Self::Docker(docker) => docker.log_source(runtime_id).await,
            Self::Process(process) => Ok(process.log_source(runtime_id)),
        }
    }

    pub(crate) fn follow(&self, runtime_id: &str, since_s: i64) -> Pieces {
        match self {
            Self::Docker(docker) => docker.follow(runtime_id, since_s),
            Self::Process(_) => Box::pin(futures::stream::empty()),
        }
    }

    /// The counters of each container, where they can be read.
    pub(crate) async fn counters(
        &self,
        containers: &[Container],
    ) -> Vec<Option<(Counters, tokio::time::Instant)>> {
        match self {
            Self::Docker(docker) => docker.counters(containers).await,
            Self::Process(process) => process.counters(containers).await,
        }
    }

    /// Runs a command, and returns its exit code. If the client leaves first, the command gets SIGHUP.
    pub(crate) async fn exec(
        &self,
        container: &Container,
        command: Vec<String>,
        user: Option<&str>,
        terminal: Option<TerminalSize>,
        io: SessionIo,
    ) -> Result<i32, String> {
        match self {
            Self::Docker(docker) => {
                Box::pin(docker.exec(&container.runtime_id, command, user, terminal, io)).await
            }
            Self::Process(_) if user.is_some() => {
                Err("the process runtime cannot run a command as another user".to_owned())
            }
            Self::Process(process) => {
                Box::pin(process.exec(&container.runtime_id, &command, terminal, io)).await
            }
        }
    }

    /// Connects to a port as the container itself would, on its loopback address.
    pub(crate) async fn connect(
        &self,
        container: &Container,
        port: u16,
    ) -> Result<TcpStream, String> {
        let connected = match self {
            Self::Docker(docker) => Box::pin(docker.connect(container, port)).await,
            Self::Process(_) => {
                TcpStream::connect(("127.0.0.1", container.host_port(port).unwrap_or(port))).await
            }
        };
        connected
            .map_err(|error| format!("cannot connect to port {port} of the container: {error}"))
    }
}

impl Container {
    pub(super) fn host_port(&self, port: u16) -> Option<u16> {
        self.tag
            .ports
            .iter()
            .find(|one| one.container == port && one.protocol == super::Protocol::Tcp)
            .map(|one| one.host)
    }
}
