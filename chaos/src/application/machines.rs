//! Machines with a systemd of their own, made of namespaces by the script `tests/machines`.

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use tempfile::TempDir;

const SCRIPT: &str = include_str!("../../../tests/machines");

/// Machines that end with this value, or with the thread that started them.
#[derive(Debug)]
pub struct Machines {
    process: Child,
    printed: BufReader<ChildStdout>,
    folder: TempDir,
}

impl Machines {
    /// Starts them with the script's `flags`, and waits until they have booted.
    ///
    /// # Errors
    /// If they do not start. The script says why on standard error.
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

    /// Has a file for each address with the id of the machine's first process, and `network` with one of the shared network.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Does `off`, `on`, `erase` or `copy` to these machines.
    ///
    /// # Errors
    /// If the script has failed.
    pub fn switch(&mut self, verb: &str, addresses: &[&str]) -> io::Result<()> {
        let typed = self.process.stdin.as_mut().expect("it is piped");
        writeln!(typed, "{verb} {}", addresses.join(" "))?;
        self.ready()
    }

    fn ready(&mut self) -> io::Result<()> {
        let mut said = String::new();
        self.printed.read_line(&mut said)?;
        match said.as_str() {
            "ready\n" => Ok(()),
            _ => Err(io::Error::other("the machines do not start")),
        }
    }

    fn process_of(&self, name: &str) -> io::Result<String> {
        Ok(fs::read_to_string(self.folder().join(name))?
            .trim()
            .to_owned())
    }

    /// A shell script that runs as root on a machine.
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

    /// Connects a machine to that network, or disconnects it.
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
        // They end with the standard input of their script.
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}
