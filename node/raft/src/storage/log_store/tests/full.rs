//! A full disk: the node stops with a clear error, loses nothing, and continues once there is space. The error must not call the disk damaged.

use std::fs;
use std::path::Path;

use super::acknowledged::{Acknowledged, WorkerOutput};
use super::rig::{self, system};
use super::worker::{STOPPED, Subject};
use super::{SEED, env_number, reopen};

/// How often the disk fills up.
const TIMES: u64 = 3;
/// The free space in each round. It is less than the log needs, even with purging.
const ROOM_BYTES: u64 = 6 << 20;
/// The disk must fill up before the worker has reported this many lines.
const LINES: u64 = 10_000;
/// The size to which the disk grows after it has been full.
const LARGE: &str = "2g";

#[test]
#[ignore = "needs root; tests/run runs it"]
fn a_full_disk_loses_nothing_on_sled() {
    rig::run(concat!(module_path!(), "::in_child_fill_up"), "sled");
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn a_full_disk_loses_nothing_on_segments() {
    rig::run(concat!(module_path!(), "::in_child_fill_up"), "segments");
}

#[test]
#[ignore = "run by the tests above, with disks of its own"]
fn in_child_fill_up() {
    let Some(task) = rig::task() else { return };
    let subject = Subject::of(&task);
    let seed = env_number(SEED, 1);
    let home = tempfile::tempdir().unwrap();
    let top = home.path().join("disk");
    fs::create_dir(&top).unwrap();
    system("mount", &["-t", "tmpfs", "tmpfs", top.to_str().unwrap()]);
    let dir = top.join("node");
    let mut acknowledged = Acknowledged::default();
    for time in 0..TIMES {
        let at = format!("{task}, full for time {time} of seed {seed}");
        let used = rustix::fs::statvfs(&top).unwrap();
        let used = (used.f_blocks - used.f_bfree) * used.f_frsize;
        resize(&top, &(used + ROOM_BYTES).to_string());
        let mut child = subject.start(&dir, seed + time, None);
        let stopped = acknowledged.read_reports(&mut WorkerOutput::of(&mut child), LINES);
        let why = stopped.unwrap_or_else(|| panic!("{at}: the worker did not say that it stopped"));
        assert!(why.contains("free some space"), "{at}: {why}");
        assert_eq!(child.wait().unwrap().code(), Some(STOPPED), "{at}");
        if let Err(refused) = reopen(&dir, task.parse().unwrap()) {
            let refused = refused.to_string();
            assert!(refused.contains("free some space"), "{at}: {refused}");
        }
        resize(&top, LARGE);
        subject.check(&dir, &acknowledged, &at);
    }
    system("umount", &["--lazy", top.to_str().unwrap()]);
    println!(
        "{task}: {TIMES} times full, {} lines heard, seed {seed}: nothing lost",
        acknowledged.lines
    );
}

fn resize(top: &Path, size: &str) {
    let options = format!("remount,size={size}");
    system("mount", &["-o", &options, top.to_str().unwrap()]);
}
