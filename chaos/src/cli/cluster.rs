//! `quorate-chaos cluster`: manages a local cluster that keeps running between commands. The cluster is identified by its directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate_chaos::cluster::{
    CLIENTS, Cluster, ClusterError, ClusterOptions, Lifetime, Machines, Member, Role, Runtime,
};

use super::Failure;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Directory for the cluster's data, logs and state [default: quorate-chaos in the system's temporary directory]
    #[arg(long, global = true, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Start a cluster and wait until it is ready.
    Up(Up),
    /// List the nodes and agents with their state, PID and addresses.
    Ls,
    /// Print the variables that point AWS tools at the cluster, for `eval`.
    Env,
    /// Run a command inside the cluster's network, with the AWS environment variables set.
    Exec(Exec),
    /// Kill members immediately (SIGKILL).
    Kill(Targets),
    /// Freeze members (SIGSTOP); their connections stay open.
    Pause(Targets),
    /// Resume paused members (SIGCONT).
    Resume(Targets),
    /// Stop members gracefully (SIGTERM) and wait until they exit.
    Stop(Targets),
    /// Kill members if they are running, then start them again with their existing data.
    Restart(Targets),
    /// Kill all members and tasks, and remove the cluster's directory.
    Down,
}

#[derive(Debug, Args)]
struct Up {
    /// Number of control plane nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Number of agents
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=50))]
    agents: u8,
    /// Container runtime for the agents
    #[arg(long, value_enum, default_value_t = RuntimeName::Process)]
    runtime: RuntimeName,
    /// Seconds without contact after which an instance's tasks are considered lost
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    lost_after: u64,
    /// Run all members on this host's loopback interface instead of in separate network namespaces (always the case without root)
    #[arg(long)]
    loopback: bool,
    /// Number of availability zones to spread the members over
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    zones: u8,
    /// Give each node its own disk, which disk faults and power cuts need
    #[arg(long, conflicts_with = "loopback")]
    disks: bool,
    /// Give each node its own wall clock, which clock faults need
    #[arg(long, conflicts_with = "loopback")]
    clocks: bool,
    /// Path to the quorate binary [default: quorate in the same directory as this tool]
    #[arg(long, env = "QUORATE_BIN", value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Seconds to wait for the cluster to become ready
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    wait: u64,
}

#[derive(Debug, Args)]
struct Exec {
    /// Run the command on this member's machine [default: the test clients' machine]
    #[arg(long, value_name = "MEMBER")]
    on: Option<String>,
    /// Command to run, with its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    words: Vec<String>,
}

/// The size of each node's own disk.
const DISK_MIB: u64 = 256;

