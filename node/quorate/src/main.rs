//! The `quorate` binary. It runs a node (a Raft member of the control plane), an agent (which runs tasks on a machine), a
//! development cluster, and the operator commands that call the API.
//!
//! Start with `Command` below. Each command is implemented in `commands/`, gets its client from `access`, prints through
//! `render`, and returns errors as a `failure::Failure`. Doc comments on clap types are the `--help` texts.

mod access;
mod cli;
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

use clap::{CommandFactory as _, FromArgMatches as _};
use quorate_proto::build_info;
use quorate_raft::Threads;
use tokio::runtime::{Builder, Runtime};

use crate::cli::{Cli, Command};
use crate::commands::daemons::{agent, server};
use crate::commands::identity::{env, key, security};
use crate::commands::inspect::{diff, events, plan, why};
use crate::commands::machines::setup::Joining;
use crate::commands::machines::{cluster, instance, network, setup, token};
use crate::commands::nodes::{backup, node, recover, upgrade};
use crate::commands::start::status;
use crate::commands::workloads::{deploy, secret, service, task, volume};
use crate::failure::{Exit, Failure};
use crate::signals::die_with;

/// A node allocates many small objects on several threads, and the system allocator spends a sixth of the node's time on them.
/// jemalloc also returns free memory to the system, so that a node under load does not grow.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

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
