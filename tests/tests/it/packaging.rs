//! Tests the systemd units of the node and the agent, and the notifications that both send to systemd. The `runbook` test runs
//! them under a real systemd.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use quorate_chaos::cluster::ProcessId;
use quorate_tests::harness::quorate_binary;
use rustix::process::Signal;
use tempfile::TempDir;

/// The timeout for the next notification, on a busy machine.
const WORD_LIMIT: Duration = Duration::from_secs(60);
/// The highest allowed `systemd-analyze security` score, in tenths. A service without sandboxing scores 96.
const EXPOSURE_MAX: &str = "20";

#[test]
fn systemd_has_nothing_to_say_against_the_units() {
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd");
    let binary = quorate_binary().display().to_string();
    for name in ["quorate-server.service", "quorate-agent.service"] {
        let unit = fs::read_to_string(deploy.join(name)).expect("the unit is there");
        // The program is not installed here.
        assert!(unit.contains("ExecStart=/usr/bin/quorate "), "{name}");
        let unit = unit.replace("/usr/bin/quorate", &binary);
        fs::write(folder.path().join(name), unit).expect("the folder is ours");
        analyze(folder.path(), &["verify", &format!("./{name}")]);
    }
    let threshold = format!("--threshold={EXPOSURE_MAX}");
    let security = [
        "security",
        "--offline=true",
        &threshold,
        "./quorate-server.service",
    ];
    analyze(folder.path(), &security);
}

/// Runs `systemd-analyze`, which reports unknown settings on standard error without failing.
fn analyze(folder: &Path, arguments: &[&str]) {
    let mut command = Command::new("systemd-analyze");
    let output = command.args(arguments).current_dir(folder).output();
    let output = output.unwrap_or_else(|error| panic!("systemd-analyze: {error}"));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && said.is_empty(),
        "{arguments:?}: {said}"
    );
}

#[test]
fn a_node_says_that_it_serves_and_lives_and_ends() {
    let addresses = ["--api", "--peer", "--health"].map(|key| [key, "127.0.0.1:0"]);
    says_how_it_is(&[&["server", "--init"][..], addresses.as_flattened()].concat());
}

#[test]
fn an_agent_says_so_even_where_no_node_answers() {
    says_how_it_is(&["agent", "--runtime", "process", "--nodes", "127.0.0.1:1"]);
}

fn says_how_it_is(arguments: &[&str]) {
    let mut supervised = Supervised::start(arguments);
    assert_eq!(supervised.hear(), "READY=1\n");
    for _ in 0..2 {
        assert_eq!(supervised.hear(), "WATCHDOG=1\n");
    }
    supervised.signal(Signal::TERM);
    let mut last = supervised.hear();
    while last == "WATCHDOG=1\n" {
        last = supervised.hear();
    }
    assert_eq!(last, "STOPPING=1\n");
    let status = supervised.process.wait().expect("it is our child");
    assert!(status.success(), "{status}");
}

/// A process, and the socket that receives its systemd notifications.
struct Supervised {
    process: Child,
    socket: UnixDatagram,
    _folder: TempDir,
}

impl Supervised {
    fn start(arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("there is a place for temporary files");
        let place = folder.path().join("notify");
        let socket = UnixDatagram::bind(&place).expect("the folder is ours");
        socket
            .set_read_timeout(Some(WORD_LIMIT))
            .expect("it is not zero");
        let mut command = Command::new(quorate_binary());
        command
            .args(arguments)
            .arg("--data-dir")
            .arg(folder.path().join("data"));
        command
            .env("NOTIFY_SOCKET", place)
            .env("WATCHDOG_USEC", "1000000");
        Self {
            process: command.spawn().expect("the program is there"),
            socket,
            _folder: folder,
        }
    }

    fn hear(&self) -> String {
        let mut word = [0; 64];
        let length = self.socket.recv(&mut word).expect("it says something");
        String::from_utf8_lossy(&word[..length]).into_owned()
    }

    fn signal(&self, signal: Signal) {
        let process = ProcessId::of(self.process.id()).expect("it runs");
        process.signal(signal).expect("it is ours");
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
