//! `quorate audit`: searches the audit logs of all nodes.

use std::io::{self, Write as _};

use clap::Args;
use quorate_operations::{WithJson, admin};

use crate::commands::ClientArgs;
use crate::commands::inspect::logs::since;
use crate::failure::{Exit, Failure};
use crate::render::{row, show_text, table};
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct AuditArgs {
    /// Show only calls since this time. Give an age such as 10m or 2d, or an RFC 3339 time
    #[arg(long, value_name = "WHEN", value_parser = since)]
    since: Option<i64>,
    /// Show only calls until this time. Give an age such as 10m or 2d, or an RFC 3339 time
    #[arg(long, value_name = "WHEN", value_parser = since)]
    until: Option<i64>,
    /// Show only calls whose caller's ARN or access key id contains this text
    #[arg(long, value_name = "TEXT")]
    principal: Option<String>,
    /// Show only calls whose action contains this text, such as ecs:Update. Case is ignored
    #[arg(long, value_name = "TEXT")]
    action: Option<String>,
    /// Show only calls on a resource whose ARN contains this text
    #[arg(long, value_name = "TEXT")]
    resource: Option<String>,
    /// Show only calls that were allowed, or only calls that were denied
    #[arg(long, value_parser = ["allow", "deny"])]
    decision: Option<String>,
    /// Show the newest N calls, at most 500
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
}

pub(crate) async fn run(args: AuditArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let input = admin::ReadAuditLog {
        start_time: args.since.unwrap_or(0).max(0).unsigned_abs(),
        end_time: args.until.map(|ms| ms.max(0).unsigned_abs() + 1),
        limit: Some(args.limit),
        principal: args.principal.unwrap_or_default(),
        action: args.action.unwrap_or_default(),
        resource: args.resource.unwrap_or_default(),
        decision: args.decision.unwrap_or_default(),
    };
    let answer = client_args.access.client()?.request_json(&input).await?;
    show_text(client_args.output, &answer, &lines_table(&answer))?;
    if let Some(oldest) = answer.lines.first().filter(|_| answer.has_older) {
        writeln!(
            io::stderr(),
            "There are older lines: --until {}",
            oldest.time
        )?;
    }
    match &answer.missing_nodes[..] {
        [] => Ok(()),
        missing => {
            let nodes: Vec<_> = missing.iter().map(u64::to_string).collect();
            let what = format!("the lines of these nodes are missing: {}", nodes.join(", "));
            Err(Failure::new(Exit::Failed, what).next("`quorate status` shows which nodes answer"))
        }
    }
}

fn lines_table(answer: &admin::AuditPage) -> String {
    let last_part = |arn: &String| {
        arn.splitn(6, ':')
            .last()
            .filter(|_| arn.starts_with("arn:"))
            .unwrap_or(arn)
            .to_owned()
    };
    let row = |line: &WithJson<admin::AuditLine>| {
        let resources: Vec<_> = line.resources.iter().map(last_part).collect();
        row![
            line.time,
            line.node,
            line.decision,
            last_part(&line.principal),
            line.source,
            line.action,
            resources.join(",")
        ]
    };
    table(
        &[
            "TIME",
            "NODE",
            "DECISION",
            "PRINCIPAL",
            "SOURCE",
            "ACTION",
            "RESOURCES",
        ],
        answer.lines.iter().map(row),
    )
}
