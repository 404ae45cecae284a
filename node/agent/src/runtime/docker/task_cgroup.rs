//! One cgroup for each task, below one cgroup for all tasks. The engine creates the containers' cgroups below their task's.
//!
//! The common parent keeps memory and processes for the machine itself, and makes CPU shares count between all tasks.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use tokio::process::Command;

use super::api::{SystemInfo, SystemInfoCgroupDriverEnum, SystemInfoCgroupVersionEnum};
use crate::runtime::TaskId;
use crate::runtime::process::cgroup::{MIB, PERIOD_US, ROOT, quota_us};

/// The cgroup of all tasks, under the cgroupfs driver.
const PARENT: &str = "quorate-tasks";
/// The cgroup of all tasks, under the systemd driver. systemd derives a slice's parent from its name.
const PARENT_SLICE: &str = "quorate.slice";

/// The limits of one cgroup. Zero means that there is no such limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) memory_mib: u64,
    /// The memory that the kernel leaves to the cgroup while others are above their share. cgroup v1 has no such setting.
    pub(super) reserved_mib: u64,
    /// Whether memory beyond the limit must not go to swap.
    pub(super) denies_swap: bool,
    pub(super) cpu_units: u64,
    /// The weight among its siblings, in CPU units.
    pub(super) cpu_shares: u64,
    /// The number of processes and threads.
    pub(super) processes: u64,
}

impl Limits {
    /// Leaves out the limits for which the engine reports no controller.
    pub(super) fn supported_by(self, info: &SystemInfo) -> Self {
        let if_has =
            |controller: Option<bool>, limit| if controller == Some(false) { 0 } else { limit };
        Self {
            memory_mib: if_has(info.memory_limit, self.memory_mib),
            reserved_mib: if_has(info.memory_limit, self.reserved_mib),
            denies_swap: self.denies_swap && info.memory_limit != Some(false),
            cpu_units: if_has(info.cpu_cfs_quota, self.cpu_units),
            cpu_shares: if_has(info.cpu_shares, self.cpu_shares),
            processes: if_has(info.pids_limit, self.processes),
        }
    }

    /// The shares on the scale of cgroup v2, where a core weighs 100.
    fn cpu_weight(self) -> u64 {
        self.cpu_shares
            .saturating_mul(100)
            .div_ceil(1024)
            .min(10_000)
    }
}

/// How the engine manages cgroups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Driver {
    CgroupfsV1,
    CgroupfsV2,
    /// Each task is a systemd slice, with cgroup v1 or v2.
    Systemd,
}

impl Driver {
    /// `None` if this agent cannot create cgroups for the engine: it is not root, or the engine is elsewhere or rootless.
    pub(super) fn of(info: &SystemInfo) -> Option<Self> {
        let is_local = info
            .docker_root_dir
            .as_deref()
            .is_some_and(|path| Path::new(path).exists());
        let is_rootless = info
            .security_options
            .iter()
            .flatten()
            .any(|option| option.contains("rootless"));
        let (driver, root) = match (info.cgroup_driver?, info.cgroup_version) {
            (SystemInfoCgroupDriverEnum::SYSTEMD, _) => {
                (Self::Systemd, PathBuf::from("/run/systemd/system"))
            }
            (SystemInfoCgroupDriverEnum::CGROUPFS, Some(SystemInfoCgroupVersionEnum::_2)) => {
                (Self::CgroupfsV2, PathBuf::from(ROOT))
            }
            (SystemInfoCgroupDriverEnum::CGROUPFS, _) => {
                (Self::CgroupfsV1, Path::new(ROOT).join("memory"))
            }
            _ => return None,
        };
        (is_local && !is_rootless && rustix::fs::access(&root, Access::WRITE_OK).is_ok())
            .then_some(driver)
    }

    /// The value of Docker's `CgroupParent`.
    pub(super) fn parent(self, task: TaskId) -> String {
        match self {
            Self::Systemd => format!("quorate-{task}.slice"),
            Self::CgroupfsV1 | Self::CgroupfsV2 => format!("/{PARENT}/{task}"),
        }
    }

