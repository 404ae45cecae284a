//! What other modules ask of a command, whatever its kind.

use super::{Command, NewDeployment};
use crate::version::StateVersion;

impl Command {
    /// The service and the new deployment, if the command starts a deployment.
    pub(crate) fn deployment(&self) -> Option<(&crate::ids::ServiceKey, &NewDeployment)> {
        match self {
            Command::CreateService(new) => Some(&new.key).zip(new.deploy.as_ref()),
            Command::UpdateService(new) => Some(&new.key).zip(new.deploy.as_ref()),
            _ => None,
        }
    }

    /// The minimum state version at which the command may be written to the log. Every release that supports this version can
    /// apply the command.
    ///
    /// A field that changes a command's effect, and that older releases would ignore, counts as a new command. A command that
    /// sets the field requires the version that introduced the field.
    #[must_use]
    pub fn since(&self) -> StateVersion {
        match self {
            // These commands bring a new or an older cluster to the base version.
            Command::RecordNode { .. } | Command::RaiseVersion(_) | Command::ChangeNode(_) => {
                StateVersion::default()
            }
            #[cfg(feature = "next-version")]
            Command::Rehearse => StateVersion::NEWEST,
            _ => StateVersion::BASE,
        }
    }
}
