//! CPU and I/O stress. A child process joins a container's cgroups, but none of its namespaces, and works while the agent sends keepalives.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::{Arc, Barrier, mpsc};
use std::thread;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::lease::Lease;
use super::{keepalive, processes};
use crate::runtime::FaultTarget;

/// The subcommand that runs [`fault_main`]. Its argument describes the stress in JSON.
pub const FAULT_HOLDER: &str = "fault-holder";
const READY: &str = "ready";
/// How long the child may take to start. It never starts in a frozen cgroup.
const START_LIMIT: Duration = Duration::from_secs(15);
/// How long after the child's death the container may exit and still count as the cause.
const EXIT_WAIT: Duration = Duration::from_secs(1);
/// More threads would add no load, and would use up the machine's process ids.
const CPU_WORKERS_MAX: u32 = 256;
/// Each worker has one block in flight, so an fsync of Raft on the same disk waits for at most this many blocks.
const DISK_WORKERS_MAX: u32 = 8;
/// How long a CPU worker spins or rests before it compares its CPU time with its share.
const SLICE: Duration = Duration::from_millis(10);
/// The size of one write. A killed worker finishes its write first.
const BLOCK_BYTES: usize = 1 << 20;
/// The alignment of buffers for direct I/O.
const PAGE_BYTES: usize = 4096;
/// The limit for all files of one fault, because Raft and other tasks may need the disk.
const FILES_MAX_BYTES: u64 = 256 << 20;
/// I/O stress fails, which frees its files, when the disk has less free space than this.
const FREE_MIN_BYTES: u64 = 1 << 30;

#[derive(Serialize, Deserialize)]
pub(super) enum Load {
    Cpu,
    /// Writes to the file system of this directory.
    Disk(PathBuf),
}

#[derive(Serialize, Deserialize)]
struct Stress {
    load: Load,
    percent: u32,
    workers: u32,
    cgroups: Vec<PathBuf>,
}

/// Stresses a container until the lease or the container ends. Returns the effect that the kernel has accounted to the child.
pub(super) async fn hold(
    load: Load,
    percent: u32,
    workers: u32,
    container: &FaultTarget,
    lease: &mut Lease,
) -> io::Result<u64> {
    let cgroups = processes::stress_cgroups(&processes::read(container.pid, "cgroup"));
    if cgroups.is_empty() || container.is_paused {
        return Err(io::Error::other("the task is paused or has stopped"));
    }
    let stress = Stress {
        load,
        percent,
        workers,
        cgroups,
    };
    let mut child = Command::new("/proc/self/exe")
        .arg0("quorate")
        .args([FAULT_HOLDER, &serde_json::to_string(&stress)?])
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let pid = child.id().expect("nothing has waited for the child");
    let measure = || match stress.load {
        Load::Cpu => cpu_time_ms(&processes::read(pid, "stat")),
        Load::Disk(_) => written_bytes(&processes::read(pid, "io")),
    };
    let failed = |line: Option<String>| {
        let why = line.unwrap_or_else(|| "its process was killed".to_owned());
        io::Error::other(format!("the stress failed: {why}"))
    };
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let first = timeout(START_LIMIT, lines.next_line()).await;
    let first =
        first.map_err(|_| failed(Some(format!("it did not start in {START_LIMIT:?}"))))??;
    if first.as_deref() != Some(READY) {
        return Err(failed(first));
    }
    let before = measure();
    lease.begin();
    let ended = tokio::select! {
        biased;
        never = keepalive::send(child.stdin.as_mut().expect("it is piped")) => match never {},
        ended = lease.ended() => ended,
        // The engine cannot remove a cgroup that still has a process.
        () = processes::exited(container) => Ok(()),
        line = lines.next_line() => {
            let exited = timeout(EXIT_WAIT, processes::exited(container)).await;
            exited.map_err(|_| failed(line.unwrap_or_default()))
        }
    };
    let effect = measure().saturating_sub(before);
    child.kill().await?;
    ended.map(|()| effect)
}

/// The user and system time in a `stat` file of `/proc`.
fn cpu_time_ms(stat: &str) -> u64 {
    let fields = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    let ticks: u64 = fields
        .skip(11)
        .take(2)
        .filter_map(|it| it.parse::<u64>().ok())
        .sum();
    ticks * 1000 / rustix::param::clock_ticks_per_second()
}

fn written_bytes(counters: &str) -> u64 {
    counters
        .lines()
        .find_map(|line| line.strip_prefix("wchar: ")?.parse().ok())
        .unwrap_or(0)
}

