//! AssumeRoleWithWebIdentity: fetches the provider's keys, runs the handler, and records the outcome in the audit log.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_services::Operation;
use quorate_services::sts::token::UnverifiedToken;
use quorate_services::sts::web_identity::{ACTION, assume_role};

use super::{Executor, Request};
use crate::security::AuditRecord;

impl Executor {
    /// Exchanges an identity token for a role's credentials. The caller must have waited for a read barrier.
    pub(crate) async fn assume_role_with_web_identity(
        &self,
        operation: &Operation,
        request: &Request,
    ) -> Result<Bytes, Exception> {
        let (input, mut principal) = (operation.input(&request.body)?, None);
        let member = |name: &str| {
            input
                .object()
                .get(name)
                .and_then(|it| it.as_str())
                .unwrap_or_default()
        };
        let outcome = async {
            let token =
                UnverifiedToken::parse(&self.consensus.state(), member("WebIdentityToken"))?;
            let issuer = token.provider.id().to_owned();
            let claims = self
                .providers
                .verify(
                    &self.consensus.state(),
                    token,
                    self.consensus.machine_clock().wall(),
                )
                .await?;
            principal = Some(format!("{issuer}:{:.255}", claims.subject));
            assume_role(
                &self.context(&self.consensus.state(), operation, request),
                input.clone(),
                &claims,
            )
        }
        .await;
        if outcome.is_err() {
            metrics::counter!("quorate_access_denied_total").increment(1);
        }
        if let Some(security) = self.security() {
            security.audit.record(AuditRecord {
                request_id: &uuid::Uuid::from_u128(request.id.as_u128()).to_string(),
                principal: principal.as_deref(),
                // The audit log rate-limits denials per access key. All subjects share one key here, because anyone can get tokens for many subjects.
                access_key_id: Some("web-identity"),
                source: request.caller.context.source_ip,
                action: ACTION,
                resources: vec![member("RoleArn")],
                reason: outcome.as_ref().err().map(Exception::message),
                parameters: AuditRecord::masked(operation.model(), operation.name, input.object()),
            });
        }
        outcome
    }
}
