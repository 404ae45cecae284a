//! Prepares the directory of a new cluster: checks that it is empty and writes the nodes' shared key.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::error::failed_to;
use super::{ClusterError, KEY_FILE, STATE_FILE};

/// Rejects a non-empty directory, because removing the cluster later deletes the entire directory.
pub(super) fn must_be_empty(directory: &Path) -> Result<(), ClusterError> {
    let mut entries = fs::read_dir(directory).map_err(failed_to("read the cluster's directory"))?;
    let (what, remedy) = if directory.join(STATE_FILE).exists() {
        ("a cluster", "remove it with `quorate-chaos cluster down`")
    } else if directory.join(KEY_FILE).exists() {
        (
            "the remains of a cluster",
            "remove them with `quorate-chaos clean`",
        )
    } else if entries.next().is_some() {
        (
            "other files",
            "choose a directory that is empty or does not exist",
        )
    } else {
        return Ok(());
    };
    Err(ClusterError::Exists {
        directory: directory.to_owned(),
        what,
        remedy,
    })
}

/// Writes a key file in the format that nodes use: 32 bytes in hexadecimal, readable only by the owner.
pub(super) fn write_key_file(path: &Path) -> io::Result<()> {
    let random = || RandomState::new().hash_one(std::process::id());
    let digits: String = (0..4).map(|_| format!("{:016x}", random())).collect();
    let mut options = fs::OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    writeln!(file, "{digits}")
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::cluster::{Cluster, ClusterOptions};

    #[test]
    fn a_non_empty_directory_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        must_be_empty(folder.path()).unwrap();
        for (name, remedy) in [
            ("thesis.tex", "that is empty"),
            (KEY_FILE, "quorate-chaos clean"),
            (STATE_FILE, "cluster down"),
        ] {
            fs::write(folder.path().join(name), "").unwrap();
            let message = must_be_empty(folder.path()).unwrap_err().to_string();
            assert!(message.contains(remedy), "{message}");
        }
    }

    #[test]
    fn a_failed_start_is_not_in_the_way_of_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("cluster");
        // A path that contains a NUL byte cannot be executed, so the launch fails.
        let options = ClusterOptions::new(PathBuf::from("quorate\0"), directory.clone());
        for _ in 0..2 {
            let error = Cluster::launch(&options).unwrap_err();
            assert_eq!(error.to_string(), "cannot start n1");
            assert!(!directory.exists());
        }
    }

    #[test]
    fn opening_a_cluster_resolves_symlinks() {
        let folder = tempfile::tempdir().unwrap();
        let real = fs::canonicalize(folder.path()).unwrap().join("real");
        fs::create_dir(&real).unwrap();
        let state = r#"{"identity": {"account": "1", "key_pair": {"id": "a", "secret": "b"}}, "members": []}"#;
        fs::write(real.join(STATE_FILE), state).unwrap();
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(&real, &link).unwrap();
        assert_eq!(Cluster::open(&link).unwrap().directory(), real);
    }
}
