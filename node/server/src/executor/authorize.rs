//! Authorizes a call, and records the decision in the audit log.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::State;
use quorate_services::access::{self, Verdict};
use quorate_services::{Context, Operation};

use super::{Executor, Request};
use crate::security::AuditRecord;

impl Executor {
    /// Authorizes a call on this node's state, and runs a handler there.
    pub(crate) fn authorized<T>(
        &self,
        operation: &Operation,
        request: &Request,
        handler: fn(&Context<'_>, Input) -> Result<T, Exception>,
    ) -> Result<T, Exception> {
        let (state, input) = (self.consensus.state(), operation.input(&request.body)?);
        self.authorize_read(&state, operation, request, &input)?;
        handler(&self.context(&state, operation, request), input)
    }

    /// Authorizes a read. The decision uses the current state and time, even for a point-in-time read.
    pub(super) fn authorize_read(
        &self,
        state: &State,
        operation: &Operation,
        request: &Request,
        input: &Input,
    ) -> Result<(), Exception> {
        let cx = Context {
            now: self.consensus.clock().wall(),
            ..self.context(state, operation, request)
        };
        self.authorize(&cx, operation, input, true)?;
        if request.at.is_some() || operation.name == "DescribeChanges" {
            self.authorize(
                &cx,
                quorate_services::find("quorate", "ReadPastState")?,
                input,
                true,
            )?;
        }
        Ok(())
    }

    /// Audits a call that was itself allowed, but was denied the launch of its tasks.
    pub(super) fn record_denial(
        &self,
        cx: &Context<'_>,
        operation: &Operation,
        denial: &Exception,
    ) {
        metrics::counter!("quorate_access_denied_total").increment(1);
        if let Some(security) = self.security() {
            security.audit.record(AuditRecord {
                request_id: &uuid::Uuid::from_u128(cx.request.as_u128()).to_string(),
                principal: Some(&cx.caller.arn),
                access_key_id: Some(&cx.caller.access_key_id),
                source: cx.caller.context.source_ip,
                action: &operation.action(),
                reason: Some(denial.message()),
                ..AuditRecord::default()
            });
        }
    }

    /// Authorizes and audits a call. A denial is always recorded. An allowed call is recorded only on its first try.
    pub(super) fn authorize(
        &self,
        cx: &Context<'_>,
        operation: &Operation,
        input: &Input,
        is_first_try: bool,
    ) -> Result<(), Exception> {
        let Verdict { resources, denial } = access::authorize(cx, operation, input);
        if denial.is_some() {
            metrics::counter!("quorate_access_denied_total").increment(1);
        }
        if let Some(security) = self
            .security()
            .filter(|_| denial.is_some() || is_first_try && operation.is_audited())
        {
            security.audit.record(AuditRecord {
                request_id: &uuid::Uuid::from_u128(cx.request.as_u128()).to_string(),
                principal: Some(&cx.caller.arn),
                access_key_id: Some(&cx.caller.access_key_id),
                source: cx.caller.context.source_ip,
                action: &operation.action(),
                resources: resources.iter().map(String::as_str).collect(),
                reason: denial.as_ref().map(Exception::message),
                parameters: AuditRecord::masked(cx.model, operation.name, input.object()),
            });
        }
        denial.map_or(Ok(()), Err)
    }
}
