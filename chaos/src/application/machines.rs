//! Test machines that each boot their own systemd. The script `tests/machines` builds them from Linux namespaces.

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use tempfile::TempDir;

const SCRIPT: &str = include_str!("../../../tests/machines");

/// A set of running machines. They shut down when this value is dropped, or when the thread that started them exits.
#[derive(Debug)]
pub struct Machines {
    process: Child,
    printed: BufReader<ChildStdout>,
    folder: TempDir,
}

impl Machines {
    /// Starts one machine per address, passing `flags` to the script, and waits until all have booted.
    ///
    /// # Errors
    /// If the machines fail to start. The script prints the reason on standard error.
    pub fn start(flags: &[&str], addresses: &[&str]) -> io::Result<Self> {
        let folder = tempfile::tempdir()?;
        let program = folder.path().join("machines");
        fs::write(&program, SCRIPT)?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
        command.args(flags).arg(folder.path()).args(addresses);
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let printed = BufReader::new(process.stdout.take().expect("it is piped"));
        let mut machines = Self {
            process,
            printed,
            folder,
        };
        machines.ready().map(|()| machines)
    }

    /// The directory of PID files. The file named after an address holds the PID of that machine's init process. The file
    /// `network` holds the PID of a process in the shared network namespace.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Sends the script a command for the given machines and waits for it to finish. `verb` is `off`, `on`, `erase` or `copy`.
    ///
    /// # Errors
    /// If the script has failed.
    pub fn switch(&mut self, verb: &str, addresses: &[&str]) -> io::Result<()> {
        let stdin = self.process.stdin.as_mut().expect("it is piped");
        writeln!(stdin, "{verb} {}", addresses.join(" "))?;
        self.ready()
    }

    fn ready(&mut self) -> io::Result<()> {
        let mut line = String::new();
        self.printed.read_line(&mut line)?;
        match line.as_str() {
            "ready\n" => Ok(()),
            _ => Err(io::Error::other("the machines failed to start")),
        }
    }

    fn process_of(&self, name: &str) -> io::Result<String> {
        Ok(fs::read_to_string(self.folder().join(name))?
            .trim()
            .to_owned())
    }

    /// Builds a command that runs a shell script as root on a machine.
    pub(super) fn shell(&self, address: &str, script: &str) -> io::Result<Command> {
        let mut command = Command::new("nsenter");
        command.args([
            "--all",
            "--root",
            "--wdns=/root",
            "--target",
            &self.process_of(address)?,
        ]);
        command.args([
            "env",
            "-i",
            "HOME=/root",
            "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
            "bash",
            "-euc",
            script,
        ]);
        Ok(command)
    }

    /// The network namespace that joins the machines.
    pub(super) fn network(&self) -> io::Result<File> {
        File::open(format!("/proc/{}/ns/net", self.process_of("network")?))
    }

    /// Connects a machine to the shared network, or disconnects it.
    pub(super) fn set_link(&self, address: &str, is_up: bool) -> io::Result<()> {
        let port = format!("to-{}", address.rsplit('.').next().unwrap_or_default());
        let mut command = Command::new("nsenter");
        command.args([
            "--net",
            "--target",
            &self.process_of("network")?,
            "ip",
            "link",
            "set",
            &port,
        ]);
        command.args(if is_up {
            &["master", "lan"][..]
        } else {
            &["nomaster"]
        });
        crate::cluster::finish(&mut command).map(drop)
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        // The script shuts the machines down when its standard input closes.
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}