/// The entry point of the process that stresses a container. [`FAULT_HOLDER`] describes the argument.
pub fn fault_main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let stress = serde_json::from_slice(arguments.next().unwrap_or_default().as_encoded_bytes());
    match stress.map_err(io::Error::from).and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stdout(), "{error}");
            ExitCode::FAILURE
        }
    }
}

/// Creates the threads, files and buffer before it joins the cgroups, so that their memory is not charged to the task.
fn run(stress: Stress) -> io::Result<()> {
    // If the task runs out of memory, the kernel prefers to kill this process.
    fs::write("/proc/self/oom_score_adj", "1000")?;
    let workers_max = match stress.load {
        Load::Cpu => CPU_WORKERS_MAX,
        Load::Disk(_) => DISK_WORKERS_MAX,
    };
    let cores = rustix::thread::sched_getaffinity(None)?.count();
    let workers = if stress.workers == 0 {
        cores
    } else {
        stress.workers
    }
    .min(workers_max);
    let percent = u64::from(stress.percent);
    let block = random_block();
    let barrier = Arc::new(Barrier::new(workers as usize + 1));
    let (end, ended) = mpsc::channel();
    for _ in 0..workers {
        let file = match &stress.load {
            Load::Cpu => None,
            Load::Disk(directory) => Some(unlinked_file(directory)?),
        };
        let barrier = Arc::clone(&barrier);
        let end = end.clone();
        thread::Builder::new().spawn(move || {
            // The process joins the cgroups between the two waits.
            barrier.wait();
            barrier.wait();
            end.send(match file {
                Some(file) => write_repeatedly(&file, block, percent, workers.into()),
                None => spin(percent),
            })
        })?;
    }
    thread::Builder::new().spawn(move || end.send(keepalive::wait_for_end()))?;
    barrier.wait();
    for cgroup in &stress.cgroups {
        fs::write(cgroup.join("cgroup.procs"), "0").map_err(|error| {
            io::Error::other(format!("cannot join {}: {error}", cgroup.display()))
        })?;
    }
    writeln!(io::stdout(), "{READY}")?;
    barrier.wait();
    ended.recv().unwrap_or(Ok(()))
}

fn spin(percent: u64) -> ! {
    let began = Instant::now();
    loop {
        let used_ms = cpu_time_ms(&processes::read("thread-self", "stat"));
        if Duration::from_millis(used_ms * 100 / percent.max(1)) > began.elapsed() {
            thread::park_timeout(SLICE);
        } else {
            let until = Instant::now() + SLICE;
            while Instant::now() < until {}
        }
    }
}

/// An aligned block that a file system cannot compress.
fn random_block() -> &'static [u8] {
    let bytes = vec![0_u8; BLOCK_BYTES + PAGE_BYTES].leak();
    SmallRng::seed_from_u64(0).fill(&mut *bytes);
    let start = bytes.as_ptr().align_offset(PAGE_BYTES);
    &bytes[start..start + BLOCK_BYTES]
}

/// Opens a file that ends with the process. Direct I/O avoids the page cache, which would count as the task's memory.
fn unlinked_file(directory: &Path) -> io::Result<File> {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
    let cannot =
        |why: &str| io::Error::other(format!("cannot write to {}: {why}", directory.display()));
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::DIRECT;
    let file = File::from(
        rustix::fs::open(directory, flags, Mode::WUSR)
            .map_err(|error| cannot(&error.to_string()))?,
    );
    if rustix::fs::fstatfs(&file)?.f_type == TMPFS_MAGIC {
        return Err(cannot("it is in memory, not on a disk"));
    }
    free_bytes(&file)?;
    Ok(file)
}

/// The free space of the file's disk. Fails below [`FREE_MIN_BYTES`].
fn free_bytes(file: &File) -> io::Result<u64> {
    let disk = rustix::fs::fstatvfs(file)?;
    let free = disk.f_bavail * disk.f_frsize;
    if free < FREE_MIN_BYTES {
        return Err(io::Error::other(format!(
            "Docker's disk has {} MiB free, and I/O stress must leave {} MiB",
            free >> 20,
            FREE_MIN_BYTES >> 20
        )));
    }
    Ok(free)
}

fn write_repeatedly(file: &File, block: &[u8], percent: u64, workers: u64) -> io::Result<()> {
    let size = (free_bytes(file)? / 100 * percent).min(FILES_MAX_BYTES) / workers;
    let blocks = (size / BLOCK_BYTES as u64).max(1);
    loop {
        for index in 0..blocks {
            free_bytes(file)?;
            file.write_all_at(block, index * BLOCK_BYTES as u64)?;
            file.sync_data()?;
        }
    }
}
