//! Gives each member a simulated *machine*: a network namespace with one address, and a mount namespace for its optional disk.
//!
//! A sleeping process, the *holder*, keeps each machine's namespaces alive. The namespaces are anonymous, so the kernel removes
//! their interfaces, firewall rules and mounts when the last process in them exits. A bridge in another namespace connects the
//! machines. They cannot reach the host or its network, and the host can reach them only through [`Cluster::enter`].

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::{Deserialize, Serialize};

use super::error::failed_to;
use super::options::{ClusterOptions, Lifetime};
use super::process::ProcessId;
use super::{Cluster, ClusterError, POLL_PAUSE};

/// The name of the machine on which test clients run. No member runs on it.
pub const CLIENTS: &str = "clients";

/// The name of the namespace that contains the bridge.
const SWITCH: &str = "switch";

/// Holders sleep by reading from this FIFO, which is never written to.
const HOLDER_FIFO: &str = "stillness";

/// The file that receives the holders' standard error.
const HOLDERS_LOG: &str = "machines.log";

/// Includes the `sbin` directories, where Debian keeps network and mount tools. The user's PATH may lack them.
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// Starting a process or unmounting a file system normally takes milliseconds, but much longer on a busy host.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The usual locations of libfaketime, which shifts a process's wall clock.
const FAKETIME: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
    "/usr/lib/faketime/libfaketime.so.1",
];

/// A machine of a member, or of the clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// The member's name.
    pub name: String,
    /// The machine's address on the cluster's private network.
    pub address: Ipv4Addr,
    /// The availability zone. A zone fault affects all machines in the zone.
    pub zone: String,
    /// The disk image that is mounted as the member's data directory.
    pub disk: Option<PathBuf>,
    /// The file from which libfaketime reads the wall clock's offset.
    pub clock: Option<PathBuf>,
    pub(super) holder: ProcessId,
}

impl Machine {
    /// A command that runs on this machine.
    #[must_use]
    pub fn command(&self, program: &str) -> Command {
        inside(self.holder, program)
    }

    /// Runs a program on this machine and returns its standard output.
    ///
    /// # Errors
    /// If the program cannot be started or fails. The error includes its standard error.
    pub fn run(&self, program: &str, arguments: &[&str]) -> io::Result<String> {
        finish(self.command(program).args(arguments))
    }

    /// Translates a path in this machine's mount namespace to a path that the host can open.
    #[must_use]
    pub fn path(&self, path: &Path) -> PathBuf {
        let there = path.strip_prefix("/").unwrap_or(path);
        PathBuf::from(format!("/proc/{}/root", self.holder.pid)).join(there)
    }

    /// The `nsenter` command prefix that runs a program on this machine.
    pub(super) fn prefix(&self) -> [String; 4] {
        prefix(self.holder)
    }
}

/// Runs a command to completion. Returns its standard output, or an error that includes its standard error.
pub(crate) fn finish(command: &mut Command) -> io::Result<String> {
    let Output {
        status,
        stdout,
        stderr,
    } = command.stdin(Stdio::null()).output()?;
    if status.success() {
        return Ok(String::from_utf8_lossy(&stdout).into_owned());
    }
    let program = command.get_program().to_string_lossy().into_owned();
    let message = String::from_utf8_lossy(&stderr).trim().to_owned();
    Err(io::Error::other(format!(
        "{program} failed with {status}: {message}"
    )))
}

fn prefix(holder: ProcessId) -> [String; 4] {
    let of = |kind: &str, file: &str| format!("--{kind}=/proc/{}/ns/{file}", holder.pid);
    [
        "nsenter".to_owned(),
        of("net", "net"),
        of("mount", "mnt"),
        "--".to_owned(),
    ]
}

fn inside(holder: ProcessId, program: &str) -> Command {
    let [enter, words @ ..] = prefix(holder);
    let mut command = Command::new(enter);
    command.args(words).arg(program).env("PATH", SYSTEM_PATH);
    command
}

