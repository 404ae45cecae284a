//! Sends a test's requests: HTTP GET requests to a URL, or runs of the user's command.

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::{Stream, StreamExt as _, stream};
use http::header::{CONNECTION, HOST, USER_AGENT};
use http::{Request, Uri};
use quorate_client::{Client, ClientConfig, ClientError};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::subject::Subject;
use super::verdict::Sample;
use super::{SPAN_MAX, span, url};
use crate::failure::{Exit, Failure};

/// The most requests in flight. It stays below the usual limit of 1,024 file descriptors.
const IN_FLIGHT_MAX: usize = 500;

#[derive(Args, Debug)]
pub(super) struct ProbeArgs {
    /// The URL to request. A status of 400 or higher is a failure [default: the service's URL at its load balancer]
    #[arg(long, value_parser = parse_url, conflicts_with = "command")]
    url: Option<Uri>,
    /// The path to request at the service's load balancer
    #[arg(long, conflicts_with_all = ["url", "command"])]
    path: Option<String>,
    /// Requests per second [default: 10, or 2 for a command]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    rate: Option<u32>,
    /// A request that takes longer is a failure
    #[arg(long, value_name = "SPAN", default_value = "2s", value_parser = span)]
    request_timeout: Duration,
    /// A command to run on this machine as each request. An exit code other than 0 is a failure
    #[arg(last = true)]
    command: Vec<String>,
}

fn parse_url(text: &str) -> Result<Uri, String> {
    let is_usable = |url: &Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.authority().is_some_and(|it| !it.as_str().contains('@'))
    };
    text.parse().ok().filter(is_usable).ok_or_else(|| {
        "expected a URL such as https://example.com/path, without a user name".to_owned()
    })
}

pub(super) struct Probe {
    method: Method,
    /// Names the probe without a query or arguments, which may hold secrets.
    pub(super) label: String,
    pub(super) rate: u32,
    pub(super) timeout: Duration,
}

enum Method {
    Get {
        client: Client,
        host: String,
        path: String,
    },
    Run {
        program: String,
        arguments: Vec<String>,
    },
}

impl Probe {
    pub(super) async fn new(
        args: &ProbeArgs,
        client: &Client,
        subject: &Subject,
    ) -> Result<Self, Failure> {
        if let [program, arguments @ ..] = &args.command[..] {
            return Ok(Self {
                method: Method::Run {
                    program: program.clone(),
                    arguments: arguments.to_vec(),
                },
                label: format!("the command {program:.200}"),
                rate: args.rate.unwrap_or(2),
                timeout: args.request_timeout,
            });
        }
        if let Some(url) = &args.url {
            return Self::of_url(args, url, None);
        }
        let (origin, path) = url::find(client, subject).await?.ok_or_else(|| {
            Failure::new(
                Exit::Usage,
                format!(
                    "cannot find a load balancer URL for the service {}",
                    subject.name
                ),
            )
            .next("expose the service with `quorate service expose`, give a URL with --url, or give a command after --")
        })?;
        let path = args.path.as_ref().unwrap_or(&path).trim_start_matches('/');
        let url = parse_url(&format!("{origin}/{path}"))
            .map_err(|_| Failure::new(Exit::Usage, format!("/{path} is not a valid path")))?;
        let address = url::ingress_address(client, subject, &origin).await;
        Self::of_url(args, &url, address.as_deref())
    }

    /// A probe that connects to `address`, or else to the URL's host.
    fn of_url(args: &ProbeArgs, url: &Uri, address: Option<&str>) -> Result<Self, Failure> {
        let scheme = url.scheme_str().unwrap_or_default();
        let name = url.host().unwrap_or_default();
        let port = url
            .port_u16()
            .map(|it| format!(":{it}"))
            .unwrap_or_default();
        // Some resolvers do not know the names below `localhost`, which `quorate dev` uses.
        let loopback = (scheme == "http" && name.ends_with(".localhost")).then_some("127.0.0.1");
        let config = ClientConfig {
            endpoints: vec![format!(
                "{scheme}://{}{port}",
                address.or(loopback).unwrap_or(name)
            )],
            region: String::new(),
            access_key_id: String::new(),
            secret_access_key: String::new(),
            session_token: None,
            timeout: args.request_timeout,
        };
        let client = Client::with_ca_bundle(config, None)
            .map_err(|error| Failure::new(Exit::Usage, "cannot use the URL").because(error))?;
        let query = url.query().map(|it| format!("?{it}")).unwrap_or_default();
        Ok(Self {
            method: Method::Get {
                client,
                host: format!("{name}{port}"),
                path: format!("{}{query}", url.path()),
            },
            label: format!("GET {scheme}://{name}{port}{:.200}", url.path()),
            rate: args.rate.unwrap_or(10),
            timeout: args.request_timeout,
        })
    }

    /// Sends one request, and returns its latency or why it failed.
    pub(super) async fn send(&self) -> Result<Duration, String> {
        let began = Instant::now();
        let outcome = match &self.method {
            Method::Get { client, host, path } => {
                timeout(self.timeout, get(client, host, path)).await
            }
            Method::Run { program, arguments } => {
                timeout(self.timeout, run(program, arguments)).await
            }
        };
        outcome.map_err(|_| format!("no answer within {:?}", self.timeout))??;
        Ok(began.elapsed())
    }

    /// Sends requests at a fixed rate without waiting for responses, and yields the outcomes in the order of sending.
    pub(super) fn samples(&self, began: Instant) -> impl Stream<Item = Sample> {
        let mut ticks = interval(Duration::from_secs(1) / self.rate);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        stream::poll_fn(move |cx| ticks.poll_tick(cx).map(Some))
            .map(move |_| async move {
                Sample {
                    sent: began.elapsed(),
                    outcome: self.send().await,
                }
            })
            .buffered(IN_FLIGHT_MAX)
    }

    /// The error for a request that fails before any fault.
    pub(super) fn refusal(&self, why: &str) -> Failure {
        Failure::new(
            Exit::Failed,
            format!(
                "nothing was injected, because {} already fails: {why}",
                self.label
            ),
        )
        .next("choose a request that succeeds, with --path, --url or a command after --")
    }
}

/// Uses a new connection for each request, so that a network balancer spreads the requests over the tasks.
async fn get(client: &Client, host: &str, path: &str) -> Result<(), String> {
    let request = Request::get(path)
        .header(HOST, host)
        .header(CONNECTION, "close")
        .header(USER_AGENT, "quorate-chaos-test");
    let request = request
        .body(Bytes::new())
        .map_err(|error| error.to_string())?;
    match client.send_unsigned(request, SPAN_MAX).await {
        Ok(response) if response.status().as_u16() < 400 => Ok(()),
        Ok(response) => Err(format!("status {}", response.status())),
        Err(ClientError::Unreachable { tried, source }) => Err(Failure::new(Exit::Failed, tried)
            .because(source)
            .to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// A command in its own process group, which is killed if the command is abandoned.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // A child that has been waited for has no id, so the id cannot belong to another process.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id as i32)) {
            let _already_gone = kill_process_group(leader, Signal::KILL);
        }
    }
}

async fn run(program: &str, arguments: &[String]) -> Result<(), String> {
    let child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn();
    let mut group = ProcessGroup(child.map_err(|error| format!("cannot start it: {error}"))?);
    let status = group.0.wait().await.map_err(|error| error.to_string())?;
    if status.success() {
        Ok(())
    } else {
        Err(status.to_string())
    }
}
