//! Other projects' ECS clients, unchanged. The checks are in `clients/sites/ecs_clients.py`, and build their machines in namespaces.

use std::process::Command;

use quorate_tests::harness::quorate_binary;
use quorate_tests::tools::{client, tool};

fn check(name: &str) {
    let mut python = Command::new(tool("QUORATE_ECS_CLIENTS", "").join("python"));
    python
        .arg("-B")
        .arg(client("sites/ecs_clients.py"))
        .arg(name);
    let status = python.env("QUORATE_BIN", quorate_binary()).status();
    assert!(status.expect("Python starts").success());
}

#[test]
fn slow_fifty_airflow_jobs_share_room_for_three_while_the_leader_is_killed() {
    check("airflow");
}

#[test]
fn slow_prometheus_discovers_a_machine_and_dagster_reports_its_lost_job_as_failed() {
    check("lost_job");
}

#[test]
fn slow_a_task_without_keys_uses_both_sides_and_access_logs_reach_a_bucket() {
    check("both_sides");
}

#[test]
fn slow_an_ec2_stack_applies_scales_and_is_destroyed() {
    check("ec2_stack");
}
