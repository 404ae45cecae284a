//! Ties a session or a token to an access key, so that it ends for good when the key is disabled or deleted, or expires.

use quorate_aws::sigv4::{PROVIDER_PREFIX, TASK_PREFIX};
use quorate_core::state::{AccessKey, KeyStatus, Task};
use quorate_core::{Millis, State};
use serde::{Deserialize, Serialize};

use crate::identity::key_times::is_expired;
use crate::identity::provider::Provider;

/// Either an access key with the time of its last status change, or an identity provider with its creation time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyStamp(String, Millis);

impl KeyStamp {
    /// The key's current stamp. `None` for a key that is not in the state, such as a key in a node's settings.
    #[must_use]
    pub fn of(state: &State, id: &str) -> Option<Self> {
        let at = state
            .access_key(id)
            .map(changed_at)
            .or_else(|| provider_created_at(state, id))?;
        Some(Self(id.to_owned(), at))
    }

    /// Whether the key has stayed active since the stamp was taken. A lagging node may not have applied the stamped change yet.
    #[must_use]
    pub fn is_current(&self, state: &State, now: Millis) -> bool {
        let key = state
            .access_key(&self.0)
            .filter(|_| !is_expired(state, &self.0, now));
        key.is_some_and(|key| key.status == KeyStatus::Active && changed_at(key) <= self.1)
            || provider_created_at(state, &self.0) == Some(self.1)
    }
}

/// Whether this stored key, task or provider can have sessions now.
pub fn is_active(state: &State, begun_by: &str, now: Millis) -> bool {
    match begun_by.strip_prefix(TASK_PREFIX) {
        Some(task) => task
            .parse()
            .is_ok_and(|id| state.task(&id).is_some_and(Task::holds_resources)),
        None => KeyStamp::of(state, begun_by).is_some_and(|it| it.is_current(state, now)),
    }
}

fn changed_at(key: &AccessKey) -> Millis {
    key.changed.as_ref().map_or(key.created_at, |(at, _)| *at)
}

fn provider_created_at(state: &State, begun_by: &str) -> Option<Millis> {
    Some(
        state
            .table()
            .read::<Provider>(begun_by.strip_prefix(PROVIDER_PREFIX)?)?
            .created_at,
    )
}
