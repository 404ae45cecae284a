//! `quorate audit`: searches the audit logs of all nodes.

use std::io::{self, Write as _};

use clap::Args;
use serde_json::{Value, json};

use super::ClientArgs;
use super::logs::since;
use crate::failure::{Exit, Failure};
use crate::render::{list, show, table, text};

#[derive(Args, Debug)]
pub(crate) struct AuditArgs {
    /// Only lines since then: a span such as 10m or 2d, or a time in RFC 3339
    #[arg(long, value_name = "WHEN", value_parser = since)]
    since: Option<i64>,
    /// Only lines until then
    #[arg(long, value_name = "WHEN", value_parser = since)]
    until: Option<i64>,
    /// A part of the caller's ARN, or of its access key's id
    #[arg(long, value_name = "TEXT")]
    principal: Option<String>,
    /// A part of the action, in any case, such as ecs:Update
    #[arg(long, value_name = "TEXT")]
    action: Option<String>,
    /// A part of a resource's ARN
    #[arg(long, value_name = "TEXT")]
    resource: Option<String>,
    /// Only calls with this decision
    #[arg(long, value_parser = ["allow", "deny"])]
    decision: Option<String>,
    /// The newest so many, at most 500
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
}

pub(crate) async fn run(args: AuditArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let input = json!({
        "startTime": args.since.unwrap_or(0).max(0), "endTime": args.until.map(|ms| ms.max(0) + 1), "limit": args.limit,
        "principal": args.principal.unwrap_or_default(), "action": args.action.unwrap_or_default(),
        "resource": args.resource.unwrap_or_default(), "decision": args.decision.unwrap_or_default(),
    });
    let answer = client_args
        .access
        .client()?
        .call_quorate("ReadAuditLog", input)
        .await?;
    show(client_args.output, &answer, lines_table)?;
    if answer["hasOlder"] == true {
        writeln!(
            io::stderr(),
            "There are older lines: --until {}",
            text(&answer, "/lines/0/time")
        )?;
    }
    match list(&answer, "/missingNodes") {
        [] => Ok(()),
        missing => {
            let nodes: Vec<_> = missing.iter().map(Value::to_string).collect();
            let what = format!("the lines of these nodes are missing: {}", nodes.join(", "));
            Err(Failure::new(Exit::Failed, what).next(
                "`quorate status` shows which nodes answer; an older release cannot be searched",
            ))
        }
    }
}

fn lines_table(answer: &Value) -> String {
    let row = |line: &Value| {
        let last_part = |arn: &Value| {
            arn.as_str()
                .and_then(|arn| arn.splitn(6, ':').last())
                .unwrap_or("-")
                .to_owned()
        };
        let resources: Vec<_> = list(line, "/resources").iter().map(last_part).collect();
        let mut row = ["/time", "/node", "/decision"]
            .map(|pointer| text(line, pointer))
            .to_vec();
        row.extend([
            last_part(&line["principal"]),
            text(line, "/source"),
            text(line, "/action"),
            resources.join(","),
        ]);
        row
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
        list(answer, "/lines").iter().map(row),
    )
}
