//! Finds the directory of an EFS volume, and makes sure that the share is mounted there. An unmounted mount point is an ordinary
//! directory, into which a task would write without noticing.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statfs, statx};

use crate::runtime::options::EfsVolume;

/// The `statfs` types of NFS, SMB (three kinds), Ceph, FUSE, 9P, Lustre, GFS2, OCFS2, BeeGFS and GPFS.
const NETWORK_FILE_SYSTEMS: [u32; 12] = [
    0x6969,
    0x517b,
    0xff53_4d42,
    0xfe53_4d42,
    0x00c3_6400,
    0x6573_5546,
    0x0102_1997,
    0x0bd0_0bd0,
    0x0116_1970,
    0x7461_636f,
    0x1983_0326,
    0x4750_4653,
];

/// The directory to bind into the container. `shares` is the agent's setting `efs`.
pub(super) async fn directory(
    shares: &BTreeMap<String, PathBuf>,
    efs: &EfsVolume,
) -> Result<String, String> {
    let access_point = &efs.authorization_config.access_point_id;
    let id = if access_point.trim().is_empty() {
        &efs.file_system_id
    } else {
        access_point
    }
    .clone();
    let root = shares
        .get(&id)
        .ok_or_else(|| format!("{id} is not in the agent's `efs` setting"))?
        .clone();
    let inner = efs.root_directory.clone();
    // A network file system may hang, so it is not touched on the agent's own threads.
    let resolved = tokio::task::spawn_blocking(move || resolve(&id, &root, &inner)).await;
    resolved.map_err(|error| error.to_string())?
}

fn resolve(id: &str, root: &Path, inner: &str) -> Result<String, String> {
    let canonical = |path: &Path| {
        path.canonicalize()
            .map_err(|error| format!("{}: {error}", path.display()))
    };
    let root = canonical(root)?;
    let marker = root.join(format!(".quorate-share-{id}"));
    if !marker.exists()
        && !is_mounted(&root).map_err(|error| format!("{}: {error}", root.display()))?
    {
        return Err(format!(
            "the share of {id} is not mounted at {}. Mount it. If this machine serves the share from that directory, run: touch {}",
            root.display(),
            marker.display()
        ));
    }
    let directory = canonical(&root.join(inner.trim_start_matches('/')))?;
    if !directory.starts_with(&root) {
        return Err(format!("rootDirectory {inner} leads out of {id}"));
    }
    Ok(directory.to_string_lossy().into_owned())
}

/// Whether the directory is a mount point, or lies on a network file system.
fn is_mounted(directory: &Path) -> io::Result<bool> {
    // Reading the directory triggers an automount.
    let _entries = std::fs::read_dir(directory);
    let attributes = statx(CWD, directory, AtFlags::empty(), StatxFlags::empty())?.stx_attributes;
    Ok(attributes.contains(StatxAttributes::MOUNT_ROOT)
        || NETWORK_FILE_SYSTEMS.contains(&(statfs(directory)?.f_type as u32)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_plain_directory_is_a_share_only_with_the_marker_of_its_id() {
        let root = tempfile::tempdir().unwrap();
        let refusal = resolve("fs-1", root.path(), "/").unwrap_err();
        assert!(refusal.contains("is not mounted"), "{refusal}");
        std::fs::write(refusal.rsplit(' ').next().unwrap(), "").unwrap();
        assert!(resolve("fs-1", root.path(), "/").is_ok());
        assert!(resolve("fs-2", root.path(), "/").is_err());
        assert!(
            resolve("fs-1", root.path(), "..")
                .unwrap_err()
                .contains("leads out")
        );
    }

    #[test]
    fn a_mount_point_is_a_share() {
        assert_eq!(
            resolve("fs-1", Path::new("/proc"), "sys").unwrap(),
            "/proc/sys"
        );
    }
}
