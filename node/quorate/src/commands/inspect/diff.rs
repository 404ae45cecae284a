//! `quorate diff`: shows what changed between two points in time, and which API calls caused each change.

use clap::Args;
use quorate_operations::admin;
use serde_json::Value;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::{row, short, show, table};
use crate::response::Requests;

/// The most changed members that a table row shows. JSON output has all of them.
const MEMBERS_SHOWN: usize = 3;

#[derive(Args, Debug)]
pub(crate) struct DiffArgs {
    /// Start of the comparison: a time (2026-11-22T18:30:00Z), an age (10m), or a Raft log index
    #[arg(long, value_name = "TIME|INDEX")]
    from: String,
    /// End of the comparison, in the same formats as --from [default: now]
    #[arg(long, value_name = "TIME|INDEX")]
    to: Option<String>,
    /// Show only changes in the cluster with this name or ARN
    #[arg(long)]
    cluster: Option<String>,
}

pub(crate) async fn run(args: &DiffArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let body = admin::DescribeChanges {
        from: args.from.clone(),
        to: args.to.clone(),
        cluster: args.cluster.clone(),
        ..Default::default()
    };
    let client = client_args.access.client()?;
    let answer = client.request_json(&body).await?;
    show(client_args.output, &answer, differences)
}

/// Renders a row for each object. A created object shows its first cause. Other objects show the newest API call, or else the newest cause.
fn differences(answer: &admin::Changes) -> String {
    let row = |one: &admin::Change| {
        let causes = &one.causes;
        let cause = match one.change == "CREATED" {
            true => causes.last(),
            false => causes
                .iter()
                .find(|cause| cause.principal.is_some())
                .or(causes.first()),
        };
        let cause = cause.cloned().unwrap_or_default();
        let name = if cause.name.is_empty() {
            &cause.command
        } else {
            &cause.name
        };
        row![
            resource(&one.resource_arn),
            one.change,
            members(&one.members),
            cause.principal.as_deref().map(short),
            name,
            cause.request_id
        ]
    };
    let heads = ["RESOURCE", "CHANGE", "WHAT", "BY", "CAUSE", "REQUEST"];
    let mut shown = table(&heads, answer.changes.iter().map(row));
    if let count @ 1.. = answer.left_out_count {
        shown.push_str(&format!(
            "{count} more are left out: choose a shorter time range.\n"
        ));
    }
    shown
}

/// `service/default/web` of an ARN.
fn resource(arn: &str) -> &str {
    arn.splitn(6, ':').last().unwrap_or(arn)
}

fn members(members: &[admin::ChangedMember]) -> String {
    let one = |member: &admin::ChangedMember| {
        let name = member.member.clone();
        match (&member.from, &member.to) {
            (Value::Object(_) | Value::Array(_), _) | (_, Value::Object(_) | Value::Array(_)) => {
                name
            }
            (from, to) => format!("{name} {} -> {}", word(from), word(to)),
        }
    };
    let mut shown: Vec<String> = members.iter().take(MEMBERS_SHOWN).map(one).collect();
    if members.len() > MEMBERS_SHOWN {
        shown.push(format!("{} more", members.len() - MEMBERS_SHOWN));
    }
    shown.join(", ")
}

fn word(value: &Value) -> String {
    match value {
        Value::String(text) => short(text).to_owned(),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;
    use serde_json::json;

    #[test]
    fn a_row_says_what_changed_and_by_whom() {
        let answer = json!({"changes": [
            {"resourceArn": "arn:aws:ecs:us-east-1:000000000000:service/default/web", "change": "UPDATED",
             "members": [{"member": "desiredCount", "from": 2, "to": 5}, {"member": "deployments", "from": [], "to": [{}]}],
             "causes": [{"command": "StepService", "principal": null, "requestId": null},
                        {"command": "UpdateService", "principal": "arn:aws:iam::000000000000:user/ann", "requestId": "r-1"}]},
            {"resourceArn": "arn:aws:ecs:us-east-1:000000000000:task/default/0f", "change": "CREATED", "members": [],
             "causes": [{"command": "StopTask", "principal": "user/ann", "requestId": "r-3"}, {"command": "RunTask", "principal": "user/bob", "requestId": "r-2"}]},
            {"resourceArn": "arn:aws:ecs:us-east-1:000000000000:task/default/1f", "change": "CREATED", "members": [],
             "causes": [{"command": "StopTask", "principal": "user/ann", "requestId": "r-4"}, {"command": "StepService", "name": "scheduler"}]},
        ], "leftOutCount": 2});
        let expected = "\
RESOURCE             CHANGE   WHAT                              BY   CAUSE          REQUEST
service/default/web  UPDATED  desiredCount 2 -> 5, deployments  ann  UpdateService  r-1
task/default/0f      CREATED  -                                 bob  RunTask        r-2
task/default/1f      CREATED  -                                 -    scheduler      -
2 more are left out: choose a shorter time range.
";
        assert_eq!(differences(&example(answer)), expected);
    }
}
