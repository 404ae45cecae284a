//! Limits a member's CPU, memory or disk bandwidth by moving it into a temporary cgroup. Supports cgroup versions 1 and 2.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, ClusterError, failed_to};

const ROOT: &str = "/sys/fs/cgroup";

/// The controllers that faults use, by their names in version 1.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "blkio"];

/// For each kind of limit: its label in `doctor`, its version 1 controller and file, and its version 2 controller.
const KINDS: [(&str, &str, &str, &str); 3] = [
    ("little processor", "cpu", "cpu.cfs_quota_us", "cpu"),
    ("little memory", "memory", "memory.limit_in_bytes", "memory"),
    (
        "slow disk",
        "blkio",
        "blkio.throttle.write_bps_device",
        "io",
    ),
];

/// The period to which a CPU quota applies.
const PERIOD_US: u64 = 100_000;

/// The smallest memory limit. A smaller limit would be imprecise, because the kernel charges memory in batches of 256 KiB per CPU.
const ROOM_MIN_KIB: u64 = 512;

/// Removal is retried, because a cgroup stays busy for a moment after its last process has left.
const REMOVE_TRIES: usize = 50;

/// A temporary cgroup. It is one directory in version 2, and one directory per controller in version 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    name: String,
    /// The process's original cgroup for each controller. The process returns there when the limit is lifted.
    homes: BTreeMap<String, PathBuf>,
}

impl Group {
    /// Describes the cgroup for fault `id` on a member, without creating it.
    pub(super) fn of(cluster: &Cluster, id: u64, member: &str) -> Result<Self, ClusterError> {
        let process = cluster.member(member)?.process;
        let text = process
            .and_then(|process| fs::read_to_string(format!("/proc/{}/cgroup", process.pid)).ok());
        let homes = homes(&text.unwrap_or_default(), is_v2());
        Ok(Self {
            name: format!("quorate-chaos-{}-{id}-{member}", cluster.identity().account),
            homes,
        })
    }

    /// Moves `processes` into a new cgroup with a CPU weight, like systemd's `CPUWeight=`. [`Group::free`] moves them to the caller's cgroup.
    ///
    /// # Errors
    /// If the cgroup cannot be made, or a process cannot be moved.
    pub fn with_cpu_weight(name: String, weight: u64, processes: &[i32]) -> io::Result<Self> {
        let homes = homes(&fs::read_to_string("/proc/self/cgroup")?, is_v2());
        let group = Self { name, homes };
        let (file, value) = if is_v2() {
            ("cpu.weight", weight)
        } else {
            ("cpu.shares", weight * 1024 / 100)
        };
        processes
            .iter()
            .try_for_each(|process| group.limit("cpu", file, &value.to_string(), *process))
            .inspect_err(|_| group.free())?;
        Ok(group)
    }

    /// Lifts the limits, moves the processes back and removes the cgroup. If an agent's tasks have child cgroups in it, the
    /// cgroup remains without limits.
    pub fn free(&self) {
        for (controller, home) in &self.homes {
            let group = Path::new(ROOT).join(controller).join(&self.name);
            for (file, unlimited) in [
                ("cpu.cfs_quota_us", "-1"),
                ("memory.limit_in_bytes", "-1"),
                ("cpu.max", "max"),
                ("memory.max", "max"),
            ] {
                if group.join(file).exists() {
                    // A failure is harmless if the cgroup is removed below.
                    let _ = fs::write(group.join(file), unlimited);
                }
            }
            for _ in 0..REMOVE_TRIES {
                let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
                for process in members.lines() {
                    // The process may already have exited.
                    let _ = fs::write(home.join("cgroup.procs"), process);
                }
                if !group.exists() || fs::remove_dir(&group).is_ok() {
                    break;
                }
                sleep(Duration::from_millis(10));
            }
        }
    }

    /// Creates the cgroup for one controller, sets a limit, and moves the process into it.
    fn limit(&self, controller: &str, file: &str, value: &str, process: i32) -> io::Result<()> {
        if is_v2() {
            // If the controller cannot be enabled, writing the limit below reports the error.
            let _ = fs::write(
                Path::new(ROOT).join("cgroup.subtree_control"),
                format!("+{controller}"),
            );
        }
        let group = self.directory(controller);
        fs::create_dir_all(&group)?;
        fs::write(group.join(file), value)?;
        fs::write(group.join("cgroup.procs"), process.to_string())
    }

    pub(super) fn directory(&self, controller: &str) -> PathBuf {
        Path::new(ROOT)
            .join(if is_v2() { "" } else { controller })
            .join(&self.name)
    }
}

