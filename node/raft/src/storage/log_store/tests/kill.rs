//! SIGKILL: a worker is killed at any moment, while it opens its log or during any file operation. Everything that it reported as durable must be
//! there when the disk is opened again. The same disk is reused after each kill.

use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::acknowledged::{Acknowledged, WorkerOutput};
use super::worker::Subject;
use super::{EngineKind, SEED, env_number};

/// The default number of kills per engine. It is enough to hit opening, flushing, snapshots and purging, and takes only seconds.
const KILLS: u64 = 20;
/// The maximum number of lines that a worker reports before it is killed.
const LINES: u64 = 60;

#[test]
fn nothing_acknowledged_is_lost_by_kill_9_on_sled() {
    kill_often(EngineKind::Sled);
}

#[test]
fn nothing_acknowledged_is_lost_by_kill_9_on_segments() {
    kill_often(EngineKind::Segments);
}

fn kill_often(engine: EngineKind) {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("node");
    let subject = Subject::Store(engine);
    let (kills, seed) = (
        env_number("QUORATE_STORAGE_KILLS", KILLS),
        env_number(SEED, 1),
    );
    let mut rng = StdRng::seed_from_u64(seed);
    let mut acknowledged = Acknowledged::default();
    for kill in 0..kills {
        let crash_point = crash_point(&mut rng);
        let mut child = subject.start(&dir, seed + kill, crash_point.as_deref());
        let mut output = WorkerOutput::of(&mut child);
        let stopped = if crash_point.is_none() && rng.random_bool(0.3) {
            // Kill the worker early, often while it is still opening the log.
            let wait = Duration::from_millis(rng.random_range(0..80));
            let killer = thread::spawn(move || {
                thread::sleep(wait);
                kill_now(child);
            });
            let stopped = acknowledged.read_reports(&mut output, u64::MAX);
            killer.join().unwrap();
            stopped
        } else {
            let stopped = acknowledged.read_reports(&mut output, rng.random_range(1..LINES));
            kill_now(child);
            // Reports that are still in the pipe count too.
            stopped.or_else(|| acknowledged.read_reports(&mut output, u64::MAX))
        };
        let at = format!("{} after kill {kill} of seed {seed}", engine.name());
        assert_eq!(stopped, None, "{at}: the worker stopped by itself");
        subject.check(&dir, &acknowledged, &at);
    }
    println!(
        "{}: {kills} kills, {} lines heard, seed {seed}: nothing lost",
        engine.name(),
        acknowledged.lines
    );
}

/// Picks the file operation at which the worker kills itself, or `None` half of the time. Snapshot operations are rare, so they
/// get extra weight.
fn crash_point(rng: &mut StdRng) -> Option<String> {
    match rng.random_range(0..4) {
        0 => Some(format!("snapshots:{}", rng.random_range(1..25))),
        1 => Some(format!(":{}", rng.random_range(1..300))),
        _ => None,
    }
}

fn kill_now(mut child: Child) {
    child.kill().unwrap();
    let ended = child.wait().unwrap();
    assert_eq!(
        ended.signal(),
        Some(9),
        "the worker ended by itself: {ended}"
    );
}
