//! `quorate dev`: runs a cluster on this machine, with nodes and agents as child processes and a sample application. It cleans up on exit.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_agent::RuntimeChoice;
use quorate_client::Client;
use quorate_server::Keychain;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::dev::child::{ProcessGroup, RunningMember};
use crate::dev::layout::{KEY_FILE, Layout};
use crate::dev::report::Report;
use crate::dev::runtime::{self, Chosen};
use crate::dev::{cluster, defaults, key, sample};
use crate::failure::{Exit, Failure};
use crate::render::print;
use crate::signals::ShutdownSignals;

/// The startup timeout. An election takes about a second, and longer in a debug build on a busy machine.
const READY_LIMIT: Duration = Duration::from_secs(60);

/// The timeout for stopping all tasks. They stop in parallel, so it only has to exceed one task's stop timeout.
const TASKS_LIMIT: Duration = Duration::from_secs(45);

/// The arguments of `quorate dev`.
#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = defaults::NODES, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Number of agents
    #[arg(long, value_name = "N", default_value_t = defaults::AGENTS, value_parser = clap::value_parser!(u16).range(0..=20))]
    agents: u16,
    /// Container runtime: docker, process or auto. auto chooses Docker. Without Docker, auto runs only the sample application, as a process
    #[arg(long, default_value = "auto")]
    runtime: RuntimeChoice,
    /// API port of the first node. Each node uses three consecutive ports, and the next node's ports start 10 higher
    #[arg(long, value_name = "PORT", default_value_t = defaults::BASE_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    base_port: u16,
    /// Directory for data and logs, which is kept on exit [default: a temporary directory that is removed on exit]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// How long a service's task must run before it counts as healthy, if it has no health check [default: 40s]
    #[arg(long, value_name = "SPAN")]
    healthy_after: Option<quorate_resources::span::Span>,
    /// Whether tasks get addresses, security groups and DNS. If you run as root and use Docker, `auto` adds network links and firewall rules to
    /// this machine, and removes them on exit
    #[arg(long, value_name = "WHEN", default_value = "auto", value_parser = ["auto", "required", "off"])]
    task_network: String,
    /// Do not run the sample application
    #[arg(long)]
    empty: bool,
}

/// Runs the cluster until a shutdown signal, and stops it in order.
pub(crate) async fn run(args: DevArgs) -> Result<(), Failure> {
    let mut signals = ShutdownSignals::new()
        .map_err(|error| Failure::new(Exit::Failed, "cannot watch for signals").because(error))?;
    let home = DataDirectory::open(args.data_dir.as_deref())?;
    let program = std::env::current_exe().map_err(|error| {
        Failure::new(Exit::Failed, "cannot find this executable").because(error)
    })?;
    let secret = key::read_or_create()?;
    let layout_with = |runtime| {
        Layout::new(
            &home.path,
            args.base_port,
            args.nodes,
            args.agents,
            runtime,
            &secret,
        )
    };
    // Check the ports first, because choosing the runtime may build the sample's image.
    layout_with("process")?.check_ports()?;
    let chosen = runtime::choose(args.runtime, &program, !args.empty).await?;
    let mut layout = layout_with(chosen.name())?;
    forward_flags(&args, &mut layout);
    Keychain::load_or_make(&home.path.join(KEY_FILE)).map_err(|error| {
        Failure::new(Exit::DataDir, "cannot create the key file").because(error)
    })?;
    let client = cluster::client(&layout)?;

    print(&format!(
        "starting {} and {}\n",
        counted(args.nodes, "node"),
        counted(args.agents, "agent")
    ))?;
    let mut nodes = ProcessGroup::start(
        &program,
        layout.nodes.iter().map(|node| node.member.clone()),
    );
    let token = tokio::select! {
        token = timeout(READY_LIMIT, cluster::agent_token(&client, &layout)) => token.map_err(|_| not_ready(&home.described())).flatten().map(Some),
        failure = nodes.wait_for_failure() => Err(failure),
        () = signals.next() => Ok(None),
    };
    let Ok(Some(token)) = token else {
        nodes.end().await;
        return home.close(token.is_ok()).and(token.map(drop));
    };
    for agent in &mut layout.agents {
        agent
            .variables
            .push(("QUORATE_AGENT_JOIN".to_owned(), token.clone()));
    }
    let mut agents = ProcessGroup::start(&program, layout.agents.iter().cloned());
    let running = RunningCluster {
        args: &args,
        layout: &layout,
        client: &client,
        nodes: nodes.members(),
        agents: agents.members(),
        chosen: &chosen,
        data: home.described(),
        program: called_as(&program),
    };
    let result = tokio::select! {
        failure = running.serve() => Err(failure),
        failure = nodes.wait_for_failure() => Err(failure),
        failure = agents.wait_for_failure() => Err(failure),
        () = signals.next() => Ok(()),
    };
    let ended = end(&client, &layout, &chosen, nodes, agents, &mut signals).await;
    home.close(result.is_ok())?;
    result.and(ended)
}

