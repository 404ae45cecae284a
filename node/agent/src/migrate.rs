//! Handles what agents of earlier releases have left on a machine. Stored records and containers' labels need no code here, because
//! a missing field has a default.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::{fs, io};

/// The prefix in the MAC of a metadata URL that an earlier release gave to a container. That release had one MAC for all of a
/// container's URLs, and the container keeps them for as long as it runs.
pub(crate) const SHARED_MAC_PREFIX: &str = "";

/// Makes the specification of a task's process readable only by its owner. It holds the environment, and 0.1.0 let everyone read it.
pub(crate) fn protect_process_specification(path: &Path) -> io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
}
