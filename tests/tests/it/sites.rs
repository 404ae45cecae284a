//! Machines at remote sites. The checks are in `clients/sites`, and build their own networks in namespaces.

use std::process::Command;

use quorate_tests::harness::quorate_binary;
use quorate_tests::tools::{client, tool};

pub(crate) fn check(program: &str, name: &str) {
    let mut python = Command::new(tool("QUORATE_PYTHON", "python3"));
    python.arg("-B").arg(client(program)).arg(name);
    let status = python.env("QUORATE_BIN", quorate_binary()).status();
    assert!(status.expect("Python starts").success());
}

#[test]
fn shops_with_equal_addresses_exchange_only_encrypted_traffic_until_one_is_removed() {
    check("sites/shops.py", "encrypted");
}

#[test]
fn an_unreachable_machines_tasks_are_replaced_early_and_stay_if_it_returns() {
    check("sites/recovery.py", "early");
}

#[test]
fn requests_to_a_dead_machine_are_retried_on_another_machine() {
    check("sites/recovery.py", "retries");
}

#[test]
fn slow_a_running_cluster_turns_encryption_on_and_names_a_peer_without_a_handshake() {
    check("sites/shops.py", "second_day");
}

#[test]
fn slow_a_removed_machine_stays_out_after_a_restore() {
    check("sites/shops.py", "restored");
}

#[test]
fn slow_a_shop_serves_without_uplink_and_catches_up_and_a_second_relay_takes_over() {
    check("sites/shops.py", "outage");
}

#[test]
fn slow_an_idle_machine_on_a_metered_line_uses_half_a_megabyte_an_hour_at_most() {
    check("sites/shops.py", "metered");
}

#[test]
fn slow_a_shop_behind_a_proxy_reaches_three_nodes_at_one_port() {
    check("sites/lines.py", "behind_a_proxy");
}

#[test]
fn slow_a_thin_line_carries_an_image_once_and_before_the_old_task_stops() {
    check("sites/lines.py", "slow_line");
}
