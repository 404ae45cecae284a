//! The commands for Compose projects.
//!
//! `quorate_compose` translates a file without calling the cluster. `up` uploads what the file refers to and submits the
//! specification. The cluster's leader applies it, and `watch` reports the progress.

mod copy;
mod engine;
mod images;
mod lookup;
mod services;
mod up;
mod uploads;
mod versions;
mod watch;

use clap::{Args, Subcommand};
use quorate_client::ClientError;
use quorate_operations::project::{ADDRESS_IN_USE, INVALID_PROJECT, RISKS_NOT_ACCEPTED};

pub(crate) use self::lookup::Scope;
use super::ClientArgs;
use crate::failure::{Exit, Failure};

type Result<T> = std::result::Result<T, Failure>;

#[derive(Debug, Subcommand)]
pub(crate) enum ComposeCommand {
    /// Deploy the services of a Compose file. Shows a plan, and then changes only what differs from the file
    Up(WithClient<up::UpArgs>),
    /// Remove a Compose project that `quorate up` deployed. Volumes are kept, unless you add --volumes
    Down(WithClient<versions::DownArgs>),
    /// List the services of a Compose project
    Ps(WithClient<services::PsArgs>),
    /// Replace the tasks of a project's services. Changes in the Compose file are not applied
    Restart(WithClient<services::RestartArgs>),
    /// Run a command in a new task of a project's service, and exit with its code. The command gets no standard input
    Run(WithClient<services::RunArgs>),
    /// Copy files between a container and this machine. The container needs sh and tar
    Cp(WithClient<copy::CopyArgs>),
    /// Return a whole project to an earlier version. The data in volumes stays as it is
    Rollback(WithClient<versions::RollbackArgs>),
    /// List the Compose projects, or the versions of a project
    Project {
        #[command(subcommand)]
        command: versions::ProjectCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Explain how to stop and start a project's services
    #[command(hide = true, alias = "start")]
    Stop(AnyWords),
    /// Explain how to update a project's images
    #[command(hide = true, alias = "build")]
    Pull(AnyWords),
}

#[derive(Args, Debug)]
pub(crate) struct WithClient<T: Args> {
    #[command(flatten)]
    args: T,
    #[command(flatten)]
    client_args: ClientArgs,
}

#[derive(Args, Debug)]
pub(crate) struct AnyWords {
    /// The arguments of Docker Compose's command
    #[arg(hide = true, allow_hyphen_values = true)]
    _words: Vec<String>,
}

const STOP_HINT: &str = "`quorate up --scale SERVICE=0` stops a service, and `quorate up --scale SERVICE=1` starts it again. `quorate down` stops the whole project and keeps its data";
const PULL_HINT: &str = "`quorate up --pull always [SERVICE]` makes the instances pull the image tags again, and `quorate up --build` builds the images again";

pub(crate) async fn run(command: ComposeCommand) -> Result<()> {
    match command {
        ComposeCommand::Up(it) => Box::pin(up::run(&it.args, &it.client_args)).await,
        ComposeCommand::Down(it) => versions::down(&it.args, &it.client_args).await,
        ComposeCommand::Ps(it) => services::list(&it.args, &it.client_args).await,
        ComposeCommand::Restart(it) => services::restart(&it.args, &it.client_args).await,
        ComposeCommand::Run(it) => services::run(&it.args, &it.client_args).await,
        ComposeCommand::Cp(it) => copy::run(&it.args, &it.client_args).await,
        ComposeCommand::Rollback(it) => versions::roll_back(&it.args, &it.client_args).await,
        ComposeCommand::Project {
            command,
            client_args,
        } => versions::list(&command, &client_args).await,
        ComposeCommand::Stop(_) => {
            Err(invalid("there are no commands stop and start").next(STOP_HINT))
        }
        ComposeCommand::Pull(_) => {
            Err(invalid("there are no commands pull and build").next(PULL_HINT))
        }
    }
}

fn invalid(what: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, what)
}

/// Gives the errors of the operations for projects their exit codes.
pub(super) fn refusal(error: ClientError) -> Failure {
    let ClientError::Exception { code, message, .. } = &error else {
        return error.into();
    };
    match code.as_str() {
        INVALID_PROJECT | RISKS_NOT_ACCEPTED => invalid(message),
        ADDRESS_IN_USE => Failure::new(Exit::PortTaken, message),
        "UnknownOperationException" => {
            let next = "upgrade the nodes (see `quorate upgrade plan`), or use the same version of `quorate` as the nodes";
            Failure::new(Exit::Failed, "the nodes are too old for this command")
                .because(error)
                .next(next)
        }
        _ => error.into(),
    }
}
