//! The on-disk records of the process runtime. A process is identified by its pid, start time and boot id, because pids are reused.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::process::Pid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::runtime::{ContainerKey, ContainerSpec, Exit, Health};

/// Directory of running and ended processes.
pub(super) const CONTAINERS: &str = "containers";
/// Directory of exit records. It is separate so that one `stat` detects any new exit.
pub(super) const EXITS: &str = "exits";
/// Directory of health check results. It is separate so that one `stat` detects any change.
pub(super) const HEALTH: &str = "health";

/// The files of one process.
#[derive(Clone, Debug)]
pub(super) struct Files {
    id: String,
    home: PathBuf,
    directory: PathBuf,
    exit: PathBuf,
    health: PathBuf,
}

impl Files {
    /// The files of the container with `key`.
    pub(super) fn of(home: &Path, key: &ContainerKey) -> Self {
        Self::named(home, &format!("{}-{}", key.task, key.container))
    }

    /// The files of the process with the runtime id `id`.
    pub(super) fn named(home: &Path, id: &str) -> Self {
        let directory = home.join(CONTAINERS).join(id);
        Self {
            id: id.to_owned(),
            home: home.to_owned(),
            directory,
            exit: home.join(EXITS).join(format!("{id}.json")),
            health: home.join(HEALTH).join(format!("{id}.json")),
        }
    }

    /// The runtime id.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// The runtime's root directory.
    pub(super) fn home(&self) -> &Path {
        &self.home
    }

    /// The path of the file `name` in this process's directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Creates the directory. The specification is written last, so its presence shows that the directory is complete.
    pub(super) fn create(&self, spec: &ContainerSpec) -> io::Result<()> {
        fs::create_dir_all(self.path("work"))?;
        quorate_files::write_private(&self.path("spec.json"), &serde_json::to_vec(spec)?)
    }

    /// Reads the specification, if the container was created.
    pub(super) fn spec(&self) -> io::Result<Option<ContainerSpec>> {
        read(&self.path("spec.json"))
    }

    /// Reads the shim's record, if the process was started.
    pub(super) fn shim(&self) -> io::Result<Option<ShimRecord>> {
        read(&self.path("shim.json"))
    }

    /// Writes the shim's record.
    pub(super) fn write_shim(&self, record: &ShimRecord) -> io::Result<()> {
        quorate_files::write_private(&self.path("shim.json"), &serde_json::to_vec(record)?)
    }

    /// Reads the exit record, if the process has exited.
    pub(super) fn exit(&self) -> io::Result<Option<Exit>> {
        read(&self.exit)
    }

    /// Writes the exit record. The temporary file is in the process's own directory, because a starting agent deletes unknown
    /// files in the directory of exits.
    pub(super) fn write_exit(&self, exit: &Exit) -> io::Result<()> {
        quorate_files::write_private_via(&self.directory, &self.exit, &serde_json::to_vec(exit)?)
    }

    /// Reads the health check's result, if there is a result yet.
    pub(super) fn health(&self) -> io::Result<Option<Health>> {
        read(&self.health)
    }

    /// Writes the health check's result, with the temporary file placed as in [`Self::write_exit`].
    pub(super) fn write_health(&self, health: &Health) -> io::Result<()> {
        quorate_files::write_private_via(
            &self.directory,
            &self.health,
            &serde_json::to_vec(health)?,
        )
    }

    /// Makes an ended process look as if it had never been started. The exit goes last, so that a crash leaves it ended or created.
    pub(super) fn reset(&self) -> io::Result<()> {
        quorate_files::remove_file(&self.path("shim.json"))?;
        quorate_files::remove_file(&self.health)?;
        quorate_files::remove_file(&self.exit)
    }

    /// Removes all files. The exit record goes last, because without it the process would appear lost.
    pub(super) fn remove(&self) -> io::Result<()> {
        quorate_files::remove_dir(&self.directory)?;
        quorate_files::remove_file(&self.health)?;
        quorate_files::remove_file(&self.exit)
    }
}

/// Creates the directories, and cleans up after crashes during the creation or removal of a container.
pub(super) fn prepare(home: &Path) -> io::Result<()> {
    fs::create_dir_all(home.join(CONTAINERS))?;
    fs::create_dir_all(home.join(EXITS))?;
    fs::create_dir_all(home.join(HEALTH))?;
    let known = all(home)?;
    for files in &known {
        if files.spec()?.is_none() {
            files.remove()?;
        } else {
            crate::migrate::protect_process_specification(&files.path("spec.json"))?;
        }
    }
    remove_orphaned_records(home, &known)
}

/// Removes the exit and health records that belong to no process in `known`.
fn remove_orphaned_records(home: &Path, known: &[Files]) -> io::Result<()> {
    for directory in [EXITS, HEALTH] {
        for entry in fs::read_dir(home.join(directory))? {
            let path = entry?.path();
            let is_its = |files: &Files| files.exit == path || files.health == path;
            if !known.iter().any(is_its) {
                quorate_files::remove_file(&path)?;
            }
        }
    }
    Ok(())
}

