//! What a cluster with default settings keeps closed. The checks are in `clients/sites/defaults.py`.

use crate::sites::check;

#[test]
fn vpcs_acls_and_host_ports_keep_others_out_even_during_a_firewall_reload() {
    check("sites/defaults.py", "boundaries");
}

#[test]
fn slow_values_stay_private_and_a_revoked_key_or_a_retired_machine_keeps_nothing() {
    check("sites/defaults.py", "private");
}

#[test]
fn slow_docker_29_replaces_no_local_image() {
    check("sites/defaults.py", "images");
}

#[test]
fn slow_a_drill_reaches_only_the_allowed_ranges() {
    check("sites/defaults.py", "drill");
}
