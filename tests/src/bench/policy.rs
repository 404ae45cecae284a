//! The `policy` benchmark measures the time of one authorization decision over 20 policies.

use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_aws::policy::{Decision, Keys, Policy, PolicyKind, Request, evaluate};
use serde_json::json;

const POLICIES: usize = 20;
const GOAL: Duration = Duration::from_micros(20);
const SAMPLES: usize = 101;
const DECISIONS_PER_SAMPLE: u32 = 1000;
const ECS: &str = "arn:aws:ecs:us-east-1:000000000000";

/// Each policy has three statements, and only the last policy allows the call. Gives whether the goal is met.
///
/// # Errors
/// If the call is not allowed.
pub fn policy() -> Result<bool> {
    let document = |team: usize| {
        json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Action": ["ecs:Describe*", "ecs:List*", "ecs:UpdateService"], "Resource": format!("{ECS}:service/*"),
             "Condition": {"ArnEquals": {"ecs:cluster": format!("{ECS}:cluster/team-{team}")}}},
            {"Effect": "Allow", "Action": "secretsmanager:GetSecretValue", "Resource": format!("arn:aws:secretsmanager:*:*:secret:team-{team}/*")},
            {"Effect": "Deny", "Action": "ecs:*", "Resource": "*", "Condition": {"StringEquals": {"aws:ResourceTag/frozen": "true"}}},
        ]})
    };
    let policies =
        (1..=POLICIES).map(|team| Policy::parse(&document(team).to_string(), PolicyKind::Identity));
    let policies = policies.collect::<Result<Vec<_>, _>>()?;
    let mut keys = Keys::default();
    for name in [
        "PrincipalArn",
        "username",
        "userid",
        "CurrentTime",
        "EpochTime",
        "RequestedRegion",
        "SourceIp",
        "SecureTransport",
        "ResourceTag/frozen",
    ] {
        keys.add(format!("aws:{name}"), "false");
    }
    keys.add("ecs:cluster", format!("{ECS}:cluster/team-{POLICIES}"));
    let resource = format!("{ECS}:service/team-{POLICIES}/web");
    let request = Request {
        action: "ecs:UpdateService",
        resource: &resource,
        keys: &keys,
        principals: &[],
    };
    let decide = || {
        evaluate(
            policies.iter().map(|policy| ("", policy)),
            black_box(&request),
        )
    };
    ensure!(
        matches!(decide(), Decision::Allowed(..)),
        "the call is not allowed"
    );
    let sample = |_| {
        let began = Instant::now();
        for _ in 0..DECISIONS_PER_SAMPLE {
            black_box(decide());
        }
        began.elapsed() / DECISIONS_PER_SAMPLE
    };
    let mut samples: Vec<Duration> = (0..SAMPLES).map(sample).collect();
    samples.sort();
    let median = samples[SAMPLES / 2];
    println!(
        "one decision over {POLICIES} policies: {median:.1?} (median of {SAMPLES} samples; goal {GOAL:?})"
    );
    Ok(median < GOAL)
}
