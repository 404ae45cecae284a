//! Processes that get less than they want: a cgroup of their own, version 1 or 2, for as long as the fault lasts.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, ClusterError, while_};

const ROOT: &str = "/sys/fs/cgroup";

/// The controllers that faults use, by their names in version 1.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "blkio"];

/// What can be limited: by which controller and file in version 1, and by which controller in version 2.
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

/// In which time a limited process gets its part.
const PERIOD_US: u64 = 100_000;

/// Less would not be felt as such: each processor is handed a piece of 256 KiB at a time.
const ROOM_MIN_KIB: u64 = 512;

/// The kernel lets go of a group some time after the last process has left it.
const REMOVE_TRIES: usize = 50;

/// A cgroup that a fault makes: one directory in version 2, one for each controller in version 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    name: String,
    /// Where the process was before, and goes back to.
    homes: BTreeMap<String, PathBuf>,
}

impl Group {
    /// The group that a member is to get by this fault.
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

    /// A group whose processes get the CPU as with systemd's `CPUWeight=`. All of them return to the caller's own cgroup.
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

    /// Lets everybody go back and removes it. What cannot be removed, because tasks of an agent have groups below it, limits nobody.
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
                    // Removing the group, below, is what counts.
                    let _ = fs::write(group.join(file), unlimited);
                }
            }
            for _ in 0..REMOVE_TRIES {
                let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
                for process in members.lines() {
                    // It may have ended since we looked.
                    let _ = fs::write(home.join("cgroup.procs"), process);
                }
                if !group.exists() || fs::remove_dir(&group).is_ok() {
                    break;
                }
                sleep(Duration::from_millis(10));
            }
        }
    }

    /// Makes it for one controller, sets a limit, and puts the member into it.
    fn limit(&self, controller: &str, file: &str, value: &str, process: i32) -> io::Result<()> {
        if is_v2() {
            // Where it is not on already and cannot be switched on, writing the limit says so.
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

/// Each kind of limit, and why it cannot be set here and what would help; nothing if it can.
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
            "cgroups of version 1 are used here, and {controller} is not mounted: mkdir -p {at} && mount -t cgroup -o {controller} {controller} {at}; if it is busy, boot with systemd.unified_cgroup_hierarchy=1, for version 2"
        ));
    }
    if !group.join(file).exists() {
        return Some(format!(
            "cgroups of version 1 are used here, and their {controller} has no {file}; boot with systemd.unified_cgroup_hierarchy=1, for version 2, or another kernel"
        ));
    }
    read_only(&group.join(file))
}

fn missing_v2(root: &Path, controller: &str) -> Option<String> {
    let there = root.join("cgroup.controllers");
    let all = fs::read_to_string(&there).unwrap_or_default();
    if !all.split_whitespace().any(|one| one == controller) {
        return Some(format!(
            "{controller} is not in {}: version 1 may hold it, or the kernel was told to do without (cgroup_disable)",
            there.display()
        ));
    }
    read_only(&root.join("cgroup.subtree_control"))
}

fn read_only(file: &Path) -> Option<String> {
    let error = fs::OpenOptions::new().write(true).open(file).err()?;
    let file = file.display();
    Some(format!(
        "{file}: {error}; a container needs cgroups that it may write to (docker run --privileged)"
    ))
}

/// Which groups a process is in, from what the kernel says about it.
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

/// Whether the system has one hierarchy for all controllers.
pub(super) fn is_v2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// Lets a member have a part of one processor.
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

