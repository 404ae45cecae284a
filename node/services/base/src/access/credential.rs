//! Remembers which credentials began a shell, a port forward or a download, so that it can end when they are revoked.

use quorate_aws::sigv4::CallContext;
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use serde::{Deserialize, Serialize};

use super::key_stamp::{KeyStamp, is_active};
use crate::identity::rows::EntityKind;

/// The kind of the row that marks a console link as used, or a sign-in as ended.
pub const ENDED_SIGN_IN: &str = "quorate:revoked-console-token";

/// Whether the user of this call has signed out.
#[must_use]
pub(super) fn has_signed_out(state: &State, context: &CallContext) -> bool {
    is_ended(state, context.session.sign_in.as_deref())
}

fn is_ended(state: &State, sign_in: Option<&str>) -> bool {
    sign_in.is_some_and(|id| state.table().get(&RowKey::new(ENDED_SIGN_IN, id)).is_some())
}

/// The credentials of one call. The default stands for a key in a node's settings, which only a restart of the node revokes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Credential {
    /// The stored key, the task or the provider behind the call.
    origin: Option<String>,
    stamp: Option<KeyStamp>,
    /// The name and the unique id of the session's role.
    role: Option<(String, String)>,
    sign_in: Option<String>,
}

impl Credential {
    #[must_use]
    pub fn of(state: &State, arn: &str, access_key_id: &str, context: &CallContext) -> Self {
        let role_name = arn.split('/').nth(1).unwrap_or_default();
        Self {
            origin: Some(access_key_id.to_owned())
                .filter(|id| !context.is_static && !id.is_empty()),
            stamp: KeyStamp::of(state, access_key_id),
            role: context
                .session
                .role_id
                .clone()
                .map(|id| (role_name.to_owned(), id)),
            sign_in: context.session.sign_in.clone(),
        }
    }

    /// Whether the key was disabled, deleted or has expired, the role was deleted, or the user has signed out.
    #[must_use]
    pub fn is_revoked(&self, state: &State, now: Millis) -> bool {
        let has_role = |(name, id): &(String, String)| {
            EntityKind::Role
                .get(state, name)
                .is_some_and(|role| role.data.id == *id)
        };
        self.origin
            .as_ref()
            .is_some_and(|origin| !is_active(state, origin, now))
            || self
                .stamp
                .as_ref()
                .is_some_and(|stamp| !stamp.is_current(state, now))
            || self.role.as_ref().is_some_and(|role| !has_role(role))
            || is_ended(state, self.sign_in.as_deref())
    }
}
