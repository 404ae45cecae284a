//! Distinguishes the system paths that every machine has from paths that can hold an application's data.

use std::path::Path;

const SYSTEM_PATHS: [&str; 10] = [
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/tmp/.X11-unix",
    "/var/lib/docker",
    "/var/run",
];

/// Whether every machine has this path, and no application keeps data there.
#[must_use]
pub fn is_system_path(path: &Path) -> bool {
    let holds_data = path.starts_with("/run/media")
        || path
            .parent()
            .is_some_and(|it| it.starts_with("/var/lib/docker/volumes"));
    !holds_data && SYSTEM_PATHS.iter().any(|it| path.starts_with(it))
}
