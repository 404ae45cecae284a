//! Disks that are full, slow, or fail to sync.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FallocateFlags, Mode, OFlags, fallocate, major, minor, openat, statvfs};

use super::limits;
use crate::cluster::{Cluster, ClusterError, while_};

/// What is left when a disk is filled. A node writes it full within moments.
const LEFT_BYTES: u64 = 64 << 10;

/// In how many parts a slow disk is given what it may write in a second. Each is synced: what waits in memory counts for nobody.
const TRIAL_PARTS: u64 = 4;

/// With the limit the trial takes a second, less what the kernel lets pass at the beginning of each part; without, some dozen milliseconds.
const SLOWED_MS: u64 = 300;

/// A tracer has caught all threads of a process within milliseconds, but not on a machine that is busy.
const ATTACH_LIMIT: Duration = Duration::from_secs(10);

/// The file that fills a node's disk.
pub(super) fn ballast(cluster: &Cluster, node: &str) -> Result<PathBuf, ClusterError> {
    on_own_disk(cluster, node, "chaos-ballast")
}

/// The file that a slow disk is tried with.
pub(super) fn probe(cluster: &Cluster, node: &str) -> Result<PathBuf, ClusterError> {
    on_own_disk(cluster, node, "chaos-probe")
}

fn on_own_disk(cluster: &Cluster, node: &str, name: &str) -> Result<PathBuf, ClusterError> {
    let none = || {
        io::Error::new(
            io::ErrorKind::Unsupported,
            "the cluster was started without disks of its own",
        )
    };
    cluster
        .machine(node)?
        .disk
        .as_ref()
        .ok_or_else(none)
        .map_err(while_(format!("find the disk of {node}")))?;
    Ok(cluster
        .member(node)?
        .data_dir(cluster.directory())
        .join(name))
}

/// Leaves a node no room.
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
        .map_err(while_(format!("fill the disk of {node}")))
}

/// Whether a node's disk takes no more: tried by ourselves, since the node may have stopped at its first refusal.
pub(super) fn refuses(cluster: &Cluster, node: &str) -> Result<u64, ClusterError> {
    let path = cluster
        .machine(node)?
        .path(&ballast(cluster, node)?)
        .with_extension("trial");
    let outcome = fs::write(
        &path,
        vec![0; 2 * usize::try_from(LEFT_BYTES).unwrap_or_default()],
    );
    fs::remove_file(&path).map_err(while_(format!("remove the trial on the disk of {node}")))?;
    Ok(u64::from(outcome.is_err_and(|error| {
        error.kind() == io::ErrorKind::StorageFull
    })))
}

/// Lets a node write no more than this a second.
pub(super) fn slow(cluster: &Cluster, id: u64, node: &str, kib: u64) -> Result<u64, ClusterError> {
    let top = cluster
        .machine(node)?
        .path(&cluster.member(node)?.data_dir(cluster.directory()));
    let device = fs::metadata(top)
        .map_err(while_(format!("find the disk of {node}")))?
        .dev();
    limits::writing(
        cluster,
        id,
        node,
        &format!("{}:{}", major(device), minor(device)),
        kib << 10,
    )?;
    Ok(kib)
}

/// How many milliseconds it takes to write under the same limit what should take a second; 0 if the limit does not hold.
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
    crate::cluster::finish(&mut command).map_err(while_(format!("try the disk of {node}")))?;
    let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    Ok(if took_ms < SLOWED_MS { 0 } else { took_ms })
}

/// Attaches strace to a node, to tamper with every sync. `injection` is in strace's syntax, such as `error=EIO`.
pub(super) fn inject_into_syncs(
    cluster: &Cluster,
    node: &str,
    injection: &str,
    told_of: &Path,
) -> Result<u64, ClusterError> {
    let doing = || while_(format!("inject {injection} into the syncs of {node}"));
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
        .arg(told_of);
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
                "strace could not attach; is tracing allowed here?",
            )));
        }
        sleep(Duration::from_millis(5));
    }
    std::thread::spawn(move || tracer.wait());
    Ok(0)
}

/// How many syncs the tracer has failed or delayed.
pub(super) fn injected_syncs(told_of: &Path) -> u64 {
    let text = fs::read_to_string(told_of).unwrap_or_default();
    text.lines()
        .filter(|line| line.contains("(INJECTED)") || line.contains("(DELAYED)"))
        .count() as u64
}
