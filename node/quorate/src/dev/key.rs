//! The secret of `quorate dev`'s access key. It is random, and is kept in a file that only its user can read, so that the user's
//! other commands find it. Under `sudo`, that user is the one who ran `sudo`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, chown};
use std::path::PathBuf;

use nix::unistd::{Uid, User};

use crate::failure::{Exit, Failure};

/// The user who ran `sudo`, if this process runs under it.
fn sudo_user() -> Option<User> {
    let uid = std::env::var("SUDO_UID")
        .ok()
        .filter(|_| Uid::effective().is_root())?;
    User::from_uid(Uid::from_raw(uid.parse().ok()?)).ok()?
}

/// The file with the secret.
pub(crate) fn path() -> Option<PathBuf> {
    let home = sudo_user()
        .map(|user| user.dir)
        .or_else(std::env::home_dir)?;
    Some(home.join(".quorate-dev-key"))
}

/// The secret, if this user has one.
pub(crate) fn read() -> Option<String> {
    let text = fs::read_to_string(path()?).ok()?;
    Some(text.trim().to_owned()).filter(|secret| !secret.is_empty())
}

/// The secret, which is created at the first use.
pub(crate) fn read_or_create() -> Result<String, Failure> {
    if let Some(secret) = read() {
        return Ok(secret);
    }
    let path = path().ok_or_else(|| Failure::new(Exit::Config, "HOME is not set"))?;
    let failed = || {
        Failure::new(
            Exit::DataDir,
            format!("cannot keep the key of `quorate dev` in {}", path.display()),
        )
        .next("delete that file if it exists, or set HOME to a directory of your own")
    };
    let create = || {
        let staged = path.with_extension(std::process::id().to_string());
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&staged)?;
        let written = writeln!(file, "{}", quorate_services::admin::fresh_access_key().1)
            .and_then(|()| {
                sudo_user().map_or(Ok(()), |user| {
                    chown(&staged, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
                })
            })
            // Unlike a rename, a link keeps the secret of another command that ran at the same moment.
            .and_then(|()| fs::hard_link(&staged, &path));
        fs::remove_file(&staged).and(written)
    };
    match create() {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(failed().because(error)),
        _ => read().ok_or_else(failed),
    }
}
