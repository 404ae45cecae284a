//! Injects and measures disk faults: a full disk, slow writes, and failed or slow fsyncs.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FallocateFlags, Mode, OFlags, fallocate, major, minor, openat, statvfs};

use super::limits;
use crate::cluster::{Cluster, ClusterError, failed_to};

/// The space left free when a disk is filled. A node uses it up almost immediately.
const LEFT_BYTES: u64 = 64 << 10;

/// The number of writes in the speed test. Each write is synchronous, because the limit does not count writes to the page cache.
const TRIAL_PARTS: u64 = 4;

/// The speed test must take at least this long. It takes a few dozen milliseconds without the limit. With the limit it takes a
/// second, minus the burst that the kernel allows for each write.
const SLOWED_MS: u64 = 300;

/// strace normally attaches to all threads in milliseconds, but takes much longer on a busy host.
const ATTACH_LIMIT: Duration = Duration::from_secs(10);

/// The file that fills a node's disk.
pub(super) fn ballast(cluster: &Cluster, node: &str) -> Result<PathBuf, ClusterError> {
    on_own_disk(cluster, node, "chaos-ballast")
}

/// The file that the speed test writes.
pub(super) fn probe(cluster: &Cluster, node: &str) -> Result<PathBuf, ClusterError> {
    on_own_disk(cluster, node, "chaos-probe")
}

fn on_own_disk(cluster: &Cluster, node: &str, name: &str) -> Result<PathBuf, ClusterError> {
    let none = || {
        io::Error::new(
            io::ErrorKind::Unsupported,
            "the cluster was started without --disks",
        )
    };
    cluster
        .machine(node)?
        .disk
        .as_ref()
        .ok_or_else(none)
        .map_err(failed_to(format!("find the disk of {node}")))?;
    Ok(cluster
        .member(node)?
        .data_dir(cluster.directory())
        .join(name))
}

/// Fills a node's disk with a ballast file.
pub(super) fn fill(cluster: &Cluster, node: &str) -> Result<u64, ClusterError> {
    let path = cluster.machine(node)?.path(&ballast(cluster, node)?);
    let fill = || {
        let file = openat(
            CWD,
            &path,
            OFlags::CREATE | OFlags::WRONLY,
            Mode::RUSR | Mode::WUSR,
        )?;
        let disk = statvfs(path.parent().unwrap_or(Path::new("/")))?;
        let room = (disk.f_bavail * disk.f_frsize).saturating_sub(LEFT_BYTES);
        io::Result::Ok(fallocate(file, FallocateFlags::empty(), 0, room)?)
    };
    fill()
        .map(|()| 0)
        .map_err(failed_to(format!("fill the disk of {node}")))
}

/// Returns 1 if a test write fails because the disk is full, otherwise 0. The node cannot show this itself, because it may have
/// exited at its first failed write.
pub(super) fn refuses(cluster: &Cluster, node: &str) -> Result<u64, ClusterError> {
    let path = cluster
        .machine(node)?
        .path(&ballast(cluster, node)?)
        .with_extension("trial");
    let outcome = fs::write(
        &path,
        vec![0; 2 * usize::try_from(LEFT_BYTES).unwrap_or_default()],
    );
    fs::remove_file(&path).map_err(failed_to(format!(
        "remove the test file on the disk of {node}"
    )))?;
    Ok(u64::from(outcome.is_err_and(|error| {
        error.kind() == io::ErrorKind::StorageFull
    })))
}

/// Limits a node's disk writes to `kib` KiB per second.
pub(super) fn slow(cluster: &Cluster, id: u64, node: &str, kib: u64) -> Result<u64, ClusterError> {
    let top = cluster
        .machine(node)?
        .path(&cluster.member(node)?.data_dir(cluster.directory()));
    let device = fs::metadata(top)
        .map_err(failed_to(format!("find the disk of {node}")))?
        .dev();
    limits::write_rate(
        cluster,
        id,
        node,
        &format!("{}:{}", major(device), minor(device)),
        kib << 10,
    )?;
    Ok(kib)
}

/// Runs the speed test, which writes one second's quota in the node's cgroup. Returns the milliseconds taken, or 0 if the write
/// was not throttled.
pub(super) fn time_to_write(
    cluster: &Cluster,
    id: u64,
    node: &str,
    kib_per_second: u64,
) -> Result<u64, ClusterError> {
    let group = limits::Group::of(cluster, id, node)?.directory(if limits::is_v2() {
        "io"
    } else {
        "blkio"
    });
    let script = r#"echo $$ >"$1" && shift && exec dd "$@" status=none"#;
    let mut command = cluster.machine(node)?.command("sh");
    command
        .args(["-c", script, "trial"])
        .arg(group.join("cgroup.procs"));
    command
        .arg(format!("of={}", probe(cluster, node)?.display()))
        .arg(format!("bs={}k", (kib_per_second / TRIAL_PARTS).max(1)))
        .arg(format!("count={TRIAL_PARTS}"))
        .args(["if=/dev/zero", "oflag=dsync"]);
    let begun = Instant::now();
    crate::cluster::finish(&mut command)
        .map_err(failed_to(format!("measure the disk speed of {node}")))?;
    let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    Ok(if took_ms < SLOWED_MS { 0 } else { took_ms })
}

/// Attaches strace to a node, to tamper with every sync. `injection` is in strace's syntax, such as `error=EIO`.
pub(super) fn inject_into_syncs(
    cluster: &Cluster,
    node: &str,
    injection: &str,
    helper_file: &Path,
) -> Result<u64, ClusterError> {
    let doing = || failed_to(format!("inject {injection} into the syncs of {node}"));
    let process = cluster
        .member(node)?
        .process
        .map_or(0, |process| process.pid);
    let mut command = std::process::Command::new("strace");
    command
        .args([
            "-f",
            "-e",
            "trace=fsync,fdatasync",
            "-e",
            &format!("inject=fsync,fdatasync:{injection}"),
            "-o",
        ])
        .arg(helper_file);
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command
        .args(["-p", &process.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut tracer = command.spawn().map_err(doing())?;
    let is_traced = || {
        fs::read_to_string(format!("/proc/{process}/status"))
            .is_ok_and(|status| !status.contains("TracerPid:\t0\n"))
    };
    let deadline = Instant::now() + ATTACH_LIMIT;
    while !is_traced() {
        if tracer.try_wait().map_err(doing())?.is_some() || Instant::now() > deadline {
            return Err(doing()(io::Error::other(
                "strace could not attach; check that ptrace is permitted on this host",
            )));
        }
        sleep(Duration::from_millis(5));
    }
    std::thread::spawn(move || tracer.wait());
    Ok(0)
}

/// Counts the fsyncs that strace has failed or delayed.
pub(super) fn injected_syncs(helper_file: &Path) -> u64 {
    let text = fs::read_to_string(helper_file).unwrap_or_default();
    text.lines()
        .filter(|line| line.contains("(INJECTED)") || line.contains("(DELAYED)"))
        .count() as u64
}