/// Checks each kind of limit. Returns its label and, if it is unavailable, the reason and a remedy.
pub(super) fn examine() -> [(&'static str, Option<String>); 3] {
    KINDS.map(|(faults, v1, file, v2)| {
        let missing = if is_v2() {
            missing_v2(Path::new(ROOT), v2)
        } else {
            missing_v1(Path::new(ROOT), v1, file)
        };
        (faults, missing)
    })
}

fn missing_v1(root: &Path, controller: &str, file: &str) -> Option<String> {
    let group = root.join(controller);
    let at = group.display();
    if !group.join("cgroup.procs").exists() {
        return Some(format!(
            "the cgroup v1 controller {controller} is not mounted; run `mkdir -p {at} && mount -t cgroup -o {controller} {controller} {at}`. If the controller is busy, boot with systemd.unified_cgroup_hierarchy=1 to use cgroup v2"
        ));
    }
    if !group.join(file).exists() {
        return Some(format!(
            "the cgroup v1 controller {controller} has no {file}; boot with systemd.unified_cgroup_hierarchy=1 to use cgroup v2, or use another kernel"
        ));
    }
    read_only(&group.join(file))
}

fn missing_v2(root: &Path, controller: &str) -> Option<String> {
    let there = root.join("cgroup.controllers");
    let all = fs::read_to_string(&there).unwrap_or_default();
    if !all.split_whitespace().any(|one| one == controller) {
        return Some(format!(
            "{controller} is not in {}; check whether cgroup v1 is using it or the kernel parameter cgroup_disable turns it off",
            there.display()
        ));
    }
    read_only(&root.join("cgroup.subtree_control"))
}

fn read_only(file: &Path) -> Option<String> {
    let error = fs::OpenOptions::new().write(true).open(file).err()?;
    let file = file.display();
    Some(format!(
        "cannot write to {file}: {error}; in a container, make cgroups writable with `docker run --privileged`"
    ))
}

/// Parses `/proc/PID/cgroup` into the process's cgroup directory for each controller.
fn homes(text: &str, is_v2: bool) -> BTreeMap<String, PathBuf> {
    let mut homes = BTreeMap::new();
    for line in text.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else {
            continue;
        };
        let path = path.trim_start_matches('/');
        for controller in controllers.split(',') {
            let counts = if is_v2 {
                controller.is_empty()
            } else {
                CONTROLLERS.contains(&controller)
            };
            if counts {
                homes.insert(
                    controller.to_owned(),
                    Path::new(ROOT).join(controller).join(path),
                );
            }
        }
    }
    homes
}

/// Whether the host uses cgroup version 2.
pub(super) fn is_v2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// Limits a member to a percentage of one CPU.
pub(super) fn cpu(
    cluster: &Cluster,
    id: u64,
    member: &str,
    percent: u32,
) -> Result<u64, ClusterError> {
    let quota = u64::from(percent) * PERIOD_US / 100;
    let (file, value) = if is_v2() {
        ("cpu.max", format!("{quota} {PERIOD_US}"))
    } else {
        ("cpu.cfs_quota_us", quota.to_string())
    };
    limit(cluster, id, member, ["cpu", file, &value])
}

/// Limits a member's memory growth to a percentage of its anonymous memory, and returns the limit in KiB. Existing memory stays
/// charged to the original cgroup, so the limit applies only to new allocations.
pub(super) fn memory(
    cluster: &Cluster,
    id: u64,
    member: &str,
    growth_percent: u32,
) -> Result<u64, ClusterError> {
    let process = cluster.member(member)?.process;
    let status = process
        .and_then(|process| fs::read_to_string(format!("/proc/{}/status", process.pid)).ok());
    let anonymous_kib = anonymous_kib(&status.unwrap_or_default());
    let room_kib = (anonymous_kib * u64::from(growth_percent) / 100).max(ROOM_MIN_KIB);
    let file = if is_v2() {
        "memory.max"
    } else {
        "memory.limit_in_bytes"
    };
    limit(
        cluster,
        id,
        member,
        ["memory", file, &(room_kib << 10).to_string()],
    )?;
    Ok(room_kib)
}

/// Parses a process's anonymous memory from `/proc/PID/status`. The executable and other mapped files are excluded, because they
/// are ten times as large in a debug build.
fn anonymous_kib(status: &str) -> u64 {
    let own = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    own.and_then(|own| own.trim().trim_end_matches(" kB").parse().ok())
        .unwrap_or_default()
}

/// Limits a member's writes to `bytes` per second. `device` has the form `MAJOR:MINOR`.
pub(super) fn write_rate(
    cluster: &Cluster,
    id: u64,
    member: &str,
    device: &str,
    bytes: u64,
) -> Result<u64, ClusterError> {
    if is_v2() {
        return limit(
            cluster,
            id,
            member,
            ["io", "io.max", &format!("{device} wbps={bytes}")],
        );
    }
    limit(
        cluster,
        id,
        member,
        [
            "blkio",
            "blkio.throttle.write_bps_device",
            &format!("{device} {bytes}"),
        ],
    )
}