/// Creates and connects the machines of a new cluster. Each holder is added to `children` as soon as it starts.
pub(super) fn build(
    options: &ClusterOptions,
    names: &[String],
    children: &mut Vec<Child>,
) -> Result<Vec<Machine>, ClusterError> {
    let Some(settings) = &options.machines else {
        return Ok(Vec::new());
    };
    let fifo = options.directory.join(HOLDER_FIFO);
    mknodat(CWD, &fifo, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)
        .map_err(|error| failed_to("create the FIFO for the namespace holders")(error.into()))?;
    let mut hold = |name: &str| -> Result<ProcessId, ClusterError> {
        let (child, holder) = start_holder(options, name)
            .map_err(|error| with_holder_log(error, &options.directory))
            .map_err(failed_to(format!("create the namespaces of {name}")))?;
        children.push(child);
        Ok(holder)
    };
    let switch = hold(SWITCH)?;
    let mut machines = Vec::new();
    for (at, name) in names.iter().enumerate() {
        machines.push(Machine {
            name: name.clone(),
            address: address(at),
            zone: zone(name, settings.zones),
            disk: (settings.disk_mib.is_some() && name.starts_with('n'))
                .then(|| options.directory.join(format!("{name}.disk"))),
            clock: (settings.clocks && name.starts_with('n'))
                .then(|| options.directory.join(format!("{name}.clock"))),
            holder: hold(name)?,
        });
    }
    machines.push(Machine {
        name: CLIENTS.to_owned(),
        address: Ipv4Addr::new(198, 18, 0, 254),
        zone: CLIENTS.to_owned(),
        disk: None,
        clock: None,
        holder: hold(CLIENTS)?,
    });
    connect(switch, &machines).map_err(failed_to("connect the machines"))?;
    for machine in &machines {
        set_up_disk_and_clock(machine, settings.disk_mib, &options.directory).map_err(
            failed_to(format!("set up the disk and clock of {}", machine.name)),
        )?;
    }
    Ok(machines)
}

/// The address of the member at position `at`, from the range reserved for network benchmarks (198.18.0.0/15).
pub(super) fn address(at: usize) -> Ipv4Addr {
    Ipv4Addr::new(
        198,
        18,
        0,
        u8::try_from(at + 1).expect("a cluster has sixty members at most"),
    )
}

/// A member's zone. Nodes and agents are each assigned to the zones round-robin.
pub(crate) fn zone(name: &str, zones: usize) -> String {
    let number: usize = name[1..].parse().unwrap_or_default();
    let letter = u8::try_from(number.saturating_sub(1) % zones.clamp(1, 26)).unwrap_or_default();
    format!("zone-{}", char::from(b'a' + letter))
}

fn start_holder(options: &ClusterOptions, name: &str) -> io::Result<(Child, ProcessId)> {
    let mut command = match options.lifetime {
        Lifetime::WithParent => {
            let mut command = Command::new("setpriv");
            command.args(["--pdeathsig", "KILL", "--", "unshare"]);
            command
        }
        Lifetime::Detached => {
            let mut command = Command::new("unshare");
            std::os::unix::process::CommandExt::process_group(&mut command, 0);
            command
        }
    };
    command.args([
        "--net",
        "--mount",
        "--propagation",
        "private",
        "--",
        "sh",
        "-c",
    ]);
    // Passing the directory as an argument lets a later cleanup find this process.
    command
        .args([r#"read -r _ <>"$1/$2""#, "machine"])
        .arg(&options.directory)
        .args([HOLDER_FIFO, name]);
    let child = command
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(options.directory.join(HOLDERS_LOG))?)
        .spawn()?;
    let holder = ProcessId::of(child.id())
        .ok_or_else(|| io::Error::other("the namespace holder exited immediately"))?;
    let is_there = || {
        fs::read_to_string(format!("/proc/{}/comm", holder.pid)).is_ok_and(|name| name == "sh\n")
    };
    wait_until("the namespace holder to start", is_there)?;
    Ok((child, holder))
}

/// Adds the holder's standard error to `error`, because a failed launch deletes the log file.
fn with_holder_log(error: io::Error, directory: &Path) -> io::Error {
    let message = fs::read_to_string(directory.join(HOLDERS_LOG)).unwrap_or_default();
    match message.trim() {
        "" => error,
        message => io::Error::new(error.kind(), format!("{error}: {message}")),
    }
}

/// Connects each machine to the bridge with a veth pair, and assigns its address.
fn connect(switch: ProcessId, machines: &[Machine]) -> io::Result<()> {
    let mut lines = "link add br0 type bridge\nlink set br0 up\n".to_owned();
    for machine in machines {
        let (name, pid) = (&machine.name, machine.holder.pid);
        lines.push_str(&format!(
            "link add {name} type veth peer name eth0 netns {pid}\nlink set {name} master br0 up\n"
        ));
    }
    batch(switch, &lines)?;
    for machine in machines {
        let address = machine.address;
        batch(
            machine.holder,
            &format!("link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\n"),
        )?;
    }
    Ok(())
}

fn batch(holder: ProcessId, lines: &str) -> io::Result<()> {
    let mut child = inside(holder, "ip")
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    child
        .stdin
        .take()
        .expect("it is piped")
        .write_all(lines.as_bytes())?;
    let ended = child.wait_with_output()?;
    if ended.status.success() {
        return Ok(());
    }
    Err(io::Error::other(
        String::from_utf8_lossy(&ended.stderr).trim().to_owned(),
    ))
}

/// Creates the machine's clock file and disk, if it is configured to have them.
fn set_up_disk_and_clock(
    machine: &Machine,
    disk_mib: Option<u64>,
    directory: &Path,
) -> io::Result<()> {
    if let Some(clock) = &machine.clock {
        fs::write(clock, "+0")?;
    }
    let (Some(disk), Some(mib)) = (&machine.disk, disk_mib) else {
        return Ok(());
    };
    File::create(disk)?.set_len(mib << 20)?;
    // `-m 0` reserves no blocks for root. Nodes run as root, and could otherwise still write to a full disk.
    finish(
        Command::new("mkfs.ext4")
            .env("PATH", SYSTEM_PATH)
            .args(["-q", "-F", "-m", "0"])
            .arg(disk),
    )?;
    fs::create_dir_all(directory.join(&machine.name))?;
    mount(machine, &directory.join(&machine.name))
}

pub(super) fn mount(machine: &Machine, top: &Path) -> io::Result<()> {
    let disk = machine
        .disk
        .as_ref()
        .ok_or_else(|| io::Error::other("this machine has no disk of its own"))?;
    finish(
        machine
            .command("mount")
            .args(["-t", "ext4", "-o", "loop"])
            .arg(disk)
            .arg(top),
    )
    .map(drop)
}

pub(super) fn wait_until(what: &str, fact: impl Fn() -> bool) -> io::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !fact() {
        if Instant::now() >= deadline {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("timed out after {TIMEOUT:?} waiting for {what}"),
            ));
        }
        sleep(POLL_PAUSE);
    }
    Ok(())
}

