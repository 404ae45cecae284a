//! Tests the chaos tool with real experiments on isolated machines. However a run ends, it must leave its results and nothing else.

mod again;
mod application;
mod ended;
mod three_minutes;
mod usage;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use quorate_chaos::cluster::Cluster;
use quorate_tests::harness::{built, quorate_binary};
use quorate_tests::tools::run;
use tempfile::TempDir;

/// The file that captures the tool's output when it runs in the background.
const SAID: &str = "said";

/// A test's directory for the tool's clusters and results. Both are removed on drop.
struct Ground(TempDir);

impl Ground {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("there is a place for temporary files"))
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns the tool's default cluster directory.
    fn directory(&self) -> PathBuf {
        self.path().join("quorate-chaos")
    }

    /// Returns the condition of a cluster member, if it exists.
    fn condition(&self, member: &str) -> Option<&'static str> {
        let cluster = Cluster::open(&self.directory()).ok()?;
        Some(cluster.member(member).ok()?.condition())
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path().join(name), text).expect("the folder can be written to");
    }

    fn read(&self, name: &str) -> String {
        let text = fs::read_to_string(self.path().join(name));
        text.unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Builds a command that runs the tool with these arguments.
    fn tool(&self, words: &str) -> Command {
        let mut command = Command::new(built("QUORATE_CHAOS_BIN", "quorate-chaos"));
        command
            .args(words.split(' '))
            .current_dir(self.path())
            .env("QUORATE_BIN", quorate_binary())
            .env("TMPDIR", self.path())
            .stdin(Stdio::null());
        command
    }

    /// Runs the tool, asserts its exit code, and returns its output.
    fn ends(&self, code: i32, words: &str) -> String {
        let output = self.tool(words).output().expect("the chaos tool starts");
        let Output {
            status,
            stdout,
            stderr,
        } = output;
        let said = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert_eq!(status.code(), Some(code), "{words}: {said}");
        said
    }

    /// Starts the tool and does not wait for it.
    fn begin(&self, words: &str) -> Child {
        let said = File::create(self.path().join(SAID)).expect("the folder can be written to");
        let also = said.try_clone().expect("a file can be shared");
        let mut command = self.tool(words);
        command.stdout(said).stderr(also);
        command.spawn().expect("the chaos tool starts")
    }

    /// Lists leftovers: processes, disks and mounts that use the directory, and cgroups and rules created by faults.
    fn leftovers(&self) -> Vec<String> {
        let told = self.path().to_string_lossy().into_owned();
        let disks = run(
            "losetup",
            &["--list", "--noheadings", "--output", "BACK-FILE"],
        );
        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("there are mounts");
        let rules = run("iptables-save", &[]);
        let mut left = processes(self.path());
        for (text, word) in [
            (disks, told.as_str()),
            (mounts, told.as_str()),
            (rules, "CHAOS"),
        ] {
            let lines = text.lines().filter(|line| line.contains(word));
            left.extend(lines.map(str::to_owned));
        }
        left.extend(groups());
        left
    }
}

/// Stops the cluster of a failed test, which would otherwise keep running after its directory is deleted.
impl Drop for Ground {
    fn drop(&mut self) {
        if self.directory().exists() {
            // The test has failed already, and says why.
            let _ = self.tool("clean").output();
        }
    }
}

fn processes(folder: &Path) -> Vec<String> {
    let told = folder.to_string_lossy().into_owned();
    let entries = fs::read_dir("/proc")
        .expect("there are processes")
        .flatten();
    let ours = entries.filter_map(|entry| {
        let words = fs::read(entry.path().join("cmdline")).ok()?;
        let words = String::from_utf8_lossy(&words).replace('\0', " ");
        let cwd = fs::read_link(entry.path().join("cwd"));
        let works_there = cwd.is_ok_and(|cwd| cwd.starts_with(folder));
        (words.contains(&told) || works_there).then_some(words)
    });
    ours.collect()
}

/// The cgroups by which faults limit processes.
fn groups() -> Vec<String> {
    let controllers = ["cpu", "memory", "blkio", ""].into_iter();
    let folders = controllers.filter_map(|name| {
        let folder = Path::new("/sys/fs/cgroup").join(name);
        fs::read_dir(folder).ok()
    });
    let names = folders
        .flatten()
        .flatten()
        .map(|group| group.file_name().to_string_lossy().into_owned());
    names
        .filter(|name| name.starts_with("quorate-chaos-"))
        .collect()
}
