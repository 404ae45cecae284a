//! A file's type, owner, mode, times and extended attributes, as restic stores them.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustix::fs::{AtFlags, CWD, FileType, Timespec, Timestamps, readlinkat, utimensat};
use serde_json::json;

/// Setuid, setgid and sticky: in Linux, and in Go's `FileMode`.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
/// This attribute is not backed up, because the machine's policy sets it.
const SELINUX_LABEL: &str = "security.selinux";

/// A path that refers to the open file itself, even if the file is a symlink or has been renamed.
pub(crate) fn path_of(handle: &File) -> PathBuf {
    format!("/proc/self/fd/{}", handle.as_raw_fd()).into()
}

/// Reads a file's metadata. Returns `None` for a socket, which only its server can create.
pub(crate) fn read(name: &OsStr, handle: &File) -> io::Result<Option<Node>> {
    let found = handle.metadata()?;
    let (kind, go_bits) = match FileType::from_raw_mode(found.mode()) {
        FileType::RegularFile => (NodeType::File, 0),
        FileType::Directory => (NodeType::Dir, 1 << 31),
        FileType::Symlink => (
            NodeType::from_link(
                OsStr::from_bytes(readlinkat(handle, "", Vec::new())?.as_bytes()).as_ref(),
            ),
            1 << 27,
        ),
        FileType::BlockDevice => (
            NodeType::Dev {
                device: found.rdev(),
            },
            1 << 26,
        ),
        FileType::CharacterDevice => (
            NodeType::Chardev {
                device: found.rdev(),
            },
            1 << 26 | 1 << 21,
        ),
        FileType::Fifo => (NodeType::Fifo, 1 << 25),
        FileType::Socket | FileType::Unknown => return Ok(None),
    };
    let special: u32 = SPECIAL_BITS
        .iter()
        .filter(|(linux, _)| found.mode() & linux != 0)
        .map(|(_, go)| go)
        .sum();
    let mtime = Timestamp::new(found.mtime(), found.mtime_nsec() as i32).ok();
    let mut meta = Metadata {
        mode: Some(found.mode() & 0o777 | go_bits | special),
        mtime,
        // The real access time is not stored, because a backup changes it.
        atime: mtime,
        ctime: Timestamp::new(found.ctime(), found.ctime_nsec() as i32).ok(),
        uid: Some(found.uid()),
        gid: Some(found.gid()),
        inode: found.ino(),
        device_id: found.dev(),
        size: if found.is_file() { found.len() } else { 0 },
        links: found.nlink(),
        ..Metadata::default()
    };
    for name in attribute_names(xattr::list_deref(path_of(handle)))? {
        if let Some(value) = xattr::get_deref(path_of(handle), &name)? {
            // Go through JSON, because `rustic_core` does not export the attribute type.
            meta.extended_attributes.push(serde_json::from_value(
                json!({"name": name, "value": STANDARD.encode(value)}),
            )?);
        }
    }
    Ok(Some(Node::new_node(name, kind, meta)))
}

fn attribute_names(listed: io::Result<xattr::XAttrs>) -> io::Result<Vec<String>> {
    match listed {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(Vec::new()),
        listed => listed?
            .filter(|name| name != SELINUX_LABEL)
            .map(|name| {
                name.into_string()
                    .map_err(|_| io::Error::other("the name of an extended attribute is not UTF-8"))
            })
            .collect(),
    }
}

/// Applies `node`'s metadata without following symlinks. The owner is set first, because `chown` clears setuid and capabilities.
pub(crate) fn apply(path: &Path, node: &Node) -> io::Result<()> {
    lchown(path, node.meta.uid, node.meta.gid)?;
    for name in attribute_names(xattr::list(path))? {
        xattr::remove(path, name)?;
    }
    for attribute in &node.meta.extended_attributes {
        xattr::set(
            path,
            &attribute.name,
            attribute.value.as_deref().unwrap_or_default(),
        )?;
    }
    if !node.is_symlink() {
        let mode = node.meta.mode.unwrap_or(0);
        let special: u32 = SPECIAL_BITS
            .iter()
            .filter(|(_, go)| mode & go != 0)
            .map(|(linux, _)| linux)
            .sum();
        fs::set_permissions(path, Permissions::from_mode(mode & 0o777 | special))?;
    }
    let ns = node.meta.mtime.unwrap_or_default().as_nanosecond();
    let time = Timespec {
        tv_sec: ns.div_euclid(1_000_000_000) as i64,
        tv_nsec: ns.rem_euclid(1_000_000_000) as i64,
    };
    Ok(utimensat(
        CWD,
        path,
        &Timestamps {
            last_access: time,
            last_modification: time,
        },
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}