/// The environment variables that make a process read its wall clock offset from the file `clock`.
///
/// # Errors
/// If libfaketime is not installed.
pub(crate) fn clock_environment(clock: &Path) -> io::Result<Vec<(String, String)>> {
    let library = faketime().ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::NotFound,
            "libfaketime is not installed; install the Debian package faketime",
        )
    })?;
    let clock = clock.to_string_lossy().into_owned();
    let pairs = [
        ("LD_PRELOAD", library),
        ("FAKETIME_TIMESTAMP_FILE", &clock),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    Ok(pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .to_vec())
}

/// The path of libfaketime, if it is installed.
#[must_use]
pub fn faketime() -> Option<&'static str> {
    FAKETIME.into_iter().find(|path| Path::new(path).exists())
}

impl Cluster {
    /// The machine of a member.
    ///
    /// # Errors
    /// [`ClusterError::NoMachines`] if the cluster runs on the loopback interface.
    pub fn machine(&self, name: &str) -> Result<&Machine, ClusterError> {
        let machines = &self.state.machines;
        machines
            .iter()
            .find(|machine| machine.name == name)
            .ok_or_else(|| ClusterError::NoMachines {
                name: name.to_owned(),
            })
    }

    /// The machines of all members and of the clients. Empty if the cluster runs on the loopback interface.
    #[must_use]
    pub fn machines(&self) -> &[Machine] {
        &self.state.machines
    }

    /// Moves the calling thread into the clients' network namespace, from which the members are reachable. Only threads spawned
    /// afterwards inherit the namespace, so call this first.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn enter(&self) -> Result<(), ClusterError> {
        let Ok(clients) = self.machine(CLIENTS) else {
            return Ok(());
        };
        let enter = || {
            let namespace = File::open(format!("/proc/{}/ns/net", clients.holder.pid))?;
            Ok(move_into_link_name_space(
                namespace.as_fd(),
                Some(LinkNameSpaceType::Network),
            )?)
        };
        enter().map_err(failed_to("enter the cluster's network (if the cluster is broken, remove it with `quorate-chaos clean`)"))
    }

    /// Kills the holders. A machine's namespaces remain until the other processes in them have exited.
    pub(super) fn end_machines(&mut self) {
        for holder in super::process::mentioning(&self.directory) {
            let words = fs::read(format!("/proc/{}/cmdline", holder.pid)).unwrap_or_default();
            if words
                .split(|byte| *byte == 0)
                .any(|word| word == HOLDER_FIFO.as_bytes())
            {
                // The process may already have exited.
                let _ = holder.signal(rustix::process::Signal::KILL);
            }
        }
        for mut holder in self.holders.drain(..) {
            let _ = holder.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_each_kind_are_in_all_zones() {
        assert_eq!(
            ["n1", "n2", "n3", "n4", "a1", "a5"].map(|name| zone(name, 3)),
            ["zone-a", "zone-b", "zone-c", "zone-a", "zone-a", "zone-b"]
        );
    }
}
