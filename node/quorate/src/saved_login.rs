//! The credentials of `quorate login`, kept in `~/.quorate/logins` with one file for each endpoint.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_operations::admin::Login;
use quorate_services::keychain::{remove_secret, write_secret};

use crate::failure::{Exit, Failure};

pub(crate) struct SavedLogin(PathBuf);

/// Whether the credentials are valid for more than another 10 seconds.
pub(crate) fn is_current(login: &Login) -> bool {
    login.expires_at > (jiff::Timestamp::now().as_second() + 10) as f64
}

impl SavedLogin {
    pub(crate) fn of(endpoint: &str, home: &Path) -> Self {
        let name: String =
            form_urlencoded::byte_serialize(endpoint.trim_end_matches('/').as_bytes()).collect();
        Self(home.join(".quorate/logins").join(name))
    }

    pub(crate) fn read(&self) -> Result<Option<Login>, Failure> {
        if !self.0.exists() {
            return Ok(None);
        }
        let parsed = fs::read(&self.0).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        parsed.map(Some).map_err(|error| {
            Failure::new(
                Exit::Config,
                format!("cannot read the sign-in in {}", self.0.display()),
            )
            .because(error)
            .next("run `quorate login` again, or run `quorate logout` to use an access key")
        })
    }

    pub(crate) fn write(&self, login: &Login) -> Result<(), Failure> {
        let written = self
            .0
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| write_secret(&self.0, &serde_json::json!(login).to_string()));
        written.map_err(|error| {
            Failure::new(Exit::Failed, format!("cannot write {}", self.0.display())).because(error)
        })
    }

    pub(crate) fn remove(&self) -> Result<(), Failure> {
        remove_secret(&self.0).map_err(|error| {
            Failure::new(Exit::Failed, format!("cannot remove {}", self.0.display())).because(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_an_error_and_a_missing_one_is_not() {
        let home = tempfile::tempdir().unwrap();
        let saved = SavedLogin(home.path().join("node"));
        assert!(matches!(saved.read(), Ok(None)));
        fs::write(&saved.0, "{").unwrap();
        assert!(saved.read().is_err());
    }
}
