//! A helper process that delays or drops packets through NFQUEUE when the kernel's netem cannot be used.
//!
//! The helper runs on the affected machine. It preserves packet order, because TCP treats reordered segments as lost. If the
//! helper dies, packets pass unchanged.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nfq::{Queue, Verdict};
use serde::{Deserialize, Serialize};

use crate::cluster::Machine;

/// The polling interval, which limits the precision of a delay.
const STEP: Duration = Duration::from_millis(1);

/// How often the helper writes its counters to the report file.
const REPORT_EVERY: Duration = Duration::from_millis(200);

/// The helper normally starts in milliseconds, but takes much longer on a busy host.
const START_LIMIT: Duration = Duration::from_secs(10);

/// The helper's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delay {
    /// The NFQUEUE number to which the firewall rules send packets.
    pub queue: u16,
    /// The average delay of a packet.
    pub latency_ms: u64,
    /// The largest random deviation from the average delay, in either direction.
    pub jitter_ms: u64,
    /// The percentage of packets to drop.
    pub loss_percent: u32,
    /// The seed for jitter and loss.
    pub seed: u64,
    /// The file to which the helper writes its counters.
    pub report: PathBuf,
}

/// The numbers of packets that a helper has delayed and dropped.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) delayed: u64,
    pub(super) lost: u64,
}

impl Tally {
    /// Reads the report file, if a helper has written it.
    pub(super) fn read(report: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(report).ok()?).ok()
    }

    /// Replaces the report file atomically.
    fn write(self, report: &Path) -> io::Result<()> {
        let draft = report.with_extension("draft");
        fs::write(&draft, serde_json::to_vec(&self)?)?;
        fs::rename(draft, report)
    }
}

/// Starts `quorate-chaos delay` on a machine and waits until it is ready to receive packets.
pub(super) fn start_helper(machine: &Machine, delay: &Delay) -> io::Result<()> {
    let own = std::env::current_exe()?;
    let mut command = machine.command(&own.to_string_lossy());
    command.arg("delay").arg("--report").arg(&delay.report);
    let numbers = [
        ("--queue", u64::from(delay.queue)),
        ("--latency-ms", delay.latency_ms),
        ("--jitter-ms", delay.jitter_ms),
        ("--loss-percent", u64::from(delay.loss_percent)),
        ("--seed", delay.seed),
    ];
    command.args(
        numbers
            .iter()
            .flat_map(|(flag, value)| [(*flag).to_owned(), value.to_string()]),
    );
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let deadline = Instant::now() + START_LIMIT;
    while Tally::read(&delay.report).is_none() {
        if child.try_wait()?.is_some() || Instant::now() > deadline {
            return Err(io::Error::other(
                "the packet delay helper did not start; check that the kernel supports NFQUEUE",
            ));
        }
        sleep(STEP);
    }
    // The helper runs until it is killed. Reap it in the background, so that it does not become a zombie.
    std::thread::spawn(move || child.wait());
    Ok(())
}

/// The helper's main loop. Delays or drops queued packets until the process is killed.
///
/// # Errors
/// If the kernel does not support NFQUEUE or denies access to it.
pub fn delay_packets(delay: &Delay) -> io::Result<()> {
    let mut queue = Queue::open()?;
    queue.bind(delay.queue)?;
    // The payload is not needed, and the kernel should not segment large packets for the queue.
    queue.set_copy_range(delay.queue, 0)?;
    queue.set_recv_gso(delay.queue, true)?;
    queue.set_nonblocking(true);
    let mut rng = fastrand::Rng::with_seed(delay.seed);
    let (mut held, mut tally) = (VecDeque::new(), Tally::default());
    let mut reported = Instant::now();
    tally.write(&delay.report)?;
    loop {
        match queue.recv() {
            Ok(mut packet) if is_lost(delay.loss_percent, tally, held.len(), &mut rng) => {
                tally.lost += 1;
                packet.set_verdict(Verdict::Drop);
                queue.verdict(packet)?;
            }
            Ok(packet) => {
                let earliest = held.back().map(|(due, _)| *due);
                let due = Instant::now() + lateness(delay, &mut rng);
                held.push_back((earliest.map_or(due, |earliest| due.max(earliest)), packet));
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => sleep(STEP),
            Err(error) => return Err(error),
        }
        while held.front().is_some_and(|(due, _)| *due <= Instant::now()) {
            let Some((_, mut packet)) = held.pop_front() else {
                break;
            };
            tally.delayed += 1;
            packet.set_verdict(Verdict::Accept);
            queue.verdict(packet)?;
        }
        if reported.elapsed() >= REPORT_EVERY {
            reported = Instant::now();
            tally.write(&delay.report)?;
        }
    }
}

/// Decides whether to drop the next packet. `held` is the number of packets being delayed. The first drop is forced after `100 /
/// percent` packets, so that even a short fault on a quiet link has an effect.
fn is_lost(percent: u32, tally: Tally, held: usize, rng: &mut fastrand::Rng) -> bool {
    let spared = tally.delayed + held as u64;
    let is_due = percent > 0 && tally.lost == 0 && spared * u64::from(percent) >= 100;
    rng.u32(0..100) < percent || is_due
}

fn lateness(delay: &Delay, rng: &mut fastrand::Rng) -> Duration {
    let least = delay.latency_ms.saturating_sub(delay.jitter_ms);
    Duration::from_millis(rng.u64(least..=delay.latency_ms + delay.jitter_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_follows_the_percentage_and_the_first_drop_is_forced() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut lost = |percent, delayed, lost| {
            let tally = Tally { delayed, lost };
            let all = (0..10_000).filter(|_| is_lost(percent, tally, 0, &mut rng));
            all.count()
        };
        assert!((400..600).contains(&lost(5, 19, 0)));
        assert_eq!(lost(5, 20, 0), 10_000, "the first drop is forced");
        assert!((400..600).contains(&lost(5, 20, 1)));
        assert_eq!((lost(0, 1_000, 0), lost(100, 0, 0)), (0, 10_000));
    }

    #[test]
    fn a_packet_is_as_late_as_was_asked() {
        let delay = Delay {
            queue: 0,
            latency_ms: 50,
            jitter_ms: 10,
            loss_percent: 0,
            seed: 1,
            report: PathBuf::new(),
        };
        let mut rng = fastrand::Rng::with_seed(delay.seed);
        let late: Vec<_> = (0..1_000)
            .map(|_| lateness(&delay, &mut rng).as_millis())
            .collect();
        assert_eq!(
            (late.iter().min(), late.iter().max()),
            (Some(&40), Some(&60))
        );
        assert_eq!(
            lateness(
                &Delay {
                    latency_ms: 0,
                    jitter_ms: 0,
                    ..delay
                },
                &mut rng
            ),
            Duration::ZERO
        );
    }
}
