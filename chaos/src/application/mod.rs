//! The `application` experiment: runs a web service and a database in real containers, under client load, through eight faults.
//!
//! It checks the application instead of the API, and its machines run systemd and Docker. Unlike other experiments, it therefore
//! has no experiment file and no plan.

mod faults;
mod load;
mod machines;
mod site;
mod verdict;

use std::io;
use std::mem::take;
use std::path::Path;
use std::time::Instant;

use self::load::Load;
pub use self::load::Requests;
pub use self::machines::Machines;
use self::site::{SERVICES, Site};
use self::verdict::Unavoidable;
pub use self::verdict::{Phase, Verdict};
use crate::run::Stop;

/// The experiment's name on the command line.
pub const NAME: &str = "application";
/// The description that `quorate-chaos experiments` shows.
pub const DESCRIPTION: &str = "A web service and a database in containers, under load: a partition, a Docker restart, a firewall flush, a clone, a new address, a reboot without a majority, a power cut and a restore.";
/// The programs that must be installed on the host, each with its Debian package.
pub const PROGRAMS: [(&str, &str); 6] = [
    ("/usr/bin/curl", "curl"),
    ("/lib/systemd/systemd", "systemd"),
    ("/usr/sbin/dockerd", "docker.io"),
    ("/usr/sbin/nft", "nftables"),
    ("/bin/busybox", "busybox-static"),
    ("/usr/bin/redis-server", "redis-server"),
];

const ADDRESSES: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
/// The application has recovered after this many consecutive successful requests of each kind, which takes about ten seconds.
const STREAK: usize = 90;

/// Runs the experiment and writes logs to `out`. Calls `progress` with the name of each phase as it begins.
///
/// # Errors
/// If the application could not be set up, or the run was interrupted.
pub fn run(binary: &Path, out: &Path, stop: &Stop, progress: impl Fn(&str)) -> io::Result<Verdict> {
    progress("set-up");
    let mut site = Site::start(stop.clone())?;
    let load = site.install(binary).and_then(|()| {
        let load = Load::start(&site.machines.network()?)?;
        wait_for_recovery(&site, &load).map(|()| load)
    });
    // The logs are saved first, because they explain a failed set-up.
    site.save_logs(out, "set-up")?;
    let (load, mut verdict) = (load?, Verdict::default());
    for (name, fault) in faults::FAULTS {
        progress(name);
        let mut phase = Phase {
            name,
            ..Phase::default()
        };
        let observed = observe(&mut site, &load, &mut phase, fault);
        if stop.is_requested() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        site.save_logs(out, name)?;
        phase
            .findings
            .extend(observed.as_ref().err().map(ToString::to_string));
        verdict.phases.push(phase);
        if observed.is_err() {
            break;
        }
    }
    Ok(verdict)
}

/// Runs one fault, waits for recovery, and records the measurements in `phase`.
fn observe(
    site: &mut Site,
    load: &Load,
    phase: &mut Phase,
    fault: impl Fn(&mut Site, &Load) -> io::Result<Unavoidable>,
) -> io::Result<()> {
    let began = Instant::now();
    let tasks_before = site.tasks()?;
    let take_requests = || {
        let mut record = load.record();
        (take(&mut record.pages), take(&mut record.writes))
    };
    // Discard the requests from before the fault.
    take_requests();
    let ended = fault(site, load)
        .and_then(|unavoidable| wait_for_recovery(site, load).map(|()| unavoidable));
    (phase.pages, phase.writes) = take_requests();
    phase.seconds = began.elapsed().as_secs();
    let unavoidable = ended?;
    // Remove lost rows from the record, so that later phases do not count them again.
    let acknowledged = load.record().acknowledged.clone();
    let lost = &acknowledged - &site.rows()?;
    load.record().acknowledged.retain(|row| !lost.contains(row));
    phase.lost_rows = lost.len();
    let new_tasks = &site.tasks()? - &tasks_before;
    phase.check(&unavoidable, &new_tasks);
    Ok(())
}

/// Waits until every service runs its desired count, requests succeed, and `quorate status --check` passes.
fn wait_for_recovery(site: &Site, load: &Load) -> io::Result<()> {
    load.record().streaks = [0; 2];
    site.until(
        "the application is healthy and `quorate status --check` passes",
        || {
            site.quorate("status --check >&2")?;
            is_healthy(site, load)
        },
    )
}

/// Whether every service runs its desired count and requests succeed.
fn is_healthy(site: &Site, load: &Load) -> io::Result<bool> {
    for service in SERVICES {
        if !site.runs_exactly(&ADDRESSES, service)? {
            return Ok(false);
        }
    }
    Ok(load.record().streaks.iter().all(|streak| *streak >= STREAK))
}