/// Passes `--healthy-after` on to the nodes, and the choices about the network and the runtime to the agents.
fn forward_flags(args: &DevArgs, layout: &mut Layout) {
    if let Some(span) = args.healthy_after {
        for node in &mut layout.nodes {
            node.member
                .arguments
                .push(format!("--healthy-after={span}"));
        }
    }
    for agent in &mut layout.agents {
        agent
            .arguments
            .push(format!("--task-network={}", args.task_network));
        // Everything is on loopback, so an awsvpc task may run without the task network.
        agent.arguments.push("--unfiltered-awsvpc".to_owned());
        if args.runtime != RuntimeChoice::Process {
            agent.arguments.push("--only-sample".to_owned());
        }
    }
}

fn not_ready(data: &str) -> Failure {
    Failure::new(
        Exit::WaitTimedOut,
        format!("the cluster is not ready after {READY_LIMIT:?}"),
    )
    .next(format!("look at the logs in {data}"))
}

/// The running cluster.
struct RunningCluster<'a> {
    args: &'a DevArgs,
    layout: &'a Layout,
    client: &'a Client,
    nodes: Vec<RunningMember>,
    agents: Vec<RunningMember>,
    chosen: &'a Chosen,
    data: String,
    program: String,
}

impl RunningCluster<'_> {
    /// Waits until the cluster is ready, prints its addresses, and runs the sample. Returns only on failure.
    async fn serve(&self) -> Failure {
        match self.present().await {
            Ok(()) => std::future::pending().await,
            Err(failure) => failure,
        }
    }

    async fn present(&self) -> Result<(), Failure> {
        let ready = timeout(READY_LIMIT, cluster::until_ready(self.client, self.layout)).await;
        let members = ready.map_err(|_| not_ready(&self.data))??;
        let report = Report {
            layout: self.layout,
            nodes: &self.nodes,
            agents: &self.agents,
            members: &members,
            network: &cluster::describe_network(self.client).await?,
            chosen: self.chosen,
            data: &self.data,
            base_port: self.args.base_port,
            program: &self.program,
        };
        print(&report.render())?;
        let link = super::console::link(self.client).await?;
        print(&format!(
            "\nOpen the web console (`{} console` prints a new link):\n  {}\n",
            self.program, link.url
        ))?;
        if !self.args.empty && !self.layout.agents.is_empty() {
            print(&self.sample().await)?;
        }
        print("\nCtrl-C ends everything.\n")
    }

    /// Runs the sample and returns the text to print. A failure of the sample is not fatal.
    async fn sample(&self) -> String {
        match sample::run(self.client).await {
            Ok(tasks) => {
                let lines: String = tasks
                    .iter()
                    .flat_map(sample::urls)
                    .map(|url| format!("  curl {url}\n"))
                    .collect();
                let balanced = match sample::expose(
                    self.client,
                    &tasks,
                    self.args.base_port.saturating_add(defaults::SAMPLE_OFFSET),
                )
                .await
                {
                    Ok(url) => format!(
                        " through a load balancer, each in turn:\n  curl {url}\nand directly"
                    ),
                    Err(failure) => format!(" without a load balancer ({failure})"),
                };
                format!(
                    "\nThe sample ({} tasks of {}) answers{balanced}:\n{lines}",
                    tasks.len(),
                    sample::FAMILY
                )
            }
            Err(failure) => format!("\nThe sample does not run: {failure}\n"),
        }
    }
}

