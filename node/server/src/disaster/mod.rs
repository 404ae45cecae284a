//! Operations on the data directory of a stopped node: a backup becomes the first node of a new cluster ([`restore()`]), or a cluster's last disk
//! does ([`recover`]). Both build the result beside the existing files and swap it in with one step.

mod alarm;
mod directory;
mod recover;
mod restore;

pub(crate) use alarm::alarm;
pub use recover::{Outlook, RecoverError, Recovered, is_there, look, recover};
pub use restore::{KeyFile, Loaded, RestoreError, Restored, Target, load, restore, restore_state};
