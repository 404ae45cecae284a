//! When an access key expires, and when it was last used.

use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use serde::{Deserialize, Serialize};

use crate::records::{Record, is_unreadable};

pub const EXPIRY: &str = "quorate:key-expiry";
pub const LAST_USE: &str = "quorate:key-use";

#[derive(Serialize, Deserialize)]
pub struct Time {
    pub at: Millis,
}

fn time(state: &State, kind: &str, id: &str) -> Option<Millis> {
    Some(Record::<Time>::at(state, &RowKey::new(kind, id))?.data.at)
}

/// When a key expires, if it does. A key whose expiry cannot be read counts as expired.
#[must_use]
pub fn expires_at(state: &State, id: &str) -> Option<Millis> {
    time(state, EXPIRY, id)
        .or_else(|| is_unreadable::<Time>(state, &RowKey::new(EXPIRY, id)).then_some(Millis(0)))
}

/// When the key was last used, accurate to 15 minutes.
pub fn last_used_at(state: &State, id: &str) -> Option<Millis> {
    time(state, LAST_USE, id)
}

/// Whether the key has an expiry that has passed.
#[must_use]
pub fn is_expired(state: &State, id: &str, now: Millis) -> bool {
    expires_at(state, id).is_some_and(|at| at <= now)
}
