//! `quorate exec`: runs a command in a container, with this process's standard streams or terminal.

use std::io::{self, IsTerminal as _, Read as _, Write as _};

use clap::Args;
use quorate_client::{Client, SessionEvent, SessionInput, SessionOutput, TerminalSize};
use quorate_operations::{admin, ecs};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::commands::compose::Scope;
use crate::failure::{Exit, Failure};
use crate::response::Requests;
use crate::signals::unless_interrupted;
use crate::target::TargetArgs;

const READ_BYTES: usize = 32 << 10;
const SIZE_DEFAULT: TerminalSize = TerminalSize {
    columns: 80,
    rows: 24,
};
/// What a shell reports for a process that SIGPIPE ended.
const BROKEN_PIPE: i32 = 141;

#[derive(Args, Debug)]
pub(crate) struct ExecArgs {
    /// A service's name in the Compose file or in the cluster, or a task's id, unique id prefix or ARN
    #[arg(value_name = "SERVICE|TASK")]
    target: String,
    #[command(flatten)]
    scope: Scope,
    /// Run the command as this user [default: root]
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Allocate a terminal. This is the default if standard input and output are terminals
    #[arg(long, short)]
    tty: bool,
    /// Do not allocate a terminal
    #[arg(long, short = 'T', conflicts_with = "tty")]
    no_tty: bool,
    /// Accepted so that `-it` works as in Docker. Standard input is always forwarded
    #[arg(long = "interactive", short = 'i')]
    _interactive: bool,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, default_value = "sh")]
    command: Vec<String>,
}

/// Restores the terminal when it is dropped.
struct RawMode(Termios);

impl RawMode {
    /// Switches the terminal to raw mode. Returns `None` if standard input is not a terminal.
    fn enter() -> Option<Self> {
        let original = tcgetattr(io::stdin()).ok()?;
        let mut raw = original.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)
            .ok()
            .map(|()| Self(original))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

fn terminal_size() -> TerminalSize {
    let size = tcgetwinsize(io::stdout())
        .or_else(|_| tcgetwinsize(io::stdin()))
        .ok()
        .filter(|size| size.ws_col > 0);
    size.map_or(SIZE_DEFAULT, |size| TerminalSize {
        columns: size.ws_col,
        rows: size.ws_row,
    })
}

pub(crate) fn failed(error: io::Error) -> Failure {
    Failure::new(Exit::Failed, "the session failed").because(error)
}

/// Starts a command in a running task of the target.
pub(crate) async fn open(
    client: &Client,
    target: &TargetArgs,
    words: &[&str],
    user: Option<&str>,
    terminal: Option<TerminalSize>,
) -> Result<(SessionInput, SessionOutput), Failure> {
    let task = target.running_task(client).await?;
    let command = shlex::try_join(words.iter().copied())
        .map_err(|error| Failure::new(Exit::Usage, "the command is invalid").because(error))?;
    let started = match user {
        Some(user) => client
            .request(&admin::ExecuteCommandAsUser {
                cluster: Some(target.cluster.clone()),
                task: task.task_arn.clone(),
                container: target.container.clone(),
                command: command.clone(),
                interactive: true,
                user: user.to_owned(),
            })
            .await
            .map_err(crate::commands::compose::refusal)?,
        None => {
            client
                .request(&ecs::ExecuteCommand {
                    cluster: target.cluster.clone(),
                    task: task.task_arn.clone(),
                    container: target.container.clone().unwrap_or_default(),
                    command: command.clone(),
                    interactive: true,
                })
                .await?
        }
    };
    client
        .open_session(&started.session.json, terminal)
        .await
        .map_err(failed)
}

pub(crate) async fn run(args: &ExecArgs, client: &Client) -> Result<(), Failure> {
    let target = args.scope.target(client, &args.target).await?;
    let words = Vec::from_iter(args.command.iter().map(String::as_str));
    let has_terminal =
        args.tty || !args.no_tty && io::stdin().is_terminal() && io::stdout().is_terminal();
    let (input, output) = open(
        client,
        &target,
        &words,
        args.user.as_deref(),
        has_terminal.then(terminal_size),
    )
    .await?;
    let _raw = has_terminal.then(RawMode::enter);
    let session = async {
        tokio::select! {
            code = copy_output(output, io::stdout()) => code.map_err(failed),
            // Input errors are ignored: if the command has ended, the output stream delivers its exit code.
            never = async { drop(copy_input(input, has_terminal).await); std::future::pending().await } => never,
        }
    };
    // Signals are caught only if the terminal must be restored. Otherwise they keep their default action, which also ends a blocked write.
    let code = if has_terminal {
        unless_interrupted(session).await
    } else {
        session.await
    };
    Failure::pass_on(code?.into())
}

async fn copy_input(mut input: SessionInput, has_terminal: bool) -> io::Result<()> {
    let (sender, mut typed) = mpsc::channel(1);
    // A read of standard input cannot be cancelled, so it gets a thread that the process does not wait for.
    std::thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(count @ 1..) = io::stdin().read(&mut buffer)
            && sender.blocking_send(buffer[..count].to_vec()).is_ok()
        {}
    });
    let (mut resized, mut is_open) = (signal(SignalKind::window_change())?, true);
    loop {
        tokio::select! {
            bytes = typed.recv(), if is_open => match bytes {
                Some(bytes) => input.write(&bytes).await?,
                None => {
                    is_open = false;
                    input.end().await?;
                }
            },
            _ = resized.recv() => if has_terminal { input.resize(terminal_size()).await? },
        }
    }
}

/// The output is passed on unchanged, as by ssh.
pub(crate) async fn copy_output(
    mut output: SessionOutput,
    mut to: impl io::Write,
) -> io::Result<i32> {
    loop {
        let written = match output.next().await? {
            SessionEvent::Stdout(bytes) => to.write_all(&bytes).and_then(|()| to.flush()),
            SessionEvent::Stderr(bytes) => io::stderr().write_all(&bytes),
            SessionEvent::Exit(code) => return Ok(code),
        };
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(BROKEN_PIPE),
            other => other?,
        }
    }
}