#[derive(Debug, Args)]
struct Targets {
    /// Member names (such as n1 or a2), or one of: leader, followers, nodes, agents, all
    #[arg(required = true, value_name = "MEMBER")]
    members: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RuntimeName {
    Docker,
    Process,
}

pub(super) fn run(arguments: Arguments) -> Result<(), Failure> {
    let directory = arguments.dir.unwrap_or_else(super::default_directory);
    match arguments.action {
        Action::Up(up) => start(up, directory),
        Action::Ls => {
            list(&Cluster::open(&directory)?);
            Ok(())
        }
        Action::Env => {
            for (name, value) in Cluster::open(&directory)?.environment() {
                print_line!("export {name}={value}");
            }
            Ok(())
        }
        Action::Exec(exec) => execute(&Cluster::open(&directory)?, &exec),
        Action::Kill(targets) => each(&directory, &targets, "killed", Cluster::kill),
        Action::Pause(targets) => each(&directory, &targets, "paused", Cluster::pause),
        Action::Resume(targets) => each(&directory, &targets, "resumed", Cluster::resume),
        Action::Stop(targets) => each(&directory, &targets, "stopped", Cluster::stop),
        Action::Restart(targets) => each(&directory, &targets, "restarted", Cluster::restart),
        Action::Down => super::maintenance::take_down(&directory),
    }
}

fn start(up: Up, directory: PathBuf) -> Result<(), Failure> {
    let mut options = ClusterOptions::new(super::binary(up.binary)?, directory);
    options.nodes = usize::from(up.nodes);
    options.agents = usize::from(up.agents);
    options.lost_after = Duration::from_secs(up.lost_after);
    options.lifetime = Lifetime::Detached;
    options.runtime = match up.runtime {
        RuntimeName::Docker => Runtime::Docker,
        RuntimeName::Process => Runtime::Process,
    };
    let is_root = rustix::process::geteuid().is_root();
    if !is_root && (up.disks || up.clocks) {
        let what = "--disks and --clocks need root; run the command with sudo";
        return Err(Failure::Usage(what.to_owned()));
    }
    options.machines = (is_root && !up.loopback).then(|| Machines {
        zones: usize::from(up.zones),
        disk_mib: up.disks.then_some(DISK_MIB),
        clocks: up.clocks,
    });
    let mut cluster = Cluster::launch(&options)?;
    let to_open = cluster.directory().to_owned();
    let outcome = Cluster::open(&to_open).map_err(Failure::from).and_then(|paths| {
        super::block_on_in_cluster(&paths, async {
            tokio::select! {
                outcome = cluster.serving(Duration::from_secs(up.wait)) => outcome.map_err(Failure::from),
                _ = tokio::signal::ctrl_c() => Err(Failure::Interrupted("interrupted; the cluster was shut down".to_owned())),
            }
        })
    });
    if let Err(failure) = outcome {
        super::maintenance::take_down(&to_open)?;
        return Err(failure);
    }
    list(&cluster);
    if !cluster.machines().is_empty() {
        print_line!(
            "\nThese addresses are reachable only inside the cluster's network. For example, run: quorate-chaos cluster exec aws ecs list-clusters"
        );
    }
    Ok(())
}

/// Replaces this process with a command that runs on one of the cluster's machines. Returns only on failure.
fn execute(cluster: &Cluster, exec: &Exec) -> Result<(), Failure> {
    let mut command = match cluster.machine(exec.on.as_deref().unwrap_or(CLIENTS)) {
        Ok(machine) => machine.command(&exec.words[0]),
        Err(_) if cluster.machines().is_empty() => std::process::Command::new(&exec.words[0]),
        Err(error) => return Err(error.into()),
    };
    if let Some(path) = std::env::var_os("PATH") {
        command.env("PATH", path);
    }
    command.args(&exec.words[1..]).envs(cluster.environment());
    let error = std::os::unix::process::CommandExt::exec(&mut command);
    Err(Failure::Usage(format!("{}: {error}", exec.words[0])))
}

/// Applies `act` to each target in the order given, and prints the member's name followed by `done`.
fn each(
    directory: &Path,
    targets: &Targets,
    done: &str,
    mut act: impl FnMut(&mut Cluster, &str) -> Result<(), ClusterError>,
) -> Result<(), Failure> {
    let mut cluster = Cluster::open(directory)?;
    // Resolve all targets first, so that a wrong name leaves the cluster unchanged.
    let names = super::block_on_in_cluster(&cluster, async {
        let mut names = Vec::new();
        for target in &targets.members {
            names.extend(resolve(&cluster, target).await?);
        }
        Ok(names)
    })?;
    for name in names {
        act(&mut cluster, &name)?;
        print_line!("{name} {done}");
    }
    Ok(())
}

/// Expands a target such as `n1` or `followers` to member names.
async fn resolve(cluster: &Cluster, target: &str) -> Result<Vec<String>, Failure> {
    let of = |role: Option<Role>| -> Vec<String> {
        let members = cluster
            .members()
            .iter()
            .filter(|member| role.is_none_or(|role| member.role == role));
        members.map(|member| member.name.clone()).collect()
    };
    match target {
        "all" => Ok(of(None)),
        "nodes" => Ok(of(Some(Role::Node))),
        "agents" => Ok(of(Some(Role::Agent))),
        "leader" | "followers" => {
            let no_leader = || {
                Failure::NotServing(
                    "no node reports a leader; check the nodes with `quorate-chaos cluster ls`"
                        .to_owned(),
                )
            };
            let leader = cluster.leader().await.ok_or_else(no_leader)?;
            let wants_leader = target == "leader";
            Ok(of(Some(Role::Node))
                .into_iter()
                .filter(|name| (*name == leader) == wants_leader)
                .collect())
        }
        name => Ok(vec![cluster.member(name)?.name.clone()]),
    }
}

fn list(cluster: &Cluster) {
    print_line!(
        "{:<8}{:<8}{:<10}{:<10}{:<18}{:<18}HEALTH",
        "MEMBER",
        "ROLE",
        "STATE",
        "PID",
        "API",
        "PEER"
    );
    for member in cluster.members() {
        let pid = member
            .process
            .filter(|process| process.is_alive())
            .map_or("-".to_owned(), |process| process.pid.to_string());
        let [api, peer, health] = match &member.addresses {
            Some(at) => [at.api.as_str(), &at.peer, &at.health],
            None => ["-"; 3],
        };
        print_line!(
            "{:<8}{:<8}{:<10}{pid:<10}{api:<18}{peer:<18}{health}",
            member.name,
            role(member),
            member.condition()
        );
    }
}

fn role(member: &Member) -> &'static str {
    match member.role {
        Role::Node => "node",
        Role::Agent => "agent",
    }
}
