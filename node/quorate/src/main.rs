//! The `quorate` binary. It runs a node (a Raft member of the control plane), an agent (which runs tasks on a machine), a
//! development cluster, and the operator commands that call the API.
//!
//! Start with `Command` below. Each command is implemented in `commands/`, gets its client from `access`, prints through
//! `render`, and returns errors as a `failure::Failure`. Doc comments on clap types are the `--help` texts.

mod access;
mod commands;
mod dev;
mod escape;
mod failure;
mod help;
mod home_cluster;
mod id_prefix;
mod input_file;
mod known_nodes;
mod logging;
mod outline;
#[cfg(test)]
mod reference;
mod render;
mod response;
mod sample_app;
mod saved_login;
mod settings;
mod signals;
mod supervisor;
mod target;
mod unit;

use std::io::Write as _;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_proto::build_info;
use quorate_raft::Threads;
use tokio::runtime::{Builder, Runtime};

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::signals::die_with;
use commands::daemons::{agent, server};
use commands::identity::{env, key, security};
use commands::inspect::{diff, events, plan, why};
use commands::machines::setup::Joining;
use commands::machines::{cluster, instance, network, setup, token};
use commands::nodes::{backup, node, recover, upgrade};
use commands::start::status;
use commands::workloads::{deploy, secret, service, task, volume};

