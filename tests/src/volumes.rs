//! Runs a program of `clients/volumes` against three nodes and two Docker agents, and kills and starts them when it asks.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_chaos::cluster::Runtime;

use crate::harness::{TestCluster, quorate_binary};
use crate::tools::Operator;

/// Runs `program`, and treats each line of its output as a request. Returns the text of the final request, `done`.
///
/// # Errors
/// If the program fails.
pub async fn run(program: &str, argument: &str) -> Result<String> {
    let mut cluster = TestCluster::start_enrolled(|options| {
        (options.runtime, options.node_arguments) =
            (Runtime::Docker, vec!["--healthy-after=1s".to_owned()]);
    })
    .await;
    let mut command =
        Operator::of(&cluster).python_command(&format!("volumes/{program}"), &[argument]);
    let mut child = command
        .env("QUORATE_BIN", quorate_binary())
        .current_dir(cluster.directory())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let ((mut replies, requests), mut result) = (
        child
            .stdin
            .take()
            .zip(child.stdout.take())
            .context("no pipes")?,
        String::new(),
    );
    for line in BufReader::new(requests).lines() {
        let (line, mut reply) = (line?, String::new());
        match line.split_once(' ').unwrap_or_default() {
            ("kill", name) => cluster.kill(name)?,
            ("start", name) => cluster.start(name)?,
            ("pid", name) => {
                reply = cluster
                    .member(name)?
                    .process
                    .context("it is down")?
                    .pid
                    .to_string();
            }
            ("leader", _) => reply = cluster.the_leader().await,
            ("done", text) => text.clone_into(&mut result),
            _ => bail!("{program} asks for {line:?}"),
        }
        writeln!(replies, "{reply}")?;
    }
    ensure!(child.wait()?.success(), "{program} {argument} has failed");
    Ok(result)
}
