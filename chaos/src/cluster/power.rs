//! Simulates a power cut, in which a node loses all writes that have not reached its disk.

use std::io;
use std::path::Path;

use super::error::failed_to;
use super::machine::{finish, mount, wait_until};
use super::{Cluster, ClusterError};

/// A Perl script that calls the `EXT4_IOC_SHUTDOWN` ioctl without flushing the journal.
const CUT_POWER: &str = r#"
    my $how = pack("L", 2);
    open(my $top, "<", $ARGV[0]) or die "$!\n";
    ioctl($top, 0x8004587d, $how) or die "$!\n";
"#;

impl Cluster {
    /// Cuts a node's power: discards its unflushed writes, kills its process and unmounts its disk.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn cut_power(&mut self, name: &str) -> Result<(), ClusterError> {
        let doing = || failed_to(format!("cut the power of {name}"));
        let top = self.member(name)?.data_dir(&self.directory);
        let machine = self.machine(name)?.clone();
        if machine.disk.is_none() {
            let what = "the node uses the host's disk, which must not be shut down; start the cluster with --disks";
            return Err(doing()(io::Error::new(io::ErrorKind::Unsupported, what)));
        }
        // This fails if the disk is not mounted, as after an earlier power cut. The ioctl would then shut down the host's file system.
        let device = finish(
            machine
                .command("findmnt")
                .args(["--noheadings", "--output", "SOURCE", "--mountpoint"])
                .arg(&top),
        )
        .map_err(doing())?;
        finish(machine.command("perl").args(["-e", CUT_POWER]).arg(&top)).map_err(doing())?;
        if self.member(name)?.is_alive() {
            self.kill(name)?;
        }
        let known = Path::new("/proc/fs/ext4").join(device.trim().trim_start_matches("/dev/"));
        wait_until("the disk to be unmounted", || {
            finish(machine.command("umount").arg(&top)).is_ok()
        })
        .map_err(doing())?;
        wait_until("the kernel to release the disk", || !known.exists()).map_err(doing())
    }

    /// Restores a node's power: mounts its disk and starts its process, if necessary.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn restore_power(&mut self, name: &str) -> Result<(), ClusterError> {
        let top = self.member(name)?.data_dir(&self.directory);
        let machine = self.machine(name)?;
        // `cut_power` rejects a node without its own disk, so such a node has nothing to mount.
        if machine.disk.is_some()
            && finish(machine.command("mountpoint").arg("-q").arg(&top)).is_err()
        {
            mount(machine, &top).map_err(failed_to(format!("mount the disk of {name}")))?;
        }
        if self.member(name)?.is_alive() {
            return Ok(());
        }
        self.start(name)
    }
}