/// A node allocates many small objects on several threads, and the system allocator spends a sixth of the node's time on them.
/// jemalloc also returns free memory to the system, so that a node under load does not grow.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A highly available control plane with the Amazon ECS API, for your own machines.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = &*build_info::version().leak(), arg_required_else_help = true, after_help = help::EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a development cluster with a sample application on this machine
    Dev(commands::start::dev::DevArgs),
    /// Print the variables that point AWS tools at `quorate dev`: eval "$(quorate env)"
    Env(env::EnvArgs),
    /// Create a new cluster, with this machine as its first node. Prints the commands with which other machines join. The cluster
    /// gets its own certificate authority, and the node listens on all addresses by default
    Init(Box<setup::InitArgs>),
    /// Join this machine to a cluster as a node or an agent. The token determines the cluster and the role
    Join(setup::JoinArgs),
    /// Take this machine out of its cluster, and erase its keys and its state. Asks before it deletes a volume
    Leave {
        #[command(flatten)]
        args: commands::machines::leave::LeaveArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Create, list and revoke the tokens with which machines join
    Token {
        #[command(subcommand)]
        command: token::TokenCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Search the audit logs of all nodes
    Audit {
        #[command(flatten)]
        args: commands::identity::audit::AuditArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Send alerts by webhook or e-mail when something needs attention
    Alerts {
        #[command(subcommand)]
        command: commands::inspect::alerts::AlertsCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check whether a Terraform stack or a task definition works on Quorate. Exits with 1 if anything would fail
    Check(commands::workloads::check::CheckArgs),
    /// List and change the limits on what can be stored
    Quota {
        #[command(subcommand)]
        command: commands::nodes::quota::QuotaCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show or rotate the cluster's certificate authority
    Ca {
        #[command(subcommand)]
        command: security::CaCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Rotate the key file, which encrypts secrets and access keys
    KeyFile {
        #[command(subcommand)]
        command: security::KeyFileCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Require HTTPS for the API and join tokens for agents. Without --confirm, only shows who would be locked out
    Secure {
        #[command(flatten)]
        args: security::SecureArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show current problems, and list the nodes and ECS clusters
    Status {
        /// Exit with 1 if anything needs attention
        #[arg(long)]
        check: bool,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Print a link that signs in to the web console with this access key. It works once, within 15 minutes
    Console {
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run, list, describe and stop tasks
    Task {
        #[command(subcommand)]
        command: task::TaskCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Create, change, list, describe and delete services
    Service {
        #[command(subcommand)]
        command: service::ServiceCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Start tasks at set times, and show the runs of schedules and rules
    Schedule {
        #[command(subcommand)]
        command: commands::workloads::schedule::ScheduleCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Deploy an image or a task definition to a service, and wait for the result
    Deploy {
        #[command(flatten)]
        args: deploy::DeployArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run an image, or a directory with a Dockerfile, and print its URL. Run it again to deploy a change
    Launch {
        #[command(flatten)]
        args: commands::start::launch::LaunchArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    #[command(flatten)]
    Compose(commands::compose::ComposeCommand),
    /// Show the output of a Compose project, a service or a task
    Logs {
        #[command(flatten)]
        args: commands::inspect::logs::LogsArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run a command in a container, and exit with its code
    Exec {
        #[command(flatten)]
        args: commands::inspect::exec::ExecArgs,
        #[command(flatten)]
        access: access::Access,
    },
    /// Forward local ports to a container
    PortForward {
        #[command(flatten)]
        args: commands::inspect::port_forward::PortForwardArgs,
        #[command(flatten)]
        access: access::Access,
    },
    /// Show the CPU, memory and network use of services, tasks and instances
    Top {
        #[command(flatten)]
        args: commands::inspect::top::TopArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, create and delete clusters
    Cluster {
        #[command(subcommand)]
        command: cluster::ClusterCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, drain, patch and remove container instances (the machines that run tasks)
    Instance {
        #[command(subcommand)]
        command: instance::InstanceCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List the machines of each capacity provider that uses managed scaling
    Capacity {
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Explain where a task was placed, or where a service's next task would go
    Why {
        #[command(flatten)]
        args: why::WhyArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Preview a change without applying it. Shows which tasks would start and stop, and which would not fit
    #[command(after_help = plan::EXIT_CODES)]
    Plan {
        #[command(subcommand)]
        command: plan::PlanCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Test whether a service survives faults; list and stop experiments
    Chaos {
        #[command(subcommand)]
        command: commands::inspect::chaos::ChaosCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show or follow the events of tasks, instances, services and deployments
    Events {
        #[command(flatten)]
        args: events::EventsArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show what changed between two points in time, and who changed it
    Diff {
        #[command(flatten)]
        args: diff::DiffArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Create, list, disable and delete access keys for the API
    Key {
        #[command(subcommand)]
        command: key::KeyCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Push, list and delete images in the cluster's registry
    Image {
        #[command(subcommand)]
        command: commands::workloads::image::ImageCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Sign Docker in to the registry; show and configure the registry
    Registry {
        #[command(subcommand)]
        command: commands::machines::registry::RegistryCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List OpenID Connect providers, and configure single sign-on and the cluster's own issuer
    Oidc {
        #[command(subcommand)]
        command: commands::identity::oidc::OidcCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Sign in through the cluster's identity provider, in a browser
    Login {
        #[command(flatten)]
        args: commands::identity::login::LoginArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Delete the credentials that `quorate login` saved
    Logout(access::Access),
    /// Set, list and delete secrets (Secrets Manager)
    Secret {
        #[command(subcommand)]
        command: secret::SecretCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, back up, restore and move sticky volumes. A sticky volume keeps its data on one machine, and its tasks run on that machine
    Volume {
        #[command(subcommand)]
        command: volume::VolumeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check the task network, and list the addresses of tasks
    Network {
        #[command(subcommand)]
        command: network::NetworkCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, describe and configure load balancers
    Lb {
        #[command(subcommand)]
        command: commands::workloads::lb::LbCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Back up the cluster off-site or to a file, and restore it
    Backup {
        #[command(subcommand)]
        command: backup::BackupCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Recover from one surviving node after a majority is permanently lost. Without --confirm, only reports what would be kept and lost
    Recover(recover::RecoverArgs),
    /// List, add, replace and remove control plane nodes, or change the leader
    Node {
        #[command(subcommand)]
        command: node::NodeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Plan an upgrade of Quorate on the nodes and agents
    Upgrade {
        #[command(subcommand)]
        command: upgrade::UpgradeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check this machine for problems, and show how to fix them. Exits with 1 if a check fails
    Doctor(commands::nodes::doctor::DoctorArgs),
    /// Collect diagnostics for a bug report
    Debug {
        #[command(subcommand)]
        command: commands::nodes::debug::DebugCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Print the completion script for a shell
    Completion {
        /// The shell to print the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages into a directory
    #[command(hide = true)]
    Manual { directory: std::path::PathBuf },
    /// Run one node of the control plane
    Server(Box<server::ServerArgs>),
    /// Run an agent, which runs tasks on this machine
    Agent(Box<agent::AgentArgs>),
    /// Serve DNS and load balancers from the endpoint table in a directory. Agents start it
    #[command(name = quorate_agent::DATAPLANE_COMMAND, hide = true)]
    Dataplane {
        directory: std::path::PathBuf,
        #[arg(default_value = "1")]
        threads: std::num::NonZeroUsize,
    },
    /// Run a sample HTTP server that reports which task answered
    SampleApp(sample_app::SampleAppArgs),
}

fn main() -> ExitCode {
    // Shims are dispatched first, because every container has a shim, and a shim must stay small.
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next().as_ref().and_then(|first| first.to_str()) {
        Some(quorate_agent::PROCESS_SHIM) => return quorate_agent::shim_main(arguments),
        Some(quorate_agent::VOLUME_PAUSE) => return quorate_agent::pause_main(arguments),
        Some(quorate_agent::FAULT_HOLDER) => return quorate_agent::fault_main(arguments),
        _ => {}
    }
    build_info::COMMIT.get_or_init(|| env!("QUORATE_COMMIT"));
    let matches = help::grouped(Cli::command()).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match run(cli.command).map_err(|it| home_cluster::add_hint(it, &matches)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) if failure.is_silent() => ExitCode::from(failure.code),
        Err(failure) => {
            // Not `eprintln!`, which panics on a closed pipe.
            let _ = writeln!(
                std::io::stderr(),
                "quorate: {}",
                escape::lines(&failure.to_string())
            );
            ExitCode::from(failure.code)
        }
    }
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Server(args) => node_runtime(args.die_with)?.block_on(server::run(*args)),
        Command::Agent(args) => agent_runtime(args.die_with)?.block_on(agent::run(*args)),
        Command::Init(args) => node_runtime(args.server.die_with)?.block_on(setup::init(*args)),
        Command::Join(args) => match args.parse()? {
            Joining::Node(token, args) => {
                node_runtime(args.die_with)?.block_on(setup::join_as_node(token, *args))
            }
            Joining::Agent(token, args) => {
                agent_runtime(args.die_with)?.block_on(setup::join_as_agent(token, *args))
            }
        },
        Command::Dataplane { directory, threads } => {
            let mut builder = if threads.get() == 1 {
                Builder::new_current_thread()
            } else {
                Builder::new_multi_thread()
            };
            runtime(builder.worker_threads(threads.get()))?
                .block_on(agent::run_dataplane(&directory))
        }
        Command::Env(args) => env::run(&args),
        small => runtime(&mut Builder::new_current_thread())?.block_on(run_small(small)),
    }
}

/// Runs the commands that need only one thread. `dev` requires that: the kernel ties its children to the thread that starts them.
#[expect(
    clippy::too_many_lines,
    reason = "one flat match, with an arm for each command"
)]
async fn run_small(command: Command) -> Result<(), Failure> {
    match command {
        Command::Dev(args) => commands::start::dev::run(args).await,
        Command::Status { check, client_args } => status::run(&client_args, check).await,
        Command::Image {
            command,
            client_args,
        } => Box::pin(commands::workloads::image::run(command, &client_args)).await,
        Command::Registry {
            command,
            client_args,
        } => Box::pin(commands::machines::registry::run(command, &client_args)).await,
        Command::Oidc {
            command,
            client_args,
        } => Box::pin(commands::identity::oidc::run(command, &client_args)).await,
        Command::Login { args, client_args } => {
            commands::identity::login::run(&args, &client_args).await
        }
        Command::Leave { args, client_args } => {
            Box::pin(commands::machines::leave::run(&args, &client_args)).await
        }
        Command::Logout(access) => commands::identity::login::logout(&access).await,
        Command::Console { client_args } => commands::start::console::run(&client_args).await,
        Command::Task {
            command,
            client_args,
        } => task::run(command, &client_args).await,
        Command::Service {
            command,
            client_args,
        } => service::run(command, &client_args).await,
        Command::Deploy { args, client_args } => deploy::run(&args, &client_args).await,
        Command::Logs { args, client_args } => {
            commands::inspect::logs::run(&args, &client_args).await
        }
        Command::Exec { args, access } => {
            commands::inspect::exec::run(&args, &access.client()?).await
        }
        Command::PortForward { args, access } => {
            commands::inspect::port_forward::run(args, access.client()?).await
        }
        Command::Top { args, client_args } => {
            commands::inspect::top::run(&args, &client_args).await
        }
        Command::Cluster {
            command,
            client_args,
        } => cluster::run(command, &client_args).await,
        Command::Instance {
            command,
            client_args,
        } => instance::run(command, &client_args).await,
        Command::Key {
            command,
            client_args,
        } => key::run(command, &client_args).await,
        Command::Token {
            command,
            client_args,
        } => token::run(command, &client_args).await,
        Command::Audit { args, client_args } => {
            commands::identity::audit::run(args, &client_args).await
        }
        Command::Alerts {
            command,
            client_args,
        } => commands::inspect::alerts::run(command, &client_args).await,
        Command::Chaos {
            command,
            client_args,
        } => commands::inspect::chaos::run(command, &client_args).await,
        Command::Check(args) => commands::workloads::check::run(&args),
        Command::Quota {
            command,
            client_args,
        } => commands::nodes::quota::run(command, &client_args).await,
        Command::Ca {
            command,
            client_args,
        } => security::run_ca(command, &client_args).await,
        Command::KeyFile {
            command,
            client_args,
        } => security::run_key_file(command, &client_args).await,
        Command::Secure { args, client_args } => security::run_secure(&args, &client_args).await,
        Command::Schedule {
            command,
            client_args,
        } => commands::workloads::schedule::run(command, &client_args).await,
        Command::Secret {
            command,
            client_args,
        } => secret::run(command, &client_args).await,
        Command::Volume {
            command,
            client_args,
        } => volume::run(command, &client_args).await,
        Command::Network {
            command,
            client_args,
        } => network::run(command, &client_args).await,
        Command::Lb {
            command,
            client_args,
        } => commands::workloads::lb::run(command, &client_args).await,
        Command::Backup {
            command,
            client_args,
        } => backup::run(command, &client_args).await,
        Command::Recover(args) => recover::run(&args).await,
        Command::Node {
            command,
            client_args,
        } => node::run(command, &client_args).await,
        Command::Upgrade {
            command,
            client_args,
        } => upgrade::run(command, &client_args).await,
        Command::Events { args, client_args } => events::run(&args, &client_args).await,
        Command::Diff { args, client_args } => diff::run(&args, &client_args).await,
        Command::Why { args, client_args } => why::run(&args, &client_args).await,
        Command::Plan {
            command,
            client_args,
        } => plan::run(command, &client_args).await,
        Command::Launch { args, client_args } => {
            Box::pin(commands::start::launch::run(&args, &client_args)).await
        }
        Command::Compose(command) => Box::pin(commands::compose::run(command)).await,
        Command::Capacity { client_args } => commands::machines::capacity::run(&client_args).await,
        Command::Doctor(args) => commands::nodes::doctor::run(&args).await,
        Command::Debug {
            command,
            client_args,
        } => commands::nodes::debug::run(command, &client_args).await,
        Command::Completion { shell } => commands::manual::completion(shell, Cli::command()),
        Command::Manual { directory } => commands::manual::pages(&directory, Cli::command()),
        Command::SampleApp(args) => sample_app::run(&args).await,
        Command::Server(_)
        | Command::Agent(_)
        | Command::Init(_)
        | Command::Join(_)
        | Command::Dataplane { .. }
        | Command::Env(_) => {
            unreachable!("run() has its own arms for these")
        }
    }
}

/// Builds a node's Tokio runtime. If `parent` is given, this process exits when that process dies.
fn node_runtime(parent: Option<i32>) -> Result<Runtime, Failure> {
    parent.map_or(Ok(()), die_with)?;
    runtime(Builder::new_multi_thread().worker_threads(Threads::beside_raft()))
}

fn agent_runtime(parent: Option<i32>) -> Result<Runtime, Failure> {
    parent.map_or(Ok(()), die_with)?;
    runtime(&mut Builder::new_multi_thread())
}

fn runtime(builder: &mut Builder) -> Result<Runtime, Failure> {
    builder.enable_all().build().map_err(|error| {
        Failure::new(Exit::Failed, "cannot start the async runtime").because(error)
    })
}
