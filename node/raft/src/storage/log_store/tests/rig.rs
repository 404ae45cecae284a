//! Private file systems for a test, which it can fill or cut from power. This needs root and a mount namespace: a file system that another namespace
//! still holds stays alive after it is unmounted, and then even a plain file seems to lose fsynced data.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// The environment variable that passes the task to the child process in the namespace.
const TASK: &str = "QUORATE_STORAGE_RIG";
/// Debian's directories for `mount` and `mkfs`, which are not in every user's PATH.
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
/// How long unmounting may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// `EXT4_IOC_SHUTDOWN` without writing the journal: what is not on disk by now never gets there.
const CUT_POWER: &str = r#"
    my $how = pack("L", 2);
    open(my $top, "<", $ARGV[0]) or die "$!\n";
    ioctl($top, 0x8004587d, $how) or die "$!\n";
"#;

/// Runs the ignored test `name` of this crate in a mount namespace of its own, with `task` to do, and passes on what it prints.
pub(super) fn run(name: &str, task: &str) {
    assert!(
        rustix::process::geteuid().is_root(),
        "this test mounts disks of its own, which only root may do: run it as root"
    );
    let name = name.split_once("::").unwrap().1;
    let ended = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .arg(std::env::current_exe().unwrap())
        .args([name, "--exact", "--ignored", "--nocapture"])
        .env(TASK, task)
        .env("PATH", SYSTEM_PATH)
        .stdin(Stdio::null())
        .output()
        .expect("unshare, of util-linux, is needed");
    let (out, errors) = (
        String::from_utf8_lossy(&ended.stdout),
        String::from_utf8_lossy(&ended.stderr),
    );
    assert!(ended.status.success(), "{out}\n{errors}");
    let summaries = out.lines().filter(|line| line.starts_with(task));
    summaries.for_each(|line| println!("{line}"));
}

/// The task passed to [`run`], or `None` if this process was not started by [`run`].
pub(super) fn task() -> Option<String> {
    std::env::var(TASK).ok()
}

/// Runs a system program, which has to succeed.
pub(super) fn system(program: &str, arguments: &[&str]) {
    let ended = Command::new(program).args(arguments).output();
    let ended = ended.unwrap_or_else(|error| panic!("{program} is needed: {error}"));
    assert!(
        ended.status.success(),
        "{program} {arguments:?}: {}. This test needs loop devices, ext4 and tmpfs",
        String::from_utf8_lossy(&ended.stderr)
    );
}

/// A disk whose power can be cut: an ext4 file system in a file.
pub(super) struct Disk {
    image: PathBuf,
    pub(super) top: PathBuf,
}

impl Disk {
    pub(super) fn new(home: &Path, bytes: u64) -> Self {
        let (image, top) = (home.join("image"), home.join("disk"));
        fs::File::create(&image).unwrap().set_len(bytes).unwrap();
        system("mkfs.ext4", &["-q", "-F", image.to_str().unwrap()]);
        fs::create_dir(&top).unwrap();
        Self { image, top }
    }

    pub(super) fn mount(&self) {
        let (image, top) = (self.image.to_str().unwrap(), self.top.to_str().unwrap());
        system("mount", &["-t", "ext4", "-o", "loop", image, top]);
    }

    /// Simulates a power cut. Nothing more reaches the disk, and all writes fail.
    pub(super) fn cut_power(&self) {
        system("perl", &["-e", CUT_POWER, self.top.to_str().unwrap()]);
    }

    /// Unmounts the disk, and waits until the kernel has released the file system.
    pub(super) fn unmount(&self) {
        let top = self.top.to_str().unwrap();
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let device = mounts.lines().find_map(|line| {
            line.split_once(' ')
                .filter(|(_, rest)| rest.starts_with(top))
        });
        let device = device.unwrap().0.trim_start_matches("/dev/");
        let known = Path::new("/proc/fs/ext4").join(device);
        // The engine's threads close their files shortly after the engine is dropped.
        wait_until("the disk to be unmounted", || {
            let mut unmounting = Command::new("umount");
            let ended = unmounting.arg(top).stderr(Stdio::null()).status();
            ended.unwrap().success()
        });
        wait_until("the kernel to forget the disk", || !known.exists());
    }
}

fn wait_until(what: &str, mut fact: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !fact() {
        assert!(begun.elapsed() < TIMEOUT, "waited in vain for {what}");
        thread::sleep(Duration::from_millis(5));
    }
}
