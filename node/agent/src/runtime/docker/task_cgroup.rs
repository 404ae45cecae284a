//! One cgroup for each task that has task-level `cpu` or `memory`. The engine creates the containers' cgroups below it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use tokio::process::Command;

use super::api::{SystemInfo, SystemInfoCgroupDriverEnum, SystemInfoCgroupVersionEnum};
use crate::runtime::TaskId;
use crate::runtime::options::TaskSetup;
use crate::runtime::process::cgroup::{MIB, PERIOD_US, ROOT, quota_us};

/// The cgroup of all tasks, under the cgroupfs driver.
const PARENT: &str = "quorate-tasks";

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

    /// Creates the cgroup with its limits. Idempotent.
    pub(super) async fn create(self, task: TaskId, setup: &TaskSetup) -> io::Result<()> {
        if self == Self::Systemd {
            let slice = self.parent(task);
            let properties = slice_properties(setup);
            let words = ["set-property", "--runtime", &slice]
                .into_iter()
                .chain(properties.iter().map(String::as_str));
            return systemctl(words).await;
        }
        for (file, value) in self.files(task, setup) {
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
    fn files(self, task: TaskId, setup: &TaskSetup) -> Vec<(String, String)> {
        let (memory, quota) = (
            setup.memory_mib.saturating_mul(MIB).to_string(),
            quota_us(setup.cpu_units),
        );
        let (has_memory, has_cpu) = (setup.memory_mib > 0, setup.cpu_units > 0);
        let controllers = || "+memory +cpu".to_owned();
        let files = if self == Self::CgroupfsV2 {
            [
                (true, "cgroup.subtree_control".to_owned(), controllers()),
                (
                    true,
                    format!("{PARENT}/cgroup.subtree_control"),
                    controllers(),
                ),
                (has_memory, format!("{PARENT}/{task}/memory.max"), memory),
                (
                    has_memory,
                    format!("{PARENT}/{task}/memory.swap.max"),
                    "0".to_owned(),
                ),
                (
                    has_cpu,
                    format!("{PARENT}/{task}/cpu.max"),
                    format!("{quota} {PERIOD_US}"),
                ),
            ]
        } else {
            [
                (
                    has_memory,
                    format!("memory/{PARENT}/{task}/memory.use_hierarchy"),
                    "1".to_owned(),
                ),
                (
                    has_memory,
                    format!("memory/{PARENT}/{task}/memory.limit_in_bytes"),
                    memory.clone(),
                ),
                (
                    has_memory,
                    format!("memory/{PARENT}/{task}/memory.memsw.limit_in_bytes"),
                    memory,
                ),
                (
                    has_cpu,
                    format!("cpu/{PARENT}/{task}/cpu.cfs_period_us"),
                    PERIOD_US.to_string(),
                ),
                (
                    has_cpu,
                    format!("cpu/{PARENT}/{task}/cpu.cfs_quota_us"),
                    quota.to_string(),
                ),
            ]
        };
        let wanted = files
            .into_iter()
            .filter(|(is_wanted, file, _)| *is_wanted && !(setup.uses_swap && file.contains("sw")));
        wanted.map(|(_, file, value)| (file, value)).collect()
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

/// The slice's limits as systemd properties, which systemd also translates for cgroup v1.
fn slice_properties(setup: &TaskSetup) -> Vec<String> {
    let hundredths_of_percent = (setup.cpu_units * 10_000 / 1024).max(100);
    let properties = [
        (
            setup.memory_mib > 0,
            format!("MemoryMax={}M", setup.memory_mib),
        ),
        (
            setup.memory_mib > 0 && !setup.uses_swap,
            "MemorySwapMax=0".to_owned(),
        ),
        (
            setup.cpu_units > 0,
            format!("CPUQuota={}%", hundredths_of_percent.div_ceil(100)),
        ),
    ];
    properties
        .into_iter()
        .filter(|(is_wanted, _)| *is_wanted)
        .map(|(_, property)| property)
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
        let setup = TaskSetup {
            cpu_units: 256,
            memory_mib: 64,
            ..TaskSetup::default()
        };
        let written = |driver: Driver, name: &str| {
            driver
                .files(task, &setup)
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
            slice_properties(&setup),
            ["MemoryMax=64M", "MemorySwapMax=0", "CPUQuota=25%"]
        );
    }
}