/// Stops the tasks, then the agents and their containers, then the nodes. A second signal only skips the wait for the tasks.
async fn end(
    client: &Client,
    layout: &Layout,
    chosen: &Chosen,
    mut nodes: ProcessGroup,
    mut agents: ProcessGroup,
    signals: &mut ShutdownSignals,
) -> Result<(), Failure> {
    print("\nending: tasks, ")?;
    let stopped = tokio::select! {
        stopped = timeout(TASKS_LIMIT, cluster::stop_tasks(client)) => matches!(stopped, Ok(Ok(_))),
        () = signals.next() => false,
    };
    print(if stopped {
        "agents, "
    } else {
        "(not all stopped by themselves) agents, "
    })?;
    agents.end().await;
    let cleared = runtime::clear(chosen, layout).await;
    print("nodes\n")?;
    nodes.end().await;
    cleared
}

/// The directory for data and logs, locked against a second `quorate dev`.
struct DataDirectory {
    path: PathBuf,
    temporary: Option<TempDir>,
    /// The lock is held until exit. The kernel releases it if the process is killed.
    _lock: File,
}

impl DataDirectory {
    fn open(given: Option<&Path>) -> Result<Self, Failure> {
        let failed = |what: String| {
            move |error: std::io::Error| {
                Failure::new(Exit::DataDir, what)
                    .because(error)
                    .next("choose a directory of your own with --data-dir")
            }
        };
        let temporary = match given {
            Some(_) => None,
            None => Some(
                tempfile::Builder::new()
                    .prefix("quorate-dev-")
                    .tempdir()
                    .map_err(failed("cannot create a temporary directory".to_owned()))?,
            ),
        };
        let path = temporary
            .as_ref()
            .map(TempDir::path)
            .or(given)
            .expect("one of the two is there")
            .to_owned();
        let shown = path.display();
        std::fs::create_dir_all(&path)
            .map_err(failed(format!("cannot create the directory {shown}")))?;
        // Absolute, because containers are started in directories of their own.
        let path = std::fs::canonicalize(&path)
            .map_err(failed(format!("cannot resolve the directory {shown}")))?;
        let lock = File::create(path.join("dev.lock"))
            .map_err(failed(format!("cannot write to {shown}")))?;
        lock.try_lock().map_err(|_| {
            Failure::new(
                Exit::DataDir,
                format!("another `quorate dev` uses {}", path.display()),
            )
            .next("stop the other `quorate dev`, or choose another --data-dir")
        })?;
        Ok(Self {
            path,
            temporary,
            _lock: lock,
        })
    }

    fn described(&self) -> String {
        let retention = if self.temporary.is_some() {
            "removed at the end"
        } else {
            "kept"
        };
        format!("{} ({retention})", self.path.display())
    }

    /// Removes a temporary directory, unless its logs are still wanted to see what went wrong.
    fn close(self, has_succeeded: bool) -> Result<(), Failure> {
        match self.temporary {
            Some(directory) if has_succeeded => directory.close().map_err(|error| {
                Failure::new(Exit::Failed, "cannot remove the data").because(error)
            }),
            Some(directory) => print(&format!(
                "data and logs are kept in {}\n",
                directory.keep().display()
            )),
            None => Ok(()),
        }
    }
}

fn counted(count: u16, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

/// The command to show in hints: `quorate` if PATH finds this executable, or else its path, relative to the working directory if possible.
fn called_as(program: &Path) -> String {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&directories)
        .map(|directory| directory.join("quorate"))
        .find(|path| path.is_file());
    if found.and_then(|path| path.canonicalize().ok()).as_deref() == Some(program) {
        return "quorate".to_owned();
    }
    let here = std::env::current_dir().unwrap_or_default();
    match program.strip_prefix(here) {
        Ok(below) if below.components().count() == 1 => format!("./{}", below.display()),
        Ok(below) => below.display().to_string(),
        Err(_elsewhere) => program.display().to_string(),
    }
}
