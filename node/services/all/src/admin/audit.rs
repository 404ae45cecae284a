//! ReadAuditLog: returns the newest matching lines from the audit logs of all nodes.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_length};
use quorate_operations::admin::ReadAuditLog;
use quorate_operations::{WithJson, admin};
use quorate_proto::monitoring::AuditQuery;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_services_base::context::{Context, json_body};
use quorate_services_base::monitoring::Monitoring;

const LIMIT_DEFAULT: u32 = 100;
/// Limits the size of a response: a line has at most 8 KiB, and each node sends up to this many lines.
const LIMIT_MAX: u32 = 500;
const FILTER_MAX: usize = 1024;

pub(super) async fn read(
    _: &Context<'_>,
    nodes: &dyn Monitoring,
    input: Input,
) -> Result<Bytes, Exception> {
    let request: ReadAuditLog = input.read()?;
    for filter in [&request.principal, &request.action, &request.resource] {
        check_length("A filter", filter, FILTER_MAX)?;
    }
    let limit = request.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit)
        || !["", "allow", "deny"].contains(&request.decision.as_str())
    {
        return Err(Exception::invalid_parameter(format!(
            "limit must be between 1 and {LIMIT_MAX}, and decision must be allow or deny."
        )));
    }
    if request.end_time.is_some_and(|end| end < request.start_time) {
        return Err(Exception::invalid_parameter(
            "The search would end before it starts.",
        ));
    }
    let asked = nodes
        .ask_all(Ask::Audit(AuditQuery {
            from_ms: request.start_time,
            until_ms: request.end_time.unwrap_or(u64::MAX),
            principal: request.principal,
            action: request.action.trim_matches('*').to_ascii_lowercase(),
            resource: request.resource,
            decision: request.decision,
            // The extra line shows whether older lines exist.
            limit: limit + 1,
        }))
        .await;
    let lines = asked.replies.iter().flat_map(|reply| &reply.audit_lines);
    let mut lines: Vec<WithJson<admin::AuditLine>> = lines
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect();
    lines.sort_by(|one, other| other.time.cmp(&one.time));
    let has_older = lines.len() > limit as usize;
    lines.truncate(limit as usize);
    lines.reverse();
    Ok(json_body(&admin::AuditPage {
        lines,
        has_older,
        missing_nodes: asked.missing.iter().map(|node| node.0).collect(),
    }))
}
