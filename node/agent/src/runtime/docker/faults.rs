//! Faults of the machine that keep a Docker engine from starting containers although it answers.

use quorate_proto::agent::MachineHealth;
use rustix::fs::StatVfsMountFlags;
use rustix::process::{Resource, getrlimit};

use super::{Docker, image_store};
use crate::network::has_docker_chains;

/// With less free space than this, pulling an image or creating a container will almost always fail.
const FREE_BYTES_MIN: u64 = 64 << 20;
const FREE_INODES_MIN: u64 = 1_000;
/// A low-space warning also requires less free space than this, because a tenth of a large disk is plenty.
const WARN_BELOW_BYTES: u64 = 20 << 30;

const CHAINS_MISSING: &str = "Docker's firewall chains are gone, so tasks with ports cannot start and bridged tasks reach no other machine. \
                              Restart Docker: systemctl restart docker";

/// The state of the file system that holds Docker's data directory.
#[derive(Clone, Copy)]
struct Disk {
    is_read_only: bool,
    /// Free and total.
    bytes: (u64, u64),
    /// Free and total; btrfs has no total.
    inodes: (u64, u64),
}

impl Disk {
    fn of(directory: &str) -> Option<Self> {
        let disk = rustix::fs::statvfs(directory).ok()?;
        Some(Self {
            is_read_only: disk.f_flag.contains(StatVfsMountFlags::RDONLY),
            bytes: (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize),
            inodes: (disk.f_favail, disk.f_files),
        })
    }

    /// Describes the disk's problem or warning. The texts contain no measurements, because every new text costs a Raft log entry.
    fn assess(self, directory: &str) -> MachineHealth {
        let ((bytes, all_bytes), (inodes, all_inodes)) = (self.bytes, self.inodes);
        let problem = if self.is_read_only {
            Some("is read-only. Check the disk with dmesg, and mount it read-write")
        } else if bytes < FREE_BYTES_MIN {
            Some("is full. Grow the disk or free space; `docker system df` shows what uses it")
        } else if all_inodes > 0 && inodes < FREE_INODES_MIN {
            Some("has no free inodes. Delete files or unused images; `df -i` shows the count")
        } else {
            None
        };
        let warning = if bytes < (all_bytes / 10).min(WARN_BELOW_BYTES) {
            Some("has less than 10% of its space free")
        } else {
            (inodes < all_inodes / 10).then_some("has less than 10% of its inodes free")
        };
        let describe = |what: Option<&str>| {
            what.map(|what| format!("Docker's data directory {directory} {what}"))
                .unwrap_or_default()
        };
        MachineHealth {
            problem: describe(problem),
            warning: describe(warning.filter(|_| problem.is_none())),
        }
    }
}

impl Docker {
    /// Whether the engine's paths are this machine's.
    pub(crate) fn is_local(&self) -> bool {
        super::api::host(self.config.docker_host.as_deref()).starts_with("unix://")
    }

    /// The `task-open-files` limit, if this machine allows that many. With too high a limit, the engine would start no container.
    pub(super) fn open_files(&self) -> Option<i64> {
        let (wanted, allowed) = (
            self.config.task_open_files,
            getrlimit(Resource::Nofile).maximum,
        );
        (wanted > 0 && allowed.is_none_or(|allowed| u64::from(wanted) <= allowed))
            .then_some(wanted.into())
    }

    /// Whether containers keep running while the engine restarts.
    pub(crate) fn has_live_restore(&self) -> bool {
        self.info.live_restore_enabled == Some(true)
    }

    /// Where the engine keeps images and containers.
    pub(crate) fn directories(&self) -> Vec<String> {
        image_store::directories(&self.info)
    }

    pub(super) async fn faults(&self) -> MachineHealth {
        if !self.is_local() {
            return MachineHealth::default();
        }
        let directories = self.directories();
        let assess = move || {
            let each = directories
                .iter()
                .filter_map(|path| Some(Disk::of(path)?.assess(path)));
            each.min_by_key(|health| (health.problem.is_empty(), health.warning.is_empty()))
        };
        let assessed = tokio::task::spawn_blocking(assess).await;
        let mut health = assessed.ok().flatten().unwrap_or_default();
        if health.problem.is_empty()
            && has_docker_chains().await == Some(false)
            && self.needs_chains().await
        {
            CHAINS_MISSING.clone_into(&mut health.problem);
        }
        health
    }

    /// Whether Docker's NAT chains should exist here. They do not with `iptables: false`, or if a rootless engine has its own namespace.
    async fn needs_chains(&self) -> bool {
        let bridge = self.engine.inspect_network("bridge", None).await;
        let options = bridge.ok().and_then(|it| it.options).unwrap_or_default();
        let option = |name| options.get(&format!("com.docker.network.bridge.{name}"));
        let links = tokio::fs::read_to_string("/proc/self/net/dev").await;
        let links = links.unwrap_or_default();
        let mut links = links
            .lines()
            .filter_map(|line| line.trim().split(':').next());
        option("enable_ip_masquerade").is_some_and(|value| value == "true")
            && option("name").is_some_and(|name| links.any(|link| link == name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_fills_is_a_warning_and_then_a_problem() {
        const GIB: u64 = 1 << 30;
        let says = |is_read_only, bytes, inodes| {
            let disk = Disk {
                is_read_only,
                bytes,
                inodes,
            };
            let health = disk.assess("/d");
            format!("{}|{}", health.problem, health.warning)
                .replace("Docker's data directory /d ", "")
        };
        let (room, files) = ((50 * GIB, 100 * GIB), (500_000, 1_000_000));
        assert_eq!(says(false, room, files), "|");
        assert_eq!(says(false, (50 * GIB, 4000 * GIB), (0, 0)), "|");
        assert!(says(true, room, files).starts_with("is read-only"));
        assert!(says(false, (0, 100 * GIB), files).starts_with("is full"));
        assert!(says(false, room, (3, 1_000_000)).starts_with("has no free inodes"));
        assert!(
            says(false, (GIB, 100 * GIB), files).starts_with("|has less than 10% of its space")
        );
        assert!(
            says(false, room, (5_000, 1_000_000)).starts_with("|has less than 10% of its inodes")
        );
    }
}