/// How many times the CPU limit throttled a member.
pub(super) fn throttled(cluster: &Cluster, id: u64, member: &str) -> Result<u64, ClusterError> {
    let text = fs::read_to_string(
        Group::of(cluster, id, member)?
            .directory("cpu")
            .join("cpu.stat"),
    )
    .unwrap_or_default();
    Ok(counter(&text, "nr_throttled"))
}

/// How many times a member hit its memory limit, with a label. If the count is 0, the label includes the peak usage.
pub(super) fn memory_limit_hits(
    cluster: &Cluster,
    id: u64,
    member: &str,
    room_kib: u64,
) -> Result<(String, u64), ClusterError> {
    let group = Group::of(cluster, id, member)?.directory("memory");
    let read = |file: &str| fs::read_to_string(group.join(file)).unwrap_or_default();
    let number = |text: String| text.trim().parse::<u64>().unwrap_or_default();
    let (times, taken) = if is_v2() {
        (counter(&read("memory.events"), "max"), read("memory.peak"))
    } else {
        (
            number(read("memory.failcnt")),
            read("memory.max_usage_in_bytes"),
        )
    };
    let mut measure = "memory limit hits".to_owned();
    if times == 0 {
        let taken_kib = number(taken) >> 10;
        measure += &format!(": only {taken_kib} of {room_kib} KiB were used; lower growthPercent");
    }
    Ok((measure, times))
}

fn limit(
    cluster: &Cluster,
    id: u64,
    member: &str,
    [controller, file, value]: [&str; 3],
) -> Result<u64, ClusterError> {
    let process = cluster
        .member(member)?
        .process
        .map_or(0, |process| process.pid);
    let group = Group::of(cluster, id, member)?;
    group
        .limit(controller, file, value, process)
        .map_err(failed_to(format!("limit {member}")))?;
    Ok(0)
}

fn counter(text: &str, name: &str) -> u64 {
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines
        .filter(|(key, _)| *key == name)
        .find_map(|(_, value)| value.trim().parse().ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_membership_is_parsed() {
        let v1 = homes(
            "7:blkio:/\n4:memory:/jobs/7\n2:cpuacct:/\n1:cpu:/\n0::/\n",
            false,
        );
        assert_eq!(v1["memory"], Path::new("/sys/fs/cgroup/memory/jobs/7"));
        assert_eq!(v1.keys().collect::<Vec<_>>(), ["blkio", "cpu", "memory"]);
        let v2 = homes("0::/system.slice/a.service\n", true);
        assert_eq!(v2[""], Path::new("/sys/fs/cgroup/system.slice/a.service"));
    }

    #[test]
    fn anonymous_memory_is_parsed() {
        let status = "VmRSS:\t   90000 kB\nRssAnon:\t   31416 kB\nRssFile:\t   58584 kB\n";
        assert_eq!((anonymous_kib(status), anonymous_kib("")), (31_416, 0));
    }

    #[test]
    fn an_unavailable_limit_is_reported_with_a_remedy() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let missing = |controller, file| missing_v1(root, controller, file).unwrap_or_default();
        for (controller, file) in [("cpu", "cpu.cfs_quota_us"), ("blkio", "blkio.weight")] {
            fs::create_dir(root.join(controller)).unwrap();
            fs::write(root.join(controller).join("cgroup.procs"), "").unwrap();
            fs::write(root.join(controller).join(file), "").unwrap();
        }
        assert_eq!(missing("cpu", "cpu.cfs_quota_us"), "");
        let output = missing("memory", "memory.limit_in_bytes");
        assert!(output.contains("mount -t cgroup -o memory"), "{output}");
        let output = missing("blkio", "blkio.throttle.write_bps_device");
        assert!(output.contains("unified_cgroup_hierarchy=1"), "{output}");

        fs::write(root.join("cgroup.controllers"), "cpuset cpu memory\n").unwrap();
        fs::write(root.join("cgroup.subtree_control"), "").unwrap();
        assert_eq!(missing_v2(root, "cpu"), None);
        let output = missing_v2(root, "io").unwrap();
        assert!(output.starts_with("io is not in"), "{output}");
    }

    #[test]
    fn counters_are_found_by_their_whole_name() {
        assert_eq!(
            counter(
                "nr_periods 9\nnr_throttled 4\nthrottled_time 12\n",
                "nr_throttled"
            ),
            4
        );
    }
}
