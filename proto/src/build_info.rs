//! The version that a process reports. The binary sets the commit, so that a new commit compiles only that crate again.

use std::sync::OnceLock;

/// The commit's time and hash, such as `20261230160000.1a2b3c4d`. The time orders the builds of one release.
pub static COMMIT: OnceLock<&str> = OnceLock::new();

/// The value of [`COMMIT`], or an empty string if the build did not set it.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// This program's release and commit.
pub fn version() -> String {
    with_commit(env!("CARGO_PKG_VERSION"), commit())
}

/// Appends `commit` to `release` as SemVer build metadata.
pub fn with_commit(release: &str, commit: &str) -> String {
    if commit.is_empty() {
        release.to_owned()
    } else {
        format!("{release}+{commit}")
    }
}
