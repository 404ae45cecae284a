//! `quorate`: the one binary. It runs nodes and agents, a whole cluster for development, and the commands that operate
//! one. Here is only the choice of the command; each lives in `commands/`.

mod access;
mod commands;
mod dev;
mod escape;
mod failure;
mod help;
mod id_prefix;
mod input_file;
mod known_nodes;
mod logging;
mod outline;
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

use crate::commands::setup::Joining;
use crate::commands::{
    ClientArgs, agent, backup, cluster, deploy, diff, env, events, instance, key, network, node,
    plan, recover, secret, security, server, service, setup, status, task, token, upgrade, volume,
    why,
};
use crate::failure::{Exit, Failure};
use crate::signals::die_with;

/// Entries, messages and paths of maps are many small pieces that come and go on several threads; the system's own costs a sixth of a node's time. This
/// one also gives back what is free, so that a node under load does not grow.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A highly available control plane with the Amazon ECS API, for machines of your own.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = &*build_info::version().leak(), arg_required_else_help = true, after_help = help::EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a cluster on this machine: nodes and agents as child processes, and a sample to look at
    Dev(commands::dev::DevArgs),
    /// Print the variables that point AWS tools at `quorate dev`: eval "$(quorate env)"
    Env(env::EnvArgs),
    /// Found a cluster with its own CA, run its first node, and print the lines that join other machines. Listens on all addresses by default
    Init(Box<server::ServerArgs>),
    /// Make this machine a node or an agent of the cluster that made the token, and run it
    Join(setup::JoinArgs),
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
        args: commands::audit::AuditArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Be told when something needs attention: by webhook or e-mail
    Alerts {
        #[command(subcommand)]
        command: commands::alerts::AlertsCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Say what of a Terraform stack or a task definition works here. Exits with 1 if anything would fail
    Check(commands::check::CheckArgs),
    /// List and change the limits on what can be stored
    Quota {
        #[command(subcommand)]
        command: commands::quota::QuotaCommand,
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
    /// Refuse plain HTTP and agents without a token from now on. Shows first who would be locked out
    Secure {
        #[command(flatten)]
        args: security::SecureArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show what needs attention, then nodes and clusters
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
        command: commands::schedule::ScheduleCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Deploy an image or a definition to a service, and watch until it is there
    Deploy {
        #[command(flatten)]
        args: deploy::DeployArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run an image, or a directory with a Dockerfile, and print its URL. Run it again to deploy a change
    Launch {
        #[command(flatten)]
        args: commands::launch::LaunchArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run the services of a Compose file. Shows the plan, and changes only what differs
    Up {
        #[command(flatten)]
        args: commands::compose::UpArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Remove what `up` made. Volumes are kept
    Down {
        #[command(flatten)]
        args: commands::compose::ProjectArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show the output of a service's tasks, or of one task
    Logs {
        #[command(flatten)]
        args: commands::logs::LogsArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run a command in a container, and exit with its code
    Exec {
        #[command(flatten)]
        args: commands::exec::ExecArgs,
        #[command(flatten)]
        access: access::Access,
    },
    /// Forward local ports to a container
    PortForward {
        #[command(flatten)]
        args: commands::port_forward::PortForwardArgs,
        #[command(flatten)]
        access: access::Access,
    },
    /// Show the CPU, memory and network use of services, tasks and instances
    Top {
        #[command(flatten)]
        args: commands::top::TopArgs,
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
    /// List, describe, drain and patch container instances
    Instance {
        #[command(subcommand)]
        command: instance::InstanceCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show the machines of capacity providers with managed scaling
    Capacity {
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Say why a task is where it is, or where the next task of a service goes and why not elsewhere
    Why {
        #[command(flatten)]
        args: why::WhyArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Say what would come of a change, and change nothing: every move, and what would not fit
    #[command(after_help = plan::EXIT_CODES)]
    Plan {
        #[command(subcommand)]
        command: plan::PlanCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Say what happened, or with --watch what happens: tasks, instances, services, deployments
    Events {
        #[command(flatten)]
        args: events::EventsArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Say what is different between two moments, and whose calls made it so
    Diff {
        #[command(flatten)]
        args: diff::DiffArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Create, list, switch off and on, and delete the access keys with which the API is called
    Key {
        #[command(subcommand)]
        command: key::KeyCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Push, list and delete images in the cluster's registry
    Image {
        #[command(subcommand)]
        command: commands::image::ImageCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Sign Docker in to the registry; show and configure the registry
    Registry {
        #[command(subcommand)]
        command: commands::registry::RegistryCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List OpenID Connect providers, give their keys by hand, and let people sign in through one
    Oidc {
        #[command(subcommand)]
        command: commands::oidc::OidcCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Sign in through the cluster's identity provider, in a browser
    Login {
        #[command(flatten)]
        args: commands::login::LoginArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Forget the credentials that `login` saved
    Logout(access::Access),
    /// Set, list and delete secrets (Secrets Manager)
    Secret {
        #[command(subcommand)]
        command: secret::SecretCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, back up, restore and move sticky volumes
    Volume {
        #[command(subcommand)]
        command: volume::VolumeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check the network between tasks, and list where they can be reached
    Network {
        #[command(subcommand)]
        command: network::NetworkCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Load balancers: list, describe with targets and their health, configure
    Lb {
        #[command(subcommand)]
        command: commands::lb::LbCommand,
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
    /// When most nodes are lost for good: let the one whose disk is left go on alone. Says first what that would save
    Recover(recover::RecoverArgs),
    /// List the nodes of the control plane
    Node {
        #[command(subcommand)]
        command: node::NodeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Plan the way to a new version of the program on all nodes
    Upgrade {
        #[command(subcommand)]
        command: upgrade::UpgradeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check this machine, and say how to fix each finding. Exits with 1 if a check fails
    Doctor(commands::doctor::DoctorArgs),
    /// Collect what a bug report needs
    Debug {
        #[command(subcommand)]
        command: commands::debug::DebugCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Print the completion script for a shell
    Completion { shell: clap_complete::Shell },
    /// Write the man pages into a directory
    #[command(hide = true)]
    Manual { directory: std::path::PathBuf },
    /// Run one node of the control plane
    Server(Box<server::ServerArgs>),
    /// Run an agent: it runs tasks on this machine
    Agent(Box<agent::AgentArgs>),
    /// Serve DNS and load balancers from the endpoint table in a directory. Agents start it
    #[command(name = quorate_agent::DATAPLANE_COMMAND, hide = true)]
    Dataplane {
        directory: std::path::PathBuf,
        #[arg(default_value = "1")]
        threads: std::num::NonZeroUsize,
    },
    /// Serve HTTP on $PORT and say which task answers
    SampleApp(sample_app::SampleAppArgs),
}

fn main() -> ExitCode {
    // Before anything else: a shim is started for every container and must stay small.
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next().as_ref().and_then(|first| first.to_str()) {
        Some(quorate_agent::PROCESS_SHIM) => return quorate_agent::shim_main(arguments),
        Some(quorate_agent::VOLUME_PAUSE) => return quorate_agent::pause_main(arguments),
        _ => {}
    }
    build_info::COMMIT.get_or_init(|| env!("QUORATE_COMMIT"));
    let cli = Cli::from_arg_matches(&help::grouped(Cli::command()).get_matches())
        .unwrap_or_else(|error| error.exit());
    match run(cli.command) {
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
        Command::Init(args) => node_runtime(args.die_with)?.block_on(setup::init(*args)),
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

/// The commands for which one thread is enough. `dev` needs it to be one: its children are bound to the thread that
/// starts them.
#[expect(
    clippy::too_many_lines,
    reason = "one flat match, with an arm for each command"
)]
async fn run_small(command: Command) -> Result<(), Failure> {
    match command {
        Command::Dev(args) => commands::dev::run(args).await,
        Command::Status { check, client_args } => status::run(&client_args, check).await,
        Command::Image {
            command,
            client_args,
        } => Box::pin(commands::image::run(command, &client_args)).await,
        Command::Registry {
            command,
            client_args,
        } => Box::pin(commands::registry::run(command, &client_args)).await,
        Command::Oidc {
            command,
            client_args,
        } => Box::pin(commands::oidc::run(command, &client_args)).await,
        Command::Login { args, client_args } => commands::login::run(&args, &client_args).await,
        Command::Logout(access) => access.saved_login()?.remove(),
        Command::Console { client_args } => commands::console::run(&client_args).await,
        Command::Task {
            command,
            client_args,
        } => task::run(command, &client_args).await,
        Command::Service {
            command,
            client_args,
        } => service::run(command, &client_args).await,
        Command::Deploy { args, client_args } => deploy::run(&args, &client_args).await,
        Command::Logs { args, client_args } => commands::logs::run(&args, &client_args).await,
        Command::Exec { args, access } => commands::exec::run(&args, &access.client()?).await,
        Command::PortForward { args, access } => {
            commands::port_forward::run(args, access.client()?).await
        }
        Command::Top { args, client_args } => commands::top::run(&args, &client_args).await,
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
        Command::Audit { args, client_args } => commands::audit::run(args, &client_args).await,
        Command::Alerts {
            command,
            client_args,
        } => commands::alerts::run(command, &client_args).await,
        Command::Check(args) => commands::check::run(&args),
        Command::Quota {
            command,
            client_args,
        } => commands::quota::run(command, &client_args).await,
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
        } => commands::schedule::run(command, &client_args).await,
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
        } => commands::lb::run(command, &client_args).await,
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
            Box::pin(commands::launch::run(&args, &client_args)).await
        }
        Command::Up { args, client_args } => {
            Box::pin(commands::compose::up(&args, &client_args)).await
        }
        Command::Down { args, client_args } => {
            Box::pin(commands::compose::down(&args, &client_args)).await
        }
        Command::Capacity { client_args } => commands::capacity::run(&client_args).await,
        Command::Doctor(args) => commands::doctor::run(&args).await,
        Command::Debug {
            command,
            client_args,
        } => commands::debug::run(command, &client_args).await,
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

/// The process ends with `parent`, if that is given.
fn node_runtime(parent: Option<i32>) -> Result<Runtime, Failure> {
    parent.map_or(Ok(()), die_with)?;
    runtime(Builder::new_multi_thread().worker_threads(Threads::beside_raft()))
}

fn agent_runtime(parent: Option<i32>) -> Result<Runtime, Failure> {
    parent.map_or(Ok(()), die_with)?;
    runtime(&mut Builder::new_multi_thread())
}

fn runtime(builder: &mut Builder) -> Result<Runtime, Failure> {
    builder
        .enable_all()
        .build()
        .map_err(|error| Failure::new(Exit::Failed, "start the runtime").because(error))
}