/// The files of all processes.
pub(super) fn all(home: &Path) -> io::Result<Vec<Files>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(home.join(CONTAINERS))? {
        if let Ok(id) = entry?.file_name().into_string() {
            found.push(Files::named(home, &id));
        }
    }
    Ok(found)
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The record that a shim writes after it has started its process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShimRecord {
    pub(super) shim: ProcessIdentity,
    pub(super) process: ProcessIdentity,
    /// The cgroups to remove together with the container.
    pub(super) cgroups: Vec<PathBuf>,
}

/// Identifies a process uniquely, even across pid reuse and reboots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProcessIdentity {
    number: i32,
    /// Clock ticks from boot to its start.
    start: u64,
    boot: String,
}

impl ProcessIdentity {
    /// Identifies a live process. This is safe for the caller's children, whose pids cannot be reused until they are reaped.
    pub(super) fn of(pid: Pid) -> io::Result<Self> {
        let status = Stat::read(pid)?;
        Ok(Self {
            number: pid.as_raw_nonzero().get(),
            start: status.start,
            boot: boot()?,
        })
    }

    /// The process id.
    pub(super) fn pid(&self) -> Pid {
        Pid::from_raw(self.number).expect("taken from a Pid, which is never 0")
    }

    /// Whether the process is running. A zombie does not count.
    pub(super) fn is_alive(&self) -> bool {
        let is_same_boot = boot().is_ok_and(|boot| boot == self.boot);
        is_same_boot
            && Stat::read(self.pid()).is_ok_and(|stat| stat.start == self.start && !stat.is_dead)
    }
}

fn boot() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?
        .trim()
        .to_owned())
}

/// What is read from `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stat {
    pub(super) parent: i32,
    pub(super) is_dead: bool,
    start: u64,
    /// CPU time in clock ticks: of the process itself, and of its reaped children.
    pub(super) cpu_ticks: [u64; 2],
    pub(super) resident_pages: u64,
}

impl Stat {
    /// Reads the status of one process.
    pub(super) fn read(pid: Pid) -> io::Result<Self> {
        let text = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()))?;
        Self::parse(&text)
            .ok_or_else(|| io::Error::other("/proc/PID/stat has an unexpected format"))
    }

    /// Reads the status of every process.
    pub(super) fn all() -> impl Iterator<Item = (Pid, Self)> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids =
            entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
        pids.filter_map(|pid| Some((pid, Self::read(pid).ok()?)))
    }

    fn parse(text: &str) -> Option<Self> {
        // The name in parentheses may hold anything, parentheses and spaces too.
        let mut fields = text.rsplit_once(')')?.1.split_whitespace();
        let is_dead = matches!(fields.next()?, "Z" | "X");
        let parent = fields.next()?.parse().ok()?;
        // From the fifth field on.
        let fields: Vec<&str> = fields.collect();
        let number = |field: usize| {
            fields
                .get(field - 5)
                .and_then(|text| text.parse::<u64>().ok())
        };
        let sum = |first: usize| number(first).unwrap_or(0) + number(first + 1).unwrap_or(0);
        let start = number(22)?;
        Some(Self {
            parent,
            is_dead,
            start,
            cpu_ticks: [sum(14), sum(16)],
            resident_pages: number(24).unwrap_or(0),
        })
    }
}

/// Takes the lock that a shim holds until it exits, so that a container never has two shims.
pub(super) fn lock(files: &Files) -> io::Result<File> {
    let file = File::create(files.path("lock"))?;
    file.try_lock()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_exit_written_while_an_agent_starts_is_not_lost() {
        let home = tempfile::tempdir().unwrap();
        prepare(home.path()).unwrap();
        let files = Files::named(home.path(), "task-main");
        fs::create_dir(files.path("")).unwrap();
        let exit = Exit {
            code: Some(137),
            reason: String::new(),
            never_started: false,
            started_ms: None,
            at_ms: 1,
            last_output: String::new(),
        };
        std::thread::scope(|scope| {
            let shim = scope.spawn(|| (0..200).try_for_each(|_| files.write_exit(&exit)));
            while !shim.is_finished() {
                remove_orphaned_records(home.path(), std::slice::from_ref(&files)).unwrap();
            }
            shim.join().unwrap().unwrap();
        });
        assert_eq!(files.exit().unwrap(), Some(exit));
    }

    #[test]
    fn a_process_is_known_again_and_not_mistaken() {
        let own = ProcessIdentity::of(rustix::process::getpid()).unwrap();
        assert!(own.is_alive());
        assert!(
            !ProcessIdentity {
                start: own.start + 1,
                ..own.clone()
            }
            .is_alive()
        );
        assert!(
            !ProcessIdentity {
                boot: "another".to_owned(),
                ..own
            }
            .is_alive()
        );
        let line = "7 (a) b (c)) Z 3 7 7 0 -1 4 0 0 0 0 0 0 0 0 20 0 1 0 4711 0";
        assert_eq!(
            Stat::parse(line),
            Some(Stat {
                parent: 3,
                is_dead: true,
                start: 4711,
                cpu_ticks: [0, 0],
                resident_pages: 0
            })
        );
    }
}