    /// The directory with the memory statistics of one task, or with `None` of all tasks.
    pub(super) fn memory_directory(self, task: Option<TaskId>) -> PathBuf {
        let of_v1 = Path::new(ROOT).join("memory");
        let mut path = if of_v1.exists() { of_v1 } else { ROOT.into() };
        if self == Self::Systemd {
            path.push(PARENT_SLICE);
            path.extend(task.map(|task| self.parent(task)));
        } else {
            path.push(PARENT);
            path.extend(task.map(|task| task.to_string()));
        }
        path
    }

    /// Creates the cgroup of one task, or with `None` that of all tasks. Idempotent.
    pub(super) async fn create(self, task: Option<TaskId>, limits: Limits) -> io::Result<()> {
        if self == Self::Systemd {
            let slice = task.map_or_else(|| PARENT_SLICE.to_owned(), |task| self.parent(task));
            let properties = slice_properties(limits);
            let words = ["set-property", "--runtime", &slice]
                .into_iter()
                .chain(properties.iter().map(String::as_str));
            return systemctl(words).await;
        }
        for (file, value) in self.files(task, limits) {
            let path = Path::new(ROOT).join(file);
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            // The kernel has the files for swap only where it accounts swap.
            if path.exists() || !path.to_string_lossy().contains("sw") {
                fs::write(&path, value).map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
                })?;
            }
        }
        Ok(())
    }

    /// The files to write and their values, in order. Paths are relative to the cgroup root.
    fn files(self, task: Option<TaskId>, limits: Limits) -> Vec<(String, String)> {
        let group = task.map_or_else(|| PARENT.to_owned(), |task| format!("{PARENT}/{task}"));
        let is_v2 = self == Self::CgroupfsV2;
        let mut files = Vec::new();
        for (name, value) in if is_v2 {
            v2_settings(limits)
        } else {
            v1_settings(limits)
        } {
            let controller = name.split('.').next().unwrap_or_default();
            if is_v2 {
                let above = [String::new(), format!("{PARENT}/")];
                files.extend(above.map(|path| {
                    (
                        format!("{path}cgroup.subtree_control"),
                        format!("+{controller}"),
                    )
                }));
                files.push((format!("{group}/{name}"), value));
            } else {
                files.push((format!("{controller}/{group}/{name}"), value));
            }
        }
        files
    }

    /// Removes the task's cgroup. Fails while it still contains a container's cgroup.
    pub(super) async fn remove(self, task: TaskId) -> io::Result<()> {
        if self == Self::Systemd {
            let slice = self.parent(task);
            systemctl(["stop", &slice]).await?;
            return quorate_files::remove_dir(
                &Path::new("/run/systemd/system.control").join(slice + ".d"),
            );
        }
        // With cgroup v1, the engine has created the cgroup in every hierarchy.
        let hierarchies = fs::read_dir(ROOT)?
            .flatten()
            .map(|entry| entry.path())
            .filter(|_| self == Self::CgroupfsV1);
        for root in hierarchies.chain([PathBuf::from(ROOT)]) {
            let directory = root.join(PARENT).join(task.to_string());
            if let Err(error) = fs::remove_dir(&directory)
                && directory.exists()
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

/// A setting's name and value.
type Setting = (&'static str, String);

fn wanted<const N: usize>(all: [(bool, &'static str, String); N]) -> Vec<Setting> {
    let wanted = all.into_iter().filter(|(is_wanted, ..)| *is_wanted);
    wanted.map(|(_, name, value)| (name, value)).collect()
}

fn v1_settings(limits: Limits) -> Vec<Setting> {
    let memory = limits.memory_mib.saturating_mul(MIB).to_string();
    wanted([
        (
            limits.memory_mib > 0,
            "memory.use_hierarchy",
            "1".to_owned(),
        ),
        (
            limits.memory_mib > 0,
            "memory.limit_in_bytes",
            memory.clone(),
        ),
        (limits.denies_swap, "memory.memsw.limit_in_bytes", memory),
        (
            limits.cpu_units > 0,
            "cpu.cfs_period_us",
            PERIOD_US.to_string(),
        ),
        (
            limits.cpu_units > 0,
            "cpu.cfs_quota_us",
            quota_us(limits.cpu_units).to_string(),
        ),
        (
            limits.cpu_shares > 0,
            "cpu.shares",
            limits.cpu_shares.to_string(),
        ),
        (
            limits.processes > 0,
            "pids.max",
            limits.processes.to_string(),
        ),
    ])
}

fn v2_settings(limits: Limits) -> Vec<Setting> {
    wanted([
        (
            limits.memory_mib > 0,
            "memory.max",
            limits.memory_mib.saturating_mul(MIB).to_string(),
        ),
        (
            limits.reserved_mib > 0,
            "memory.low",
            limits.reserved_mib.saturating_mul(MIB).to_string(),
        ),
        (limits.denies_swap, "memory.swap.max", "0".to_owned()),
        (
            limits.cpu_units > 0,
            "cpu.max",
            format!("{} {PERIOD_US}", quota_us(limits.cpu_units)),
        ),
        (
            limits.cpu_shares > 0,
            "cpu.weight",
            limits.cpu_weight().to_string(),
        ),
        (
            limits.processes > 0,
            "pids.max",
            limits.processes.to_string(),
        ),
    ])
}

/// The limits as systemd properties, which systemd also translates for cgroup v1.
fn slice_properties(limits: Limits) -> Vec<String> {
    let percent = (limits.cpu_units * 100).div_ceil(1024);
    let settings = wanted([
        (
            limits.memory_mib > 0,
            "MemoryMax",
            format!("{}M", limits.memory_mib),
        ),
        (
            limits.reserved_mib > 0,
            "MemoryLow",
            format!("{}M", limits.reserved_mib),
        ),
        (limits.denies_swap, "MemorySwapMax", "0".to_owned()),
        (limits.cpu_units > 0, "CPUQuota", format!("{percent}%")),
        (
            limits.cpu_shares > 0,
            "CPUWeight",
            limits.cpu_weight().to_string(),
        ),
        (
            true,
            "TasksMax",
            Some(limits.processes)
                .filter(|it| *it > 0)
                .map_or_else(|| "infinity".to_owned(), |it| it.to_string()),
        ),
    ]);
    settings
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

async fn systemctl<'a>(words: impl IntoIterator<Item = &'a str>) -> io::Result<()> {
    let output = Command::new("systemctl")
        .args(words)
        .kill_on_drop(true)
        .output()
        .await?;
    if !output.status.success() {
        return Err(io::Error::other(format!(
            "systemctl: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_driver_gets_the_limits_in_its_own_terms() {
        let task = TaskId::parse(&"a".repeat(32)).unwrap();
        let limits = Limits {
            memory_mib: 64,
            reserved_mib: 32,
            denies_swap: true,
            cpu_units: 256,
            cpu_shares: 256,
            processes: 900,
        };
        let written = |driver: Driver, name: &str| {
            driver
                .files(Some(task), limits)
                .into_iter()
                .find(|(file, _)| file.ends_with(name))
                .unwrap()
                .1
        };
        assert_eq!(
            [
                written(Driver::CgroupfsV2, "memory.max"),
                written(Driver::CgroupfsV2, "cpu.max")
            ],
            ["67108864", "25000 100000"]
        );
        assert_eq!(written(Driver::CgroupfsV1, "cpu.cfs_quota_us"), "25000");
        assert_eq!(
            slice_properties(limits),
            [
                "MemoryMax=64M",
                "MemoryLow=32M",
                "MemorySwapMax=0",
                "CPUQuota=25%",
                "CPUWeight=25",
                "TasksMax=900"
            ]
        );
        assert_eq!(written(Driver::CgroupfsV1, "cpu.shares"), "256");
        assert_eq!(written(Driver::CgroupfsV2, "cpu.weight"), "25");
        assert_eq!(written(Driver::CgroupfsV2, "pids.max"), "900");
        assert_eq!(written(Driver::CgroupfsV2, "memory.low"), "33554432");
        let info = SystemInfo {
            memory_limit: Some(false),
            ..SystemInfo::default()
        };
        let without_memory = Driver::CgroupfsV2.files(None, limits.supported_by(&info));
        assert!(!format!("{without_memory:?}").contains("memory"));
    }
}
