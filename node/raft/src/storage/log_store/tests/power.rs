//! Power cuts: only fsynced data is certain to survive. The file system under a worker is shut down without flushing its journal, and the worker
//! exits on the error. After a remount, everything that was reported as durable must be there. The same disk is reused after each cut. A plain
//! appended and fsynced file is the control: if it loses anything, the test is wrong, not the engine.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::acknowledged::{Acknowledged, WorkerOutput};
use super::rig::{self, Disk};
use super::worker::{STOPPED, Subject};
use super::{SEED, env_number};

/// The default number of power cuts for each engine and for the control.
const CUTS: u64 = 6;
/// Enough space for the log, the snapshots and sled's overhead.
const DISK_BYTES: u64 = 2 << 30;

#[test]
#[ignore = "needs root; tests/run runs it"]
fn nothing_acknowledged_is_lost_by_power_cuts_on_sled() {
    rig::run(concat!(module_path!(), "::in_child_cut_often"), "sled");
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn nothing_acknowledged_is_lost_by_power_cuts_on_segments() {
    rig::run(concat!(module_path!(), "::in_child_cut_often"), "segments");
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn a_plain_synced_file_loses_nothing_by_power_cuts() {
    rig::run(concat!(module_path!(), "::in_child_cut_often"), "control");
}

#[test]
#[ignore = "run by the tests above, with disks of its own"]
fn in_child_cut_often() {
    let Some(task) = rig::task() else { return };
    let subject = Subject::of(&task);
    let (cuts, seed) = (
        env_number("QUORATE_STORAGE_POWER_CUTS", CUTS),
        env_number(SEED, 1),
    );
    let home = tempfile::tempdir().unwrap();
    let disk = Disk::new(home.path(), DISK_BYTES);
    let dir = disk.top.join("node");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut acknowledged = Acknowledged::default();
    for cut in 0..cuts {
        disk.mount();
        let at = format!("{task} before cut {cut} of seed {seed}");
        if cut > 0 {
            subject.check(&dir, &acknowledged, &at);
        }
        let mut child = subject.start(&dir, seed + cut, None);
        let mut output = WorkerOutput::of(&mut child);
        let stopped = acknowledged.read_reports(&mut output, rng.random_range(1..80));
        assert_eq!(stopped, None, "{at}: the disk was sound");
        disk.cut_power();
        let stopped = acknowledged.read_after_power_cut(&mut output);
        assert!(
            stopped.is_some(),
            "{at}: the worker did not say why it ended"
        );
        assert_eq!(child.wait().unwrap().code(), Some(STOPPED), "{at}");
        disk.unmount();
    }
    disk.mount();
    subject.check(
        &dir,
        &acknowledged,
        &format!("{task} after all cuts of seed {seed}"),
    );
    disk.unmount();
    println!(
        "{task}: {cuts} power cuts, {} lines heard, seed {seed}: nothing lost",
        acknowledged.lines
    );
}
