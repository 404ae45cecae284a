//! Stateful services. The checks are in `clients/sites`, and build their own networks in namespaces.

use std::process::Command;

use quorate_tests::harness::quorate_binary;
use quorate_tests::tools::{client, tool};

fn check(program: &str, name: &str) {
    let mut python = Command::new(tool("QUORATE_PYTHON", "python3"));
    python.arg("-B").arg(client(program)).arg(name);
    let status = python.env("QUORATE_BIN", quorate_binary()).status();
    assert!(status.expect("Python starts").success());
}

#[test]
fn replicas_have_identities_and_clients_follow_the_route_check() {
    check("sites/stateful.py", "mechanism");
}

#[test]
fn slow_redis_with_sentinel_fails_over_under_one_name() {
    check("sites/stateful.py", "redis");
}

#[test]
fn slow_postgresql_loses_no_acknowledged_row_in_faults_and_planned_work() {
    check("sites/stateful_postgresql.py", "faults");
}

#[test]
fn slow_the_postgresql_guide_brings_back_a_table_and_a_database() {
    check("sites/stateful_postgresql.py", "guide");
}

#[test]
fn slow_a_roll_completes_with_a_site_a_worker_redis_and_postgresql() {
    check("sites/stateful_postgresql.py", "application_roll");
}