/// Leaves a member room for so much more memory than it has for itself. What a process has already counts where it took it, so that a limit holds
/// for what it takes from now on. Gives how many KiB that is.
pub(super) fn memory(
    cluster: &Cluster,
    id: u64,
    member: &str,
    growth_percent: u32,
) -> Result<u64, ClusterError> {
    let process = cluster.member(member)?.process;
    let status = process
        .and_then(|process| fs::read_to_string(format!("/proc/{}/status", process.pid)).ok());
    let own_kib = own_kib(&status.unwrap_or_default());
    let room_kib = (own_kib * u64::from(growth_percent) / 100).max(ROOM_MIN_KIB);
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

/// What a process has for itself, from what the kernel says about it: neither its program nor other files, which a build for developers has ten times as
/// much of.
fn own_kib(status: &str) -> u64 {
    let own = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    own.and_then(|own| own.trim().trim_end_matches(" kB").parse().ok())
        .unwrap_or_default()
}

/// Lets a member write so much a second to a device, `MAJOR:MINOR`.
pub(super) fn writing(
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

/// How often a member had to wait for its part of the processor.
pub(super) fn throttled(cluster: &Cluster, id: u64, member: &str) -> Result<u64, ClusterError> {
    let text = fs::read_to_string(
        Group::of(cluster, id, member)?
            .directory("cpu")
            .join("cpu.stat"),
    )
    .unwrap_or_default();
    Ok(counted(&text, "nr_throttled"))
}

/// How often a member wanted more memory than there was room for; if never, how much it took instead.
pub(super) fn refused(
    cluster: &Cluster,
    id: u64,
    member: &str,
    room_kib: u64,
) -> Result<(String, u64), ClusterError> {
    let group = Group::of(cluster, id, member)?.directory("memory");
    let read = |file: &str| fs::read_to_string(group.join(file)).unwrap_or_default();
    let number = |text: String| text.trim().parse::<u64>().unwrap_or_default();
    let (times, taken) = if is_v2() {
        (counted(&read("memory.events"), "max"), read("memory.peak"))
    } else {
        (
            number(read("memory.failcnt")),
            read("memory.max_usage_in_bytes"),
        )
    };
    let mut measure = "times out of room".to_owned();
    if times == 0 {
        let taken_kib = number(taken) >> 10;
        measure += &format!(": {taken_kib} of {room_kib} KiB were taken; leave it less");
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
        .map_err(while_(format!("limit {member}")))?;
    Ok(0)
}

fn counted(text: &str, name: &str) -> u64 {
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
    fn the_kernel_says_where_a_process_was() {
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
    fn the_kernel_says_what_a_process_has_for_itself() {
        let status = "VmRSS:\t   90000 kB\nRssAnon:\t   31416 kB\nRssFile:\t   58584 kB\n";
        assert_eq!((own_kib(status), own_kib("")), (31_416, 0));
    }

    #[test]
    fn each_limit_that_cannot_be_set_is_told_with_what_helps() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let missing = |controller, file| missing_v1(root, controller, file).unwrap_or_default();
        for (controller, file) in [("cpu", "cpu.cfs_quota_us"), ("blkio", "blkio.weight")] {
            fs::create_dir(root.join(controller)).unwrap();
            fs::write(root.join(controller).join("cgroup.procs"), "").unwrap();
            fs::write(root.join(controller).join(file), "").unwrap();
        }
        assert_eq!(missing("cpu", "cpu.cfs_quota_us"), "");
        let said = missing("memory", "memory.limit_in_bytes");
        assert!(said.contains("mount -t cgroup -o memory"), "{said}");
        let said = missing("blkio", "blkio.throttle.write_bps_device");
        assert!(said.contains("unified_cgroup_hierarchy=1"), "{said}");

        fs::write(root.join("cgroup.controllers"), "cpuset cpu memory\n").unwrap();
        fs::write(root.join("cgroup.subtree_control"), "").unwrap();
        assert_eq!(missing_v2(root, "cpu"), None);
        let said = missing_v2(root, "io").unwrap();
        assert!(said.starts_with("io is not in"), "{said}");
    }

    #[test]
    fn counters_are_found_by_their_whole_name() {
        assert_eq!(
            counted(
                "nr_periods 9\nnr_throttled 4\nthrottled_time 12\n",
                "nr_throttled"
            ),
            4
        );
    }
}
