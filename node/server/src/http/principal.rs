//! The principals of requests that have no signature.

use http::request::Parts;
use quorate_aws::codec::query;
use quorate_aws::sigv4::is_access_key;
use quorate_services::sts::Session;

use super::api_service::ApiService;
use super::request_head::origin;
use crate::gateway::{CallContext, Principal};

/// The only operation that needs no signature. The identity token in its input authenticates the caller.
pub(super) const UNSIGNED_OPERATION: &str = "AssumeRoleWithWebIdentity";

pub(super) fn needs_no_signature(form: &[u8]) -> bool {
    query::action(form).is_some_and(|action| action == UNSIGNED_OPERATION)
}

/// The principal of an unsigned request. It has no permissions.
pub(super) fn anonymous(parts: &Parts) -> Principal {
    let context = CallContext {
        source_ip: Some(origin(parts).address),
        is_tls: origin(parts).is_tls,
        ..CallContext::default()
    };
    Principal {
        arn: String::new(),
        account: String::new(),
        user_id: String::new(),
        access_key_id: String::new(),
        context,
    }
}

impl ApiService {
    /// The principal of the session in a registry password or a cookie. Returns `None` if the session has expired, or if the
    /// access key or provider that started it is gone.
    pub(super) fn principal_of(&self, parts: &Parts, session: Session) -> Option<Principal> {
        let gateway = self.gateway.as_ref()?;
        let (state, now) = (
            gateway.consensus().state(),
            gateway.consensus().clock().wall(),
        );
        let is_static = is_access_key(&session.begun_by)
            && self.verifier.holder(&session.begun_by)?.context.is_static;
        (now < session.expires_at && session.has_origin(&state, now)).then(|| Principal {
            arn: session.arn,
            account: gateway.executor().arn_scope().account.clone(),
            user_id: session.user_id,
            access_key_id: session.begun_by,
            context: CallContext {
                is_static,
                session: session.scope,
                ..anonymous(parts).context
            },
        })
    }
}
