//! Keeps the data-plane process running, and replaces it when the agent's binary is another.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quorate_dataplane::pid_file;
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use tracing::info;

/// The first argument with which the agent's own binary must run [`quorate_dataplane::run`] on the second.
pub const DATAPLANE_COMMAND: &str = "dataplane";
const OWN_BINARY: &str = "/proc/self/exe";
const START_LIMIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(10);

/// The `/proc` directory and the command line of the process that serves at `gateway`.
fn serving(gateway: Ipv4Addr) -> Option<(PathBuf, Vec<u8>)> {
    let process = Path::new("/proc").join(
        fs::read_to_string(pid_file(gateway))
            .ok()?
            .parse::<u32>()
            .ok()?
            .to_string(),
    );
    let arguments = fs::read(process.join("cmdline")).ok()?;
    (arguments.split(|byte| *byte == 0).nth(1) == Some(DATAPLANE_COMMAND.as_bytes()))
        .then_some((process, arguments))
}

/// Whether any agent's data plane serves at `gateway`.
pub(super) fn is_running(gateway: Ipv4Addr) -> bool {
    serving(gateway).is_some()
}

fn is_own_binary(path: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    identity(path) == identity(Path::new(OWN_BINARY))
}

fn is_current(directory: &Path, gateway: Ipv4Addr) -> bool {
    serving(gateway).is_some_and(|(process, arguments)| {
        is_own_binary(&process.join("exe"))
            && arguments.split(|byte| *byte == 0).nth(2) == Some(directory.as_os_str().as_bytes())
    })
}

/// Returns once this binary serves the table in `directory`.
pub(super) async fn ensure(directory: &Path, gateway: Ipv4Addr) -> io::Result<()> {
    if is_current(directory, gateway) {
        return Ok(());
    }
    let log = directory.join("dataplane.log");
    // The path gives the process its name. During an upgrade it may already lead to the next binary.
    let program = std::env::current_exe()
        .ok()
        .filter(|path| is_own_binary(path))
        .unwrap_or_else(|| OWN_BINARY.into());
    let mut command = Command::new(program);
    command
        .arg(DATAPLANE_COMMAND)
        .arg(directory)
        .env_clear()
        .current_dir("/")
        .process_group(0);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(&log)?)
        .spawn()?;
    let started = timeout(START_LIMIT, async {
        while !is_current(directory, gateway)
            && child.try_wait().is_ok_and(|status| status.is_none())
        {
            sleep(POLL).await;
        }
    });
    if started.await.is_err() || !is_current(directory, gateway) {
        let _ = child.start_kill();
        return Err(io::Error::other(format!(
            "the DNS server does not start: {}",
            fs::read_to_string(log).unwrap_or_default().trim()
        )));
    }
    info!(pid = child.id(), "started the data plane");
    Ok(())
}

/// The process ends when it misses its pid file.
pub(super) fn stop(gateway: Ipv4Addr) -> io::Result<()> {
    crate::durable::remove_file(&pid_file(gateway))
}
