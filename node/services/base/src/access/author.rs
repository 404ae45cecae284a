//! Stores the principal of a call, so that work which runs after the call can be authorized with that principal's permissions.

use quorate_aws::arn;
use quorate_aws::sigv4::{CallContext, SessionScope};
use quorate_core::documents::Document;
use serde::{Deserialize, Serialize};

use super::rights::Subject;
use crate::context::{Caller, Context};
use crate::identity::rows::Entity;
use crate::records::{Record, object};

/// A stored principal. It names a user or a role, and not an access key, so it stays valid when keys are rotated.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Author {
    arn: String,
    user_id: String,
    context: CallContext,
}

impl Author {
    /// The caller as an author, or `None` if the caller is unrestricted.
    pub fn of(cx: &Context<'_>) -> Option<Self> {
        let caller = cx.caller;
        let key = (cx.state.access_key(&caller.access_key_id))
            .filter(|_| caller.context.session.role_id.is_none());
        (!Subject::of(cx).is_unrestricted()).then(|| Self {
            arn: key.map_or_else(
                || caller.arn.clone(),
                |key| arn::global(cx.arn_scope, "iam", &format!("user/{}", key.user)),
            ),
            user_id: caller.user_id.clone(),
            context: caller.context.clone(),
        })
    }

    /// A session of the role that begins now.
    pub fn of_role(cx: &Context<'_>, role: &Record<Entity>, session: &str) -> Self {
        Self {
            arn: arn::global(
                cx.arn_scope,
                "sts",
                &format!("assumed-role/{}/{session}", role.data.name),
            ),
            user_id: format!("{}:{session}", role.data.id),
            context: CallContext {
                is_tls: true,
                session: SessionScope {
                    role_id: Some(role.data.id.clone()),
                    issued_at: Some(cx.now),
                    ..SessionScope::default()
                },
                ..CallContext::default()
            },
        }
    }

    /// Deserializes a stored author. An unreadable author has no permissions.
    pub fn read(document: &Document) -> Self {
        serde_json::from_str(document.text()).unwrap_or_default()
    }

    pub fn document(&self) -> Document {
        Document::new(&object(self))
    }

    /// Converts the author into a caller, which has no access key.
    pub fn into_caller(self, cx: &Context<'_>) -> Caller {
        Caller {
            arn: self.arn,
            account: cx.arn_scope.account.clone(),
            user_id: self.user_id,
            access_key_id: String::new(),
            context: self.context,
        }
    }
}
